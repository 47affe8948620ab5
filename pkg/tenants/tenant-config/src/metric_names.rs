//! Presets that name span metrics and their labels as other programs do. See docs/tenants/metric-names.md.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::span_metrics::SpanMetricsConfig;

/// The default bucket bounds of the spanmetrics connector, in seconds:
/// <https://github.com/open-telemetry/opentelemetry-collector-contrib/tree/main/connector/spanmetricsconnector#configurations>.
const CONNECTOR_BUCKETS: [f64; 16] = [
    0.002, 0.004, 0.006, 0.008, 0.01, 0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.4, 2.0, 5.0, 10.0, 15.0,
];

/// The program whose span metrics are reproduced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MetricNames {
    /// The metrics-generator of Grafana Tempo.
    #[default]
    Tempo,
    /// The spanmetrics connector of the OpenTelemetry Collector and of Grafana Alloy.
    SpanmetricsConnector,
    /// Grafana Agent in static mode.
    Agent,
}

/// The unit of span durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum HistogramUnit {
    /// Seconds.
    #[default]
    #[serde(rename = "s")]
    Seconds,
    /// Milliseconds.
    #[serde(rename = "ms")]
    Milliseconds,
}

impl HistogramUnit {
    /// Returns the name of the unit in metric names and metadata.
    pub fn name(self) -> &'static str {
        match self {
            Self::Seconds => "seconds",
            Self::Milliseconds => "milliseconds",
        }
    }

    /// Returns the number of units in a second.
    pub fn per_second(self) -> f64 {
        match self {
            Self::Seconds => 1.0,
            Self::Milliseconds => 1e3,
        }
    }
}

impl SpanMetricsConfig {
    /// Gives each key that is not set the value of the preset `metric_names`.
    pub fn apply_preset(&mut self, is_set: impl Fn(&str) -> bool) {
        macro_rules! preset {
            ($key:ident: $value:expr) => {
                if !is_set(stringify!($key)) {
                    self.$key = $value;
                }
            };
        }
        if self.metric_names == MetricNames::Tempo {
            return;
        }
        preset!(histogram_unit: HistogramUnit::Milliseconds);
        preset!(histogram_buckets: CONNECTOR_BUCKETS.into());
        preset!(service_label: "service_name".to_owned());
        preset!(prefer_span_attributes: true);
        if self.metric_names == MetricNames::SpanmetricsConnector {
            preset!(namespace: "traces_span_metrics".to_owned());
            preset!(duration_metric_name: format!("duration_{}", self.histogram_unit.name()));
            preset!(target_info_metric_name: "target_info".to_owned());
            preset!(enable_job_label: true);
        } else {
            preset!(span_name_label: "operation".to_owned());
        }
    }

    /// Returns the name of a metric with the namespace before it.
    pub fn full_name(&self, name: &str) -> String {
        match self.namespace.as_str() {
            "" => name.to_owned(),
            namespace => format!("{}_{name}", namespace.replace(['.', '-'], "_")),
        }
    }

    /// Returns the bucket bounds in the unit of the histogram.
    pub fn bounds(&self) -> Vec<f64> {
        let mut bounds = self.histogram_buckets.clone();
        if self.histogram_unit == HistogramUnit::Milliseconds {
            // Rounded to nanoseconds: 1.001 * 1000 would give the label le="1000.9999999999999".
            bounds
                .iter_mut()
                .for_each(|bound| *bound = (*bound * 1e9).round() / 1e6);
            bounds.retain(|bound| bound.is_finite());
            bounds.dedup();
        }
        bounds
    }
}

/// Returns the reason why a name cannot be that of a metric.
pub fn metric_name_problem(name: &str) -> Option<String> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    if name.is_empty() {
        return Some("may not be empty".to_owned());
    }
    if name.starts_with(|first: char| first.is_ascii_digit()) || !name.chars().all(is_part) {
        return Some(format!(
            "{name:?} is not a metric name: letters, digits, _ and : are accepted, and no digit first"
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_in_milliseconds_have_no_rounding_errors_and_stay_distinct() {
        let config = SpanMetricsConfig {
            histogram_buckets: vec![1e-12, 2e-12, 0.0001, 1.001, 1e305],
            histogram_unit: HistogramUnit::Milliseconds,
            ..SpanMetricsConfig::default()
        };
        assert_eq!(config.bounds(), [0.0, 0.1, 1001.0]);
    }
}
