//! A complete edge of the service graph, and how it is added to the metrics. Runs when both sides of
//! a call have arrived, or when the other side did not arrive in time.

use registry::{KeyHasher, LaneKey, MAX_METRICS, Update};

use crate::service_graphs::names::node_names::Naming;
use crate::service_graphs::read::half_edge::{HalfEdge, Role};
use crate::service_graphs::store::side_labels::SharedLabels;
use crate::service_graphs::{DATABASE, PEER, QUEUE, SERVICE, SPARE_QUEUE};
use crate::span_status::HttpClass;

const NANOS_PER_SECOND: f64 = 1e9;

/// The kind of connection between the two nodes of an edge.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Connection {
    /// A call.
    #[default]
    Direct,
    /// A call without a server span, to the service that earlier calls showed behind its target.
    Learned,
    /// A message from a producer directly to a consumer, if the settings do not show queues.
    Messaging,
    /// From a producer to a queue, if queues are nodes or no consumer came.
    ToQueue,
    /// From a queue to a consumer, if queues are nodes or the producer did not come in time.
    FromQueue,
    /// From a client to a database.
    Database,
    /// From a client without spans, which the server's span names.
    VirtualClient,
    /// To a server without spans, which the client's span names.
    VirtualServer,
}

impl Connection {
    /// Returns the value of the label `connection_type`.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Direct | Self::Learned => "",
            Self::Messaging | Self::ToQueue | Self::FromQueue => "messaging_system",
            Self::Database => "database",
            Self::VirtualClient | Self::VirtualServer => "virtual_node",
        }
    }

    /// Returns whether the node without spans is the client of the edge.
    #[inline]
    pub(crate) fn leads_from_node(self) -> bool {
        matches!(self, Self::FromQueue | Self::VirtualClient)
    }

    /// Returns the value of the label `virtual_node`.
    pub(crate) fn virtual_node(self) -> &'static str {
        match self {
            Self::VirtualClient => "client",
            Self::VirtualServer => "server",
            Self::Direct
            | Self::Learned
            | Self::Messaging
            | Self::ToQueue
            | Self::FromQueue
            | Self::Database => "",
        }
    }
}

/// The sources of an edge's labels.
#[derive(Clone, Debug)]
pub struct EdgeLabels {
    pub(crate) connection: Connection,
    pub(crate) client: Option<SharedLabels>,
    pub(crate) server: Option<SharedLabels>,
    /// The value of the label `failed`, if edges have it.
    pub(crate) is_failed: Option<bool>,
    /// The name that its queue, database or peer gets.
    pub(crate) naming: Naming,
}

/// A complete edge: two half-edges, or one with a database, queue or virtual node at its other end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Edge<'h> {
    pub(crate) connection: Connection,
    pub(crate) client: Option<&'h HalfEdge>,
    pub(crate) server: Option<&'h HalfEdge>,
    /// The half-edge that arrived last. The edge has its weight and time.
    pub(crate) last: &'h HalfEdge,
}

/// The settings for observed durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Observed {
    /// Whether 0 s is observed for a side without spans, as Tempo does.
    pub(crate) absent_side: bool,
    /// Whether the time from a producer to its consumer is observed.
    pub(crate) messaging_latency: bool,
    /// Whether the span of a database itself is observed. Its client then waits for it.
    pub(crate) database_server: bool,
    /// Whether the HTTP status codes of both sides can show that the client has repeated a request.
    pub(crate) http_status: bool,
}

/// Returns the connection between a client span and its server span.
pub(crate) fn connection(client: &HalfEdge, server: &HalfEdge) -> Connection {
    if client.is_database {
        Connection::Database
    } else if client.has_queue {
        Connection::FromQueue
    } else if server.is_messaging {
        Connection::Messaging
    } else {
        Connection::Direct
    }
}

impl<'h> Edge<'h> {
    /// Creates an edge from one half-edge to a database, a queue or a virtual node.
    pub(crate) fn alone(
        connection: Connection,
        half: &'h HalfEdge,
        labels: SharedLabels,
    ) -> (Self, EdgeLabels) {
        let is_client = half.role == Role::Client;
        let edge = Self {
            connection,
            client: is_client.then_some(half),
            server: (!is_client).then_some(half),
            last: half,
        };
        let (client, server) = match is_client {
            true => (Some(labels), None),
            false => (None, Some(labels)),
        };
        (edge, EdgeLabels::new(connection, client, server))
    }

    /// Returns the spans that have the duration and status of this call: its client and its server.
    fn sides(&self) -> [Option<&'h HalfEdge>; 2] {
        // With queues as nodes, the producer is counted with the edge to the queue.
        let client = self
            .client
            .filter(|_| self.connection != Connection::FromQueue);
        // A client span on the called side belongs to another call.
        [
            client.filter(|half| half.role == Role::Client),
            self.server.filter(|half| half.role != Role::Client),
        ]
    }

    /// Returns whether the call failed on either side.
    pub(crate) fn is_failed(&self, observed: Observed) -> bool {
        match self.sides() {
            // The client got another response than this server span sent: its library has retried.
            [Some(client), Some(server)]
                if server.response == HttpClass::ServerError
                    && client.response == HttpClass::Success
                    && observed.http_status =>
            {
                client.is_failed
            }
            sides => sides.into_iter().flatten().any(|half| half.is_failed),
        }
    }

    /// Returns the update of the edge's metrics.
    pub(crate) fn update(
        &self,
        labels: &EdgeLabels,
        settings_key: LaneKey,
        observed: Observed,
    ) -> Update {
        let Self {
            connection,
            client,
            server,
            last,
        } = *self;
        // In the edge from a queue, the producer serves only to compute the time in the queue.
        let producer = client.filter(|_| connection == Connection::FromQueue);
        let client = client.filter(|_| producer.is_none());
        let halves = [client, server].into_iter().flatten();
        let is_sampled = halves.clone().any(|half| half.is_sampled);
        let spans = halves.filter(|half| !half.is_already_counted).count() as u8;
        let [client, server] = self.sides();
        let taken = |half: Option<&HalfEdge>| half.map(|half| seconds(half.duration_ns));
        let absent = if observed.absent_side { 0.0 } else { f64::NAN };
        let client_seconds = taken(client).unwrap_or(absent);
        let server_seconds = match connection {
            // The consumer is observed with the edge from the queue.
            Connection::ToQueue => absent,
            // A database without spans gets the duration of its client span.
            Connection::Database if server.is_none() || !observed.database_server => client_seconds,
            Connection::VirtualServer if observed.absent_side && last.is_nameless_database => {
                client_seconds
            }
            _ => taken(server).unwrap_or(absent),
        };
        let waited = match (connection, client.or(producer), server) {
            (Connection::Messaging | Connection::FromQueue, Some(client), Some(server))
                if observed.messaging_latency && server.boundary_ns > client.boundary_ns =>
            {
                seconds(server.boundary_ns - client.boundary_ns)
            }
            _ => f64::NAN,
        };
        let mut values = [f64::NAN; MAX_METRICS];
        let failed = if self.is_failed(observed) {
            last.weight
        } else {
            f64::NAN
        };
        if let Some(first) = values.first_chunk_mut() {
            *first = [last.weight, failed, server_seconds, client_seconds, waited];
        }
        Update {
            key: labels.key(settings_key),
            weight: last.weight,
            spans,
            is_sampled,
            values,
            order: last.source,
            trace_id: last.trace_id,
            timestamp_ms: last.end_ms(),
        }
    }
}

impl EdgeLabels {
    #[inline]
    pub(crate) fn new(
        connection: Connection,
        client: Option<SharedLabels>,
        server: Option<SharedLabels>,
    ) -> Self {
        Self {
            connection,
            client,
            server,
            is_failed: None,
            naming: Naming::Own,
        }
    }

    /// Returns the side and the label that name the queue, the database or the peer of the edge, if it has one without spans.
    #[inline]
    pub(crate) fn node(&self, observed: Observed) -> Option<(&SharedLabels, &'static str)> {
        let (client, server) = (self.client.as_ref(), self.server.as_ref());
        match self.connection {
            Connection::Database => match (client.filter(|it| it.names_database()), server) {
                (Some(_), Some(_)) if observed.database_server => None,
                (Some(client), _) => Some((client, DATABASE)),
                // A span that only has the address of a database gets its name from earlier calls.
                (None, server) => server.map(|server| (server, SERVICE)),
            },
            Connection::ToQueue | Connection::FromQueue => {
                let queue = server.into_iter().chain(client).find(|it| it.names_queue());
                // A spare name is the producer's first, because its message has counted on the edge to that node.
                let spare = client
                    .into_iter()
                    .chain(server)
                    .find(|it| it.names_spare_queue());
                queue
                    .map(|it| (it, QUEUE))
                    .or(spare.map(|it| (it, SPARE_QUEUE)))
            }
            Connection::VirtualClient => server.filter(|it| it.names_peer()).map(|it| (it, PEER)),
            // An external node that is named by its host is the server side, and has a bound of its own.
            Connection::VirtualServer => client
                .filter(|it| server.is_none() && it.names_peer())
                .map(|it| (it, PEER)),
            Connection::Direct | Connection::Learned | Connection::Messaging => None,
        }
    }

    pub(crate) fn key(&self, settings_key: LaneKey) -> LaneKey {
        let of = |side: &Option<SharedLabels>| {
            side.as_ref().map_or([0; 16], |l| l.series_key.to_bytes())
        };
        // Three keys of 16 bytes, the naming, and one byte with the connection in its low half and flags in its high half.
        let mut bytes = [0; 50];
        let parts = [settings_key.to_bytes(), of(&self.client), of(&self.server)];
        if let Some((keys, [naming, last])) = bytes.split_last_chunk_mut() {
            *naming = self.naming as u8;
            keys.copy_from_slice(parts.as_flattened());
            *last = self.connection as u8
                | self
                    .is_failed
                    .map_or(0, |is_failed| 0x40 << u8::from(is_failed));
            if matches!(self.connection, Connection::ToQueue | Connection::FromQueue) {
                // The queue gets another name, and so another series, when a service takes its name.
                for (side, bit) in [(&self.client, 0x10), (&self.server, 0x20)] {
                    if side.as_ref().is_some_and(|side| side.is_queue_name_taken()) {
                        *last |= bit;
                    }
                }
            }
        }
        KeyHasher::new().key(&bytes)
    }
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / NANOS_PER_SECOND
}
