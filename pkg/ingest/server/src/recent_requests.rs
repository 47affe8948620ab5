//! A cache of recent requests in two generations, by which a client's retry is recognized.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;

/// The time for which generators deduplicate pushes, at least. Distributors remember requests for
/// as long.
pub const DEDUPLICATION_PERIOD: Duration = Duration::from_secs(120);

/// Values by the hash of their request. Each stays for one period at least, unless the cache is full.
///
/// Once the current generation is full or old, it replaces the previous one, so that old requests
/// are removed without a search for them.
#[derive(Debug)]
pub struct RecentRequests<K, V> {
    current: HashMap<K, V>,
    current_since: Instant,
    previous: HashMap<K, V>,
    period: Duration,
    max_per_generation: usize,
}

impl<K: Hash + Eq, V: Clone + Default> RecentRequests<K, V> {
    /// Creates an empty cache.
    pub fn new(period: Duration, max_per_generation: usize, now: Instant) -> Self {
        Self {
            current: HashMap::new(),
            current_since: now,
            previous: HashMap::new(),
            period,
            max_per_generation,
        }
    }

    /// Returns the values of a request in both generations, the newer one first.
    pub fn values(&self, key: K) -> impl Iterator<Item = V> {
        let generations = [&self.current, &self.previous].into_iter();
        generations.filter_map(move |generation| generation.get(&key).cloned())
    }

    /// Returns the value of a request in the current generation, and adds it if it is missing.
    pub fn entry(&mut self, key: K, now: Instant) -> &mut V {
        self.rotate_if_due(now);
        self.current.entry(key).or_default()
    }

    /// Starts a new generation if the current one is full or old. Afterwards, all values are younger
    /// than two periods.
    pub fn rotate_if_due(&mut self, now: Instant) {
        let current_until = self.current_since + self.period;
        if now >= current_until + self.period {
            *self = Self::new(self.period, self.max_per_generation, now);
        } else if now >= current_until || self.current.len() >= self.max_per_generation {
            self.previous = std::mem::take(&mut self.current);
            // A late rotation must not extend the life of the previous generation.
            self.current_since = now.min(current_until);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generation_is_removed_when_the_next_one_is_old() {
        let start = Instant::now();
        let mut recent = RecentRequests::new(DEDUPLICATION_PERIOD, 100, start);
        for (key, seconds) in [(1, 0), (2, 100), (3, 120), (4, 240)] {
            *recent.entry(key, start + Duration::from_secs(seconds)) = key;
        }
        assert_eq!((recent.current.len(), recent.previous.len()), (1, 1));
        let known: Vec<_> = (1..=4).flat_map(|key| recent.values(key)).collect();
        assert_eq!(known, [3, 4]);
    }

    #[test]
    fn request_is_kept_for_two_to_four_minutes_whenever_rotations_happen() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        for (name, added_at, rotations, is_kept) in [
            ("idle for two minutes", 119, [239].as_slice(), true),
            ("idle for four minutes", 0, &[240], false),
            ("idle for an hour", 0, &[3_600], false),
            ("late rotation", 0, &[239, 240], false),
            ("added at a late rotation", 239, &[240, 359], true),
            ("added after an idle hour", 3_600, &[3_601, 3_720], true),
        ] {
            let mut recent = RecentRequests::new(DEDUPLICATION_PERIOD, 100, start);
            *recent.entry("key", after(added_at)) = 7;
            for &seconds in rotations {
                recent.rotate_if_due(after(seconds));
            }
            assert_eq!(recent.values("key").next(), is_kept.then_some(7), "{name}");
        }
    }
}
