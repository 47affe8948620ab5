//! Decides when a generator without a quorum writes a tenant's new counts as fallback series.
//!
//! The state machine of the tenant sees only a home that steps down, and a helper without new counts. So each count goes
//! either to a home or to a fallback series. docs/internals/home-protocol.md#fallback-series has the rules.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use homes::limits::FALLBACK_DELAY;
use model::{ClockState, TenantId};
use overrides::TenantConfig;

use super::Homes;
use super::entry::Entry;
use crate::memory::Reservation;
use crate::tenants::instance::Instance;

impl Homes {
    /// Returns the number of tenants that had fallback series on this generator at the last tick.
    pub fn fallback_tenants(&self) -> u64 {
        self.state.metrics.fallback_tenants.get().unsigned_abs()
    }

    /// Returns whether fallback series have become due since the last call. Then all tenants need a tick.
    pub(super) fn has_fallback_become_due(&self, now: Instant) -> bool {
        let (has_quorum, age) = self.state.voter.quorum(now);
        let is_due = !has_quorum && age >= FALLBACK_DELAY;
        let was_due = self.state.is_fallback_due.swap(is_due, Ordering::Relaxed);
        match (was_due, is_due) {
            (false, true) => self.forget_scrapers_that_left(age),
            (true, false) => self.renew_scrapers(),
            _ => {}
        }
        is_due && !was_due
    }

    /// Writes the fallback series of a helper, or ends them if they lack memory. The caller must hold the tenant's entry.
    pub(super) fn collect_fallback(&self, tenant: &TenantId, instance: &Instance, now: Instant) {
        let (state, fallback) = (&self.state, instance.fallback());
        if let Some(_memory) = self.reserve_fallback(instance, now) {
            let is_last = state.is_stopping.load(Ordering::Relaxed);
            let rejected = fallback.collect(&self.tenants, is_last);
            state.metrics.series_rejected.inc_by(rejected);
            return;
        }
        fallback.end(&self.tenants);
        self.report_lack_of_memory(tenant);
    }

    /// Reserves memory for the fallback series, or for as many as the instance has ordinary ones or increments.
    fn reserve_fallback(&self, instance: &Instance, now: Instant) -> Option<Reservation> {
        let (existing, now) = (instance.fallback().series(), self.state.voter.time(now));
        // A helper frees idle label sets long before their series end.
        let series = instance.registry().active().series.max(existing);
        let memory = &self.state.memory;
        memory.reserve_fallback(series, existing > 0, now)
    }

    fn report_lack_of_memory(&self, tenant: &TenantId) {
        if let Some(suppressed) = self.state.fallback_log.admit() {
            tracing::warn!(%tenant, suppressed, "no memory for the fallback series of a tenant, so its counts wait for a majority of the voters");
        }
    }
}

impl Entry {
    /// Begins or ends the fallback series of a tenant, if that is due.
    pub(super) fn update_fallback(
        &mut self,
        homes: &Homes,
        (tenant, instance): (&TenantId, &Instance),
        now: Instant,
    ) {
        let (state, fallback) = (&homes.state, instance.fallback());
        if !fallback.is_on() && !state.is_fallback_due.load(Ordering::Relaxed) {
            return;
        }
        let (has_quorum, age) = state.voter.quorum(now);
        let is_wanted = allows_fallback(&instance.config())
            && !homes.was_scraped(tenant, age)
            // Records wait in Kafka, and later fill the gap.
            && !instance.stream_clock().is_on();
        if fallback.is_on() {
            // The home's verdict must not miss these spans for a long interval.
            let patience = instance.config().collection_interval.min(FALLBACK_DELAY);
            // A generator that was cut off without spans must not begin series once it gets some again.
            if !is_wanted || has_quorum && (age >= patience || !fallback.has_series()) {
                fallback.end(&homes.tenants);
            }
        } else if let Some(overdue) = age.checked_sub(FALLBACK_DELAY)
            && !has_quorum
            && is_wanted
            // A lack of CPU can cost the quorum, and further series would only add work here and at the destination.
            && !homes.throttle().is_on()
            && !state.is_stopping.load(Ordering::Relaxed)
            && instance.clock.state() == ClockState::Trusted
        {
            self.begin_fallback(homes, (tenant, instance), overdue, now);
        }
    }

    fn begin_fallback(
        &mut self,
        homes: &Homes,
        (tenant, instance): (&TenantId, &Instance),
        overdue: Duration,
        now: Instant,
    ) {
        let (state, fallback) = (&homes.state, instance.fallback());
        let (series, time) = (instance.registry().active().series, state.voter.time(now));
        let for_final_state = state
            .memory
            .reserve_spill(&self.series.memory, series, time);
        let Some(_memory) = for_final_state.zip(homes.reserve_fallback(instance, now)) else {
            return homes.report_lack_of_memory(tenant);
        };
        // Earlier counts wait for a home. After a crash, the spill file would bring them back and count them twice.
        let has_earlier =
            self.spill.has_live_counts() || fallback.may_have_counts_older_than(overdue);
        self.step(homes, tenant, now, |step| {
            step.step_down(None);
            if has_earlier {
                step.take_counts();
            }
        });
        let view = state.voter.view();
        let writer = format!("{}-{}", view.id, view.own.incarnation);
        fallback.begin(&homes.tenants, writer.into());
        tracing::debug!(%tenant, "new counts of a tenant go to fallback series");
    }
}

/// Returns whether a tenant's settings allow fallback series.
pub(super) fn allows_fallback(config: &TenantConfig) -> bool {
    config.fallback_series && !config.remote_write.is_empty() && !config.disable_collection
}
