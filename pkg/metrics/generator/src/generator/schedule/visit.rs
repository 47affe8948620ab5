//! The work for which the schedule visits a tenant. It may block, so it runs on the tenant's thread.

use std::sync::Arc;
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
        due: DueWork,
        now: Instant,
        forget: impl Fn(&TenantId) -> bool,
    ) {
        let Some(instance) = self.tenants.get(tenant) else {
            return;
        };
        match due {
            DueWork::Interval => {
                instance.update(&self.dependencies().overrides);
                self.review_event_time(&instance);
                if !instance.stream_clock().is_on() {
                    self.collect_tenant(tenant, &instance, now);
                }
                self.retire_if_idle(tenant, instance, forget);
            }
            DueWork::Second => {
                instance.waiting_spans().expire();
                if instance.needs_new_labels() {
                    self.collect_tenant(tenant, &instance, now);
                }
            }
            DueWork::EventTime { expiry, collection } => {
                if expiry {
                    instance.waiting_spans().expire();
                }
                if collection {
                    let begin_ms = instance.clock.corrected_millis();
                    self.collect_tenant(tenant, &instance, now);
                    let duration_ms = instance.clock.corrected_millis() - begin_ms;
                    instance.stream_clock().note_collection_time(duration_ms);
                }
                // A delayed clock admits no later records until its next sample is planned, so this must not wait for
                // the next round.
                instance.plan_sample(tenant, instance.clock.corrected_millis());
            }
        }
    }

    /// Ends event time if the tenant no longer needs it, and reports its delay.
    fn review_event_time(&self, instance: &Instance) {
        instance.stop_unused_stream_clock(instance.clock.corrected_millis());
        let reports = &self.tenants.stream_reports;
        if instance.stream_clock().is_on() {
            reports.note_use();
        }
        if reports.is_used() {
            instance.metrics.kafka_delay(instance.delay_ms());
        }
    }

    /// Collects a tenant. Its samples leave once its state is saved, or confirmed in a cluster.
    fn collect_tenant(&self, tenant: &TenantId, instance: &Instance, now: Instant) {
        match self.homes() {
            Some(homes) => homes.collect(tenant, now),
            None => instance.run_round(Some(CollectionKind::Periodic), None, &self.tenants),
        }
    }

    fn retire_if_idle(
        &self,
        tenant: &TenantId,
        instance: Arc<Instance>,
        forget: impl Fn(&TenantId) -> bool,
    ) {
        let (tenants, dependencies) = (&self.tenants, self.dependencies());
        let may_retire = |it: &Instance| {
            it.may_retire(dependencies.retire_after) && tenants.outlet.is_delivered(tenant, it)
        };
        let is_unused = may_retire(&instance);
        // An instance is removed only if nothing else refers to it.
        drop(instance);
        // Checked again while no push can start, because one may have arrived since.
        if is_unused && tenants.retire_unused(tenant, |it| may_retire(it) && forget(tenant)) {
            dependencies.metrics.tenants_retired.inc();
            tracing::debug!(%tenant, "removed an idle tenant from memory");
        }
    }
}
