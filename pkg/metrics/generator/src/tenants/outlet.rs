//! The outlet: where samples go once their state is safe.

use std::fmt::Debug;

use model::TenantId;

use crate::collection::HeldSamples;
use crate::tenants::instance::Instance;

/// Takes the samples of a generator: its spool, or the destination of a simulation.
pub(crate) trait Outlet: Debug + Send + Sync {
    fn append(&self, tenant: &TenantId, instance: &Instance, samples: &HeldSamples);

    /// Returns whether destinations have all samples.
    fn is_delivered(&self, tenant: &TenantId, instance: &Instance) -> bool;

    /// Returns the time of the tenant's latest sample, also of earlier instances and processes.
    fn newest_ms(&self, tenant: &TenantId, instance: &Instance) -> Option<i64>;
}

/// The outlet of a real generator.
#[derive(Debug)]
pub(crate) struct Spool;

impl Outlet for Spool {
    fn append(&self, _: &TenantId, instance: &Instance, samples: &HeldSamples) {
        instance.append(samples);
    }

    fn is_delivered(&self, _: &TenantId, instance: &Instance) -> bool {
        instance.collector.is_delivered()
    }

    fn newest_ms(&self, _: &TenantId, instance: &Instance) -> Option<i64> {
        instance.collector.writer.as_ref()?.newest_ms()
    }
}
