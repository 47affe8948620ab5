//! Truncates long keys and values of attributes, and copies all other fields unchanged.

use encoding::protobuf::put_field;

use crate::fields::{
    any_value, event, key_value, link, request, resource, resource_spans, scope, scope_spans, span,
};
use crate::protobuf_reader::{Fields, WireError};

/// A request with truncated attributes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Truncated {
    /// The encoded request.
    pub request: Vec<u8>,
    /// The number of attributes with a truncated key or value.
    pub attributes: u64,
}

/// A part of a request that has attributes at any depth, or a part of an attribute.
#[derive(Clone, Copy)]
enum Message {
    Request,
    ResourceSpans,
    Resource,
    ScopeSpans,
    Scope,
    Span,
    Event,
    Link,
    Attribute,
    Value,
    Text,
}

impl Message {
    /// Returns the message in a field; `None` if it has nothing to truncate. Source:
    /// <https://github.com/open-telemetry/opentelemetry-proto/blob/main/opentelemetry/proto/trace/v1/trace.proto>.
    fn field(self, number: u32) -> Option<Self> {
        match (self, number) {
            (Self::Request, request::RESOURCE_SPANS) => Some(Self::ResourceSpans),
            (Self::ResourceSpans, resource_spans::RESOURCE) => Some(Self::Resource),
            (Self::ResourceSpans, resource_spans::SCOPE_SPANS) => Some(Self::ScopeSpans),
            (Self::ScopeSpans, scope_spans::SCOPE) => Some(Self::Scope),
            (Self::ScopeSpans, scope_spans::SPANS) => Some(Self::Span),
            (Self::Span, span::EVENTS) => Some(Self::Event),
            (Self::Span, span::LINKS) => Some(Self::Link),
            (Self::Resource, resource::ATTRIBUTES)
            | (Self::Scope, scope::ATTRIBUTES)
            | (Self::Span, span::ATTRIBUTES)
            | (Self::Event, event::ATTRIBUTES)
            | (Self::Link, link::ATTRIBUTES) => Some(Self::Attribute),
            (Self::Attribute, key_value::VALUE) => Some(Self::Value),
            (Self::Attribute, key_value::KEY) | (Self::Value, any_value::STRING_VALUE) => {
                Some(Self::Text)
            }
            _ => None,
        }
    }

    /// Returns whether an error in this message affects only its own span, scope or resource. It is
    /// ignored here then, and found when the span is read.
    fn is_validated_separately(self) -> bool {
        !matches!(
            self,
            Self::Request | Self::ResourceSpans | Self::ScopeSpans | Self::Value
        )
    }
}

/// Truncates keys and text values of attributes to `max` bytes, on resources, scopes, spans, events
/// and links. Returns `None` if all are short enough.
///
/// Text is cut between characters. Values in lists and maps are not truncated, and spans that are
/// not protobuf stay unchanged. A message of up to `max` bytes cannot have a longer attribute and
/// is not read, so that usual spans cost one comparison.
///
/// # Errors
///
/// [`WireError`] if the request, a `ResourceSpans` or a `ScopeSpans` is not protobuf.
pub fn truncate_attributes(request: &[u8], max: usize) -> Result<Option<Truncated>, WireError> {
    truncate(Message::Request, request, max)
}

/// Returns a copy of a message with truncated attributes. Nothing is copied unless one is too long.
fn truncate(message: Message, bytes: &[u8], max: usize) -> Result<Option<Truncated>, WireError> {
    if bytes.len() <= max {
        return Ok(None);
    }
    if let Message::Text = message {
        return Ok(Some(Truncated {
            request: truncate_text(bytes, max).to_vec(),
            attributes: 1,
        }));
    }
    let (mut copy, mut attributes) = (Vec::new(), 0);
    let (mut fields, mut uncopied) = (Fields::new(bytes), bytes);
    loop {
        let start = uncopied.len() - fields.rest().len();
        let Some((number, value)) = fields.read()? else {
            break;
        };
        let Some(inner) = message.field(number) else {
            continue;
        };
        let shorter = match truncate(inner, value.bytes(number)?, max) {
            Err(_) if inner.is_validated_separately() => None,
            result => result?,
        };
        if let Some(shorter) = shorter {
            copy.reserve_exact(bytes.len().saturating_sub(copy.len()));
            copy.extend_from_slice(uncopied.split_at(start).0);
            put_field(&mut copy, number, &shorter.request);
            attributes += shorter.attributes;
            uncopied = fields.rest();
        }
    }
    if attributes == 0 {
        return Ok(None);
    }
    copy.extend_from_slice(uncopied);
    Ok(Some(Truncated {
        request: copy,
        // An attribute counts once, also if both its key and its value are too long.
        attributes: match message {
            Message::Attribute => 1,
            _ => attributes,
        },
    }))
}

/// Returns the first `max` bytes of a text at most, without an incomplete character at the end.
pub fn truncate_text(text: &[u8], max: usize) -> &[u8] {
    let Some((short, rest)) = text.split_at_checked(max) else {
        return text;
    };
    let is_inside = |byte: &u8| byte & 0xc0 == 0x80;
    if !rest.first().is_some_and(is_inside) {
        return short;
    }
    // A character in UTF-8 has one first byte and up to three others. With more of these it is not
    // text.
    let inside = short
        .iter()
        .rev()
        .take(3)
        .take_while(|byte| is_inside(byte));
    let end = short.len() - inside.count();
    short.get(..end.saturating_sub(1)).unwrap_or(short)
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use proto::otlp::collector::ExportTraceServiceRequest;
    use proto::otlp::common::any_value::Value;
    use proto::otlp::common::{AnyValue, InstrumentationScope, KeyValue};
    use proto::otlp::resource::Resource;
    use proto::otlp::trace::span::{Event, Link};
    use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};

    use super::*;

    fn attribute(key: &str, value: Value) -> KeyValue {
        KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        }
    }

    fn text(key: &str, value: &str) -> KeyValue {
        attribute(key, Value::StringValue(value.to_owned()))
    }

    /// Makes a request with these attributes on every message that can have some, and a span
    /// without any.
    fn request(attributes: &[KeyValue]) -> ExportTraceServiceRequest {
        let attributes = attributes.to_vec();
        let span = Span {
            name: "a".repeat(100),
            trace_id: vec![1; 16],
            attributes: attributes.clone(),
            events: vec![Event {
                name: "b".repeat(100),
                attributes: attributes.clone(),
                ..Event::default()
            }],
            links: vec![Link {
                trace_state: "c".repeat(100),
                attributes: attributes.clone(),
                ..Link::default()
            }],
            ..Span::default()
        };
        let plain = Span {
            name: "plain".repeat(100),
            ..Span::default()
        };
        ExportTraceServiceRequest {
            resource_spans: vec![ResourceSpans {
                resource: Some(Resource {
                    attributes: attributes.clone(),
                    ..Resource::default()
                }),
                scope_spans: vec![ScopeSpans {
                    scope: Some(InstrumentationScope {
                        name: "d".repeat(100),
                        attributes,
                        ..InstrumentationScope::default()
                    }),
                    spans: vec![span, plain],
                    schema_url: "e".repeat(100),
                }],
                schema_url: "f".repeat(100),
            }],
        }
    }

    #[test]
    fn request_with_short_attributes_is_not_rewritten() {
        let exact = request(&[text(&"k".repeat(20), &"v".repeat(20))]).encode_to_vec();
        assert_eq!(truncate_attributes(&exact, 20), Ok(None));
        assert_eq!(truncate_attributes(&[], 20), Ok(None));
        let bytes = attribute("k", Value::BytesValue(vec![1; 50]));
        assert_eq!(
            truncate_attributes(&request(&[bytes]).encode_to_vec(), 20),
            Ok(None)
        );
    }

    #[test]
    fn long_keys_and_values_are_truncated_on_all_messages() {
        let kept = [
            attribute("n", Value::IntValue(-5)),
            attribute("bytes", Value::BytesValue(vec![1; 50])),
            text("short", "stays"),
        ];
        let with = |first: KeyValue, second: KeyValue| {
            let mut all = kept.to_vec();
            all.extend([first, second]);
            request(&all)
        };
        let sent = with(text(&"k".repeat(21), "v"), text("key", &"v".repeat(5_000)));
        let want = with(text(&"k".repeat(20), "v"), text("key", &"v".repeat(20)));
        let cut = truncate_attributes(&sent.encode_to_vec(), 20)
            .unwrap()
            .unwrap();
        assert_eq!(cut.attributes, 5 * 2);
        let got = ExportTraceServiceRequest::decode(&cut.request[..]).unwrap();
        assert_eq!(got, want);
    }

    #[test]
    fn text_is_truncated_between_characters() {
        for (text, max, want) in [
            ("abcdef", 4, "abcd"),
            ("abcä", 4, "abc"),
            ("abä!", 4, "abä"),
            ("a€€", 4, "a€"),
            ("a€€", 3, "a"),
            ("a\u{1f600}z", 4, "a"),
            ("a\u{1f600}z", 5, "a\u{1f600}"),
        ] {
            let got = truncate_text(text.as_bytes(), max);
            assert_eq!(std::str::from_utf8(got).unwrap(), want, "{text} {max}");
        }
        assert_eq!(truncate_text(&[0x80; 10], 8).len(), 4);
    }

    #[test]
    fn invalid_span_is_unchanged_and_the_next_one_truncated() {
        let scope = |spans: &[&[u8]]| {
            let mut scope_spans = Vec::new();
            for span in spans {
                put_field(&mut scope_spans, 2, span);
            }
            let mut resource_spans = Vec::new();
            put_field(&mut resource_spans, 2, &scope_spans);
            let mut request = Vec::new();
            put_field(&mut request, 1, &resource_spans);
            request
        };
        let of = |value: &str| {
            let span = Span {
                attributes: vec![text("k", value)],
                ..Span::default()
            };
            span.encode_to_vec()
        };
        // The message ends within a field.
        let mut broken = of(&"v".repeat(50));
        broken.pop();
        let sent = scope(&[&broken, &of(&"v".repeat(30))]);
        let cut = truncate_attributes(&sent, 20).unwrap().unwrap();
        assert_eq!(cut.attributes, 1);
        assert_eq!(cut.request, scope(&[&broken, &of(&"v".repeat(20))]));
        let frame = [0x0a, 100, 1];
        assert_eq!(truncate_attributes(&frame, 1), Err(WireError::Truncated));
    }
}
