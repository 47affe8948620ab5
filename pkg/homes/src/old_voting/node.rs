//! The roster of a node: how heartbeats spread it, and which quorums it gives.

use std::cmp::Reverse;
use std::time::Duration;

use super::agreement::{Acceptor, Proposal};
use super::{Roster, SampleBound};
use crate::limits::RETURN_TIME;
use crate::voting::{Heartbeat, Phase, Status, Voting};

/// The state of a node as a proposer of rosters.
#[derive(Debug, Default)]
pub(crate) struct OldVoting {
    pub(super) proposal: Option<Proposal>,
    /// Since when another roster is needed, or since the last proposal of one.
    pub(super) needs_change_since: Option<Duration>,
    /// The further time for each phase of a proposal. It grows while proposals fail (a back-off).
    pub(super) extra_patience: Duration,
    /// The highest round of a ballot that this node has seen.
    pub(super) highest_round: u64,
    pub(super) epoch_since: Duration,
    /// Whether it has followed the log that the roster names. Any other log after that has won against it.
    pub(super) has_followed_log: bool,
}

impl Voting {
    /// Sets the bound for the marks of crashed processes. Call this before the first heartbeat.
    pub fn set_lost_marks(&mut self, bound: SampleBound) {
        self.status.lost_marks = bound;
    }

    /// Takes the roster of a call. Returns this node's votes if the call has a motion.
    pub(crate) fn answer_about_roster(&mut self, call: &Heartbeat) -> Option<Acceptor> {
        self.adopt_if_better(call.roster.clone(), call.status.has_quorum);
        // Each epoch has its own run of Paxos, so a motion counts only between nodes with the same roster.
        let motion = call.motion.clone()?;
        (call.status.roster == self.roster_id()).then(|| self.vote_on(motion))
    }

    /// Takes the roster and the votes of an answer.
    pub(crate) fn answered_about_roster(&mut self, answer: Heartbeat) {
        let status = &answer.status;
        self.adopt_if_better(answer.roster, status.has_quorum);
        if let Some(votes) = answer
            .acceptor
            .filter(|_| status.roster == self.roster_id())
        {
            self.count_vote(&status.id, status.memory, votes);
        }
    }

    pub(crate) fn roster_id(&self) -> Option<(u64, u64)> {
        let roster = self.stored.roster.as_ref()?;
        Some((roster.origin, roster.current.number))
    }

    /// Returns whether it reaches a quorum of voters that still have their votes.
    pub(crate) fn reaches_old_quorum(&self) -> Option<bool> {
        let reaches = |id: &str, memory| match self.peer(id) {
            Some(peer) => peer.memory == memory,
            None => id == self.own.id && self.own.memory == memory,
        };
        Some(self.open_roster()?.current.is_quorum(reaches))
    }

    pub(crate) fn is_old_quorum(&self, counts: impl Fn(&str) -> bool) -> Option<bool> {
        Some(self.open_roster()?.current.is_quorum(|id, _| counts(id)))
    }

    /// Returns whether a home on a peer may still need the votes of this generator to prove its state.
    pub(crate) fn has_old_votes_for(&self, peer: &Status) -> bool {
        let roster = self.view.roster.iter();
        let mut voters = roster.flat_map(|it| it.voters_since(peer.proven_epoch));
        peer.proven_epoch < self.view.epoch() && voters.any(|id| *id == self.own.id)
    }

    /// Returns whether its voters may only be restarting. A stray node must not undo the switch meanwhile.
    fn awaits_quorum(&self) -> bool {
        let since = match self.gossip.phase {
            Phase::Joining => Duration::ZERO,
            _ => self.quorum_changed,
        };
        self.now < since + RETURN_TIME
    }

    fn adopt_if_better(&mut self, roster: Option<Roster>, has_quorum: bool) {
        let Some(roster) = roster else { return };
        let is_better = match &self.stored.roster {
            // Gossip decides between two logs. A new generator may hear of its log before the epochs that preceded it.
            Some(own) if own.is_closed() && roster.is_closed() => {
                own.log_key() == roster.log_key() && own.earlier.len() < roster.earlier.len()
            }
            Some(own) if own.origin == roster.origin => {
                !own.is_closed() && own.current.number < roster.current.number
            }
            // Two clusters meet. A roster without a quorum may be from an old disk, and would stop this one.
            Some(own) if self.own.is_generator => {
                let own_rank = (self.voters.len(), Reverse(own.origin));
                let rank = (roster.current.voters.len(), Reverse(roster.origin));
                let is_outranked = !self.voters.is_empty() && own_rank < rank;
                let stands = self.status.has_quorum || own.is_closed() && self.awaits_quorum();
                has_quorum && (!stands || is_outranked)
            }
            Some(_) | None => true,
        };
        if is_better {
            self.adopt(roster);
        }
    }

    pub(super) fn adopt(&mut self, roster: Roster) {
        let (epoch, before) = (&roster.current, self.stored.roster.as_ref());
        let is_news =
            before.is_none_or(|before| !before.current.voters.keys().eq(epoch.voters.keys()));
        // The proposer has reached each new voter, even if no peer of this node does.
        for (id, link) in &mut self.links {
            if !before.is_some_and(|before| before.current.voters.contains_key(id)) {
                link.absent_since = self.now;
            }
        }
        if roster.is_closed() {
            if self.open_roster().is_some() {
                tracing::info!("the cluster has switched to the replicated log");
            }
        } else if is_news && self.own.is_generator {
            let voters = epoch.voters.keys().cloned().collect::<Vec<_>>().join(", ");
            tracing::info!(voters, "the voters of the cluster have changed");
        }
        (self.stored.roster, self.stored.acceptor, self.has_changed) =
            (Some(roster), Acceptor::default(), true);
        self.old = OldVoting {
            highest_round: self.old.highest_round,
            epoch_since: self.now,
            ..OldVoting::default()
        };
        self.horizon_ms = self.fastest_clock_ms();
        self.update_voters();
    }
}
