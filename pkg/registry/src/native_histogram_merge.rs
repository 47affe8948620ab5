//! Merges native histograms, and takes them out of slots that are moved.

use std::sync::Arc;

use crate::lane::LaneTable;
use crate::native_histogram::{Addition, NativeDelta, Taken};
use crate::schema::NativeColumn;
use crate::series_table::Table;

impl Table {
    /// Adds the buckets of a lane's row. Its cells must have been added before.
    pub(crate) fn merge_natives(
        &mut self,
        number: u32,
        new_cells: &[f64],
        rows: &LaneTable,
        row: usize,
        now_ms: i64,
    ) {
        if self.natives.is_empty() {
            return;
        }
        let schema = Arc::clone(&self.schema);
        for native in schema.natives() {
            let buckets = rows.buckets.occupied(rows.bucket_head(row), native.place);
            let schema = native.buckets.schema();
            self.add_native(number, native, new_cells, schema, buckets, now_ms);
        }
    }

    /// Adds the counts of a histogram from another table or registry. Its cells must have been
    /// added before.
    pub(crate) fn merge_native_delta(
        &mut self,
        number: u32,
        new_cells: &[f64],
        delta: &NativeDelta,
        now_ms: i64,
    ) {
        let schema = Arc::clone(&self.schema);
        if let Some(native) = schema.natives().find(|native| native.place == delta.place) {
            let buckets = delta.buckets.iter().copied();
            self.add_native(number, native, new_cells, delta.schema, buckets, now_ms);
        }
    }

    fn add_native(
        &mut self,
        number: u32,
        native: &NativeColumn,
        new_cells: &[f64],
        schema: i8,
        buckets: impl Iterator<Item = (i32, f64)> + Clone,
        now_ms: i64,
    ) {
        let new_cells = new_cells.get(native.cells.clone()).unwrap_or_default();
        if new_cells.iter().all(|cell| *cell == 0.0) {
            return;
        }
        let mut settings = native.buckets;
        if self.holds_increments {
            // A restart would discard counts that the home does not have yet.
            settings.min_reset_ms = 0;
        }
        let addition = Addition {
            settings,
            schema,
            buckets,
            started_ms: self.slot(number).map_or(now_ms, |slot| slot.started_ms),
            now_ms,
        };
        if self.natives.add(number, native.place, addition)
            && let Some(cells) = self.row_mut(number).get_mut(native.cells.clone())
        {
            // The histogram has restarted: its sum and zero bucket contain only the new counts.
            cells.copy_from_slice(new_cells);
        }
    }

    /// Removes and returns the native histograms of a slot.
    pub(crate) fn take_natives(&mut self, number: u32) -> Vec<Taken> {
        let natives = &mut self.natives;
        let columns = self.schema.natives();
        columns
            .filter_map(|native| natives.take(number, native.place, native.buckets))
            .collect()
    }
}
