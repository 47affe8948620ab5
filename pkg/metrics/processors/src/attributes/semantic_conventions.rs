//! The former and current names of attributes that the semantic conventions of OpenTelemetry
//! have renamed. Service graphs read an attribute under all of its names, whichever of them a
//! setting has.
//!
//! The names are those of `rename_attributes` in <https://opentelemetry.io/schemas/1.45.0>.

/// The side of a call that an attribute describes on a server or consumer span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Subject {
    /// The other side of the call, which is the caller.
    OtherSide,
    /// The callee, which is the service that sent the span.
    Callee,
}

/// An attribute with all of its names.
#[derive(Clone, Copy, Debug)]
struct Attribute {
    /// Its names, the current one first.
    names: &'static [&'static str],
    subject: Subject,
}

const fn attribute(subject: Subject, names: &'static [&'static str]) -> Attribute {
    Attribute { names, subject }
}

/// The attributes that have several names, or that always describe the callee.
const ATTRIBUTES: &[Attribute] = &[
    attribute(Subject::OtherSide, &PEER_SERVICE),
    attribute(
        Subject::OtherSide,
        &["network.peer.address", "net.sock.peer.addr", "net.peer.ip"],
    ),
    attribute(
        Subject::OtherSide,
        &["network.peer.port", "net.sock.peer.port", "net.peer.port"],
    ),
    attribute(Subject::OtherSide, &["client.address", "http.client_ip"]),
    attribute(Subject::Callee, &["server.address", NET_PEER_NAME]),
    attribute(Subject::Callee, &["server.port"]),
    attribute(
        Subject::Callee,
        &[
            "db.namespace",
            "db.name",
            "db.elasticsearch.cluster.name",
            "db.cassandra.keyspace",
            "db.hbase.namespace",
        ],
    ),
    attribute(Subject::Callee, &["db.system.name", "db.system"]),
    attribute(
        Subject::OtherSide,
        &["messaging.destination.name", "messaging.destination"],
    ),
    attribute(
        Subject::OtherSide,
        &["messaging.system.name", "messaging.system"],
    ),
    attribute(
        Subject::OtherSide,
        &[
            "messaging.destination.temporary",
            "messaging.temp_destination",
        ],
    ),
    attribute(
        Subject::OtherSide,
        &["messaging.operation.type", "messaging.operation"],
    ),
    attribute(Subject::Callee, &["rpc.system.name", "rpc.system"]),
    attribute(Subject::Callee, &["rpc.service"]),
    attribute(Subject::Callee, &["rpc.method"]),
    // These describe the server itself, or what it was asked for.
    attribute(Subject::Callee, &["net.host.name"]),
    attribute(Subject::Callee, &["net.host.port"]),
    attribute(
        Subject::Callee,
        &["network.local.address", "net.sock.host.addr", "net.host.ip"],
    ),
    attribute(
        Subject::Callee,
        &["network.local.port", "net.sock.host.port"],
    ),
    attribute(Subject::Callee, &["http.host"]),
    attribute(Subject::Callee, &["http.server_name"]),
    attribute(Subject::Callee, &["host.name"]),
    attribute(Subject::Callee, &["url.full", "http.url"]),
    attribute(Subject::Callee, &["url.domain"]),
    attribute(Subject::Callee, &api::failures::HTTP_CODE_KEYS),
];

/// The former name of `server.address` on client spans. On server spans it named the caller.
const NET_PEER_NAME: &str = "net.peer.name";

/// The names of the service on the other side of a call.
const PEER_SERVICE: [&str; 2] = ["service.peer.name", "peer.service"];

/// Their successors. Each names one side of a call, on the spans of both sides.
pub(crate) const SERVER_SERVICE: &str = "server.service.name";
pub(crate) const CLIENT_SERVICE: &str = "client.service.name";

/// Returns all names of an attribute, starting with the given one.
pub(crate) fn names(name: &str) -> Vec<&str> {
    let all = find(name).map_or(&[][..], |attribute| attribute.names);
    let others = all.iter().copied().filter(|other| *other != name);
    std::iter::once(name).chain(others).collect()
}

/// Returns the names under which an attribute identifies the caller of a server span. The list
/// is empty if the attribute describes the server itself.
pub(crate) fn names_of_caller(name: &str) -> Vec<&str> {
    match find(name).map(|attribute| attribute.subject) {
        _ if name == NET_PEER_NAME => vec![name],
        Some(Subject::Callee) => Vec::new(),
        Some(Subject::OtherSide) | None => names(name),
    }
}

/// Completes the names of an attribute for one side of a call. `side` is [`SERVER_SERVICE`] or [`CLIENT_SERVICE`].
pub(crate) fn for_side<'a>(mut names: Vec<&'a str>, side: &'static str) -> Vec<&'a str> {
    match names.first().copied() {
        Some(name) if name == side => names.extend(PEER_SERVICE),
        Some(SERVER_SERVICE | CLIENT_SERVICE) => names.clear(),
        Some(name) if PEER_SERVICE.contains(&name) => names.push(side),
        _ => {}
    }
    names
}

fn find(name: &str) -> Option<&'static Attribute> {
    let mut attributes = ATTRIBUTES.iter();
    attributes.find(|attribute| attribute.names.contains(&name))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_name_belongs_to_one_attribute() {
        let mut seen = BTreeSet::new();
        for name in ATTRIBUTES.iter().flat_map(|attribute| attribute.names) {
            assert!(seen.insert(name), "{name} is there twice");
        }
    }

    #[test]
    fn every_name_stands_for_the_others_of_its_attribute() {
        assert_eq!(names("db.system"), ["db.system", "db.system.name"]);
        assert_eq!(names("db.system.name"), ["db.system.name", "db.system"]);
        assert_eq!(names("custom.peer"), ["custom.peer"]);
    }

    #[test]
    fn attributes_of_the_server_itself_do_not_tell_its_caller() {
        for own in [
            "server.address",
            "db.system",
            "net.host.name",
            "net.sock.host.addr",
            "http.host",
            "http.url",
        ] {
            assert_eq!(names_of_caller(own), [""; 0], "{own}");
        }
        let peer = ["peer.service", "service.peer.name"];
        assert_eq!(names_of_caller("peer.service"), peer);
        assert_eq!(names_of_caller("net.peer.name"), ["net.peer.name"]);
        assert_eq!(names_of_caller("custom.peer"), ["custom.peer"]);
    }
}
