//! The part of the test facade `simulation_access` that needs the private state of the protocol.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use homes::{Step, Tenant, Ticket, View, Vote};
use model::TenantId;
use parking_lot::Mutex;
use proto::cluster::HomeRequest;

use super::entry::Entry;
use super::{HomeMetrics, Homes, Voter, move_permits};

/// The number of tenants that may move away from a generator at once.
pub const MAX_MOVES: usize = move_permits::MAX_MOVES;

/// The protocol state of a generator.
#[derive(Clone, Copy, Debug)]
pub struct Internals<'a>(pub(crate) &'a Homes);

/// The entry of a tenant, not locked yet.
#[derive(Debug)]
pub struct EntryHandle(Arc<Mutex<Entry>>);

/// The locked entry of a tenant.
#[derive(Clone, Copy, Debug)]
pub struct EntryView<'a> {
    /// The state machine.
    pub machine: &'a Tenant,
    /// The size in bytes of the largest state that the generator knows of.
    pub state_bytes: usize,
    /// Whether a spill file may exist.
    pub has_spill_file: bool,
}

/// The values of some [`HomeMetrics`].
#[derive(Clone, Copy, Debug)]
pub struct HomeCounts {
    /// The tenants that wait for memory.
    pub without_memory: i64,
    /// The collections that were sent without a copy.
    pub unconfirmed_collections: u64,
    /// The collections that were never sent.
    pub dropped_collections: u64,
    /// The spans that may be lost.
    pub spans_lost: u64,
    /// The series of helpers that were rejected.
    pub series_rejected: u64,
}

impl<'a> Internals<'a> {
    /// Returns the voter.
    pub fn voter(self) -> &'a Voter {
        &self.0.state.voter
    }

    /// Returns the voter's view of the cluster.
    pub fn view(self) -> Arc<View> {
        self.0.state.voter.view()
    }

    /// Returns the votes on all tenants.
    pub fn votes(self) -> BTreeMap<String, Vote> {
        self.0.state.entries.votes()
    }

    /// Returns all entries, sorted by name.
    pub fn entries(self) -> Vec<(TenantId, EntryHandle)> {
        let entries = self.0.entries().into_iter();
        entries.map(|(id, it)| (id, EntryHandle(it))).collect()
    }

    /// Returns the entry of a tenant, if it has one.
    pub fn existing_entry(self, tenant: &TenantId) -> Option<EntryHandle> {
        self.0.state.entries.get(tenant).map(EntryHandle)
    }

    /// Runs an operation under the lock of a tenant. Adds its entry if it has none.
    pub fn with_entry<T>(self, tenant: &TenantId, run: impl FnOnce(EntryView<'_>) -> T) -> T {
        self.0.with_entry(tenant, |entry| run(EntryView::of(entry)))
    }

    /// Runs a step of a tenant's state machine.
    pub fn with_tenant<T>(
        self,
        tenant: &TenantId,
        now: Instant,
        run: impl FnOnce(&mut Step<'_>) -> T,
    ) -> T {
        self.0.with_tenant(tenant, now, run)
    }

    /// Returns whether the next tick visits a tenant.
    pub fn is_awake(self, tenant: &TenantId) -> bool {
        self.0.state.entries.is_awake(tenant)
    }

    /// Checks the table of tenants against a visit of all entries. Call this after a tick.
    ///
    /// # Errors
    ///
    /// The description of the first difference.
    pub fn check_entries(self, now: Instant) -> Result<(), String> {
        let now = self.0.state.voter.time(now);
        self.0.state.entries.check(now)
    }

    /// Queues a request about a small tenant, for whose answer nothing waits.
    pub fn queue_request(self, to: &str, tenant: &TenantId, request: HomeRequest) {
        let outbox = &self.0.state.outbox;
        outbox.add(to, tenant, request, Ticket::None, 0);
    }
}

impl EntryHandle {
    /// Reads the entry under its lock.
    pub fn read<T>(&self, read: impl FnOnce(EntryView<'_>) -> T) -> T {
        read(EntryView::of(&self.0.lock()))
    }

    /// Does the same, but returns `None` if the entry is locked.
    pub fn try_read<T>(&self, read: impl FnOnce(EntryView<'_>) -> T) -> Option<T> {
        self.0.try_lock().map(|entry| read(EntryView::of(&entry)))
    }
}

impl<'a> EntryView<'a> {
    fn of(entry: &'a Entry) -> Self {
        Self {
            machine: &entry.machine,
            state_bytes: entry.series.state_bytes,
            has_spill_file: entry.spill.has_file(),
        }
    }
}

impl HomeCounts {
    /// Reads the metrics.
    pub fn of(metrics: &HomeMetrics) -> Self {
        Self {
            without_memory: metrics.without_memory.get(),
            unconfirmed_collections: metrics.unconfirmed_collections.get(),
            dropped_collections: metrics.dropped_collections.get(),
            spans_lost: metrics.spans_lost.get(),
            series_rejected: metrics.series_rejected.get(),
        }
    }
}

impl Homes {
    /// Returns a weak reference, as a function that upgrades it.
    pub(crate) fn downgrade(&self) -> impl Fn() -> Option<Self> + Send + use<> {
        let (tenants, state) = (Arc::downgrade(&self.tenants), Arc::downgrade(&self.state));
        move || {
            let (tenants, state) = (tenants.upgrade()?, state.upgrade()?);
            Some(Self { tenants, state })
        }
    }
}
