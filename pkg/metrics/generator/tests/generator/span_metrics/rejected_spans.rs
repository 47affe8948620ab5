//! Spans that are filtered, late or invalid.

use super::*;

#[tokio::test]
async fn filtered_and_late_spans_are_in_the_ledger() {
    let mut config = span_metrics();
    let side = |key: &str, value: &str, match_type| {
        Some(PolicyMatch {
            match_type,
            attributes: vec![PolicyAttribute {
                key: key.to_owned(),
                value: PolicyValue::Text(value.to_owned()),
            }],
        })
    };
    config.processor.span_metrics.filter_policies = vec![FilterPolicy {
        include_any: None,
        include: side("kind", "SPAN_KIND_SERVER", MatchType::Strict),
        exclude: side("span.path", "^/health", MatchType::Regex),
    }];
    let harness = Harness::new(config);
    let mut client = span("client", &[]);
    client.kind = 3;
    let mut late = span("late", &[]);
    late.end_time_unix_nano = NOW - 601_000 * MILLISECOND;
    let spans = vec![
        span("kept", &[("path", "/x/health")]),
        span("health", &[("path", "/healthz")]),
        client,
        late,
    ];
    harness.push_spans(SHOP, spans);
    assert_eq!(harness.calls().await.len(), 1);
    for line in [
        "spans_received_total{tenant=\"single-tenant\"} 4",
        "spans_counted_total{tenant=\"single-tenant\",processor=\"span-metrics\"} 1",
        "spans_discarded_total{tenant=\"single-tenant\",processor=\"span-metrics\",reason=\"span_metrics_filtered\"} 2",
        "spans_discarded_total{tenant=\"single-tenant\",processor=\"all\",reason=\"outside_metrics_ingestion_slack\"} 1",
    ] {
        assert!(harness.has_own(line), "{line}");
    }
}

#[tokio::test]
async fn spans_within_ten_minutes_count_unless_compatibility_is_tempo() {
    for (defaults, want) in [(TenantConfig::default(), 3), (TenantConfig::tempo(), 0)] {
        let harness = Harness::new(TenantConfig {
            processors: Processors::from_iter([Processor::SpanMetrics]),
            ..defaults
        });
        let spans = [
            ("tail-sampled", NOW - 32 * SECOND),
            ("retried", NOW - 600 * SECOND),
            ("clock ahead", NOW + 600 * SECOND),
        ];
        let spans = spans.map(|(name, end_time_unix_nano)| Span {
            start_time_unix_nano: end_time_unix_nano - SECOND,
            end_time_unix_nano,
            ..span(name, &[])
        });
        harness.push_spans(SHOP, spans.into());
        assert_eq!(harness.calls().await.len(), want);
    }
}

#[test]
fn late_spans_are_rejected_where_they_would_have_counted() {
    let ends = |end_time_unix_nano| Span {
        end_time_unix_nano,
        ..span("pay", &[])
    };
    for (config, rejected) in [(span_metrics(), 2), (TenantConfig::default(), 0)] {
        let harness = Harness::new(config);
        let slack = 601_000 * MILLISECOND;
        let spans = vec![ends(NOW), ends(NOW - slack), ends(NOW + slack)];
        let outcome = harness.push_bytes(request(SHOP, spans).encode_to_vec());
        let outcome = outcome.unwrap();
        assert_eq!((outcome.spans, outcome.rejected_spans), (3, rejected));
        assert_eq!(
            outcome.message.contains("2 spans ended too long ago"),
            rejected > 0
        );
    }
}

/// A span that ends before it starts gets the duration 0, and one that ends far from the current
/// time is discarded.
#[tokio::test]
async fn impossible_times_make_no_impossible_duration() {
    const TEN_YEARS: u64 = 10 * 365 * 86_400 * SECOND;

    let late = "spans_discarded_total{tenant=\"single-tenant\",processor=\"all\",reason=\"outside_metrics_ingestion_slack\"} 1";
    for (name, start, end, took) in [
        ("ends before it starts", NOW + 5 * SECOND, NOW, Some(0)),
        ("starts at the end of time", u64::MAX, NOW, Some(0)),
        ("started long ago", NOW - TEN_YEARS, NOW, Some(TEN_YEARS)),
        ("has no start", 0, NOW, Some(0)),
        ("ended long ago", NOW - TEN_YEARS, NOW - TEN_YEARS, None),
        ("ends in ten years", NOW, NOW + TEN_YEARS, None),
        ("ends at the end of time", 0, u64::MAX, None),
        ("has no end", NOW, 0, None),
        ("has no time but a duration", 0, 5 * SECOND, None),
    ] {
        let harness = Harness::new(TenantConfig {
            processors: Processors::from_iter([Processor::SpanMetrics, Processor::ServiceGraphs]),
            ..TenantConfig::default()
        });
        let mut odd = span("odd", &[]);
        (odd.start_time_unix_nano, odd.end_time_unix_nano) = (start, end);
        harness.push_spans(SHOP, vec![odd]);
        let series = harness.scrape().await;
        let sum = |metric: &str| {
            let mut found = series.iter().filter(|(name, _)| name.starts_with(metric));
            found.next().map(|(_, sum)| *sum)
        };
        let want = took.map(|nanos| nanos as f64 / SECOND as f64);
        assert_eq!(sum("traces_spanmetrics_latency_sum{"), want, "{name}");
        let of_edge = sum("traces_service_graph_request_server_seconds_sum{");
        assert_eq!(of_edge, want, "{name}");
        let discarded = match name {
            "has no end" | "has no time but a duration" => {
                late.replace("outside_metrics_ingestion_slack", "no_end_time")
            }
            _ => late.to_owned(),
        };
        assert_eq!(harness.has_own(&discarded), took.is_none(), "{name}");
    }
}

#[tokio::test]
async fn invalid_spans_are_rejected_and_the_others_counted() {
    let harness = Harness::new(span_metrics());
    let mut long = [(); 3].map(|()| span("long id", &[]));
    long[0].trace_id = vec![1; 17];
    long[1].span_id = vec![1; 9];
    long[2].parent_span_id = vec![1; 9];
    let spans = [vec![span("good", &[])], long.into()].concat();
    let mut bytes = request(SHOP, spans).encode_to_vec();
    // A resource with one scope whose only span is a single invalid byte.
    bytes.extend([0x0a, 5, 0x12, 3, 0x12, 1, 0xff]);
    let outcome = harness.push_bytes(bytes).unwrap();
    assert_eq!((outcome.spans, outcome.rejected_spans), (5, 4));
    assert_eq!(
        outcome.message,
        "1 spans are not valid protobuf; 3 spans have a trace id longer than 16 or a span id longer than 8 bytes"
    );
    assert_eq!(harness.calls().await.len(), 1);
}
