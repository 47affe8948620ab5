//! A streaming compressor for Snappy's block format.
//!
//! The format is the length of the whole message, and then blocks. Each has 64 KiB of the message
//! that are compressed on their own, so no more than that is held uncompressed.
//!
//! Source: <https://github.com/google/snappy/blob/main/format_description.txt>.

use bytes::Bytes;
use encoding::{put_varint, varint_length};
use parking_lot::Mutex;
use snap::raw::{Encoder, max_compress_len};
use telemetry::Expected as _;

/// The uncompressed size of a block in bytes, as `snap` uses it.
const BLOCK: usize = 1 << 16;

/// The most messages whose buffers are kept for reuse.
const MAX_SPARE: usize = 4;

/// Empty messages. Their buffers are much larger than the request of a small tenant, so all tenants share them.
static SPARE: Mutex<Vec<Message>> = Mutex::new(Vec::new());

/// Compresses one message after the other. It has no buffers between messages.
#[derive(Debug, Default)]
pub(crate) struct Compressor(Option<Message>);

/// A message has two parts that are written side by side. The head comes first in the result.
#[derive(Debug)]
struct Message {
    head: Part,
    body: Part,
    /// A buffer for one compressed block.
    buffer: Vec<u8>,
    encoder: Encoder,
}

/// A part of a message.
#[derive(Debug, Default)]
struct Part {
    /// Bytes that are not compressed yet.
    raw: Vec<u8>,
    /// Compressed blocks.
    blocks: Vec<u8>,
    /// The uncompressed size of `blocks`.
    compressed: usize,
}

impl Default for Message {
    fn default() -> Self {
        Self {
            head: Part::default(),
            body: Part::default(),
            buffer: Vec::new(),
            encoder: Encoder::new(),
        }
    }
}

impl Compressor {
    /// Returns the uncompressed size of the current message in bytes.
    pub(crate) fn len(&self) -> usize {
        self.0
            .as_ref()
            .map_or(0, |it| it.head.len() + it.body.len())
    }

    /// Returns the size in bytes of what is compressed so far. At most two blocks are not.
    pub(crate) fn compressed_len(&self) -> usize {
        self.0.as_ref().map_or(0, Message::compressed_len)
    }

    /// Lets `write` append to the body. It must not change what is there.
    pub(crate) fn write(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.write_both(|_, body| write(body));
    }

    /// Lets `write` append to the head, its first argument, and to the body.
    pub(crate) fn write_both(&mut self, write: impl FnOnce(&mut Vec<u8>, &mut Vec<u8>)) {
        let message = self.0.get_or_insert_with(Message::spare);
        write(&mut message.head.raw, &mut message.body.raw);
        for part in [&mut message.head, &mut message.body] {
            part.compress_full(&mut message.encoder, &mut message.buffer);
        }
    }

    /// Ends the message, and returns it in a buffer of exactly its size.
    pub(crate) fn finish(&mut self) -> Bytes {
        let length = self.len() as u64;
        let mut message = self.0.take().unwrap_or_else(Message::spare);
        for part in [&mut message.head, &mut message.body] {
            part.compress(part.raw.len(), &mut message.encoder, &mut message.buffer);
        }
        let mut bytes = Vec::with_capacity(varint_length(length) + message.compressed_len());
        put_varint(&mut bytes, length);
        for part in [&mut message.head, &mut message.body] {
            bytes.append(&mut part.blocks);
            part.compressed = 0;
            part.raw.shrink_to(2 * BLOCK);
            part.blocks.shrink_to(4 * BLOCK);
        }
        let mut spare = SPARE.lock();
        if spare.len() < MAX_SPARE {
            spare.push(message);
        }
        bytes.into()
    }
}

impl Message {
    #[cold]
    fn spare() -> Self {
        SPARE.lock().pop().unwrap_or_default()
    }

    fn compressed_len(&self) -> usize {
        self.head.blocks.len() + self.body.blocks.len()
    }
}

impl Part {
    fn len(&self) -> usize {
        self.compressed + self.raw.len()
    }

    /// Compresses all full blocks.
    fn compress_full(&mut self, encoder: &mut Encoder, buffer: &mut Vec<u8>) {
        if self.raw.len() >= BLOCK {
            self.compress(self.raw.len() / BLOCK * BLOCK, encoder, buffer);
        }
    }

    fn compress(&mut self, length: usize, encoder: &mut Encoder, buffer: &mut Vec<u8>) {
        // `snap` fails only if the buffer is smaller than this.
        buffer.resize(max_compress_len(BLOCK), 0);
        for block in self.raw.drain(..length).as_slice().chunks(BLOCK) {
            // `snap` writes a length before each block. The message has only one, which `finish`
            // writes.
            let start = varint_length(block.len() as u64);
            let end = encoder.compress(block, buffer).ok();
            let compressed = end.and_then(|end| buffer.get(start..end)).expected();
            self.blocks
                .extend_from_slice(compressed.unwrap_or_default());
        }
        self.compressed += length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_those_of_snap_however_they_are_written() {
        let text = |length: usize| -> Vec<u8> {
            let words = (0..).flat_map(|word: u64| (word * word % 1_009).to_string().into_bytes());
            words.take(length).collect()
        };
        let mut compressor = Compressor::default();
        for length in [0, 1, 100, BLOCK - 1, BLOCK, BLOCK + 1, 5 * BLOCK + 7] {
            let text = text(length);
            let want = Encoder::new().compress_vec(&text).unwrap();
            for piece in [1, 777, BLOCK, 3 * BLOCK] {
                for piece in text.chunks(piece) {
                    compressor.write(|raw| raw.extend_from_slice(piece));
                }
                assert_eq!(compressor.len(), length);
                assert!(compressor.0.iter().all(|it| it.body.raw.len() < BLOCK));
                assert_eq!(compressor.finish(), want, "{length} by {piece}");
                assert!(compressor.0.is_none());
                // The bytes of an abandoned message must not reach the next one, which may be another tenant's.
                Compressor::default().write(|raw| raw.extend_from_slice(b"abandoned"));
            }
        }
    }

    #[test]
    fn head_comes_before_the_body_however_they_are_written() {
        let mut compressor = Compressor::default();
        let (mut heads, mut bodies) = (Vec::new(), Vec::new());
        for number in 0..30_000_u32 {
            let (head, body) = (format!("head {number} "), format!("body {number} "));
            heads.extend_from_slice(head.as_bytes());
            bodies.extend_from_slice(body.as_bytes());
            compressor.write_both(|to_head, to_body| {
                to_head.extend_from_slice(head.as_bytes());
                to_body.extend_from_slice(body.as_bytes());
            });
            let message = compressor.0.as_ref().unwrap();
            assert!(message.head.raw.len() < BLOCK && message.body.raw.len() < BLOCK);
        }
        assert_eq!(compressor.len(), heads.len() + bodies.len());
        let message = compressor.finish();
        let read = snap::raw::Decoder::new().decompress_vec(&message).unwrap();
        assert_eq!(read, [heads, bodies].concat());
        assert_eq!(compressor.len(), 0);
    }
}
