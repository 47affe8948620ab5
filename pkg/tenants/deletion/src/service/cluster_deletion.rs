//! Deletes a tenant on all nodes of a cluster, or allows it again.
//!
//! The node that receives the command calls all live nodes. Nodes that were offline ask the others
//! for missed commands when they are back.

mod catch_up;
mod stored_commands;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use generator::TenantDeletionError;
use model::TenantId;
use node::cluster::{Cluster, NodeResponse, ask_others, merge_responses};
use node::rpc::{Audience, Call, NodeMethod, parse_tenant};
use serde::{Deserialize, Serialize};
use telemetry::error_chain;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::deletion_files::DeletionCommand;
use super::{DeletionError, OWN_SETTINGS, TenantDeletionService, now_ms, record_result};
use api::tenants::{AllowResponse, DeletionResponse, NotRemoved};

/// Deletes a tenant. Nodes without its data must reject its requests, too.
pub const DELETE_TENANT: Call<TenantCommand, DeletionResponse> =
    Call::new(NodeMethod::DeleteTenant, DELETE_TIMEOUT, |_| Audience::All);

/// Allows a deleted tenant again.
pub const ALLOW_TENANT: Call<TenantCommand, ()> =
    Call::new(NodeMethod::AllowTenant, CALL_TIMEOUT, |_| Audience::All);

/// Asks for the commands that a node has applied.
pub const DELETIONS: Call<(), Vec<TenantCommand>> =
    Call::new(NodeMethod::Deletions, CALL_TIMEOUT, |_| Audience::All);

/// As [`DELETIONS`], but without the commands if their digest is one of those in the request.
pub const NEW_DELETIONS: Call<Vec<u64>, NewCommands> =
    Call::new(NodeMethod::NewDeletions, CALL_TIMEOUT, |_| Audience::All);

/// Timeout for deleting a tenant on another node. That node's own time limit plus some reserve,
/// within a minute.
const DELETE_TIMEOUT: Duration = Duration::from_secs(55);

/// Timeout for the other calls.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum clock difference between nodes. Commands with a later timestamp are ignored, because
/// they come from a wrong clock.
const MAX_CLOCK_SKEW_MS: u64 = 24 * 60 * 60 * 1_000;

/// Interval for checking whether another deletion of the same tenant has finished.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A command to delete a tenant or to allow it again, as nodes exchange it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantCommand {
    /// Id of the tenant.
    tenant: String,
    /// Time of the last deletion, in milliseconds since the Unix epoch.
    at_ms: u64,
    /// Time at which the tenant was last allowed again, or 0.
    #[serde(default)]
    allowed_ms: u64,
}

/// The commands that a node has applied.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCommands {
    /// Their digest.
    digest: u64,
    /// Empty if the caller knows the digest.
    commands: Vec<TenantCommand>,
}

impl TenantDeletionService {
    /// Deletes a tenant on all nodes of the cluster. Nodes that are offline do it when they are
    /// back.
    ///
    /// Continues if canceled. If the process ends first, the next one finishes the deletion.
    ///
    /// # Errors
    ///
    /// [`DeletionError`] if no node has deleted the tenant.
    pub async fn delete(&self, tenant: &TenantId) -> Result<DeletionResponse, DeletionError> {
        let response = self.delete_everywhere(tenant).await?;
        self.store_commands().await;
        Ok(response)
    }

    async fn delete_everywhere(
        &self,
        tenant: &TenantId,
    ) -> Result<DeletionResponse, DeletionError> {
        let command = DeletionCommand {
            at_ms: self.next_timestamp(tenant),
            is_first: true,
        };
        let Some(cluster) = self.0.dependencies.cluster.clone() else {
            return self.delete_here(tenant, command, None).await;
        };
        let (deletion, tenant) = (self.clone(), tenant.clone());
        let work = async move {
            deletion
                .delete_on_all_nodes(&cluster, &tenant, command)
                .await
        };
        // In a task, so that a client that disconnects does not cancel the calls to other nodes.
        let result = self.0.background.run_as_task("cluster-deletion", work);
        result.await.unwrap_or(Err(DeletionError::Stopping))
    }

    /// Accepts requests of a deleted tenant again, on all nodes of the cluster. Nodes that are
    /// offline do it when they are back. Returns `None` if its requests are not rejected.
    ///
    /// # Errors
    ///
    /// [`DeletionError`]. It is unknown then whether requests are accepted.
    pub async fn allow(&self, tenant: &TenantId) -> Result<Option<AllowResponse>, DeletionError> {
        if self.0.guard.deletion_time(tenant).is_some() && self.0.guard.accounts().has(tenant) {
            return Err(DeletionError::AccountLeft);
        }
        match self.prepare_allow(tenant).await? {
            Some(command) => Ok(Some(self.finish_allow(tenant, &command).await?)),
            None => Ok(None),
        }
    }

    /// Removes what this node still has of a deleted tenant, and returns the command that allows it again; `None` if
    /// its requests are not rejected. A restore writes the tenant's record before [`Self::finish_allow`].
    ///
    /// # Errors
    ///
    /// [`DeletionError`].
    pub async fn prepare_allow(
        &self,
        tenant: &TenantId,
    ) -> Result<Option<TenantCommand>, DeletionError> {
        let Some(at_ms) = self.0.guard.deletion_time(tenant) else {
            return Ok(None);
        };
        let command = TenantCommand {
            tenant: tenant.to_string(),
            at_ms,
            allowed_ms: self.next_timestamp(tenant),
        };
        if self.0.guard.own_deletion_time(tenant).is_none() {
            // Only the store had the deletion, so this node may still have data of the former customer.
            Box::pin(self.apply_missed_deletion(tenant, &command)).await;
            if !self.is_applied(tenant, at_ms) {
                return Err(DeletionError::Leave(TenantDeletionError::InProgress));
            }
        }
        Ok(Some(command))
    }

    /// Applies the command of [`Self::prepare_allow`] on all nodes.
    ///
    /// # Errors
    ///
    /// As [`Self::allow`].
    pub async fn finish_allow(
        &self,
        tenant: &TenantId,
        command: &TenantCommand,
    ) -> Result<AllowResponse, DeletionError> {
        self.allow_here(tenant, command.allowed_ms).await?;
        self.store_commands().await;
        let mut response = AllowResponse {
            tenant: tenant.to_string(),
            ..AllowResponse::default()
        };
        let Some(cluster) = &self.0.dependencies.cluster else {
            return Ok(response);
        };
        response.nodes.push(cluster.ring.identity().id.to_string());
        let results = ask_others(Some(cluster), ALLOW_TENANT, command).await;
        response.missing = merge_responses(results, |node, ()| {
            response.nodes.push(node.to_string());
            Ok(())
        });
        response.nodes.sort_unstable();
        Ok(response)
    }

    /// Applies the record of a rejected tenant that another node has allowed. A restore can have suspended it.
    async fn refresh_record(&self, tenant: &TenantId) {
        if self.0.guard.deletion_time(tenant).is_some() {
            let refresh = self.0.dependencies.stored_layers.refresh(tenant);
            // A tenant can be allowed while the store is down.
            let _ = timeout(CALL_TIMEOUT / 2, refresh).await;
        }
    }

    /// Accepts requests of a tenant again on this node, unless it was deleted after `at_ms`.
    pub(super) async fn allow_here(
        &self,
        tenant: &TenantId,
        at_ms: u64,
    ) -> Result<(), DeletionError> {
        self.on_disk(tenant, move |inner, tenant| {
            inner.guard.allow(tenant, at_ms)
        })
        .await
    }

    /// Returns the timestamp for a new command: the current time, but later than all earlier
    /// commands for the tenant.
    fn next_timestamp(&self, tenant: &TenantId) -> u64 {
        let stored = self.0.guard.stored_tombstone(tenant);
        let last_ms = self.last_command_ms(tenant).max(stored.last_ms());
        now_ms(&self.0.clock).max(last_ms.saturating_add(1))
    }

    /// Returns when a tenant was last deleted or allowed again, or 0.
    fn last_command_ms(&self, tenant: &TenantId) -> u64 {
        let deleted_ms = self.0.deleted.last(tenant);
        deleted_ms.max(self.0.guard.allowed.last(tenant))
    }

    /// Returns whether a deletion was applied already, or the tenant was allowed again after it.
    fn is_applied(&self, tenant: &TenantId, at_ms: u64) -> bool {
        at_ms <= self.last_command_ms(tenant)
    }

    /// Returns whether a timestamp comes from a wrong clock.
    fn is_in_future(&self, at_ms: u64) -> bool {
        at_ms > now_ms(&self.0.clock).saturating_add(MAX_CLOCK_SKEW_MS)
    }

    async fn delete_on_all_nodes(
        &self,
        cluster: &Cluster,
        tenant: &TenantId,
        command: DeletionCommand,
    ) -> Result<DeletionResponse, DeletionError> {
        let request = TenantCommand {
            tenant: tenant.to_string(),
            at_ms: command.at_ms,
            allowed_ms: 0,
        };
        let others = cluster.others(DELETE_TENANT, &request);
        let stopping = || self.0.background.shutdown.requested();
        let own_deletion = async {
            tokio::select! {
                result = self.delete_here(tenant, command, None) => result,
                () = stopping() => Err(DeletionError::Stopping),
            }
        };
        let other_deletions = join_all(others.iter().map(|other| async {
            tokio::select! {
                result = cluster.call(other, DELETE_TENANT, &request) => result,
                () = stopping() => NodeResponse {
                    node: Arc::clone(&other.id),
                    response: Err("this node stopped before the response arrived".to_owned()),
                },
            }
        }));
        let (own_result, results): (_, Vec<NodeResponse<DeletionResponse>>) =
            tokio::join!(own_deletion, other_deletions);
        let own = &cluster.ring.identity().id;
        let mut response = DeletionResponse {
            tenant: tenant.to_string(),
            ..DeletionResponse::default()
        };
        match own_result {
            Ok(result) => add_result(&mut response, own, result),
            Err(error) if results.iter().all(|other| other.response.is_err()) => return Err(error),
            Err(error) => {
                self.add_failed_node(&mut response, own, &error_chain(&error).to_string());
                // This node was responsible for the store that all nodes share, so try that
                // separately.
                let shared = tokio::select! {
                    shared = self.remove_overrides(tenant, command) => shared,
                    () = stopping() => Err("this node stops".to_owned()),
                };
                record_result(&mut response, OWN_SETTINGS, shared);
                self.remove_blocks(tenant, command, &mut response).await;
            }
        }
        for other in results {
            match other.response {
                Ok(result) => add_result(&mut response, &other.node, result),
                Err(why) => self.add_failed_node(&mut response, &other.node, &why),
            }
        }
        response.nodes.sort_unstable();
        Ok(response)
    }

    /// Deletes a tenant because another node asks for it.
    ///
    /// # Errors
    ///
    /// The reason why the tenant is not deleted. The other node tries again later.
    pub async fn delete_for_node(
        &self,
        command: &TenantCommand,
    ) -> Result<DeletionResponse, Status> {
        self.apply_deletion(command, None).await
    }

    async fn apply_deletion(
        &self,
        command: &TenantCommand,
        missed_ms: Option<u64>,
    ) -> Result<DeletionResponse, Status> {
        let tenant = parse_tenant(&command.tenant)?;
        let begin = Instant::now();
        loop {
            if self.is_applied(&tenant, command.at_ms) {
                return Ok(DeletionResponse {
                    tenant: command.tenant.clone(),
                    ..DeletionResponse::default()
                });
            }
            if self.is_in_future(command.at_ms) {
                return Err(Status::failed_precondition(
                    "the time of the deletion is more than a day in the future; check the clocks \
                     of the nodes",
                ));
            }
            let command = DeletionCommand {
                at_ms: command.at_ms,
                is_first: false,
            };
            match self.delete_here(&tenant, command, missed_ms).await {
                // A third node has already started the same deletion here.
                Err(DeletionError::Leave(TenantDeletionError::InProgress))
                    if begin.elapsed() < DELETE_TIMEOUT =>
                {
                    tokio::select! {
                        () = sleep(CHECK_INTERVAL) => {}
                        () = self.0.background.shutdown.requested() => {
                            return Err(DeletionError::Stopping.into());
                        }
                    }
                }
                deleted => return Ok(deleted?),
            }
        }
    }

    /// Adds a node that has not deleted the tenant to the result.
    fn add_failed_node(&self, response: &mut DeletionResponse, node: &str, why: &str) {
        let then = match self.0.dependencies.authenticated_cluster() {
            Some(_) => {
                "a node that is offline deletes it when it is back, if at least one of the nodes \
                 that have deleted it is running then"
            }
            None => "without node_authentication, delete the tenant on that node too",
        };
        response.left.push(NotRemoved {
            what: format!("its data on node {node}"),
            why: format!("{why}; {then}"),
        });
    }
}

impl From<DeletionError> for Status {
    fn from(error: DeletionError) -> Self {
        Self::aborted(error_chain(&error).to_string())
    }
}

/// Adds the result of one node.
fn add_result(response: &mut DeletionResponse, node: &str, result: DeletionResponse) {
    response.nodes.push(node.to_owned());
    response.series_ended += result.series_ended;
    response.undelivered_samples += result.undelivered_samples;
    response.is_refused |= result.is_refused;
    response.waited_seconds = response.waited_seconds.max(result.waited_seconds);
    for removed in result.removed {
        if !response.removed.contains(&removed) {
            response.removed.push(removed);
        }
    }
    // Nodes often share the runtime file, so the same leftover is listed once.
    for left in result.left {
        if !response.left.contains(&left) {
            response.left.push(left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_limits_fit_into_one_minute() {
        use crate::service::{DELETION_LIMIT, IN_FLIGHT_LIMIT};

        assert!(DELETION_LIMIT - IN_FLIGHT_LIMIT >= Duration::from_secs(30));
        assert!(DELETION_LIMIT < DELETE_TIMEOUT && DELETE_TIMEOUT < Duration::from_secs(60));
    }
}
