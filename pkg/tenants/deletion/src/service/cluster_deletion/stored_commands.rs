//! Keeps tombstones in the store, so that deleted tenants stay rejected after the loss of all disks.
//!
//! The store may be an old copy, or that of another installation. So its tombstones only reject requests: they delete
//! no data, and nodes do not pass them on. See `docs/internals/adr/0083-stored-deletions-only-reject.md`.

use std::time::Duration;

use api::tenants::NotRemoved;
use document_store::{StoreError, Version};
use model::TenantId;
use telemetry::{LogThrottle, error_chain};
use tenant_store::{Tombstone, TombstoneStore, Tombstones};
use tokio::time::sleep;

use super::catch_up::POLL_INTERVAL;
use crate::service::deletion_files::DeletionCommand;
use crate::service::{DeletionDependencies, DeletionError, TenantDeletionService};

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
        let mut stored = store.merge(&known).await?;
        for (id, tombstone) in &mut stored {
            // The store lacks a readmission that version 0.2.0 has made, but has the account that followed it.
            if let Some(records) = &self.0.dependencies.stored_layers.operator
                && tombstone.is_deleted()
                && let Ok(tenant) = TenantId::parse(id)
                && self.0.guard.own_deletion_time(&tenant).is_none()
                && self.may_be_readmitted(&tenant)
                && Box::pin(records.is_changed_after(&tenant, tombstone.deleted_ms)).await?
            {
                tombstone.allowed_ms = tombstone.deleted_ms.saturating_add(1);
            }
        }
        Ok(stored)
    }

    /// Returns whether a tenant has an account that can stand for a readmission. That of a restore cannot: it is
    /// written first, and the restore may have been interrupted.
    fn may_be_readmitted(&self, tenant: &TenantId) -> bool {
        let accounts = self.0.guard.accounts();
        accounts.has(tenant) && accounts.usage_since_ms(tenant).is_none()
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

    /// Applies the commands of a backup with their original times, and returns the data that is left. Other nodes
    /// catch up on them. If canceled, a deletion continues.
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

    /// Rejects the tenants that the store had as deleted at the start. The first poll decides on those that may be
    /// readmitted.
    pub(crate) fn follow_store_at_start(&self) {
        if let Some(store) = self.0.dependencies.tombstones() {
            let is_open =
                |id: &str| TenantId::parse(id).is_ok_and(|it| self.may_be_readmitted(&it));
            let mut stored = Tombstones::clone(&store.at_start);
            stored.retain(|id, it| !(it.is_deleted() && is_open(id)));
            self.follow(&stored);
        }
    }

    /// Replaces the guard's view of the store.
    pub(crate) fn follow(&self, stored: &Tombstones) {
        let later = stored
            .iter()
            .filter_map(|(id, it)| Some((TenantId::parse(id).ok()?, *it)))
            .filter(|(tenant, it)| {
                !self.is_applied(tenant, it.last_ms()) && !self.is_in_future(it.last_ms())
            })
            .collect();
        *self.0.guard.stored.write() = later;
    }

    /// Exchanges tombstones with the store, unless this node and the store are as in `followed`.
    async fn follow_changes(
        &self,
        followed: &mut Option<([u64; 2], Option<Version>)>,
    ) -> Result<(), StoreError> {
        let Some(store) = self.0.dependencies.tombstones() else {
            return Ok(());
        };
        // A new or removed account can decide on a tombstone.
        let own = [self.commands_digest(), self.0.guard.accounts().turnover()];
        let now = (own, store.version().await?);
        if followed.as_ref() == Some(&now) {
            return Ok(());
        }
        let stored = self.exchange_tombstones().await?;
        let rejected = Vec::from_iter(self.0.guard.stored.read().keys().cloned());
        for tenant in rejected {
            if stored
                .get(tenant.as_str())
                .is_some_and(|it| !it.is_deleted())
            {
                self.refresh_record(&tenant).await;
            }
        }
        self.follow(&stored);
        // The effect of these tombstones depends on the clock, or on a record that can change.
        let has_account =
            |id: &str| TenantId::parse(id).is_ok_and(|it| self.0.guard.accounts().has(&it));
        let is_open = stored.iter().any(|(id, it)| {
            self.is_in_future(it.last_ms()) || (it.is_deleted() && has_account(id))
        });
        *followed = (!is_open).then_some(now);
        Ok(())
    }

    pub(super) async fn poll_store(self) {
        let (failures, mut followed) = (LogThrottle::new(LOG_INTERVAL), None);
        loop {
            // Gossip has to show first whether this is the store of the other nodes.
            if self.0.dependencies.cluster.is_some() {
                sleep(POLL_INTERVAL).await;
            }
            match self.follow_changes(&mut followed).await {
                Ok(()) => {}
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
}
