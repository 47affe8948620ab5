//! The gRPC transport of the replicated log.
//!
//! The log has its own thread and connections, and its calls need neither a CPU permit nor a reservation of memory.
//! So they wait for no state and no push, and a node under overload does not reject them.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{AnswerError, Log, MAX_CALL_BYTES, Transport};
use futures_util::future::BoxFuture;
use http::HeaderMap;
use node_client::{CallError, Connection, NodeClient, Purpose};
use parking_lot::Mutex;
use placement::{Member, Placement};
use ring::RingView;
use server::{DeclaredRouter, NodeAuthentication};
use tokio::time::Instant;
use tonic::Status;

use crate::rpc::routes_for_nodes;

/// The path of the gRPC method. The crate `consensus` has its messages.
pub const LOG_CALL: &str = "/spanmill.v1.Log/Call";

/// The size in bytes from which a call is a snapshot. It gets its own connection, so that heartbeats can pass it.
const SNAPSHOT_BYTES: usize = 2 << 20;

/// How long calls may get no response before the next one opens a new connection. After lost packets, TCP may wait
/// minutes before it retries. The handshakes of a slow network must fit in this time.
const RECONNECT_AFTER: Duration = Duration::from_secs(5);

/// A time that no call reaches, because the log cancels it earlier. A node without calls for so long is forgotten.
const IDLE_TIME: Duration = Duration::from_secs(10 * 60);

/// The number of remembered addresses from which those that gossip has dropped are forgotten.
const MAX_ADDRESSES: usize = 4096;

/// Makes the calls of the log to other nodes.
#[derive(Debug)]
pub(super) struct LogTransport {
    ring: RingView,
    client: NodeClient,
    links: Mutex<HashMap<Arc<str>, Arc<Link>>>,
    addresses: Mutex<Addresses>,
}

/// The nodes that gossip has listed. After a long outage of gossip, an election needs some that were never called.
#[derive(Debug, Default)]
struct Addresses {
    last: Arc<Placement>,
    members: HashMap<Arc<str>, Member>,
}

/// The connection to one process.
#[derive(Debug)]
struct Link {
    member: Member,
    connection: Connection,
    /// The start of the last call, and that of the first one since the last response.
    calls: Mutex<(Instant, Option<Instant>)>,
}

impl LogTransport {
    pub(super) fn new(ring: RingView, client: NodeClient) -> Self {
        let links = Mutex::default();
        Self {
            ring,
            client,
            links,
            addresses: Mutex::default(),
        }
    }

    /// Returns the link for a call that begins now; `None` if the node has no known address.
    fn link(&self, to: &str, bytes: usize) -> Option<Arc<Link>> {
        let (placement, now) = (self.ring.placement(), Instant::now());
        let mut links = self.links.lock();
        let known = links.get(to);
        let mut addresses = self.addresses.lock();
        addresses.update(placement);
        let member = addresses.members.get(to)?;
        if let Some(link) = known.filter(|it| bytes < SNAPSHOT_BYTES && it.begin_call(member, now))
        {
            return Some(Arc::clone(link));
        }
        let link = Arc::new(Link {
            connection: self
                .client
                .connection(member.address, &member.zone, Purpose::Log),
            member: member.clone(),
            calls: Mutex::new((now, Some(now))),
        });
        if bytes < SNAPSHOT_BYTES {
            links.retain(|_, it| now < it.calls.lock().0 + IDLE_TIME);
            links.insert(Arc::clone(&link.member.id), Arc::clone(&link));
        }
        Some(link)
    }
}

impl Transport for LogTransport {
    fn call(&self, to: &str, request: Bytes) -> BoxFuture<'static, io::Result<Bytes>> {
        let link = self.link(to, request.len());
        Box::pin(async move {
            let link = link.ok_or_else(|| io::Error::other("the node is not in the ring"))?;
            link.call(request).await.map_err(io::Error::other)
        })
    }
}

impl Addresses {
    fn update(&mut self, placement: Arc<Placement>) {
        if Arc::ptr_eq(&self.last, &placement) {
            return;
        }
        if self.members.len() >= MAX_ADDRESSES {
            self.members.clear();
        }
        for member in placement.members() {
            self.members.insert(Arc::clone(&member.id), member.clone());
        }
        self.last = placement;
    }
}

impl Link {
    /// Notes a call, and returns whether it may use this link.
    fn begin_call(&self, to: &Member, now: Instant) -> bool {
        let (last, first_unanswered) = &mut *self.calls.lock();
        *last = now;
        let is_same =
            (self.member.address, self.member.incarnation) == (to.address, to.incarnation);
        is_same && now < *first_unanswered.get_or_insert(now) + RECONNECT_AFTER
    }

    async fn call(&self, request: Bytes) -> Result<Bytes, CallError> {
        let (headers, pieces) = (HeaderMap::new(), [request]);
        let call = self
            .connection
            .unary(LOG_CALL, &headers, &pieces, IDLE_TIME, MAX_CALL_BYTES);
        let result = call.await;
        // An error, too, shows that the connection is not stuck.
        self.calls.lock().1 = None;
        result
    }
}

/// Returns the gRPC method as a route for the internal listener. It authenticates nodes itself.
pub(super) fn routes(log: Log, authentication: NodeAuthentication) -> DeclaredRouter {
    let answer = async move |_, request: Bytes| {
        log.answer(request).await.map_err(|error| match error {
            AnswerError::Malformed => Status::invalid_argument(error.to_string()),
            AnswerError::WrongRecipient => Status::not_found(error.to_string()),
            AnswerError::Unavailable => Status::unavailable(error.to_string()),
        })
    };
    routes_for_nodes([LOG_CALL], MAX_CALL_BYTES, authentication, answer)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use placement::{MemberState, Role};
    use server::{Listener, NodeAuthenticationConfig, ServeOptions};
    use settings::Secret;
    use tonic::Code;

    use super::*;
    use crate::shutdown_group::ShutdownGroup;

    fn member(address: SocketAddr, incarnation: u64) -> Member {
        Member {
            id: "d".into(),
            incarnation,
            role: Role::Distributor,
            state: MemberState::Active,
            zone: "".into(),
            address,
            token_seed: 0,
            tokens: 0,
            version: "".into(),
            is_alive: true,
        }
    }

    fn transport(
        to: &Listener,
        nodes: &NodeAuthenticationConfig,
        group: &ShutdownGroup,
    ) -> LogTransport {
        let config = node_client::GrpcClientConfig::default();
        let client = NodeClient::start(&config, nodes, &group.tasks, &group.shutdown);
        LogTransport::new(
            RingView::new(vec![member(to.local_addr(), 1)]),
            client.unwrap(),
        )
    }

    fn listener() -> Listener {
        Listener::bind("127.0.0.1:0".parse().unwrap(), "test").unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn link_is_replaced_after_a_restart_or_a_silence() {
        let (listener, group) = (listener(), ShutdownGroup::default());
        let transport = transport(&listener, &NodeAuthenticationConfig::default(), &group);
        assert!(transport.link("unknown", 0).is_none());
        let mut seen = vec![transport.link("d", 0).unwrap()];
        for (name, seconds, incarnation, bytes, want_new) in [
            ("snapshot", 0, Some(1), SNAPSHOT_BYTES, true),
            ("short silence", 4, Some(1), 0, false),
            ("long silence", 1, Some(1), 0, true),
            ("restart", 0, Some(2), 0, true),
            ("dropped by gossip", 0, None, 0, false),
        ] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let listed = incarnation.map(|it| member(listener.local_addr(), it));
            transport.ring.update(Vec::from_iter(listed));
            let link = transport.link("d", bytes).unwrap();
            assert_eq!(
                !seen.iter().any(|it| Arc::ptr_eq(it, &link)),
                want_new,
                "{name}"
            );
            seen.push(link);
        }
    }

    #[tokio::test]
    async fn node_that_gossip_has_dropped_can_get_its_first_call() {
        let (listener, group) = (listener(), ShutdownGroup::default());
        let transport = transport(&listener, &NodeAuthenticationConfig::default(), &group);
        assert!(transport.link("other", 0).is_none());
        transport.ring.update(Vec::new());
        assert!(transport.link("d", 0).is_some());
    }

    #[tokio::test]
    async fn only_calls_with_the_node_token_reach_the_log() {
        let (listener, group) = (listener(), ShutdownGroup::default());
        let open = NodeAuthenticationConfig::default();
        let guarded = NodeAuthenticationConfig {
            token: Secret::new("the-token-of-the-cluster-of-nodes"),
            ..open.clone()
        };
        let [node, stranger] =
            [&guarded, &open].map(|it| Arc::new(transport(&listener, it, &group)));
        let config = consensus::Config::new("d".to_owned(), consensus::Role::Witness);
        let log = Log::start(config, "unused".into(), node.clone()).unwrap();
        let routes = routes(log.clone(), NodeAuthentication::new(&guarded)).into_router();
        listener.serve(
            routes,
            ServeOptions::default(),
            group.shutdown.clone(),
            &group.tasks,
        );
        for (caller, bytes, want) in [
            (&stranger, 1, Code::Unauthenticated),
            (&node, 1, Code::InvalidArgument),
            (&node, 10 * SNAPSHOT_BYTES, Code::InvalidArgument),
        ] {
            let link = caller.link("d", bytes).unwrap();
            let error = link.call(vec![0xff; bytes].into()).await.unwrap_err();
            assert_eq!(Status::from(error).code(), want, "{bytes} bytes");
            assert_eq!(link.calls.lock().1, None);
        }
        log.stop().await;
    }
}
