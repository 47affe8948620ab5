//! The part of a lane that belongs to one table: a row of changes for each label set that got spans
//! since the last merge. Every span passes through [`LaneTable::add`].

use hashbrown::HashTable;
use model::Exemplar;
use prefetch_index::prefetch_index;
use telemetry::{Expected, broken_invariant};

use super::key_table::{self, KeyTable};
use crate::allocation_size::padded_capacity;
use crate::exemplars::{Entry, Exemplars, NONE, SAMPLED};
use crate::limits::Limiter;
use crate::native_histogram::{BucketPages, NO_PAGES};
use crate::schema::{MetricKind, NativeColumn, Schema};
use crate::table::Table;
use crate::update::Update;

/// The number of rows at which a lane is merged: 1.5 MB of span metrics with exemplars.
///
/// Merging a row early costs about 200 instructions. Keeping it longer costs its memory in every
/// lane.
pub(crate) const MERGE_ROWS: usize = KEPT_ROWS / 8 * 7;
/// The number of rows for which a lane keeps memory. The last batch before a merge also fits in.
const KEPT_ROWS: usize = 4096;
/// The number of rows up to which a lane is small. Most tenants have only such lanes, so these take no more memory
/// than their rows need.
const FEW_ROWS: usize = 64;
/// The number of exemplars between two merges up to which a later one replaces an earlier one. After that, buckets
/// keep theirs, which saves two cache misses for each span.
const REPLACED_EXEMPLARS: u32 = 4_096;
/// The number of cells in a cache line.
const CELLS_PER_LINE: usize = 8;
/// The number of updates by which loading a row is ahead of adding to it.
pub(crate) const PREFETCH_DISTANCE: usize = 12;

/// The part of a lane that belongs to one table.
#[derive(Debug, Default)]
pub(crate) struct LaneTable {
    pub(crate) keys: KeyTable,
    /// The rows, each as wide as the schema, one after the other.
    pub(crate) rows: Vec<f64>,
    /// The slot and the exemplars of each row.
    heads: Vec<RowHead>,
    exemplars: Exemplars,
    /// The position in `exemplars` for each cell of `rows`. It is valid if [`RowHead::with_exemplar`] has the cell.
    exemplar_positions: Vec<u32>,
    /// The number of exemplars that were set since the last merge.
    set_exemplars: u32,
    /// The buckets of native histograms, in the initial resolution of the metric.
    buckets: BucketPages,
    /// The buckets of each row. Rows after the last one with buckets are left out.
    bucket_heads: Vec<u32>,
    /// The overflow slots that have a row, each with that row.
    overflow_rows: HashTable<(u32, u32)>,
}

#[derive(Clone, Copy, Debug)]
struct RowHead {
    slot: u32,
    exemplars: u32,
    /// Bits for the first 64 cells: whether they have an exemplar, and one of a sampled trace.
    with_exemplar: u64,
    with_sampled: u64,
}

impl LaneTable {
    /// Estimates the memory that a lane needs for a table, if all its label sets get spans.
    pub(crate) fn most_bytes(table: &Table) -> usize {
        let cells = table.schema.width() * (size_of::<f64>() + size_of::<u32>());
        let row = size_of::<RowHead>() + cells + 2 * size_of::<Entry>();
        // On average, two thirds of the entries of a key table are used.
        let key = size_of::<key_table::Entry>() * 3 / 2;
        let label_sets = table.slots.label_sets();
        label_sets.min(MERGE_ROWS) * row + label_sets * key
    }

    /// Returns the number of rows.
    pub(crate) fn len(&self) -> usize {
        self.heads.len()
    }

    /// Looks up all keys of a batch.
    pub(crate) fn find_all(&self, updates: &[Update], positions: &mut Vec<u32>) {
        positions.clear();
        let mut later = updates.iter();
        // A search takes less time than an addition, so it has to look further ahead.
        for update in later.by_ref().take(2 * PREFETCH_DISTANCE) {
            self.keys.prefetch(update.key);
        }
        positions.extend(updates.iter().map(|update| {
            later.next().inspect(|later| self.keys.prefetch(later.key));
            self.keys.find(update.key)
        }));
    }

    /// Starts to load the row of the key at a position. The key may still point to a row that a merge has removed.
    #[inline]
    pub(crate) fn prefetch(&self, position: u32, width: usize) {
        let Some(row) = self.keys.row(position) else {
            return;
        };
        let (first, last) = (row * width, ((row + 1) * width).saturating_sub(1));
        for cell in (first..last).step_by(CELLS_PER_LINE) {
            prefetch_index(&self.rows, cell);
        }
        prefetch_index(&self.rows, last);
        prefetch_index(&self.heads, row);
        if let Some(pages) = self.bucket_heads.get(row) {
            self.buckets.prefetch(*pages);
        }
        if self.set_exemplars < REPLACED_EXEMPLARS {
            prefetch_index(&self.exemplar_positions, first);
            prefetch_index(&self.exemplar_positions, last);
        }
    }

    /// Returns the row for the key at a position, and adds it if the lane has none yet.
    #[inline]
    pub(crate) fn row_at(&mut self, position: u32, width: usize) -> Option<u32> {
        let entry = self.keys.entry_mut(position).expected()?;
        let slot = entry.slot;
        let head = self.heads.get(entry.row as usize);
        if head.is_some_and(|head| head.slot == slot) {
            return Some(entry.row);
        }
        entry.row = self.heads.len() as u32;
        Some(self.open_row(slot, width))
    }

    /// Adds a row for a slot.
    #[inline]
    fn open_row(&mut self, slot: u32, width: usize) -> u32 {
        let row = self.heads.len() as u32;
        if self.heads.len() == self.heads.capacity() {
            self.grow(width);
        }
        self.heads.push(RowHead {
            slot,
            exemplars: NONE,
            with_exemplar: 0,
            with_sampled: 0,
        });
        self.rows.resize(self.rows.len() + width, 0.0);
        self.exemplar_positions.resize(self.rows.len(), NONE);
        row
    }

    /// Returns the row of an overflow slot, and adds it if the lane has none yet.
    pub(crate) fn overflow_row(&mut self, slot: u32, width: usize) -> u32 {
        // Fibonacci hashing, which spreads small numbers over all bits.
        let hash = |slot: u32| u64::from(slot).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        if let Some((_, row)) = self.overflow_rows.find(hash(slot), |it| it.0 == slot) {
            return *row;
        }
        let row = self.open_row(slot, width);
        self.overflow_rows
            .insert_unique(hash(slot), (slot, row), |it| hash(it.0));
        row
    }

    /// Grows in few large steps, unless the lane is small. Unwritten memory does not become resident, but each
    /// smaller allocation that a vector outgrows stays resident for a while.
    #[cold]
    fn grow(&mut self, width: usize) {
        let rows = self.heads.len();
        let wanted = match rows {
            0 => 1,
            FEW_ROWS..KEPT_ROWS => rows * 8,
            _ => rows * 2,
        };
        self.heads.reserve_exact(wanted - rows);
        let cells = padded_capacity::<f64>(wanted * width);
        self.rows
            .reserve_exact(cells.saturating_sub(self.rows.len()));
        let positions = padded_capacity::<u32>(wanted * width);
        self.exemplar_positions
            .reserve_exact(positions.saturating_sub(self.rows.len()));
    }

    /// Adds an update to a row.
    #[inline]
    pub(crate) fn add(&mut self, row: u32, schema: &Schema, update: &Update, sequence: u64) {
        let width = schema.width();
        let start = row as usize * width;
        let (Some(cells), Some(head)) = (
            self.rows.get_mut(start..start + width),
            self.heads.get_mut(row as usize),
        ) else {
            return broken_invariant();
        };
        for (column, value) in schema.columns().iter().zip(update.values) {
            if value.is_nan() {
                continue;
            }
            let Some(cells) = cells.get_mut(column.cells.clone()).expected() else {
                continue;
            };
            match &column.metric.kind {
                MetricKind::Counter => {
                    if let [cell] = cells {
                        *cell += value;
                    }
                }
                MetricKind::Gauge => {
                    if let [cell] = cells {
                        *cell = value;
                    }
                }
                kind => {
                    let mut cell = column.cells.start;
                    let mut native_cells = cells;
                    if let Some(bounds) = kind.bounds() {
                        // Counts the bounds below the value without branches.
                        let bucket: usize =
                            bounds.iter().map(|bound| usize::from(value > *bound)).sum();
                        cell += bucket;
                        let (plain, native) = native_cells
                            .split_at_mut_checked(bounds.len() + 2)
                            .expected()
                            .unwrap_or_default();
                        native_cells = native;
                        if let [buckets @ .., sum] = plain {
                            *sum += value * update.weight;
                            if let Some(count) = buckets.get_mut(bucket) {
                                *count += update.weight;
                            }
                        }
                    }
                    if let Some(native) = &column.native
                        && let [sum, zero_count, fractional] = native_cells
                    {
                        *sum += value * update.weight;
                        if schema.has_several_native_exemplars() && kind.bounds().is_none() {
                            cell = native.exemplar_cell(value);
                        }
                        // A single fractional weight makes the sample a float histogram.
                        *fractional += f64::from(u8::from(update.weight.fract() != 0.0));
                        match native.buckets.key(value) {
                            Some(key) => {
                                let row = row as usize;
                                if self.bucket_heads.len() <= row {
                                    self.bucket_heads.resize(row + 1, NO_PAGES);
                                }
                                if let Some(head) = self.bucket_heads.get_mut(row) {
                                    self.buckets.add(head, native.place, key, update.weight);
                                }
                            }
                            None => *zero_count += update.weight,
                        }
                    }
                    let bit = 1_u64.checked_shl(cell as u32).unwrap_or(0);
                    let as_good = if update.is_sampled {
                        head.with_sampled
                    } else {
                        head.with_exemplar
                    };
                    let is_kept = as_good & bit != 0 && self.set_exemplars >= REPLACED_EXEMPLARS;
                    if !is_kept && update.trace_id != [0; 16] {
                        self.set_exemplars = self.set_exemplars.saturating_add(1);
                        let has_one = head.with_exemplar & bit != 0;
                        head.with_exemplar |= bit;
                        head.with_sampled |= if update.is_sampled { bit } else { 0 };
                        let exemplar = Exemplar {
                            trace_id: update.trace_id,
                            value,
                            timestamp_ms: update.timestamp_ms,
                        };
                        let sampled = if update.is_sampled { SAMPLED } else { 0 };
                        let at = sequence << 32 | u64::from(update.order);
                        let at = at & !SAMPLED | sampled;
                        let list = &mut head.exemplars;
                        match self.exemplar_positions.get_mut(start + cell) {
                            Some(position) if has_one => {
                                self.exemplars.replace(*position, exemplar, at)
                            }
                            Some(position) if bit != 0 => {
                                self.exemplars.push(list, cell as u16, exemplar, at, 0);
                                *position = *list;
                            }
                            // A cell without a bit has to be searched in the list.
                            _ => self.exemplars.set(list, cell as u16, exemplar, at),
                        }
                    }
                }
            }
        }
    }

    /// Adds the rows to their slots, and removes them.
    pub(crate) fn merge(&mut self, table: &mut Table, limiter: &mut Limiter, now_ms: i64) {
        let width = table.schema.width();
        // A removed table has no metrics.
        if width == 0 {
            return;
        }
        for (row, (head, cells)) in self
            .heads
            .iter()
            .zip(self.rows.chunks_exact(width))
            .enumerate()
        {
            let buckets = |native: &NativeColumn| {
                let pages = self.bucket_heads.get(row).copied().unwrap_or(NO_PAGES);
                Some((
                    native.buckets.schema(),
                    self.buckets.occupied(pages, native.place),
                ))
            };
            if let Some(mut slot) = table.merge(head.slot, cells, buckets, limiter, now_ms) {
                for entry in self.exemplars.list(head.exemplars) {
                    slot.set_exemplar(entry.cell, entry.exemplar, entry.sequence);
                }
            }
        }
        self.close_rows(width);
    }

    /// Removes all rows and keeps the keys. `width` is the width of a row.
    fn close_rows(&mut self, width: usize) {
        self.rows.clear();
        self.rows
            .shrink_to(padded_capacity::<f64>(KEPT_ROWS * width));
        self.exemplar_positions.clear();
        self.exemplar_positions
            .shrink_to(padded_capacity::<u32>(KEPT_ROWS * width));
        self.heads.clear();
        self.heads.shrink_to(KEPT_ROWS);
        self.exemplars.clear();
        self.set_exemplars = 0;
        self.buckets.clear();
        self.buckets.shrink_to(KEPT_ROWS);
        self.bucket_heads.clear();
        self.bucket_heads.shrink_to(KEPT_ROWS);
        self.overflow_rows.clear();
    }

    /// Frees all memory.
    pub(crate) fn shrink(&mut self) {
        self.keys.clear();
        self.free_rows();
    }

    /// Frees the memory for rows if the lane is small. Allocating it again once in a collection interval costs
    /// next to nothing.
    pub(crate) fn shrink_if_small(&mut self) {
        if self.heads.capacity() < FEW_ROWS {
            self.free_rows();
        }
    }

    fn free_rows(&mut self) {
        // A push may have added rows since the last merge.
        if !self.heads.is_empty() {
            return;
        }
        *self = Self {
            keys: std::mem::take(&mut self.keys),
            ..Self::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_for_many_rows_is_padded() {
        let mut table = LaneTable::default();
        let mut capacities = Vec::new();
        for slot in 0..513 {
            table.open_row(slot, 18);
            capacities.push((table.heads.capacity(), table.rows.capacity()));
        }
        capacities.dedup();
        let small = [1, 2, 4, 8, 16, 32, 64].map(|rows| (rows, rows * 18));
        assert_eq!(capacities[..7], small);
        assert_eq!(capacities[7..], [(512, 65_537), (4_096, 73_728)]);
    }

    #[test]
    fn only_a_small_lane_without_rows_frees_their_memory() {
        for (name, rows, is_merged, want) in [
            ("small", 32, true, 0),
            ("small, with new rows", 3, false, 4),
            ("large", 33, true, 64),
        ] {
            let mut table = LaneTable::default();
            for slot in 0..rows {
                table.open_row(slot, 4);
            }
            if is_merged {
                table.close_rows(4);
            }
            table.shrink_if_small();
            assert_eq!(table.rows.capacity(), want * 4, "{name}");
        }
    }

    #[test]
    fn closed_rows_keep_their_padded_memory() {
        let mut table = LaneTable::default();
        for slot in 0..4_097 {
            table.open_row(slot, 4);
        }
        table.close_rows(4);
        assert_eq!(table.rows.capacity(), 65_537);
    }
}
