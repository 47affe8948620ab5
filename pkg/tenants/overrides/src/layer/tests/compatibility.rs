//! The preset `compatibility`, and the default of `query_metrics_delay`.

use std::time::Duration;

use super::{layer, process, read_layer, resolved};
use crate::{Compatibility, TenantConfig};

fn generator(layers: &[&str]) -> TenantConfig {
    let layer = |keys| layer(&format!("metrics_generator: {{{keys}}}"));
    resolved(&layers.iter().map(layer).collect::<Vec<_>>())
}

#[test]
fn defaults_are_accurate() {
    let config = generator(&["max_active_series: 1"]);
    assert_eq!(config.compatibility, Compatibility::Accurate);
    assert_eq!(config.ingestion_time_range_slack, Duration::from_secs(600));
    let graphs = config.processor.service_graphs;
    assert!(graphs.pair_any_span_kind && graphs.use_span_links);
    assert_eq!(
        graphs.histogram_buckets,
        [
            0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8
        ]
    );
}

#[test]
fn tempo_restores_the_defaults_of_tempo() {
    let config = generator(&["compatibility: tempo"]);
    assert_eq!(config, TenantConfig::tempo());
    assert_eq!(config, resolved(&[process("compatibility: tempo")]));
    assert_eq!(config.ingestion_time_range_slack, Duration::from_secs(30));
    let graphs = config.processor.service_graphs;
    assert!(!graphs.pair_any_span_kind && !graphs.use_span_links);
    assert_eq!(
        graphs.histogram_buckets,
        [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8]
    );
}

#[test]
fn key_of_any_layer_wins_over_compatibility() {
    let config = generator(&[
        "ingestion_time_range_slack: 10m, processor: {service_graphs: {use_span_links: true}}",
        "compatibility: tempo",
        "processor: {service_graphs: {histogram_buckets: [1]}}",
    ]);
    assert_eq!(config.ingestion_time_range_slack, Duration::from_secs(600));
    let graphs = config.processor.service_graphs;
    assert!(graphs.use_span_links && !graphs.pair_any_span_kind);
    assert_eq!(graphs.histogram_buckets, [1.0]);
}

#[test]
fn null_and_zero_leave_a_key_to_compatibility() {
    let config = generator(&[
        "compatibility: tempo, processor: {service_graphs: {use_span_links: true}}",
        "ingestion_time_range_slack: 0s, processor: {service_graphs: {use_span_links: null}}",
    ]);
    assert_eq!(config, TenantConfig::tempo());
}

#[test]
fn tenant_returns_to_the_accurate_defaults() {
    for keys in ["compatibility: accurate", "compatibility: null"] {
        let config = generator(&["compatibility: tempo", keys]);
        assert_eq!(config, TenantConfig::default(), "{keys}");
    }
}

#[test]
fn unknown_compatibility_is_rejected_with_the_choices() {
    let problem = read_layer("metrics_generator: {compatibility: alloy}").unwrap_err();
    assert!(
        problem.contains("accurate") && problem.contains("tempo"),
        "{problem}"
    );
}

#[test]
fn query_metrics_delay_follows_only_a_slack_that_is_set() {
    const SLACK: &str = "ingestion_time_range_slack: 10m";
    const DELAY: &str = "processor: {query_metrics_delay: 5s}";
    for (layers, seconds) in [
        (&["max_active_series: 1"][..], 30),
        (&["compatibility: tempo"], 30),
        (&[SLACK], 600),
        (&["ingestion_time_range_slack: 2s"], 2),
        (&[SLACK, "ingestion_time_range_slack: null"], 30),
        (&[DELAY, SLACK], 5),
        (&[SLACK, "processor: {query_metrics_delay: 0s}"], 600),
    ] {
        let delay = generator(layers).processor.query_metrics_delay;
        assert_eq!(delay, Duration::from_secs(seconds), "{layers:?}");
    }
}
