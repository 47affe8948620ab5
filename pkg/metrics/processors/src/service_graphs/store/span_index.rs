//! A hash multimap from the ids of spans to their positions in a shard, with linear probing.
//!
//! A busy store is far larger than the cache, and nearly every id is new. So a search, an insertion
//! or a removal reads one cache line, which [`SpanIndex::prefetch`] can load early. hashbrown reads
//! two, one after the other: docs/internals/adr/0033-index-of-the-edge-store.md.

use prefetch_index::prefetch_index;
use telemetry::Expected as _;

const FIRST_CAPACITY: usize = 8;

const VACANT: Entry = Entry {
    hash: 0,
    position: u32::MAX,
};

/// The positions of spans by the hashes of their ids. Several positions can have the same hash.
#[derive(Debug, Default)]
pub(crate) struct SpanIndex {
    /// Its length is 0 or a power of two. At most three quarters are used, so every search ends.
    entries: Vec<Entry>,
    len: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    hash: u32,
    position: u32,
}

impl SpanIndex {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the memory in use, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.entries.capacity() * size_of::<Entry>()
    }

    /// Starts to load the entry at which the search for a hash begins.
    #[inline]
    pub(crate) fn prefetch(&self, hash: u32) {
        prefetch_index(&self.entries, hash as usize & self.mask());
    }

    /// Returns the positions with a hash.
    #[inline]
    pub(crate) fn positions(&self, hash: u32) -> impl Iterator<Item = u32> {
        let run = self.run(hash as usize);
        run.filter_map(move |(_, entry)| (entry.hash == hash).then_some(entry.position))
    }

    #[inline]
    pub(crate) fn insert(&mut self, hash: u32, position: u32) {
        if (self.len + 1) * 4 > self.entries.len() * 3 {
            self.rebuild((self.entries.len() * 2).max(FIRST_CAPACITY));
        }
        self.len += 1;
        self.place(Entry { hash, position });
    }

    /// Removes a position, which must be there with this hash.
    #[inline]
    pub(crate) fn remove(&mut self, hash: u32, position: u32) {
        let wanted = Entry { hash, position };
        let found = self.run(hash as usize).find(|(_, entry)| *entry == wanted);
        let Some((mut gap, _)) = found.expected() else {
            return;
        };
        self.len -= 1;
        // A search ends at a gap. So each later entry whose search passes the gap moves into it.
        let mask = self.mask();
        loop {
            let passes_gap = |(at, entry): &(usize, Entry)| {
                at.wrapping_sub(entry.hash as usize) & mask >= at.wrapping_sub(gap) & mask
            };
            let Some((at, entry)) = self.run(gap + 1).find(passes_gap) else {
                return self.set(gap, VACANT);
            };
            self.set(gap, entry);
            gap = at;
        }
    }

    /// Frees memory if most entries are vacant.
    pub(crate) fn shrink(&mut self) {
        if self.len == 0 {
            self.entries = Vec::new();
        } else if self.entries.len() > 8 * self.len {
            self.rebuild((2 * self.len).next_power_of_two());
        }
    }

    #[inline]
    fn mask(&self) -> usize {
        self.entries.len().saturating_sub(1)
    }

    /// Returns the entries from `start` to the next vacant one, with their indexes.
    #[inline]
    fn run(&self, start: usize) -> impl Iterator<Item = (usize, Entry)> {
        let mask = self.mask();
        (start..).map_while(move |at| {
            let entry = *self.entries.get(at & mask)?;
            (entry != VACANT).then_some((at & mask, entry))
        })
    }

    #[inline]
    fn place(&mut self, entry: Entry) {
        let start = entry.hash as usize;
        self.set((start + self.run(start).count()) & self.mask(), entry);
    }

    #[inline]
    fn set(&mut self, at: usize, entry: Entry) {
        if let Some(place) = self.entries.get_mut(at).expected() {
            *place = entry;
        }
    }

    #[cold]
    fn rebuild(&mut self, capacity: usize) {
        let entries = std::mem::replace(&mut self.entries, vec![VACANT; capacity]);
        for entry in entries.into_iter().filter(|entry| *entry != VACANT) {
            self.place(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Hashes that collide, and whose runs wrap around the end of the table.
    const HASHES: [u32; 8] = [0, 1, 2, 64, 66, 62, u32::MAX - 1, u32::MAX];

    proptest! {
        #[test]
        fn forall_changes_it_has_the_positions_of_a_list(
            changes in prop::collection::vec((0..5_u8, any::<prop::sample::Index>()), 0..200),
        ) {
            let (mut index, mut list) = (SpanIndex::default(), Vec::new());
            let growing = changes.iter().map(|(kind, pick)| (*kind < 3, pick));
            let shrinking = changes.iter().map(|(_, pick)| (false, pick));
            for ((inserts, pick), position) in growing.chain(shrinking).zip(0..) {
                if inserts {
                    index.insert(*pick.get(&HASHES), position);
                    list.push((*pick.get(&HASHES), position));
                } else if !list.is_empty() {
                    let (hash, position) = list.remove(pick.index(list.len()));
                    index.remove(hash, position);
                    index.shrink();
                }
                prop_assert_eq!(index.len(), list.len());
                for hash in HASHES {
                    let mut got: Vec<_> = index.positions(hash).collect();
                    got.sort_unstable();
                    let want = list.iter().filter(|it| it.0 == hash).map(|it| it.1);
                    prop_assert_eq!(got, want.collect::<Vec<_>>());
                }
            }
            prop_assert_eq!(index.size(), 0);
        }
    }
}
