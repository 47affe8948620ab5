//! What a tenant's services do: the responses of `/api/v1/service-map`, `/api/v1/services` and
//! `/api/v1/service`.
//!
//! Rates and quantiles cover `period_seconds` before `until_ms`. Quantiles are interpolated
//! within a histogram bucket, as Prometheus' `histogram_quantile` does it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::problems::Verdict;
use crate::tenants::MissingNode;

/// `/api/v1/service-map` and `/api/v1/services`: all services, and the calls between them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServicesResponse {
    /// The tenant's id.
    pub tenant: String,
    /// The end of the period that the numbers cover, in milliseconds since the Unix epoch; none before
    /// the first collection.
    pub until_ms: Option<i64>,
    /// The length of that period.
    pub period_seconds: f64,
    /// Whether any span of the tenant has arrived since the process started.
    pub has_spans: bool,
    /// Spans that were rejected because of their time: in the last five minutes, or since the start
    /// if there are no services.
    #[serde(default)]
    pub time_rejections: TimeRejections,
    /// The problems, as in `/api/v1/problems`.
    #[serde(default)]
    pub verdict: Verdict,
    /// Services, databases, queues and external callers, by name.
    pub services: Vec<ServiceSummary>,
    /// Calls between them. Empty in the response of `/api/v1/services`.
    pub edges: Vec<EdgeSummary>,
    /// Services and edges that are not listed, because the history is full.
    pub left_out: u64,
    /// Nodes of the cluster whose spans are not included.
    #[serde(default)]
    pub missing: Vec<MissingNode>,
}

/// When spans were last rejected because of their time, in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimeRejections {
    /// The arrival of the last span that ended too long ago or in the future.
    pub late_ms: Option<i64>,
    /// The arrival of the last span without an end time.
    pub without_time_ms: Option<i64>,
    /// The tenant's `ingestion_time_range_slack`, such as `10m`.
    pub slack: String,
}

impl TimeRejections {
    /// Returns whether no span was rejected.
    pub fn is_empty(&self) -> bool {
        self.late_ms.is_none() && self.without_time_ms.is_none()
    }
}

/// The kind of a node on the map.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum NodeKind {
    /// A service that sends spans.
    #[default]
    Service,
    /// A database that a service calls.
    Database,
    /// A message queue or topic.
    Queue,
    /// A caller or a called service that sends no spans.
    External,
}

/// One service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceSummary {
    /// Its `service.name`, or the name of the database, queue or external system. With `separate_namespaces`,
    /// a service that has a `service.namespace` is named `NAMESPACE/NAME`.
    pub name: String,
    /// Its `service.namespace`, or else its `k8s.namespace.name`; empty if it has neither.
    #[serde(default)]
    pub namespace: String,
    /// Its kind.
    pub kind: NodeKind,
    /// Requests that it served. A system without spans, such as a database, has the requests
    /// that services sent to it or received from it.
    pub requests: RequestStats,
    /// Why no edge leads to or from it; none if one does.
    pub unconnected: Option<Unconnected>,
    /// The last hour.
    pub history: RequestHistory,
}

/// Why a service has no edges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Unconnected {
    /// The tenant has no `service-graphs` processor.
    ProcessorOff,
    /// The service sends only `INTERNAL` spans, which are neither the client nor the server of a
    /// call.
    OnlyInternalSpans,
    /// The other side of its calls did not arrive, or its trace ids or parent ids do not match.
    Unpaired,
}

/// Requests, errors and durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RequestStats {
    /// Requests per second.
    pub per_second: f64,
    /// Failed requests per second.
    pub errors_per_second: f64,
    /// Whether span statuses, and therefore the exported series, give another number of failures: they
    /// include answers such as 404, or lack server errors without a status. For a service, all its spans count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub differs_from_status: bool,
    /// The mean duration in seconds; none without requests or without a histogram.
    #[serde(default)]
    pub mean_seconds: Option<f64>,
    /// The upper bound of the lowest histogram bucket in seconds. A quantile up to this bound is
    /// a guess: show "less than" this bound, or the mean, instead.
    #[serde(default)]
    pub lowest_bound_seconds: Option<f64>,
    /// The median duration in seconds; none without requests or without a histogram.
    pub p50_seconds: Option<f64>,
    /// The duration that 95 % of requests do not exceed.
    pub p95_seconds: Option<f64>,
    /// The duration that 99 % of requests do not exceed.
    pub p99_seconds: Option<f64>,
    /// The quantiles that are above the highest bound of the histogram. Their value is that bound:
    /// show "more than" it.
    #[serde(default)]
    pub above_highest_bound: AboveHighestBound,
}

/// Whether each quantile is above the highest bound of its histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AboveHighestBound {
    /// The median.
    pub p50: bool,
    /// The 95th percentile.
    pub p95: bool,
    /// The 99th percentile.
    pub p99: bool,
}

/// What a histogram says about a quantile, in seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Quantile {
    /// It is in the lowest bucket, which has this bound.
    Below(f64),
    /// It is interpolated between two bounds.
    About(f64),
    /// It is above the highest bound.
    Above(f64),
}

impl RequestStats {
    /// Returns the median; `None` without requests or without a histogram.
    pub fn p50(&self) -> Option<Quantile> {
        Some(self.quantile(self.p50_seconds?, self.above_highest_bound.p50))
    }

    /// Returns the 95th percentile in the same way.
    pub fn p95(&self) -> Option<Quantile> {
        Some(self.quantile(self.p95_seconds?, self.above_highest_bound.p95))
    }

    /// Returns the 99th percentile in the same way.
    pub fn p99(&self) -> Option<Quantile> {
        Some(self.quantile(self.p99_seconds?, self.above_highest_bound.p99))
    }

    fn quantile(&self, seconds: f64, is_above: bool) -> Quantile {
        match self.lowest_bound_seconds {
            _ if is_above => Quantile::Above(seconds),
            Some(bound) if seconds <= bound => Quantile::Below(bound),
            _ => Quantile::About(seconds),
        }
    }
}

/// Values at regular intervals, oldest first: of the last hour, or since the first value of any
/// service. All lists have the same length.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RequestHistory {
    /// Seconds between two values.
    pub step_seconds: f64,
    /// Requests per second; none where there is no data.
    pub per_second: Vec<Option<f64>>,
    /// Failed requests per second.
    pub errors_per_second: Vec<Option<f64>>,
    /// The duration that 95 % of requests did not exceed, in seconds.
    pub p95_seconds: Vec<Option<f64>>,
    /// Whether that duration was above the highest bound of the histogram, and so above the value.
    #[serde(default)]
    pub p95_above_highest_bound: Vec<bool>,
}

/// Calls from one service to another.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EdgeSummary {
    /// The name of the caller.
    pub client: String,
    /// The name of the called service.
    pub server: String,
    /// The label `connection_type`: `database`, `messaging_system`, `virtual_node`, or empty
    /// for a call between two services.
    pub connection_type: String,
    /// Calls; durations are those that the server measured, or the client if the server
    /// sends no spans.
    pub requests: RequestStats,
}

/// `/api/v1/service?name=NAME`: one service in detail.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceResponse {
    /// The tenant's id.
    pub tenant: String,
    /// The end of the period that the numbers cover, in milliseconds since the Unix epoch.
    pub until_ms: Option<i64>,
    /// The length of that period.
    pub period_seconds: f64,
    /// The service itself.
    pub service: ServiceSummary,
    /// Its operations, busiest first.
    pub endpoints: Vec<EndpointSummary>,
    /// Endpoints that are not listed, because the history is full.
    pub left_out: u64,
    /// Edges from its callers.
    pub callers: Vec<EdgeSummary>,
    /// Edges to what it calls.
    pub callees: Vec<EdgeSummary>,
    /// Its processes and their hosts. Needs `span_metrics.enable_target_info`.
    pub instances: Vec<InstanceSummary>,
    /// Whether `enable_target_info` is on, so that `instances` can have entries.
    pub has_target_info: bool,
    /// Recent traces, failed ones first, then the slowest.
    pub traces: Vec<TraceSummary>,
    /// Present if the edges to it have calls or failures that its requests lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discrepancy: Option<Discrepancy>,
    /// A PromQL query for each chart.
    pub queries: Vec<PromqlQuery>,
    /// Nodes of the cluster whose spans are not included.
    #[serde(default)]
    pub missing: Vec<MissingNode>,
}

/// A lasting difference between the calls that a service has answered and its requests, in all environments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Discrepancy {
    /// Whether the numbers count only failed calls and failed requests.
    pub is_of_failures: bool,
    /// The time that the numbers cover, in seconds.
    pub period_seconds: f64,
    /// The number of calls from other services.
    pub calls: f64,
    /// The number of requests.
    pub requests: f64,
}

/// One operation of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EndpointSummary {
    /// The span name.
    pub name: String,
    /// The span kind, such as `SPAN_KIND_SERVER`; empty if the tenant has no such label.
    pub kind: String,
    /// Spans of that name and kind.
    pub requests: RequestStats,
    /// Whether its spans are requests of the service. If this is missing, those of servers and consumers are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_request: Option<bool>,
}

impl EndpointSummary {
    /// Returns whether work enters the service by its spans. Without the label `span_kind`, all spans count.
    pub fn has_requests(&self) -> bool {
        let is_served = matches!(&*self.kind, "" | "SPAN_KIND_SERVER" | "SPAN_KIND_CONSUMER");
        self.is_request.unwrap_or(is_served)
    }
}

/// One process of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct InstanceSummary {
    /// The label `instance`: `service.instance.id`.
    pub instance: String,
    /// The resource attribute `host.name`; empty if it is unknown.
    pub host: String,
}

/// A trace that an exemplar names.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TraceSummary {
    /// The trace id, 32 hexadecimal digits.
    pub trace_id: String,
    /// The name of the span.
    pub endpoint: String,
    /// The duration of the span.
    pub seconds: f64,
    /// Whether the span failed.
    pub is_error: bool,
    /// The end of the span, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Its URL in the trace store; none without `ui.trace_url`.
    pub url: Option<String>,
}

/// A PromQL query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PromqlQuery {
    /// The title of its chart: one of the constants below, or other text.
    pub title: String,
    /// The query.
    pub promql: String,
}

impl PromqlQuery {
    /// The title of the query behind `per_second`.
    pub const REQUESTS: &str = "Requests per second";
    /// The title of the query behind `errors_per_second`.
    pub const ERRORS: &str = "Errors per second";
    /// The title of the query behind `p95_seconds`.
    pub const P95: &str = "95th percentile of durations";
}
