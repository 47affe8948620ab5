//! Single-decree Paxos, by which the voters of each epoch choose the roster of the next one.
//!
//! A voter that has accepted a roster is *sealed*: it no longer votes on tenants in the old epoch. So once the
//! roster is chosen, the old epoch has no quorum left.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Heartbeat, Status, StatusVersion, Voting};
use crate::limits::{MAX_PROPOSAL_TIME, PATIENCE, PROPOSAL_DELAY};
use crate::roster::{NodeId, Roster, Voters};

/// A round and its proposer.
type Ballot = (u64, NodeId);

/// The votes of a node on the next roster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Acceptor {
    promised: Ballot,
    accepted: Option<(Ballot, Roster)>,
}

/// Asks to promise a ballot, or with a roster to accept that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Motion {
    ballot: Ballot,
    roster: Option<Roster>,
}

/// An attempt of this node to get the next roster chosen.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    motion: Motion,
    /// The accepted roster with the highest ballot, or the wanted one with the lowest.
    best: (Ballot, Roster),
    agreed: Voters,
    /// The nodes in `agreed` that may have lost earlier votes.
    lacking_votes: BTreeSet<NodeId>,
    deadline: Duration,
}

impl Acceptor {
    pub(super) fn is_sealed(&self) -> bool {
        self.accepted.is_some()
    }
}

impl Voting {
    pub(super) fn propose_if_needed(&mut self) {
        let is_late = |proposal: &mut Proposal| self.now >= proposal.deadline;
        if self.proposal.take_if(is_late).is_some() {
            self.extra_patience =
                (2 * self.extra_patience + PATIENCE).min(MAX_PROPOSAL_TIME - PATIENCE);
        }
        if self.proposal.is_some() {
            return;
        }
        // Proposals at the same time would keep outbidding each other. So voters take turns, and others leave it to
        // them.
        let may_propose =
            self.is_voter(&self.own.id) || !self.peers().any(|peer| self.is_voter(&peer.id));
        let wanted = may_propose.then(|| self.first_roster().or_else(|| self.next_roster()));
        let Some((roster, delay)) = wanted.flatten() else {
            (self.needs_change_since, self.extra_patience) = (None, Duration::ZERO);
            return;
        };
        let is_earlier = |peer: &&Status| {
            peer.id < self.own.id && self.is_voter(&peer.id) == self.is_voter(&self.own.id)
        };
        let rank = self.peers().filter(is_earlier).take(4).count();
        let since = *self.needs_change_since.get_or_insert(self.now);
        if self.now < since + delay + PROPOSAL_DELAY * rank as u32 {
            return;
        }
        self.needs_change_since = None;
        // A new cluster has no voters to ask. If two first rosters arise, `adopt_if_better` keeps one.
        if self.stored.roster.is_none() {
            self.adopt(roster);
        } else {
            self.begin_proposal(roster);
        }
        self.update_view();
    }

    /// Proposes a successor of the present roster at once, and returns the heartbeats to send. The model checker calls
    /// this in place of [`tick`](Self::tick), because any roster at any time must be safe.
    pub fn propose(&mut self, roster: Roster) -> Vec<(NodeId, Heartbeat)> {
        self.begin_proposal(roster);
        std::mem::take(&mut self.outbox)
    }

    fn begin_proposal(&mut self, roster: Roster) {
        self.highest_round = self.highest_round.max(self.stored.acceptor.promised.0) + 1;
        let motion = Motion {
            ballot: (self.highest_round, self.proposer_name()),
            roster: None,
        };
        self.put_to_vote(motion, (Ballot::default(), roster));
    }

    /// Returns the name in this node's ballots. Without its votes, it does not know which rounds it has used.
    fn proposer_name(&self) -> String {
        match self.stored.lacks_votes {
            true => format!("{} {}", self.own.id, self.own.incarnation),
            false => self.own.id.clone(),
        }
    }

    fn put_to_vote(&mut self, motion: Motion, best: (Ballot, Roster)) {
        let Some(roster) = &self.stored.roster else {
            return;
        };
        let nodes = roster.current.voters.keys().chain(roster.witnesses.keys());
        // This node gets the motion, too. So its own vote counts like any other: once it is on disk.
        for id in nodes.chain([&self.own.id]).collect::<BTreeSet<_>>() {
            let known = self.links.get(id).and_then(|link| link.status.roster);
            let heartbeat = Heartbeat {
                motion: Some(motion.clone()),
                ..self.heartbeat(id, known, StatusVersion::default())
            };
            self.outbox.push((id.clone(), heartbeat));
        }
        self.proposal = Some(Proposal {
            motion,
            best,
            agreed: Voters::new(),
            lacking_votes: BTreeSet::new(),
            deadline: self.now + PATIENCE + self.extra_patience,
        });
    }

    /// Votes for a motion unless it has promised a higher ballot. Returns its votes.
    pub(super) fn vote_on(&mut self, Motion { ballot, roster }: Motion) -> Acceptor {
        let acceptor = &mut self.stored.acceptor;
        // The second phase has the ballot that the first one was promised.
        if ballot >= acceptor.promised {
            if let Some(roster) = roster {
                acceptor.accepted = Some((ballot.clone(), roster));
            }
            (acceptor.promised, self.has_changed) = (ballot, true);
        }
        acceptor.clone()
    }

    pub(super) fn count_vote(&mut self, by: &Status, votes: Acceptor) {
        // A rival that gets no answers retries at the same times as this node, and would win each tie. So its next
        // round counts as taken, too.
        let (round, proposer) = &votes.promised;
        let taken = round.saturating_add(u64::from(*proposer != self.proposer_name()));
        self.highest_round = self.highest_round.max(taken);
        let forgotten = self.forgotten_voters();
        let (Some(proposal), Some(roster)) = (&mut self.proposal, &self.stored.roster) else {
            return;
        };
        let ballot = proposal.motion.ballot.clone();
        // An answer does not name its motion. A late promise from the first phase must not count as an acceptance.
        if proposal.motion.roster.is_some() {
            if votes
                .accepted
                .is_none_or(|(accepted, _)| accepted != ballot)
            {
                return;
            }
        } else if votes.promised != ballot {
            return;
        } else if let Some(accepted) = votes
            .accepted
            .filter(|accepted| accepted.0 > proposal.best.0)
        {
            // It may have been chosen already.
            proposal.best = accepted;
        }
        proposal.agreed.insert(by.id.clone(), by.memory);
        if by.lacks_votes {
            proposal.lacking_votes.insert(by.id.clone());
        }
        // Without its own promise on disk, the next process could use the same ballot for another roster.
        let owns_ballot =
            proposal.motion.roster.is_some() || proposal.agreed.contains_key(&self.own.id);
        let lacks_votes = |id: &str| proposal.lacking_votes.contains(id);
        if !owns_ballot || !roster.can_be_changed_by(&proposal.agreed, lacks_votes, &forgotten) {
            return;
        }
        let best = proposal.best.clone();
        if proposal.motion.roster.is_some() {
            self.adopt(best.1);
        } else {
            self.put_to_vote(
                Motion {
                    ballot,
                    roster: Some(best.1.clone()),
                },
                best,
            );
        }
    }
}
