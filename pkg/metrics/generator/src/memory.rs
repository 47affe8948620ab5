//! Admission control for tenants, copies, increments and rounds: each reserves its memory first.
//!
//! A generator without room for a tenant is *full* for it, and the tenant's order skips it for some seconds. A tenant
//! that fits nowhere *waits*, and its pushes are rejected. See docs/internals/adr/0076-memory-for-moves.md.
//!
//! [`Memory`] is the state of the process. The caller keeps a [`TenantMemory`] for each tenant, under that tenant's lock.

mod ledger;
mod size;
mod tenant;

use std::collections::BTreeSet;
use std::time::Duration;

use model::TenantId;
use parking_lot::RwLock;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::{LogThrottle, gauge_value};

use self::ledger::{Growth, Ledger, Priority, Shortage};
pub use self::ledger::{MemoryUse, Reservation};
use self::size::Size;
pub(crate) use self::size::home_bytes;
pub(crate) use self::tenant::{Step, TenantMemory};

/// The released target of this module's log lines, which filters name.
const LOG_TARGET: &str = "spanmill_generator::homes::memory";

/// The least time between two equal warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The memory of a generator. All times are on the monotonic clock of its state machines.
#[derive(Debug)]
pub(crate) struct Memory {
    ledger: Ledger,
    /// The tenants whose pushes are rejected, and the metric with their number.
    waiting: RwLock<BTreeSet<TenantId>>,
    waiting_metric: Gauge,
    log: LogThrottle,
}

impl Memory {
    /// Starts without a limit. `waiting_metric` gets the number of tenants that wait.
    pub(crate) fn new(waiting_metric: Gauge) -> Self {
        Self {
            ledger: Ledger::default(),
            waiting: RwLock::default(),
            waiting_metric,
            log: LogThrottle::new(LOG_INTERVAL),
        }
    }

    /// Limits all later reservations. `gauge` measures the process.
    pub(crate) fn limit(&self, gauge: Box<dyn Fn() -> MemoryUse + Send>) {
        self.ledger.set_gauge(gauge);
    }

    /// Returns the bytes that are reserved, but not allocated yet.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.ledger.pending()
    }

    /// Reserves memory for a message of another generator; `None` if there is no room.
    pub(crate) fn reserve_message(&self, bytes: usize, now: Duration) -> Option<Reservation> {
        self.ledger.receive(bytes as u64, now)
    }

    /// Reserves memory for the result of a patch that has arrived; `None` if there is no room.
    pub(crate) fn reserve_patched(&self, bytes: usize, now: Duration) -> Option<Reservation> {
        self.ledger.transfer(bytes as u64, now)
    }

    /// Reserves memory to encode this number of a tenant's series for its spill file; `None` if there is no room.
    pub(crate) fn reserve_spill(
        &self,
        tenant: &TenantMemory,
        series: u64,
        now: Duration,
    ) -> Option<Reservation> {
        self.ledger
            .transfer(2 * tenant.size_with(series).bytes, now)
    }

    /// Reserves memory to collect this number of fallback series; `None` if there is no room, also to keep them.
    pub(crate) fn reserve_fallback(
        &self,
        series: u64,
        exist: bool,
        now: Duration,
    ) -> Option<Reservation> {
        let size = Size::default().with_series(series);
        let growth = Growth {
            bytes: if exist { 0 } else { size.registry_bytes() },
            // A lower priority to begin keeps them from ending and beginning in turns.
            priority: if exist {
                Priority::High
            } else {
                Priority::Normal
            },
            tenant_bytes: size.home_bytes(),
            round_bytes: size.round_bytes(),
            warm_up_bytes: None,
        };
        if self.ledger.grow(growth, now).err() == Some(Shortage::Full) {
            return None;
        }
        self.ledger
            .transfer(size.registry_bytes() + size.round_bytes(), now)
    }

    /// Returns whether no home has memory for the tenant's counts.
    pub(crate) fn is_waiting(&self, tenant: &TenantId) -> bool {
        self.waiting.read().contains(tenant)
    }

    /// Begins or ends the rejection of a tenant's pushes.
    pub(crate) fn set_waiting(&self, tenant: &TenantId, is_waiting: bool) {
        let mut waiting = self.waiting.write();
        match is_waiting {
            true => waiting.insert(tenant.clone()),
            false => waiting.remove(tenant),
        };
        let tenants = waiting.len();
        self.waiting_metric.set(gauge_value(tenants));
        drop(waiting);
        if is_waiting && self.log.admit().is_some() {
            tracing::warn!(
                target: LOG_TARGET,
                %tenant,
                tenants,
                "a tenant waits for a generator with enough memory, and its requests are rejected; if that lasts, add \
                 generators or memory"
            );
        }
    }
}
