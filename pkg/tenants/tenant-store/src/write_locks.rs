//! A lock for each tenant, so that the changes of one process do not conflict with each other in the store.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use model::TenantId;
use overrides::UserOverridesError;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

/// Maximum time that a change waits for others of its tenant: about as long as one of them
/// takes if the store does not respond.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// The locks of the tenants whose settings this process is changing.
#[derive(Debug, Default)]
pub(crate) struct WriteLocks(parking_lot::Mutex<HashMap<TenantId, Weak<Mutex<()>>>>);

impl WriteLocks {
    /// Waits for exclusive access to a tenant's settings in this process.
    ///
    /// # Errors
    ///
    /// [`UserOverridesError::Busy`] if the wait takes too long.
    pub(crate) async fn lock(
        &self,
        tenant: &TenantId,
    ) -> Result<OwnedMutexGuard<()>, UserOverridesError> {
        let lock = {
            let mut locks = self.0.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks
                .get(tenant)
                .and_then(Weak::upgrade)
                .unwrap_or_default();
            locks.insert(tenant.clone(), Arc::downgrade(&lock));
            lock
        };
        timeout(LOCK_TIMEOUT, lock.lock_owned())
            .await
            .map_err(|_| UserOverridesError::Busy)
    }
}
