//! Converts Zipkin spans to OTLP.
//!
//! Sources: `zipkin-api.yaml`, `zipkin2-api.yaml` and `zipkin.proto` of
//! <https://github.com/openzipkin/zipkin-api>;
//! <https://opentelemetry.io/docs/specs/otel/trace/sdk_exporters/zipkin/>.

use std::net::IpAddr;

use encoding::protobuf::MessageTooLong;

use self::annotation_json::AttributesJson;
use super::ConversionError;
use super::attributes::{Attributes, Text, Value};
use super::otlp_output::{Event, LimitedList, OtlpOutput, Scope, Span, SpanKind, StatusCode};

mod annotation_json;
mod json;
mod protobuf;
mod resource;
mod v1;
mod v2;

pub use protobuf::list_of_spans;

/// Options of the conversion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options<'a> {
    /// Whether tags that look like numbers or booleans are converted to these types.
    pub parse_string_tags: bool,
    /// Further tags that become attributes of the resource: those that name tenants.
    pub resource_tags: &'a [String],
}

/// Converts a list of spans in the JSON of version 1.
///
/// # Errors
///
/// [`ConversionError::Json`] if the body is not a list. An element that is not a span becomes one
/// that validation rejects.
pub fn v1_json(body: &[u8], options: Options) -> Result<Vec<u8>, ConversionError> {
    json::convert(body, |text| v1::span(text, options))
}

/// Converts a list of spans in the JSON of version 2.
///
/// # Errors
///
/// The errors of [`v1_json`].
pub fn v2_json(body: &[u8], options: Options) -> Result<Vec<u8>, ConversionError> {
    json::convert(body, |text| Ok(v2::span(text)?.convert(options)))
}

/// Converts one span in the JSON of either version, from a file. Only version 1 has binary annotations, and
/// annotations with an endpoint.
///
/// # Errors
///
/// If the span is not valid in its version.
pub fn json_span(span: &serde_json::Value, options: Options) -> serde_json::Result<Vec<u8>> {
    let annotations = span.get("annotations").and_then(|list| list.as_array());
    let mut annotations = annotations.into_iter().flatten();
    let is_v1 = span.get("binaryAnnotations").is_some()
        || annotations.any(|annotation| annotation.get("endpoint").is_some());
    let text = span.to_string();
    let converted = match is_v1 {
        true => v1::span(&text, options)?,
        false => v2::span(&text)?.convert(options),
    };
    let mut writer = SpanWriter::default();
    let written = writer.add(Ok::<_, ()>(converted));
    let request = written.and_then(|()| writer.output.finish());
    request.map_err(serde::de::Error::custom)
}

/// A converted span with its resource and scope.
struct Converted<'a> {
    resource: Attributes<'a>,
    scope: Scope<'a>,
    span: Span<'a>,
}

/// Writes converted spans. Consecutive spans with equal resources share one `ResourceSpans`.
#[derive(Default)]
struct SpanWriter<'a> {
    output: OtlpOutput<'a>,
    /// The resource of the last span.
    resource: Option<Attributes<'a>>,
}

impl<'a> SpanWriter<'a> {
    /// Adds a span. One that could not be decoded becomes one that validation rejects.
    fn add<E>(&mut self, span: Result<Converted<'a>, E>) -> Result<(), MessageTooLong> {
        let Ok(Converted {
            resource,
            scope,
            span,
        }) = span
        else {
            return self.output.malformed_span();
        };
        if self.resource.as_ref() != Some(&resource) {
            self.output.resource(&resource)?;
            self.resource = Some(resource);
        }
        self.output.span(&scope, &span)
    }
}

/// A Zipkin span of version 2, decoded from JSON or protobuf. Times are in microseconds.
#[derive(Debug, Default)]
struct ZipkinSpan<'a> {
    trace_id: Option<[u8; 16]>,
    id: Option<[u8; 8]>,
    parent_id: Option<[u8; 8]>,
    kind: SpanKind,
    /// Whether it has the id of its client span.
    is_shared: bool,
    name: Text<'a>,
    timestamp: u64,
    duration: u64,
    local: Endpoint<'a>,
    remote: Endpoint<'a>,
    annotations: LimitedList<(u64, Text<'a>)>,
    tags: Attributes<'a>,
}

#[derive(Debug, Default)]
struct Endpoint<'a> {
    service_name: Text<'a>,
    ip: Option<IpAddr>,
    port: u16,
}

impl<'a> ZipkinSpan<'a> {
    fn convert(self, options: Options) -> Converted<'a> {
        let mut tags = self.tags;
        tags.deduplicate();
        let mut kind = self.kind;
        if kind == SpanKind::Unspecified
            && tags.take_text(b"span.kind").as_deref() == Some(b"internal")
        {
            kind = SpanKind::Internal;
        }
        let (status_code, status_message) = status(&mut tags);
        let trace_state = tags.take_text(b"w3c.tracestate").unwrap_or_default();
        let scope = resource::scope(&mut tags);
        let mut resource = resource::resource(self.local.service_name, &mut tags);
        resource::move_tags(options.resource_tags, &mut tags, &mut resource);
        if options.parse_string_tags {
            tags.iter_mut().for_each(|(_, value)| parse_value(value));
        }
        if let Some(ip) = self.local.ip {
            tags.set("net.host.ip", Value::text(ip.to_string().into_bytes()));
        }
        if self.local.port > 0 {
            tags.set("net.host.port", Value::Int(self.local.port.into()));
        }
        set_remote_endpoint(&mut tags, self.remote);
        // OTLP has no shared span ids. Service graphs need this mark to pair the span with its client.
        if self.is_shared && kind == SpanKind::Server {
            tags.set(otlp::ZIPKIN_SHARED, Value::Bool(true));
        }
        if self.timestamp == 0 {
            tags.set("otel.zipkin.absentField.startTime", Value::Bool(true));
        }
        let start = self.timestamp.saturating_mul(1_000);
        let mut events = LimitedList::with_dropped(self.annotations.dropped);
        for (timestamp, value) in self.annotations.kept {
            events.push(event(timestamp, value));
        }
        let span = Span {
            trace_id: self.trace_id,
            span_id: self.id,
            parent_span_id: self
                .parent_id
                .filter(|parent| Some(*parent) != self.id && *parent != [0; 8]),
            trace_state,
            name: self.name,
            kind,
            start,
            end: start.saturating_add(self.duration.saturating_mul(1_000)),
            attributes: tags,
            events,
            links: LimitedList::default(),
            status_code,
            status_message,
        };
        Converted {
            resource,
            scope,
            span,
        }
    }
}

/// Sets the attributes for the remote endpoint.
fn set_remote_endpoint<'a>(tags: &mut Attributes<'a>, remote: Endpoint<'a>) {
    if !remote.service_name.is_empty() {
        tags.set("peer.service", Value::Text(remote.service_name));
    }
    if let Some(ip) = remote.ip {
        tags.set("net.peer.ip", Value::text(ip.to_string().into_bytes()));
    }
    if remote.port > 0 {
        tags.set("net.peer.port", Value::Int(remote.port.into()));
    }
}

/// Returns the status, which comes from the tag `error` unless that is `false`, else from
/// `otel.status_code`. Any other text than `true` in `error` is the message, and stays an
/// attribute.
fn status<'a>(tags: &mut Attributes<'a>) -> (StatusCode, Text<'a>) {
    let mut code = StatusCode::Unset;
    let mut message = Text::default();
    if let Some(declared) = tags.take_text(b"otel.status_code") {
        code = status_code(&declared);
        message = tags
            .take_text(b"otel.status_description")
            .unwrap_or_default();
    }
    let error = tags.get(b"error").cloned().map(Value::into_text);
    match error.as_deref() {
        None | Some(b"false") => {}
        Some(b"true") => {
            tags.take(b"error");
            code = StatusCode::Error;
        }
        Some(_) => {
            code = StatusCode::Error;
            if message.is_empty() {
                message = error.unwrap_or_default();
            }
        }
    }
    (code, message)
}

/// Returns the status code with this name, with or without OTLP's prefix.
fn status_code(name: &[u8]) -> StatusCode {
    let name = name.to_ascii_uppercase();
    match name.strip_prefix(b"STATUS_CODE_").unwrap_or(&name) {
        b"OK" => StatusCode::Ok,
        b"ERROR" => StatusCode::Error,
        _ => StatusCode::Unset,
    }
}

/// Converts an annotation to an event.
///
/// OpenTelemetry's exporters write an event as its name, its attributes in JSON and the number of
/// dropped attributes, separated by `|`. Any other annotation is just the name.
fn event<'a>(timestamp: u64, value: Text<'a>) -> Event<'a> {
    let time = timestamp.saturating_mul(1_000);
    if let Some((name, attributes)) = parse_otel_event(&value) {
        let name = Text::from(name.to_vec());
        return Event {
            time,
            name,
            attributes,
        };
    }
    Event {
        time,
        name: value,
        attributes: Attributes::default(),
    }
}

fn parse_otel_event(value: &[u8]) -> Option<(&[u8], Attributes<'static>)> {
    let text = std::str::from_utf8(value).ok()?;
    let (name, rest) = text.split_once('|')?;
    let (json, dropped) = rest.rsplit_once('|')?;
    let AttributesJson(mut attributes) = serde_json::from_str(json).ok()?;
    attributes.dropped += dropped.parse::<u32>().map(u64::from).ok()?;
    Some((name.as_bytes(), attributes))
}

/// Converts text that is a number or boolean to that type.
fn parse_value(value: &mut Value<'_>) {
    let Value::Text(text) = value else { return };
    let Ok(text) = std::str::from_utf8(text) else {
        return;
    };
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let parsed = match text {
        "true" => Some(Value::Bool(true)),
        "false" => Some(Value::Bool(false)),
        _ if digits(unsigned) => text.parse().ok().map(Value::Int),
        _ => match unsigned.split_once('.') {
            Some((whole, part)) if digits(whole) && digits(part) => {
                text.parse().ok().map(Value::Double)
            }
            _ => None,
        },
    };
    if let Some(parsed) = parsed {
        *value = parsed;
    }
}

#[cfg(test)]
mod tests;
