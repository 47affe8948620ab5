//! Counts the samples and native buckets that each metric would have in a collection, for estimates of the bill.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::native_histogram::coarser;
use crate::schema::{Column, cells_at};
use crate::slots::Slot;
use crate::tables::Tables;
use crate::walk::Walk;

/// The size of one metric in a collection, with its overflow series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MetricSamples {
    /// The number of label sets, including those in which the metric has not appeared yet.
    pub label_sets: u64,
    /// The number of samples of counters, gauges and classic histograms.
    pub plain: u64,
    /// The number of native buckets with counts.
    pub buckets: u64,
    /// The number of buckets that would have counts with a growth factor of 2; `None` unless it is a histogram.
    /// Classic buckets are taken to have that factor.
    pub octaves: Option<u64>,
}

impl MetricSamples {
    /// Counts the metrics of the live tables, by name.
    pub(crate) fn of(tables: &Mutex<Tables>) -> BTreeMap<String, Self> {
        let mut metrics = BTreeMap::<String, Self>::new();
        let live = Vec::from_iter(tables.lock().live().map(|(index, _)| index));
        for index in live {
            let mut walk = Walk::new(tables, index);
            while let Some((table, numbers)) = walk.next_slots() {
                for column in table.schema.columns() {
                    let metric = metrics.entry(column.metric.name.clone()).or_default();
                    for slot in table.in_use(numbers.clone()) {
                        metric.add(slot, column);
                    }
                }
            }
        }
        metrics
    }

    fn add(&mut self, slot: Slot<'_>, column: &Column) {
        if slot.head.omits(column) {
            return;
        }
        self.label_sets += 1;
        if column.is_absent(slot.row()) {
            return;
        }
        self.plain += column.plain_series();
        if let Some(native) = &column.native {
            let (histogram, buckets) = slot.native(native);
            let schema = histogram.schema(native.buckets);
            let (mut octaves, mut last) = (0_u64, None);
            for (key, _) in buckets {
                let octave = coarser(key, schema.max(0).unsigned_abs());
                octaves += u64::from(last.replace(octave) != Some(octave));
                self.buckets += 1;
            }
            *self.octaves.get_or_insert(0) += octaves << schema.min(0).unsigned_abs();
        } else if column.is_histogram() {
            let cells = cells_at(slot.row(), &column.plain_cells()).iter();
            let buckets = cells.take(column.le.len()).filter(|count| **count != 0.0);
            *self.octaves.get_or_insert(0) += buckets.count() as u64;
        }
    }
}
