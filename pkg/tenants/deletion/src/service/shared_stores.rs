//! Removes a tenant from the places that nodes may share: stored settings, the operator's files and object storage.

use std::fs;
use std::io::ErrorKind;

use api::tenants::DeletionResponse;
use model::TenantId;
use telemetry::error_chain;
use tokio::task::spawn_blocking;

use super::deletion_files::DeletionCommand;
use super::{TenantDeletionService, record_result};

impl TenantDeletionService {
    /// Removes the tenant's stored settings and their history. If all nodes share a store, only the
    /// node where the operator gave the command does this. By the time the other nodes hear of it,
    /// the tenant may already have set new ones.
    pub(super) async fn remove_overrides(
        &self,
        tenant: &TenantId,
        command: DeletionCommand,
    ) -> Result<(), String> {
        let layers = &self.0.dependencies.stored_layers;
        if command.is_first || self.0.directories.has_own_overrides {
            layers
                .delete_tenant(tenant)
                .await
                .map_err(|error| error_chain(&error).to_string())?;
        }
        if layers.own.is_some() {
            return Ok(());
        }
        let directory = self.0.directories.overrides.join(tenant.directory());
        let removed = spawn_blocking(move || fs::remove_dir_all(directory)).await;
        match removed {
            Ok(Err(error)) if error.kind() != ErrorKind::NotFound => Err(error.to_string()),
            Ok(_) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Removes the tenant from the operator's files, unless its requests are still accepted.
    pub(super) async fn clean_operator_files(
        &self,
        tenant: &TenantId,
        response: &mut DeletionResponse,
    ) {
        if !response.is_refused {
            return;
        }
        let (files, tenant) = (self.0.dependencies.operator_files.clone(), tenant.clone());
        // There is no result only if the process ends. The next one tries again.
        let taken = spawn_blocking(move || files.remove_tenant(&tenant)).await;
        let taken = taken.unwrap_or_default();
        response.removed.extend(taken.removed);
        response.left.extend(taken.left);
    }

    /// Removes the tenant's spans from object storage. Each generator removes its own, because it may have
    /// flushed some a moment ago. The node where the operator gave the command removes all others, too.
    pub(super) async fn remove_blocks(
        &self,
        tenant: &TenantId,
        command: DeletionCommand,
        response: &mut DeletionResponse,
    ) {
        if let Some(storage) = &self.0.dependencies.block_storage {
            let result = storage.delete_tenant(tenant, command.is_first).await;
            record_result(response, "spans in object storage", result);
        }
    }
}
