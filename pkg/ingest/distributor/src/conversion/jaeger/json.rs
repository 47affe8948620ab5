//! Decodes traces in the JSON of Jaeger's user interface and of its query API, `/api/traces`. No receiver
//! accepts it; `spanmillctl trace-span` reads it from files.
//!
//! Source: `model/json/model.go` of <https://github.com/jaegertracing/jaeger>.

use std::collections::HashMap;

use encoding::protobuf::MessageTooLong;
use serde::Deserialize;
use serde_json::Value as Json;

use super::super::attributes::{Attributes, Value};
use super::super::otlp_output::OtlpOutput;
use super::{JaegerSpan, Reference, event, resource};

/// A trace in JSON that cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum JsonTraceError {
    /// A field is missing or has the wrong type.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A span refers to a process that the trace lacks. Its service is unknown.
    #[error("span {span} has the processID {process:?}, which is not in \"processes\"")]
    UnknownProcess {
        /// The id of the span.
        span: String,
        /// The id of the process.
        process: String,
    },
    /// The result is too long for protobuf.
    #[error(transparent)]
    TooLong(#[from] MessageTooLong),
}

/// A list that may be missing or null.
type List<T> = Option<Vec<T>>;

#[derive(Deserialize)]
struct TraceJson {
    spans: List<SpanJson>,
    processes: Option<HashMap<String, ProcessJson>>,
}

/// A span. Times are in microseconds.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SpanJson {
    #[serde(rename = "traceID")]
    trace_id: String,
    #[serde(rename = "spanID")]
    span_id: String,
    /// Only early versions of Jaeger write it.
    #[serde(rename = "parentSpanID")]
    parent_span_id: Option<String>,
    operation_name: Option<String>,
    references: List<ReferenceJson>,
    start_time: u64,
    duration: u64,
    tags: List<TagJson>,
    logs: List<LogJson>,
    #[serde(rename = "processID")]
    process_id: Option<String>,
    process: Option<ProcessJson>,
}

#[derive(Deserialize)]
struct ReferenceJson {
    #[serde(rename = "refType")]
    ref_type: String,
    #[serde(rename = "traceID")]
    trace_id: String,
    #[serde(rename = "spanID")]
    span_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProcessJson {
    service_name: String,
    tags: List<TagJson>,
}

#[derive(Deserialize)]
struct LogJson {
    timestamp: u64,
    fields: List<TagJson>,
}

#[derive(Deserialize)]
struct TagJson {
    key: String,
    #[serde(rename = "type")]
    kind: Option<String>,
    #[serde(default)]
    value: Json,
}

/// Converts one trace: an object with `spans` and `processes`.
///
/// # Errors
///
/// [`JsonTraceError`]. Invalid ids are left out, so that validation rejects their spans.
pub fn json_trace(trace: &Json) -> Result<Vec<u8>, JsonTraceError> {
    let trace = TraceJson::deserialize(trace)?;
    let mut output = OtlpOutput::default();
    for span in trace.spans.iter().flatten() {
        let listed = || trace.processes.as_ref()?.get(span.process_id.as_ref()?);
        let process = span.process.as_ref().or_else(listed);
        let process = process.ok_or_else(|| JsonTraceError::UnknownProcess {
            span: span.span_id.escape_debug().to_string(),
            process: span.process_id.clone().unwrap_or_default(),
        })?;
        output.resource(&resource(
            process.service_name.as_bytes(),
            attributes(&process.tags),
        ))?;
        span.decode().write(&mut output)?;
    }
    Ok(output.finish()?)
}

impl SpanJson {
    fn decode(&self) -> JaegerSpan<'_> {
        let parent = self.parent_span_id.as_deref().and_then(span_id);
        let name = self.operation_name.as_deref().unwrap_or_default();
        let mut span = JaegerSpan {
            trace_id: trace_id(&self.trace_id),
            span_id: span_id(&self.span_id),
            parent_span_id: parent.unwrap_or_default(),
            operation: name.as_bytes().into(),
            start: self.start_time.saturating_mul(1_000),
            duration: self.duration.saturating_mul(1_000),
            tags: attributes(&self.tags),
            ..JaegerSpan::default()
        };
        for reference in self.references.iter().flatten() {
            span.references.push(Reference {
                trace_id: trace_id(&reference.trace_id),
                span_id: span_id(&reference.span_id),
                follows_from: reference.ref_type.eq_ignore_ascii_case("FOLLOWS_FROM"),
            });
        }
        for log in self.logs.iter().flatten() {
            let time = log.timestamp.saturating_mul(1_000);
            span.logs.push(event(time, attributes(&log.fields)));
        }
        span
    }
}

impl TagJson {
    /// Returns the value. Binary values stay text in base64.
    fn value(&self) -> Value<'_> {
        let kind = self.kind.as_deref().unwrap_or_default();
        // Numbers that JavaScript would round can be written as text.
        let typed = match (&self.value, kind) {
            (Json::String(text), "int64") => text.parse().ok().map(Value::Int),
            (Json::String(text), "float64") => text.parse().ok().map(Value::Double),
            (Json::String(text), "bool") => text.parse().ok().map(Value::Bool),
            (Json::Bool(truth), _) => Some(Value::Bool(*truth)),
            (Json::Number(number), "float64") => number.as_f64().map(Value::Double),
            (Json::Number(number), _) => {
                let whole = number.as_i64().map(Value::Int);
                whole.or_else(|| number.as_f64().map(Value::Double))
            }
            _ => None,
        };
        typed.unwrap_or_else(|| match &self.value {
            Json::String(text) => Value::text(text.as_bytes()),
            Json::Null => Value::text(Vec::new()),
            other => Value::text(other.to_string().into_bytes()),
        })
    }
}

fn attributes(tags: &List<TagJson>) -> Attributes<'_> {
    let mut attributes = Attributes::default();
    for tag in tags.iter().flatten() {
        attributes.push(tag.key.as_bytes(), tag.value());
    }
    attributes
}

/// Parses a trace id in hexadecimal digits. Leading zeros may be missing.
fn trace_id(text: &str) -> Option<[u8; 16]> {
    u128::from_str_radix(text, 16).ok().map(u128::to_be_bytes)
}

/// Does the same for a span id.
fn span_id(text: &str) -> Option<[u8; 8]> {
    u64::from_str_radix(text, 16).ok().map(u64::to_be_bytes)
}
