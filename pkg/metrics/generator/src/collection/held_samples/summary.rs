//! A summary of held samples, which tells whether dropping them loses counts.

use model::{Exemplar, HistogramSample, LabelSet, Point, SampleSink, Series};

/// A sink that finds the samples which a later collection does not make up for.
#[derive(Debug)]
pub(crate) struct Summary {
    /// The time of the oldest sample, in milliseconds since the Unix epoch.
    pub(crate) oldest_ms: i64,
    has_zeros_or_markers: bool,
    has_last_values: bool,
    labels: Vec<u8>,
    /// Whether the current label set has had a value.
    has_value: bool,
}

impl Summary {
    /// Returns whether anything is lost if these samples are dropped, and a state continues whose newest sample is
    /// from `continued_ms`. One from before the collection still has the zeros and the markers to write.
    pub(crate) fn is_loss_after(&self, continued_ms: i64) -> bool {
        self.has_last_values || self.has_zeros_or_markers && self.oldest_ms <= continued_ms
    }

    fn add(&mut self, first: Option<Point>, samples: usize) {
        let Some(first) = first else { return };
        self.oldest_ms = self.oldest_ms.min(first.timestamp_ms);
        // Only the first value of a life has a sample before it in the same collection.
        self.has_zeros_or_markers |= samples > 1 || first.is_stale();
        self.has_last_values |= first.is_stale() && self.has_value;
        self.has_value |= !first.is_stale();
    }
}

impl Default for Summary {
    fn default() -> Self {
        Self {
            oldest_ms: i64::MAX,
            has_zeros_or_markers: false,
            has_last_values: false,
            labels: Vec::new(),
            has_value: false,
        }
    }
}

impl SampleSink for Summary {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        // A series that ends has its label set twice: for the last values, and for the markers.
        if self.labels != labels.as_bytes() {
            labels.as_bytes().clone_into(&mut self.labels);
            self.has_value = false;
        }
    }

    fn series(&mut self, _: Series<'_>, points: &[Point], _: Option<Exemplar>) {
        self.add(points.first().copied(), points.len());
    }

    fn histogram(&mut self, _: &str, samples: &[HistogramSample<'_>], _: &[Exemplar]) {
        let first = samples.first().map(|sample| Point {
            timestamp_ms: sample.timestamp_ms,
            value: sample.sum,
        });
        self.add(first, samples.len());
    }
}
