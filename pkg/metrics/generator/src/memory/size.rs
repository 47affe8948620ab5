//! Estimates the memory of a tenant from its state. Bytes alone would miss empty buckets, and series alone long labels.

use bytes::Bytes;
use prost::Message;
use registry::Snapshot;
use xxhash_rust::xxh3::xxh3_64;

use crate::state::increments::counts_of;

/// The memory in bytes of a home for a tenant without and with service graphs. They are terms of the formula in
/// docs/operators/sizing.md, which docs/internals/measurements.md#sizing-formulas compares with real runs.
const TENANT_BYTES: u64 = 45_000;
const TENANT_WITH_EDGES_BYTES: u64 = 80_000;

/// The estimated memory in bytes of a series with its states.
const SERIES_BYTES: u64 = 67;

/// The usual bytes of a series in a state.
const STATE_BYTES_PER_SERIES: u64 = 8;

/// The bound for numbers from other generators, so that sums cannot overflow.
const MAX_REPORTED: u64 = 1 << 40;

/// The size of a state or of increments.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    pub(super) bytes: u64,
    pub(super) series: u64,
}

/// Counts the series of a body that does not report them, and remembers the last result.
///
/// The estimate for such a body is for short labels. With long ones, it can keep a tenant from generators that have room.
#[derive(Debug, Default)]
pub(super) struct SeriesCounter {
    /// The hash of the last snapshot. Hashing is far quicker than counting.
    hash: u64,
    series: u64,
}

/// Some fields of a [`TenantState`](proto::cluster::TenantState). Decoding them copies nothing.
#[derive(Message)]
struct SizeFields {
    #[prost(bytes = "bytes", tag = "2")]
    registry: Bytes,
    #[prost(bytes = "bytes", repeated, tag = "17")]
    unwritten: Vec<Bytes>,
    #[prost(uint64, tag = "30")]
    series: u64,
}

impl SeriesCounter {
    pub(super) fn size_of_state(&mut self, body: &Bytes) -> Size {
        let fields = SizeFields::decode(body.clone()).unwrap_or_default();
        let series = match fields.series {
            0 => self.count(&fields.registry),
            series => series,
        };
        Size::new(Size::of(body).bytes, series)
    }

    pub(super) fn size_of_increments(&mut self, body: &Bytes) -> Size {
        let series = self.count(&counts_of(body).registry);
        Size::new(body.len() as u64, series)
    }

    fn count(&mut self, registry: &[u8]) -> u64 {
        let hash = xxh3_64(registry);
        if std::mem::replace(&mut self.hash, hash) != hash {
            // Restoring reports a snapshot that is damaged.
            let counted = Snapshot::open(registry).and_then(Snapshot::count_series);
            self.series = counted.unwrap_or(0);
        }
        self.series
    }
}

impl Size {
    /// Estimates the series if they are 0. Increments and releases up to 0.2.0 do not report them.
    pub(super) fn new(bytes: u64, series: u64) -> Self {
        let bytes = bytes.min(MAX_REPORTED);
        let series = match series {
            0 => bytes / STATE_BYTES_PER_SERIES,
            series => series.min(MAX_REPORTED),
        };
        Self { bytes, series }
    }

    pub(super) fn of(body: &Bytes) -> Self {
        let fields = SizeFields::decode(body.clone()).unwrap_or_default();
        // The estimates below have each byte five times, but unwritten samples are copied only once.
        let unwritten: usize = fields.unwritten.iter().map(Bytes::len).sum();
        Self::new((body.len() - unwritten / 5 * 4) as u64, fields.series)
    }

    /// Returns the size after a change to this number of series.
    pub(super) fn with_series(self, series: u64) -> Self {
        let bytes = self.bytes + series.saturating_sub(self.series) * STATE_BYTES_PER_SERIES;
        Self { bytes, series }
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.max(other.bytes),
            series: self.series.max(other.series),
        }
    }

    /// Returns the memory of the restored series.
    pub(super) fn registry_bytes(self) -> u64 {
        self.bytes / 2 * 3 + 12 * self.series
    }

    /// Returns the memory of a home between two rounds: the instance, the series and the last state.
    pub(super) fn home_bytes(self) -> u64 {
        TENANT_WITH_EDGES_BYTES + self.registry_bytes() + self.bytes
    }

    /// Returns the memory that a new home adds with its first collections.
    pub(super) fn warm_up_bytes(self) -> u64 {
        24 * self.series
    }

    /// Returns the additional memory of a round: the samples with their labels, the next state and its patch.
    pub(super) fn round_bytes(self) -> u64 {
        3 * self.bytes + 24 * self.series
    }
}

/// Estimates the memory in bytes of a home from the number of its series alone, to balance generators.
pub(crate) fn home_bytes(series: u64, makes_edges: bool) -> u64 {
    let fixed_bytes = match makes_edges {
        true => TENANT_WITH_EDGES_BYTES,
        false => TENANT_BYTES,
    };
    fixed_bytes + series * SERIES_BYTES
}
