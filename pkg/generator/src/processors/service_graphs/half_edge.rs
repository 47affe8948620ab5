//! A half-edge: one span's side of a call, and the labels that it contributes to the edge.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use model::{LabelSet, LabelSetBuf};
use registry::{KeyHasher, LaneKey};
use xxhash_rust::xxh3::xxh3_64;

use super::parent_history::ParentHistory;
use super::span_roles::Response;
use super::targets::{Targets, is_target_label};

/// The most calls with the same labels that are lessons between two expiries: in a row to one
/// service, and in all.
const LESSONS_IN_A_ROW: u64 = 4;
const MAX_LESSONS: u64 = 64;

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
    /// Whether its parent is known to be in the same service, and is not its caller.
    pub(crate) has_local_parent: bool,
    /// Whether the client span has another client span directly above or below it.
    pub(crate) is_nested: bool,
    pub(crate) response: Response,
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

    /// Returns a number that identifies the call of a client span.
    pub(super) fn call(&self) -> u64 {
        xxh3_64(&self.trace_id) ^ u64::from_ne_bytes(self.span_id)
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
    /// The key without targets. So calls to many addresses of one service share a row in each lane.
    pub(super) series_key: LaneKey,
    /// A hash of the service's name; never 0.
    pub(super) service: u32,
    /// Only for a client span that was restored after it had counted: the service that it has
    /// called, or 0 if that is unknown.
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
    /// Only for a client span that has any.
    pub(super) targets: Option<Box<Targets>>,
    /// Only for a server span, with `count_unpaired_calls`.
    pub(super) parents: Option<Arc<ParentHistory>>,
    /// The recent lessons: the last callee in the high half, then 16 bits each for their number in a
    /// row and in all.
    lessons: AtomicU64,
    text: Box<[u8]>,
}

/// The labels of one side of an edge.
pub(super) type SharedLabels = Arc<SideLabels>;

impl SideLabels {
    pub(super) fn new(key: LaneKey, role: Role, labels: LabelSet<'_>) -> Self {
        let name = labels.get(super::SERVICE).unwrap_or_default();
        let kept = labels.get(super::CONSUMED_BY);
        // Without the secret of the process, because the hash is saved and sent to others.
        let service = xxh3_64(name.as_bytes()) as u32 | 1;
        let targets = (role == Role::Client).then(|| Targets::new(labels, name));
        let mut series_key = key;
        if labels.iter().any(|(name, _)| is_target_label(name)) {
            let mut of_series = LabelSetBuf::new();
            for (name, value) in labels.iter().filter(|(name, _)| !is_target_label(name)) {
                of_series.push(name, value);
            }
            series_key = KeyHasher::new().key(of_series.finish().as_bytes());
        }
        Self {
            key,
            series_key,
            service,
            sharing_id: match role {
                Role::Client => service & !1,
                Role::Server | Role::Internal => service,
            },
            kept: kept.map(|service| service.parse().unwrap_or_default()),
            shares_ids: AtomicBool::new(false),
            is_sharing_confirmed: AtomicBool::new(false),
            targets: targets.filter(|it| !it.taught.is_empty()).map(Box::new),
            parents: None,
            lessons: AtomicU64::new(0),
            text: labels.as_bytes().into(),
        }
    }

    /// Returns the labels of a callee that has no span in a call.
    pub(super) fn of_node(name: &str) -> SharedLabels {
        let mut labels = LabelSetBuf::new();
        labels.push(super::SERVICE, name);
        let labels = labels.finish();
        let key = KeyHasher::new().key(labels.as_bytes());
        Arc::new(Self::new(key, Role::Server, labels))
    }

    /// Returns the name of the service.
    pub(super) fn name(&self) -> &str {
        self.get(super::SERVICE)
    }

    /// Returns whether a call to a service should be a lesson, and then counts it. A sample is
    /// enough, if it has the changes of the callee.
    #[inline]
    pub(super) fn take_lesson(&self, service: u32) -> bool {
        let lessons = self.lessons.load(Ordering::Relaxed);
        let is_same = lessons >> 32 == u64::from(service);
        let in_a_row = if is_same { lessons >> 16 & 0xffff } else { 0 };
        let all = lessons & 0xffff;
        let is_due = in_a_row < LESSONS_IN_A_ROW && all < MAX_LESSONS && self.targets.is_some();
        if is_due {
            let lessons = u64::from(service) << 32 | (in_a_row + 1) << 16 | (all + 1);
            self.lessons.store(lessons, Ordering::Relaxed);
        }
        is_due
    }

    /// Lets the next calls be lessons again.
    pub(super) fn reset_lessons(&self) {
        self.lessons.store(0, Ordering::Relaxed);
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
        let targets = self.targets.as_ref().map_or(0, |targets| targets.size());
        size_of::<Self>() + 2 * size_of::<usize>() + self.text.len() + targets
    }
}
