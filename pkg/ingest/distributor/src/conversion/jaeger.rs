//! Converts Jaeger spans to OTLP.
//!
//! Sources: `proto/api_v2/model.proto` and `thrift/jaeger.thrift` of
//! <https://github.com/jaegertracing/jaeger-idl>;
//! <https://opentelemetry.io/docs/specs/otel/trace/sdk_exporters/jaeger/>.

use encoding::protobuf::MessageTooLong;

use super::attributes::{Attributes, Text, Value};
use super::otlp_output::{Event, LimitedList, Link, OtlpOutput, Scope, Span, SpanKind, StatusCode};

mod json;
mod protobuf;
mod thrift;

pub use json::{JsonTraceError, json_trace};
pub use protobuf::post_spans;
pub use thrift::{batch, datagram};

/// The service name that exporters of the OpenTelemetry Collector write for a resource without one.
const MISSING_SERVICE_NAME: &[u8] = b"OTLPResourceNoServiceName";

/// A Jaeger span, decoded from protobuf, Thrift or JSON.
#[derive(Debug, Default)]
struct JaegerSpan<'a> {
    trace_id: Option<[u8; 16]>,
    span_id: Option<[u8; 8]>,
    /// A field that only Thrift has; zero if there is no parent.
    parent_span_id: [u8; 8],
    operation: Text<'a>,
    references: LimitedList<Reference>,
    /// Nanoseconds since the Unix epoch.
    start: u64,
    /// Nanoseconds.
    duration: u64,
    tags: Attributes<'a>,
    logs: LimitedList<Event<'a>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Reference {
    trace_id: Option<[u8; 16]>,
    span_id: Option<[u8; 8]>,
    follows_from: bool,
}

impl Reference {
    /// Returns whether the reference has no valid trace or span id. Such references are dropped, as
    /// a link in OTLP would be dozens of times as long.
    fn is_empty(&self) -> bool {
        self.trace_id.is_none_or(|id| id == [0; 16]) || self.span_id.is_none_or(|id| id == [0; 8])
    }
}

/// Converts a Jaeger process to the attributes of a resource.
fn resource<'a>(service_name: &'a [u8], mut tags: Attributes<'a>) -> Attributes<'a> {
    if service_name == MISSING_SERVICE_NAME {
        return Attributes::default();
    }
    tags.deduplicate();
    if !service_name.is_empty() && tags.get(b"service.name").is_none() {
        tags.push(b"service.name".as_slice(), Value::text(service_name));
    }
    if tags.get(b"host.name").is_none()
        && let Some(name) = tags.take(b"hostname")
    {
        tags.push(b"host.name".as_slice(), name);
    }
    if tags.get(b"opencensus.exporterversion").is_none()
        && let Some(version) = tags.take_text(b"jaeger.version")
    {
        let version = [b"Jaeger-", &*version].concat();
        tags.push(
            b"opencensus.exporterversion".as_slice(),
            Value::text(version),
        );
    }
    tags
}

/// Converts a log to an event. Its field `event` becomes the name.
fn event<'a>(time: u64, mut fields: Attributes<'a>) -> Event<'a> {
    fields.deduplicate();
    Event {
        time,
        name: fields.take_text(b"event").unwrap_or_default(),
        attributes: fields,
    }
}

impl<'a> JaegerSpan<'a> {
    fn write(mut self, output: &mut OtlpOutput<'a>) -> Result<(), MessageTooLong> {
        self.tags.deduplicate();
        let parent = self.parent();
        let mut scope = Scope::default();
        if let Some(name) = self.take_either(b"otel.scope.name", b"otel.library.name") {
            scope.name = name;
            let version = self.take_either(b"otel.scope.version", b"otel.library.version");
            scope.version = version.unwrap_or_default();
        }
        let kind = self.tags.take_text(b"span.kind").unwrap_or_default();
        let kind = span_kind(&kind);
        let (status_code, status_message) = status(&mut self.tags, kind);
        let mut links = LimitedList::with_dropped(self.references.dropped);
        for reference in &self.references.kept {
            if reference.is_empty() {
                links.dropped += 1;
            } else if reference.follows_from || reference.span_id != Some(parent) {
                links.push(Link {
                    trace_id: reference.trace_id,
                    span_id: reference.span_id,
                    ref_type: match reference.follows_from {
                        true => "follows_from",
                        false => "child_of",
                    },
                });
            }
        }
        let span = Span {
            trace_id: self.trace_id,
            span_id: self.span_id,
            parent_span_id: (parent != [0; 8]).then_some(parent),
            trace_state: self.tags.take_text(b"w3c.tracestate").unwrap_or_default(),
            name: self.operation,
            kind,
            start: self.start,
            end: self.start.saturating_add(self.duration),
            attributes: self.tags,
            events: self.logs,
            links,
            status_code,
            status_message,
        };
        output.span(&scope, &span)
    }

    /// Returns the id of the parent; zero if there is none. This is the explicit parent, else the
    /// first `CHILD_OF` reference within the trace, else the first `FOLLOWS_FROM` one.
    fn parent(&self) -> [u8; 8] {
        if self.parent_span_id != [0; 8] {
            return self.parent_span_id;
        }
        let in_trace = |reference: &&Reference| reference.trace_id == self.trace_id;
        let mut references = self.references.kept.iter().filter(in_trace);
        let parent = references
            .clone()
            .find(|reference| !reference.follows_from)
            .or_else(|| references.next());
        parent
            .and_then(|reference| reference.span_id)
            .unwrap_or_default()
    }

    fn take_either(&mut self, key: &[u8], older: &[u8]) -> Option<Text<'a>> {
        let found = self.tags.take_text(key);
        found.or_else(|| self.tags.take_text(older))
    }
}

fn span_kind(tag: &[u8]) -> SpanKind {
    match tag {
        b"client" => SpanKind::Client,
        b"server" => SpanKind::Server,
        b"producer" => SpanKind::Producer,
        b"consumer" => SpanKind::Consumer,
        b"internal" => SpanKind::Internal,
        _ => SpanKind::Unspecified,
    }
}

/// Returns the status, and removes the tags that it comes from: `error` if it is true, else
/// `otel.status_code`, else the HTTP status, which stays.
fn status<'a>(tags: &mut Attributes<'a>, kind: SpanKind) -> (StatusCode, Text<'a>) {
    let http_message = |tags: &Attributes<'a>| {
        let message = tags.get(b"http.status_message").cloned();
        message.map(Value::into_text).unwrap_or_default()
    };
    let declared = tags.take_text(b"otel.status_code");
    if tags.get(b"error") == Some(&Value::Bool(true)) {
        tags.take(b"error");
        let message = tags.take_text(b"otel.status_description");
        let message = message.unwrap_or_else(|| http_message(tags));
        return (StatusCode::Error, message);
    }
    if let Some(declared) = declared {
        let code = match declared.to_ascii_uppercase().as_slice() {
            b"OK" => StatusCode::Ok,
            b"ERROR" => StatusCode::Error,
            _ => StatusCode::Unset,
        };
        let message = tags.take_text(b"otel.status_description");
        return (code, message.unwrap_or_default());
    }
    match tags.get(b"http.status_code").and_then(Value::as_int) {
        // In OpenTelemetry's HTTP conventions, a 4xx status is no error of a server span.
        Some(400..500) if kind == SpanKind::Server => Default::default(),
        None | Some(100..400) => Default::default(),
        Some(_) => (StatusCode::Error, http_message(tags)),
    }
}

/// Returns a time or duration in nanoseconds. Negative ones become zero.
fn nanoseconds(seconds: i64, nanos: i64) -> u64 {
    let whole = i128::from(seconds) * 1_000_000_000 + i128::from(nanos);
    u64::try_from(whole.max(0)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
