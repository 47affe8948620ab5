//! Settings of the service-graphs processor.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::remote_write::relabel::RelabelConfig;
use super::span_metrics::{FilterPolicy, exponential_buckets};
use crate::form::{FILTER_EXAMPLE, Group};
use crate::marks::{empty_inherits, example, names_attributes, tenants_may_set};

/// Default bucket bounds below Tempo's, in seconds. Most calls to databases and caches are this fast.
const FAST_BUCKETS: [f64; 5] = [0.002, 0.005, 0.01, 0.025, 0.05];

/// Settings of the service-graphs processor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ServiceGraphsConfig {
    /// How long one side of a request waits for the span of the other side. The processor `requests` waits as long
    /// for the spans of a trace. Default: 10s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub wait: Duration,
    /// Maximum number of spans that wait for their counterpart. Further spans are dropped and
    /// counted. Each takes about 130 bytes of memory. The processor `requests` keeps up to a quarter as many
    /// spans, and at least 16,384. Default: 1,000,000 (Tempo: 10,000).
    pub max_items: u64,
    /// Accepted for compatibility; one timer expires all edges. Has no effect.
    pub workers: u64,
    /// Whether a call counts if only one side has a span when `wait` is over. Its callee is the
    /// service that earlier calls showed behind the same target, or else an external node. Nested
    /// client spans then are one call. Default: true; false with `compatibility: tempo`.
    pub count_unpaired_calls: bool,
    /// Maximum number of spans that are kept for ten minutes after `wait`, so that a late counterpart
    /// does not count again. Beyond it, the oldest ones are forgotten. Default: 250,000.
    pub max_late_items: u64,
    /// Maximum number of external nodes that are named by their host. One service can bring a quarter
    /// of them. Further ones share the node `other`. Default: 200.
    pub max_external_nodes: u64,
    /// Maximum number of queues and databases with a node of their own. Calls to further ones count for
    /// their broker or server, such as `nats` or `postgresql@db-1`. As many nodes again can be named by
    /// `peer_attributes`; further ones share the node `other`. Names count after `relabel_configs`. 0 is no limit.
    /// Default: 250; 0 with `compatibility: tempo`.
    pub max_queues_and_databases: u64,
    /// Whether a span without a status fails by an HTTP status code from 500 or the attribute `error`,
    /// and a call does not fail by a response that its client did not get. Default: true; false with
    /// `compatibility: tempo`.
    pub use_http_status: bool,
    /// Upper bounds of the latency histogram buckets, in seconds. Default: 0.002, 0.005, 0.01, 0.025,
    /// 0.05, and 0.1 to 12.8, each twice the one before; with `compatibility: tempo` only those from
    /// 0.1.
    #[schemars(transform = tenants_may_set(Group::Histograms, "Buckets of the service graph"))]
    pub histogram_buckets: Vec<f64>,
    /// Attributes that become labels of the calls between services. Each dimension multiplies the number of series by
    /// the number of its values. Default: none.
    #[schemars(transform = tenants_may_set(Group::Labels, "Extra labels of the service graph"))]
    #[schemars(transform = names_attributes)]
    pub dimensions: Vec<String>,
    /// Rules that change labels before an edge is counted, so that series with the same result are
    /// added up. They cannot drop series. Default: none.
    pub relabel_configs: Vec<RelabelConfig>,
    /// Sides whose span names become the labels `client_span_name` and `server_span_name`. Default:
    /// none.
    pub span_name_labels: Vec<EdgeSide>,
    /// Whether each dimension becomes two labels, with the prefixes `client_` and `server_`.
    /// Default: false.
    #[schemars(transform = tenants_may_set(Group::ServiceGraph, "Separate labels for client and server"))]
    pub enable_client_server_prefix: bool,
    /// Whether the time between producer and consumer is recorded in a histogram. Default: false.
    #[schemars(transform = tenants_may_set(Group::ServiceGraph, "Measure the time in queues"))]
    pub enable_messaging_system_latency_histogram: bool,
    /// Whether edges to or from a system without spans, a virtual node, get the label `virtual_node`. Default: false.
    #[schemars(transform = tenants_may_set(Group::ServiceGraph, "Mark systems that send no spans"))]
    pub enable_virtual_node_label: bool,
    /// The spans without a counterpart that get a virtual node. Has no effect with
    /// `count_unpaired_calls`. Default: all.
    pub virtual_nodes: VirtualNodes,
    /// Whether edges get the label `failed`, as in the Collector's connector. Failed requests then
    /// have their own series. Default: false.
    pub enable_failed_label: bool,
    /// Whether a queue or topic is a node of its own between a producer and its consumers. Default:
    /// false.
    pub enable_messaging_system_nodes: bool,
    /// Span attributes that name the other side of a request if that is not instrumented. The first
    /// one with a value is used. Each also stands for its other names in the OpenTelemetry semantic
    /// conventions. Attributes of a server span that describe its own host are never used as its
    /// caller.
    #[schemars(transform = tenants_may_set(Group::ServiceGraph, "Names of systems that send no spans"))]
    #[schemars(transform = names_attributes)]
    pub peer_attributes: Vec<String>,
    /// Span attributes that identify a database. The first one with a value is used. Each also
    /// stands for its other names in the OpenTelemetry semantic conventions.
    pub database_name_attributes: Vec<String>,
    /// Whether `peer.service` and the server's address name a database before
    /// `database_name_attributes` do. Default: true.
    pub name_databases_by_peer: bool,
    /// Whether a database without `peer.service` is named by its system, its own name and its host, such
    /// as `postgresql/shop@db-1`. Default: true; false with `compatibility: tempo`.
    pub name_databases_by_system: bool,
    /// Name of the virtual node for a client span without a server span, if nothing else names its
    /// callee. Empty discards the span as unpaired. Default: `unknown`; empty with `compatibility:
    /// tempo`.
    pub unknown_server_name: String,
    /// Attribute with the sampling rate, as in span metrics. Default: `processor.span_multiplier_key`.
    #[schemars(transform = tenants_may_set(Group::Sampling, "Attribute with the sampling rate, only for the service graph"))]
    #[schemars(transform = empty_inherits, transform = names_attributes)]
    pub span_multiplier_key: String,
    /// Whether counts are scaled by the sampling probability in `tracestate`: its threshold
    /// `ot=th:`, or else the older exponent `ot=p:`. Default: `processor.enable_tracestate_span_multiplier`.
    #[schemars(transform = tenants_may_set(Group::Sampling, "Sampling rate from tracestate, only for the service graph"))]
    pub enable_tracestate_span_multiplier: bool,
    /// Filters for the spans that are counted. Default: `processor.filter_policies`.
    #[schemars(transform = tenants_may_set(Group::Filters, "Filters only for the service graph"))]
    #[schemars(transform = example(FILTER_EXAMPLE))]
    pub filter_policies: Vec<FilterPolicy>,
    /// Whether a duration of 0 s is recorded for a side that is not instrumented, as Tempo does.
    /// Default: false.
    pub observe_absent_side: bool,
    /// Whether metrics count unpaired and dropped spans. Default: false.
    pub enable_unpaired_metrics: bool,
    /// Whether a request to a database waits for a server span. Default: false.
    pub database_wait_for_server: bool,
    /// Whether a client and a server span are also paired if there are internal spans between them.
    /// Default: false.
    pub bridge_internal_spans: bool,
    /// Whether producers and consumers are also paired by span links. The first 128 links of a span
    /// are used. Default: true; false with `compatibility: tempo`.
    pub use_span_links: bool,
    /// Whether a span counts as a request if its parent span is in another service, whatever the
    /// span kinds are. Default:
    /// true; false with `compatibility: tempo`.
    pub pair_any_span_kind: bool,
}

/// One side of an edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EdgeSide {
    /// The caller.
    Client,
    /// The callee.
    Server,
}

/// The spans without a counterpart that get a virtual node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum VirtualNodes {
    /// Clients, producers, and servers and consumers without a parent.
    All,
    /// As in the Collector's connector: no producers and consumers, and a caller is always `user`.
    Connector,
    /// No spans.
    None,
}

impl VirtualNodes {
    /// Returns whether a span can get a virtual node.
    pub fn include(self, is_messaging: bool) -> bool {
        self == Self::All || self == Self::Connector && !is_messaging
    }
}

impl ServiceGraphsConfig {
    /// The path of `max_external_nodes` in a tenant's overrides.
    pub const MAX_EXTERNAL_NODES: &str =
        "metrics_generator.processor.service_graphs.max_external_nodes";
    /// The path of `max_queues_and_databases` in a tenant's overrides.
    pub const MAX_QUEUES_AND_DATABASES: &str =
        "metrics_generator.processor.service_graphs.max_queues_and_databases";

    /// Returns `virtual_nodes`, unless `count_unpaired_calls` takes precedence.
    pub fn effective_virtual_nodes(&self) -> VirtualNodes {
        if self.count_unpaired_calls {
            VirtualNodes::All
        } else {
            self.virtual_nodes
        }
    }

    /// Gives Tempo's defaults to the keys that are not set, for `compatibility: tempo`.
    pub fn apply_tempo_defaults(&mut self, is_set: impl Fn(&str) -> bool) {
        macro_rules! tempo {
            ($key:ident: $value:expr) => {
                if !is_set(stringify!($key)) {
                    self.$key = $value;
                }
            };
        }
        tempo!(histogram_buckets: tempo_buckets());
        tempo!(count_unpaired_calls: false);
        tempo!(max_queues_and_databases: 0);
        tempo!(use_http_status: false);
        tempo!(name_databases_by_system: false);
        tempo!(unknown_server_name: String::new());
        tempo!(use_span_links: false);
        tempo!(pair_any_span_kind: false);
    }
}

impl Default for ServiceGraphsConfig {
    fn default() -> Self {
        let names = |names: [&str; 3]| names.map(str::to_owned).into();
        Self {
            wait: Duration::from_secs(10),
            max_items: 1_000_000,
            workers: 10,
            count_unpaired_calls: true,
            max_late_items: 250_000,
            max_external_nodes: 200,
            max_queues_and_databases: 250,
            use_http_status: true,
            histogram_buckets: [&FAST_BUCKETS[..], &tempo_buckets()].concat(),
            dimensions: Vec::new(),
            relabel_configs: Vec::new(),
            virtual_nodes: VirtualNodes::All,
            span_name_labels: Vec::new(),
            enable_client_server_prefix: false,
            enable_messaging_system_latency_histogram: false,
            enable_virtual_node_label: false,
            enable_failed_label: false,
            enable_messaging_system_nodes: false,
            peer_attributes: names(["peer.service", "db.name", "db.system"]),
            database_name_attributes: names(["db.namespace", "db.name", "db.system"]),
            name_databases_by_peer: true,
            name_databases_by_system: true,
            unknown_server_name: "unknown".to_owned(),
            span_multiplier_key: String::new(),
            enable_tracestate_span_multiplier: false,
            filter_policies: Vec::new(),
            observe_absent_side: false,
            enable_unpaired_metrics: false,
            database_wait_for_server: false,
            bridge_internal_spans: false,
            use_span_links: true,
            pair_any_span_kind: true,
        }
    }
}

fn tempo_buckets() -> Vec<f64> {
    exponential_buckets(0.1, 8)
}
