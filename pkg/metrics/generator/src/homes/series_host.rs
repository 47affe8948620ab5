//! A tenant's instance as the [`Host`] of its state machine.

mod reports;
mod states;

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use homes::{Collection, Event, Host, Increments, Need, Request, Snapshot, Ticket, View};
use model::{ClockState, TenantId};
use overrides::Processor;
use proto::cluster::home_request::Kind;
use proto::cluster::{AppliedIncrements, TenantState};
use telemetry::error_chain;

use self::states::CollectedState;
use super::copy_patches::CopyPatches;
use super::shared_targets::SharedTargets;
use super::{Homes, wire};
use crate::collection::{CollectionKind, HeldSamples};
use crate::memory::{self, TenantMemory};
use crate::spill::Spill;
use crate::state::increments::{counts_body, counts_of};
use crate::state::pieces;
use crate::tenants::instance::{CopyFingerprint, Instance};
use crate::tenants::round::{Round, SafeState};
use crate::time::CorrectedTime;
use crate::time::stream_clock::LastSamples;

/// The most collections in a final state.
const MAX_UNWRITTEN: usize = 6;

/// The state of the host between steps.
#[derive(Debug, Default)]
pub(super) struct Series {
    /// Scrapes that wait for the next round.
    pub(super) scrapes: Vec<mpsc::SyncSender<SafeState>>,
    held: Option<Box<Held>>,
    collected: Option<Box<CollectedState>>,
    /// The samples of rounds that were given up, also by a former home, oldest first. The next round has them.
    unwritten: Vec<HeldSamples>,
    /// When this home last added samples to an empty spool. Before that, the spool can have a former home's backlog.
    spooled_since: Option<Duration>,
    pub(super) applied: Vec<AppliedIncrements>,
    pub(super) targets: SharedTargets,
    pub(super) patches: CopyPatches,
    pub(super) memory: TenantMemory,
    /// The size of the last own state, or of a larger one that is here or that another generator has reported since.
    pub(super) state_bytes: usize,
    /// Whether the series have ended at a stop, and how many they were.
    pub(super) has_ended: bool,
    pub(super) ended: u64,
}

/// A round that no quorum has confirmed yet.
#[derive(Debug)]
struct Held {
    round: Round,
    /// Keeps an idle instance from being removed before its last samples are in the spool.
    instance: Arc<Instance>,
    since: Duration,
    /// The tenant before the round's collection; `None` without one, or if its state cannot be repeated.
    fingerprint: Option<CopyFingerprint>,
}

/// The host for one step.
pub(super) struct SeriesHost<'a> {
    pub(super) homes: &'a Homes,
    pub(super) tenant: &'a TenantId,
    pub(super) instance: Option<Arc<Instance>>,
    pub(super) series: &'a mut Series,
    pub(super) spill: &'a mut Spill,
    pub(super) view: &'a View,
    pub(super) now: Duration,
}

impl Series {
    /// Gives up the round that waits for a quorum. Its scrapes fail, and its samples wait for the next one.
    pub(super) fn end_round(&mut self) {
        self.scrapes.clear();
        if let Some(held) = self.held.take() {
            // No destination has these values yet. A series that ended now would be missing in the final state.
            held.instance.keep_idle_series_once();
            self.unwritten.extend(held.round.into_samples());
        }
    }
}

impl<'a> SeriesHost<'a> {
    /// Returns this step as the tenant's memory needs it.
    pub(super) fn memory_step(&self) -> memory::Step<'a> {
        memory::Step {
            memory: &self.homes.state.memory,
            tenant: self.tenant,
            view: self.view,
            now: self.now,
        }
    }

    /// Returns the instance if it has the tenant's series.
    pub(super) fn home(&self) -> Option<Arc<Instance>> {
        self.instance.clone().filter(|instance| instance.is_home())
    }

    /// Returns the instance if its new counts are for a home.
    fn helper(&self) -> Option<&Instance> {
        self.instance
            .as_deref()
            .filter(|instance| !instance.is_home() && !instance.fallback().is_on())
    }

    fn corrected_time(&self) -> CorrectedTime {
        self.homes.tenants.corrected_time()
    }

    fn is_stopping(&self) -> bool {
        self.homes.state.is_stopping.load(Ordering::Relaxed)
    }

    /// Reads a state, unless it is empty or older than the tenant's last deletion. Its holder may have missed that.
    fn read(&self, body: &Bytes) -> Option<TenantState> {
        let state = wire::body(body);
        let is_deleted = self
            .homes
            .tenants
            .states_deleted_until(self.tenant)
            .is_some_and(|deleted| {
                registry::Snapshot::open(&state.registry[..]).is_ok_and(|snapshot| {
                    CorrectedTime::from_ms(snapshot.header().saved_ms) <= deleted
                })
            });
        (!is_deleted && !state.registry.is_empty()).then_some(state)
    }

    /// Notes increments that their helper may also send to the next home. Returns whether they are new.
    fn note_applied(&mut self, source: &str, (incarnation, sequence): (u64, u64)) -> bool {
        let applied_ms = self.corrected_time().ms();
        let applied = &mut self.series.applied;
        let is_of_source =
            |last: &AppliedIncrements| last.source == source && last.incarnation == incarnation;
        if applied
            .iter()
            .any(|last| is_of_source(last) && last.sequence >= sequence)
        {
            return false;
        }
        applied.retain(|last| !is_of_source(last));
        applied.push(AppliedIncrements {
            source: source.to_owned(),
            incarnation,
            sequence,
            applied_ms,
        });
        true
    }

    /// Reads the samples that the home of a state could not write, and returns them with the time of the oldest.
    fn read_unwritten(&self, state: &TenantState) -> (Vec<HeldSamples>, i64) {
        let decoded = state
            .unwritten
            .iter()
            .map(|bytes| HeldSamples::decode(bytes));
        let Ok((samples, summaries)) = decoded.collect::<Result<(Vec<_>, Vec<_>), _>>() else {
            self.report_dropped_samples();
            return (Vec::new(), i64::MAX);
        };
        let times = summaries.iter().map(|summary| summary.oldest_ms);
        (samples, times.min().unwrap_or(i64::MAX))
    }
}

impl Host for SeriesHost<'_> {
    fn is_closed(&self) -> bool {
        self.is_stopping() || self.homes.tenants.is_being_deleted(self.tenant)
    }

    fn lacks_processors(&self) -> bool {
        let processors = self.homes.tenants.config_of(self.tenant).processors;
        !processors.iter().any(Processor::makes_series)
    }

    fn needs_copy(&self, body: &Bytes) -> bool {
        let positions = streams::Positions::import(&wire::body(body).positions);
        positions.expires_ms() > Some(self.corrected_time().ms())
    }

    fn is_delivered(&self) -> bool {
        let Homes { state, tenants } = self.homes;
        state.may_leave_samples.load(Ordering::Relaxed)
            || self
                .home()
                .is_some_and(|home| tenants.outlet.is_delivered(self.tenant, &home))
    }

    fn admits_move(&self) -> bool {
        // A stop has a deadline.
        self.view.own.is_leaving || self.homes.state.moves.acquire(self.tenant, self.now)
    }

    fn transfer_time(&self) -> Duration {
        if self.series.state_bytes < pieces::LARGE_BYTES {
            return Duration::ZERO;
        }
        wire::transfer_time(self.series.state_bytes)
    }

    fn reserve(&mut self, need: Need<'_>) -> bool {
        let (step, instance) = (self.memory_step(), &self.instance);
        self.series.memory.reserve(step, need, || {
            let home = instance.as_ref().filter(|it| it.is_home());
            home.map_or(0, |it| it.registry().active().series)
        })
    }

    fn is_full(&self, generator: &str) -> bool {
        self.series.memory.is_full(generator)
    }

    fn now_ms(&self) -> i64 {
        self.corrected_time().ms()
    }

    fn expect_backlog(&mut self, newest: Option<&Bytes>) -> bool {
        let (newest, now_ms) = (newest.map(wire::body), self.corrected_time().ms());
        let is_offered = self.homes.tenants.with_instance(self.tenant, |helper| {
            let clock = helper.stream_clock();
            // The readers may have failed together with the previous home.
            newest
                .iter()
                .for_each(|state| clock.expect_records_after(state));
            clock.is_offered(now_ms)
        });
        is_offered.unwrap_or(false)
    }

    fn raise_sample_bound(&mut self, sample_ms: i64) {
        let uses_kafka = self.homes.tenants.stream_reports.is_used();
        self.homes
            .state
            .voter
            .raise_sample_bound(sample_ms, uses_kafka);
    }

    fn next_number(&mut self) -> u64 {
        self.homes.state.sequence.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn send(&mut self, to: &str, request: Request, ticket: Ticket) {
        let patch = match &request.kind {
            homes::Kind::Copy(state) => {
                let incarnation = self.view.peers.get(to).map_or(0, |it| it.incarnation);
                self.series.patches.patch((to, incarnation), state, ticket)
            }
            _ => None,
        };
        let mut request = wire::request(self.tenant, &self.view.id, request);
        request.kind = patch.map(Kind::Patch).or(request.kind);
        request.full = self.series.memory.full_generators();
        if let Some(Kind::Increments(increments)) = &mut request.kind
            && let Some((helper, home)) = self.instance.as_ref().zip(self.view.peers.get(to))
        {
            self.series
                .targets
                .offer(helper, (to.to_owned(), home.incarnation), increments);
        }
        let Some(request) = self.spill.withhold(to, request, ticket) else {
            return;
        };
        self.homes
            .state
            .outbox
            .add(to, self.tenant, request, ticket, self.series.state_bytes);
    }

    fn become_home(&mut self, state: Option<&Bytes>, after_ms: i64) -> Option<bool> {
        let (tenants, tenant) = (&self.homes.tenants, self.tenant);
        // A generator that has only a copy or an invitation has no instance yet. This call starts one.
        tenants.with_instance(tenant, |_| ()).ok()?;
        self.instance = tenants.get(tenant);
        let role = self.instance.as_ref()?.role();
        let state = state.and_then(|body| self.read(body));
        // The body of an unchanged tenant is older than its last round, and its series have been idle since.
        let state = state.map(|state| TenantState {
            last_sample_ms: after_ms,
            ..state
        });
        let restored = state.as_ref().and_then(|state| {
            let restored = role.restore(state).inspect_err(|error| {
                tenants.dependencies.metrics.restore_failures.inc();
                let error = error_chain(error);
                tracing::warn!(%tenant, %error, "cannot restore the series of a tenant, its counters restart from 0");
            });
            Some((restored.ok()?, state))
        });
        let has_continued = restored.is_some();
        let unwritten = restored
            .as_ref()
            .map(|(_, state)| self.read_unwritten(state));
        let (inherited, inherited_ms) = unwritten.unwrap_or((Vec::new(), i64::MAX));
        let rejected = role.become_home(restored, after_ms, inherited_ms);
        self.report_rejected(&self.view.id, rejected);
        // Only now, because a home takes over the baselines of delta temporality only while no sample is pending.
        self.instance.as_ref()?.fallback().end(tenants);
        self.homes.state.metrics.taken_over(has_continued);
        *self.series = Series {
            applied: state.unwrap_or_default().applied,
            unwritten: inherited,
            memory: self.series.memory.for_home(self.now),
            ..Series::default()
        };
        Some(has_continued)
    }

    fn become_helper(&mut self) -> Option<Snapshot> {
        self.series.end_round();
        (self.series.patches, self.series.collected) = Default::default();
        let mut unwritten = std::mem::take(&mut self.series.unwritten);
        let home = self.home()?;
        unwritten.extend(Round::begin(&home, None, Vec::new()).into_samples());
        // The next collection makes up for all other samples.
        unwritten.retain(|samples| samples.summary().is_loss_after(i64::MAX));
        // Each home that steps down before its first round adds some, and a larger state makes that more likely.
        if unwritten.len() > MAX_UNWRITTEN {
            unwritten.truncate(MAX_UNWRITTEN);
            self.report_dropped_samples();
        }
        let (mut state, spans) = home.role().become_helper();
        // The state says that destinations have these zeros and last values. Only a final state has the samples, so a
        // successor that continues it knows that no other home has written them.
        state.unwritten = unwritten.iter().map(HeldSamples::encode).collect();
        Some(self.snapshot_of(&home, state, spans))
    }

    fn hold(&mut self, collection: Option<Collection>) -> bool {
        let Some(instance) = self.home() else {
            return false;
        };
        let has_time = match self.homes.tenants.dependencies.clock.state() {
            ClockState::Trusted => true,
            ClockState::Wrong { .. } => self.is_stopping(),
            ClockState::Unchecked => false,
        };
        let kind = match collection {
            Some(Collection::End) => Some(CollectionKind::End),
            Some(Collection::Regular) if has_time => Some(CollectionKind::Periodic),
            Some(Collection::Regular) | None => None,
        };
        if self.is_stopping() {
            instance.collector.request_samples();
        }
        // Read first: a push during the collection may add a series whose zero sample is still to come.
        let fingerprint = instance.copy_fingerprint();
        let mut round = Round::begin(&instance, kind, std::mem::take(&mut self.series.scrapes));
        // The next samples change the state, so one from before them must not be repeated afterwards.
        let fingerprint = fingerprint.filter(|_| round.has_collected() && !round.defers_samples());
        // A scrape reads the state, and needs to know which exemplars earlier ones have had.
        if round.has_removals() || round.has_scrapes() {
            self.series.collected = None;
        }
        round.write_first(std::mem::take(&mut self.series.unwritten));
        if kind == Some(CollectionKind::End) {
            (self.series.has_ended, self.series.ended) = (true, round.ended());
        }
        if round.has_samples() {
            instance.stream_clock().note_samples(LastSamples::Held);
        }
        let since = self.now;
        self.series.held = (!round.is_empty()).then(|| {
            Box::new(Held {
                round,
                instance,
                since,
                fingerprint,
            })
        });
        self.series.held.is_some()
    }

    fn snapshot(&mut self) -> Snapshot {
        let home = self.home();
        home.map_or_else(Snapshot::default, |home| self.state_of_round(&home))
    }

    fn write(&mut self, has_copy: bool) {
        let Some(held) = self.series.held.take() else {
            return;
        };
        // Without a copy, the spill file may not know of this state, and would count its spans again.
        if !has_copy && !self.spill.remove_file() {
            return;
        }
        // Distributors could mistake the copy for a scrape for that of a collection just after it.
        if has_copy && (held.round.has_samples() || held.round.defers_samples()) {
            held.instance
                .role()
                .note_confirmed_copy(self.now.saturating_sub(held.since));
        }
        // Waiting for a destination that is behind would only slow down the other tenants of the partitions.
        let mut progress = LastSamples::NotAwaited;
        if self.is_delivered() {
            (self.series.spooled_since, progress) = (Some(self.now), LastSamples::Spooled);
        }
        let has_samples = held.round.has_samples();
        held.round.release(&self.homes.tenants, &held.instance);
        if has_samples {
            held.instance.stream_clock().note_samples(progress);
        }
    }

    fn has_counts(&self) -> bool {
        self.helper()
            .is_some_and(|helper| helper.role().has_increments())
    }

    fn has_urgent_counts(&self) -> bool {
        self.view.own.is_leaving || self.helper().is_some_and(|helper| helper.role().is_full())
    }

    fn take_counts(&mut self) -> Option<(Bytes, u64)> {
        let increments = self.helper()?.role().take_increments();
        self.spill.note_cut(self.now);
        let (counts, spans) = increments?;
        Some((counts_body(counts.registry, counts.usage), spans))
    }

    fn add_counts(&mut self, source: &str, increments: &Increments) {
        let Some(home) = self.home() else { return };
        self.series.collected = None;
        if increments.may_be_repeated() && !self.note_applied(source, increments.id) {
            return;
        }
        if source == self.view.id {
            self.spill.undo_cut();
        }
        let Increments { spans, body, .. } = increments;
        let counts = counts_of(body);
        home.usage.add(&counts.usage);
        // The last spans of a replaced home may have changed no series.
        if counts.registry.is_empty() {
            return;
        }
        // The helper may have new settings already. A home without pushes would apply them only at its next
        // collection, and reject new metrics until then.
        home.update_unless_collecting(&self.homes.tenants.dependencies.overrides);
        match home.role().add_increments(&counts.registry, *spans) {
            Ok(series) => self.report_rejected(source, series),
            // Sending them again would not help.
            Err(error) => self.report_unreadable(source, *spans, &error),
        }
    }

    fn counts_between(&mut self, earlier: &Bytes, later: &Bytes, spans: u64) -> Option<Bytes> {
        let (earlier, later) = (wire::body(earlier), self.read(later)?);
        // The successor has continued the earlier state, which lacks the samples that this home could not write.
        let continued = registry::Snapshot::open(&earlier.registry[..]);
        let continued_ms = continued.map_or(0, |it| it.header().last_sample_ms);
        let mut dropped = later
            .unwritten
            .iter()
            .filter(|it| !earlier.unwritten.contains(it));
        if dropped
            .any(|it| HeldSamples::decode(it).is_ok_and(|(_, it)| it.is_loss_after(continued_ms)))
        {
            self.report_dropped_samples();
        }
        if !later.positions.is_empty() {
            // Readers repeat the records from Kafka at the next home, and the counts of direct pushes cannot be told
            // apart from theirs.
            if spans > 0 {
                self.report(Event::PossiblyLost(spans));
            }
            return None;
        }
        let counts = registry::increments_between(&earlier.registry, &later.registry);
        let counts =
            counts.inspect_err(|error| self.report_unreadable(&self.view.id, spans, error));
        let counts = counts.ok()?;
        if counts.may_lack_counts && spans > 0 {
            let state = &self.homes.state;
            state.metrics.spans_lost.inc_by(spans);
            if let Some(suppressed) = state.loss_log.admit() {
                tracing::error!(
                    tenant = %self.tenant, spans, suppressed,
                    "spans may be missing in some histograms, which restarted while this home was replaced"
                );
            }
        }
        let series = counts.increments.map(Bytes::from).unwrap_or_default();
        let usage = crate::usage::between(&earlier.usage, &later.usage);
        Some(counts_body(series, usage)).filter(|body| !body.is_empty())
    }

    fn report(&mut self, event: Event<'_>) {
        self.report_event(event);
    }
}
