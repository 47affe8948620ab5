//! Checks the decoding of arbitrary bytes as a record in each encoding.
//!
//! The fuzz target and the test that replays its corpus share this file.

#![allow(clippy::expect_used, reason = "a check fails by panicking")]

use distributor::config::receivers::kafka::RecordEncoding;
use otlp::protobuf_reader::Fields;
use spanmill_kafka::KafkaConfig;
use spanmill_kafka::record::RecordDecoder;

pub(crate) const ENCODINGS: &[RecordEncoding] = strum::VariantArray::VARIANTS;

/// Decodes `bytes`, which must not affect the records before and after them. Returns the request.
pub(crate) fn check(bytes: &[u8], encoding: RecordEncoding) -> Vec<u8> {
    const EARLIER: &[u8] = b"\x0a\x00";
    let mut config = KafkaConfig::default();
    config.traces.encoding = encoding;
    let mut decoder = RecordDecoder::new(&config, true);
    if let Ok(tenant) = decoder.tenant("", Some(bytes), [(&b"x-scope-orgid"[..], bytes)]) {
        assert_eq!(tenant.as_str().as_bytes(), bytes.trim_ascii());
    }
    let mut request = EARLIER.to_vec();
    let result = decoder.append(Some(bytes), &mut request);
    let appended = request.split_off(EARLIER.len());
    assert_eq!(request, EARLIER);
    assert!(result.is_ok() || appended.is_empty());
    let mut fields = Fields::new(&appended);
    while fields.read().expect("all fields are complete").is_some() {}
    appended
}
