//! A hash table from lane keys to slots, with open addressing.
//!
//! A look-up touches one or two cache lines of 24-byte entries. The keys of a batch are
//! prefetched, so that their cache misses overlap.

use prefetch_index::prefetch_index;
use telemetry::broken_invariant;

use crate::allocation_size::padded_capacity;
use crate::fingerprint::LaneKey;

/// The slot and the row of a lane key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    /// The key in two halves, which avoids the padding that a `u128` needs.
    key: [u64; 2],
    /// The slot in the registry, or [`EMPTY`] if the entry is unused.
    pub(crate) slot: u32,
    /// The row in the lane. It is valid only if that row has this slot, because merges remove rows
    /// without updating the keys.
    pub(crate) row: u32,
}

const EMPTY: u32 = u32::MAX;
const VACANT: Entry = Entry {
    key: [0; 2],
    slot: EMPTY,
    row: 0,
};
/// Stands for a key that is not in the table.
pub(crate) const MISSING: u32 = u32::MAX;
const FIRST_CAPACITY: usize = 8;
/// The capacity below which a table is at most half full. That costs little memory, and most searches end at once.
const SPARSE_CAPACITY: usize = 64;

/// A hash table from lane keys to slots.
#[derive(Debug, Default)]
pub(crate) struct KeyTable {
    entries: Vec<Entry>,
    len: usize,
}

impl KeyTable {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Starts to load the entry at which the search for a key begins.
    #[inline]
    pub(crate) fn prefetch(&self, key: LaneKey) {
        let mask = self.entries.len().saturating_sub(1);
        let position = halves(key)[0] as usize & mask;
        // An entry can lie in two cache lines.
        prefetch_index(&self.entries, position);
        prefetch_index(&self.entries, position + 1);
    }

    /// Returns the position of a key, or [`MISSING`]. It is valid until the next insertion.
    #[inline]
    pub(crate) fn find(&self, key: LaneKey) -> u32 {
        let mask = self.entries.len().wrapping_sub(1);
        let key = halves(key);
        let mut position = key[0] as usize & mask;
        while let Some(entry) = self.entries.get(position) {
            if entry.key == key && entry.slot != EMPTY {
                return position as u32;
            }
            if entry.slot == EMPTY {
                return MISSING;
            }
            position = (position + 1) & mask;
        }
        MISSING
    }

    #[inline]
    pub(crate) fn entry_mut(&mut self, position: u32) -> Option<&mut Entry> {
        self.entries.get_mut(position as usize)
    }

    /// Returns the row that the key at a position had last.
    #[inline]
    pub(crate) fn row(&self, position: u32) -> Option<usize> {
        Some(self.entries.get(position as usize)?.row as usize)
    }

    /// Adds a key that is not in the table, and returns its position.
    pub(crate) fn insert(&mut self, key: LaneKey, slot: u32) -> u32 {
        if capacity_for(self.len + 1) > self.entries.len() {
            let old = std::mem::take(&mut self.entries);
            self.rebuild(capacity_for(self.len + 1), old);
        }
        let entry = Entry {
            key: halves(key),
            slot,
            row: 0,
        };
        self.len += 1;
        self.place(entry)
    }

    fn place(&mut self, entry: Entry) -> u32 {
        let mask = self.entries.len().wrapping_sub(1);
        let mut position = entry.key[0] as usize & mask;
        while let Some(place) = self.entries.get_mut(position) {
            if place.slot == EMPTY {
                *place = entry;
                return position as u32;
            }
            position = (position + 1) & mask;
        }
        broken_invariant();
        MISSING
    }

    /// Allocates a table of `capacity` entries, and adds the used ones of `entries`.
    fn rebuild(&mut self, capacity: usize, entries: Vec<Entry>) {
        self.entries = Vec::with_capacity(padded_capacity::<Entry>(capacity));
        self.entries.resize(capacity, VACANT);
        for entry in entries.into_iter().filter(|entry| entry.slot != EMPTY) {
            self.place(entry);
        }
    }

    /// Keeps the keys whose slot passes `keep`, and shrinks the table to fit.
    pub(crate) fn retain(&mut self, keep: impl Fn(u32) -> bool) {
        let mut kept = std::mem::take(&mut self.entries);
        kept.retain(|entry| entry.slot != EMPTY && keep(entry.slot));
        self.len = kept.len();
        if self.len > 0 {
            self.rebuild(capacity_for(self.len), kept);
        }
    }

    /// Removes all keys and frees the memory.
    pub(crate) fn clear(&mut self) {
        self.entries = Vec::new();
        self.len = 0;
    }
}

/// Returns the number of entries for `keys`. A table is at most 7/8 full, so that probing is short and always ends at
/// an empty entry.
fn capacity_for(keys: usize) -> usize {
    let sparse = (keys * 2).clamp(FIRST_CAPACITY, SPARSE_CAPACITY);
    (keys * 8).div_ceil(7).max(sparse).next_power_of_two()
}

fn halves(key: LaneKey) -> [u64; 2] {
    [key.0 as u64, (key.0 >> 64) as u64]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_after_growth_and_removal() {
        let mut table = KeyTable::default();
        assert_eq!(table.find(LaneKey(1)), MISSING);
        // Keys that all hash to the same position.
        let key = |n: u32| LaneKey(u128::from(n) << 64);
        for n in 0..1_000 {
            table.insert(key(n), n);
        }
        for n in 0..1_000 {
            let position = table.find(key(n));
            assert_eq!(table.entry_mut(position).unwrap().slot, n);
        }
        table.retain(|slot| slot % 2 == 0);
        assert_eq!(table.len(), 500);
        assert_eq!(table.find(key(1)), MISSING);
        let position = table.find(key(2));
        assert_eq!(table.entry_mut(position).unwrap().slot, 2);
        table.clear();
        assert_eq!(table.find(key(2)), MISSING);
    }

    #[test]
    fn long_table_is_padded() {
        let mut table = KeyTable::default();
        let mut insert = |keys: std::ops::Range<u32>| {
            for n in keys {
                table.insert(LaneKey(u128::from(n)), n);
            }
            (table.entries.len(), table.entries.capacity())
        };
        assert_eq!(insert(0..4), (8, 8));
        assert_eq!(insert(4..5), (16, 16));
        assert_eq!(insert(5..56), (64, 64));
        assert_eq!(insert(56..1_792), (2_048, 2_048));
        assert_eq!(insert(1_792..1_793), (4_096, 21_846));
        table.retain(|_| true);
        assert_eq!(table.entries.capacity(), 21_846);
    }
}
