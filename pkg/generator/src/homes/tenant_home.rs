//! The protocol state of one tenant on this generator, and one step of the protocol.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bytes::Bytes;
use model::TenantId;
use proto::cluster::home_request::Kind;
use proto::cluster::{AppliedIncrements, Increments, StateVersion};
use ring::Shard;

use super::calls::Ticket;
use super::cluster_view::ClusterView;
use super::replication::{Copying, StoredCopy};
use super::shared_targets::SharedTargets;
use super::takeover::Attempt;
use super::{HomeState, Homes, shard_settings};
use crate::instance::Instance;
use crate::tenant_instances::Tenants;

/// How often the tenant's order is computed without a change of the ring. Its settings may have changed.
const ORDER_INTERVAL: Duration = Duration::from_secs(2);

/// The number of generators at the start of the order that are remembered.
const ORDER_LENGTH: usize = 4;

/// How long a promise is kept, and a copy at least. It is less than the ten minutes after which nodes forget dead
/// ones. So a generator that is cut off has no state left when it takes itself for the whole cluster.
pub(super) const MEMORY_TIME: Duration = Duration::from_secs(5 * 60);

/// How long counts may wait for a home before that is reported.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// The position of a state among all states of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    /// Increases with each new home.
    pub(super) term: u64,
    /// Increases with each copy that a home makes.
    pub(super) number: u64,
}

/// A time before which something is not repeated.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pause(Option<Instant>);

/// The protocol state of one tenant on this generator. The tenant's instance knows whether it is the home.
#[derive(Debug, Default)]
pub(super) struct TenantHome {
    /// Whether it is no longer in the map of tenants.
    pub(super) is_removed: bool,
    /// Whether this generator was the home at the last tick.
    pub(super) was_home: bool,
    /// Whether the last step was a tick that left nothing to do. Then ticks skip the tenant for a while.
    is_quiet: bool,
    /// The first generators of the tenant's order, and the view from which they are.
    pub(super) order: Vec<Arc<str>>,
    order_generation: u64,
    order_pause: Pause,
    /// The highest term that this generator has granted or seen. It rejects copies of lower terms.
    pub(super) promised: u64,
    /// The generator whose claim had that term, unless it is this one.
    pub(super) promised_to: Option<Arc<str>>,
    pub(super) promise_pause: Pause,
    pub(super) copy: Option<StoredCopy>,
    pub(super) invitation_pause: Pause,
    pub(super) as_home: AsHome,
    pub(super) as_helper: AsHelper,
}

/// The fields of the home.
#[derive(Debug, Default)]
pub(super) struct AsHome {
    /// The version of the last copy.
    pub(super) version: Version,
    /// The version of the last copy whose samples were sent.
    pub(super) published: Option<Version>,
    pub(super) applied: Vec<AppliedIncrements>,
    /// The generators that may have a copy.
    pub(super) holders: Vec<Arc<str>>,
    /// The id and incarnation of the generator that confirmed the last copy.
    pub(super) confirmed_by: Option<(Arc<str>, u64)>,
    /// The number of failed copies since the ring changed. Each failure selects the next generator.
    pub(super) failures: usize,
    /// Since when a collection is due.
    pub(super) due_since: Option<Instant>,
    /// Whether a copy is due even without a collection.
    pub(super) needs_copy: bool,
    /// Scrapes that wait for the next copy.
    pub(super) scrapes: Vec<mpsc::SyncSender<Bytes>>,
    pub(super) copying: Option<Copying>,
    /// Delays collections while another generator is about to claim the tenant.
    pub(super) move_pause: Pause,
    /// Whether the series have ended at a stop.
    pub(super) has_ended: bool,
}

/// The fields of a helper.
#[derive(Debug, Default)]
pub(super) struct AsHelper {
    /// The generator that was the home when this one last heard of it.
    pub(super) home: Option<Arc<str>>,
    /// The id and incarnation of the home, if it has answered that it converts buckets.
    pub(super) converting_home: Option<(Arc<str>, u64)>,
    /// Increments that no home has confirmed, oldest first.
    pub(super) unconfirmed: VecDeque<Increments>,
    pub(super) targets: SharedTargets,
    pub(super) is_sending: bool,
    pub(super) send_pause: Pause,
    pub(super) take_pause: Pause,
    /// Since when counts have waited for a home.
    pub(super) waiting_since: Option<Instant>,
    /// Whether another generator has asked this one to become the home.
    pub(super) is_invited: bool,
    pub(super) attempt: Option<Attempt>,
    pub(super) claim_pause: Pause,
    pub(super) last_state: LastState,
}

/// The progress of sending its own state, which a generator does at a stop if no claim has fetched it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LastState {
    #[default]
    Unsent,
    InFlight,
    Received,
}

/// One step of the protocol for a tenant, under its lock.
#[derive(Debug)]
pub(super) struct Step<'a> {
    pub(super) tenants: &'a Tenants,
    pub(super) state: &'a HomeState,
    pub(super) tenant: &'a TenantId,
    pub(super) entry: &'a mut TenantHome,
    pub(super) instance: Option<Arc<Instance>>,
    pub(super) view: Arc<ClusterView>,
    pub(super) now: Instant,
}

impl<'a> Step<'a> {
    pub(super) fn new(
        homes: &'a Homes,
        tenant: &'a TenantId,
        entry: &'a mut TenantHome,
        now: Instant,
    ) -> Self {
        entry.is_quiet = false;
        Self {
            instance: homes.tenants.get(tenant),
            view: homes.state.view.load_full(),
            state: &homes.state,
            tenants: &homes.tenants,
            tenant,
            entry,
            now,
        }
    }

    /// Does what is due.
    pub(super) fn tick(&mut self) {
        self.expire_copy();
        self.entry.was_home = false;
        if !self.is_involved() {
            return;
        }
        self.update_order();
        if self.home().is_some() && !self.view.has_quorum() {
            // Further spans become increments, which are not lost if another generator takes over.
            self.step_down();
        }
        if self.home().is_some() {
            self.continue_copy();
            self.start_copy_if_due();
        } else {
            self.entry.as_home.drop_work();
            self.claim_if_first();
            self.send_increments();
            self.send_last_state();
        }
        self.invite_first();
        self.entry.was_home = self.home().is_some();
        self.entry.is_quiet = match self.entry.was_home {
            true => self.is_first() && !self.entry.as_home.has_work(),
            false => {
                let has_own_counts =
                    self.instance.is_some() || !self.entry.as_helper.unconfirmed.is_empty();
                !has_own_counts
                    && !self.is_first()
                    && self.entry.as_helper.attempt.is_none()
                    && !self.has_orphaned_copy()
            }
        };
    }

    /// Returns the tenant's instance if this generator is its home.
    pub(super) fn home(&self) -> Option<Arc<Instance>> {
        self.instance.clone().filter(|instance| instance.is_home())
    }

    /// Returns the tenant's instance if it is a helper.
    pub(super) fn helper(&self) -> Option<&Instance> {
        self.instance
            .as_deref()
            .filter(|instance| !instance.is_home())
    }

    /// Returns whether this is a helper with counts that it has not taken as increments yet.
    pub(super) fn has_new_increments(&self) -> bool {
        self.helper().is_some_and(|it| it.role().has_increments())
    }

    fn is_involved(&self) -> bool {
        let helper = &self.entry.as_helper;
        self.instance.is_some()
            || self.entry.copy.is_some()
            || !helper.unconfirmed.is_empty()
            || helper.is_invited
            || helper.attempt.is_some()
    }

    /// Returns whether the entry can be removed.
    pub(super) fn is_unused(&self) -> bool {
        !self.is_involved() && self.entry.promise_pause.is_over(self.now)
    }

    /// Returns whether counts have waited for a home for long.
    pub(super) fn has_waited_long(&self) -> bool {
        let since = self.entry.as_helper.waiting_since;
        since.is_some_and(|since| self.now.saturating_duration_since(since) >= LONG_WAIT)
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.state.is_stopping.load(Ordering::Relaxed)
    }

    /// Computes the tenant's order if it may have changed.
    pub(super) fn update_order(&mut self) {
        let entry = &mut *self.entry;
        let has_ring_changed = entry.order_generation != self.view.generation;
        if !has_ring_changed && !entry.order_pause.is_over(self.now) {
            return;
        }
        entry.order_generation = self.view.generation;
        entry.order_pause.set(self.now + ORDER_INTERVAL);
        let config = self.tenants.config_of(self.tenant);
        let shard = Shard::of(
            Arc::clone(&self.view.placement),
            self.tenant,
            shard_settings(&config),
        );
        let members = shard
            .homes()
            .into_iter()
            .filter_map(|index| shard.placement().member(index));
        let order: Vec<_> = members
            .take(ORDER_LENGTH)
            .map(|it| Arc::clone(&it.id))
            .collect();
        if has_ring_changed || order != entry.order {
            entry.order = order;
            entry.invitation_pause = Pause::default();
            entry.as_helper.claim_pause = Pause::default();
            entry.as_home.failures = 0;
            self.replace_lost_copy();
        }
        self.warn_of_unknown_pin(&config.home_generator);
    }

    /// Logs a warning on the home if the tenant is pinned to a generator that the ring does not have.
    fn warn_of_unknown_pin(&self, home_generator: &str) {
        let is_unknown = !home_generator.is_empty() && self.view.member(home_generator).is_none();
        if is_unknown && self.home().is_some() && self.state.pin_log.admit().is_some() {
            tracing::warn!(
                tenant = %self.tenant,
                home_generator,
                "the ring has no generator with this id, so the tenant has another home; `spanmillctl ring` lists the ids"
            );
        }
    }

    /// Returns whether this generator should be the home.
    pub(super) fn is_first(&self) -> bool {
        self.entry.order.first() == Some(&self.state.identity.id)
    }

    /// Returns the generator that should be the home, unless it is this one.
    pub(super) fn other_first(&self) -> Option<Arc<str>> {
        self.entry
            .order
            .first()
            .filter(|_| !self.is_first())
            .cloned()
    }

    /// Queues a request for another generator.
    pub(super) fn send(&self, to: &Arc<str>, kind: Kind, ticket: Ticket) {
        self.state.outbox.add(to, self.tenant, kind, ticket);
    }
}

impl TenantHome {
    /// Returns whether a tick would do nothing.
    pub(super) fn is_resting(&self, view: &ClusterView, now: Instant) -> bool {
        self.is_quiet
            && view.has_quorum()
            && self.order_generation == view.generation
            && !self.order_pause.is_over(now)
    }

    /// Returns whether it has counts that are not in the series of a home.
    pub(super) fn has_counts(&self) -> bool {
        self.copy.is_some() || !self.as_helper.unconfirmed.is_empty()
    }

    pub(super) fn copy_bytes(&self) -> usize {
        self.copy.as_ref().map_or(0, |copy| {
            copy.state.registry.len() + copy.state.pushes.len()
        })
    }

    /// Deletes all counts, and releases the instance.
    pub(super) fn forget(&mut self) {
        self.copy = None;
        self.as_helper = AsHelper::default();
        self.as_home.drop_work();
    }
}

impl AsHome {
    fn has_work(&self) -> bool {
        self.copying.is_some()
            || self.due_since.is_some()
            || self.needs_copy
            || !self.scrapes.is_empty()
    }

    /// Drops the collection and the scrapes in progress.
    fn drop_work(&mut self) {
        self.copying = None;
        self.due_since = None;
        self.scrapes.clear();
    }
}

impl Pause {
    pub(super) fn set(&mut self, until: Instant) {
        self.0 = Some(until);
    }

    pub(super) fn is_over(self, now: Instant) -> bool {
        self.0.is_none_or(|until| now >= until)
    }
}

impl From<StateVersion> for Version {
    fn from(StateVersion { term, number }: StateVersion) -> Self {
        Self { term, number }
    }
}

impl From<Version> for StateVersion {
    fn from(Version { term, number }: Version) -> Self {
        Self { term, number }
    }
}
