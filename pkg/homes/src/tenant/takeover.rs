//! The takeover of a tenant. A start, a planned move and a failover all take this path.
//!
//! 1. The candidate *probes* the home, which may object, and the generators that may reach it.
//! 2. It *claims* the tenant in the log, by a compare-and-set on the home's term. A rejection tells it the true home
//!    and term, and it probes again.
//! 3. It fetches the states, and continues the newest one unless that is older than the last confirmed collection.

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::{Claim, Operation, Record};

use super::home::Home;
use super::poll::Poll;
use super::{Role, Step, Tenant, request};
use crate::NodeId;
use crate::earlier_versions::lacks_epoch;
use crate::host::{Event, Need};
use crate::limits::{
    HOMELESS_TIME, PATIENCE, REFUSAL_PAUSE, RETRY_PAUSE, STATE_PATIENCE, TERMS_PER_EPOCH,
};
use crate::messages::{Answer, Kind, Outcome, Request, State, Version};
use crate::view::View;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Probing {
    pub(crate) poll: Poll,
    /// The record in the rejection of the last claim, and when that came.
    rejection: Option<(Record, Duration)>,
    /// Whether it has waited for a home with a backlog.
    has_waited: bool,
    /// The generators that this one or others take for the home.
    named: BTreeSet<NodeId>,
    /// The generator that has answered as the home, and its term.
    pub(crate) home: Option<(NodeId, u64)>,
    /// The highest term and the newest state that a generator has.
    pub(crate) highest: u64,
    pub(crate) newest: Version,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Claiming {
    /// The results of the probe. Its poll now asks for the states, and the claim has that poll's number.
    pub(super) probe: Probing,
    /// The record with the candidate's term, once the log has accepted the claim.
    pub(super) record: Option<Record>,
    /// The best state so far, and the generators that have returned one.
    state: Option<State>,
    holders: BTreeSet<NodeId>,
}

/// The start of a term.
pub(crate) struct Start {
    pub(crate) term: u64,
    /// The state to continue; `None` to start at 0.
    pub(crate) state: Option<State>,
    /// The time that all samples follow, in milliseconds since the Unix epoch.
    pub(crate) after_ms: i64,
    pub(crate) holders: BTreeSet<NodeId>,
    /// Whether there was a state that must not continue.
    pub(crate) is_in_doubt: bool,
    pub(crate) has_predecessor: bool,
}

impl Claiming {
    /// Returns whether a state has all counts of the samples that destinations may have.
    fn may_continue(&self, state: &State, view: &View) -> bool {
        let Some(record) = &self.record else {
            return false;
        };
        // The state of a single process, which has become the first generator of a cluster.
        if lacks_epoch(state.mark.epoch) {
            return record.may_import && view.log.as_ref().is_some_and(|log| log.horizon_ms == 0);
        }
        // A state of a later term has passed this test itself, or has started at 0.
        let confirmed = record.confirmed.as_ref();
        let (term, number) =
            confirmed.map_or((record.first_term, 0), |it| (it.term, it.collection.number));
        state.mark.epoch == view.epoch() && state.mark.version >= Version { term, number }
    }

    fn add(&mut self, state: Option<State>, view: &View) {
        let states = self.state.take().into_iter().chain(state);
        self.state = states.max_by_key(|state| (self.may_continue(state, view), state.mark));
    }
}

impl Tenant {
    /// Returns whether this generator is taking the tenant over.
    pub fn is_candidate(&self) -> bool {
        !matches!(self.role, Role::Helper | Role::Home(_))
    }

    /// Returns whether this generator asks for the tenant's term or state, to become its home.
    pub fn is_claiming(&self) -> bool {
        matches!(self.role, Role::Claiming(_) | Role::OldClaiming(_))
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
            match self.view.log {
                Some(_) => self.probe(None),
                None => self.begin_old_probe(),
            }
        }
    }

    /// Returns how long a poll that moves the tenant's state waits for a reachable generator.
    pub(crate) fn state_patience(&self) -> Duration {
        STATE_PATIENCE + 2 * self.host.transfer_time()
    }

    pub(crate) fn may_claim(&self) -> bool {
        // The first generator may have other settings, or see another ring.
        let is_homeless =
            self.tenant.has_waited(HOMELESS_TIME, self.now) && self.order.contains(&self.view.id);
        (self.is_first() || is_homeless)
            && self.view.own.has_quorum
            && self.view.is_settled
            && self.tenant.ending.is_none()
            && !self.host.is_closed()
            && !self.host.is_full(&self.view.id)
            && !self.is_reserved_against(&self.view.id)
    }

    fn probe(&mut self, rejection: Option<(Record, Duration)>) {
        let mut poll = Poll::new(self.host, self.view, self.now);
        // After the loss of the log, only the inviter's state may show that the tenant has a backlog in Kafka.
        poll.include(self.order.iter().chain(&self.tenant.inviter).cloned());
        // Their answers have the size of the state, for which the candidate reserves memory.
        poll.include(rejection.iter().flat_map(|(it, _)| sources(it)).cloned());
        poll.audience
            .take_if(|_| self.view.may_have_states_without_votes(self.host.now_ms()));
        let probing = Probing {
            poll,
            rejection,
            has_waited: false,
            named: self.usable_home().cloned().into_iter().collect(),
            home: None,
            highest: self.tenant.vote.promised,
            newest: Version::default(),
        };
        self.transition("probe", Role::Probing(Box::new(probing)), None);
        self.advance_probe();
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
        probing.highest = probing.highest.max(answer.term);
        probing.newest = probing.newest.max(answer.mark.version);
        if answer.published.is_some() && probing.home.iter().all(|(_, term)| *term < answer.term) {
            probing.home = Some((by.to_owned(), answer.term));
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

    /// Probing to Claiming, once no generator has objected.
    pub(super) fn advance_probe(&mut self) {
        let (view, now, may_claim) = (self.view, self.now, self.may_claim());
        let state_patience = self.state_patience();
        let Role::Probing(probing) = &mut self.tenant.role else {
            return;
        };
        // Generators that still reached the home have left the objection to it, so they must be asked again.
        let has_lost_home = probing.named.iter().any(|id| view.awaits(id));
        if !may_claim || has_lost_home || probing.poll.epoch != view.epoch() {
            return self.give_up(Duration::ZERO, None);
        }
        let vote = &self.tenant.vote;
        let (home, term) = match (&probing.rejection, &probing.home) {
            (Some((record, _)), _) => (record.home.clone(), record.term),
            (None, Some((home, term))) if *term > vote.promised => (Some(home.clone()), *term),
            // A term without its home is useless, because that home could not object.
            _ if vote.promised_to.is_empty() => (None, 0),
            _ => (Some(vote.promised_to.clone()), vote.promised),
        };
        let home = home.filter(|home| *home != view.id);
        match &home {
            Some(home) if view.is_usable(home) => _ = probing.named.insert(home.clone()),
            // A home that can commit reaches most voters.
            Some(home) => probing
                .poll
                .include(view.voters.iter().chain([home]).cloned()),
            None if term == 0 => probing.poll.include_old_voters(view),
            None => {}
        }
        // Destinations would reject the backlog of that home after the samples of a successor.
        let reservation = probing
            .rejection
            .as_ref()
            .filter(|(it, _)| it.reserved_ms() > 0);
        let is_reserved = home.as_ref().is_some_and(|home| view.may_work_again(home))
            && reservation
                .is_some_and(|(it, since)| now < *since + Duration::from_millis(it.reserved_ms()));
        let ends_reservation = reservation.is_some();
        if std::mem::replace(&mut probing.has_waited, is_reserved) && !is_reserved {
            // The answers are from before the wait.
            let rejection = probing.rejection.take();
            return self.probe(rejection);
        }
        probing.poll.include(probing.named.iter().cloned());
        let missing = probing.poll.missing(view);
        let probe = Request {
            home: home.map(|home| (home, term)),
            ..request(self.host, view, Kind::Probe)
        };
        probing.poll.ask(&missing, &probe, self.host, now);
        // A slow home gets more time to object. A claim without its answer would replace it although it works.
        let lacks_home = missing.iter().any(|id| probing.named.contains(*id));
        let patience = if lacks_home { state_patience } else { PATIENCE };
        if !is_reserved && probing.poll.is_complete(view, patience, now) {
            let probe = (**probing).clone();
            self.claim(probe, term, ends_reservation);
        }
    }

    fn claim(&mut self, mut probe: Probing, term: u64, ends_reservation: bool) {
        let home = probe.home.clone().map(|(home, _)| home);
        if !self.reserve_takeover(home.clone()) {
            return;
        }
        let audience = probe.poll.audience.take();
        probe.poll = Poll::new(self.host, self.view, self.now);
        probe.poll.audience = audience;
        let operation = claim_after(probe.highest, self.view, ends_reservation);
        self.host.propose(term, operation, probe.poll.number);
        let claiming = Claiming {
            probe,
            record: None,
            state: None,
            holders: BTreeSet::new(),
        };
        self.transition("claim", Role::Claiming(Box::new(claiming)), home.as_deref());
    }

    /// Reserves memory before the claim, because that fences the home and brings the states here. Otherwise gives up.
    pub(crate) fn reserve_takeover(&mut self, home: Option<NodeId>) -> bool {
        let has_room = self.host.reserve(Need::Takeover {
            stored: self.tenant.newest_state().map(|state| &state.body),
            is_own: self.tenant.has_own_state(),
            has_home: home.is_some(),
        });
        if !has_room {
            self.note_home(home);
            self.give_up(RETRY_PAUSE, None);
        }
        has_room
    }

    pub(super) fn claim_decided(&mut self, number: u64, answer: Option<consensus::Answer>) {
        let Role::Claiming(claiming) = &mut self.tenant.role else {
            return;
        };
        let (view, poll) = (self.view, &mut claiming.probe.poll);
        if poll.number != number {
            return;
        }
        let Some(answer) = answer.filter(|_| poll.epoch == view.epoch()) else {
            return self.give_up(RETRY_PAUSE, None);
        };
        match (answer.outcome(), answer.record.unwrap_or_default()) {
            (consensus::Outcome::Full, _) => {
                self.host.report(Event::LogIsFull);
                self.give_up(REFUSAL_PAUSE, None);
            }
            (consensus::Outcome::Rejected, record) => {
                self.learn(record.home.as_deref(), record.term);
                self.probe(Some((record, self.now)));
            }
            // A later claim has overtaken the answer.
            (_, record) if record.term <= self.tenant.vote.promised => {
                self.give_up(RETRY_PAUSE, None)
            }
            (_, record) if record.may_import && view.roster.is_some() => {
                let probe = claiming.probe.clone();
                self.claim_from_old_voters(probe, record.term);
            }
            (_, record) => {
                poll.include(sources(&record).cloned());
                poll.started = self.now;
                let term = claiming.record.insert(record).term;
                self.promise(&view.id, term);
                self.advance_claim();
            }
        }
    }

    pub(super) fn claim_answered(&mut self, by: &str, poll: u64, answer: Answer) {
        let Role::Claiming(claiming) = &mut self.tenant.role else {
            return;
        };
        if claiming.probe.poll.number != poll {
            return;
        }
        if answer.outcome == Outcome::Rejected {
            return self.give_up(RETRY_PAUSE, Some(by));
        }
        claiming.probe.poll.record(by, &answer, self.now);
        claiming
            .holders
            .extend(answer.state.is_some().then(|| by.to_owned()));
        claiming.add(answer.state, self.view);
        self.advance_claim();
    }

    /// Asks for the states, and takes over once no better one can be expected.
    pub(super) fn advance_claim(&mut self) {
        let (view, own_state) = (self.view, self.tenant.newest_state().cloned());
        let state_patience = self.state_patience();
        let Role::Claiming(claiming) = &mut self.tenant.role else {
            return;
        };
        if !view.own.has_quorum
            || self.host.is_closed()
            || claiming.probe.poll.epoch != view.epoch()
        {
            return self.give_up(Duration::ZERO, None);
        }
        let Some(record) = claiming.record.clone() else {
            return;
        };
        claiming.add(own_state, view);
        let state = claiming
            .state
            .clone()
            .filter(|it| claiming.may_continue(it, view));
        let Probing {
            poll, home, newest, ..
        } = &mut claiming.probe;
        let missing = poll.missing(view);
        poll.ask(
            &missing,
            &request(self.host, view, Kind::Claim(record.term)),
            self.host,
            self.now,
        );
        let mut silent = sources(&record).filter(|id| !poll.accepted.contains_key(*id));
        if state.is_none() && silent.any(|id| view.awaits(id)) {
            poll.started = self.now;
            return;
        }
        // Only the newest state recognizes the last pushes, and only a final one has the unwritten samples.
        let expects_more = state.is_none() && record.confirmed.is_some()
            || claiming
                .state
                .as_ref()
                .map(|it| it.mark.version)
                .unwrap_or_default()
                < *newest
            || home
                .as_ref()
                .is_some_and(|(home, _)| missing.contains(&home));
        let patience = if expects_more {
            state_patience
        } else {
            PATIENCE
        };
        if !poll.is_complete(view, patience, self.now) {
            return;
        }
        let found = claiming.state.take().map(|state| state.body);
        let has_backlog = state.is_none() && self.host.expect_backlog(found.as_ref());
        let earlier_logs_ms = view.log.as_ref().map_or(0, |log| log.horizon_ms);
        let after_ms = match &state {
            Some(state) => state.mark.last_sample_ms,
            // A backlog from Kafka keeps its times as far as possible.
            None if has_backlog || record.confirmed.is_some() => earlier_logs_ms,
            // A log that this one knows nothing of may have confirmed samples.
            None => earlier_logs_ms.max(view.horizon_ms),
        };
        let start = Start {
            term: record.term,
            after_ms: after_ms.max(record.last_sample_ms),
            holders: std::mem::take(&mut claiming.holders),
            is_in_doubt: found.is_some() && state.is_none(),
            has_predecessor: found.is_some() || record.confirmed.is_some(),
            state,
        };
        self.take_over(start);
    }

    /// Claiming to Home.
    pub(crate) fn take_over(&mut self, start: Start) {
        let body = start.state.as_ref().map(|state| &state.body);
        // The probe may have missed the holder of this state.
        if body.is_some_and(|body| !self.host.reserve(Need::Restore(body))) {
            self.note_home(None);
            return self.give_up(RETRY_PAUSE, None);
        }
        let Some(has_continued) = self.host.become_home(body, start.after_ms) else {
            return self.give_up(RETRY_PAUSE, None);
        };
        if start.is_in_doubt {
            self.host.report(Event::StartedInDoubt);
        }
        let state = start.state.filter(|_| has_continued);
        // The state may be from an ended term of this generator, whose counts must not also become increments.
        self.note_shared(state.as_ref());
        let mut home = Home::new(start.term, self.view, state, start.holders, self.now);
        if start.has_predecessor {
            home.catch_up(self.now);
        }
        self.tenant.home = None;
        self.end_invitation();
        self.transition("take over", Role::Home(Box::new(home)), None);
        // Waiting counts are added first, so that the first collection has them.
        self.send_increments();
        self.advance_home();
    }

    pub(crate) fn refused_by(&mut self, home: &str) {
        self.tenant.home = Some(home.to_owned());
        self.end_invitation();
        // The home sends an invitation when it is ready.
        self.give_up(REFUSAL_PAUSE, Some(home));
    }

    pub(crate) fn end_invitation(&mut self) {
        (self.tenant.is_invited, self.tenant.inviter) = (false, None);
    }

    /// Probing or Claiming to Helper.
    pub(crate) fn give_up(&mut self, pause: Duration, peer: Option<&str>) {
        self.tenant.probe_at = self.now + pause;
        self.transition("give up", Role::Helper, peer);
    }
}

/// Returns the claim of a term above `highest`, which may be from another log.
pub(crate) fn claim_after(highest: u64, view: &View, ends_reservation: bool) -> Operation {
    let first = view.epoch().saturating_mul(TERMS_PER_EPOCH);
    Operation::Claim(Claim {
        lowest_term: first.max(highest.saturating_add(1)),
        ends_reservation,
    })
}

/// Returns the generators that had the last confirmed state: its writer, and the holder of its copy.
fn sources(record: &Record) -> impl Iterator<Item = &NodeId> {
    let confirmed = record.confirmed.iter();
    confirmed.flat_map(|it| it.collection.holder.iter().chain([&it.writer]))
}
