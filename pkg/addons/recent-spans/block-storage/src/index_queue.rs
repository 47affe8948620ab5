//! The work queue of indexing, with at most one entry for each tenant. The sweep makes up for its loss in a restart.

use std::collections::HashMap;
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::object_name::Window;

/// The tenants whose indexes this generator has to update.
#[derive(Default)]
pub(crate) struct IndexQueue {
    tenants: Mutex<HashMap<TenantId, IndexWork>>,
    start: Notify,
}

/// An update of a tenant's indexes.
#[derive(Clone, Copy)]
pub(crate) struct IndexWork {
    /// The oldest window that needs it.
    pub(crate) from: Window,
    pub(crate) urgency: Urgency,
}

/// The condition for an update, from the strictest to none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// The window has ended, so that its indexes can be merged into one.
    AfterWindow,
    /// The window has no fresh index, which would show that another generator is at work.
    UnlessFresh,
    /// The next round does it.
    Required,
}

impl IndexQueue {
    /// Adds an update, or widens the one that the tenant has.
    pub(crate) fn add(&self, tenant: &TenantId, from: Window, urgency: Urgency) {
        let mut tenants = self.tenants.lock();
        let work = tenants
            .entry(tenant.clone())
            .or_insert(IndexWork { from, urgency });
        work.from = work.from.min(from);
        work.urgency = work.urgency.max(urgency);
    }

    /// Removes and returns the updates that do not wait for the end of a window.
    pub(crate) fn take(&self, current: Window) -> HashMap<TenantId, IndexWork> {
        self.tenants
            .lock()
            .extract_if(|_, work| work.urgency > Urgency::AfterWindow || work.from < current)
            .collect()
    }

    /// Ends the current or the next [`Self::wait`].
    pub(crate) fn start_round(&self) {
        self.start.notify_one();
    }

    /// Waits for the next round, at most for `interval`.
    pub(crate) async fn wait(&self, interval: Duration) {
        let _ = timeout(interval, self.start.notified()).await;
    }
}
