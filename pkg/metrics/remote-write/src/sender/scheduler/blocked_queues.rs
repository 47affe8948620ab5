//! Queues that are ready, but wait because the circuit breaker of their destination is open.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::sender::destination::Destination;
use crate::sender::queue::Queue;

/// How often blocked queues are checked for a new destination after a change of settings.
const DESTINATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Blocked queues, by destination.
#[derive(Debug, Default)]
pub(crate) struct BlockedQueues {
    /// The key is the address of the destination in memory.
    by_destination: HashMap<usize, Blocked>,
    next_check: Option<Instant>,
}

/// The blocked queues of one destination. Those that have not failed come first.
#[derive(Debug)]
struct Blocked {
    destination: Arc<Destination>,
    queues: VecDeque<Arc<Queue>>,
}

impl BlockedQueues {
    /// Returns the queue if it may send, and keeps it otherwise.
    pub(crate) fn admit(&mut self, queue: Arc<Queue>, now: Instant) -> Option<Arc<Queue>> {
        let (destination, _) = queue.destination();
        if destination.breaker.admit(now) {
            return Some(queue);
        }
        self.next_check
            .get_or_insert(now + DESTINATION_CHECK_INTERVAL);
        let blocked = self
            .by_destination
            .entry(Arc::as_ptr(&destination).addr())
            .or_insert_with(|| Blocked {
                destination,
                queues: VecDeque::new(),
            });
        // The first queue probes the destination. One that has failed may fail again for a reason
        // of its own, and keep the breaker open.
        match queue.failures() {
            0 => blocked.queues.push_front(queue),
            _ => blocked.queues.push_back(queue),
        }
        None
    }

    /// Removes and returns the queues that may be admitted now: a probe is due, the destination has
    /// responded, or the queue has another destination.
    pub(crate) fn release(&mut self, now: Instant) -> Vec<Arc<Queue>> {
        let mut released = Vec::new();
        let is_check_due = self.next_check.is_some_and(|check| check <= now);
        self.by_destination.retain(|_, blocked| {
            let Blocked {
                destination,
                queues,
            } = blocked;
            if is_check_due {
                queues.retain(|queue| {
                    let stays = !queue.has_left(destination);
                    if !stays {
                        released.push(Arc::clone(queue));
                    }
                    stays
                });
            }
            let available = destination.breaker.available(now, queues.len());
            released.extend(queues.drain(..available));
            !queues.is_empty()
        });
        if self.by_destination.is_empty() {
            self.next_check = None;
        } else if is_check_due {
            self.next_check = Some(now + DESTINATION_CHECK_INTERVAL);
        }
        released
    }

    /// Returns when [`release`](Self::release) has to be called at the latest.
    pub(crate) fn next_release(&self) -> Option<Instant> {
        let breakers = self.by_destination.values();
        let probes = breakers.filter_map(|blocked| blocked.destination.breaker.next_probe());
        probes.chain(self.next_check).min()
    }
}
