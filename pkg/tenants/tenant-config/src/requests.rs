//! Settings of the processor `requests`, and the names of its series.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::form::{FILTER_EXAMPLE, Group, MAPPING_EXAMPLE};
use crate::marks::{empty_inherits, example, names_attributes, tenants_may_set};
use crate::remote_write::relabel::RelabelConfig;
use crate::span_metrics::{DimensionMapping, FilterPolicy, IntrinsicDimensions, SpanMetricsConfig};

/// The counter of requests.
pub const TOTAL: &str = "traces_requests_total";
/// The counter of failed requests.
pub const FAILED: &str = "traces_requests_failed_total";
/// The histogram of durations.
pub const DURATION: &str = "traces_requests_duration_seconds";

/// Settings of the processor `requests`. Without weights, it takes those of `span_metrics`, and nothing else.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RequestsConfig {
    /// Upper bounds of the histogram buckets, in seconds. Default: 0.002 to 16.384, each twice the one before.
    #[schemars(transform = tenants_may_set(Group::Histograms, "Buckets of requests"))]
    pub histogram_buckets: Vec<f64>,
    /// Attributes that become labels. They are read from the resource first, then from the span. Each dimension
    /// multiplies the number of series by the number of its values. Default: none.
    #[schemars(transform = tenants_may_set(Group::Labels, "Extra labels of requests"))]
    #[schemars(transform = names_attributes)]
    pub dimensions: Vec<String>,
    /// Label values for requests without the attribute of a dimension, by attribute. Default: none.
    pub dimension_defaults: BTreeMap<String, String>,
    /// Labels that combine several attributes. Default: none.
    #[schemars(transform = tenants_may_set(Group::CombinedLabels, "Combined labels of requests"))]
    #[schemars(transform = example(MAPPING_EXAMPLE))]
    pub dimension_mappings: Vec<DimensionMapping>,
    /// Rules that change labels before a request is counted, so that series with the same result are added
    /// up. They see resource attributes as `__resource_<label>`, and cannot drop series. Default: none.
    pub relabel_configs: Vec<RelabelConfig>,
    /// Maximum number of exemplars of a histogram in one collection or scrape. Those of the slowest
    /// buckets are kept, and 0 sends none. Default: one for each classic bucket, and one for a native histogram.
    pub max_exemplars_per_series: Option<usize>,
    /// Attribute with the sampling rate. Its value is the share of spans that were kept, such as
    /// 0.05, or N for "1 of N", such as 20. Default: `processor.span_multiplier_key`, or else that of span metrics
    /// unless this block enables the `tracestate`.
    #[schemars(transform = tenants_may_set(Group::Sampling, "Attribute with the sampling rate, only for requests"))]
    #[schemars(transform = empty_inherits, transform = names_attributes)]
    pub span_multiplier_key: String,
    /// Whether counts are scaled by the sampling probability in `tracestate`. Default:
    /// `processor.enable_tracestate_span_multiplier`, or else as in span metrics unless this block names an attribute.
    #[schemars(transform = tenants_may_set(Group::Sampling, "Sampling rate from tracestate, only for requests"))]
    pub enable_tracestate_span_multiplier: bool,
    /// Filters for the requests that are counted. A request must pass all of them. Default:
    /// `processor.filter_policies`.
    #[schemars(transform = tenants_may_set(Group::Filters, "Filters only for requests"))]
    #[schemars(transform = example(FILTER_EXAMPLE))]
    pub filter_policies: Vec<FilterPolicy>,
}

impl Default for RequestsConfig {
    fn default() -> Self {
        Self {
            histogram_buckets: SpanMetricsConfig::default().histogram_buckets,
            dimensions: Vec::new(),
            dimension_defaults: BTreeMap::new(),
            dimension_mappings: Vec::new(),
            relabel_configs: Vec::new(),
            max_exemplars_per_series: None,
            span_multiplier_key: String::new(),
            enable_tracestate_span_multiplier: false,
            filter_policies: Vec::new(),
        }
    }
}

impl RequestsConfig {
    /// Returns the settings with which the code of span metrics makes, checks and reads these series.
    pub fn as_span_metrics(&self) -> SpanMetricsConfig {
        let own = self.clone();
        SpanMetricsConfig {
            namespace: String::new(),
            calls_metric_name: TOTAL.to_owned(),
            duration_metric_name: DURATION.to_owned(),
            span_name_label: "endpoint".to_owned(),
            intrinsic_dimensions: IntrinsicDimensions {
                span_kind: false,
                status_code: false,
                ..IntrinsicDimensions::default()
            },
            histogram_buckets: own.histogram_buckets,
            dimensions: own.dimensions,
            dimension_defaults: own.dimension_defaults,
            dimension_mappings: own.dimension_mappings,
            relabel_configs: own.relabel_configs,
            max_exemplars_per_series: own.max_exemplars_per_series,
            span_multiplier_key: own.span_multiplier_key,
            enable_tracestate_span_multiplier: own.enable_tracestate_span_multiplier,
            filter_policies: own.filter_policies,
            ..SpanMetricsConfig::default()
        }
    }
}
