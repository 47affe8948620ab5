//! A fair queue of requests for one endpoint of a forwarder.
//!
//! Each tenant has its own queue, and their first requests are sent in round-robin order. After a
//! failed request its tenant waits for the retry. Other tenants do not wait with it.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use lifecycle::Shutdown;
use model::TenantId;
use parking_lot::Mutex;
use telemetry::Expected as _;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// The size in bytes below which requests are copied into the queue.
const COPY_BELOW_BYTES: usize = 64 << 10;

/// The limits of a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueueLimits {
    /// The largest number of requests of one tenant.
    pub(super) requests: usize,
    /// The largest number of bytes of one tenant.
    pub(super) bytes: usize,
    /// The largest number of bytes of all tenants.
    pub(super) total_bytes: usize,
}

/// The reason for which a request was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotQueued {
    Full,
    Stopped,
}

/// A request that waits or is being sent.
#[derive(Clone, Debug)]
pub(super) struct QueuedRequest {
    pub(super) request: Bytes,
    /// When it was queued first.
    pub(super) since: Instant,
    /// The number of failed attempts.
    pub(super) failures: u32,
}

/// The queue for one endpoint, which several workers share.
#[derive(Debug)]
pub(super) struct FairQueue {
    limits: QueueLimits,
    state: Mutex<State>,
    changed: Notify,
}

/// Each tenant with a queue is in exactly one of three states: it is in `ready`, in `delayed`, or a
/// worker is sending its first request.
#[derive(Debug, Default)]
struct State {
    tenants: HashMap<TenantId, TenantQueue>,
    ready: VecDeque<TenantId>,
    /// Tenants by the time of their retry, with a number that makes keys unique.
    delayed: BTreeMap<(Instant, u64), TenantId>,
    next_delay: u64,
    bytes: usize,
    is_stopped: bool,
}

#[derive(Debug, Default)]
struct TenantQueue {
    requests: VecDeque<QueuedRequest>,
    /// The bytes of all requests, including the one that is being sent.
    bytes: usize,
    /// Whether the tenant was deleted while its first request was being sent, which must not be
    /// retried then.
    is_deleted: bool,
}

/// The next action of a worker.
enum NextStep {
    Send(TenantId, QueuedRequest),
    Wait(Option<Instant>),
    End,
}

impl FairQueue {
    pub(super) fn new(limits: QueueLimits) -> Self {
        Self {
            limits,
            state: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Adds a request at the end of its tenant's queue.
    ///
    /// # Errors
    ///
    /// [`NotQueued`] if a limit is reached or the queue has ended.
    pub(super) fn push(&self, tenant: &TenantId, request: Bytes) -> Result<(), NotQueued> {
        let length = request.len();
        let mut state = self.state.lock();
        if state.is_stopped {
            return Err(NotQueued::Stopped);
        }
        let (waiting, bytes) = match state.tenants.get(tenant) {
            Some(queue) => (queue.requests.len(), queue.bytes),
            None => (0, 0),
        };
        let is_full = waiting >= self.limits.requests
            || bytes.saturating_add(length) > self.limits.bytes
            || state.bytes.saturating_add(length) > self.limits.total_bytes;
        if is_full {
            return Err(NotQueued::Full);
        }
        // A short request may be a slice that keeps a much longer buffer in memory, which the
        // limits do not count.
        let request = match length < COPY_BELOW_BYTES {
            true => Bytes::copy_from_slice(&request),
            false => request,
        };
        let is_new = !state.tenants.contains_key(tenant);
        state.bytes += length;
        let queue = state.tenants.entry(tenant.clone()).or_default();
        queue.bytes += length;
        queue.requests.push_back(QueuedRequest {
            request,
            since: Instant::now(),
            failures: 0,
        });
        // A known tenant is scheduled already. A second entry would let two workers send its requests.
        if is_new {
            state.ready.push_back(tenant.clone());
            self.changed.notify_one();
        }
        Ok(())
    }

    /// Waits for the next request to send. Returns `None` after shutdown, when all requests have
    /// been sent.
    ///
    /// The caller has to call [`done`](Self::done) or [`retry`](Self::retry) with each request.
    ///
    /// Cancel-safe.
    pub(super) async fn next(&self, shutdown: &Shutdown) -> Option<(TenantId, QueuedRequest)> {
        loop {
            let changed = self.changed.notified();
            let is_stopping = shutdown.is_triggered();
            let until = match self.state.lock().next_step(is_stopping) {
                NextStep::Send(tenant, waiting) => return Some((tenant, waiting)),
                NextStep::Wait(until) => until,
                NextStep::End => {
                    // Wakes the next worker, so that it ends as well.
                    self.changed.notify_one();
                    return None;
                }
            };
            // After shutdown, another worker is still sending. The result of that changes the
            // queue.
            tokio::select! {
                () = changed => {}
                () = sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {}
                () = shutdown.requested(), if !is_stopping => {}
            }
        }
    }

    /// Removes a request of `length` bytes that was sent or dropped.
    pub(super) fn done(&self, tenant: &TenantId, length: usize) {
        let mut state = self.state.lock();
        state.bytes = state.bytes.saturating_sub(length);
        if let Some(queue) = state.tenants.get_mut(tenant).expected() {
            queue.bytes = queue.bytes.saturating_sub(length);
            // The flag was for the request that has just ended. Requests queued after the deletion may
            // be retried.
            queue.is_deleted = false;
            if queue.requests.is_empty() {
                state.tenants.remove(tenant);
            } else {
                state.ready.push_back(tenant.clone());
            }
        }
        self.changed.notify_one();
    }

    /// Puts a failed request back at the front of its tenant's queue, for a retry after `delay`.
    ///
    /// Returns `false` if the tenant was deleted meanwhile. The request is dropped then.
    pub(super) fn retry(
        &self,
        tenant: TenantId,
        mut waiting: QueuedRequest,
        delay: Duration,
    ) -> bool {
        waiting.failures = waiting.failures.saturating_add(1);
        let mut state = self.state.lock();
        if let Some(queue) = state.tenants.get_mut(&tenant).expected() {
            if queue.is_deleted {
                drop(state);
                self.done(&tenant, waiting.request.len());
                return false;
            }
            queue.requests.push_front(waiting);
        }
        state.next_delay += 1;
        let key = (Instant::now() + delay, state.next_delay);
        state.delayed.insert(key, tenant);
        self.changed.notify_one();
        true
    }

    /// Removes the queue of a deleted tenant; returns its requests.
    pub(super) fn remove_tenant(&self, tenant: &TenantId) -> Vec<Bytes> {
        let mut state = self.state.lock();
        let state = &mut *state;
        let Some(queue) = state.tenants.get_mut(tenant) else {
            return Vec::new();
        };
        let waiting = std::mem::take(&mut queue.requests).into_iter();
        let waiting: Vec<_> = waiting.map(|waiting| waiting.request).collect();
        let bytes: usize = waiting.iter().map(Bytes::len).sum();
        queue.bytes = queue.bytes.saturating_sub(bytes);
        queue.is_deleted = true;
        state.bytes = state.bytes.saturating_sub(bytes);
        let (ready, delayed) = (state.ready.len(), state.delayed.len());
        state.ready.retain(|other| other != tenant);
        state.delayed.retain(|_, other| other != tenant);
        // Otherwise a worker is sending its first request, and removes the queue after that.
        if (ready, delayed) != (state.ready.len(), state.delayed.len()) {
            state.tenants.remove(tenant);
        }
        self.changed.notify_one();
        waiting
    }
}

impl State {
    fn next_step(&mut self, is_stopping: bool) -> NextStep {
        let now = Instant::now();
        while let Some(first) = self.delayed.first_entry()
            // Shutdown skips the back-off, so that each request gets its last attempt at once.
            && (is_stopping || first.key().0 <= now)
        {
            let tenant = first.remove();
            self.ready.push_back(tenant);
        }
        while let Some(tenant) = self.ready.pop_front() {
            let queue = self.tenants.get_mut(&tenant);
            if let Some(waiting) = queue
                .and_then(|queue| queue.requests.pop_front())
                .expected()
            {
                return NextStep::Send(tenant, waiting);
            }
        }
        if is_stopping && self.tenants.is_empty() {
            self.is_stopped = true;
            return NextStep::End;
        }
        NextStep::Wait(self.delayed.first_key_value().map(|((due, _), _)| *due))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue() -> FairQueue {
        FairQueue::new(QueueLimits {
            requests: 2,
            bytes: 10,
            total_bytes: 14,
        })
    }

    fn tenant(id: &str) -> TenantId {
        TenantId::parse(id).unwrap()
    }

    fn bytes(length: usize) -> Bytes {
        vec![0; length].into()
    }

    async fn take(queue: &FairQueue, shutdown: &Shutdown) -> (TenantId, QueuedRequest) {
        queue.next(shutdown).await.unwrap()
    }

    #[tokio::test]
    async fn each_limit_applies_until_a_request_is_done() {
        let (queue, shutdown) = (queue(), Shutdown::new());
        assert_eq!(queue.push(&tenant("a"), bytes(11)), Err(NotQueued::Full));
        assert_eq!(queue.push(&tenant("a"), bytes(1)), Ok(()));
        assert_eq!(queue.push(&tenant("a"), bytes(1)), Ok(()));
        assert_eq!(queue.push(&tenant("a"), bytes(1)), Err(NotQueued::Full));
        assert_eq!(queue.push(&tenant("b"), bytes(10)), Ok(()));
        assert_eq!(queue.push(&tenant("c"), bytes(3)), Err(NotQueued::Full));
        let (first, waiting) = take(&queue, &shutdown).await;
        assert_eq!((first.as_str(), queue.state.lock().bytes), ("a", 12));
        queue.done(&first, waiting.request.len());
        assert_eq!(queue.push(&tenant("c"), bytes(3)), Ok(()));
    }

    #[test]
    fn queued_request_does_not_keep_a_longer_buffer() {
        let buffer = bytes(8_192);
        let queue = queue();
        assert_eq!(queue.push(&tenant("a"), buffer.slice(..5)), Ok(()));
        assert!(buffer.is_unique());
    }

    #[tokio::test(start_paused = true)]
    async fn tenant_that_waits_for_a_retry_does_not_delay_others() {
        let (queue, shutdown) = (queue(), Shutdown::new());
        for (id, length) in [("a", 1), ("a", 2), ("b", 3)] {
            queue.push(&tenant(id), bytes(length)).unwrap();
        }
        let start = Instant::now();
        let mut order = Vec::new();
        for _ in 0..4 {
            let (id, waiting) = take(&queue, &shutdown).await;
            order.push((
                id.to_string(),
                waiting.request.len(),
                start.elapsed().as_secs(),
            ));
            match (waiting.request.len(), waiting.failures) {
                (1, 0) => assert!(queue.retry(id, waiting, Duration::from_secs(5))),
                (length, _) => queue.done(&id, length),
            }
        }
        let want = [("a", 1, 0), ("b", 3, 0), ("a", 1, 5), ("a", 2, 5)];
        assert_eq!(
            order,
            want.map(|(id, length, at)| (id.to_owned(), length, at))
        );
    }

    #[tokio::test]
    async fn request_in_flight_is_not_retried_after_its_tenant_is_deleted() {
        let (queue, shutdown) = (queue(), Shutdown::new());
        queue.push(&tenant("a"), bytes(1)).unwrap();
        let (id, waiting) = take(&queue, &shutdown).await;
        queue.push(&tenant("a"), bytes(2)).unwrap();
        assert_eq!(queue.remove_tenant(&tenant("a")), [bytes(2)]);
        // The tenant may send again before the worker is done.
        queue.push(&tenant("a"), bytes(3)).unwrap();
        assert!(!queue.retry(id, waiting, Duration::ZERO));
        let (id, waiting) = take(&queue, &shutdown).await;
        assert_eq!((waiting.request.len(), queue.state.lock().bytes), (3, 3));
        assert!(queue.retry(id, waiting, Duration::from_secs(1_000)));
        assert_eq!(queue.remove_tenant(&tenant("a")), [bytes(3)]);
        let state = queue.state.lock();
        assert!(state.tenants.is_empty() && state.delayed.is_empty() && state.bytes == 0);
    }

    #[tokio::test]
    async fn queued_requests_are_sent_at_shutdown_and_new_ones_rejected() {
        let (queue, shutdown) = (queue(), Shutdown::new());
        queue.push(&tenant("a"), bytes(1)).unwrap();
        let (id, waiting) = take(&queue, &shutdown).await;
        queue.retry(id, waiting, Duration::from_secs(1_000));
        shutdown.trigger();
        let (id, _) = take(&queue, &shutdown).await;
        queue.done(&id, 1);
        assert!(queue.next(&shutdown).await.is_none());
        assert_eq!(queue.push(&tenant("a"), bytes(1)), Err(NotQueued::Stopped));
    }
}
