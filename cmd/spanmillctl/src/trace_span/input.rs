//! Reads the input of `spanmillctl trace-span`: OTLP in protobuf, or one or more JSON documents, each
//! an OTLP request, traces as Tempo, Grafana, Jaeger or Zipkin return them, or a single span.

use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use distributor::conversion::{jaeger, zipkin};
use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The fields with the spans of a request: OTLP in both spellings, and the API of Tempo.
const REQUEST_FIELDS: [&str; 3] = ["resourceSpans", "resource_spans", "batches"];

/// The fields in which Tempo and Jaeger return a request, or a list of traces.
const WRAPPERS: [&str; 3] = ["trace", "result", "data"];

/// Fields that a span of Zipkin can have, and one of OTLP cannot.
const ZIPKIN_FIELDS: [&str; 3] = ["id", "localEndpoint", "binaryAnnotations"];

/// Requests that a Collector can write to the same file as traces.
const OTHER_SIGNALS: [&str; 5] = [
    "resourceLogs",
    "resourceMetrics",
    "resourceProfiles",
    "resource_logs",
    "resource_metrics",
];

/// Reads a file, or standard input for `-`. Returns its spans as an OTLP request in protobuf.
pub(super) fn read(file: &Path, options: zipkin::Options) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = match file.as_os_str() == "-" {
        true => std::io::stdin().lock().read_to_end(&mut bytes),
        false => std::fs::File::open(file).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    let name = || file.display().to_string();
    read.with_context(name)?;
    to_protobuf(bytes, options).with_context(name)
}

/// Converts JSON documents to one request in protobuf. Returns protobuf unchanged.
pub(super) fn to_protobuf(bytes: Vec<u8>, options: zipkin::Options) -> anyhow::Result<Vec<u8>> {
    // The first bytes of a protobuf message can also be white space and a bracket.
    if otlp::validate::check(&bytes).is_ok() {
        return Ok(bytes);
    }
    ensure!(
        !bytes.starts_with(&[0x1f, 0x8b]),
        "is compressed; unpack it with gunzip"
    );
    let text = without_comments(to_utf8(&bytes).map_or(bytes, String::into_bytes));
    if !matches!(text.trim_ascii_start().first(), Some(b'{' | b'[')) {
        let is_binary = |it: char| it.is_control() && !it.is_whitespace();
        if let Ok(text) = std::str::from_utf8(&text)
            && !text.contains(is_binary)
            && let Some(line) = text.trim_start().lines().next()
        {
            let start: String = line.chars().take(40).collect();
            bail!("is text, but not JSON: it starts with {start:?}, and not with {{ or [");
        }
        return Ok(text);
    }
    let documents = json_documents(&text)?;
    let mut request = Vec::new();
    for (line, document) in &documents {
        let converted = document_to_protobuf(document, options);
        // Protobuf messages are merged by writing them one after the other.
        request.extend(match documents.len() {
            1 => converted?,
            _ => converted.with_context(|| format!("line {line}"))?,
        });
    }
    Ok(request)
}

/// Empties the lines of a text that start with `//` or `#`. No line of JSON does.
fn without_comments(bytes: Vec<u8>) -> Vec<u8> {
    let Ok(text) = std::str::from_utf8(&bytes) else {
        return bytes;
    };
    let is_comment = |line: &str| {
        ["//", "#"]
            .iter()
            .any(|mark| line.trim_start().starts_with(mark))
    };
    let lines = text.split_inclusive('\n');
    let json: String = lines
        .map(|line| if is_comment(line) { "\n" } else { line })
        .collect();
    if json.trim_start().starts_with(['{', '[']) {
        json.into_bytes()
    } else {
        bytes
    }
}

/// Returns text with a byte order mark in UTF-8 and without the mark. PowerShell writes the output
/// of a program in UTF-16. Returns `None` if there is no mark.
fn to_utf8(bytes: &[u8]) -> Option<String> {
    let utf16 = |bytes: &[u8], read: fn([u8; 2]) -> u16| {
        let (units, _) = bytes.as_chunks::<2>();
        let units: Vec<u16> = units.iter().copied().map(read).collect();
        String::from_utf16_lossy(&units)
    };
    match bytes {
        [0xef, 0xbb, 0xbf, text @ ..] => Some(String::from_utf8_lossy(text).into_owned()),
        [0xff, 0xfe, text @ ..] => Some(utf16(text, u16::from_le_bytes)),
        [0xfe, 0xff, text @ ..] => Some(utf16(text, u16::from_be_bytes)),
        _ => None,
    }
}

/// Splits a text into its JSON documents, each with the line in which it starts. The Collector's file
/// exporter writes one per line.
fn json_documents(text: &[u8]) -> anyhow::Result<Vec<(usize, &RawValue)>> {
    let mut stream = serde_json::Deserializer::from_slice(text).into_iter::<&RawValue>();
    let (mut documents, mut line, mut end) = (Vec::new(), 1, 0);
    while let Some(document) = stream.next() {
        let document = document.context("cannot be read as JSON")?;
        let start = stream.byte_offset() - document.get().len();
        let between = text.get(end..start).unwrap_or_default();
        line += newlines(between);
        documents.push((line, document));
        line += newlines(document.get().as_bytes());
        end = stream.byte_offset();
    }
    Ok(documents)
}

fn newlines(text: &[u8]) -> usize {
    text.iter().filter(|byte| **byte == b'\n').count()
}

/// Converts a document with traces. Returns an empty request for other telemetry.
fn document_to_protobuf(json: &RawValue, options: zipkin::Options) -> anyhow::Result<Vec<u8>> {
    let mut document: Value = serde_json::from_str(json.get())?;
    match document.get_mut("resourceSpans").map(use_hexadecimal_ids) {
        // Errors then have their position in the text.
        Some(0) => request_to_protobuf(json.get()),
        Some(_) => request_to_protobuf(&document.to_string()),
        None => value_to_protobuf(document, options),
    }
}

/// Converts a request, a trace, a span, or a list of them.
fn value_to_protobuf(mut value: Value, options: zipkin::Options) -> anyhow::Result<Vec<u8>> {
    if let Value::Array(parts) = value {
        let parts = parts.into_iter().filter(|part| !part.is_null());
        let each = parts.map(|part| value_to_protobuf(part, options));
        return Ok(each.collect::<anyhow::Result<Vec<_>>>()?.concat());
    }
    ensure!(value.is_object(), "{value} is neither a trace nor a span");
    for name in REQUEST_FIELDS {
        if let Some(spans @ Value::Array(_)) = value.get_mut(name) {
            return resource_spans_to_protobuf(spans.take());
        }
    }
    if let Some(Value::String(message)) = value.pointer("/errors/0/msg")
        && value.pointer("/data/0").is_none()
    {
        bail!("has no trace, but an error of Jaeger: {message:?}");
    }
    for name in WRAPPERS {
        if let Some(inner @ (Value::Object(_) | Value::Array(_))) = value.get_mut(name) {
            return value_to_protobuf(inner.take(), options);
        }
    }
    let has_any = |names: &[&str]| names.iter().any(|name| value.get(name).is_some());
    if has_any(&OTHER_SIGNALS) {
        return Ok(Vec::new());
    }
    if has_any(&["spanID"]) {
        let trace = json!({"spans": [value]});
        return jaeger::json_trace(&trace).context("is not a valid span of Jaeger");
    }
    if has_any(&["traceID", "processes"]) {
        return jaeger::json_trace(&value).context("is not a valid trace of Jaeger");
    }
    if has_any(&["traceId"]) && has_any(&ZIPKIN_FIELDS) && !has_any(&["spanId"]) {
        return zipkin_to_protobuf(&value, options);
    }
    ensure!(
        has_any(&["traceId", "trace_id", "spanId", "span_id"]),
        "is neither an OTLP request (resourceSpans), a span of OTLP or Zipkin (traceId), nor a trace of \
         Jaeger (traceID)"
    );
    resource_spans_to_protobuf(json!([{
        "resource": value.get("resource"),
        "scopeSpans": [{"spans": [value]}],
    }]))
}

fn zipkin_to_protobuf(span: &Value, options: zipkin::Options) -> anyhow::Result<Vec<u8>> {
    zipkin::json_span(span, options).map_err(|error| {
        // The position is not that in the file.
        let (error, id) = (error.to_string(), span.get("id").unwrap_or(&Value::Null));
        let problem = error.rsplit_once(" at line ").map_or(&*error, |it| it.0);
        anyhow!("the span with the id {id} is not a valid span of Zipkin: {problem}")
    })
}

fn resource_spans_to_protobuf(mut resource_spans: Value) -> anyhow::Result<Vec<u8>> {
    use_hexadecimal_ids(&mut resource_spans);
    request_to_protobuf(&json!({ "resourceSpans": resource_spans }).to_string())
}

/// Converts ids from base64, in which Tempo and protobuf libraries write them in JSON, to hexadecimal. Returns
/// their number.
fn use_hexadecimal_ids(value: &mut Value) -> usize {
    let convert = |(name, value): (&String, &mut Value)| {
        let length = match name.as_str() {
            "traceId" | "trace_id" => 16,
            "spanId" | "span_id" | "parentSpanId" | "parent_span_id" => 8,
            _ => return use_hexadecimal_ids(value),
        };
        let id = value.as_str().and_then(|text| STANDARD.decode(text).ok());
        let Some(id) = id.filter(|id| id.len() == length) else {
            return 0;
        };
        let id = id.iter().map(|byte| format!("{byte:02x}"));
        *value = Value::String(id.collect());
        1
    };
    match value {
        Value::Array(values) => values.iter_mut().map(use_hexadecimal_ids).sum(),
        Value::Object(fields) => fields.iter_mut().map(convert).sum(),
        _ => 0,
    }
}

/// Converts a request from JSON to protobuf. Fails if any of its spans is invalid.
fn request_to_protobuf(request: &str) -> anyhow::Result<Vec<u8>> {
    let converted = otlp::json::to_protobuf(request.as_bytes())?;
    converted
        .first_error
        .map_or(Ok(converted.request), |error| Err(error.into()))
}
