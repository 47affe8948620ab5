//! The bodies of OTLP requests and responses: gzip, and the length prefix of gRPC.
//!
//! Source: <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.

use std::io::{self, Read as _, Write as _};

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use telemetry::Expected as _;

use crate::protocol::Protocol;

/// The level of gzip. Higher ones take much longer for a few percent.
const LEVEL: u32 = 2;

/// The size in bytes of the prefix of a gRPC message: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// Returns the body with a message.
pub(crate) fn pack(protocol: Protocol, message: &[u8]) -> Bytes {
    let prefix = match protocol {
        Protocol::OtlpGrpc => vec![1; PREFIX_BYTES],
        _ => Vec::new(),
    };
    let mut encoder = GzEncoder::new(prefix, Compression::new(LEVEL));
    // Writing to a vector does not fail.
    let body = encoder.write_all(message).and_then(|()| encoder.finish());
    let mut body = body.ok().expected().unwrap_or_default();
    if protocol == Protocol::OtlpGrpc
        && let Some(([_, length @ ..], rest)) = body.split_first_chunk_mut::<PREFIX_BYTES>()
    {
        *length = (rest.len() as u32).to_be_bytes();
    }
    body.into()
}

/// Returns a gRPC body with the same message, uncompressed and cut to `max_bytes`. The message is empty
/// if it cannot be read.
pub(crate) fn without_compression(body: &[u8], max_bytes: u64) -> Vec<u8> {
    let message = unpack(Protocol::OtlpGrpc, body, max_bytes).unwrap_or_default();
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()
}

/// Returns the message in a body, or its first `max_bytes`.
///
/// # Errors
///
/// A body that is incomplete or not compressed with gzip.
pub(crate) fn unpack(protocol: Protocol, body: &[u8], max_bytes: u64) -> io::Result<Vec<u8>> {
    let compressed = match (protocol, body.split_first_chunk::<PREFIX_BYTES>()) {
        (Protocol::OtlpGrpc, None) => return Err(io::ErrorKind::UnexpectedEof.into()),
        (Protocol::OtlpGrpc, Some(([0, ..], message))) => return Ok(message.to_vec()),
        (Protocol::OtlpGrpc, Some((_, compressed))) => compressed,
        _ => body,
    };
    let mut message = Vec::new();
    let mut decoder = GzDecoder::new(compressed).take(max_bytes);
    decoder.read_to_end(&mut message)?;
    Ok(message)
}
