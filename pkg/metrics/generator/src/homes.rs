//! A generator of a cluster: runs the state machines of the crate `homes` on the series of its tenants.
//!
//! Only a tenant's *home* has its series and writes samples. Other generators that get its spans are *helpers*, and
//! send increments to the home. docs/internals/home-protocol.md has the rules.
//!
//! This module does no I/O over the network and has no timers. Its caller reports the ring with
//! [`Homes::tick`], sends the [`Call`]s, and passes on the calls of other generators.
//!
//! The modules `throttle`, `memory` and `spill` protect the generator under overload. They have their own state, and this
//! module asks them before it begins work, takes memory or lets counts leave.

mod awaited;
mod calls;
mod copy_patches;
mod entries;
mod entry;
mod fallback;
pub(crate) mod internals;
mod lock_waits;
mod metrics;
mod move_permits;
mod scraped_tenants;
mod series_host;
mod shared_targets;
mod shutdown;
mod spilling;
mod state_files;
mod voter;
mod wire;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use homes::{Collection, Step, View};
use model::{ClusterSeed, TenantId};
use overrides::{Processor, TenantConfig};
use parking_lot::{Mutex, RwLock};
use placement::{MeasuredTenant, Placement, ShardSettings, TenantReport};
use telemetry::LogThrottle;

use self::awaited::Awaited;
use self::calls::Outbox;
pub use self::calls::{AnswerError, Call, Unsendable};
use self::entries::{Entries, EntryList, Totals};
use self::entry::Entry;
use self::lock_waits::LockWaits;
pub use self::metrics::HomeMetrics;
use self::move_permits::MovePermits;
pub use self::voter::{Observation, Voter};
use crate::collection::CollectionKind;
use crate::dependencies::Dependencies;
use crate::memory::{self, Memory, MemoryUse, Reservation};
use crate::spill;
use crate::tenant_threads::TenantThreads;
use crate::tenants::Tenants;
use crate::tenants::outlet::Outlet;
use crate::tenants::round::SafeState;
use crate::throttle::Throttle;

/// How long counts may wait for a home before that is reported.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// The least time between two equal warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The least time between two warnings about a wrong setting.
const SETTING_LOG_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// A generator of a cluster, as the home or helper of its tenants. Clones share everything.
///
/// Methods block for as long as copying or restoring the series of a tenant takes.
#[derive(Clone, Debug)]
pub struct Homes {
    pub(crate) tenants: Arc<Tenants>,
    state: Arc<HomeState>,
}

/// The protocol state of all tenants on this generator.
#[derive(Debug)]
struct HomeState {
    voter: Voter,
    metrics: HomeMetrics,
    /// The ring by which homes are chosen. It is empty while generators are `awaited`, or tenants are held.
    placement: ArcSwap<Placement>,
    holds_tenants: AtomicBool,
    awaited: Mutex<Option<Awaited>>,
    entries: Entries,
    lock_waits: LockWaits,
    /// The value of [`Tenants::changes`] at the last tick.
    seen_instances: AtomicU64,
    outbox: Outbox,
    moves: MovePermits,
    spills: spill::Writer,
    memory: Memory,
    /// The last number of any increments or poll.
    sequence: AtomicU64,
    /// Whether tenants may move although destinations do not have all their samples.
    may_leave_samples: AtomicBool,
    /// Whether it had lacked a quorum for long enough at the last tick.
    is_fallback_due: AtomicBool,
    scraped: scraped_tenants::ScrapedTenants,
    /// Whether the generator accepts no more pushes.
    is_stopping: AtomicBool,
    /// Whether its votes are saved, so that it must cast no more.
    is_saved: RwLock<bool>,
    doubt_log: LogThrottle,
    loss_log: LogThrottle,
    unconfirmed_log: LogThrottle,
    dropped_log: LogThrottle,
    rejection_log: LogThrottle,
    waiting_log: LogThrottle,
    fallback_log: LogThrottle,
    pin_log: LogThrottle,
}

impl Homes {
    /// Starts without tenants.
    pub(crate) fn new(
        dependencies: Dependencies,
        voter: Voter,
        seed: ClusterSeed,
        metrics: HomeMetrics,
        outlet: Box<dyn Outlet>,
    ) -> Self {
        let tenants = Arc::new(Tenants::new(dependencies, Some(seed), outlet));
        let state = Arc::new(HomeState {
            voter,
            memory: Memory::new(metrics.without_memory.clone()),
            metrics,
            placement: ArcSwap::default(),
            holds_tenants: AtomicBool::new(false),
            awaited: Mutex::default(),
            entries: Entries::default(),
            lock_waits: LockWaits::default(),
            seen_instances: AtomicU64::new(0),
            outbox: Outbox::default(),
            moves: MovePermits::default(),
            spills: spill::Writer::default(),
            sequence: AtomicU64::new(0),
            may_leave_samples: AtomicBool::new(false),
            is_fallback_due: AtomicBool::new(false),
            scraped: Default::default(),
            is_stopping: AtomicBool::new(false),
            is_saved: RwLock::new(false),
            doubt_log: LogThrottle::new(LOG_INTERVAL),
            loss_log: LogThrottle::new(LOG_INTERVAL),
            unconfirmed_log: LogThrottle::new(LOG_INTERVAL),
            dropped_log: LogThrottle::new(LOG_INTERVAL),
            rejection_log: LogThrottle::new(LOG_INTERVAL),
            waiting_log: LogThrottle::new(LOG_INTERVAL),
            fallback_log: LogThrottle::new(LOG_INTERVAL),
            pin_log: LogThrottle::new(SETTING_LOG_INTERVAL),
        });
        Self { tenants, state }
    }

    /// Keeps this generator from taking tenants and from passing on their restored counts, or ends that. It must begin
    /// before the first tick.
    pub fn hold_tenants(&self, holds: bool) {
        self.state.holds_tenants.store(holds, Ordering::Relaxed);
    }

    /// Returns the limit on the work that this generator begins.
    pub fn throttle(&self) -> &Throttle {
        self.state.voter.throttle()
    }

    /// Limits what this generator takes from others. `gauge` measures the process.
    pub fn limit_memory(&self, gauge: impl Fn() -> MemoryUse + Send + 'static) {
        self.state.memory.limit(Box::new(gauge));
    }

    /// Returns the bytes that are reserved, but not allocated yet.
    pub fn reserved_bytes(&self) -> u64 {
        self.state.memory.reserved_bytes()
    }

    /// Reserves memory for a message of another generator; `None` if there is no room.
    pub fn reserve_transfer(&self, bytes: usize, now: Instant) -> Option<Reservation> {
        let now = self.state.voter.time(now);
        self.state.memory.reserve_message(bytes, now)
    }

    /// Returns whether no home has memory for the tenant's counts.
    pub(crate) fn waits_for_memory(&self, tenant: &TenantId) -> bool {
        self.state.memory.is_waiting(tenant)
    }

    /// Returns the number of series in which this generator counts a tenant's increments, and of its fallback series.
    pub fn helper_series(&self, tenant: &TenantId) -> u64 {
        let helper = self.tenants.get(tenant).filter(|it| !it.is_home());
        helper.map_or(0, |it| {
            it.registry().active().series + it.fallback().series()
        })
    }

    /// Does what is due for all tenants. Call this from one thread, after each [stretched](Throttle::stretch)
    /// [`TICK`](crate::throttle::TICK).
    pub fn tick(&self, threads: &mut TenantThreads, placement: Arc<Placement>, now: Instant) {
        if self.state.holds_tenants.load(Ordering::Relaxed) {
            return;
        }
        self.throttle().check_timer(now);
        if !self.awaits_generators(&placement, now) {
            self.state.placement.store(placement);
        }
        let changes = self.tenants.changes();
        let have_instances_changed =
            self.state.seen_instances.swap(changes, Ordering::Relaxed) != changes;
        // Pushes start an instance without an entry, and only tenants with an entry get ticks.
        if have_instances_changed {
            for (tenant, _) in self.tenants.all() {
                self.entry(&tenant);
            }
        }
        let voter = &self.state.voter;
        let (view, placement, time) = (voter.view(), self.state.placement.load(), voter.time(now));
        self.state.entries.sweep(&view);
        let visits_all = self.has_fallback_become_due(now) || have_instances_changed;
        let until = match visits_all {
            true => Duration::MAX,
            false => time,
        };
        let (entries, resting) = self.state.entries.take_due((&view, &placement), until);
        let is_due =
            |entry: &Entry| visits_all || entry.rests_until(&view, &placement, time).is_none();
        // A large tenant keeps its lock for a whole collection, which must not delay the others.
        let mut due = Vec::from_iter(entries.iter().filter_map(|(tenant, entry)| {
            let last_turn = entry.try_lock().filter(|it| is_due(it))?.last_turn;
            Some((last_turn, tenant.clone(), Arc::clone(entry)))
        }));
        if self.throttle().is_on() {
            due.sort_by_key(|(last_turn, ..)| *last_turn);
        }
        let work = due.into_iter().map(|(_, tenant, entry)| {
            let (homes, view) = (self.clone(), Arc::clone(&view));
            // A tick can begin a collection or a takeover.
            (tenant.clone(), move || {
                if let Some(mut entry) = entry.try_lock().filter(|entry| !entry.is_removed)
                    && !entry.tick(&homes, &tenant, now)
                {
                    homes.state.entries.remove(&tenant, &mut entry, &view);
                }
            })
        });
        threads.run(work.collect());
        self.spill_without_a_thread(now);
        self.report_tenants((entries, resting), (&view, &placement), time);
    }

    /// Tells the voter, the metrics and the log about the tenants after a tick, and lets those rest that have no work.
    fn report_tenants(
        &self,
        (entries, resting): (EntryList, Totals),
        (view, placement): (&View, &Placement),
        time: Duration,
    ) {
        let voter = &self.state.voter;
        let mut is_proven = true;
        let (mut homes, mut waiting, mut copy_bytes) = (resting.homes, 0, resting.copy_bytes);
        let (mut example, mut fallback_tenants) = (None, 0);
        for (tenant, entry) in entries {
            let Some(entry) = entry.try_lock() else {
                if let Some(instance) = self.tenants.get(&tenant) {
                    homes += usize::from(instance.is_home());
                    fallback_tenants += i64::from(instance.fallback().has_series());
                }
                // This tenant may still need the votes of a generator that is about to stop.
                is_proven = false;
                continue;
            };
            if entry.is_removed {
                continue;
            }
            let totals = Totals {
                homes: usize::from(entry.machine.is_home()),
                copy_bytes: entry.machine.copy_bytes(),
            };
            (homes, copy_bytes) = (homes + totals.homes, copy_bytes + totals.copy_bytes);
            fallback_tenants += i64::from(entry.has_fallback_series);
            let needs_voters = entry.machine.needs_earlier_voters(view);
            is_proven &= !needs_voters;
            if entry.machine.has_waited(LONG_WAIT, time) {
                waiting += 1;
                example.get_or_insert_with(|| tenant.clone());
            } else if !needs_voters && let Some(until) = entry.rests_until(view, placement, time) {
                self.state.entries.rest(&tenant, until, totals);
            }
        }
        if is_proven {
            voter.note_proven_epoch(view.epoch());
        }
        self.state
            .metrics
            .set_quorum(voter.has_quorum() != Some(false));
        self.state.metrics.fallback_tenants.set(fallback_tenants);
        self.state.metrics.set_tenants(homes, waiting, copy_bytes);
        if let Some(tenant) = example.filter(|_| self.state.waiting_log.admit().is_some()) {
            tracing::warn!(
                tenants = waiting,
                example = %tenant,
                "no home takes the counts of some tenants, so they wait here; `spanmillctl ring` names \
                 the generators that do not answer"
            );
        }
    }

    /// Collects a tenant. The samples of a home are sent once a quorum has confirmed them, and fallback series at once.
    pub(crate) fn collect(&self, tenant: &TenantId, now: Instant) {
        match self
            .tenants
            .get(tenant)
            .filter(|instance| !instance.is_home())
        {
            Some(helper) => self.with_tenant(tenant, now, |step| {
                // A takeover may have come before the lock. This call would drop the samples of a home.
                if !step.tenant.is_home() {
                    helper.collect(CollectionKind::Periodic);
                }
                if helper.fallback().is_on() {
                    self.collect_fallback(tenant, &helper, now);
                }
                // This frees its idle label sets.
                if !step.host.has_counts() {
                    step.take_counts();
                }
            }),
            None => self.with_tenant(tenant, now, |step| step.collect(Some(Collection::Regular))),
        }
    }

    /// Sends the state of a tenant once a quorum has confirmed it. The channel closes if
    /// this generator is not the home.
    pub(crate) fn scrape(
        &self,
        tenant: &TenantId,
        sender: mpsc::SyncSender<SafeState>,
        now: Instant,
    ) {
        self.with_entry(tenant, |entry| {
            if entry.machine.is_home() && self.has_quorum() {
                entry.series.scrapes.push(sender);
                entry.step(self, tenant, now, |step| step.collect(None));
            }
        });
    }

    /// Returns whether this generator has counts of a tenant that its home does not have yet.
    pub fn has_counts(&self, tenant: &TenantId) -> bool {
        let entry = self.state.entries.get(tenant);
        // A takeover holds the lock for long, and the caller must not block.
        entry.is_some_and(|entry| {
            entry
                .try_lock()
                .is_none_or(|entry| entry.machine.has_counts())
        }) || self
            .tenants
            .get(tenant)
            .is_some_and(|it| it.role().has_increments())
    }

    /// Returns the tenant's home if another generator is known to be it. This one tries to become it if it should.
    pub(crate) fn find_home(&self, tenant: &TenantId) -> Option<String> {
        // A takeover holds the lock for long, and the caller must not block.
        let entry = self.entry(tenant);
        let mut entry = entry.try_lock().filter(|entry| !entry.is_removed)?;
        entry.need_home(self, tenant)
    }

    /// Adds the positions in Kafka of its copies, whose homes may be gone. Returns whether it has a quorum, and no
    /// state that waits for a home.
    pub(crate) fn add_progress(&self, progress: &mut Vec<streams::TopicTime>) -> bool {
        let mut is_settled = self.has_quorum();
        for (tenant, entry) in self.entries() {
            // A takeover or a collection holds the lock for long, and the caller must not block.
            let Some(entry) = entry.try_lock() else {
                is_settled &= self.tenants.get(&tenant).is_some_and(|it| it.is_home());
                continue;
            };
            is_settled &= entry.machine.is_home() || !entry.machine.has_own_state();
            if let Some(copy) = entry.machine.copy() {
                streams::Positions::import(&wire::body(&copy.body).positions)
                    .add_progress(progress);
            }
        }
        is_settled
    }

    /// Returns whether this generator reaches enough others to write samples.
    pub(crate) fn has_quorum(&self) -> bool {
        self.state.voter.view().own.has_quorum
    }

    /// Returns whether this generator was the tenant's home, and knows of no successor that has its series.
    pub(crate) fn has_final_state(&self, tenant: &TenantId) -> bool {
        self.with_entry(tenant, |entry| {
            entry.machine.has_own_state() && !entry.machine.is_home()
        })
    }

    /// Ends the round of a tenant that is being deleted, because that holds its instance.
    pub(crate) fn release_instance(&self, tenant: &TenantId) {
        self.with_entry(tenant, |entry| entry.series.end_round());
    }

    /// Deletes the copy and the increments of a tenant that is being deleted.
    pub(crate) fn forget(&self, tenant: &TenantId) {
        if let Some(entry) = self.state.entries.get(tenant) {
            let mut entry = entry.lock();
            entry.forget(self, tenant);
            self.state.memory.set_waiting(tenant, false);
        }
    }

    /// Returns the load of tenants with series, or with pushes in the time `elapsed` since the last call.
    pub fn measure(&self, elapsed: Duration, cpus: f64) -> Vec<MeasuredTenant> {
        let capacity = elapsed.as_secs_f64().max(f64::EPSILON) * cpus;
        let all = self.tenants.all().into_iter();
        let measured = all.filter_map(|(id, instance)| {
            let (busy, is_home) = (instance.role().take_busy_time(), instance.is_home());
            if busy.is_zero() && !is_home {
                return None;
            }
            let series = is_home.then(|| instance.registry().active().series);
            let config = instance.config();
            let makes_edges = config.processors.iter().any(Processor::makes_edges);
            Some(MeasuredTenant {
                id,
                load: (busy.as_secs_f64() / capacity).min(1.0),
                fixed_size: config.ring_size,
                memory_bytes: series.map_or(0, |series| memory::home_bytes(series, makes_edges)),
                is_movable: config.home_generator.is_empty(),
                needs_traces: makes_edges || config.processors.contains(Processor::LocalBlocks),
            })
        });
        measured.collect()
    }

    /// Exports the load of large tenants as a metric. Returns the number of tenants whose home this is.
    pub fn export_loads(&self, tenants: &[TenantReport]) -> u64 {
        self.state.metrics.set_loads(tenants);
        self.state.metrics.homes()
    }

    /// Runs a step of a tenant's state machine.
    fn with_tenant<T>(
        &self,
        tenant: &TenantId,
        now: Instant,
        run: impl FnOnce(&mut Step<'_>) -> T,
    ) -> T {
        self.with_entry(tenant, |entry| entry.step(self, tenant, now, run))
    }

    /// Runs an operation under the lock of a tenant.
    fn with_entry<T>(&self, tenant: &TenantId, run: impl FnOnce(&mut Entry) -> T) -> T {
        loop {
            let entry = self.entry(tenant);
            let mut entry = entry.lock();
            // A tick may have removed it while this thread waited.
            if !entry.is_removed {
                return run(&mut entry);
            }
        }
    }

    /// Does the same, but returns `None` if the tenant is busy.
    fn try_with_entry<T>(&self, tenant: &TenantId, run: impl FnOnce(&mut Entry) -> T) -> Option<T> {
        loop {
            let entry = self.entry(tenant);
            let mut entry = self.state.lock_waits.lock(tenant, &entry)?;
            if !entry.is_removed {
                return Some(run(&mut entry));
            }
        }
    }

    fn entry(&self, tenant: &TenantId) -> Arc<Mutex<Entry>> {
        self.state.entries.get_or_add(tenant)
    }

    /// Returns the tenants for which it does more than to vote, and those with a request since the last tick.
    fn entries(&self) -> EntryList {
        self.state.entries.all()
    }
}

/// Returns the settings of a tenant that decide which generators it uses.
pub fn shard_settings(config: &TenantConfig) -> ShardSettings<'_> {
    ShardSettings {
        size: config.ring_size,
        home: &config.home_generator,
    }
}
