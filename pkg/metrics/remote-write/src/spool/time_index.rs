//! A sparse index from positions in a segment to the times of their samples. It is kept in memory only.

/// The most entries of an index.
const MAX_ENTRIES: usize = 64;

/// The times of a segment's undelivered records.
///
/// A full index joins neighboring entries under the time of the first. So the time of the first record stays
/// exact, and others can be too early by a small part of their age.
#[derive(Clone, Debug, Default)]
pub(super) struct TimeIndex {
    /// The position before which times are not kept.
    start: u64,
    entries: Vec<Entry>,
}

/// Consecutive records.
#[derive(Clone, Copy, Debug)]
struct Entry {
    /// The position after their last sample.
    end: u64,
    /// The time of the first record, in milliseconds since the Unix epoch.
    time_ms: i64,
}

impl TimeIndex {
    /// Adds the next record with samples, which ends at the position `end`.
    pub(super) fn add(&mut self, end: u64, time_ms: i64) {
        if end <= self.start {
            return;
        }
        if let Some(last) = self.entries.last_mut()
            && last.time_ms == time_ms
        {
            last.end = end;
            return;
        }
        if self.entries.len() >= MAX_ENTRIES {
            self.join_closest(time_ms);
        }
        self.entries.push(Entry { end, time_ms });
    }

    /// Returns the time of the record with a position, in milliseconds since the Unix epoch, if it is known.
    pub(super) fn time_at(&self, position: u64) -> Option<i64> {
        let entry = self.entries.iter().find(|entry| entry.end > position)?;
        (position >= self.start).then_some(entry.time_ms)
    }

    /// Forgets the times of the samples before a position.
    pub(super) fn forget_before(&mut self, position: u64) {
        self.start = self.start.max(position);
        self.entries.retain(|entry| entry.end > position);
    }

    /// Joins the two neighbors that cover the shortest time in relation to their age.
    fn join_closest(&mut self, now_ms: i64) {
        let bounds = self.entries.iter().zip(self.entries.iter().skip(2));
        let errors = bounds.map(|(first, after)| {
            let age_ms = now_ms.abs_diff(after.time_ms).max(1);
            after.time_ms.abs_diff(first.time_ms) as f64 / age_ms as f64
        });
        if let Some((place, _)) = errors.enumerate().min_by(|a, b| a.1.total_cmp(&b.1))
            && let Some([first, second]) = self.entries.get_mut(place..place + 2)
        {
            first.end = second.end;
            self.entries.remove(place + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_index_keeps_the_first_time_exact_and_the_others_close() {
        let time_of = |position: u64| position as i64 * 15_000;
        let mut index = TimeIndex::default();
        index.forget_before(10);
        for position in 0..720 {
            index.add(position + 1, time_of(position));
        }
        assert_eq!(index.entries.len(), MAX_ENTRIES);
        assert_eq!(index.time_at(9), None);
        assert_eq!(index.time_at(10), Some(time_of(10)));
        for position in 10..720 {
            let error_ms = time_of(position) - index.time_at(position).unwrap();
            let age_ms = time_of(719) - time_of(position);
            assert!((0..=age_ms / 8).contains(&error_ms), "{position}");
        }
        index.forget_before(720);
        assert!(index.entries.is_empty());
    }
}
