//! The confirmation of a round: a quorum of voters gets the mark of its state.

use std::time::Duration;

use crate::messages::{Answer, Kind};
use crate::tenant::home::Copying;
use crate::tenant::poll::Poll;
use crate::tenant::{Role, Step, Tenant, request};
use crate::view::View;

/// The part of a home whose term is from the old voting. The home's `epoch` is the last one in which a quorum has shown
/// that it is still the home.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct OldHome {
    /// The epoch in the last mark that a quorum has.
    announced_epoch: u64,
    /// The poll of the round, or after the switch that of the last proof.
    pub(super) poll: Option<Poll>,
    /// When it claims a term in the log (never, while that is in progress), and which term it expects there.
    pub(super) claim_at: Duration,
    pub(super) expected_term: u64,
}

impl OldHome {
    pub(crate) fn unless_on_log(view: &View) -> Option<Box<Self>> {
        view.log.is_none().then(|| {
            Box::new(Self {
                announced_epoch: view.epoch(),
                ..Self::default()
            })
        })
    }

    pub(crate) fn count_vote(
        &mut self,
        by: &str,
        answer: &Answer,
        starts_now: bool,
        now: Duration,
    ) {
        if let Some(poll) = &mut self.poll {
            if starts_now {
                poll.started = now;
            }
            poll.record(by, answer, now);
        }
    }
}

impl Tenant {
    /// Returns whether the home still needs the voters of earlier epochs to prove its state.
    pub fn needs_earlier_voters(&self, view: &View) -> bool {
        let Role::Home(home) = &self.role else {
            return view.log.is_some() && matches!(self.role, Role::OldClaiming(_));
        };
        match &home.old {
            Some(old) => old.announced_epoch != view.epoch() && !home.has_ended,
            None => view.roster.is_some() && home.published.term == 0 && home.has_work(),
        }
    }

    pub(crate) fn is_old_home(&self) -> bool {
        matches!(&self.role, Role::Home(home) if home.old.is_some())
    }
}

impl Step<'_> {
    pub(crate) fn advance_old_home(&mut self) {
        let (view, Role::Home(home)) = (self.view, &mut self.tenant.role) else {
            return;
        };
        // No round could succeed. Its copy would only put all counts of the outage in doubt.
        if view.has_doubt_since(home.epoch) {
            if view.is_settled && !view.expects_proof_since(home.epoch) {
                self.step_down(None);
            }
            return;
        }
        if view.log.is_some() {
            return self.advance_entry();
        }
        // With a mark of the present epoch, a successor no longer needs the voters of earlier ones.
        let is_announced = home
            .old
            .iter()
            .all(|old| old.announced_epoch == view.epoch());
        home.needs_commit |= !is_announced && home.round.is_none() && !home.has_ended;
        self.start_round();
        self.renew_poll();
        if self.advance_copy() {
            self.poll_mark();
        }
    }

    /// Gives a round its poll. Votes count only within one epoch, and while there is a quorum.
    fn renew_poll(&mut self) {
        let (view, now) = (self.view, self.now);
        if let Role::Home(home) = &mut self.tenant.role
            && let (Some(old), Some(round)) = (&mut home.old, &mut home.round)
            && (!view.own.has_quorum || old.poll.iter().all(|it| it.epoch != view.epoch()))
        {
            let poll = old
                .poll
                .insert(Poll::of_voters(self.host, view, home.epoch, now));
            (round.number, round.started, round.failures) = (poll.number, now, 0);
            // The answer to that copy has the number of the old poll, and will be ignored.
            if let Copying::SentTo(_) = round.copy {
                round.copy = Copying::DueAt(now);
            }
        }
    }

    fn poll_mark(&mut self) {
        let (view, now, patience) = (self.view, self.now, self.state_patience());
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        let mark = home.state().mark;
        let Some(old) = &mut home.old else { return };
        let Some(poll) = &mut old.poll else { return };
        if poll.has_quorum(view) && view.is_covered_since(home.epoch, &poll.accepted) {
            (old.announced_epoch, home.epoch, old.poll) = (mark.epoch, poll.epoch, None);
            // A new epoch takes two rounds: the first one is the proof, and the second one puts it in the voters'
            // marks.
            home.needs_commit |= old.announced_epoch != home.epoch;
            self.tenant.vote.epoch = self.tenant.vote.epoch.max(home.epoch);
            // The home's own vote is part of the quorum, so it needs the bound and the mark before any sample leaves.
            self.record_old_mark(&view.id, mark);
            self.publish();
        } else if poll.is_over(view, patience, now) && view.is_settled {
            // The voters that do not answer could have elected another home.
            self.step_down(None);
        } else {
            let request = request(self.host, view, Kind::Mark(mark));
            poll.ask(&poll.missing(view), &request, self.host, now);
        }
    }
}
