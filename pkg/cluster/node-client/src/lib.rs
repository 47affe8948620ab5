//! The gRPC client between the nodes of a cluster, for pushes and all other calls.
//!
//! A process has one [`NodeClient`], with its certificates and its token. It makes a [`Connection`] for each
//! node and purpose, so that large messages do not delay heartbeats. [`Connection::call`] sends a message.

mod call;
mod certificates;
mod chunks;
mod compressed_call;
mod config;
mod connection;
mod error;
mod grpc_message;
mod network;
mod streamed_response;
mod traffic;
mod transfer;

use std::net::SocketAddr;
use std::sync::Arc;

use http::HeaderValue;
use lifecycle::{Shutdown, TaskGroup};
use placement::Zone;
use server::NodeAuthenticationConfig;
use server::nodes::Contexts;

pub use self::call::{Call, MakeHeaders, SendState};
use self::certificates::ClientTls;
pub use self::certificates::ClientTlsError;
pub use self::chunks::{ChunkReader, Chunks};
pub use self::config::{
    DEFAULT_REMOTE_TIMEOUT, GrpcClientConfig, MetricsGeneratorClientConfig, PoolConfig,
};
pub use self::connection::{ConnectError, Connection};
use self::connection::{Settings, Target};
pub use self::error::CallError;
use self::network::Tcp;
pub use self::network::{Network, Stream};
pub use self::traffic::{Purpose, TrafficMetrics};

/// Makes the connections of this node to others. Clones share the certificates and the compression contexts.
#[derive(Clone, Debug)]
pub struct NodeClient {
    network: Arc<dyn Network>,
    tls: Option<ClientTls>,
    token: Option<HeaderValue>,
    /// The zone of this node, or empty.
    zone: Arc<str>,
    has_compression: bool,
    contexts: Arc<Contexts>,
    metrics: TrafficMetrics,
}

impl NodeClient {
    /// Reads the certificates, and reloads them in the background until shutdown. `authentication` has the
    /// token that this node sends with its calls.
    ///
    /// # Errors
    ///
    /// [`ClientTlsError`] if a file cannot be read or used.
    pub fn start(
        config: &GrpcClientConfig,
        authentication: &NodeAuthenticationConfig,
        tasks: &TaskGroup,
        shutdown: &Shutdown,
    ) -> Result<Self, ClientTlsError> {
        let tls = ClientTls::load(config)?;
        if let Some(tls) = &tls {
            tls.reload_in_background(tasks, shutdown);
        }
        Ok(Self {
            tls,
            token: authentication.shown(),
            has_compression: config.has_compression(),
            ..Self::with_network(Arc::new(Tcp))
        })
    }

    /// Makes a client that uses a simulated network, without TLS, authentication and compression.
    pub fn with_network(network: Arc<dyn Network>) -> Self {
        Self {
            network,
            tls: None,
            token: None,
            zone: Arc::default(),
            has_compression: false,
            contexts: Arc::default(),
            metrics: TrafficMetrics::default(),
        }
    }

    /// Sets the zone of this node, and the metrics in which its connections count their bytes.
    #[must_use]
    pub fn in_zone(self, zone: Arc<str>, metrics: TrafficMetrics) -> Self {
        Self {
            zone,
            metrics,
            ..self
        }
    }

    /// Returns whether messages to and from a node in `zone` are compressed.
    pub fn compresses_for(&self, zone: &str) -> bool {
        self.has_compression && Zone::between(&self.zone, zone) != Zone::Same
    }

    /// Returns a connection on which only the timeout of each call applies. Its first call opens it.
    pub fn connection(&self, address: SocketAddr, zone: &str, purpose: Purpose) -> Connection {
        self.connection_with(address, zone, purpose, Settings::FOR_CALLS)
    }

    /// Returns a connection with pings and a circuit breaker, so that pushes soon go to another generator if
    /// this one is out of reach. Its first call opens it.
    pub fn push_connection(
        &self,
        address: SocketAddr,
        zone: &str,
        config: &MetricsGeneratorClientConfig,
    ) -> Connection {
        self.connection_with(address, zone, Purpose::Pushes, Settings::for_pushes(config))
    }

    fn connection_with(
        &self,
        address: SocketAddr,
        zone: &str,
        purpose: Purpose,
        settings: Settings,
    ) -> Connection {
        Connection::new(Target {
            address,
            client: self.clone(),
            settings,
            compresses: purpose.is_compressible() && self.compresses_for(zone),
            bytes: self.metrics.bytes(purpose, Zone::between(&self.zone, zone)),
        })
    }
}

#[cfg(test)]
mod tests;
