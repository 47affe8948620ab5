//! The output of a collection: counts its samples, and passes them to the spool or holds them in memory.

use model::{
    BUCKETS_PER_BILLED_SAMPLE, Exemplar, HistogramSample, LabelSet, Metadata, MetricType, Point,
    SampleSink, Series,
};
use processors::span_metrics::sanitization_estimate::LabelSetCounter;
use remote_write::Append;

use super::collector::Collected;
use super::held_samples::HeldSamples;
use crate::usage::SampleCount;

/// Receives samples with the same external labels.
pub(super) struct Output<'a> {
    target: Target,
    pub(super) label_sets: Option<LabelSetCounter<'a>>,
    count: SampleCount,
    /// The billed samples for the current values of the series in one pass, in quarters.
    pub(super) value_quarters: u64,
    /// Whether it leaves out gauges, and whether the current metric is left out.
    omits_gauges: bool,
    is_omitted: bool,
}

pub(super) enum Target {
    Spool(Box<Append>),
    Memory(Box<HeldSamples>),
    /// Without remote write, collections still have to end idle series.
    Nowhere,
}

impl Output<'_> {
    pub(super) fn new(target: Target, omits_gauges: bool) -> Self {
        Self {
            target,
            label_sets: None,
            count: SampleCount::default(),
            value_quarters: 0,
            omits_gauges,
            is_omitted: false,
        }
    }

    /// Commits the samples to the spool or holds them, and notes them in the result of their collection.
    pub(super) fn finish(self, collected: &mut Collected) {
        match self.target {
            Target::Spool(append) => append.commit(),
            Target::Memory(mut samples) => {
                samples.count = self.count;
                return collected.held.push(*samples);
            }
            Target::Nowhere => {}
        }
        collected.unheld += self.count;
    }

    fn sink(&mut self) -> Option<&mut dyn SampleSink> {
        match &mut self.target {
            Target::Spool(append) => Some(&mut **append),
            Target::Memory(samples) => Some(&mut **samples),
            Target::Nowhere => None,
        }
    }
}

impl SampleSink for Output<'_> {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        if let Some(label_sets) = &mut self.label_sets {
            label_sets.add(labels);
        }
        if let Some(sink) = self.sink() {
            sink.label_set(labels);
        }
    }

    fn started(&mut self, timestamp_ms: i64) {
        if let Some(sink) = self.sink() {
            sink.started(timestamp_ms);
        }
    }

    fn metric(&mut self, metadata: Metadata<'_>) {
        let is_cumulative = matches!(metadata.kind, MetricType::Counter | MetricType::Histogram);
        self.is_omitted = self.omits_gauges && !is_cumulative;
        if let Some(sink) = self.sink() {
            sink.metric(metadata);
        }
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        if self.is_omitted {
            return;
        }
        self.count.series(series, points, exemplar);
        if points.last().is_some_and(|point| !point.is_stale()) {
            self.value_quarters += BUCKETS_PER_BILLED_SAMPLE;
        }
        if let Some(sink) = self.sink() {
            sink.series(series, points, exemplar);
        }
    }

    fn histogram(&mut self, name: &str, samples: &[HistogramSample<'_>], exemplars: &[Exemplar]) {
        self.count.histogram(name, samples, exemplars);
        self.value_quarters += samples.last().map_or(0, HistogramSample::billed_buckets);
        if let Some(sink) = self.sink() {
            sink.histogram(name, samples, exemplars);
        }
    }
}
