//! Errors that prevent the process from starting.

use std::io;

use settings::Problems;
use telemetry::error_chain;
use telemetry::logging::LoggingError;

pub use crate::listeners::ports::{PortsError, TlsDiffers};
pub use crate::process::data_dir::DataDirError;

/// The reason why the process does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid.
    #[error("the configuration cannot be used:\n{0}")]
    Config(Problems),
    /// Logging cannot be set up.
    #[error(transparent)]
    Logging(#[from] LoggingError),
    /// Remote write cannot be set up.
    #[error("metrics_generator.storage")]
    RemoteWrite(#[source] remote_write::StartError),
    /// The directory of recent spans cannot be read.
    #[error("metrics_generator.traces_storage: cannot read recent spans")]
    SpanStore(#[source] std::io::Error),
    /// The object storage for recent spans cannot be used.
    #[error("storage.recent_spans")]
    BlockStorage(#[source] block_storage::StorageError),
    /// The store for tenants' own settings cannot be used.
    #[error("overrides.user_configurable_overrides.client")]
    UserOverrides(#[source] document_store::StoreError),
    /// The file with this node's identity cannot be used.
    #[error(transparent)]
    Node(#[from] ring::NodeFileError),
    /// The node cannot join the cluster.
    #[error(transparent)]
    Ring(#[from] ring::StartRingError),
    /// TLS for connections to generators cannot be set up.
    #[error("metrics_generator_client.grpc_client_config")]
    GeneratorClient(#[source] node_client::ClientTlsError),
    /// A forwarder cannot be set up.
    #[error("distributor.forwarders")]
    Forwarders(#[source] forwarders::ForwarderStartError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// An address cannot be bound.
    #[error(transparent)]
    Ports(#[from] PortsError),
    /// Signal handlers cannot be installed.
    #[error("cannot listen for signals")]
    Signals(#[source] io::Error),
    /// The async runtime cannot be started.
    #[error("cannot start the runtime")]
    Runtime(#[source] io::Error),
}

impl StartError {
    /// Returns the exit code: 2 if flags or the configuration must be changed, 1 for any other
    /// reason.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::UserOverrides(document_store::StoreError::NoCopy(_)) => 1,
            Self::Config(_)
            | Self::Logging(_)
            | Self::RemoteWrite(_)
            | Self::Forwarders(_)
            | Self::GeneratorClient(_)
            | Self::UserOverrides(_) => 2,
            Self::DataDir(_)
            | Self::SpanStore(_)
            | Self::BlockStorage(_)
            | Self::Node(_)
            | Self::Ring(_)
            | Self::Ports(_)
            | Self::Signals(_)
            | Self::Runtime(_) => 1,
        }
    }

    /// Returns the message for the terminal, with all causes.
    pub fn report(&self) -> String {
        error_chain(self).to_string()
    }
}
