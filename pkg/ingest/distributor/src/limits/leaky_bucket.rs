//! A leaky bucket: it fills with the bytes that a tenant sends, and drains at the allowed rate.

use std::time::{Duration, Instant};

/// The leaky bucket of one tenant.
///
/// It stores how full it is, and not how much room is left as a token bucket does. So a changed
/// rate or burst takes effect at once, and bytes that were sent before still count.
#[derive(Debug)]
pub(crate) struct LeakyBucket {
    /// Bytes in the bucket at the time `at`.
    level: f64,
    /// Bytes per second, as of the last call of [`add`](Self::add).
    rate: f64,
    at: Instant,
}

/// The bucket has no room for a push now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BucketFull {
    /// The time until there is room; [`Duration::MAX`] at a rate of 0.
    pub(super) wait: Duration,
}

impl LeakyBucket {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            level: 0.0,
            rate: 0.0,
            at: now,
        }
    }

    /// Adds `bytes` if the bucket then has no more than `burst` bytes.
    ///
    /// Before that it drains for the time since the last call, at `rate` bytes per second.
    pub(crate) fn add(
        &mut self,
        now: Instant,
        bytes: u64,
        rate: u64,
        burst: u64,
    ) -> Result<(), BucketFull> {
        self.rate = rate as f64;
        self.level = self.level_at(now);
        // Other threads may have called this with a later `now`.
        self.at = self.at.max(now);
        let over = self.level + bytes as f64 - burst as f64;
        if over > 0.0 {
            let wait = Duration::try_from_secs_f64(over / self.rate).unwrap_or(Duration::MAX);
            return Err(BucketFull { wait });
        }
        self.level += bytes as f64;
        Ok(())
    }

    /// Removes bytes that were added.
    pub(super) fn remove(&mut self, bytes: u64) {
        self.level = (self.level - bytes as f64).max(0.0);
    }

    /// Returns whether the bucket is the same as a new one.
    pub(super) fn is_empty(&self, now: Instant) -> bool {
        self.level_at(now) <= 0.0
    }

    fn level_at(&self, now: Instant) -> f64 {
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        (self.level - self.rate * passed).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn burst_is_accepted_at_once_and_room_returns_at_the_rate() {
        let start = Instant::now();
        let mut bucket = LeakyBucket::new(start);
        assert_eq!(bucket.add(start, 60, 10, 100), Ok(()));
        assert_eq!(bucket.add(start, 40, 10, 100), Ok(()));
        assert_eq!(
            bucket.add(start, 1, 10, 100),
            Err(BucketFull { wait: SECOND / 10 })
        );
        // The rejected byte was not added.
        let later = start + 2 * SECOND;
        assert_eq!(bucket.add(later, 20, 10, 100), Ok(()));
        assert_eq!(
            bucket.add(later, 20, 10, 100),
            Err(BucketFull { wait: 2 * SECOND })
        );
    }

    #[test]
    fn push_fits_after_the_reported_wait_and_not_before() {
        let start = Instant::now();
        let mut bucket = LeakyBucket::new(start);
        bucket.add(start, 100, 8, 100).unwrap();
        let BucketFull { wait } = bucket.add(start, 30, 8, 100).unwrap_err();
        assert_eq!(wait, Duration::from_millis(3_750));
        let early = start + wait - Duration::from_millis(1);
        assert!(bucket.add(early, 30, 8, 100).is_err());
        assert_eq!(bucket.add(start + wait, 30, 8, 100), Ok(()));
    }

    #[test]
    fn changed_rate_and_burst_apply_at_once_to_earlier_bytes() {
        let start = Instant::now();
        let mut bucket = LeakyBucket::new(start);
        bucket.add(start, 100, 10, 100).unwrap();
        assert_eq!(bucket.add(start, 50, 10, 150), Ok(()));
        assert_eq!(
            bucket.add(start, 1, 50, 101),
            Err(BucketFull { wait: SECOND })
        );
        assert!(!bucket.is_empty(start + 2 * SECOND));
        assert!(bucket.is_empty(start + 3 * SECOND));
    }

    #[test]
    fn at_a_rate_of_zero_no_room_returns() {
        let start = Instant::now();
        let mut bucket = LeakyBucket::new(start);
        assert_eq!(bucket.add(start, 5, 0, 5), Ok(()));
        let later = start + Duration::from_secs(1_000_000);
        assert_eq!(
            bucket.add(later, 1, 0, 5),
            Err(BucketFull {
                wait: Duration::MAX
            })
        );
    }
}
