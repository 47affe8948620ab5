//! Removes attributes from a request, for example because they contain personal data.

use encoding::protobuf::put_field;
use otlp::fields::{event, link, request, resource, resource_spans, scope, scope_spans, span};
use otlp::protobuf_reader::Fields;
use otlp::{KeyValue, WireError};
use telemetry::Expected as _;

/// Where attributes are in a message, and in which of its fields are messages with more of them.
struct Message {
    attributes: Option<u32>,
    inner: &'static [(u32, &'static Message)],
}

const fn with_attributes(field: u32, inner: &'static [(u32, &'static Message)]) -> Message {
    Message {
        attributes: Some(field),
        inner,
    }
}

static RESOURCE: Message = with_attributes(resource::ATTRIBUTES, &[]);
static SCOPE: Message = with_attributes(scope::ATTRIBUTES, &[]);
static EVENT: Message = with_attributes(event::ATTRIBUTES, &[]);
static LINK: Message = with_attributes(link::ATTRIBUTES, &[]);
static SPAN: Message = with_attributes(
    span::ATTRIBUTES,
    &[(span::EVENTS, &EVENT), (span::LINKS, &LINK)],
);
static SCOPE_SPANS: Message = Message {
    attributes: None,
    inner: &[(scope_spans::SCOPE, &SCOPE), (scope_spans::SPANS, &SPAN)],
};
static RESOURCE_SPANS: Message = Message {
    attributes: None,
    inner: &[
        (resource_spans::RESOURCE, &RESOURCE),
        (resource_spans::SCOPE_SPANS, &SCOPE_SPANS),
    ],
};
static REQUEST: Message = Message {
    attributes: None,
    inner: &[(request::RESOURCE_SPANS, &RESOURCE_SPANS)],
};

/// Returns a request without the attributes that have one of these keys. Messages inside it that are not
/// valid protobuf are left out.
///
/// # Errors
///
/// [`WireError`] if the request itself is not valid.
pub fn remove(request: &[u8], keys: &[String]) -> Result<Vec<u8>, WireError> {
    let mut out = Vec::with_capacity(request.len());
    copy(request, &REQUEST, keys, &mut out)?;
    Ok(out)
}

fn copy(
    message: &[u8],
    kind: &Message,
    keys: &[String],
    out: &mut Vec<u8>,
) -> Result<(), WireError> {
    let mut fields = Fields::new(message);
    loop {
        let before = fields.rest();
        let Some((number, value)) = fields.read()? else {
            return Ok(());
        };
        if kind.attributes == Some(number) {
            let attribute = KeyValue::parse(value.bytes(number)?)?;
            if keys.iter().any(|key| key.as_bytes() == attribute.key) {
                continue;
            }
        }
        if let Some((_, inner)) = kind.inner.iter().find(|(field, _)| *field == number) {
            let mut content = Vec::new();
            if copy(value.bytes(number)?, inner, keys, &mut content).is_ok() {
                put_field(out, number, &content);
            }
            continue;
        }
        let length = before.len() - fields.rest().len();
        out.extend_from_slice(before.get(..length).expected().unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use proto::otlp::trace::span;

    use super::*;
    use crate::testing::{record, service, span, text};

    #[test]
    fn attributes_are_removed_everywhere_and_the_rest_is_kept() {
        let spans = |has_secrets: bool| {
            let attributes = |key: &str| {
                let mut attributes = vec![text(key, "x")];
                if has_secrets {
                    attributes.insert(0, text("user.email", "a@b"));
                }
                attributes
            };
            let mut only = span(1, 1, 0, 10, "only");
            only.attributes = attributes("http.route");
            only.events = vec![span::Event {
                attributes: attributes("exception.type"),
                ..span::Event::default()
            }];
            only.links = vec![span::Link {
                attributes: attributes("why"),
                ..span::Link::default()
            }];
            let mut service = service("web", vec![only]);
            if let Some(resource) = &mut service.resource {
                resource.attributes.extend(attributes("host"));
            }
            record(vec![service]).request
        };
        let keys = ["user.email".to_owned()];
        assert_eq!(remove(&spans(true), &keys).unwrap(), spans(false));
        assert_eq!(remove(&spans(true), &[]).unwrap(), spans(true));
    }
}
