//! Framing for a payload of any size: the body of a call has gRPC messages, whose contents are joined.
//!
//! Only a payload of 4 GiB or more needs a second message, so the other end of a smaller call may be unary.
//! With compression, each chunk is a message, and a header announces the size of the payload.

use std::collections::VecDeque;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use server::grpc::{ENCODING, PREFIX_BYTES, message_prefix, prefix_with_flag};
use server::nodes::{NODE_ENCODING, compress, decompress_chunk};
use tokio::task::yield_now;
use tonic::Status;

/// The size of a chunk in bytes. Other calls on a connection can be sent between two chunks.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;

/// The most bytes that are reserved for each one that has arrived.
const GROWTH: usize = 8;

/// The header with the size of a compressed payload after decompression.
const PAYLOAD_BYTES: HeaderName = HeaderName::from_static("spanmill-bytes");

/// The body for a payload, in chunks that are not empty.
#[derive(Debug)]
pub struct Chunks {
    /// The chunks of a plain body, or the pieces that are still to be compressed.
    rest: VecDeque<Bytes>,
    payload_bytes: usize,
    is_compressed: bool,
}

/// Joins the chunks of a body to its payload.
#[derive(Debug, Default)]
pub struct ChunkReader {
    payload: Vec<u8>,
    /// The start of the next prefix.
    prefix: Vec<u8>,
    /// The length of the payload at the end of the current message; `None` before the first one.
    end: Option<usize>,
    /// The size of the payload, if the body is compressed.
    total: Option<usize>,
    /// The start of a compressed message, and its length.
    frames: Option<(Vec<u8>, usize)>,
}

impl Chunks {
    /// Returns the body for a payload that consists of `pieces`, without copying them.
    pub fn plain(pieces: &[Bytes]) -> Self {
        Self {
            rest: split(pieces, u32::MAX as usize, CHUNK_BYTES).into(),
            payload_bytes: pieces.iter().map(Bytes::len).sum(),
            is_compressed: false,
        }
    }

    /// Returns a body that compresses each chunk when it is due, and each of `pieces` by itself.
    pub fn compressed(pieces: &[Bytes]) -> Self {
        let payload_bytes: usize = pieces.iter().map(Bytes::len).sum();
        if payload_bytes == 0 {
            return Self::plain(pieces);
        }
        Self {
            rest: pieces.iter().filter(|it| !it.is_empty()).cloned().collect(),
            payload_bytes,
            is_compressed: true,
        }
    }

    /// Adds the headers that [`ChunkReader::new`] needs.
    pub fn announce(&self, headers: &mut HeaderMap) {
        if self.is_compressed {
            headers.insert(ENCODING, HeaderValue::from_static(NODE_ENCODING));
            headers.insert(PAYLOAD_BYTES, self.payload_bytes.into());
        }
    }

    pub(crate) fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.rest.is_empty()
    }

    fn compress_next(&mut self) -> Bytes {
        let (mut pieces, mut length) = (Vec::new(), 0);
        while length < CHUNK_BYTES
            && let Some(mut piece) = self.rest.pop_front()
        {
            if piece.len() > CHUNK_BYTES - length {
                self.rest.push_front(piece.split_off(CHUNK_BYTES - length));
            }
            length += piece.len();
            pieces.push(piece);
        }
        let frames = compress(&pieces, &[]);
        let is_compressed = frames.is_some();
        let content = frames.unwrap_or_else(|| pieces.concat());
        let prefix = prefix_with_flag(content.len(), is_compressed);
        [&prefix[..], &content].concat().into()
    }
}

impl Iterator for Chunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        match self.is_compressed && !self.has_ended() {
            true => Some(self.compress_next()),
            false => self.rest.pop_front(),
        }
    }
}

impl ChunkReader {
    /// Makes the reader for a body with these headers.
    pub fn new(headers: &HeaderMap) -> Self {
        let total = headers.get(PAYLOAD_BYTES).and_then(|it| it.to_str().ok());
        Self {
            total: total.and_then(|it| it.parse().ok()),
            ..Self::default()
        }
    }

    /// Returns whether the body is compressed. Its sender then wants a compressed response.
    pub fn is_compressed(&self) -> bool {
        self.total.is_some()
    }

    /// Adds the next bytes of the body.
    ///
    /// # Errors
    ///
    /// `INVALID_ARGUMENT` for a damaged message, and `RESOURCE_EXHAUSTED` without memory.
    pub fn add(&mut self, mut chunk: &[u8]) -> Result<(), Status> {
        while let Some((first, others)) = chunk.split_first() {
            let length = self.payload.len();
            if let Some((mut frames, size)) = self.frames.take() {
                let (content, rest) = chunk.split_at(chunk.len().min(size - frames.len()));
                frames.extend_from_slice(content);
                chunk = rest;
                if frames.len() < size {
                    self.frames = Some((frames, size));
                    continue;
                }
                let content = decompress_chunk(&frames, CHUNK_BYTES).ok_or_else(damaged)?;
                self.end = Some(length + content.len());
                self.append(&content)?;
                continue;
            }
            if let Some(end) = self.end.filter(|end| *end > length) {
                let (content, rest) = chunk.split_at(chunk.len().min(end - length));
                self.append(content)?;
                chunk = rest;
                continue;
            }
            self.prefix.push(*first);
            chunk = others;
            if let Ok([flag, size @ ..]) = <[u8; PREFIX_BYTES]>::try_from(self.prefix.as_slice()) {
                match (flag, u32::from_be_bytes(size) as usize) {
                    (0, size) => self.end = Some(length.saturating_add(size)),
                    (1, size @ 1..=CHUNK_BYTES) if self.is_compressed() => {
                        self.frames = Some((Vec::with_capacity(size), size));
                    }
                    _ => return Err(damaged()),
                }
                self.prefix.clear();
            }
        }
        Ok(())
    }

    /// Lets other tasks run if the chunks take long. Flow control counts only their compressed bytes.
    pub async fn pause_if_long(&self) {
        if self.total > Some(CHUNK_BYTES) {
            yield_now().await;
        }
    }

    /// Returns the size of the payload, according to the headers or to the prefixes so far.
    pub fn announced_bytes(&self) -> usize {
        self.total.or(self.end).unwrap_or(0)
    }

    /// Returns the payload, at the end of the body.
    ///
    /// # Errors
    ///
    /// `CANCELLED` if the body has ended early.
    pub fn finish(self) -> Result<Bytes, Status> {
        let length = self.payload.len();
        let is_complete = self.end == Some(length) && self.announced_bytes() == length;
        if !is_complete || !self.prefix.is_empty() || self.frames.is_some() {
            return Err(Status::cancelled("the call ended before its message did"));
        }
        Ok(self.payload.into())
    }

    fn append(&mut self, content: &[u8]) -> Result<(), Status> {
        let (needed, end) = (self.payload.len() + content.len(), self.announced_bytes());
        // Limits and reservations are for the announced size.
        if needed > end {
            return Err(damaged());
        }
        self.reserve(needed, end)?;
        self.payload.extend_from_slice(content);
        Ok(())
    }

    fn reserve(&mut self, needed: usize, end: usize) -> Result<(), Status> {
        if needed <= self.payload.capacity() {
            return Ok(());
        }
        // The steps count down from the end, so that the last one moves few bytes and leaves no spare room.
        let mut capacity = end;
        while capacity / GROWTH >= needed {
            capacity /= GROWTH;
        }
        let additional = capacity - self.payload.len();
        let reserved = self.payload.try_reserve_exact(additional);
        reserved.map_err(|_| Status::resource_exhausted("no memory for the message"))
    }
}

fn damaged() -> Status {
    Status::invalid_argument("a compressed message is damaged, or longer than announced")
}

fn split(pieces: &[Bytes], message_bytes: usize, chunk_bytes: usize) -> Vec<Bytes> {
    let prefix = |length| Bytes::copy_from_slice(&message_prefix(length));
    let mut left: usize = pieces.iter().map(Bytes::len).sum();
    let mut left_in_message = left.min(message_bytes);
    let mut chunks = vec![prefix(left_in_message)];
    for mut piece in pieces.iter().cloned() {
        while !piece.is_empty() {
            if left_in_message == 0 {
                left_in_message = left.min(message_bytes);
                chunks.push(prefix(left_in_message));
            }
            let length = piece.len().min(left_in_message).min(chunk_bytes);
            chunks.push(piece.split_to(length));
            left -= length;
            left_in_message -= length;
        }
    }
    chunks
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    /// The model is the concatenation of the pieces.
    #[test]
    fn forall_cuts_the_payload_arrives_and_memory_follows_its_bytes() {
        let random = &mut StdRng::seed_from_u64(1);
        for _ in 0..1_000 {
            let mut pieces = Vec::<Bytes>::new();
            for _ in 0..random.random_range(0..4) {
                let length = random.random_range(0..100);
                pieces.push((0..length).map(|_| random.random::<u8>()).collect());
            }
            let payload: Vec<u8> = pieces.concat();
            let message_bytes = random.random_range(1..300);
            let chunks = split(&pieces, message_bytes, 16);
            assert!(chunks.iter().all(|chunk| chunk.len() <= 16));
            let body: Vec<u8> = chunks.concat();
            if payload.len() <= message_bytes {
                let unary = [&message_prefix(payload.len())[..], &payload[..]].concat();
                assert_eq!(body, unary);
            }
            let mut read = |body: &[u8]| {
                let mut reader = ChunkReader::default();
                for chunk in body.chunks(random.random_range(1..40)) {
                    reader.add(chunk).unwrap();
                    assert!(reader.payload.capacity() <= GROWTH * reader.payload.len());
                }
                reader.finish().ok()
            };
            assert_eq!(read(&body), Some(Bytes::from(payload)));
            assert_eq!(read(body.split_last().unwrap().1), None);
        }
        assert!(ChunkReader::default().add(&[1, 0, 0, 0, 0]).is_err());
    }

    /// The model is the concatenation of the pieces.
    #[test]
    fn forall_cuts_a_compressed_payload_arrives_and_is_no_longer_than_announced() {
        let random = &mut StdRng::seed_from_u64(1);
        for _ in 0..40 {
            let mut pieces = vec![Bytes::from_static(b"head")];
            for _ in 0..random.random_range(0..4) {
                let length = random.random_range(0..2 * CHUNK_BYTES) >> random.random_range(0..12);
                let mut piece = vec![7_u8; length];
                if random.random_bool(0.3) {
                    random.fill(&mut piece[..]);
                }
                pieces.push(piece.into());
            }
            let (payload, mut headers) = (pieces.concat(), HeaderMap::new());
            let chunks = Chunks::compressed(&pieces);
            chunks.announce(&mut headers);
            let body = chunks.collect::<Vec<_>>().concat();
            let mut read = |headers: &HeaderMap, body: &[u8]| {
                let mut reader = ChunkReader::new(headers);
                for chunk in body.chunks(1 << random.random_range(2..18)) {
                    reader.add(chunk).ok()?;
                    assert!(reader.payload.capacity() <= reader.announced_bytes());
                }
                reader.finish().ok()
            };
            assert!(read(&headers, &body).unwrap() == payload);
            assert_eq!(read(&headers, body.split_last().unwrap().1), None);
            for wrong in [payload.len() - 1, payload.len() + 1] {
                headers.insert(PAYLOAD_BYTES, wrong.into());
                assert_eq!(read(&headers, &body), None);
            }
        }
    }
}
