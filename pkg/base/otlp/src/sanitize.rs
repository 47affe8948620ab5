//! Sanitizes received spans, so that every client can decode them.
//!
//! Decoders reject a whole message for one text that is not UTF-8, or for one deeply nested value. Grafana's data
//! source for Tempo crashes if a resource, a scope or a status is missing, although OTLP allows that.

use std::ptr;

use encoding::protobuf::ProtobufWriter;

use crate::fields::any_value;
use crate::protobuf_reader::{FieldValue, Fields};
use crate::schema::{ANY_VALUE, Kind, Message, REQUEST};

/// The levels of an attribute's value that are kept. A level takes up to three messages, and decoders stop at 100.
const MAX_VALUE_LEVELS: u32 = 25;

/// The text that replaces a value on a deeper level.
const TOO_DEEP: &str = "(nested too deeply)";

/// Returns a request or a `TracesData` in which no resource, scope, status or value of an attribute is missing.
/// Invalid UTF-8 and deeply nested values are replaced, and malformed fields are left out.
pub fn sanitize(request: &[u8]) -> Vec<u8> {
    let mut out = ProtobufWriter::default();
    copy(request, &REQUEST, 0, &mut out);
    out.finish()
}

/// Copies the fields of a message, which is inside of `outer_values` values.
fn copy(message: &[u8], schema: &Message, outer_values: u32, out: &mut ProtobufWriter) {
    let level = outer_values + u32::from(ptr::eq(schema, &ANY_VALUE));
    if level > MAX_VALUE_LEVELS {
        out.bytes(any_value::STRING_VALUE, TOO_DEEP.as_bytes(), true);
        return;
    }
    let mut missing = single_submessage(schema);
    let mut fields = Fields::new(message);
    while let Ok(Some((number, value))) = fields.read() {
        let field = schema.fields.iter().find(|field| field.number == number);
        match (field.map(|field| field.kind), value) {
            (Some(Kind::Message(inner)), FieldValue::Bytes(bytes)) => {
                missing.take_if(|missing| *missing == number);
                let before = out.position();
                let open = out.open(number);
                copy(bytes, inner, level, out);
                if out.close(open).is_err() {
                    out.truncate_to(before);
                }
            }
            (Some(Kind::Text), FieldValue::Bytes(text)) => {
                out.bytes(number, String::from_utf8_lossy(text).as_bytes(), true);
            }
            (None | Some(Kind::Base64 | Kind::Id(_)), FieldValue::Bytes(bytes)) => {
                out.bytes(number, bytes, true)
            }
            (
                None | Some(Kind::Bool | Kind::Enum(_) | Kind::Int64 | Kind::Uint32),
                FieldValue::Varint(value),
            ) => out.varint(number, value, true),
            (None | Some(Kind::Fixed32), FieldValue::Fixed32(value)) => {
                out.fixed32(number, value, true)
            }
            (None | Some(Kind::Fixed64 | Kind::Double), FieldValue::Fixed64(value)) => {
                out.fixed64(number, value, true)
            }
            _ => {}
        }
    }
    if let Some(number) = missing {
        out.bytes(number, &[], true);
    }
}

/// Returns the field with a submessage that is neither a list nor an alternative. No message of OTLP has two.
fn single_submessage(schema: &Message) -> Option<u32> {
    let mut single = schema
        .fields
        .iter()
        .filter(|field| !field.repeated && !schema.oneof);
    let found = single.find(|field| matches!(field.kind, Kind::Message(_)));
    found.map(|field| field.number)
}
