//! Moves the baselines of delta temporality with a tenant, so that its next home can send its first collection.

use std::sync::Arc;

use super::{Queue, TenantQueues};
use crate::config::Temporality;
use crate::encode::otlp::baseline_file::{find_moved, put_moved};

impl TenantQueues {
    /// Encodes the baselines of the destinations that have all samples. Those of others will still change.
    pub(crate) fn export_baselines(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for queue in self.delta_queues().filter(|queue| queue.pending() == 0) {
            let mut all = queue.baselines.all();
            // The next home does not know the takeovers that have outdated these.
            all.retain(|(_, last)| !self.takeovers.has_any(last.time_ms, i64::MAX));
            put_moved(&mut out, queue.key, &all);
        }
        out
    }

    /// Replaces the baselines by those of the previous home. Returns the time of the newest one, in milliseconds
    /// since the Unix epoch; `None` if none was taken.
    pub(crate) fn import_baselines(&self, moved: &[u8]) -> Option<i64> {
        // Samples of an earlier term still need the baselines that are here.
        if self.has_pending_deltas() {
            return None;
        }
        let mut newest_ms = None;
        for queue in self.delta_queues() {
            let baselines = find_moved(moved, queue.key).unwrap_or_default();
            newest_ms = newest_ms.max(baselines.values().flatten().map(|it| it.time_ms).max());
            queue.baselines.clear();
            queue.baselines.apply(baselines);
        }
        newest_ms
    }

    fn delta_queues(&self) -> impl Iterator<Item = Arc<Queue>> {
        let queues = self.queues().into_iter();
        queues.filter(|queue| queue.destination().0.config.temporality == Temporality::Delta)
    }
}
