//! Joins the series of a classic histogram to one value for each time.
//!
//! A row of the spool has them in this order: the buckets, `_sum`, `_count`.

use model::{Exemplar, Point};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::totals::{Totals, whole};

/// The series of one classic histogram that were read so far, as far as relabelling keeps them.
#[derive(Debug, Default)]
pub(crate) struct ClassicHistogram {
    /// The name without suffix, before relabelling.
    pub(crate) name: String,
    /// The upper bounds, without `+Inf`.
    pub(crate) bounds: Vec<f64>,
    pub(crate) exemplars: Vec<Exemplar>,
    /// The number of samples that relabelling keeps.
    pub(crate) kept: u64,
    /// The cumulative counts: for each bound, one for each time.
    counts: Vec<f64>,
    sums: Vec<f64>,
}

impl ClassicHistogram {
    /// Starts another histogram.
    pub(crate) fn begin(&mut self, name: &str) {
        name.clone_into(&mut self.name);
        self.bounds.clear();
        self.exemplars.clear();
        self.kept = 0;
        self.counts.clear();
        self.sums.clear();
    }

    /// Adds a `_bucket` series.
    pub(crate) fn add_bucket(&mut self, le: &str, points: &[Point]) {
        // OTLP has no bound for the last bucket. `totals` takes its count from `_count`.
        if let Some(bound) = le.parse().ok().filter(|bound: &f64| bound.is_finite()) {
            self.bounds.push(bound);
            self.counts.extend(points.iter().map(|point| point.value));
        }
    }

    /// Adds the `_sum` series.
    pub(crate) fn add_sum(&mut self, points: &[Point]) {
        self.sums.extend(points.iter().map(|point| point.value));
    }

    /// Returns whether there is a `_sum` series.
    pub(crate) fn has_sum(&self) -> bool {
        !self.sums.is_empty()
    }

    /// Returns whether the count of a bucket with a bound is not a whole number.
    pub(crate) fn has_fractions(&self) -> bool {
        self.counts.iter().any(|count| count.fract() > 0.0)
    }

    /// Returns the value at one of `times` times, at which `_count` is `count`.
    pub(crate) fn totals(&self, time: usize, times: usize, count: f64) -> Totals {
        let cumulative = self.counts.iter().skip(time).step_by(times);
        let cumulative = cumulative.take(self.bounds.len()).chain([&count]);
        // A bucket of Prometheus includes all lower ones. A bucket of OTLP does not.
        let mut below = 0.0;
        let buckets = (0..).zip(cumulative).filter_map(|(index, up_to)| {
            let count = whole(up_to - std::mem::replace(&mut below, *up_to));
            (count > 0).then_some((index, count))
        });
        let hash = |hash, bound: &f64| xxh3_64_with_seed(&bound.to_le_bytes(), hash);
        Totals {
            sum: self.sums.get(time).copied().unwrap_or_default(),
            buckets: buckets.collect(),
            bounds: self.bounds.iter().fold(self.has_sum().into(), hash),
            ..Totals::default()
        }
    }
}
