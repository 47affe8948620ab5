//! Which generators a node reaches, and which of them it has to call to know that.
//!
//! Every generator calls the voters regularly. A link to any other generator *rests* while there is other evidence
//! that it runs: its own calls, or the lists of the voters. So a generator without a seat makes as many calls in a large
//! cluster as in a small one.

use std::collections::BTreeSet;
use std::time::Duration;

use super::heartbeat::{Link, Status};
use super::{Phase, Voting};
use crate::limits::{
    CLOCK_LEAD_STEP_MS, HEARTBEAT_INTERVAL, RESTING_TIME, RETURN_TIME, SETTLING, SILENCE,
};
use crate::view::Awaited;

impl Voting {
    /// Notes that a call to a generator has failed. Its link does not rest until it has answered a heartbeat.
    pub fn suspect(&mut self, id: &str) {
        if let Some(link) = self.links.get_mut(id) {
            link.wake(self.now);
        }
    }

    /// Keeps resting links alive over a short stall of this process, which has delayed the tick that renews them.
    pub(super) fn excuse_stall(&mut self, stall: Duration) {
        if (HEARTBEAT_INTERVAL..SILENCE).contains(&stall) {
            let resting = self.links.values_mut().filter(|link| link.is_resting);
            resting.for_each(|link| link.heard_until += stall);
        }
    }

    /// Returns the last status of a generator, unless another process is known to have its id.
    pub(super) fn status_of(&self, id: &str) -> Option<&Status> {
        let Some(link) = self.links.get(id) else {
            return (id == self.own.id).then_some(&self.status);
        };
        let is_later = |incarnation: &u64| *incarnation > link.status.incarnation;
        let mut seen = self.gossip.nodes.iter().filter(|seen| seen.node.id == id);
        let is_current = self.now < link.heard_until
            || !seen.any(|seen| is_later(&seen.node.incarnation))
                && !self
                    .peers()
                    .any(|peer| peer.hears.get(id).is_some_and(is_later));
        is_current.then_some(&link.status)
    }

    pub(super) fn heard(&self) -> impl Iterator<Item = &Status> {
        let links = self
            .links
            .values()
            .filter(|link| self.now < link.heard_until);
        links.map(|link| &link.status)
    }

    /// Returns the generators with which calls work in both directions.
    pub(super) fn peers(&self) -> impl Iterator<Item = &Status> {
        let links = self.links.values().filter(|link| link.is_peer(self.now));
        links.map(|link| &link.status)
    }

    /// Returns whether a generator is this one, or is reached by this one or by a peer.
    pub(super) fn is_linked(&self, id: &str) -> bool {
        // The list of a generator whose link rests can be outdated.
        let resting = |peer: &&Status| self.links.get(&peer.id).is_some_and(|it| it.is_resting);
        let peers = self
            .peers()
            .filter(|peer| self.is_voter(&self.own.id) || !resting(peer));
        let mut nodes = [&self.status].into_iter().chain(peers);
        nodes.any(|node| node.id == id || node.reaches(id))
    }

    /// Returns whether a review would change nothing: it has no seat and no news, and calls only voters, which answer.
    pub(super) fn is_idle(&self) -> bool {
        let is_in_order = |(id, link): (&String, &Link)| {
            link.is_peer(self.now) && (link.is_resting || self.is_voter(id))
        };
        self.now < self.review_at
            && self.status.has_quorum
            && self.view.is_settled
            && !self.is_voter(&self.own.id)
            && self.links.iter().all(is_in_order)
    }

    /// Lets resting links count as answered, with the time for their first answer after they wake.
    pub(super) fn renew_resting_links(&mut self) {
        for link in self.links.values_mut().filter(|link| link.is_resting) {
            link.heard_until = link.heard_until.max(self.now + SETTLING);
        }
    }

    /// Keeps a link to each generator in the ring, to each voter, and to each generator that still answers.
    pub(super) fn update_links(&mut self) {
        let seen = self.gossip.nodes.iter();
        let seen = seen.filter(|seen| seen.node.is_generator);
        let alive = seen.clone().filter(|seen| seen.is_alive);
        let alive: BTreeSet<_> = alive.map(|seen| &seen.node.id).collect();
        let voters = self.stored.voters().map(|(id, _)| id);
        let wanted: BTreeSet<_> = seen.map(|seen| &seen.node.id).chain(voters).collect();
        let now = self.now;
        self.links
            .retain(|id, link| now < link.heard_until || wanted.contains(id));
        for id in wanted {
            if *id != self.own.id && !self.links.contains_key(id) {
                self.links.insert(id.clone(), Link::new(now));
            }
        }
        let voters = self
            .stored
            .voters()
            .filter_map(|(id, _)| self.links.get(id));
        let voters = voters.filter(|link| link.is_peer(now));
        let voters: Vec<_> = voters.map(|link| &link.status).collect();
        let found = self.links.iter().map(|(id, link)| {
            // A minority cannot tell who is absent.
            let is_present = !self.status.has_quorum || link.is_peer(now) || self.is_linked(id);
            (is_present, self.may_rest(link, &voters))
        });
        let (found, is_voter) = (Vec::from_iter(found), self.is_voter(&self.own.id));
        for ((id, link), (is_present, may_rest)) in self.links.iter_mut().zip(found) {
            if is_present {
                link.absent_since = now;
            }
            link.is_resting = may_rest;
            if may_rest && is_voter && now >= link.send_at + RESTING_TIME {
                // Its own calls do not show that it can be called. If it cannot, it must lose its quorum.
                link.wake(now);
                link.heard_until = now + SILENCE;
            }
            let is_missed = !link.is_peer(now) && alive.contains(id);
            link.cut_off_at = is_missed.then(|| link.cut_off_at.unwrap_or(now + SETTLING));
        }
        self.renew_resting_links();
        let lead_ms = self.clock_lead_ms();
        if lead_ms.abs_diff(self.stored.clock_lead_ms) > CLOCK_LEAD_STEP_MS {
            (self.stored.clock_lead_ms, self.has_changed) = (lead_ms, true);
        }
    }

    /// Returns whether a link needs no heartbeats now. `voters` are those within reach.
    fn may_rest(&self, link: &Link, voters: &[&Status]) -> bool {
        let other = &link.status;
        let is_alive = match self.is_voter(&self.own.id) {
            true => self.now < link.called + 2 * HEARTBEAT_INTERVAL,
            false => voters.iter().all(|voter| voter.hears(other)),
        };
        is_alive
            && link.woken.is_none()
            && link.is_peer(self.now)
            && other.has_quorum
            && self.status.has_quorum
            && !self.is_voter(&other.id)
            // It must know when the others no longer need its votes.
            && self.status.phase < Phase::Leaving
    }

    pub(super) fn clock_lead_ms(&self) -> i64 {
        // A generator that has not answered this process may be the one with the fastest clock.
        let leads = self
            .links
            .values()
            .map(|link| link.clock_lead_ms.unwrap_or(self.stored.clock_lead_ms));
        leads.fold(0, i64::max)
    }

    /// Returns the generators that are out of reach, but may return with their votes and states.
    pub(super) fn update_awaited(&mut self) -> Awaited {
        let (now, status) = (self.now, &self.status);
        // The previous view has those that have just gone.
        let peers = self.view.peers.iter();
        let gone = peers.filter(|(id, peer)| !status.reaches(id) && !peer.is_retiring);
        self.last_reached
            .extend(gone.map(|(id, _)| (id.clone(), now)));
        // Without a quorum, nothing can be decided anyway, so that time does not count.
        let quorum_since = if status.has_quorum {
            self.quorum_changed
        } else {
            now
        };
        let is_recent = |since: Duration| now < quorum_since.max(since) + RETURN_TIME;
        self.last_reached
            .retain(|id, since| !status.reaches(id) && is_recent(*since));
        if matches!(self.view.awaited, Awaited::AllBut(_)) && is_recent(Duration::ZERO) {
            let forgotten = self
                .gossip
                .forgotten
                .keys()
                .filter(|id| self.is_forgotten(id));
            return Awaited::AllBut(forgotten.cloned().collect());
        }
        let absent = self.last_reached.keys().filter(|id| !self.is_forgotten(id));
        Awaited::Only(absent.cloned().collect())
    }
}
