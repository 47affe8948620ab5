//! Encodes rows of the spool as OTLP requests for one destination, with its relabelling and
//! temporality. A row is never split between requests, so a histogram is always whole.

use std::sync::Arc;

use model::{Exemplar, HistogramSample, LabelSet, Metadata, MetricType, Point, SampleSink, Series};
use proto::otlp::metrics::AggregationTemporality;
use relabel::EditedLabels;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_seed};

use super::classic_histogram::ClassicHistogram;
use super::data_point::{DataPoint, Shape};
use super::delta::{Delta, Sample, SampleConverter, SeriesKey};
use super::framing;
use super::request::{EncodedLabels, ExportRequest, MetricName};
use super::totals::Totals;
use crate::config::{OtlpNames, Temporality};
use crate::encode::relabel_watch::{SentAs, WatchedRules, histogram_ms, value_ms};
use crate::encode::{Remainder, Request, RowEncoder};
use crate::protocol::Protocol;

/// The size of a request before compression, in bytes, at which it is closed. gRPC servers accept
/// 4 MiB by default; the rest is for the last row.
const MAX_REQUEST_BYTES: usize = 3 << 20;

/// Fills requests with rows.
#[derive(Debug)]
pub(crate) struct OtlpWriter {
    relabeller: Arc<WatchedRules>,
    row: Row,
    classic: ClassicHistogram,
    /// The name and labels that relabelling gave to the current metric.
    relabelled: Option<(String, EncodedLabels)>,
    edited: EditedLabels,
    output: Output,
}

/// The current label set and metric.
#[derive(Debug, Default)]
struct Row {
    label_set: Vec<u8>,
    labels: EncodedLabels,
    /// The start time of its counters, in milliseconds since the Unix epoch; 0 if it is not known.
    started_ms: i64,
    kind: Option<MetricType>,
    help: String,
    unit: String,
}

/// The current request.
#[derive(Debug)]
struct Output {
    protocol: Protocol,
    max_samples: u64,
    names: Arc<OtlpNames>,
    request: ExportRequest,
    temporality: Temporality,
    converter: SampleConverter,
    counts: Counts,
}

/// Counts of the samples that were read for the current request.
#[derive(Debug, Default)]
struct Counts {
    /// All samples that relabelling keeps.
    samples: u64,
    in_request: u64,
    without_baseline: u64,
    exemplars: u64,
    highest_timestamp_ms: i64,
}

/// A metric of the current label set.
struct Stream<'a> {
    row: &'a Row,
    /// The name before relabelling.
    name: &'a str,
    relabelled: Option<&'a (String, EncodedLabels)>,
    shape: Shape<'a>,
    /// The start of counting, in milliseconds since the Unix epoch; 0 if it is not known.
    started_ms: i64,
    /// Whether it is a histogram whose counts may have to be rounded.
    has_fractions: bool,
    exemplars: &'a [Exemplar],
}

impl OtlpWriter {
    /// Makes a writer of requests with about `max_samples`.
    pub(crate) fn new(
        protocol: Protocol,
        max_samples: u64,
        relabeller: Arc<WatchedRules>,
        names: Arc<OtlpNames>,
        temporality: Temporality,
        converter: SampleConverter,
    ) -> Self {
        let aggregation = match temporality {
            Temporality::Delta => AggregationTemporality::Delta,
            Temporality::Cumulative => AggregationTemporality::Cumulative,
        };
        Self {
            relabeller,
            row: Row::default(),
            classic: ClassicHistogram::default(),
            relabelled: None,
            edited: EditedLabels::default(),
            output: Output {
                protocol,
                max_samples,
                names,
                request: ExportRequest::new(aggregation),
                temporality,
                converter,
                counts: Counts::default(),
            },
        }
    }

    /// Applies the rules to a series, and returns whether they keep it. The first series of a metric
    /// that they keep decides its name, without `suffix`, and its labels.
    fn keeps(&mut self, series: Series<'_>, suffix: &str, value_ms: Option<i64>) -> bool {
        if self.relabeller.is_empty() {
            return true;
        }
        let edited = &mut self.edited;
        let old = (LabelSet::from_canonical(&self.row.label_set), series);
        let sent_as = match self.relabelled {
            None => SentAs::Metric,
            Some(_) => SentAs::Part,
        };
        if !self.relabeller.apply(old, sent_as, value_ms, edited) {
            return false;
        }
        self.relabelled.get_or_insert_with(|| {
            let name = edited.get("__name__");
            let is_own = |label: &str| label == "__name__" || label == "le" && series.le.is_some();
            let labels = edited.iter().filter(|(label, _)| !is_own(label));
            let name = name.strip_suffix(suffix).unwrap_or(name);
            (
                name.to_owned(),
                EncodedLabels::new(labels, &self.output.names),
            )
        });
        true
    }

    fn number(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        self.relabelled = None;
        if !self.keeps(series, "", value_ms(points)) {
            return;
        }
        let (shape, started_ms) = match self.row.kind {
            Some(MetricType::Counter) => (Shape::Sum, self.row.started_ms),
            _ => (Shape::Gauge, 0),
        };
        let stream = Stream {
            row: &self.row,
            name: series.name,
            relabelled: self.relabelled.as_ref(),
            shape,
            started_ms,
            has_fractions: false,
            exemplars: exemplar.as_slice(),
        };
        let values = points.iter().map(|point| {
            let totals = (!point.is_stale()).then(|| Totals::of_number(point.value));
            (point.timestamp_ms, totals)
        });
        self.output.counts.samples += points.len() as u64;
        self.output.add(&stream, values);
    }

    /// Adds a series of a classic histogram, and writes the histogram with its last series.
    ///
    /// If only some buckets end, because the settings have changed, there is no `_count`. OTLP
    /// cannot express that, and the next data point has the new bounds.
    fn part_of_classic(
        &mut self,
        (name, suffix): (&str, &str),
        series: Series<'_>,
        points: &[Point],
        exemplar: Option<Exemplar>,
    ) {
        if self.classic.name != name {
            self.classic.begin(name);
            self.relabelled = None;
        }
        self.classic.exemplars.extend(exemplar);
        let times = points.len();
        if self.keeps(series, suffix, value_ms(points)) {
            self.output.counts.samples += times as u64;
            self.classic.kept += times as u64;
            match series.le {
                Some(le) => self.classic.add_bucket(le, points),
                None if suffix == "_sum" => self.classic.add_sum(points),
                None => {}
            }
        }
        let classic = &self.classic;
        if suffix != "_count" || classic.kept == 0 {
            return;
        }
        let stream = Stream {
            row: &self.row,
            name,
            relabelled: self.relabelled.as_ref(),
            shape: Shape::Histogram {
                bounds: &classic.bounds,
                has_sum: classic.has_sum(),
            },
            started_ms: self.row.started_ms,
            has_fractions: classic.has_fractions()
                || points.iter().any(|count| count.value.fract() > 0.0),
            exemplars: &classic.exemplars,
        };
        let values = points.iter().enumerate().map(|(time, count)| {
            let totals = (!count.is_stale()).then(|| classic.totals(time, times, count.value));
            (count.timestamp_ms, totals)
        });
        // A data point has `+Inf` and the count even if the rules drop them.
        let samples = stream.shape.samples() * times as u64;
        self.output.counts.samples += samples.saturating_sub(classic.kept);
        self.output.add(&stream, values);
    }
}

impl RowEncoder for OtlpWriter {
    fn make_room_for_row(&mut self, series: usize) -> Option<(Request, Remainder)> {
        let output = &self.output;
        // A new series has a zero before its first value, so two samples.
        let is_full = output.counts.samples + 2 * series as u64 > output.max_samples
            || output.request.bytes() >= MAX_REQUEST_BYTES;
        if is_full { self.close() } else { None }
    }

    fn samples(&self) -> u64 {
        self.output.counts.samples
    }

    fn samples_to_send(&self) -> u64 {
        self.output.counts.in_request
    }

    fn close(&mut self) -> Option<(Request, Remainder)> {
        let output = &mut self.output;
        if output.counts.samples == 0 {
            return None;
        }
        let counts = std::mem::take(&mut output.counts);
        let batch = Request {
            body: framing::pack(output.protocol, &output.request.finish()),
            protocol: output.protocol,
            samples: counts.in_request,
            exemplars: counts.exemplars,
            highest_timestamp_ms: counts.highest_timestamp_ms,
        };
        let counted = counts.in_request + counts.without_baseline;
        let remainder = Remainder {
            implied: counts.samples.saturating_sub(counted),
            without_baseline: counts.without_baseline,
            baselines: output.converter.close(),
        };
        Some((batch, remainder))
    }
}

impl SampleSink for OtlpWriter {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        let row = &mut self.row;
        labels.as_bytes().clone_into(&mut row.label_set);
        if self.relabeller.is_empty() {
            row.labels = EncodedLabels::new(labels.iter(), &self.output.names);
        }
        row.started_ms = 0;
        row.kind = None;
        row.help.clear();
        row.unit.clear();
        self.classic.begin("");
    }

    fn started(&mut self, timestamp_ms: i64) {
        self.row.started_ms = timestamp_ms;
    }

    fn metric(&mut self, metadata: Metadata<'_>) {
        self.row.kind = Some(metadata.kind);
        metadata.help.clone_into(&mut self.row.help);
        metadata.unit.clone_into(&mut self.row.unit);
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        if points.is_empty() {
            return;
        }
        let part = ["_bucket", "_sum", "_count"]
            .into_iter()
            .filter(|_| self.row.kind == Some(MetricType::Histogram))
            .find_map(|suffix| Some((series.name.strip_suffix(suffix)?, suffix)));
        match part {
            Some(part) => self.part_of_classic(part, series, points, exemplar),
            None => self.number(series, points, exemplar),
        }
    }

    fn histogram(&mut self, name: &str, samples: &[HistogramSample<'_>], exemplars: &[Exemplar]) {
        self.classic.begin("");
        self.relabelled = None;
        let Some(last) = samples.last() else {
            return;
        };
        if !self.keeps(Series { name, le: None }, "", histogram_ms(samples)) {
            return;
        }
        let stream = Stream {
            row: &self.row,
            name,
            relabelled: self.relabelled.as_ref(),
            shape: Shape::Exponential {
                zero_threshold: last.zero_threshold,
            },
            started_ms: last.started_ms,
            has_fractions: samples.iter().any(|sample| sample.is_float),
            exemplars,
        };
        let values = samples.iter().map(|sample| {
            let is_stale = sample.sum.to_bits() == Point::STALE;
            let totals = (!is_stale).then(|| Totals::of_native(sample));
            (sample.timestamp_ms, totals)
        });
        self.output.counts.samples += samples.len() as u64;
        self.output.add(&stream, values);
    }
}

impl Output {
    /// Adds the cumulative values of a metric with their times, oldest first. `None` is a staleness
    /// marker.
    fn add(
        &mut self,
        stream: &Stream<'_>,
        values: impl ExactSizeIterator<Item = (i64, Option<Totals>)>,
    ) {
        let (row, shape) = (stream.row, stream.shape);
        let (name, labels) = match stream.relabelled {
            Some((name, labels)) => (name.as_str(), labels),
            None => (stream.name, &row.labels),
        };
        let renamed = self.names.metrics.get(name);
        let name = MetricName {
            name: renamed.map_or(name, String::as_str),
            is_renamed: renamed.is_some(),
            help: &row.help,
            unit: &row.unit,
        };
        let (counts, times) = (&mut self.counts, values.len());
        let key = stream.baseline_key(self.temporality);
        for (place, (time_ms, totals)) in values.enumerate() {
            counts.highest_timestamp_ms = counts.highest_timestamp_ms.max(time_ms);
            let is_stale = totals.is_none();
            let mut sample = Sample {
                // A series may start at the time of its first value. In OTLP the start is before
                // the interval, and equal times mean that the start is unknown.
                start_ms: stream.started_ms.saturating_sub(1).min(time_ms).max(0),
                time_ms,
                totals: totals.unwrap_or_default(),
            };
            let converter = &mut self.converter;
            match (key, self.temporality) {
                (None, _) => {}
                (Some(key), Temporality::Cumulative) if is_stale => converter.end(key),
                (Some(key), Temporality::Cumulative) => {
                    let bounds = match shape {
                        Shape::Histogram { bounds, .. } => Some(bounds),
                        _ => None,
                    };
                    converter.keep_from_falling(key, &mut sample, bounds, stream.has_fractions);
                }
                (Some(key), Temporality::Delta) if is_stale => {
                    converter.end(key);
                    continue;
                }
                (Some(key), Temporality::Delta) => {
                    sample = match converter.convert(key, sample) {
                        Delta::Increase(increase) => increase,
                        Delta::Unchanged => continue,
                        Delta::NoBaseline => {
                            counts.without_baseline += shape.samples();
                            continue;
                        }
                    };
                }
            }
            let is_last = place + 1 == times;
            let point = DataPoint {
                shape,
                sample: &sample,
                is_stale,
                exemplars: if is_last { stream.exemplars } else { &[] },
            };
            counts.in_request += shape.samples();
            counts.exemplars += point.exemplars.len() as u64;
            self.request.add(name, labels, point);
        }
    }
}

impl Stream<'_> {
    /// Returns the key of its baseline; `None` if it needs none.
    fn baseline_key(&self, temporality: Temporality) -> Option<SeriesKey> {
        let key = || {
            let seed = xxh3_64_with_seed(self.name.as_bytes(), self.shape.data_field().into());
            xxh3_128_with_seed(&self.row.label_set, seed)
        };
        match (self.shape, temporality) {
            (Shape::Gauge, _) | (Shape::Sum, Temporality::Cumulative) => None,
            (_, Temporality::Delta) => Some(key()),
            // A request can be completed after a change of the temporality. Its baselines must not
            // be used for the other one.
            (_, Temporality::Cumulative) => Some(!key()),
        }
    }
}
