//! Fair sharing of the concurrency limit for queues between destinations.
//!
//! A destination may have at most three times as many running queues as the limit still has room for. A
//! single destination gets three quarters of the limit, and a destination that answers slowly always
//! leaves room for the others.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use telemetry::Expected as _;

use crate::sender::queue::Queue;

/// The most queues that run at the same time.
const MAX_RUNNING: usize = 256;

/// The maximum ratio of a destination's running queues to the unused part of the limit.
const MAX_PER_FREE: usize = 3;

/// Counts running queues, and holds those whose destination has its share.
#[derive(Debug, Default)]
pub(crate) struct FairShare {
    running: usize,
    by_destination: HashMap<DestinationAddress, Share>,
}

#[derive(Debug, Default)]
struct Share {
    running: usize,
    waiting: VecDeque<Arc<Queue>>,
}

/// The address of a destination in memory.
pub(crate) type DestinationAddress = usize;

impl FairShare {
    /// Returns whether another queue could run.
    pub(crate) fn has_free(&self) -> bool {
        self.running < MAX_RUNNING
    }

    /// Removes and returns a waiting queue whose destination is below its share again.
    pub(crate) fn next(&mut self) -> Option<Arc<Queue>> {
        let free = MAX_RUNNING - self.running;
        let mut shares = self
            .by_destination
            .values_mut()
            .filter(|share| share.running < MAX_PER_FREE * free);
        shares.find_map(|share| share.waiting.pop_front())
    }

    /// Counts the queue as running and returns it, or keeps it if its destination has its share.
    pub(crate) fn admit(&mut self, queue: Arc<Queue>) -> Option<(Arc<Queue>, DestinationAddress)> {
        let destination = Arc::as_ptr(&queue.destination().0).addr();
        let share = self.by_destination.entry(destination).or_default();
        if share.running >= MAX_PER_FREE * (MAX_RUNNING - self.running) {
            share.waiting.push_back(queue);
            return None;
        }
        share.running += 1;
        self.running += 1;
        Some((queue, destination))
    }

    /// Counts a queue as no longer running. The destination is that of [`admit`](Self::admit): the
    /// queue may have another one since.
    pub(crate) fn end(&mut self, destination: DestinationAddress) {
        self.running -= 1;
        if let Some(share) = self.by_destination.get_mut(&destination).expected() {
            share.running -= 1;
            if share.running == 0 && share.waiting.is_empty() {
                self.by_destination.remove(&destination);
            }
        }
    }
}
