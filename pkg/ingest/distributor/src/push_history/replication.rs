//! Sends the log of records to the other distributors, with one call in flight to each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::HeaderMap;
use node_client::{CallError, Connection, NodeClient, Purpose};
use placement::{Member, Placement};
use ring::RingView;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Code, Status};

use super::PushHistory;

/// The path of the gRPC method with which a distributor gets the records of another one.
pub const RECORD_PUSHES: &str = "/spanmill.v1.Distributor/RecordPushes";

/// The interval of calls with routine records, and of retries.
const INTERVAL: Duration = Duration::from_millis(500);

/// The least time between two calls with urgent records, for each other distributor. It limits all calls together to
/// 500 a second.
const URGENT_PAUSE_PER_PEER: Duration = Duration::from_millis(2);

/// The time for a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after a distributor has rejected a call, because of its version or its `node_authentication`.
const PAUSE_AFTER_REJECTION: Duration = Duration::from_secs(60);

/// How long an error response waits until the other distributors have the record of its push.
const MAX_REPLICATION_WAIT: Duration = Duration::from_millis(400);

/// Another distributor.
struct Peer {
    member: Member,
    /// `None` while a call uses it.
    connection: Option<Connection>,
    /// The position in the log up to which it has the records.
    position: u64,
    /// The earliest times of the next call: with urgent records, and with any.
    urgent_at: Instant,
    routine_at: Instant,
    /// Whether the last call has failed.
    is_failing: bool,
}

/// The other distributors by id and incarnation. A new incarnation gets the whole log.
type Peers = BTreeMap<(Arc<str>, u64), Peer>;

impl PushHistory {
    /// Sends the records of this distributor to all others in the ring, and never returns. Cancel-safe.
    pub async fn replicate(self, own_id: Arc<str>, ring: RingView, client: NodeClient) {
        let (mut peers, mut calls) = (Peers::new(), FuturesUnordered::new());
        let mut placement = Arc::default();
        loop {
            let (now, current) = (Instant::now(), ring.placement());
            if !Arc::ptr_eq(&placement, &current) {
                update_peers(&mut peers, &current, &own_id, &client);
                placement = current;
            }
            let (urgent_end, end) = self.note_positions(&peers, now);
            let urgent_pause = URGENT_PAUSE_PER_PEER * peers.len() as u32;
            let mut wake_at = now + INTERVAL;
            // A distributor that the ring lists as dead gets calls too. It needs the records as soon as it runs again.
            for (key, peer) in peers.iter_mut().filter(|(_, peer)| peer.position < end) {
                let due_at = match peer.position < urgent_end {
                    true => peer.urgent_at,
                    false => peer.routine_at,
                };
                if now < due_at {
                    wake_at = wake_at.min(due_at);
                } else if let Some(connection) = peer.connection.take() {
                    let (message, next) = self.0.state.lock().log.read(peer.position, now);
                    peer.urgent_at = now + urgent_pause;
                    peer.routine_at = if next < end { now } else { now + INTERVAL };
                    let key = key.clone();
                    calls.push(async move {
                        let result = connection
                            .unary(
                                RECORD_PUSHES,
                                &HeaderMap::new(),
                                &[message],
                                CALL_TIMEOUT,
                                1 << 10,
                            )
                            .await;
                        (key, result.map(|_| (connection, next)))
                    });
                }
            }
            tokio::select! {
                // In a fixed order, so that simulations are repeatable.
                biased;
                Some((key, result)) = calls.next() => if let Some(peer) = peers.get_mut(&key) {
                    peer.finish_call(result, &client);
                },
                () = self.0.has_urgent.notified() => {}
                () = sleep_until(wake_at) => {}
            }
        }
    }

    /// Has the remaining records sent before a stop, and waits a moment for that. Cancel-safe.
    pub async fn flush(&self) {
        self.0.state.lock().log.make_urgent();
        self.0.has_urgent.notify_one();
        self.until_replicated().await;
    }

    /// Returns whether a retry can arrive at another distributor.
    pub(crate) fn is_shared(&self) -> bool {
        self.0.state.lock().log.is_shared()
    }

    /// Waits a moment until the other distributors have all urgent records, because a proxy may retry at once.
    /// Cancel-safe.
    pub(crate) async fn until_replicated(&self) {
        let end = self.0.state.lock().log.urgent_end;
        let replicated = async {
            loop {
                let changed = self.0.has_replicated.notified();
                if !self.is_shared() || self.0.state.lock().log.replicated >= end {
                    return;
                }
                changed.await;
            }
        };
        // The record still arrives after a timeout, and a conflict with it is reported.
        let _ = timeout(MAX_REPLICATION_WAIT, replicated).await;
    }

    /// Tells the log and the waiting pushes how far the others are. Returns the ends of urgent and of all records.
    fn note_positions(&self, peers: &Peers, now: Instant) -> (u64, u64) {
        let alive = peers.values().filter(|peer| peer.member.is_alive);
        let positions = alive
            .clone()
            .filter(|peer| !peer.is_failing)
            .map(|peer| peer.position);
        let log = &mut self.0.state.lock().log;
        log.tick(alive.count(), peers.len(), now);
        let replicated = positions.min().unwrap_or(log.end());
        if std::mem::replace(&mut log.replicated, replicated) < replicated {
            self.0.has_replicated.notify_waiters();
        }
        (log.urgent_end, log.end())
    }
}

impl Peer {
    fn finish_call(&mut self, result: Result<(Connection, u64), CallError>, client: &NodeClient) {
        let was_failing = std::mem::replace(&mut self.is_failing, result.is_err());
        let status = match result {
            Ok((connection, position)) => {
                (self.connection, self.position) = (Some(connection), position);
                return;
            }
            Err(error) => Status::from(error),
        };
        // The old connection may wait for a long back-off of TCP.
        self.connection = Some(connection_to(&self.member, client));
        let pause = match status.code() {
            Code::Unimplemented | Code::Unauthenticated | Code::PermissionDenied => {
                PAUSE_AFTER_REJECTION
            }
            _ => INTERVAL,
        };
        self.urgent_at = Instant::now() + pause;
        self.routine_at = self.urgent_at;
        if !was_failing {
            tracing::info!(
                distributor = &*self.member.id,
                error = status.message(),
                "another distributor does not take the records of recent pushes; until it does, a request \
                 that a client retries there can count twice"
            );
        }
    }
}

fn connection_to(member: &Member, client: &NodeClient) -> Connection {
    client.connection(member.address, &member.zone, Purpose::PushRecords)
}

fn update_peers(peers: &mut Peers, placement: &Placement, own_id: &str, client: &NodeClient) {
    let (mut known, now) = (std::mem::take(peers), Instant::now());
    let members = placement.members().iter();
    for member in members.filter(|it| it.role.distributes() && *it.id != *own_id) {
        let key = (Arc::clone(&member.id), member.incarnation);
        let mut peer = known.remove(&key).unwrap_or_else(|| Peer {
            member: member.clone(),
            connection: Some(connection_to(member, client)),
            position: 0,
            urgent_at: now,
            routine_at: now,
            is_failing: false,
        });
        peer.member.clone_from(member);
        peers.insert(key, peer);
    }
}
