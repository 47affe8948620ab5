//! A buffer for a message that arrives in several pieces or is decompressed, with free lists of one buffer.
//!
//! The allocator returns a freed buffer of this size to the system at once (docs/internals/adr/0010-mimalloc.md). The
//! next message would then cause a page fault for each 4 KiB.

use std::cell::Cell;
use std::ops::{Deref, DerefMut, RangeInclusive};

use bytes::Bytes;
use parking_lot::Mutex;

/// The size in bytes from which buffers are kept. The allocator itself reuses smaller ones.
const MIN_KEPT_BYTES: usize = 32 << 10;

thread_local! {
    static OF_THREAD: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

static OF_PROCESS: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// The place of a buffer between two messages.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum FreeList {
    /// For buffers that one thread fills and drops.
    #[default]
    Thread,
    /// For buffers that a thread for blocking tasks may fill. There is only one, so it can be larger.
    Process,
}

/// A buffer that a later message can use again.
#[derive(Debug, Default)]
pub(crate) struct MessageBuffer(Vec<u8>, FreeList);

impl FreeList {
    /// Returns the sizes of buffers that it keeps, in bytes.
    fn sizes(self) -> RangeInclusive<usize> {
        match self {
            Self::Thread => MIN_KEPT_BYTES..=512 << 10,
            Self::Process => MIN_KEPT_BYTES..=4 << 20,
        }
    }

    /// Stores a buffer, and returns the previous one.
    fn replace(self, buffer: Vec<u8>) -> Vec<u8> {
        match self {
            // Fails while the thread ends.
            Self::Thread => (OF_THREAD.try_with(|spare| spare.replace(buffer))).unwrap_or_default(),
            Self::Process => std::mem::replace(&mut OF_PROCESS.lock(), buffer),
        }
    }

    /// Returns an empty buffer with room for `length` bytes, and for at most half as many again.
    pub(crate) fn buffer(self, length: usize) -> MessageBuffer {
        if !self.sizes().contains(&length) {
            return MessageBuffer(Vec::with_capacity(length), self);
        }
        let spare = self.replace(Vec::new());
        // The memory budget counts the length, so a short message must not hold a long buffer.
        if (length..=length + length / 2).contains(&spare.capacity()) {
            return MessageBuffer(spare, self);
        }
        // The next message may be a little longer.
        MessageBuffer(Vec::with_capacity(length + length / 8), self)
    }
}

impl MessageBuffer {
    /// Returns a [buffer](FreeList::buffer) from the free list of the thread.
    pub(crate) fn with_capacity(length: usize) -> Self {
        FreeList::Thread.buffer(length)
    }
}

impl Deref for MessageBuffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for MessageBuffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl AsRef<[u8]> for MessageBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl From<MessageBuffer> for Bytes {
    fn from(buffer: MessageBuffer) -> Self {
        Self::from_owner(buffer)
    }
}

impl Drop for MessageBuffer {
    fn drop(&mut self) {
        if self.1.sizes().contains(&self.0.capacity()) {
            self.0.clear();
            self.1.replace(std::mem::take(&mut self.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_is_used_again_only_for_a_message_of_similar_length() {
        for (name, first, second, capacity) in [
            ("a little longer", 80_000, 85_000, 90_000),
            ("a little shorter", 80_000, 64_000, 90_000),
            ("too long", 80_000, 96_000, 108_000),
            ("far shorter", 80_000, 40_000, 45_000),
            ("above the limit", 600_000, 480_000, 540_000),
        ] {
            OF_THREAD.take();
            let mut buffer = MessageBuffer::with_capacity(first);
            buffer.resize(first, 1);
            drop(Bytes::from(buffer));
            let buffer = MessageBuffer::with_capacity(second);
            assert_eq!((buffer.len(), buffer.capacity()), (0, capacity), "{name}");
        }
    }
}
