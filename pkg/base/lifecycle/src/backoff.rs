//! Truncated exponential back-off. Callers add jitter, and the delays that servers ask for.

use std::time::Duration;

/// The delays between attempts that fail.
#[derive(Clone, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// Creates a back-off whose delays double from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            failures: 0,
        }
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Returns the delay after a failure, for callers that count the earlier ones themselves.
    pub fn delay_after(&self, earlier_failures: u32) -> Duration {
        let factor = 2_u128.saturating_pow(earlier_failures);
        let nanos = self.first.as_nanos().saturating_mul(factor);
        Duration::from_nanos_u128(nanos.min(self.max.as_nanos()))
    }

    /// Starts again at the first delay.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(3), Duration::from_secs(20));
        let delays = [(); 5].map(|()| backoff.next_delay().as_secs());
        assert_eq!(delays, [3, 6, 12, 20, 20]);
        backoff.reset();
        assert_eq!(backoff.next_delay().as_secs(), 3);
    }

    #[test]
    fn extreme_values_give_the_maximum() {
        let (least, most) = (Duration::from_nanos(1), Duration::MAX);
        assert_eq!(Backoff::new(least, most).delay_after(u32::MAX), most);
        assert_eq!(Backoff::new(most, least).delay_after(0), least);
    }
}
