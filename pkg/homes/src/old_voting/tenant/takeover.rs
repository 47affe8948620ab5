//! The election of a home. A start, a planned move and a failure all take this path.
//!
//! The candidate *probes* the others. If no home objects, it *claims* a new term. A quorum promises to reject older
//! terms, and returns its marks and states. The newest state continues if the answers show that no later one was
//! written. If that lacks only a generator which has just paused or stopped, the candidate waits for it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::NodeId;
use crate::limits::{PATIENCE, RETRY_PAUSE, TERMS_PER_EPOCH};
use crate::messages::{Answer, Kind, Mark, Outcome, State, Version};
use crate::tenant::poll::Poll;
use crate::tenant::takeover::Start;
use crate::tenant::{Role, Step, Vote, request};
use crate::view::View;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Probing {
    pub(crate) poll: Poll,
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
pub(crate) struct Claiming {
    pub(crate) poll: Poll,
    pub(crate) term: u64,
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
    /// Begins after a probe, with the highest term and the newest version that this has found.
    pub(super) fn new(
        poll: Poll,
        term: u64,
        home: Option<NodeId>,
        (highest, expected): (u64, Version),
        view: &View,
    ) -> Self {
        Self {
            poll,
            term,
            home,
            has_promised: view.log.is_some(),
            has_predecessor: highest > 0,
            expected,
            mark: Mark::default(),
            marked_by: None,
            state: None,
            horizon_ms: view.horizon_ms,
            holders: BTreeSet::new(),
        }
    }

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

    pub(crate) fn check_invariants(&self, vote: &Vote) {
        debug_assert!(vote.promised <= self.term);
        debug_assert_eq!(self.has_promised, vote.promised == self.term);
    }
}

impl Step<'_> {
    /// Helper to Probing.
    pub(crate) fn begin_old_probe(&mut self) {
        // The tenant's last epoch is unknown. Its home and its copy are most likely among the first of the order.
        let mut poll = Poll::of_voters(self.host, self.view, 0, self.now);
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
        self.transition("probe", Role::OldProbing(Box::new(probing)), None);
        self.advance_old_probe();
    }

    pub(crate) fn old_probe_answered(&mut self, by: &str, poll: u64, answer: Answer) {
        let Role::OldProbing(probing) = &mut self.tenant.role else {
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
        self.advance_old_probe();
    }

    /// Probing to Claiming, once a quorum and the home have agreed.
    pub(crate) fn advance_old_probe(&mut self) {
        let (view, may_claim) = (self.view, self.may_claim());
        let state_patience = self.state_patience();
        let Role::OldProbing(probing) = &mut self.tenant.role else {
            return;
        };
        // Voters that still reached the home have left the objection to it, so they must be asked again.
        let has_lost_home = probing.named.iter().any(|id| view.awaits(id));
        if !may_claim || has_lost_home || probing.poll.epoch != view.epoch() {
            return self.give_up(Duration::ZERO, None);
        }
        probing.poll.include(probing.named.iter().cloned());
        let missing = probing.poll.missing(view);
        probing.poll.ask(
            &missing,
            &request(self.host, view, Kind::Probe),
            self.host,
            self.now,
        );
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
        let mut poll = Poll::of_voters(self.host, view, 0, self.now);
        poll.audience = probing.poll.audience.take();
        let term = lowest
            .max(highest.saturating_add(1))
            .saturating_add(priority.unwrap_or(0) as u64);
        let claiming = Claiming::new(poll, term, home.clone(), (highest, probing.newest), view);
        if !self.reserve_takeover(home.clone()) {
            return;
        }
        self.transition(
            "claim",
            Role::OldClaiming(Box::new(claiming)),
            home.as_deref(),
        );
        self.advance_old_claim();
    }

    pub(crate) fn old_claim_answered(&mut self, by: &str, poll: u64, answer: Answer) {
        let Role::OldClaiming(claiming) = &mut self.tenant.role else {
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
        self.advance_old_claim();
    }

    /// Asks for the missing promises, and takes over once a quorum has given them.
    pub(crate) fn advance_old_claim(&mut self) {
        let (view, own_state) = (self.view, self.tenant.newest_state().cloned());
        let state_patience = self.state_patience();
        let Role::OldClaiming(claiming) = &mut self.tenant.role else {
            return;
        };
        if !view.own.has_quorum || self.host.is_closed() || claiming.poll.epoch != view.epoch() {
            return self.give_up(Duration::ZERO, None);
        }
        let (term, missing) = (claiming.term, claiming.poll.missing(view));
        claiming.home.take_if(|home| !missing.contains(&&*home));
        let asked = claiming.home.as_ref().map_or(missing, |home| vec![home]);
        claiming.poll.ask(
            &asked,
            &request(self.host, view, Kind::Claim(term)),
            self.host,
            self.now,
        );
        if claiming.home.is_some() {
            return;
        }
        claiming.has_promised = true;
        let vote = &self.tenant.vote;
        claiming.add(vote.mark, vote.marked_by.clone(), own_state);
        let mark = claiming.mark;
        // A state of the log has had its proof already.
        let is_of_log = view.log.is_some() && mark.epoch == view.epoch();
        let is_proven = claiming.has_newest_state()
            && (is_of_log || view.is_covered_since(mark.epoch, &claiming.poll.accepted));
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
            self.decide_old_claim(*claiming, is_proven);
        }
    }

    /// Claiming to Home.
    fn decide_old_claim(&mut self, claiming: Claiming, is_proven: bool) {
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
        self.take_over(Start {
            term,
            state,
            after_ms,
            holders,
            is_in_doubt: had_state && !is_proven,
            has_predecessor: mark != Mark::default(),
        });
    }
}
