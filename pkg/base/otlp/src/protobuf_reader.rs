//! Reads the fields of protobuf messages without copying.
//!
//! Source: <https://protobuf.dev/programming-guides/encoding/>.

/// Bytes that are not protobuf, or not the expected message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// A field continues after the end of its message.
    #[error("a field continues after the end of its message")]
    Truncated,
    /// A varint has more than ten bytes, or does not fit 64 bits.
    #[error("a varint is longer than 64 bits")]
    VarintTooLong,
    /// A field has number 0, one above 2^29 - 1, or a wire type that does not exist.
    #[error("a field has an invalid tag")]
    InvalidTag,
    /// A known field has another wire type than its definition.
    #[error("field {field} has the wrong wire type")]
    WrongType {
        /// The number of the field.
        field: u32,
    },
    /// A group has no end, or the end of another group.
    #[error("a group is not closed properly")]
    UnbalancedGroup,
    /// Groups or values are nested deeper than the limit.
    #[error("nested deeper than {MAX_DEPTH} levels")]
    TooDeep,
    /// A request has no spans, but content that does not fit OTLP.
    #[error(
        "it has no spans, but fields of another format; send Zipkin and Jaeger to their own receivers"
    )]
    OtherFormat,
}

/// The largest depth of nested groups and values, as in prost.
pub const MAX_DEPTH: u32 = 100;

/// The value of one field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FieldValue<'a> {
    /// Wire type 0.
    Varint(u64),
    /// Wire type 1.
    Fixed64(u64),
    /// Wire type 2.
    Bytes(&'a [u8]),
    /// Wire type 5.
    Fixed32(u32),
    /// Wire type 3. Groups are skipped as a whole, since OTLP has none.
    Group,
}

impl<'a> FieldValue<'a> {
    /// Returns the content of a string, bytes or message field.
    ///
    /// # Errors
    ///
    /// [`WireError::WrongType`].
    #[inline]
    pub fn bytes(self, field: u32) -> Result<&'a [u8], WireError> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            _ => Err(WireError::WrongType { field }),
        }
    }

    /// Returns the value of an integer, enum or bool field.
    ///
    /// # Errors
    ///
    /// [`WireError::WrongType`].
    #[inline]
    pub fn varint(self, field: u32) -> Result<u64, WireError> {
        match self {
            Self::Varint(value) => Ok(value),
            _ => Err(WireError::WrongType { field }),
        }
    }

    /// Returns the value of a fixed64 field, or the bits of a double.
    ///
    /// # Errors
    ///
    /// [`WireError::WrongType`].
    #[inline]
    pub fn fixed64(self, field: u32) -> Result<u64, WireError> {
        match self {
            Self::Fixed64(value) => Ok(value),
            _ => Err(WireError::WrongType { field }),
        }
    }

    /// Returns the value of a fixed32 field.
    ///
    /// # Errors
    ///
    /// [`WireError::WrongType`].
    #[inline]
    pub fn fixed32(self, field: u32) -> Result<u32, WireError> {
        match self {
            Self::Fixed32(value) => Ok(value),
            _ => Err(WireError::WrongType { field }),
        }
    }
}

/// Reads the fields of one message, in the order in which they are encoded.
///
/// After an error there are no more fields.
#[derive(Clone, Copy, Debug)]
pub struct Fields<'a> {
    rest: &'a [u8],
}

impl<'a> Fields<'a> {
    /// Reads the fields of `message`.
    #[inline]
    pub fn new(message: &'a [u8]) -> Self {
        Self { rest: message }
    }

    /// Returns the bytes that have not been read yet.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Reads the next field. Returns its number and value, or `None` at the end of the message.
    ///
    /// # Errors
    ///
    /// [`WireError`] if the bytes are not a field.
    #[inline(always)]
    pub fn read(&mut self) -> Result<Option<(u32, FieldValue<'a>)>, WireError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let result = self.read_field(0);
        if result.is_err() {
            self.rest = &[];
        }
        result.map(Some)
    }

    /// Reads the next field if its tag is this single byte and its content has fewer than 128
    /// bytes.
    ///
    /// This is a fast path for repeated messages, whose elements usually follow each other.
    #[inline(always)]
    pub fn read_short(&mut self, tag: u8) -> Option<&'a [u8]> {
        let [next, length @ ..0x80, rest @ ..] = self.rest else {
            return None;
        };
        let (bytes, rest) = rest.split_at_checked(usize::from(*length))?;
        if *next != tag {
            return None;
        }
        self.rest = rest;
        Some(bytes)
    }

    /// Reads the next field if its tag is this single byte, as a number below 128.
    #[inline(always)]
    pub fn read_small_varint(&mut self, tag: u8) -> Option<u8> {
        match self.rest {
            [next, value @ ..0x80, rest @ ..] if *next == tag => {
                self.rest = rest;
                Some(*value)
            }
            _ => None,
        }
    }

    /// Reads the next field if its tag is this single byte, as a number of 8 bytes.
    #[inline(always)]
    pub fn read_fixed64(&mut self, tag: u8) -> Option<u64> {
        let [next, rest @ ..] = self.rest else {
            return None;
        };
        let (bytes, rest) = rest.split_first_chunk::<8>()?;
        if *next != tag {
            return None;
        }
        self.rest = rest;
        Some(u64::from_le_bytes(*bytes))
    }

    #[inline(always)]
    fn read_field(&mut self, depth: u32) -> Result<(u32, FieldValue<'a>), WireError> {
        let (number, wire_type) = self.tag()?;
        let value = match wire_type {
            0 => FieldValue::Varint(self.varint()?),
            1 => FieldValue::Fixed64(self.fixed64()?),
            2 => FieldValue::Bytes(self.length_delimited()?),
            3 => {
                self.skip_group(number, depth)?;
                FieldValue::Group
            }
            5 => FieldValue::Fixed32(self.fixed32()?),
            _ => return Err(WireError::InvalidTag),
        };
        Ok((number, value))
    }

    #[inline(always)]
    fn tag(&mut self) -> Result<(u32, u64), WireError> {
        let key = self.varint()?;
        let number = u32::try_from(key)
            .map_err(|_| WireError::InvalidTag)?
            .wrapping_shr(3);
        if number == 0 {
            return Err(WireError::InvalidTag);
        }
        Ok((number, key & 7))
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<u64, WireError> {
        match self.rest {
            [byte, rest @ ..] if *byte < 0x80 => {
                self.rest = rest;
                Ok(u64::from(*byte))
            }
            [low, high, rest @ ..] if *high < 0x80 => {
                self.rest = rest;
                Ok(u64::from(*low & 0x7f) | u64::from(*high) << 7)
            }
            _ => self.long_varint(),
        }
    }

    #[cold]
    fn long_varint(&mut self) -> Result<u64, WireError> {
        let mut value = 0_u64;
        for (index, byte) in self.rest.iter().take(10).enumerate() {
            // The tenth byte has only one bit left of the 64.
            if index == 9 && *byte > 1 {
                return Err(WireError::VarintTooLong);
            }
            value |= u64::from(byte & 0x7f) << (7 * index);
            if *byte < 0x80 {
                self.rest = self.rest.get(index + 1..).unwrap_or_default();
                return Ok(value);
            }
        }
        Err(WireError::Truncated)
    }

    #[inline(always)]
    fn fixed64(&mut self) -> Result<u64, WireError> {
        let (bytes, rest) = self
            .rest
            .split_first_chunk::<8>()
            .ok_or(WireError::Truncated)?;
        self.rest = rest;
        Ok(u64::from_le_bytes(*bytes))
    }

    #[inline(always)]
    fn fixed32(&mut self) -> Result<u32, WireError> {
        let (bytes, rest) = self
            .rest
            .split_first_chunk::<4>()
            .ok_or(WireError::Truncated)?;
        self.rest = rest;
        Ok(u32::from_le_bytes(*bytes))
    }

    #[inline(always)]
    fn length_delimited(&mut self) -> Result<&'a [u8], WireError> {
        let length = self.varint()?;
        if length > self.rest.len() as u64 {
            return Err(WireError::Truncated);
        }
        let (bytes, rest) = self.rest.split_at(length as usize);
        self.rest = rest;
        Ok(bytes)
    }

    #[cold]
    fn skip_group(&mut self, number: u32, depth: u32) -> Result<(), WireError> {
        if depth >= MAX_DEPTH {
            return Err(WireError::TooDeep);
        }
        loop {
            if self.rest.is_empty() {
                return Err(WireError::UnbalancedGroup);
            }
            let before = self.rest;
            let (inner, wire_type) = self.tag()?;
            if wire_type == 4 {
                return if inner == number {
                    Ok(())
                } else {
                    Err(WireError::UnbalancedGroup)
                };
            }
            self.rest = before;
            self.read_field(depth + 1)?;
        }
    }
}

/// Returns the messages of one field, up to the first error.
#[inline]
pub fn messages(message: &[u8], field: u32) -> impl Iterator<Item = &[u8]> {
    let mut fields = Fields::new(message);
    std::iter::from_fn(move || {
        loop {
            match fields.read().ok()?? {
                (number, FieldValue::Bytes(bytes)) if number == field => return Some(bytes),
                _ => {}
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(bytes: &[u8]) -> Result<Vec<(u32, FieldValue<'_>)>, WireError> {
        let mut fields = Fields::new(bytes);
        let mut read = Vec::new();
        while let Some(field) = fields.read()? {
            read.push(field);
        }
        Ok(read)
    }

    #[test]
    fn each_wire_type_is_read() {
        let bytes = [
            0x08, 0x96, 0x01, // 1: varint 150, as in the encoding guide
            0x11, 1, 0, 0, 0, 0, 0, 0, 0, // 2: fixed64
            0x1a, 2, b'h', b'i', // 3: bytes
            0x25, 7, 0, 0, 0, // 4: fixed32
            0x2b, 0x08, 0x01, 0x2c, // 5: a group with one field
        ];
        assert_eq!(
            all(&bytes),
            Ok(vec![
                (1, FieldValue::Varint(150)),
                (2, FieldValue::Fixed64(1)),
                (3, FieldValue::Bytes(b"hi")),
                (4, FieldValue::Fixed32(7)),
                (5, FieldValue::Group),
            ])
        );
    }

    #[test]
    fn invalid_bytes_are_reported_with_the_reason() {
        for (bytes, want) in [
            (&[0x08][..], WireError::Truncated),
            (&[0x08, 0x80], WireError::Truncated),
            (&[0x0a, 5, 1], WireError::Truncated),
            (&[0x09, 1, 2, 3], WireError::Truncated),
            (&[0x0d, 1], WireError::Truncated),
            (&[0x00], WireError::InvalidTag),
            (&[0x0e], WireError::InvalidTag),
            (&[0x0c], WireError::InvalidTag),
            (&[0x0b], WireError::UnbalancedGroup),
            (&[0x0b, 0x14], WireError::UnbalancedGroup),
            (
                &[0x08, 255, 255, 255, 255, 255, 255, 255, 255, 255, 2],
                WireError::VarintTooLong,
            ),
            (
                &[0x0a, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1],
                WireError::Truncated,
            ),
        ] {
            assert_eq!(all(bytes), Err(want), "{bytes:?}");
        }
        assert_eq!(all(&[0x0b; 1000]), Err(WireError::TooDeep));
    }

    #[test]
    fn largest_varint_is_read() {
        let bytes = [0x08, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1];
        assert_eq!(all(&bytes), Ok(vec![(1, FieldValue::Varint(u64::MAX))]));
    }
}
