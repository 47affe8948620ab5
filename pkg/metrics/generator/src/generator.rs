//! The generator: the interface of this crate for the rest of the process. Each method passes its work
//! to the module that does it.
//!
//! The submodules have the work that differs between a single process and a cluster: [`pushes`] and
//! [`stream_pushes`], the [`schedule`] of collections, and each [`scrape`].

pub(crate) mod pushes;
pub(crate) mod schedule;
pub(crate) mod scrape;
mod stream_pushes;
mod usage_progress;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use diagnostics::ActivityReport;
use diagnostics::InspectionReport;
use lifecycle::{Shutdown, TaskGroup};
use model::{ClockState, TenantId};
use overrides::{Processor, TenantConfig};
use processors::service_graphs::EdgeTransfer;
use registry::{MetricSamples, Survey};
use remote_write::ImportError;
use span_store::{SpanStore, TenantLimits};

use crate::collection::CollectionKind;
use crate::deletion::{TenantDeletion, TenantDeletionError};
use crate::dependencies::Dependencies;
use crate::dry_run::processor_estimate::ProcessorEstimateError;
use crate::homes::{HomeMetrics, Homes, Voter};
use crate::persistence::{self, RestoredStates};
use crate::query_evaluator::QueryEvaluator;
use crate::tenant_settings::destinations;
use crate::tenant_threads::TenantThreads;
use crate::tenants::Tenants;
use crate::tenants::instance::{ImportEdgesError, Instance, TenantLoad, TenantOverview};
use crate::tenants::outlet::{Outlet, Spool};
use crate::tenants::trial::{ProcessorEstimate, Trial};
use crate::time::WallTime;

/// Turns spans into series for all tenants. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Generator {
    pub(crate) tenants: Arc<Tenants>,
    /// `None` outside a cluster.
    homes: Option<Homes>,
}

impl Generator {
    /// Creates a generator without tenants. A tenant starts with its first push.
    pub fn new(dependencies: Dependencies) -> Self {
        Self::with_outlet(dependencies, Box::new(Spool))
    }

    pub(crate) fn with_outlet(dependencies: Dependencies, outlet: Box<dyn Outlet>) -> Self {
        Self {
            tenants: Arc::new(Tenants::new(dependencies, None, outlet)),
            homes: None,
        }
    }

    /// Creates a generator for a cluster.
    pub fn in_cluster(
        dependencies: Dependencies,
        voter: Voter,
        seed: model::ClusterSeed,
        metrics: HomeMetrics,
    ) -> Self {
        Self::with_homes(Homes::new(
            dependencies,
            voter,
            seed,
            metrics,
            Box::new(Spool),
        ))
    }

    pub(crate) fn with_homes(homes: Homes) -> Self {
        Self {
            tenants: Arc::clone(&homes.tenants),
            homes: Some(homes),
        }
    }

    /// Returns its part in the agreement on homes; `None` outside a cluster.
    pub fn homes(&self) -> Option<Homes> {
        self.homes.clone()
    }

    /// Returns whether a tenant's pushes must be rejected, because no home has memory for their counts.
    pub fn waits_for_memory(&self, tenant: &TenantId) -> bool {
        self.homes
            .as_ref()
            .is_some_and(|homes| homes.waits_for_memory(tenant))
    }

    /// Returns the components with which it was created.
    #[inline]
    pub fn dependencies(&self) -> &Dependencies {
        &self.tenants.dependencies
    }

    /// Returns the recent spans of tenants.
    pub fn span_store(&self) -> Option<&Arc<SpanStore>> {
        self.tenants.dependencies.span_store.as_ref()
    }

    /// Restores the tenants that the previous process saved, with their series. If a state cannot be
    /// used, that tenant starts from 0 and a warning is logged.
    ///
    /// Call this before the first push. Blocks until all states have been read.
    pub fn restore(&self) -> RestoredStates {
        persistence::restore(&self.tenants, self.homes.as_ref())
    }

    /// Starts the threads that collect all tenants until shutdown, one that maintains recent spans, and
    /// one that deletes the files of states that have been restored.
    ///
    /// An instance that has been idle for long enough is removed if `forget` returns `true`. That
    /// function removes the tenant's metrics in the other components of the process, so that all
    /// metrics of a tenant disappear together. No push of the tenant is in progress then, and none
    /// starts until the instance is removed.
    pub fn start_collections(
        &self,
        tasks: &TaskGroup,
        shutdown: Shutdown,
        forget: impl Fn(&TenantId) -> bool + Send + Sync + 'static,
    ) {
        if let Some(usage) = self.dependencies().usage.clone() {
            let (generator, shutdown) = (self.clone(), shutdown.clone());
            let started_ms = self.dependencies().clock.corrected_millis();
            tasks.spawn("usage", async move {
                tokio::select! {
                    () = usage.run(|| generator.usage_offered_until_ms(started_ms)) => {}
                    () = shutdown.requested() => {}
                }
            });
        }
        if let Some(state_dir) = self.tenants.state_dir.clone() {
            let shutdown = shutdown.clone();
            tasks.spawn_thread("restored-states", move || {
                state_dir.remove_aside(|| !shutdown.is_triggered());
            });
        }
        persistence::prepare_for_crashes(&self.tenants, self.homes(), tasks, &shutdown);
        if let Some(store) = self.span_store() {
            let shared = || (self.tenants.clone(), store.clone(), shutdown.clone());
            let (tenants, store, shutdown) = shared();
            tasks.spawn_thread("recent-spans", move || {
                let limits = |tenant: &TenantId| span_limits(&tenants.config_of(tenant));
                store.run(limits, &tenants.dependencies.clock, &shutdown);
            });
            let (tenants, store, shutdown) = shared();
            tasks.spawn(
                "query-metrics",
                QueryEvaluator::new(tenants, store).run(shutdown),
            );
        }
        let generator = self.clone();
        let threads = TenantThreads::new(tasks, "collections");
        tasks.spawn_thread("schedule", move || {
            schedule::run(&generator, threads, &shutdown, forget);
        });
    }

    /// Evaluates the query metrics of all tenants. A running generator does this itself.
    pub async fn evaluate_query_metrics(&self) {
        if let Some(store) = self.span_store() {
            QueryEvaluator::new(Arc::clone(&self.tenants), Arc::clone(store))
                .evaluate_once()
                .await;
        }
    }

    /// Rejects new pushes, waits for pushes in progress, and collects every tenant one last time.
    ///
    /// Blocks for as long as a collection of all tenants takes. In a cluster, use [`Homes::stop`].
    pub fn stop(&self) {
        self.tenants.reject_pushes();
        for (_, instance) in self.tenants.largest_last() {
            let continues = instance.is_saved_at_stop();
            let is_saved = continues && self.tenants.state_dir.is_some();
            if !is_saved {
                instance.waiting_requests().flush();
            }
            // Otherwise the next process restores the series, and collects them when it knows the time.
            if !continues || instance.clock.state() != ClockState::Unchecked {
                instance.run_round(Some(CollectionKind::Last), None, &self.tenants);
            }
            if !is_saved {
                instance.waiting_spans().log_unsaved();
            }
        }
        self.tenants.dependencies.metrics.log_totals();
    }

    /// Completes the saved states, and flushes them to disk.
    ///
    /// Call this after [`stop`](Self::stop). Blocks until all states have been written.
    pub fn save(&self) {
        persistence::save(&self.tenants);
    }

    /// Imports a chunk of undelivered samples from a generator that stops. Returns the number of samples that were
    /// new here. Blocks.
    ///
    /// # Errors
    ///
    /// [`ImportError`]. Then the chunk is rejected as a whole.
    pub fn import_samples(&self, tenant: &TenantId, chunk: &[u8]) -> Result<u64, ImportError> {
        let tenants = &self.tenants;
        let remote_write = tenants.dependencies.remote_write.as_ref();
        let remote_write = remote_write.filter(|_| !tenants.is_being_deleted(tenant));
        let remote_write = remote_write.ok_or(ImportError::NoDestination)?;
        let destinations = destinations(tenant, &tenants.config_of(tenant));
        let imported = tenants.unless_stopped(|| remote_write.import(tenant, chunk, &destinations));
        Ok(imported.unwrap_or(Err(ImportError::Stopping))?.samples)
    }

    /// Returns the tenants that have sent spans, sorted by name.
    pub fn tenants(&self) -> Vec<TenantId> {
        let all = self.tenants.all().into_iter();
        all.map(|(tenant, _)| tenant).collect()
    }

    /// Returns whether a tenant has an instance.
    pub fn has_tenant(&self, tenant: &TenantId) -> bool {
        self.tenants.get(tenant).is_some()
    }

    /// Returns the status of a tenant, or `None` if it has no instance.
    pub fn overview(&self, tenant: &TenantId) -> Option<TenantOverview> {
        Some(TenantOverview::of(&*self.tenants.get(tenant)?))
    }

    /// Returns the load of all tenants that have an instance, sorted by name.
    pub fn tenant_loads(&self) -> Vec<(TenantId, TenantLoad)> {
        let all = self.tenants.all().into_iter();
        all.map(|(id, it)| (id, TenantLoad::of(&it))).collect()
    }

    /// Returns a survey of a tenant's series, which also estimates the number of label sets without
    /// the labels `dropped`. Returns `None` if this generator has no series of the tenant.
    ///
    /// Takes about 3 µs for each label set. Pushes do not wait.
    pub fn survey(&self, tenant: &TenantId, dropped: &[String]) -> Option<Survey> {
        let registry = self.tenants.get(tenant)?.registry();
        (!registry.holds_increments()).then(|| registry.survey(dropped))
    }

    /// Returns the size of each of a tenant's metrics in a collection, by name. Ask only a generator that has its series.
    pub fn metric_samples(&self, tenant: &TenantId) -> BTreeMap<String, MetricSamples> {
        let of = |it: Arc<Instance>| it.registry().metric_samples(it.tenant_time().ms());
        self.tenants.get(tenant).map(of).unwrap_or_default()
    }

    /// Returns the recent activity of a tenant's services in one environment or in all, with details of the service `detail`;
    /// `None` if this generator has no series of the tenant.
    ///
    /// This reads all label sets of the tenant, which takes about 0.1 µs for each. Pushes do not
    /// wait for it.
    pub fn activity(
        &self,
        tenant: &TenantId,
        environment: Option<&str>,
        detail: Option<&str>,
    ) -> Option<ActivityReport> {
        let instance = self.tenants.get(tenant)?;
        instance
            .is_home()
            .then(|| instance.activity_in(environment, detail))
    }

    /// Returns a report on the spans of one service. Returns `None` if the tenant has no instance.
    ///
    /// The first call starts to record spans: for 30 seconds, each push of the tenant is read a
    /// second time. An inspection that has ended and started before `after_ms` starts again.
    ///
    /// Takes a few milliseconds, or the time to read all series if the tenant is at a limit.
    pub fn inspect(
        &self,
        tenant: &TenantId,
        service: &str,
        after_ms: i64,
    ) -> Option<InspectionReport> {
        let instance = self.tenants.get(tenant)?;
        let inspection = instance.inspect(service, after_ms);
        let report = inspection.map(|it| instance.inspection_report(&it));
        Some(report.unwrap_or_default())
    }

    /// Returns the names of the attributes that a tenant sends, each with its number of values. A call starts to
    /// sample them for some minutes, so the first one returns none.
    pub fn sample_attributes(
        &self,
        tenant: &TenantId,
    ) -> std::collections::BTreeMap<String, usize> {
        let instance = self.tenants.get(tenant);
        let sample = instance.map(|it| it.attributes.request(it.clock.unix_millis()));
        sample.unwrap_or_default()
    }

    /// Starts a trial that counts a tenant's spans with its present and with other settings.
    ///
    /// # Errors
    ///
    /// If the tenant is unknown, or has a trial already.
    pub fn compare_settings(
        &self,
        tenant: &TenantId,
        config: &overrides::TenantConfig,
    ) -> Result<Trial, ProcessorEstimateError> {
        let instance = self.tenants.get(tenant);
        let instance = instance.ok_or(ProcessorEstimateError::UnknownTenant)?;
        let present = instance.config();
        Trial::start(instance, config, Some(&present))
    }

    /// Estimates what a processor would add for a tenant, or starts a trial of it. During a trial,
    /// each push of the tenant is read twice.
    ///
    /// # Errors
    ///
    /// [`ProcessorEstimateError`].
    pub fn estimate_processor(
        &self,
        tenant: &TenantId,
        processor: Processor,
    ) -> Result<ProcessorEstimate, ProcessorEstimateError> {
        let instance = self.tenants.get(tenant);
        let instance = instance.ok_or(ProcessorEstimateError::UnknownTenant)?;
        ProcessorEstimate::of(instance, processor)
    }

    /// Removes a tenant's waiting spans whose traces belong to another generator, and returns them
    /// in parts of a few thousand spans. An owner can get several parts. Spans for which `owner_of`
    /// returns `None` stay here. This also works after [`stop`](Self::stop).
    ///
    /// Spans that arrive during the call may still be added here. Call this again to find them.
    ///
    /// # Errors
    ///
    /// I/O errors of the encoder, which writes only to memory.
    pub fn export_edges(
        &self,
        tenant: &TenantId,
        owner_of: impl Fn(&[u8; 16]) -> Option<u16>,
    ) -> io::Result<Vec<EdgeTransfer>> {
        match self.tenants.get(tenant) {
            Some(instance) => instance.waiting_spans().export(owner_of),
            None => Ok(Vec::new()),
        }
    }

    /// Imports waiting spans from another generator. They pair with their counterparts, or wait for
    /// the rest of their time. Returns the number of spans.
    ///
    /// With deduplication on, the same bytes are imported only once, so the caller can send them
    /// again if it does not know whether they arrived.
    ///
    /// # Errors
    ///
    /// [`ImportEdgesError`]. Then nothing was imported.
    pub fn import_edges(
        &self,
        tenant: &TenantId,
        half_edges: &[u8],
    ) -> Result<u64, ImportEdgesError> {
        let imported = self
            .tenants
            .with_instance(tenant, |it| it.waiting_spans().import(half_edges));
        imported.map_err(|closed| ImportEdgesError::Unavailable {
            reason: closed.reason(),
        })?
    }

    /// Takes back exported spans that no other generator has imported. This also works after
    /// [`stop`](Self::stop): the spans then wait for the next start.
    ///
    /// # Errors
    ///
    /// [`ImportEdgesError`]. Then nothing was taken back.
    pub fn reclaim_edges(
        &self,
        tenant: &TenantId,
        handed_over: &EdgeTransfer,
    ) -> Result<u64, ImportEdgesError> {
        let reason = "the tenant has no instance any more";
        let instance = self.tenants.get(tenant);
        let instance = instance.ok_or(ImportEdgesError::Unavailable { reason })?;
        instance.waiting_spans().import(&handed_over.half_edges)
    }

    /// Starts the deletion of a tenant and rejects its spans from now on, whether it has an
    /// instance or not.
    ///
    /// # Errors
    ///
    /// [`TenantDeletionError::InProgress`].
    pub fn begin_deletion(&self, tenant: &TenantId) -> Result<TenantDeletion, TenantDeletionError> {
        TenantDeletion::begin(self.tenants.clone(), self.homes(), tenant)
    }

    /// Makes a tenant's next series start after this time, in milliseconds since the Unix epoch.
    ///
    /// Destinations still have the end of its deleted series, and reject whole requests with samples
    /// that are older. Nothing else remembers the time, because all data of the tenant is deleted.
    pub fn start_series_after(&self, tenant: &TenantId, deleted_ms: i64) {
        // The records of deletions have the wall clock of the node that got the command.
        let deleted = WallTime::from_ms(deleted_ms).assume_correct();
        self.tenants.note_deletion(tenant, deleted, None);
    }
}

/// Returns the limits of a tenant's recent spans according to its settings.
fn span_limits(config: &TenantConfig) -> TenantLimits {
    let settings = &config.processor.local_blocks;
    TenantLimits {
        retention: settings.complete_block_timeout,
        storage_retention: settings.time_in_storage(),
        max_segment_age: settings.max_block_duration,
        max_bytes: settings.max_size.as_u64(),
    }
}
