//! Changes of the bounds of classic histograms, and the rounding for merged buckets of all histograms.
//!
//! A bucket only ever counts observations that are known to be at most its bound. So removing bounds is
//! exact, and a new bucket lacks the observations that were counted with wider buckets. See
//! docs/tenants/histogram-buckets.md.

use telemetry::Expected;

use crate::schema::Schema;
use crate::table::Table;
use crate::tables::Tables;

/// Copies the cells of a classic histogram to one with other bounds. Its sum, count and unchanged
/// buckets continue. A new bucket starts with the observations that are known to be in it.
pub(crate) fn rebucket(
    (old_bounds, old): (&[f64], &[f64]),
    (new_bounds, new): (&[f64], &mut [f64]),
) {
    new.fill(0.0);
    let buckets = old.len().saturating_sub(1);
    let merges = old_bounds
        .iter()
        .any(|bound| new_bounds.get(bucket_of(*bound, new_bounds)) != Some(bound));
    let count = merges.then(|| old.iter().take(buckets).sum::<f64>());
    for (cell, value) in old.iter().enumerate() {
        let new_cell = match old_bounds.get(cell) {
            Some(upper) => bucket_of(*upper, new_bounds),
            // The bucket `+Inf` and the sum.
            None => new_bounds.len() + cell - old_bounds.len(),
        };
        if let Some(total) = new.get_mut(new_cell).expected() {
            *total += match count {
                Some(count) if cell < buckets => round_for_merge(*value, count),
                _ => *value,
            };
        }
    }
}

/// Rounds up the count of a bucket before it is merged with others. `total` is the sum of all buckets.
///
/// Merging changes the order in which fractional counts are added up. The result could be lower in
/// its last bit, which destinations take for a counter reset. The rounded counts have few enough
/// bits for their sums to be exact, so these are at least the earlier sums, in whichever order
/// those were computed. A count grows by at most 2^-51 of the total, and a whole one stays as it
/// is while the total is below 2^52.
pub(crate) fn round_for_merge(count: f64, total: f64) -> f64 {
    // Infinity has all bits of the exponent and no others.
    let power_of_two = f64::from_bits(total.to_bits() & f64::INFINITY.to_bits());
    // The factor 2 leaves room for a total that rounding lifts above the next power of two.
    let step = (2.0 * f64::EPSILON * power_of_two).max(f64::MIN_POSITIVE);
    (count / step).ceil() * step
}

/// Returns the index of the bucket for a value.
pub(crate) fn bucket_of(value: f64, bounds: &[f64]) -> usize {
    bounds.partition_point(|bound| *bound < value)
}

/// Returns whether one list has all bounds of the other. Then [`rebucket`] moves no observation to a bucket
/// that it cannot be in.
pub(crate) fn are_nested(one: &[f64], other: &[f64]) -> bool {
    let has_all = |all: &[f64], some: &[f64]| some.iter().all(|bound| all.contains(bound));
    has_all(one, other) || has_all(other, one)
}

impl Tables {
    /// Returns `wanted`, or the same with the current bounds if the limit has no room for the additional
    /// buckets of the existing label sets.
    pub(crate) fn with_fitting_bounds(&self, wanted: Schema) -> Schema {
        let live = self.live().map(|(_, table)| table);
        let restored = self.resumable(&wanted).and_then(|id| self.get(id.index));
        let mut tables = live.chain(restored);
        let Some(table) = tables.find(|table| table.schema.shares_a_name(&wanted)) else {
            return wanted;
        };
        let kept = wanted.with_bounds(|metric| {
            let mut metrics = table.schema.metrics();
            metrics.find(|it| it.name == metric.name)?.kind.bounds()
        });
        match kept.series() < wanted.series() && !self.has_room_to_grow(table, &wanted) {
            true => kept,
            false => wanted,
        }
    }

    fn has_room_to_grow(&self, table: &Table, next: &Schema) -> bool {
        let label_sets = table.counted(0..table.slots.len()).count() as u64;
        let more = label_sets * next.series().saturating_sub(table.schema.series());
        more == 0 || self.limiter.has_room_for(more)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the values of the `_bucket` series, as a collection adds them up.
    fn cumulative(buckets: &[f64]) -> Vec<f64> {
        let totals = buckets.iter().scan(0.0_f64, |total, count| {
            *total += count;
            Some(*total)
        });
        totals.collect()
    }

    #[test]
    fn whole_counts_are_not_rounded() {
        for (count, total) in [(0.0, 0.0), (0.0, 7.0), (7.0, 7.0), (1.0, 4e15)] {
            assert_eq!(round_for_merge(count, total), count);
        }
    }

    proptest! {
        /// forall fractional counts of any scale: the series that stay when bounds are removed do
        /// not fall, and grow only by a rounding error.
        #[test]
        fn removing_bounds_lowers_no_series(
            spans in prop::collection::vec(0_u32..100, 10),
            is_kept in prop::collection::vec(any::<bool>(), 8),
            scale in 0_i32..17,
        ) {
            let weight = 10.0_f64.powi(scale) / 0.3;
            let old: Vec<f64> = spans.iter().map(|spans| f64::from(*spans) * weight).collect();
            let old_bounds: Vec<f64> = (0..8_u8).map(f64::from).collect();
            let kept: Vec<usize> = (0..8_usize).filter(|place| is_kept[*place]).collect();
            let new_bounds: Vec<f64> = kept.iter().map(|place| old_bounds[*place]).collect();
            let mut new = vec![0.0_f64; kept.len() + 2];
            rebucket((old_bounds.as_slice(), old.as_slice()), (new_bounds.as_slice(), new.as_mut_slice()));

            prop_assert_eq!(new.pop(), Some(old[9]), "the sum");
            let (before, after) = (cumulative(&old[..9]), cumulative(&new));
            for (place, value) in kept.into_iter().chain([8]).zip(after) {
                let allowed = before[place]..=before[place] + 1e-14 * before[8];
                prop_assert!(allowed.contains(&value), "{} is not in {:?}", value, allowed);
            }
        }
    }
}
