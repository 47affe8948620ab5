//! High-water marks of accounts: they show that the store went back, as after the restore of a bucket.
//!
//! The marks are times, because the versions of a record start again after a deletion.

use std::collections::{BTreeMap, BTreeSet};

use model::TenantId;
use serde::{Deserialize, Serialize};

/// The last change that this node has seen of each tenant with an account.
#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    pub(crate) by_id: BTreeMap<String, Watermark>,
    /// The tenants that have fallen behind since the last line in the log.
    unlogged: BTreeSet<String>,
}

/// The mark of one tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Watermark {
    changed_ms: i64,
    /// Whether the store lacks that change.
    is_behind: bool,
    /// Whether the next removal of the record is a loss, and not a deletion.
    #[serde(skip)]
    has_disappeared: bool,
}

impl Watermarks {
    /// Notes that the record of a tenant is about to be removed because the store has lost it.
    pub(crate) fn disappear(&mut self, tenant: &TenantId) {
        if let Some(mark) = self.by_id.get_mut(tenant.as_str()) {
            mark.has_disappeared = true;
        }
    }

    /// Compares the last change of a record with the mark; `None` stands for no record. Returns whether the mark has changed.
    pub(crate) fn observe(
        &mut self,
        tenant: &TenantId,
        changed_ms: Option<i64>,
        has_account: bool,
    ) -> bool {
        let before = self.by_id.remove(tenant.as_str());
        let ahead = before
            .filter(|mark| changed_ms.map_or(mark.has_disappeared, |it| it < mark.changed_ms));
        if ahead.is_some_and(|mark| !mark.is_behind) {
            self.unlogged.insert(tenant.to_string());
        }
        let highest = ahead
            .map(|mark| mark.changed_ms)
            .or(changed_ms.filter(|_| has_account));
        let after = highest.map(|changed_ms| Watermark {
            changed_ms,
            is_behind: ahead.is_some(),
            has_disappeared: false,
        });
        self.by_id
            .extend(after.map(|mark| (tenant.to_string(), mark)));
        before != after
    }

    /// Returns the tenants whose record is older than their mark.
    pub(crate) fn behind(&self) -> Vec<TenantId> {
        let behind = self.by_id.iter().filter(|(_, mark)| mark.is_behind);
        behind
            .filter_map(|(id, _)| TenantId::parse(id).ok())
            .collect()
    }

    /// Logs the tenants that are still behind. A fetch that overlaps a write can put one there for a moment.
    pub(crate) fn log_new(&mut self) {
        for tenant in std::mem::take(&mut self.unlogged) {
            if self.by_id.get(&tenant).is_some_and(|mark| mark.is_behind) {
                tracing::error!(
                    tenant,
                    "the store went back for this tenant, so revoked tokens may be valid again; import a newer backup, or repeat its last changes"
                );
            }
        }
    }
}
