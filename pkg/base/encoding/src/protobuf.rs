//! Writes the wire format of protobuf, without the owned messages that generated code needs.
//!
//! The `put_` functions append one field to a buffer, even if it has its default value.
//! [`ProtobufWriter`] adds nested messages whose lengths are not known in advance.
//!
//! Source: <https://protobuf.dev/programming-guides/encoding/>.

mod nested_messages;

pub use nested_messages::{MessageTooLong, OpenMessage, Position, ProtobufWriter};

use crate::put_varint;

/// The size in bytes of a double with its tag, if the field's number is below 16.
pub const DOUBLE_FIELD_LENGTH: usize = 9;

/// The most bytes for the tag and the length of a field whose number is below 16.
pub const MAX_FIELD_HEADER_BYTES: usize = 6;

/// The encoding of a field's value, which is a part of its tag.
#[derive(Clone, Copy, Debug)]
pub enum WireType {
    /// An integer, an enum or a bool.
    Varint = 0,
    /// A fixed64 or a double.
    Fixed64 = 1,
    /// A length, then a string, bytes, a message or a packed list.
    Bytes = 2,
    /// A fixed32 or a float.
    Fixed32 = 5,
}

/// Returns the tag of a field whose number is below 16, which is a single byte.
#[inline(always)]
pub const fn short_tag(field: u32, wire_type: WireType) -> u8 {
    debug_assert!(field < 16);
    (field as u8) << 3 | wire_type as u8
}

/// Appends a tag. The caller appends the value.
#[inline(always)]
pub fn put_tag(out: &mut Vec<u8>, field: u32, wire_type: WireType) {
    // Most callers pass a constant. The functions below are always inlined, so that their tag is
    // computed at compile time.
    if field < 16 {
        out.push(short_tag(field, wire_type));
    } else {
        put_varint(out, u64::from(field) << 3 | wire_type as u64);
    }
}

/// Appends an integer, an enum or a bool.
#[inline(always)]
pub fn put_varint_field(out: &mut Vec<u8>, field: u32, value: u64) {
    put_tag(out, field, WireType::Varint);
    put_varint(out, value);
}

/// Appends a fixed32.
#[inline(always)]
pub fn put_fixed32_field(out: &mut Vec<u8>, field: u32, value: u32) {
    put_tag(out, field, WireType::Fixed32);
    out.extend_from_slice(&value.to_le_bytes());
}

/// Appends a fixed64.
#[inline(always)]
pub fn put_fixed64_field(out: &mut Vec<u8>, field: u32, value: u64) {
    put_tag(out, field, WireType::Fixed64);
    out.extend_from_slice(&value.to_le_bytes());
}

/// Appends a double.
#[inline(always)]
pub fn put_double_field(out: &mut Vec<u8>, field: u32, value: f64) {
    put_fixed64_field(out, field, value.to_bits());
}

/// Appends a string, bytes or an encoded message.
#[inline(always)]
pub fn put_field(out: &mut Vec<u8>, field: u32, content: &[u8]) {
    put_field_header(out, field, content.len());
    out.extend_from_slice(content);
}

/// Appends the tag and the length of a field. The caller appends the `length` bytes of content.
#[inline(always)]
pub fn put_field_header(out: &mut Vec<u8>, field: u32, length: usize) {
    put_tag(out, field, WireType::Bytes);
    put_varint(out, length as u64);
}

/// Turns the bytes from `start` on into the content of a field, without a second buffer for them.
pub fn wrap_field(out: &mut Vec<u8>, field: u32, start: usize) {
    let mut header = Vec::new();
    put_field_header(&mut header, field, out.len() - start);
    out.splice(start..start, header);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_have_two_bytes_from_field_16_on() {
        let mut out = Vec::new();
        put_varint_field(&mut out, 15, 150);
        put_fixed32_field(&mut out, 16, 1);
        assert_eq!(out, [0x78, 0x96, 0x01, 0x85, 0x01, 1, 0, 0, 0]);
    }

    #[test]
    fn nested_and_wrapped_messages_have_the_shortest_lengths() {
        let content = [7; 126];
        let expected = [&[0x0a, 0x80, 0x01, 0x12, 126][..], &content].concat();

        let mut wrapped = Vec::new();
        put_field(&mut wrapped, 2, &content);
        wrap_field(&mut wrapped, 1, 0);
        assert_eq!(wrapped, expected);

        let mut writer = ProtobufWriter::default();
        let outer = writer.open(1);
        writer.bytes(2, &content, false);
        writer.close(outer).unwrap();
        assert_eq!(writer.finish(), expected);
    }
}
