//! Anti-entropy with the store, which takes part like a node that never loses its disk.

use std::time::Duration;

use api::tenants::NotRemoved;
use model::TenantId;
use overrides::{StoreError, Tombstone, TombstoneStore, Tombstones};
use telemetry::{LogThrottle, error_chain};
use tokio::time::sleep;

use super::catch_up::POLL_INTERVAL;
use super::{MAX_CLOCK_SKEW_MS, TenantCommand};
use crate::service::deletion_files::DeletionCommand;
use crate::service::{DeletionDependencies, DeletionError, TenantDeletionService, TenantGuard};

/// Minimum interval between warnings that the store fails.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

impl TenantDeletionService {
    /// Adds this node's commands to the store, and returns those of all nodes. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn exchange_tombstones(&self) -> Result<Tombstones, StoreError> {
        let Some(store) = self.0.dependencies.tombstones() else {
            return Ok(Tombstones::new());
        };
        let tenants = self
            .0
            .deleted
            .all()
            .into_iter()
            .chain(self.0.guard.allowed.all());
        let known: Tombstones = tenants
            .map(|(tenant, _)| {
                let tombstone = Tombstone {
                    deleted_ms: self.0.deleted.last(&tenant),
                    allowed_ms: self.0.guard.allowed.last(&tenant),
                };
                (tenant.to_string(), tombstone)
            })
            .collect();
        store.merge(&known).await
    }

    /// Returns the last commands for a tenant, including a deletion in progress. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the store fails.
    pub async fn tombstone(&self, tenant: &TenantId) -> Result<Tombstone, StoreError> {
        let mut tombstone = self
            .exchange_tombstones()
            .await?
            .remove(tenant.as_str())
            .unwrap_or_default();
        tombstone.deleted_ms = tombstone
            .deleted_ms
            .max(self.0.guard.deletion_time(tenant).unwrap_or(0));
        Ok(tombstone)
    }

    /// Returns whether the commands of a backup can apply: with multi-tenancy, and unless they come from a wrong clock.
    pub fn accepts(&self, tombstone: Tombstone) -> bool {
        tombstone == Tombstone::default()
            || self.0.dependencies.tombstones().is_some() && !self.is_in_future(tombstone.last_ms())
    }

    /// Applies the commands of a backup with their original times, and returns the data that is left. Other nodes find
    /// them in the store. If canceled, a deletion continues.
    ///
    /// # Errors
    ///
    /// [`DeletionError`].
    pub async fn import(
        &self,
        tenant: &TenantId,
        tombstone: Tombstone,
    ) -> Result<Vec<NotRemoved>, DeletionError> {
        let mut left = Vec::new();
        if !self.is_applied(tenant, tombstone.deleted_ms) {
            let command = DeletionCommand {
                at_ms: tombstone.deleted_ms,
                is_first: true,
            };
            left = self.delete_here(tenant, command, None).await?.left;
        }
        if !self.is_applied(tenant, tombstone.allowed_ms) {
            if self.0.guard.deletion_time(tenant).is_some() && self.0.guard.accounts().has(tenant) {
                return Err(DeletionError::AccountLeft);
            }
            self.allow_here(tenant, tombstone.allowed_ms).await?;
        }
        if tombstone != Tombstone::default() {
            self.store_commands().await;
        }
        Ok(left)
    }

    /// Stores a new command at once. The next poll repeats a write that fails, and reports it.
    pub(super) async fn store_commands(&self) {
        let _ = self.exchange_tombstones().await;
    }

    pub(super) async fn poll_store(self) {
        let failures = LogThrottle::new(LOG_INTERVAL);
        loop {
            // Other nodes come first: they may have another store, or know of a readmission that this one lacks.
            if self.0.dependencies.cluster.is_some() {
                sleep(POLL_INTERVAL).await;
            }
            match self.exchange_tombstones().await {
                Ok(stored) => {
                    let commands = stored.into_iter().map(|(tenant, it)| TenantCommand {
                        tenant,
                        at_ms: it.deleted_ms,
                        allowed_ms: it.allowed_ms,
                    });
                    self.apply_commands(commands.collect()).await;
                }
                Err(error) if failures.admit().is_some() => {
                    tracing::warn!(error = %error_chain(&error), "cannot compare deleted tenants with the store");
                }
                Err(_) => {}
            }
            if self.0.dependencies.cluster.is_none() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}

impl DeletionDependencies {
    /// Returns the store of tombstones. Without multi-tenancy a deletion rejects nothing, so it needs none.
    pub(super) fn tombstones(&self) -> Option<&TombstoneStore> {
        self.stored_layers
            .tombstones
            .as_ref()
            .filter(|_| self.tenancy.multitenancy_enabled)
    }

    /// Rejects the requests of the tenants that the store had as deleted at the start. This records nothing, because
    /// gossip has not shown yet whether the store is that of the cluster, and recorded deletions spread to all nodes.
    pub(crate) fn reject_stored_deletions(&self, guard: &TenantGuard, now_ms: u64) {
        for (id, stored) in self
            .tombstones()
            .into_iter()
            .flat_map(|it| it.at_start.iter())
        {
            if let Ok(tenant) = TenantId::parse(id)
                && stored.is_deleted()
                && stored.deleted_ms <= now_ms.saturating_add(MAX_CLOCK_SKEW_MS)
            {
                guard.reject_requests(&tenant, stored.deleted_ms, None);
            }
        }
    }
}
