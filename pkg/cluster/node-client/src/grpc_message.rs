//! A gRPC message as the body of an HTTP/2 request, made of several buffers without copying them.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes};
use server::grpc::{PREFIX_BYTES, prefix_with_flag};

/// A gRPC message with its prefix, which is a compression flag and the length.
///
/// All buffers go in one HTTP/2 frame, as each frame costs at least one system call.
#[derive(Clone, Debug)]
pub(crate) struct GrpcMessage {
    /// The buffers that are left to send. None of them is empty.
    buffers: VecDeque<Bytes>,
    remaining: usize,
}

impl GrpcMessage {
    /// Makes a message of the bytes in `buffers`, one after another.
    pub(crate) fn new(buffers: &[Bytes]) -> Self {
        Self::with_flag(buffers, false)
    }

    pub(crate) fn compressed(frames: Bytes) -> Self {
        Self::with_flag(&[frames], true)
    }

    fn with_flag(buffers: &[Bytes], is_compressed: bool) -> Self {
        let buffers = buffers.iter().filter(|buffer| !buffer.is_empty());
        let mut buffers: VecDeque<_> = buffers.cloned().collect();
        let length = buffers.iter().map(Bytes::len).sum();
        let prefix = prefix_with_flag(length, is_compressed);
        buffers.push_front(Bytes::copy_from_slice(&prefix));
        let remaining = PREFIX_BYTES + length;
        Self { buffers, remaining }
    }

    /// Wraps a part of a body that has its prefixes already. No chunk may be empty.
    pub(crate) fn part_of_body(chunks: impl IntoIterator<Item = Bytes>) -> Self {
        let buffers = VecDeque::from_iter(chunks);
        let remaining = buffers.iter().map(Bytes::len).sum();
        Self { buffers, remaining }
    }
}

impl Buf for GrpcMessage {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        self.buffers.front().map_or(&[], |buffer| buffer)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let all = self.buffers.iter().zip(slices.iter_mut());
        let filled = all.map(|(buffer, slice)| *slice = IoSlice::new(buffer));
        filled.count()
    }

    fn advance(&mut self, mut count: usize) {
        self.remaining = self.remaining.saturating_sub(count);
        while count > 0
            && let Some(buffer) = self.buffers.front_mut()
        {
            let consumed = count.min(buffer.len());
            buffer.advance(consumed);
            count -= consumed;
            if buffer.is_empty() {
                self.buffers.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_one_frame_of_all_buffers() {
        let buffers =
            ["spans", "", "of", "three"].map(|buffer| Bytes::from_static(buffer.as_bytes()));
        let mut data = GrpcMessage::new(&buffers);
        assert_eq!(data.remaining(), 17);
        let mut slices = [IoSlice::new(&[]); 3];
        assert_eq!(data.chunks_vectored(&mut slices), 3);
        assert_eq!(slices.map(|slice| slice.len()), [5, 5, 2]);
        // A socket may accept only a part.
        data.advance(8);
        assert_eq!((data.remaining(), data.chunk()), (9, &b"ns"[..]));
        assert_eq!(data.copy_to_bytes(9), "nsofthree");
        assert!(!data.has_remaining());
    }
}
