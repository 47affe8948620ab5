//! Decodes Zipkin's JSON of version 1.

use serde::Deserialize;

use super::super::attributes::{Attributes, Text, Value};
use super::super::otlp_output::{Event, LimitedList, Scope, Span, SpanKind, StatusCode};
use super::json::{EndpointJson, Micros, Str};
use super::resource::move_tags;
use super::{Converted, Endpoint, Options, parse_value, set_remote_endpoint, status_code};

/// The service name of spans without an annotation that has one.
const UNKNOWN_SERVICE: &[u8] = b"unknown-service";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct SpanJson<'a> {
    #[serde(borrow)]
    trace_id: Str<'a>,
    #[serde(borrow)]
    id: Str<'a>,
    #[serde(borrow)]
    parent_id: Str<'a>,
    #[serde(borrow)]
    name: Str<'a>,
    timestamp: Micros,
    duration: Micros,
    #[serde(borrow)]
    annotations: LimitedList<AnnotationJson<'a>>,
    #[serde(borrow)]
    binary_annotations: LimitedList<BinaryAnnotationJson<'a>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct AnnotationJson<'a> {
    timestamp: Micros,
    #[serde(borrow)]
    value: Str<'a>,
    #[serde(borrow)]
    endpoint: Option<EndpointJson<'a>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BinaryAnnotationJson<'a> {
    #[serde(borrow)]
    key: Str<'a>,
    #[serde(borrow)]
    value: Str<'a>,
    #[serde(borrow)]
    endpoint: Option<EndpointJson<'a>>,
}

/// Decodes and converts a span.
pub(super) fn span<'a>(text: &'a str, options: Options<'_>) -> serde_json::Result<Converted<'a>> {
    let json: SpanJson<'_> = serde_json::from_str(text)?;
    let mut span = Span {
        trace_id: json.trace_id.id(),
        span_id: json.id.id(),
        parent_span_id: json.parent_id.id().filter(|parent| *parent != [0; 8]),
        name: json.name.text(),
        ..Span::default()
    };
    span.events = LimitedList::with_dropped(json.annotations.dropped);
    let (endpoint_of_kind, event_service) = annotations(json.annotations.kept, &mut span);
    let service = binary_annotations(json.binary_annotations, &mut span);
    let mut endpoint = endpoint_of_kind.unwrap_or_default();
    for fallback in [service, event_service] {
        if endpoint.service_name.is_empty() {
            endpoint.service_name = fallback;
        }
    }
    let mut resource = resource(endpoint);
    move_tags(options.resource_tags, &mut span.attributes, &mut resource);
    if options.parse_string_tags {
        let tags = span.attributes.iter_mut();
        tags.for_each(|(_, value)| parse_value(value));
    }
    if json.timestamp.0 != 0 {
        span.start = json.timestamp.0.saturating_mul(1_000);
        let duration = json.duration.0.saturating_mul(1_000);
        span.end = span.start.saturating_add(duration);
    }
    if span.start == 0 {
        let absent = "otel.zipkin.absentField.startTime";
        span.attributes.set(absent, Value::Bool(true));
    }
    Ok(Converted {
        resource,
        scope: Scope::default(),
        span,
    })
}

/// Reads the kind, time and events from annotations.
///
/// Returns the endpoint of the first annotation for a known event, such as `cs` for "client send",
/// and the service name of the first other annotation.
fn annotations<'a>(
    list: Vec<AnnotationJson<'a>>,
    span: &mut Span<'a>,
) -> (Option<Endpoint<'a>>, Text<'a>) {
    let (mut endpoint_of_kind, mut event_service) = (None, Text::default());
    for annotation in list {
        if annotation.value.0.is_empty() {
            continue;
        }
        let time = annotation.timestamp.0.saturating_mul(1_000);
        span.end = span.end.max(time);
        if span.start == 0 || time < span.start {
            span.start = time;
        }
        let kind = match &*annotation.value.0 {
            "cs" | "cr" => SpanKind::Client,
            "ss" | "sr" => SpanKind::Server,
            "ms" => SpanKind::Producer,
            "mr" => SpanKind::Consumer,
            _ => {
                if event_service.is_empty() {
                    let endpoint = annotation.endpoint.unwrap_or_default().endpoint();
                    event_service = endpoint.service_name;
                }
                span.events.push(Event {
                    time,
                    name: annotation.value.text(),
                    attributes: Attributes::default(),
                });
                continue;
            }
        };
        if span.kind == SpanKind::Unspecified {
            span.kind = kind;
        }
        if endpoint_of_kind.is_none() {
            let endpoint = annotation.endpoint.map(EndpointJson::endpoint);
            endpoint_of_kind = endpoint.filter(|endpoint| !endpoint.service_name.is_empty());
        }
    }
    (endpoint_of_kind, event_service)
}

/// Reads attributes, the remote endpoint and the status from binary annotations.
///
/// Returns a service name that is used if other annotations have none: that of the last endpoint,
/// or the local component.
fn binary_annotations<'a>(
    list: LimitedList<BinaryAnnotationJson<'a>>,
    span: &mut Span<'a>,
) -> Text<'a> {
    let (mut endpoint_service, mut component) = (Text::default(), Text::default());
    let mut tags = Attributes::default();
    tags.dropped += list.dropped;
    for annotation in list.kept {
        let endpoint = annotation.endpoint.map(EndpointJson::endpoint);
        let mut key = annotation.key.text();
        if matches!(&*key, b"sa" | b"ca" | b"ma") && endpoint.is_some() {
            // The address of the other side. Its value is always `true`.
            set_remote_endpoint(&mut tags, endpoint.unwrap_or_default());
            continue;
        }
        if let Some(endpoint) = endpoint
            && !endpoint.service_name.is_empty()
        {
            endpoint_service = endpoint.service_name;
        }
        let value = annotation.value.text();
        if *key == *b"lc" {
            key = Text::Borrowed(b"component");
            component = value.clone();
        }
        tags.push(key, Value::Text(value));
    }
    tags.deduplicate();
    (span.status_code, span.status_message) = status(&mut tags);
    span.attributes = tags;
    if endpoint_service.is_empty() {
        component
    } else {
        endpoint_service
    }
}

/// Returns the status, from the tags of OpenCensus, else of OpenTelemetry, else `error`, else the
/// HTTP status.
fn status<'a>(tags: &mut Attributes<'a>) -> (StatusCode, Text<'a>) {
    let census = tags
        .take(b"census.status_code")
        .and_then(|code| code.as_int());
    let census_message = tags
        .take_text(b"census.status_description")
        .or_else(|| tags.take_text(b"opencensus.status_description"));
    let declared = tags.take_text(b"otel.status_code");
    let message = tags.take_text(b"otel.status_description");
    let error = tags.take(b"error");
    if let Some(code) = census {
        let code = match code {
            0 => StatusCode::Ok,
            _ => StatusCode::Error,
        };
        return (code, census_message.unwrap_or_default());
    }
    if let Some(declared) = declared {
        let code = match &*declared {
            b"1" => StatusCode::Ok,
            b"2" => StatusCode::Error,
            name => status_code(name),
        };
        return (code, message.unwrap_or_default());
    }
    if error.is_some() {
        let message = census_message.or(message).unwrap_or_default();
        return (StatusCode::Error, message);
    }
    match tags.get(b"http.status_code").and_then(Value::as_int) {
        None | Some(100..400) => Default::default(),
        Some(_) => {
            let message = tags.get(b"http.status_message").cloned();
            let message = message.map(Value::into_text).unwrap_or_default();
            (StatusCode::Error, message)
        }
    }
}

fn resource(endpoint: Endpoint<'_>) -> Attributes<'_> {
    let mut resource = Attributes::default();
    let service = match endpoint.service_name.is_empty() {
        true => Text::Borrowed(UNKNOWN_SERVICE),
        false => endpoint.service_name,
    };
    resource.push(b"service.name".as_slice(), Value::Text(service));
    if let Some(ip) = endpoint.ip {
        let key = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
        resource.push(key.as_bytes(), Value::text(ip.to_string().into_bytes()));
    }
    if endpoint.port > 0 {
        let port = endpoint.port.to_string().into_bytes();
        resource.push(b"port".as_slice(), Value::text(port));
    }
    resource
}
