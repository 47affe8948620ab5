//! The generator as a voter (an acceptor, in Paxos): it promises terms, and stores marks and copies.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::increments::Receipt;
use super::{Role, Step, Tenant};
use crate::host::Need;
use crate::limits::{COPY_LIFETIME, PATIENCE, RETRY_PAUSE};
use crate::messages::{Answer, Mark, Outcome, State, Version};
use crate::roster::NodeId;

/// The promises of a generator about a tenant. It must remember them for as long as it has the same memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// The last epoch in which it was used.
    pub(super) epoch: u64,
    /// The highest term that it has seen. It rejects lower ones.
    pub(super) promised: u64,
    /// The generator with that term.
    pub(super) promised_to: NodeId,
    pub(super) mark: Mark,
    /// The home that has sent the mark. Unless it has crashed, it has that state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) marked_by: Option<NodeId>,
    /// When the mark has arrived, if it reserves the tenant, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reserved_at_ms: Option<i64>,
    /// The decision on the last increments of each generator.
    pub(super) receipts: BTreeMap<NodeId, Receipt>,
}

/// The state of another home.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct StoredCopy {
    pub(super) state: State,
    /// The id and incarnation of that home.
    source: (NodeId, Option<u64>),
    expires: Duration,
}

impl Vote {
    /// Returns the time of the last sample that it has confirmed, in milliseconds since the Unix epoch.
    pub fn last_sample_ms(&self) -> i64 {
        self.mark.last_sample_ms
    }

    pub(super) fn record(&mut self, mark: Mark, home: &str, now_ms: i64) {
        // A delayed call can bring an earlier mark of the same term.
        if mark >= self.mark {
            (self.mark, self.marked_by) = (mark, Some(home.to_owned()));
            self.reserved_at_ms = (mark.reserved_ms > 0).then_some(now_ms);
        }
    }
}

impl Tenant {
    /// Returns the newer one of its copy and its own final state.
    pub fn newest_state(&self) -> Option<&State> {
        let own = self.tenures.last().and_then(|tenure| tenure.states.last());
        own.into_iter()
            .chain(self.copy())
            .max_by_key(|state| state.mark)
    }
}

impl Step<'_> {
    pub(super) fn answer_probe(&mut self, sender: &str, lacks_processors: bool) -> Answer {
        let (patience, now) = (self.state_patience(), self.now);
        let is_claiming =
            matches!(&self.tenant.role, Role::Claiming(it) if it.is_in_time(patience, now));
        // The sender would end the series. This generator continues them once it has counts.
        let is_fitter =
            lacks_processors && !self.host.lacks_processors() && self.order.contains(&self.view.id);
        if is_claiming
            || is_fitter
            || self.is_reserved_against(sender)
            || self.keeps_tenant_from(sender, lacks_processors)
        {
            return self.reply(Outcome::Occupied);
        }
        if let Role::Home(home) = &mut self.tenant.role {
            home.moves_until = self.now + PATIENCE;
        }
        Answer {
            mark: self
                .tenant
                .newest_state()
                .map(|state| state.mark)
                .unwrap_or_default(),
            home: self.home_to_ask().cloned(),
            ..self.reply(Outcome::Accepted)
        }
    }

    /// Returns whether a candidate must wait for a home that has a backlog of samples, but cannot object itself.
    /// Destinations would reject that backlog after the samples of a successor.
    pub(super) fn is_reserved_against(&self, candidate: &str) -> bool {
        self.reserving_home()
            .is_some_and(|home| home != candidate && self.view.may_work_again(home))
    }

    /// Returns the other generator that a candidate must ask. After a pause, only the reservation may still name it.
    pub(super) fn home_to_ask(&self) -> Option<&NodeId> {
        self.reserving_home()
            .filter(|home| **home != self.view.id && self.view.is_usable(home))
            .or(self.usable_home())
    }

    fn reserving_home(&self) -> Option<&NodeId> {
        let vote = &self.tenant.vote;
        // The distance is absolute, so that a clock which is set back cannot prolong the wait by hours.
        let is_valid = self.host.now_ms().abs_diff(vote.reserved_at_ms?) < vote.mark.reserved_ms
            // A later promise has ended the term of that home.
            && vote.mark.version.term == vote.promised;
        vote.marked_by.as_ref().filter(|_| is_valid)
    }

    pub(super) fn answer_claim(
        &mut self,
        sender: &str,
        term: u64,
        lacks_processors: bool,
    ) -> Answer {
        let vote = &self.tenant.vote;
        // A candidate repeats its claim if the answer is lost. No other generator may get the same term.
        if term < vote.promised || term == vote.promised && vote.promised_to != sender {
            return self.reply(Outcome::Rejected);
        }
        if self.defers_claim(sender, lacks_processors) {
            return Answer::default();
        }
        if self.keeps_tenant_from(sender, lacks_processors) {
            return self.reply(Outcome::Occupied);
        }
        // A stop would encode the final states of all tenants at once. The candidate repeats its claim. Without a
        // quorum, the rounds that have the memory cannot end.
        if self.tenant.is_home() && self.view.own.has_quorum && !self.host.reserve(Need::Round) {
            return Answer::default();
        }
        // A home steps down here, so that the answer has its final state.
        self.follow(sender, term);
        self.tenant.invite_at = self.now + RETRY_PAUSE;
        let state = self.state_for_claim().cloned();
        self.note_shared(state.as_ref());
        Answer {
            mark: self.tenant.vote.mark,
            home: self.tenant.vote.marked_by.clone(),
            state,
            horizon_ms: self.view.horizon_ms,
            ..self.reply(Outcome::Accepted)
        }
    }

    pub(super) fn answer_mark(&mut self, sender: &str, mark: Mark) -> Answer {
        if mark.version.term < self.tenant.vote.promised {
            return self.reply(Outcome::Rejected);
        }
        self.follow(sender, mark.version.term);
        // A crash loses the mark, so the bound must cover it before the home gets this vote.
        self.host.raise_sample_bound(mark.last_sample_ms);
        self.tenant.vote.record(mark, sender, self.host.now_ms());
        self.reply(Outcome::Accepted)
    }

    pub(super) fn answer_copy(&mut self, sender: &str, state: State) -> Answer {
        // A stop or a deletion would lose the copy. Without a decision, the home tries another generator.
        if self.host.is_closed() {
            return Answer::default();
        }
        let need = Need::Copy {
            body: &state.body,
            replaced: self.tenant.copy().map_or(0, |copy| copy.body.len()),
        };
        // A replaced home must still get its rejection.
        if state.mark.version.term >= self.tenant.vote.promised && !self.host.reserve(need) {
            return self.reply(Outcome::Occupied);
        }
        let answer = self.answer_mark(sender, state.mark);
        if answer.outcome == Outcome::Accepted {
            self.forget_copy_before(state.mark.version);
            let incarnation = self.view.peers.get(sender).map(|peer| peer.incarnation);
            // A delayed call must not replace a newer copy.
            self.tenant.copy.get_or_insert(Box::new(StoredCopy {
                state,
                source: (sender.to_owned(), incarnation),
                expires: self.now + COPY_LIFETIME,
            }));
        }
        answer
    }

    /// Accepts the term of another generator, and ends any own term or claim.
    fn follow(&mut self, sender: &str, term: u64) {
        let is_new = term > self.tenant.vote.promised;
        self.promise(sender, term);
        match &self.tenant.role {
            Role::Home(_) => self.step_down(Some(sender)),
            Role::Probing(_) | Role::Claiming(_) if is_new => {
                self.give_up(RETRY_PAUSE, Some(sender))
            }
            Role::Claiming(claiming) if claiming.term <= term => {
                self.give_up(RETRY_PAUSE, Some(sender))
            }
            Role::Helper | Role::Probing(_) | Role::Claiming(_) => {}
        }
        self.tenant.home = Some(sender.to_owned());
    }

    pub(super) fn promise(&mut self, to: &str, term: u64) {
        let vote = &mut self.tenant.vote;
        vote.epoch = vote.epoch.max(self.view.epoch());
        vote.promised = term;
        to.clone_into(&mut vote.promised_to);
    }

    /// Returns the newest state, unless the candidate will probably start at 0. Then counts that no other generator
    /// has received stay here, so that they are not in doubt and can become increments.
    fn state_for_claim(&self) -> Option<&State> {
        let newest = self.tenant.newest_state()?;
        let own = self.tenant.tenures.last();
        match own.filter(|tenure| tenure.term() == newest.mark.version.term) {
            Some(tenure) if self.view.has_doubt_since(newest.mark.epoch) => {
                // The state with the number 0 has the mark of its parent.
                tenure.state(tenure.shared).filter(|_| tenure.shared > 0)
            }
            _ => Some(newest),
        }
    }

    /// Returns whether it has a copy whose home cannot write.
    pub(super) fn has_orphaned_copy(&self) -> bool {
        self.tenant.copy.as_ref().is_some_and(|copy| {
            let (id, incarnation) = &copy.source;
            let home = self.view.peers.get(id).filter(|peer| peer.has_quorum);
            home.is_none_or(|home| Some(home.incarnation) != *incarnation)
        })
    }

    pub(super) fn forget_copy_before(&mut self, version: Version) {
        self.tenant
            .copy
            .take_if(|copy| copy.state.mark.version < version);
    }

    /// Frees an old copy, unless it waits for the next home. Its mark stays.
    pub(super) fn expire_copy(&mut self) {
        if !self.has_orphaned_copy() {
            self.tenant.copy.take_if(|copy| {
                self.now >= copy.expires && !self.host.needs_copy(&copy.state.body)
            });
        }
    }
}
