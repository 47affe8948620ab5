//! Batches short pushes of one tenant to one generator.
//!
//! A gRPC call costs both ends more than the spans of a short push, and where a request is split
//! among many generators, all pushes are short. So a short push that arrives while a call of its
//! tenant is in flight waits for the end of that call, and then goes in one call with all others
//! that waited. The busier both ends are, the larger batches become; without a call in flight no
//! push waits.
//!
//! Tenants do not wait for each other, and long pushes never wait.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use model::TenantId;
use node_client::SendState;
use parking_lot::Mutex;
use server::MemoryReservation;
use server::nodes::PushMetadata;
use telemetry::Expected as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::CallOutcome;

/// The number of calls in flight per tenant at which small pushes start to be batched.
const MAX_CALLS_IN_FLIGHT: usize = 1;

/// The size in bytes at which a push bypasses batching: the overhead of a call is small in
/// comparison, and the generator may have idle threads.
const LONG_PUSH_BYTES: usize = 128 << 10;

/// The size of a full batch in bytes. A full batch is sent whatever is in flight, for the same
/// reasons as a long push.
const MAX_BATCH_BYTES: usize = 512 << 10;

/// The pushes to one generator, by tenant. A tenant without any has no entry.
#[derive(Debug, Default)]
pub(super) struct PushBatcher(Mutex<HashMap<TenantId, TenantQueue>>);

#[derive(Debug, Default)]
struct TenantQueue {
    /// Calls in flight, and senders that are about to make one.
    senders: usize,
    waiting: VecDeque<WaitingPush>,
    waiting_bytes: usize,
    /// Whether a sender was started because a push has waited for too long.
    is_overdue: bool,
}

/// A push that waits for its batch.
#[derive(Debug)]
pub(super) struct WaitingPush {
    /// The metadata as of `since`.
    pub(super) metadata: PushMetadata,
    pub(super) request: Bytes,
    pub(super) since: Instant,
    pub(super) send_state: Arc<SendState>,
    pub(super) outcome: oneshot::Sender<CallOutcome>,
    /// Reserves the memory of `request` until it is dropped, also if its caller has gone.
    pub(super) _in_flight: MemoryReservation,
}

/// Whether a push may be sent at once.
#[derive(Debug)]
pub(super) enum Admission {
    /// Send it alone now, and call [`PushBatcher::finish_single`] at its end.
    SendNow,
    /// Add it with [`PushBatcher::enqueue`].
    Wait,
}

impl PushBatcher {
    /// Decides whether a push of `bytes` bytes is sent at once or waits for a batch.
    pub(super) fn admit(&self, tenant: &TenantId, bytes: usize) -> Admission {
        let mut tenants = self.0.lock();
        let queue = match tenants.get_mut(tenant) {
            Some(queue) => queue,
            None => tenants.entry(tenant.clone()).or_default(),
        };
        if queue.senders >= MAX_CALLS_IN_FLIGHT && bytes < LONG_PUSH_BYTES {
            return Admission::Wait;
        }
        queue.senders += 1;
        Admission::SendNow
    }

    /// Adds a push to its tenant's queue. Returns whether the caller has to start a sender, which
    /// calls [`take_batch`](Self::take_batch) until that returns nothing.
    #[must_use]
    pub(super) fn enqueue(&self, push: WaitingPush) -> bool {
        let mut tenants = self.0.lock();
        let tenant = push.metadata.tenant.clone();
        let queue = tenants.entry(tenant).or_default();
        queue.waiting_bytes += push.request.len();
        queue.waiting.push_back(push);
        // The call for which it was to wait may have ended since it was admitted.
        let needs_sender =
            queue.senders < MAX_CALLS_IN_FLIGHT || queue.waiting_bytes >= MAX_BATCH_BYTES;
        queue.senders += usize::from(needs_sender);
        needs_sender
    }

    /// Notes that a push has waited for too long: the call in flight may never get a response.
    /// Returns whether the caller has to start a sender.
    #[must_use]
    pub(super) fn mark_overdue(&self, tenant: &TenantId) -> bool {
        let mut tenants = self.0.lock();
        let Some(queue) = tenants.get_mut(tenant) else {
            return false;
        };
        // Each waiting push has its own timer. The flag keeps them from starting one sender each.
        let needs_sender = !queue.waiting.is_empty() && !queue.is_overdue;
        queue.is_overdue |= needs_sender;
        queue.senders += usize::from(needs_sender);
        needs_sender
    }

    /// Notes the end of a push that was sent alone. Returns whether the caller has to start a
    /// sender for the pushes that waited meanwhile.
    #[must_use]
    pub(super) fn finish_single(&self, tenant: &TenantId) -> bool {
        let mut tenants = self.0.lock();
        let Some(queue) = tenants.get_mut(tenant).expected() else {
            return false;
        };
        let needs_sender = !queue.waiting.is_empty() && queue.senders <= MAX_CALLS_IN_FLIGHT;
        // A new sender takes over this push's place in `senders`, and `take_batch` releases it.
        if !needs_sender {
            queue.senders -= 1;
            if queue.is_idle() {
                tenants.remove(tenant);
            }
        }
        needs_sender
    }

    /// Returns whether the next batch may still wait for more pushes: it is not full, and none of
    /// its pushes is overdue.
    pub(super) fn can_linger(&self, tenant: &TenantId) -> bool {
        let tenants = self.0.lock();
        let queue = tenants.get(tenant);
        queue.is_some_and(|queue| queue.waiting_bytes < MAX_BATCH_BYTES && !queue.is_overdue)
    }

    /// Takes the next batch out of the queue and marks its pushes as in flight.
    ///
    /// It has the first push that waits, and those after it that can join and fit. It is empty if
    /// no push waits or enough other calls are in flight: then the sender has to end.
    pub(super) fn take_batch(&self, tenant: &TenantId) -> Vec<WaitingPush> {
        let mut tenants = self.0.lock();
        let mut batch: Vec<WaitingPush> = Vec::new();
        let Some(queue) = tenants.get_mut(tenant).expected() else {
            return batch;
        };
        let may_send = queue.senders <= MAX_CALLS_IN_FLIGHT
            || queue.waiting_bytes >= MAX_BATCH_BYTES
            || queue.is_overdue;
        queue.is_overdue = false;
        let mut bytes = 0;
        while may_send && let Some(next) = queue.waiting.pop_front() {
            let can_join = batch.first().is_none_or(|first| {
                first.can_join(&next) && bytes + next.request.len() <= MAX_BATCH_BYTES
            });
            if !can_join {
                queue.waiting.push_front(next);
                break;
            }
            queue.waiting_bytes -= next.request.len();
            // Drops pushes whose caller has gone or has canceled them.
            if !next.outcome.is_closed() && next.send_state.mark_in_flight() {
                bytes += next.request.len();
                batch.push(next);
            }
        }
        if batch.is_empty() {
            queue.senders -= 1;
            if queue.is_idle() {
                tenants.remove(tenant);
            }
        }
        batch
    }
}

impl TenantQueue {
    fn is_idle(&self) -> bool {
        self.senders == 0 && self.waiting.is_empty()
    }
}

impl WaitingPush {
    /// Returns whether another push can go in the same call. A call has one set of metadata, and
    /// its deadline must not be much earlier than that of each push alone.
    fn can_join(&self, other: &Self) -> bool {
        let (own, others) = (&self.metadata, &other.metadata);
        let (deadline, other_deadline) = (self.deadline(), other.deadline());
        let difference = deadline.max(other_deadline) - deadline.min(other_deadline);
        own.placement == others.placement
            && own.incarnation == others.incarnation
            && own.expected_incarnation == others.expected_incarnation
            && own.skip_metrics == others.skip_metrics
            && own.needs_series == others.needs_series
            && difference < own.expires_in / 4
    }

    fn deadline(&self) -> Instant {
        self.since + self.metadata.expires_in
    }
}

/// Returns the metadata for a batch that is sent now, with the earliest deadline of its pushes;
/// `None` if it is empty.
pub(super) fn batch_metadata(batch: &[WaitingPush]) -> Option<PushMetadata> {
    let now = Instant::now();
    let time_left = |push: &WaitingPush| push.deadline().saturating_duration_since(now);
    let expires_in = batch.iter().map(time_left).min()?;
    let first = batch.first()?;
    Some(PushMetadata {
        // `expires_in` counts from now. With the old send time, the generator would subtract the wait
        // twice.
        sent_at: first.metadata.sent_at + now.saturating_duration_since(first.since),
        expires_in,
        ..first.metadata.clone()
    })
}
