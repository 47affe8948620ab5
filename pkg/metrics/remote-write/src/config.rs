//! The configuration of remote write: destinations and the spool.

use std::collections::BTreeMap;
use std::sync::Arc;

use settings::Secret;
pub use tenant_config::remote_write::auth::{Authorization, BasicAuth};
pub use tenant_config::remote_write::queue::{MetadataConfig, QueueConfig};
pub use tenant_config::remote_write::relabel::{RelabelAction, RelabelConfig};
pub use tenant_config::remote_write::tls::{TlsClientConfig, TlsVersion};
pub use tenant_config::remote_write::{
    Author, EndpointConfig, ExportProtocol, OtlpNames, ProtobufMessage, Temporality,
};

use crate::spool::SpoolConfig;

/// The configuration of remote write in this process.
#[derive(Clone, Debug, PartialEq)]
pub struct RemoteWriteConfig {
    /// Destinations whose settings are checked at the start. The settings of each tenant select which
    /// are used.
    pub endpoints: Vec<EndpointConfig>,

    /// Whether requests have the header `X-Scope-OrgID` with the tenant's id. Set it when
    /// multi-tenancy is on, unless `remote_write_add_org_id_header` is off. Default: false.
    pub add_org_id_header: bool,

    /// The write-ahead log on disk, where samples wait for their destinations.
    pub spool: SpoolConfig,
}

/// The destinations of a tenant's samples.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TenantDestinations {
    /// The destinations. Each gets all samples.
    pub endpoints: Arc<[EndpointConfig]>,
    /// Headers of all requests, which replace those of the endpoints. Headers that the protocol
    /// sets are ignored, with a warning.
    pub headers: BTreeMap<String, Secret>,
}
