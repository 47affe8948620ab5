//! Computes how much each label set has counted since a baseline, like `increase()` in Prometheus.
//!
//! Prometheus computes rates from stored samples. The web pages work without Prometheus, so this
//! module computes rates from the registry: a [`Baseline`] is a copy of all counts at one moment,
//! and [`Registry::increases`](crate::Registry::increases) compares it with the current counts.
//! A label set that ends in between leaves its increase in the baseline.

mod native;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use encoding::{Fields, put_number, put_varint};
use model::LabelSet;
use parking_lot::Mutex;
use telemetry::Expected;

use crate::schema::{Column, Schema, cells_at};
use crate::slots::{Slot, SlotState};
use crate::tables::{TableId, Tables};
use crate::walk::Walk;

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
    /// The counts, encoded by [`put_counts`].
    increase: Box<[u8]>,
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
/// bucket plus the sum. A native one also has the width of its buckets.
fn width(column: &Column) -> usize {
    match (&column.native, column.le.len()) {
        (None, 0) => 1,
        (Some(_), 0) => native::NUMBERS,
        (_, buckets) => buckets + 1,
    }
}

fn is_only_native(column: &Column) -> bool {
    column.native.is_some() && column.le.is_empty()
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
                    put_counts(&mut copy.numbers, &of_slot);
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
        let (mut counts, mut before) = (Vec::new(), Vec::new());
        let mut walk = Walk::new(tables, id.index);
        while let Some((table, numbers)) = walk.next_live_slots() {
            let copy = shared.map(Mutex::lock);
            // In the same step as their slots, so that a label set that ends during the walk counts once.
            if let Some(copy) = &copy {
                for (_, ended) in copy.ended.range((numbers.start, 0)..(numbers.end, 0)) {
                    let length = table.schema.columns().iter().map(width).sum();
                    take_counts(Fields::new(&ended.increase), length, &mut counts);
                    visit(Increase {
                        labels: LabelSet::from_canonical(&ended.labels),
                        is_overflow: ended.is_overflow,
                        started_ms: ended.started_ms,
                        schema: &table.schema,
                        counts: &counts,
                    });
                }
            }
            for slot in table.slots.active(numbers) {
                read_counts(slot, &table.schema, &mut counts);
                match &copy {
                    Some(copy) => {
                        copy.subtract_from(&mut counts, slot.number, &table.schema, &mut before)
                    }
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
            copy.lock().note_end(slot, schema, &mut counts);
        }
    }
}

impl BaselineTable {
    fn size(&self) -> usize {
        self.numbers.capacity() + self.starts.capacity() * size_of::<usize>()
    }

    fn note_end(&mut self, slot: Slot<'_>, schema: &Schema, counts: &mut [f64]) {
        let number = slot.number as usize;
        // The copy is in progress and has not reached the slot, so this end is before the baseline.
        if (self.starts.len()..self.slots).contains(&number) {
            return;
        }
        self.subtract_from(counts, slot.number, schema, &mut Vec::new());
        // The next label set in this slot starts at 0.
        if let Some(start) = self.starts.get_mut(number) {
            *start = NO_NUMBERS;
        }
        let row = Increase {
            labels: slot.labels(),
            is_overflow: slot.head.is_overflow,
            started_ms: slot.head.started_ms,
            schema,
            counts,
        };
        let has_counted = (0..schema.columns().len()).any(|metric| row.count(metric) > 0.0);
        if self.ended_bytes < MAX_ENDED_BYTES && has_counted {
            let mut increase = Vec::new();
            put_counts(&mut increase, counts);
            let ended = EndedLabelSet {
                labels: slot.labels().as_bytes().into(),
                is_overflow: slot.head.is_overflow,
                started_ms: slot.head.started_ms,
                increase: increase.into(),
            };
            // The nodes of the tree are about half full.
            self.ended_bytes += 2 * size_of::<((u32, usize), EndedLabelSet)>()
                + ended.labels.len()
                + ended.increase.len();
            self.ended.insert((slot.number, self.ended.len()), ended);
        }
    }

    /// Turns the counts of a slot into their increase since the copy. `before` is a buffer.
    fn subtract_from(&self, counts: &mut [f64], slot: u32, schema: &Schema, before: &mut Vec<f64>) {
        let Some(fields) = self.numbers_from(slot) else {
            return;
        };
        take_counts(fields, counts.len(), before);
        let mut start = 0;
        for column in schema.columns() {
            let cells = start..start + width(column);
            start = cells.end;
            if is_only_native(column)
                && let Some((now, before)) = counts.get(cells.clone()).zip(before.get_mut(cells))
            {
                native::align(before, now, column);
            }
        }
        for (count, old) in counts.iter_mut().zip(before) {
            // A count is lower than before if it was reset.
            *count = (*count - *old).max(0.0);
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
            Some(own) if column.le.is_empty() => native::append(slot, own, column, counts),
            _ => counts.extend(cells_at(slot.row(), &column.plain_cells())),
        }
    }
}

/// Appends counts without loss. A zero is followed by the number of further ones, because most buckets are empty.
fn put_counts(out: &mut Vec<u8>, counts: &[f64]) {
    for run in counts.chunk_by(|a, b| *a == 0.0 && *b == 0.0) {
        let count = run.first().copied().unwrap_or_default();
        put_number(out, count);
        if count == 0.0 {
            put_varint(out, run.len() as u64 - 1);
        }
    }
}

/// Replaces `counts` by the first `length` that [`put_counts`] has appended.
fn take_counts(mut fields: Fields<'_>, length: usize, counts: &mut Vec<f64>) {
    counts.clear();
    while counts.len() < length
        && let Some(count) = fields.number().ok().expected()
    {
        let further = match count == 0.0 {
            true => fields.index().ok().expected().unwrap_or_default(),
            false => 0,
        };
        counts.resize(counts.len() + 1 + further, count);
    }
    counts.resize(length, 0.0);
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

    /// Returns the buckets of a histogram, lowest first: the upper bound and the number of observations. The last
    /// bound is infinite. Of a native histogram, the empty buckets in a row are joined.
    pub fn buckets(&self, metric: usize) -> impl Iterator<Item = (f64, f64)> + 'a {
        self.buckets_in(metric, false)
    }

    /// Returns the same, but divides wide native buckets evenly. Linear interpolation in the parts comes close to the
    /// exponential one of Prometheus.
    pub fn narrow_buckets(&self, metric: usize) -> impl Iterator<Item = (f64, f64)> + 'a {
        self.buckets_in(metric, true)
    }

    fn buckets_in(&self, metric: usize, is_narrow: bool) -> impl Iterator<Item = (f64, f64)> + 'a {
        let (column, counts) = (self.schema.columns().get(metric), self.split(metric).0);
        let native = column.filter(|it| is_only_native(it));
        let bounds = column.and_then(|column| column.metric.kind.bounds());
        let bounds = bounds.unwrap_or_default().iter().copied();
        let classic = bounds.chain([f64::INFINITY]).zip(counts.iter().copied());
        let classic = native.is_none().then_some(classic);
        let native = native.map(|it| native::buckets(self.numbers(metric), it, is_narrow));
        classic
            .into_iter()
            .flatten()
            .chain(native.into_iter().flatten())
    }

    /// Returns the counts of a metric and, for a histogram, its sum.
    fn split(&self, metric: usize) -> (&'a [f64], f64) {
        match (self.schema.columns().get(metric), self.numbers(metric)) {
            (Some(column), [_step, counts @ .., sum]) if is_only_native(column) => (counts, *sum),
            (Some(column), [counts @ .., sum]) if column.is_histogram() => (counts, *sum),
            (_, numbers) => (numbers, 0.0),
        }
    }

    fn numbers(&self, metric: usize) -> &'a [f64] {
        let columns = self.schema.columns();
        let start = columns.iter().take(metric).map(width).sum::<usize>();
        let end = start + columns.get(metric).map_or(0, width);
        cells_at(self.counts, &(start..end))
    }
}

#[cfg(test)]
mod tests;
