//! Encodes native histograms as `prometheus.Histogram` and `io.prometheus.write.v2.Histogram`. The
//! second is the first with a start timestamp.
//!
//! Only the fields that Prometheus' own sender writes are used: no buckets for negative values, no
//! custom bounds.

use encoding::protobuf::{WireType, put_double_field, put_field_header, put_tag, put_varint_field};
use encoding::{put_varint, varint_length, zigzag};
use model::{BucketSpan, HistogramSample};

use super::v2::start;

/// The field of `TimeSeries` in 1.0.
const HISTOGRAM: u32 = 4;
/// The field of `TimeSeries` in 2.0.
const HISTOGRAM_V2: u32 = 3;
/// Fields of `Histogram`.
const COUNT_INT: u32 = 1;
const COUNT_FLOAT: u32 = 2;
const SUM: u32 = 3;
const SCHEMA: u32 = 4;
const ZERO_THRESHOLD: u32 = 5;
const ZERO_COUNT_INT: u32 = 6;
const ZERO_COUNT_FLOAT: u32 = 7;
const POSITIVE_SPAN: u32 = 11;
const POSITIVE_DELTAS: u32 = 12;
const POSITIVE_COUNTS: u32 = 13;
const RESET_HINT: u32 = 14;
const TIMESTAMP: u32 = 15;
/// A field of `Histogram` in 2.0 only, and the size of its tag in bytes.
const START_TIMESTAMP: u32 = 17;
const START_TIMESTAMP_TAG_LENGTH: usize = 2;
/// Fields of `BucketSpan`, varints.
const OFFSET: u32 = 1;
const LENGTH: u32 = 2;

/// `ResetHint.YES`. Without a hint, destinations detect resets by the previous sample.
const RESET: u64 = 1;

/// The samples of one native histogram, encoded for both versions.
#[derive(Clone, Debug, Default)]
pub(crate) struct EncodedHistograms {
    /// The messages, one after the other.
    bytes: Vec<u8>,
    messages: Vec<Message>,
}

/// One sample.
#[derive(Clone, Copy, Debug)]
struct Message {
    length: usize,
    timestamp_ms: i64,
    started_ms: i64,
}

impl EncodedHistograms {
    /// Encodes the samples of another histogram, oldest first.
    pub(crate) fn set(&mut self, samples: &[HistogramSample<'_>]) {
        self.bytes.clear();
        self.messages.clear();
        for sample in samples {
            let before = self.bytes.len();
            put_sample(&mut self.bytes, sample);
            self.messages.push(Message {
                length: self.bytes.len() - before,
                timestamp_ms: sample.timestamp_ms,
                started_ms: sample.started_ms,
            });
        }
    }

    /// Returns their size in bytes as fields of a `TimeSeries` in 1.0.
    pub(crate) fn length(&self) -> usize {
        let lengths = self.messages.iter().map(|message| message.length as u64);
        let heads = lengths.map(|length| 1 + varint_length(length));
        self.bytes.len() + heads.sum::<usize>()
    }

    /// Appends them as fields of a `TimeSeries` in 1.0.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        for (message, bytes) in self.messages() {
            put_field_header(out, HISTOGRAM, message.length);
            out.extend_from_slice(bytes);
        }
    }

    /// Appends them as fields of a `TimeSeries` in 2.0. The series started at `started_ms`, but a
    /// histogram may have been reset since.
    pub(crate) fn put_v2(&self, out: &mut Vec<u8>, started_ms: Option<i64>) {
        for (message, bytes) in self.messages() {
            let latest = started_ms.map(|started_ms| started_ms.max(message.started_ms));
            let started = start(latest, message.timestamp_ms);
            let length = started.map_or(0, |started| {
                START_TIMESTAMP_TAG_LENGTH + varint_length(started as u64)
            });
            put_field_header(out, HISTOGRAM_V2, message.length + length);
            out.extend_from_slice(bytes);
            if let Some(started) = started {
                put_varint_field(out, START_TIMESTAMP, started as u64);
            }
        }
    }

    /// Returns the number of samples.
    pub(crate) fn count(&self) -> u64 {
        self.messages.len() as u64
    }

    /// Returns the time of the last sample, in milliseconds since the Unix epoch.
    pub(crate) fn last_ms(&self) -> i64 {
        let last = self.messages.last();
        last.map_or(i64::MIN, |message| message.timestamp_ms)
    }

    fn messages(&self) -> impl Iterator<Item = (&Message, &[u8])> {
        let mut rest = self.bytes.as_slice();
        self.messages.iter().map(move |message| {
            let (bytes, after) = rest.split_at_checked(message.length).unwrap_or((rest, &[]));
            rest = after;
            (message, bytes)
        })
    }
}

fn put_sample(out: &mut Vec<u8>, sample: &HistogramSample<'_>) {
    if sample.is_float {
        put_double_field(out, COUNT_FLOAT, sample.count);
    } else {
        put_varint_field(out, COUNT_INT, sample.count as u64);
    }
    put_double_field(out, SUM, sample.sum);
    put_varint_field(out, SCHEMA, zigzag(sample.schema.into()));
    put_double_field(out, ZERO_THRESHOLD, sample.zero_threshold);
    if sample.is_float {
        put_double_field(out, ZERO_COUNT_FLOAT, sample.zero_count);
    } else {
        put_varint_field(out, ZERO_COUNT_INT, sample.zero_count as u64);
    }
    for span in sample.spans {
        put_tag(out, POSITIVE_SPAN, WireType::Bytes);
        // At most 16 bytes, so its length is one byte.
        out.push(span_length(*span) as u8);
        put_varint_field(out, OFFSET, zigzag(span.offset.into()));
        put_varint_field(out, LENGTH, span.length.into());
    }
    if !sample.counts.is_empty() && sample.is_float {
        put_field_header(out, POSITIVE_COUNTS, size_of_val(sample.counts));
        for count in sample.counts {
            out.extend_from_slice(&count.to_le_bytes());
        }
    } else if !sample.counts.is_empty() {
        let lengths = sample.deltas().map(zigzag).map(varint_length);
        put_field_header(out, POSITIVE_DELTAS, lengths.sum::<usize>());
        for delta in sample.deltas() {
            put_varint(out, zigzag(delta));
        }
    }
    if sample.is_restart {
        put_varint_field(out, RESET_HINT, RESET);
    }
    put_varint_field(out, TIMESTAMP, sample.timestamp_ms as u64);
}

fn span_length(span: BucketSpan) -> usize {
    2 + varint_length(zigzag(span.offset.into())) + varint_length(span.length.into())
}

#[cfg(test)]
mod tests;
