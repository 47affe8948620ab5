//! Splits requests into chunks that are below the usual message limit of gRPC servers.
//!
//! A request is always split into the same chunks, so that the chunks of a client's retry can be
//! deduplicated by their bytes.

use bytes::Bytes;
use otlp::Request;
use otlp::fields::{request, resource_spans, scope_spans};
use otlp::protobuf_reader::Fields;

/// The default message limit of gRPC servers.
const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// The largest size of the tag and length of a resource, a scope or a span.
const FRAME_BYTES: usize = 6;

/// Splits a request that is too long into chunks. Each span is in one of them, in the same order.
///
/// A chunk is above the limit only if a single span is, or if the resource or scope of its spans is
/// very long.
pub(super) fn split_into_chunks(request: &Bytes) -> Vec<Bytes> {
    chunks_within(request, MAX_MESSAGE_BYTES)
}

fn chunks_within(request: &Bytes, max_bytes: usize) -> Vec<Bytes> {
    if request.len() <= max_bytes {
        return vec![request.clone()];
    }
    let mut by_span = chunk_indexes(request, max_bytes).into_iter();
    match otlp::split::split(request, |_| by_span.next()) {
        Ok(split) => split
            .shares
            .into_iter()
            .map(|chunk| chunk.request)
            .collect(),
        // An error is ignored here: the endpoint that gets the request reports it.
        Err(_) => vec![request.clone()],
    }
}

/// Returns the index of the chunk for each span.
fn chunk_indexes(request: &[u8], max_bytes: usize) -> Vec<u16> {
    let mut chunks = Vec::new();
    let (mut chunk, mut bytes) = (0_u16, 0);
    let request_bytes = bytes_besides(request::RESOURCE_SPANS, request);
    // The bytes of the next span's resource and scope that the current chunk has already.
    let mut shared_bytes = 0;
    for resource in Request::new(request).resource_spans().map_while(Result::ok) {
        let resource_bytes =
            request_bytes + bytes_besides(resource_spans::SCOPE_SPANS, resource.as_bytes());
        shared_bytes = shared_bytes.min(request_bytes);
        for scope in resource.scope_spans().map_while(Result::ok) {
            let scope_bytes = resource_bytes + bytes_besides(scope_spans::SPANS, scope.as_bytes());
            shared_bytes = shared_bytes.min(resource_bytes);
            for span in scope.spans().map_while(Result::ok) {
                let added = scope_bytes - shared_bytes + FRAME_BYTES + span.len();
                let is_full = bytes > 0 && bytes + added > max_bytes;
                // The next chunk needs another copy of the resource and scope. If these are long,
                // the current chunk exceeds the limit instead: all chunks together could otherwise
                // be many times as long as the request.
                if is_full && shared_bytes <= max_bytes / 4 {
                    chunk = chunk.saturating_add(1);
                    bytes = shared_bytes;
                }
                bytes += added;
                shared_bytes = scope_bytes;
                chunks.push(chunk);
            }
        }
    }
    chunks
}

/// Returns the size of a message with its tag and length, without the fields of number `inner`.
fn bytes_besides(inner: u32, message: &[u8]) -> usize {
    let mut fields = Fields::new(message);
    let mut bytes = FRAME_BYTES;
    loop {
        let before = fields.rest().len();
        match fields.read() {
            Ok(Some((number, _))) if number == inner => {}
            Ok(Some(_)) => bytes += before - fields.rest().len(),
            Ok(None) | Err(_) => return bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use proto::otlp::collector::ExportTraceServiceRequest;
    use proto::otlp::trace::{ResourceSpans, Span};

    use super::*;
    use crate::test_fixtures::{request, span};

    /// Makes a request of three resources, each with a schema URL of `url_bytes` bytes and 20 spans
    /// of some 100 bytes.
    fn long(url_bytes: usize) -> ExportTraceServiceRequest {
        let resource = |first: usize| {
            let spans = (first..first + 20).map(|number| span(&format!("{number:0>70}")));
            ResourceSpans {
                schema_url: "x".repeat(url_bytes),
                ..request(spans.collect()).resource_spans.remove(0)
            }
        };
        ExportTraceServiceRequest {
            resource_spans: [0, 20, 40].map(resource).into(),
        }
    }

    /// Returns each span with the schema URL of its resource.
    fn spans(request: &ExportTraceServiceRequest) -> Vec<(String, Span)> {
        let of = |resource: &ResourceSpans| {
            let scopes = resource.scope_spans.iter();
            let spans = scopes.flat_map(|scope| scope.spans.clone());
            let url = &resource.schema_url;
            spans.map(|span| (url.clone(), span)).collect::<Vec<_>>()
        };
        request.resource_spans.iter().flat_map(of).collect()
    }

    fn split(whole: &ExportTraceServiceRequest, max_bytes: usize) -> Vec<Bytes> {
        let chunks = chunks_within(&whole.encode_to_vec().into(), max_bytes);
        let decode = |chunk: &Bytes| ExportTraceServiceRequest::decode(chunk.clone()).unwrap();
        let found: Vec<_> = chunks.iter().map(decode).collect();
        let found: Vec<_> = found.iter().flat_map(spans).collect();
        assert_eq!(found, spans(whole));
        chunks
    }

    #[test]
    fn chunks_are_below_the_limit_and_have_every_span_once_in_order() {
        for url_bytes in [0, 50, 200] {
            let whole = long(url_bytes);
            for max_bytes in [1_000, 1_500, 2_000, 5_000] {
                let chunks = split(&whole, max_bytes);
                let longest = chunks.iter().map(Bytes::len).max().unwrap();
                assert!(longest <= max_bytes, "{longest} of {max_bytes}");
                let fewest = whole.encoded_len() / max_bytes;
                assert!(chunks.len() <= 2 * fewest + 1, "{} chunks", chunks.len());
            }
        }
    }

    #[test]
    fn request_below_the_limit_is_not_copied() {
        let whole = Bytes::from(long(10).encode_to_vec());
        let chunks = chunks_within(&whole, whole.len());
        assert_eq!(chunks.len(), 1);
        assert_eq!(chunks[0].as_ptr(), whole.as_ptr());
        assert!(chunks_within(&whole, whole.len() - 1).len() > 1);
    }

    #[test]
    fn long_resource_is_not_repeated_for_each_span() {
        let chunks = split(&long(990), 1_000);
        assert_eq!(chunks.len(), 3, "one for each resource");
    }
}
