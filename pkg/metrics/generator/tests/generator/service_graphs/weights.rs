//! The weights of sampled spans.

use super::*;

#[tokio::test]
async fn invalid_weight_counts_once_in_every_processor() {
    let mut config = TenantConfig {
        processors: Processors::from([Processor::SpanMetrics, Processor::ServiceGraphs]),
        ..TenantConfig::tempo()
    };
    config.processor.service_graphs.span_multiplier_key = "ratio".to_owned();
    config.processor.span_metrics.span_multiplier_key = "ratio".to_owned();
    let harness = Harness::with(config, false);
    let client = with(span(CLIENT, 1, 9, 100), &[("ratio", "0")]);
    let request = request(&[("service.name", "a")], vec![client]);
    let pushed = harness.push(Push {
        tenant: TenantId::single(),
        request: request.encode_to_vec().into(),
        skip_metrics: false,
    });
    pushed.unwrap();
    let invalid = harness.own_of("invalid_weights_total{tenant=\"single-tenant\"}");
    assert_eq!(invalid, 1);
}

#[tokio::test]
async fn edge_has_the_weight_of_the_span_that_arrived_last() {
    let harness = graphs(|config| config.span_multiplier_key = "ratio".to_owned());
    let client = with(span(CLIENT, 1, 9, 100), &[("ratio", "0.5")]);
    let server = with(span(SERVER, 2, 1, 100), &[("ratio", "0.25")]);
    harness.push_each([("a", client), ("b", failed(server))]);
    let series = harness.graph_series().await;
    for (name, want) in [
        ("total", 4.0),
        ("failed_total", 4.0),
        ("client_seconds_sum", 0.4),
    ] {
        assert_eq!(
            series[&format!("request_{name}{{client=\"a\",server=\"b\"}}")],
            want
        );
    }
}
