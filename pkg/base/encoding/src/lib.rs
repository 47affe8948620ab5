//! Encodings that several crates share: varints, the [`Fields`] of spanmill's own binary formats,
//! writing [`protobuf`], parsing [`prometheus_text`], and decompressing [`lz4`].

mod fields;
pub mod lz4;
pub mod prometheus_text;
pub mod protobuf;
mod varint;

pub use fields::{FieldError, Fields, put_bytes, put_number};
pub use varint::{put_signed, put_varint, set_padded_varint, varint_length, zigzag};
