//! A memory budget for requests in flight, shared fairly among tenants.
//!
//! A request reserves memory before it uses any: first for its length as far as it is known, then
//! more as it grows. Where there is no room it is rejected as [`Overloaded`], and the client may
//! retry. The budget can also reject a share of each tenant's requests while the whole process is
//! short of memory.

mod request_memory;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::StatusCode;
use model::TenantId;
use parking_lot::Mutex;
use scheduler::MemoryLimit;
use telemetry::Expected as _;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

pub use self::request_memory::RequestMemory;

use crate::cpu_fair_queue::{CpuFairQueue, CpuPermit, Work};
use crate::error_response::ErrorResponse;

/// Bytes that a request reserves before its length is known.
pub const INITIAL_RESERVATION_BYTES: usize = 8 << 10;

/// The number of rejected requests whose bodies are read to their end at the same time, in
/// addition to one for each connection. Each takes some KiB that no reservation covers, however
/// short it is: thousands of clients that only begin requests could fill the memory with them.
const MAX_DRAINED_REQUESTS: usize = 2_000;

/// The retry delay while requests in flight use the whole budget: they end soon.
const RETRY_AFTER_IN_FLIGHT: Duration = Duration::from_secs(1);

/// The retry delay while the process is short of memory or CPU, which lasts longer.
const RETRY_AFTER_SHORTAGE: Duration = Duration::from_secs(2);

/// A memory budget that requests in flight share. Cloning is cheap and shares the budget.
///
/// Tenants with requests in flight have equal shares, and one more share stays free for a tenant
/// that has none yet. A tenant within its share may use this reserve; a tenant above its share may
/// not. So a heavy tenant cannot crowd out the others. If a tenant has only one request in flight,
/// total use may exceed the budget by an eighth.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    capacity: MemoryLimit,
    /// `None` if requests do not wait for CPU time.
    cpu_queue: Option<CpuFairQueue>,
    /// Held by rejected requests whose bodies are read to their end.
    drain_slots: Arc<Semaphore>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Bytes of all reservations.
    used: u64,
    /// The tenants with reservations.
    tenants: HashMap<TenantId, TenantUsage>,
    rejection_rates: HashMap<TenantId, RejectionRate>,
    rejects_all: bool,
}

/// The reservations of a tenant.
#[derive(Debug, Default)]
struct TenantUsage {
    bytes: u64,
    reservations: usize,
}

/// The share of a tenant's requests to reject, spread evenly.
#[derive(Debug)]
struct RejectionRate {
    /// Between 0 and 1.
    rate: f64,
    /// The sum of `rate` over the requests since the last rejected one, below 1.
    accumulated: f64,
}

/// Memory reserved for one request in flight. Dropping it releases the memory.
#[derive(Debug)]
pub struct MemoryReservation {
    budget: MemoryBudget,
    tenant: TenantId,
    bytes: AtomicU64,
}

/// There is no memory or CPU time for a request now. The client may send it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Overloaded {
    /// Requests in flight use the whole budget.
    #[error("requests in flight use all of their memory budget")]
    Full,
    /// The tenant's requests use its share, and the rest is kept for other tenants.
    #[error("requests of this tenant in flight use its share of the memory budget")]
    OverShare,
    /// The process is short of memory, and the tenant is one of those that use most.
    #[error("the process is short of memory, and this tenant uses much of it")]
    OutOfMemory,
    /// The request has waited for too long behind others, and its tenant is one of those that send most.
    #[error("the process is short of CPU, and this tenant uses much of it")]
    OutOfCpu,
}

impl Overloaded {
    /// Returns the delay after which the client should retry.
    pub fn retry_after(self) -> Duration {
        match self {
            Self::Full | Self::OverShare => RETRY_AFTER_IN_FLIGHT,
            Self::OutOfMemory | Self::OutOfCpu => RETRY_AFTER_SHORTAGE,
        }
    }

    /// Returns the HTTP status: 503.
    pub fn http_status(self) -> StatusCode {
        StatusCode::SERVICE_UNAVAILABLE
    }

    /// Returns the gRPC code: `UNAVAILABLE`.
    pub fn grpc_code(self) -> Code {
        Code::Unavailable
    }

    /// Returns a gRPC status with the retry delay.
    pub fn to_grpc(self) -> Status {
        ErrorResponse::new(self.grpc_code(), self.to_string())
            .retry_after(self.retry_after())
            .to_grpc()
    }
}

impl MemoryBudget {
    /// Creates a budget of `capacity` bytes.
    pub fn new(capacity: u64) -> Self {
        Self::with((capacity as usize).into(), None)
    }

    /// Creates a budget whose requests also wait for CPU time in a fair queue.
    pub fn with_cpu_queue(capacity: MemoryLimit, cpu_queue: CpuFairQueue) -> Self {
        Self::with(capacity, Some(cpu_queue))
    }

    fn with(capacity: MemoryLimit, cpu_queue: Option<CpuFairQueue>) -> Self {
        Self(Arc::new(Shared {
            capacity,
            cpu_queue,
            drain_slots: Arc::new(Semaphore::new(MAX_DRAINED_REQUESTS)),
            state: Mutex::default(),
        }))
    }

    /// Creates a budget without a limit.
    pub fn unlimited() -> Self {
        Self::new(u64::MAX)
    }

    /// Returns the slots for admitted work that gives way to other tasks, if there is a queue for CPU time. While all
    /// are taken, heavy tenants wait in that queue.
    pub fn deferred_work(&self) -> Option<Arc<Semaphore>> {
        self.0.cpu_queue.as_ref().map(CpuFairQueue::deferred_work)
    }

    fn capacity(&self) -> u64 {
        self.0.capacity.bytes() as u64
    }

    /// Returns the bytes that all requests in flight have reserved.
    pub fn used(&self) -> u64 {
        self.0.state.lock().used
    }

    /// Reserves memory for a new request of a tenant: its length as far as it is known, or
    /// [`INITIAL_RESERVATION_BYTES`].
    ///
    /// # Errors
    ///
    /// [`Overloaded`]; then nothing is reserved.
    pub fn reserve(&self, tenant: &TenantId, bytes: u64) -> Result<MemoryReservation, Overloaded> {
        let mut state = self.0.state.lock();
        if state.rejects_all || state.is_rejected_by_rate(tenant) {
            return Err(Overloaded::OutOfMemory);
        }
        self.add_reservation(&mut state, tenant, bytes, 0)
    }

    /// Reserves memory that a request needs in addition to its own reservation.
    ///
    /// Rejection rates do not apply: the request was accepted already.
    ///
    /// # Errors
    ///
    /// [`Overloaded`]; then nothing more is reserved.
    pub fn reserve_more(
        &self,
        tenant: &TenantId,
        bytes: u64,
    ) -> Result<MemoryReservation, Overloaded> {
        self.add_reservation(&mut self.0.state.lock(), tenant, bytes, 1)
    }

    /// Returns the bytes that one request may reserve in addition to its own: half of the budget.
    pub fn max_extra_bytes(&self) -> u64 {
        self.capacity() / 2
    }

    /// Reserves memory for a request that has `earlier` reservations.
    fn add_reservation(
        &self,
        state: &mut State,
        tenant: &TenantId,
        bytes: u64,
        earlier: usize,
    ) -> Result<MemoryReservation, Overloaded> {
        let usage = state.tenants.get(tenant);
        let (tenant_bytes, reservations) =
            usage.map_or((0, 0), |usage| (usage.bytes, usage.reservations));
        let tenants = state.tenants.len() + usize::from(usage.is_none());
        let growth = Growth {
            bytes,
            tenant_bytes,
            is_only_request: reservations <= earlier,
            tenants,
        };
        growth.check(self.capacity(), state.used)?;
        state.used += bytes;
        let usage = state.tenants.entry(tenant.clone()).or_default();
        usage.bytes += bytes;
        usage.reservations += 1;
        Ok(MemoryReservation {
            budget: self.clone(),
            tenant: tenant.clone(),
            bytes: AtomicU64::new(bytes),
        })
    }

    /// Replaces the share of new requests to reject, between 0 and 1 for each tenant. Requests of
    /// tenants that are not listed are accepted.
    pub fn set_rejection_rates(&self, rates: &[(TenantId, f64)]) {
        let mut state = self.0.state.lock();
        state.rejects_all = false;
        let mut before = std::mem::take(&mut state.rejection_rates);
        for (tenant, rate) in rates.iter().filter(|(_, rate)| *rate > 0.0) {
            // The remainder is kept. Otherwise frequent updates would keep a low rate from rejecting
            // anything.
            let accumulated = before.remove(tenant).map_or(0.0, |rate| rate.accumulated);
            let rate = RejectionRate {
                rate: *rate,
                accumulated,
            };
            state.rejection_rates.insert(tenant.clone(), rate);
        }
    }

    /// Rejects every new request until [`MemoryBudget::set_rejection_rates`] is called.
    pub fn reject_all(&self) {
        self.0.state.lock().rejects_all = true;
    }
}

impl State {
    /// Whether the rejection rate of the tenant hits its next request.
    fn is_rejected_by_rate(&mut self, tenant: &TenantId) -> bool {
        let Some(rejections) = self.rejection_rates.get_mut(tenant) else {
            return false;
        };
        rejections.accumulated += rejections.rate;
        let is_rejected = rejections.accumulated >= 1.0;
        if is_rejected {
            rejections.accumulated -= 1.0;
        }
        is_rejected
    }
}

/// A reservation that is to be made or raised.
struct Growth {
    /// Additional bytes.
    bytes: u64,
    /// Bytes that the tenant has reserved already.
    tenant_bytes: u64,
    /// Whether the tenant has no other request in flight.
    is_only_request: bool,
    /// The number of tenants with requests in flight, this one included.
    tenants: usize,
}

impl Growth {
    fn check(&self, capacity: u64, used: u64) -> Result<(), Overloaded> {
        // If no other request is in flight, this one is accepted at any size. It would never fit
        // otherwise, and receivers have a size limit of their own.
        if used == self.tenant_bytes && self.is_only_request {
            return Ok(());
        }
        let after = used.saturating_add(self.bytes);
        // Earlier requests were accepted while fewer tenants were active, so they may use more
        // than their shares now. The first request of a new tenant must not wait for them.
        let excess = if self.is_only_request {
            capacity / 8
        } else {
            0
        };
        if after > capacity.saturating_add(excess) {
            return Err(Overloaded::Full);
        }
        let share = capacity / (self.tenants as u64 + 1);
        let is_over_share = self.tenant_bytes.saturating_add(self.bytes) > share;
        if is_over_share && !self.is_only_request && after > capacity - share {
            return Err(Overloaded::OverShare);
        }
        Ok(())
    }
}

impl MemoryReservation {
    /// Raises the reservation to `bytes`; never lowers it.
    ///
    /// # Errors
    ///
    /// [`Overloaded`]; then the reservation stays as it was.
    pub fn grow_to(&self, bytes: u64) -> Result<(), Overloaded> {
        let mut state = self.budget.0.state.lock();
        let reserved = self.bytes.load(Ordering::Relaxed);
        let more = bytes.saturating_sub(reserved);
        if more == 0 {
            return Ok(());
        }
        let tenants = state.tenants.len();
        let used = state.used;
        let Some(usage) = state.tenants.get_mut(&self.tenant).expected() else {
            return Ok(());
        };
        let growth = Growth {
            bytes: more,
            tenant_bytes: usage.bytes,
            is_only_request: usage.reservations == 1,
            tenants,
        };
        growth.check(self.budget.capacity(), used)?;
        usage.bytes += more;
        state.used += more;
        self.bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    fn cpu_permit(&self, work: fn(u64) -> Work) -> CpuPermit {
        let bytes = self.bytes.load(Ordering::Relaxed);
        self.cpu_queue().map_or(CpuPermit::GRANTED, |queue| {
            queue.permit(&self.tenant, work(bytes))
        })
    }

    fn cpu_queue(&self) -> Option<&CpuFairQueue> {
        self.budget.0.cpu_queue.as_ref()
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        let bytes = self.bytes.load(Ordering::Relaxed);
        let mut state = self.budget.0.state.lock();
        state.used = state.used.saturating_sub(bytes);
        if let Some(usage) = state.tenants.get_mut(&self.tenant).expected() {
            usage.bytes = usage.bytes.saturating_sub(bytes);
            usage.reservations = usage.reservations.saturating_sub(1);
            if usage.reservations == 0 {
                state.tenants.remove(&self.tenant);
            }
        }
    }
}

#[cfg(test)]
mod tests;
