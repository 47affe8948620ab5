//! Everything that a generator of a cluster has for one tenant beside its instance, and the steps on it.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use homes::{Answer, Event, Host as _, Kind, NodeId, Request, Step, Tenant, View};
use model::TenantId;
use overrides::TenantConfig;
use placement::{MemberIndex, Placement, Shard, ShardSettings};

use super::series_host::{Series, SeriesHost};
use super::{Homes, shard_settings};
use crate::spill::Spill;
use crate::state::pieces::LARGE_BYTES;
use crate::throttle::Work;

/// How often a tenant that rests is visited. Its settings may have changed, or its copy may have expired.
const ORDER_INTERVAL: Duration = Duration::from_secs(2);

/// The number of generators at the start of the order that are remembered.
const ORDER_LENGTH: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) machine: Tenant,
    pub(super) series: Series,
    pub(super) spill: Spill,
    /// Whether it is no longer in the map of tenants.
    pub(super) is_removed: bool,
    /// Whether the tenant had fallback series at the last tick.
    pub(super) has_fallback_series: bool,
    /// Whether the last step was a tick that left nothing to do. Then ticks skip the tenant for a while.
    is_quiet: bool,
    /// The time of the last tick that was not postponed.
    pub(super) last_turn: Option<Instant>,
    /// The first generators of the tenant's order, what they were computed from, and until when they apply.
    order: Vec<NodeId>,
    /// All generators by their rank for the tenant. Only a change of the ring or of its settings changes that.
    ranking: Vec<MemberIndex>,
    config: Weak<TenantConfig>,
    view: Weak<View>,
    placement: Weak<Placement>,
    order_until: Duration,
}

impl Entry {
    pub(super) fn new(machine: Tenant) -> Self {
        Self {
            machine,
            ..Self::default()
        }
    }

    /// Returns the time until which ticks would do nothing; `None` if one is due.
    pub(super) fn rests_until(
        &self,
        view: &View,
        placement: &Placement,
        now: Duration,
    ) -> Option<Duration> {
        let rests = self.is_quiet && self.has_seen(view, placement) && now < self.order_until;
        rests.then_some(self.order_until)
    }

    /// Makes the next tick visit the tenant.
    fn wake(&mut self, homes: &Homes, tenant: &TenantId) {
        if std::mem::take(&mut self.is_quiet) {
            homes.state.entries.wake(tenant);
        }
    }

    fn has_seen(&self, view: &View, placement: &Placement) -> bool {
        // The weak references keep both allocations, so no later value can have one of these addresses.
        std::ptr::eq(self.view.as_ptr(), view) && std::ptr::eq(self.placement.as_ptr(), placement)
    }

    /// Does what is due. Returns whether the generator does more for the tenant than to vote.
    pub(super) fn tick(&mut self, homes: &Homes, tenant: &TenantId, now: Instant) -> bool {
        let instance = homes.tenants.get(tenant);
        if let Some(instance) = &instance {
            self.update_fallback(homes, (tenant, instance), now);
        }
        self.has_fallback_series = instance
            .as_ref()
            .is_some_and(|it| it.fallback().has_series());
        let has_instance = instance.is_some();
        drop(instance);
        if !has_instance && !self.machine.is_involved() && !self.series.memory.is_short() {
            return self.spill.has_file();
        }
        // A candidate must repeat its claims before its patience ends, or counters reset. A stop has a deadline.
        let is_limited = !self.machine.is_candidate() && !homes.state.voter.view().own.is_leaving;
        if is_limited && !homes.throttle().admits(Work::Requests) {
            self.wake(homes, tenant);
            return true;
        }
        self.last_turn = Some(now);
        let requests = homes.state.outbox.total();
        self.is_quiet = self.step(homes, tenant, now, |step| {
            step.tick();
            // Pushes give a helper counts without a step.
            step.is_quiet() && has_instance == step.tenant.is_home()
        });
        // Requests of other threads can count, too, which only makes the limit a little lower.
        if is_limited && homes.state.outbox.total() != requests {
            homes.throttle().charge(Work::Requests);
        }
        has_instance
            || self.machine.is_involved()
            || self.series.memory.is_short()
            || self.spill.has_file()
    }

    /// Answers the request of another generator.
    pub(super) fn answer(
        &mut self,
        homes: &Homes,
        tenant: &TenantId,
        now: Instant,
        (sender, request): (&str, Request),
    ) -> Answer {
        // A voter gets these about all tenants of the cluster, and must not rank all generators for each.
        let needs_order = match request.kind {
            Kind::Mark(_) => false,
            Kind::Probe | Kind::Claim(_) => self.machine.is_home() || request.lacks_processors,
            _ => true,
        };
        let answer = self.run(homes, tenant, now, needs_order, |step| {
            step.answer(sender, request)
        });
        self.withhold_state(homes, tenant, answer)
    }

    /// Runs a step of the state machine.
    pub(super) fn step<T>(
        &mut self,
        homes: &Homes,
        tenant: &TenantId,
        now: Instant,
        run: impl FnOnce(&mut Step<'_>) -> T,
    ) -> T {
        self.run(homes, tenant, now, true, run)
    }

    fn run<T>(
        &mut self,
        homes: &Homes,
        tenant: &TenantId,
        now: Instant,
        needs_order: bool,
        run: impl FnOnce(&mut Step<'_>) -> T,
    ) -> T {
        // Read under the tenant's lock, so that no vote in an old epoch follows one in a new epoch.
        let (view, now) = (homes.state.voter.view(), homes.state.voter.time(now));
        self.wake(homes, tenant);
        if needs_order {
            self.update_order(homes, tenant, &view, now);
        }
        // The host has not seen a copy, or a state from before a restart.
        let bytes = self.machine.largest_state_bytes();
        if bytes >= LARGE_BYTES {
            self.series.state_bytes = self.series.state_bytes.max(bytes);
        }
        let mut host = SeriesHost {
            instance: homes.tenants.get(tenant),
            series: &mut self.series,
            spill: &mut self.spill,
            view: &view,
            homes,
            tenant,
            now,
        };
        // The home was replaced during a deletion, which was then canceled.
        if !self.machine.is_home()
            && host.home().is_some()
            && let Some(last) = host.become_helper()
        {
            host.report(Event::PossiblyLost(last.spans));
        }
        // The instance was idle or deleted.
        let has_ended = host.home().is_none() && !homes.tenants.is_being_deleted(tenant);
        let mut step = Step {
            tenant: &mut self.machine,
            host: &mut host,
            view: &view,
            order: &self.order,
            now,
        };
        let had_state = step.tenant.has_own_state();
        if has_ended {
            step.step_down(None);
        }
        let result = run(&mut step);
        let knows_home = step.knows_home();
        host.update_spill(&self.machine, knows_home);
        let step = host.memory_step();
        host.series.memory.settle(step, &self.machine);
        // The final state is freed when the successor has completed its first round.
        if had_state && !self.machine.has_own_state() {
            homes.state.moves.release(tenant);
        }
        result
    }

    /// Makes the next tick look for a home, and returns the last known one.
    pub(super) fn need_home(&mut self, homes: &Homes, tenant: &TenantId) -> Option<NodeId> {
        self.wake(homes, tenant);
        self.machine.need_home().cloned()
    }

    /// Deletes all counts.
    pub(super) fn forget(&mut self, homes: &Homes, tenant: &TenantId) {
        self.wake(homes, tenant);
        self.machine.delete_counts();
        self.spill.forget();
        self.series = Series::default();
    }

    /// Computes the tenant's order if it may have changed.
    fn update_order(&mut self, homes: &Homes, tenant: &TenantId, view: &Arc<View>, now: Duration) {
        let placement = homes.state.placement.load();
        let has_seen = self.has_seen(view, &placement);
        if has_seen && now < self.order_until {
            return;
        }
        let config = homes.tenants.config_of(tenant);
        if !std::ptr::eq(self.placement.as_ptr(), &**placement)
            || !std::ptr::eq(self.config.as_ptr(), &*config)
        {
            // The order does not depend on the size, and a shard of all generators needs no ranking of its own.
            let settings = ShardSettings {
                size: Some(0),
                ..shard_settings(&config)
            };
            self.ranking = Shard::of(Arc::clone(&placement), tenant, settings).homes();
        }
        (self.view, self.placement) = (Arc::downgrade(view), Arc::downgrade(&placement));
        self.config = Arc::downgrade(&config);
        self.order_until = now + homes.throttle().stretch(ORDER_INTERVAL);
        let members = self.ranking.iter().filter_map(|it| placement.member(*it));
        let usable = members.filter(|member| view.is_usable(&member.id));
        let order: Vec<_> = usable
            .take(ORDER_LENGTH + self.series.memory.full_count())
            .map(|member| member.id.to_string())
            .collect();
        if !has_seen || order != self.order {
            self.order = order;
            self.machine.wake();
        }
        let home_generator = config.home_generator.as_str();
        let is_unknown = !home_generator.is_empty() && placement.index_of(home_generator).is_none();
        if is_unknown && self.machine.is_home() && homes.state.pin_log.admit().is_some() {
            tracing::warn!(
                %tenant,
                home_generator,
                "the ring has no generator with this id, so the tenant has another home; `spanmillctl ring` lists the ids"
            );
        }
    }
}
