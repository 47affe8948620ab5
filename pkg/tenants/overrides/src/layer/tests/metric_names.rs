//! Presets and names of span metrics.

use super::{layer, read_layer, resolved};
use crate::{MetricNames, SpanMetricsConfig};

fn document(keys: &str) -> String {
    format!("metrics_generator: {{processor: {{span_metrics: {{{keys}}}}}}}")
}

fn span_metrics(layers: &[&str]) -> SpanMetricsConfig {
    let layers: Vec<_> = layers.iter().map(|keys| layer(&document(keys))).collect();
    resolved(&layers).processor.span_metrics
}

#[test]
fn key_of_any_layer_wins_over_the_preset() {
    let config = span_metrics(&[
        "histogram_unit: s, enable_job_label: false",
        "metric_names: spanmetrics-connector",
        "namespace: my.shop-eu",
    ]);
    assert_eq!(
        config.full_name(&config.duration_metric_name),
        "my_shop_eu_duration_seconds"
    );
    assert!(!config.enable_job_label);
    assert_eq!(config.service_label, "service_name");
}

#[test]
fn tenant_returns_to_the_names_of_tempo() {
    let mut agent = SpanMetricsConfig {
        metric_names: MetricNames::Agent,
        ..SpanMetricsConfig::default()
    };
    agent.apply_preset(|_| false);
    assert_eq!(span_metrics(&["metric_names: agent"]), agent);
    for keys in ["metric_names: tempo", "metric_names: null"] {
        let config = span_metrics(&["metric_names: agent", keys]);
        assert_eq!(config, SpanMetricsConfig::default());
    }
}

#[test]
fn names_that_destinations_would_reject_or_confuse_are_problems() {
    for (keys, message) in [
        ("namespace: 'my shop'", "is not a metric name"),
        ("calls_metric_name: ''", "may not be empty"),
        ("events_metric_name: calls_total", "another span metric"),
        ("service_label: service.name", "is not a label name"),
        ("span_name_label: le", "another label"),
        (
            "metric_names: agent, service_label: operation",
            "another label",
        ),
        ("calls_dimensions: ['']", "may not be empty"),
        ("metric_names: alloy", "spanmetrics-connector"),
    ] {
        let problem = read_layer(&document(keys)).unwrap_err();
        assert!(problem.contains(message), "{keys}: {problem}");
    }
}
