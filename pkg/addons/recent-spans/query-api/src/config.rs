//! The `query_frontend` block: limits of queries over recent spans.

use std::time::Duration;

use query_syntax::MAX_QUERY_BYTES;
use scheduler::JobClass;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traceql::metrics::time_range::MAX_STEPS;

/// The time limit for jobs and other nodes if `api_timeout` is 0.
const NO_TIMEOUT: Duration = Duration::from_secs(600);

/// Limits of TraceQL queries. Other keys that Tempo has here are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "QueryFrontend")]
pub struct QueryFrontendConfig {
    /// Maximum duration of a query. 0 means 10 minutes. Default: 30s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub api_timeout: Duration,
    /// Maximum length of a query in bytes; at most 131072. Default: 131072.
    pub max_query_expression_size_bytes: usize,
    /// Whether a request can name several tenants, as in `X-Scope-OrgID: a|b`. Default: true.
    pub multi_tenant_queries_enabled: bool,
    /// Limits of queries that calculate values over time.
    pub metrics: MetricsQueryConfig,
    /// Limits of searches.
    pub search: SearchConfig,
}

/// Limits of queries that calculate values over time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "QueryFrontendMetrics")]
pub struct MetricsQueryConfig {
    /// Maximum time range. 0 means no limit. Default: 3h.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub max_duration: Duration,
    /// Maximum number of steps in a time range; at most 10000. Default: 10000.
    pub max_intervals: u64,
    /// Maximum number of exemplars in a response. Default: 100.
    pub max_exemplars: usize,
    /// Maximum number of series in a response. A response with fewer series than it should have says so.
    /// 0 means that only memory limits them. Default: 0.
    pub max_response_series: usize,
    /// Whether a query succeeds although a generator, the bucket or a file cannot be read. Grafana shows such a
    /// result without a warning. The parameter `partial` of a request overrides this. Default: false.
    pub partial_results: bool,
}

/// Limits of searches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "QueryFrontendSearch")]
pub struct SearchConfig {
    /// Number of traces in a response if the request does not say it. Default: 20.
    pub default_result_limit: usize,
    /// Maximum number of traces in a response. 0 means the default. Default: 10000.
    pub max_result_limit: usize,
    /// Maximum number of spans for each trace. Default: 100.
    pub max_spans_per_span_set: usize,
}

impl QueryFrontendConfig {
    /// Returns the limits of a request to the query API.
    pub fn job_class(&self) -> JobClass {
        JobClass {
            name: "query",
            time_limit: if self.api_timeout.is_zero() {
                NO_TIMEOUT
            } else {
                self.api_timeout
            },
            time_limit_name: "query_frontend.api_timeout",
            ..JobClass::REQUEST
        }
    }
}

impl Default for QueryFrontendConfig {
    fn default() -> Self {
        Self {
            api_timeout: Duration::from_secs(30),
            max_query_expression_size_bytes: MAX_QUERY_BYTES,
            multi_tenant_queries_enabled: true,
            metrics: MetricsQueryConfig::default(),
            search: SearchConfig::default(),
        }
    }
}

impl Default for MetricsQueryConfig {
    fn default() -> Self {
        Self {
            max_duration: Duration::from_secs(3 * 3_600),
            max_intervals: MAX_STEPS,
            max_exemplars: 100,
            max_response_series: 0,
            partial_results: false,
        }
    }
}

impl Default for SearchConfig {
    fn default() -> Self {
        Self {
            default_result_limit: 20,
            max_result_limit: 10_000,
            max_spans_per_span_set: 100,
        }
    }
}
