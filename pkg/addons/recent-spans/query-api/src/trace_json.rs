//! Traces as protobuf JSON. Unlike in OTLP's JSON, ids are in base64 and enumerations have names.
//!
//! This transcodes the bytes by a table of the fields. A decoded trace would need 30 times its size.

use std::io::{self, Write};

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use otlp::fields::{
    any_value, array_value, event, key_value, key_value_list, link, request, resource,
    resource_spans, scope, scope_spans, span, status,
};
use otlp::protobuf_reader::{FieldValue, Fields};
use proto::otlp::trace::span::SpanKind;
use proto::otlp::trace::status::StatusCode;

use self::Type::{Base64, Bool, Double, Enum, Int32, Int64, List, Nested, Text};
use crate::json_object::double;

/// The fields of a message, with their numbers and names, and which of them are written.
struct Message(Presence, &'static [(u32, &'static str, Type)]);

#[derive(Clone, Copy, PartialEq)]
enum Presence {
    /// Fields that do not have their default value.
    NotDefault,
    All,
    /// The last field in the bytes, whatever its value.
    OneOf,
}

#[derive(Clone, Copy)]
enum Type {
    Text,
    Base64,
    Bool,
    Int32,
    Int64,
    Double,
    /// Has the function that names a value.
    Enum(fn(i32) -> Option<&'static str>),
    Nested(&'static Message),
    List(&'static Message),
}

const ATTRIBUTES: &str = "attributes";
const DROPPED: &str = "droppedAttributesCount";

static RESOURCE_SPANS: Message = Message(
    Presence::NotDefault,
    &[
        (resource_spans::RESOURCE, "resource", Nested(&RESOURCE)),
        (
            resource_spans::SCOPE_SPANS,
            "scopeSpans",
            List(&SCOPE_SPANS),
        ),
        (resource_spans::SCHEMA_URL, "schemaUrl", Text),
    ],
);
static RESOURCE: Message = Message(
    Presence::NotDefault,
    &[
        (resource::ATTRIBUTES, ATTRIBUTES, List(&KEY_VALUE)),
        (resource::DROPPED_ATTRIBUTES_COUNT, DROPPED, Int32),
    ],
);
static SCOPE_SPANS: Message = Message(
    Presence::NotDefault,
    &[
        (scope_spans::SCOPE, "scope", Nested(&SCOPE)),
        (scope_spans::SPANS, "spans", List(&SPAN)),
        (scope_spans::SCHEMA_URL, "schemaUrl", Text),
    ],
);
static SCOPE: Message = Message(
    Presence::NotDefault,
    &[
        (scope::NAME, "name", Text),
        (scope::VERSION, "version", Text),
        (scope::ATTRIBUTES, ATTRIBUTES, List(&KEY_VALUE)),
        (scope::DROPPED_ATTRIBUTES_COUNT, DROPPED, Int32),
    ],
);
static SPAN: Message = Message(
    Presence::NotDefault,
    &[
        (span::TRACE_ID, "traceId", Base64),
        (span::SPAN_ID, "spanId", Base64),
        (span::TRACE_STATE, "traceState", Text),
        (span::PARENT_SPAN_ID, "parentSpanId", Base64),
        (span::FLAGS, "flags", Int32),
        (span::NAME, "name", Text),
        (span::KIND, "kind", Enum(kind_name)),
        (span::START_TIME_UNIX_NANO, "startTimeUnixNano", Int64),
        (span::END_TIME_UNIX_NANO, "endTimeUnixNano", Int64),
        (span::ATTRIBUTES, ATTRIBUTES, List(&KEY_VALUE)),
        (span::DROPPED_ATTRIBUTES_COUNT, DROPPED, Int32),
        (span::EVENTS, "events", List(&EVENT)),
        (span::DROPPED_EVENTS_COUNT, "droppedEventsCount", Int32),
        (span::LINKS, "links", List(&LINK)),
        (span::DROPPED_LINKS_COUNT, "droppedLinksCount", Int32),
        (span::STATUS, "status", Nested(&STATUS)),
    ],
);
static STATUS: Message = Message(
    Presence::NotDefault,
    &[
        (status::MESSAGE, "message", Text),
        (status::CODE, "code", Enum(status_name)),
    ],
);
static EVENT: Message = Message(
    Presence::NotDefault,
    &[
        (event::TIME_UNIX_NANO, "timeUnixNano", Int64),
        (event::NAME, "name", Text),
        (event::ATTRIBUTES, ATTRIBUTES, List(&KEY_VALUE)),
        (event::DROPPED_ATTRIBUTES_COUNT, DROPPED, Int32),
    ],
);
static LINK: Message = Message(
    Presence::NotDefault,
    &[
        (link::TRACE_ID, "traceId", Base64),
        (link::SPAN_ID, "spanId", Base64),
        (link::TRACE_STATE, "traceState", Text),
        (link::ATTRIBUTES, ATTRIBUTES, List(&KEY_VALUE)),
        (link::DROPPED_ATTRIBUTES_COUNT, DROPPED, Int32),
        (link::FLAGS, "flags", Int32),
    ],
);
static KEY_VALUE: Message = Message(
    Presence::All,
    &[
        (key_value::KEY, "key", Text),
        (key_value::VALUE, "value", Nested(&ANY_VALUE)),
    ],
);
static ANY_VALUE: Message = Message(
    Presence::OneOf,
    &[
        (any_value::STRING_VALUE, "stringValue", Text),
        (any_value::BOOL_VALUE, "boolValue", Bool),
        (any_value::INT_VALUE, "intValue", Int64),
        (any_value::DOUBLE_VALUE, "doubleValue", Double),
        (any_value::ARRAY_VALUE, "arrayValue", Nested(&ARRAY)),
        (any_value::KVLIST_VALUE, "kvlistValue", Nested(&MAP)),
        (any_value::BYTES_VALUE, "bytesValue", Base64),
        (
            any_value::STRING_VALUE_STRINDEX,
            "stringValueStrindex",
            Int32,
        ),
    ],
);
static ARRAY: Message = Message(
    Presence::All,
    &[(array_value::VALUES, "values", List(&ANY_VALUE))],
);
static MAP: Message = Message(
    Presence::All,
    &[(key_value_list::VALUES, "values", List(&KEY_VALUE))],
);

/// Writes the resources of a `TracesData` as a list. `assemble_trace` has limited its depth.
pub(super) fn write_resources(trace: &[u8], out: &mut dyn Write) -> io::Result<()> {
    write_list(trace, request::RESOURCE_SPANS, &RESOURCE_SPANS, out)
}

fn write_list(outer: &[u8], number: u32, schema: &Message, out: &mut dyn Write) -> io::Result<()> {
    out.write_all(b"[")?;
    for (index, (_, element)) in fields(outer)
        .filter(|(found, _)| *found == number)
        .enumerate()
    {
        scheduler::checkpoint().map_err(io::Error::other)?;
        if index > 0 {
            out.write_all(b",")?;
        }
        write_message(element.bytes(number).unwrap_or_default(), schema, out)?;
    }
    out.write_all(b"]")
}

fn write_message(
    message: &[u8],
    Message(presence, schema): &Message,
    out: &mut dyn Write,
) -> io::Result<()> {
    // The last value of each field, in the order of the schema. `Span` has the most fields.
    let (mut values, mut has_repeats) = ([None; 16], false);
    for (number, value) in fields(message) {
        let position = schema.iter().position(|(known, ..)| *known == number);
        if position.is_some() && *presence == Presence::OneOf {
            values.fill(None);
        }
        if let Some(last) = position.and_then(|position| values.get_mut(position)) {
            has_repeats |= last.replace(value).is_some();
        }
    }
    out.write_all(b"{")?;
    let mut separator = "";
    for (&(number, name, kind), value) in schema.iter().zip(values) {
        let (bytes, bits): (&[u8], u64) = match value {
            Some(FieldValue::Bytes(bytes)) => (bytes, 0),
            Some(FieldValue::Varint(bits) | FieldValue::Fixed64(bits)) => (&[], bits),
            Some(FieldValue::Fixed32(bits)) => (&[], bits.into()),
            None if *presence == Presence::All => (&[], 0),
            None | Some(FieldValue::Group) => continue,
        };
        let is_default = bytes.is_empty() && bits == 0 && !matches!(kind, Nested(_) | List(_));
        if is_default && *presence == Presence::NotDefault {
            continue;
        }
        write!(out, "{separator}\"{name}\":")?;
        separator = ",";
        match kind {
            Text => serde_json::to_writer(&mut *out, &String::from_utf8_lossy(bytes))?,
            Base64 => write!(out, "\"{}\"", Base64Display::new(bytes, &STANDARD))?,
            Bool => write!(out, "{}", bits != 0)?,
            Int32 => write!(out, "{}", bits as u32)?,
            // Times have a fixed length and no sign.
            Int64 if matches!(value, Some(FieldValue::Fixed64(_))) => write!(out, "\"{bits}\"")?,
            Int64 => write!(out, "\"{}\"", bits.cast_signed())?,
            Double => write!(out, "{}", double(f64::from_bits(bits)))?,
            Enum(name_of) => match name_of(bits as i32) {
                Some(name) => write!(out, "\"{name}\"")?,
                None => write!(out, "{}", bits as i32)?,
            },
            // A message can come in several parts, which protobuf merges.
            Nested(inner) if has_repeats => {
                scheduler::reserve(message.len()).map_err(io::Error::other)?;
                let parts = fields(message).filter(|(found, _)| *found == number);
                let merged = parts.flat_map(|(_, part)| part.bytes(number).unwrap_or_default());
                write_message(&Vec::from_iter(merged.copied()), inner, out)?;
            }
            Nested(inner) => write_message(bytes, inner, out)?,
            List(inner) => write_list(message, number, inner, out)?,
        }
    }
    out.write_all(b"}")
}

fn fields(message: &[u8]) -> impl Iterator<Item = (u32, FieldValue<'_>)> {
    let mut fields = Fields::new(message);
    std::iter::from_fn(move || fields.read().ok()?)
}

fn kind_name(number: i32) -> Option<&'static str> {
    Some(SpanKind::try_from(number).ok()?.as_str_name())
}

fn status_name(number: i32) -> Option<&'static str> {
    Some(StatusCode::try_from(number).ok()?.as_str_name())
}

#[cfg(test)]
mod tests;
