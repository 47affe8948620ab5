//! A half-edge: one span's side of a call, and the labels that it contributes to the edge.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use model::LabelSet;
use registry::{KeyHasher, LaneKey};
use xxhash_rust::xxh3::xxh3_64;

/// A keyed hash of a trace id, from which the hashes of its spans are derived.
#[derive(Clone, Copy, Debug)]
pub(super) struct TraceHash(u64, u64);

impl TraceHash {
    pub(super) fn of(trace_id: [u8; 16], hasher: KeyHasher) -> Self {
        let hash = u128::from_ne_bytes(hasher.key(&trace_id).to_bytes());
        Self(hash as u64, (hash >> 64) as u64)
    }

    /// Returns the shard of the trace.
    pub(super) fn shard(self, shards: usize) -> usize {
        self.0 as usize % shards
    }

    /// Returns the hash of a span of the trace. Both factors depend on a secret of the process, so
    /// that a client cannot choose span ids that collide.
    #[inline]
    pub(super) fn with(self, span_id: [u8; 8]) -> u32 {
        let span = u64::from_ne_bytes(span_id);
        let product = u128::from(self.0 ^ span) * u128::from(self.1 | 1);
        (product >> 32) as u32 ^ (product >> 64) as u32
    }
}

/// The role of a span in a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The calling side: a client or producer span.
    Client,
    /// The called side: a server or consumer span.
    Server,
    /// An internal span, or one without a kind. With `bridge_internal_spans` it connects a client
    /// and a server, and with `pair_any_span_kind` it can be a side of a call itself.
    Internal,
}

/// One side of a call, before it is matched with the other side.
#[derive(Clone, Copy, Debug)]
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
    /// Whether the ledger has counted the span already, with another half-edge of it.
    pub(crate) is_already_counted: bool,
    pub(crate) is_failed: bool,
    /// Whether the trace is stored, so that it can be an exemplar.
    pub(crate) is_sampled: bool,
    /// Whether a filter policy rejected the span. Its counterpart is then discarded, too.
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
    pub(super) fn spans(&self) -> u64 {
        u64::from(!self.is_already_counted)
    }

    /// Returns whether the span contributes labels to edges. Filtered spans do not, and neither do
    /// those that only connect others.
    pub(super) fn needs_labels(&self) -> bool {
        !self.is_filtered && (self.role != Role::Internal || self.labels != LaneKey::default())
    }

    /// Returns the end of the span, in milliseconds since the Unix epoch.
    pub(super) fn end_ms(&self) -> i64 {
        let after = match self.role {
            Role::Client => 0,
            Role::Server | Role::Internal => self.duration_ns,
        };
        (self.boundary_ns.saturating_add(after) / 1_000_000) as i64
    }
}

/// The labels of one side of an edge, shared by all spans that have them.
#[derive(Debug)]
pub(crate) struct SideLabels {
    pub(super) key: LaneKey,
    /// A hash of the service's name; never 0.
    pub(super) service: u32,
    /// Only for a producer that was restored after its first consumer: the service that consumed
    /// the message, or 0 if that is unknown.
    pub(super) kept: Option<u32>,
    /// Identifies the service and its side of calls in the list of services that share span ids.
    pub(super) sharing_id: u32,
    /// Whether client and server span have the same id in calls to the service, or in calls by it
    /// if these are labels of a client span. Zipkin tracers do that:
    /// <https://github.com/openzipkin/b3-propagation>.
    shares_ids: AtomicBool,
    /// Whether a span with these labels had the same id as its counterpart since
    /// [`take_confirmation`](Self::take_confirmation) was last called.
    is_sharing_confirmed: AtomicBool,
    text: Box<[u8]>,
}

/// The labels of one side of an edge.
pub(super) type SharedLabels = Arc<SideLabels>;

impl SideLabels {
    pub(super) fn new(key: LaneKey, role: Role, labels: LabelSet<'_>) -> Self {
        let service = labels.get(super::SERVICE).unwrap_or_default();
        let kept = labels.get(super::CONSUMED_BY);
        // Without the secret of the process, because the hash is saved and sent to others.
        let service = xxh3_64(service.as_bytes()) as u32 | 1;
        Self {
            key,
            service,
            sharing_id: match role {
                Role::Client => service & !1,
                Role::Server | Role::Internal => service,
            },
            kept: kept.map(|service| service.parse().unwrap_or_default()),
            shares_ids: AtomicBool::new(false),
            is_sharing_confirmed: AtomicBool::new(false),
            text: labels.as_bytes().into(),
        }
    }

    pub(super) fn shares_ids(&self) -> bool {
        self.shares_ids.load(Ordering::Relaxed)
    }

    /// Sets whether the service's calls share ids. Returns whether that is a change.
    pub(super) fn set_shares_ids(&self, shares_ids: bool) -> bool {
        self.shares_ids() != shares_ids && {
            self.shares_ids.store(shares_ids, Ordering::Relaxed);
            true
        }
    }

    /// Records that a span had the id of its counterpart.
    pub(super) fn confirm_id_sharing(&self) {
        if !self.is_sharing_confirmed.load(Ordering::Relaxed) {
            self.is_sharing_confirmed.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether id sharing was confirmed since the last call.
    pub(super) fn take_confirmation(&self) -> bool {
        self.is_sharing_confirmed.swap(false, Ordering::Relaxed)
    }

    /// Returns the value of a label; empty if it is missing.
    pub(super) fn get(&self, name: &str) -> &str {
        LabelSet::from_canonical(&self.text)
            .get(name)
            .unwrap_or_default()
    }

    /// Returns all labels in their canonical encoding.
    pub(super) fn text(&self) -> &[u8] {
        &self.text
    }

    /// Returns the memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        size_of::<Self>() + 2 * size_of::<usize>() + self.text.len()
    }
}
