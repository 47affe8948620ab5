//! Per-core aggregation. A push adds its updates to a lane that no other push uses at that time. A
//! merge adds the lane to the tables, so pushes never change cumulative values directly. See
//! docs/internals/adr/0002-lanes-and-slots.md.

mod key_table;
mod lane_table;

use std::iter;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use model::LabelSetBuf;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockWriteGuard};
use telemetry::Expected;

use self::key_table::MISSING;
use self::lane_table::{LaneTable, MERGE_ROWS, PREFETCH_DISTANCE};
use crate::table::{Resolved, Table};
use crate::tables::{KeyVersions, TableId, Tables};
use crate::update::{Applied, InvalidLabels, Update};

/// The age in milliseconds at which a lane is merged, counted from its first row. Readers merge lanes themselves.
/// A merge has several cache misses for each row, and at low rates most rows have only a few spans.
const MERGE_AFTER_MS: i64 = 5_000;
/// The number of keys that a lane stores beyond twice the number of slots of the table. The keys
/// are a cache, and many raw values can lead to one label set.
const SPARE_KEYS: usize = 8 * 1024;
/// The memory in bytes that the lanes of a tenant may need together. A tenant with many label sets
/// uses fewer lanes: see docs/internals/adr/0038-memory-budget-for-lanes.md.
const LANES_BYTES: usize = 4 << 20;
/// The number of lanes that a tenant can use whatever its size.
const LEAST_LANES: usize = 3;

/// The lanes of one tenant. A lane allocates memory only when all earlier ones are busy.
#[derive(Debug)]
pub(crate) struct Lanes {
    first: Mutex<Lane>,
    others: Box<[Mutex<Lane>]>,
    /// The number of lanes that fit into [`LANES_BYTES`]. Pushes do not use the others.
    usable: AtomicUsize,
    /// The sequence number of the next batch of updates.
    sequence: AtomicU64,
    /// Each merge holds a read lock, so the write lock keeps all counts in the lanes.
    merging: RwLock<()>,
}

/// The changes of a tenant's series since the last merge.
#[derive(Debug, Default)]
pub(crate) struct Lane {
    /// Its part of each table, by the table's index.
    pub(crate) tables: Vec<LaneTable>,
    /// The time at which its first row was added.
    opened_ms: i64,
    /// The changes of the tables that its keys reflect.
    key_versions: KeyVersions,
    /// A buffer for the positions of a batch's keys.
    positions: Vec<u32>,
    used_since_collection: bool,
}

impl Lanes {
    /// Creates `max` lanes, and at least one. A push never blocks while it holds a lane, so no more
    /// lanes are used than there are threads.
    pub(crate) fn new(max: usize) -> Self {
        Self {
            first: Mutex::default(),
            others: (1..max).map(|_| Mutex::default()).collect(),
            usable: AtomicUsize::new(max.max(1)),
            sequence: AtomicU64::new(1),
            merging: RwLock::new(()),
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Mutex<Lane>> {
        iter::once(&self.first).chain(&self.others)
    }

    /// Returns the first free lane. If all are in use, this waits for one of them.
    fn acquire(&self) -> MutexGuard<'_, Lane> {
        let usable = self.usable.load(Ordering::Relaxed);
        // The search always starts at the first lane, so that the others stay empty under a light load.
        let free = self.all().take(usable).find_map(Mutex::try_lock);
        free.unwrap_or_else(|| {
            // The sequence number spreads the waiting pushes over the lanes.
            let lane = self.all().nth(self.batches() as usize % usable);
            lane.unwrap_or(&self.first).lock()
        })
    }

    /// Adapts the number of usable lanes to the label sets of the tables.
    fn fit_to(&self, tables: &Tables) {
        let bytes = tables.live().map(|(_, table)| LaneTable::most_bytes(table));
        let fitting = LANES_BYTES / bytes.sum::<usize>().max(1);
        let usable = fitting.max(LEAST_LANES).min(1 + self.others.len());
        self.usable.store(usable, Ordering::Relaxed);
    }

    /// Counts a batch of updates, and returns its sequence number.
    pub(crate) fn count_batch(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::Release)
    }

    pub(crate) fn batches(&self) -> u64 {
        self.sequence.load(Ordering::Acquire)
    }

    /// Adds a batch of updates to a lane, and merges the lane if it is full or old.
    ///
    /// It is not generic, so that it is compiled once, and optimized in every profile.
    pub(crate) fn apply(
        &self,
        tables: &Mutex<Tables>,
        id: &TableId,
        updates: &[Update],
        now_ms: i64,
        labels: &mut dyn FnMut(usize, &mut LabelSetBuf) -> Result<(), InvalidLabels>,
    ) -> Applied {
        let lane = &mut *self.acquire();
        // The batch is counted while the lane is locked. So a reader that sees the new number and
        // then merges the lanes also gets these updates.
        let sequence = self.count_batch();
        lane.open(id.index, now_ms);
        let mut applied = Applied::default();
        let Some(rows) = lane.tables.get_mut(id.index).expected() else {
            return applied;
        };
        let (schema, positions) = (&*id.schema, &mut lane.positions);
        rows.find_all(updates, positions);
        let mut later = positions.iter();
        for position in later.by_ref().take(PREFETCH_DISTANCE) {
            rows.prefetch(*position, schema.width());
        }
        let mut known = 0;
        for (update, position) in updates.iter().zip(&*positions) {
            if let Some(later) = later.next() {
                rows.prefetch(*later, schema.width());
            }
            if *position != MISSING
                && let Some(row) = rows.row_at(*position, schema.width())
            {
                rows.add(row, schema, update, sequence);
                applied.counted += u64::from(update.spans);
                known += 1;
            }
        }
        // Unknown keys come last, because an insertion invalidates the positions of the known ones.
        if known < updates.len() {
            let tables = &mut *tables.lock();
            let batch = updates.iter().zip(&*positions).enumerate();
            for (index, (update, _)) in batch.filter(|(_, (_, position))| **position == MISSING) {
                let labels = |buffer: &mut LabelSetBuf| labels(index, buffer);
                if let Some(row) = new_row(rows, tables, id, update, now_ms, labels, &mut applied) {
                    rows.add(row, schema, update, sequence);
                    applied.counted += u64::from(update.spans);
                }
            }
            self.fit_to(tables);
        }
        let is_due = lane.rows() >= MERGE_ROWS || now_ms - lane.opened_ms >= MERGE_AFTER_MS;
        // Waiting here could deadlock: `freeze` holds the write lock while it locks each lane. The rows
        // stay in the lane until a later merge.
        if is_due && let Some(_merging) = self.merging.try_read() {
            lane.merge(&mut tables.lock(), now_ms);
        }
        applied
    }

    /// Merges all lanes.
    pub(crate) fn merge(&self, tables: &Mutex<Tables>, now_ms: i64) {
        let _merging = self.merging.read();
        self.merge_each(tables, now_ms);
    }

    /// Merges all lanes, and allows no further merge until the result is dropped.
    pub(crate) fn freeze(&self, tables: &Mutex<Tables>, now_ms: i64) -> RwLockWriteGuard<'_, ()> {
        let frozen = self.merging.write();
        self.merge_each(tables, now_ms);
        frozen
    }

    fn merge_each(&self, tables: &Mutex<Tables>, now_ms: i64) {
        for mut lane in self.all().map(Mutex::lock) {
            if !lane.tables.is_empty() {
                lane.merge(&mut tables.lock(), now_ms);
            }
        }
    }

    /// Frees the memory of idle and small lanes, and the parts of lanes that belong to removed tables.
    pub(crate) fn shrink(&self, tables: &Mutex<Tables>) {
        self.fit_to(&tables.lock());
        // The flags are copied, because a lane must not be locked while the tables are.
        let removed: Vec<_> = tables.lock().list.iter().map(Table::is_removed).collect();
        for mut lane in self.all().map(Mutex::lock) {
            for (rows, is_removed) in lane.tables.iter_mut().zip(&removed) {
                if *is_removed {
                    *rows = LaneTable::default();
                }
            }
            if lane.used_since_collection {
                lane.tables.iter_mut().for_each(LaneTable::shrink_if_small);
            } else {
                lane.tables.iter_mut().for_each(LaneTable::shrink);
                lane.positions = Vec::new();
            }
            lane.used_since_collection = false;
        }
    }
}

impl Lane {
    /// Prepares the lane for a batch of updates to the table at `index`.
    fn open(&mut self, index: usize, now_ms: i64) {
        if self.rows() == 0 {
            self.opened_ms = now_ms;
        }
        self.used_since_collection = true;
        if self.tables.len() <= index {
            let missing = index + 1 - self.tables.len();
            self.tables.reserve_exact(missing);
            self.tables.resize_with(index + 1, LaneTable::default);
        }
    }

    /// Returns the number of rows of the largest table.
    fn rows(&self) -> usize {
        self.tables.iter().map(LaneTable::len).max().unwrap_or(0)
    }

    /// Adds the rows to the tables, and empties the lane.
    fn merge(&mut self, tables: &mut Tables, now_ms: i64) {
        let (seen, versions) = (self.key_versions, tables.key_versions);
        for (table, rows) in tables.list.iter_mut().zip(&mut self.tables) {
            rows.merge(table, &mut tables.limiter, now_ms);
            if seen.redirections != versions.redirections {
                rows.keys.clear();
            } else if seen.removals != versions.removals {
                // The next collection frees the ended slots for other label sets. Before that,
                // every lane has to forget the keys that lead to them.
                rows.keys.retain(|slot| !table.slots.is_ended(slot));
            }
        }
        self.key_versions = versions;
    }
}

/// Returns the row for an update whose key the lane did not know. Counts the update in `applied` if it
/// is invalid or overflows.
fn new_row(
    rows: &mut LaneTable,
    tables: &mut Tables,
    id: &TableId,
    update: &Update,
    now_ms: i64,
    labels: impl FnOnce(&mut LabelSetBuf) -> Result<(), InvalidLabels>,
    applied: &mut Applied,
) -> Option<u32> {
    let width = id.schema.width();
    // An earlier update of this batch may have added the same key.
    let position = rows.keys.find(update.key);
    if position != MISSING {
        return rows.row_at(position, width);
    }
    tables.buffer.clear();
    if labels(&mut tables.buffer).is_err() {
        applied.invalid += u64::from(update.spans);
        return None;
    }
    let table = tables.list.get_mut(id.index).expected()?;
    let labels = tables.buffer.finish();
    // The schema of the push has written the labels. The table may have a newer one by now.
    let rule = &id.schema.overflow;
    let is_failed = rule.is_failed_update(&id.schema, labels, &update.values);
    match table.resolve(labels, is_failed, &mut tables.limiter, now_ms) {
        Resolved::Slot(slot) => {
            if rows.keys.len() >= table.slots.len() as usize * 2 + SPARE_KEYS {
                // The keys are only a cache, so they can be dropped at any time. Rows store their
                // slots themselves.
                rows.keys.clear();
            }
            let position = rows.keys.insert(update.key, slot);
            rows.row_at(position, width)
        }
        Resolved::Overflow(slot) => {
            // The key is not cached, so the label set gets its own slot as soon as the limits have
            // room.
            tables.updates_overflowed += 1;
            table.note_nameless(labels, slot, update.weight, &mut tables.limiter);
            applied.overflowed += u64::from(update.spans);
            Some(rows.overflow_row(slot, width))
        }
    }
}
