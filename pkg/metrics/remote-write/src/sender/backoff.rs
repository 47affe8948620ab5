//! Adds jitter and a destination's `Retry-After` to the exponential back-off.

use std::time::Duration;

use lifecycle::Backoff;

use crate::client::response::retry::MAX_RETRY_AFTER;

/// The delays between attempts that fail.
#[derive(Clone, Debug)]
pub(crate) struct RetryDelays(Backoff);

impl RetryDelays {
    /// Makes a back-off whose delays double from `min` to `max`.
    pub(crate) fn new(min: Duration, max: Duration) -> Self {
        Self(Backoff::new(min, max))
    }

    /// Returns the next delay: at least what the destination asked for, and otherwise between half
    /// and all of the current delay, depending on `jitter` (in `0..=1`). Without jitter, many
    /// senders would retry at the same moment.
    pub(crate) fn delay(&mut self, jitter: f64, retry_after: Option<Duration>) -> Duration {
        let full = self.0.next_delay();
        let own = full.mul_f64(0.5 + 0.5 * jitter.clamp(0.0, 1.0));
        own.max(retry_after.unwrap_or_default().min(MAX_RETRY_AFTER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_and_jitter_halves_them_at_most() {
        let millis = Duration::from_millis;
        let mut backoff = RetryDelays::new(millis(30), millis(100));
        let delays: Vec<_> = [1.0, 0.0, 0.5, 1.0]
            .map(|jitter| backoff.delay(jitter, None))
            .into();
        assert_eq!(delays, [millis(30), millis(30), millis(75), millis(100)]);
    }

    #[test]
    fn destination_may_ask_for_a_longer_delay_but_not_for_a_shorter() {
        let mut backoff = RetryDelays::new(Duration::from_secs(1), Duration::from_secs(5));
        for (asked, want) in [(0, 1), (7, 7), (1_000_000_000, 300)] {
            let asked = Duration::from_secs(asked);
            let got = backoff.clone().delay(1.0, Some(asked));
            assert_eq!(got, Duration::from_secs(want), "{asked:?}");
        }
        backoff.delay(1.0, Some(Duration::from_secs(7)));
        assert_eq!(backoff.delay(1.0, None), Duration::from_secs(2));
    }
}
