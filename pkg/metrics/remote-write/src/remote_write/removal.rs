//! Removes tenants from remote write: a deleted one with its unsent samples, and the delivered ones
//! of a generator that shuts down for good.

use std::io;
use std::sync::atomic::Ordering;

use lifecycle::durable_files::remove_directory;
use model::TenantId;

use super::RemoteWrite;

const MINUTE_MS: i64 = 60_000;

impl RemoteWrite {
    /// Returns how many samples of a tenant are undelivered, summed over the destinations. That
    /// includes samples that the disk has not taken yet, and all that is kept for destinations
    /// without a queue.
    pub fn unsent_samples(&self, tenant: &TenantId) -> u64 {
        let tenant = self.0.tenants.lock().get(tenant).cloned();
        tenant.map_or(0, |tenant| tenant.unsent_samples())
    }

    /// Removes a tenant's queues, spool and cursors, with samples that were not sent. Returns how
    /// many samples these are, summed over the destinations. The tenant must have no writer.
    /// Blocks.
    ///
    /// # Errors
    ///
    /// An error of the system. Then files may be left, of which nothing is sent before the next
    /// start.
    pub fn delete_tenant(&self, tenant: &TenantId) -> io::Result<u64> {
        let shared = &self.0;
        // Held until the directory is removed: if the tenant gets a new writer in the meantime, it
        // must find everything or nothing.
        let mut tenants = shared.tenants.lock();
        shared.recovered.lock().remove(tenant);
        let now_ms = shared.clock.unix_millis();
        let unsent = tenants.remove(tenant).map_or(0, |tenant| {
            let unsent = tenant.remove_queues();
            // If the clock was wrong, a time in the far future must not delay the samples of other
            // tenants.
            let newest_ms = tenant.spool.extent().newest_ms.min(now_ms + MINUTE_MS);
            shared.deleted_ms.fetch_max(newest_ms, Ordering::Relaxed);
            tenant.spool.remove_all();
            unsent
        });
        // Also if the tenant is not open, because everything was delivered.
        shared.deleted_ms.fetch_max(now_ms, Ordering::Relaxed);
        shared.spool.forget(tenant);
        shared.metrics.forget_drops(tenant);
        remove_directory(&shared.spool.directory(tenant))?;
        Ok(unsent)
    }

    /// Returns the tenants with samples that a destination does not have.
    pub fn undelivered_tenants(&self) -> Vec<TenantId> {
        let tenants = self.0.all().into_iter();
        let undelivered = tenants.filter(|tenant| tenant.unsent_samples() > 0);
        undelivered.map(|tenant| tenant.id().clone()).collect()
    }

    /// Removes the directories of tenants without undelivered samples, so that the node starts
    /// anew if it comes back. Returns how many tenants are left. To be called last. Blocks.
    pub fn remove_delivered_tenants(&self) -> usize {
        let mut left = 0;
        for tenant in self.0.all() {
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
