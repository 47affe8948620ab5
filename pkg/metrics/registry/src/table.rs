//! A table: the cumulative series of one schema. It gives a label set a slot if the limits allow it,
//! and an overflow slot otherwise.

mod label_changes;
mod overflow;

use std::ops::Range;
use std::sync::Arc;

use model::LabelSet;

pub(crate) use self::label_changes::END_SOON_MS;
pub use self::label_changes::LabelChange;
use self::label_changes::SupersedingLabels;
use self::overflow::OverflowSlots;
use crate::counter_increase::BaselineCopies;
use crate::limits::{Counts, Limiter, Rejected};
use crate::native_histogram::Addition;
use crate::schema::{MetricKind, NativeColumn, Part, Schema, cells_at};
use crate::slots::{Identity, Slot, SlotMut, SlotState, Slots};

/// The number of collections for which a retired table takes increments. A helper that keeps other settings must not
/// keep it alive, because the limits do not apply to a replaced table.
const LATE_COLLECTIONS: u8 = 4;

/// The cumulative series of one schema.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) schema: Arc<Schema>,
    pub(crate) slots: Slots,
    pub(crate) phase: Phase,
    /// The index of the table that has replaced this one. The label sets move to that table, and
    /// count against the limits only there.
    pub(crate) successor: Option<usize>,
    /// By the number of a slot, the collected metrics that have moved to the successor, one bit each.
    pub(crate) moved: Vec<u8>,
    /// The parts of metrics that the table which it replaced did not have, by their bits, until the next collection.
    pub(crate) added: Vec<(u8, Part)>,
    /// The number of collections since it was retired.
    retired_for: u8,
    /// The label sets that the limits have recently rejected.
    pub(crate) rejected: Rejected,
    pub(crate) superseding: Option<SupersedingLabels>,
    pub(crate) baselines: BaselineCopies,
    overflows: OverflowSlots,
}

/// The life cycle of a table. Tables keep their index in the registry, and every change of bucket
/// boundaries retires one, so a removed table must not take any memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The settings use the table.
    Live,
    /// Its series end at the next collection. A push in progress may still add to it.
    Retired,
    /// It is empty, and no new push can add to it. Lanes may still have rows of earlier pushes.
    Unreferenced,
    /// All lanes have been merged since. The table has no schema and no memory.
    Removed,
}

/// The slot for a label set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resolved {
    /// Its own slot.
    Slot(u32),
    /// The overflow slot of its services.
    Overflow(u32),
}

impl Table {
    pub(crate) fn new(schema: Arc<Schema>, identity: Identity) -> Self {
        Self {
            slots: Slots::new(&schema, identity),
            schema,
            phase: Phase::Live,
            successor: None,
            moved: Vec::new(),
            added: Vec::new(),
            retired_for: 0,
            rejected: Rejected::default(),
            superseding: None,
            baselines: BaselineCopies::default(),
            overflows: OverflowSlots::default(),
        }
    }

    /// Returns the slot of a label set, and creates it if the limits allow it. `has_failures` is
    /// whether its counts have the status of failures, or add to their counter.
    pub(crate) fn resolve(
        &mut self,
        labels: LabelSet<'_>,
        has_failures: bool,
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> Resolved {
        let (hash, known) = self.find(labels);
        // The values of a slot count against the limit on label values until it is freed, so they need
        // no check, unless a lower limit has evicted one.
        if known.is_some() && !self.has_evicted_value(labels, limiter) {
            return self.admit(hash, labels, known, has_failures, limiter, now_ms);
        }
        if let Some(superseding) = &mut self.superseding {
            superseding.end_replaced(&mut self.slots, labels);
        }
        if !self.schema.limits_labels() || limiter.labels.is_off() {
            return self.admit(hash, labels, None, has_failures, limiter, now_ms);
        }
        let mut buffer = std::mem::take(&mut limiter.buffer);
        // The status is never replaced, so that failures stay distinguishable.
        let is_status = |name: &str, value: &str| self.schema.overflow.is_status(name, value);
        let (labels, (hash, known)) = match limiter.labels.limit(labels, is_status, &mut buffer) {
            Some(limited) => (limited, self.find(limited)),
            None => (labels, (hash, known)),
        };
        let resolved = self.admit(hash, labels, known, has_failures, limiter, now_ms);
        limiter.buffer = buffer;
        resolved
    }

    /// Returns the fingerprint of a label set, and its slot if it has one.
    fn find(&self, labels: LabelSet<'_>) -> (u64, Option<u32>) {
        let hash = self.slots.identity().fingerprint(labels);
        (hash, self.slots.find(hash, labels).map(|slot| slot.number))
    }

    /// Applies the limits on series to a label set. `known` is its slot, if it has one.
    fn admit(
        &mut self,
        hash: u64,
        labels: LabelSet<'_>,
        known: Option<u32>,
        has_failures: bool,
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> Resolved {
        match known {
            Some(number) if self.continues(number, limiter, now_ms) => Resolved::Slot(number),
            None if self.has_room(labels, limiter) => {
                if self.schema.limits_labels() {
                    limiter.labels.add(labels);
                }
                let number = self.slots.add(hash, labels, false, now_ms);
                self.note_failure(number, has_failures && self.schema.overflow.keeps_status());
                Resolved::Slot(number)
            }
            _ => {
                self.rejected.insert(hash);
                Resolved::Overflow(self.overflow(labels, has_failures, limiter, now_ms))
            }
        }
    }

    fn note_failure(&mut self, number: u32, is_failure: bool) {
        if is_failure && let Some(slot) = self.slots.get_mut(number) {
            slot.head.is_failure = true;
        }
    }

    /// Returns whether a slot can get further counts. An ended slot restarts if the limits allow it.
    fn continues(&mut self, number: u32, limiter: &mut Limiter, now_ms: i64) -> bool {
        if !self.slots.is_ended(number) {
            return true;
        }
        let slot = self.slots.get(number);
        // An overflow slot restarts when the reserve admits it.
        let restarts = self.successor.is_some()
            || slot.is_some_and(|slot| {
                !slot.head.is_overflow
                    && !self.has_evicted_value(slot.labels(), limiter)
                    && self.has_room(slot.labels(), limiter)
            });
        if restarts {
            self.slots.revive(number, now_ms);
        }
        restarts
    }

    pub(crate) fn has_evicted_value(&self, labels: LabelSet<'_>, limiter: &Limiter) -> bool {
        self.schema.limits_labels() && limiter.labels.is_evicted(labels)
    }

    /// Counts one more label set against the limits, if they allow it.
    fn has_room(&self, labels: LabelSet<'_>, limiter: &mut Limiter) -> bool {
        if !self.is_live() && !self.has_room_for_late_counts(limiter) {
            return false;
        }
        // A replaced table admits everything else. The limits apply when its counts move to the successor.
        if self.successor.is_some() {
            return true;
        }
        let charge = self.schema.charge(labels);
        if self.is_live() {
            return !limiter.crowds_scrapes(Counts::one(charge.series)) && limiter.admit(charge);
        }
        // Late counts end with the next collection, so they never become active series. They must keep their
        // labels, because a restored table does not know which of them is the status.
        limiter.readmit(charge);
        true
    }

    /// Returns whether a retired table takes one more label set, of a push in progress or of a helper.
    pub(crate) fn has_room_for_late_counts(&self, limiter: &Limiter) -> bool {
        limiter.allows_exempt((self.slots.label_sets() as u64 + 1) * self.schema.series())
    }

    /// Adds a label set of a restored registry, whatever the limits are now. Returns `None` if it
    /// exists already.
    pub(crate) fn readmit(
        &mut self,
        labels: LabelSet<'_>,
        is_overflow: bool,
        omits_histograms: bool,
        limiter: &mut Limiter,
    ) -> Option<u32> {
        let (hash, None) = self.find(labels) else {
            return None;
        };
        if is_overflow {
            return Some(self.readmit_overflow(labels, omits_histograms, limiter, 0));
        }
        limiter.readmit(self.schema.charge(labels));
        if self.schema.limits_labels() {
            limiter.labels.add(labels);
        }
        Some(self.slots.add(hash, labels, false, 0))
    }

    /// Adds a row of counts to a slot, and returns the slot. If it has ended and the limits do not
    /// allow it to restart, the row goes to the overflow slot.
    ///
    /// `buckets` returns what to add to a native histogram: a resolution, and buckets with their weights.
    pub(crate) fn merge<B: Iterator<Item = (i32, f64)> + Clone>(
        &mut self,
        mut number: u32,
        cells: &[f64],
        buckets: impl Fn(&NativeColumn) -> Option<(i8, B)>,
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> Option<SlotMut<'_>> {
        // A collection can end a slot while a lane still has its key or a row for it.
        if self.slots.is_ended(number) && !self.continues(number, limiter, now_ms) {
            let ended = self.slots.get(number)?;
            let labels = ended.labels().as_bytes().to_vec();
            let has_failures =
                ended.head.is_failure || self.schema.overflow.has_failures(&self.schema, cells);
            number = self.overflow(
                LabelSet::from_canonical(&labels),
                has_failures,
                limiter,
                now_ms,
            );
        }
        let slot = self.slots.get_mut(number)?;
        slot.head.state = SlotState::Active;
        slot.head.updated_ms = now_ms;
        for (total, delta) in slot.row.iter_mut().zip(cells) {
            *total += delta;
        }
        if !self.schema.has_gauges_or_natives {
            return Some(slot);
        }
        for column in self.schema.columns() {
            if matches!(column.metric.kind, MetricKind::Gauge) {
                overwrite(slot.row, cells, &column.cells);
            }
            if let Some(native) = &column.native
                && cells_at(cells, &native.cells)
                    .iter()
                    .any(|cell| *cell != 0.0)
                && let Some((schema, buckets)) = buckets(native)
            {
                let addition = Addition {
                    settings: native.buckets,
                    schema,
                    buckets,
                };
                slot.natives.add(number, native.place, &addition);
            }
        }
        Some(slot)
    }

    /// Ends a slot that is in use. It then no longer counts against the limits.
    pub(crate) fn end(&mut self, number: u32, limiter: &mut Limiter) {
        if let Some(slot) = self.slots.get(number) {
            self.baselines.note_end(slot, &self.schema);
        }
        if let Some(slot) = self.slots.get_mut(number) {
            if self.successor.is_none() && !slot.head.is_overflow {
                limiter.release(self.schema.charge(slot.labels()));
            }
            let is_overflow = slot.head.is_overflow;
            slot.end();
            if is_overflow {
                self.set_claim(number, None, limiter);
            }
        }
    }

    /// Frees ended slots that have not restarted. No lane may refer to them. Returns whether this
    /// makes room for label values that the limit rejected.
    pub(crate) fn free_ended(&mut self, limiter: &mut Limiter) -> bool {
        self.retired_for = match self.is_live() {
            true => 0,
            false => self.retired_for.saturating_add(1),
        };
        let mut is_value_free = false;
        self.slots.free_ended(|slot| {
            if !slot.head.is_overflow && self.schema.limits_labels() {
                is_value_free |= limiter.labels.remove(slot.labels());
            }
        });
        if !self.is_live() && self.slots.is_empty() {
            self.shrink(Arc::clone(&self.schema));
        }
        is_value_free
    }

    /// Returns the slots of a range that count against the limits on series, without overflow slots.
    pub(crate) fn counted(&self, numbers: Range<u32>) -> impl Iterator<Item = Slot<'_>> {
        self.in_use(numbers).filter(|slot| !slot.head.is_overflow)
    }

    /// Returns the slots of a range whose series continue in this table.
    pub(crate) fn in_use(&self, numbers: Range<u32>) -> impl Iterator<Item = Slot<'_>> {
        let slots = self
            .slots
            .range(numbers)
            .filter(|_| self.successor.is_none());
        slots.filter(|slot| slot.head.is_in_use())
    }

    /// Counts the values of all label sets against the limit on label values.
    pub(crate) fn count_label_values(&self, limiter: &mut Limiter) {
        for slot in self.slots.range(0..self.slots.len()) {
            // Ended slots count too, because `free_ended` subtracts their values.
            let has_values = slot.head.state != SlotState::Free && !slot.head.is_overflow;
            if has_values && self.schema.limits_labels() {
                limiter.labels.add(slot.labels());
            }
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.phase == Phase::Live
    }

    /// Returns whether the table is retired and still has series that have to end.
    pub(crate) fn is_ending(&self) -> bool {
        !self.is_live() && !self.slots.is_empty()
    }

    /// Returns whether a collection has to come before the series are saved or scraped: that ends what a retired table
    /// still has, and starts what a new one has in addition.
    pub(crate) fn has_pending_changes(&self) -> bool {
        let mut slots = self.slots.range(0..self.slots.len());
        (self.is_ending() || !self.added.is_empty()) && slots.any(|slot| slot.head.is_in_use())
    }

    /// Returns whether the table was retired so recently that helpers may still have counted by its settings.
    pub(crate) fn takes_late_increments(&self) -> bool {
        self.phase == Phase::Retired && self.retired_for < LATE_COLLECTIONS
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.phase == Phase::Removed
    }

    /// Returns whether collections have nothing to do for the table.
    pub(crate) fn is_settled(&self) -> bool {
        self.slots.is_empty() && self.rejected.is_empty() && (self.is_live() || self.is_removed())
    }

    /// Advances the removal of a retired table by one phase.
    pub(crate) fn advance_removal(&mut self) {
        // Every `TableId`, which is needed to add to the table, holds a reference to the schema.
        let is_held = Arc::strong_count(&self.schema) > 1;
        match self.phase {
            Phase::Live | Phase::Removed => {}
            _ if is_held || !self.slots.is_empty() || self.retired_for < LATE_COLLECTIONS => {
                self.phase = Phase::Retired;
            }
            Phase::Retired => self.phase = Phase::Unreferenced,
            Phase::Unreferenced => {
                self.phase = Phase::Removed;
                self.shrink(Arc::default());
            }
        }
    }

    /// Frees the memory of a table without label sets, and gives it a schema.
    fn shrink(&mut self, schema: Arc<Schema>) {
        *self = Self {
            phase: self.phase,
            successor: self.successor,
            retired_for: self.retired_for,
            ..Self::new(schema, self.slots.identity().clone())
        };
    }
}

/// Sets some cells of a row to those of another row.
fn overwrite(row: &mut [f64], new: &[f64], cells: &Range<usize>) {
    for (cell, new) in row.iter_mut().skip(cells.start).zip(cells_at(new, cells)) {
        *cell = *new;
    }
}
