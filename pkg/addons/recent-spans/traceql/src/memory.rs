//! Fallible allocation: collections reserve memory from the job in the [`scheduler`] before they grow.
//!
//! A simple pass over a batch of spans takes about a millisecond, so it has one reservation and no checkpoints. Loops
//! over fields, groups, series or values have them.

use std::hash::Hash;

use hashbrown::HashMap;
use query_syntax::Value;
use scheduler::Stopped;

/// The number of iterations between the checkpoints of a hot loop.
const CHECKPOINT_INTERVAL: usize = 64;

/// Makes a checkpoint in some iterations of a hot loop.
#[inline]
pub fn checkpoint_at(iteration: usize) -> Result<(), Stopped> {
    if iteration.is_multiple_of(CHECKPOINT_INTERVAL) {
        return scheduler::checkpoint();
    }
    Ok(())
}

/// Reserves the memory for a number of items.
pub fn reserve_items<T>(count: usize) -> Result<(), Stopped> {
    scheduler::reserve(count.saturating_mul(size_of::<T>()))
}

/// Makes room for more items. It adds half instead of doubling, because unused capacity counts against the limit.
#[inline]
pub fn grow<T>(items: &mut Vec<T>, additional: usize) -> Result<(), Stopped> {
    if additional > items.capacity() - items.len() {
        let additional = additional.max(items.len() / 2);
        reserve_items::<T>(items.len().saturating_add(additional))?;
        items.reserve_exact(additional);
    }
    Ok(())
}

/// Makes room for one more entry.
#[inline]
pub fn grow_map<K: Eq + Hash, V>(map: &mut HashMap<K, V>) -> Result<(), Stopped> {
    if map.len() == map.capacity() {
        scheduler::reserve(2 * map.allocation_size())?;
        map.reserve(1);
    }
    Ok(())
}

/// Appends an item, with a checkpoint for the time and the memory that it has taken.
pub fn push<T>(items: &mut Vec<T>, item: T) -> Result<(), Stopped> {
    grow(items, 1)?;
    items.push(item);
    scheduler::checkpoint()
}

/// Collects items, with a checkpoint after each.
pub fn collect<T>(items: impl Iterator<Item = T>) -> Result<Vec<T>, Stopped> {
    let mut collected = Vec::new();
    grow(&mut collected, items.size_hint().0)?;
    for item in items {
        push(&mut collected, item)?;
    }
    Ok(collected)
}

/// Returns the size of an `Arc`'s allocation in bytes, without what its content points to.
pub fn arc_bytes<T: ?Sized>(content: &T) -> usize {
    size_of::<[usize; 2]>() + size_of_val(content).next_multiple_of(align_of::<usize>())
}

/// Returns the memory of a string or a list, in bytes. Clones share it.
pub fn value_bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => arc_bytes(&**text),
        Value::Array(items) => arc_bytes(&**items) + items.iter().map(value_bytes).sum::<usize>(),
        _ => 0,
    }
}
