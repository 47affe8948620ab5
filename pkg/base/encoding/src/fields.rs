//! The fields of spanmill's own binary formats, such as the spool and saved states: varints,
//! little-endian numbers, and bytes with their length.
//!
//! The `put_` functions append a field to a buffer, and [`Fields`] reads it back.

use crate::put_varint;

/// From 2^53 on, a float64 cannot represent every whole number.
const WHOLE: f64 = (1_u64 << 53) as f64;

/// The most bytes of a varint.
const MAX_VARINT_BYTES: usize = 10;

/// Reads fields from the front of a buffer. It does not trust its input: each method returns a
/// [`FieldError`] if its field is damaged, and none panics.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a>(&'a [u8]);

/// The reason why a field cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldError {
    /// The buffer ends before the field does.
    Truncated,
    /// A varint has more than ten bytes.
    VarintTooLong,
    /// A number does not fit into its type.
    OutOfRange,
    /// A text is not UTF-8.
    NotUtf8,
}

impl<'a> Fields<'a> {
    /// Makes a reader for a buffer.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Returns whether nothing is left.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Returns the bytes that are left.
    #[inline]
    pub fn rest(self) -> &'a [u8] {
        self.0
    }

    /// Reads `length` bytes.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], FieldError> {
        let split = self.0.split_at_checked(length);
        let (bytes, rest) = split.ok_or(FieldError::Truncated)?;
        self.0 = rest;
        Ok(bytes)
    }

    /// Reads an array of bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], FieldError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(FieldError::Truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }

    /// Reads one byte.
    #[inline]
    pub fn byte(&mut self) -> Result<u8, FieldError> {
        self.array().map(|[byte]| byte)
    }

    /// Reads a little-endian `u32`.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, FieldError> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, FieldError> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a little-endian `i64`.
    #[inline]
    pub fn i64(&mut self) -> Result<i64, FieldError> {
        self.array().map(i64::from_le_bytes)
    }

    /// Reads a little-endian `f64`.
    #[inline]
    pub fn f64(&mut self) -> Result<f64, FieldError> {
        self.array().map(f64::from_le_bytes)
    }

    /// Reads a number that [`put_varint`] appended. A damaged one stays unread, so that it is not
    /// mistaken for the end of the buffer.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, FieldError> {
        let (&first, rest) = self.0.split_first().ok_or(FieldError::Truncated)?;
        if first < 0x80 {
            self.0 = rest;
            return Ok(first.into());
        }
        let (mut value, mut ahead) = (0, *self);
        for place in 0..MAX_VARINT_BYTES {
            let byte = ahead.byte()?;
            value |= u64::from(byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                *self = ahead;
                return Ok(value);
            }
        }
        Err(FieldError::VarintTooLong)
    }

    /// Reads a varint that must fit into `T`.
    #[inline]
    pub fn small<T: TryFrom<u64>>(&mut self) -> Result<T, FieldError> {
        T::try_from(self.varint()?).map_err(|_| FieldError::OutOfRange)
    }

    /// Reads a varint that is an index or a length.
    #[inline]
    pub fn index(&mut self) -> Result<usize, FieldError> {
        self.small()
    }

    /// Reads a number that [`put_signed`](crate::put_signed) appended.
    #[inline]
    pub fn signed(&mut self) -> Result<i64, FieldError> {
        let value = self.varint()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// Reads a number that [`put_number`] appended.
    #[inline]
    pub fn number(&mut self) -> Result<f64, FieldError> {
        let value = self.varint()?;
        match value & 1 {
            0 => Ok((value >> 1) as f64),
            _ => self.f64(),
        }
    }

    /// Reads bytes that [`put_bytes`] appended.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], FieldError> {
        let length = self.index()?;
        self.take(length)
    }

    /// Reads bytes that [`put_bytes`] appended, as UTF-8 text.
    pub fn text(&mut self) -> Result<&'a str, FieldError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| FieldError::NotUtf8)
    }
}

/// Appends a float64 without loss. Non-negative whole numbers are short.
#[inline]
pub fn put_number(out: &mut Vec<u8>, value: f64) {
    let whole = value as u64;
    // The bits are compared because -0.0 equals 0.0, and would lose its sign as a varint.
    if value < WHOLE && (whole as f64).to_bits() == value.to_bits() {
        put_varint(out, whole << 1);
    } else {
        out.push(1);
        out.extend_from_slice(&value.to_le_bytes());
    }
}

/// Appends bytes with their length.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{put_signed, varint_length};

    proptest! {
        /// forall numbers: reading returns exactly the number that was appended.
        #[test]
        fn numbers_come_back(whole in any::<u64>(), signed in any::<i64>(), bits in any::<u64>(), count in 0_u32..5_000) {
            let mut out = Vec::new();
            put_varint(&mut out, whole);
            prop_assert_eq!(out.len(), varint_length(whole));
            put_signed(&mut out, signed);
            let numbers = [f64::from_bits(bits), f64::from(count), -0.0, 0.1, WHOLE, f64::NAN, f64::INFINITY];
            numbers.iter().for_each(|number| put_number(&mut out, *number));
            let mut fields = Fields::new(&out);
            prop_assert_eq!(fields.varint().unwrap(), whole);
            prop_assert_eq!(fields.signed().unwrap(), signed);
            for number in numbers {
                prop_assert_eq!(fields.number().unwrap().to_bits(), number.to_bits());
            }
            prop_assert!(fields.is_empty());
        }

        /// forall bytes: reading a number from them ends.
        #[test]
        fn any_bytes_can_be_read(bytes in prop::collection::vec(any::<u8>(), 0..12)) {
            let mut fields = Fields::new(&bytes);
            while fields.varint().is_ok() {}
            prop_assert!(fields.rest().len() <= bytes.len());
        }
    }

    #[test]
    fn usual_numbers_are_short() {
        let mut out = Vec::new();
        put_number(&mut out, 0.0);
        put_number(&mut out, 63.0);
        put_signed(&mut out, -64);
        assert_eq!(out.len(), 3);
    }

    #[test]
    fn damaged_texts_are_rejected_with_their_problem() {
        let cases: [(&str, &[u8], FieldError); 5] = [
            ("no length", &[], FieldError::Truncated),
            ("unfinished length", &[0x80; 9], FieldError::Truncated),
            ("endless length", &[0x80; 10], FieldError::VarintTooLong),
            ("missing byte", &[2, b'a'], FieldError::Truncated),
            ("not UTF-8", &[1, 0xff], FieldError::NotUtf8),
        ];
        for (name, bytes, error) in cases {
            assert_eq!(Fields::new(bytes).text(), Err(error), "{name}");
        }
    }

    #[test]
    fn a_truncated_varint_stays_unread() {
        let mut fields = Fields::new(&[0x80, 0x80]);
        assert_eq!(fields.varint(), Err(FieldError::Truncated));
        assert_eq!(fields.rest(), [0x80, 0x80]);
    }

    #[test]
    fn numbers_must_fit_their_type() {
        assert_eq!(Fields::new(&[0xff, 1]).small(), Ok(255_u8));
        assert_eq!(
            Fields::new(&[0x80, 2]).small::<u8>(),
            Err(FieldError::OutOfRange)
        );
    }
}
