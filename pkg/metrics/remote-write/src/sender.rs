//! Sends the samples in the spool to the destinations of each tenant.
//!
//! - `tenant_queues.rs`: a tenant has one `Queue` for each of its destinations.
//! - `queue.rs`, `progress.rs`: a queue holds no samples, only its position in the spool.
//! - `scheduler.rs`: one task starts a run for each queue with pending samples.
//! - `run.rs`: a `Run` owns batches of samples, from reading them (`batch_reader.rs`) until the
//!   destination has acknowledged them (`delivery.rs`).
//! - `request_size.rs`: the requests of a queue get smaller while they fail.
//! - `destination.rs`: what the tenants of one destination share, such as its circuit breaker.

mod backoff;
pub(crate) mod batch_reader;
mod delivery;
pub(crate) mod destination;
pub(crate) mod last_error;
pub(crate) mod progress;
pub(crate) mod queue;
mod request_size;
mod run;
mod scheduler;
pub(crate) mod tenant_queues;

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::available_parallelism;

use futures_util::future::BoxFuture;
use lifecycle::TaskGroup;
use model::Clock;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};

use self::queue::Queue;
use self::tenant_queues::TenantQueues;

/// The small shards that all runs together may use in addition to one each. Such a shard holds a
/// few requests, some 400 KB. One with larger requests counts as several.
const MAX_EXTRA_SHARDS: usize = 256;

/// The handle to the scheduler's task, with what all runs share.
#[derive(Debug)]
pub(crate) struct Sender {
    clock: Clock,
    pub(crate) flush_usage: OnceLock<FlushUsage>,
    /// Queues that have samples to send and have not run yet.
    ready: Mutex<VecDeque<Arc<Queue>>>,
    /// Wakes the scheduler when a queue becomes ready, or it is to stop.
    wake_up: Notify,
    /// Limits how many runs read and encode at the same time, to `max_readers`.
    read_permits: Arc<Semaphore>,
    max_readers: usize,
    /// The unused part of [`MAX_EXTRA_SHARDS`].
    extra_shards: Semaphore,
    is_stopped: AtomicBool,
    /// Becomes true when the scheduler has ended.
    has_ended: watch::Receiver<bool>,
}

/// The callback that flushes the usage of tenants to disk before their samples are sent.
pub(crate) struct FlushUsage(pub(crate) Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>);

impl Sender {
    /// Starts the scheduler, which also calls `sweep` periodically.
    pub(crate) fn start(
        clock: Clock,
        tasks: &TaskGroup,
        sweep: impl Fn() + Send + 'static,
    ) -> Arc<Self> {
        let max_readers = available_parallelism().map_or(1, usize::from);
        let (tell_ended, has_ended) = watch::channel(false);
        let sender = Arc::new(Self {
            clock,
            flush_usage: OnceLock::new(),
            ready: Mutex::default(),
            wake_up: Notify::new(),
            read_permits: Arc::new(Semaphore::new(max_readers)),
            max_readers,
            extra_shards: Semaphore::new(MAX_EXTRA_SHARDS),
            is_stopped: AtomicBool::new(false),
            has_ended,
        });
        let of_task = Arc::clone(&sender);
        tasks.spawn("remote-write-sender", async move {
            scheduler::run(&of_task, sweep).await;
            let _ = tell_ended.send(true);
        });
        sender
    }

    /// Schedules the idle queues of a tenant that have samples to send.
    pub(crate) fn wake(&self, tenant: &TenantQueues) {
        for queue in tenant.queues() {
            if queue.pending() > 0 && queue.wake() {
                self.ready.lock().push_back(queue);
                self.wake_up.notify_one();
            }
        }
    }

    /// Stops the scheduler.
    pub(crate) fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.wake_up.notify_one();
    }

    /// Returns whether [`stop`](Self::stop) was called.
    pub(crate) fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    /// Waits after a stop until no run sends or reads. Cancel-safe.
    pub(crate) async fn ended(&self) {
        // An error means that the scheduler has panicked; then it has stopped, too.
        let _ = self.has_ended.clone().wait_for(|ended| *ended).await;
        // All permits are available only when no run reads. The semaphore is never closed.
        let all = self.max_readers as u32;
        let _ = self.read_permits.acquire_many(all).await;
    }
}

impl fmt::Debug for FlushUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FlushUsage")
    }
}
