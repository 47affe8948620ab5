//! The instances of all tenants of a generator. An instance is one tenant's processors, series and
//! spool. It starts with the tenant's first push and is removed when it is idle.

mod costly_pushes;
pub(crate) mod instance;
pub(crate) mod outlet;
pub(crate) mod round;
mod stream_reports;
pub(crate) mod trial;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hashbrown::{HashMap, HashSet};
use model::{ClusterSeed, Push, PushError, PushOutcome, TenantId};
use overrides::TenantConfig;
use parking_lot::{Mutex, RwLock};
use proto::cluster::TenantState;
use registry::{Registry, SnapshotHeader};

use crate::dependencies::Dependencies;
use crate::push::deduplication::{PushDeduplicator, SharedCapacity};
use crate::state::directory::StateDir;
use crate::tenant_settings::{helper_limits, limits};
use crate::tenants::instance::Instance;
use crate::tenants::outlet::Outlet;
use crate::tenants::stream_reports::StreamReports;
use crate::time::{CorrectedTime, CpuStopwatch, TenantTime};

/// The CPU time of a push with its connection, relative to the time that the processors take.
const PUSH_COST_FACTOR: u32 = 2;

/// `Retry-After` for clients while the generator stops: about as long as a restart takes.
const RETRY_WHILE_STOPPING: Duration = Duration::from_secs(5);

/// Starts, finds and removes the instances of all tenants.
#[derive(Debug)]
pub(crate) struct Tenants {
    pub(crate) dependencies: Dependencies,
    pub(crate) outlet: Box<dyn Outlet>,
    pub(crate) stream_reports: StreamReports,
    pub(crate) state_dir: Option<Arc<StateDir>>,
    /// The seed of the cluster, in which instances start as helpers. `None` outside a cluster.
    seed: Option<ClusterSeed>,
    state: RwLock<State>,
    /// Changes whenever an instance is added or removed.
    changes: AtomicU64,
    capacity: SharedCapacity,
    /// Whether pushes are rejected. Every push holds a read lock while it is applied, so the last
    /// collection, which follows the write lock, includes it.
    stopped: RwLock<bool>,
    /// When tenants were last deleted.
    deletions: Mutex<HashMap<TenantId, DeletionTimes>>,
}

/// The reason why the generator accepts no data for a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closed {
    /// The generator is stopping.
    Stopping,
    /// The tenant is being deleted.
    TenantDeletion,
}

#[derive(Debug, Default)]
struct State {
    instances: HashMap<TenantId, Arc<Instance>>,
    /// Tenants that are being deleted. No instance of them starts.
    being_deleted: HashSet<TenantId>,
}

/// The time of a tenant's deletion on two clocks. Samples can be ahead of the clock that states carry.
#[derive(Clone, Copy, Debug)]
struct DeletionTimes {
    /// States that were saved up to this time are deleted.
    states_until: CorrectedTime,
    /// New samples start after this time.
    samples_until: TenantTime,
}

impl Tenants {
    pub(crate) fn new(
        dependencies: Dependencies,
        seed: Option<ClusterSeed>,
        outlet: Box<dyn Outlet>,
    ) -> Self {
        Self {
            state_dir: dependencies
                .state_dir
                .clone()
                .map(StateDir::open)
                .map(Arc::new),
            dependencies,
            seed,
            outlet,
            stream_reports: StreamReports::default(),
            state: RwLock::default(),
            changes: AtomicU64::new(0),
            capacity: SharedCapacity::default(),
            stopped: RwLock::new(false),
            deletions: Mutex::default(),
        }
    }

    pub(crate) fn get(&self, tenant: &TenantId) -> Option<Arc<Instance>> {
        self.state.read().instances.get(tenant).cloned()
    }

    pub(crate) fn config_of(&self, tenant: &TenantId) -> Arc<TenantConfig> {
        self.dependencies.overrides.for_tenant(tenant)
    }

    pub(crate) fn corrected_time(&self) -> CorrectedTime {
        CorrectedTime::now(&self.dependencies.clock)
    }

    /// Applies a push.
    ///
    /// # Errors
    ///
    /// [`Closed`], or inside the error of the tenant's instance. Then this call has applied nothing.
    pub(crate) fn push(&self, push: &Push) -> Result<Result<PushOutcome, PushError>, Closed> {
        self.with_instance(&push.tenant, |instance| {
            // Only a cluster needs the load of tenants.
            let start = self.seed.map(|_| CpuStopwatch::start());
            let outcome = instance.push(push);
            if let Some(start) = start {
                instance
                    .role()
                    .add_busy_time(start.elapsed() * PUSH_COST_FACTOR);
            }
            outcome
        })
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
        self.unless_stopped(|| {
            let instance = self.get_or_start(tenant, || self.start(tenant))?;
            // A collection of a large tenant takes long. Until it ends, pushes use the previous settings.
            instance.update_unless_collecting(&self.dependencies.overrides);
            Ok(take(&instance))
        })?
    }

    /// Runs an operation that must not run once the generator has stopped. A stop waits for the
    /// operation.
    ///
    /// # Errors
    ///
    /// [`Closed::Stopping`].
    pub(crate) fn unless_stopped<T>(&self, what: impl FnOnce() -> T) -> Result<T, Closed> {
        let stopped = self.stopped.read();
        (!*stopped).then(what).ok_or(Closed::Stopping)
    }

    /// Rejects new pushes, and waits for pushes in progress.
    pub(crate) fn reject_pushes(&self) {
        *self.stopped.write() = true;
    }

    /// Starts a tenant's instance with a state and its restored registry.
    ///
    /// # Errors
    ///
    /// [`Closed::TenantDeletion`]. Then no instance starts.
    pub(crate) fn start_restored(
        &self,
        header: &SnapshotHeader,
        registry: Registry,
        state: &TenantState,
    ) -> Result<Arc<Instance>, Closed> {
        if self.is_being_deleted(&header.tenant) {
            return Err(Closed::TenantDeletion);
        }
        // Restoring happens before the first push, so no other thread can start this tenant. The
        // instance is therefore built without holding the lock on all tenants.
        let instance = self.start_with(&header.tenant, registry);
        instance.start_from(header, state);
        if self.seed.is_some() {
            instance
                .role()
                .end_series_of_this_generator(CorrectedTime::from_ms(header.saved_ms));
        }
        self.get_or_start(&header.tenant, || instance)
    }

    fn start(&self, tenant: &TenantId) -> Instance {
        let (config, max_lanes) = (self.config_of(tenant), self.dependencies.max_lanes);
        // In a cluster, an instance starts as a helper. It gets series only when it becomes the home.
        let registry = match self.seed {
            Some(_) => Registry::for_increments(helper_limits(&config), max_lanes),
            None => Registry::new(limits(&config), max_lanes),
        };
        let instance = self.start_with(tenant, registry);
        if let Some(deletion) = self.last_deletion(tenant) {
            instance
                .collector
                .start_series_after(deletion.samples_until);
        }
        instance
    }

    fn start_with(&self, tenant: &TenantId, registry: Registry) -> Instance {
        // The next process must compute the same hashes as those in a saved state.
        let saved_seed = self
            .state_dir
            .as_ref()
            .map(|state_dir| state_dir.last_run.seed.to_string());
        let seed = self
            .seed
            .or(saved_seed.as_deref().map(ClusterSeed::from_text));
        let deduplicator = || PushDeduplicator::new(self.capacity.clone(), seed);
        let deduplicator = self.dependencies.deduplicate_pushes.then(deduplicator);
        let instance = Instance::new(tenant, &self.dependencies, deduplicator, registry);
        tracing::debug!(%tenant, "started an instance for a tenant");
        // Even after a crash, no new sample may be older than one that was sent before, because
        // destinations reject samples that are out of order.
        if let Some(newest_ms) = self.outlet.newest_ms(tenant, &instance) {
            instance
                .collector
                .start_series_after(TenantTime::from_ms(newest_ms));
        }
        instance
    }

    fn get_or_start(
        &self,
        tenant: &TenantId,
        start: impl FnOnce() -> Instance,
    ) -> Result<Arc<Instance>, Closed> {
        if let Some(instance) = self.get(tenant) {
            return Ok(instance);
        }
        let mut state = self.state.write();
        if state.being_deleted.contains(tenant) {
            return Err(Closed::TenantDeletion);
        }
        // Another push may have started the instance between the two locks.
        let instance = state
            .instances
            .entry(tenant.clone())
            .or_insert_with(|| Arc::new(start()));
        self.changes.fetch_add(1, Ordering::Relaxed);
        Ok(Arc::clone(instance))
    }

    /// Removes the instance of a tenant if nothing else holds a reference to it and `may` agrees.
    /// Returns whether it was removed. The lock is held until the instance has been dropped, so its
    /// successor cannot start before.
    pub(crate) fn retire_unused(
        &self,
        tenant: &TenantId,
        may: impl FnOnce(&Instance) -> bool,
    ) -> bool {
        let mut state = self.state.write();
        let Some(instance) = state.instances.remove(tenant) else {
            return false;
        };
        // A push or collection that is about to start holds a reference, too.
        let kept = match Arc::try_unwrap(instance) {
            Ok(instance) => (!may(&instance)).then(|| Arc::new(instance)),
            Err(shared) => Some(shared),
        };
        let has_ended = kept.is_none();
        state
            .instances
            .extend(kept.map(|kept| (tenant.clone(), kept)));
        // Holders of weak references have to look the instance up again, even if it stays, because
        // `Arc::new` has moved it.
        self.changes.fetch_add(1, Ordering::Relaxed);
        has_ended
    }

    /// Removes the instance of a tenant for its deletion. No other instance starts until
    /// [`end_deletion`](Self::end_deletion).
    ///
    /// # Errors
    ///
    /// [`Closed::TenantDeletion`] if another deletion of the tenant is in progress.
    pub(crate) fn begin_deletion(
        &self,
        tenant: &TenantId,
    ) -> Result<Option<Arc<Instance>>, Closed> {
        let mut state = self.state.write();
        if !state.being_deleted.insert(tenant.clone()) {
            return Err(Closed::TenantDeletion);
        }
        self.changes.fetch_add(1, Ordering::Relaxed);
        Ok(state.instances.remove(tenant))
    }

    /// Allows a tenant to start again. With an instance, the deletion was canceled and the tenant
    /// continues with it.
    pub(crate) fn end_deletion(&self, tenant: &TenantId, instance: Option<Arc<Instance>>) {
        let mut state = self.state.write();
        state.being_deleted.remove(tenant);
        if let Some(instance) = instance {
            state.instances.insert(tenant.clone(), instance);
            self.changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns whether a tenant is being deleted.
    pub(crate) fn is_being_deleted(&self, tenant: &TenantId) -> bool {
        self.state.read().being_deleted.contains(tenant)
    }

    /// Records the time of a tenant's deletion. Its next series start after it, and after its last sample.
    pub(crate) fn note_deletion(
        &self,
        tenant: &TenantId,
        deleted: CorrectedTime,
        last_sample: Option<TenantTime>,
    ) {
        // A helper has no last sample, and with Kafka it is older than those that another home may have written.
        let earliest = deleted.to_tenant_time();
        let times = DeletionTimes {
            states_until: deleted,
            samples_until: last_sample.map_or(earliest, |last| last.max(earliest)),
        };
        let mut deletions = self.deletions.lock();
        let last = deletions.entry(tenant.clone()).or_insert(times);
        last.states_until = last.states_until.max(times.states_until);
        last.samples_until = last.samples_until.max(times.samples_until);
    }

    /// Returns the time up to which the saved states of a tenant are deleted.
    pub(crate) fn states_deleted_until(&self, tenant: &TenantId) -> Option<CorrectedTime> {
        Some(self.last_deletion(tenant)?.states_until)
    }

    fn last_deletion(&self, tenant: &TenantId) -> Option<DeletionTimes> {
        self.deletions.lock().get(tenant).copied()
    }

    /// Returns a number that changes whenever an instance is added or removed.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Returns all tenants with their instances, sorted by name.
    pub(crate) fn all(&self) -> Vec<(TenantId, Arc<Instance>)> {
        let state = self.state.read();
        let mut all: Vec<_> = state
            .instances
            .iter()
            .map(|(tenant, instance)| (tenant.clone(), Arc::clone(instance)))
            .collect();
        drop(state);
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all
    }

    /// Returns all instances in the order for a stop, whose deadline a large tenant can use up.
    pub(crate) fn largest_last(&self) -> Vec<(TenantId, Arc<Instance>)> {
        /// Tenants with up to this many series stay in the order of their names.
        const FEW_SERIES: u64 = 1_000;
        let mut all = self.all();
        all.sort_by_cached_key(|(_, it)| it.registry().active().series.max(FEW_SERIES));
        all
    }
}

impl Closed {
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Stopping => "the generator is stopping",
            Self::TenantDeletion => "the tenant is being deleted",
        }
    }
}

impl From<Closed> for PushError {
    fn from(closed: Closed) -> Self {
        Self::Unavailable {
            reason: closed.reason().to_owned(),
            retry_after: RETRY_WHILE_STOPPING,
        }
    }
}
