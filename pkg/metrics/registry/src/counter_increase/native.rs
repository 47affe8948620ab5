//! Native histograms as numbers that can be subtracted: the width of their buckets, a fixed grid of counts, and the sum.
//!
//! The grid has eight buckets for each doubling, like a histogram with the default settings. So no quantile differs by
//! more than 9 % from that of a finer one. A wider bucket is at the place of its upper bound.

use telemetry::Expected as _;
use tenant_config::HistogramUnit;

use crate::native_histogram::coarser;
use crate::schema::{Column, NativeColumn, cells_at};
use crate::slots::Slot;

/// The schema of the grid.
const SCHEMA: i32 = 3;
/// The number of its buckets for each doubling.
const PER_OCTAVE: i32 = 1 << SCHEMA;
/// The place of the bucket without an upper bound. The first one ends at 2^-10 s, and the last but one at 2^6 s.
const LAST: i32 = 16 * PER_OCTAVE + 1;
/// The number of buckets.
const BUCKETS: usize = LAST as usize + 1;
/// The length of a histogram's numbers.
pub(super) const NUMBERS: usize = BUCKETS + 2;

/// Returns the key of the first bucket, in the unit of a histogram's values.
fn first_key(column: &Column) -> i32 {
    // A second has about 2^10 milliseconds.
    match column.metric.unit == HistogramUnit::Milliseconds.name() {
        true => 0,
        false => -10 * PER_OCTAVE,
    }
}

fn add(grid: &mut [f64], place: i32, count: f64) {
    if let Some(bucket) = grid.get_mut(place.clamp(0, LAST) as usize).expected() {
        *bucket += count;
    }
}

/// Appends the numbers of a slot's histogram. The width is the number of halvings from the grid to its schema.
pub(super) fn append(slot: Slot<'_>, native: &NativeColumn, column: &Column, out: &mut Vec<f64>) {
    let (mut grid, first) = ([0.0; BUCKETS], first_key(column));
    let (histogram, occupied) = slot.native(native);
    let halvings = SCHEMA - i32::from(histogram.schema(native.buckets));
    for (key, count) in occupied {
        let key = match halvings {
            0.. => key.saturating_mul(1 << halvings),
            _ => coarser(key, -halvings as u8),
        };
        add(&mut grid, key.saturating_sub(first), count);
    }
    let cells = cells_at(slot.row(), &native.cells).first_chunk().expected();
    let [sum, zero_count] = cells.copied().unwrap_or_default();
    add(&mut grid, 0, zero_count);
    out.push(halvings.max(0).into());
    out.extend(grid);
    out.push(sum);
}

/// Changes earlier numbers so that they can be subtracted from the current ones, and leave their width.
pub(super) fn align(before: &mut [f64], now: &[f64], column: &Column) {
    let ([old_halvings, grid @ .., _], [halvings, ..]) = (&mut *before, now) else {
        return;
    };
    let (old_halvings, halvings) = (std::mem::take(old_halvings) as u8, *halvings as u8);
    if old_halvings > halvings {
        // Only a reset makes buckets narrower.
        before.fill(0.0);
    } else if old_halvings < halvings {
        let first = first_key(column);
        for place in (1..LAST).rev() {
            let count = grid.get_mut(place as usize).map_or(0.0, std::mem::take);
            add(
                grid,
                (coarser(first + place, halvings) << halvings) - first,
                count,
            );
        }
    }
}

/// Returns the bounds and counts of the buckets that are not empty, of those below them, and of both ends of the grid.
pub(super) fn buckets<'a>(
    numbers: &'a [f64],
    column: &Column,
    is_narrow: bool,
) -> impl Iterator<Item = (f64, f64)> + use<'a> {
    let (step, grid) = match numbers {
        [halvings, grid @ .., _] => (1 << *halvings as u8, grid),
        _ => (1, numbers),
    };
    let first = first_key(column);
    let at = move |place: i32| grid.get(place as usize).copied().unwrap_or_default();
    let is_divided = is_narrow && step > 1;
    let count_at = move |place: i32| {
        if !is_divided || place == 0 || place >= LAST {
            return at(place);
        }
        let upper = place + (-first - place).rem_euclid(step);
        f64::from(upper < LAST) * at(upper) / f64::from(step.min(upper))
    };
    let width = if is_narrow { 1 } else { step };
    (0..=LAST).filter_map(move |place| {
        let bound = || match place {
            LAST => f64::INFINITY,
            _ => (f64::from(first + place) / f64::from(PER_OCTAVE)).exp2(),
        };
        let (count, is_end) = (count_at(place), place == 0 || place >= LAST - 1);
        let is_lower_bound = place + width < LAST && count_at(place + width) > 0.0;
        (count > 0.0 || is_end || is_lower_bound).then(|| (bound(), count))
    })
}
