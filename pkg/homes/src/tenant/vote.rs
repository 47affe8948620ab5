//! The generator as a follower: it notes the highest term, answers candidates, and holds the copy of another home.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::increments::Receipt;
use super::{Role, Step, Tenant};
use crate::NodeId;
use crate::host::Need;
use crate::limits::{COPY_LIFETIME, PATIENCE, RETRY_PAUSE};
use crate::messages::{Answer, Kind, Mark, Outcome, State, Ticket, Version};

/// The promises of a generator about a tenant. It must remember them for as long as it has the same memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// The time of its last use, in milliseconds since the Unix epoch.
    pub(crate) epoch: u64,
    /// The highest term that it has seen. It rejects lower ones.
    pub(crate) promised: u64,
    /// The generator with that term; empty if it is unknown.
    pub(crate) promised_to: NodeId,
    /// The last mark of the old voting. On the log, this and the next two fields do not change.
    pub(crate) mark: Mark,
    /// The home that has sent the mark. Unless it has crashed, it has that state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) marked_by: Option<NodeId>,
    /// When the mark has arrived, if it reserves the tenant, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reserved_at_ms: Option<i64>,
    /// The decision on the last increments of each generator.
    pub(super) receipts: BTreeMap<NodeId, Receipt>,
}

/// The state of another home.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StoredCopy {
    pub(crate) state: State,
    /// The id and incarnation of that home.
    pub(super) source: (NodeId, Option<u64>),
    expires: Duration,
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
    pub(crate) fn answer_probe(&mut self, sender: &str, lacks_processors: bool) -> Answer {
        let (patience, now) = (self.state_patience(), self.now);
        // Other candidates should wait. Large states take longer than the pause between two probes.
        let is_claiming = self.tenant.is_claiming()
            && self
                .tenant
                .role
                .poll()
                .is_some_and(|it| now < it.started + patience + PATIENCE);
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

    pub(crate) fn answer_claim(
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
        if self.view.log.is_none() && self.keeps_tenant_from(sender, lacks_processors) {
            return self.reply(Outcome::Occupied);
        }
        // The home may have collected since the probe, and a stop would encode the final states of all tenants at
        // once. The candidate asks again. Without a quorum, rounds cannot end.
        if self.tenant.is_home()
            && self.view.own.has_quorum
            && (self.is_writing() || !self.host.reserve(Need::Round))
        {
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

    pub(crate) fn answer_copy(&mut self, sender: &str, state: State) -> Answer {
        // A stop or a deletion would lose the copy. Without a decision, the home tries another generator.
        if self.host.is_closed() {
            return Answer::default();
        }
        let need = Need::Copy {
            body: &state.body,
            replaced: self.tenant.copy().map_or(0, |copy| copy.body.len()),
        };
        if state.mark.version.term < self.tenant.vote.promised {
            return self.reply(Outcome::Rejected);
        }
        if !self.host.reserve(need) {
            return self.reply(Outcome::Occupied);
        }
        self.follow(sender, state.mark.version.term);
        self.record_old_mark(sender, state.mark);
        self.forget_copy_before(state.mark.version);
        let incarnation = self.view.peers.get(sender).map(|peer| peer.incarnation);
        // A delayed call must not replace a newer copy.
        self.tenant.copy.get_or_insert(StoredCopy {
            state,
            source: (sender.to_owned(), incarnation),
            expires: self.now + COPY_LIFETIME,
        });
        self.reply(Outcome::Accepted)
    }

    /// Notes a term that the log or a third generator reports, if it is news.
    pub(crate) fn learn(&mut self, home: Option<&str>, term: u64) {
        if term > self.tenant.vote.promised {
            self.follow(home.unwrap_or_default(), term);
            self.note_home(home.map(str::to_owned));
        }
    }

    /// Accepts the term of another generator, and ends any own term or claim.
    pub(crate) fn follow(&mut self, sender: &str, term: u64) {
        let is_new = term > self.tenant.vote.promised;
        self.promise(sender, term);
        match &self.tenant.role {
            Role::Home(_) => self.step_down(Some(sender)),
            Role::Helper => {}
            // The log may give its claim a still higher term.
            Role::Claiming(claiming) if claiming.record.is_none() => {}
            Role::OldClaiming(claiming) if claiming.term <= term => {
                self.give_up(RETRY_PAUSE, Some(sender))
            }
            _ if is_new => self.give_up(RETRY_PAUSE, Some(sender)),
            _ => {}
        }
        self.tenant.home = Some(sender.to_owned());
    }

    pub(crate) fn promise(&mut self, to: &str, term: u64) {
        let (stamp, vote) = (self.stamp(), &mut self.tenant.vote);
        vote.epoch = vote.epoch.max(stamp);
        vote.promised = term;
        to.clone_into(&mut vote.promised_to);
    }

    /// Returns the newest state, unless the candidate will probably start at 0. Then counts that no other generator
    /// has received stay here, so that they are not in doubt and can become increments.
    fn state_for_claim(&self) -> Option<&State> {
        let newest = self.tenant.newest_state()?;
        let own = self.tenant.tenures.last();
        match own.filter(|tenure| tenure.term() == newest.mark.version.term) {
            Some(tenure)
                if self.view.is_foreign(newest.mark.epoch)
                    || self.view.has_doubt_since(newest.mark.epoch) =>
            {
                // The state with the number 0 has the mark of its parent.
                tenure.state(tenure.shared).filter(|_| tenure.shared > 0)
            }
            _ => Some(newest),
        }
    }

    /// Returns whether it has a copy whose home cannot write.
    pub(crate) fn has_orphaned_copy(&self) -> bool {
        self.tenant.copy.as_ref().is_some_and(|copy| {
            let (id, incarnation) = &copy.source;
            let home = self.view.peers.get(id).filter(|peer| peer.has_quorum);
            home.is_none_or(|home| Some(home.incarnation) != *incarnation)
        })
    }

    pub(crate) fn forget_copy_before(&mut self, version: Version) {
        self.tenant
            .copy
            .take_if(|copy| copy.state.mark.version < version);
    }

    /// Tells a home that its copy was deleted here. It would not send an unchanged state again for minutes.
    pub(super) fn report_deleted_copy(&mut self) {
        if let Some(home) = self.tenant.deleted_copy_of.take()
            && self.view.log.is_some()
        {
            self.send(&home, Kind::Forget(Version::default()), Ticket::None);
        }
    }

    /// Frees an old copy, unless it waits for the next home.
    pub(crate) fn expire_copy(&mut self) {
        if !self.has_orphaned_copy() {
            self.tenant.copy.take_if(|copy| {
                self.now >= copy.expires && !self.host.needs_copy(&copy.state.body)
            });
        }
    }
}
