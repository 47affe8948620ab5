//! The labels and metrics that overflow series keep, and the smallest limit.

use super::*;

const CALLS: &str = "traces_spanmetrics_calls_total";
const FAILED: &str = "traces_service_graph_request_failed_total";
const ERROR: &str = "status_code=\"STATUS_CODE_ERROR\"";

/// Returns the series after a scanner has filled the limit, and `shop` has then called `bank` once with
/// each status. They are from scrapes before and after a collection, which must both be within the limit.
async fn after_an_outage(limit: u64, change: fn(&mut TenantConfig)) -> BTreeMap<String, f64> {
    let mut config = TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetrics, Processor::ServiceGraphs]),
        ..TenantConfig::default()
    };
    config.max_active_series = limit;
    change(&mut config);
    let harness = Harness::new(config);
    let internal = |name: String| Span {
        kind: 1,
        ..span(&name, &[])
    };
    let urls = (0..1_000).map(|url| internal(format!("/{url}")));
    harness.push_spans(SHOP, urls.collect());
    // They take what the scanner has to leave to other services.
    for other in ["a", "b", "c", "d", "e"] {
        harness.push_spans(&[("service.name", other)], vec![internal("job".to_owned())]);
    }
    for code in 0..3 {
        let side = |kind, id: u8| Span {
            trace_id: vec![2 + code as u8; 16],
            span_id: vec![id; 8],
            parent_span_id: vec![id - 1; 8],
            kind,
            status: Some(Status {
                code,
                ..Status::default()
            }),
            ..span("pay", &[])
        };
        harness.push_spans(SHOP, vec![side(3, 2)]);
        harness.push_spans(&[("service.name", "bank")], vec![side(2, 3)]);
    }
    let before = harness.scrape().await;
    harness.generator.stop();
    let after = harness.scrape().await;
    for series in [&before, &after] {
        assert!(series.len() as u64 <= limit.max(8), "{limit}: {series:?}");
    }
    before.into_iter().chain(after).collect()
}

fn sum(series: &BTreeMap<String, f64>, parts: &[&str]) -> f64 {
    let matching = series.iter();
    let matching = matching.filter(|(id, _)| parts.iter().all(|part| id.contains(part)));
    matching.map(|(_, value)| value).sum()
}

#[tokio::test]
async fn cap_holds_and_failures_show_from_a_limit_of_eight() {
    for limit in 1..=120 {
        let series = after_an_outage(limit, |_| {}).await;
        if limit >= 50 {
            assert_eq!(sum(&series, &[CALLS, "service=\"bank\""]), 3.0, "{limit}");
        }
        let sums = [&[CALLS][..], &[CALLS, ERROR], &[FAILED]].map(|parts| sum(&series, parts));
        assert_eq!(sums, [1_011.0, 2.0, 1.0], "{limit}");
    }
    assert_eq!(after_an_outage(7, |_| {}).await.len(), 8);
}

#[tokio::test]
async fn overflow_series_keep_service_kind_and_status_with_any_settings() {
    type Case = (&'static str, fn(&mut TenantConfig), &'static [&'static str]);
    let cases: [Case; 6] = [
        ("defaults", |_| {}, &[CALLS, "service=\"shop\""]),
        (
            "another label for the service",
            |config| config.processor.span_metrics.service_label = "service_name".to_owned(),
            &[CALLS, "service_name=\"shop\""],
        ),
        (
            "calls in a table of their own",
            |config| config.processor.span_metrics.calls_dimensions = vec!["region".to_owned()],
            &[CALLS, "service=\"shop\""],
        ),
        (
            "no counter of calls",
            |config| {
                let processors = [Processor::SpanMetricsLatency, Processor::ServiceGraphs];
                config.processors = Processors::from_iter(processors);
                config.processor.span_metrics.histogram_buckets = vec![1.0];
            },
            &["traces_spanmetrics_latency_count", "service=\"shop\""],
        ),
        (
            "the label failed",
            |config| config.processor.service_graphs.enable_failed_label = true,
            &[CALLS, "service=\"shop\""],
        ),
        (
            "the label failed, which a rule drops",
            |config| {
                config.processor.service_graphs.enable_failed_label = true;
                let rules = serde_json::json!([{"action": "labeldrop", "regex": "failed"}]);
                config.processor.service_graphs.relabel_configs =
                    serde_json::from_value(rules).unwrap();
            },
            &[CALLS, "service=\"shop\""],
        ),
    ];
    for (name, change, parts) in cases {
        let series = after_an_outage(200, change).await;
        let kept = ["metric_overflow", ERROR, "span_kind=\"SPAN_KIND_CLIENT\""];
        assert_eq!(sum(&series, &[parts, &kept].concat()), 1.0, "{name}");
        let edge = [FAILED, "client=\"shop\"", "server=\"bank\""];
        assert_eq!(sum(&series, &edge), 1.0, "{name}");
        let labelled = sum(&series, &["request_total", "failed=\"true\""]);
        assert_eq!(labelled == 1.0, name == "the label failed", "{name}");
    }
}
