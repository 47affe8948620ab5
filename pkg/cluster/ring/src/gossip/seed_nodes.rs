//! Seed nodes: the addresses and names in `memberlist.join_members`, by which a new node finds the
//! cluster.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use super::DatagramSocket;

/// An address that belongs to no one (<https://www.rfc-editor.org/rfc/rfc5737>), so a packet to it
/// takes the default route.
const DOCUMENTATION_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// The host name or IP address of a seed node, and its port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SeedNode {
    host: String,
    port: u16,
}

/// The current addresses of all seed nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResolvedSeeds {
    pub(crate) addresses: BTreeSet<SocketAddr>,
    /// Names that cannot be resolved, with the error.
    pub(crate) failures: Vec<String>,
}

impl SeedNode {
    /// Parses one or more seed nodes, separated by commas or spaces, so that one environment variable can name
    /// several. Returns `None` if there is none, or if one is not valid.
    pub(crate) fn parse_list(text: &str, default_port: u16) -> Option<Vec<Self>> {
        let parts = text.split(|character: char| character == ',' || character.is_whitespace());
        let seeds = parts
            .filter(|part| !part.is_empty())
            .map(|part| Self::parse(part, default_port));
        seeds
            .collect::<Option<Vec<_>>>()
            .filter(|seeds| !seeds.is_empty())
    }

    /// Parses `host:port`, or `host` with the default port. Both may have one of Tempo's prefixes
    /// `dns+`, `dnssrv+` and `dnssrvnoa+`. Returns `None` for other texts.
    ///
    /// SRV records are not used: for `_port._tcp.name` the addresses of `name` are resolved, which
    /// are the same for a headless service of Kubernetes.
    pub(crate) fn parse(text: &str, default_port: u16) -> Option<Self> {
        let name = ["dnssrvnoa+", "dnssrv+", "dns+"]
            .iter()
            .find_map(|prefix| text.strip_prefix(prefix))
            .unwrap_or(text);
        if let Ok(address) = name.parse::<SocketAddr>() {
            return Some(Self {
                host: address.ip().to_string(),
                port: address.port(),
            });
        }
        if let Ok(address) = name.parse::<IpAddr>() {
            return Some(Self {
                host: address.to_string(),
                port: default_port,
            });
        }
        let (name, port) = match name.split_once(':') {
            Some((name, port)) => (name, port.parse().ok()?),
            None => (name, default_port),
        };
        let labels = name.split('.').skip_while(|label| label.starts_with('_'));
        let host = labels.collect::<Vec<_>>().join(".");
        let is_name = |character: char| {
            character.is_ascii_alphanumeric() || matches!(character, '-' | '.' | '_')
        };
        let is_valid = !host.is_empty() && host.chars().all(is_name);
        is_valid.then_some(Self { host, port })
    }
}

/// Resolves all names.
pub(crate) async fn resolve(socket: &dyn DatagramSocket, seeds: &[SeedNode]) -> ResolvedSeeds {
    let mut resolved = ResolvedSeeds::default();
    for SeedNode { host, port } in seeds {
        match socket.look_up(host, *port).await {
            Ok(addresses) => resolved.addresses.extend(addresses),
            Err(error) => resolved.failures.push(format!("{host}: {error}")),
        }
    }
    resolved
}

/// Returns the IP address of this machine in the network of `peer`: the source address of packets
/// to it. Loopback if there is no route.
///
/// Sends no packet: connecting a UDP socket only chooses the route.
pub fn own_address(peer: Option<SocketAddr>) -> IpAddr {
    let peer = peer.unwrap_or((DOCUMENTATION_ADDRESS, 9).into());
    let any: SocketAddr = match peer {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (std::net::Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let route = UdpSocket::bind(any).and_then(|socket| {
        socket.connect(peer)?;
        socket.local_addr()
    });
    route.map_or(Ipv4Addr::LOCALHOST.into(), |address| address.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_nodes_are_parsed_as_in_tempo() {
        for (text, want) in [
            ("10.0.0.1:7000", Some(("10.0.0.1", 7000))),
            ("10.0.0.1", Some(("10.0.0.1", 7946))),
            ("[::1]:7000", Some(("::1", 7000))),
            ("::1", Some(("::1", 7946))),
            (
                "gossip-ring.tempo.svc.cluster.local:7000",
                Some(("gossip-ring.tempo.svc.cluster.local", 7000)),
            ),
            ("gossip-ring", Some(("gossip-ring", 7946))),
            ("dns+gossip-ring:7000", Some(("gossip-ring", 7000))),
            (
                "dnssrv+_gossip._tcp.gossip-ring.tempo",
                Some(("gossip-ring.tempo", 7946)),
            ),
            ("dnssrvnoa+gossip-ring", Some(("gossip-ring", 7946))),
            ("", None),
            ("dns+", None),
            ("name:port", None),
            ("http://name", None),
            ("a b", None),
        ] {
            let seed = SeedNode::parse(text, 7946);
            let got = seed.as_ref().map(|seed| (seed.host.as_str(), seed.port));
            assert_eq!(got, want, "{text:?}");
        }
    }

    #[test]
    fn one_item_can_name_several_seed_nodes() {
        let both = ["a:1", "::1"].map(|text| SeedNode::parse(text, 7946).unwrap());
        for text in ["a:1,::1", "a:1, [::1]:7946", "a:1 ::1", " a:1,,::1,\r\n"] {
            assert_eq!(SeedNode::parse_list(text, 7946).unwrap(), both, "{text:?}");
        }
        for text in ["", " , ", "a:1,b:port", "a:1;b:1"] {
            assert_eq!(SeedNode::parse_list(text, 7946), None, "{text:?}");
        }
    }

    #[tokio::test]
    async fn names_that_cannot_be_resolved_do_not_affect_others() {
        let parse = |text| SeedNode::parse(text, 7946).unwrap();
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let seeds = [parse("no-such-name.invalid"), parse("127.0.0.1:7000")];
        let resolved = resolve(&socket, &seeds).await;
        let want: SocketAddr = ([127, 0, 0, 1], 7000).into();
        assert_eq!(resolved.addresses, BTreeSet::from([want]));
        assert!(resolved.failures[0].starts_with("no-such-name.invalid: "));
    }

    #[test]
    fn own_address_for_a_peer_on_this_machine_is_loopback() {
        let peer: SocketAddr = ([127, 0, 0, 1], 7946).into();
        assert_eq!(own_address(Some(peer)), IpAddr::from([127, 0, 0, 1]));
    }
}
