//! Borrowed views of attributes and their values, and their text for labels.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::Messages;
use crate::fields::{any_value, key_value};
use crate::protobuf_reader::{Fields, MAX_DEPTH, WireError};

/// Text that is not valid UTF-8 and cannot become a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("text is not valid UTF-8")]
pub struct InvalidUtf8;

/// `KeyValue`: an attribute.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct KeyValue<'a> {
    /// Field 1.
    pub key: &'a [u8],
    /// Field 2; [`AnyValue::Empty`] if there is none.
    pub value: AnyValue<'a>,
}

impl<'a> KeyValue<'a> {
    /// Decodes an attribute.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the message is not a `KeyValue`.
    #[inline]
    pub fn parse(message: &'a [u8]) -> Result<Self, WireError> {
        let mut attribute = Self::default();
        let mut fields = Fields::new(message);
        while let Some((number, value)) = fields.read()? {
            match number {
                key_value::KEY => attribute.key = value.bytes(number)?,
                key_value::VALUE => attribute.value.merge(value.bytes(number)?)?,
                _ => {}
            }
        }
        Ok(attribute)
    }

    /// Returns the key and the encoded value. This is faster than [`parse`](Self::parse) for
    /// callers that need only a few of many attributes.
    ///
    /// Returns `None` unless the message has the usual encoding, which begins with a key of fewer
    /// than 128 bytes. Use [`parse`](Self::parse) then.
    #[inline]
    pub fn split_key(message: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let [key_value::KEY_TAG, key_length, rest @ ..] = message else {
            return None;
        };
        if *key_length >= 0x80 {
            return None;
        }
        let (key, rest) = rest.split_at_checked(usize::from(*key_length))?;
        Some((key, rest))
    }

    /// Returns the text of an encoded value from [`split_key`](Self::split_key), if that is nothing
    /// but a string of fewer than 126 bytes.
    #[inline]
    pub fn short_string(value: &'a [u8]) -> Option<&'a [u8]> {
        let [
            key_value::VALUE_TAG,
            outer @ ..0x80,
            any_value::STRING_VALUE_TAG,
            inner,
            text @ ..,
        ] = value
        else {
            return None;
        };
        let is_all = usize::from(*inner) == text.len() && usize::from(*outer) == text.len() + 2;
        is_all.then_some(text)
    }
}

/// `AnyValue`: the value of an attribute.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum AnyValue<'a> {
    /// No value is set.
    #[default]
    Empty,
    /// Field 1, which should be UTF-8.
    String(&'a [u8]),
    /// Field 2.
    Bool(bool),
    /// Field 3.
    Int(i64),
    /// Field 4.
    Double(f64),
    /// Field 5, an encoded `ArrayValue`.
    Array(&'a [u8]),
    /// Field 6, an encoded `KeyValueList`.
    KeyValueList(&'a [u8]),
    /// Field 7.
    Bytes(&'a [u8]),
}

impl<'a> AnyValue<'a> {
    /// Decodes a value.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the message is not an `AnyValue`.
    pub fn parse(message: &'a [u8]) -> Result<Self, WireError> {
        let mut value = Self::Empty;
        value.merge(message)?;
        Ok(value)
    }

    #[inline]
    pub(super) fn merge(&mut self, message: &'a [u8]) -> Result<(), WireError> {
        let mut fields = Fields::new(message);
        while let Some((number, value)) = fields.read()? {
            *self = match number {
                any_value::STRING_VALUE => Self::String(value.bytes(number)?),
                any_value::BOOL_VALUE => Self::Bool(value.varint(number)? != 0),
                any_value::INT_VALUE => Self::Int(value.varint(number)? as i64),
                any_value::DOUBLE_VALUE => Self::Double(f64::from_bits(value.fixed64(number)?)),
                any_value::ARRAY_VALUE => Self::Array(value.bytes(number)?),
                any_value::KVLIST_VALUE => Self::KeyValueList(value.bytes(number)?),
                any_value::BYTES_VALUE => Self::Bytes(value.bytes(number)?),
                _ => continue,
            };
        }
        Ok(())
    }

    /// Appends the value as the text of a label.
    ///
    /// Numbers are decimal without an exponent. Lists and maps are JSON, so that `["a","b"]` and
    /// `["ab"]` are different. Bytes and missing values are empty. A list or map ends soon after
    /// the text has `enough` bytes, because its items may be thirty times as long as their
    /// encoding.
    ///
    /// # Errors
    ///
    /// [`InvalidUtf8`]. A part of the value may have been appended then.
    pub fn write_text(self, text: &mut String, enough: usize) -> Result<(), InvalidUtf8> {
        match self {
            Self::Empty | Self::Bytes(_) => Ok(()),
            Self::String(bytes) => {
                text.push_str(utf8(bytes)?);
                Ok(())
            }
            Self::Double(value) if value.is_infinite() => {
                text.push_str(if value > 0.0 { "+Inf" } else { "-Inf" });
                Ok(())
            }
            Self::Double(value) => {
                push_display(text, value);
                Ok(())
            }
            Self::Bool(_) | Self::Int(_) | Self::Array(_) | Self::KeyValueList(_) => {
                self.write_json(text, enough, 0)
            }
        }
    }

    /// Appends the value as JSON. Bytes are in base64, and numbers that JSON does not have are
    /// strings, as in OTLP/JSON. Values nested deeper than [`MAX_DEPTH`] are `null`.
    fn write_json(self, text: &mut String, enough: usize, depth: u32) -> Result<(), InvalidUtf8> {
        if depth >= MAX_DEPTH {
            text.push_str("null");
            return Ok(());
        }
        match self {
            Self::Empty => text.push_str("null"),
            Self::String(bytes) => push_quoted(text, utf8(bytes)?),
            Self::Bool(value) => push_display(text, value),
            Self::Int(value) => push_display(text, value),
            Self::Double(value) if value.is_nan() => text.push_str("\"NaN\""),
            Self::Double(value) if value.is_infinite() => {
                text.push_str(if value > 0.0 {
                    "\"Infinity\""
                } else {
                    "\"-Infinity\""
                });
            }
            Self::Double(value) => push_display(text, value),
            Self::Bytes(bytes) => push_quoted(text, &STANDARD.encode(bytes)),
            Self::Array(message) => {
                text.push('[');
                for (index, item) in items(message).enumerate() {
                    if text.len() > enough {
                        break;
                    }
                    if index > 0 {
                        text.push(',');
                    }
                    let item = AnyValue::parse(item).unwrap_or_default();
                    item.write_json(text, enough, depth + 1)?;
                }
                text.push(']');
            }
            Self::KeyValueList(message) => {
                text.push('{');
                for (index, item) in items(message).enumerate() {
                    if text.len() > enough {
                        break;
                    }
                    if index > 0 {
                        text.push(',');
                    }
                    let item = KeyValue::parse(item).unwrap_or_default();
                    push_quoted(text, utf8(item.key)?);
                    text.push(':');
                    item.value.write_json(text, enough, depth + 1)?;
                }
                text.push('}');
            }
        }
        Ok(())
    }
}

/// Returns the encoded items of an `ArrayValue` or `KeyValueList`.
fn items(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    Messages::new(message, 1).map_while(Result::ok)
}

fn utf8(bytes: &[u8]) -> Result<&str, InvalidUtf8> {
    std::str::from_utf8(bytes).map_err(|_| InvalidUtf8)
}

/// Appends a JSON string.
fn push_quoted(text: &mut String, value: &str) {
    text.push('"');
    for character in value.chars() {
        match character {
            '"' => text.push_str("\\\""),
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\t' => text.push_str("\\t"),
            '\u{8}' => text.push_str("\\b"),
            '\u{c}' => text.push_str("\\f"),
            '\0'..='\x1f' => push_display(text, format_args!("\\u{:04x}", character as u32)),
            other => text.push(other),
        }
    }
    text.push('"');
}

fn push_display(text: &mut String, value: impl std::fmt::Display) {
    // Writing to a String cannot fail.
    let _ = write!(text, "{value}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: AnyValue<'_>) -> Result<String, InvalidUtf8> {
        let mut text = String::new();
        value.write_text(&mut text, usize::MAX).map(|()| text)
    }

    #[test]
    fn values_have_the_text_of_labels() {
        let nested = [0x0a, 7, 0x2a, 5, 0x0a, 3, 0x0a, 1, b'x'];
        let map = [0x0a, 8, 0x0a, 1, b'k', 0x12, 3, 0x0a, 1, b'v'];
        for (value, want) in [
            (AnyValue::Empty, ""),
            (AnyValue::String(b"str"), "str"),
            (AnyValue::Bool(true), "true"),
            (AnyValue::Int(9_007_199_254_740_993), "9007199254740993"),
            (AnyValue::Int(-7), "-7"),
            (AnyValue::Double(1.0), "1"),
            (AnyValue::Double(1.5), "1.5"),
            (AnyValue::Double(1e21), "1000000000000000000000"),
            (AnyValue::Double(1e-7), "0.0000001"),
            (AnyValue::Double(f64::INFINITY), "+Inf"),
            (AnyValue::Double(f64::NEG_INFINITY), "-Inf"),
            (AnyValue::Double(f64::NAN), "NaN"),
            (AnyValue::Bytes(b"raw"), ""),
            (AnyValue::Array(&nested), r#"[["x"]]"#),
            (AnyValue::KeyValueList(&map), r#"{"k":"v"}"#),
        ] {
            assert_eq!(text(value).as_deref(), Ok(want));
        }
        assert_eq!(text(AnyValue::String(b"\xff")), Err(InvalidUtf8));
    }

    /// Makes an `ArrayValue` of encoded values.
    fn list(values: &[&[u8]]) -> Vec<u8> {
        let mut message = Vec::new();
        for value in values {
            message.push(0x0a);
            encoding::put_varint(&mut message, value.len() as u64);
            message.extend_from_slice(value);
        }
        message
    }

    #[test]
    fn different_lists_have_different_texts() {
        let string = |text: &str| [&[0x0a, text.len() as u8], text.as_bytes()].concat();
        let nan = [&[0x21][..], &f64::NAN.to_le_bytes()].concat();
        let infinite = [&[0x21][..], &f64::NEG_INFINITY.to_le_bytes()].concat();
        for (values, want) in [
            (vec![], "[]"),
            (vec![string("")], r#"[""]"#),
            (vec![vec![]], "[null]"),
            (vec![string("ab")], r#"["ab"]"#),
            (vec![string("a"), string("b")], r#"["a","b"]"#),
            (vec![string("a,b")], r#"["a,b"]"#),
            (vec![string(r#"a","b"#)], r#"["a\",\"b"]"#),
            (vec![string("a\\"), string("b")], r#"["a\\","b"]"#),
            (vec![string("a\n\u{1}\u{e9}")], "[\"a\\n\\u0001\u{e9}\"]"),
            (vec![string("1"), vec![0x18, 1]], r#"["1",1]"#),
            (vec![vec![0x10, 1], string("true")], r#"[true,"true"]"#),
            (vec![vec![0x3a, 1, 0xff]], r#"["/w=="]"#),
            (vec![nan, infinite], r#"["NaN","-Infinity"]"#),
        ] {
            let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
            let message = list(&values);
            let written = text(AnyValue::Array(&message)).unwrap();
            assert_eq!(written, want);
            assert!(serde_json::from_str::<serde_json::Value>(&written).is_ok());
        }
    }

    #[test]
    fn long_list_ends_after_enough_bytes() {
        // A list of a million doubles, each of 326 characters.
        let mut item = vec![0x0a, 9, 0x21];
        item.extend_from_slice(&f64::from_bits(1).to_le_bytes());
        let items = item.repeat(1_000_000);
        for list in [AnyValue::Array(&items), AnyValue::KeyValueList(&items)] {
            let mut text = String::new();
            list.write_text(&mut text, 1_000).unwrap();
            assert!(text.len() < 1_500, "{}", text.len());
        }
    }

    #[test]
    fn values_nested_thousands_deep_are_truncated() {
        let mut message = vec![0x0a, 1, b'x'];
        for _ in 0..3_000 {
            let mut outer = vec![0x0a];
            encoding::put_varint(&mut outer, message.len() as u64);
            outer.extend_from_slice(&message);
            message = vec![0x2a];
            encoding::put_varint(&mut message, outer.len() as u64);
            message.extend_from_slice(&outer);
        }
        let value = AnyValue::parse(&message).unwrap();
        let brackets = 2 * MAX_DEPTH as usize;
        assert_eq!(text(value).unwrap().len(), brackets + "null".len());
    }

    #[test]
    fn short_string_is_read_only_if_the_value_has_nothing_else() {
        let longest = [&[0x12, 127, 0x0a, 125][..], &[b'x'; 125]].concat();
        let too_long = [&[0x12, 128, 0x0a, 126][..], &[b'x'; 126]].concat();
        for (name, value, text) in [
            ("text", &b"\x12\x04\x0a\x02ab"[..], Some(&b"ab"[..])),
            ("empty", b"\x12\x02\x0a\x00", Some(b"")),
            ("longest", &longest, Some(&[b'x'; 125])),
            ("length of two bytes", &too_long, None),
            ("number", b"\x12\x02\x18\x00", None),
            ("text, then a number", b"\x12\x04\x0a\x00\x18\x01", None),
            ("longer than its value", b"\x12\x02\x0a\x02ab", None),
        ] {
            assert_eq!(KeyValue::short_string(value), text, "{name}");
        }
    }
}
