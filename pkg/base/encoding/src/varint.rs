//! Writes varints (LEB128), as protobuf, Parquet and Snappy have them.
//! [`Fields`](crate::Fields) reads them.
//!
//! Source: <https://protobuf.dev/programming-guides/encoding/#varints>.

/// Appends a number as a varint: groups of seven bits, the lowest first.
#[inline]
pub fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Returns the size of a varint in bytes.
#[inline]
pub fn varint_length(value: u64) -> usize {
    // Zero has no significant bits, but still takes one byte.
    let bits = 64 - (value | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

/// Maps a signed number to an unsigned one, so that small negative ones make short varints.
#[inline]
pub fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

/// Appends a signed number as a varint in [`zigzag`] encoding.
#[inline]
pub fn put_signed(out: &mut Vec<u8>, value: i64) {
    put_varint(out, zigzag(value));
}

/// Overwrites `target` with a varint of exactly that size, which must suffice for the value.
/// Readers accept a varint that is longer than necessary, so its room can be reserved in advance.
#[inline]
pub fn set_padded_varint<const BYTES: usize>(target: &mut [u8; BYTES], value: u64) {
    for (index, byte) in target.iter_mut().enumerate() {
        let continuation = if index + 1 < BYTES { 0x80 } else { 0 };
        *byte = (value >> (7 * index)) as u8 & 0x7f | continuation;
    }
}
