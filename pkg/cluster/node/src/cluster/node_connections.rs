//! A pool with one connection for each node.

use std::collections::HashMap;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use homes::Failure;
use http::HeaderMap;
use node_client::{CallError, ConnectError, Connection, Purpose};
use parking_lot::Mutex;
use placement::Member;
use tonic::Status;

use super::Cluster;

/// The maximum size of a response: a heartbeat, or the positions of the tenants in a call with records.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// The maximum length of the reason for a failure, which gossip spreads.
const MAX_REASON_CHARS: usize = 200;

/// The address and incarnation of a node.
type NodeKey = (SocketAddr, u64);

/// Connections by their node. Clones share them.
#[derive(Clone, Debug)]
pub struct NodeConnections {
    purpose: Purpose,
    by_node: Arc<Mutex<HashMap<NodeKey, Arc<Connection>>>>,
}

impl NodeConnections {
    /// Makes an empty pool.
    pub fn new(purpose: Purpose) -> Self {
        let by_node = Arc::default();
        Self { purpose, by_node }
    }

    /// Returns the connection to a node. Its first call opens it.
    pub(super) fn get(&self, cluster: &Cluster, node: &Member) -> Arc<Connection> {
        let mut connections = self.by_node.lock();
        if let Some(connection) = connections.get(&key(node)) {
            return connection.clone();
        }
        let placement = cluster.ring.view().placement();
        connections.retain(|known, _| {
            placement
                .members()
                .iter()
                .any(|member| key(member) == *known)
        });
        let client = &cluster.node_client;
        let connection = Arc::new(client.connection(node.address, &node.zone, self.purpose));
        connections.insert(key(node), connection.clone());
        connection
    }

    /// Calls a node, with the timeout `within`. Cancel-safe, but a call that was sent may still be executed.
    pub(super) async fn call(
        &self,
        cluster: &Cluster,
        node: &Member,
        path: &'static str,
        pieces: &[Bytes],
        within: Duration,
    ) -> Result<Bytes, Failure> {
        let request = (path, &HeaderMap::new(), pieces);
        let result = self
            .unary(cluster, node, request, within, MAX_RESPONSE_BYTES)
            .await;
        result.map_err(|error| failure(node, &error.into()))
    }

    /// Makes a [`Connection::unary`] call, and discards the connection after a timeout.
    pub(super) async fn unary(
        &self,
        cluster: &Cluster,
        node: &Member,
        (path, headers, pieces): (&str, &HeaderMap, &[Bytes]),
        within: Duration,
        max_response_bytes: usize,
    ) -> Result<Bytes, CallError> {
        let connection = self.get(cluster, node);
        let result = connection
            .unary(path, headers, pieces, within, max_response_bytes)
            .await;
        if matches!(result, Err(CallError::TimedOut { .. })) {
            self.discard(&connection);
        }
        result
    }

    /// Makes the next call open a new connection. After lost packets, TCP may wait minutes before it retries.
    ///
    /// Its other calls time out later. They must not discard its successor, or an overload would feed itself.
    pub(super) fn discard(&self, connection: &Arc<Connection>) {
        self.by_node
            .lock()
            .retain(|_, it| !Arc::ptr_eq(it, connection));
    }
}

/// Describes a failed call by its first cause, such as "Connection refused".
pub(super) fn failure(node: &Member, status: &Status) -> Failure {
    let causes = || std::iter::successors(status.source(), |error| (*error).source());
    let cause = causes()
        .last()
        .map_or_else(|| status.message().to_owned(), ToString::to_string);
    Failure {
        reason: format!("{cause:.MAX_REASON_CHARS$} (gRPC at {})", node.address),
        is_refused: causes().any(|error| {
            matches!(
                error.downcast_ref(),
                Some(ConnectError::Tcp(_) | ConnectError::Tls(_) | ConnectError::ServerName(_))
            )
        }),
    }
}

fn key(node: &Member) -> NodeKey {
    (node.address, node.incarnation)
}

#[cfg(test)]
mod tests {
    use node_client::NodeClient;

    use super::*;
    use crate::shutdown_group::ShutdownGroup;

    #[tokio::test]
    async fn late_timeout_keeps_the_next_connection() {
        let (group, address) = (ShutdownGroup::default(), ([127, 0, 0, 1], 0).into());
        let (config, authentication) = Default::default();
        let client =
            NodeClient::start(&config, &authentication, &group.tasks, &group.shutdown).unwrap();
        let [old, new] = [(); 2].map(|()| Arc::new(client.connection(address, "", Purpose::Homes)));
        let pool = NodeConnections::new(Purpose::Homes);
        pool.by_node.lock().insert((address, 1), Arc::clone(&new));
        pool.discard(&old);
        assert_eq!(pool.by_node.lock().len(), 1);
        pool.discard(&new);
        assert!(pool.by_node.lock().is_empty());
    }
}
