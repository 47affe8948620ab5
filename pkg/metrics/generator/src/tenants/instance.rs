//! A tenant's instance: everything that one generator has of it.
//!
//! The [`Aggregator`] counts spans, and the [`Collector`] makes samples of the series. [`Instance`]
//! owns both, and the [`locks`] that order pushes, collections and changes of settings. [`WaitingSpans`]
//! and [`role`] have its operations for the service graph and for a cluster.

mod billed_samples;
mod due_work;
mod fallback;
mod fingerprint;
mod learned_targets;
mod locks;
mod pending_changes;
mod pushes;
mod role;
mod saving;
mod scrape_marks;
mod state;
mod status;
mod stream_clock;
mod stream_records;
mod tallies;
mod waiting_requests;
mod waiting_spans;
mod warnings;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use diagnostics::attribute_sample::AttributeSample;
use diagnostics::{Activity, ActivityReport, InspectionReport};
use model::{Clock, TenantId};
use overrides::{Overrides, TenantConfig};
use parking_lot::Mutex;
use processors::request_store::RequestSample;
use processors::{Processors, problems};
use registry::{Limits, Registry, RegistryStats, SnapshotHeader};
use span_store::SpanStore;

pub(crate) use self::due_work::DueWork;
use self::fallback::{Fallback, FallbackHandle};
pub(crate) use self::fingerprint::CopyFingerprint;
use self::locks::{Collections, Exclusive, Ingest, Locks, Paused};
use self::role::{PushCounters, Role};
pub(crate) use self::scrape_marks::SCRAPER_PATIENCE_MS;
use self::scrape_marks::ScrapeMarks;
pub(crate) use self::state::{restore_series, saved_labels};
use self::status::Status;
pub use self::status::{TenantLoad, TenantOverview};
use self::waiting_requests::WaitingRequests;
pub use self::waiting_spans::ImportEdgesError;
use self::waiting_spans::WaitingSpans;
use self::warnings::Warnings;
use crate::collection::{Collected, CollectionKind, Collector, CollectorState, HeldSamples};
use crate::dependencies::Dependencies;
use crate::dry_run::inspection::{Inspection, Inspections};
use crate::dry_run::inspection_report;
use crate::dry_run::processor_estimate::Shadow;
use crate::metrics::TenantMetrics;
use crate::push::aggregator::{Aggregator, Identity};
use crate::push::deduplication::PushDeduplicator;
use crate::tenant_settings::{destinations, helper_limits, limits};
use crate::time::TenantTime;
use crate::usage::{Meter, SampleCount};

/// The time without spans after which a tenant without series needs no tally of its usage.
const MIN_IDLE_TIME: Duration = Duration::from_secs(60);

/// The state of one tenant.
#[derive(Debug)]
pub(crate) struct Instance {
    locks: Locks,
    /// Snapshots, because pages and heartbeats must not wait for a lock.
    aggregator: ArcSwap<Aggregator>,
    role: ArcSwap<Role>,
    pub(crate) collector: Collector,
    fallback: Fallback,
    /// In a single process, orders saved states and their samples. It is locked before `locks`.
    files: Mutex<saving::SavedFiles>,
    /// The processors of a trial, which also read the pushes.
    pub(crate) shadow: ArcSwapOption<Shadow>,
    pub(crate) inspections: Inspections,
    pub(crate) attributes: AttributeSample,
    pub(crate) activity: Activity,
    /// The traces from which the activity learns which series of span metrics have requests.
    request_sample: RequestSample,
    pub(crate) scrape_marks: ScrapeMarks,
    pub(crate) usage: Meter,
    counters: PushCounters,
    status: Status,
    pub(crate) metrics: TenantMetrics,
    pub(crate) clock: Clock,
    pub(crate) max_lanes: usize,
    span_store: Option<Arc<SpanStore>>,
}

impl Instance {
    /// Starts a tenant's instance. `registry` can hold restored series.
    pub(crate) fn new(
        tenant: &TenantId,
        dependencies: &Dependencies,
        deduplicator: Option<PushDeduplicator>,
        registry: Registry,
    ) -> Self {
        let config = dependencies.overrides.for_tenant(tenant);
        let remote_write = dependencies.remote_write.as_ref();
        let writer = remote_write.map(|it| it.writer(tenant, &destinations(tenant, &config)));
        let identity = Identity {
            tenant: tenant.clone(),
            instance_label: dependencies.instance_label.clone(),
            fallback_writer: None,
        };
        if let Some(deduplicator) = &deduplicator {
            deduplicator.set_slack(config.ingestion_time_range_slack);
        }
        let now_ms = dependencies.clock.unix_millis();
        let aggregator = Aggregator::new(identity, config, registry, now_ms);
        let metrics = TenantMetrics::new(&dependencies.metrics, tenant);
        note_processors(&aggregator, &metrics);
        let deduplicator = deduplicator.map(Arc::new);
        let collections = Collections {
            collector: CollectorState::new(&dependencies.clock),
            warnings: Warnings::new(),
        };
        Self {
            locks: Locks::new(collections, Ingest { deduplicator }),
            role: ArcSwap::from_pointee(Role::first(&aggregator.registry)),
            activity: Activity::start(dependencies.activity.clone(), aggregator.series(), now_ms),
            aggregator: ArcSwap::from_pointee(aggregator),
            collector: Collector::new(dependencies.clock.clone(), writer),
            fallback: Fallback::new(now_ms),
            files: Mutex::default(),
            shadow: ArcSwapOption::empty(),
            inspections: Inspections::default(),
            attributes: AttributeSample::default(),
            request_sample: RequestSample::default(),
            scrape_marks: ScrapeMarks::default(),
            usage: Meter::new(tenant, dependencies.usage.clone()),
            counters: PushCounters::default(),
            status: Status::new(now_ms),
            metrics,
            clock: dependencies.clock.clone(),
            max_lanes: dependencies.max_lanes,
            span_store: dependencies.span_store.clone(),
        }
    }

    /// Returns the current aggregator. A change of the settings or of the role replaces it.
    pub(crate) fn aggregator(&self) -> Guard<Arc<Aggregator>> {
        self.aggregator.load()
    }

    /// Returns the registry. That of a helper has only increments.
    pub(crate) fn registry(&self) -> Arc<Registry> {
        Arc::clone(&self.aggregator().registry)
    }

    pub(crate) fn config(&self) -> Arc<TenantConfig> {
        Arc::clone(&self.aggregator().config)
    }

    /// Returns what service graphs have learned about the targets of calls.
    pub(crate) fn learned_targets(&self) -> learned_targets::LearnedTargets<'_> {
        learned_targets::LearnedTargets(self)
    }

    pub(crate) fn fallback(&self) -> FallbackHandle<'_> {
        FallbackHandle(self)
    }

    pub(crate) fn waiting_spans(&self) -> WaitingSpans<'_> {
        WaitingSpans(self)
    }

    pub(crate) fn waiting_requests(&self) -> WaitingRequests<'_> {
        WaitingRequests(self)
    }

    /// Runs an operation that adds to the registry. The registry is not replaced until it returns.
    pub(crate) fn update_series<T>(&self, update: impl FnOnce(&Aggregator) -> T) -> T {
        let _ingest = self.locks.ingest();
        update(&self.aggregator())
    }

    /// Applies changed settings for the spans that follow.
    pub(crate) fn update(&self, overrides: &Overrides) {
        if self.changed_config(overrides).is_some() {
            self.apply_settings(&self.locks.exclusive(), overrides);
        }
    }

    /// Does the same for callers that must not wait. During a collection the settings stay as they
    /// are.
    pub(crate) fn update_unless_collecting(&self, overrides: &Overrides) {
        if self.changed_config(overrides).is_some()
            && let Some(exclusive) = self.locks.try_exclusive()
        {
            self.apply_settings(&exclusive, overrides);
        }
    }

    fn changed_config(&self, overrides: &Overrides) -> Option<Arc<TenantConfig>> {
        let current = self.aggregator();
        let config = overrides.for_tenant(&current.identity.tenant);
        if Arc::ptr_eq(&current.config, &config) {
            return None;
        }
        self.due_settings(&current, config)
    }

    fn apply_settings(&self, exclusive: &Exclusive<'_>, overrides: &Overrides) {
        // Read again under the lock: a caller that had to wait for it must not restore older
        // settings.
        let Some(config) = self.changed_config(overrides) else {
            return;
        };
        let before = self.aggregator.load_full();
        before.registry.set_limits(match self.is_home() {
            true => limits(&config),
            false => helper_limits(&config),
        });
        if let Some(writer) = &self.collector.writer {
            writer.set_destinations(&destinations(&before.identity.tenant, &config));
        }
        if let Some(deduplicator) = &exclusive.ingest().deduplicator {
            deduplicator.set_slack(config.ingestion_time_range_slack);
        }
        // Waiting requests have their labels already, so they must count before series with those labels end.
        if before.requests.items() > 0 && !before.labels_requests_like(&Processors::shared(&config))
        {
            self.waiting_requests().flush_to(&before);
        }
        let next = Arc::new(before.with_config(config, self.tenant_time().ms()));
        if before.request_rules().is_none() {
            next.requests.clear();
        }
        if before.edge_rules().is_none() {
            // Pushes that were in progress when service graphs were switched off may have left
            // some.
            next.edges.clear();
        }
        note_processors(&next, &self.metrics);
        self.aggregator.store(Arc::clone(&next));
        self.collector.wake();
        if next.edge_rules().is_none() {
            next.edges.clear();
        }
        tracing::info!(tenant = %next.identity.tenant, "settings changed");
    }

    /// Continues with another registry.
    fn replace_registry(&self, _: &Paused<'_>, registry: Registry) {
        let now_ms = self.clock.unix_millis();
        let next = self.aggregator().with_registry(registry, now_ms);
        self.activity.restart(next.series(), now_ms);
        self.metrics.registry.replaced();
        self.collector.request_samples();
        self.collector.wake();
        self.aggregator.store(Arc::new(next));
    }

    /// Does the periodic work for the tenant, and collects its series. Returns `None` if there was
    /// nothing to collect. That is always so after the last collection.
    pub(crate) fn collect(&self, kind: CollectionKind) -> Option<Collected> {
        // Expiry comes first, so that this collection has the calls that count without a counterpart.
        self.waiting_spans().expire();
        self.expire_sample();
        self.with_positions(|it| it.expire(self.clock.corrected_millis()));
        let mut exclusive = self.locks.exclusive();
        if let Some(deduplicator) = &exclusive.ingest().deduplicator {
            deduplicator.forget(self.clock.unix_nanos());
        }
        let collector = &self.collector;
        if !collector.admits(&mut exclusive.collections.collector, kind) {
            return None;
        }
        let now_ms = self.tenant_time().ms();
        let is_skipped = billed_samples::skips_collection(
            collector,
            &self.aggregator(),
            kind,
            self.tenant_time(),
        );
        if !is_skipped && let Some(next) = self.aggregator().with_postponed_buckets(now_ms) {
            self.aggregator.store(Arc::new(next));
            self.collector.wake();
        }
        let former = self.apply_external_labels(&mut exclusive, now_ms);
        let Collections {
            collector: state,
            warnings,
        } = &mut *exclusive.collections;
        let aggregator = self.aggregator();
        self.inspections.forget_outdated(self.clock.unix_millis());
        warnings.log(&aggregator, &self.metrics);
        if self.is_home()
            && let Some(current) =
                self.activity
                    .judge(aggregator.series(), self.lacks_records(), now_ms)
            && let Some(table) = &aggregator.tables.problems
        {
            problems::write(
                &aggregator.registry,
                table,
                &aggregator.config,
                &current,
                now_ms,
            );
        }
        // The estimate of span names keeps a collector busy after the last series has ended.
        let is_idle = self.collector.is_idle(&aggregator.registry)
            || aggregator.registry.is_empty() && collector.is_unused_for(state, MIN_IDLE_TIME);
        if self.is_home() && self.usage.remove_stored(is_idle) {
            // Only a round passes usage to the store.
            self.collector.wake();
        }
        let mut collected = None;
        if !self.is_home() {
            // A helper has no series to collect here, but without this call it would never count as unused.
            collector.take_first_push_ms(state);
            self.metrics
                .registry
                .collected(RegistryStats::default(), Limits::default(), &[]);
        } else if self.collector.is_idle(&aggregator.registry) {
            self.activity.skip_idle_time(now_ms);
            self.metrics.registry.collected_nothing();
        } else if is_skipped {
            self.activity.record(aggregator.series(), now_ms);
            self.status.skipped(self.clock.unix_millis());
            warnings.log_skipped_collection(&aggregator);
            collected = Some(collector.defer(state, &aggregator, &self.metrics));
        } else {
            self.activity.record(aggregator.series(), now_ms);
            let former = former.as_deref();
            let result = collector.collect(state, &aggregator, former, kind, &self.metrics);
            let result = collected.insert(result);
            // Scrapers get the series even if collection is disabled.
            let is_scraped = || {
                self.scrape_marks
                    .scraped(self.clock.unix_millis())
                    .is_some()
            };
            if aggregator.config.disable_collection && !is_scraped() {
                result.unheld = SampleCount::default();
            }
            self.usage.note_series(aggregator.registry.active().series);
        }
        if self.is_home() {
            billed_samples::charge_collection(collector, &aggregator, collected.as_ref(), now_ms);
        }
        let ended_ms = self.clock.unix_millis();
        self.stream_clock().collected(ended_ms);
        self.status.collected(ended_ms, &aggregator, &self.metrics);
        collected
    }

    /// Appends held samples to remote write.
    pub(crate) fn append(&self, samples: &HeldSamples) {
        let state = &mut self.locks.exclusive().collections.collector;
        self.collector.append(state, samples);
    }

    /// Keeps the next collection from ending series because they are idle.
    pub(crate) fn keep_idle_series_once(&self) {
        let state = &mut self.locks.exclusive().collections.collector;
        state.keep_idle_series_once();
    }

    /// Records a scrape that takes exemplars. Collections keep them for it.
    pub(crate) fn note_exemplar_scrape(&self, now: TenantTime) {
        let state = &mut self.locks.exclusive().collections.collector;
        state.note_exemplar_scrape(now);
    }

    /// Returns whether the instance can be removed once its samples are delivered. That requires that no span has come
    /// for `after`, every series has ended, no span waits for its counterpart, and deduplication would not recognize a
    /// retry. The store must have its usage. Always `false` if `after` is zero, and during a collection.
    pub(crate) fn may_retire(&self, after: Duration) -> bool {
        let Some(exclusive) = self.locks.try_exclusive() else {
            return false;
        };
        let (state, ingest) = (&exclusive.collections.collector, exclusive.ingest());
        let deduplicator = ingest.deduplicator.as_deref();
        !after.is_zero()
            && self.collector.is_unused_for(state, after)
            && self.registry().is_empty()
            && !self.fallback().has_series()
            && self.waiting_spans().is_empty()
            && deduplicator.is_none_or(PushDeduplicator::is_empty)
            && !self.has_positions()
            && self.usage.tallies() == 0
            && self.shadow.load().is_none()
            && self.inspections.is_empty()
    }

    /// Returns whether a planned stop saves the tenant's series, so that counters continue after the next
    /// start. With `stale_on_shutdown` it writes staleness markers instead, and counters begin at 0.
    pub(crate) fn is_saved_at_stop(&self) -> bool {
        !self.config().stale_on_shutdown
    }

    fn snapshot_header(&self, labelling: u64) -> SnapshotHeader {
        SnapshotHeader {
            tenant: self.aggregator().identity.tenant.clone(),
            saved_ms: self.clock.corrected_millis(),
            last_sample_ms: self.collector.last_sample().ms(),
            labelling,
        }
    }

    /// Completes the restoration of the registry: continues its timestamps, and ends series that are
    /// impossible if the settings of labels have changed since.
    fn resume(&self, header: &SnapshotHeader) {
        self.collector
            .start_series_after(TenantTime::from_ms(header.last_sample_ms));
        let aggregator = self.aggregator();
        if aggregator.processors.labelling_hash() != header.labelling {
            aggregator.end_obsolete_restored_series(self.tenant_time().ms());
        }
    }

    /// Returns the recent activity of the tenant's services, with details of the service `detail`.
    pub(crate) fn activity_in(
        &self,
        environment: Option<&str>,
        detail: Option<&str>,
    ) -> ActivityReport {
        self.waiting_spans().expire();
        self.expire_sample();
        let (aggregator, now_ms) = (self.aggregator(), self.tenant_time().ms());
        let mut report = self
            .activity
            .report(aggregator.series(), environment, detail, now_ms);
        self.activity.namespaces.assign(&mut report.services);
        let mixed = &self.activity.mixed_names;
        mixed.add_to(
            &mut report.verdict,
            &aggregator.config,
            self.clock.unix_millis(),
        );
        if self.is_catching_up() {
            report.note_catching_up();
        }
        ActivityReport {
            time_rejections: self.status.time_rejections(&aggregator.config),
            ..report
        }
    }

    /// Returns the inspection of a service, and starts one if there is none; `None` if too many others
    /// are running. One that has ended and started before `after_ms` starts again.
    pub(crate) fn inspect(&self, service: &str, after_ms: i64) -> Option<Arc<Inspection>> {
        let (aggregator, now_ms) = (self.aggregator(), self.clock.unix_millis());
        let start = || Inspection::new(service, &aggregator, self.max_lanes, now_ms);
        self.inspections
            .find_or_start(service, &aggregator.config, after_ms, now_ms, start)
    }

    /// Returns the report of an inspection so far.
    pub(crate) fn inspection_report(&self, inspection: &Inspection) -> InspectionReport {
        self.waiting_spans().expire();
        inspection_report::report(&self.aggregator(), inspection, self.clock.unix_millis())
    }
}

/// Records in the metrics which processors are on.
fn note_processors(aggregator: &Aggregator, metrics: &TenantMetrics) {
    metrics.processors(|kind| aggregator.processors.is_on(kind));
    if aggregator.sanitization_estimate().is_none() {
        metrics.names_off();
    }
}

#[cfg(test)]
pub(crate) mod tests;
