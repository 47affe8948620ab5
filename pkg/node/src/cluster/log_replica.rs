//! Starts and stops this node's replica of the Raft log. [`generator::Voter`] decides what it does meanwhile.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consensus::{Config, Log, Role};
use generator::TICK;
use lifecycle::durable_files;
use node_client::NodeClient;
use ring::Ring;
use server::{DeclaredRouter, NodeAuthentication};
use tokio::time::{sleep, timeout};

use super::Cluster;
use super::log_calls::{self, LogTransport};
use crate::shutdown_group::ShutdownGroup;

/// The name of the log's file in the data directory of a generator.
const LOG_FILE: &str = "raft-log";

/// Starts the replica of a generator or a distributor. A querier has none.
///
/// # Errors
///
/// The error of starting a thread. A disk that fails is no error: the node works without a vote, and retries.
pub fn start_log(ring: &Ring, client: &NodeClient, storage: &Path) -> io::Result<Option<Log>> {
    let own = ring.identity();
    let role = match own.role {
        role if role.generates() => Role::Generator,
        role if role.distributes() => Role::Witness,
        _ => return Ok(None),
    };
    let transport = Arc::new(LogTransport::new(ring.view(), client.clone()));
    Log::start(
        Config::new(own.id.to_string(), role),
        storage.join(LOG_FILE),
        transport,
    )
    .map(Some)
}

/// Deletes the log of a generator that has left for good. Blocks.
///
/// # Errors
///
/// The file system's error.
pub fn remove_log(storage: &Path) -> io::Result<()> {
    durable_files::remove_file(&storage.join(LOG_FILE))
}

impl Cluster {
    /// Returns the log's gRPC method as a route for the internal listener. It authenticates nodes itself.
    pub fn log_routes(&self, authentication: NodeAuthentication) -> DeclaredRouter {
        let routes = |log: &Log| log_calls::routes(log.clone(), authentication);
        self.voter.log().map(routes).unwrap_or_default()
    }

    /// Offers a node without a generator as the witness until shutdown, if it has a replica.
    pub fn offer_witness(&self, background: &ShutdownGroup) {
        if self.voter.log().is_none() {
            return;
        }
        let cluster = self.clone();
        background.spawn_until_shutdown("witness", async move {
            loop {
                // A distributor has no heartbeats to send.
                cluster.tick_voter();
                sleep(TICK).await;
            }
        });
    }

    /// Waits until a leaving distributor has given up its seat. Its log ends with the process, so the voters would
    /// otherwise have one failure less to spare. Cancel-safe.
    pub async fn hand_over_witness(&self, patience: Duration) {
        let handed_over = async {
            while self.voter.is_needed() {
                sleep(TICK).await;
            }
        };
        if timeout(patience, handed_over).await.is_err() {
            tracing::info!(
                "this distributor stops while it is still a voter; the leader of the log will replace it"
            );
        }
    }

    /// Stops the replica and closes its file. Cancel-safe.
    pub async fn stop_log(&self, patience: Duration) {
        if let Some(log) = self.voter.log()
            && timeout(patience, log.stop()).await.is_err()
        {
            tracing::warn!("the replicated log was not closed in time; the next start recovers it");
        }
    }
}
