use std::future::Future;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use model::PushError;
use overrides::TenantConfig;
use prost::Message;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::any_value::Value;
use proto::otlp::common::{AnyValue, KeyValue};

use super::*;
use crate::limits::LimitError;
use crate::test_fixtures::{Fixture, limits, names, request, span, span_without_trace};

fn bytes(spans: Vec<proto::otlp::trace::Span>) -> Bytes {
    request(spans).encode_to_vec().into()
}

async fn push(fixture: &Fixture, request: Bytes) -> Result<PushOutcome, ReceiveError> {
    let tenant = TenantId::parse("acme").unwrap();
    fixture
        .distributor
        .push(tenant, request, false, RequestMemory::default())
        .await
}

#[tokio::test]
async fn valid_request_is_pushed_without_a_copy() {
    let fixture = Fixture::new(true);
    let sent = bytes(vec![span("a"), span("b")]);
    let outcome = push(&fixture, sent.clone()).await.unwrap();
    assert_eq!(
        outcome,
        PushOutcome {
            spans: 2,
            ..PushOutcome::default()
        }
    );
    let pushes = fixture.recorder.pushes();
    assert_eq!(pushes[0].request.as_ptr(), sent.as_ptr());
    assert_eq!(pushes[0].tenant.as_str(), "acme");
    assert_eq!(fixture.ledger("acme"), (2, 2, 0));
    let received = fixture.metric("bytes_received_total{tenant=\"acme\"}");
    assert_eq!(received, sent.len() as u64);
}

#[tokio::test]
async fn push_leaves_its_connection_task_if_spans_are_written_to_disk() {
    for (processor, leaves) in [
        (Processor::SpanMetrics, false),
        (Processor::LocalBlocks, true),
    ] {
        let config = TenantConfig {
            processors: [processor].into_iter().collect(),
            ..TenantConfig::default()
        };
        let fixture = Fixture::with(true, config);
        let pushing = push(&fixture, bytes(vec![span("a")]));
        assert_eq!(server::asks_to_leave_connection_task(pushing), leaves);
        assert_eq!(fixture.recorder.pushes().len(), usize::from(!leaves));
    }
}

#[tokio::test]
async fn rejections_of_distributor_and_generator_are_reported_together() {
    let fixture = Fixture::new(true);
    fixture.recorder.set_result(Ok(PushOutcome {
        spans: 2,
        rejected_spans: 1,
        message: "1 span with a broken attribute".into(),
    }));
    let mut zero_id = span("zero");
    zero_id.span_id = vec![0; 8];
    let sent = bytes(vec![
        span("a"),
        span_without_trace("x"),
        zero_id,
        span_without_trace("y"),
        span("b"),
    ]);
    let outcome = push(&fixture, sent).await.unwrap();
    assert_eq!((outcome.spans, outcome.rejected_spans), (5, 4));
    assert_eq!(
        outcome.message,
        "rejected spans: 2 with a trace id that is not 16 bytes or is all zero, 1 with a span id \
         that is not 8 bytes or is all zero; 1 span with a broken attribute"
    );
    assert_eq!(names(&fixture.recorder.pushes()), [["a", "b"]]);
    // The generator has the span that it rejected in its own ledger.
    assert_eq!(fixture.ledger("acme"), (5, 2, 3));
    let by_reason = |reason| {
        fixture.metric(&format!(
            "spans_refused_total{{tenant=\"acme\",reason=\"{reason}\"}}"
        ))
    };
    assert_eq!(by_reason("invalid_trace_id"), 2);
    assert_eq!(by_reason("invalid_span_id"), 1);
}

#[tokio::test]
async fn request_without_valid_spans_is_not_pushed() {
    let fixture = Fixture::new(true);
    let outcome = push(&fixture, Bytes::new()).await.unwrap();
    assert_eq!(outcome, PushOutcome::default());
    let outcome = push(&fixture, bytes(vec![span_without_trace("x")]))
        .await
        .unwrap();
    assert_eq!((outcome.spans, outcome.rejected_spans), (1, 1));
    assert!(fixture.recorder.pushes().is_empty());
    assert_eq!(fixture.ledger("acme"), (1, 0, 1));
}

#[tokio::test]
async fn spans_that_the_generator_rejects_are_rejected() {
    let fixture = Fixture::new(true);
    for (error, reason) in [
        (
            PushError::Unavailable {
                reason: "starting".into(),
                retry_after: Duration::from_secs(1),
            },
            "unavailable",
        ),
        (
            PushError::Malformed {
                problem: "x".into(),
            },
            "malformed",
        ),
    ] {
        fixture.recorder.set_result(Err(error.clone()));
        let rejected = push(&fixture, bytes(vec![span("a"), span("b")])).await;
        assert!(matches!(rejected, Err(ReceiveError::Push(found)) if found == error));
        assert_eq!(
            fixture.metric(&format!(
                "spans_refused_total{{tenant=\"acme\",reason=\"{reason}\"}}"
            )),
            2
        );
    }
    assert_eq!(fixture.ledger("acme"), (4, 0, 4));
}

#[tokio::test]
async fn spans_of_a_partly_applied_push_are_counted_by_outcome() {
    let fixture = Fixture::new(true);
    let incomplete = PushError::Incomplete {
        is_rest_malformed: false,
        applied_spans: 1,
        unanswered_spans: 2,
        reason: "no response in time".into(),
        retry_after: Duration::from_secs(1),
    };
    fixture.recorder.set_result(Err(incomplete));
    let spans = ["a", "b", "c", "d", "e"].map(span).to_vec();
    let error = push(&fixture, bytes(spans)).await.unwrap_err();
    assert_eq!(error.http_status(), 503);
    assert_eq!(error.grpc_code(), tonic::Code::Unavailable);
    assert_eq!(error.failure().retry_after, Some(Duration::from_secs(1)));
    assert_eq!(fixture.ledger("acme"), (5, 1, 4));
    for (reason, want) in [("unanswered", 2), ("unavailable", 2)] {
        let rejected = format!("spans_refused_total{{tenant=\"acme\",reason=\"{reason}\"}}");
        assert_eq!(fixture.metric(&rejected), want);
    }
}

/// A generator that rejects a request if any part of it cannot be decoded.
#[derive(Clone)]
struct StrictGenerator;

impl PushSpans for StrictGenerator {
    async fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        match ExportTraceServiceRequest::decode(push.request) {
            Ok(_) => Ok(PushOutcome::default()),
            Err(error) => Err(PushError::Malformed {
                problem: error.to_string(),
            }),
        }
    }
}

#[tokio::test]
async fn undecodable_resource_does_not_affect_others() {
    let fixture = Fixture::new(true);
    let distributor = Distributor::new(
        StrictGenerator,
        fixture.distributor.metrics.clone(),
        limits(TenantConfig::default()),
    );
    let mut sent = request(vec![span("a"), span("b")]);
    let mut broken = sent.resource_spans[0].clone();
    broken.schema_url = "broken".to_owned();
    let length = broken.encoded_len();
    sent.resource_spans.push(broken);
    let mut sent = sent.encode_to_vec();
    // The last message gets another `resource`, whose only attribute is longer than itself.
    let at = sent.len() - length - 1;
    sent[at] += 4;
    sent.extend([0x0a, 2, 0x0a, 9]);
    let tenant = TenantId::parse("acme").unwrap();
    let push = distributor.push(tenant, sent.into(), false, RequestMemory::default());
    let outcome = push.await.unwrap();
    assert_eq!((outcome.spans, outcome.rejected_spans), (4, 2));
    assert_eq!(outcome.message, "rejected spans: 2 that cannot be decoded");
    assert_eq!(fixture.ledger("acme"), (4, 2, 2));
}

/// A generator that never responds.
#[derive(Clone)]
struct StuckGenerator;

impl PushSpans for StuckGenerator {
    async fn push(&self, _: Push) -> Result<PushOutcome, model::PushError> {
        std::future::pending().await
    }
}

#[tokio::test]
async fn spans_of_a_push_that_is_dropped_are_cancelled() {
    let fixture = Fixture::new(true);
    let metrics = fixture.distributor.metrics.clone();
    let distributor = Distributor::new(StuckGenerator, metrics, limits(TenantConfig::default()));
    {
        let tenant = TenantId::parse("acme").unwrap();
        let mut push = pin!(distributor.push(
            tenant,
            bytes(vec![span("a")]),
            false,
            RequestMemory::default()
        ));
        let mut context = Context::from_waker(Waker::noop());
        assert!(push.as_mut().poll(&mut context).is_pending());
    }
    assert_eq!(fixture.ledger("acme"), (1, 0, 1));
    assert_eq!(
        fixture.metric("spans_refused_total{tenant=\"acme\",reason=\"cancelled\"}"),
        1
    );
}

#[tokio::test]
async fn spans_over_the_rate_are_rejected_and_counted() {
    let sent = bytes(vec![span("a"), span_without_trace("x"), span("b")]);
    let mut config = TenantConfig::default();
    config.ingestion.rate_limit_bytes = 1;
    config.ingestion.burst_size_bytes = sent.len() as u64;
    let fixture = Fixture::with(true, config);
    push(&fixture, sent.clone()).await.unwrap();
    let error = push(&fixture, sent).await.unwrap_err();
    assert!(matches!(
        error,
        ReceiveError::Limit(LimitError::RateLimited { rate: 1, .. })
    ));
    assert_eq!(fixture.recorder.pushes().len(), 1);
    assert_eq!(fixture.ledger("acme"), (6, 2, 4));
    let limited = fixture.metric("spans_refused_total{tenant=\"acme\",reason=\"rate_limited\"}");
    assert_eq!(limited, 2);
}

#[tokio::test]
async fn long_attributes_are_truncated_to_the_limit_of_the_tenant_or_the_process() {
    for (own, longest) in [(0, 2_048), (100, 100), (5_000, 3_000)] {
        let mut config = TenantConfig::default();
        config.ingestion.max_attribute_bytes = own;
        let fixture = Fixture::with(true, config);
        let mut long = span("long");
        long.attributes = vec![text("key", &"v".repeat(3_000))];
        push(&fixture, bytes(vec![span("a"), long])).await.unwrap();
        let pushes = fixture.recorder.pushes();
        let got = ExportTraceServiceRequest::decode(pushes[0].request.clone()).unwrap();
        let spans = &got.resource_spans[0].scope_spans[0].spans;
        assert_eq!(spans[0], span("a"));
        assert_eq!(spans[1].attributes, [text("key", &"v".repeat(longest))]);
        let truncated = fixture.metric("attributes_truncated_total{tenant=\"acme\"}");
        assert_eq!(truncated, u64::from(longest < 3_000));
        assert_eq!(fixture.ledger("acme"), (2, 2, 0));
    }
}

fn text(key: &str, value: &str) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: Some(AnyValue {
            value: Some(Value::StringValue(value.into())),
        }),
        ..KeyValue::default()
    }
}
