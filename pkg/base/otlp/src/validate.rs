//! Validates a request before it goes to a generator, and removes spans with invalid ids.
//!
//! Only the structure of the request and the ids of its spans are read here. The generator finds
//! errors in other fields when it reads them. Where this differs from Tempo is in
//! `docs/concepts/differences-from-tempo.md`.

use crate::copy_fields::{Keep, copy_fields};
use crate::fields::{request, resource_spans, scope_spans, span};
use crate::protobuf_reader::{Fields, WireError};
use crate::view::Request;

/// The reason for which a span was rejected. The names of variants are label values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum SpanRejection {
    /// The trace id is not 16 bytes long, or all zero.
    InvalidTraceId,
    /// The span id is not 8 bytes long, or all zero.
    InvalidSpanId,
    /// The span is not protobuf.
    MalformedSpan,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The number of spans in the request, including rejected ones.
    pub spans: u64,
    /// The number of rejected spans by reason.
    pub rejected: RejectedSpans,
    /// An upper limit for the size of all attributes in bytes. It is the size of the longest span,
    /// or of the other fields of one `ResourceSpans`.
    pub longest_attribute: usize,
    /// The request without the rejected spans; `None` if there are none, and the request can be used
    /// as it is.
    pub rewritten: Option<Vec<u8>>,
}

/// The number of rejected spans by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RejectedSpans([u64; <SpanRejection as strum::VariantArray>::VARIANTS.len()]);

#[expect(clippy::indexing_slicing, reason = "each reason has an element")]
impl RejectedSpans {
    /// Returns the number of all rejected spans.
    pub fn total(self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns the number of spans that were rejected for one reason.
    pub fn count(self, reason: SpanRejection) -> u64 {
        self.0[reason as usize]
    }

    fn add(&mut self, reason: SpanRejection) {
        self.0[reason as usize] += 1;
    }
}

/// Checks a request.
///
/// # Errors
///
/// [`WireError`] if the request, a `ResourceSpans` or a `ScopeSpans` is not protobuf. Then none of
/// its spans can be trusted. Also if it is a message of another protocol.
pub fn check(request: &[u8]) -> Result<Checked, WireError> {
    let mut checked = Checked::default();
    for resource_spans in Request::new(request).resource_spans() {
        let resource_spans = resource_spans?;
        let mut other_bytes = resource_spans.as_bytes().len();
        for scope_spans in resource_spans.scope_spans() {
            for span in scope_spans?.spans() {
                let span = span?;
                checked.spans += 1;
                checked.longest_attribute = checked.longest_attribute.max(span.len());
                // Its tag and length take two bytes at least.
                other_bytes = other_bytes.saturating_sub(span.len() + 2);
                if let Err(reason) = check_span(span) {
                    checked.rejected.add(reason);
                }
            }
        }
        checked.longest_attribute = checked.longest_attribute.max(other_bytes);
    }
    if checked.rejected.total() > 0 {
        checked.rewritten = Some(without_rejected(request)?);
    }
    if checked.spans == 0 {
        check_without_spans(request).map_err(|_| WireError::OtherFormat)?;
    }
    Ok(checked)
}

/// Checks that a request without spans is OTLP. Readers skip unknown fields, so a message of another protocol can look
/// like an empty request, and its sender would never learn that nothing counts.
#[cold]
fn check_without_spans(request: &[u8]) -> Result<(), WireError> {
    for message in Request::new(request).resource_spans() {
        let mut fields = Fields::new(message?.as_bytes());
        let (mut has_span_id, mut has_unknown) = (false, false);
        while let Some((number, value)) = fields.read()? {
            match number {
                resource_spans::RESOURCE => {
                    let mut resource = Fields::new(value.bytes(number)?);
                    while resource.read()?.is_some() {}
                }
                resource_spans::SCOPE_SPANS => {}
                // A span of Zipkin has its id here. No URL of a schema is that short.
                resource_spans::SCHEMA_URL => has_span_id = value.bytes(number)?.len() == 8,
                _ => has_unknown = true,
            }
        }
        // An unknown field alone can be one of a later OTLP.
        if has_span_id && has_unknown {
            return Err(WireError::OtherFormat);
        }
    }
    Ok(())
}

/// Checks the ids of one encoded span.
///
/// All SDKs encode the ids first, so that usually only two fields are read.
fn check_span(span: &[u8]) -> Result<(), SpanRejection> {
    if let [span::TRACE_ID_TAG, 16, rest @ ..] = span
        && let Some((trace_id, [span::SPAN_ID_TAG, 8, rest @ ..])) = rest.split_first_chunk::<16>()
        && let Some((span_id, rest)) = rest.split_first_chunk::<8>()
        // A further field with the same number would replace an id. That is checked only for the
        // next field: no SDK writes an id twice, and the generator uses the last one in any case.
        && u128::from_ne_bytes(*trace_id) != 0
        && u64::from_ne_bytes(*span_id) != 0
        && !matches!(rest, [span::TRACE_ID_TAG | span::SPAN_ID_TAG, ..])
    {
        return Ok(());
    }
    let mut fields = Fields::new(span);
    let (mut trace_id, mut span_id) = (&[][..], &[][..]);
    let malformed = |_| SpanRejection::MalformedSpan;
    while let Some((number, value)) = fields.read().map_err(malformed)? {
        match number {
            span::TRACE_ID => trace_id = value.bytes(number).map_err(malformed)?,
            span::SPAN_ID => span_id = value.bytes(number).map_err(malformed)?,
            _ => {}
        }
    }
    if trace_id.len() != 16 || trace_id.iter().all(|byte| *byte == 0) {
        return Err(SpanRejection::InvalidTraceId);
    }
    if span_id.len() != 8 || span_id.iter().all(|byte| *byte == 0) {
        return Err(SpanRejection::InvalidSpanId);
    }
    Ok(())
}

/// Copies a request without the rejected spans.
fn without_rejected(request: &[u8]) -> Result<Vec<u8>, WireError> {
    let mut kept = Vec::with_capacity(request.len());
    copy_fields(
        request,
        request::RESOURCE_SPANS,
        &mut kept,
        |resource_spans, out| {
            copy_fields(
                resource_spans,
                resource_spans::SCOPE_SPANS,
                out,
                |scope_spans, out| {
                    copy_fields(scope_spans, scope_spans::SPANS, out, |span, out| {
                        if check_span(span).is_err() {
                            return Ok(Keep::No);
                        }
                        out.extend_from_slice(span);
                        Ok(Keep::Yes)
                    })
                },
            )
        },
    )?;
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::otlp::collector::ExportTraceServiceRequest;
    use proto::otlp::resource::Resource;
    use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};

    use super::*;

    fn span(name: &str, trace_id: &[u8], span_id: &[u8]) -> Span {
        Span {
            name: name.to_owned(),
            trace_id: trace_id.to_vec(),
            span_id: span_id.to_vec(),
            ..Span::default()
        }
    }

    fn request(spans: Vec<Span>) -> ExportTraceServiceRequest {
        ExportTraceServiceRequest {
            resource_spans: vec![ResourceSpans {
                resource: Some(Resource::default()),
                scope_spans: vec![ScopeSpans {
                    spans,
                    schema_url: "url".to_owned(),
                    ..ScopeSpans::default()
                }],
                ..ResourceSpans::default()
            }],
        }
    }

    #[test]
    fn valid_request_is_not_rewritten() {
        let bytes = request(vec![span("a", &[1; 16], &[1; 8])]).encode_to_vec();
        assert_eq!(
            check(&bytes),
            Ok(Checked {
                spans: 1,
                longest_attribute: 31,
                ..Checked::default()
            })
        );
        assert_eq!(check(&[]), Ok(Checked::default()));
    }

    #[test]
    fn longest_attribute_is_limited_by_spans_and_other_fields_of_a_resource() {
        let mut request = request(vec![span("a", &[1; 16], &[1; 8])]);
        let one = check(&request.encode_to_vec()).unwrap().longest_attribute;
        let two = [&request.resource_spans[..], &request.resource_spans].concat();
        request.resource_spans = two;
        request.resource_spans[1].schema_url = "u".repeat(100);
        let checked = check(&request.encode_to_vec()).unwrap();
        assert_eq!(one, 31);
        assert!(
            (100..131).contains(&checked.longest_attribute),
            "{checked:?}"
        );
    }

    #[test]
    fn only_invalid_spans_are_removed() {
        let good = [span("a", &[1; 16], &[1; 8]), span("z", &[2; 16], &[2; 8])];
        let bytes = request(vec![
            good[0].clone(),
            span("short trace", &[1; 15], &[1; 8]),
            span("long trace", &[1; 17], &[1; 8]),
            span("zero trace", &[0; 16], &[1; 8]),
            span("no span id", &[1; 16], &[]),
            span("zero span id", &[1; 16], &[0; 8]),
            good[1].clone(),
        ])
        .encode_to_vec();
        let checked = check(&bytes).unwrap();
        assert_eq!(
            (checked.spans, checked.rejected),
            (7, RejectedSpans([3, 2, 0]))
        );
        let kept = ExportTraceServiceRequest::decode(&checked.rewritten.unwrap()[..]).unwrap();
        assert_eq!(kept, request(good.to_vec()));
    }

    #[test]
    fn ids_after_other_fields_are_found() {
        let mut late = vec![0x2a, 1, b'n'];
        late.extend([0x12, 8, 1, 1, 1, 1, 1, 1, 1, 1, 0x0a, 16]);
        late.extend([3; 16]);
        assert_eq!(check_span(&late), Ok(()));
        late.push(0x0a);
        assert_eq!(check_span(&late), Err(SpanRejection::MalformedSpan));
        late.push(0);
        assert_eq!(check_span(&late), Err(SpanRejection::InvalidTraceId));
    }

    #[test]
    fn message_of_another_protocol_is_no_empty_request() {
        let field = |number: u8, data: &[u8]| [&[number << 3 | 2, data.len() as u8], data].concat();
        // Root spans of Zipkin. The second trace id happens to be valid protobuf.
        for (trace_id, name) in [([0x7f; 16], Vec::new()), ([0x10; 16], field(5, b"get"))] {
            let span = [field(1, &trace_id), field(3, &[1; 8]), name].concat();
            assert_eq!(check(&field(1, &span)), Err(WireError::OtherFormat));
        }
        assert_eq!(
            check(&request(Vec::new()).encode_to_vec()).unwrap().spans,
            0
        );
        // A later OTLP can have more fields.
        let later = [field(3, b"https://example.com/1.0"), field(5, b"new")].concat();
        assert_eq!(check(&field(1, &later)).unwrap().spans, 0);
    }

    #[test]
    fn request_with_an_invalid_structure_is_rejected() {
        assert_eq!(check(&[0x0a, 9, 1]), Err(WireError::Truncated));
        assert_eq!(check(b"not protobuf"), Err(WireError::InvalidTag));
    }
}
