//! Values for each series and interval, while spans are added.

use hashbrown::HashMap;
use scheduler::Stopped;

use crate::limits::EvaluationError;
use crate::memory;

/// The number of buckets that are sorted between two checkpoints.
const MAX_SORTED_AT_ONCE: usize = 1 << 18;

/// A cell and a bucket, with their values.
type Bucket = ((u32, i32), Sum);

/// The values of a query. A cell is a series in an interval.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Cells {
    /// The number of spans.
    Counts(Vec<u64>),
    /// The smallest value. NaN if there is none.
    Smallest(Vec<f64>),
    /// The largest value. NaN if there is none.
    Largest(Vec<f64>),
    /// The sum of the values, for sums and averages.
    Sums(Vec<Sum>),
    /// The values by cell and bucket, for quantiles and histograms.
    Buckets(HashMap<(u32, i32), Sum>),
}

/// A compensated sum (Neumaier's algorithm). It tracks the rounding error, so that the order of the
/// values has almost no effect.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Sum {
    pub(crate) count: u64,
    pub(crate) total: f64,
    pub(crate) error: f64,
}

impl Cells {
    /// Makes room for a number of cells.
    pub(crate) fn resize(&mut self, cells: usize) -> Result<(), Stopped> {
        fn resize<T: Clone>(values: &mut Vec<T>, cells: usize, empty: T) -> Result<(), Stopped> {
            memory::grow(values, cells.saturating_sub(values.len()))?;
            values.resize(cells, empty);
            Ok(())
        }
        match self {
            Cells::Counts(counts) => resize(counts, cells, 0),
            // `f64::min` and `f64::max` ignore NaN, so the first value of a cell needs no special case.
            Cells::Smallest(values) | Cells::Largest(values) => resize(values, cells, f64::NAN),
            Cells::Sums(sums) => resize(sums, cells, Sum::default()),
            Cells::Buckets(_) => Ok(()),
        }
    }

    /// Returns the number of values in memory.
    pub(crate) fn len(&self) -> usize {
        match self {
            Cells::Counts(counts) => counts.len(),
            Cells::Smallest(values) | Cells::Largest(values) => values.len(),
            Cells::Sums(sums) => sums.len(),
            Cells::Buckets(buckets) => buckets.len(),
        }
    }

    /// Counts spans.
    pub(crate) fn count(&mut self, cells: &[u32]) {
        if let Cells::Counts(counts) = self {
            for cell in cells {
                if let Some(count) = counts.get_mut(*cell as usize) {
                    *count += 1;
                }
            }
        }
    }

    /// Adds the values of spans.
    pub(crate) fn add_values(&mut self, values: impl Iterator<Item = (u32, f64)>) {
        match self {
            Cells::Counts(_) | Cells::Buckets(_) => {}
            Cells::Smallest(cells) => {
                for (cell, value) in values {
                    if let Some(smallest) = cells.get_mut(cell as usize) {
                        *smallest = smallest.min(value);
                    }
                }
            }
            Cells::Largest(cells) => {
                for (cell, value) in values {
                    if let Some(largest) = cells.get_mut(cell as usize) {
                        *largest = largest.max(value);
                    }
                }
            }
            Cells::Sums(cells) => {
                for (cell, value) in values {
                    if let Some(sum) = cells.get_mut(cell as usize) {
                        sum.add(value);
                    }
                }
            }
        }
    }

    /// Adds values to buckets.
    pub(crate) fn add_to_buckets(
        &mut self,
        values: impl Iterator<Item = (u32, i32, f64)>,
    ) -> Result<(), Stopped> {
        if let Cells::Buckets(buckets) = self {
            for (cell, bucket, value) in values {
                memory::grow_map(buckets)?;
                buckets.entry((cell, bucket)).or_default().add(value);
            }
        }
        Ok(())
    }

    /// Adds the cells of another part. `cell` returns the position of its cells here.
    pub(crate) fn merge(
        &mut self,
        other: Cells,
        cell: impl Fn(usize) -> usize,
    ) -> Result<(), EvaluationError> {
        match (self, other) {
            (Cells::Counts(counts), Cells::Counts(others)) => {
                for (index, other) in others.into_iter().enumerate() {
                    memory::checkpoint_at(index)?;
                    if let Some(count) = counts.get_mut(cell(index)) {
                        *count += other;
                    }
                }
            }
            (Cells::Smallest(values), Cells::Smallest(others)) => {
                for (index, other) in others.into_iter().enumerate() {
                    memory::checkpoint_at(index)?;
                    if let Some(value) = values.get_mut(cell(index)) {
                        *value = value.min(other);
                    }
                }
            }
            (Cells::Largest(values), Cells::Largest(others)) => {
                for (index, other) in others.into_iter().enumerate() {
                    memory::checkpoint_at(index)?;
                    if let Some(value) = values.get_mut(cell(index)) {
                        *value = value.max(other);
                    }
                }
            }
            (Cells::Sums(sums), Cells::Sums(others)) => {
                for (index, other) in others.into_iter().enumerate() {
                    memory::checkpoint_at(index)?;
                    if let Some(sum) = sums.get_mut(cell(index)) {
                        sum.merge(other);
                    }
                }
            }
            (Cells::Buckets(buckets), Cells::Buckets(others)) => {
                for (position, ((index, bucket), other)) in others.into_iter().enumerate() {
                    memory::checkpoint_at(position)?;
                    memory::grow_map(buckets)?;
                    buckets
                        .entry((cell(index as usize) as u32, bucket))
                        .or_default()
                        .merge(other);
                }
            }
            _ => return Err(EvaluationError::DifferentQueries),
        }
        Ok(())
    }
}

impl Sum {
    pub(crate) fn add(&mut self, value: f64) {
        self.count += 1;
        self.add_total(value);
    }

    pub(crate) fn merge(&mut self, other: Sum) {
        self.count += other.count;
        self.add_total(other.total);
        self.error += other.error;
    }

    pub(crate) fn value(&self) -> f64 {
        // An infinite total makes the error term infinite or NaN, and adding it would give NaN.
        if self.total.is_finite() {
            self.total + self.error
        } else {
            self.total
        }
    }

    pub(crate) fn average(&self) -> f64 {
        self.value() / self.count as f64
    }

    fn add_total(&mut self, value: f64) {
        let total = self.total + value;
        let (large, small) = if self.total.abs() >= value.abs() {
            (self.total, value)
        } else {
            (value, self.total)
        };
        self.error += (large - total) + small;
        self.total = total;
    }
}

/// Returns buckets in the order of their cells, and then of their values.
pub(crate) fn sorted_buckets(buckets: HashMap<(u32, i32), Sum>) -> Result<Vec<Bucket>, Stopped> {
    memory::reserve_items::<Bucket>(buckets.len())?;
    let mut sorted = Vec::from_iter(buckets);
    let mut unsorted = vec![sorted.as_mut_slice()];
    while let Some(part) = unsorted.pop() {
        scheduler::checkpoint()?;
        if part.len() <= MAX_SORTED_AT_ONCE {
            part.sort_unstable_by_key(|(key, _)| *key);
        } else {
            // A sort has no checkpoints. Splitting at the median lets the job stop between the halves.
            let (lower, _, upper) =
                part.select_nth_unstable_by_key(part.len() / 2, |(key, _)| *key);
            unsorted.extend([lower, upper]);
        }
    }
    Ok(sorted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_that_are_sorted_in_parts_are_in_order() {
        let cells = 0..MAX_SORTED_AT_ONCE as u32 + 1;
        let buckets = cells.clone().map(|cell| ((cell, 0), Sum::default()));
        let sorted = sorted_buckets(buckets.collect()).unwrap();
        assert!(sorted.iter().map(|((cell, _), _)| *cell).eq(cells));
    }

    #[test]
    fn a_sum_keeps_small_values_next_to_large_ones_in_any_order() {
        let mut sum = Sum::default();
        [1e16, 1.0, 1.0, -1e16]
            .into_iter()
            .for_each(|value| sum.add(value));

        assert_eq!((sum.value(), sum.average()), (2.0, 0.5));
    }
}
