//! Finds the edges of generated traces, by the rules of service graphs.
//!
//! - A client span and its child, a server span, make an edge. So do a producer and a consumer.
//! - A client span that names a database is an edge by itself.
//! - A span without its other side is an edge to a virtual node if it is a root or names its peer.
//!
//! Source: the documentation of Tempo's service graphs,
//! <https://grafana.com/docs/tempo/latest/metrics-from-traces/service_graphs/>.

use std::time::Duration;

use telemetry::Expected as _;

use super::{EdgeKey, Side, Spans, UnpairedSpan};
use crate::trace::{Attributes, Kind, Resource, Span, Trace, Value};

/// Attributes of a client span that name its other side.
const PEER: [&str; 3] = ["peer.service", "db.name", "db.system"];

/// Attributes that make a client span a call to a database.
const DATABASE: [&str; 3] = ["db.namespace", "db.name", "db.system"];

/// Attributes that name a database. They take precedence over [`DATABASE`].
const DATABASE_SERVER: [&str; 2] = ["peer.service", "server.address"];

/// The connection type of messages.
const MESSAGING: &str = "messaging_system";

/// The edges of the traces of a batch, independent of when it is sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct TraceEdges {
    pub(super) traces: u64,
    pub(super) spans: Spans,
    pub(super) edges: Vec<Edge>,
    pub(super) unpaired: Vec<UnpairedSpan>,
}

/// Start and end, both in nanoseconds before the end of the trace.
type Interval = (u64, u64);

/// One request of an edge.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Edge {
    pub(super) key: EdgeKey,
    /// The number of the trace in the batch.
    pub(super) trace: u32,
    pub(super) failed: bool,
    pub(super) client: Option<Interval>,
    pub(super) server: Option<Interval>,
    pub(super) messaging: Option<Interval>,
}

/// The state while the edges of one trace are added.
struct EdgeBuilder<'a> {
    graph: &'a mut TraceEdges,
    number: u32,
    end: u64,
    resources: &'a [Resource],
}

impl TraceEdges {
    /// Adds the edges of a trace. `delays` has the delay of each span. Two spans that arrive `wait` or
    /// more apart make no edge.
    pub(crate) fn add(
        &mut self,
        trace: &Trace,
        resources: &[Resource],
        delays: &[Duration],
        wait: Duration,
    ) {
        let number = u32::try_from(self.traces).unwrap_or(u32::MAX);
        self.traces += 1;
        self.spans.generated += trace.len() as u64;
        let delay = |index: usize| delays.get(index).copied().expected().unwrap_or_default();
        let mut paired = vec![false; trace.len()];
        let mut builder = EdgeBuilder {
            graph: self,
            number,
            end: trace.iter().map(|span| span.end).max().unwrap_or(0),
            resources,
        };
        for (index, span) in trace.iter().enumerate() {
            if !is_client(span) {
                continue;
            }
            if let Some(database) = builder.database(span) {
                builder.database_edge(span, database);
                continue;
            }
            let mut others = trace.iter().enumerate();
            let other = others.find(|(other, span)| {
                let is_free = paired.get(*other).expected() == Some(&false);
                let in_time = delay(*other).abs_diff(delay(index)) < wait;
                is_server(span) && span.parent == Some(index) && is_free && in_time
            });
            match other {
                Some((other, server)) => {
                    if let Some(paired) = paired.get_mut(other).expected() {
                        *paired = true;
                    }
                    builder.pair(span, server);
                }
                None => builder.client_alone(span),
            }
        }
        for (span, paired) in trace.iter().zip(paired) {
            if is_server(span) && !paired {
                builder.server_alone(span);
            }
        }
        self.spans.without_edge += trace.iter().filter(|s| s.kind == Kind::Internal).count() as u64;
    }
}

impl EdgeBuilder<'_> {
    fn database_edge(&mut self, span: &Span, server: String) {
        let key = EdgeKey {
            client: self.service(span),
            server,
            connection_type: "database",
            absent: Some(Side::Server),
        };
        self.edge(key, Some(span), Some(span));
    }

    fn pair(&mut self, client: &Span, server: &Span) {
        let key = EdgeKey {
            client: self.service(client),
            server: self.service(server),
            connection_type: connection_type(is_message(client) || is_message(server)),
            absent: None,
        };
        self.edge(key, Some(client), Some(server));
    }

    fn client_alone(&mut self, span: &Span) {
        let Some(peer) = first_of(&span.attributes, &PEER) else {
            return self.unpaired(span, Side::Client);
        };
        let key = EdgeKey {
            client: self.service(span),
            server: peer,
            connection_type: "virtual_node",
            absent: Some(Side::Server),
        };
        self.edge(key, Some(span), None);
    }

    fn server_alone(&mut self, span: &Span) {
        if span.parent.is_some() {
            return self.unpaired(span, Side::Server);
        }
        let key = EdgeKey {
            client: first_of(&span.attributes, &PEER).unwrap_or_else(|| "user".to_owned()),
            server: self.service(span),
            connection_type: "virtual_node",
            absent: Some(Side::Client),
        };
        self.edge(key, None, Some(span));
    }

    /// Adds a request, with the span that gives each side its duration and status.
    fn edge(&mut self, key: EdgeKey, client: Option<&Span>, server: Option<&Span>) {
        let before = |time| self.end.saturating_sub(time);
        let interval = |span: &Span| (before(span.start), before(span.end));
        let message = client
            .zip(server)
            .filter(|_| key.connection_type == MESSAGING);
        self.graph.spans.in_edges += if key.absent.is_none() { 2 } else { 1 };
        self.graph.edges.push(Edge {
            key,
            trace: self.number,
            failed: client.iter().chain(&server).any(|s| s.failure.is_some()),
            client: client.map(interval),
            server: server.map(interval),
            messaging: message.map(|(sent, received)| (before(sent.end), before(received.start))),
        });
    }

    fn unpaired(&mut self, span: &Span, side: Side) {
        self.graph.spans.unpaired += 1;
        let service = self.service(span);
        let connection_type = connection_type(is_message(span));
        self.graph.unpaired.push(UnpairedSpan {
            service,
            side,
            connection_type,
        });
    }

    /// Returns the name of the database that a client span calls; `None` if it calls no database.
    fn database(&self, span: &Span) -> Option<String> {
        let resource = self.resource(span).and_then(|r| first_of(r, &DATABASE));
        let name = resource.or_else(|| first_of(&span.attributes, &DATABASE))?;
        Some(first_of(&span.attributes, &DATABASE_SERVER).unwrap_or(name))
    }

    fn service(&self, span: &Span) -> String {
        let name = self
            .resource(span)
            .and_then(|r| first_of(r, &["service.name"]));
        name.unwrap_or_default()
    }

    fn resource(&self, span: &Span) -> Option<&Attributes> {
        Some(&self.resources.get(span.resource).expected()?.attributes)
    }
}

fn is_client(span: &Span) -> bool {
    matches!(span.kind, Kind::Client | Kind::Producer)
}

fn is_server(span: &Span) -> bool {
    matches!(span.kind, Kind::Server | Kind::Consumer)
}

fn is_message(span: &Span) -> bool {
    matches!(span.kind, Kind::Producer | Kind::Consumer)
}

fn connection_type(is_message: bool) -> &'static str {
    if is_message { MESSAGING } else { "" }
}

/// Returns the first non-empty value of these attributes.
fn first_of(attributes: &Attributes, keys: &[&str]) -> Option<String> {
    let value = |key: &&str| {
        let (_, value) = attributes.iter().find(|(name, _)| name == key)?;
        let text = match value {
            Value::Text(text) => text.to_string(),
            Value::Int(number) => number.to_string(),
        };
        (!text.is_empty()).then_some(text)
    };
    keys.iter().find_map(value)
}
