//! Encodes `prometheus.WriteRequest`, the message of remote write 1.0.
//!
//! Labels are encoded once for each label set, and copied into its series. Messages are written
//! without generated code, which would allocate for each label.
//!
//! Source: `remote.proto` and `types.proto` of
//! <https://github.com/prometheus/prometheus/tree/main/prompb>. The tests of [`crate::encode`]
//! compare with generated messages.

use encoding::protobuf::{
    DOUBLE_FIELD_LENGTH, WireType, put_double_field, put_field, put_field_header, put_varint_field,
    short_tag,
};
use encoding::{put_varint, varint_length};
use model::{Exemplar, LabelSet, Point, Series};

use super::Samples;

// Field numbers. All are below 16, so the lengths in this file count one byte for a tag.
const REQUEST_SERIES: u32 = 1;
const SERIES_LABELS: u32 = 1;
const SERIES_SAMPLES: u32 = 2;
const SERIES_EXEMPLARS: u32 = 3;
const LABEL_NAME: u32 = 1;
const LABEL_VALUE: u32 = 2;
const SAMPLE_VALUE: u32 = 1;
const SAMPLE_TIMESTAMP: u32 = 2;
const EXEMPLAR_LABELS: u32 = 1;
const EXEMPLAR_VALUE: u32 = 2;
const EXEMPLAR_TIMESTAMP: u32 = 3;

/// The length of a trace id in hexadecimal digits.
const TRACE_ID_DIGITS: usize = 32;

/// Labels that are not part of a label set, because each of its series has its own.
pub(super) const NAME: &str = "__name__";
pub(super) const LE: &str = "le";

/// The encoded labels that all series of a label set share, with the positions where `__name__`
/// and `le` have to be inserted: labels must be sorted by name.
#[derive(Debug, Default)]
pub(crate) struct SharedLabels {
    encoded: Vec<u8>,
    name_at: usize,
    le_at: usize,
    /// The end of the label set's own label `le`; `le_at` if it has none.
    le_end: usize,
}

impl SharedLabels {
    /// Encodes the labels of a label set.
    pub(crate) fn set(&mut self, own: LabelSet<'_>) {
        self.set_by(own, put_label);
    }

    /// Encodes the labels of a label set with `put`, which appends one label.
    pub(crate) fn set_by(
        &mut self,
        own: LabelSet<'_>,
        mut put: impl FnMut(&mut Vec<u8>, &str, &str),
    ) {
        self.encoded.clear();
        let mut name_at = None;
        let mut le_at = None;
        self.le_end = 0;
        for (name, value) in own {
            if name >= NAME {
                name_at.get_or_insert(self.encoded.len());
                if name == NAME {
                    continue;
                }
            }
            if name >= LE {
                le_at.get_or_insert(self.encoded.len());
            }
            put(&mut self.encoded, name, value);
            if name == LE {
                self.le_end = self.encoded.len();
            }
        }
        self.name_at = name_at.unwrap_or(self.encoded.len());
        self.le_at = le_at.unwrap_or(self.encoded.len());
        self.le_end = self.le_end.max(self.le_at);
    }

    /// Appends one series with its samples and exemplars, which come with the name of
    /// their label.
    pub(crate) fn write_series(
        &self,
        out: &mut Vec<u8>,
        series: Series<'_>,
        samples: Samples<'_>,
        exemplars: (&str, &[Exemplar]),
    ) {
        let [before_name, before_le, after_le] = self.around(series);
        let length = before_name.len()
            + label_length(NAME, series.name)
            + before_le.len()
            + series.le.map_or(0, |le| label_length(LE, le))
            + after_le.len()
            + samples_length(samples)
            + exemplars_length(exemplars);

        // One more byte for the tag, and up to 10 for the length.
        out.reserve(length + 11);
        put_field_header(out, REQUEST_SERIES, length);
        out.extend_from_slice(before_name);
        put_label(out, NAME, series.name);
        out.extend_from_slice(before_le);
        if let Some(le) = series.le {
            put_label(out, LE, le);
        }
        out.extend_from_slice(after_le);
        put_samples(out, samples, exemplars);
    }

    /// Returns the shared labels before `__name__`, between it and `le`, and after that.
    pub(crate) fn around(&self, series: Series<'_>) -> [&[u8]; 3] {
        let encoded = self.encoded.as_slice();
        let (before_name, rest) = encoded
            .split_at_checked(self.name_at)
            .unwrap_or((encoded, &[]));
        let (before_le, rest) = rest
            .split_at_checked(self.le_at - self.name_at)
            .unwrap_or((rest, &[]));
        let after_le = match series.le {
            // The bound of the bucket replaces the label set's own `le`.
            Some(_) => rest.get(self.le_end - self.le_at..).unwrap_or(&[]),
            None => rest,
        };
        [before_name, before_le, after_le]
    }
}

/// Appends one series whose labels are given in full, sorted by name.
pub(crate) fn write_labelled_series<'a>(
    out: &mut Vec<u8>,
    labels: impl Iterator<Item = (&'a str, &'a str)> + Clone,
    samples: Samples<'_>,
    exemplars: (&str, &[Exemplar]),
) {
    let length = labels
        .clone()
        .map(|(name, value)| label_length(name, value))
        .sum::<usize>()
        + samples_length(samples)
        + exemplars_length(exemplars);
    put_field_header(out, REQUEST_SERIES, length);
    for (name, value) in labels {
        put_label(out, name, value);
    }
    put_samples(out, samples, exemplars);
}

/// Appends samples and exemplars, in the order of their field numbers.
#[inline]
fn put_samples(out: &mut Vec<u8>, samples: Samples<'_>, exemplars: (&str, &[Exemplar])) {
    if let Samples::Points(points) = samples {
        put_points(out, points);
    }
    let (label, exemplars) = exemplars;
    for exemplar in exemplars {
        put_exemplar(out, label, *exemplar);
    }
    if let Samples::Histograms(histograms) = samples {
        histograms.put(out);
    }
}

#[inline]
fn samples_length(samples: Samples<'_>) -> usize {
    match samples {
        Samples::Points(points) => points_length(points),
        Samples::Histograms(histograms) => histograms.length(),
    }
}

#[inline]
fn put_points(out: &mut Vec<u8>, points: &[Point]) {
    for point in points {
        // At most 20 bytes, so its length is one byte.
        let length = point_length(*point) as u8;
        let value = point.value.to_bits().to_le_bytes();
        let [a, b, c, d, e, f, g, h] = value;
        let head = [
            short_tag(SERIES_SAMPLES, WireType::Bytes),
            length,
            short_tag(SAMPLE_VALUE, WireType::Fixed64),
            a,
            b,
            c,
            d,
            e,
            f,
            g,
            h,
            short_tag(SAMPLE_TIMESTAMP, WireType::Varint),
        ];
        out.extend_from_slice(&head);
        put_varint(out, point.timestamp_ms as u64);
    }
}

#[inline]
fn points_length(points: &[Point]) -> usize {
    points.iter().map(|point| 2 + point_length(*point)).sum()
}

#[inline]
fn point_length(point: Point) -> usize {
    DOUBLE_FIELD_LENGTH + 1 + varint_length(point.timestamp_ms as u64)
}

fn put_exemplar(out: &mut Vec<u8>, label: &str, exemplar: Exemplar) {
    let body = exemplar_body_length(label, exemplar);
    put_field_header(out, SERIES_EXEMPLARS, body);
    put_field_header(
        out,
        EXEMPLAR_LABELS,
        string_length(label) + 2 + TRACE_ID_DIGITS,
    );
    put_field(out, LABEL_NAME, label.as_bytes());
    put_field(out, LABEL_VALUE, &hex_digits(exemplar.trace_id));
    put_double_field(out, EXEMPLAR_VALUE, exemplar.value);
    put_varint_field(out, EXEMPLAR_TIMESTAMP, exemplar.timestamp_ms as u64);
}

#[inline]
fn exemplars_length((label, exemplars): (&str, &[Exemplar])) -> usize {
    let bodies = exemplars
        .iter()
        .map(|one| exemplar_body_length(label, *one));
    bodies
        .map(|body| 1 + varint_length(body as u64) + body)
        .sum()
}

fn exemplar_body_length(label: &str, exemplar: Exemplar) -> usize {
    let pair = string_length(label) + 2 + TRACE_ID_DIGITS;
    1 + varint_length(pair as u64)
        + pair
        + DOUBLE_FIELD_LENGTH
        + 1
        + varint_length(exemplar.timestamp_ms as u64)
}

/// Returns a trace id in hexadecimal digits.
pub(super) fn hex_digits(trace_id: [u8; 16]) -> [u8; TRACE_ID_DIGITS] {
    let digit = |nibble: u8| match nibble {
        0..=9 => b'0' + nibble,
        _ => b'a' + nibble - 10,
    };
    let mut digits = [0; TRACE_ID_DIGITS];
    for (pair, byte) in digits.chunks_exact_mut(2).zip(trace_id) {
        pair.copy_from_slice(&[digit(byte >> 4), digit(byte & 15)]);
    }
    digits
}

#[inline]
fn put_label(out: &mut Vec<u8>, name: &str, value: &str) {
    put_field_header(
        out,
        SERIES_LABELS,
        string_length(name) + string_length(value),
    );
    put_field(out, LABEL_NAME, name.as_bytes());
    put_field(out, LABEL_VALUE, value.as_bytes());
}

#[inline]
fn label_length(name: &str, value: &str) -> usize {
    let body = string_length(name) + string_length(value);
    1 + varint_length(body as u64) + body
}

#[inline]
fn string_length(text: &str) -> usize {
    1 + varint_length(text.len() as u64) + text.len()
}
