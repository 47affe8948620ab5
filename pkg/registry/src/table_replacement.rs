//! Replaces a table when its metrics change, for example because of new histogram buckets. Metrics
//! that stay the same continue to count.
//!
//! The label sets move to the new table, with the values of the metrics that it has, too. Series
//! that the new table does not have end.

use std::mem::discriminant;
use std::sync::Arc;

use crate::collect::Collection;
use crate::fingerprint::hash_labels;
use crate::native_histogram::Taken;
use crate::schema::{Column, MetricKind, Schema};
use crate::series_table::{Resolved, SlotState, Table};
use crate::tenant_registry::{Registry, State, TableId};

/// A table that contains the label set of a slot from a replaced table.
#[derive(Clone, Debug)]
pub(crate) struct Successor {
    schema: Arc<Schema>,
    /// The metrics that this table writes or ends in the current collection, one bit each.
    written: u8,
}

impl Successor {
    /// Returns the metrics that this table continues. Their series must not end.
    pub(crate) fn columns(&self) -> impl Iterator<Item = &Column> + Clone {
        let columns = Schema::bits().zip(self.schema.columns());
        let written = columns.filter(|(bit, _)| self.written & bit != 0);
        written.map(|(_, column)| column)
    }
}

impl Table {
    /// Returns the metrics of a slot that a collection writes or ends, one bit each.
    fn written(&self, number: u32, collection: Collection<'_>) -> u8 {
        let Some(slot) = self.slot(number) else {
            return 0;
        };
        let goes_on = !self.retired && slot.state == SlotState::Active && !slot.is_idle(collection);
        let is_known = |column: &Column| {
            let native = column.native.as_ref();
            native.is_some_and(|native| self.natives.is_collected(number, native.place))
        };
        Schema::bits()
            .zip(self.schema.columns())
            .filter(|(_, column)| {
                goes_on && !column.is_absent(self.row(number)) || is_known(column)
            })
            .fold(slot.collected, |bits, (bit, _)| bits | bit)
    }
}

impl Registry {
    /// Replaces a table by one with other metrics, for the spans that follow.
    ///
    /// A push that is in progress may still add to the old table. Its counts move at the next
    /// collection.
    pub fn replace_table(&self, table: &TableId, schema: Schema, now_ms: i64) -> TableId {
        self.merge_lanes(now_ms);
        let schema = Arc::new(schema);
        let mut state = self.state.lock();
        state.tables.push(self.new_table(&schema));
        let next = TableId {
            index: state.tables.len() - 1,
            schema,
        };
        let slots = state.tables.get_mut(table.index).map_or(0, |old| {
            old.retired = true;
            old.successor = Some(next.index);
            old.len()
        });
        // All label sets are removed from the limits before the first one is added again. Otherwise
        // some could lose their place.
        state.remove_from_limits(table.index);
        for slot in 0..slots {
            state.move_slot(table.index, slot, now_ms);
        }
        next
    }
}

impl State {
    /// Returns the tables that continue the series of a slot from a replaced table. There can be
    /// several, because settings may have changed back and forth since the last collection.
    pub(crate) fn successors(
        &self,
        index: usize,
        number: u32,
        collection: Collection<'_>,
    ) -> Vec<Successor> {
        let after = |table: &Table| self.tables.get(table.successor?);
        let Some(table) = self.tables.get(index) else {
            return Vec::new();
        };
        let (Some(next), Some(slot)) = (after(table), table.slot(number)) else {
            return Vec::new();
        };
        let labels = table.label_set(slot);
        let hash = hash_labels(labels.as_bytes());
        std::iter::successors(Some(next), |table| after(table))
            .filter_map(|next| Some((next, next.find(hash, labels)?)))
            .map(|(next, number)| Successor {
                schema: Arc::clone(&next.schema),
                written: next.written(number, collection),
            })
            .collect()
    }

    /// Continues the series of a retired table under a schema with the same series.
    pub(crate) fn resume(&mut self, index: usize, schema: &Arc<Schema>) {
        self.remove_from_limits(index);
        let Some(table) = self.tables.get_mut(index) else {
            return;
        };
        table.schema = Arc::clone(schema);
        table.retired = false;
        table.is_counted = true;
        // A saved schema does not contain the labels of services, so the counts for each service have to
        // be rebuilt.
        for number in 0..table.len() {
            if let Some(slot) = table
                .slot(number)
                .filter(|_| table.counts_against_limits(number))
            {
                let services = table.services(table.label_set(slot));
                let series = table.schema.series();
                self.admission.limiter.readmit(series, services);
            }
        }
    }

    /// Removes the series of a table from the counts of the limits.
    fn remove_from_limits(&mut self, index: usize) {
        let Some(table) = self.tables.get_mut(index) else {
            return;
        };
        for number in 0..table.len() {
            if let Some(slot) = table
                .slot(number)
                .filter(|_| table.counts_against_limits(number))
            {
                let services = table.services(table.label_set(slot));
                let series = table.schema.series();
                self.admission.limiter.move_out(series, services);
            }
        }
        table.is_counted = false;
    }

    /// Moves the counts of a slot from a replaced table to the new one.
    pub(crate) fn move_slot(&mut self, index: usize, number: u32, now_ms: i64) {
        let Some((table, rest)) = self
            .tables
            .get_mut(index..)
            .and_then(<[Table]>::split_first_mut)
        else {
            return;
        };
        let (Some(slot), Some(successor)) = (table.slot(number).copied(), table.successor) else {
            return;
        };
        let Some(next) = rest.get_mut(successor.saturating_sub(index + 1)) else {
            return;
        };
        if slot.state != SlotState::Active {
            return;
        }
        let taken = table.take_natives(number);
        let is_empty = |taken: &Taken| taken.delta.buckets.is_empty();
        if taken.iter().all(is_empty) && table.row(number).iter().all(|cell| *cell == 0.0) {
            // The slot has moved already, and no counts have been added since.
            return;
        }
        let mut moved = Vec::new();
        let mut cells = vec![0.0; next.schema.width()];
        let mut collected = 0;
        let mut goes_on = false;
        for (bit, column) in Schema::bits().zip(next.schema.columns()) {
            let old = Schema::bits().zip(table.schema.columns());
            let Some((old_bit, old)) = { old }.find(|(_, old)| old.continues_as(column)) else {
                continue;
            };
            goes_on = true;
            let row = table.row(number);
            if let (Some(to), Some(from)) = (
                cells.get_mut(column.plain_cells()),
                row.get(old.plain_cells()),
            ) {
                copy_cells(&old.metric.kind, from, &column.metric.kind, to);
            }
            if slot.collected & old_bit != 0 && old.plain_continues_as(column) {
                collected |= bit;
            }
            if let (Some(old), Some(native)) = (&old.native, &column.native)
                && let Some(taken) = taken.iter().find(|taken| taken.delta.place == old.place)
            {
                if let (Some(to), Some(from)) = (
                    cells.get_mut(native.cells.clone()),
                    row.get(old.cells.clone()),
                ) {
                    to.copy_from_slice(from);
                }
                let mut taken = taken.clone();
                taken.delta.place = native.place;
                moved.push(taken);
            }
        }
        table.row_mut(number).fill(0.0);
        // If no metric continues, there is nothing to move. A gauge with a new name has no value
        // until it is set.
        if !goes_on {
            return;
        }
        let to = match table.is_overflow(number) {
            true => next.overflow(table.label_set(&slot), now_ms),
            false => {
                match next.resolve_moved(table.label_set(&slot), &mut self.admission, now_ms) {
                    Resolved::Slot(to) => to,
                    // No receiver has seen this series yet, so it can be counted in the overflow
                    // series.
                    Resolved::Overflow(to) if slot.collected == 0 => to,
                    // The series ends. Its total must not be added to the overflow series, because
                    // it has been reported already.
                    Resolved::Overflow(_) => return,
                }
            }
        };
        let existing = next.slot(to).copied();
        let existing = existing.filter(|existing| existing.state == SlotState::Active);
        next.merge_row(to, &cells, &mut self.admission.limiter, now_ms);
        for taken in &moved {
            next.merge_native_delta(to, &cells, &taken.delta, now_ms);
        }
        let Some(place) = next.slot_mut(to) else {
            return;
        };
        // Moving does not count as an update, so the slot keeps its age.
        place.updated_ms = existing.map_or(slot.updated_ms, |existing| {
            existing.updated_ms.max(slot.updated_ms)
        });
        // The new table can have the label set already, if settings were changed back and forth.
        // The series then continues as the older of the two.
        if place.started_ms >= slot.started_ms {
            place.started_ms = slot.started_ms;
            place.collected |= collected;
            for taken in &moved {
                next.natives.continue_as(to, taken);
            }
        }
    }
}

impl Column {
    /// Returns whether the metric continues as `next`.
    pub(crate) fn continues_as(&self, next: &Self) -> bool {
        self.native_continues_as(next) || self.plain_continues_as(next)
    }

    /// Returns whether the series of the metric continue, apart from a native histogram.
    pub(crate) fn plain_continues_as(&self, next: &Self) -> bool {
        let (kind, next_kind) = (&self.metric.kind, &next.metric.kind);
        let is_plain = !self.plain_cells().is_empty();
        let both_classic = kind.bounds().is_some() && next_kind.bounds().is_some();
        self.metric.name == next.metric.name
            && is_plain
            && (both_classic || discriminant(kind) == discriminant(next_kind))
    }

    /// Returns whether the native histogram of the metric continues.
    pub(crate) fn native_continues_as(&self, next: &Self) -> bool {
        self.metric.name == next.metric.name && self.native.is_some() && next.native.is_some()
    }
}

/// Copies the cells of a metric. If the bounds of a histogram have changed, its sum, count and
/// unchanged buckets continue. A new bucket starts with the observations that are known to be in
/// it.
fn copy_cells(from_kind: &MetricKind, from: &[f64], to_kind: &MetricKind, to: &mut [f64]) {
    let (Some(old), Some(new)) = (from_kind.bounds(), to_kind.bounds()) else {
        for (to, from) in to.iter_mut().zip(from) {
            *to = *from;
        }
        return;
    };
    let ([from @ .., from_sum], [to @ .., to_sum]) = (from, to) else {
        return;
    };
    *to_sum = *from_sum;
    for (index, count) in from.iter().enumerate() {
        let place = old.get(index).map_or(new.len(), |upper| {
            new.iter().take_while(|bound| *bound < upper).count()
        });
        if let Some(to) = to.get_mut(place) {
            *to += count;
        }
    }
}
