//! A tenant's queues during a hand-over: they stop, and the confirmations of another node move their cursors.

use std::mem;

use super::TenantQueues;
use crate::config::{EndpointConfig, Temporality};
use crate::handover::export::Undelivered;

impl TenantQueues {
    /// Returns whether a destination with delta temporality may lack samples.
    pub(crate) fn has_pending_deltas(&self) -> bool {
        let state = self.state.read();
        let is_delta = |endpoint: &EndpointConfig| endpoint.temporality == Temporality::Delta;
        let mut queues = state.queues.iter();
        queues.any(|queue| queue.pending() > 0 && is_delta(&queue.destination().0.config))
            || state.has_unusable && state.wanted.endpoints.iter().any(is_delta)
    }

    /// Makes the queues start no further request.
    pub(crate) fn begin_export(&self) {
        let mut state = self.state.write();
        state.is_exporting = true;
        for queue in &state.queues {
            queue.retire();
        }
    }

    /// Removes the queues, and returns what each destination lacks. That includes requests in flight.
    pub(crate) fn park_queues(&self) -> Vec<Undelivered> {
        let mut state = self.state.write();
        for queue in mem::take(&mut state.queues) {
            let mut progress = queue.retire();
            self.save_progress(queue.key, &mut progress);
            state.parked.push((queue.key, progress));
        }
        let parked = state.parked.iter();
        parked
            .map(|(key, progress)| Undelivered::of(*key, progress))
            .collect()
    }

    /// Records that another node delivers the samples before a position.
    pub(crate) fn complete_export_to(&self, position: u64) {
        let mut state = self.state.write();
        state.has_exported = true;
        for (key, progress) in &mut state.parked {
            progress.complete_to(position);
            self.save_progress(*key, progress);
        }
    }

    /// Returns whether the tenant may have queues again. It may not if another node has some of its samples:
    /// destinations would reject those after later ones from this node.
    pub(crate) fn end_export(&self) -> bool {
        self.park_queues();
        let mut state = self.state.write();
        state.is_exporting = state.has_exported;
        !state.is_exporting
    }
}
