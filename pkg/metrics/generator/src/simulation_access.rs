//! A test facade: the private parts that the simulation in `integration/simulation/tests/homes` drives and inspects.
//!
//! Production code must not use this module. Most types wrap the private type of the same name, and add no behavior.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Debug;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, TryRecvError};
use std::time::{Duration, Instant};

use api::problems::Verdict;
use diagnostics::ActivityReport;
use model::{Clock, ClusterSeed, Push, PushError, PushOutcome, TenantId};
use overrides::TenantConfig;
use proto::cluster::SavedHome;
use registry::{Registry, RestoreError, TableId};

use crate::collection::CollectionKind;
pub use crate::collection::HeldSamples;
use crate::dependencies::Dependencies;
use crate::generator::scrape::{self, ScrapeTarget, ScrapedSeries, Scraper};
use crate::generator::{Generator, schedule};
pub use crate::homes::internals::{EntryHandle, EntryView, HomeCounts, Internals, MAX_MOVES};
use crate::homes::{HomeMetrics, Voter};
use crate::state::directory::{HOME_SEED, StateDir, StateFile};
use crate::state::pieces;
use crate::tenant_settings::limits;
use crate::tenants::round::SafeState;
use crate::tenants::{self, Closed, instance, outlet};

/// The size in bytes from which a state is large.
pub const LARGE_BYTES: usize = pieces::LARGE_BYTES;

/// A model that takes the samples of a generator instead of its spool.
pub trait Outlet: Debug + Send + Sync {
    /// Takes samples. `last_sample_ms` is the time of the tenant's latest collection.
    fn append(&self, tenant: &TenantId, samples: &HeldSamples, last_sample_ms: i64);

    /// Returns whether destinations have all samples.
    fn is_delivered(&self, tenant: &TenantId) -> bool;

    /// Returns the time of the tenant's latest sample, also of earlier processes.
    fn newest_ms(&self, tenant: &TenantId) -> Option<i64>;
}

/// A generator of a cluster. It also has the public methods of the type that it wraps.
#[derive(Clone, Debug)]
pub struct Homes(crate::homes::Homes);

/// The instances of a generator.
#[derive(Clone, Copy, Debug)]
pub struct Tenants<'a>(&'a tenants::Tenants);

/// The instance of a tenant. It is in use until this is dropped.
#[derive(Debug)]
pub struct Instance(Arc<instance::Instance>);

/// The schedule of collections, without threads.
#[derive(Debug, Default)]
pub struct Schedule(schedule::Schedule);

/// A scrape of a [`ScrapeTarget`] that waits for a safe state.
#[derive(Debug)]
pub struct PendingScrape(scrape::PendingScrape);

/// A state that a home sends once a quorum has confirmed it.
#[derive(Debug)]
pub struct PendingState(mpsc::Receiver<SafeState>);

#[derive(Debug)]
struct OutletAdapter(Box<dyn Outlet>);

impl Homes {
    /// Creates a generator without tenants.
    pub fn new(
        dependencies: Dependencies,
        voter: Voter,
        seed: ClusterSeed,
        metrics: HomeMetrics,
        outlet: Box<dyn Outlet>,
    ) -> Self {
        let outlet = Box::new(OutletAdapter(outlet));
        Self(crate::homes::Homes::new(
            dependencies,
            voter,
            seed,
            metrics,
            outlet,
        ))
    }

    /// Returns the part of a generator in its cluster; `None` for a single process.
    pub fn of(generator: &Generator) -> Option<Self> {
        generator.homes().map(Self)
    }

    /// Returns the whole generator.
    pub fn generator(&self) -> Generator {
        Generator::with_homes(self.0.clone())
    }

    /// Returns a weak reference, as a function that upgrades it.
    pub fn downgrade(&self) -> impl Fn() -> Option<Self> + Send + use<> {
        let upgrade = self.0.downgrade();
        move || upgrade().map(Self)
    }

    /// Returns its instances.
    pub fn tenants(&self) -> Tenants<'_> {
        Tenants(&self.0.tenants)
    }

    /// Returns the state of its protocol.
    pub fn internals(&self) -> Internals<'_> {
        Internals(&self.0)
    }

    /// Collects a tenant if this is its home.
    pub fn collect(&self, tenant: &TenantId, now: Instant) {
        self.0.collect(tenant, now);
    }

    /// Asks for a confirmed state of a tenant.
    pub fn scrape(&self, tenant: &TenantId, now: Instant) -> PendingState {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.0.scrape(tenant, sender, now);
        PendingState(receiver)
    }

    /// Deletes the copy and the increments of a tenant.
    pub fn forget(&self, tenant: &TenantId) {
        self.0.forget(tenant);
    }

    /// Returns whether it reaches enough generators to write samples.
    pub fn has_quorum(&self) -> bool {
        self.0.has_quorum()
    }

    /// Returns how long the oldest counts have been due for a sample or a home.
    pub fn collection_lag(&self, now: Instant) -> Duration {
        self.0.collection_lag(now)
    }

    /// Returns the number of spans that were only in memory at the last scan.
    pub fn unsaved_spans(&self) -> u64 {
        self.0.unsaved_spans()
    }

    /// Returns the directories with a spill file.
    pub fn spill_directories(&self) -> BTreeSet<PathBuf> {
        self.0.spill_directories()
    }
}

impl Deref for Homes {
    type Target = crate::homes::Homes;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<'a> Tenants<'a> {
    /// Returns the instances of a generator.
    pub fn of(generator: &'a Generator) -> Self {
        Self(&generator.tenants)
    }

    /// Applies a push on this thread.
    ///
    /// # Errors
    ///
    /// As [`Generator::apply_push`].
    pub fn push(self, push: &Push) -> Result<Result<PushOutcome, PushError>, Closed> {
        self.0.push(push)
    }

    /// Returns the instance of a tenant, if it has one.
    pub fn get(self, tenant: &TenantId) -> Option<Instance> {
        self.0.get(tenant).map(Instance)
    }

    /// Returns all instances, sorted by name.
    pub fn all(self) -> Vec<(TenantId, Instance)> {
        let all = self.0.all().into_iter();
        all.map(|(id, it)| (id, Instance(it))).collect()
    }

    /// Returns the tenants in the order in which a stop collects them.
    pub fn largest_last(self) -> Vec<TenantId> {
        let all = self.0.largest_last().into_iter();
        all.map(|(id, _)| id).collect()
    }

    /// Returns a number that changes when an instance starts or ends.
    pub fn changes(self) -> u64 {
        self.0.changes()
    }

    /// Returns how often a state could not be saved.
    pub fn save_failures(self) -> u64 {
        self.0.dependencies.metrics.save_failures.get()
    }
}

impl Instance {
    /// Creates an instance that belongs to no generator.
    pub fn new(tenant: &TenantId, dependencies: &Dependencies) -> Self {
        let registry = Registry::new(limits(&dependencies.overrides.for_tenant(tenant)), 1);
        let instance = instance::Instance::new(tenant, dependencies, None, registry);
        Self(Arc::new(instance))
    }

    /// Applies a push.
    ///
    /// # Errors
    ///
    /// As [`Generator::apply_push`].
    pub fn push(&self, push: &Push) -> Result<PushOutcome, PushError> {
        self.0.push(push)
    }

    /// Counts the spans that have waited in vain for their counterpart.
    pub fn expire_waiting_spans(&self) {
        self.0.waiting_spans().expire();
    }

    /// Runs a periodic collection, and drops its samples.
    pub fn collect(&self) {
        self.0.collect(CollectionKind::Periodic);
    }

    /// Continues the state of another instance, which gives it up if the change `is_planned`.
    ///
    /// # Errors
    ///
    /// If the state cannot be restored.
    pub fn take_over(&self, former: &Self, is_planned: bool) -> Result<(), RestoreError> {
        let state = if is_planned {
            former.0.role().become_helper().0
        } else {
            former.0.role().state()
        };
        let role = self.0.role();
        role.become_helper();
        role.become_home(Some((role.restore(&state)?, &state)), 0, i64::MAX);
        Ok(())
    }

    /// Returns the activity of all environments, as a page would read it.
    pub fn activity(&self, detail: Option<&str>) -> ActivityReport {
        self.0.activity_in(None, detail)
    }

    /// Returns the last verdict, without renewing it.
    pub fn last_verdict(&self) -> Verdict {
        self.0.activity.last_verdict()
    }

    /// Returns the table of the gauge of problems.
    pub fn problems_table(&self) -> Option<TableId> {
        self.0.aggregator().tables.problems.clone()
    }

    /// Returns whether it has the tenant's series.
    pub fn is_home(&self) -> bool {
        self.0.is_home()
    }

    /// Returns its registry.
    pub fn registry(&self) -> Arc<Registry> {
        self.0.registry()
    }

    /// Returns its settings.
    pub fn config(&self) -> Arc<TenantConfig> {
        self.0.config()
    }

    /// Returns its clock.
    pub fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Returns whether its samples follow the time of Kafka records.
    pub fn has_event_time(&self) -> bool {
        self.0.stream_clock().is_on()
    }

    /// Returns whether a change of settings has ended or begun series since the last collection.
    pub fn has_pending_changes(&self) -> bool {
        self.0.has_pending_changes()
    }

    /// Returns whether it keeps last values and zeros for a scraper.
    pub fn expects_scraper(&self) -> bool {
        let now_ms = self.0.clock.unix_millis();
        self.0.scrape_marks.scraped(now_ms).is_some()
    }

    /// Returns the number of spans in its usage.
    pub fn billed_spans(&self) -> u64 {
        self.0.usage.spans()
    }
}

impl Schedule {
    /// Collects the tenants that are due, and returns the pause until the next call. Idle tenants leave if `retires`.
    pub fn collect_due(&mut self, generator: &Generator, now: Instant, retires: bool) -> Duration {
        (self.0).collect_due(generator, move || Some(now), move |_| retires)
    }
}

impl PendingScrape {
    /// Begins a scrape without exemplars.
    pub fn request(target: &ScrapeTarget, scraper: &Scraper, now: Instant) -> Self {
        Self(target.request(Some(scraper), false, now))
    }

    /// Returns the series; `None` if the settings have changed since the request.
    ///
    /// # Errors
    ///
    /// If the state is not safe yet, or never will be.
    pub fn try_read(&self, target: &ScrapeTarget) -> Result<Option<ScrapedSeries>, TryRecvError> {
        Ok(target.read(&self.0, &self.0.answer.try_recv()?))
    }
}

impl PendingState {
    /// Returns the series of the state.
    ///
    /// # Errors
    ///
    /// If the state is not confirmed yet, or never will be. Inside, if it cannot be restored.
    pub fn try_read(
        &self,
        home: &Instance,
    ) -> Result<Result<Arc<Registry>, RestoreError>, TryRecvError> {
        Ok(home.0.role().registry_of(&self.0.try_recv()?.state))
    }
}

impl outlet::Outlet for OutletAdapter {
    fn append(&self, tenant: &TenantId, instance: &instance::Instance, samples: &HeldSamples) {
        let last_sample_ms = instance.collector.last_sample().ms();
        self.0.append(tenant, samples, last_sample_ms);
    }

    fn is_delivered(&self, tenant: &TenantId, _: &instance::Instance) -> bool {
        self.0.is_delivered(tenant)
    }

    fn newest_ms(&self, tenant: &TenantId, _: &instance::Instance) -> Option<i64> {
        self.0.newest_ms(tenant)
    }
}

/// Creates the generator of a single process, without tenants.
pub fn single_process(dependencies: Dependencies, outlet: Box<dyn Outlet>) -> Generator {
    Generator::with_outlet(dependencies, Box::new(OutletAdapter(outlet)))
}

/// Copies samples by encoding and decoding them; `None` if decoding fails.
pub fn copy_samples(samples: &HeldSamples) -> Option<HeldSamples> {
    Some(HeldSamples::decode(&samples.encode()).ok()?.0)
}

/// Changes the file `home` of each tenant in a state directory.
///
/// # Errors
///
/// If a file cannot be read or written.
pub fn edit_saved_homes(
    state_dir: PathBuf,
    edit: impl Fn(&mut SavedHome),
) -> Result<(), Box<dyn Error>> {
    for directory in StateDir::open(state_dir).directories()? {
        if let Some((_, mut saved)) = directory.load(StateFile::Home, HOME_SEED)? {
            edit(&mut saved);
            directory.save(StateFile::Home, &saved, HOME_SEED)?;
        }
    }
    Ok(())
}
