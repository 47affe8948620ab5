//! Computes how much each label set has counted since a baseline, like `increase()` in Prometheus.
//!
//! Prometheus computes rates from stored samples. The web pages work without Prometheus, so this
//! module computes rates from the registry: a [`Baseline`] is a copy of all counts at one moment,
//! and [`Registry::increases`](crate::Registry::increases) compares it with the current counts.
//! A label set that ends in between leaves its increase in the baseline.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use encoding::{Fields, put_number};
use model::LabelSet;
use parking_lot::Mutex;
use telemetry::Expected;
use tenant_config::HistogramUnit;

use crate::native_histogram::coarser;
use crate::schema::{Column, NativeColumn, Schema, cells_at};
use crate::slots::{Slot, SlotState};
use crate::tables::{TableId, Tables};
use crate::walk::Walk;

/// Native histograms are compared in buckets that grow by the square root of 2. The first bucket
/// ends at 2^-10 s, and the last but one at 2^6 s.
const FIRST_HALF_OCTAVE: i32 = -20;
/// The number of those buckets.
const HALF_OCTAVES: usize = 34;

/// The size of the ended label sets from which a baseline keeps no further ones of a table, in bytes. A lower limit
/// must not turn a flood of series into copies of their labels.
const MAX_ENDED_BYTES: usize = 2 << 20;
/// The position of a slot that has no numbers in a copy, so that all its counts are new.
const NO_NUMBERS: usize = usize::MAX;

/// A copy of the counts of some tables at one moment.
#[derive(Clone, Debug, Default)]
pub struct Baseline {
    at_ms: i64,
    /// Each copy with the index of its table. A copy is locked after the tables.
    tables: Vec<(usize, Arc<Mutex<BaselineTable>>)>,
}

/// The copies that baselines have of one table.
#[derive(Debug, Default)]
pub(crate) struct BaselineCopies(Vec<Weak<Mutex<BaselineTable>>>);

#[derive(Debug, Default)]
struct BaselineTable {
    /// The number of slots in the complete copy.
    slots: usize,
    /// The numbers of active slots, encoded without loss. Most are small whole numbers, which take one
    /// or two bytes.
    numbers: Vec<u8>,
    /// The position in `numbers` at which each slot starts, or [`NO_NUMBERS`].
    starts: Vec<usize>,
    /// The label sets that have counted and ended since the copy, by slot and order of their ends.
    ended: BTreeMap<(u32, usize), EndedLabelSet>,
    ended_bytes: usize,
}

#[derive(Debug)]
struct EndedLabelSet {
    labels: Box<[u8]>,
    is_overflow: bool,
    started_ms: i64,
    increase: Box<[f64]>,
}

/// The increase of one label set since a baseline.
#[derive(Clone, Copy, Debug)]
pub struct Increase<'a> {
    /// The labels.
    pub labels: LabelSet<'a>,
    /// Whether this is an overflow series.
    pub is_overflow: bool,
    /// The time since which the series count, in milliseconds since the Unix epoch.
    pub started_ms: i64,
    schema: &'a Schema,
    counts: &'a [f64],
}

/// Returns how many numbers a column takes: one for a counter, and for a histogram one for each
/// bucket plus the sum.
fn width(column: &Column) -> usize {
    match (&column.native, column.le.len()) {
        (None, 0) => 1,
        (Some(_), 0) => HALF_OCTAVES + 1,
        (_, buckets) => buckets + 1,
    }
}

/// Returns the bucket at which the comparison of a native histogram starts, in the unit of its values.
fn first_half_octave(column: &Column) -> i32 {
    // A second has about 2^10 milliseconds.
    match column.metric.unit == HistogramUnit::Milliseconds.name() {
        true => FIRST_HALF_OCTAVE + 20,
        false => FIRST_HALF_OCTAVE,
    }
}

impl Baseline {
    /// Returns the time of the copy, in milliseconds since the Unix epoch.
    pub fn at_ms(&self) -> i64 {
        self.at_ms
    }

    /// Moves the baseline to a later moment. This is correct only if nothing has been counted in
    /// between.
    pub fn postpone(&mut self, at_ms: i64) {
        self.at_ms = self.at_ms.max(at_ms);
        for (_, copy) in &self.tables {
            let mut copy = copy.lock();
            (copy.ended, copy.ended_bytes) = Default::default();
        }
    }

    /// Returns whether one of its tables has been replaced by one of the `current` tables. The increases of that
    /// table are unknown.
    pub fn is_outdated(&self, current: &[&TableId]) -> bool {
        let is_current = |index: usize| current.iter().any(|id| id.index == index);
        self.tables.iter().any(|(index, _)| !is_current(*index))
            && current.iter().any(|id| self.copy_of(id).is_none())
    }

    /// Returns the memory use in bytes, without ended label sets. These go with the next baseline, so they must not
    /// make other tenants lose their activity.
    pub fn size(&self) -> usize {
        self.tables.iter().map(|(_, copy)| copy.lock().size()).sum()
    }

    fn copy_of(&self, id: &TableId) -> Option<&Mutex<BaselineTable>> {
        let (_, copy) = self.tables.iter().find(|(index, _)| *index == id.index)?;
        Some(copy.as_ref())
    }

    /// Copies the counts of some merged tables.
    pub(crate) fn of(tables: &Mutex<Tables>, ids: &[&TableId], at_ms: i64) -> Self {
        let mut of_slot = Vec::new();
        let copies = ids.iter().map(|id| {
            let mut walk = Walk::new(tables, id.index);
            let shared = Arc::new(Mutex::new(BaselineTable {
                slots: walk.remaining.len(),
                starts: Vec::with_capacity(walk.remaining.len()),
                ..BaselineTable::default()
            }));
            if let Some(table) = walk.table() {
                table.baselines.add(&shared);
            }
            while let Some((table, numbers)) = walk.next_slots() {
                let mut copy = shared.lock();
                for slot in table.slots.range(numbers) {
                    if slot.head.state != SlotState::Active {
                        copy.starts.push(NO_NUMBERS);
                        continue;
                    }
                    read_counts(slot, &table.schema, &mut of_slot);
                    let start = copy.numbers.len();
                    copy.starts.push(start);
                    for count in &of_slot {
                        put_number(&mut copy.numbers, *count);
                    }
                }
            }
            // Shrinking can copy the numbers, which pushes need not wait for.
            drop(walk);
            shared.lock().numbers.shrink_to_fit();
            (id.index, shared)
        });
        let tables = copies.collect();
        Self { at_ms, tables }
    }

    /// Calls `visit` for each label set of a merged table with its increase since this baseline.
    pub(crate) fn compare(
        &self,
        tables: &Mutex<Tables>,
        id: &TableId,
        mut visit: impl FnMut(Increase<'_>),
    ) {
        let shared = self.copy_of(id);
        let mut counts = Vec::new();
        let mut walk = Walk::new(tables, id.index);
        while let Some((table, numbers)) = walk.next_live_slots() {
            let copy = shared.map(Mutex::lock);
            // In the same step as their slots, so that a label set that ends during the walk counts once.
            if let Some(copy) = &copy {
                for (_, ended) in copy.ended.range((numbers.start, 0)..(numbers.end, 0)) {
                    visit(Increase {
                        labels: LabelSet::from_canonical(&ended.labels),
                        is_overflow: ended.is_overflow,
                        started_ms: ended.started_ms,
                        schema: &table.schema,
                        counts: &ended.increase,
                    });
                }
            }
            for slot in table.slots.active(numbers) {
                read_counts(slot, &table.schema, &mut counts);
                match &copy {
                    Some(copy) => copy.subtract_from(&mut counts, slot.number),
                    None if slot.head.started_ms > self.at_ms => {}
                    None => counts.fill(0.0),
                }
                visit(Increase {
                    labels: slot.labels(),
                    is_overflow: slot.head.is_overflow,
                    started_ms: slot.head.started_ms,
                    schema: &table.schema,
                    counts: &counts,
                });
            }
        }
    }
}

impl BaselineCopies {
    fn add(&mut self, copy: &Arc<Mutex<BaselineTable>>) {
        self.0.retain(|copy| copy.strong_count() > 0);
        self.0.push(Arc::downgrade(copy));
    }

    /// Keeps the increase of a slot that is about to end.
    pub(crate) fn note_end(&self, slot: Slot<'_>, schema: &Schema) {
        let mut counts = Vec::new();
        for copy in self.0.iter().filter_map(Weak::upgrade) {
            read_counts(slot, schema, &mut counts);
            copy.lock().note_end(slot, &mut counts);
        }
    }
}

impl BaselineTable {
    fn size(&self) -> usize {
        self.numbers.capacity() + self.starts.capacity() * size_of::<usize>()
    }

    fn note_end(&mut self, slot: Slot<'_>, counts: &mut [f64]) {
        let number = slot.number as usize;
        // The copy is in progress and has not reached the slot, so this end is before the baseline.
        if (self.starts.len()..self.slots).contains(&number) {
            return;
        }
        self.subtract_from(counts, slot.number);
        // The next label set in this slot starts at 0.
        if let Some(start) = self.starts.get_mut(number) {
            *start = NO_NUMBERS;
        }
        if self.ended_bytes < MAX_ENDED_BYTES && counts.iter().any(|count| *count > 0.0) {
            let ended = EndedLabelSet {
                labels: slot.labels().as_bytes().into(),
                is_overflow: slot.head.is_overflow,
                started_ms: slot.head.started_ms,
                increase: Box::from(&*counts),
            };
            // The nodes of the tree are about half full.
            self.ended_bytes += 2 * size_of::<((u32, usize), EndedLabelSet)>()
                + ended.labels.len()
                + size_of_val(counts);
            self.ended.insert((slot.number, self.ended.len()), ended);
        }
    }

    /// Turns the counts of a slot into their increase since the copy.
    fn subtract_from(&self, counts: &mut [f64], slot: u32) {
        if let Some(mut before) = self.numbers_from(slot) {
            for count in counts {
                // A count is lower than before if it was reset.
                *count = before.number().map_or(0.0, |old| (*count - old).max(0.0));
            }
        }
    }

    /// Returns the numbers from the first one of a slot on; `None` if its label set is newer than the copy.
    fn numbers_from(&self, slot: u32) -> Option<Fields<'_>> {
        let start = *self.starts.get(slot as usize)?;
        self.numbers.get(start..).map(Fields::new)
    }
}

/// Replaces `counts` by those of a slot, column by column.
fn read_counts(slot: Slot<'_>, schema: &Schema, counts: &mut Vec<f64>) {
    counts.clear();
    for column in schema.columns() {
        match &column.native {
            Some(native) if column.le.is_empty() => {
                append_native(slot, native, first_half_octave(column), counts)
            }
            _ => counts.extend(cells_at(slot.row(), &column.plain_cells())),
        }
    }
}

fn append_native(slot: Slot<'_>, native: &NativeColumn, first: i32, counts: &mut Vec<f64>) {
    let mut buckets = [0.0; HALF_OCTAVES];
    let (histogram, occupied) = slot.native(native);
    let schema = i32::from(histogram.schema(native.buckets));
    for (key, count) in occupied {
        // In schema 1, buckets grow by the square root of 2.
        let half_octave = match schema - 1 {
            finer @ 0.. => coarser(key, finer as u8),
            wider => key.saturating_mul(1 << -wider),
        };
        let place = half_octave.saturating_sub(first);
        let place = place.clamp(0, HALF_OCTAVES as i32 - 1) as usize;
        if let Some(bucket) = buckets.get_mut(place).expected() {
            *bucket += count;
        }
    }
    if let Some([sum, zero_count]) = cells_at(slot.row(), &native.cells).first_chunk().expected() {
        buckets[0] += zero_count;
        counts.extend(buckets);
        counts.push(*sum);
    }
}

impl<'a> Increase<'a> {
    /// Returns the increase of the metric at an index of the schema. For a histogram, this is the
    /// number of observations. Returns 0 if there is no such metric.
    pub fn count(&self, metric: usize) -> f64 {
        self.split(metric).0.iter().sum()
    }

    /// Returns the increase of a histogram's sum, or 0 for other metrics.
    pub fn sum(&self, metric: usize) -> f64 {
        self.split(metric).1
    }

    /// Returns the buckets of a histogram, lowest first: the upper bound and the number of
    /// observations. The last bound is infinite.
    pub fn buckets(&self, metric: usize) -> impl Iterator<Item = (f64, f64)> + 'a {
        let column = self.schema.columns().get(metric);
        let bounds = column.and_then(|column| column.metric.kind.bounds());
        let counts = self.split(metric).0.iter().copied().enumerate();
        let first = column.map_or(FIRST_HALF_OCTAVE, first_half_octave);
        let last = counts.len().saturating_sub(1);
        counts.map(move |(place, count)| {
            let bound = match bounds {
                _ if place == last => f64::INFINITY,
                Some(bounds) => bounds.get(place).copied().unwrap_or(f64::INFINITY),
                None => (f64::from(place as i32 + first) / 2.0).exp2(),
            };
            (bound, count)
        })
    }

    /// Returns the counts of a metric and, for a histogram, its sum.
    fn split(&self, metric: usize) -> (&'a [f64], f64) {
        let columns = self.schema.columns();
        let start = columns.iter().take(metric).map(width).sum::<usize>();
        let Some(column) = columns.get(metric) else {
            return (&[], 0.0);
        };
        let numbers = cells_at(self.counts, &(start..start + width(column)));
        match numbers.split_last() {
            Some((sum, counts)) if column.is_histogram() => (counts, *sum),
            _ => (numbers, 0.0),
        }
    }
}

#[cfg(test)]
mod tests;
