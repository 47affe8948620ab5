//! Snappy compression of responses, for callers that ask for it.

use bytes::Bytes;
use http::HeaderMap;
use snap::raw::{Decoder, Encoder, decompress_len};

/// The metadata key with which a caller asks for compression.
pub(crate) const ACCEPTS_SNAPPY: &str = "spanmill-accepts-snappy";

/// The first byte of a compressed response. Other responses start with JSON, which never has it.
const MARKER: u8 = 0xff;

/// The sizes of responses that are compressed. Larger ones would hold up a thread that serves pushes.
const MIN_BYTES: usize = 1 << 10;
const MAX_BYTES: usize = 4 << 20;

/// Compresses the response to a request with these headers, if that is wanted and makes it shorter.
pub(super) fn compress(headers: &HeaderMap, response: Bytes) -> Bytes {
    if headers.contains_key(ACCEPTS_SNAPPY)
        && (MIN_BYTES..=MAX_BYTES).contains(&response.len())
        && let Ok(block) = Encoder::new().compress_vec(&response)
        && block.len() + 1 < response.len()
    {
        return [&[MARKER], block.as_slice()].concat().into();
    }
    response
}

/// Returns a response as its handler made it, or the reason why it cannot be read.
pub(crate) fn decompress(response: Bytes) -> Result<Bytes, String> {
    let Some(block) = response.strip_prefix(&[MARKER]) else {
        return Ok(response);
    };
    if decompress_len(block).is_ok_and(|length| length > MAX_BYTES) {
        return Err(format!(
            "a compressed response of more than {MAX_BYTES} bytes"
        ));
    }
    Decoder::new()
        .decompress_vec(block)
        .map(Bytes::from)
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_compressed_only_for_a_caller_that_asks() {
        let response = Bytes::from(r#"{"tenant":"acme"}"#.repeat(100));
        let mut headers = HeaderMap::new();
        assert_eq!(compress(&headers, response.clone()), response);
        assert_eq!(decompress(response.clone()).unwrap(), response);
        headers.insert(ACCEPTS_SNAPPY, "true".parse().unwrap());
        let compressed = compress(&headers, response.clone());
        assert!(compressed.len() < response.len() / 4);
        assert!(decompress(compressed.slice(..20)).is_err());
        assert_eq!(decompress(compressed).unwrap(), response);
    }
}
