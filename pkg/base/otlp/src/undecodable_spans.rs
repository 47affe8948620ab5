//! Removes spans that cannot be decoded from a request.
//!
//! Most servers decode a request as a whole, and reject all of it for one such span.

use crate::copy_fields::{Keep, copy_fields};
use crate::fields::{GROUP_ITEMS, request};
use crate::protobuf_reader::{Fields, MAX_DEPTH, WireError};
use crate::schema::{Kind, Message, REQUEST, RESOURCE_SPANS, SCOPE_SPANS, SPAN};

/// Checks that a message and its submessages can be decoded, except those in the field `skipped`. Strings
/// are not checked for valid UTF-8, as in most decoders.
fn check(message: &[u8], of: &Message, skipped: Option<u32>, depth: u32) -> Result<(), WireError> {
    // Deeper messages count as valid, since decoders differ in how deep they go.
    if depth > MAX_DEPTH {
        return Ok(());
    }
    let mut fields = Fields::new(message);
    while let Some((number, value)) = fields.read()? {
        let Some(field) = of.fields.iter().find(|field| field.number == number) else {
            continue;
        };
        match field.kind {
            Kind::Message(inner) if skipped != Some(number) => {
                check(value.bytes(number)?, inner, None, depth + 1)?;
            }
            Kind::Message(_) | Kind::Text | Kind::Base64 | Kind::Id(_) => {
                _ = value.bytes(number)?
            }
            Kind::Bool | Kind::Enum(_) | Kind::Int64 | Kind::Uint32 => _ = value.varint(number)?,
            Kind::Fixed32 => _ = value.fixed32(number)?,
            Kind::Fixed64 | Kind::Double => _ = value.fixed64(number)?,
        }
    }
    Ok(())
}

/// Returns a request without the spans that cannot be decoded, or whose resource or scope cannot.
/// Returns `None` if there are none, and the request can be used as it is.
///
/// # Errors
///
/// [`WireError`] if the request itself is not protobuf.
pub fn remove(request: &[u8]) -> Result<Option<Vec<u8>>, WireError> {
    if check(request, &REQUEST, None, 0).is_ok() {
        return Ok(None);
    }
    let mut kept = Vec::with_capacity(request.len());
    copy_fields(
        request,
        request::RESOURCE_SPANS,
        &mut kept,
        |message, out| {
            if check(message, &RESOURCE_SPANS, Some(GROUP_ITEMS), 1).is_err() {
                return Ok(Keep::No);
            }
            copy_fields(message, GROUP_ITEMS, out, |message, out| {
                if check(message, &SCOPE_SPANS, Some(GROUP_ITEMS), 2).is_err() {
                    return Ok(Keep::No);
                }
                copy_fields(message, GROUP_ITEMS, out, |message, out| {
                    if check(message, &SPAN, None, 3).is_err() {
                        return Ok(Keep::No);
                    }
                    out.extend_from_slice(message);
                    Ok(Keep::Yes)
                })
            })
        },
    )?;
    Ok(Some(kept))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use proto::otlp::collector::ExportTraceServiceRequest;
    use proto::otlp::common::any_value::Value;
    use proto::otlp::common::{AnyValue, ArrayValue, KeyValue, KeyValueList};
    use proto::otlp::resource::Resource;
    use proto::otlp::trace::span::{Event, Link};
    use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status};

    use super::*;

    fn attribute(value: Value) -> KeyValue {
        KeyValue {
            key: "k".to_owned(),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        }
    }

    /// Makes a span with every field.
    fn span() -> Span {
        let list = KeyValueList {
            values: vec![attribute(Value::BytesValue(vec![1]))],
        };
        let array = ArrayValue {
            values: [Value::KvlistValue(list), Value::DoubleValue(0.5)]
                .map(|value| AnyValue { value: Some(value) })
                .into(),
        };
        let attributes = vec![attribute(Value::ArrayValue(array))];
        Span {
            trace_id: vec![1; 16],
            span_id: vec![2; 8],
            name: "n".to_owned(),
            kind: 3,
            start_time_unix_nano: 1,
            end_time_unix_nano: 2,
            events: vec![Event {
                time_unix_nano: 1,
                attributes: attributes.clone(),
                ..Event::default()
            }],
            links: vec![Link {
                trace_id: vec![1; 16],
                attributes: attributes.clone(),
                flags: 1,
                ..Link::default()
            }],
            status: Some(Status {
                message: "m".to_owned(),
                code: 2,
            }),
            attributes,
            flags: 1,
            ..Span::default()
        }
    }

    /// Changes each byte of a span.
    #[test]
    fn check_accepts_what_prost_decodes() {
        let encoded = span().encode_to_vec();
        let mut broken = 0;
        for index in 0..encoded.len() {
            for byte in [0, 1, 2, 5, 0x0a, 0x10, 0x7f, 0x80, 0xff] {
                let mut changed = encoded.clone();
                changed[index] = byte;
                let decoded = Span::decode(&changed[..]);
                let is_text = |error: &prost::DecodeError| error.to_string().contains("UTF-8");
                if decoded.as_ref().is_err_and(is_text) {
                    continue;
                }
                let checked = check(&changed, &SPAN, None, 3);
                assert_eq!(
                    checked.is_ok(),
                    decoded.is_ok(),
                    "{index}: {byte}: {checked:?}, {decoded:?}"
                );
                broken += u32::from(checked.is_err());
            }
        }
        assert!(broken > 100, "{broken}");
    }

    #[test]
    fn only_undecodable_spans_are_removed() {
        let scope = ScopeSpans {
            spans: vec![span(), span()],
            ..ScopeSpans::default()
        };
        let resource = Resource {
            attributes: vec![attribute(Value::IntValue(1))],
            ..Resource::default()
        };
        let good = ExportTraceServiceRequest {
            resource_spans: vec![ResourceSpans {
                resource: Some(resource),
                scope_spans: vec![scope],
                ..ResourceSpans::default()
            }],
        };
        let encoded = good.encode_to_vec();
        assert_eq!(remove(&encoded), Ok(None));

        // The name of the first span is longer than the span.
        let mut broken = encoded.clone();
        let name = encoded
            .windows(3)
            .position(|bytes| bytes == [0x2a, 1, b'n']);
        broken[name.unwrap() + 1] = 0x7f;
        let mut want = good.clone();
        want.resource_spans[0].scope_spans[0].spans.remove(0);
        let kept = remove(&broken).unwrap().unwrap();
        assert_eq!(ExportTraceServiceRequest::decode(&kept[..]), Ok(want));

        // An attribute of the resource: all of its spans are removed.
        let key = encoded
            .windows(3)
            .position(|bytes| bytes == [0x0a, 1, b'k']);
        let mut broken = encoded;
        broken[key.unwrap() + 1] = 0x7f;
        assert_eq!(remove(&broken), Ok(Some(Vec::new())));
    }
}
