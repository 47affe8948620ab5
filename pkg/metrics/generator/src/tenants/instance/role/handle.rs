//! The operations of the home protocol on an instance: states, increments and changes of the role.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use processors::labels::INSTANCE_LABEL;
use processors::span_ledger::Ledger;
use proto::cluster::{Increments, TenantState};
use registry::{Limits, Registry, RestoreError, Snapshot, SnapshotHeader};
use telemetry::Expected as _;

use super::{Helper, Home, Role};
use crate::push::aggregator::external_labels;
use crate::tenant_settings::{helper_limits, limits};
use crate::tenants::instance::locks::{Ingest, Paused};
use crate::tenants::instance::state::Purpose;
use crate::tenants::instance::{Instance, restore_series, saved_labels};
use crate::time::{CorrectedTime, CpuStopwatch, TenantTime, WallTime};

/// How long a helper keeps a label set without spans, in milliseconds.
const HELPER_IDLE_MS: i64 = 60_000;

/// The number of new label sets at which a helper sends its increments early.
const FULL_LABEL_SETS: u64 = 10_000;

/// An instance as the home or a helper of its tenant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoleHandle<'a>(pub(super) &'a Instance);

/// A restored registry, with the header of its snapshot.
pub(crate) type Restored = (Registry, SnapshotHeader);

impl RoleHandle<'_> {
    /// Returns the time at which it became the home, in milliseconds since the Unix epoch; 0 for a helper.
    pub(crate) fn home_since_ms(self) -> i64 {
        self.0.with_home(|home| home.since_ms).unwrap_or(0)
    }

    /// Returns the state of a home, without what [`Homes`](crate::Homes) adds to it.
    pub(crate) fn state(self) -> TenantState {
        self.0.cut(Purpose::Copy).state
    }

    /// Makes a home a helper. Returns its final state, and the number of spans that no copy has.
    pub(crate) fn become_helper(self) -> (TenantState, u64) {
        let Self(instance) = self;
        let mut exclusive = instance.locks.exclusive();
        // The activity starts anew with the next registry.
        let activity = instance.activity.export();
        let paused = exclusive.pause();
        let (learned, spans) = (
            instance.learned_targets().export(),
            self.take_uncopied_spans(),
        );
        // Pushes stay paused until the registry is replaced. Counts in between would be in neither the state nor
        // the increments. They block threads for I/O, so they must not wait while the series are encoded.
        let cut = instance.cut_with(paused, Purpose::HandOver, |paused| {
            if instance.has_positions() {
                instance.waiting_spans().leave_to_next_home(&paused);
            }
            instance.stream_clock().stop();
            // The final state has the usage.
            instance.usage.take();
            instance.metrics.usage(None);
            self.start_increments(&paused);
        });
        // Only a final state has baselines: a successor that continues it knows that no later sample exists.
        let writer = instance.collector.writer.as_ref();
        let state = TenantState {
            baselines: writer.map(|it| it.export_baselines()).unwrap_or_default(),
            activity,
            learned,
            ..cut.state
        };
        (state, spans)
    }

    /// Reads the series of a state.
    ///
    /// # Errors
    ///
    /// [`RestoreError`].
    pub(crate) fn restore(self, state: &TenantState) -> Result<Restored, RestoreError> {
        let (instance, snapshot) = (self.0, self.open(&state.registry)?);
        let header = snapshot.header().clone();
        let (registry, _) = restore_series(
            state,
            snapshot,
            &instance.config(),
            instance.max_lanes,
            CorrectedTime::now(&instance.clock),
        )?;
        Ok((registry, header))
    }

    fn open(self, snapshot: &[u8]) -> Result<Snapshot<&[u8]>, RestoreError> {
        let snapshot = Snapshot::open(snapshot)?;
        match snapshot.header().tenant == self.0.aggregator().identity.tenant {
            true => Ok(snapshot),
            false => Err(RestoreError::damaged("it belongs to another tenant")),
        }
    }

    /// Makes a helper the home. It continues a state if there is one, and adds its own increments. All its
    /// samples follow `after_ms`, except for those that the former home has left, from `inherited_ms` on. Returns
    /// the number of series whose increments were rejected.
    pub(crate) fn become_home(
        self,
        state: Option<(Restored, &TenantState)>,
        after_ms: i64,
        inherited_ms: i64,
    ) -> u64 {
        let (instance, collector) = (self.0, &self.0.collector);
        let mut exclusive = instance.locks.exclusive();
        let mut paused = exclusive.pause();
        let (increments, limits) = (instance.registry(), limits(&instance.config()));
        let now = CorrectedTime::now(&instance.clock);
        collector.start_series_after(TenantTime::from_ms(after_ms));
        // The tenant may have been without a home for long. Its series must not end before their counts are in a
        // sample.
        paused.collections.collector.keep_idle_series_once();
        let baselines = state.as_ref().map_or(&[][..], |&(_, it)| &it.baselines);
        let (registry, continued) = match state {
            Some(((registry, header), state)) => {
                registry.set_limits(limits);
                (registry, Some((header, state)))
            }
            None => (Registry::new(limits, instance.max_lanes), None),
        };
        // The registry comes first, so that a thread that sees a home finds its series.
        instance.replace_registry(&paused, registry);
        instance.role.store(Arc::new(Role::Home(Home {
            since_ms: now.ms(),
            ..Home::default()
        })));
        if let Some((header, state)) = continued {
            instance.continue_from(&mut paused, &header, state);
            instance.repeat_last_sample_of_backlog(&header);
        }
        instance.stream_clock().start_if_offered(now.ms());
        // With event time, the samples of a backlog must be able to lie in the past.
        if !instance.stream_clock().is_on() {
            collector.start_series_after(now.to_tenant_time().previous());
        }
        // A helper can have millions of series.
        drop(paused);
        let rejected = self.add_registry(&exclusive.ingest(), &increments);
        if let Some(writer) = &collector.writer {
            writer.take_over(
                inherited_ms.min(collector.last_sample().ms() + 1),
                baselines,
            );
        }
        rejected
    }

    /// Continues with the empty registry of a helper.
    fn start_increments(self, paused: &Paused<'_>) {
        let Self(instance) = self;
        let registry =
            Registry::for_increments(helper_limits(&instance.config()), instance.max_lanes);
        // The role comes first, so that the registry of a helper never belongs to a home.
        instance
            .role
            .store(Arc::new(Role::Helper(Helper::default())));
        instance.replace_registry(paused, registry);
        let updates = instance.registry().updates();
        instance.with_helper(|it| it.taken_updates.store(updates, Ordering::Relaxed));
    }

    /// Ends series that a cluster of the first 0.1.0 has saved, and becomes a helper. They had a label with the id of
    /// this generator, and other generators have their own, so they cannot continue.
    pub(crate) fn end_series_of_this_generator(self, saved: CorrectedTime) {
        let Self(instance) = self;
        let mut exclusive = instance.locks.exclusive();
        let paused = exclusive.pause();
        let (aggregator, collector) = (instance.aggregator(), &instance.collector);
        let mut config = (*aggregator.config).clone();
        if config.registry.instance_label_name.is_empty() {
            INSTANCE_LABEL.clone_into(&mut config.registry.instance_label_name);
        }
        let labels = external_labels(&aggregator.identity, &config);
        collector.end_restored_series(
            &mut paused.collections.collector,
            &aggregator,
            &labels,
            saved,
        );
        self.start_increments(&paused);
    }

    /// Returns a registry with the series of a state, for a scrape.
    ///
    /// # Errors
    ///
    /// [`RestoreError`].
    pub(crate) fn registry_of(self, state: &TenantState) -> Result<Arc<Registry>, RestoreError> {
        // With the tenant's limits, postponed buckets stay postponed.
        let (registry, _) =
            Registry::restore(limits(&self.0.config()), 1, self.open(&state.registry)?, 0)?;
        registry.restore_unscraped(&state.unscraped)?;
        // It gets no spans, so only last values need the index by final labels.
        let labels = saved_labels(state).filter(|_| !state.unscraped.is_empty());
        registry.init_external_labels(&labels.unwrap_or_default());
        // The settings give the tables their help texts.
        let now_ms = self.0.clock.unix_millis();
        Ok(self.0.aggregator().with_registry(registry, now_ms).registry)
    }

    /// Returns whether a helper has received spans or counted anything since its last increments.
    pub(crate) fn has_increments(self) -> bool {
        let taken = self
            .0
            .with_helper(|it| it.taken_updates.load(Ordering::Relaxed));
        self.0.counters.uncopied_spans.load(Ordering::Relaxed) > 0
            || self.0.aggregator().registry.updates() > taken.unwrap_or(0).max(1)
            || self.0.usage.spans() > 0
    }

    /// Returns whether a helper has so many new label sets that it should not wait to send them.
    pub(crate) fn is_full(self) -> bool {
        let taken = self
            .0
            .with_helper(|it| it.taken_label_sets.load(Ordering::Relaxed));
        taken.is_some_and(|taken| {
            self.0.aggregator().registry.active().entities >= taken + FULL_LABEL_SETS
        })
    }

    /// Removes and returns the counts of a helper, with their number of spans; `None` if there are none. Frees
    /// idle label sets.
    pub(crate) fn take_increments(self) -> Option<(Increments, u64)> {
        let _exclusive = self.0.locks.exclusive();
        let role = self.0.role.load();
        let Role::Helper(helper) = &**role else {
            return None;
        };
        let (registry, header) = (self.0.registry(), self.0.snapshot_header(0));
        // Noted before the counts are taken, so that a push in between makes `has_increments` true.
        helper
            .taken_updates
            .store(registry.updates(), Ordering::Relaxed);
        let spans = self.take_uncopied_spans();
        let (active, limits) = (registry.active(), helper_limits(&self.0.config()));
        let is_crowded = |active: u64, limit: u64| limit != 0 && active > limit / 2;
        let is_crowded = is_crowded(active.series, limits.max_active_series)
            || is_crowded(active.entities, limits.max_active_entities);
        // Near its limits a helper frees all label sets, because only the home should decide which series overflow.
        let idle_since_ms = match is_crowded {
            true => i64::MAX,
            false => header.saved_ms - HELPER_IDLE_MS,
        };
        let mut snapshot = Vec::new();
        // Writing to memory cannot fail.
        let stats = registry.take_increments(&header, idle_since_ms, &mut snapshot);
        let stats = stats.ok().expected()?;
        helper
            .taken_label_sets
            .store(registry.active().entities, Ordering::Relaxed);
        let counts = Increments {
            registry: snapshot.into(),
            usage: self.0.usage.take(),
            ..Increments::default()
        };
        (stats.entities > 0 || !counts.usage.is_empty()).then_some((counts, spans))
    }

    /// Adds the increments of a helper to the series of a home. Returns the number of series whose counts were
    /// rejected.
    ///
    /// # Errors
    ///
    /// [`RestoreError`]. Then nothing was added.
    pub(crate) fn add_increments(self, snapshot: &[u8], spans: u64) -> Result<u64, RestoreError> {
        let start = CpuStopwatch::start();
        let (increments, _) = Registry::restore(Limits::default(), 1, self.open(snapshot)?, 0)?;
        // Helpers count no records from Kafka, so these spans came in direct pushes.
        if spans > 0 {
            self.0
                .stream_clock()
                .note_direct_push(self.0.clock.unix_millis());
        }
        self.add_uncopied_spans(spans);
        let rejected = self.add_registry(&self.0.locks.ingest(), &increments);
        // Without this time, helpers would always seem to relieve the home.
        self.add_busy_time(start.elapsed());
        Ok(rejected)
    }

    fn add_registry(self, _: &Ingest, increments: &Registry) -> u64 {
        self.0.collector.note_push(WallTime::now(&self.0.clock));
        let added = self
            .0
            .registry()
            .add_increments(increments, self.0.tenant_time().ms());
        self.0.metrics.settled(&Ledger {
            overflowed: added.overflowed_spans,
            ..Ledger::default()
        });
        added.rejected_series
    }

    /// Counts spans that no other generator has.
    pub(crate) fn add_uncopied_spans(self, spans: u64) {
        self.0
            .counters
            .uncopied_spans
            .fetch_add(spans, Ordering::Relaxed);
    }

    /// Returns the number of these spans. Outside a cluster it only grows.
    pub(crate) fn uncopied_spans(self) -> u64 {
        self.0.counters.uncopied_spans.load(Ordering::Relaxed)
    }

    /// Returns the number of these spans, and counts from 0 again.
    pub(crate) fn take_uncopied_spans(self) -> u64 {
        self.0.counters.uncopied_spans.swap(0, Ordering::Relaxed)
    }

    /// Records that another generator has confirmed a copy of this age.
    pub(crate) fn note_confirmed_copy(self, age: Duration) {
        let copied_ms = self.0.clock.unix_millis() - age.as_millis() as i64;
        self.0
            .with_home(|home| home.copied_ms.store(copied_ms, Ordering::Relaxed));
    }

    /// Returns the age of the last confirmed copy; `None` for a helper, or if the clock was set back since.
    pub(crate) fn copy_age(self) -> Option<Duration> {
        let copied_ms = self
            .0
            .with_home(|it| it.copied_ms.load(Ordering::Relaxed))?;
        let age_ms = self.0.clock.unix_millis() - copied_ms;
        u64::try_from(age_ms).ok().map(Duration::from_millis)
    }

    /// Counts CPU time that the tenant's spans took.
    pub(crate) fn add_busy_time(self, time: Duration) {
        let nanos = time.as_nanos() as u64;
        self.0
            .counters
            .busy_nanos
            .fetch_add(nanos, Ordering::Relaxed);
    }

    /// Returns that time since the last call.
    pub(crate) fn take_busy_time(self) -> Duration {
        Duration::from_nanos(self.0.counters.busy_nanos.swap(0, Ordering::Relaxed))
    }
}
