//! A tenant in the old voting: Paxos with a stable leader, whose value is a whole state.
//!
//! This file has the generator as a voter (an acceptor), which stores marks. On the log, it only reports them.

mod round;
mod switch;
mod takeover;

use std::time::Duration;

pub(crate) use self::round::OldHome;
pub(crate) use self::takeover::{Claiming, Probing};
use crate::NodeId;
use crate::host::Host;
use crate::limits::STATE_PATIENCE;
use crate::messages::{Answer, Mark, Outcome};
use crate::tenant::poll::Poll;
use crate::tenant::{Role, Step, Vote};
use crate::view::View;

impl Vote {
    /// Returns the time of the last sample that it has confirmed, in milliseconds since the Unix epoch.
    pub fn last_sample_ms(&self) -> i64 {
        self.mark.last_sample_ms
    }

    fn record(&mut self, mark: Mark, home: &str, now_ms: i64) {
        // A delayed call can bring an earlier mark of the same term.
        if mark >= self.mark {
            (self.mark, self.marked_by) = (mark, Some(home.to_owned()));
            self.reserved_at_ms = (mark.reserved_ms > 0).then_some(now_ms);
        }
    }
}

impl View {
    /// Returns whether a vote expires with its epoch, because a proof may depend on it.
    pub(crate) fn needs_old_vote(&self, vote: &Vote) -> bool {
        self.log.is_none() || self.roster.is_some() && vote.mark != Mark::default()
    }

    /// Returns whether each poll of a candidate includes a generator.
    pub(crate) fn polls_anyway(&self, id: &str) -> bool {
        self.log.is_none()
            && self
                .voters_since(0)
                .is_none_or(|voters| voters.contains(id))
    }
}

impl Poll {
    /// Begins a poll of the generators that have voted since an epoch.
    fn of_voters(host: &mut dyn Host, view: &View, since: u64, now: Duration) -> Self {
        let mut poll = Self::new(host, view, now);
        poll.audience = view.voters_since(since);
        poll
    }

    /// Asks the voters from before the switch, which know the tenants that the log does not.
    pub(crate) fn include_old_voters(&mut self, view: &View) {
        self.include(view.voters_since(0).into_iter().flatten());
    }

    /// Returns whether a quorum has accepted. This generator casts its own vote now, so it must still vote.
    fn has_quorum(&self, view: &View) -> bool {
        view.votes_in(self.epoch) && view.is_quorum(&self.accepted)
    }

    /// Returns whether a quorum has accepted, and the rest of the audience has too, or is late.
    fn is_over(&self, view: &View, patience: Duration, now: Duration) -> bool {
        let is_enough = match view.log {
            None => self.has_quorum(view),
            // The log fences other homes, and the old voters may be gone for good.
            Some(_) => {
                view.is_quorum(&self.accepted) || self.is_complete(view, STATE_PATIENCE, now)
            }
        };
        is_enough && self.is_complete(view, patience, now)
    }
}

impl Step<'_> {
    pub(crate) fn old_poll_answered(&mut self, by: &str, poll: u64, answer: Answer) {
        match self.tenant.role {
            Role::OldProbing(_) => self.old_probe_answered(by, poll, answer),
            Role::OldClaiming(_) => self.old_claim_answered(by, poll, answer),
            _ if self.view.log.is_some() => self.proof_answered(by, poll, &answer),
            _ => self.round_answered(by, poll, false, &answer),
        }
    }

    pub(crate) fn answer_mark(&mut self, sender: &str, mark: Mark) -> Answer {
        if mark.version.term < self.tenant.vote.promised {
            return self.reply(Outcome::Rejected);
        }
        self.follow(sender, mark.version.term);
        self.record_old_mark(sender, mark);
        self.reply(Outcome::Accepted)
    }

    pub(crate) fn record_old_mark(&mut self, home: &str, mark: Mark) {
        if self.view.log.is_none() {
            // A crash loses the mark, so the bound must cover it before the home gets this vote.
            self.host.raise_sample_bound(mark.last_sample_ms);
            self.tenant.vote.record(mark, home, self.host.now_ms());
        }
    }

    /// Returns whether a candidate must wait for a home that has a backlog of samples, but cannot object itself.
    /// Destinations would reject that backlog after the samples of a successor.
    pub(crate) fn is_reserved_against(&self, candidate: &str) -> bool {
        self.reserving_home()
            .is_some_and(|home| home != candidate && self.view.may_work_again(home))
    }

    /// Returns the other generator that a candidate must ask. After a pause, only the reservation may still name it.
    pub(crate) fn home_to_ask(&self) -> Option<&NodeId> {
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
}
