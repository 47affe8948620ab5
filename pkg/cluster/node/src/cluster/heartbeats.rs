//! Heartbeats over gRPC: they show which generators answer, and carry the votes on the roster.
//!
//! Only motions leave the threads for I/O, because they wait for the disk. Under a CPU quota, each change of threads can
//! wait for another period, and costs more than a heartbeat itself.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use generator::{Observation, TICK};
use homes::Heartbeat;
use homes::limits::CALL_TIMEOUT;
use http::HeaderMap;
use node_client::Purpose;
use placement::{Member, MemberState};
use ring::{Isolation, MemberStatus};
use server::{DeclaredRouter, NodeAuthentication};
use telemetry::LogThrottle;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tonic::{Code, Status};

use super::node_connections::{NodeConnections, failure};
use super::thread_pool::ThreadPool;
use super::{Cluster, SILENT_ROUNDS, WAITING_WARNING_DELAY};
use crate::readiness::Readiness;
use crate::rpc::{read, routes_for_nodes, write};

/// The path of the gRPC method. Its messages are JSON; an empty one only tests the connection.
pub const HEARTBEAT: &str = "/spanmill.v1.Node/Heartbeat";

/// The maximum size of a heartbeat: rosters of some thousand generators.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// The time between two tests of the connection at the start, and between two errors about them.
const TEST_INTERVAL: Duration = Duration::from_millis(500);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The number of threads that answer motions. They all need the same lock.
const MAX_THREADS: usize = 4;

impl Cluster {
    /// Returns the gRPC method as a route for the internal listener. It authenticates nodes itself.
    pub fn heartbeat_routes(&self, authentication: NodeAuthentication) -> DeclaredRouter {
        let voter = self.voter.clone();
        let threads = motion_threads();
        let answer = async move |_, message: Bytes| {
            if message.is_empty() {
                return Ok(message);
            }
            let heartbeat: Heartbeat = read(&message)?;
            if heartbeat.is_from_unsupported_release() {
                return Err(Status::failed_precondition(
                    "this cluster accepts no nodes of 0.1.0",
                ));
            }
            let has_motion = heartbeat.has_motion();
            let answer = move || write(&voter.answer(heartbeat, Instant::now()));
            if !has_motion {
                return answer();
            }
            let answered = threads.run(answer).await;
            answered.unwrap_or_else(|error| Err(Status::internal(error.to_string())))
        };
        routes_for_nodes([HEARTBEAT], MAX_MESSAGE_BYTES, authentication, answer)
    }

    /// Sends the heartbeats of a generator, and never returns. They have their own connections and ticks, so that a
    /// large tenant does not delay them.
    pub(super) async fn send_heartbeats(self) {
        let (connections, threads) = (NodeConnections::new(Purpose::Heartbeats), motion_threads());
        let mut calls = FuturesUnordered::new();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let due = tokio::select! {
                _ = ticks.tick() => {
                    self.voter.throttle().note_tick(Instant::now());
                    self.ring.set_short_of_cpu(self.voter.throttle().is_on());
                    // Beside an old cluster this generator seems to be alone, and would store a roster of its own.
                    let may_vote = self.ring.isolation() != Some(Isolation::OldCluster);
                    may_vote.then(|| self.voter.tick(&self.observe(), Instant::now()))
                }
                Some(due) = calls.next() => due,
            };
            let due = due.into_iter().flatten();
            calls.extend(
                due.map(|(to, heartbeat)| {
                    self.send_heartbeat(&connections, &threads, to, heartbeat)
                }),
            );
        }
    }

    /// Keeps the roster on disk, and never returns.
    pub(super) async fn flush_roster(self) {
        loop {
            sleep(self.voter.throttle().stretch(TICK)).await;
            if !self.voter.needs_flush() {
                continue;
            }
            let voter = self.voter.clone();
            // A panic is logged.
            spawn_blocking(move || voter.flush()).await.ok();
        }
    }

    /// Sends a heartbeat, and returns those that its answer makes due.
    async fn send_heartbeat(
        &self,
        connections: &NodeConnections,
        threads: &ThreadPool,
        to: Member,
        heartbeat: Heartbeat,
    ) -> Option<Vec<(Member, Heartbeat)>> {
        let (voter, sent) = (self.voter.clone(), Instant::now());
        let answer = if to.id == self.ring.identity().id {
            let voter = voter.clone();
            Ok(threads
                .run(move || voter.answer(heartbeat, sent))
                .await
                .ok()?)
        } else {
            let message = [write(&heartbeat).ok()?];
            let response = connections.call(self, &to, HEARTBEAT, &message, heartbeat.timeout());
            let read = |bytes: Bytes| read(&bytes).map_err(|status| failure(&to, &status));
            response.await.and_then(read)
        };
        Some(voter.answered(&to.id, sent, answer, Instant::now()))
    }

    fn observe(&self) -> Observation {
        let members = self.ring.members();
        Observation {
            members: members.iter().map(|status| status.member.clone()).collect(),
            forgotten: self.ring.forgotten().as_ref().clone(),
        }
    }

    /// Waits until an active node answers a call of this one, or none is there to answer. So the rollout of a wrong
    /// node token stops at the first node.
    ///
    /// Cancel-safe.
    pub(super) async fn until_answered(&self, readiness: &Readiness) {
        let (started, log) = (Instant::now(), LogThrottle::new(LOG_INTERVAL));
        while let Some(reason) = self.test_connections().await {
            if started.elapsed() >= WAITING_WARNING_DELAY && log.admit().is_some() {
                tracing::error!(
                    reason,
                    "this node is not ready; check node_authentication and the internal gRPC port"
                );
            }
            readiness.set_unanswered(Some(reason));
            sleep(TEST_INTERVAL).await;
        }
        readiness.set_unanswered(None);
    }

    /// Calls all active nodes. Returns a reason if none answers.
    async fn test_connections(&self) -> Option<String> {
        let members = self.ring.members();
        // Just after the start, no node counts as alive yet.
        let is_heard =
            |status: &MemberStatus| status.heartbeat_age < self.gossip_interval * SILENT_ROUNDS;
        let active = members.iter().filter(|status| {
            !status.is_self && is_heard(status) && status.member.state == MemberState::Active
        });
        let mut calls = FuturesUnordered::new();
        for status in active {
            let node = &status.member;
            let client = &self.node_client;
            let connection = client.connection(node.address, &node.zone, Purpose::Heartbeats);
            calls.push(async move {
                let headers = HeaderMap::new();
                let call = connection.unary(HEARTBEAT, &headers, &[], CALL_TIMEOUT, 0);
                (node, call.await)
            });
        }
        let mut reason = None;
        while let Some((node, result)) = calls.next().await {
            // One answer is enough, so a success returns `None`.
            let status = Status::from(result.err()?);
            // A cluster works without calls to distributors, so a firewall may block them.
            if node.role.generates()
                || matches!(
                    status.code(),
                    Code::Unauthenticated | Code::PermissionDenied
                )
            {
                let (own, why) = (&self.ring.identity().id, failure(node, &status).reason);
                reason
                    .get_or_insert_with(|| format!("{own} gets no answer from {}: {why}", node.id));
            }
        }
        reason
    }
}

fn motion_threads() -> ThreadPool {
    ThreadPool::new("voter-motions", MAX_THREADS)
}
