//! The policy for voters: which roster a generator proposes. Any choice is safe, because the old voters must agree.

use std::collections::BTreeMap;
use std::time::Duration;

use super::seats::{self, Candidate, Standing};
use super::{Phase, Status, Voting};
use crate::limits::{EPOCH_DURATION, PATIENCE, SEAT_TIME, SETTLING, SILENCE, VOTER_ABSENCE};
use crate::roster::{Epoch, NodeId, Roster, Voters, compare_with_half};

impl Voting {
    /// Returns the roster of a new cluster, and the time for which that must stay possible.
    pub(super) fn first_roster(&self) -> Option<(Roster, Duration)> {
        if self.stored.roster.is_some() || self.gossip.phase == Phase::Joining {
            return None;
        }
        // A generator that does not answer may have a roster.
        let (reached, known) = (self.reached(|_| true), self.links.len() + 1);
        let is_first = !self
            .peers()
            .any(|peer| peer.id < self.own.id && peer.phase != Phase::Joining);
        let origin = self.now_ms.unsigned_abs();
        let roster = Roster {
            origin,
            current: Epoch {
                number: origin,
                voters: self.next_voters(&reached, &[]),
                casting_vote: None,
            },
            ..Roster::default()
        };
        let delay = if reached.len() == known {
            SETTLING
        } else {
            SILENCE
        };
        (is_first && 2 * reached.len() > known).then_some((roster, delay))
    }

    /// Returns the roster that should follow, if it can be chosen, and the time for which it must stay needed.
    pub(super) fn next_roster(&self) -> Option<(Roster, Duration)> {
        let roster = self.stored.roster.as_ref()?;
        let (current, forgotten) = (&roster.current, self.forgotten_voters());
        let mut possible = self.reached(|_| true);
        // Distributors get no regular heartbeats, so only a proposal can show which witnesses answer.
        possible.extend(roster.witnesses.clone());
        let lacks_votes = |id: &str| self.status_of(id).is_some_and(|it| it.lacks_votes);
        if !roster.can_be_changed_by(&possible, lacks_votes, &forgotten) {
            return None;
        }
        let voters = self.next_voters(&current.voters, &forgotten);
        // Generators may see different distributors, so only the first voter changes the witnesses.
        let witnesses = self.next_witnesses(&voters);
        let mut linked = voters.keys().filter(|id| self.is_linked(id));
        let is_first = self.status.has_quorum && linked.next() == Some(&self.own.id);
        let is_tie = current.casting_vote.is_none()
            && compare_with_half(&current.voters, |id, _| self.is_linked(id)).is_le();
        let is_sealed = |peer: &Status| peer.is_sealed && peer.roster == self.status.roster;
        let next = Epoch {
            number: self.now_ms.unsigned_abs().max(current.number + 1),
            voters,
            casting_vote: None,
        };
        let is_change = next.voters != current.voters || current.casting_vote.is_some();
        let delay = if is_change && is_tie {
            // If only the calls of this half work, distributors may not reach it either. The other half goes first.
            let is_deaf = self.heard().count() > self.peers().count();
            if is_deaf || self.now < SILENCE {
                SILENCE
            } else {
                Duration::ZERO
            }
        } else if is_change {
            // A home without a quorum loses its tenants at once, so its undelivered samples would stay behind. It may
            // only lack the first answer of a voter that has just started. After this time it is cut off.
            if self.takes_a_quorum_away(current, &next) {
                SILENCE
            } else {
                Duration::ZERO
            }
        } else if self.peers().chain([&self.status]).any(is_sealed) {
            // A proposer may have stopped halfway. Sealed voters cannot vote on tenants until another roster is chosen.
            SETTLING
        } else if is_first && witnesses != roster.witnesses
            || self.now >= self.epoch_since + EPOCH_DURATION
        {
            PATIENCE
        } else {
            return None;
        };
        Some((roster.followed_by(next, witnesses), delay))
    }

    /// Returns whether a generator that this one or a peer reaches has a quorum, and would have none in the next epoch.
    fn takes_a_quorum_away(&self, current: &Epoch, next: &Epoch) -> bool {
        let nodes = self.peers().chain([&self.status]);
        let nodes: BTreeMap<_, _> = nodes.map(|node| (&*node.id, node)).collect();
        let lists_it = |id: &str, other: &str| nodes.get(id).map(|node| node.reaches(other));
        let voters = current.voters.keys().filter_map(|id| nodes.get(&**id));
        let mut known = voters.flat_map(|voter| voter.reaches.iter().chain([&voter.id]));
        known.any(|id| {
            // Both lists must agree, because one of them can still name a previous process.
            let reaches = |voter: &str, _| {
                voter == id
                    || lists_it(voter, id) == Some(true) && lists_it(id, voter) != Some(false)
            };
            current.is_quorum(reaches) && !next.is_quorum(reaches)
        })
    }

    /// Returns whether other generators still need the votes of this one, which is about to stop.
    pub fn is_needed(&self) -> bool {
        let Some(roster) = self
            .stored
            .roster
            .as_ref()
            .filter(|_| self.status.has_quorum)
        else {
            return false;
        };
        let (current, is_voter) = (&roster.current, self.is_voter(&self.own.id));
        let hands_seat_on = self.status.phase < Phase::Leaving
            || self.next_voters(&current.voters, &self.forgotten_voters()) != current.voters;
        // A voter that has just started may reach this one before the others. They would lose their tenants.
        let staying = self.reached(|node| node.phase < Phase::Leaving);
        let can_do_without = current.is_quorum(|id, _| staying.contains_key(id));
        let relies_on_it = |peer: &Status| {
            let reaches = |id: &str| id == peer.id || peer.reaches(id);
            can_do_without && !current.is_quorum(|id, _| id != self.own.id && reaches(id))
        };
        let mut peers = self.peers().filter(|peer| peer.phase < Phase::Finished);
        peers.any(|peer| {
            let mut earlier_voters = roster.voters_since(peer.proven_epoch);
            peer.proven_epoch < self.view.epoch() && earlier_voters.any(|id| *id == self.own.id)
                || is_voter && (hands_seat_on || peer.phase == Phase::Leaving || relies_on_it(peer))
        })
    }

    /// Returns the voters that should follow the `seated` ones.
    fn next_voters(&self, seated: &Voters, forgotten: &[NodeId]) -> Voters {
        let is_leaving = |id: &str| {
            self.status_of(id)
                .is_some_and(|it| it.phase >= Phase::Leaving)
        };
        let stays = |id: &str, _| self.is_linked(id) && !is_leaving(id);
        // A new epoch costs every tenant two rounds. A short pause is not worth that while most voters stay.
        let seat_time = match compare_with_half(seated, stays).is_gt() {
            true => SEAT_TIME,
            false => Duration::ZERO,
        };
        let standing = |id: &NodeId| {
            let absent_since = self
                .links
                .get(id)
                .map_or(self.now, |link| link.absent_since);
            let absence = self.now.saturating_sub(absent_since);
            let is_retiring = self.status_of(id).is_some_and(|it| it.is_retiring);
            match (self.is_linked(id), is_leaving(id)) {
                _ if is_retiring => Standing::Gone,
                (true, false) => Standing::Present,
                (true, true) => Standing::Leaving,
                (false, _) if absence >= VOTER_ABSENCE => Standing::Gone,
                (false, false) if absence < seat_time => Standing::Present,
                (false, _) => Standing::Absent,
            }
        };
        // A generator that has crashed returns with another memory.
        let mut memories = seated.clone();
        memories.retain(|id, _| !forgotten.contains(id));
        // A generator that reaches only a few voters would lose its seat again, because the others miss it.
        let may_vote = |node: &Status| {
            node.has_quorum || memories.is_empty() || memories.contains_key(&node.id)
        };
        let reached = self.reached(may_vote);
        memories.extend(reached);
        let candidates = memories.iter().map(|(id, memory)| Candidate {
            id,
            memory: *memory,
            zone: self.zone_of(id),
            has_seat: seated.contains_key(id),
            standing: standing(id),
        });
        seats::assign(&candidates.collect::<Vec<_>>())
    }

    fn zone_of(&self, id: &str) -> &str {
        // A voter that has not answered this process has no status.
        let status = self.status_of(id).filter(|status| status.id == id);
        let seen = || self.gossip.nodes.iter().find(|seen| seen.node.id == id);
        let zone = status
            .map(|it| &it.zone)
            .or_else(|| Some(&seen()?.node.zone));
        zone.map_or("", String::as_str)
    }

    fn next_witnesses(&self, voters: &Voters) -> Voters {
        // An odd number of voters has no ties. Witnesses would only cause a new epoch at each restart of a
        // distributor.
        let nodes = self
            .gossip
            .nodes
            .iter()
            .filter(|_| voters.len().is_multiple_of(2));
        let alive =
            nodes.filter(|seen| !seen.node.is_generator && seen.is_alive && !seen.is_leaving);
        alive
            .map(|seen| (seen.node.id.clone(), seen.node.memory))
            .collect()
    }

    /// Returns this generator and its peers for which `counts` holds, without those of another cluster.
    fn reached(&self, counts: impl Fn(&Status) -> bool) -> Voters {
        let origin = |node: &Status| node.roster.map(|(origin, _)| origin);
        let nodes = self.peers().chain([&self.status]);
        let nodes = nodes.filter(|node| origin(node) == origin(&self.status) && counts(node));
        nodes.map(|node| (node.id.clone(), node.memory)).collect()
    }

    /// Returns the voters that an operator has declared dead, and that show no sign of life.
    pub(super) fn forgotten_voters(&self) -> Vec<NodeId> {
        let forgotten = self.stored.voters().filter(|(id, memory)| {
            self.is_forgotten(id) && self.gossip.forgotten.get(*id) >= Some(memory)
        });
        forgotten.map(|(id, _)| id.clone()).collect()
    }
}
