//! A pool with one gRPC channel for each node.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use ring::Member;
use tonic::transport::Channel;

use super::Cluster;

/// Channels by the address and incarnation of their node. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeChannels(Arc<Mutex<HashMap<(SocketAddr, u64), Channel>>>);

impl NodeChannels {
    /// Returns the channel to a node. Its first call opens the connection.
    pub(super) fn get(&self, cluster: &Cluster, node: &Member) -> Channel {
        let mut channels = self.0.lock();
        if let Some(channel) = channels.get(&key(node)) {
            return channel.clone();
        }
        let placement = cluster.ring.view().placement();
        channels.retain(|known, _| {
            placement
                .members()
                .iter()
                .any(|member| key(member) == *known)
        });
        let channel = cluster.clients.channel(node);
        channels.insert(key(node), channel.clone());
        channel
    }

    /// Makes the next call open a new connection. After lost packets, TCP may wait minutes before it retries.
    pub(super) fn discard(&self, node: &Member) {
        self.0.lock().remove(&key(node));
    }
}

fn key(node: &Member) -> (SocketAddr, u64) {
    (node.address, node.incarnation)
}
