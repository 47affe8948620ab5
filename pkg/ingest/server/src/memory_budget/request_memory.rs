//! The memory reservation of one request, shared by everything that reads the request.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use http::Extensions;
use model::TenantId;
use telemetry::Expected as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::timeout;

use super::{MemoryBudget, MemoryReservation, Overloaded};
use crate::connection_task::leave_connection_task;
use crate::cpu_fair_queue::{ConnectionReads, CpuPermit, Decision, Work};

/// The size in bytes from which a request is processed in a task of its own. It takes about half a
/// millisecond, for which the other requests of its connection would wait.
const OWN_TASK_BYTES: u64 = 512 << 10;

/// The memory reservation of a request, shared by everything that reads it. Cloning is cheap.
///
/// It is created before the tenant is known, and limits nothing until [`RequestMemory::reserve`].
/// Dropping the last clone releases the memory.
#[derive(Clone, Debug, Default)]
pub struct RequestMemory(Arc<RequestState>);

#[derive(Debug, Default)]
struct RequestState {
    /// The connection of the request; `None` if it is unknown.
    connection: Option<ConnectionReads>,
    reservation: OnceLock<MemoryReservation>,
    rejection: OnceLock<Overloaded>,
    /// Held if the request was rejected and its body is read to its end.
    drain_slot: OnceLock<OwnedSemaphorePermit>,
    /// Whether it is a push from a distributor.
    is_from_node: AtomicBool,
    /// Whether it has requested its CPU permit.
    has_requested_cpu: AtomicBool,
    /// Whether the whole request has been received, or will not be.
    is_received: AtomicBool,
}

impl RequestMemory {
    /// Creates the reservation of a request with these extensions.
    pub fn of(extensions: &Extensions) -> Self {
        let mut state = RequestState::default();
        state.connection = extensions.get().cloned();
        Self(Arc::new(state))
    }

    /// Reserves memory for the request, as [`MemoryBudget::reserve`]. Must be called once only.
    ///
    /// # Errors
    ///
    /// [`Overloaded`]. From then on, whatever reads the body discards it, and fails with the same
    /// error at its end. A response before that would reset the HTTP/2 stream, and after many
    /// resets the connection is closed, with the requests of others on it. If too many rejected
    /// bodies are being read like that, reading fails at once.
    pub fn reserve(
        &self,
        budget: &MemoryBudget,
        tenant: &TenantId,
        bytes: usize,
    ) -> Result<(), Overloaded> {
        if let (Some(connection), Some(queue)) = (&self.0.connection, &budget.0.cpu_queue) {
            connection.record_tenant(queue, tenant);
        }
        let reserved = budget.reserve(tenant, bytes as u64).inspect_err(|_| {
            let connection = self.0.connection.as_ref();
            let shared = || Arc::clone(&budget.0.drain_slots).try_acquire_owned().ok();
            if let Some(slot) = connection
                .and_then(ConnectionReads::drain_slot)
                .or_else(shared)
            {
                // After a second call the first slot stays.
                let _ = self.0.drain_slot.set(slot);
            }
        });
        let reservation = self.remember_rejection(reserved)?;
        // After a second call the first reservation stays.
        if self.0.reservation.set(reservation).is_ok()
            && let Some(connection) = &self.0.connection
        {
            connection.begin_request();
        }
        Ok(())
    }

    /// Raises the reservation to `bytes`, if there is one; never lowers it.
    ///
    /// # Errors
    ///
    /// As [`RequestMemory::reserve`].
    pub fn grow_to(&self, bytes: usize) -> Result<(), Overloaded> {
        let reservation = self.0.reservation.get();
        let grown = reservation.map_or(Ok(()), |reservation| reservation.grow_to(bytes as u64));
        self.remember_rejection(grown)
    }

    /// Runs `read`, which waits for bytes of the request. Returns `None` if the client takes longer than `limit`.
    ///
    /// # Errors
    ///
    /// [`Overloaded::OutOfCpu`] if the time is up, and the connection has waited for the CPU meanwhile. Then the
    /// client did not have all of its time. The caller may then discard the rest, which can take `limit` again.
    pub(crate) fn read_within<T>(
        &self,
        limit: Duration,
        read: impl Future<Output = T>,
    ) -> impl Future<Output = Result<Option<T>, Overloaded>> {
        let has_waited = self.0.connection.as_ref().map(ConnectionReads::watch_waits);
        timeout(limit, read).map(|read| match read {
            Err(_) if has_waited.is_some_and(|has_waited| has_waited()) => {
                self.remember_rejection(Err(Overloaded::OutOfCpu))
            }
            read => Ok(read.ok()),
        })
    }

    /// Lets the request go before those of its tenant's clients, because a distributor has accepted it.
    pub fn mark_from_node(&self) {
        self.0.is_from_node.store(true, Ordering::Relaxed);
        if let Some(connection) = &self.0.connection {
            connection.record_node();
        }
    }

    pub(crate) fn is_from_node(&self) -> bool {
        self.0.is_from_node.load(Ordering::Relaxed)
    }

    /// Waits until the request may be processed. Must be called when all of it has been received.
    ///
    /// Returns at once if the request has no reservation, or has waited before.
    ///
    /// # Errors
    ///
    /// [`Overloaded::OutOfCpu`] if the request or its connection has waited for too long.
    pub fn wait_for_cpu(&self) -> impl Future<Output = Result<(), Overloaded>> + use<> {
        let permit = self.cpu_permit();
        let reservation = self.0.reservation.get();
        let is_long =
            reservation.is_some_and(|it| it.bytes.load(Ordering::Relaxed) >= OWN_TASK_BYTES);
        async move {
            if is_long {
                leave_connection_task().await;
            }
            permit.await
        }
    }

    /// Requests the CPU permit, as [`RequestMemory::wait_for_cpu`].
    pub(crate) fn cpu_permit(&self) -> impl Future<Output = Result<(), Overloaded>> + use<> {
        let is_late = (self.0.connection.as_ref()).is_some_and(ConnectionReads::is_rejecting);
        self.0.mark_received();
        let permit = match self.0.reservation.get() {
            Some(reservation) if !self.0.has_requested_cpu.swap(true, Ordering::Relaxed) => {
                let work = match self.is_from_node() {
                    true => Work::Finish,
                    false => Work::Process,
                };
                (!is_late).then(|| reservation.cpu_permit(work))
            }
            _ => Some(CpuPermit::GRANTED),
        };
        let request = self.clone();
        async move {
            if let Some(permit) = permit
                && permit.await == Decision::Proceed
            {
                return Ok(());
            }
            request.remember_rejection(Err(Overloaded::OutOfCpu))
        }
    }

    /// Runs long work on a thread for blocking tasks, once a slot for such work is free. The
    /// memory stays reserved until it ends, also if the returned future is dropped.
    ///
    /// # Errors
    ///
    /// [`JoinError`] if the work panics or the runtime shuts down.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let cpu_queue = self
            .0
            .reservation
            .get()
            .and_then(MemoryReservation::cpu_queue);
        let slot = match cpu_queue {
            Some(queue) => queue.deferred_work().acquire_owned().await.ok().expected(),
            None => None,
        };
        let held = (self.clone(), slot);
        let work = spawn_blocking(move || {
            let _held = held;
            work()
        });
        work.await
    }

    /// Returns why the request is rejected, if it is.
    pub fn rejection(&self) -> Option<Overloaded> {
        self.0.rejection.get().copied()
    }

    /// Whether the body is to be read to its end if the request is rejected.
    pub(crate) fn is_drained_when_rejected(&self) -> bool {
        self.0.reservation.get().is_some() || self.0.drain_slot.get().is_some()
    }

    fn remember_rejection<T>(&self, result: Result<T, Overloaded>) -> Result<T, Overloaded> {
        result.inspect_err(|overloaded| {
            // The first rejection stays.
            let _ = self.0.rejection.set(*overloaded);
        })
    }
}

impl RequestState {
    /// Tells the connection that the request has been received, or has been dropped.
    fn mark_received(&self) {
        if let (Some(_), Some(connection)) = (self.reservation.get(), &self.connection)
            && !self.is_received.swap(true, Ordering::Relaxed)
        {
            connection.end_request();
        }
    }
}

impl Drop for RequestState {
    fn drop(&mut self) {
        self.mark_received();
    }
}
