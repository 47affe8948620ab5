//! The value of a counter or histogram in one form, so that earlier values can be subtracted.

use model::HistogramSample;

/// The most observations that a bucket can lack because of rounding: half a count for each of 128
/// merged buckets. If it lacks more, its observations have moved or counting has restarted.
const MAX_ROUNDING_ERROR: u64 = 64;

/// The value of a counter, a gauge or a histogram.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Totals {
    /// The value of a counter or gauge, or the sum of a histogram's observations.
    pub(crate) sum: f64,
    /// The observations in the zero bucket of a native histogram.
    pub(crate) zero_count: u64,
    /// The buckets that are not empty: index in OTLP, and observations. Sorted by index.
    pub(crate) buckets: Vec<(i32, u64)>,
    /// The resolution of a native histogram.
    pub(crate) scale: i8,
    /// The hash of the bounds of a classic histogram.
    pub(crate) bounds: u64,
}

impl Totals {
    /// Makes the value of a counter or gauge.
    pub(crate) fn of_number(value: f64) -> Self {
        Self {
            sum: value,
            ..Self::default()
        }
    }

    /// Converts a native histogram.
    pub(crate) fn of_native(sample: &HistogramSample<'_>) -> Self {
        let mut counts = sample.counts.iter();
        let mut buckets = Vec::new();
        // Bucket i ends at base^i in Prometheus, and begins there in OTLP.
        let mut index = -1_i32;
        for span in sample.spans {
            index = index.saturating_add(span.offset);
            for count in counts.by_ref().take(span.length as usize) {
                let count = whole(*count);
                if count > 0 {
                    buckets.push((index, count));
                }
                index = index.saturating_add(1);
            }
        }
        Self {
            sum: sample.sum,
            zero_count: whole(sample.zero_count),
            buckets,
            scale: sample.schema,
            bounds: 0,
        }
    }

    /// Returns the number of observations.
    pub(crate) fn count(&self) -> u64 {
        let counts = self.buckets.iter().map(|(_, count)| *count);
        counts.fold(self.zero_count, u64::saturating_add)
    }

    /// Returns whether nothing was counted.
    pub(crate) fn is_zero(&self) -> bool {
        self.sum == 0.0 && self.count() == 0
    }

    /// Halves the resolution of a native histogram.
    pub(crate) fn halve(&mut self) {
        self.scale = self.scale.saturating_sub(1);
        for (index, _) in &mut self.buckets {
            *index >>= 1;
        }
        self.buckets.dedup_by(|later, first| {
            let is_same = later.0 == first.0;
            if is_same {
                first.1 = first.1.saturating_add(later.1);
            }
            is_same
        });
    }

    /// Raises the buckets of a native histogram that rounding has made lower than in `sent`.
    pub(crate) fn raise_native(&mut self, sent: &Self) {
        if sent.scale >= self.scale {
            let halvings = sent.scale.abs_diff(self.scale).min(31);
            self.raise(sent, |index| index >> halvings);
        }
    }

    /// Raises the buckets of a classic histogram with `bounds` that rounding has made lower than in
    /// `sent`, which is a result of [`Self::by_bound`].
    pub(crate) fn raise_classic(&mut self, sent: &Self, bounds: &[f64]) {
        self.raise(sent, |bits| {
            let upper = f32::from_bits(bits as u32);
            bounds.partition_point(|bound| (*bound as f32) < upper) as i32
        });
    }

    /// Returns a copy of a classic histogram in which the index of each bucket is its upper bound,
    /// as the bits of an `f32`. So it can be compared with one that has other bounds.
    pub(crate) fn by_bound(&self, bounds: &[f64]) -> Self {
        let buckets = self.buckets.iter().map(|(index, count)| {
            let upper = bounds.get(*index as usize).copied();
            let upper = upper.unwrap_or(f64::INFINITY) as f32;
            (upper.to_bits() as i32, *count)
        });
        Self {
            buckets: buckets.collect(),
            ..*self
        }
    }

    /// Returns the increase since `earlier`; `None` if this cannot be a later value of the same
    /// series, because something has decreased or the buckets do not fit.
    pub(crate) fn since(&self, earlier: &Self) -> Option<Self> {
        if earlier.scale > self.scale {
            let mut coarser = earlier.clone();
            while coarser.scale > self.scale {
                coarser.halve();
            }
            return self.since(&coarser);
        }
        if (earlier.scale, earlier.bounds) != (self.scale, self.bounds) || self.sum < earlier.sum {
            return None;
        }
        let mut before = earlier.buckets.iter().peekable();
        let mut buckets = Vec::new();
        for (index, count) in &self.buckets {
            let same = before.next_if(|(earlier, _)| earlier == index);
            let increase = count.checked_sub(same.map_or(0, |(_, count)| *count))?;
            if increase > 0 {
                buckets.push((*index, increase));
            }
        }
        if before.next().is_some() {
            return None;
        }
        Some(Self {
            sum: self.sum - earlier.sum,
            zero_count: self.zero_count.checked_sub(earlier.zero_count)?,
            buckets,
            ..*self
        })
    }

    /// Raises each bucket to the sum of the buckets of `sent` that `index_of` assigns to it, unless
    /// rounding cannot explain what is lacking.
    ///
    /// Two buckets of 2.5 are sent as 3 and 3. Merged, they would be 5: a counter reset. So the
    /// bucket stays at 6 until its weight has caught up. Rounding down would need no memory, but
    /// would count a single span of the weight 1.9 as 1.
    fn raise(&mut self, sent: &Self, index_of: impl Fn(i32) -> i32) {
        if self.sum < sent.sum {
            return;
        }
        let parts = sent.buckets.iter();
        let mut parts = parts.map(|(at, part)| (index_of(*at), *part)).peekable();
        let mut raised = self.buckets.clone();
        for (index, count) in &mut raised {
            let mut least = 0_u64;
            while let Some((_, part)) = parts.next_if(|(at, _)| *at == *index) {
                least = least.saturating_add(part);
            }
            if least.saturating_sub(*count) > MAX_ROUNDING_ERROR {
                return;
            }
            *count = least.max(*count);
        }
        if parts.next().is_none() {
            self.buckets = raised;
        }
    }
}

/// Rounds the weight of a bucket, because OTLP has only whole counts.
pub(crate) fn whole(weight: f64) -> u64 {
    // The weight of a classic bucket is a difference of doubles. Without the margin, its rounding
    // error would let a weight of 2.5 be 3 in one collection and 2 in the next: a counter reset.
    (weight + 0.5001) as u64
}

#[cfg(test)]
mod tests {
    use model::BucketSpan;

    use super::*;

    fn native(scale: i8, buckets: &[(i32, u64)]) -> Totals {
        Totals {
            buckets: buckets.to_vec(),
            scale,
            ..Totals::default()
        }
    }

    #[test]
    fn native_buckets_keep_their_bounds() {
        let span = |offset, length| BucketSpan { offset, length };
        let sample = HistogramSample {
            spans: &[span(-1, 3), span(4, 1)],
            counts: &[1.0, 0.0, 2.5, 7.0],
            zero_count: 0.4,
            ..HistogramSample::empty(1, 0, 0.0)
        };
        // (0.25, 0.5], (1, 2] and (32, 64].
        let want = native(0, &[(-2, 1), (0, 3), (5, 7)]);
        assert_eq!(Totals::of_native(&sample), want);
    }

    #[test]
    fn only_what_rounding_explains_is_raised() {
        let sent = Totals {
            sum: 1.0,
            ..native(1, &[(0, 3), (1, 3), (2, 100)])
        };
        for (name, sum, later, want) in [
            ("rounding", 1.0, [(0, 5), (1, 101)], [(0, 6), (1, 101)]),
            ("a lower sum", 0.5, [(0, 5), (1, 100)], [(0, 5), (1, 100)]),
            ("far less", 1.0, [(0, 5), (1, 1)], [(0, 5), (1, 1)]),
            ("a gap", 1.0, [(0, 5), (2, 100)], [(0, 5), (2, 100)]),
        ] {
            let mut later = Totals {
                sum,
                ..native(0, &later)
            };
            later.raise_native(&sent);
            assert_eq!(later.buckets, want, "{name}");
        }
    }

    #[test]
    fn increase_is_known_only_if_nothing_has_decreased() {
        let earlier = native(1, &[(-3, 1), (-2, 2), (-1, 3), (0, 4)]);
        for (name, later, want) in [
            (
                "more and new buckets",
                native(1, &[(-4, 9), (-3, 1), (-2, 3), (-1, 3), (0, 4)]),
                Some(native(1, &[(-4, 9), (-2, 1)])),
            ),
            (
                "wider buckets",
                native(0, &[(-2, 1), (-1, 7), (0, 4)]),
                Some(native(0, &[(-1, 2)])),
            ),
            ("narrower buckets", native(2, &[(0, 99)]), None),
            (
                "a bucket is gone",
                native(1, &[(-3, 1), (-1, 9), (0, 4)]),
                None,
            ),
            (
                "a bucket has less",
                native(1, &[(-3, 1), (-2, 1), (-1, 9), (0, 4)]),
                None,
            ),
        ] {
            assert_eq!(later.since(&earlier), want, "{name}");
        }
    }
}
