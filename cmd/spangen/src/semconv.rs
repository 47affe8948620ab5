//! Attributes of generated spans, named by OpenTelemetry's semantic conventions
//! (<https://opentelemetry.io/docs/specs/semconv/>, 1.3x; the stable names for HTTP, databases and
//! messaging).
//!
//! Client spans describe their target as the usual library of the caller's language does. Python's
//! `requests` and `grpcio`, and Go's `otelgrpc`, send less than the conventions ask for.

use crate::trace::{Attributes, Resource, Value};

/// Names of instrumentation libraries.
pub(crate) mod scope {
    /// HTTP servers and clients.
    pub(crate) const HTTP: &str = "opentelemetry.instrumentation.http";
    /// gRPC servers and clients.
    pub(crate) const RPC: &str = "opentelemetry.instrumentation.grpc";
    /// Database clients.
    pub(crate) const DATABASE: &str = "opentelemetry.instrumentation.sql";
    /// Queue producers and consumers.
    pub(crate) const MESSAGING: &str = "opentelemetry.instrumentation.messaging";
    /// Spans created by the application itself.
    pub(crate) const OWN: &str = "shop.business-logic";
}

/// An instance of a service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Instance<'a> {
    /// `service.name`.
    pub(crate) service: &'a str,
    /// `service.namespace`.
    pub(crate) namespace: &'a str,
    /// `service.version`.
    pub(crate) version: &'a str,
    /// `telemetry.sdk.language`.
    pub(crate) language: &'a str,
    /// The number of the instance, from 0.
    pub(crate) number: usize,
    /// The number of the Kubernetes node that it runs on.
    pub(crate) node: usize,
}

/// The result of a call, as the caller sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The server responded with success.
    Ok,
    /// The server responded with an error.
    Error,
    /// The connection was refused.
    Refused,
    /// The caller gave up waiting.
    TimedOut,
}

impl Outcome {
    /// Returns the outcome of a call that got a response.
    pub(crate) fn of_response(failed: bool) -> Self {
        if failed { Self::Error } else { Self::Ok }
    }

    /// Returns the message of the client span's status if the call failed.
    pub(crate) fn failure(self) -> Option<&'static str> {
        match self {
            Self::Ok => None,
            Self::Error => Some("the server failed"),
            Self::Refused => Some("connection refused"),
            Self::TimedOut => Some("timeout"),
        }
    }

    /// Returns `error.type` for a call without a response.
    fn error_type(self) -> Option<(&'static str, Value)> {
        match self {
            Self::Ok | Self::Error => None,
            Self::Refused => Some(("error.type", "connection_refused".into())),
            Self::TimedOut => Some(("error.type", "timeout".into())),
        }
    }
}

/// The target of an HTTP request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Host<'a> {
    /// A service, by its name.
    Service(&'a str),
    /// An external API, with HTTPS on its default port.
    External(&'a str),
}

/// Returns the resource of an instance, with 12 attributes.
pub(crate) fn resource(instance: Instance<'_>) -> Resource {
    let Instance {
        service,
        namespace,
        version,
        language,
        number,
        node,
    } = instance;
    let pod = format!("{service}-{}", pod_suffix(service, number));
    let node = format!("node-{node}.eu-west-1.internal");
    Resource {
        attributes: vec![
            ("service.name", service.to_owned().into()),
            ("service.namespace", namespace.to_owned().into()),
            ("service.version", version.to_owned().into()),
            ("service.instance.id", format!("{namespace}.{pod}").into()),
            ("telemetry.sdk.name", "opentelemetry".into()),
            ("telemetry.sdk.language", language.to_owned().into()),
            ("telemetry.sdk.version", "1.38.0".into()),
            ("host.name", node.clone().into()),
            ("k8s.namespace.name", namespace.to_owned().into()),
            ("k8s.pod.name", pod.into()),
            ("k8s.node.name", node.into()),
            ("deployment.environment.name", "production".into()),
        ],
    }
}

/// Returns the hash at the end of a pod's name. It is always the same for the same instance.
fn pod_suffix(service: &str, number: usize) -> String {
    let seed = service.bytes().fold(number as u64, |sum, byte| {
        crate::request_template::mix(sum ^ u64::from(byte))
    });
    format!("{:09x}-{:05x}", seed >> 28, seed & 0xf_ffff)
}

/// Returns the attributes of the server span of an HTTP request.
pub(crate) fn http_server(
    method: &'static str,
    route: &str,
    server: &str,
    failed: bool,
) -> Attributes {
    let mut attributes = vec![
        ("http.request.method", method.into()),
        ("http.route", route.to_owned().into()),
        ("url.path", route.replace(['{', '}'], "").into()),
        ("url.scheme", "http".into()),
        ("server.address", server.to_owned().into()),
        ("server.port", 8080_i64.into()),
        ("network.protocol.version", "1.1".into()),
        (
            "user_agent.original",
            "Mozilla/5.0 (X11; Linux x86_64)".into(),
        ),
    ];
    push_http_status(&mut attributes, failed);
    attributes
}

/// Returns the attributes of the server span of a request for an unknown URL, which has no route.
pub(crate) fn http_not_found(path: &str, server: &str) -> Attributes {
    vec![
        ("http.request.method", "GET".into()),
        ("url.path", path.to_owned().into()),
        ("url.scheme", "http".into()),
        ("server.address", server.to_owned().into()),
        ("server.port", 8080_i64.into()),
        ("http.response.status_code", 404_i64.into()),
    ]
}

/// Returns the attributes of the client span of an HTTP request, for a caller in this language.
pub(crate) fn http_client(
    language: &str,
    method: &'static str,
    route: &str,
    host: Host<'_>,
    outcome: Outcome,
) -> Attributes {
    let path = route.replace(['{', '}'], "");
    let (url, address, port) = match host {
        Host::Service(name) => (format!("http://{name}:8080{path}"), name, 8080_i64),
        Host::External(name) => (format!("https://{name}{path}"), name, 443),
    };
    if language == "python" {
        let mut attributes = vec![("http.method", method.into()), ("http.url", url.into())];
        match outcome {
            Outcome::Ok => attributes.push(("http.status_code", 200_i64.into())),
            Outcome::Error => attributes.push(("http.status_code", 500_i64.into())),
            Outcome::Refused | Outcome::TimedOut => {}
        }
        return attributes;
    }
    let mut attributes = vec![
        ("http.request.method", method.into()),
        ("url.full", url.into()),
        ("server.address", address.to_owned().into()),
        ("server.port", port.into()),
    ];
    if let Some(error) = outcome.error_type() {
        attributes.push(error);
    } else {
        attributes.push(("network.protocol.version", "1.1".into()));
        push_http_status(&mut attributes, outcome == Outcome::Error);
    }
    attributes
}

fn push_http_status(attributes: &mut Attributes, failed: bool) {
    let status: i64 = if failed { 500 } else { 200 };
    attributes.push(("http.response.status_code", status.into()));
    if failed {
        attributes.push(("error.type", status.to_string().into()));
    }
}

/// Returns the attributes of the server span of a gRPC call.
pub(crate) fn rpc_server(service: &str, method: &str, server: &str, failed: bool) -> Attributes {
    rpc(service, method, Some(server), Outcome::of_response(failed))
}

/// Returns the attributes of the client span of a gRPC call, for a caller in this language. `instance`
/// is the number of the server's instance, from which its IP address is made.
pub(crate) fn rpc_client(
    language: &str,
    (service, method): (&str, &str),
    (server, instance): (&str, usize),
    outcome: Outcome,
) -> Attributes {
    match language {
        "python" => rpc(service, method, None, outcome),
        "go" => {
            let mut attributes = vec![
                ("rpc.system.name", "grpc".into()),
                ("rpc.method", format!("{service}/{method}").into()),
                ("rpc.response.status_code", rpc_status(outcome).1.into()),
            ];
            // The library takes the address from the connection.
            if outcome != Outcome::Refused {
                let address = format!("10.1.{}.{}", instance / 250, instance % 250 + 1);
                attributes.push(("server.address", address.into()));
                attributes.push(("server.port", 9000_i64.into()));
            }
            attributes
        }
        _ => rpc(service, method, Some(server), outcome),
    }
}

fn rpc(service: &str, method: &str, server: Option<&str>, outcome: Outcome) -> Attributes {
    let (code, name) = rpc_status(outcome);
    let mut attributes = vec![
        ("rpc.system", "grpc".into()),
        ("rpc.service", service.to_owned().into()),
        ("rpc.method", method.to_owned().into()),
        ("rpc.grpc.status_code", code.into()),
    ];
    if let Some(server) = server {
        attributes.push(("server.address", server.to_owned().into()));
        attributes.push(("server.port", 9000_i64.into()));
    }
    if outcome != Outcome::Ok {
        attributes.push(("error.type", name.into()));
    }
    attributes
}

/// Returns the number and the name of a gRPC status.
fn rpc_status(outcome: Outcome) -> (i64, &'static str) {
    match outcome {
        Outcome::Ok => (0, "OK"),
        Outcome::Error | Outcome::Refused => (14, "UNAVAILABLE"),
        Outcome::TimedOut => (4, "DEADLINE_EXCEEDED"),
    }
}

/// Returns the attributes of a database query.
///
/// They have both the stable and the old names, as with
/// `OTEL_SEMCONV_STABILITY_OPT_IN=database/dup`, because service graphs recognize databases by the
/// old names.
pub(crate) fn database(
    system: &str,
    namespace: &str,
    server: &str,
    query: &str,
    outcome: Outcome,
) -> Attributes {
    let mut words = query.split_whitespace();
    let operation = words.next().unwrap_or_default().to_owned();
    let collection = words.next().unwrap_or_default().to_owned();
    let port: i64 = match system {
        "mysql" => 3306,
        "redis" => 6379,
        "mongodb" => 27017,
        _ => 5432,
    };
    let mut attributes = vec![
        ("db.system.name", system.to_owned().into()),
        ("db.namespace", namespace.to_owned().into()),
        ("db.operation.name", operation.into()),
        ("db.collection.name", collection.into()),
        ("db.query.summary", query.to_owned().into()),
        ("server.address", server.to_owned().into()),
        ("server.port", port.into()),
        ("db.system", system.to_owned().into()),
        ("db.name", namespace.to_owned().into()),
    ];
    if outcome == Outcome::Error {
        attributes.push(("error.type", "query_canceled".into()));
    }
    attributes.extend(outcome.error_type());
    attributes
}

/// Returns the attributes for sending a message to a queue (`send`) or for handling one from it
/// (`process`).
pub(crate) fn messaging(
    system: &str,
    queue: &str,
    operation: &'static str,
    client: &str,
    failed: bool,
) -> Attributes {
    let mut attributes = vec![
        ("messaging.system", system.to_owned().into()),
        ("messaging.destination.name", queue.to_owned().into()),
        ("messaging.operation.type", operation.into()),
        ("messaging.operation.name", operation.into()),
        ("messaging.client.id", client.to_owned().into()),
        ("server.address", format!("{system}-0").into()),
    ];
    if operation == "process" {
        attributes.push(("messaging.consumer.group.name", client.to_owned().into()));
    }
    if failed {
        attributes.push(("error.type", "processing_failed".into()));
    }
    attributes
}
