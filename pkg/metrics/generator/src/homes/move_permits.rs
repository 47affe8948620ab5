//! Limits how many tenants move away from a generator at once.
//!
//! A tenant has no samples from the claim of its next home to the end of that home's first round. If thousands moved at
//! once, each would wait for the CPU time of all. A tenant without a permit keeps its home and its samples.

use std::collections::BTreeMap;
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;

/// The number of permits.
pub(super) const MAX_MOVES: usize = 16;

/// The time after which a permit expires. The other generator may fail.
const LIFETIME: Duration = Duration::from_secs(5);

/// The tenants that have a permit, each with the time at which it expires.
#[derive(Debug, Default)]
pub(super) struct MovePermits(Mutex<BTreeMap<TenantId, Duration>>);

impl MovePermits {
    /// Returns whether the tenant has a permit or gets one.
    pub(super) fn acquire(&self, tenant: &TenantId, now: Duration) -> bool {
        let mut permits = self.0.lock();
        permits.retain(|_, expires| now < *expires);
        if permits.len() < MAX_MOVES {
            permits.entry(tenant.clone()).or_insert(now + LIFETIME);
        }
        permits.contains_key(tenant)
    }

    pub(super) fn release(&self, tenant: &TenantId) {
        self.0.lock().remove(tenant);
    }
}
