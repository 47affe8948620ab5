//! Anti-entropy for deletions: nodes compare their commands, and apply those that they missed while offline.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt as _};
use generator::TenantDeletionError;
use lifecycle::Backoff;
use model::TenantId;
use node::cluster::Cluster;
use node::rpc::parse_tenant;
use placement::Member;
use rand::seq::IndexedRandom as _;
use telemetry::error_chain;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::{CALL_TIMEOUT, DELETIONS, NEW_DELETIONS, NewCommands, TenantCommand};
use crate::service::{DeletionError, TenantDeletionService};

/// Interval at which a node asks one of the others for missed commands.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The retry intervals until most nodes have responded.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(500), POLL_INTERVAL);

/// The longest wait of a starting generator for missed deletions.
const START_LIMIT: Duration = Duration::from_secs(10);

/// Number of missed deletions that are applied concurrently. Each mostly waits for destinations.
const MAX_CONCURRENT: usize = 16;

/// Number of digests of other nodes that a node remembers. Nodes with the same effective commands can differ in
/// replaced ones.
const KEPT_DIGESTS: usize = 8;

impl TenantDeletionService {
    /// Returns the applied commands, unless the caller knows their digest.
    pub fn new_commands(&self, known: &[u64]) -> NewCommands {
        // Read first, so that it never stands for a command that the response lacks.
        let digest = self.commands_digest();
        let commands = (!known.contains(&digest)).then(|| self.applied_commands());
        NewCommands {
            digest,
            commands: commands.unwrap_or_default(),
        }
    }

    pub(super) fn commands_digest(&self) -> u64 {
        self.0.deleted.digest() ^ self.0.guard.allowed.digest().rotate_left(1)
    }

    /// Returns all deletions and allowances that were applied on this node.
    pub fn applied_commands(&self) -> Vec<TenantCommand> {
        let applied_commands = self.0.deleted.all().into_iter();
        let commands = applied_commands.map(|(tenant, at_ms)| TenantCommand {
            tenant: tenant.to_string(),
            at_ms,
            allowed_ms: self.0.guard.allowed.last(&tenant),
        });
        commands.collect()
    }

    /// Returns the tenants whose deletion is unfinished here, or whose last commands no other generator confirms
    /// within `patience`. Other roles do not count, because they need no lasting disk. Cancel-safe.
    pub async fn unconfirmed_deletions(&self, patience: Duration) -> Vec<String> {
        let mut commands = self.applied_commands();
        if let Some(cluster) = self.0.dependencies.authenticated_cluster()
            && !commands.is_empty()
        {
            let mut others = cluster.others(DELETIONS, &());
            others.retain(|other| other.role.generates());
            let ask = |other| cluster.call(other, DELETIONS.within(patience), &());
            let results = join_all(others.iter().map(ask)).await;
            let known = results.into_iter().filter_map(|other| other.response.ok());
            for known in latest_commands(known.flatten()) {
                commands.retain(|own| {
                    own.tenant != known.tenant
                        || own.at_ms > known.at_ms
                        || own.allowed_ms > known.allowed_ms
                });
            }
        }
        let files = self.0.pending.clone();
        let unfinished = spawn_blocking(move || files.all())
            .await
            .unwrap_or_default();
        let mut tenants: Vec<_> = commands.into_iter().map(|own| own.tenant).collect();
        tenants.extend(unfinished.iter().map(|(tenant, _)| tenant.to_string()));
        tenants.sort_unstable();
        tenants.dedup();
        tenants
    }

    /// Applies the last commands for a tenant that another node knows.
    ///
    /// # Errors
    ///
    /// The reason why something is left to do. It is tried again later.
    pub async fn apply_command(&self, command: &TenantCommand) -> Result<(), Status> {
        let tenant = parse_tenant(&command.tenant)?;
        self.apply_missed_deletion(&tenant, command).await;
        if command.allowed_ms <= self.0.guard.allowed.last(&tenant) {
            return Ok(());
        }
        // Data from before the deletion must be removed first.
        if !self.is_applied(&tenant, command.at_ms) || self.is_in_future(command.allowed_ms) {
            return Err(Status::aborted(
                "the tenant is not deleted on this node yet, or the clocks differ by more than a \
                 day",
            ));
        }
        self.refresh_record(&tenant).await;
        Ok(self.allow_here(&tenant, command.allowed_ms).await?)
    }

    /// Follows the store until shutdown, and asks other nodes for missed commands if there is node
    /// authentication. Must be called after the data is restored.
    pub fn catch_up(&self) {
        if self.0.dependencies.tombstones().is_some() {
            self.0
                .background
                .spawn_until_shutdown("stored-deletions", self.clone().poll_store());
        }
        let Some(cluster) = self.0.dependencies.authenticated_cluster().cloned() else {
            return;
        };
        let poll = self.clone().poll_other_nodes(cluster);
        // Deletions that have started continue on their own after the shutdown.
        self.0
            .background
            .spawn_until_shutdown("deletion-catch-up", poll);
    }

    /// Returns whether this node has found data on its disk whose deletion it may have missed.
    pub fn may_have_deleted_data(&self) -> bool {
        !self.0.at_start.is_empty()
    }

    /// Waits until such deletions are applied, but not for long: the other tenants need this node. Cancel-safe.
    pub async fn until_caught_up(&self) {
        if self.may_have_deleted_data() {
            let mut has_caught_up = self.0.has_caught_up.subscribe();
            // A deletion that takes longer keeps new data of its tenant away by itself.
            let _ = timeout(START_LIMIT, has_caught_up.wait_for(|it| *it)).await;
        }
    }

    async fn poll_other_nodes(self, cluster: Cluster) {
        // With slow gossip, a dead node would use up the time of the start.
        let _ = timeout(START_LIMIT / 2, cluster.until_others_are_known()).await;
        let live_nodes = || {
            let mut others = cluster.others(DELETIONS, &());
            others.retain(|other| other.is_alive);
            others
        };
        let (mut backoff, mut applied) = (RETRIES, VecDeque::new());
        // A node that never answers, or a deletion that keeps failing, must not make it ask all nodes forever.
        while let interval = backoff.next_delay()
            && interval < POLL_INTERVAL
        {
            let others = live_nodes();
            // The start waits for this, so a silent node gets little time at first.
            let is_done = self
                .poll(&cluster, &others, 2 * interval, &mut applied)
                .await;
            if is_done || others.is_empty() {
                self.0.has_caught_up.send_replace(true);
            }
            if is_done {
                break;
            }
            sleep(interval).await;
        }
        loop {
            sleep(POLL_INTERVAL).await;
            // One random node is enough: another one that knows more will be asked soon.
            let one = live_nodes().choose(&mut rand::rng()).cloned();
            self.poll(&cluster, one.as_slice(), CALL_TIMEOUT, &mut applied)
                .await;
        }
    }

    /// Applies the commands that these nodes know. Returns whether most have answered, and no deletion is left. A
    /// single answer may be from a node that has missed the same commands. `applied` has the digests of earlier answers
    /// that left nothing to do.
    async fn poll(
        &self,
        cluster: &Cluster,
        nodes: &[Member],
        patience: Duration,
        applied: &mut VecDeque<u64>,
    ) -> bool {
        let patience = patience.min(CALL_TIMEOUT);
        let known = Vec::from_iter(applied.iter().copied().chain([self.commands_digest()]));
        let ask = async |other| {
            let new = cluster.call(other, NEW_DELETIONS.within(patience), &known);
            // Versions up to 0.3.0 know only the call without digests.
            let response = timeout(patience, async {
                match new.await.response {
                    Ok(new) => Ok((Some(new.digest), new.commands)),
                    Err(_) => cluster
                        .call(other, DELETIONS, &())
                        .await
                        .response
                        .map(|all| (None, all)),
                }
            });
            response.await.ok()?.ok()
        };
        let responses = join_all(nodes.iter().map(ask)).await.into_iter().flatten();
        let (digests, responses): (Vec<_>, Vec<_>) = responses.unzip();
        let have_most_answered = 2 * responses.len() > nodes.len();
        let commands = latest_commands(responses.into_iter().flatten());
        self.apply_commands(commands.clone()).await;
        let is_pending = |command: &TenantCommand, at_ms| {
            parse_tenant(&command.tenant).is_ok_and(|id| !self.is_applied(&id, at_ms))
        };
        if !commands
            .iter()
            .any(|it| is_pending(it, it.at_ms.max(it.allowed_ms)))
        {
            for digest in digests.into_iter().flatten() {
                applied.retain(|it| *it != digest);
                applied.push_front(digest);
            }
            applied.truncate(KEPT_DIGESTS);
        }
        let is_left = |it: &TenantCommand| !self.is_in_future(it.at_ms) && is_pending(it, it.at_ms);
        have_most_answered && !commands.iter().any(is_left)
    }

    async fn apply_commands(&self, commands: Vec<TenantCommand>) {
        let apply = |command| async move {
            // If this fails, the next poll returns the same command again.
            let _ = self.apply_command(&command).await;
        };
        let all = stream::iter(commands);
        all.for_each_concurrent(MAX_CONCURRENT, apply).await;
    }

    /// Applies a deletion that this node missed, if it has data from before it.
    pub(super) async fn apply_missed_deletion(&self, tenant: &TenantId, command: &TenantCommand) {
        let (inner, at_ms) = (&self.0, command.at_ms);
        if self.is_applied(tenant, at_ms) || self.is_in_future(at_ms) {
            return;
        }
        // A deletion in progress, or one with data that could not be removed, is finished by this
        // process or the next one.
        let (pending, marked) = (inner.pending.clone(), tenant.clone());
        let mark = spawn_blocking(move || pending.read(&marked)).await;
        if let Ok(Some(mark)) = mark
            && mark.at_ms >= at_ms
        {
            return;
        }
        // Data can only be older than the deletion if this process ran then, or found the data on its disk.
        let mut has_old_data = at_ms >= inner.began_ms || inner.at_start.contains(tenant);
        let stays_deleted =
            inner.dependencies.tenancy.multitenancy_enabled && command.allowed_ms < at_ms;
        if stays_deleted && !has_old_data {
            match self.0.guard.block_generator(tenant) {
                // The tenant sent spans here before this node heard of the deletion.
                Ok(Some(generator_deletion)) if generator_deletion.has_instance() => {
                    has_old_data = true
                }
                Ok(generator_deletion) => {
                    self.0
                        .guard
                        .reject_requests(tenant, at_ms, generator_deletion);
                    self.forget_counters(tenant).await;
                }
                // Nothing is recorded, so the next poll tries again.
                Err(
                    TenantDeletionError::InProgress
                    | TenantDeletionError::InUse
                    | TenantDeletionError::NoQuorum,
                ) => return,
            }
        }
        if has_old_data {
            let deleted = self
                .apply_deletion(command, Some(at_ms.max(command.allowed_ms)))
                .await;
            match deleted {
                Ok(_) => {
                    tracing::info!(%tenant, "deleted a tenant that the other nodes deleted while \
                                             this one was offline")
                }
                Err(status) => {
                    let error = status.message();
                    tracing::warn!(%tenant, error, "cannot delete a tenant yet that the other \
                                                    nodes have deleted");
                }
            }
            return;
        }
        // The data on this node is newer than the deletion and must stay.
        let noted = self.on_disk(tenant, move |inner, tenant| {
            inner.deleted.record(tenant, at_ms)
        });
        if let Err(DeletionError::File(error)) = noted.await {
            tracing::warn!(error = %error_chain(&error), "cannot record that a tenant was deleted");
        }
    }
}

/// Keeps the latest deletion and allowance of each tenant. Older ones have no effect.
fn latest_commands(commands: impl Iterator<Item = TenantCommand>) -> Vec<TenantCommand> {
    let mut latest_commands: BTreeMap<String, TenantCommand> = BTreeMap::new();
    for command in commands {
        let known = latest_commands
            .entry(command.tenant.clone())
            .or_insert(command.clone());
        known.at_ms = command.at_ms.max(known.at_ms);
        known.allowed_ms = command.allowed_ms.max(known.allowed_ms);
    }
    latest_commands.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catch_up_uses_exponential_backoff() {
        let mut backoff = RETRIES;
        let millis = [(); 7].map(|()| backoff.next_delay().as_millis());
        assert_eq!(millis, [500, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000]);
    }

    #[test]
    fn keeps_the_latest_command_of_each_tenant() {
        let command = |tenant: &str, at_ms, allowed_ms| TenantCommand {
            tenant: tenant.to_owned(),
            at_ms,
            allowed_ms,
        };
        let receiver = [
            command("acme", 7, 0),
            command("globex", 1, 2),
            command("acme", 9, 0),
            command("acme", 6, 8),
        ];
        let want = [command("acme", 9, 8), command("globex", 1, 2)];
        assert_eq!(latest_commands(receiver.into_iter()), want);
    }
}
