//! Checks the conversion of arbitrary bytes as OTLP/JSON.
//!
//! The fuzz target and the test that replays its corpus share this file.

/// The largest size of the output as a multiple of the input.
const MAX_GROWTH: usize = 16;

/// Converts `bytes`, which must not panic. The result must be an OTLP request of a limited size.
/// Returns its number of spans, including rejected ones; `None` if the bytes are not a request.
pub(crate) fn check(bytes: &[u8]) -> Option<u64> {
    let request = spanmill_otlp::json::to_protobuf(bytes).ok()?.request;
    assert!(
        request.len() <= MAX_GROWTH * bytes.len(),
        "{} of {}",
        request.len(),
        bytes.len()
    );
    let checked = spanmill_otlp::validate::check(&request);
    Some(checked.unwrap().spans)
}
