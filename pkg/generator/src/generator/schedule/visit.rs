//! The work for which the schedule visits a tenant. It may block, so it runs on the tenant's thread.

use std::time::Instant;

use model::TenantId;

use crate::collection::CollectionKind;
use crate::generator::Generator;
use crate::tenants::instance::{DueWork, Instance};

impl Generator {
    /// Does the work that is due. An idle tenant is removed if `forget` agrees.
    pub(super) fn visit(
        &self,
        tenant: &TenantId,
        mut due: DueWork,
        now: Instant,
        forget: impl Fn(&TenantId) -> bool,
    ) {
        let (tenants, dependencies) = (&self.tenants, self.dependencies());
        let Some(instance) = tenants.get(tenant) else {
            return;
        };
        if due.interval {
            instance.update(&dependencies.overrides);
            due.collection |= self.uses_wall_time(&instance);
        }
        if due.expiry {
            instance.waiting_spans().expire();
        }
        if due.collection {
            self.collect_tenant(tenant, &instance, now);
        }
        // A delayed clock admits no later records until its next sample is planned, so this must not wait for the next
        // round.
        instance.plan_sample(tenant, instance.clock.corrected_millis());

        let may_retire = |it: &Instance| {
            it.may_retire(dependencies.retire_after) && tenants.outlet.is_delivered(tenant, it)
        };
        let is_unused = due.interval && may_retire(&instance);
        // An instance is removed only if nothing else refers to it.
        drop(instance);
        // Checked again while no push can start, because one may have arrived since.
        if is_unused && tenants.retire_unused(tenant, |it| may_retire(it) && forget(tenant)) {
            dependencies.metrics.tenants_retired.inc();
            tracing::debug!(%tenant, "removed an idle tenant from memory");
        }
    }

    /// Ends event time if the tenant no longer needs it, and reports its delay. Returns whether it has none.
    fn uses_wall_time(&self, instance: &Instance) -> bool {
        instance.stop_unused_stream_clock(instance.clock.corrected_millis());
        let (reports, has_event_time) = (
            &self.tenants.stream_reports,
            instance.stream_clock().is_on(),
        );
        if has_event_time {
            reports.note_use();
        }
        if reports.is_used() {
            instance.metrics.kafka_delay(instance.delay_ms());
        }
        !has_event_time
    }

    /// Collects a tenant. Its samples leave once its state is saved, or confirmed in a cluster.
    fn collect_tenant(&self, tenant: &TenantId, instance: &Instance, now: Instant) {
        let begin_ms = instance.clock.corrected_millis();
        match self.homes() {
            Some(homes) => homes.collect(tenant, now),
            None => instance.run_round(Some(CollectionKind::Periodic), None, &self.tenants),
        }
        let duration_ms = instance.clock.corrected_millis() - begin_ms;
        instance.stream_clock().note_collection_time(duration_ms);
    }
}
