//! Decodes ids and other bytes, which are strings in JSON.

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// Returns the bytes of an id in hexadecimal. For any other text it returns bytes of another length
/// than `length`, which validation rejects.
pub(super) fn id(text: &str, length: usize) -> Vec<u8> {
    /// The largest size of an invalid id that is kept, far above that of valid ones.
    const MAX_INVALID_ID_BYTES: usize = 64;

    if let Some(bytes) = hexadecimal(text.as_bytes()) {
        return bytes;
    }
    let mut bytes: Vec<u8> = text.bytes().take(MAX_INVALID_ID_BYTES).collect();
    if bytes.len() == length {
        bytes.push(b'?');
    }
    bytes
}

fn hexadecimal(text: &[u8]) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let mut bytes = Vec::with_capacity(text.len() / 2);
    let (pairs, rest) = text.as_chunks::<2>();
    for [high, low] in pairs {
        let byte = digit(*high)? << 4 | digit(*low)?;
        bytes.push(u8::try_from(byte).ok()?);
    }
    rest.is_empty().then_some(bytes)
}

/// Decodes base64 in the standard or URL-safe alphabet, with or without padding, as protobuf's JSON
/// mapping allows. Source: <https://protobuf.dev/programming-guides/json/>.
pub(super) fn base64(text: &str) -> Option<Vec<u8>> {
    const ANY_PADDING: GeneralPurposeConfig =
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, ANY_PADDING);
    const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, ANY_PADDING);

    STANDARD
        .decode(text)
        .or_else(|_| URL_SAFE.decode(text))
        .ok()
}
