//! Detects pushes that arrive too late, without comparing wall clocks.
//!
//! A distributor sends the time of a push by a monotonic clock with an unknown start. The arrival
//! time here minus that time is the offset between the two clocks plus the duration of the
//! transfer. The smallest recent difference is the offset plus the shortest transfer. Any excess
//! over it is time that the push has spent waiting: in a queue, or while one of the nodes stalled.
//!
//! The first push after a distributor starts has nothing to compare with and is never late. Two
//! clocks drift apart by about 50 µs per second, so a minimum becomes inaccurate with age. It is
//! dropped after five to ten minutes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use server::nodes::PushMetadata;

/// A smallest difference is used for at least this long, and at most twice as long.
const WINDOW: Duration = Duration::from_secs(5 * 60);

/// The maximum number of distributors to track, which is more than a cluster has.
const MAX_SENDERS: usize = 1_024;

/// The smallest clock differences to distributors.
#[derive(Debug)]
pub(super) struct LatePushDetector {
    begin: Instant,
    senders: Mutex<HashMap<(Arc<str>, u64), SmallestDifferences>>,
}

/// The smallest differences of one distributor, in nanoseconds.
#[derive(Clone, Copy, Debug)]
struct SmallestDifferences {
    /// In the previous window.
    before: i128,
    /// In the current window.
    now: i128,
    window_began: Instant,
    last_push: Instant,
}

impl LatePushDetector {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            begin: now,
            senders: Mutex::default(),
        }
    }

    /// Returns whether a push that arrives now has taken longer than its sender waits for a
    /// response.
    pub(super) fn is_expired(&self, push: &PushMetadata, now: Instant) -> bool {
        let arrived = now.saturating_duration_since(self.begin);
        let difference = nanos(arrived) - nanos(push.sent_at);
        let mut senders = self.senders.lock();
        // The sender's clock starts again with each incarnation.
        let key = (Arc::clone(&push.sender), push.incarnation);
        if senders.len() >= MAX_SENDERS && !senders.contains_key(&key) {
            evict_least_recent(&mut senders);
        }
        let new = SmallestDifferences {
            before: difference,
            now: difference,
            window_began: now,
            last_push: now,
        };
        let smallest = senders.entry(key).or_insert(new);
        if now.saturating_duration_since(smallest.window_began) >= 2 * WINDOW {
            *smallest = new;
        }
        smallest.add(difference, now);
        difference - smallest.before.min(smallest.now) > nanos(push.expires_in)
    }
}

impl SmallestDifferences {
    fn add(&mut self, difference: i128, now: Instant) {
        self.last_push = now;
        if now.saturating_duration_since(self.window_began) >= WINDOW {
            self.before = self.now;
            self.now = difference;
            self.window_began = now;
        }
        self.now = self.now.min(difference);
    }
}

/// Removes the distributor that has sent nothing for the longest time.
fn evict_least_recent(senders: &mut HashMap<(Arc<str>, u64), SmallestDifferences>) {
    let silent = senders
        .iter()
        .min_by_key(|(_, smallest)| smallest.last_push);
    if let Some(key) = silent.map(|(key, _)| key.clone()) {
        senders.remove(&key);
    }
}

fn nanos(duration: Duration) -> i128 {
    i128::try_from(duration.as_nanos()).unwrap_or(i128::MAX / 4)
}

#[cfg(test)]
mod tests {
    use model::TenantId;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the metadata of a push that was sent at a time of the distributor's clock.
    fn push(incarnation: u64, sent_at: Duration) -> PushMetadata {
        PushMetadata {
            tenant: TenantId::single(),
            sender: "d-1".into(),
            incarnation,
            sent_at,
            expires_in: 5 * SECOND,
            placement: 0,
            expected_incarnation: None,
            skip_metrics: false,
            needs_series: false,
        }
    }

    #[test]
    fn late_pushes_are_detected_whatever_the_offset_of_the_clocks() {
        let day = 86_400 * SECOND;
        for (name, ours, theirs) in [
            ("alike", SECOND, SECOND),
            ("theirs ahead", SECOND, day),
            ("theirs behind", day, SECOND),
        ] {
            let begin = Instant::now();
            let late_pushes = LatePushDetector::new(begin);
            // The first push took one second, but there is nothing to compare it with.
            let first = late_pushes.is_expired(&push(1, theirs), begin + ours + SECOND);
            assert!(!first, "{name}");
            for (took, want) in [(0, false), (5, false), (6, true), (60, true), (2, false)] {
                let sent = 100 * SECOND;
                let arrives = begin + ours + sent + took * SECOND;
                let found = late_pushes.is_expired(&push(1, theirs + sent), arrives);
                assert_eq!(found, want, "{name} {took}");
            }
        }
    }

    #[test]
    fn each_incarnation_of_a_distributor_has_its_own_clock() {
        let begin = Instant::now();
        let late_pushes = LatePushDetector::new(begin);
        assert!(!late_pushes.is_expired(&push(1, 50 * SECOND), begin + 50 * SECOND));
        // A new incarnation has a new clock.
        assert!(!late_pushes.is_expired(&push(2, SECOND), begin + 61 * SECOND));
        assert!(!late_pushes.is_expired(&push(2, 2 * SECOND), begin + 62 * SECOND));
        assert!(late_pushes.is_expired(&push(1, 50 * SECOND), begin + 63 * SECOND));
    }

    #[test]
    fn clock_drift_makes_no_push_late() {
        let begin = Instant::now();
        let late_pushes = LatePushDetector::new(begin);
        // The sender's clock is slow by 0.1 %, which is six seconds in 100 minutes.
        for minute in 1..=1_000_u32 {
            let ours = minute * 60 * SECOND;
            let theirs = ours - ours / 1_000;
            assert!(
                !late_pushes.is_expired(&push(1, theirs), begin + ours),
                "{minute}"
            );
        }
        // A sender that was silent for days is not late either.
        let ours = 10_000_000 * SECOND;
        assert!(!late_pushes.is_expired(&push(1, ours - ours / 1_000), begin + ours));
        assert!(!late_pushes.is_expired(&push(1, ours - ours / 1_000), begin + ours));
    }

    #[test]
    fn number_of_known_distributors_is_limited() {
        let begin = Instant::now();
        let late_pushes = LatePushDetector::new(begin);
        for incarnation in 0..2 * MAX_SENDERS as u64 {
            late_pushes.is_expired(
                &push(incarnation, SECOND),
                begin + Duration::from_millis(incarnation),
            );
        }
        let senders = late_pushes.senders.lock();
        assert_eq!(senders.len(), MAX_SENDERS);
        let oldest = senders.keys().map(|(_, incarnation)| *incarnation).min();
        assert_eq!(oldest, Some(MAX_SENDERS as u64));
    }
}
