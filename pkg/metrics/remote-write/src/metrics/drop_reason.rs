//! The reasons for which samples are dropped.

use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};

/// The reason for which samples will never be delivered. A closed set, because it is a label
/// value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum DropReason {
    /// The spool was full, and newer samples needed the space.
    SpoolFull,
    /// They exceeded the maximum age of the spool.
    SpoolAge,
    /// They could not be written to disk.
    SpoolError,
    /// They cannot be read from the spool.
    Damaged,
    /// The destination's relabelling drops them.
    Relabelled,
    /// They are older than the destination accepts, or than the settings allow.
    TooOld,
    /// The destination has the same or later samples of their series. A response was lost, or another
    /// client writes the series.
    OutOfOrder,
    /// Their destination is no longer configured.
    DestinationRemoved,
    /// They were handed over by a generator that had delivered them there already.
    DeliveredElsewhere,
    /// The destination responded with 400.
    BadRequest,
    /// The destination responded with 401 or 403. No longer counted, because such requests are
    /// retried. Kept for queries that name it.
    Unauthorized,
    /// The destination responded with 404.
    NotFound,
    /// The destination responded with 413.
    TooLarge,
    /// The destination responded with 415.
    UnsupportedMediaType,
    /// The destination responded with another final status.
    Rejected,
    /// All samples of rejected requests of which the destination has stored the valid ones, or may
    /// have, without saying how many. So this is an upper bound.
    PartlyRefused,
    /// They are native histograms, and the destination does not store these.
    NativeHistogramsDisabled,
    /// The destination responded with 2xx, but its headers say that it has written fewer samples, or
    /// they are missing. In OTLP, it responded with a partial success.
    NotWritten,
    /// They are to be sent with delta temporality, and the previous sample of their series is not
    /// known, as after a crash.
    NoDeltaBaseline,
    /// The destination responded with 429, and `retry_on_http_429` is false.
    RateLimited,
}

impl EncodeLabelValue for DropReason {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        <&'static str>::from(self).encode(encoder)
    }
}
