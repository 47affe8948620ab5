//! Converts Jaeger and Zipkin spans to OTLP requests in protobuf, so that all other code handles
//! one format.
//!
//! Fields are mapped as by the translators of the OpenTelemetry Collector, except where
//! `docs/reference/differences-from-tempo.md` says otherwise.
//!
//! A span that cannot be decoded becomes one that validation rejects, so that the other spans of
//! its request are accepted. Invalid ids are left out, with the same effect.
//!
//! Memory stays within a small multiple of the input: a span keeps [`MAX_ITEMS`] attributes, events
//! and links each, and has the number of dropped ones.

use encoding::protobuf::MessageTooLong;
use otlp::WireError;

pub mod jaeger;
pub mod zipkin;

mod attributes;
mod otlp_output;
#[cfg(test)]
mod test_helpers;
mod thrift;

pub use thrift::{Encoding as ThriftEncoding, ThriftError};

/// The largest number of attributes that a span keeps, and also of events and of links. Further
/// ones are dropped and counted in the span. SDKs stop at 128.
pub const MAX_ITEMS: usize = 1_024;

/// A request that cannot be converted at all.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// It is not a list in JSON.
    #[error("not a list of spans in JSON")]
    Json(#[from] serde_json::Error),
    /// It is not protobuf.
    #[error("not protobuf")]
    Protobuf(#[from] WireError),
    /// It is not Thrift.
    #[error("not Thrift")]
    Thrift(#[from] ThriftError),
    /// The result is too long for protobuf.
    #[error(transparent)]
    TooLong(#[from] MessageTooLong),
}

/// Returns a trace id. One of 8 bytes is the lower half of an id.
fn trace_id(bytes: &[u8]) -> Option<[u8; 16]> {
    let half = <[u8; 8]>::try_from(bytes).map(u64::from_be_bytes);
    let whole = half.map(|half| u128::from(half).to_be_bytes());
    whole.or_else(|_| bytes.try_into()).ok()
}
