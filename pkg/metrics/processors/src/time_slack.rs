//! Rejects spans whose end time is too far in the past or in the future, by the setting
//! `ingestion_time_range_slack`.

use std::time::Duration;

/// The first day of 1970, in nanoseconds. A span that ends within it has no time: a Zipkin span without
/// `timestamp` ends its duration after 0.
const FIRST_DAY_NS: u64 = 86_400 * 1_000_000_000;

/// The range of accepted end times, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSlack {
    earliest: u64,
    latest: u64,
}

impl TimeSlack {
    /// Accepts no end time.
    pub(crate) const NONE: Self = Self {
        earliest: 1,
        latest: 0,
    };

    /// Accepts end times from `slack` before now to `slack` after now, both included.
    pub fn around(now_unix_nanos: u64, slack: Duration) -> Self {
        let slack = u64::try_from(slack.as_nanos()).unwrap_or(u64::MAX);
        Self {
            earliest: now_unix_nanos.saturating_sub(slack),
            latest: now_unix_nanos.saturating_add(slack),
        }
    }

    /// Returns whether a span with this end is accepted.
    #[inline]
    pub fn admits(self, end_unix_nanos: u64) -> bool {
        (self.earliest..=self.latest).contains(&end_unix_nanos)
    }
}

/// Returns whether the end of a span is no real time.
pub fn has_no_time(end_unix_nanos: u64) -> bool {
    end_unix_nanos < FIRST_DAY_NS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_within_the_slack_are_admitted() {
        let slack = TimeSlack::around(100_000, Duration::from_nanos(30));
        for (end, want) in [
            (0, false),
            (99_969, false),
            (99_970, true),
            (100_000, true),
            (100_030, true),
            (100_031, false),
            (u64::MAX, false),
        ] {
            assert_eq!(slack.admits(end), want, "{end}");
        }
        assert!(TimeSlack::around(5, Duration::MAX).admits(u64::MAX));
    }
}
