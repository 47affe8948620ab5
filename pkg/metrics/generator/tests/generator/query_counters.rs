//! Query metrics: counters that TraceQL queries increase.

use std::sync::Arc;
use std::time::Duration;

use model::{Push, TenantId};
use overrides::{Processor, ProcessorDocument, Processors, QueryMetricConfig, TenantConfig};
use prost::Message as _;
use proto::otlp::trace::{Span, Status};

use crate::harness::{Harness, NOW, SECOND, request};

fn harness(queries: &[(&str, &str)]) -> Harness {
    let queries = queries.iter().map(|(name, query)| QueryMetricConfig {
        name: (*name).to_owned(),
        query: (*query).to_owned(),
    });
    Harness::new(TenantConfig {
        processors: Processors::from([Processor::LocalBlocks]),
        processor: ProcessorDocument {
            queries: queries.collect::<Arc<[_]>>(),
            ..ProcessorDocument::default()
        },
        ..TenantConfig::default()
    })
}

/// Pushes a failed call that ended at `end_ns`.
fn push(harness: &Harness, service: &str, id: u8, end_ns: u64) {
    let span = Span {
        trace_id: vec![id; 16],
        span_id: vec![id; 8],
        name: "pay".to_owned(),
        kind: 2,
        start_time_unix_nano: end_ns - 20 * SECOND,
        end_time_unix_nano: end_ns,
        status: Some(Status {
            code: 2,
            ..Status::default()
        }),
        ..Span::default()
    };
    let push = Push {
        tenant: TenantId::single(),
        request: request(&[("service.name", service)], vec![span])
            .encode_to_vec()
            .into(),
        skip_metrics: false,
    };
    harness.push(push).unwrap();
}

/// Evaluates the queries at a time.
fn evaluate(harness: &Harness, at_ns: u64) {
    harness.clock.set(at_ns);
    crate::harness::block_on(harness.generator.evaluate_query_metrics());
}

async fn value(harness: &Harness, series: &str) -> Option<f64> {
    harness.scrape().await.get(series).copied()
}

#[tokio::test]
async fn counter_has_each_span_once_in_the_period_in_which_it_ended() {
    let harness = harness(&[(
        "errors_total",
        "{ status = error } | rate() by (resource.service.name)",
    )]);
    let at = |seconds| NOW + seconds * SECOND;
    push(&harness, "shop", 1, at(0));
    evaluate(&harness, at(1));
    // The spans of the first period can still arrive.
    push(&harness, "shop", 2, at(2));
    evaluate(&harness, at(20));
    let series = "errors_total{service_name=\"shop\"}";
    assert_eq!(value(&harness, series).await, None);

    evaluate(&harness, at(40));
    assert_eq!(value(&harness, series).await, Some(2.0));
    // Evaluated already: its period does not begin again.
    evaluate(&harness, at(41));
    push(&harness, "shop", 3, at(30));
    push(&harness, "bank", 4, at(30));
    evaluate(&harness, at(70));
    assert_eq!(value(&harness, series).await, Some(3.0));
    let other = "errors_total{service_name=\"bank\"}";
    assert_eq!(value(&harness, other).await, Some(1.0));
}

#[tokio::test]
async fn delay_decides_whether_a_late_span_counts() {
    for (delay, want) in [(30, 1.0), (90, 2.0)] {
        let query = QueryMetricConfig {
            name: "spans_total".to_owned(),
            query: "{} | count_over_time()".to_owned(),
        };
        let harness = Harness::new(TenantConfig {
            processors: Processors::from([Processor::LocalBlocks]),
            processor: ProcessorDocument {
                queries: [query].into(),
                query_metrics_delay: Duration::from_secs(delay),
                ..ProcessorDocument::default()
            },
            ..TenantConfig::default()
        });
        push(&harness, "shop", 1, NOW);
        evaluate(&harness, NOW + SECOND);
        evaluate(&harness, NOW + 60 * SECOND);
        push(&harness, "shop", 2, NOW);
        evaluate(&harness, NOW + 120 * SECOND);
        assert_eq!(value(&harness, "spans_total").await, Some(want), "{delay}");
    }
}

#[tokio::test]
async fn counter_without_labels_begins_at_zero() {
    let harness = harness(&[("slow_total", "{ duration > 1m } | count_over_time()")]);
    push(&harness, "shop", 1, NOW);
    for seconds in [1, 60] {
        evaluate(&harness, NOW + seconds * SECOND);
    }
    assert_eq!(value(&harness, "slow_total").await, Some(0.0));
}

#[tokio::test]
async fn failed_period_is_in_the_status_of_the_tenant() {
    let harness = harness(&[
        ("names_total", "{} | count_over_time() by (name)"),
        ("spans_total", "{} | count_over_time()"),
    ]);
    // One name more than a period can have series.
    let spans = (1..=100_001_u128).map(|number| Span {
        trace_id: number.to_be_bytes().to_vec(),
        span_id: vec![1; 8],
        name: number.to_string(),
        start_time_unix_nano: NOW - SECOND,
        end_time_unix_nano: NOW,
        ..Span::default()
    });
    for spans in Vec::from_iter(spans).chunks(10_000) {
        let request = request(&[("service.name", "shop")], spans.to_vec());
        let push = Push {
            tenant: TenantId::single(),
            request: request.encode_to_vec().into(),
            skip_metrics: false,
        };
        harness.push(push).unwrap();
    }
    for seconds in [1, 60, 90] {
        evaluate(&harness, NOW + seconds * SECOND);
    }
    let overview = harness.generator.overview(&TenantId::single()).unwrap();
    let failed = overview.failed_queries.iter();
    let failed = Vec::from_iter(failed.map(|(name, _, age)| (name.as_str(), age.as_secs())));
    assert_eq!(failed, [("names_total", 30)]);
}
