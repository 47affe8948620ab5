//! Load shedding for gossip: a node that is short of CPU takes part in fewer exchanges.
//!
//! A node usually begins three exchanges in a round, and answers as many. Each one carries the heartbeats of all nodes in
//! both directions, so a few are usually enough to stay alive. If other nodes skip exchanges too, or datagrams are lost,
//! they are not. So a node skips none while a heartbeat is late.

use std::time::{Duration, Instant};

/// The rounds after which the next exchange is never skipped.
const ROUNDS: u32 = 2;
/// The rounds without a new heartbeat after which it is late. With four, live nodes still count as dead now and then
/// at 30 % loss.
const LATE_AFTER_ROUNDS: u32 = 3;
/// The share of the other exchanges that take place. Dead nodes and seeds are never the first of a round.
const SHARE: f64 = 0.125;

/// Selects among the exchanges that this node begins, or among those that others begin.
#[derive(Debug)]
pub(super) struct LoadShedding {
    round: Duration,
    last: Option<Instant>,
}

impl LoadShedding {
    pub(super) fn new(round: Duration) -> Self {
        Self { round, last: None }
    }

    /// Returns the age from which a heartbeat is late.
    pub(super) fn late_after(&self) -> Duration {
        self.round * LATE_AFTER_ROUNDS
    }

    /// Returns whether to skip an exchange. `random` is between 0 and 1.
    pub(super) fn skips(&mut self, random: f64, now: Instant) -> bool {
        // Half a round less, because timers are not exact.
        let pause = self.round * ROUNDS - self.round / 2;
        if self.last.is_some_and(|last| now < last + pause) {
            return random >= SHARE;
        }
        self.last = Some(now);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_second_round_has_an_exchange_and_others_are_random() {
        let (round, begin) = (Duration::from_millis(200), Instant::now());
        let mut shedding = LoadShedding::new(round);
        let kept = (0..18).filter(|number: &u32| {
            let random = if *number == 8 { 0.0 } else { 0.5 };
            !shedding.skips(random, begin + round * (number / 3))
        });
        assert_eq!(Vec::from_iter(kept), [0, 6, 8, 12]);
    }
}
