//! The difference between two snapshots of one registry, as increments.
//!
//! A replaced home sends it to its successor. Where the snapshots do not show whether counts are
//! new, they are left out: the successor must never get a span twice.

use std::ops::Range;

use parking_lot::Mutex;
use telemetry::Expected;

use crate::binary_format::RestoreError;
use crate::bucket_changes::rebucket;
use crate::common_metrics::CommonMetrics;
use crate::fingerprint::hash_labels;
use crate::limits::Limits;
use crate::native_histogram::{Histogram, NO_PAGES, coarser};
use crate::schema::{Column, MetricKind, NativeColumn, Schema, cells_at};
use crate::slots::{Slot, SlotHead, SlotMut, SlotState};
use crate::snapshot::{self, Snapshot, SnapshotHeader};
use crate::table::Table;
use crate::tables::Tables;

/// The largest change of a bucket that counts as a rounding error, relative to all buckets of its
/// histogram. Fractional counts are rounded up when buckets are merged.
const ROUNDING: f64 = 1e-13;

/// The largest rounding error of a count in a fractional total of up to 10^12. It is far below the
/// weight of a span.
const MAX_COUNT_ERROR: f64 = 1e-3;

/// The counts between two snapshots.
#[derive(Debug)]
pub struct Difference {
    /// A snapshot for [`Registry::add_increments`](crate::Registry::add_increments), with the later
    /// header. `None` if it would be empty.
    pub increments: Option<Vec<u8>>,
    /// Whether counts may be missing, because a metric has restarted.
    pub may_lack_counts: bool,
}

/// Returns what a cumulative registry has counted between two of its snapshots.
///
/// `earlier` may be empty, or the snapshot from which the registry was restored. No table may be
/// replaced while it is saved, because it would lack the series of that table.
///
/// The result has no series that have ended. A gauge is included if it is new or has another value.
///
/// # Errors
///
/// [`RestoreError`] if a snapshot is damaged, or if they belong to different tenants.
pub fn increments_between(earlier: &[u8], later: &[u8]) -> Result<Difference, RestoreError> {
    let (header, mut tables) = read(later)?;
    let mut may_lack_counts = false;
    if !earlier.is_empty() {
        let (earlier_header, earlier) = read(earlier)?;
        if earlier_header.tenant != header.tenant {
            return Err(RestoreError::damaged("it belongs to another tenant"));
        }
        for table in &mut tables.list {
            let predecessors = predecessors(table, &earlier);
            // If it is unclear which of them it continues, a loss is better than counting twice.
            may_lack_counts |= predecessors.len() > 1;
            for old in predecessors {
                may_lack_counts |= subtract_table(table, old);
            }
        }
    }
    let mut bytes = Vec::new();
    let stats = snapshot::write(&Mutex::new(tables), &header, &mut bytes, |_, _, _| {})
        .map_err(RestoreError::Read)?;
    Ok(Difference {
        increments: (stats.entities > 0).then_some(bytes),
        may_lack_counts,
    })
}

fn read(bytes: &[u8]) -> Result<(SnapshotHeader, Tables), RestoreError> {
    let snapshot = Snapshot::open(bytes)?;
    let header = snapshot.header().clone();
    let mut tables = Tables::new(Limits::default(), true);
    snapshot.read_into(&mut tables, 0)?;
    Ok((header, tables))
}

/// Returns the earlier tables that a table may continue. If its metrics were in several, only the one with the most
/// values continues, and the other metrics begin again.
fn predecessors<'a>(table: &Table, earlier: &'a Tables) -> Vec<&'a Table> {
    let mut related: Vec<_> = earlier.list.iter().collect();
    related.retain(|old| old.schema.shares_a_name(&table.schema));
    let widest = related.iter().map(|old| old.schema.width()).max();
    related.retain(|old| Some(old.schema.width()) == widest);
    related
}

/// Subtracts the series of an earlier table from those that continue them. Returns whether the
/// result may lack counts.
fn subtract_table(table: &mut Table, old: &Table) -> bool {
    let (schema, slots) = (&table.schema, &mut table.slots);
    let mut common = CommonMetrics::new(&old.schema, schema, Column::continues_as);
    if common.columns.is_empty() {
        return false;
    }
    let mut may_lack_counts = false;
    for before in old.slots.active(0..old.slots.len()) {
        let labels = before.labels();
        let after = slots.find(hash_labels(labels.as_bytes()), labels);
        let number = after
            .filter(|slot| continues(slot.head, before.head))
            .map(|slot| slot.number);
        let Some(mut slot) = number.and_then(|number| slots.get_mut(number)) else {
            continue;
        };
        may_lack_counts |= subtract_slot(&mut slot, before, schema, &mut common);
        if before.head.omits_histograms {
            // Its histograms had counts that the snapshot lacks.
            slot.clear_histograms(schema);
            may_lack_counts |= !slot.head.omits_histograms;
        }
        if !has_changed(&slot, before, schema, &common) {
            leave_out(slot);
        }
    }
    may_lack_counts
}

/// Returns whether a slot may contain the counts of an earlier one with its labels. Only ending and
/// beginning again makes the start later. Merging two slots can make it earlier.
fn continues(later: &SlotHead, earlier: &SlotHead) -> bool {
    later.started_ms <= earlier.started_ms
}

fn leave_out(slot: SlotMut<'_>) {
    // A snapshot contains only active slots.
    slot.head.state = SlotState::Admitted;
}

/// Subtracts the counts of `before`, and removes its exemplars. Gauges keep their values. Returns
/// whether a histogram has restarted.
fn subtract_slot(
    slot: &mut SlotMut<'_>,
    before: Slot<'_>,
    schema: &Schema,
    common: &mut CommonMetrics<'_>,
) -> bool {
    let mut has_restarted = false;
    for (from, to) in &common.columns {
        let old = cells_at(before.row(), &from.plain_cells());
        let cells = cells_mut(slot.row, to.plain_cells());
        if let Some((old_bounds, bounds)) = from.metric.kind.bounds().zip(to.metric.kind.bounds()) {
            let rebucketed = cells_mut(&mut common.row, to.plain_cells());
            rebucket((old_bounds, old), (bounds, rebucketed));
            has_restarted |= subtract_classic(cells, rebucketed);
        } else if to.metric.kind == MetricKind::Counter {
            subtract_cells(cells, old);
        }
    }
    let natives = schema.natives().map(|native| {
        let histogram = slot.natives.get(slot.number, native.place);
        let buckets: Vec<_> = slot.natives.buckets(histogram).collect();
        (native, histogram, buckets)
    });
    let natives: Vec<_> = natives.collect();
    let exemplars = slot.exemplars.list(slot.head.exemplars).filter(|entry| {
        entry.received_by == 0 && before.exemplars().all(|old| old.exemplar != entry.exemplar)
    });
    let exemplars: Vec<_> = exemplars.copied().collect();
    // The storage cannot remove single buckets or exemplars, so the slot is rebuilt from the copies.
    slot.clear_details();
    for entry in exemplars {
        slot.set_exemplar(entry.cell, entry.exemplar, entry.sequence);
    }
    for (native, mut histogram, mut buckets) in natives {
        let cells = cells_mut(slot.row, native.cells.clone());
        if let Some((from, _)) = common.natives().find(|(_, to)| to.place == native.place) {
            has_restarted |= histogram.restarted_ms > before.native(from).0.restarted_ms;
            if subtract_native((native, histogram), cells, &mut buckets, (from, before)).is_none() {
                has_restarted = true;
                cells.fill(0.0);
                buckets.clear();
            }
        }
        // `clear_details` has released the pages that this copy refers to.
        histogram.pages = NO_PAGES;
        slot.natives
            .restore(slot.number, native.place, histogram, &buckets);
    }
    has_restarted
}

fn subtract_cells(cells: &mut [f64], old: &[f64]) {
    for (cell, old) in cells.iter_mut().zip(old) {
        *cell = (*cell - old).max(0.0);
    }
}

/// Subtracts a classic histogram with the same bounds. Returns whether it has restarted.
fn subtract_classic(cells: &mut [f64], old: &[f64]) -> bool {
    let ([buckets @ .., sum], [old_buckets @ .., old_sum]) = (&mut *cells, old) else {
        return false;
    };
    // If the bounds have changed more than once, earlier observations may be in higher buckets than
    // in `old`. So what a bucket lacks is taken from the next one.
    let mut lacking = 0.0;
    let total: f64 = buckets.iter().sum();
    for (bucket, old) in buckets.iter_mut().zip(old_buckets) {
        let change = change(*bucket, old + lacking, total);
        (*bucket, lacking) = (change.max(0.0), (-change).max(0.0));
    }
    *sum = (*sum - old_sum).max(0.0);
    // The histogram of an overflow series can begin again without its label set.
    let has_fallen = lacking > ROUNDING * old_buckets.iter().sum::<f64>();
    if has_fallen || buckets.iter().all(|bucket| *bucket == 0.0) {
        cells.fill(0.0);
    }
    has_fallen
}

/// Subtracts a native histogram of `before` from `cells` and `buckets`. Returns `None` if they have
/// neither restarted nor contain it.
fn subtract_native(
    (native, histogram): (&NativeColumn, Histogram),
    cells: &mut [f64],
    buckets: &mut Vec<(i32, f64)>,
    (from, before): (&NativeColumn, Slot<'_>),
) -> Option<()> {
    let (old, old_buckets) = before.native(from);
    // An overflow series can restart while a replacement merges its earlier counts into it.
    if histogram.restarted_ms > old.restarted_ms && !before.head.is_overflow {
        return Some(());
    }
    subtract_cells(cells, cells_at(before.row(), &from.cells));
    let mut old_buckets = old_buckets.peekable();
    if old_buckets.peek().is_some() {
        let halvings =
            u8::try_from(old.schema(from.buckets) - histogram.schema(native.buckets)).ok()?;
        let total: f64 = buckets.iter().map(|(_, count)| count).sum();
        for (key, count) in buckets.iter_mut() {
            let mut old_count = 0.0;
            while let Some((_, part)) =
                old_buckets.next_if(|(old, _)| coarser(*old, halvings) == *key)
            {
                old_count += part;
            }
            *count = change(*count, old_count, total);
        }
    }
    // Without fractional weights the histogram is sent as integers, so no rounding error may remain.
    if let [_, zero_count, fractional] = cells
        && *fractional == 0.0
    {
        for count in buckets
            .iter_mut()
            .map(|(_, count)| count)
            .chain([zero_count])
        {
            if (*count - count.round()).abs() > MAX_COUNT_ERROR {
                return None;
            }
            *count = count.round();
        }
    }
    buckets.retain(|(_, count)| *count != 0.0);
    (old_buckets.next().is_none() && buckets.iter().all(|(_, count)| *count > 0.0)).then_some(())
}

/// Returns the change of a bucket, or 0 if it is a rounding error. `total` is the later sum of all
/// buckets.
fn change(later: f64, earlier: f64, total: f64) -> f64 {
    let change = later - earlier;
    if change.abs() <= (ROUNDING * total).min(MAX_COUNT_ERROR) {
        0.0
    } else {
        change
    }
}

/// Returns whether a slot has counts left after the subtraction, or a gauge with a new value.
fn has_changed(
    slot: &SlotMut<'_>,
    before: Slot<'_>,
    schema: &Schema,
    common: &CommonMetrics<'_>,
) -> bool {
    schema.columns().iter().any(|column| {
        let cells = cells_at(slot.row, &column.cells);
        match common.columns.iter().find(|(_, to)| to.bit == column.bit) {
            Some((from, _)) if column.metric.kind == MetricKind::Gauge => {
                cells != cells_at(before.row(), &from.cells)
            }
            _ => cells.iter().any(|cell| *cell != 0.0),
        }
    })
}

fn cells_mut(row: &mut [f64], cells: Range<usize>) -> &mut [f64] {
    row.get_mut(cells).expected().unwrap_or_default()
}
