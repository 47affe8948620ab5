//! The scrape endpoint: discovery of targets, compression, and formats.

use axum::body::{Body, to_bytes};
use futures_util::StreamExt as _;
use http::Request;
use overrides::{Processor, Processors, TenantConfig};
use proto::otlp::trace::Span;
use tower::ServiceExt as _;

use crate::harness::{Harness, MILLISECOND, NOW};

const SHOP: &[(&str, &str)] = &[("service.name", "shop")];

fn span_metrics() -> TenantConfig {
    TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetrics]),
        ..TenantConfig::default()
    }
}

/// Returns a server span of 100 ms that ended now.
fn span(name: &str) -> Span {
    Span {
        trace_id: vec![1; 16],
        span_id: vec![1; 8],
        name: name.to_owned(),
        kind: 2,
        start_time_unix_nano: NOW - 100 * MILLISECOND,
        end_time_unix_nano: NOW,
        ..Span::default()
    }
}

#[tokio::test]
async fn target_list_names_every_tenant() {
    let harness = Harness::new(span_metrics());
    harness.push_spans(SHOP, vec![span("a")]);
    let routes = harness.routes();
    let request = Request::get("/metrics/generated/targets")
        .header("host", "spanmill:3200")
        .body(Body::empty());
    let response = routes.oneshot(request.unwrap()).await.unwrap();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    assert_eq!(
        serde_json::from_slice::<serde_json::Value>(&body).unwrap(),
        serde_json::json!([{
            "targets": ["spanmill:3200"],
            "labels": {
                "__metrics_path__": "/metrics/generated",
                "__param_tenant": "single-tenant",
                "tenant": "single-tenant",
            },
        }])
    );
}

/// A response of several megabytes takes several chunks, even if it is compressed.
#[tokio::test]
async fn scrape_is_compressed_if_the_client_accepts_gzip() {
    let harness = Harness::new(span_metrics());
    let spans = (0..2_000).map(|number| span(&format!("operation {number}")));
    harness.push_spans(SHOP, spans.collect());
    let routes = harness.routes();
    let mut texts = Vec::new();
    for (accepted, encoding) in [("gzip", Some("gzip")), ("identity", None)] {
        let request = Request::get("/metrics/generated").header("accept-encoding", accepted);
        let request = request.body(Body::empty()).unwrap();
        let response = routes.clone().oneshot(request).await.unwrap();
        let headers = response.headers();
        let found = headers
            .get("content-encoding")
            .map(|it| it.to_str().unwrap());
        assert_eq!(found, encoding);
        assert_eq!(headers["vary"], "accept, accept-encoding");
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        texts.push(match encoding {
            Some(_) => std::io::read_to_string(flate2::read::GzDecoder::new(&*body)).unwrap(),
            None => String::from_utf8(body.to_vec()).unwrap(),
        });
    }
    assert!(texts[0].len() > 2_000_000, "{}", texts[0].len());
    assert_eq!(texts[0], texts[1]);
}

/// If the scraper reads slowly, the writer waits after a few chunks. So the text of all series is
/// never in memory at once.
#[tokio::test]
async fn scrape_of_100_000_series_is_never_one_text() {
    let harness = Harness::new(span_metrics());
    let spans = (0..6_000).map(|number| span(&format!("operation {number}")));
    harness.push_spans(SHOP, spans.collect());
    let request = Request::get("/metrics/generated").body(Body::empty());
    let response = harness.routes().oneshot(request.unwrap()).await.unwrap();
    assert!(!response.headers().contains_key("content-length"));
    let mut pieces = response.into_body().into_data_stream();
    let (mut series, mut longest) = (0, 0);
    while let Some(piece) = pieces.next().await {
        let piece = piece.unwrap();
        series += piece.iter().filter(|byte| **byte == b'\n').count();
        longest = longest.max(piece.len());
    }
    // Each label set has a counter, a size, and a histogram with 17 series.
    assert!(series > 100_000, "{series}");
    assert!(longest < 256 * 1024, "{longest}");
}

#[tokio::test]
async fn host_metric_of_any_name_is_written_as_the_scraper_takes_it() {
    let mut config = span_metrics();
    config.processors = Processors::from_iter([Processor::HostInfo]);
    config.processor.host_info.metric_name = "host.info".to_owned();
    let harness = Harness::new(config);
    harness.push_spans(&[("host.id", "h")], vec![span("a")]);
    for (accept, content_type, name) in [
        ("", "text/plain; version=0.0.4; charset=utf-8", "host_info{"),
        (
            "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8",
            "application/openmetrics-text; version=1.0.0; charset=utf-8; escaping=allow-utf-8",
            "{\"host.info\",",
        ),
    ] {
        let request = Request::get("/metrics/generated").header("accept", accept);
        let request = request.body(Body::empty()).unwrap();
        let response = harness.routes().oneshot(request).await.unwrap();
        assert_eq!(response.headers()["content-type"], content_type);
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        let text = String::from_utf8(body.to_vec()).unwrap();
        assert!(text.lines().any(|line| line.starts_with(name)), "{text}");
    }
}
