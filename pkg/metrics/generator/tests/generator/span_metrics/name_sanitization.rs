//! Sanitization of span names, and the dry run that estimates its effect.

use super::*;

/// Returns the metrics after a collection of spans with varying names and one with a fixed name.
async fn varying_names(names: SpanNameSanitization, max_active_series: u64) -> Harness {
    let mut config = span_metrics();
    config.span_name_sanitization = names;
    config.max_active_series = max_active_series;
    let harness = Harness::new(config);
    let mut spans: Vec<_> = (0..10)
        .map(|user| span(&format!("GET /users/{user}"), &[]))
        .collect();
    spans.push(span("GET /users/7", &[]));
    spans.push(span("GET /health", &[]));
    harness.push_spans(SHOP, spans);
    harness.generator.stop();
    harness
}

#[tokio::test]
async fn names_that_vary_share_a_series_when_sanitized() {
    let harness = varying_names(SpanNameSanitization::Enabled, 0).await;
    let want = BTreeMap::from([
        (labels("", "GET /users/<_>", ""), 11.0),
        (labels("", "GET /health", ""), 1.0),
    ]);
    assert_eq!(harness.calls().await, want);
    assert!(harness.has_own("registry_spans_sanitized_total{tenant=\"single-tenant\"} 10"));
    assert!((1..=2).contains(&harness.sanitized_demand()));
}

#[tokio::test]
async fn dry_run_keeps_names_and_estimates_the_effect_of_sanitizing() {
    let harness = varying_names(SpanNameSanitization::DryRun, 0).await;
    let calls = harness.calls().await;
    assert_eq!(calls.len(), 11);
    assert_eq!(calls[&labels("", "GET /users/7", "")], 2.0);
    assert!(harness.has_own("registry_spans_sanitized_total{tenant=\"single-tenant\"} 10"));
    assert!((1..=2).contains(&harness.sanitized_demand()));
}

#[tokio::test]
async fn dry_run_includes_label_sets_over_the_limit() {
    // A label set has a counter, a histogram with 17 series, and another counter. As many are reserved.
    let harness = varying_names(SpanNameSanitization::DryRun, 2 * 19).await;
    let calls = harness.calls().await;
    assert_eq!(calls.len(), 2);
    assert_eq!(calls[&overflow("shop")], 11.0);
    assert!((1..=2).contains(&harness.sanitized_demand()));
}

#[tokio::test]
async fn names_stay_unless_sanitizing_is_on() {
    let harness = varying_names(SpanNameSanitization::Off, 0).await;
    assert_eq!(harness.calls().await.len(), 11);
    let own = harness.own();
    let counts = |series: &&String| series.contains("_saniti");
    assert_eq!(own.keys().find(counts), None);
}
