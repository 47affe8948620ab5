//! A cache of the label sets that spans contribute to edges, so that each is built and stored once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use model::LabelSetBuf;
use parking_lot::{Mutex, RwLock};
use registry::InvalidLabels;

use super::side_labels::{SharedLabels, SideLabels};
use crate::service_graphs::names::knowledge::Knowledge;
use crate::service_graphs::read::half_edge::{HalfEdge, Role};

/// The number of label sets up to which unused ones are kept.
const SPARE: usize = 16_384;

/// The most memory for label sets, in bytes. Long values that are all different could otherwise
/// take far more than the spans themselves. Beyond it, spans with new labels are discarded.
const MAX_BYTES: usize = 128 << 20;

/// The most services that are remembered as sharing span ids. For further ones that is not stored,
/// and is found out again with later spans.
const MAX_SHARING: usize = 4_096;

/// Whether both sides of the calls to a service, or by it, have the same span id.
#[derive(Clone, Copy, Debug)]
pub struct SpanIdSharing {
    /// The service and its side, as in [`SideLabels::sharing_id`].
    pub(crate) service: u32,
    pub(crate) shares_ids: bool,
}

/// The label sets of a tenant's half-edges, by their keys.
#[derive(Debug, Default)]
pub(crate) struct LabelCache {
    known: RwLock<HashTable<CacheEntry>>,
    /// The services with one span id for both sides of their calls, by [`SideLabels::sharing_id`].
    sharing: RwLock<BTreeSet<u32>>,
    /// The memory of the label sets without the table, in bytes.
    bytes: AtomicUsize,
    /// The number of label sets that the last removal left.
    retained: AtomicUsize,
}

#[derive(Debug)]
struct CacheEntry {
    labels: SharedLabels,
    /// Whether a span with these labels arrived since unused entries were last removed.
    is_used: AtomicBool,
}

/// The labels of a half-edge.
#[derive(Clone, Debug, Default)]
pub(crate) enum HalfLabels {
    /// It needs no labels: it only connects other spans.
    #[default]
    Unneeded,
    /// Its labels.
    Known(SharedLabels),
    /// A value is not UTF-8, so it cannot be a label.
    Invalid,
    /// The cache has no room for its labels.
    NoRoom,
}

impl LabelCache {
    /// Returns the labels of half-edges. `describe` writes those that the cache does not have.
    /// With `knowledge`, new labels of server and messaging spans get the history of their service.
    pub(crate) fn of(
        &self,
        halves: &[HalfEdge],
        (items, knowledge): (i64, Option<&Mutex<Knowledge>>),
        describe: impl FnMut(&HalfEdge, &mut LabelSetBuf) -> Result<(), InvalidLabels>,
    ) -> Vec<HalfLabels> {
        let mut is_missing = false;
        let known = self.known.read();
        let find = |half: &HalfEdge| {
            if !half.needs_labels() {
                return HalfLabels::Unneeded;
            }
            let labels = find(&known, half);
            is_missing |= labels.is_none();
            // `NoRoom` also marks the labels that `add` has to build. It stays only if the cache is full.
            labels.map_or(HalfLabels::NoRoom, HalfLabels::Known)
        };
        let mut all: Vec<_> = halves.iter().map(find).collect();
        drop(known);
        if is_missing {
            self.add(halves, &mut all, (items, knowledge), describe);
        }
        all
    }

    /// Adds the missing labels to the cache, and sets them in `all`.
    fn add(
        &self,
        halves: &[HalfEdge],
        all: &mut [HalfLabels],
        (items, knowledge): (i64, Option<&Mutex<Knowledge>>),
        mut describe: impl FnMut(&HalfEdge, &mut LabelSetBuf) -> Result<(), InvalidLabels>,
    ) {
        // The labels are read from the spans before the cache is locked, because other pushes need
        // the lock.
        let mut new: HashTable<CacheEntry> = HashTable::new();
        let mut buffer = LabelSetBuf::new();
        let missing = |(_, labels): &(_, &mut HalfLabels)| matches!(labels, HalfLabels::NoRoom);
        for (half, labels) in halves.iter().zip(all.iter_mut()).filter(missing) {
            let is_same = |new: &CacheEntry| new.labels.key == half.labels;
            let hash = half.labels.low_bits();
            let Entry::Vacant(place) = new.entry(hash, is_same, CacheEntry::hash) else {
                continue;
            };
            buffer.clear();
            if describe(half, &mut buffer).is_ok() {
                let mut labels = SideLabels::new(half.labels, half.role, buffer.finish());
                if let Some(knowledge) = knowledge
                    && (half.role == Role::Server || half.is_messaging)
                {
                    let histories = &mut knowledge.lock().parents;
                    labels.parents = Some(histories.of(labels.service));
                    histories.check_queue_name(&labels);
                }
                labels.set_shares_ids(self.sharing.read().contains(&labels.sharing_id));
                place.insert(CacheEntry {
                    labels: Arc::new(labels),
                    is_used: AtomicBool::new(true),
                });
            } else {
                *labels = HalfLabels::Invalid;
            }
        }
        let mut known = self.known.write();
        // The limit is checked once for each push, so that a large push cannot evict its own
        // labels.
        let room = SPARE + 2 * usize::try_from(items).unwrap_or(0);
        // Spans that are kept after `wait` are no items, but have labels, too.
        let room = room.max(2 * self.retained.load(Ordering::Relaxed));
        let is_full = || self.bytes.load(Ordering::Relaxed) >= MAX_BYTES;
        if known.len() + new.len() > room || is_full() {
            self.retain(&mut known, CacheEntry::is_shared);
        }
        for new in new {
            let is_same = |known: &CacheEntry| known.labels.key == new.labels.key;
            if let Entry::Vacant(place) = known.entry(new.hash(), is_same, CacheEntry::hash)
                && !is_full()
            {
                self.bytes.fetch_add(new.labels.size(), Ordering::Relaxed);
                place.insert(new);
            }
        }
        // Looked up again, because another push may have added the same labels first.
        for (half, labels) in halves.iter().zip(all.iter_mut()).filter(missing) {
            if let Some(found) = find(&known, half) {
                *labels = HalfLabels::Known(found);
            }
        }
    }

    /// Returns the services with one span id for both sides of their calls.
    pub(crate) fn services_sharing_ids(&self) -> Vec<SpanIdSharing> {
        let sharing = self.sharing.read();
        let sharing = sharing.iter().map(|service| SpanIdSharing {
            service: *service,
            shares_ids: true,
        });
        sharing.collect()
    }

    /// Sets whether services have one span id for both sides of their calls.
    ///
    /// A service stops sharing ids only if no span has confirmed it since the last doubt. Otherwise
    /// one client that sends no spans would be enough, and calls would get wrong edges until the
    /// next confirmation.
    pub(crate) fn learn_id_sharing(&self, services: &[SpanIdSharing]) {
        let mut sharing = self.sharing.write();
        let known = self.known.read();
        let doubted = services.iter().filter(|service| !service.shares_ids);
        let mut doubted: BTreeSet<u32> = doubted.map(|service| service.service).collect();
        if !doubted.is_empty() {
            let labels = known.iter().map(|known| &known.labels);
            let labels = labels.filter(|labels| doubted.contains(&labels.sharing_id));
            let confirmed = labels.filter(|labels| labels.take_confirmation());
            let confirmed: Vec<u32> = confirmed.map(|labels| labels.sharing_id).collect();
            doubted.retain(|service| !confirmed.contains(service));
        }
        sharing.retain(|service| !doubted.contains(service));
        for service in services.iter().filter(|service| service.shares_ids) {
            if sharing.len() < MAX_SHARING {
                sharing.insert(service.service);
            }
        }
        for known in known.iter() {
            let shares_ids = sharing.contains(&known.labels.sharing_id);
            known.labels.set_shares_ids(shares_ids);
        }
    }

    /// Removes label sets that no stored span has, and that no span brought since the last call.
    /// The others may be lessons again.
    pub(crate) fn forget_unused(&self) {
        let mut known = self.known.write();
        self.retain(&mut known, |known| {
            known.labels.reset_lessons();
            std::mem::take(known.is_used.get_mut()) || known.is_shared()
        });
        if known.capacity() > 4 * known.len() {
            let len = known.len();
            known.shrink_to(2 * len, CacheEntry::hash);
        }
    }

    fn retain(
        &self,
        known: &mut HashTable<CacheEntry>,
        mut is_wanted: impl FnMut(&mut CacheEntry) -> bool,
    ) {
        known.retain(|known| {
            let is_wanted = is_wanted(known);
            if !is_wanted {
                self.bytes.fetch_sub(known.labels.size(), Ordering::Relaxed);
            }
            is_wanted
        });
        self.retained.store(known.len(), Ordering::Relaxed);
    }

    /// Removes all label sets. Spans that refer to one keep it.
    pub(crate) fn clear(&self) {
        let mut known = self.known.write();
        *known = HashTable::new();
        self.bytes.store(0, Ordering::Relaxed);
    }

    /// Returns the memory in use, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.known.read().allocation_size() + self.bytes.load(Ordering::Relaxed)
    }
}

fn find(known: &HashTable<CacheEntry>, half: &HalfEdge) -> Option<SharedLabels> {
    let is_same = |known: &CacheEntry| known.labels.key == half.labels;
    let found = known.find(half.labels.low_bits(), is_same)?;
    // Without the check, concurrent pushes would write to the same cache line all the time.
    if !found.is_used.load(Ordering::Relaxed) {
        found.is_used.store(true, Ordering::Relaxed);
    }
    Some(Arc::clone(&found.labels))
}

impl CacheEntry {
    fn hash(&self) -> u64 {
        self.labels.key.low_bits()
    }

    /// Returns whether a stored span has these labels.
    fn is_shared(&mut self) -> bool {
        Arc::strong_count(&self.labels) > 1
    }
}
