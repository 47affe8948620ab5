//! Gives long pushes the lowest priority while the generator is short of CPU.
//!
//! The runtime looks for timers and new input only after dozens of tasks. If these are all pushes, heartbeats are late by
//! seconds. The fair queue does not prevent that, because distributors keep the backlog of a tenant below its free lead.

use std::sync::Arc;

use generator::Generator;
use server::MemoryBudget;
use tokio::sync::Semaphore;
use tokio::task::yield_now;

/// The length in bytes from which a message waits. For a shorter one, waiting would cost more than its spans.
const LONG_PUSH_BYTES: usize = 8 << 10;

/// Shares its slots with the fair queue. No congestion window limits the pushes of a distributor in this process, so that
/// queue must stop admitting requests while pushes wait here.
#[derive(Debug)]
pub(super) struct PushPriority(Arc<Semaphore>);

impl PushPriority {
    pub(super) fn new(budget: &MemoryBudget) -> Self {
        let slots = budget.deferred_work();
        Self(slots.unwrap_or_else(|| Arc::new(Semaphore::new(1))))
    }

    /// Waits until a message of this length may be applied. Cancel-safe.
    pub(super) async fn wait(&self, generator: &Generator, bytes: usize) {
        if bytes < LONG_PUSH_BYTES
            || !generator
                .homes()
                .is_some_and(|it| it.throttle().note_push(bytes))
        {
            return;
        }
        server::leave_connection_task().await;
        // The semaphore is never closed.
        let _turn = self.0.acquire().await;
        // The first time, the runtime polls for input. The second time, the tasks that this has woken run.
        yield_now().await;
        yield_now().await;
    }
}
