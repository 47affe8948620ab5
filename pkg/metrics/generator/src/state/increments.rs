//! The body of increments: the counts of a helper, as they wait in memory and in files for the tenant's home.

use bytes::Bytes;
use prost::Message as _;
use proto::cluster::Increments;
use telemetry::Expected as _;

/// Encodes the body of increments.
pub(crate) fn counts_body(registry: Bytes, usage: Vec<u8>) -> Bytes {
    let counts = Increments {
        registry,
        usage,
        ..Increments::default()
    };
    counts.encode_to_vec().into()
}

/// Decodes the body of increments, which this process has encoded.
pub(crate) fn counts_of(body: &Bytes) -> Increments {
    Increments::decode(body.clone())
        .ok()
        .expected()
        .unwrap_or_default()
}
