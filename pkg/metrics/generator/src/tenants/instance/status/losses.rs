//! Finds out when a tenant last lost spans or detail.
//!
//! Collections and requests for the status compare counters with their last values, so that pushes
//! have no further work.

use std::collections::BTreeMap;
use std::time::Duration;

use registry::Limits;

use crate::metrics::Discards;

/// The counters of a tenant's losses, each with the time of its last increase.
#[derive(Debug, Default)]
pub(super) struct Losses {
    limits: Limits,
    overflow: Increase,
    /// Discarded spans by stage and reason.
    discards: BTreeMap<(&'static str, &'static str), Increase>,
}

#[derive(Debug, Default)]
struct Increase {
    total: u64,
    /// The time in milliseconds since the Unix epoch.
    last_ms: Option<i64>,
}

impl Losses {
    /// Records the current values of the counters.
    pub(super) fn observe(
        &mut self,
        now_ms: i64,
        limits: Limits,
        overflowed: u64,
        discards: &[Discards],
    ) {
        self.overflow.observe(now_ms, overflowed);
        let before = std::mem::replace(&mut self.limits, limits);
        let is_raised = |before: u64, now: u64| before != 0 && (now == 0 || now > before);
        // An overflow at a lower limit says nothing about the new one.
        if is_raised(before.max_active_series, limits.max_active_series)
            || is_raised(before.max_active_entities, limits.max_active_entities)
        {
            self.overflow.last_ms = None;
        }
        for discard in discards {
            let increase = self.discards.entry((discard.stage, discard.reason));
            increase.or_default().observe(now_ms, discard.spans);
        }
    }

    /// Returns the time since a span was counted in an overflow series.
    pub(super) fn overflow_age(&self, now_ms: i64) -> Option<Duration> {
        self.overflow.age(now_ms)
    }

    /// Returns reasons for discards, each with the time since its last span.
    pub(super) fn discard_ages(&self, now_ms: i64) -> Vec<(&'static str, Duration)> {
        let discards = self.discards.iter();
        discards
            .filter_map(|((_, reason), increase)| Some((*reason, increase.age(now_ms)?)))
            .collect()
    }
}

impl Increase {
    fn observe(&mut self, now_ms: i64, total: u64) {
        if std::mem::replace(&mut self.total, total) < total {
            self.last_ms = Some(now_ms);
        }
    }

    fn age(&self, now_ms: i64) -> Option<Duration> {
        Some(Duration::from_millis(now_ms.abs_diff(self.last_ms?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overflow_ages_until_it_recurs_and_ends_with_a_higher_limit() {
        let mut losses = Losses::default();
        for (name, now_ms, max_active_series, overflowed, want_ms) in [
            ("below the limit", 0, 10, 0, None),
            ("overflow", 1, 10, 5, Some(0)),
            ("no further overflow", 9, 10, 5, Some(8)),
            ("lower limit", 10, 8, 5, Some(9)),
            ("higher limit", 11, 20, 6, None),
            ("still too low", 12, 20, 7, Some(0)),
            ("no limit", 13, 0, 7, None),
        ] {
            let limits = Limits {
                max_active_series,
                ..Limits::default()
            };
            losses.observe(now_ms, limits, overflowed, &[]);
            assert_eq!(
                losses.overflow_age(now_ms),
                want_ms.map(Duration::from_millis),
                "{name}"
            );
        }
    }
}
