//! The labels that one side of a call contributes to its edge, and what is known about all spans that
//! have them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use model::{LabelSet, LabelSetBuf};
use registry::{KeyHasher, LaneKey};
use xxhash_rust::xxh3::xxh3_64;

use crate::service_graphs::names::node_names::Naming;
use crate::service_graphs::names::parent_history::ParentHistory;
use crate::service_graphs::names::targets::{Targets, is_target_label};
use crate::service_graphs::pair::edge::Connection;
use crate::service_graphs::read::half_edge::Role;
use crate::service_graphs::{CONSUMED_BY, DATABASE, PEER, QUEUE, SERVICE, SPARE_QUEUE};

/// The most calls with the same labels that are lessons between two expiries: in a row to one
/// service, and in all.
const LESSONS_IN_A_ROW: u64 = 4;
const MAX_LESSONS: u64 = 64;

const NODE_LABELS: [&str; 4] = [DATABASE, QUEUE, SPARE_QUEUE, PEER];

/// The labels of one side of an edge, shared by all spans that have them.
#[derive(Debug)]
pub(crate) struct SideLabels {
    pub(crate) key: LaneKey,
    /// The key without targets. So calls to many addresses of one service share a row in each lane.
    pub(crate) series_key: LaneKey,
    /// A hash of the service's name; never 0.
    pub(crate) service: u32,
    /// Only for a client span that was restored after it had counted: the service that it has
    /// called, or 0 if that is unknown.
    pub(crate) kept: Option<u32>,
    /// Identifies the service and its side of calls in the list of services that share span ids.
    pub(crate) sharing_id: u32,
    /// Whether client and server span have the same id in calls to the service, or in calls by it
    /// if these are labels of a client span. Zipkin tracers do that:
    /// <https://github.com/openzipkin/b3-propagation>.
    shares_ids: AtomicBool,
    /// Whether a span with these labels had the same id as its counterpart since
    /// [`take_confirmation`](Self::take_confirmation) was last called.
    is_sharing_confirmed: AtomicBool,
    /// Only for a client span that has any.
    pub(crate) targets: Option<Box<Targets>>,
    /// The hash of the spare queue's name, comparable with [`service`](Self::service).
    pub(crate) queue: Option<u32>,
    is_queue_name_taken: AtomicBool,
    /// Whether it has the labels for a database, a queue, a spare queue and a peer. Searching them for each edge would be slow.
    has_node_labels: [bool; 4],
    /// The [`Naming`] of its node in the two lowest bits, or 0, and above them the period that it is for. The first is
    /// for edges to the node, the second for edges from it: relabelling can treat them differently.
    namings: [AtomicU32; 2],
    /// Only for a server, producer or consumer span, with `count_unpaired_calls`.
    pub(crate) parents: Option<Arc<ParentHistory>>,
    /// The recent lessons: the last callee in the high half, then 16 bits each for their number in a
    /// row and in all.
    lessons: AtomicU64,
    text: Box<[u8]>,
}

/// The labels of one side of an edge.
pub(crate) type SharedLabels = Arc<SideLabels>;

impl SideLabels {
    pub(crate) fn new(key: LaneKey, role: Role, labels: LabelSet<'_>) -> Self {
        let name = labels.get(SERVICE).unwrap_or_default();
        let kept = labels.get(CONSUMED_BY);
        let service = service_hash(name);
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
            // The lowest bit of `service` is always set, so it is free to tell the two sides apart.
            sharing_id: match role {
                Role::Client => service & !1,
                Role::Server | Role::Internal => service,
            },
            kept: kept.map(|service| service.parse().unwrap_or_default()),
            shares_ids: AtomicBool::new(false),
            is_sharing_confirmed: AtomicBool::new(false),
            targets: targets.filter(|it| !it.taught.is_empty()).map(Box::new),
            queue: labels.get(SPARE_QUEUE).map(service_hash),
            is_queue_name_taken: AtomicBool::new(false),
            has_node_labels: NODE_LABELS.map(|name| labels.get(name).is_some()),
            namings: Default::default(),
            parents: None,
            lessons: AtomicU64::new(0),
            text: labels.as_bytes().into(),
        }
    }

    /// Returns the labels of a callee that has no span in a call.
    pub(crate) fn of_node(name: &str) -> SharedLabels {
        let mut labels = LabelSetBuf::new();
        labels.push(SERVICE, name);
        let labels = labels.finish();
        let key = KeyHasher::new().key(labels.as_bytes());
        Arc::new(Self::new(key, Role::Server, labels))
    }

    /// Returns the name of the service.
    pub(crate) fn name(&self) -> &str {
        self.get(SERVICE)
    }

    /// Returns whether a call to a service should be a lesson, and then counts it. A sample is
    /// enough, if it has the changes of the callee.
    #[inline]
    pub(crate) fn take_lesson(&self, service: u32) -> bool {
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
    pub(crate) fn reset_lessons(&self) {
        self.lessons.store(0, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn names_database(&self) -> bool {
        matches!(self.has_node_labels, [true, _, _, _])
    }

    #[inline]
    pub(crate) fn names_queue(&self) -> bool {
        matches!(self.has_node_labels, [_, true, _, _])
    }

    #[inline]
    pub(crate) fn names_spare_queue(&self) -> bool {
        matches!(self.has_node_labels, [_, _, true, _])
    }

    #[inline]
    pub(crate) fn names_peer(&self) -> bool {
        matches!(self.has_node_labels, [_, _, _, true])
    }

    /// Returns how its node is named in edges of a kind, if that was decided in this period.
    #[inline]
    pub(crate) fn naming(&self, connection: Connection, period: u32) -> Option<Naming> {
        match self.naming_for(connection).load(Ordering::Relaxed) ^ period << 2 {
            1 => Some(Naming::Own),
            2 => Some(Naming::Server),
            3 => Some(Naming::Other),
            _ => None,
        }
    }

    pub(crate) fn set_naming(&self, connection: Connection, naming: Naming, period: u32) {
        self.naming_for(connection)
            .store(period << 2 | (naming as u32 + 1), Ordering::Relaxed);
    }

    #[inline]
    fn naming_for(&self, connection: Connection) -> &AtomicU32 {
        let [to, from] = &self.namings;
        if connection.leads_from_node() {
            from
        } else {
            to
        }
    }

    /// Returns whether the spare queue is known to have the name of a service.
    pub(crate) fn is_queue_name_taken(&self) -> bool {
        self.is_queue_name_taken.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_queue_name_as_taken(&self) {
        self.is_queue_name_taken.store(true, Ordering::Relaxed);
    }

    pub(crate) fn shares_ids(&self) -> bool {
        self.shares_ids.load(Ordering::Relaxed)
    }

    /// Sets whether the service's calls share ids. Returns whether that is a change.
    pub(crate) fn set_shares_ids(&self, shares_ids: bool) -> bool {
        self.shares_ids() != shares_ids && {
            self.shares_ids.store(shares_ids, Ordering::Relaxed);
            true
        }
    }

    /// Records that a span had the id of its counterpart.
    pub(crate) fn confirm_id_sharing(&self) {
        if !self.is_sharing_confirmed.load(Ordering::Relaxed) {
            self.is_sharing_confirmed.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether id sharing was confirmed since the last call.
    pub(crate) fn take_confirmation(&self) -> bool {
        self.is_sharing_confirmed.swap(false, Ordering::Relaxed)
    }

    /// Returns the value of a label; empty if it is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        LabelSet::from_canonical(&self.text)
            .get(name)
            .unwrap_or_default()
    }

    /// Returns all labels in their canonical encoding.
    pub(crate) fn text(&self) -> &[u8] {
        &self.text
    }

    /// Returns the memory in use, in bytes.
    pub(crate) fn size(&self) -> usize {
        let targets = self.targets.as_ref().map_or(0, |targets| targets.size());
        size_of::<Self>() + 2 * size_of::<usize>() + self.text.len() + targets
    }
}

/// Returns the hash of a service's name; never 0. It has no secret of the process, because it is saved and sent to others.
pub(crate) fn service_hash(name: &str) -> u32 {
    xxh3_64(name.as_bytes()) as u32 | 1
}
