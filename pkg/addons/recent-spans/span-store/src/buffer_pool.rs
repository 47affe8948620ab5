//! A buffer pool for each thread of a query, which reuses the columns of one block for the next.
//!
//! The allocator returns freed memory to the system at once (docs/internals/adr/0010-mimalloc.md). Without the pool,
//! queries spend half of their time on page faults.

use std::cell::RefCell;
use std::thread::LocalKey;

use bytes::Bytes;
use scheduler::Stopped;
use traceql::SpanColumns;
use traceql::memory;

/// The most bytes in a thread's pool for one type. `compare()` needs 0.8 MB for each attribute of a full block.
const MAX_BYTES: usize = 64 << 20;

/// The part of the job's free memory that such a pool can take, as a divisor. Idle buffers count for the job, too.
const FREE_MEMORY_DIVISOR: usize = 8;

/// The size in bytes below which a buffer is not worth keeping.
const MIN_BYTES: usize = 32 << 10;

type Pool<T> = LocalKey<RefCell<Vec<Vec<T>>>>;

/// A type of elements that has a pool.
pub(crate) trait Pooled: Copy + Default + 'static {
    fn pool() -> &'static Pool<Self>;
}

macro_rules! pooled {
    ($($element:ty),*) => {$(
        impl Pooled for $element {
            fn pool() -> &'static Pool<Self> {
                thread_local!(static POOL: RefCell<Vec<Vec<$element>>> = RefCell::default());
                &POOL
            }
        }
    )*};
}

pooled!(u8, u32, u64);

/// Bytes that return to the pool when they are dropped.
struct PooledBytes(Vec<u8>);

/// Returns an empty buffer with at least this capacity.
pub(crate) fn take<T: Pooled>(capacity: usize) -> Result<Vec<T>, Stopped> {
    scheduler::checkpoint()?;
    if capacity * size_of::<T>() < MIN_BYTES {
        return Ok(Vec::with_capacity(capacity));
    }
    let best_fit = T::pool().with_borrow_mut(|pool| {
        let sizes = pool.iter().map(Vec::capacity).zip(0..);
        let (_, position) = sizes.filter(|(size, _)| *size >= capacity).min()?;
        Some(pool.swap_remove(position))
    });
    if let Some(buffer) = best_fit {
        return Ok(buffer);
    }
    // Blocks differ a little in size.
    let capacity = capacity + capacity / 16;
    if capacity * size_of::<T>() > scheduler::free_bytes() {
        clear();
    }
    memory::reserve_items::<T>(capacity)?;
    Ok(Vec::with_capacity(capacity))
}

/// Keeps a buffer for [`take`], if the pool has room.
pub(crate) fn recycle<T: Pooled>(mut buffer: Vec<T>) {
    let bytes = |buffer: &Vec<T>| buffer.capacity() * size_of::<T>();
    if bytes(&buffer) < MIN_BYTES {
        return;
    }
    buffer.clear();
    let limit = MAX_BYTES.min(scheduler::free_bytes() / FREE_MEMORY_DIVISOR);
    T::pool().with_borrow_mut(|pool| {
        if pool.iter().map(bytes).sum::<usize>() + bytes(&buffer) <= limit {
            pool.push(buffer);
        }
    });
}

/// Keeps the buffers of columns that have been evaluated.
pub(crate) fn recycle_columns(spans: SpanColumns) {
    for numbers in [
        spans.starts_ns,
        spans.durations_ns,
        spans.span_ids,
        spans.parent_ids,
    ] {
        recycle(numbers);
    }
    for column in spans.columns.into_values() {
        recycle(column.indexes);
    }
}

/// Frees the buffers of this thread, so that they no longer count for its job.
pub(crate) fn clear() {
    u8::pool().take();
    u32::pool().take();
    u64::pool().take();
}

/// Shares a buffer, and recycles it after its last use.
pub(crate) fn share(buffer: Vec<u8>) -> Bytes {
    Bytes::from_owner(PooledBytes(buffer))
}

impl AsRef<[u8]> for PooledBytes {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for PooledBytes {
    fn drop(&mut self) {
        recycle(std::mem::take(&mut self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_come_back_empty_up_to_the_limit() {
        let size = MAX_BYTES / 2;
        for _ in 0..3 {
            drop(share(vec![7; size]));
        }
        let taken = [(); 3].map(|()| take::<u8>(MIN_BYTES).unwrap());
        assert!(taken.iter().all(Vec::is_empty));
        assert_eq!(taken.map(|it| it.capacity() == size), [true, true, false]);
    }
}
