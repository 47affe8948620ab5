//! Cache invalidation between nodes: each node gossips the tenants whose documents it has written last.

use std::collections::VecDeque;

use document_store::{StoreError, Stored};
use model::TenantId;
use serde::{Deserialize, Serialize};

/// Maximum length of the list of tenants as JSON, in bytes. A notice has to fit a datagram of gossip.
const MAX_BYTES: usize = 320;

/// The latest writes of one process to one layer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeNotice {
    /// The number of writes since the start.
    writes: usize,
    /// The tenants of the last writes, newest first.
    tenants: VecDeque<String>,
    /// A random number in the notice of a store with an index. Versions that do not write to the index drop this
    /// field, and so reveal their changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) seal: Option<u64>,
}

/// Returns the key of the notice in the store.
pub(crate) fn stored_key() -> Result<TenantId, StoreError> {
    TenantId::parse("accounts").map_err(|error| StoreError::Record(error.to_string()))
}

impl ChangeNotice {
    /// Parses the object in the store. A missing or damaged one is empty.
    pub(crate) fn of(stored: Option<&Stored>) -> Self {
        let parsed = stored.and_then(|it| serde_json::from_slice(&it.bytes).ok());
        parsed.unwrap_or_default()
    }

    /// Records a write, in a notice for gossip.
    pub(crate) fn add(&mut self, tenant: &TenantId) {
        self.add_within(tenant, MAX_BYTES);
    }

    /// Records a write, and drops the oldest tenants that do not fit `max_bytes`.
    pub(crate) fn add_within(&mut self, tenant: &TenantId, max_bytes: usize) {
        self.writes += 1;
        self.tenants.push_front(tenant.to_string());
        // In JSON, each id also has two quotes and a comma.
        while self.tenants.iter().map(|id| id.len() + 3).sum::<usize>() > max_bytes {
            self.tenants.pop_back();
        }
    }

    /// Returns the tenants that were written since an earlier notice, and whether these are all.
    pub(crate) fn since(&self, before: &Self) -> (Vec<TenantId>, bool) {
        // A lower number means that the notice was lost, so any write can be missing.
        let writes = self.writes.checked_sub(before.writes).unwrap_or(usize::MAX);
        let ids = self.tenants.iter().take(writes);
        let tenants: Vec<_> = ids.filter_map(|id| TenantId::parse_key(id)).collect();
        let are_all = tenants.len() == writes;
        (tenants, are_all)
    }
}
