//! High-water marks of accounts: they show that the store went back, as after the restore of a bucket.
//!
//! The marks are times, because the versions of a record start again after a deletion.

use std::collections::{BTreeMap, BTreeSet};

use model::TenantId;

use crate::follower::local_copy::LostChanges;

/// The released name of this module in logs and their filters.
const LOG_TARGET: &str = "spanmill_overrides::accounts::watermarks";

/// The last change that this node has seen of each tenant with an account.
#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    /// The marks that the store has reached. A start finds them again in the copies of the records.
    reached: BTreeMap<TenantId, i64>,
    /// The marks that the store is behind. They take precedence.
    pub(crate) lost: LostChanges,
    /// The tenants whose next removal is a loss, and not a deletion.
    disappeared: BTreeSet<TenantId>,
    /// The tenants that have fallen behind since the last line in the log.
    unlogged: BTreeSet<String>,
}

impl Watermarks {
    /// Notes that the record of a tenant is about to be removed because the store has lost it.
    pub(crate) fn disappear(&mut self, tenant: &TenantId) {
        self.disappeared.insert(tenant.clone());
    }

    /// Compares the last change of a record with the mark; `None` stands for no record.
    pub(crate) fn observe(
        &mut self,
        tenant: &TenantId,
        changed_ms: Option<i64>,
        has_account: bool,
    ) {
        let has_disappeared = self.disappeared.remove(tenant);
        let (lost, reached) = (
            self.lost.remove(tenant.as_str()),
            self.reached.remove(tenant),
        );
        let is_ahead = |mark: &i64| changed_ms.map_or(has_disappeared, |it| it < *mark);
        if let Some(mark) = lost.or(reached).filter(is_ahead) {
            self.lost.insert(tenant.to_string(), mark);
            self.unlogged
                .extend(lost.is_none().then(|| tenant.to_string()));
        } else if let Some(mark) = changed_ms.filter(|_| has_account) {
            self.reached.insert(tenant.clone(), mark);
        }
    }

    /// Returns the tenants whose record is older than their mark.
    pub(crate) fn behind(&self) -> Vec<TenantId> {
        let behind = self.lost.keys();
        behind.filter_map(|id| TenantId::parse(id).ok()).collect()
    }

    /// Logs the tenants that are still behind. A fetch that overlaps a write can put one there for a moment.
    pub(crate) fn log_new(&mut self) {
        for tenant in std::mem::take(&mut self.unlogged) {
            if self.lost.contains_key(&tenant) {
                tracing::error!(
                    target: LOG_TARGET,
                    tenant,
                    "the store went back for this tenant, so revoked tokens may be valid again; import a newer backup, or repeat its last changes"
                );
            }
        }
    }
}
