//! Converts cumulative samples to delta temporality, and keeps rounded counts from falling in both
//! temporalities.
//!
//! The *baseline* of a series is its last sample that was delivered or dropped. A request carries
//! the baselines that follow from it, and they take effect when it is completed. So a request that
//! is read from the spool again has the same data points, and no increase is in two different ones.
//! If a baseline is missing or in doubt, the sample only becomes the next baseline.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::takeovers::Takeovers;
use super::totals::Totals;

/// The time without a sample after which a baseline is removed, in milliseconds. Usually a
/// staleness marker removes it, but that may be written by another generator.
const MAX_IDLE_MS: i64 = 60 * 60 * 1000;

/// The hash of a series: label set, name and type, before relabelling.
pub(crate) type SeriesKey = u128;

/// New baselines; `None` for a series that has ended.
pub(crate) type Changes = HashMap<SeriesKey, Option<Arc<Sample>>>;

/// The value of a series over an interval. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sample {
    /// The beginning of the interval, which is not part of it; 0 if it is not known.
    pub(crate) start_ms: i64,
    pub(crate) time_ms: i64,
    pub(crate) totals: Totals,
}

/// The baselines of one queue.
#[derive(Debug, Default)]
pub(crate) struct Baselines(Mutex<State>);

/// Converts the samples of one shard during one run of its queue.
#[derive(Debug)]
pub(crate) struct SampleConverter {
    completed: Arc<Baselines>,
    takeovers: Arc<Takeovers>,
    /// The baselines of this run's earlier requests, which may not be completed yet.
    earlier: Changes,
    /// The baselines of the current request.
    current: Changes,
}

/// The result of [`SampleConverter::convert`].
#[derive(Debug, PartialEq)]
pub(crate) enum Delta {
    Increase(Sample),
    Unchanged,
    /// The increase is not known.
    NoBaseline,
}

#[derive(Debug, Default)]
struct State {
    series: HashMap<SeriesKey, Arc<Sample>>,
    /// The time of the latest baseline, and what it was when idle ones were last removed.
    newest_ms: i64,
    pruned_ms: i64,
}

impl Sample {
    /// Returns whether this is a later value in the same life of a series.
    fn continues(&self, earlier: &Self) -> bool {
        self.start_ms == earlier.start_ms && self.time_ms > earlier.time_ms
    }
}

impl Baselines {
    /// Applies the changes of a completed request.
    pub(crate) fn apply(&self, changes: Changes) {
        let mut state = self.0.lock();
        for (key, baseline) in changes {
            match baseline {
                Some(baseline) => {
                    state.newest_ms = baseline.time_ms;
                    state.series.insert(key, baseline)
                }
                None => state.series.remove(&key),
            };
        }
    }

    /// Removes all baselines.
    pub(crate) fn clear(&self) {
        *self.0.lock() = State::default();
    }

    /// Removes the baselines of series that have had no sample for a long time. Nothing may be
    /// pending, because a shard that lags would lose its baselines.
    pub(crate) fn remove_idle(&self) {
        let mut state = self.0.lock();
        if state.newest_ms.abs_diff(state.pruned_ms) < MAX_IDLE_MS.unsigned_abs() {
            return;
        }
        state.pruned_ms = state.newest_ms;
        let oldest_ms = state.newest_ms.saturating_sub(MAX_IDLE_MS);
        state.series.retain(|_, last| last.time_ms >= oldest_ms);
        state.series.shrink_to_fit();
    }

    /// Returns all baselines, sorted by key.
    pub(crate) fn all(&self) -> Vec<(SeriesKey, Arc<Sample>)> {
        let mut all: Vec<_> = self.0.lock().series.clone().into_iter().collect();
        all.sort_unstable_by_key(|(key, _)| *key);
        all
    }
}

impl SampleConverter {
    /// Makes a converter that continues from the completed requests of a queue.
    pub(crate) fn new(completed: Arc<Baselines>, takeovers: Arc<Takeovers>) -> Self {
        Self {
            completed,
            takeovers,
            earlier: Changes::new(),
            current: Changes::new(),
        }
    }

    /// Returns the increase of a series up to a cumulative sample, which becomes its baseline.
    pub(crate) fn convert(&mut self, key: SeriesKey, mut sample: Sample) -> Delta {
        let last = self.baseline(key);
        // A classic histogram with other bounds has no baseline, so only native ones are raised.
        if let Some(last) = last.as_deref()
            && sample.continues(last)
            && (sample.totals.bounds, last.totals.bounds) == (0, 0)
        {
            sample.totals.raise_native(&last.totals);
        }
        // A total of zero contains no increase, so it needs no baseline.
        let delta = match sample.totals.is_zero() {
            true => Delta::Unchanged,
            false => match last.and_then(|last| self.increase(&last, &sample)) {
                Some(increase) if increase.totals.is_zero() => Delta::Unchanged,
                Some(increase) => Delta::Increase(increase),
                None => Delta::NoBaseline,
            },
        };
        self.current.insert(key, Some(Arc::new(sample)));
        delta
    }

    /// Raises the buckets of a cumulative histogram that rounding has made lower than in its
    /// baseline. `bounds` are those of a classic one. It gets a baseline with its first fractions.
    pub(crate) fn keep_from_falling(
        &mut self,
        key: SeriesKey,
        sample: &mut Sample,
        bounds: Option<&[f64]>,
        has_fractions: bool,
    ) {
        match (self.baseline(key), bounds) {
            (None, _) if !has_fractions => return,
            (Some(last), Some(bounds)) if sample.continues(&last) => {
                sample.totals.raise_classic(&last.totals, bounds);
            }
            (Some(last), None) if sample.continues(&last) => {
                sample.totals.raise_native(&last.totals);
            }
            _ => {}
        }
        let totals = match bounds {
            Some(bounds) => sample.totals.by_bound(bounds),
            None => sample.totals.clone(),
        };
        let baseline = Sample { totals, ..*sample };
        self.current.insert(key, Some(Arc::new(baseline)));
    }

    /// Ends a series.
    pub(crate) fn end(&mut self, key: SeriesKey) {
        self.current.insert(key, None);
    }

    /// Ends the current request, and returns its changes.
    pub(crate) fn close(&mut self) -> Changes {
        let changes = std::mem::take(&mut self.current);
        self.earlier.extend(changes.clone());
        changes
    }

    fn baseline(&self, key: SeriesKey) -> Option<Arc<Sample>> {
        match self.current.get(&key).or_else(|| self.earlier.get(&key)) {
            Some(changed) => changed.clone(),
            None => self.completed.0.lock().series.get(&key).cloned(),
        }
    }

    fn increase(&self, last: &Sample, sample: &Sample) -> Option<Sample> {
        // Across a takeover, another home may have sent a part of this increase already.
        if sample.time_ms <= last.time_ms || self.takeovers.has_any(last.time_ms, sample.time_ms) {
            return None;
        }
        let totals = if last.totals.is_zero() {
            sample.totals.clone()
        } else if sample.start_ms == last.start_ms {
            sample.totals.since(&last.totals)?
        } else if sample.start_ms >= last.time_ms {
            // Counting has restarted after the baseline, so all of the value is new.
            sample.totals.clone()
        } else {
            return None;
        };
        Some(Sample {
            start_ms: last.time_ms,
            time_ms: sample.time_ms,
            totals,
        })
    }
}

#[cfg(test)]
mod tests {
    use model::{BucketSpan, HistogramSample, Point};
    use proptest::prelude::*;

    use super::*;
    use crate::encode::otlp::classic_histogram::ClassicHistogram;

    fn sample(start_ms: i64, time_ms: i64, value: f64) -> Sample {
        Sample {
            start_ms,
            time_ms,
            totals: Totals::of_number(value),
        }
    }

    #[test]
    fn increase_is_sent_only_if_the_baseline_is_certain() {
        let increase = |value| Delta::Increase(sample(20, 30, value));
        for (name, next, want) in [
            ("more", sample(10, 30, 8.0), increase(3.0)),
            ("the same", sample(10, 30, 5.0), Delta::Unchanged),
            ("a restart", sample(25, 30, 8.0), increase(8.0)),
            ("a zero", sample(25, 30, 0.0), Delta::Unchanged),
            ("less", sample(10, 30, 4.0), Delta::NoBaseline),
            ("an earlier start", sample(5, 30, 8.0), Delta::NoBaseline),
            ("an earlier time", sample(10, 19, 8.0), Delta::NoBaseline),
        ] {
            let mut converter = SampleConverter::new(Arc::default(), Arc::default());
            let first = converter.convert(1, sample(10, 20, 5.0));
            assert_eq!(first, Delta::NoBaseline);
            assert_eq!(converter.convert(1, next), want, "{name}");
        }
    }

    #[test]
    fn baselines_of_ended_and_idle_series_are_removed() {
        let baselines = Arc::new(Baselines::default());
        let mut converter = SampleConverter::new(Arc::clone(&baselines), Arc::default());
        let mut collect = |keys: &[SeriesKey], ended: &[SeriesKey], time_ms| {
            for key in keys {
                converter.convert(*key, sample(1, time_ms, 1.0));
            }
            ended.iter().for_each(|key| converter.end(*key));
            baselines.apply(converter.close());
            baselines.remove_idle();
            let all = baselines.all().into_iter();
            all.map(|(key, _)| key).collect::<Vec<_>>()
        };
        assert_eq!(collect(&[1, 2, 3], &[], 10), [1, 2, 3]);
        assert_eq!(collect(&[1], &[2], 20), [1, 3]);
        assert_eq!(collect(&[1], &[], 20 + MAX_IDLE_MS), [1]);
    }

    fn native(weights: &[f64], halvings: u8) -> Totals {
        let length = weights.len() as u32;
        Totals::of_native(&HistogramSample {
            spans: &[BucketSpan { offset: 1, length }],
            counts: weights,
            ..HistogramSample::empty(1, 4 - halvings as i8, 0.0)
        })
    }

    fn classic(weights: &[f64], halvings: u8) -> (Totals, Vec<f64>) {
        let (mut histogram, mut value) = (ClassicHistogram::default(), 0.0_f64);
        for (place, weight) in weights.iter().enumerate() {
            value += weight;
            let le = match place + 1 == weights.len() {
                true => "+Inf".to_owned(),
                false => format!("{}e-3", (place + 1) << halvings),
            };
            histogram.add_bucket(
                &le,
                &[Point {
                    timestamp_ms: 1,
                    value,
                }],
            );
        }
        (histogram.totals(0, 1, value), histogram.bounds)
    }

    proptest! {
        /// forall weights, spans and merges of buckets: a bucket has the nearest whole number, or
        /// the sum of its parts in the previous data point if that is more. Increases add up to it.
        #[test]
        fn rounding_lowers_no_bucket_and_loses_no_increase(
            hundredths in 100_u32..1000,
            steps in prop::collection::vec(
                (prop::collection::vec(0_usize..16, 0..12), any::<bool>()),
                1..12,
            ),
        ) {
            let mut converter = SampleConverter::new(Arc::default(), Arc::default());
            converter.convert(0, sample(1, 1, 0.0));
            let (mut spans, mut want) = (vec![0_u32; 16], vec![0_u64; 16]);
            let (mut halvings, mut increases) = (0_u8, 0_u64);
            for (time_ms, (added, merges)) in (2_i64..).zip(steps) {
                if merges && halvings < 4 {
                    halvings += 1;
                    spans = spans.chunks(2).map(|pair| pair[0] + pair[1]).collect();
                    want = want.chunks(2).map(|pair| pair[0] + pair[1]).collect();
                }
                for place in added {
                    spans[place >> halvings] += 1;
                }
                let mut weights = Vec::new();
                for (count, spans) in want.iter_mut().zip(&spans) {
                    *count = u64::from((spans * hundredths + 50) / 100).max(*count);
                    weights.push(f64::from(spans * hundredths) / 100.0);
                }
                let buckets = (0_i32..).zip(want.iter().copied());
                let buckets: Vec<_> = buckets.filter(|(_, count)| *count > 0).collect();
                let at = |totals| Sample { start_ms: 1, time_ms, totals };

                match converter.convert(0, at(native(&weights, halvings))) {
                    Delta::Increase(increase) => increases += increase.totals.count(),
                    other => prop_assert_eq!(other, Delta::Unchanged),
                }
                prop_assert_eq!(increases, want.iter().sum::<u64>());

                let (totals, bounds) = classic(&weights, halvings);
                for (key, totals, bounds) in [
                    (1, native(&weights, halvings), None),
                    (2, totals, Some(bounds.as_slice())),
                ] {
                    let mut sent = at(totals);
                    let has_fractions = weights.iter().any(|weight| weight.fract() > 0.0);
                    converter.keep_from_falling(key, &mut sent, bounds, has_fractions);
                    prop_assert_eq!(&sent.totals.buckets, &buckets);
                }
                converter.close();
            }
        }
    }
}
