//! Encodes `io.prometheus.write.v2.Request`, the message of remote write 2.0. Texts are in a
//! symbol table, and series refer to them by number.
//!
//! Source: `types.proto` of
//! <https://github.com/prometheus/prometheus/tree/main/prompb/io/prometheus/write/v2>. The tests
//! of [`crate::encode`] compare with generated messages.

use encoding::protobuf::{
    DOUBLE_FIELD_LENGTH, WireType, put_double_field, put_field, put_tag, put_varint_field,
};
use encoding::{put_varint, varint_length};
use model::{Exemplar, LabelSet, Metadata, MetricType, Point, Series};

use super::Samples;
use super::symbols::Symbols;
use super::v1::{LE, NAME, SharedLabels, hex_digits};

// Field numbers. All are below 16, so the lengths in this file count one byte for a tag.
const REQUEST_SYMBOLS: u32 = 4;
const REQUEST_SERIES: u32 = 5;
const SERIES_LABELS: u32 = 1;
const SERIES_SAMPLES: u32 = 2;
const SERIES_EXEMPLARS: u32 = 4;
const SERIES_METADATA: u32 = 5;
const SAMPLE_VALUE: u32 = 1;
const SAMPLE_TIMESTAMP: u32 = 2;
const SAMPLE_START_TIMESTAMP: u32 = 3;
const EXEMPLAR_LABELS: u32 = 1;
const EXEMPLAR_VALUE: u32 = 2;
const EXEMPLAR_TIMESTAMP: u32 = 3;
const METADATA_TYPE: u32 = 1;
const METADATA_HELP: u32 = 3;
const METADATA_UNIT: u32 = 4;

/// Encodes the series of one request after the other. Reuses its buffers, so it seldom allocates.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    symbols: Symbols,
    /// References of the labels that the series of a label set share.
    shared: SharedLabels,
    /// The number of the label set in `shared`; `None` if it is from another request.
    shared_of: Option<u64>,
    /// The current series. Its length has to be written before it.
    series: Vec<u8>,
    references: Vec<u8>,
    /// The references of the previous series, which are often the same.
    last: Recent,
}

/// The references of the previous series.
#[derive(Clone, Copy, Debug, Default)]
struct Recent {
    name: u32,
    le: u32,
    help: u32,
    unit: u32,
}

/// The label set of a series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Labels<'a> {
    /// The number of the label set, which identifies it within a request.
    pub(crate) number: u64,
    /// The labels.
    pub(crate) own: LabelSet<'a>,
}

/// The fields of a series besides its labels.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Content<'a> {
    /// The samples.
    pub(crate) samples: Samples<'a>,
    /// The start time of a counter or histogram, in milliseconds since the Unix epoch; `None` for
    /// others.
    pub(crate) started_ms: Option<i64>,
    /// The metadata of its metric.
    pub(crate) metadata: Option<Metadata<'a>>,
    /// The name of the exemplars' label, and the exemplars.
    pub(crate) exemplars: (&'a str, &'a [Exemplar]),
}

impl Encoder {
    /// Begins a new request.
    pub(crate) fn clear(&mut self) {
        self.symbols.clear();
        self.shared_of = None;
    }

    /// Appends one series: new symbols to `head`, the rest to `body`.
    pub(crate) fn write_series(
        &mut self,
        (head, body): (&mut Vec<u8>, &mut Vec<u8>),
        labels: Labels<'_>,
        series: Series<'_>,
        content: Content<'_>,
    ) {
        self.begin(head);
        self.share(head, labels);
        let name = self.intern(head, series.name, self.last.name);
        self.last.name = name;
        let le = series.le.map(|le| {
            // Each series of a classic histogram has the next bound as its `le`, in the same order
            // for all label sets.
            let reference = self.intern(head, le, self.last.le.wrapping_add(1));
            self.last.le = reference;
            reference
        });
        let [before_name, before_le, after_le] = self.shared.around(series);
        self.references.clear();
        self.references.extend_from_slice(before_name);
        put_varint(&mut self.references, NAME_REFERENCE.into());
        put_varint(&mut self.references, name.into());
        self.references.extend_from_slice(before_le);
        if let Some(le) = le {
            put_varint(&mut self.references, LE_REFERENCE.into());
            put_varint(&mut self.references, le.into());
        }
        self.references.extend_from_slice(after_le);
        self.finish(head, body, content);
    }

    /// Appends one series whose labels are complete and sorted by name.
    pub(crate) fn write_labelled_series<'a>(
        &mut self,
        (head, body): (&mut Vec<u8>, &mut Vec<u8>),
        labels: impl Iterator<Item = (&'a str, &'a str)>,
        content: Content<'_>,
    ) {
        self.begin(head);
        self.references.clear();
        for (name, value) in labels {
            for text in [name, value] {
                let reference = intern(&mut self.symbols, head, text);
                put_varint(&mut self.references, reference.into());
            }
        }
        self.finish(head, body, content);
    }

    /// Begins a request with the texts that have fixed references.
    fn begin(&mut self, head: &mut Vec<u8>) {
        if self.symbols.is_empty() {
            put_symbol(head, "");
            intern(&mut self.symbols, head, NAME);
            intern(&mut self.symbols, head, LE);
        }
    }

    /// Encodes the labels of a label set, unless it is the same as before.
    fn share(&mut self, head: &mut Vec<u8>, labels: Labels<'_>) {
        if self.shared_of == Some(labels.number) {
            return;
        }
        let symbols = &mut self.symbols;
        self.shared.set_by(labels.own, |references, name, value| {
            for text in [name, value] {
                put_varint(references, intern(symbols, head, text).into());
            }
        });
        self.shared_of = Some(labels.number);
    }

    /// Returns the reference of a text. Checks `probably` first, which is cheaper than a hash.
    #[inline]
    fn intern(&mut self, head: &mut Vec<u8>, text: &str, probably: u32) -> u32 {
        if self.symbols.is(probably, text) {
            return probably;
        }
        intern(&mut self.symbols, head, text)
    }

    /// Appends the series with the labels in `references`.
    fn finish(&mut self, head: &mut Vec<u8>, body: &mut Vec<u8>, content: Content<'_>) {
        let mut series = std::mem::take(&mut self.series);
        series.clear();
        put_field(&mut series, SERIES_LABELS, &self.references);
        match content.samples {
            Samples::Points(points) => {
                for point in points {
                    put_sample(&mut series, *point, content.started_ms);
                }
            }
            Samples::Histograms(histograms) => {
                histograms.put_v2(&mut series, content.started_ms);
            }
        }
        let (label, exemplars) = content.exemplars;
        for exemplar in exemplars {
            self.put_exemplar(head, &mut series, label, *exemplar);
        }
        if let Some(metadata) = content.metadata {
            self.put_metadata(head, &mut series, metadata);
        }
        put_field(body, REQUEST_SERIES, &series);
        self.series = series;
    }

    fn put_exemplar(
        &mut self,
        head: &mut Vec<u8>,
        out: &mut Vec<u8>,
        label: &str,
        exemplar: Exemplar,
    ) {
        let digits = hex_digits(exemplar.trace_id);
        let label = intern(&mut self.symbols, head, label).into();
        let trace_id = std::str::from_utf8(&digits).unwrap_or_default();
        let trace_id = intern(&mut self.symbols, head, trace_id).into();
        let references = varint_length(label) + varint_length(trace_id);
        let timestamp = exemplar.timestamp_ms as u64;
        put_tag(out, SERIES_EXEMPLARS, WireType::Bytes);
        // At most 5 for each reference and 10 for the time, so one byte each.
        out.push((2 + references + DOUBLE_FIELD_LENGTH + 1 + varint_length(timestamp)) as u8);
        put_tag(out, EXEMPLAR_LABELS, WireType::Bytes);
        out.push(references as u8);
        put_varint(out, label);
        put_varint(out, trace_id);
        put_double_field(out, EXEMPLAR_VALUE, exemplar.value);
        put_varint_field(out, EXEMPLAR_TIMESTAMP, timestamp);
    }

    fn put_metadata(&mut self, head: &mut Vec<u8>, out: &mut Vec<u8>, metadata: Metadata<'_>) {
        self.last.help = self.intern(head, metadata.help, self.last.help);
        self.last.unit = self.intern(head, metadata.unit, self.last.unit);
        let fields = [
            (METADATA_TYPE, metric_type(metadata.kind)),
            (METADATA_HELP, self.last.help),
            (METADATA_UNIT, self.last.unit),
        ];
        let length = fields
            .iter()
            .filter(|(_, value)| *value != 0)
            .map(|(_, value)| 1 + varint_length(u64::from(*value)));
        put_tag(out, SERIES_METADATA, WireType::Bytes);
        // At most 6 for each field, so one byte.
        out.push(length.sum::<usize>() as u8);
        for (field, value) in fields {
            if value != 0 {
                put_varint_field(out, field, value.into());
            }
        }
    }
}

/// `__name__` and `le` are the first texts of every request after the empty one.
const NAME_REFERENCE: u32 = 1;
const LE_REFERENCE: u32 = 2;

fn intern(symbols: &mut Symbols, head: &mut Vec<u8>, text: &str) -> u32 {
    let (reference, is_new) = symbols.intern(text);
    if is_new {
        put_symbol(head, text);
    }
    reference
}

fn put_symbol(head: &mut Vec<u8>, text: &str) {
    put_field(head, REQUEST_SYMBOLS, text.as_bytes());
}

#[inline]
fn put_sample(out: &mut Vec<u8>, point: Point, started_ms: Option<i64>) {
    let started = start(started_ms, point.timestamp_ms);
    let timestamp = point.timestamp_ms as u64;
    let start_length = started.map_or(0, |started| 1 + varint_length(started as u64));
    put_tag(out, SERIES_SAMPLES, WireType::Bytes);
    // At most 31 bytes, so its length is one byte.
    out.push((DOUBLE_FIELD_LENGTH + 1 + varint_length(timestamp) + start_length) as u8);
    put_double_field(out, SAMPLE_VALUE, point.value);
    put_varint_field(out, SAMPLE_TIMESTAMP, timestamp);
    if let Some(started) = started {
        put_varint_field(out, SAMPLE_START_TIMESTAMP, started as u64);
    }
}

/// Returns the start timestamp of a sample. It must not be later than the sample, so a zero before
/// the first value has none.
#[inline]
pub(super) fn start(started_ms: Option<i64>, timestamp_ms: i64) -> Option<i64> {
    started_ms.filter(|started| *started <= timestamp_ms && *started != 0)
}

/// `Metadata.MetricType`.
fn metric_type(kind: MetricType) -> u32 {
    match kind {
        MetricType::Unknown => 0,
        MetricType::Counter => 1,
        MetricType::Gauge => 2,
        MetricType::Histogram => 3,
        MetricType::GaugeHistogram => 4,
        MetricType::Summary => 5,
        MetricType::Info => 6,
        MetricType::StateSet => 7,
    }
}
