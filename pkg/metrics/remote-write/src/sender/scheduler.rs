//! The scheduler of queues: one task that runs those with samples to send, and retries those that
//! failed.
//!
//! A queue with nothing to send costs no task, no timer and no open file. On its way to a run, a
//! queue passes the fair share of its destination (`fair_share.rs`) and its circuit breaker
//! (`blocked_queues.rs`).

mod blocked_queues;
mod fair_share;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, sleep_until};

use self::blocked_queues::BlockedQueues;
use self::fair_share::{DestinationAddress, FairShare};
use super::Sender;
use super::queue::{Phase, Queue};
use super::run::Run;

/// The maximum number of running queues whose last attempt failed. Destinations that hang must leave room
/// for the queues of others.
const MAX_RUNNING_PROBES: usize = 64;

/// How often the bounds of the spool are enforced for tenants without collections.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// Decides which of the ready queues runs next, and holds those that have to wait.
#[derive(Default)]
struct Admission {
    fair_share: FairShare,
    blocked: BlockedQueues,
    /// Ready queues whose last attempt failed.
    waiting_probes: VecDeque<Arc<Queue>>,
    running_probes: usize,
}

/// A queue that may run, and the limits that it counts against.
struct Admitted {
    queue: Arc<Queue>,
    destination: DestinationAddress,
    is_probe: bool,
}

/// Runs queues until the sender is stopped. Calls `sweep` every [`SWEEP_INTERVAL`].
pub(super) async fn run(sender: &Sender, sweep: impl Fn()) {
    let mut admission = Admission::default();
    let mut running = FuturesUnordered::new();
    let mut backing_off = FuturesUnordered::new();
    let mut next_sweep = Instant::now() + SWEEP_INTERVAL;
    while !sender.is_stopped() {
        admission.release_blocked(sender);
        while let Some(admitted) = admission.next(sender) {
            running.push(async move {
                let result = Run::send_pending(sender, &admitted.queue).await;
                (admitted, result)
            });
        }
        let next_release = admission.blocked.next_release().unwrap_or(next_sweep);
        tokio::select! {
            Some((admitted, result)) = running.next() => {
                let queue = admission.end(admitted);
                match queue.end_run(result) {
                    Phase::Ready => sender.ready.lock().push_back(queue),
                    Phase::BackingOff { until } => {
                        backing_off.push(sleep_until(until).map(move |()| (queue, until)));
                    }
                    Phase::Idle | Phase::Running => {}
                }
            }
            Some((queue, until)) = backing_off.next() => {
                // Timers are never cancelled, so this one may belong to an earlier back-off.
                if queue.end_backoff(until) {
                    admission.waiting_probes.push_back(queue);
                }
            }
            () = sender.wake_up.notified() => {}
            () = sleep_until(next_release.min(next_sweep)) => {
                if next_sweep <= Instant::now() {
                    next_sweep = Instant::now() + SWEEP_INTERVAL;
                    sweep();
                }
            }
        }
    }
}

impl Admission {
    /// Makes the queues ready that their circuit breakers may admit now.
    fn release_blocked(&mut self, sender: &Sender) {
        for queue in self.blocked.release(Instant::now()) {
            // A queue that has not failed goes first, before the probes of others.
            match queue.is_probe() {
                true => self.waiting_probes.push_back(queue),
                false => sender.ready.lock().push_front(queue),
            }
        }
    }

    /// Returns the next queue to run; `None` if none is ready or the limits are reached.
    fn next(&mut self, sender: &Sender) -> Option<Admitted> {
        while self.fair_share.has_free() {
            let may_probe = self.running_probes < MAX_RUNNING_PROBES;
            let probe = may_probe.then(|| self.waiting_probes.pop_front()).flatten();
            let next = probe.or_else(|| self.fair_share.next());
            let queue = next.or_else(|| sender.ready.lock().pop_front())?;
            let is_probe = queue.is_probe();
            if is_probe && !may_probe {
                self.waiting_probes.push_back(queue);
                continue;
            }
            let Some((queue, destination)) = self.fair_share.admit(queue) else {
                continue;
            };
            // The breaker comes last, so that its probe does not go to a queue that must wait for
            // its fair share.
            let admitted = self.blocked.admit(queue, Instant::now());
            let Some(queue) = admitted.filter(|queue| queue.begin_run()) else {
                self.fair_share.end(destination);
                continue;
            };
            self.running_probes += usize::from(is_probe);
            return Some(Admitted {
                queue,
                destination,
                is_probe,
            });
        }
        None
    }

    /// Frees the place of a queue whose run has ended, and returns the queue.
    fn end(&mut self, admitted: Admitted) -> Arc<Queue> {
        self.running_probes -= usize::from(admitted.is_probe);
        self.fair_share.end(admitted.destination);
        admitted.queue
    }
}
