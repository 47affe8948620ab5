//! Limits the wait for the lock of a tenant. A large one keeps it for a whole collection, while all its helpers call.

use std::collections::BTreeMap;
use std::time::Duration;

use model::TenantId;
use parking_lot::{Mutex, MutexGuard};

/// The number of threads that wait long for one tenant: a quarter of those that answer calls.
const MAX_LONG_WAITS: usize = 4;
const LONG_WAIT: Duration = Duration::from_millis(500);

/// The wait of further threads, which is for the steps of small tenants.
const SHORT_WAIT: Duration = Duration::from_millis(10);

/// The number of threads that wait for each tenant.
#[derive(Debug, Default)]
pub(super) struct LockWaits(Mutex<BTreeMap<TenantId, usize>>);

impl LockWaits {
    /// Takes the lock of a tenant. Returns `None` if the tenant is busy.
    pub(super) fn lock<'a, T>(
        &self,
        tenant: &TenantId,
        mutex: &'a Mutex<T>,
    ) -> Option<MutexGuard<'a, T>> {
        mutex.try_lock().or_else(|| {
            let guard = mutex.try_lock_for(self.begin(tenant));
            self.end(tenant);
            guard
        })
    }

    fn begin(&self, tenant: &TenantId) -> Duration {
        let mut waits = self.0.lock();
        let count = waits.entry(tenant.clone()).or_default();
        *count += 1;
        if *count <= MAX_LONG_WAITS {
            LONG_WAIT
        } else {
            SHORT_WAIT
        }
    }

    fn end(&self, tenant: &TenantId) {
        self.0.lock().retain(|id, count| {
            *count -= usize::from(id == tenant);
            *count > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_threads_wait_long_for_one_tenant() {
        let waits = LockWaits::default();
        let [large, small] = ["large", "small"].map(|it| TenantId::parse(it).unwrap());
        let long = (0..24).filter(|_| waits.begin(&large) == LONG_WAIT);
        assert_eq!(long.count(), MAX_LONG_WAITS);
        assert_eq!(waits.begin(&small), LONG_WAIT);
        (0..24).for_each(|_| waits.end(&large));
        assert_eq!(*waits.0.lock(), BTreeMap::from([(small, 1)]));
    }
}
