//! The log level of nodes, and a change of it for a limited time: `/api/v1/log-level`.

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, VariantNames};

use crate::tenants::MissingNode;

/// The path of the route.
pub const LOG_LEVEL: &str = "/api/v1/log-level";

/// `PUT /api/v1/log-level`: a level for a limited time. It replaces an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogLevelRequest {
    /// The lowest level that is logged.
    pub level: LogLevel,
    /// The components that get the level. Default: all.
    #[serde(default)]
    pub components: Vec<LogComponent>,
    /// The time until the configured level returns, from `1s` to `24h`. Default: `15m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<String>,
}

/// `/api/v1/log-level`: the levels of nodes, after the change if there is one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct LogLevelResponse {
    /// The nodes that have responded, sorted by id.
    pub nodes: Vec<NodeLogLevel>,
    /// The other nodes. They may lack the change.
    pub missing: Vec<MissingNode>,
}

/// The log level of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct NodeLogLevel {
    /// The id of the node.
    pub node: String,
    /// The value of `RUST_LOG`, or else of `server.log_level`.
    pub configured: String,
    /// The level that is in force instead, if there is one.
    pub temporary: Option<TemporaryLogLevel>,
}

/// A level that ends by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct TemporaryLogLevel {
    /// The lowest level that is logged.
    pub level: LogLevel,
    /// The components that have the level; empty for all.
    pub components: Vec<LogComponent>,
    /// The time at which the configured level returns, in milliseconds since the Unix epoch.
    pub until_ms: i64,
    /// The seconds until then, rounded up.
    pub remaining_seconds: u64,
}

/// The severity of a log line.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    schemars::JsonSchema,
    Display,
    EnumString,
    VariantNames,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum LogLevel {
    /// Also the frequent decisions, such as each retry.
    Debug,
    /// Also rare events.
    Info,
    /// Also problems that spanmill has coped with.
    Warn,
    /// Only losses, and problems that need an operator.
    Error,
}

/// A part of spanmill that can have its own level.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    schemars::JsonSchema,
    Display,
    EnumString,
    VariantNames,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum LogComponent {
    /// Gossip, placement and calls between nodes.
    Cluster,
    /// The deletion of tenants.
    Deletion,
    /// Receivers, rejected pushes, routing and forwarders.
    Distributor,
    /// Instances of tenants, their collections and their limits.
    Generator,
    /// The choice of the generator that writes a tenant's series.
    Homes,
    /// Reading from Kafka.
    Kafka,
    /// The settings of tenants.
    Overrides,
    /// Storage of recent spans, and queries.
    RecentSpans,
    /// The spool, and requests to destinations.
    RemoteWrite,
    /// Connections and authentication.
    Server,
}

/// Returns the names of components for people: `all` for none.
pub fn component_names(components: &[LogComponent]) -> String {
    match components {
        [] => "all".to_owned(),
        some => Vec::from_iter(some.iter().map(ToString::to_string)).join(","),
    }
}
