//! A bitmap of spans, by their row.

use std::ops::Range;

/// The rows of some spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Bitmap {
    words: Vec<u64>,
    len: usize,
}

impl Bitmap {
    pub(crate) fn new(len: usize, value: bool) -> Self {
        let mut bitmap = Self {
            words: vec![if value { u64::MAX } else { 0 }; len.div_ceil(64)],
            len,
        };
        bitmap.clear_unused_bits();
        bitmap
    }

    /// Tests each row.
    pub(crate) fn from_fn(len: usize, mut test: impl FnMut(usize) -> bool) -> Self {
        let words = (0..len.div_ceil(64)).map(|word| {
            let first = word * 64;
            (first..len.min(first + 64))
                .fold(0, |bits, row| bits | u64::from(test(row)) << (row - first))
        });
        Self {
            words: words.collect(),
            len,
        }
    }

    /// Tests the value of each row.
    pub(crate) fn from_values<T: Copy>(values: &[T], test: impl Fn(T) -> bool) -> Self {
        let pack = |chunk: &[T]| {
            chunk.iter().enumerate().fold(0, |bits, (bit, value)| {
                bits | u64::from(test(*value)) << bit
            })
        };
        Self {
            words: values.chunks(64).map(pack).collect(),
            len: values.len(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn contains(&self, row: usize) -> bool {
        self.words
            .get(row / 64)
            .is_some_and(|word| word >> (row % 64) & 1 == 1)
    }

    pub(crate) fn insert(&mut self, row: usize) {
        if let Some(word) = self.words.get_mut(row / 64) {
            *word |= 1 << (row % 64);
        }
    }

    pub(crate) fn remove(&mut self, row: usize) {
        if let Some(word) = self.words.get_mut(row / 64) {
            *word &= !(1 << (row % 64));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    pub(crate) fn count(&self) -> usize {
        self.words
            .iter()
            .map(|word| word.count_ones() as usize)
            .sum()
    }

    pub(crate) fn intersect(&mut self, other: &Self) {
        for (word, other) in self.words.iter_mut().zip(&other.words) {
            *word &= other;
        }
    }

    pub(crate) fn unite(&mut self, other: &Self) {
        for (word, other) in self.words.iter_mut().zip(&other.words) {
            *word |= other;
        }
    }

    pub(crate) fn invert(&mut self) {
        for word in &mut self.words {
            *word = !*word;
        }
        // `count` and `is_empty` read whole words, so the bits after the last row must stay 0.
        self.clear_unused_bits();
    }

    /// Removes the rows for which the test is false.
    pub(crate) fn retain(&mut self, mut test: impl FnMut(usize) -> bool) {
        for (index, word) in self.words.iter_mut().enumerate() {
            let mut rest = *word;
            while rest != 0 {
                let bit = rest.trailing_zeros();
                if !test(index * 64 + bit as usize) {
                    *word &= !(1 << bit);
                }
                rest &= rest - 1;
            }
        }
    }

    /// Returns the rows in ascending order, as a list.
    pub(crate) fn to_rows(&self) -> Vec<u32> {
        let mut rows = Vec::with_capacity(self.count());
        for (index, word) in self.words.iter().enumerate() {
            let first = index as u32 * 64;
            if *word == u64::MAX {
                rows.extend(first..first + 64);
                continue;
            }
            let mut rest = *word;
            while rest != 0 {
                rows.push(first + rest.trailing_zeros());
                rest &= rest - 1;
            }
        }
        rows
    }

    /// Returns the rows in ascending order.
    pub(crate) fn rows(&self) -> impl Iterator<Item = usize> {
        self.rows_in(0..self.len)
    }

    /// Returns the rows within a range in ascending order.
    pub(crate) fn rows_in(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        let words = range.start / 64..range.end.div_ceil(64);
        words.flat_map(move |index| Bits {
            rest: self.word_in(index, &range),
            first: index * 64,
        })
    }

    pub(crate) fn has_any_in(&self, range: Range<usize>) -> bool {
        (range.start / 64..range.end.div_ceil(64)).any(|index| self.word_in(index, &range) != 0)
    }

    fn word_in(&self, index: usize, range: &Range<usize>) -> u64 {
        let mut word = self.words.get(index).copied().unwrap_or(0);
        let first = index * 64;
        if range.start > first {
            word &= u64::MAX << (range.start - first);
        }
        if range.end < first + 64 {
            word &= (1 << (range.end - first)) - 1;
        }
        word
    }

    fn clear_unused_bits(&mut self) {
        let used = self.len % 64;
        if used != 0
            && let Some(last) = self.words.last_mut()
        {
            *last &= (1 << used) - 1;
        }
    }
}

/// The rows of one word.
struct Bits {
    rest: u64,
    first: usize,
}

impl Iterator for Bits {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        if self.rest == 0 {
            return None;
        }
        let bit = self.rest.trailing_zeros() as usize;
        self.rest &= self.rest - 1;
        Some(self.first + bit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_within_a_range_respect_its_borders_inside_and_between_words() {
        let bitmap = Bitmap::from_fn(200, |row| row % 3 == 0);
        for range in [
            0..0,
            0..1,
            3..64,
            64..128,
            1..199,
            63..65,
            128..200,
            199..200,
        ] {
            let expected: Vec<usize> = range.clone().filter(|row| row % 3 == 0).collect();

            assert_eq!(
                bitmap.rows_in(range.clone()).collect::<Vec<_>>(),
                expected,
                "{range:?}"
            );
            assert_eq!(
                bitmap.has_any_in(range.clone()),
                !expected.is_empty(),
                "{range:?}"
            );
        }
    }

    #[test]
    fn an_inverted_bitmap_has_no_rows_beyond_its_length() {
        let mut bitmap = Bitmap::new(70, false);
        bitmap.invert();

        assert_eq!(bitmap.count(), 70);
        assert_eq!(bitmap.to_rows(), (0..70).collect::<Vec<u32>>());
        assert_eq!(bitmap, Bitmap::new(70, true));
    }
}
