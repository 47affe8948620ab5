//! Encodes rows of the spool as compressed requests.
//!
//! A [`RowEncoder`] fills requests: `writer.rs` those of remote write (`v1.rs`, `v2.rs`), and
//! `otlp/writer.rs` those of OTLP. `parts.rs` makes smaller requests of a rejected one.

mod histogram;
pub(crate) mod otlp;
pub(crate) mod parts;
pub(crate) mod relabel_watch;
mod snappy;
mod symbols;
#[cfg(test)]
pub(crate) mod test_transcode;
mod v1;
mod v2;
pub(crate) mod writer;

use bytes::Bytes;
use model::{Point, SampleSink};

use self::histogram::EncodedHistograms;
use self::otlp::delta::Changes;
use self::snappy::Compressor;
use crate::protocol::Protocol;
use crate::spool::row_encoding::Values;
use crate::spool::{Row, SamplesReader};

/// The size of a request before compression, in bytes, at which it is closed although more samples
/// would be allowed.
///
/// Metricbeat accepts 10 MiB, Prometheus and VictoriaMetrics 32 MiB, Mimir and Cortex 100 MB.
const MAX_REQUEST_BYTES: usize = 8 << 20;

/// The size of a compressed request, in bytes, at which it is closed.
///
/// Amazon's and Azure's services and nginx accept 1 MB by default. The rest is for what is not
/// compressed yet, two blocks of 64 KiB at most.
const MAX_COMPRESSED_BYTES: usize = 850_000;

/// The size of a row before compression, in bytes, up to which these two limits do not divide it. The
/// cursor cannot point into a row, so its first part is sent twice if the second is read again.
const MAX_UNDIVIDED_BYTES: usize = 128 << 10;

/// A version of remote write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    V1,
    V2,
}

/// A request as it will be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    /// A compressed message of the protocol: in Snappy's block format, or with gzip in OTLP.
    pub(crate) body: Bytes,
    /// The protocol of the message.
    pub(crate) protocol: Protocol,
    /// The number of its samples, those of native histograms included.
    pub(crate) samples: u64,
    /// The number of its exemplars.
    pub(crate) exemplars: u64,
    /// The time of its latest sample, in milliseconds since the Unix epoch.
    pub(crate) highest_timestamp_ms: i64,
}

/// The samples that were read for a request but are not in it, and the effects of its completion.
#[derive(Debug, Default)]
pub(crate) struct Remainder {
    /// Samples that need no data point, such as unchanged ones in delta temporality.
    pub(crate) implied: u64,
    /// Samples whose increase is not known.
    pub(crate) without_baseline: u64,
    pub(crate) baselines: Changes,
}

/// Fills the requests of one shard with rows.
pub(crate) trait RowEncoder: SampleSink + Send {
    /// Sets the name of the label with the trace id of exemplars, if the protocol has no field for
    /// it.
    fn set_trace_id_label(&mut self, _label: &str) {}

    /// Makes room for a row with this number of series, so that it is not split between requests.
    /// Returns the previous request if it had to be closed for that.
    fn make_room_for_row(&mut self, series: usize) -> Option<(Request, Remainder)>;

    /// Adds a row, and returns as [`SamplesReader::read`]. It is a method here so that only rows,
    /// and not their series, need a dynamic call.
    fn add_row(
        &mut self,
        rows: &mut SamplesReader<'_>,
        row: Row<'_>,
        values: &mut Values,
    ) -> Option<u64> {
        rows.read(row, values, self)
    }

    /// Returns the requests that became full within the row.
    fn take_full(&mut self) -> Vec<(Request, Remainder)> {
        Vec::new()
    }

    /// Returns the number of samples that were read for the current request and the full ones.
    fn samples(&self) -> u64;

    /// Returns how many of those the destination gets. Delta temporality leaves out unchanged series.
    fn samples_to_send(&self) -> u64 {
        self.samples()
    }

    /// Closes and returns the current request; `None` if no samples were read for it. If all are
    /// in the remainder, the request is empty.
    fn close(&mut self) -> Option<(Request, Remainder)>;
}

/// The samples of one series, oldest first.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Samples<'a> {
    /// Samples of a counter, a gauge, or a part of a classic histogram.
    Points(&'a [Point]),
    /// Samples of a native histogram.
    Histograms(&'a EncodedHistograms),
}

/// Fills requests of remote write one after the other and compresses them.
#[derive(Debug)]
pub(crate) struct Batcher {
    version: Version,
    max_samples: u64,
    compressor: Compressor,
    encoder: v2::Encoder,
    /// The size of the request before the current row, in bytes before compression.
    row_start: usize,
    samples: u64,
    exemplars: u64,
    highest_timestamp_ms: i64,
}

impl Version {
    fn protocol(self) -> Protocol {
        match self {
            Self::V1 => Protocol::V1,
            Self::V2 => Protocol::V2,
        }
    }
}

impl Samples<'_> {
    fn count(self) -> u64 {
        match self {
            Self::Points(points) => points.len() as u64,
            Self::Histograms(histograms) => histograms.count(),
        }
    }

    /// Returns the time of the last sample, in milliseconds since the Unix epoch.
    fn last_ms(self) -> i64 {
        match self {
            Self::Points(points) => points.last().map_or(i64::MIN, |point| point.timestamp_ms),
            Self::Histograms(histograms) => histograms.last_ms(),
        }
    }
}

impl Batcher {
    /// Makes a batcher whose requests have at most `max_samples`. The points of one series stay
    /// together, and may exceed it.
    pub(crate) fn new(version: Version, max_samples: u64) -> Self {
        Self {
            version,
            max_samples,
            compressor: Compressor::default(),
            encoder: v2::Encoder::default(),
            row_start: 0,
            samples: 0,
            exemplars: 0,
            highest_timestamp_ms: i64::MIN,
        }
    }

    /// Returns the version of the requests.
    pub(crate) fn version(&self) -> Version {
        self.version
    }

    /// Adds a series with the function that writes it in 1.0. Returns the previous request if it
    /// was full.
    pub(crate) fn add(
        &mut self,
        samples: Samples<'_>,
        exemplars: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Option<Request> {
        let full = self.make_room_for(samples.count());
        self.compressor.write(write);
        self.added(samples, exemplars);
        full
    }

    /// Adds a series with the function that writes it in 2.0. The function gets the buffers for
    /// symbols and series.
    pub(crate) fn add_v2(
        &mut self,
        samples: Samples<'_>,
        exemplars: usize,
        write: impl FnOnce(&mut v2::Encoder, (&mut Vec<u8>, &mut Vec<u8>)),
    ) -> Option<Request> {
        let full = self.make_room_for(samples.count());
        let encoder = &mut self.encoder;
        self.compressor
            .write_both(|head, body| write(encoder, (head, body)));
        self.added(samples, exemplars);
        full
    }

    fn added(&mut self, samples: Samples<'_>, exemplars: usize) {
        self.samples += samples.count();
        self.exemplars += exemplars as u64;
        self.highest_timestamp_ms = self.highest_timestamp_ms.max(samples.last_ms());
    }

    /// Begins a row. Closes and returns the request if `samples` more would exceed its limits.
    pub(crate) fn begin_row(&mut self, samples: u64) -> Option<Request> {
        let is_full = self.samples + samples > self.max_samples || self.has_max_bytes();
        self.row_start = self.compressor.len();
        if is_full { self.close() } else { None }
    }

    /// Closes and returns the request if a series with `samples` has to go into the next one.
    fn make_room_for(&mut self, samples: u64) -> Option<Request> {
        let is_full = self.samples + samples > self.max_samples
            || self.compressor.len() >= self.row_start + MAX_UNDIVIDED_BYTES
                && self.has_max_bytes();
        if is_full { self.close() } else { None }
    }

    fn has_max_bytes(&self) -> bool {
        self.compressor.len() >= MAX_REQUEST_BYTES
            || self.compressor.compressed_len() >= MAX_COMPRESSED_BYTES
    }

    /// Returns the number of samples in the request.
    pub(crate) fn samples(&self) -> u64 {
        self.samples
    }

    /// Closes the request and returns it, if it has samples.
    pub(crate) fn close(&mut self) -> Option<Request> {
        if self.samples == 0 {
            return None;
        }
        self.encoder.clear();
        self.row_start = 0;
        Some(Request {
            body: self.compressor.finish(),
            protocol: self.version.protocol(),
            samples: std::mem::take(&mut self.samples),
            exemplars: std::mem::take(&mut self.exemplars),
            highest_timestamp_ms: std::mem::replace(&mut self.highest_timestamp_ms, i64::MIN),
        })
    }
}

#[cfg(test)]
mod tests;
