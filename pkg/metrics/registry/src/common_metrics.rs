//! Adds slots to a table with another schema: one that replaces their table, or that of the home which
//! receives them as increments.

use telemetry::Expected;

use crate::bucket_changes::{bucket_of, rebucket};
use crate::exemplars::{Entry, SAMPLED};
use crate::limits::Limiter;
use crate::schema::{Column, NativeColumn, Part, Schema, cells_at};
use crate::slots::{Slot, SlotMut};
use crate::table::Table;

/// The metrics that a source table and a target table have in common.
pub(crate) struct CommonMetrics<'a> {
    /// The columns of each metric in the source and the target.
    pub(crate) columns: Vec<(&'a Column, &'a Column)>,
    /// The row that was added last, in the layout of the target.
    pub(crate) row: Vec<f64>,
    /// The parts of the source's metrics that are not added, by their bits.
    pub(crate) excluded: Vec<(u8, Part)>,
}

impl<'a> CommonMetrics<'a> {
    /// Pairs the columns of two schemas for which `is_same` is true.
    pub(crate) fn new(
        from: &'a Schema,
        to: &'a Schema,
        is_same: fn(&Column, &Column) -> bool,
    ) -> Self {
        let columns = to
            .columns()
            .iter()
            .filter_map(|to| Some((from.columns().iter().find(|from| is_same(from, to))?, to)));
        Self {
            columns: columns.collect(),
            row: vec![0.0; to.width()],
            excluded: Vec::new(),
        }
    }

    /// Returns the native histograms that both tables have.
    pub(crate) fn natives(&self) -> impl Iterator<Item = (&'a NativeColumn, &'a NativeColumn)> {
        let columns = self.columns.iter();
        let columns =
            columns.filter(|(from, _)| !self.excluded.contains(&(from.bit, Part::Native)));
        columns.filter_map(|(from, to)| from.native.as_ref().zip(to.native.as_ref()))
    }

    /// Adds the counts of `source` to a slot of the target, like [`Table::merge`].
    pub(crate) fn add<'t>(
        &mut self,
        source: Slot<'_>,
        target: &'t mut Table,
        number: u32,
        limiter: &mut Limiter,
        now_ms: i64,
    ) -> Option<SlotMut<'t>> {
        let row = source.row();
        for (from, to) in &self.columns {
            let old = cells_at(row, &from.plain_cells());
            let new = self.row.get_mut(to.plain_cells()).expected()?;
            match (from.metric.kind.bounds(), to.metric.kind.bounds()) {
                _ if self.excluded.contains(&(from.bit, Part::Plain)) => {}
                (Some(from), Some(to)) if from != to => rebucket((from, old), (to, new)),
                _ => copy(old, new),
            }
            let has_native = !self.excluded.contains(&(from.bit, Part::Native));
            if let (Some(from), Some(to), true) = (&from.native, &to.native, has_native) {
                let new = self.row.get_mut(to.cells.clone()).expected()?;
                copy(cells_at(row, &from.cells), new);
            }
        }
        let buckets = |native: &NativeColumn| {
            let (from, _) = self.natives().find(|(_, to)| to.place == native.place)?;
            let (histogram, buckets) = source.native(from);
            Some((histogram.schema(from.buckets), buckets))
        };
        target.merge(number, &self.row, buckets, limiter, now_ms)
    }

    /// Sets the exemplars of `source` in a slot of the target, with a sequence number.
    pub(crate) fn add_exemplars(&self, source: Slot<'_>, target: &mut SlotMut<'_>, sequence: u64) {
        for entry in source.exemplars() {
            if let Some(cell) = self.target_cell(entry) {
                target.set_exemplar(cell, entry.exemplar, sequence | entry.sequence & SAMPLED);
            }
        }
    }

    /// Returns the cell in the target for an exemplar of the source.
    fn target_cell(&self, entry: &Entry) -> Option<u16> {
        let mut columns = self.columns.iter();
        let (from, to) = columns.find(|(from, _)| from.has_exemplar_cell(entry.cell))?;
        if let Some(bounds) = to.metric.kind.bounds() {
            return u16::try_from(to.cells.start + bucket_of(entry.exemplar.value, bounds)).ok();
        }
        let cell = usize::from(entry.cell);
        let (from, to) = match from.native.as_ref().zip(to.native.as_ref()) {
            Some((from, to)) if cell >= from.exemplar_cells().start => {
                (from.exemplar_cells(), to.exemplar_cells())
            }
            // Only the source has a classic histogram.
            _ if !from.le.is_empty() => return None,
            _ => (from.cells.clone(), to.cells.clone()),
        };
        u16::try_from(to.start + cell - from.start).ok()
    }
}

/// Copies cells. One side has none if a classic histogram is switched on or off.
fn copy(from: &[f64], to: &mut [f64]) {
    to.iter_mut().zip(from).for_each(|(to, from)| *to = *from);
}
