//! Invitations: a generator with a state asks another one to become the home, or to say what it has continued.

use std::time::Duration;

use super::{Role, Step};
use crate::NodeId;
use crate::host::Need;
use crate::limits::{REFUSAL_PAUSE, RETRY_PAUSE};
use crate::messages::{Answer, Kind, Outcome, State, Ticket};

impl Step<'_> {
    /// Asks the first generator to become the home, which may not know a tenant that sends no spans. The answer of
    /// a home says whether the states of this generator are still needed.
    pub(super) fn invite(&mut self) {
        let first = self.other_first();
        let to = match self.tenant.role {
            _ if self.now < self.tenant.invite_at => None,
            // A home invites only when it would agree to the probe that follows.
            Role::Home(_) => first.filter(|first| !self.keeps_tenant_from(first, false)),
            _ if self.tenant.has_own_state() || self.has_orphaned_copy() => {
                self.usable_home().or(first)
            }
            _ => None,
        };
        if let Some(to) = to.cloned() {
            self.tenant.invite_at = self.now + RETRY_PAUSE;
            self.send(&to, Kind::Invite(self.tenant.vote.promised), Ticket::Invite);
        }
    }

    pub(super) fn answer_invitation(&mut self, sender: &str, term: u64, is_unfit: bool) -> Answer {
        let mut answer = self.reply(Outcome::Accepted);
        match &mut self.tenant.role {
            Role::Home(home) => {
                // A commit shows whether this home was replaced. A first one lets the sender settle its counts.
                home.needs_commit |= term > self.tenant.vote.promised || home.is_unpublished();
                // The sender may take its copy for an orphan until it gets another one.
                home.copy_at = Duration::ZERO;
                answer.ancestry = Some(home.ancestry());
            }
            _ if is_unfit => answer.outcome = Outcome::Rejected,
            role => {
                let inviter = (!self.view.polls_anyway(sender)).then(|| sender.to_owned());
                if let Some(poll) = role.poll() {
                    poll.include(inviter.clone());
                }
                // The present attempt may fail, and the next one must ask it, too.
                self.tenant.inviter = inviter.or(self.tenant.inviter.take());
                (self.tenant.is_invited, self.tenant.probe_at) = (true, Duration::ZERO);
            }
        }
        self.advance();
        answer
    }

    pub(super) fn invitation_answered(&mut self, by: &str, answer: Answer) {
        match (answer.outcome, answer.published) {
            (Outcome::Rejected, _) if answer.home.is_none() || self.tenant.is_home() => {
                self.tenant.invite_at = self.now + REFUSAL_PAUSE;
            }
            (Outcome::Accepted, Some(published)) => {
                let ancestry = answer.ancestry.as_deref();
                let last = self.tenant.tenures.last().and_then(|it| it.states.last());
                let differs = |last: &&State| {
                    last.mark.version.term < published.term
                        && ancestry.is_some_and(|it| !it.contains(&last.mark.version))
                };
                // After a restart, all tenants get here at once. The invitation is repeated.
                if self.tenant.is_home()
                    || last
                        .filter(differs)
                        .is_none_or(|last| self.host.reserve(Need::Difference(&last.body)))
                {
                    self.settle_before(published, ancestry);
                }
            }
            (Outcome::Accepted | Outcome::Rejected, _) => self.redirected_by(by, answer.home),
            (Outcome::Unavailable | Outcome::Unsent | Outcome::Occupied, _) => {}
        }
    }

    /// Handles the answer of a generator that is not the home.
    pub(super) fn redirected_by(&mut self, by: &str, home: Option<NodeId>) {
        self.tenant.probe_at = self.tenant.probe_at.min(self.now + RETRY_PAUSE);
        // The request was sent before this generator learned of that home, which candidates must hear of.
        if self.usable_home().is_some_and(|known| known != by) {
            return;
        }
        // Only the first generator keeps asking who the home is. Others could refer to each other forever.
        let is_from_first = self.first().is_some_and(|first| first == by);
        self.note_home(home.filter(|_| is_from_first));
    }
}
