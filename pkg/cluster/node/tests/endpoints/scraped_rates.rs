//! Rates from scrapes: Prometheus computes the same values from scrapes as from remote write.

use std::collections::BTreeMap;

use axum::Router;
use axum::body::{Body, to_bytes};
use http::Request;
use overrides::{HistogramMode, Processor, Processors, TenantConfig};
use proto::otlp::trace::{Span, Status};
use tower::ServiceExt as _;

use crate::harness::{Harness, MILLISECOND, NOW, SECOND};

const CALLS: &str = "traces_spanmetrics_calls_total";
const COUNT: &str = "traces_spanmetrics_latency_count";
const EDGES: &str = "traces_service_graph_request_total";
const FAILED: &str = "traces_service_graph_request_failed_total";

/// Returns the sum of the series of each metric, as Prometheus receives them.
async fn scrape(routes: &Router, query: &str, header: &str) -> BTreeMap<String, f64> {
    let request = Request::get(format!("/metrics/generated?{query}")).header(header, "10");
    let request = request.body(Body::empty()).unwrap();
    let response = routes.clone().oneshot(request).await.unwrap();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    let text = String::from_utf8(body.to_vec()).unwrap();
    let mut sums = BTreeMap::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let (series, value) = line.rsplit_once(' ').unwrap();
        let name = series.split('{').next().unwrap().to_owned();
        *sums.entry(name).or_default() += value.parse::<f64>().unwrap();
    }
    sums
}

const PROMETHEUS: &str = "x-prometheus-scrape-timeout-seconds";

fn harness() -> Harness {
    let mut config = TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetrics, Processor::ServiceGraphs]),
        ..TenantConfig::tempo()
    };
    config.processor.span_metrics.enable_target_info = true;
    config.generate_native_histograms = HistogramMode::Both;
    Harness::new(config)
}

/// Sends calls of an operation of the shop, `after` seconds after the start.
fn call(harness: &Harness, after: u64, name: &str, status: i32) {
    let now = NOW + after * SECOND;
    harness.clock.set(now);
    let span = Span {
        trace_id: vec![after as u8 + 1; 16],
        span_id: vec![1; 8],
        name: name.to_owned(),
        kind: 2,
        start_time_unix_nano: now - 100 * MILLISECOND,
        end_time_unix_nano: now,
        status: Some(Status {
            code: status,
            ..Status::default()
        }),
        ..Span::default()
    };
    harness.push_spans(&[("service.name", "shop")], vec![span]);
}

#[tokio::test]
async fn each_prometheus_sees_a_new_series_at_0_first() {
    let harness = harness();
    let routes = harness.routes();
    let at = |seconds| harness.clock.set(NOW + seconds * SECOND);
    assert!(scrape(&routes, "scraper=a", PROMETHEUS).await.is_empty());
    call(&harness, 1, "charge", 0);
    at(2);
    let first = scrape(&routes, "scraper=a", PROMETHEUS).await;
    for metric in [CALLS, COUNT, EDGES, FAILED] {
        assert_eq!(first[metric], 0.0, "{metric}");
    }
    assert_eq!(first["traces_target_info"], 1.0);
    assert!(first.values().all(|sum| *sum == 0.0 || *sum == 1.0));
    // A client that is not Prometheus gets the current values.
    assert_eq!(scrape(&routes, "", "x-other").await[CALLS], 1.0);
    // Another Prometheus may have scraped the process before it was restarted.
    assert_eq!(scrape(&routes, "scraper=b", PROMETHEUS).await[CALLS], 0.0);
    at(3);
    let second = scrape(&routes, "scraper=a", PROMETHEUS).await;
    assert_eq!(
        (second[CALLS], second[EDGES], second[FAILED]),
        (1.0, 1.0, 0.0)
    );
    // The first failure of an existing edge.
    call(&harness, 4, "charge", 2);
    at(5);
    for (scraper, calls) in [("a", 1.0), ("b", 1.0)] {
        let sums = scrape(&routes, &format!("scraper={scraper}"), PROMETHEUS).await;
        assert_eq!((sums[CALLS], sums[FAILED]), (calls, 1.0), "{scraper}");
    }
    at(6);
    assert_eq!(scrape(&routes, "scraper=b", PROMETHEUS).await[CALLS], 2.0);
}

#[tokio::test]
async fn creation_times_are_series_only_if_asked_for() {
    let harness = harness();
    call(&harness, 0, "charge", 0);
    for (query, count) in [("", 0), ("created=true", 5)] {
        let request = Request::get(format!("/metrics/generated?{query}"))
            .header("accept", "application/openmetrics-text;version=1.0.0");
        let request = request.body(Body::empty()).unwrap();
        let response = harness.routes().oneshot(request).await.unwrap();
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        let text = String::from_utf8(body.to_vec()).unwrap();
        assert_eq!(text.matches("_created{").count(), count, "{text}");
    }
}
