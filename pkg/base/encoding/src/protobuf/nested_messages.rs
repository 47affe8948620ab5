//! Writes nested protobuf messages whose lengths are not known in advance.

use super::{WireType, put_field, put_fixed32_field, put_fixed64_field, put_tag, put_varint_field};
use crate::{put_varint, varint_length};

/// A protobuf message that is being written.
///
/// It leaves out the lengths of submessages and remembers their positions. [`finish`](Self::finish)
/// inserts all of them in one pass. So the time is linear for any depth, and each length is as
/// short as possible.
#[derive(Debug, Default)]
pub struct ProtobufWriter {
    bytes: Vec<u8>,
    missing: Vec<MissingLength>,
    /// The bytes that the lengths of all closed messages will take.
    lengths: usize,
}

#[derive(Debug)]
struct MissingLength {
    position: u32,
    length: u32,
}

/// A submessage that is being written.
#[derive(Debug)]
pub struct OpenMessage {
    index: usize,
    position: usize,
    lengths: usize,
}

/// A position to which the writer can return.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    bytes: usize,
    missing: usize,
    lengths: usize,
}

/// A message that is longer than 4 GiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("message is over 4 GiB")]
pub struct MessageTooLong;

impl ProtobufWriter {
    /// Starts a submessage.
    #[inline]
    pub fn open(&mut self, field: u32) -> OpenMessage {
        put_tag(&mut self.bytes, field, WireType::Bytes);
        self.missing.push(MissingLength {
            position: 0,
            length: 0,
        });
        OpenMessage {
            index: self.missing.len() - 1,
            position: self.bytes.len(),
            lengths: self.lengths,
        }
    }

    /// Ends the submessage that was opened last.
    ///
    /// # Errors
    ///
    /// [`MessageTooLong`].
    #[inline]
    pub fn close(&mut self, open: OpenMessage) -> Result<(), MessageTooLong> {
        // The lengths of the messages inside this one are not in `bytes` yet, but count toward its length.
        let length = self.bytes.len() - open.position + self.lengths - open.lengths;
        if let Some(missing) = self.missing.get_mut(open.index) {
            missing.position = u32::try_from(open.position).map_err(|_| MessageTooLong)?;
            missing.length = u32::try_from(length).map_err(|_| MessageTooLong)?;
        }
        self.lengths += varint_length(length as u64);
        Ok(())
    }

    /// Returns the current position.
    #[inline]
    pub fn position(&self) -> Position {
        Position {
            bytes: self.bytes.len(),
            missing: self.missing.len(),
            lengths: self.lengths,
        }
    }

    /// Removes everything after a position, including submessages that were opened there.
    #[inline]
    pub fn truncate_to(&mut self, position: Position) {
        self.bytes.truncate(position.bytes);
        self.missing.truncate(position.missing);
        self.lengths = position.lengths;
    }

    /// Writes an integer or a bool. Zero is written only if `explicit`.
    #[inline]
    pub fn varint(&mut self, field: u32, value: u64, explicit: bool) {
        if value != 0 || explicit {
            put_varint_field(&mut self.bytes, field, value);
        }
    }

    /// Writes a fixed64 or the bits of a double. Zero is written only if `explicit`.
    #[inline]
    pub fn fixed64(&mut self, field: u32, value: u64, explicit: bool) {
        if value != 0 || explicit {
            put_fixed64_field(&mut self.bytes, field, value);
        }
    }

    /// Writes a fixed32. Zero is written only if `explicit`.
    #[inline]
    pub fn fixed32(&mut self, field: u32, value: u32, explicit: bool) {
        if value != 0 || explicit {
            put_fixed32_field(&mut self.bytes, field, value);
        }
    }

    /// Writes a string or bytes. Empty ones are written only if `explicit`.
    #[inline]
    pub fn bytes(&mut self, field: u32, value: &[u8], explicit: bool) {
        if !value.is_empty() || explicit {
            put_field(&mut self.bytes, field, value);
        }
    }

    /// Returns the encoded message.
    pub fn finish(self) -> Vec<u8> {
        let mut message = Vec::with_capacity(self.bytes.len() + self.lengths);
        let mut written = 0;
        // They are in the order of opening, which is also the order of their positions.
        for missing in &self.missing {
            let position = missing.position as usize;
            message.extend_from_slice(self.bytes.get(written..position).unwrap_or_default());
            put_varint(&mut message, u64::from(missing.length));
            written = position;
        }
        message.extend_from_slice(self.bytes.get(written..).unwrap_or_default());
        message
    }
}
