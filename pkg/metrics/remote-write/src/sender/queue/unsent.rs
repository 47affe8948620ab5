//! Accounts for the samples that a queue leaves out of its requests.

use super::Queue;
use crate::metrics::DropReason;

impl Queue {
    /// Counts samples that are dropped without having been sent.
    pub(in crate::sender) fn drop_unsent(&self, reason: DropReason, samples: u64) {
        self.metrics.dropped(reason, samples);
        // Damage and a full spool are logged as errors.
        if samples > 0 && !matches!(reason, DropReason::Damaged | DropReason::SpoolFull) {
            tracing::debug!(
                endpoint = self.destination().0.name,
                tenant = %self.tenant_id(),
                samples,
                reason = <&str>::from(reason),
                "dropped samples without sending them"
            );
        }
    }
}
