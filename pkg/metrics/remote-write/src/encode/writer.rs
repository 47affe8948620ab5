//! Encodes rows of the spool as requests for one destination, with its version of the protocol and
//! its relabelling.

use std::sync::Arc;

use model::{Exemplar, HistogramSample, LabelSet, Metadata, MetricType, Point, SampleSink, Series};
use relabel::EditedLabels;

use super::relabel_watch::{SentAs, WatchedRules, histogram_ms, value_ms};
use super::v1::{SharedLabels, write_labelled_series};
use super::v2::{Content, Labels};
use super::{Batcher, EncodedHistograms, Remainder, Request, RowEncoder, Samples, Version};

/// Fills requests with rows.
#[derive(Debug)]
pub(crate) struct RequestWriter {
    relabeller: Arc<WatchedRules>,
    batcher: Batcher,
    trace_id_label: String,
    sends_metadata: bool,
    /// The canonical bytes of the current label set, for relabelling and for remote write 2.0.
    label_set: Vec<u8>,
    /// The number of label sets so far, which identifies the current one.
    label_sets: u64,
    /// The start time of the current label set's counters, in milliseconds since the Unix epoch.
    started_ms: Option<i64>,
    /// The metadata of the current metric.
    kind: Option<MetricType>,
    help: String,
    unit: String,
    shared: SharedLabels,
    edited: EditedLabels,
    histograms: EncodedHistograms,
    /// Requests that became full within the current row.
    full: Vec<(Request, Remainder)>,
}

impl RequestWriter {
    /// Makes a writer of requests with at most `max_samples`.
    pub(crate) fn new(version: Version, max_samples: u64, relabeller: Arc<WatchedRules>) -> Self {
        Self {
            relabeller,
            batcher: Batcher::new(version, max_samples),
            trace_id_label: String::new(),
            sends_metadata: true,
            label_set: Vec::new(),
            label_sets: 0,
            started_ms: None,
            kind: None,
            help: String::new(),
            unit: String::new(),
            shared: SharedLabels::default(),
            edited: EditedLabels::default(),
            histograms: EncodedHistograms::default(),
            full: Vec::new(),
        }
    }

    /// Sets whether series of remote write 2.0 have their type, help and unit.
    pub(crate) fn with_metadata(mut self, sends_metadata: bool) -> Self {
        self.sends_metadata = sends_metadata;
        self
    }

    /// Applies the rules to a series, and returns whether they keep it.
    #[inline]
    fn keeps(&mut self, series: Series<'_>, value_ms: Option<i64>) -> bool {
        let (rules, labels) = (&self.relabeller, LabelSet::from_canonical(&self.label_set));
        rules.is_empty()
            || rules.apply((labels, series), SentAs::Series, value_ms, &mut self.edited)
    }

    /// Writes the series that the rules have just kept into the current request.
    fn write(&mut self, series: Series<'_>, samples: Samples<'_>, exemplars: &[Exemplar]) {
        let labelled = (self.trace_id_label.as_str(), exemplars);
        let content = Content {
            samples,
            started_ms: self
                .started_ms
                .filter(|_| self.kind != Some(MetricType::Gauge)),
            metadata: self
                .kind
                .filter(|_| self.sends_metadata)
                .map(|kind| Metadata {
                    kind,
                    help: &self.help,
                    unit: &self.unit,
                }),
            exemplars: labelled,
        };
        let own = LabelSet::from_canonical(&self.label_set);
        let is_plain = self.relabeller.is_empty();
        let (shared, edited) = (&self.shared, &self.edited);
        let number = self.label_sets;
        let batcher = &mut self.batcher;
        let full = match (batcher.version(), is_plain) {
            (Version::V1, true) => batcher.add(samples, exemplars.len(), |raw| {
                shared.write_series(raw, series, samples, labelled);
            }),
            (Version::V1, false) => batcher.add(samples, exemplars.len(), |raw| {
                write_labelled_series(raw, edited.iter(), samples, labelled);
            }),
            (Version::V2, true) => batcher.add_v2(samples, exemplars.len(), |encoder, out| {
                let labels = Labels { number, own };
                encoder.write_series(out, labels, series, content);
            }),
            (Version::V2, false) => batcher.add_v2(samples, exemplars.len(), |encoder, out| {
                encoder.write_labelled_series(out, edited.iter(), content);
            }),
        };
        if let Some(full) = full {
            self.full.push(whole(full));
        }
    }
}

impl RowEncoder for RequestWriter {
    fn set_trace_id_label(&mut self, label: &str) {
        label.clone_into(&mut self.trace_id_label);
    }

    fn make_room_for_row(&mut self, series: usize) -> Option<(Request, Remainder)> {
        // A new series has a zero before its first value, so two samples.
        self.batcher.begin_row(2 * series as u64).map(whole)
    }

    fn take_full(&mut self) -> Vec<(Request, Remainder)> {
        std::mem::take(&mut self.full)
    }

    fn samples(&self) -> u64 {
        let full: u64 = self.full.iter().map(|(request, _)| request.samples).sum();
        full + self.batcher.samples()
    }

    fn close(&mut self) -> Option<(Request, Remainder)> {
        self.batcher.close().map(whole)
    }
}

impl SampleSink for RequestWriter {
    fn label_set(&mut self, labels: LabelSet<'_>) {
        if self.relabeller.is_empty() && self.batcher.version() == Version::V1 {
            self.shared.set(labels);
        } else {
            self.label_set.clear();
            self.label_set.extend_from_slice(labels.as_bytes());
        }
        self.label_sets += 1;
        self.started_ms = None;
        self.kind = None;
    }

    fn started(&mut self, timestamp_ms: i64) {
        self.started_ms = Some(timestamp_ms);
    }

    fn metric(&mut self, metadata: Metadata<'_>) {
        self.kind = Some(metadata.kind);
        if self.help != metadata.help {
            self.help.clear();
            self.help.push_str(metadata.help);
        }
        if self.unit != metadata.unit {
            self.unit.clear();
            self.unit.push_str(metadata.unit);
        }
    }

    fn series(&mut self, series: Series<'_>, points: &[Point], exemplar: Option<Exemplar>) {
        if !points.is_empty() && self.keeps(series, value_ms(points)) {
            self.write(series, Samples::Points(points), exemplar.as_slice());
        }
    }

    fn histogram(&mut self, name: &str, samples: &[HistogramSample<'_>], exemplars: &[Exemplar]) {
        let series = Series { name, le: None };
        if samples.is_empty() || !self.keeps(series, histogram_ms(samples)) {
            return;
        }
        let mut histograms = std::mem::take(&mut self.histograms);
        histograms.set(samples);
        self.write(series, Samples::Histograms(&histograms), exemplars);
        self.histograms = histograms;
    }
}

/// Adds the empty remainder: a request of remote write has all samples that were read for it.
fn whole(request: Request) -> (Request, Remainder) {
    (request, Remainder::default())
}
