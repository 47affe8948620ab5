//! A tenant's entry into the log. Its state gets a last proof from the old votes, which no longer change.
//!
//! That proof counts only while the log has never had a commit or a deletion of the tenant (`Record::may_import`).

use std::time::Duration;

use super::Claiming;
use crate::host::{Event, Snapshot};
use crate::limits::RETRY_PAUSE;
use crate::messages::{Answer, Kind, Outcome, Version};
use crate::tenant::home::Copying;
use crate::tenant::poll::Poll;
use crate::tenant::takeover::{Probing, claim_after};
use crate::tenant::{Role, Step, Tenure, request};

impl Step<'_> {
    /// Lets a candidate find its state by the old rules, with the term that it has from the log.
    pub(crate) fn claim_from_old_voters(&mut self, mut probe: Probing, term: u64) {
        let (view, home) = (self.view, probe.home.map(|(home, _)| home));
        probe.poll.include_old_voters(view);
        probe.poll.started = self.now;
        let claiming = Claiming::new(probe.poll, term, home, (probe.highest, probe.newest), view);
        self.tenant.role = Role::OldClaiming(Box::new(claiming));
        self.promise(&view.id, term);
        self.advance_old_claim();
    }

    /// Lets a home prove that it was not replaced, and then claim a term. It keeps its series, because a takeover of
    /// all tenants at once would need much time and memory.
    pub(super) fn advance_entry(&mut self) {
        let (view, now, patience) = (self.view, self.now, self.state_patience());
        let Role::Home(home) = &mut self.tenant.role else {
            return;
        };
        home.needs_commit = true;
        let (mark, has_work) = (home.state().mark, home.has_work());
        let Some(old) = home.old.as_mut().filter(|_| has_work) else {
            return;
        };
        if old
            .poll
            .take_if(|poll| poll.epoch != view.epoch())
            .is_some()
        {
            old.claim_at = Duration::ZERO;
        }
        let poll = old
            .poll
            .get_or_insert_with(|| Poll::of_voters(self.host, view, home.epoch, now));
        // Answers from before the switch are no proof.
        if let Some(round) = &mut home.round {
            round.number = 0;
        }
        if !view.own.has_quorum {
            poll.started = now;
        } else if view.is_covered_since(home.epoch, &poll.accepted) {
            if old.claim_at <= now {
                old.claim_at = Duration::MAX;
                let claim = claim_after(mark.version.term, view, false);
                self.host.propose(old.expected_term, claim, poll.number);
            }
        } else if poll.is_complete(view, patience, now) && view.is_settled {
            self.step_down(None);
        } else {
            let request = request(self.host, view, Kind::Mark(mark));
            poll.ask(&poll.missing(view), &request, self.host, now);
        }
    }

    pub(super) fn proof_answered(&mut self, by: &str, number: u64, answer: &Answer) {
        if let Role::Home(home) = &mut self.tenant.role
            && let Some(old) = &mut home.old
            && let Some(poll) = old.poll.as_mut().filter(|it| it.number == number)
        {
            poll.record(by, answer, self.now);
            match answer.outcome {
                Outcome::Rejected => self.step_down(Some(by)),
                _ => self.advance_home(),
            }
        }
    }

    pub(crate) fn entry_decided(&mut self, number: u64, answer: Option<consensus::Answer>) {
        let (view, Role::Home(home)) = (self.view, &mut self.tenant.role) else {
            return;
        };
        let is_current = |poll: &Poll| poll.number == number && poll.epoch == view.epoch();
        let Some(old) = home
            .old
            .as_mut()
            .filter(|it| it.poll.iter().any(is_current))
        else {
            return;
        };
        old.claim_at = self.now + RETRY_PAUSE;
        let Some(answer) = answer else { return };
        let (outcome, record) = (answer.outcome(), answer.record.unwrap_or_default());
        if !record.may_import || record.home.as_ref() != Some(&view.id) {
            self.step_down(record.home.as_deref());
            self.learn(record.home.as_deref(), record.term);
        } else if outcome == consensus::Outcome::Accepted {
            self.enter_log(record.term);
        } else {
            // An earlier claim has arrived, although its answer has not.
            old.expected_term = record.term;
        }
    }

    /// Continues the newest state of a home in a term of the log.
    fn enter_log(&mut self, term: u64) {
        let (view, Role::Home(home)) = (self.view, &mut self.tenant.role) else {
            return;
        };
        let last = home.state();
        let mut ended =
            std::mem::replace(&mut home.tenure, Tenure::begin(term, Some(last.clone())));
        // The first commit frees the old term, and may have no samples. So the new term answers for unwritten spans.
        if let Some(first) = home.tenure.states.first_mut() {
            first.spans = ended.unwritten_spans();
        }
        (ended.shared, ended.written_spans) = (last.mark.version.number, last.spans);
        (home.old, home.epoch, home.published) = (None, view.epoch(), Version::default());
        home.round
            .take_if(|round| !round.has_samples && !home.has_ended);
        // Held samples need their state again, under the new term.
        if let Some(round) = &mut home.round {
            let snapshot = Snapshot {
                body: last.body,
                spans: 0,
                last_sample_ms: last.mark.last_sample_ms,
                reserved_ms: last.mark.reserved_ms,
            };
            home.tenure.add(snapshot, home.epoch);
            (round.number, round.started, round.failures) = (self.host.next_number(), self.now, 0);
            (home.holder, home.needs_commit) = (None, false);
            if !home.has_ended {
                round.copy = Copying::DueAt(self.now);
            }
        }
        self.keep(ended);
        self.promise(&view.id, term);
        self.host.report(Event::Transition {
            name: "enter the log",
            term,
            peer: None,
        });
        self.advance_home();
    }
}
