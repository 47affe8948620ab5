//! A tenant's instance: its settings, processors and series inside one generator.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use arc_swap::{ArcSwap, ArcSwapOption};
use model::{Clock, Push, PushError, PushOutcome, TenantId};
use overrides::{Overrides, Processor, TenantConfig};
use parking_lot::{Mutex, MutexGuard, RwLock};
use registry::Registry;
use remote_write::TenantWriter;
use span_store::SpanStore;

use crate::activity::Activity;
use crate::metrics::TenantMetrics;
use crate::processors::service_graphs::EdgeStore;
use crate::push_deduplication::PushDeduplicator;
use crate::push_processing::ProcessedPush;
use crate::receive_rate::Rates;
use crate::span_ledger::Ledger;
use crate::time_slack::TimeSlack;

mod collection;
mod held_samples;
mod home_and_helper;
mod idle;
mod inspection_recorder;
mod inspection_report;
mod observers;
mod obsolete_series;
mod push_once;
pub(crate) mod query_counters;
mod recent_spans;
mod retirement;
mod sample_times;
mod save_and_restore;
mod service_activity;
mod settings;
mod status;
mod trial_shadow;
mod waiting_span_transfer;
mod warnings;

pub(crate) use self::held_samples::HeldSamples;
use self::home_and_helper::RoleCounters;
use self::observers::Observers;
use self::settings::Settings;
pub(crate) use self::settings::helper_limits;
pub use self::settings::{destinations, limits};
pub(crate) use self::trial_shadow::Shadow;
pub(crate) use self::waiting_span_transfer::EdgeImport;
use self::warnings::Warnings;

/// Identifies the tenant and the generator of the series.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) tenant: TenantId,
    /// The generator's instance id, for tenants that configure a label with it.
    pub(crate) instance_label: Arc<str>,
}

/// The state of one tenant: its settings, processors and series.
#[derive(Debug)]
pub(crate) struct Instance {
    identity: Identity,
    clock: Clock,
    edges: EdgeStore,
    settings: ArcSwap<Settings>,
    /// Serializes changes of settings and collections. Pushes never wait for it.
    serial: Mutex<()>,
    /// Whatever adds to the registry holds a read lock. Replacing the registry takes the write lock, after
    /// `serial`.
    updating: RwLock<()>,
    role: RoleCounters,
    metrics: TenantMetrics,
    deduplicator: Option<PushDeduplicator>,
    writer: Option<TenantWriter>,
    last_sample_ms: AtomicI64,
    /// The external labels of the last collection.
    collected_labels: Mutex<Option<Vec<(String, String)>>>,
    /// The time of the first push since the last collection. 0 if there was none.
    first_push_ms: AtomicI64,
    /// The time of the last activity: the start, or the last collection that followed a push.
    active_ms: AtomicI64,
    /// The time of the last scrape that took exemplars.
    last_scrape_ms: AtomicI64,
    /// Whether the last collection is done.
    is_stopped: AtomicBool,
    rates: Rates,
    /// The end of the last collection. 0 before the first one.
    collected_ms: AtomicI64,
    /// The registry's update counter at a collection that left nothing to do for the next one. 0 if
    /// it did leave something.
    idle_since_update: AtomicU64,
    /// Trials and inspections, which also read the pushes.
    observers: ArcSwapOption<Observers>,
    activity: Activity,
    warnings: Warnings,
    /// Stores spans for tenants with the local-blocks processor.
    span_store: Option<Arc<SpanStore>>,
}

impl Instance {
    /// Starts a tenant's instance. `registry` can hold restored series.
    pub(crate) fn new(
        identity: Identity,
        config: Arc<TenantConfig>,
        clock: Clock,
        metrics: TenantMetrics,
        deduplicator: Option<PushDeduplicator>,
        writer: Option<TenantWriter>,
        registry: Registry,
    ) -> Self {
        let now_ms = clock.unix_millis();
        let settings = Settings::new(&identity, config, &Arc::new(registry), None, now_ms);
        settings.note_processors(&metrics);
        // Even after a crash, no new sample may be older than one that was sent before, because
        // receivers reject samples that are out of order.
        let newest_ms = writer.as_ref().and_then(TenantWriter::newest_ms);
        Self {
            identity,
            clock,
            edges: EdgeStore::default(),
            settings: ArcSwap::from_pointee(settings),
            serial: Mutex::new(()),
            updating: RwLock::new(()),
            role: RoleCounters::default(),
            metrics,
            deduplicator,
            writer,
            last_sample_ms: AtomicI64::new(newest_ms.unwrap_or(0)),
            collected_labels: Mutex::new(None),
            first_push_ms: AtomicI64::new(0),
            active_ms: AtomicI64::new(now_ms),
            last_scrape_ms: AtomicI64::new(i64::MIN),
            is_stopped: AtomicBool::new(false),
            rates: Rates::new(now_ms),
            collected_ms: AtomicI64::new(0),
            idle_since_update: AtomicU64::new(0),
            observers: ArcSwapOption::empty(),
            activity: Activity::default(),
            warnings: Warnings::default(),
            span_store: None,
        }
    }

    /// Returns the registry. That of a helper has only increments.
    pub(crate) fn registry(&self) -> Arc<Registry> {
        Arc::clone(&self.settings.load().registry)
    }

    /// Returns the registry if it has the tenant's series.
    pub(crate) fn series(&self) -> Option<Arc<Registry>> {
        Some(self.registry()).filter(|registry| !registry.holds_increments())
    }

    pub(crate) fn config(&self) -> Arc<TenantConfig> {
        Arc::clone(&self.settings.load().config)
    }

    pub(crate) fn external_labels(&self) -> Vec<(String, String)> {
        self.settings.load().external_labels.clone()
    }

    /// Applies changed settings for the spans that follow.
    pub(crate) fn update(&self, overrides: &Overrides) {
        if self.is_outdated(overrides) {
            self.apply_settings(overrides, self.serial.lock());
        }
    }

    /// Does the same for callers that must not wait. During a collection the settings stay as they
    /// are.
    pub(crate) fn update_unless_collecting(&self, overrides: &Overrides) {
        if self.is_outdated(overrides)
            && let Some(serial) = self.serial.try_lock()
        {
            self.apply_settings(overrides, serial);
        }
    }

    fn is_outdated(&self, overrides: &Overrides) -> bool {
        let config = overrides.for_tenant(&self.identity.tenant);
        !Arc::ptr_eq(&self.settings.load().config, &config)
    }

    fn apply_settings(&self, overrides: &Overrides, _serial: MutexGuard<'_, ()>) {
        // Read again under the lock: a caller that had to wait for it must not restore older
        // settings.
        let config = overrides.for_tenant(&self.identity.tenant);
        let before = self.settings.load_full();
        if Arc::ptr_eq(&before.config, &config) {
            return;
        }
        before
            .registry
            .set_limits(match before.registry.holds_increments() {
                true => helper_limits(&config),
                false => limits(&config),
            });
        if let Some(writer) = &self.writer {
            writer.set_destinations(&destinations(&config));
        }
        let now_ms = self.clock.unix_millis();
        let next = Settings::new(
            &self.identity,
            config,
            &before.registry,
            Some(&before),
            now_ms,
        );
        self.end_obsolete_series(&before, &next, now_ms);
        let (was_on, is_on) = (
            before.service_graphs.is_some(),
            next.service_graphs.is_some(),
        );
        if !was_on {
            // Pushes that were in progress when service graphs were switched off may have left
            // some.
            self.edges.clear();
        }
        next.note_processors(&self.metrics);
        self.settings.store(Arc::new(next));
        self.idle_since_update.store(0, Ordering::Relaxed);
        if !is_on {
            self.edges.clear();
        }
        tracing::info!(tenant = %self.identity.tenant, "settings changed");
    }

    fn apply(&self, push: &Push) -> Result<PushOutcome, PushError> {
        let ledger = self.account(push)?;
        let processors = self.settings.load().config.processors;
        let has_processor = processors.iter().any(Processor::makes_series);
        Ok(ledger.outcome(has_processor))
    }

    /// Applies a push and returns the outcome of its spans.
    ///
    /// # Errors
    ///
    /// [`PushError::Malformed`]. Then nothing was applied.
    pub(crate) fn account(&self, push: &Push) -> Result<Ledger, PushError> {
        let settings = self.settings.load();
        let now = self.clock.unix_nanos();
        let slack = TimeSlack::around(now, settings.config.ingestion_time_range_slack);
        let (processors, stored) = (&settings.processors, settings.stored_spans(now));
        let mut reading = ProcessedPush::read_and_note(&push.request, processors, slack, stored)
            .map_err(|error| PushError::Malformed {
                problem: error.to_string(),
            })?;
        let now_ms = (now / 1_000_000) as i64;
        self.note_push(now_ms);
        if push.skip_metrics {
            reading.ledger = Ledger::skipped(reading.ledger.received);
        } else {
            settings.apply(&mut reading, &self.edges, now_ms);
            reading.note_processors_off();
        }
        if let Some(stored) = reading.stored_spans() {
            reading.ledger.local_blocks = self.store_spans(push, stored, &settings.config);
        }
        if let Some(observers) = &*self.observers.load() {
            observers.apply(push, reading.ledger.received, slack, now);
        }
        let ledger = reading.ledger;
        self.add_uncopied_spans(ledger.received);
        match settings.config.processors.iter().next() {
            Some(_) => self.metrics.pushed(push.request.len(), &ledger),
            None => self
                .metrics
                .pushed(push.request.len(), &ledger.without_processors()),
        }
        self.note_edges();
        Ok(ledger)
    }

    /// Records the time of the first push since the last collection.
    fn note_push(&self, now_ms: i64) {
        if self.first_push_ms.load(Ordering::Relaxed) == 0 {
            // Two pushes can get here at the same time. Either time is good enough.
            self.first_push_ms.store(now_ms, Ordering::Relaxed);
        }
    }

    /// Expires edges that have waited for too long.
    pub(crate) fn expire_edges(&self) {
        self.account_expired();
    }

    /// Does the same, and returns the outcome of their spans.
    pub(crate) fn account_expired(&self) -> Ledger {
        let mut ledger = Ledger::default();
        if self.edges.is_idle() {
            return ledger;
        }
        let _updating = self.updating.read();
        let settings = self.settings.load();
        if let (Some(service_graphs), Some(tables)) = (
            &settings.processors.service_graphs,
            &settings.service_graphs,
        ) {
            let now_ms = self.clock.corrected_millis();
            let edges = self.edges.expire(service_graphs.rules(), now_ms);
            tables.apply(
                &edges,
                service_graphs,
                &settings.registry,
                now_ms,
                &mut ledger,
            );
            self.metrics.settled(&ledger);
            self.note_edges();
            self.metrics.edge_store_bytes(self.edges.size());
        } else if self.edges.items() > 0 {
            self.edges.clear();
        }
        ledger
    }

    /// Returns the number of spans that wait for their counterpart in the service graph.
    pub(crate) fn waiting_spans(&self) -> u64 {
        self.edges.waiting_spans()
    }

    /// Returns the spans that wait for their counterpart in the service graph.
    pub(crate) fn edges(&self) -> &EdgeStore {
        &self.edges
    }

    /// Returns whether the edge store has any items.
    pub(crate) fn has_edges(&self) -> bool {
        !self.edges.is_idle()
    }

    fn note_edges(&self) {
        let (items, waiting_spans) = (self.edges.items(), self.edges.waiting_spans());
        self.metrics.edges(items, waiting_spans);
    }

    /// Prepares a scrape and returns its time. Exemplars are kept for scrapers that take them.
    pub(crate) fn begin_scrape(&self, takes_exemplars: bool) -> i64 {
        self.expire_edges();
        let now_ms = self.clock.unix_millis();
        if takes_exemplars {
            self.last_scrape_ms.store(now_ms, Ordering::Relaxed);
        }
        now_ms
    }
}
