//! The last steps of a generator that shuts down for good.

use model::TenantId;

use super::RemoteWrite;

impl RemoteWrite {
    /// Stops the scheduler as [`RemoteWrite::stop`] does, and waits until no request is in flight.
    /// Cancel-safe.
    pub async fn stop_and_wait(&self) {
        self.stop();
        let shared = self.shared();
        // An error means that the scheduler has panicked; then it has stopped, too.
        let _ = shared.has_ended.clone().wait_for(|ended| *ended).await;
        // All permits are available only when no run reads. The semaphore is never closed.
        let _ = shared
            .context
            .read_permits
            .acquire_many(shared.read_permits)
            .await;
    }

    /// Returns the tenants with samples that a destination does not have.
    pub fn undelivered_tenants(&self) -> Vec<TenantId> {
        let tenants = self.shared().all().into_iter();
        tenants
            .map(|tenant| tenant.id().clone())
            .filter(|tenant| self.unsent_samples(tenant) > 0)
            .collect()
    }

    /// Removes the directories of tenants without undelivered samples, so that the node starts
    /// anew if it comes back. Returns how many tenants are left. To be called last. Blocks.
    pub fn remove_delivered_tenants(&self) -> usize {
        let mut left = 0;
        for tenant in self.shared().all() {
            let id = tenant.id();
            if self.unsent_samples(id) > 0 {
                left += 1;
                continue;
            }
            if let Err(error) = self.delete_tenant(id) {
                left += 1;
                tracing::warn!(
                    tenant = %id,
                    error = %telemetry::error_chain(&error),
                    "cannot remove the spool of a tenant whose samples are all delivered"
                );
            }
        }
        left
    }
}
