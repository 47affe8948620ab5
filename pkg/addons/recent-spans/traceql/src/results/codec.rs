//! The binary encoding of partial results between nodes of the same version.
//!
//! Integers are variable-length as in Protocol Buffers, floats have 8 bytes. The decoder checks lengths
//! against the remaining input before it allocates.
//!
//! In a stopped job, the encoder returns no bytes, which no node accepts, and the decoder fails.

use std::sync::Arc;

use encoding::{Fields, put_signed, put_varint};
use query_syntax::value::{Kind, Status, Value};

use crate::limits::MalformedPart;
use crate::memory;
use crate::results::Label;

mod parts;

/// The version of the encoding.
const VERSION: u8 = 1;

/// The statuses in the order of their numbers in this encoding.
const STATUSES: [Status; 3] = [Status::Error, Status::Ok, Status::Unset];

/// The room for the numbers of one item, in bytes. Its texts and lists make their own.
const ITEM_BYTES: usize = 128;

/// Writes values to a buffer.
pub(crate) struct Encoder {
    bytes: Vec<u8>,
}

/// Reads values from bytes.
pub(crate) struct Decoder<'a> {
    fields: Fields<'a>,
}

impl Encoder {
    pub(crate) fn new() -> Self {
        Self {
            bytes: vec![VERSION],
        }
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        scheduler::checkpoint().map_or(Vec::new(), |()| self.bytes)
    }

    pub(crate) fn byte(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    pub(crate) fn boolean(&mut self, value: bool) {
        self.byte(value.into());
    }

    pub(crate) fn integer(&mut self, value: u64) {
        put_varint(&mut self.bytes, value);
    }

    pub(crate) fn size(&mut self, value: usize) {
        self.integer(value as u64);
    }

    fn signed(&mut self, value: i64) {
        put_signed(&mut self.bytes, value);
    }

    fn float(&mut self, value: f64) {
        self.bytes.extend(value.to_le_bytes());
    }

    pub(crate) fn fixed(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.size(text.len());
        if memory::grow(&mut self.bytes, text.len() + ITEM_BYTES).is_ok() {
            self.bytes.extend(text.as_bytes());
        }
    }

    pub(crate) fn list<T>(&mut self, items: &[T], encode: impl FnMut(&mut Self, &T)) {
        self.size(items.len());
        self.items(items, encode);
    }

    /// Writes items without their number.
    fn items<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut encode: impl FnMut(&mut Self, T),
    ) {
        for (position, item) in items.into_iter().enumerate() {
            if memory::checkpoint_at(position).is_err()
                || memory::grow(&mut self.bytes, ITEM_BYTES).is_err()
            {
                return;
            }
            encode(self, item);
        }
    }

    pub(crate) fn value(&mut self, value: &Value) {
        match value {
            Value::Nil => self.byte(0),
            Value::String(text) => {
                self.byte(1);
                self.text(text);
            }
            Value::Int(number) => {
                self.byte(2);
                self.signed(*number);
            }
            Value::Float(number) => {
                self.byte(3);
                self.float(*number);
            }
            Value::Bool(value) => self.byte(if *value { 5 } else { 4 }),
            Value::Duration(number) => {
                self.byte(6);
                self.signed(*number);
            }
            Value::Status(status) => {
                self.byte(7);
                let number = STATUSES.iter().position(|known| known == status);
                self.size(number.unwrap_or(0));
            }
            Value::Kind(kind) => {
                self.byte(8);
                self.size(
                    Kind::ALL
                        .iter()
                        .position(|known| known == kind)
                        .unwrap_or(0),
                );
            }
            Value::Array(elements) => {
                self.byte(9);
                self.list(elements, Self::value);
            }
        }
    }

    pub(crate) fn labels(&mut self, labels: &[Label]) {
        self.list(labels, |encoder, label| {
            encoder.text(&label.key);
            encoder.value(&label.value);
        });
    }
}

impl<'a> Decoder<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, MalformedPart> {
        match bytes.split_first() {
            Some((&VERSION, bytes)) => Ok(Self {
                fields: Fields::new(bytes),
            }),
            _ => Err(MalformedPart),
        }
    }

    pub(crate) fn finish(self) -> Result<(), MalformedPart> {
        self.fields.is_empty().then_some(()).ok_or(MalformedPart)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, MalformedPart> {
        self.fixed().map(u8::from_le_bytes)
    }

    pub(crate) fn boolean(&mut self) -> Result<bool, MalformedPart> {
        Ok(self.byte()? != 0)
    }

    pub(crate) fn integer(&mut self) -> Result<u64, MalformedPart> {
        self.fields.varint().map_err(|_| MalformedPart)
    }

    pub(crate) fn size(&mut self) -> Result<usize, MalformedPart> {
        self.integer()?.try_into().map_err(|_| MalformedPart)
    }

    fn small(&mut self) -> Result<u32, MalformedPart> {
        self.integer()?.try_into().map_err(|_| MalformedPart)
    }

    fn signed(&mut self) -> Result<i64, MalformedPart> {
        self.fields.signed().map_err(|_| MalformedPart)
    }

    fn float(&mut self) -> Result<f64, MalformedPart> {
        Ok(f64::from_le_bytes(self.fixed()?))
    }

    pub(crate) fn fixed<const N: usize>(&mut self) -> Result<[u8; N], MalformedPart> {
        self.fields.array().map_err(|_| MalformedPart)
    }

    pub(crate) fn text(&mut self) -> Result<Arc<str>, MalformedPart> {
        let len = self.size()?;
        let text = self.fields.take(len).map_err(|_| MalformedPart)?;
        scheduler::reserve(len)?;
        std::str::from_utf8(text)
            .map(Arc::from)
            .map_err(|_| MalformedPart)
    }

    /// Decodes a list, whose items have at least one byte each.
    pub(crate) fn list<T>(
        &mut self,
        mut decode: impl FnMut(&mut Self) -> Result<T, MalformedPart>,
    ) -> Result<Vec<T>, MalformedPart> {
        let len = self.size()?;
        if len > self.fields.rest().len() {
            return Err(MalformedPart);
        }
        let mut items = Vec::new();
        memory::grow(&mut items, len)?;
        for position in 0..len {
            memory::checkpoint_at(position)?;
            items.push(decode(self)?);
        }
        Ok(items)
    }

    pub(crate) fn value(&mut self) -> Result<Value, MalformedPart> {
        self.nested_value(true)
    }

    /// Decodes a value. The elements of a list cannot be lists, so that malformed bytes cannot exhaust
    /// the stack.
    fn nested_value(&mut self, may_be_list: bool) -> Result<Value, MalformedPart> {
        Ok(match self.byte()? {
            0 => Value::Nil,
            1 => Value::String(self.text()?),
            2 => Value::Int(self.signed()?),
            3 => Value::Float(self.float()?),
            4 => Value::Bool(false),
            5 => Value::Bool(true),
            6 => Value::Duration(self.signed()?),
            7 => Value::Status(*STATUSES.get(self.size()?).ok_or(MalformedPart)?),
            8 => Value::Kind(*Kind::ALL.get(self.size()?).ok_or(MalformedPart)?),
            9 if may_be_list => {
                Value::Array(self.list(|decoder| decoder.nested_value(false))?.into())
            }
            _ => return Err(MalformedPart),
        })
    }

    pub(crate) fn labels(&mut self) -> Result<Vec<Label>, MalformedPart> {
        self.list(|decoder| Ok(Label::new(decoder.text()?, decoder.value()?)))
    }
}
