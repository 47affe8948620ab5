//! The election of a home. A start, a planned move and a failure all take this path.
//!
//! The candidate *probes* the others. If no home objects, it *claims* a new term. A quorum promises to reject older
//! terms, and returns its marks and states. The newest state continues if the answers show that no later one was
//! written. If that lacks only a generator which has just paused or stopped, the candidate waits for it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::home::Home;
use super::poll::Poll;
use super::{Role, Step, Tenant, Vote};
use crate::host::{Event, Need};
use crate::limits::{HOMELESS_TIME, PATIENCE, REFUSAL_PAUSE, RETRY_PAUSE, STATE_PATIENCE};
use crate::messages::{Answer, Kind, Mark, Outcome, State, Ticket, Version};
use crate::roster::NodeId;
use crate::view::View;

/// The number of terms in an epoch. Those of a later epoch are higher, even if no voter remembers the last one.
const TERMS_PER_EPOCH: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Probing {
    poll: Poll,
    /// The highest term in the answers.
    term: u64,
    /// The generator that has answered as the home.
    home: Option<NodeId>,
    /// The generators that others take for the home.
    named: BTreeSet<NodeId>,
    /// The newest state that a generator has.
    newest: Version,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Claiming {
    poll: Poll,
    pub(super) term: u64,
    /// The present home. It is asked first: if it objects, no promise makes it step down.
    home: Option<NodeId>,
    has_promised: bool,
    /// Whether a generator knows an earlier term. Only the holder of the copy may have a mark of it.
    has_predecessor: bool,
    /// The newest state that the probe has found. An older one would not recognize the last pushes.
    expected: Version,
    /// The highest values in the answers.
    mark: Mark,
    /// The home that has sent `mark`, if a voter knows it.
    marked_by: Option<NodeId>,
    state: Option<State>,
    horizon_ms: i64,
    /// The generators that have returned a state.
    holders: BTreeSet<NodeId>,
}

impl Claiming {
    fn add(&mut self, mark: Mark, marked_by: Option<NodeId>, state: Option<State>) {
        // That home may have a later state than its copy, even if it is no longer the home.
        self.poll.include(marked_by.clone());
        // A later term has another home, even if the answer does not name it.
        let (term, known) = (mark.version.term, self.mark.version.term);
        if term > known || term == known && marked_by.is_some() {
            self.marked_by = marked_by;
        }
        let states = self.state.take().into_iter().chain(state);
        self.state = states.max_by_key(|state| state.mark);
        let marks = self.state.iter().map(|state| state.mark).chain([mark]);
        // Clocks differ, so the mark with the highest version need not have the latest sample.
        self.mark = marks.fold(self.mark, |one, other| Mark {
            last_sample_ms: one.last_sample_ms.max(other.last_sample_ms),
            ..one.max(other)
        });
    }

    fn has_newest_state(&self) -> bool {
        let mut states = self.state.iter();
        states.any(|state| state.mark.version == self.mark.version)
    }

    /// Returns whether the newest state or its proof is missing, and awaited generators can bring it.
    fn waits_for_return(&self, view: &View) -> bool {
        // With three generators, only the home and the holder of its copy have the marks.
        let epoch = match self.mark == Mark::default() {
            true if self.has_predecessor => view.previous_epoch(),
            true => return false,
            false => self.mark.epoch,
        };
        // A mark without a home, as in the saved votes of the third 0.1.0, may be this generator's own.
        let home = self.marked_by.as_ref().unwrap_or(&view.id);
        let awaits_state = !self.has_newest_state()
            && (view.awaits(home) || view.awaits_copy_of(home, epoch, &self.poll.accepted));
        (awaits_state || view.has_doubt_since(epoch)) && view.expects_proof_since(epoch)
    }

    /// Returns whether other candidates should wait. Large states take longer than the pause between two probes.
    pub(super) fn is_in_time(&self, state_patience: Duration, now: Duration) -> bool {
        now < self.poll.started + state_patience + PATIENCE
    }

    pub(super) fn check_invariants(&self, vote: &Vote) {
        debug_assert!(vote.promised <= self.term);
        debug_assert_eq!(self.has_promised, vote.promised == self.term);
    }
}

impl Tenant {
    /// Returns whether this generator asks for the tenant's state, to become its home.
    pub fn is_claiming(&self) -> bool {
        matches!(self.role, Role::Claiming(_))
    }

    /// Returns whether another generator was the home last, and could still be.
    pub fn knows_home(&self, view: &View) -> bool {
        self.home.as_ref().is_some_and(|id| view.is_usable(id))
    }
}

impl Step<'_> {
    /// Helper to Probing, if the tenant needs a home and this generator should be it.
    pub(super) fn probe_if_needed(&mut self) {
        if !self.is_first() {
            self.end_invitation();
        }
        let is_needed = self.tenant.is_invited
            || self.has_orphaned_copy()
            || !self.tenant.tenures.is_empty()
            || self.has_waiting_counts();
        if is_needed && self.may_claim() && self.now >= self.tenant.probe_at {
            // The tenant's last epoch is unknown. Its home and its copy are most likely among the first of the order.
            let mut poll = Poll::new(self.host, self.view, 0, self.now);
            poll.include(self.order.iter().cloned());
            // After a crash of most voters, only its state may show that the tenant has a backlog in Kafka.
            poll.include(self.tenant.inviter.clone());
            poll.audience
                .take_if(|_| self.view.may_have_states_without_votes(self.host.now_ms()));
            let probing = Probing {
                poll,
                term: 0,
                home: None,
                newest: Version::default(),
                named: self.home_to_ask().cloned().into_iter().collect(),
            };
            self.transition("probe", Role::Probing(Box::new(probing)), None);
            self.advance_probe();
        }
    }

    /// Returns how long a poll that moves the tenant's state waits for a reachable generator.
    pub(super) fn state_patience(&self) -> Duration {
        STATE_PATIENCE + 2 * self.host.transfer_time()
    }

    fn may_claim(&self) -> bool {
        // The first generator may have other settings, or see another ring.
        let is_homeless =
            self.tenant.has_waited(HOMELESS_TIME, self.now) && self.order.contains(&self.view.id);
        (self.is_first() || is_homeless)
            && self.view.own.has_quorum
            && self.view.is_settled
            && !self.host.is_closed()
            && !self.host.is_full(&self.view.id)
            && !self.is_reserved_against(&self.view.id)
    }

    pub(super) fn probe_answered(&mut self, by: &str, poll: u64, answer: Answer) {
        let Role::Probing(probing) = &mut self.tenant.role else {
            return;
        };
        if probing.poll.number != poll {
            return;
        }
        if answer.outcome == Outcome::Occupied {
            return self.refused_by(by);
        }
        probing.poll.record(by, &answer, self.now);
        probing.term = probing.term.max(answer.term);
        probing.newest = probing.newest.max(answer.mark.version);
        if answer.published.is_some() {
            probing.home = Some(by.to_owned());
        }
        match answer.home.filter(|home| *home != self.view.id) {
            // A home that only this generator does not reach would take the tenant back, again and again.
            Some(home) if !self.view.peers.contains_key(&home) => {
                self.tenant.outgoing.relay = Some(by.to_owned());
                return self.give_up(2 * RETRY_PAUSE, Some(by));
            }
            home => probing.named.extend(home),
        }
        self.advance_probe();
    }

    /// Probing to Claiming, once a quorum and the home have agreed.
    pub(super) fn advance_probe(&mut self) {
        let (view, may_claim) = (self.view, self.may_claim());
        let state_patience = self.state_patience();
        let Role::Probing(probing) = &mut self.tenant.role else {
            return;
        };
        // Voters that still reached the home have left the objection to it, so they must be asked again.
        let has_lost_home = probing.named.iter().any(|id| view.awaits(id));
        if !may_claim || has_lost_home || probing.poll.epoch != view.epoch() {
            return self.give_up(Duration::ZERO, None);
        }
        probing.poll.include(probing.named.iter().cloned());
        let missing = probing.poll.missing(view);
        probing
            .poll
            .ask(&missing, &Kind::Probe, self.host, view, self.now);
        // A slow home gets more time to object. A claim without its answer would replace it although it works.
        let lacks_home = missing.iter().any(|id| probing.named.contains(*id));
        let patience = if lacks_home { state_patience } else { PATIENCE };
        if !probing.poll.is_over(view, patience, self.now) {
            return;
        }
        let lowest = view.epoch().saturating_mul(TERMS_PER_EPOCH);
        let highest = probing.term.max(self.tenant.vote.promised);
        // Two candidates with the same term would reject each other, and try again at the same time.
        let priority = self.order.iter().rev().position(|id| *id == view.id);
        let home = probing.home.take();
        let mut poll = Poll::new(self.host, view, 0, self.now);
        poll.audience = probing.poll.audience.take();
        let claiming = Claiming {
            poll,
            term: lowest
                .max(highest.saturating_add(1))
                .saturating_add(priority.unwrap_or(0) as u64),
            home: home.clone(),
            has_promised: false,
            has_predecessor: highest > 0,
            expected: probing.newest,
            mark: Mark::default(),
            marked_by: None,
            state: None,
            horizon_ms: view.horizon_ms,
            holders: BTreeSet::new(),
        };
        // Before the claim, because that makes the home step down, and brings the states here.
        let need = Need::Takeover {
            stored: self.tenant.newest_state().map(|state| &state.body),
            is_own: self.tenant.has_own_state(),
            has_home: home.is_some(),
        };
        if !self.host.reserve(need) {
            self.note_home(home);
            return self.give_up(RETRY_PAUSE, None);
        }
        self.transition("claim", Role::Claiming(Box::new(claiming)), home.as_deref());
        self.advance_claim();
    }

    pub(super) fn claim_answered(&mut self, by: &str, poll: u64, answer: Answer) {
        let Role::Claiming(claiming) = &mut self.tenant.role else {
            return;
        };
        if claiming.poll.number != poll {
            return;
        }
        claiming.poll.record(by, &answer, self.now);
        match answer.outcome {
            Outcome::Occupied => return self.refused_by(by),
            Outcome::Rejected => return self.give_up(RETRY_PAUSE, Some(by)),
            Outcome::Unavailable | Outcome::Unsent => {}
            Outcome::Accepted => {
                claiming
                    .holders
                    .extend(answer.state.is_some().then(|| by.to_owned()));
                claiming.horizon_ms = claiming.horizon_ms.max(answer.horizon_ms);
                claiming.add(answer.mark, answer.home, answer.state);
            }
        }
        self.advance_claim();
    }

    /// Asks for the missing promises, and takes over once a quorum has given them.
    pub(super) fn advance_claim(&mut self) {
        let (view, own_state) = (self.view, self.tenant.newest_state().cloned());
        let state_patience = self.state_patience();
        let Role::Claiming(claiming) = &mut self.tenant.role else {
            return;
        };
        if !view.own.has_quorum || self.host.is_closed() || claiming.poll.epoch != view.epoch() {
            return self.give_up(Duration::ZERO, None);
        }
        let (term, missing) = (claiming.term, claiming.poll.missing(view));
        claiming.home.take_if(|home| !missing.contains(&&*home));
        let asked = claiming.home.as_ref().map_or(missing, |home| vec![home]);
        claiming
            .poll
            .ask(&asked, &Kind::Claim(term), self.host, view, self.now);
        if claiming.home.is_some() {
            return;
        }
        claiming.has_promised = true;
        let vote = &self.tenant.vote;
        claiming.add(vote.mark, vote.marked_by.clone(), own_state);
        let mark = claiming.mark;
        let is_proven = claiming.has_newest_state()
            && view.is_covered_since(mark.epoch, &claiming.poll.accepted);
        let is_in_doubt = !is_proven && (claiming.has_predecessor || mark != Mark::default());
        // Any generator may have the copy, but asking all is costly, so it is the last resort.
        if is_in_doubt && claiming.poll.is_over(view, PATIENCE, self.now) {
            claiming.poll.audience = None;
        }
        let waits = claiming.waits_for_return(view);
        if waits {
            claiming.poll.started = self.now;
        }
        // A missing answer may bring the newest state or its proof, which is worth a longer wait.
        let patience = if is_in_doubt || mark.version < claiming.expected {
            state_patience
        } else {
            PATIENCE
        };
        let has_won = !waits && claiming.poll.is_over(view, patience, self.now);
        let won = has_won.then(|| claiming.clone());
        self.promise(&view.id, term);
        if let Some(claiming) = won {
            self.take_over(*claiming, is_proven);
        }
    }

    /// Claiming to Home.
    fn take_over(&mut self, claiming: Claiming, is_proven: bool) {
        let Claiming {
            term,
            mark,
            state,
            mut horizon_ms,
            holders,
            poll,
            ..
        } = claiming;
        // The present epoch may have begun after the outage that has caused the backlog.
        if !is_proven
            && self
                .host
                .expect_backlog(state.as_ref().map(|state| &state.body))
            && let Some(covered_ms) = self.view.covered_after_ms(&poll.accepted)
        {
            horizon_ms = horizon_ms.min(covered_ms);
        }
        let had_state = state.is_some();
        let state = state.filter(|_| is_proven);
        // Without a proof, an earlier epoch may have samples whose marks are lost.
        let after_ms = mark
            .last_sample_ms
            .max(if is_proven { 0 } else { horizon_ms });
        let body = state.as_ref().map(|state| &state.body);
        // The probe may have missed the holder of this state.
        if body.is_some_and(|body| !self.host.reserve(Need::Restore(body))) {
            self.note_home(None);
            return self.give_up(RETRY_PAUSE, None);
        }
        let Some(has_continued) = self.host.become_home(body, after_ms) else {
            return self.give_up(RETRY_PAUSE, None);
        };
        if had_state && !is_proven {
            self.host.report(Event::StartedInDoubt);
        }
        let state = state.filter(|_| has_continued);
        // The state may be from an ended term of this generator, whose counts must not also become increments.
        self.note_shared(state.as_ref());
        let mut home = Home::new(term, self.view.epoch(), state, holders);
        if mark != Mark::default() {
            home.catch_up(self.now);
        }
        self.tenant.home = None;
        self.end_invitation();
        self.transition("take over", Role::Home(Box::new(home)), None);
        // Waiting counts are added first, so that the first collection has them.
        self.send_increments();
        self.advance_home();
    }

    fn refused_by(&mut self, home: &str) {
        self.tenant.home = Some(home.to_owned());
        self.end_invitation();
        // The home sends an invitation when it is ready.
        self.give_up(REFUSAL_PAUSE, Some(home));
    }

    fn end_invitation(&mut self) {
        (self.tenant.is_invited, self.tenant.inviter) = (false, None);
    }

    /// Probing or Claiming to Helper.
    pub(super) fn give_up(&mut self, pause: Duration, peer: Option<&str>) {
        self.tenant.probe_at = self.now + pause;
        self.transition("give up", Role::Helper, peer);
    }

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
                // A poll shows whether this home was replaced. A first one lets the sender settle its counts.
                home.needs_poll |= term > self.tenant.vote.promised || home.is_unpublished();
                answer.ancestry = Some(home.ancestry());
            }
            _ if is_unfit => answer.outcome = Outcome::Rejected,
            role => {
                let voters = self.view.voters_since(0);
                let lacks_vote = voters.is_some_and(|voters| !voters.contains(sender));
                let inviter = lacks_vote.then(|| sender.to_owned());
                match role {
                    Role::Probing(probing) => probing.poll.include(inviter.clone()),
                    Role::Claiming(claiming) => claiming.poll.include(inviter.clone()),
                    Role::Helper | Role::Home(_) => {}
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
