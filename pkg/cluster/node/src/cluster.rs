//! This node's membership in a cluster: accepting spans, reporting its load, and leaving.

mod ask_nodes;
mod change_notices;
mod cpu_usage;
mod crash_loop;
mod edge_rebalancer;
mod existing_tenants;
mod health_checks;
mod heartbeats;
mod home_calls;
mod node_connections;
mod node_reporter;
mod peer_overrides;
mod sample_handover;
mod scrape_proxy;
mod stream_calls;
mod tenant_directory;
mod thread_pool;
mod transfer_route;

use std::pin::pin;
use std::time::{Duration, Instant};

use distributor::{GeneratorClients, Limits, PushHistory};
use generator::{Homes, Voter};
use model::ClusterSeed;
use node_client::NodeClient;
use placement::{MemberState, Role};
use ring::{Node, Ring};
use tenant_store::StoredLayers;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

pub use self::ask_nodes::{NodeResponse, ask_others, gather, merge_responses};
use self::cpu_usage::CpuUsage;
pub use self::crash_loop::{record_planned_stop, record_start};
pub use self::edge_rebalancer::EdgeRebalancer;
pub use self::heartbeats::HEARTBEAT;
pub use self::home_calls::{EXCHANGE, HomeCalls};
pub use self::node_connections::NodeConnections;
use self::node_reporter::NodeReporter;
pub use self::peer_overrides::PeerOverrides;
pub use self::scrape_proxy::{NODE_SCRAPE_PREFIX, ScrapeProxy};
pub use self::stream_calls::{COUNT_RECORDS, StreamCalls};
pub use self::tenant_directory::TenantDirectory;
use crate::memory_limit::ProcessMemory;
use crate::readiness::Readiness;
use crate::shutdown_group::ShutdownGroup;

/// Interval at which the node reports its load.
const LOAD_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Number of gossip rounds without a new or lost generator before a distributor accepts spans. A
/// joining node hears of nearly all others within two rounds of the first.
const SETTLED_ROUNDS: u32 = 5;

/// How long a distributor waits for generators before it logs a warning.
const WAITING_WARNING_DELAY: Duration = Duration::from_secs(2);

/// Number of gossip rounds between announcing that the node leaves and closing its listeners. By
/// then nearly all distributors know. Requests of the others are rejected, and they continue with
/// the next owner at once.
const ANNOUNCED_ROUNDS: u32 = 3;

/// Number of gossip rounds that a node listens after it was paused before it believes that all
/// others are dead. This is more than it takes to hear of a live one.
const SILENT_ROUNDS: u32 = 10;

/// This node in a cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The members of the cluster.
    pub ring: Ring,
    /// The seed for hashing trace ids to tokens.
    pub seed: ClusterSeed,
    /// When this process started.
    pub began: Instant,
    /// The client for calls to other nodes.
    pub node_client: NodeClient,
    /// Connections to the generators, for pushes.
    pub clients: GeneratorClients,
    /// The recent pushes of all distributors. It stays empty on other nodes.
    pub push_history: PushHistory,
    /// Connections for queries, pages and deletions.
    pub connections: NodeConnections,
    /// The nodes that may have data of each tenant.
    pub directory: TenantDirectory,
    /// Its part in the roster of voters.
    pub voter: Voter,
    /// The duration of a gossip round.
    pub gossip_interval: Duration,
    /// The identity of this node as it was at the start.
    pub node: Node,
}

impl Cluster {
    /// Returns whether another node was heard since `since`, or whether there is none that could
    /// be.
    pub fn has_contact_since(&self, since: Instant) -> bool {
        let elapsed = since.elapsed();
        if self.ring.last_heard().is_some_and(|ago| ago < elapsed) {
            return true;
        }
        let members = self.ring.members();
        let mut others = members.iter().filter(|status| !status.is_self);
        // After a pause, the others seem dead until this node has listened for a while.
        let is_sure = elapsed > self.gossip_interval * SILENT_ROUNDS || members.len() == 1;
        is_sure && !others.any(|status| status.member.is_alive)
    }

    /// Waits until a starting node can tell which others are alive. Cancel-safe.
    pub async fn until_others_are_known(&self) {
        while self.began.elapsed() < self.gossip_interval * SILENT_ROUNDS {
            let members = self.ring.members();
            if members.len() > 1 && members.iter().all(|status| status.member.is_alive) {
                return;
            }
            sleep(self.gossip_interval / 4).await;
        }
    }

    /// Starts to accept spans. A generator does so at once, taking its tokens in steps. A
    /// distributor first waits until it knows the generators, because otherwise it would send
    /// traces to the wrong ones or find none. A querier waits too, because its results would lack their
    /// spans. A generator of an installation returns only when it reaches a majority, unless it is also a
    /// distributor. No node becomes active with another store than the ready ones. Later changes of the ring do
    /// not matter here.
    ///
    /// Cancel-safe.
    pub async fn accept_spans(&self, readiness: &Readiness, layers: &StoredLayers) {
        self.until_answered(readiness).await;
        self.check_store(layers, readiness).await;
        let role = self.ring.identity().role;
        if role.generates() {
            self.until_store_is_shared(layers, readiness).await;
            self.ring.set_state(MemberState::Active);
        }
        // This follows the change of state, because a joining generator forms no first roster.
        if role == Role::Generator && self.ring.has_installation() {
            self.until_quorum(readiness).await;
        }
        if role.distributes() || !role.generates() {
            let quiet = self.gossip_interval * SETTLED_ROUNDS;
            let view = self.ring.view();
            let mut settled = pin!(async {
                // Meanwhile the store can return, or a ready node can show that it is the wrong one.
                let check_forever = async {
                    loop {
                        sleep(self.gossip_interval).await;
                        self.check_store(layers, readiness).await;
                    }
                };
                tokio::select! {
                    _ = view.until_settled(quiet) => {}
                    () = check_forever => {}
                }
            });
            if timeout(quiet + WAITING_WARNING_DELAY, &mut settled)
                .await
                .is_err()
            {
                let effect = if role.distributes() {
                    "spans are rejected"
                } else {
                    "this querier is not ready"
                };
                tracing::warn!(
                    "waiting for generators: {effect} until one is active in the ring \
                     and none joins or leaves; if /ring does not show them, check \
                     memberlist.join_members, cluster_label and secret_keys"
                );
                settled.await;
            }
            // The first test also passes if no node is active yet. Now there are generators to call.
            if !role.generates() {
                self.until_answered(readiness).await;
                self.until_store_is_shared(layers, readiness).await;
            }
            self.ring.set_state(MemberState::Active);
        }
    }

    /// Announces that this node leaves, and waits until the others know.
    pub async fn announce_shutdown(&self) {
        self.ring.set_state(MemberState::Leaving);
        sleep(self.gossip_interval * ANNOUNCED_ROUNDS).await;
    }

    /// Reports this node's load to the cluster until shutdown: the CPU or memory usage, whichever
    /// is higher, and its large tenants. Also tells `limits` the number of distributors whenever it changes.
    pub fn report_load(
        &self,
        limits: Limits,
        memory: ProcessMemory,
        homes: Option<Homes>,
        reads_kafka: bool,
        background: &ShutdownGroup,
    ) {
        let ring = self.ring.clone();
        let mut cpu = CpuUsage::new(memory.cpu.clone(), Instant::now());
        let mut reporter =
            NodeReporter::new(self.clone(), homes, reads_kafka, memory.thresholds().soft);
        background.spawn_until_shutdown("cluster-upkeep", async move {
            let mut ticks = interval(LOAD_REPORT_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut changes = ring.view().changes();
            loop {
                limits.set_live_distributors(ring.live_distributors() as u64);
                tokio::select! {
                    _ = ticks.tick() => {
                        if !reporter.is_due(Instant::now()) {
                            continue;
                        }
                        let usage = cpu.since_last(Instant::now());
                        let thresholds = memory.thresholds();
                        ring.set_load(usage.max(thresholds.relative_use()));
                        reporter.publish(cpu.cpus, thresholds.soft, Instant::now());
                    }
                    Ok(()) = changes.changed() => {}
                }
            }
        });
    }
}
