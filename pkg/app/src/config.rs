//! The configuration file: one YAML file whose keys follow Tempo's.

use std::path::PathBuf;
use std::time::Duration;

use block_storage::BlockStorageConfig;
use distributor::DistributorConfig;
use document_store::config::Backend;
pub use http_api::ui_config::UiConfig;
use node::GeneratorConfig;
use node_client::MetricsGeneratorClientConfig;
use overrides::{Compatibility, OverridesConfig};
pub use query_api::config::QueryFrontendConfig;
use ring::config::MemberlistConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use server::{AuthenticationConfig, NodeAuthentication, NodeAuthenticationConfig};
use settings::{ByteSize, Entry, Node, Problem, Problems};

pub mod ignored_tempo_settings;
mod kafka_checks;
mod load_config;
mod missing_values;
mod options;
mod server_config;
mod target;
mod wrong_file;

pub(crate) use self::kafka_checks::HAS_KAFKA;
pub(crate) use self::load_config::{Draft, located};
pub use self::load_config::{FlagSetting, Loaded};
pub use self::options::Options;
pub use self::server_config::{ServerConfig, ServerTlsConfig};
pub use self::target::{Target, UnknownTarget};

/// The configuration without a file: everything in one process, without tenants.
const BUILT_IN: &str = include_str!("../../../config/single-process.yaml");

/// Minimum of [`AppConfig::shutdown_deadline`]. Closing the listeners alone may take this long.
const MIN_SHUTDOWN_DEADLINE: Duration = Duration::from_secs(1);

/// Minimum of [`AppConfig::memory_limit`]. A process needs almost as much to start.
const MIN_MEMORY_LIMIT: ByteSize = ByteSize::mib(64);

/// All settings that are fixed while the process runs. Settings of Tempo that do not apply to
/// spanmill are ignored, each with a warning.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppConfig {
    /// Components that run in this process: `all`, `distributor`, `generator` or `querier`.
    /// Default: all.
    #[schemars(with = "String")]
    pub target: Target,

    /// Whether each request must name its tenant in the header `X-Scope-OrgID`. Otherwise all spans
    /// belong to the tenant `single-tenant`. Default: false.
    #[serde(alias = "auth_enabled")]
    pub multitenancy_enabled: bool,

    /// Prefix of the paths `/metrics/generated` and below, `/api/overrides` and Tempo's APIs, such
    /// as `/tempo`. As in Tempo, the paths for operators have no prefix: `/ready`, `/metrics` and
    /// `/status`. Default: empty.
    pub http_api_prefix: String,

    /// Whether `/metrics` also has spanmill's own metrics under Tempo's names, for dashboards and
    /// alerts that were made for Tempo. The values are the same. Without them, the page is half as
    /// long. Default: true.
    pub tempo_metric_names: bool,

    /// Whether `/metrics` has all series of each tenant, about 130. Otherwise it has about 15 for a
    /// healthy tenant, further ones for its failures, and totals of all tenants for most of the rest.
    /// The shipped alerts and dashboards work with both. Default: true.
    pub detailed_tenant_metrics: bool,

    /// Delay at the start of a shutdown. Readiness and gRPC health checks already fail, but spans
    /// are still accepted, so that load balancers have time to stop sending. Default: 0s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub shutdown_delay: Duration,

    /// Maximum duration of a shutdown after `shutdown_delay`; at least 1s. Requests in flight get
    /// at most half of it. Keep the sum of both below the time after which your orchestrator kills
    /// the process. Default: 30s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub shutdown_deadline: Duration,

    /// Maximum memory of the process; at least 64MiB. 0 means 90 % of the lowest limit of its cgroups,
    /// or else of the machine's memory, and follows when that changes.
    /// Requests in flight may use an eighth of it. When memory use comes
    /// close to the limit, some or all requests of the tenants with the most series and waiting
    /// spans are rejected. Clients may retry them. Default: 0.
    pub memory_limit: ByteSize,

    /// Listeners and logging.
    pub server: ServerConfig,

    /// Web pages.
    pub ui: UiConfig,

    /// Who may use this process. Default: everyone who can reach a listener.
    pub authentication: AuthenticationConfig,

    /// Where data is stored.
    pub storage: StorageConfig,

    /// How spans are received.
    pub distributor: DistributorConfig,

    /// How metrics are generated from spans, and where they are sent.
    pub metrics_generator: GeneratorConfig,

    /// Limits of queries over recent spans.
    pub query_frontend: QueryFrontendConfig,

    /// How distributors of a cluster connect to its generators.
    pub metrics_generator_client: MetricsGeneratorClientConfig,

    /// How the nodes of a cluster find each other.
    pub memberlist: MemberlistConfig,

    /// How the nodes of a cluster authenticate each other.
    pub node_authentication: NodeAuthenticationConfig,

    /// Where the settings of tenants come from.
    pub overrides: OverridesConfig,
}

impl Default for AppConfig {
    fn default() -> Self {
        Self {
            target: Target::default(),
            multitenancy_enabled: false,
            http_api_prefix: String::new(),
            tempo_metric_names: true,
            detailed_tenant_metrics: true,
            shutdown_delay: Duration::ZERO,
            shutdown_deadline: Duration::from_secs(30),
            memory_limit: ByteSize::default(),
            server: ServerConfig::default(),
            ui: UiConfig::default(),
            authentication: AuthenticationConfig::default(),
            storage: StorageConfig::default(),
            distributor: DistributorConfig::default(),
            metrics_generator: GeneratorConfig::default(),
            query_frontend: QueryFrontendConfig::default(),
            metrics_generator_client: MetricsGeneratorClientConfig::default(),
            memberlist: MemberlistConfig::default(),
            node_authentication: NodeAuthenticationConfig::default(),
            overrides: OverridesConfig::default(),
        }
    }
}

/// Where data is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Storage")]
pub struct StorageConfig {
    /// Data directory. Only one process may use it at a time. Default: `./data`.
    pub path: PathBuf,
    /// Object storage for the spans of tenants with `flush_to_storage`.
    pub recent_spans: BlockStorageConfig,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            path: PathBuf::from("./data"),
            recent_spans: BlockStorageConfig::default(),
        }
    }
}

impl AppConfig {
    /// Returns the settings in force as YAML, without secrets.
    ///
    /// # Errors
    ///
    /// If a value cannot be written as YAML.
    pub fn to_yaml(&self) -> Result<String, Problems> {
        settings::to_yaml(self)
    }

    /// Returns the settings that differ from their defaults as YAML, without secrets.
    ///
    /// # Errors
    ///
    /// If a value cannot be written as YAML.
    pub fn difference_to_yaml(&self) -> Result<String, Problems> {
        settings::diff_from_defaults(self, &Self::default())
    }

    /// Returns whether the process belongs to a cluster. A single process needs no cluster settings and
    /// opens no gossip port.
    pub(crate) fn is_clustered(&self) -> bool {
        self.target != Target::All || !self.memberlist.join_members.is_empty()
    }

    /// Returns the instance id of a generator outside a cluster: the configured one, or the host name.
    pub fn instance_id(&self) -> String {
        self.metrics_generator
            .named_instance()
            .map_or_else(host_name, str::to_owned)
    }

    /// Sets `metrics_ingestion_time_range_slack` to the accurate default if there is a required
    /// forwarder, so that it also holds for `compatibility: tempo` and for query metrics. While the
    /// forwarder's endpoint is down, requests are rejected, and clients send the spans again later.
    fn raise_slack_for_forwarders(&self, root: &mut Node) {
        const BLOCK: &str = "metrics_generator";
        const SLACK: &str = "metrics_ingestion_time_range_slack";

        let mut forwarders = self.distributor.forwarders.iter();
        if root.get_path(&[BLOCK, SLACK]).is_none() && forwarders.any(|one| one.required) {
            let text = format!("{}s", Compatibility::Accurate.slack().as_secs());
            let slack = Node::from_json(&text.into(), root.locate("distributor.forwarders"));
            root.insert_below(&[BLOCK], Entry::new(SLACK, slack));
        }
    }

    /// Validates the settings beyond what their types check. Problems have paths from the top of
    /// the file.
    fn validate(&self) -> Vec<Problem> {
        let mut problems = self.server.validate();
        problems.extend(self.ui.validate());
        problems.extend(self.storage.recent_spans.validate());
        problems.extend(self.authentication.validate("authentication"));
        problems.extend(self.distributor.validate());
        problems.extend(self.metrics_generator.validate());
        problems.extend(self.metrics_generator_client.validate());
        problems.extend(self.memberlist.validate());
        problems.extend(self.node_authentication.validate("node_authentication"));
        problems.extend(self.overrides.validate());
        problems.extend(self.udp_with_authentication());
        problems.extend(self.missing_node_authentication());
        problems.extend(self.operator_api_without_shared_store());
        if self.distributor.tenant.is_by_attribute() && !self.multitenancy_enabled {
            problems.push(Problem::new(
                "distributor.tenant.from",
                "is attribute, but all spans belong to one tenant; set multitenancy_enabled: true",
            ));
        }
        let prefix = &self.http_api_prefix;
        if !prefix.is_empty() && !is_prefix(prefix) {
            problems.push(Problem::new(
                "http_api_prefix",
                format!("{prefix:?} is not accepted; expected a path such as /tempo"),
            ));
        }
        if self.shutdown_deadline < MIN_SHUTDOWN_DEADLINE {
            problems.push(Problem::new(
                "shutdown_deadline",
                "is below the minimum of 1s: nothing could be collected or sent",
            ));
        }
        if self.memory_limit != ByteSize::default() && self.memory_limit < MIN_MEMORY_LIMIT {
            problems.push(Problem::new(
                "memory_limit",
                format!(
                    "{} is below the minimum of {MIN_MEMORY_LIMIT}",
                    self.memory_limit
                ),
            ));
        }
        if self.storage.path.as_os_str().is_empty() {
            problems.push(Problem::new("storage.path", "may not be empty"));
        }
        problems
    }

    /// Reports a cluster in which each node would have its own overrides of the operator.
    fn operator_api_without_shared_store(&self) -> Option<Problem> {
        let store = &self.overrides.user_configurable_overrides.client;
        let path = &store.local.path;
        let is_separate = store.backend == Backend::Local
            && (path.as_os_str().is_empty() || path.starts_with(&self.storage.path));
        (self.overrides.operator_api.enabled && is_separate && self.is_clustered()).then(|| {
            Problem::new(
                "overrides.operator_api.enabled",
                "needs a store that all nodes share, or a change would only apply on the node that receives it: \
                 set overrides.user_configurable_overrides.client to a bucket, or to a shared directory outside \
                 storage.path",
            )
        })
    }

    /// Reports UDP receivers together with authentication: datagrams carry no credentials.
    fn udp_with_authentication(&self) -> impl Iterator<Item = Problem> {
        let jaeger = self.distributor.receivers.jaeger.iter();
        let over_udp = jaeger
            .filter(|_| self.authentication.is_on())
            .flat_map(|jaeger| {
                [
                    ("thrift_compact", jaeger.protocols.thrift_compact.is_some()),
                    ("thrift_binary", jaeger.protocols.thrift_binary.is_some()),
                ]
            });
        over_udp.filter(|(_, is_set)| *is_set).map(|(name, _)| {
            Problem::new(
                format!("distributor.receivers.jaeger.protocols.{name}"),
                "datagrams carry no credentials, which authentication requires; remove either, \
                 or let agents send over grpc or thrift_http",
            )
        })
    }

    /// Reports a cluster without node authentication if clients must authenticate. Anyone could
    /// pretend to be a node.
    fn missing_node_authentication(&self) -> Option<Problem> {
        let is_open = self.authentication.is_on()
            && self.is_clustered()
            && !NodeAuthentication::new(&self.node_authentication).is_on();
        is_open.then(|| {
            Problem::new(
                "node_authentication",
                "is empty although clients must authenticate: anyone who can reach the internal \
                 gRPC port could push as any tenant; set the same token on all nodes, or \
                 certificate_names",
            )
        })
    }

    fn without_effect(&self) -> impl Iterator<Item = String> {
        let of_generator = self.metrics_generator.without_effect();
        self.distributor
            .without_effect()
            .into_iter()
            .chain(of_generator)
    }
}

/// Returns whether a text is a plain path for the router: no patterns, no query, no empty segments.
fn is_prefix(path: &str) -> bool {
    let is_part = |part: &str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
        !part.is_empty() && part.bytes().all(is_plain)
    };
    path.strip_prefix('/')
        .is_some_and(|rest| rest.split('/').all(is_part))
}

/// Returns the host name of this machine.
pub(crate) fn host_name() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
    host.map_or_else(|_| "localhost".to_owned(), |host| host.trim().to_owned())
}

#[cfg(test)]
mod tests;
