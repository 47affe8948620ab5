//! The storage of a table: for each label set a slot with its labels, a flat row of cumulative values,
//! native histograms and exemplars. Slots are numbered, and the numbers of freed slots are reused.

mod identity;
mod label_arena;

use std::ops::Range;

use hashbrown::HashTable;
use model::{Exemplar, LabelSet};
use telemetry::Expected;

pub(crate) use self::identity::Identity;
use self::label_arena::{LabelArena, LabelRef};
use crate::allocation_size::padded_capacity;
use crate::exemplars::{Entry, Exemplars, NONE};
use crate::native_histogram::{Histogram, NativeHistograms};
use crate::schema::{Column, NativeColumn, Part, Schema, cells_at};

/// The number of slots whose rows share one block of memory.
const BLOCK_SLOTS: usize = 64;

/// The number of slots for which a table allocates memory at first.
const FIRST_SLOTS: usize = 4;

/// The number of slots up to which rows take no spare memory. It is a power of two, so that doubling fills a block.
const FEW_SLOTS: usize = 16;

/// The slots of one table.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    /// The number of cells in a row.
    width: usize,
    identity: Identity,
    /// The numbers of all slots that are not free, by the fingerprint of their labels.
    index: HashTable<u32>,
    heads: Vec<SlotHead>,
    rows: Vec<Vec<f64>>,
    labels: LabelArena,
    pub(crate) exemplars: Exemplars,
    natives: NativeHistograms,
    free: Vec<u32>,
    ended: Vec<u32>,
}

/// The state of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotState {
    /// The slot can be given to another label set.
    Free,
    /// It has a label set, and no value yet.
    Admitted,
    /// It has values.
    Active,
    /// Its staleness marker has been written. The slot is freed as soon as no lane refers to it.
    Ended,
}

/// The part of a slot that has a fixed size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotHead {
    labels: LabelRef,
    pub(crate) state: SlotState,
    /// Whether it is an overflow slot, which holds the counts of label sets over the limits.
    pub(crate) is_overflow: bool,
    /// Whether collections and scrapes leave out its histograms, to save room in the reserve. They
    /// still count, for the web pages.
    pub(crate) omits_histograms: bool,
    /// Whether its status label says "failure". The value alone does not tell, because the settings that wrote it
    /// may differ from those of the table that gets its counts.
    pub(crate) is_failure: bool,
    /// Whether scrapes leave it out, because evicted series still have its room.
    pub(crate) is_deferred: bool,
    /// The metrics that have been collected, one bit each. A zero sample precedes the first value
    /// of the others.
    pub(crate) collected: u8,
    /// The start of its list of exemplars.
    pub(crate) exemplars: u32,
    /// The time of the last merge that added to it, in milliseconds since the Unix epoch.
    pub(crate) updated_ms: i64,
    /// The time since which it counts, in milliseconds since the Unix epoch.
    pub(crate) started_ms: i64,
}

/// A slot to read.
#[derive(Clone, Copy)]
pub(crate) struct Slot<'a> {
    pub(crate) number: u32,
    pub(crate) head: &'a SlotHead,
    slots: &'a Slots,
}

/// A slot to change.
pub(crate) struct SlotMut<'a> {
    pub(crate) number: u32,
    pub(crate) head: &'a mut SlotHead,
    pub(crate) row: &'a mut [f64],
    pub(crate) exemplars: &'a mut Exemplars,
    pub(crate) natives: &'a mut NativeHistograms,
    labels: &'a LabelArena,
    ended: &'a mut Vec<u32>,
}

impl Slots {
    pub(crate) fn new(schema: &Schema, identity: Identity) -> Self {
        Self {
            width: schema.width(),
            identity,
            natives: NativeHistograms::new(schema.natives().count()),
            ..Self::default()
        }
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Changes how label sets are compared. Of slots that become the same, look-ups always find one, so the
    /// others become idle.
    pub(crate) fn set_identity(&mut self, identity: Identity) {
        self.identity = identity;
        let numbers: Vec<_> = self.index.drain().collect();
        for number in numbers {
            if let Some(slot) = self.get(number) {
                self.add_to_index(self.identity.fingerprint(slot.labels()), number);
            }
        }
    }

    /// Returns the number of slots, including free ones. All slot numbers are below this.
    pub(crate) fn len(&self) -> u32 {
        self.heads.len() as u32
    }

    /// Returns the number of slots that are not free.
    pub(crate) fn label_sets(&self) -> usize {
        self.index.len()
    }

    /// Returns whether there are no label sets.
    pub(crate) fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    /// Returns a slot. It must exist.
    #[track_caller]
    pub(crate) fn get(&self, number: u32) -> Option<Slot<'_>> {
        Some(Slot {
            number,
            head: self.heads.get(number as usize).expected()?,
            slots: self,
        })
    }

    /// Returns a slot to change. It must exist.
    #[inline(always)]
    #[track_caller]
    pub(crate) fn get_mut(&mut self, number: u32) -> Option<SlotMut<'_>> {
        let (block, cells) = self.place(number);
        let row = self
            .rows
            .get_mut(block)
            .and_then(|rows| rows.get_mut(cells));
        let (head, row) = self.heads.get_mut(number as usize).zip(row).expected()?;
        Some(SlotMut {
            number,
            head,
            row,
            exemplars: &mut self.exemplars,
            natives: &mut self.natives,
            labels: &self.labels,
            ended: &mut self.ended,
        })
    }

    /// Returns the block of a slot's row, and its cells in that block.
    fn place(&self, number: u32) -> (usize, Range<usize>) {
        let start = number as usize % BLOCK_SLOTS * self.width;
        (number as usize / BLOCK_SLOTS, start..start + self.width)
    }

    /// Returns the slots of a range, in any state.
    pub(crate) fn range(&self, numbers: Range<u32>) -> impl Iterator<Item = Slot<'_>> {
        numbers.filter_map(|number| self.get(number))
    }

    /// Returns the slots of a range that have values.
    pub(crate) fn active(&self, numbers: Range<u32>) -> impl Iterator<Item = Slot<'_>> {
        self.range(numbers)
            .filter(|slot| slot.head.state == SlotState::Active)
    }

    /// Calls `change` for each slot of a range.
    pub(crate) fn for_each(&mut self, numbers: Range<u32>, mut change: impl FnMut(SlotMut<'_>)) {
        for number in numbers {
            if let Some(slot) = self.get_mut(number) {
                change(slot);
            }
        }
    }

    pub(crate) fn is_ended(&self, number: u32) -> bool {
        let head = self.heads.get(number as usize);
        head.is_some_and(|head| head.state == SlotState::Ended)
    }

    /// Returns the slot of a label set. `hash` is its fingerprint.
    pub(crate) fn find(&self, hash: u64, labels: LabelSet<'_>) -> Option<Slot<'_>> {
        let mut candidates = self
            .index
            .iter_hash(hash)
            .filter_map(|number| self.get(*number));
        candidates.find(|slot| self.identity.are_same(slot.labels(), labels))
    }

    /// Adds a label set that has no slot yet. `hash` is its fingerprint.
    pub(crate) fn add(
        &mut self,
        hash: u64,
        labels: LabelSet<'_>,
        is_overflow: bool,
        now_ms: i64,
    ) -> u32 {
        let head = SlotHead {
            labels: self.labels.add(labels.as_bytes()),
            state: SlotState::Admitted,
            is_overflow,
            omits_histograms: false,
            is_failure: false,
            is_deferred: false,
            collected: 0,
            exemplars: NONE,
            updated_ms: now_ms,
            started_ms: now_ms,
        };
        let number = match self.free.pop().and_then(|free| self.get_mut(free)) {
            Some(slot) => {
                *slot.head = head;
                slot.row.fill(0.0);
                slot.number
            }
            None => self.push(head),
        };
        self.add_to_index(hash, number);
        number
    }

    fn add_to_index(&mut self, hash: u64, number: u32) {
        self.index.insert_unique(hash, number, |number| {
            let head = self.heads.get(*number as usize).expected();
            let labels = head.map(|head| LabelSet::from_canonical(self.labels.get(head.labels)));
            labels.map_or(0, |labels| self.identity.fingerprint(labels))
        });
    }

    fn push(&mut self, head: SlotHead) -> u32 {
        let number = self.heads.len();
        if number == self.heads.capacity() {
            let wanted = padded_capacity::<SlotHead>((number * 2).max(FIRST_SLOTS));
            self.heads.reserve_exact(wanted - number);
        }
        self.heads.push(head);
        match self.rows.get_mut(number / BLOCK_SLOTS) {
            Some(rows) => {
                if number < FEW_SLOTS {
                    rows.reserve_exact(self.width);
                }
                rows.resize(rows.len() + self.width, 0.0);
            }
            None => self.rows.push(vec![0.0; self.width]),
        }
        number as u32
    }

    /// Restarts an ended slot. Does nothing to others.
    pub(crate) fn revive(&mut self, number: u32, now_ms: i64) {
        if self.is_ended(number)
            && let Some(slot) = self.get_mut(number)
        {
            slot.row.fill(0.0);
            slot.head.state = SlotState::Admitted;
            slot.head.collected = 0;
            slot.head.updated_ms = now_ms;
            slot.head.started_ms = now_ms;
        }
    }

    /// Frees the ended slots that have not restarted, and shows each to `freed` before. No lane may
    /// refer to them.
    pub(crate) fn free_ended(&mut self, mut freed: impl FnMut(Slot<'_>)) {
        for number in std::mem::take(&mut self.ended) {
            // `revive` leaves the number of a restarted slot in this list.
            let Some(slot) = self.get(number).filter(|_| self.is_ended(number)) else {
                continue;
            };
            freed(slot);
            let hash = self.identity.fingerprint(slot.labels());
            let entry = self.index.find_entry(hash, |found| *found == number);
            if let Some(entry) = entry.ok().expected() {
                entry.remove();
            }
            if let Some(head) = self.heads.get_mut(number as usize).expected() {
                head.state = SlotState::Free;
                self.labels.remove(std::mem::take(&mut head.labels));
            }
            self.free.push(number);
        }
        if self.labels.wants_compaction() {
            let old = std::mem::take(&mut self.labels);
            for head in self
                .heads
                .iter_mut()
                .filter(|head| head.state != SlotState::Free)
            {
                head.labels = self.labels.add(old.get(head.labels));
            }
        }
    }
}

impl SlotHead {
    /// Returns whether collections and scrapes leave out a metric.
    pub(crate) fn omits(&self, column: &Column) -> bool {
        self.omits_histograms && column.is_histogram()
    }

    /// Returns whether the slot has a label set that has not ended.
    pub(crate) fn is_in_use(&self) -> bool {
        matches!(self.state, SlotState::Admitted | SlotState::Active)
    }
}

impl<'a> Slot<'a> {
    pub(crate) fn labels(self) -> LabelSet<'a> {
        LabelSet::from_canonical(self.slots.labels.get(self.head.labels))
    }

    pub(crate) fn row(self) -> &'a [f64] {
        let (block, cells) = self.slots.place(self.number);
        let row = self.slots.rows.get(block).and_then(|rows| rows.get(cells));
        row.expected().unwrap_or_default()
    }

    pub(crate) fn exemplars(self) -> impl Iterator<Item = &'a Entry> {
        self.slots.exemplars.list(self.head.exemplars)
    }

    /// Returns whether none of its metrics has counted anything.
    pub(crate) fn is_empty(self) -> bool {
        self.row().iter().all(|cell| *cell == 0.0)
    }

    /// Returns whether a part of a metric has counted anything.
    pub(crate) fn has_counts(self, column: &Column, part: Part) -> bool {
        let cells = cells_at(self.row(), &column.cells_of(part));
        cells.iter().any(|cell| *cell != 0.0)
    }

    /// Returns whether destinations have got a sample of a part of a metric.
    pub(crate) fn is_collected(self, column: &Column, part: Part) -> bool {
        match (part, &column.native) {
            (Part::Plain, _) => self.head.collected & column.bit != 0,
            (Part::Native, Some(native)) => self.native(native).0.is_collected,
            (Part::Native, None) => false,
        }
    }

    /// Returns a native histogram, and its buckets sorted by key.
    pub(crate) fn native(
        self,
        native: &NativeColumn,
    ) -> (
        Histogram,
        impl Iterator<Item = (i32, f64)> + Clone + use<'a>,
    ) {
        let histogram = self.slots.natives.get(self.number, native.place);
        (histogram, self.slots.natives.buckets(histogram))
    }
}

impl<'a> SlotMut<'a> {
    pub(crate) fn labels(&self) -> LabelSet<'a> {
        LabelSet::from_canonical(self.labels.get(self.head.labels))
    }

    /// Sets the exemplar of a cell, unless the cell has a better one.
    pub(crate) fn set_exemplar(&mut self, cell: u16, exemplar: Exemplar, sequence: u64) {
        self.exemplars
            .set(&mut self.head.exemplars, cell, exemplar, sequence);
    }

    /// Frees the native histograms and exemplars.
    pub(crate) fn clear_details(&mut self) {
        self.natives.clear(self.number);
        // Without consumers to wait for, every exemplar is freed.
        self.exemplars.release_received(&mut self.head.exemplars, 0);
    }

    /// Resets a part of a metric to the state before its first count and sample.
    pub(crate) fn clear_part(&mut self, column: &Column, part: Part) {
        if let Some(cells) = self.row.get_mut(column.cells_of(part)).expected() {
            cells.fill(0.0);
        }
        match (part, &column.native) {
            (Part::Native, Some(native)) => self.natives.clear_one(self.number, native.place),
            _ => self.head.collected &= !column.bit,
        }
    }

    /// Resets the histograms to the state before their first observation and sample.
    pub(crate) fn clear_histograms(&mut self, schema: &Schema) {
        for column in schema.histograms() {
            self.head.collected &= !column.bit;
            if let Some(cells) = self.row.get_mut(column.cells.clone()).expected() {
                cells.fill(0.0);
            }
        }
        self.clear_details();
    }

    /// Ends the slot. The caller removes it from the limits.
    pub(crate) fn end(mut self) {
        self.head.state = SlotState::Ended;
        self.head.is_deferred = false;
        self.clear_details();
        self.ended.push(self.number);
    }
}

#[cfg(test)]
mod tests;
