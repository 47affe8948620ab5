//! A half-edge: one span's side of a call.

use registry::{KeyHasher, LaneKey};
use xxhash_rust::xxh3::xxh3_64;

use crate::span_status::HttpClass;

/// A keyed hash of a trace id, from which the hashes of its spans are derived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TraceHash(u64, u64);

impl TraceHash {
    pub(crate) fn of(trace_id: [u8; 16], hasher: KeyHasher) -> Self {
        let hash = u128::from_ne_bytes(hasher.key(&trace_id).to_bytes());
        Self(hash as u64, (hash >> 64) as u64)
    }

    /// Returns the shard of the trace.
    pub(crate) fn shard(self, shards: usize) -> usize {
        self.0 as usize % shards
    }

    /// Returns the hash of a span of the trace. Both factors depend on a secret of the process, so
    /// that a client cannot choose span ids that collide.
    #[inline]
    pub(crate) fn with(self, span_id: [u8; 8]) -> u32 {
        let span = u64::from_ne_bytes(span_id);
        let product = u128::from(self.0 ^ span) * u128::from(self.1 | 1);
        (product >> 32) as u32 ^ (product >> 64) as u32
    }
}

/// The role of a span in a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// The calling side: a client or producer span.
    Client,
    /// The called side: a server or consumer span.
    Server,
    /// An internal span, or one without a kind. With `bridge_internal_spans` it connects a client
    /// and a server, and with `pair_any_span_kind` it can be a side of a call itself.
    #[default]
    Internal,
}

/// One side of a call, before it is matched with the other side.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct HalfEdge {
    pub(crate) trace_id: [u8; 16],
    /// The span id; all zero for the half-edge of a span link.
    pub(crate) span_id: [u8; 8],
    /// The id of the parent or of the linked span.
    pub(crate) parent_span_id: [u8; 8],
    pub(crate) role: Role,
    /// Whether this is a producer or consumer span.
    pub(crate) is_messaging: bool,
    /// Whether the producer or consumer names its queue, and queues are nodes of the graph.
    pub(crate) has_queue: bool,
    /// Whether the client span names a database.
    pub(crate) is_database: bool,
    /// Whether the client span calls a database with an empty name. That makes no edge to a
    /// database, but affects the latency that is observed for the absent side.
    pub(crate) is_nameless_database: bool,
    /// Whether this is a server span without parent.
    pub(crate) is_root: bool,
    /// Whether the server span says that it has the id of its client span.
    pub(crate) shares_id: bool,
    /// Whether the consumer span only asks its queue for messages, unless its parent is a producer.
    pub(crate) is_poll: bool,
    /// Whether this was a client span that receives, settles or sends a batch of messages. It is known
    /// only within the span's push.
    pub(crate) is_broker_request: bool,
    /// Whether the span is no call if it stays alone, because it is part of another span of its service.
    pub(crate) is_redundant: bool,
    /// Whether its parent is known to be in the same service, and is not its caller.
    pub(crate) has_local_parent: bool,
    /// Whether the client span has another client span directly above or below it.
    pub(crate) is_nested: bool,
    pub(crate) response: HttpClass,
    /// Whether the ledger has counted the span already, with another half-edge of it.
    pub(crate) is_already_counted: bool,
    pub(crate) is_failed: bool,
    /// Whether the trace is stored, so that it can be an exemplar.
    pub(crate) is_sampled: bool,
    /// Whether a filter policy rejected the span. It is matched like others, but its edges do not count.
    pub(crate) is_filtered: bool,
    /// The key of the span's labels in the label cache: a hash of their raw values.
    pub(crate) labels: LaneKey,
    pub(crate) duration_ns: u64,
    /// The end of a client span or the start of another one, in nanoseconds since the Unix epoch.
    /// The time between the two is that of a message in its queue.
    pub(crate) boundary_ns: u64,
    /// The number of spans that this one represents.
    pub(crate) weight: f64,
    /// The index of the span in its push, to read its labels from.
    pub(crate) source: u32,
}

impl HalfEdge {
    /// Returns the number of spans that the ledger has to count with this half-edge: 0 or 1.
    pub(crate) fn spans(&self) -> u64 {
        u64::from(!self.is_already_counted)
    }

    /// Returns whether the span contributes labels to edges. Those that only connect others do not.
    pub(crate) fn needs_labels(&self) -> bool {
        self.role != Role::Internal || self.labels != LaneKey::default()
    }

    /// Returns a number that identifies the call of a client span.
    pub(crate) fn call(&self) -> u64 {
        xxh3_64(&self.trace_id) ^ u64::from_ne_bytes(self.span_id)
    }

    /// Returns the end of the span, in milliseconds since the Unix epoch.
    pub(crate) fn end_ms(&self) -> i64 {
        let after = match self.role {
            Role::Client => 0,
            Role::Server | Role::Internal => self.duration_ns,
        };
        (self.boundary_ns.saturating_add(after) / 1_000_000) as i64
    }
}
