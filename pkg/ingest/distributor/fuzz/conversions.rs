//! Checks the conversion of arbitrary bytes by all protocols that are converted to OTLP.
//!
//! The fuzz target and the test that replays its corpus share this file.

use spanmill_distributor::conversion::zipkin::Options;
use spanmill_distributor::conversion::{ConversionError, ThriftEncoding, jaeger, zipkin};

type Conversion = fn(&[u8]) -> Result<Vec<u8>, ConversionError>;

/// All conversions, by the prefix of their files in the corpus.
pub(crate) const ALL: [(&str, Conversion); 7] = [
    ("zipkin_v1_json", |bytes| zipkin::v1_json(bytes, PARSED)),
    ("zipkin_v2_json", |bytes| zipkin::v2_json(bytes, PARSED)),
    ("zipkin_protobuf", |bytes| {
        zipkin::list_of_spans(bytes, PARSED)
    }),
    ("jaeger_protobuf", jaeger::post_spans),
    ("jaeger_thrift_batch", jaeger::batch),
    ("jaeger_thrift_binary", |bytes| {
        jaeger::datagram(ThriftEncoding::Binary, bytes)
    }),
    ("jaeger_thrift_compact", |bytes| {
        jaeger::datagram(ThriftEncoding::Compact, bytes)
    }),
];

const PARSED: Options = Options {
    parse_string_tags: true,
    resource_tags: &[],
};

/// The largest size of the output as a multiple of the input. The shortest reference to a span
/// takes five bytes, and becomes a link of 70.
const MAX_GROWTH: usize = 32;

/// Converts `bytes`, which must not panic. The result must be an OTLP request of a limited size.
/// Returns its number of spans, including rejected ones.
pub(crate) fn check(bytes: &[u8], conversion: Conversion) -> u64 {
    let Ok(request) = conversion(bytes) else {
        return 0;
    };
    assert!(
        request.len() <= MAX_GROWTH * bytes.len(),
        "{} of {}",
        request.len(),
        bytes.len()
    );
    let checked = otlp::validate::check(&request);
    checked.expect("the output is an OTLP request").spans
}
