//! Retires a tenant's instance: the conditions for removing an idle one, and the last collection
//! before a stop or a deletion.

use std::sync::atomic::Ordering;
use std::time::Duration;

use model::ClockState;
use remote_write::TenantWriter;

use super::Instance;
use super::collection::CollectionKind;
use crate::push_deduplication::PushDeduplicator;

impl Instance {
    /// Returns whether the instance can be removed without losing anything. That requires that no
    /// span has come for `after`, every series has ended, all samples are delivered, no span waits
    /// for its counterpart, and deduplication would not recognize a retry. Always `false` if
    /// `after` is zero.
    pub(crate) fn may_retire(&self, after: Duration) -> bool {
        let idle_ms = self
            .clock
            .unix_millis()
            .saturating_sub(self.active_ms.load(Ordering::Relaxed));
        !after.is_zero()
            && u128::from(idle_ms.max(0).unsigned_abs()) >= after.as_millis()
            && self.first_push_ms.load(Ordering::Relaxed) == 0
            && self.registry().is_empty()
            && !self.has_edges()
            && self
                .deduplicator
                .as_ref()
                .is_none_or(PushDeduplicator::is_empty)
            && self.observers.load().is_none()
            && self.writer.as_ref().is_none_or(TenantWriter::is_delivered)
    }

    /// Collects for the last time: later collections do nothing. Every series ends if the tenant's
    /// settings say so.
    pub(crate) fn collect_last(&self) {
        // The next process restores the series, and collects them when it knows the time.
        if self.clock.state() == ClockState::Unchecked && self.is_saved_at_stop() {
            return;
        }
        self.collect_once(CollectionKind::Last, &mut None);
    }

    /// Collects all series for the last time and ends each of them. Returns how many ended. Later
    /// collections do nothing.
    pub(crate) fn end_series(&self) -> u64 {
        self.collect_once(CollectionKind::Deletion, &mut None)
            .unwrap_or(0)
    }
}
