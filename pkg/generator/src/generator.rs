//! The generator: applies pushes to tenants, collects their series, and shuts down without losing
//! data.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lifecycle::{Shutdown, TaskGroup};
use model::{Clock, Push, PushError, PushOutcome, PushSpans, TenantId};
use overrides::{Overrides, TenantConfig};
use parking_lot::{Mutex, RwLock};
use registry::{Registry, SnapshotHeader};
use remote_write::RemoteWrite;
use span_store::{SpanStore, TenantLimits};

use crate::activity::ActivityMemory;
use crate::collection_scheduler;
use crate::homes::{HomeState, Homes};
use crate::instance::query_counters;
use crate::instance::{Identity, Instance, destinations, helper_limits, limits};
use crate::metrics::GeneratorMetrics;
use crate::push_deduplication::{EarlierPush, PushDeduplicator, SharedCapacity};
use crate::state_dir::StateDir;
use crate::tenant_instances::{DeletionInProgress, Tenants};

/// `Retry-After` for clients while the generator stops: about as long as a restart takes.
const RETRY_WHILE_STOPPING: Duration = Duration::from_secs(5);

/// Turns spans into series for all tenants. Clones share the same state.
#[derive(Clone, Debug)]
pub struct Generator(Arc<Inner>);

/// The components and settings that a generator needs.
#[derive(Clone, Debug)]
pub struct Dependencies {
    /// The settings of all tenants.
    pub overrides: Overrides,
    /// Remote write, the destination of samples. `None` if series are only scraped.
    pub remote_write: Option<RemoteWrite>,
    /// The generator's own metrics.
    pub metrics: GeneratorMetrics,
    /// The source of the current time.
    pub clock: Clock,
    /// The maximum number of pushes of one tenant that are applied at the same time. Use the number
    /// of threads that push.
    pub max_lanes: usize,
    /// Whether a push that was applied within the last two minutes is recognized and not applied
    /// again.
    pub deduplicate_pushes: bool,
    /// The instance id of this generator, for tenants that configure a label with it.
    pub instance_label: Arc<str>,
    /// The directory in which a planned stop saves the series of tenants for the next start. `None`
    /// if series are not saved.
    pub state_dir: Option<PathBuf>,
    /// How long a tenant has to be idle before its instance is removed from memory. All its series
    /// must have ended and all its samples must be delivered. With zero, instances stay.
    pub retire_after: Duration,
    /// Memory for the recent activity that the web pages show.
    pub activity: ActivityMemory,
    /// Recent spans of tenants with the local-blocks processor. Without it, their spans are not stored.
    pub span_store: Option<Arc<SpanStore>>,
}

/// An error for a push that was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ApplyError {
    /// The generator is stopping.
    #[error("the generator is stopping")]
    Stopping,
    /// The tenant is being deleted.
    #[error("the tenant is being deleted")]
    TenantDeletion,
    /// The tenant's instance rejected the push.
    #[error(transparent)]
    Push(#[from] PushError),
}

/// The reason why the generator accepts no data for a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closed {
    /// The generator is stopping.
    Stopping,
    /// The tenant is being deleted.
    TenantDeletion,
}

impl From<Closed> for ApplyError {
    fn from(closed: Closed) -> Self {
        match closed {
            Closed::Stopping => Self::Stopping,
            Closed::TenantDeletion => Self::TenantDeletion,
        }
    }
}

#[derive(Debug)]
struct Inner {
    dependencies: Dependencies,
    state_dir: Option<StateDir>,
    tenants: Tenants,
    capacity: SharedCapacity,
    /// `None` outside a cluster.
    homes: Option<Arc<HomeState>>,
    /// Whether pushes are rejected. Every push holds a read lock while it is applied, so the last
    /// collection, which follows the write lock, includes it.
    stopped: RwLock<bool>,
    /// When tenants were deleted, in milliseconds since the Unix epoch.
    deleted_ms: Mutex<HashMap<TenantId, i64>>,
}

impl Generator {
    /// Creates a generator without tenants. A tenant starts with its first push.
    pub fn new(dependencies: Dependencies) -> Self {
        Self::with_homes(dependencies, None)
    }

    /// Creates a generator whose instances start as helpers if there is a state for homes.
    pub(crate) fn with_homes(dependencies: Dependencies, homes: Option<Arc<HomeState>>) -> Self {
        Self(Arc::new(Inner {
            homes,
            state_dir: dependencies.state_dir.clone().map(StateDir::new),
            dependencies,
            tenants: Tenants::default(),
            capacity: SharedCapacity::default(),
            stopped: RwLock::new(false),
            deleted_ms: Mutex::default(),
        }))
    }

    /// Makes a tenant's next series start after this time, in milliseconds since the Unix epoch.
    ///
    /// Receivers still have the end of its deleted series, and reject whole requests with samples
    /// that are older. Nothing else remembers the time, because all data of the tenant is deleted.
    pub fn start_series_after(&self, tenant: &TenantId, deleted_ms: i64) {
        let mut deletions = self.0.deleted_ms.lock();
        let last = deletions.entry(tenant.clone()).or_default();
        *last = deleted_ms.max(*last);
    }

    /// Returns the time of a tenant's last deletion, in milliseconds since the Unix epoch.
    pub(crate) fn deleted_ms(&self, tenant: &TenantId) -> Option<i64> {
        self.0.deleted_ms.lock().get(tenant).copied()
    }

    /// Returns its part in the agreement on homes; `None` outside a cluster.
    pub fn homes(&self) -> Option<Homes> {
        let state = self.0.homes.clone()?;
        Some(Homes::of(self.clone(), state))
    }

    /// Starts the thread that collects all tenants until shutdown, one that maintains recent spans, and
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
        forget: impl Fn(&TenantId) -> bool + Send + 'static,
    ) {
        if let Some(state_dir) = self.state_dir().cloned() {
            let shutdown = shutdown.clone();
            tasks.spawn_thread("restored-states", move || {
                state_dir.remove_aside(|| !shutdown.is_triggered());
            });
        }
        if let Some(store) = self.span_store().cloned() {
            let (generator, shutdown) = (self.clone(), shutdown.clone());
            tasks.spawn_thread("recent-spans", move || {
                let limits = |tenant: &TenantId| span_limits(&generator.config_of(tenant));
                store.run(limits, &generator.0.dependencies.clock, &shutdown);
            });
        }
        if let Some(store) = self.span_store().cloned() {
            let (generator, shutdown) = (self.clone(), shutdown.clone());
            tasks.spawn_thread("query-metrics", move || {
                let clock = &generator.0.dependencies.clock;
                query_counters::run(&generator.0.tenants, &store, clock, &shutdown);
            });
        }
        let generator = self.clone();
        tasks.spawn_thread("collections", move || {
            let Inner {
                tenants,
                dependencies,
                ..
            } = &*generator.0;
            collection_scheduler::run(tenants, dependencies, generator.homes(), &shutdown, forget);
        });
    }

    /// Evaluates the query metrics of all tenants. A running generator does this itself.
    pub fn evaluate_query_metrics(&self) {
        if let Some(store) = self.span_store() {
            let runner = query_counters::runner();
            let now_ns = self.0.dependencies.clock.unix_nanos();
            let tenants = &self.0.tenants;
            query_counters::evaluate(tenants, store, &runner, &mut HashSet::new(), now_ns);
        }
    }

    /// Rejects new pushes, waits for pushes in progress, and collects every tenant one last time.
    ///
    /// Blocks for as long as a collection of all tenants takes. In a cluster, use [`Homes::stop`].
    pub fn stop(&self) {
        self.reject_pushes();
        for (tenant, instance) in self.0.tenants.all() {
            instance.collect_last();
            let is_saved = self.0.state_dir.is_some() && instance.is_saved_at_stop();
            log_waiting_spans(&tenant, &instance, is_saved);
        }
        self.metrics().log_totals();
    }

    /// Rejects new pushes, and waits for pushes in progress.
    pub(crate) fn reject_pushes(&self) {
        *self.0.stopped.write() = true;
    }

    /// Runs an operation that must not run once the generator has stopped. A stop waits for the
    /// operation. Returns `None` if the generator has stopped.
    pub(crate) fn unless_stopped<T>(&self, what: impl FnOnce() -> T) -> Option<T> {
        let stopped = self.0.stopped.read();
        (!*stopped).then(what)
    }

    /// Returns the recent spans of tenants.
    pub fn span_store(&self) -> Option<&Arc<SpanStore>> {
        self.0.dependencies.span_store.as_ref()
    }

    pub(crate) fn remote_write(&self) -> Option<&RemoteWrite> {
        self.0.dependencies.remote_write.as_ref()
    }

    pub(crate) fn instance(&self, tenant: &TenantId) -> Option<Arc<Instance>> {
        self.0.tenants.get(tenant)
    }

    /// Returns the tenants that have sent spans, sorted by name.
    pub fn tenants(&self) -> Vec<TenantId> {
        let all = self.0.tenants.all().into_iter();
        all.map(|(tenant, _)| tenant).collect()
    }

    /// Applies a push.
    ///
    /// # Errors
    ///
    /// [`ApplyError`]. Then this call has applied nothing.
    pub(crate) fn apply(&self, push: &Push) -> Result<PushOutcome, ApplyError> {
        let apply = |instance: &Instance| {
            // Only a cluster needs the load of tenants.
            let start = self.0.homes.as_ref().map(|_| Instant::now());
            let outcome = instance.push(push);
            if let Some(start) = start {
                instance.add_busy_time(start.elapsed());
            }
            outcome
        };
        Ok(self.with_instance(&push.tenant, apply)??)
    }

    /// Runs an operation on a tenant's instance, and starts the instance if there is none. A stop
    /// waits for the operation.
    ///
    /// # Errors
    ///
    /// [`Closed`]. Then the operation has not run.
    pub(crate) fn with_instance<T>(
        &self,
        tenant: &TenantId,
        take: impl FnOnce(&Instance) -> T,
    ) -> Result<T, Closed> {
        let stopped = self.0.stopped.read();
        if *stopped {
            return Err(Closed::Stopping);
        }
        let tenants = &self.0.tenants;
        let instance = tenants
            .get_or_start(tenant, || self.start(tenant))
            .map_err(|DeletionInProgress| Closed::TenantDeletion)?;
        self.update_settings(&instance);
        Ok(take(&instance))
    }

    /// Applies changed settings to an instance, unless it is being collected.
    pub(crate) fn update_settings(&self, instance: &Instance) {
        instance.update_unless_collecting(&self.0.dependencies.overrides);
    }

    /// Returns the outcome of an earlier copy of a push, without applying the push.
    pub(crate) fn find_earlier(&self, push: &Push) -> EarlierPush {
        match self.instance(&push.tenant) {
            Some(instance) => instance.find_earlier(push),
            None => EarlierPush::None,
        }
    }

    pub(crate) fn state_dir(&self) -> Option<&StateDir> {
        self.0.state_dir.as_ref()
    }

    pub(crate) fn metrics(&self) -> &GeneratorMetrics {
        &self.0.dependencies.metrics
    }

    pub(crate) fn config_of(&self, tenant: &TenantId) -> Arc<TenantConfig> {
        self.0.dependencies.overrides.for_tenant(tenant)
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.0.dependencies.clock.unix_millis()
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.0.dependencies.clock
    }

    pub(crate) fn max_lanes(&self) -> usize {
        self.0.dependencies.max_lanes
    }

    pub(crate) fn all_tenants(&self) -> &Tenants {
        &self.0.tenants
    }

    /// Returns all tenants with their instances, sorted by name.
    pub(crate) fn instances(&self) -> Vec<(TenantId, Arc<Instance>)> {
        self.0.tenants.all()
    }

    /// Starts a tenant's instance with a restored registry.
    ///
    /// # Errors
    ///
    /// [`DeletionInProgress`]. Then no instance starts.
    pub(crate) fn start_restored(
        &self,
        header: &SnapshotHeader,
        registry: Registry,
    ) -> Result<Arc<Instance>, DeletionInProgress> {
        let tenants = &self.0.tenants;
        if tenants.is_being_deleted(&header.tenant) {
            return Err(DeletionInProgress);
        }
        // Restoring happens before the first push, so no other thread can start this tenant. The
        // instance is therefore built without holding the lock on all tenants.
        let instance = self.start_with(&header.tenant, registry);
        instance.resume(header);
        if self.0.homes.is_some() {
            instance.end_series_of_this_generator(header.saved_ms, self.max_lanes());
        }
        tenants.get_or_start(&header.tenant, || instance)
    }

    fn start(&self, tenant: &TenantId) -> Instance {
        let config = self.config_of(tenant);
        let registry = match self.0.homes {
            Some(_) => Registry::for_increments(helper_limits(&config), self.max_lanes()),
            None => Registry::new(limits(&config), self.max_lanes()),
        };
        let instance = self.start_with(tenant, registry);
        if let Some(deleted_ms) = self.deleted_ms(tenant) {
            instance.start_series_after(deleted_ms);
        }
        instance
    }

    fn start_with(&self, tenant: &TenantId, registry: Registry) -> Instance {
        let Dependencies {
            overrides,
            remote_write,
            metrics,
            clock,
            deduplicate_pushes,
            instance_label,
            activity,
            span_store,
            ..
        } = &self.0.dependencies;
        let config = overrides.for_tenant(tenant);
        let seed = self.0.homes.as_ref().map(|homes| homes.seed());
        let writer = remote_write
            .as_ref()
            .map(|remote_write| remote_write.writer(tenant, &destinations(&config)));
        Instance::new(
            Identity {
                tenant: tenant.clone(),
                instance_label: instance_label.clone(),
            },
            config,
            clock.clone(),
            metrics.for_tenant(tenant),
            deduplicate_pushes
                .then(|| PushDeduplicator::new(self.0.capacity.clone()).with_seed(seed)),
            writer,
            registry,
        )
        .with_activity(activity.clone())
        .with_span_store(span_store.clone())
    }
}

/// Returns the limits of a tenant's recent spans according to its settings.
fn span_limits(config: &TenantConfig) -> TenantLimits {
    let settings = &config.local_blocks;
    TenantLimits {
        retention: settings.complete_block_timeout,
        storage_retention: settings.time_in_storage(),
        max_segment_age: settings.max_block_duration,
        max_bytes: settings.max_size.as_u64(),
    }
}

pub(crate) fn log_waiting_spans(tenant: &TenantId, instance: &Instance, is_saved: bool) {
    let spans = instance.waiting_spans();
    if spans > 0 && !is_saved {
        tracing::info!(%tenant, spans, "spans that still wait for their counterpart will be missing in the service graph");
    }
}

impl PushSpans for Generator {
    async fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        Ok(self.apply(&push)?)
    }
}

impl From<ApplyError> for PushError {
    fn from(error: ApplyError) -> Self {
        let reason = match error {
            ApplyError::Stopping => "the generator is stopping",
            ApplyError::TenantDeletion => "the tenant is being deleted",
            ApplyError::Push(error) => return error,
        };
        Self::Unavailable {
            reason: reason.to_owned(),
            retry_after: RETRY_WHILE_STOPPING,
        }
    }
}
