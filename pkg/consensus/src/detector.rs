//! The failure detector that decides when a voter asks for pre-votes and grants them. It does not bear on safety.
//!
//! openraft has one fixed time for that and for the slowest round trip with which a leader takes proposals. This
//! detector adapts to round trips, leaves out stalls of its own process, and needs calls in both directions: a leader
//! that takes no calls would get no proposals.

use std::time::Duration;

use crate::config::{LEASE, SILENCE, TICK};
use crate::raft_types::Vote;

/// The longest time that one tick counts for. The leader's calls may have waited during the rest.
const LONGEST_TICK: Duration = TICK.saturating_mul(3);

pub(crate) struct Detector {
    /// The vote of the replica, which names its leader or candidate.
    vote: Option<Vote>,
    /// The time since that node has called.
    since_call: Duration,
    /// The time since it has answered a ping as a leader with a quorum.
    since_answer: Duration,
    round_trip: Duration,
}

impl Detector {
    /// Returns a detector that suspects at once. If there is a leader, the other voters reject the pre-votes.
    pub(crate) fn new(vote: Option<Vote>) -> Self {
        Self {
            vote,
            since_call: Duration::MAX,
            since_answer: Duration::MAX,
            round_trip: Duration::ZERO,
        }
    }

    pub(crate) fn tick(&mut self, elapsed: Duration) {
        for silence in [&mut self.since_call, &mut self.since_answer] {
            *silence = silence.saturating_add(elapsed.min(LONGEST_TICK));
        }
    }

    /// Gives a new leader the whole time, and a new candidate half of it.
    pub(crate) fn voted(&mut self, vote: Vote) {
        if self.vote < Some(vote) && vote.leader_id.term > 0 {
            self.vote = Some(vote);
            self.since_call = if vote.committed {
                Duration::ZERO
            } else {
                SILENCE / 2
            };
            self.since_answer = self.since_call;
        }
    }

    pub(crate) fn called_by(&mut self, sender: Vote) {
        if sender.committed && self.vote == Some(sender) {
            self.since_call = Duration::ZERO;
        }
    }

    pub(crate) fn ping_answered(&mut self) {
        self.since_answer = Duration::ZERO;
    }

    pub(crate) fn measured(&mut self, round_trip: Duration) {
        self.round_trip = round_trip;
    }

    /// Returns the silence after which a node counts as failed. With one call in flight, the last answered call is up
    /// to two round trips old.
    pub(crate) fn patience(&self) -> Duration {
        (SILENCE + 2 * self.round_trip).min(LEASE)
    }

    pub(crate) fn is_called(&self) -> bool {
        self.since_call <= self.patience()
    }

    pub(crate) fn suspects(&self) -> bool {
        self.since_call.max(self.since_answer) > self.patience()
    }
}
