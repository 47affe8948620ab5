//! Stores the counts of native histogram buckets in pages of a few neighboring buckets.
//!
//! The buckets of one row are a sorted list of pages in contiguous memory. So finding a bucket in a
//! row that is in no CPU cache takes only a few cache misses.

use prefetch_index::prefetch_index;
use telemetry::Expected;

/// Stands for a row without pages.
pub(crate) const NO_PAGES: u32 = u32::MAX;

/// The number of neighboring buckets in a page. Durations of one operation take about ten pages,
/// and those of a few spans one or two.
const BUCKETS: usize = 4;
/// The number of bits of a bucket's key that select the bucket within its page.
const BITS: u32 = BUCKETS.trailing_zeros();
/// The number of pages for which an emptied list keeps its memory.
const KEPT_PAGES: usize = 8;
/// The most pages of a row that are loaded ahead. In a longer list, a search reads only a few of them.
const PREFETCHED_PAGES: usize = 32;

#[derive(Clone, Copy, Debug)]
struct Page {
    /// The histogram of the row and the page of its buckets; see [`tag`].
    tag: u64,
    counts: [f64; BUCKETS],
}

/// The buckets of many rows.
#[derive(Debug, Default)]
pub(crate) struct BucketPages {
    lists: Vec<Vec<Page>>,
    /// The number of lists that are or have been assigned to rows.
    len: usize,
    /// Assigned lists that rows have released.
    free: Vec<u32>,
}

/// Returns the sort key of the page that contains a bucket. `place` selects the histogram of the
/// row. Pages are sorted by histogram and then by bucket.
fn tag(place: u8, key: i32) -> u64 {
    // With the sign bit flipped, negative keys sort before positive ones.
    u64::from(place) << 32 | u64::from((key >> BITS) as u32 ^ 1 << 31)
}

impl BucketPages {
    /// Adds `weight` to a bucket. `place` selects the histogram of the row. Returns whether the
    /// bucket was empty before.
    #[inline]
    pub(crate) fn add(&mut self, head: &mut u32, place: u8, key: i32, weight: f64) -> bool {
        if *head == NO_PAGES {
            *head = self.new_list();
        }
        let Some(list) = self.lists.get_mut(*head as usize).expected() else {
            return false;
        };
        let tag = tag(place, key);
        let at = list.partition_point(|page| page.tag < tag);
        if list.get(at).is_none_or(|page| page.tag != tag) {
            if list.len() == list.capacity() {
                list.reserve_exact(list.len() / 2 + 1);
            }
            let counts = [0.0; BUCKETS];
            list.insert(at, Page { tag, counts });
        }
        let page = list.get_mut(at);
        let count = page.and_then(|page| page.counts.get_mut(key as usize % BUCKETS));
        let Some(count) = count.expected() else {
            return false;
        };
        let was_empty = *count == 0.0;
        *count += weight;
        was_empty
    }

    /// Starts to load the pages of a row.
    #[inline]
    pub(crate) fn prefetch(&self, head: u32) {
        let list = self.lists.get(head as usize).map_or(&[][..], Vec::as_slice);
        for page in 0..list.len().min(PREFETCHED_PAGES) {
            prefetch_index(list, page);
        }
    }

    fn new_list(&mut self) -> u32 {
        if let Some(free) = self.free.pop() {
            return free;
        }
        if self.lists.len() == self.len {
            self.lists.push(Vec::new());
        }
        self.len += 1;
        (self.len - 1) as u32
    }

    /// Returns the non-empty buckets of one histogram with their counts, sorted by key.
    pub(crate) fn occupied(
        &self,
        head: u32,
        place: u8,
    ) -> impl Iterator<Item = (i32, f64)> + Clone + '_ {
        let list = self.lists.get(head as usize).map_or(&[][..], Vec::as_slice);
        let of_place = list
            .iter()
            .filter(move |page| page.tag >> 32 == u64::from(place));
        of_place
            .flat_map(|page| {
                let first = ((page.tag as u32 ^ 1 << 31) as i32) << BITS;
                (first..).zip(page.counts)
            })
            .filter(|(_, count)| *count != 0.0)
    }

    /// Returns whether a row with one histogram has more than `max` non-empty buckets.
    pub(crate) fn may_exceed(&self, head: u32, max: usize) -> bool {
        let list = self.lists.get(head as usize);
        list.is_some_and(|list| list.len() * BUCKETS > max && self.occupied(head, 0).count() > max)
    }

    /// Releases the pages of a row.
    pub(crate) fn release(&mut self, head: &mut u32) {
        if let Some(list) = self.lists.get_mut(*head as usize) {
            *list = Vec::new();
            self.free.push(*head);
        }
        *head = NO_PAGES;
    }

    /// Removes all rows, and keeps the memory of lists of usual length.
    pub(crate) fn clear(&mut self) {
        for list in self.lists.iter_mut().take(self.len) {
            list.clear();
            list.shrink_to(KEPT_PAGES);
        }
        self.len = 0;
        self.free.clear();
    }

    /// Frees the memory of all but `lists` lists. No row may exist.
    pub(crate) fn shrink_to(&mut self, lists: usize) {
        self.lists.truncate(lists);
        self.lists.shrink_to(lists);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn counts(pages: &BucketPages, head: u32, place: u8) -> BTreeMap<i32, f64> {
        pages.occupied(head, place).collect()
    }

    proptest! {
        /// forall rows, histograms and keys: the counts equal those of a map, whatever else is in
        /// the pages, and also after rows have been removed.
        #[test]
        fn counts_are_those_of_a_map(
            adds in prop::collection::vec((0_usize..3, 0_u8..2, -20_i32..20, 1_u8..5), 0..400),
            gone in 0_usize..3,
        ) {
            let mut pages = BucketPages::default();
            let mut heads = [NO_PAGES; 3];
            let mut want = [(); 3].map(|()| [BTreeMap::new(), BTreeMap::new()]);
            for half in adds.chunks(adds.len() / 2 + 1) {
                for (row, place, key, weight) in half {
                    let was_empty = pages.add(&mut heads[*row], *place, *key, f64::from(*weight));
                    let count = want[*row][usize::from(*place)].entry(*key).or_insert(0.0);
                    prop_assert_eq!(was_empty, *count == 0.0);
                    *count += f64::from(*weight);
                }
                for (head, want) in heads.iter().zip(&want) {
                    prop_assert_eq!(&counts(&pages, *head, 0), &want[0]);
                    prop_assert_eq!(&counts(&pages, *head, 1), &want[1]);
                }
                pages.release(&mut heads[gone]);
                want[gone] = [BTreeMap::new(), BTreeMap::new()];
            }
        }
    }

    #[test]
    fn lists_are_reused_and_memory_is_freed() {
        let mut pages = BucketPages::default();
        for _ in 0..10 {
            let mut head = NO_PAGES;
            for key in 0..100 {
                pages.add(&mut head, 0, key, 1.0);
            }
            assert_eq!((head, pages.lists[0].len()), (0, 25));
            pages.release(&mut head);
            assert_eq!(pages.lists[0].capacity(), 0);
        }
        let mut heads = [NO_PAGES; 3];
        for head in &mut heads {
            pages.add(head, 0, 1, 1.0);
        }
        pages.clear();
        assert_eq!(pages.lists.iter().map(Vec::capacity).sum::<usize>(), 3);
        pages.shrink_to(0);
        assert_eq!(pages.lists.capacity(), 0);
    }

    #[test]
    fn buckets_come_by_key() {
        let mut pages = BucketPages::default();
        let mut head = NO_PAGES;
        for key in [5, -1, 70_000, -70_000, 0, 4, -5] {
            pages.add(&mut head, 1, key, 1.0);
            pages.add(&mut head, 0, key, 2.0);
        }
        let keys: Vec<i32> = pages.occupied(head, 1).map(|(key, _)| key).collect();
        assert_eq!(keys, [-70_000, -5, -1, 0, 4, 5, 70_000]);
    }
}
