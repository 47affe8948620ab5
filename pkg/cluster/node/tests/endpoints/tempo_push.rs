//! Tempo's protocol: calls `PushSpans` over HTTP/2 like Tempo's distributors.

use axum::body::Body;
use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt as _;
use model::TenantId;
use overrides::{Processor, Processors, TenantConfig};
use prost::Message as _;
use proto::otlp::trace::Span;
use server::{MemoryBudget, Tenancy};
use tonic::{Code, Status};
use tower::ServiceExt as _;

use crate::harness::{Harness, NOW, request};

const COUNTED: &str = "spans_counted_total{tenant=\"single-tenant\",processor=\"span-metrics\"}";
const SKIPPED: &str = "spans_discarded_total{tenant=\"single-tenant\",processor=\"all\",\
                       reason=\"metrics_generation_skipped\"}";

fn harness() -> Harness {
    Harness::new(TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetrics]),
        ..TenantConfig::default()
    })
}

/// Returns a request with one span whose name is `length` bytes long.
fn one_span(length: usize) -> Vec<u8> {
    let span = Span {
        trace_id: vec![1; 16],
        span_id: vec![1; 8],
        name: "n".repeat(length),
        start_time_unix_nano: NOW,
        end_time_unix_nano: NOW,
        ..Span::default()
    };
    request(&[("service.name", "shop")], vec![span]).encode_to_vec()
}

impl Harness {
    /// Calls the method with a message and an additional header, and returns the status of the
    /// response.
    async fn push_spans_call(&self, budget: &MemoryBudget, message: &[u8], header: &str) -> Status {
        let mut framed = vec![0];
        framed.extend_from_slice(&u32::try_from(message.len()).unwrap().to_be_bytes());
        framed.extend_from_slice(message);
        let call = Request::post("/tempopb.MetricsGenerator/PushSpans")
            .header("content-type", "application/grpc")
            .header(header, "")
            .body(Body::from(framed));
        let routes = spanmill_node::push_services::tempo_push_routes(
            self.generator.clone(),
            None,
            Tenancy::default(),
            16 << 20,
            budget.clone(),
        )
        .into_router();
        let response = routes.oneshot(call.unwrap()).await.unwrap();
        if let Some(status) = Status::from_header_map(response.headers()) {
            return status;
        }
        let body = response.into_body().collect().await.unwrap();
        let status = Status::from_header_map(body.trailers().unwrap());
        assert_eq!(body.to_bytes(), Bytes::from_static(&[0; 5]));
        status.unwrap()
    }
}

#[tokio::test]
async fn client_may_ask_for_no_metrics_by_field_and_by_header() {
    let spans = one_span(3);
    let with_field = |value| [spans.as_slice(), &[2 << 3, value]].concat();
    for (name, message, header, counted) in [
        ("neither", spans.clone(), "x-other", 1),
        ("field is false", with_field(0), "x-other", 1),
        ("field is true", with_field(1), "x-other", 0),
        ("header", spans.clone(), "no-generate-metrics", 0),
    ] {
        let harness = harness();
        let budget = MemoryBudget::unlimited();
        let status = harness.push_spans_call(&budget, &message, header).await;
        assert_eq!(status.code(), Code::Ok, "{name}: {status}");
        let own = harness.own();
        let of = |metric| own.get(metric).copied().unwrap_or(0);
        assert_eq!((of(COUNTED), of(SKIPPED)), (counted, 1 - counted), "{name}");
    }
}

#[tokio::test]
async fn push_without_enough_memory_can_be_retried() {
    let (harness, budget) = (harness(), MemoryBudget::new(150_000));
    let other = budget.reserve(&TenantId::parse("other").unwrap(), 40_000);
    let long = one_span(200_000);
    let status = harness.push_spans_call(&budget, &long, "x-other").await;
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(!status.details().is_empty());
    drop(other);
    let status = harness.push_spans_call(&budget, &long, "x-other").await;
    assert_eq!(status.code(), Code::Ok, "{status}");
    assert_eq!(budget.used(), 0);
    assert_eq!(harness.own()[COUNTED], 1);
}
