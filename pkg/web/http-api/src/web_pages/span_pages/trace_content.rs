//! The spans of a trace, from OTLP to what the page shows.

use std::iter::from_fn;
use std::sync::Arc;

use otlp::fields::{request, resource_spans, scope_spans};
use otlp::protobuf_reader::{Fields, MAX_DEPTH, messages};
use prost::Message;
use proto::otlp::common::any_value::Value as Content;
use proto::otlp::common::{AnyValue, InstrumentationScope, KeyValue};
use proto::otlp::resource::Resource;
use proto::otlp::trace::Span;
use proto::otlp::trace::span::SpanKind;
use proto::otlp::trace::status::StatusCode;
use query_api::span_queries::TraceAnswer;
use query_syntax::Value;
use query_syntax::ast::Expr;
use scheduler::{Stopped, reserve};
use ui::prepared_queries::attribute;
use ui::trace::{Attribute, Event, Source, SpanLink, Trace};

/// Text values up to this length can be searched for. Longer ones are rarely the same twice.
const MAX_SEARCHABLE_BYTES: usize = 500;

/// The memory of a decoded and converted field without its content, in bytes. On the wire, it can have two.
const FIELD_BYTES: usize = 256;

/// The copies of a text: decoded, converted, and in a query.
const TEXT_COPIES: usize = 3;

/// Decodes a trace span by span. Only the spans that the page shows get their attributes, events and links.
pub(super) fn decode(
    id: &str,
    answer: &TraceAnswer,
    json_url: Option<String>,
) -> Result<Trace, Stopped> {
    let (mut spans, mut encoded_spans) = (Vec::new(), Vec::new());
    for resource_spans in messages(&answer.trace, request::RESOURCE_SPANS) {
        let resource: Resource = decoded(
            messages(resource_spans, resource_spans::RESOURCE)
                .next()
                .unwrap_or_default(),
        )?;
        let resource: Arc<[_]> = attributes("resource", &resource.attributes).into();
        let service = resource
            .iter()
            .find(|attribute| attribute.key == "service.name");
        let service = service.map_or_else(String::new, |service| service.value.clone());
        for scope_spans in messages(resource_spans, resource_spans::SCOPE_SPANS) {
            let scope: InstrumentationScope = decoded(
                messages(scope_spans, scope_spans::SCOPE)
                    .next()
                    .unwrap_or_default(),
            )?;
            let library = format!("{} {}", scope.name, scope.version);
            let source = Arc::new(Source {
                service: service.clone(),
                resource: Arc::clone(&resource),
                library: library.trim().to_owned(),
            });
            for encoded in messages(scope_spans, scope_spans::SPANS) {
                let outline = Span {
                    attributes: Vec::new(),
                    events: Vec::new(),
                    links: Vec::new(),
                    ..decoded(encoded)?
                };
                // The next push doubles the vector.
                if spans.len() == spans.capacity() {
                    reserve(2 * size_of_val(spans.as_slice()))?;
                }
                spans.push(span(&source, &outline));
                encoded_spans.push(encoded);
            }
        }
    }
    for index in ui::trace::shown_spans(&spans)? {
        if let Some((shown, encoded)) = spans.get_mut(index).zip(encoded_spans.get(index)) {
            *shown = span(&shown.source, &decoded(encoded)?);
        }
    }
    Ok(Trace {
        id: format!("{:0>32}", id.trim().to_lowercase()),
        spans,
        incomplete: answer.incomplete.clone(),
        json_url,
    })
}

/// Decodes a message, with memory for its conversion.
fn decoded<M: Message + Default>(message: &[u8]) -> Result<M, Stopped> {
    reserve(TEXT_COPIES * message.len() + FIELD_BYTES * nested_fields(message, MAX_DEPTH))?;
    // `assemble_trace` has replaced what cannot be decoded.
    Ok(M::decode(message).unwrap_or_default())
}

/// Counts the texts and messages in a message. A text that looks like a message adds a few.
fn nested_fields(message: &[u8], depth: u32) -> usize {
    if depth == 0 {
        return 0;
    }
    delimited_fields(message)
        .map(|(_, content)| 1 + nested_fields(content, depth - 1))
        .sum()
}

fn delimited_fields(message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    let mut fields = Fields::new(message);
    from_fn(move || fields.read().ok()?)
        .filter_map(|(number, value)| Some((number, value.bytes(number).ok()?)))
}

fn span(source: &Arc<Source>, span: &Span) -> ui::trace::Span {
    let status = span.status.as_ref();
    let kind = match span.kind() {
        SpanKind::Unspecified => "",
        kind => kind.as_str_name().trim_start_matches("SPAN_KIND_"),
    };
    let has_parent = span.parent_span_id.iter().any(|byte| *byte != 0);
    let events = span.events.iter().map(|event| Event {
        name: event.name.clone(),
        time_ns: event.time_unix_nano,
        attributes: attributes("event", &event.attributes),
    });
    let links = span.links.iter().map(|link| SpanLink {
        trace_id: hex(&link.trace_id),
        span_id: hex(&link.span_id),
        attributes: attributes("link", &link.attributes),
    });
    let dropped = [
        span.dropped_attributes_count,
        span.dropped_events_count,
        span.dropped_links_count,
    ];
    ui::trace::Span {
        id: hex(&span.span_id),
        parent_id: has_parent.then(|| hex(&span.parent_span_id)),
        source: Arc::clone(source),
        name: span.name.clone(),
        kind: kind.to_lowercase(),
        start_ns: span.start_time_unix_nano,
        duration_ns: span
            .end_time_unix_nano
            .saturating_sub(span.start_time_unix_nano),
        is_error: status.is_some_and(|status| status.code == i32::from(StatusCode::Error)),
        status_message: status.map_or_else(String::new, |status| status.message.clone()),
        attributes: attributes("span", &span.attributes),
        events: events.collect(),
        links: links.collect(),
        dropped: dropped.into_iter().map(u64::from).sum(),
    }
}

/// Converts attributes. `scope` is their scope in queries.
fn attributes(scope: &str, attributes: &[KeyValue]) -> Vec<Attribute> {
    let converted = attributes.iter().map(|pair| {
        let value = pair.value.as_ref();
        Attribute {
            key: pair.key.clone(),
            value: value.map_or_else(String::new, text),
            same: value.and_then(literal).map(|literal| {
                let literal = Expr::Literal(literal);
                format!("{{ {} = {literal} }}", attribute(scope, &pair.key))
            }),
        }
    });
    converted.collect()
}

/// Returns a value as a constant of a query; `None` if there is none for it.
fn literal(value: &AnyValue) -> Option<Value> {
    match value.value.as_ref()? {
        Content::StringValue(text) if text.len() <= MAX_SEARCHABLE_BYTES => {
            Some(Value::String(text.as_str().into()))
        }
        Content::BoolValue(value) => Some(Value::Bool(*value)),
        Content::IntValue(number) => Some(Value::Int(*number)),
        Content::DoubleValue(number) if number.is_finite() => Some(Value::Float(*number)),
        _ => None,
    }
}

/// Returns a value as text: strings as they are, lists and maps like JSON.
fn text(value: &AnyValue) -> String {
    match &value.value {
        None => String::new(),
        Some(Content::StringValue(text)) => text.clone(),
        Some(Content::BoolValue(value)) => value.to_string(),
        Some(Content::IntValue(number)) => number.to_string(),
        Some(Content::DoubleValue(number)) => number.to_string(),
        Some(Content::BytesValue(bytes)) => format!("0x{}", hex(bytes)),
        Some(Content::ArrayValue(array)) => {
            let items: Vec<_> = array.values.iter().map(text).collect();
            format!("[{}]", items.join(", "))
        }
        Some(Content::KvlistValue(list)) => {
            let pair = |pair: &KeyValue| {
                let value = pair.value.as_ref().map_or_else(String::new, text);
                format!("{}: {value}", pair.key)
            };
            let pairs: Vec<_> = list.values.iter().map(pair).collect();
            format!("{{{}}}", pairs.join(", "))
        }
        Some(Content::StringValueStrindex(index)) => format!("string {index}"),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
