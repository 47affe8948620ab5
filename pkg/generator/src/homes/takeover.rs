//! Takeover: the first generator of a tenant's order becomes its home, whatever the reason for the change is.
//!
//! It *probes* all generators, which changes nothing. If no home objects, it *claims* the tenant from all of them
//! with a new term. Each promises to reject older terms, and returns its copy. A home returns its final state.
//! The newest state continues.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use proto::cluster::home_request::Kind;
use proto::cluster::{HomeAnswer, HomeOutcome, TenantState};
use registry::Snapshot;
use telemetry::error_chain;

use super::calls::{Ticket, answer};
use super::replication::version_of;
use super::tenant_home::{AsHelper, AsHome, MEMORY_TIME, Pause, Step, Version};

/// The pause after an attempt that failed, and between the invitations of a home.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The pause after the home has objected. It sends an invitation when it is ready.
const OCCUPIED_PAUSE: Duration = Duration::from_secs(5);

/// The time between the invitations of a generator with a copy.
const INVITATION_INTERVAL: Duration = Duration::from_secs(1);

/// How long a home that has agreed to a probe starts no copy, so that the claim finds it ready.
const MOVE_TIME: Duration = Duration::from_secs(2);

/// An attempt to become the home.
#[derive(Debug)]
pub(super) struct Attempt {
    /// Identifies the answers that belong to it.
    number: u64,
    /// The highest term so far; once the claim is sent, its term.
    term: u64,
    is_claiming: bool,
    /// The generator that has answered the probe as the home.
    home: Option<Arc<str>>,
    /// Whether this generator has promised the term, and has sent the claim to all.
    has_promised: bool,
    /// The generators that have not answered yet, and whether they must.
    pending: Vec<(Arc<str>, bool)>,
    /// The generation of the view by which they were chosen.
    generation: u64,
    /// The pending generators whose call has failed. They are asked again after the pause.
    failed: Vec<Arc<str>>,
    retry_pause: Pause,
    /// The generators that have answered the probe.
    probed: Vec<Arc<str>>,
    /// The generators that have returned a state, and the newest of these.
    holders: Vec<Arc<str>>,
    newest: Option<TenantState>,
}

impl Step<'_> {
    /// Starts an attempt if this generator should be the home of a tenant with counts.
    pub(super) fn claim_if_first(&mut self) {
        let view = &self.view;
        let helper = &mut self.entry.as_helper;
        // The answer of a generator that has died would only time out.
        let has_died = |(id, is_required): &(Arc<str>, bool)| *is_required && !view.is_alive(id);
        helper
            .attempt
            .take_if(|it| !it.is_claiming && it.pending.iter().any(has_died));
        self.repeat_failed_calls();
        if !self.is_first() {
            self.entry.as_helper.is_invited = false;
            return;
        }
        let helper = &self.entry.as_helper;
        let is_needed = helper.is_invited || self.entry.has_counts() || self.has_new_increments();
        let may_start = helper.attempt.is_none() && helper.claim_pause.is_over(self.now);
        if !is_needed || !may_start || !self.view.may_claim(self.now) || self.is_closed() {
            return;
        }
        // A generator that seems dead is asked, too. Perhaps only its gossip is lost.
        let others = self
            .view
            .generators()
            .filter(|it| it.id != self.state.identity.id);
        let pending: Vec<_> = others.map(|it| (Arc::clone(&it.id), it.is_alive)).collect();
        let number = self.state.next_sequence();
        for (id, _) in &pending {
            self.send(id, Kind::Probe(true), Ticket::Probe(number));
        }
        self.entry.as_helper.attempt = Some(Attempt {
            number,
            term: 0,
            is_claiming: false,
            home: None,
            has_promised: false,
            pending,
            generation: self.view.generation,
            failed: Vec::new(),
            retry_pause: Pause::default(),
            probed: Vec::new(),
            holders: Vec::new(),
            newest: None,
        });
        self.advance_attempt();
    }

    /// Asks generators again that have not answered. If the ring has changed, the attempt starts anew instead.
    fn repeat_failed_calls(&mut self) {
        let is_first = self.is_first();
        let attempt = self.entry.as_helper.attempt.as_mut();
        let Some(attempt) =
            attempt.filter(|it| !it.failed.is_empty() && it.retry_pause.is_over(self.now))
        else {
            return;
        };
        if attempt.generation != self.view.generation || !is_first {
            return self.give_up(Duration::ZERO);
        }
        let (kind, ticket) = match attempt.is_claiming {
            true => (Kind::Claim(attempt.term), Ticket::Claim(attempt.number)),
            false => (Kind::Probe(true), Ticket::Probe(attempt.number)),
        };
        for id in std::mem::take(&mut attempt.failed) {
            self.send(&id, kind.clone(), ticket);
        }
    }

    /// Returns whether the generator stops, or the tenant is being deleted.
    pub(super) fn is_closed(&self) -> bool {
        self.is_stopping() || self.tenants.is_being_deleted(self.tenant)
    }

    /// Handles the answer to a probe or a claim.
    pub(super) fn attempt_answered(&mut self, by: &Arc<str>, number: u64, answer: HomeAnswer) {
        let helper = &mut self.entry.as_helper;
        let Some(attempt) = helper.attempt.as_mut().filter(|it| it.number == number) else {
            return;
        };
        let is_required = attempt.pending.contains(&(Arc::clone(by), true));
        attempt.pending.retain(|(id, _)| id != by);
        match answer.outcome() {
            HomeOutcome::Accepted if attempt.is_claiming => {
                if let Some(state) = answer.state {
                    attempt.holders.push(Arc::clone(by));
                    attempt.newest = newer(attempt.newest.take(), Some(state));
                }
            }
            HomeOutcome::Accepted => {
                attempt.term = attempt.term.max(answer.term);
                match answer.published.is_some() && attempt.home.is_none() {
                    true => attempt.home = Some(Arc::clone(by)),
                    false => attempt.probed.push(Arc::clone(by)),
                }
            }
            HomeOutcome::Unavailable if !is_required => {}
            HomeOutcome::Unavailable => {
                attempt.pending.push((Arc::clone(by), true));
                attempt.failed.push(Arc::clone(by));
                attempt.retry_pause.set(self.now + RETRY_PAUSE);
            }
            HomeOutcome::Occupied => {
                helper.home = Some(Arc::clone(by));
                helper.is_invited = false;
                return self.give_up(OCCUPIED_PAUSE);
            }
            HomeOutcome::Rejected => return self.give_up(RETRY_PAUSE),
        }
        self.advance_attempt();
    }

    fn give_up(&mut self, pause: Duration) {
        self.entry.as_helper.attempt = None;
        self.entry.as_helper.claim_pause.set(self.now + pause);
    }

    /// Sends the claim or takes over, if all generators have answered.
    fn advance_attempt(&mut self) {
        let Some(mut attempt) = self
            .entry
            .as_helper
            .attempt
            .take_if(|it| it.pending.is_empty())
        else {
            return;
        };
        if attempt.has_promised {
            return self.take_over(attempt);
        }
        if !std::mem::replace(&mut attempt.is_claiming, true) {
            // The clock orders terms even if no generator remembers the previous one.
            let now_ms = self
                .tenants
                .dependencies
                .clock
                .corrected_millis()
                .unsigned_abs();
            attempt.term = now_ms.max(attempt.term.max(self.highest_term()).saturating_add(1));
        }
        // The home is asked first. If it objects, no generator has made a promise that would reject its copies.
        let asked = match attempt.home.take() {
            Some(home) => vec![home],
            None if self.highest_term() >= attempt.term => return self.give_up(RETRY_PAUSE),
            None => {
                self.promise(attempt.term, None);
                attempt.has_promised = true;
                std::mem::take(&mut attempt.probed)
            }
        };
        for id in asked {
            self.send(
                &id,
                Kind::Claim(attempt.term),
                Ticket::Claim(attempt.number),
            );
            attempt.pending.push((id, true));
        }
        self.entry.as_helper.attempt = Some(attempt);
        self.advance_attempt();
    }

    fn promise(&mut self, term: u64, to: Option<&Arc<str>>) {
        self.entry.promised = term;
        self.entry.promised_to = to.cloned();
        self.entry.promise_pause.set(self.now + MEMORY_TIME);
    }

    fn take_over(&mut self, attempt: Attempt) {
        let tenants = self.tenants;
        let is_valid =
            self.highest_term() == attempt.term && self.view.has_quorum() && !self.is_closed();
        let started = is_valid.then(|| tenants.with_instance(self.tenant, |_| ()));
        self.instance = tenants.get(self.tenant);
        let (Some(Ok(())), Some(instance)) = (started, self.instance.clone()) else {
            return self.give_up(RETRY_PAUSE);
        };
        if let Some(newest) = &attempt.newest {
            self.forget_copy_before(version_of(newest));
        }
        let own = self.entry.copy.take();
        let role = instance.role();
        role.add_uncopied_spans(own.as_ref().map_or(0, |own| own.unique_spans));
        let state = newer(attempt.newest, own.map(|own| own.state));
        let state = state.filter(|state| !self.is_from_before_deletion(state));
        let restored = state.as_ref().and_then(|state| {
            let restored = role.restore(&state.registry);
            let restored = restored.inspect_err(|error| {
                tenants.dependencies.metrics.restore_failures.inc();
                let (tenant, error) = (self.tenant, error_chain(error));
                tracing::warn!(%tenant, %error, "cannot restore the series of a tenant, its counters restart from 0");
            });
            Some((restored.ok()?, state))
        });
        let has_state = restored.is_some();
        role.become_home(restored);
        self.state.metrics.taken_over(has_state);
        tracing::debug!(tenant = %self.tenant, has_state, "this generator is the home of a tenant");
        self.entry.as_home = AsHome {
            version: Version {
                term: attempt.term,
                number: 0,
            },
            applied: state.map(|state| state.applied).unwrap_or_default(),
            // The previous home may have missed a collection, and waits until its state is no longer needed.
            due_since: has_state.then_some(self.now),
            needs_copy: has_state || !attempt.holders.is_empty(),
            holders: attempt.holders,
            ..AsHome::default()
        };
        let AsHelper { unconfirmed, .. } = std::mem::take(&mut self.entry.as_helper);
        for increments in &unconfirmed {
            self.apply_increments(&instance, increments);
        }
        self.update_order();
        self.start_copy_if_due();
    }

    /// Returns whether a state is older than the tenant's last deletion. Its holder may have missed that.
    fn is_from_before_deletion(&self, state: &TenantState) -> bool {
        let deleted_ms = self.tenants.deleted_ms(self.tenant);
        let saved_ms = || Some(Snapshot::open(&state.registry[..]).ok()?.header().saved_ms);
        deleted_ms
            .is_some_and(|deleted_ms| saved_ms().is_some_and(|saved_ms| saved_ms <= deleted_ms))
    }

    /// Returns whether the home lets a generator take the tenant now.
    fn may_move_to(&mut self, generator: &Arc<str>) -> bool {
        self.update_order();
        // Receivers reject samples that are older than those of the next home.
        let is_delivered = |home: Arc<_>| self.state.outlet.is_delivered(self.tenant, &home);
        self.other_first().as_ref() == Some(generator)
            && self.entry.as_home.copying.is_none()
            && !self.is_stopping()
            && (self.state.may_leave_samples.load(Ordering::Relaxed)
                || self.home().is_some_and(is_delivered))
    }

    /// Answers a probe.
    pub(super) fn answer_probe(&mut self, sender: &Arc<str>) -> HomeAnswer {
        let is_home = self.home().is_some();
        if is_home {
            if !self.may_move_to(sender) {
                return answer(HomeOutcome::Occupied, self.highest_term());
            }
            self.entry.as_home.move_pause.set(self.now + MOVE_TIME);
        }
        HomeAnswer {
            published: is_home.then(|| self.entry.as_home.published.unwrap_or_default().into()),
            ..answer(HomeOutcome::Accepted, self.highest_term())
        }
    }

    /// Answers a claim.
    pub(super) fn answer_claim(&mut self, sender: &Arc<str>, term: u64) -> HomeAnswer {
        let is_repeated =
            term == self.entry.promised && self.entry.promised_to.as_ref() == Some(sender);
        if term < self.highest_term() || term == self.highest_term() && !is_repeated {
            return answer(HomeOutcome::Rejected, self.highest_term());
        }
        if self.home().is_some() && !self.may_move_to(sender) {
            return answer(HomeOutcome::Occupied, self.highest_term());
        }
        self.step_down();
        self.promise(term, Some(sender));
        // Its probes are outdated: the sender is about to become the home.
        self.entry.as_helper.attempt = None;
        self.entry.as_helper.home = Some(Arc::clone(sender));
        // The sender may have restarted with an earlier version, before gossip says so.
        self.entry.as_helper.converting_home = None;
        self.entry
            .invitation_pause
            .set(self.now + INVITATION_INTERVAL);
        let state = self.entry.copy.as_mut().map(|copy| {
            copy.unique_spans = 0;
            copy.state.clone()
        });
        HomeAnswer {
            state,
            ..answer(HomeOutcome::Accepted, term)
        }
    }

    /// Asks the first generator to become the home. It may not know the tenant, if that sends no spans.
    pub(super) fn invite_first(&mut self) {
        if !self.entry.invitation_pause.is_over(self.now) {
            return;
        }
        let Some(first) = self.other_first() else {
            return;
        };
        let pause = if self.has_orphaned_copy() {
            INVITATION_INTERVAL
        } else if self.home().is_some() && self.may_move_to(&first) {
            RETRY_PAUSE
        } else {
            return;
        };
        self.entry.invitation_pause.set(self.now + pause);
        self.send(&first, Kind::Invite(true), Ticket::Invite);
    }

    /// Returns whether it has a copy whose home is gone, or its own state.
    pub(super) fn has_orphaned_copy(&self) -> bool {
        let is_there = |(id, incarnation): &(Arc<str>, u64)| {
            self.view
                .member(id)
                .is_some_and(|it| it.is_alive && it.incarnation == *incarnation)
        };
        let copy = self.entry.copy.as_ref();
        copy.is_some_and(|copy| !copy.source.as_ref().is_some_and(is_there))
    }

    /// Answers an invitation.
    pub(super) fn answer_invitation(&mut self) -> HomeAnswer {
        let published = match self.home() {
            Some(_) => self.entry.as_home.published,
            None => {
                self.entry.as_helper.claim_pause = Pause::default();
                self.start_as_invited();
                None
            }
        };
        HomeAnswer {
            published: published.map(Into::into),
            ..answer(HomeOutcome::Accepted, self.highest_term())
        }
    }

    /// Notes that another generator needs this one as the home.
    pub(super) fn start_as_invited(&mut self) {
        self.entry.as_helper.is_invited = true;
        self.update_order();
        self.claim_if_first();
    }
}

fn newer(one: Option<TenantState>, other: Option<TenantState>) -> Option<TenantState> {
    one.into_iter().chain(other).max_by_key(version_of)
}
