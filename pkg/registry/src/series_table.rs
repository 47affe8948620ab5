//! A table of cumulative series that share a schema. Values are stored in flat rows.

use std::sync::Arc;

use hashbrown::HashTable;
use model::LabelSet;

use crate::admission::Admission;
use crate::allocation_size::padded_capacity;
use crate::exemplars::{Exemplars, NONE};
use crate::fingerprint::hash_labels;
use crate::label_arena::{LabelArena, LabelRef};
use crate::label_changes::SupersedingLabels;
use crate::label_limiter::LabelLimiter;
use crate::native_histogram::NativeHistograms;
use crate::overflow_series::OverflowSlots;
use crate::rejected_label_sets::RejectedLabelSets;
use crate::retired_tables::Retirement;
use crate::schema::{Metric, MetricKind, Schema};
use crate::series_limiter::Limiter;

/// The number of slots whose rows share one block of memory.
const BLOCK_SLOTS: usize = 64;

/// The number of slots for which a table allocates memory at first.
const FIRST_SLOTS: usize = 4;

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

/// One label set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    labels: LabelRef,
    pub(crate) state: SlotState,
    /// Whether it is an overflow slot, which holds the counts of label sets over the limits.
    pub(crate) is_overflow: bool,
    /// The metrics that have been collected, one bit each. A zero sample precedes the first value
    /// of the others.
    pub(crate) collected: u8,
    pub(crate) exemplars: u32,
    /// The time of the last merge that added to it, in milliseconds since the Unix epoch.
    pub(crate) updated_ms: i64,
    /// The time since which it counts, in milliseconds since the Unix epoch.
    pub(crate) started_ms: i64,
}

/// The slot for a label set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resolved {
    /// Its own slot.
    Slot(u32),
    /// The overflow slot of its services.
    Overflow(u32),
}

/// The cumulative series of one schema.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) schema: Arc<Schema>,
    /// Whether the table gets no more updates. All its series end at the next collection.
    pub(crate) retired: bool,
    /// The index of the table that continues the series of this one, if it is retired.
    pub(crate) successor: Option<usize>,
    /// The progress of removing the table after it was retired.
    pub(crate) retirement: Retirement,
    /// Whether its series count against the limits.
    pub(crate) is_counted: bool,
    /// Whether it belongs to a registry of increments.
    pub(crate) holds_increments: bool,
    /// Whether it has gauges, which a merge has to set instead of adding to them.
    has_gauges: bool,
    index: HashTable<u32>,
    slots: Vec<Slot>,
    rows: Vec<Vec<f64>>,
    labels: LabelArena,
    pub(crate) exemplars: Exemplars,
    pub(crate) natives: NativeHistograms,
    free: Vec<u32>,
    ended: Vec<u32>,
    pub(crate) overflows: OverflowSlots,
    pub(crate) rejected: RejectedLabelSets,
    /// The labels that were added by the last change of settings, and replace label sets without
    /// them.
    pub(crate) superseding: Option<SupersedingLabels>,
}

impl Table {
    pub(crate) fn new(schema: Arc<Schema>) -> Self {
        let is_gauge = |metric: &Metric| metric.kind == MetricKind::Gauge;
        let has_gauges = schema.metrics().any(is_gauge);
        Self {
            natives: NativeHistograms::new(schema.natives().count()),
            schema,
            retired: false,
            successor: None,
            retirement: Retirement::InUse,
            is_counted: true,
            holds_increments: false,
            has_gauges,
            index: HashTable::new(),
            slots: Vec::new(),
            rows: Vec::new(),
            labels: LabelArena::default(),
            exemplars: Exemplars::default(),
            free: Vec::new(),
            ended: Vec::new(),
            overflows: OverflowSlots::default(),
            rejected: RejectedLabelSets::default(),
            superseding: None,
        }
    }

    /// Returns the number of slots, including free ones. All slot numbers are below this.
    pub(crate) fn len(&self) -> u32 {
        self.slots.len() as u32
    }

    pub(crate) fn slot(&self, slot: u32) -> Option<&Slot> {
        self.slots.get(slot as usize)
    }

    pub(crate) fn slot_mut(&mut self, slot: u32) -> Option<&mut Slot> {
        self.slots.get_mut(slot as usize)
    }

    /// Returns whether a slot's series count against the limits.
    pub(crate) fn counts_against_limits(&self, slot: u32) -> bool {
        let has_place = self
            .slot(slot)
            .is_some_and(|slot| matches!(slot.state, SlotState::Admitted | SlotState::Active));
        self.is_counted && has_place && !self.is_overflow(slot)
    }

    /// Returns whether the table is retired and still has series that need a staleness marker.
    pub(crate) fn is_ending(&self) -> bool {
        self.retired && self.successor.is_none() && !self.index.is_empty()
    }

    pub(crate) fn is_ended(&self, slot: u32) -> bool {
        self.slot(slot)
            .is_some_and(|slot| slot.state == SlotState::Ended)
    }

    pub(crate) fn label_set(&self, slot: &Slot) -> LabelSet<'_> {
        LabelSet::from_canonical(self.labels.get(slot.labels))
    }

    pub(crate) fn row(&self, slot: u32) -> &[f64] {
        let (block, cells) = self.place(slot);
        self.rows
            .get(block)
            .and_then(|block| block.get(cells))
            .unwrap_or_default()
    }

    pub(crate) fn row_mut(&mut self, slot: u32) -> &mut [f64] {
        let (block, cells) = self.place(slot);
        self.rows
            .get_mut(block)
            .and_then(|block| block.get_mut(cells))
            .unwrap_or_default()
    }

    fn place(&self, slot: u32) -> (usize, std::ops::Range<usize>) {
        let width = self.schema.width();
        let start = slot as usize % BLOCK_SLOTS * width;
        (slot as usize / BLOCK_SLOTS, start..start + width)
    }

    /// Returns the slot of a label set, and creates it if the limits allow it.
    pub(crate) fn resolve(
        &mut self,
        labels: LabelSet<'_>,
        admission: &mut Admission,
        now_ms: i64,
    ) -> Resolved {
        let hash = hash_labels(labels.as_bytes());
        if let Some(slot) = self.find(hash, labels) {
            return self.resolve_known(hash, labels, slot, &mut admission.limiter, now_ms);
        }
        self.supersede(labels);
        if !self.schema.limits_labels() || admission.labels.is_off() {
            return self.resolve_new(hash, labels, admission, now_ms);
        }
        let mut buffer = std::mem::take(&mut admission.buffer);
        let resolved = match admission.labels.limit(labels, &mut buffer) {
            None => self.resolve_new(hash, labels, admission, now_ms),
            Some(limited) => {
                let hash = hash_labels(limited.as_bytes());
                match self.find(hash, limited) {
                    Some(slot) => {
                        self.resolve_known(hash, limited, slot, &mut admission.limiter, now_ms)
                    }
                    None => self.resolve_new(hash, limited, admission, now_ms),
                }
            }
        };
        admission.buffer = buffer;
        resolved
    }

    /// Does the same for a label set from a table that this one replaces. The shares of services do not
    /// apply, because the label set was already admitted.
    pub(crate) fn resolve_moved(
        &mut self,
        labels: LabelSet<'_>,
        admission: &mut Admission,
        now_ms: i64,
    ) -> Resolved {
        admission.limiter.is_moving = true;
        let resolved = self.resolve(labels, admission, now_ms);
        admission.limiter.is_moving = false;
        resolved
    }

    /// Admits one more label set, if the limits allow it. A replaced table has no limits: its label
    /// sets move to the new table and count there.
    fn has_room(&self, labels: LabelSet<'_>, limiter: &mut Limiter) -> bool {
        !self.is_counted || limiter.admit(self.schema.series(), self.services(labels))
    }

    fn resolve_known(
        &mut self,
        hash: u64,
        labels: LabelSet<'_>,
        slot: u32,
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> Resolved {
        if !self.is_ended(slot) || self.is_overflow(slot) || self.has_room(labels, limiter) {
            self.revive(slot, now_ms);
            return Resolved::Slot(slot);
        }
        self.rejected.insert(hash);
        Resolved::Overflow(self.overflow(labels, now_ms))
    }

    fn resolve_new(
        &mut self,
        hash: u64,
        labels: LabelSet<'_>,
        admission: &mut Admission,
        now_ms: i64,
    ) -> Resolved {
        if !self.has_room(labels, &mut admission.limiter) {
            self.rejected.insert(hash);
            return Resolved::Overflow(self.overflow(labels, now_ms));
        }
        if self.schema.limits_labels() {
            admission.labels.add(labels);
        }
        Resolved::Slot(self.add(hash, labels, now_ms))
    }

    /// Adds a label set of a restored registry, whatever the limits are now. Returns `None` if it
    /// exists already.
    pub(crate) fn readmit(
        &mut self,
        labels: LabelSet<'_>,
        is_overflow: bool,
        admission: &mut Admission,
    ) -> Option<u32> {
        let hash = hash_labels(labels.as_bytes());
        if self.find(hash, labels).is_some() {
            return None;
        }
        if !is_overflow {
            let series = self.schema.series();
            admission.limiter.readmit(series, self.services(labels));
            if self.schema.limits_labels() {
                admission.labels.add(labels);
            }
        }
        let number = self.add(hash, labels, 0);
        if is_overflow {
            self.mark_overflow(number, labels);
        }
        Some(number)
    }

    pub(crate) fn find(&self, hash: u64, labels: LabelSet<'_>) -> Option<u32> {
        let same = |slot: &u32| {
            self.slot(*slot)
                .is_some_and(|slot| self.labels.get(slot.labels) == labels.as_bytes())
        };
        self.index.find(hash, same).copied()
    }

    pub(crate) fn add(&mut self, hash: u64, labels: LabelSet<'_>, now_ms: i64) -> u32 {
        let slot = Slot {
            labels: self.labels.add(labels.as_bytes()),
            state: SlotState::Admitted,
            is_overflow: false,
            collected: 0,
            exemplars: NONE,
            updated_ms: now_ms,
            started_ms: now_ms,
        };
        let number = match self.free.pop() {
            Some(number) => {
                if let Some(place) = self.slots.get_mut(number as usize) {
                    *place = slot;
                }
                self.row_mut(number).fill(0.0);
                number
            }
            None => {
                if self.slots.len() == self.slots.capacity() {
                    let wanted = (self.slots.len() * 2).max(FIRST_SLOTS);
                    let more = padded_capacity::<Slot>(wanted) - self.slots.len();
                    self.slots.reserve_exact(more);
                }
                self.slots.push(slot);
                let width = self.schema.width();
                let block = (self.slots.len() - 1) / BLOCK_SLOTS;
                if self.rows.len() <= block {
                    self.rows.push(Vec::new());
                }
                if let Some(row) = self.rows.get_mut(block) {
                    row.resize(row.len() + width, 0.0);
                }
                (self.slots.len() - 1) as u32
            }
        };
        let (slots, arena) = (&self.slots, &self.labels);
        self.index.insert_unique(hash, number, |number| {
            slots
                .get(*number as usize)
                .map_or(0, |slot| hash_labels(arena.get(slot.labels)))
        });
        number
    }

    /// Restarts an ended slot. Does nothing to others.
    pub(crate) fn revive(&mut self, number: u32, now_ms: i64) {
        if !self.is_ended(number) {
            return;
        }
        self.row_mut(number).fill(0.0);
        if let Some(slot) = self.slot_mut(number) {
            slot.state = SlotState::Admitted;
            slot.collected = 0;
            slot.updated_ms = now_ms;
            slot.started_ms = now_ms;
        }
    }

    /// Adds a lane's row to a slot. If the slot has ended and the limits do not allow it to
    /// restart, the row goes to the overflow slot. Returns the slot.
    pub(crate) fn merge_row(
        &mut self,
        number: u32,
        cells: &[f64],
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> u32 {
        let mut number = number;
        if let Some(slot) = self
            .slot(number)
            .filter(|slot| slot.state == SlotState::Ended)
        {
            let labels = self.label_set(slot);
            if slot.is_overflow || self.has_room(labels, limiter) {
                self.revive(number, now_ms);
            } else {
                let labels = labels.as_bytes().to_vec();
                number = self.overflow(LabelSet::from_canonical(&labels), now_ms);
            }
        }
        for (total, delta) in self.row_mut(number).iter_mut().zip(cells) {
            *total += delta;
        }
        if self.has_gauges {
            self.set_gauges(number, cells);
        }
        if let Some(slot) = self.slot_mut(number) {
            slot.state = SlotState::Active;
            slot.updated_ms = now_ms;
        }
        number
    }

    fn set_gauges(&mut self, number: u32, cells: &[f64]) {
        let schema = Arc::clone(&self.schema);
        for column in schema.columns() {
            if column.metric.kind == MetricKind::Gauge {
                let row = self.row_mut(number).get_mut(column.cells.clone());
                if let (Some([total]), Some([value])) = (row, cells.get(column.cells.clone())) {
                    *total = *value;
                }
            }
        }
    }

    /// Ends a slot, which then no longer counts against the limits.
    pub(crate) fn end(&mut self, number: u32, limiter: &mut Limiter) {
        if let Some(slot) = self
            .slot(number)
            .filter(|_| self.counts_against_limits(number))
        {
            limiter.release(self.schema.series(), self.services(self.label_set(slot)));
        }
        let Some(slot) = self.slots.get_mut(number as usize) else {
            return;
        };
        slot.state = SlotState::Ended;
        self.exemplars.release_received(&mut slot.exemplars, 0);
        self.natives.clear(number);
        self.ended.push(number);
    }

    /// Frees ended slots that have not restarted. No lane may refer to them. Returns whether this
    /// makes room for label values that the limit rejected.
    pub(crate) fn free_ended(&mut self, label_limiter: &mut LabelLimiter) -> bool {
        let mut is_value_free = false;
        for number in std::mem::take(&mut self.ended) {
            let Some(slot) = self.slot(number).copied() else {
                continue;
            };
            if slot.state != SlotState::Ended {
                continue;
            }
            let hash = hash_labels(self.labels.get(slot.labels));
            if let Ok(entry) = self.index.find_entry(hash, |found| *found == number) {
                entry.remove();
            }
            if slot.is_overflow {
                self.overflows.remove(number);
            } else if self.schema.limits_labels() {
                is_value_free |= label_limiter.remove(self.label_set(&slot));
            }
            self.labels.remove(slot.labels);
            if let Some(slot) = self.slot_mut(number) {
                slot.state = SlotState::Free;
                slot.labels = LabelRef::default();
            }
            self.free.push(number);
        }
        if self.retired && self.index.is_empty() {
            self.shrink();
        } else if self.labels.wants_compaction() {
            self.compact_labels();
        }
        is_value_free
    }

    /// Returns the label sets that count against the limits on label values.
    pub(crate) fn limited_label_sets(&self) -> impl Iterator<Item = LabelSet<'_>> {
        self.slots
            .iter()
            .filter(|slot| slot.state != SlotState::Free && !slot.is_overflow)
            .filter(|_| self.schema.limits_labels())
            .map(|slot| self.label_set(slot))
    }

    /// Returns whether the table has no label sets.
    pub(crate) fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    /// Frees the memory of a retired table without label sets.
    pub(crate) fn shrink(&mut self) {
        *self = Self {
            retired: true,
            successor: self.successor,
            retirement: self.retirement,
            is_counted: self.is_counted,
            holds_increments: self.holds_increments,
            ..Self::new(Arc::clone(&self.schema))
        };
    }

    fn compact_labels(&mut self) {
        let old = std::mem::take(&mut self.labels);
        for slot in &mut self.slots {
            if slot.state != SlotState::Free {
                slot.labels = self.labels.add(old.get(slot.labels));
            }
        }
    }
}

#[cfg(test)]
mod tests;
