//! Settings of the span-metrics processor, and filter policies.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize};

use super::metric_names::{HistogramUnit, MetricNames};
use super::remote_write::relabel::RelabelConfig;
use crate::form::{FILTER_EXAMPLE, Group, MAPPING_EXAMPLE};
use crate::marks::{
    empty_inherits, example, names_attributes, names_resource_attributes, tenants_may_set,
};

/// Settings of the span-metrics processor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SpanMetricsConfig {
    /// Preset for the names of metrics and labels, the unit and the buckets. It replaces the defaults
    /// of the keys below; a key that is set wins. Default: tempo.
    pub metric_names: MetricNames,
    /// Prefix of the names of calls, durations, sizes and events; empty for none. `.` and `-` become
    /// `_`. Default: `traces_spanmetrics`.
    pub namespace: String,
    /// Name of the counter of spans, after the namespace. Default: `calls_total`.
    pub calls_metric_name: String,
    /// Name of the histogram of durations, after the namespace. Default: `latency`.
    pub duration_metric_name: String,
    /// Name of the counter of span events, after the namespace. Default: `events_total`.
    pub events_metric_name: String,
    /// Name of the target info. It has no namespace. Default: `traces_target_info`.
    pub target_info_metric_name: String,
    /// Name of the label with `service.name`. Default: `service`.
    pub service_label: String,
    /// Name of the label with the name of the span. Default: `span_name`.
    pub span_name_label: String,
    /// Unit of the durations. Default: s.
    pub histogram_unit: HistogramUnit,
    /// Upper bounds of the latency histogram buckets, in seconds, whatever `histogram_unit` is. They
    /// apply to every subprocessor. Default: 0.002 to 16.384, each twice the one before.
    #[schemars(transform = tenants_may_set(Group::Histograms, "Buckets of span metrics"))]
    pub histogram_buckets: Vec<f64>,
    /// Attributes that become labels. They are read from the resource first, then from the span.
    /// `otel.scope.name` and `otel.scope.version` stand for name and version of the instrumentation
    /// scope. Each dimension multiplies the number of series by the number of its values. Default:
    /// none.
    #[schemars(transform = tenants_may_set(Group::Labels, "Extra labels of span metrics"))]
    #[schemars(transform = names_attributes)]
    pub dimensions: Vec<String>,
    /// Further dimensions of the counter of spans only. Default: none.
    pub calls_dimensions: Vec<String>,
    /// Further dimensions of the histogram of durations only. Default: none.
    pub histogram_dimensions: Vec<String>,
    /// Label values for spans without the attribute of a dimension, by attribute. Default: none.
    pub dimension_defaults: BTreeMap<String, String>,
    /// Dimensions that do not become labels: `service.name`, `span.name`, `span.kind`, `status.code`,
    /// or an attribute in a list of dimensions. Default: none.
    pub exclude_dimensions: Vec<String>,
    /// Whether dimensions are read from the span first, then from the resource. Default: false.
    pub prefer_span_attributes: bool,
    /// Counter of span events, such as exceptions.
    pub events: EventsConfig,
    /// Maximum number of exemplars of a histogram in one collection or scrape. Those of the slowest
    /// buckets are kept, and 0 sends none. A native histogram has up to one for each power of two.
    /// Default: one for each classic bucket, and one for a native histogram.
    pub max_exemplars_per_series: Option<usize>,
    /// Span fields that become labels.
    #[schemars(transform = tenants_may_set(Group::BuiltInLabels, "Label"))]
    pub intrinsic_dimensions: IntrinsicDimensions,
    /// Labels that combine several attributes. Default: none.
    #[serde(alias = "dimension_mapings")]
    #[schemars(transform = tenants_may_set(Group::CombinedLabels, "Combined labels of span metrics"))]
    #[schemars(transform = example(MAPPING_EXAMPLE))]
    pub dimension_mappings: Vec<DimensionMapping>,
    /// Rules that change labels before a span is counted, so that series with the same result are added
    /// up. They see resource attributes as `__resource_<label>`, and cannot drop series. Default: none.
    pub relabel_configs: Vec<RelabelConfig>,
    /// Rules that change the labels of the target info. Default: none.
    pub target_info_relabel_configs: Vec<RelabelConfig>,
    /// Whether the metric `traces_target_info` is generated, which has the resource attributes of each process as
    /// labels. Default: false.
    #[schemars(transform = tenants_may_set(Group::Hosts, "Metric with resource attributes"))]
    pub enable_target_info: bool,
    /// Resource attributes that `traces_target_info` omits. Default: none.
    #[schemars(transform = tenants_may_set(Group::Hosts, "Resource attributes to leave out"))]
    #[schemars(transform = names_resource_attributes)]
    pub target_info_excluded_dimensions: Vec<String>,
    /// Resource attributes that tell processes apart. The target info has no others, and series have
    /// `instance` only if `service.instance.id` is among them. Default: all.
    pub resource_metrics_key_attributes: Vec<String>,
    /// Whether series have the label `job` also without `enable_target_info`. Default: false.
    pub enable_job_label: bool,
    /// Whether series that have the label `job` also have `instance`. This includes
    /// `traces_target_info` itself. Default: true.
    #[schemars(transform = tenants_may_set(Group::Hosts, "Label for each process"))]
    pub enable_instance_label: bool,
    /// Attribute with the sampling rate. Its value is the share of spans that were kept, such as
    /// 0.05, or N for "1 of N", such as 20. Default: `processor.span_multiplier_key`.
    #[schemars(transform = tenants_may_set(Group::Sampling, "Attribute with the sampling rate, only for span metrics"))]
    #[schemars(transform = empty_inherits, transform = names_attributes)]
    pub span_multiplier_key: String,
    /// Whether counts are scaled by the sampling probability in `tracestate`: its threshold
    /// `ot=th:`, or else the older exponent `ot=p:`. Default: `processor.enable_tracestate_span_multiplier`.
    #[schemars(transform = tenants_may_set(Group::Sampling, "Sampling rate from tracestate, only for span metrics"))]
    pub enable_tracestate_span_multiplier: bool,
    /// Filters for the spans that are counted. A span must pass all of them. Default: `processor.filter_policies`.
    #[schemars(transform = tenants_may_set(Group::Filters, "Filters only for span metrics"))]
    #[schemars(transform = example(FILTER_EXAMPLE))]
    pub filter_policies: Vec<FilterPolicy>,
}

impl Default for SpanMetricsConfig {
    fn default() -> Self {
        Self {
            metric_names: MetricNames::Tempo,
            namespace: "traces_spanmetrics".to_owned(),
            calls_metric_name: "calls_total".to_owned(),
            duration_metric_name: "latency".to_owned(),
            events_metric_name: "events_total".to_owned(),
            target_info_metric_name: "traces_target_info".to_owned(),
            service_label: "service".to_owned(),
            span_name_label: "span_name".to_owned(),
            histogram_unit: HistogramUnit::Seconds,
            histogram_buckets: exponential_buckets(0.002, 14),
            dimensions: Vec::new(),
            calls_dimensions: Vec::new(),
            histogram_dimensions: Vec::new(),
            dimension_defaults: BTreeMap::new(),
            exclude_dimensions: Vec::new(),
            prefer_span_attributes: false,
            events: EventsConfig::default(),
            max_exemplars_per_series: None,
            intrinsic_dimensions: IntrinsicDimensions::default(),
            dimension_mappings: Vec::new(),
            relabel_configs: Vec::new(),
            target_info_relabel_configs: Vec::new(),
            enable_target_info: false,
            target_info_excluded_dimensions: Vec::new(),
            resource_metrics_key_attributes: Vec::new(),
            enable_job_label: false,
            enable_instance_label: true,
            span_multiplier_key: String::new(),
            enable_tracestate_span_multiplier: false,
            filter_policies: Vec::new(),
        }
    }
}

impl SpanMetricsConfig {
    /// Returns whether `exclude_dimensions` has a dimension.
    pub fn excludes(&self, dimension: &str) -> bool {
        self.exclude_dimensions.iter().any(|key| key == dimension)
    }

    /// Returns the span fields that become labels, without the excluded ones.
    pub fn intrinsic_labels(&self) -> IntrinsicDimensions {
        let on = &self.intrinsic_dimensions;
        IntrinsicDimensions {
            service: on.service && !self.excludes("service.name"),
            span_name: on.span_name && !self.excludes("span.name"),
            span_kind: on.span_kind && !self.excludes("span.kind"),
            status_code: on.status_code && !self.excludes("status.code"),
            status_message: on.status_message,
        }
    }

    /// Returns whether series that have the label `job` also have `instance`.
    pub fn has_instance_label(&self) -> bool {
        let keys = &self.resource_metrics_key_attributes;
        self.enable_instance_label
            && (keys.is_empty() || keys.iter().any(|key| key == "service.instance.id"))
    }
}

/// Returns bucket bounds that double from the first on, like `ExponentialBuckets` of
/// <https://pkg.go.dev/github.com/prometheus/client_golang/prometheus#ExponentialBuckets>.
pub(crate) fn exponential_buckets(first: f64, count: usize) -> Vec<f64> {
    std::iter::successors(Some(first), |bound| Some(bound * 2.0))
        .take(count)
        .collect()
}

/// Counter of span events, such as exceptions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EventsConfig {
    /// Whether the counter is generated. The first 128 events of each span count. Default: false.
    pub enabled: bool,
    /// Further dimensions of the counter, such as `exception.type`. An attribute that the span does
    /// not have is read from the event. Default: none.
    pub dimensions: Vec<String>,
}

/// Span fields that become labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IntrinsicDimensions {
    /// `service.name` of the resource, as label `service`. Default: true.
    pub service: bool,
    /// Name of the span. Default: true.
    pub span_name: bool,
    /// Kind of the span. Default: true.
    pub span_kind: bool,
    /// Status of the span. Default: true.
    pub status_code: bool,
    /// Status message of the span. Default: false.
    pub status_message: bool,
}

impl Default for IntrinsicDimensions {
    fn default() -> Self {
        Self {
            service: true,
            span_name: true,
            span_kind: true,
            status_code: true,
            status_message: false,
        }
    }
}

/// A label that combines several attributes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DimensionMapping {
    /// Name of the label.
    pub name: String,
    /// Attributes whose values are joined, or of which the first present one is used, in this
    /// order.
    pub source_labels: Vec<String>,
    /// Text between the joined values. Default: none.
    #[serde(default)]
    pub join: String,
    /// Whether the label has only the value of the first attribute that is present and not empty,
    /// instead of all values joined. Default: false.
    #[serde(default)]
    pub first_present: bool,
}

/// A filter for spans. It passes spans that match `include` and do not match `exclude`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FilterPolicy {
    /// Attributes that a span must have. Default: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include: Option<PolicyMatch>,
    /// Attributes that let a span pass without matching any policy's `include`. If no policy has
    /// `include`, only such spans pass. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_any: Option<PolicyMatch>,
    /// Attributes that a span must not have. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude: Option<PolicyMatch>,
}

/// Attributes that must all match.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyMatch {
    /// How values are compared.
    pub match_type: MatchType,
    /// The attributes.
    #[serde(default)]
    pub attributes: Vec<PolicyAttribute>,
}

/// How a policy compares values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MatchType {
    /// Type and value must be equal.
    Strict,
    /// The value as text must contain a match of the regular expression.
    Regex,
}

/// An attribute or span field and its expected value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyAttribute {
    /// `span.` or `resource.` followed by the attribute's key, or one of `kind`, `name` and
    /// `status`.
    pub key: String,
    /// The expected value.
    pub value: PolicyValue,
}

/// An expected value.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum PolicyValue {
    /// Text, or a regular expression.
    Text(String),
    /// A whole number.
    Integer(i64),
    /// Any other number.
    Double(f64),
    /// True or false.
    Boolean(bool),
}

impl fmt::Display for PolicyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(value) => value.fmt(f),
            Self::Integer(value) => value.fmt(f),
            Self::Double(value) => value.fmt(f),
            Self::Boolean(value) => value.fmt(f),
        }
    }
}

impl<'de> Deserialize<'de> for PolicyValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PolicyValueVisitor)
    }
}

struct PolicyValueVisitor;

impl Visitor<'_> for PolicyValueVisitor {
    type Value = PolicyValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text, a number, true or false")
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<PolicyValue, E> {
        Ok(PolicyValue::Text(value.to_owned()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<PolicyValue, E> {
        Ok(PolicyValue::Integer(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<PolicyValue, E> {
        i64::try_from(value)
            .map(PolicyValue::Integer)
            .map_err(|_| E::custom(format!("{value} is more than an attribute can hold")))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<PolicyValue, E> {
        Ok(PolicyValue::Double(value))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<PolicyValue, E> {
        Ok(PolicyValue::Boolean(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_default_bucket_is_twice_the_previous_one() {
        let buckets = SpanMetricsConfig::default().histogram_buckets;
        assert_eq!(
            buckets,
            [
                0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096,
                8.192, 16.384
            ]
        );
        assert_eq!(
            exponential_buckets(0.1, 8),
            [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8]
        );
    }
}
