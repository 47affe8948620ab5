//! A pool of buffers for fetched batches. With a new buffer for each large batch, page faults cost more than counting.

use std::collections::VecDeque;

/// The size in bytes below which a buffer is left to the allocator.
const MIN_BUFFER_BYTES: usize = 32 << 10;

/// The largest total size of the unused buffers, in bytes.
const MAX_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(super) struct BufferPool {
    /// The unused buffers, oldest first.
    buffers: VecDeque<Vec<u8>>,
}

impl BufferPool {
    /// Returns a copy of a batch.
    pub(super) fn copy(&mut self, batch: &[u8]) -> Vec<u8> {
        let size = batch.len();
        if size < MIN_BUFFER_BYTES {
            return batch.to_vec();
        }
        // The limits on memory count a batch by its length, so its buffer must not be much larger.
        let fits = |buffer: &Vec<u8>| (size..=size + size / 8).contains(&buffer.capacity());
        let position = self.buffers.iter().rposition(fits);
        let reused = position.and_then(|position| self.buffers.remove(position));
        // The margin lets a slightly larger batch reuse the buffer.
        let mut buffer = reused.unwrap_or_else(|| Vec::with_capacity(size + size / 16));
        buffer.extend_from_slice(batch);
        buffer
    }

    /// Keeps a buffer for a later batch, and evicts the oldest ones above the limit.
    pub(super) fn put(&mut self, mut buffer: Vec<u8>) {
        if (MIN_BUFFER_BYTES..=MAX_BYTES).contains(&buffer.capacity()) {
            buffer.clear();
            self.buffers.push_back(buffer);
            while self.bytes() > MAX_BYTES {
                self.buffers.pop_front();
            }
        }
    }

    fn bytes(&self) -> usize {
        self.buffers.iter().map(Vec::capacity).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_batch_of_similar_size_reuses_a_buffer() {
        for (size, is_reused) in [
            (50_000, false),
            (97_000, true),
            (103_000, true),
            (200_000, false),
        ] {
            let mut pool = BufferPool::default();
            let first = pool.copy(&vec![1; 100_000]);
            pool.put(first);
            let batch = vec![2; size];
            assert!(pool.copy(&batch) == batch, "{size}");
            assert_eq!(pool.bytes() == 0, is_reused, "{size}");
        }
    }

    #[test]
    fn unused_buffers_stay_within_the_limit() {
        let mut pool = BufferPool::default();
        for size in [MAX_BYTES / 2, MAX_BYTES / 2, MAX_BYTES / 4, 2 * MAX_BYTES] {
            pool.put(Vec::with_capacity(size));
        }
        assert_eq!(pool.bytes(), MAX_BYTES / 2 + MAX_BYTES / 4);
    }
}
