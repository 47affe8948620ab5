//! Converts OTLP/JSON to OTLP in protobuf, so that all other code handles one encoding.
//!
//! Keys are in lowerCamelCase, ids in hexadecimal, enums are integers, 64-bit integers are strings
//! or numbers, and unknown keys are ignored. Source:
//! <https://opentelemetry.io/docs/specs/otlp/#json-protobuf-encoding>. As in the OpenTelemetry
//! Collector, keys may also be those of protobuf (`resource_spans`), and enums may be names.

use std::fmt;

use encoding::protobuf::ProtobufWriter;
use serde::de::{Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess};
use serde::de::{SeqAccess, Unexpected, Visitor};
use serde_json::value::RawValue;

use self::byte_fields::{base64, id};
use crate::schema::{Field, Kind, Message, REQUEST};

mod byte_fields;
#[cfg(test)]
mod tests;

/// A converted trace request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converted {
    /// The request in protobuf. A span that cannot be converted is in it as one that validation
    /// rejects, without effect on other spans.
    pub request: Vec<u8>,
    /// The error of the first such span, or an error for a request that only has unknown keys;
    /// `None` if everything was converted.
    pub first_error: Option<JsonError>,
}

/// An error in an OTLP/JSON trace request, or in one of its spans.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {problem}")]
pub struct JsonError {
    /// The path of the error, such as `resourceSpans[0].scopeSpans[1].spans[3].kind`; `request` for
    /// the whole.
    pub path: String,
    /// The unexpected value, what is expected instead, and the line and column unless the error is
    /// in a span.
    pub problem: String,
}

/// Converts a trace request from JSON to protobuf.
///
/// An invalid id becomes one of the wrong length, so that validation rejects only that span. `null`
/// means a missing value, also in a list. JSON may have 128 nested levels, in a span and outside of
/// it. Memory stays within a small multiple of the input.
///
/// # Errors
///
/// [`JsonError`] for the first error outside of spans.
pub fn to_protobuf(json: &[u8]) -> Result<Converted, JsonError> {
    let mut converter = JsonConverter::default();
    let mut input = serde_json::Deserializer::from_slice(json);
    let request = Request {
        converter: &mut converter,
    };
    match request.deserialize(&mut input).and_then(|()| input.end()) {
        Ok(()) => Ok(Converted {
            first_error: converter
                .first_error
                .or(converter.first_unknown_key.map(|key| JsonError {
                    path: "request".to_owned(),
                    problem: format!("it has no \"resourceSpans\", but {key:?}"),
                })),
            request: converter.writer.finish(),
        }),
        Err(error) => Err(JsonError {
            path: converter.path(),
            problem: truncated(&error.to_string()),
        }),
    }
}

/// The output so far, and the current position in the document.
///
/// A path segment is removed only after its value was read, so that after an error `path` leads to
/// it.
#[derive(Default)]
struct JsonConverter {
    writer: ProtobufWriter,
    path: Vec<PathSegment>,
    /// The error of the first span that could not be converted.
    first_error: Option<JsonError>,
    /// The first key of a request that has only unknown keys.
    first_unknown_key: Option<String>,
}

#[derive(Clone, Copy)]
enum PathSegment {
    Key(&'static str),
    Index(usize),
}

impl JsonConverter {
    fn path(&self) -> String {
        let mut path = String::new();
        for step in &self.path {
            match step {
                PathSegment::Key(name) if path.is_empty() => path.push_str(name),
                PathSegment::Key(name) => {
                    path.push('.');
                    path.push_str(name);
                }
                PathSegment::Index(index) => path.push_str(&format!("[{index}]")),
            }
        }
        if path.is_empty() {
            path.push_str("request");
        }
        path
    }

    /// Converts an element of a list on its own. An element with an error is replaced by a malformed
    /// message, which validation rejects.
    fn convert_isolated(&mut self, field: &'static Field, json: &str) {
        let (written, steps) = (self.writer.position(), self.path.len());
        let element = Value {
            field,
            repeated: false,
            explicit: true,
            converter: self,
        };
        let mut input = serde_json::Deserializer::from_str(json);
        if let Err(error) = input.deserialize_any(element) {
            if self.first_error.is_none() {
                self.first_error = Some(JsonError {
                    path: self.path(),
                    problem: truncated(&without_position(&error)),
                });
            }
            self.path.truncate(steps);
            self.writer.truncate_to(written);
            // A tag with field number 0 is never valid.
            self.writer.bytes(field.number, &[0], true);
        }
    }

    fn fields<'de, A: MapAccess<'de>>(
        &mut self,
        message: &'static Message,
        mut map: A,
    ) -> Result<(), A::Error> {
        let is_request = self.path.is_empty();
        let mut has_known = false;
        while let Some(field) = map.next_key_seed(Key(message, is_request))? {
            let field = match field {
                Ok(field) => field,
                Err(key) => {
                    if is_request && !has_known && self.first_unknown_key.is_none() {
                        self.first_unknown_key = Some(truncated(&key));
                    }
                    map.next_value::<IgnoredAny>()?;
                    continue;
                }
            };
            if is_request {
                has_known = true;
                self.first_unknown_key = None;
            }
            self.path.push(PathSegment::Key(field.name));
            map.next_value_seed(Value {
                field,
                repeated: field.repeated,
                explicit: message.oneof,
                converter: self,
            })?;
            self.path.pop();
        }
        Ok(())
    }
}

/// The document, which has to be an object.
struct Request<'a> {
    converter: &'a mut JsonConverter,
}

impl<'de> DeserializeSeed<'de> for Request<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Request<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with \"resourceSpans\"")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        self.converter.fields(&REQUEST, map)
    }
}

/// Reads a key of a message and finds its field. For an unknown key it returns the text if the
/// second value is `true`, and otherwise an empty string.
struct Key(&'static Message, bool);

impl<'de> DeserializeSeed<'de> for Key {
    type Value = Result<&'static Field, String>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl Visitor<'_> for Key {
    type Value = Result<&'static Field, String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E>(self, key: &str) -> Result<Self::Value, E> {
        let mut fields = self.0.fields.iter();
        if let Some(field) = fields.find(|field| field.name == key && !key.is_empty()) {
            return Ok(Ok(field));
        }
        let mut fields = self.0.fields.iter();
        let field = fields.find(|field| key.contains('_') && is_in_snake_case(key, field.name));
        Ok(field.ok_or_else(|| {
            if self.1 {
                key.to_owned()
            } else {
                String::new()
            }
        }))
    }
}

/// Returns whether a key is the snake_case form of a name in lowerCamelCase.
fn is_in_snake_case(key: &str, name: &str) -> bool {
    let mut key = key.bytes();
    let is_same = name.bytes().all(|letter| {
        let is_lower = !letter.is_ascii_uppercase();
        (is_lower || key.next() == Some(b'_')) && key.next() == Some(letter.to_ascii_lowercase())
    });
    is_same && key.next().is_none()
}

/// The value of a field, or one element of a repeated field.
struct Value<'a> {
    field: &'static Field,
    /// Whether the value is the whole list, and not an element.
    repeated: bool,
    /// Whether zero and empty values are written, because they differ from missing ones.
    explicit: bool,
    converter: &'a mut JsonConverter,
}

impl Value<'_> {
    fn writer(&mut self) -> &mut ProtobufWriter {
        &mut self.converter.writer
    }

    fn integer<E: Error>(mut self, number: i128, unexpected: Unexpected<'_>) -> Result<(), E> {
        let (tag, explicit) = (self.field.number, self.explicit);
        let fits = match self.field.kind {
            _ if self.repeated => false,
            Kind::Enum(_) => i32::try_from(number)
                .map(|n| self.writer().varint(tag, i64::from(n) as u64, explicit))
                .is_ok(),
            Kind::Int64 => i64::try_from(number)
                .map(|n| self.writer().varint(tag, n as u64, explicit))
                .is_ok(),
            Kind::Uint32 => u32::try_from(number)
                .map(|n| self.writer().varint(tag, u64::from(n), explicit))
                .is_ok(),
            Kind::Fixed32 => u32::try_from(number)
                .map(|n| self.writer().fixed32(tag, n, explicit))
                .is_ok(),
            Kind::Fixed64 => u64::try_from(number)
                .map(|n| self.writer().fixed64(tag, n, explicit))
                .is_ok(),
            Kind::Double => {
                self.writer()
                    .fixed64(tag, (number as f64).to_bits(), explicit);
                true
            }
            Kind::Message(_) | Kind::Text | Kind::Base64 | Kind::Id(_) | Kind::Bool => false,
        };
        if fits {
            Ok(())
        } else {
            Err(E::invalid_value(unexpected, &self))
        }
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        if self.field.is_isolated && !self.repeated {
            let element = <&RawValue>::deserialize(deserializer)?;
            self.converter.convert_isolated(self.field, element.get());
            return Ok(());
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.repeated {
            return f.write_str("a list");
        }
        f.write_str(match self.field.kind {
            Kind::Message(_) => "an object",
            Kind::Text => "a string",
            Kind::Base64 => "a string in base64",
            Kind::Id(_) => "a string of hexadecimal digits",
            Kind::Bool => "true or false",
            Kind::Enum(_) => "an integer of 32 bits, or the name of a value",
            Kind::Int64 => "an integer of 64 bits, as a number or a string of decimal digits",
            Kind::Uint32 | Kind::Fixed32 => {
                "an unsigned integer of 32 bits, as a number or a string of decimal digits"
            }
            Kind::Fixed64 => {
                "an unsigned integer of 64 bits, as a number or a string of decimal digits"
            }
            Kind::Double => "a number, or \"NaN\", \"Infinity\", \"-Infinity\"",
        })
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, map: A) -> Result<(), A::Error> {
        match self.field.kind {
            Kind::Message(message) if !self.repeated => {
                let tag = self.field.number;
                let open = self.writer().open(tag);
                self.converter.fields(message, map)?;
                self.converter.writer.close(open).map_err(A::Error::custom)
            }
            _ => Err(A::Error::invalid_type(Unexpected::Map, &self)),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        if !self.repeated {
            return Err(A::Error::invalid_type(Unexpected::Seq, &self));
        }
        for index in 0.. {
            self.converter.path.push(PathSegment::Index(index));
            let element = Value {
                field: self.field,
                repeated: false,
                // An empty element of a list is still an element.
                explicit: true,
                converter: &mut *self.converter,
            };
            let read = list.next_element_seed(element)?;
            self.converter.path.pop();
            if read.is_none() {
                break;
            }
        }
        Ok(())
    }

    fn visit_bool<E: Error>(mut self, value: bool) -> Result<(), E> {
        if self.repeated || !matches!(self.field.kind, Kind::Bool) {
            return Err(E::invalid_type(Unexpected::Bool(value), &self));
        }
        let (tag, explicit) = (self.field.number, self.explicit);
        self.writer().varint(tag, u64::from(value), explicit);
        Ok(())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.integer(i128::from(value), Unexpected::Unsigned(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.integer(i128::from(value), Unexpected::Signed(value))
    }

    fn visit_f64<E: Error>(mut self, value: f64) -> Result<(), E> {
        if matches!(self.field.kind, Kind::Double) && !self.repeated {
            let (tag, explicit) = (self.field.number, self.explicit);
            self.writer().fixed64(tag, value.to_bits(), explicit);
            return Ok(());
        }
        // An integer may be written as 1e3 or 3.0. No field has integers of more than 64 bits.
        if value.fract() == 0.0 && value.abs() < 2_f64.powi(64) {
            return self.integer(value as i128, Unexpected::Float(value));
        }
        Err(E::invalid_value(Unexpected::Float(value), &self))
    }

    fn visit_str<E: Error>(mut self, value: &str) -> Result<(), E> {
        let (tag, explicit) = (self.field.number, self.explicit);
        let reject = |this: &Self| Err(E::invalid_value(Unexpected::Str(value), this));
        match self.field.kind {
            _ if self.repeated => reject(&self),
            Kind::Text => {
                self.writer().bytes(tag, value.as_bytes(), explicit);
                Ok(())
            }
            Kind::Id(length) => {
                self.writer().bytes(tag, &id(value, length), explicit);
                Ok(())
            }
            Kind::Base64 => {
                let Some(bytes) = base64(value) else {
                    return reject(&self);
                };
                self.writer().bytes(tag, &bytes, explicit);
                Ok(())
            }
            Kind::Double => {
                // Rust parses more names of special values than the three of protobuf's JSON
                // mapping.
                let number = match value {
                    "NaN" => Some(f64::NAN),
                    "Infinity" => Some(f64::INFINITY),
                    "-Infinity" => Some(f64::NEG_INFINITY),
                    _ => value
                        .parse::<f64>()
                        .ok()
                        .filter(|number| number.is_finite()),
                };
                let Some(number) = number else {
                    return reject(&self);
                };
                self.writer().fixed64(tag, number.to_bits(), explicit);
                Ok(())
            }
            Kind::Int64 | Kind::Uint32 | Kind::Fixed32 | Kind::Fixed64 => match value.parse() {
                Ok(number) => self.integer(number, Unexpected::Str(value)),
                Err(_) => reject(&self),
            },
            Kind::Enum(names) => match names.iter().position(|name| *name == value) {
                Some(number) => {
                    self.writer().varint(tag, number as u64, explicit);
                    Ok(())
                }
                None => reject(&self),
            },
            Kind::Message(_) | Kind::Bool => Err(E::invalid_type(Unexpected::Str(value), &self)),
        }
    }
}

/// Returns the text of an error without line and column, which would be relative to the span.
fn without_position(error: &serde_json::Error) -> String {
    let mut problem = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    if problem.ends_with(&place) {
        problem.truncate(problem.len() - place.len());
    }
    problem
}

/// Truncates a message in the middle so that it fits in a log line, as it may quote a long input.
fn truncated(problem: &str) -> String {
    const BEGINNING: usize = 160;
    const END: usize = 160;
    const LONGEST: usize = 400;

    if problem.len() <= LONGEST {
        return problem.to_owned();
    }
    let beginning = problem.get(..problem.floor_char_boundary(BEGINNING));
    let end = problem.get(problem.ceil_char_boundary(problem.len() - END)..);
    format!(
        "{} ... {}",
        beginning.unwrap_or_default(),
        end.unwrap_or_default()
    )
}
