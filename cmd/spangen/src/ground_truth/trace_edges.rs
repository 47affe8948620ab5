//! Finds the edges of generated traces, by the rules of service graphs.
//!
//! - A client span and its child, a server span, make an edge. So do a producer and a consumer.
//! - A client span that names a database is an edge by itself.
//! - A server span without a parent is an edge from `user`.
//! - A client span without a server span is an edge to what it really called: a service, a queue or an
//!   external host. The generator of the traces knows this; a server has to infer it.
//! - A late span still belongs to its call. Only a producer and a consumer then have separate edges,
//!   to and from their queue.
//!
//! With Tempo's rules, a client span whose server span is missing or late makes an edge only if it names
//! its peer. Source:
//! <https://grafana.com/docs/tempo/latest/metrics-from-traces/service_graphs/>.

use std::collections::BTreeMap;
use std::time::Duration;

use telemetry::Expected as _;

use super::{Calls, EdgeKey, ServiceKey, Side, Spans, UnpairedSpan};
use crate::trace::{Attributes, Kind, Resource, Span, Trace, Value};

/// Attributes of a client span that name its other side.
const PEER: [&str; 3] = ["peer.service", "db.name", "db.system"];

/// Attributes that make a client span a call to a database.
const DATABASE: [&str; 3] = ["db.namespace", "db.name", "db.system"];

/// Attributes that name a database. They take precedence over [`DATABASE`].
const DATABASE_SERVER: [&str; 2] = ["peer.service", "server.address"];

/// The attribute that names a queue.
const QUEUE: &str = "messaging.destination.name";

/// The connection type of messages.
const MESSAGING: &str = "messaging_system";

/// The settings of a server that decide which spans make edges.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// How long a span waits for the other side of its call.
    pub(crate) wait: Duration,
    /// Whether the server follows Tempo's rules.
    pub(crate) like_tempo: bool,
}

/// The edges of the traces of a batch, independent of when it is sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct TraceEdges {
    pub(super) traces: u64,
    pub(super) spans: Spans,
    pub(super) edges: Vec<Edge>,
    pub(super) unpaired: Vec<UnpairedSpan>,
    pub(super) services: BTreeMap<ServiceKey, Calls>,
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
    /// The nanoseconds by which the server span outlasts the trace.
    pub(super) overrun: u64,
    pub(super) messaging: Option<Interval>,
}

/// The state while the edges of one trace are added.
struct EdgeBuilder<'a> {
    graph: &'a mut TraceEdges,
    number: u32,
    end: u64,
    resources: &'a [Resource],
    rules: Rules,
}

impl Rules {
    /// Returns whether a client span makes one edge with a server span that is sent `gap` before or
    /// after it.
    fn pairs(self, client: &Span, gap: Duration) -> bool {
        // A producer and a consumer that are further apart meet at their queue.
        gap < self.wait || !(self.like_tempo || is_message(client))
    }
}

impl TraceEdges {
    /// Adds the edges of a trace. `delays` has the delay of each span.
    pub(crate) fn add(
        &mut self,
        trace: &Trace,
        resources: &[Resource],
        delays: &[Duration],
        rules: Rules,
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
            rules,
        };
        for (index, span) in trace.iter().enumerate() {
            builder.count(span);
            if !is_client(span) {
                continue;
            }
            if let Some(database) = builder.database(span) {
                builder.database_edge(span, database);
                continue;
            }
            let mut others = trace.iter().enumerate();
            let other = others.find(|(other, server)| {
                let is_free = paired.get(*other).expected() == Some(&false);
                let in_time = rules.pairs(span, delay(index).abs_diff(delay(*other)));
                is_server(server) && server.parent == Some(index) && is_free && in_time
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
        for (index, (span, paired)) in trace.iter().zip(paired).enumerate() {
            if is_server(span) && !paired {
                let earlier = span.parent.filter(|parent| delay(*parent) < delay(index));
                builder.server_alone(span, earlier.and_then(|parent| trace.get(parent)));
            }
        }
        self.spans.without_edge += trace.iter().filter(|s| s.kind == Kind::Internal).count() as u64;
    }
}

impl EdgeBuilder<'_> {
    fn count(&mut self, span: &Span) {
        let key = ServiceKey {
            service: self.service(span),
            kind: span.kind,
        };
        let calls = self.graph.services.entry(key).or_default();
        calls.spans += 1;
        calls.failed += u64::from(span.failure.is_some());
    }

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
        // The second span of the edge.
        self.graph.spans.in_edges += 1;
    }

    fn client_alone(&mut self, span: &Span) {
        let Some((server, connection_type)) = self.target(span) else {
            return self.unpaired(span, Side::Client);
        };
        let key = EdgeKey {
            client: self.service(span),
            server,
            connection_type,
            // Calls to a service share the edge of its paired calls.
            absent: (!connection_type.is_empty()).then_some(Side::Server),
        };
        self.edge(key, Some(span), None);
    }

    /// Returns the node and the connection type of a client span without a server span.
    fn target(&self, span: &Span) -> Option<(String, &'static str)> {
        let peer = first_of(&span.attributes, &PEER);
        if self.rules.like_tempo {
            return Some((peer?, "virtual_node"));
        }
        if let Some(callee) = span.callee {
            return Some((self.service_of(callee), ""));
        }
        if let Some(queue) = first_of(&span.attributes, &[QUEUE]) {
            return Some((queue, MESSAGING));
        }
        Some((peer.or_else(|| host(span))?, "virtual_node"))
    }

    /// Adds a server span without a client span in time. `earlier` is its parent, if that came first.
    fn server_alone(&mut self, span: &Span, earlier: Option<&Span>) {
        let queue = first_of(&span.attributes, &[QUEUE]).filter(|_| !self.rules.like_tempo);
        let (client, connection_type) = match (queue, span.parent) {
            (Some(queue), _) => (queue, MESSAGING),
            (None, Some(_)) => return self.unpaired(span, Side::Server),
            (None, None) => {
                let peer = first_of(&span.attributes, &PEER);
                (peer.unwrap_or_else(|| "user".to_owned()), "virtual_node")
            }
        };
        let key = EdgeKey {
            client,
            server: self.service(span),
            connection_type,
            absent: Some(Side::Client),
        };
        self.edge(key, None, Some(span));
        // The producer of a slow consumer is still known, and with it the time in the queue.
        if let (Some(producer), Some(edge)) = (earlier, self.graph.edges.last_mut()) {
            let before = |time| self.end.saturating_sub(time);
            edge.messaging = Some((before(producer.end), before(span.start)));
        }
    }

    /// Adds a request, with the span that gives each side its duration and status.
    fn edge(&mut self, key: EdgeKey, client: Option<&Span>, server: Option<&Span>) {
        let before = |time| self.end.saturating_sub(time);
        let interval = |span: &Span| match span.overrun {
            Some(_) => (before(span.start), 0),
            None => (before(span.start), before(span.end)),
        };
        let overrun = server.and_then(|span| span.overrun).unwrap_or_default();
        let message = client
            .zip(server)
            .filter(|_| key.connection_type == MESSAGING);
        self.graph.spans.in_edges += 1;
        self.graph.edges.push(Edge {
            key,
            trace: self.number,
            failed: client.iter().chain(&server).any(|s| s.failure.is_some()),
            client: client.map(interval),
            server: server.map(interval),
            overrun: overrun.as_nanos() as u64,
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
        if self.rules.like_tempo {
            return Some(first_of(&span.attributes, &DATABASE_SERVER).unwrap_or(name));
        }
        let system = first_of(&span.attributes, &["db.system"])?;
        let host = first_of(&span.attributes, &["server.address"])?;
        Some(format!("{system}/{name}@{host}"))
    }

    fn service(&self, span: &Span) -> String {
        self.service_of(span.resource)
    }

    fn service_of(&self, resource: usize) -> String {
        let resource = self.resources.get(resource).expected();
        let name = resource.and_then(|resource| first_of(&resource.attributes, &["service.name"]));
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

/// Returns the host in the URL of a client span.
fn host(span: &Span) -> Option<String> {
    let url = first_of(&span.attributes, &["url.full", "http.url"])?;
    Some(url.parse::<http::Uri>().ok()?.host()?.to_owned())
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
