//! Decides when a generator starts a log: in a new cluster, and when the log can never have a quorum again.
//!
//! Both need a majority of generators, so that only one side of a partition does it. If two logs arise all the same,
//! `consensus` keeps one when they meet.

use std::time::Duration;

use super::{Phase, Voting};
use crate::limits::{SETTLING, SILENCE};

impl Voting {
    /// Returns the generation of a log that this generator must start now. Call this after each tick. If no log
    /// appears, it asks again after a pause.
    pub fn take_need_for_log(&mut self) -> Option<u32> {
        let Some(delay) = self.new_log_delay() else {
            self.needs_log_since = None;
            return None;
        };
        self.needs_log_since.get_or_insert(self.now);
        self.needs_log_since
            .take_if(|since| self.now >= *since + delay)?;
        Some(self.log.map_or(0, |_| self.gossip.log.generation + 1))
    }

    /// Returns the time at which a new log would start. No earlier sample is later, and terms derive from it.
    pub fn new_log_ms(&self) -> i64 {
        self.fastest_clock_ms().max(self.view.epoch() as i64 + 1)
    }

    /// Returns the time for which this generator must stay the one that can found a new cluster.
    pub(crate) fn founding_delay(&self) -> Option<Duration> {
        // A generator that does not answer may belong to an existing cluster.
        let known = self.links.len() + 1;
        let reached = self.links.keys().filter_map(|id| self.member(id)).count() + 1;
        let delay = if reached == known { SETTLING } else { SILENCE };
        (self.is_first() && 2 * reached > known).then_some(delay)
    }

    fn new_log_delay(&self) -> Option<Duration> {
        // A peer with a quorum knows a log or voters that gossip has not brought yet.
        let works = self.status.has_quorum || self.peers().any(|peer| peer.has_quorum);
        if works || !self.own.is_generator || self.uses_old_voting() {
            return None;
        }
        if self.log.is_none() {
            return self.founding_delay();
        }
        // Voters with empty volumes count here, so they need no operator.
        let left = || self.voters.iter().filter(|id| !self.is_forgotten(id));
        let reached = left().filter_map(|id| self.member(id)).count();
        let has_majority = 2 * reached > left().count() || left().count() == 0;
        (self.gossip.log.is_lost && has_majority && self.is_first()).then_some(SILENCE)
    }

    /// Returns whether it has the lowest id of the generators within reach that have joined the ring.
    fn is_first(&self) -> bool {
        let mut others = self.links.keys().filter_map(|id| self.member(id));
        self.gossip.phase != Phase::Joining
            && !others.any(|peer| peer.id < self.own.id && peer.phase != Phase::Joining)
    }
}
