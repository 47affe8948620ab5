//! Whether a generator reaches most voters. That decides where tenants and spans go, never whether a sample is written.
//!
//! It rests on heartbeats instead of commits, so that an election or a slow disk moves no tenant.

use super::{Phase, Status, Voting};
use crate::limits::{SETTLING, SILENCE};

impl Voting {
    /// Returns whether it has had no quorum for longer than a start or a change of the voters takes.
    pub fn lacks_quorum(&self) -> bool {
        let patience = if self.voters.is_empty() {
            2 * SILENCE
        } else {
            SETTLING
        };
        self.own.is_generator
            && !self.gossip.has_wrong_clock
            && !self.status.has_quorum
            && self.now >= self.quorum_changed + patience
    }

    /// Returns whether other generators still need the votes of this one, which is about to stop.
    pub fn is_needed(&self) -> bool {
        if !self.status.has_quorum {
            return false;
        }
        let hands_over = self.status.phase < Phase::Leaving
            || self
                .hands_old_seat_on()
                .unwrap_or(!self.gossip.log.has_handed_over);
        // A voter that has just started may reach this one before the others. They would lose their tenants.
        let stays = |id: &str| self.member(id).is_some_and(|it| it.phase < Phase::Leaving);
        let can_do_without = self.is_quorum(stays);
        let relies_on_it = |peer: &Status| {
            let reaches = |id: &str| id == peer.id || peer.reaches(id);
            can_do_without && !self.is_quorum(|id| id != self.own.id && reaches(id))
        };
        let mut peers = self.peers().filter(|peer| peer.phase < Phase::Finished);
        peers.any(|peer| {
            self.has_old_votes_for(peer)
                || self.is_voter(&self.own.id)
                    && (hands_over || peer.phase == Phase::Leaving || relies_on_it(peer))
        })
    }

    pub(crate) fn is_voter(&self, id: &str) -> bool {
        self.voters.iter().any(|voter| voter == id)
    }

    /// Takes the log and its voters from the last input.
    pub(crate) fn update_voters(&mut self) {
        let status = &self.gossip.log;
        let (log, voters) = self
            .old_voters()
            .unwrap_or_else(|| (status.current, status.voters.clone()));
        if log != self.log {
            self.horizon_ms = self.fastest_clock_ms();
            if !self.status.has_quorum {
                // The other generators need a moment to hear of this log.
                self.quorum_changed = self.now;
            }
        }
        (self.log, self.voters) = (log, voters);
        self.keep_old_voting_closed();
    }

    pub(super) fn reaches_quorum(&self) -> bool {
        let in_log = || !self.gossip.log.is_lost && self.is_quorum(|id| self.member(id).is_some());
        self.reaches_old_quorum().unwrap_or_else(in_log)
    }

    /// Returns the status of this generator or of a peer, unless that belongs to another cluster.
    pub(super) fn member(&self, id: &str) -> Option<&Status> {
        let peer = self.peer(id).filter(|peer| self.is_of_this_cluster(peer));
        peer.or((id == self.own.id).then_some(&self.status))
    }

    /// Returns the status of another generator, if calls work in both directions.
    pub(crate) fn peer(&self, id: &str) -> Option<&Status> {
        let link = self.links.get(id)?;
        link.is_peer(self.now).then_some(&link.status)
    }

    /// Returns whether the generators for which `counts` holds have most votes.
    fn is_quorum(&self, counts: impl Fn(&str) -> bool) -> bool {
        let log = &self.gossip.log;
        // Both sides of a cut may reach the witness. If it counted for both, they would take tenants from each other.
        let with_witness = log.has_witness && log.leader.as_deref().is_some_and(&counts);
        let votes = self.voters.iter().filter(|id| counts(id)).count() + usize::from(with_witness);
        let seats = self.voters.len() + usize::from(log.has_witness);
        self.is_old_quorum(counts).unwrap_or(2 * votes > seats)
    }
}
