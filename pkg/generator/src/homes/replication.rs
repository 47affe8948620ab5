//! Replication: the home copies its state to the next generator before it sends the samples.
//!
//! So the next home never continues with lower values or earlier times than a receiver has seen. And a home that
//! was replaced learns it before it writes, because its copy is rejected.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use model::ClockState;
use proto::cluster::home_request::Kind;
use proto::cluster::{HomeAnswer, HomeOutcome, TenantState};
use telemetry::Expected as _;

use super::calls::{Ticket, answer};
use super::tenant_home::{MEMORY_TIME, Pause, Step, Version};
use crate::instance::{CollectionKind, HeldSamples, Instance};

/// How long samples wait for the confirmation of their copy.
pub(super) const CONFIRMATION_TIME: Duration = Duration::from_secs(1);

/// The pause after a failed copy.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The longest delay of a collection for a move that does not happen.
const MAX_COLLECTION_DELAY: Duration = Duration::from_secs(1);

/// A copy is kept for at least this number of collection intervals.
const COPY_INTERVALS: u32 = 3;

/// How long the home remembers the last increments of a helper, in milliseconds.
const APPLIED_MEMORY_MS: i64 = 60 * 60_000;

/// A copy on its way to the next generator, and what waits for it.
#[derive(Debug)]
pub(super) struct Copying {
    state: TenantState,
    samples: Vec<HeldSamples>,
    scrapes: Vec<mpsc::SyncSender<Bytes>>,
    /// Keeps an idle instance from being removed before its last samples are in the spool.
    instance: Arc<Instance>,
    /// The number of spans since the previous copy.
    spans: u64,
    started: Instant,
    /// When it was sent, while it waits for the answer.
    sent: Option<Instant>,
    retry_pause: Pause,
}

/// The state of a tenant on a generator that is not its home.
#[derive(Debug)]
pub(super) struct StoredCopy {
    pub(super) state: TenantState,
    /// The id and incarnation of the home that sent it. `None` if this generator was the home.
    pub(super) source: Option<(Arc<str>, u64)>,
    /// The number of its spans that no other generator has.
    pub(super) unique_spans: u64,
    expires: Instant,
}

impl Step<'_> {
    /// Does the periodic collection.
    pub(super) fn collect(&mut self) {
        if self.home().is_some() {
            self.entry.as_home.due_since.get_or_insert(self.now);
            self.update_order();
            self.start_copy_if_due();
        } else if let Some(helper) = self.helper() {
            helper.collect(CollectionKind::Held);
        }
    }

    /// Sends a snapshot to a scrape once the next generator has it.
    pub(super) fn add_scrape(&mut self, scrape: mpsc::SyncSender<Bytes>) {
        if self.home().is_some() {
            self.entry.as_home.scrapes.push(scrape);
            self.update_order();
            self.start_copy_if_due();
        }
    }

    /// Starts a copy, with a collection if one is due.
    pub(super) fn start_copy_if_due(&mut self) {
        let (now, is_stopping) = (self.now, self.is_stopping());
        let home = &self.entry.as_home;
        let is_due = home.due_since.is_some() || home.needs_copy || !home.scrapes.is_empty();
        let is_late = |since| now.saturating_duration_since(since) >= MAX_COLLECTION_DELAY;
        let may_start =
            home.move_pause.is_over(now) || home.due_since.is_some_and(is_late) || is_stopping;
        if !is_due || !may_start || home.copying.is_some() || home.has_ended {
            return;
        }
        let Some(instance) = self.home() else { return };
        let has_time = match self.tenants.dependencies.clock.state() {
            ClockState::Trusted => true,
            ClockState::Wrong { .. } => is_stopping,
            ClockState::Unchecked => false,
        };
        let home = &mut self.entry.as_home;
        let collects = home.due_since.take().is_some() && has_time;
        let collected = collects.then(|| instance.collect(CollectionKind::Held));
        let samples = collected.flatten().map(|it| it.held);
        if !std::mem::take(&mut home.needs_copy) && samples.is_none() && home.scrapes.is_empty() {
            return;
        }
        let spans = instance.role().take_uncopied_spans();
        // The state follows the collection, so its values are at least those of the samples.
        let state = self.complete_state(instance.role().state());
        self.entry.as_home.copying = Some(Copying {
            state,
            samples: samples.unwrap_or_default(),
            scrapes: std::mem::take(&mut self.entry.as_home.scrapes),
            instance,
            spans,
            started: now,
            sent: None,
            retry_pause: Pause::default(),
        });
        self.continue_copy();
    }

    /// Gives a state the next version, and the increments that it contains.
    fn complete_state(&mut self, state: TenantState) -> TenantState {
        let home = &mut self.entry.as_home;
        let oldest_ms = self.tenants.now_ms() - APPLIED_MEMORY_MS;
        home.applied
            .retain(|applied| applied.applied_ms >= oldest_ms);
        home.version.number += 1;
        TenantState {
            version: Some(home.version.into()),
            applied: home.applied.clone(),
            ..state
        }
    }

    /// Returns the generators that can get a copy, in the tenant's order.
    fn successors(&self) -> Vec<Arc<str>> {
        let order = self.entry.order.iter();
        order
            .filter(|id| **id != self.state.identity.id)
            .cloned()
            .collect()
    }

    /// Sends the copy, or the samples without it if no generator confirms it.
    pub(super) fn continue_copy(&mut self) {
        let copying = self.entry.as_home.copying.as_ref();
        if copying.is_none_or(|it| it.sent.is_some()) {
            return;
        }
        let successors = self.successors();
        let home = &mut self.entry.as_home;
        let Some(copying) = home.copying.as_mut().expected() else {
            return;
        };
        let is_late = self.now.saturating_duration_since(copying.started) >= CONFIRMATION_TIME;
        if (successors.is_empty() || is_late && home.failures > 0)
            && self.view.may_write_unconfirmed(self.now)
        {
            if !successors.is_empty() && !copying.samples.is_empty() {
                home.needs_copy = successors.len() > 1;
                self.state.metrics.unconfirmed_collections.inc();
                if let Some(suppressed) = self.state.unconfirmed_log.admit() {
                    tracing::warn!(
                        tenant = %self.tenant,
                        suppressed,
                        "the next generator did not confirm the copy of a tenant's state within a second, sending \
                         the samples anyway; a crash of this generator would reset its counters"
                    );
                }
            }
            self.publish(None);
        } else if let Some(to) = successors
            .iter()
            .cycle()
            .nth(home.failures % successors.len().max(1))
            && copying.retry_pause.is_over(self.now)
        {
            copying.sent = Some(self.now);
            if !home.holders.contains(to) {
                home.holders.push(Arc::clone(to));
            }
            let (kind, ticket) = (
                Kind::Copy(copying.state.clone()),
                Ticket::Copy(home.version),
            );
            self.send(to, kind, ticket);
        }
    }

    /// Handles the answer to a copy.
    pub(super) fn copy_answered(&mut self, by: &Arc<str>, version: Version, answer: &HomeAnswer) {
        let is_home = self.home().is_some();
        let home = &mut self.entry.as_home;
        let Some(copying) = home
            .copying
            .as_mut()
            .filter(|_| is_home && home.version == version)
        else {
            return;
        };
        match answer.outcome() {
            // Another generator may have taken over since it gave this answer.
            HomeOutcome::Accepted
                if copying
                    .sent
                    .is_some_and(|sent| self.view.was_frozen_since(sent, self.now)) =>
            {
                copying.sent = None;
                self.continue_copy();
            }
            HomeOutcome::Accepted => self.publish(Some(by)),
            // Another generator is the home, or tries to become it.
            HomeOutcome::Rejected => self.step_down(),
            HomeOutcome::Occupied | HomeOutcome::Unavailable => {
                copying.sent = None;
                copying.retry_pause.set(self.now + RETRY_PAUSE);
                home.failures += 1;
                self.continue_copy();
            }
        }
    }

    /// Sends the samples of the copy, and tells generators with older copies to delete them.
    pub(super) fn publish(&mut self, confirmed_by: Option<&Arc<str>>) {
        let home = &mut self.entry.as_home;
        let Some(copying) = home.copying.take() else {
            return;
        };
        // Distributors could mistake the copy for a scrape for that of a collection just after it.
        if confirmed_by.is_some() && !copying.samples.is_empty() {
            let age = self.now.saturating_duration_since(copying.started);
            copying.instance.role().note_confirmed_copy(age);
        }
        for samples in &copying.samples {
            self.state
                .outlet
                .append(self.tenant, &copying.instance, samples);
        }
        for scrape in copying.scrapes {
            // Fails if the scrape has timed out.
            let _ = scrape.try_send(copying.state.registry.clone());
        }
        let version = home.version;
        home.published = Some(version);
        home.confirmed_by =
            confirmed_by.and_then(|id| Some((Arc::clone(id), self.view.member(id)?.incarnation)));
        // Continuing from an older copy would look like a reset followed by a burst of requests.
        let holders = std::mem::replace(
            &mut home.holders,
            confirmed_by.cloned().into_iter().collect(),
        );
        for holder in holders
            .iter()
            .filter(|holder| Some(*holder) != confirmed_by)
        {
            self.send(holder, Kind::Forget(version.into()), Ticket::Forget);
        }
    }

    /// Makes a new copy if the generator with the last one is gone.
    pub(super) fn replace_lost_copy(&mut self) {
        let home = &self.entry.as_home;
        let is_there = home.confirmed_by.as_ref().is_some_and(|(id, incarnation)| {
            self.view.is_active(id)
                && self
                    .view
                    .member(id)
                    .is_some_and(|it| it.incarnation == *incarnation)
        });
        if !is_there
            && home.published.is_some()
            && home.copying.is_none()
            && !self.successors().is_empty()
        {
            self.entry.as_home.needs_copy = true;
        }
    }

    /// Makes the home a helper. Its state stays here as a copy, for the next home.
    pub(super) fn step_down(&mut self) {
        let Some(instance) = self.home() else { return };
        let (state, spans) = instance.role().become_helper();
        let state = self.complete_state(state);
        let home = std::mem::take(&mut self.entry.as_home);
        let unique_spans = spans + home.copying.map_or(0, |copying| copying.spans);
        self.store_copy(state, None, unique_spans);
        tracing::debug!(tenant = %self.tenant, "this generator is no longer the home of a tenant");
    }

    /// Answers a copy from the home.
    pub(super) fn answer_copy(&mut self, sender: &Arc<str>, state: TenantState) -> HomeAnswer {
        let version = version_of(&state);
        let is_old = match self.home() {
            Some(_) => version.term <= self.entry.as_home.version.term,
            None => version.term < self.highest_term(),
        };
        if is_old {
            self.update_order();
            // Its claim may not have reached the sender, and the takeover needs the newest state.
            if self.home().is_none() && self.is_first() {
                self.keep_if_newer(sender, state);
            }
            return answer(HomeOutcome::Rejected, self.highest_term());
        }
        self.step_down();
        self.entry.as_helper.home = Some(Arc::clone(sender));
        self.keep_if_newer(sender, state);
        answer(HomeOutcome::Accepted, version.term)
    }

    fn keep_if_newer(&mut self, sender: &Arc<str>, state: TenantState) {
        self.forget_copy_before(version_of(&state));
        if self.entry.copy.is_none() {
            let incarnation = self.view.member(sender).map_or(0, |it| it.incarnation);
            // The bytes are parts of a message with other tenants, which they would keep in memory.
            let state = TenantState {
                registry: Bytes::copy_from_slice(&state.registry),
                pushes: Bytes::copy_from_slice(&state.pushes),
                learned: Bytes::copy_from_slice(&state.learned),
                ..state
            };
            self.store_copy(state, Some((Arc::clone(sender), incarnation)), 0);
        }
    }

    pub(super) fn store_copy(
        &mut self,
        state: TenantState,
        source: Option<(Arc<str>, u64)>,
        unique_spans: u64,
    ) {
        let interval = self
            .tenants
            .config_of(self.tenant)
            .registry
            .collection_interval;
        let lifetime = MEMORY_TIME.max(interval.saturating_mul(COPY_INTERVALS));
        self.entry.copy = Some(StoredCopy {
            state,
            source,
            unique_spans,
            expires: self
                .now
                .checked_add(lifetime)
                .unwrap_or(self.now + MEMORY_TIME),
        });
    }

    /// Deletes the copy if it is older than a version.
    pub(super) fn forget_copy_before(&mut self, version: Version) {
        let copy = self
            .entry
            .copy
            .take_if(|copy| version_of(&copy.state) < version);
        self.count_lost(copy);
    }

    /// Deletes the copy if it is too old. An own state waits for as long as no generator is active.
    pub(super) fn expire_copy(&mut self) {
        let has_taker = !self.entry.order.is_empty();
        let is_expired = |copy: &mut StoredCopy| {
            self.now >= copy.expires && (has_taker || copy.source.is_some())
        };
        let copy = self.entry.copy.take_if(is_expired);
        self.count_lost(copy);
    }

    /// Counts the spans that only a deleted copy had.
    pub(super) fn count_lost(&self, copy: Option<StoredCopy>) {
        let Some(spans) = copy
            .map(|copy| copy.unique_spans)
            .filter(|spans| *spans > 0)
        else {
            return;
        };
        self.state.metrics.spans_lost.inc_by(spans);
        if let Some(suppressed) = self.state.loss_log.admit() {
            tracing::error!(
                tenant = %self.tenant,
                spans,
                suppressed,
                "this generator was replaced as the home of a tenant while it was out of reach; the spans since \
                 its last copy are lost"
            );
        }
    }

    /// Returns the highest term that this generator has seen.
    pub(super) fn highest_term(&self) -> u64 {
        let of_copy = self
            .entry
            .copy
            .as_ref()
            .map_or(0, |copy| version_of(&copy.state).term);
        self.entry.promised.max(of_copy)
    }
}

pub(super) fn version_of(state: &TenantState) -> Version {
    state.version.unwrap_or_default().into()
}
