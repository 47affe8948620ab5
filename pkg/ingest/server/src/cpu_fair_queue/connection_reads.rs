//! Decides whether a connection has to wait for a CPU permit before more of it is read.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use model::TenantId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::start_time_fairness::Work;
use super::{CpuFairQueue, CpuPermit};

/// The most bytes that a connection reads for one rejection: about what its client can have sent while it waited.
const MAX_REJECTED_BYTES: usize = 4 << 20;

/// The state that a connection shares with the requests that arrive on it. Cloning is cheap and
/// shares it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConnectionReads(Arc<State>);

#[derive(Debug, Default)]
struct State {
    /// The tenant of the first request, and the queue in which the connection waits.
    first_tenant: OnceLock<(CpuFairQueue, TenantId)>,
    /// Whether there were requests of other tenants, or the connection is a distributor's.
    is_shared: AtomicBool,
    is_http2: AtomicBool,
    /// Requests that have been received in part and hold memory.
    partial_requests: AtomicUsize,
    /// The bytes for which requests are still rejected, because the connection has waited for too long.
    bytes_to_reject: AtomicUsize,
    /// The waits for a permit to read that have begun, and those that have ended.
    begun_waits: AtomicU64,
    ended_waits: AtomicU64,
    /// One permit, held by a rejected request whose body is read to its end.
    drain_slot: OnceLock<Arc<Semaphore>>,
}

impl ConnectionReads {
    /// Records the tenant of a request that arrived on the connection.
    pub(crate) fn record_tenant(&self, queue: &CpuFairQueue, tenant: &TenantId) {
        let State {
            first_tenant,
            is_shared,
            ..
        } = &*self.0;
        let (_, first) = first_tenant.get_or_init(|| (queue.clone(), tenant.clone()));
        if first != tenant {
            is_shared.store(true, Ordering::Relaxed);
        }
    }

    /// Records that the connection is a distributor's. Its pushes must not wait behind the requests of clients.
    pub(crate) fn record_node(&self) {
        self.0.is_shared.store(true, Ordering::Relaxed);
    }

    pub(crate) fn record_http2(&self) {
        self.0.is_http2.store(true, Ordering::Relaxed);
    }

    /// Records that a request holds memory, and that the rest of it has yet to arrive.
    pub(crate) fn begin_request(&self) {
        self.0.partial_requests.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that such a request has been received, or has been dropped.
    pub(crate) fn end_request(&self) {
        self.0.partial_requests.fetch_sub(1, Ordering::Relaxed);
    }

    /// Records that the connection has got its permit to read.
    pub(crate) fn end_wait(&self) {
        self.0.ended_waits.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a check of whether the connection has waited for a permit at any time since this call.
    pub(crate) fn watch_waits(&self) -> impl Fn() -> bool {
        let ended = self.0.ended_waits.load(Ordering::Relaxed);
        move || self.0.begun_waits.load(Ordering::Relaxed) > ended
    }

    /// Rejects the requests that have waited in the connection.
    pub(crate) fn begin_rejecting(&self) {
        if !self.is_rejecting() {
            (self.0.bytes_to_reject).store(MAX_REJECTED_BYTES, Ordering::Relaxed);
        }
    }

    /// Returns whether a request that has arrived now has waited for too long.
    pub(crate) fn is_rejecting(&self) -> bool {
        // The wait was for the load of the first tenant.
        self.0.bytes_to_reject.load(Ordering::Relaxed) > 0
            && !self.0.is_shared.load(Ordering::Relaxed)
    }

    /// Takes the slot for a rejected request whose body is read to its end. Each connection has
    /// one, so over HTTP/1 every rejected body is read.
    pub(crate) fn drain_slot(&self) -> Option<OwnedSemaphorePermit> {
        let slot = self
            .0
            .drain_slot
            .get_or_init(|| Arc::new(Semaphore::new(1)));
        Arc::clone(slot).try_acquire_owned().ok()
    }

    /// Requests a permit to continue reading after `bytes`; `None` if the connection need not wait.
    /// The wait lasts until [`Self::end_wait`].
    ///
    /// A connection with requests of several tenants never waits, because a tenant that sends
    /// little over it would have to wait as well.
    pub(crate) fn permit_to_read(&self, bytes: usize) -> Option<CpuPermit> {
        let state = &*self.0;
        let (queue, tenant) = state.first_tenant.get()?;
        if state.is_shared.load(Ordering::Relaxed) {
            return None;
        }
        let has_partial_request = state.partial_requests.load(Ordering::Relaxed) > 0;
        let to_reject = (state.bytes_to_reject.load(Ordering::Relaxed)).saturating_sub(bytes);
        let bytes = bytes as u64;
        let work = match (has_partial_request, to_reject) {
            (false, _) => Work::ReadNext(bytes),
            (true, 0) => Work::ReadRest(bytes),
            (true, _) => Work::Discard(bytes),
        };
        let permit = queue.permit_to_read(tenant, work, state.is_http2.load(Ordering::Relaxed));
        // Rejections end when the connection has caught up, and when the load has ended.
        let goes_on = has_partial_request && permit.is_some();
        let to_reject = if goes_on { to_reject } else { 0 };
        state.bytes_to_reject.store(to_reject, Ordering::Relaxed);
        if permit.is_some() {
            state.begun_waits.fetch_add(1, Ordering::Relaxed);
        }
        permit
    }
}
