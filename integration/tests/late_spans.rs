//! Spans that arrive too late to be counted are reported: to the client in all variants of OTLP, in the
//! log, and on the pages.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::http::Request;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use prost::Message as _;
use proto::otlp::collector::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use serde_json::{Value, json};
use spanmill_integration::http::{client, text_of};
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Spanmill, eventually};
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::transport::Endpoint;

const HOUR: u64 = 3_600_000_000_000;
const MESSAGE: &str = "3 spans ended too long ago or end in the future, and are not counted: see \
                       metrics_ingestion_time_range_slack";

/// Creates a request with two current spans and three spans from an hour ago.
fn request(first_trace: u64) -> ExportTraceServiceRequest {
    let traces = Traces::of_service("shop").spans("pay", 5, Duration::from_millis(1), first_trace);
    let mut request = traces.request();
    for span in &mut request.resource_spans[0].scope_spans[0].spans[..3] {
        span.start_time_unix_nano -= HOUR;
        span.end_time_unix_nano -= HOUR;
    }
    request
}

#[tokio::test]
async fn late_spans_are_a_partial_success() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().start().await?;
    let response = post(&spanmill.otlp_http(), &request(1), None).await?;
    is_partial(&response.accepted()?)?;

    let spans = &request(11).resource_spans[0].scope_spans[0].spans;
    let spans = spans.iter().map(|span| {
        json!({
            "trace_id": hex(&span.trace_id),
            "span_id": hex(&span.span_id),
            "name": "pay",
            "start_time_unix_nano": span.start_time_unix_nano.to_string(),
            "end_time_unix_nano": span.end_time_unix_nano.to_string(),
        })
    });
    let scope_spans = json!([{"spans": spans.collect::<Vec<_>>()}]);
    let response = client()
        .post(spanmill.otlp_http())
        .header("content-type", "application/json")
        .body(json!({"resource_spans": [{"scope_spans": scope_spans}]}).to_string());
    let response: Value = serde_json::from_slice(&response.send().await?.bytes().await?)?;
    let partial = json!({"partialSuccess": {"rejectedSpans": "3", "errorMessage": MESSAGE}});
    ensure!(response == partial, "{response}");

    is_partial(&export(&spanmill, &request(21)).await?)?;
    spanmill.finish(&[(SINGLE_TENANT, 6)]).await
}

#[tokio::test]
async fn log_and_pages_name_the_setting() -> anyhow::Result<()> {
    const SETTING: &str = "metrics_generator.ingestion_time_range_slack";

    let spanmill = Spanmill::builder().start().await?;
    let mut only_late = request(1);
    only_late.resource_spans[0].scope_spans[0].spans.truncate(3);
    for (request, has_services) in [(only_late, false), (request(11), true)] {
        is_partial(
            &post(&spanmill.otlp_http(), &request, None)
                .await?
                .accepted()?,
        )?;
        for path in ["/", "/services", "/send"] {
            let page = text_of(client().get(spanmill.api(path))).await?;
            let parts = ["arrived too late", "more than 10m ", SETTING];
            ensure!(parts.iter().all(|part| page.contains(part)), "{page}");
            ensure!(!page.contains("within 15 seconds"), "{page}");
            ensure!(
                path != "/" || page.contains("Service map") == has_services,
                "{page}"
            );
        }
        eventually("a warning", || async {
            ensure!(spanmill.log().contains(SETTING), "none");
            Ok(())
        })
        .await?;
    }
    let log = spanmill.stop().await?;
    ensure!(log.matches(SETTING).count() == 1, "{log}");
    Ok(())
}

#[tokio::test]
async fn span_without_a_time_is_not_called_late() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().start().await?;
    let mut request = request(1);
    let spans = &mut request.resource_spans[0].scope_spans[0].spans;
    spans.truncate(1);
    (spans[0].start_time_unix_nano, spans[0].end_time_unix_nano) = (0, 0);
    let response = post(&spanmill.otlp_http(), &request, None).await?;
    let message = response.accepted()?.partial_success.unwrap().error_message;
    let want = "1 spans have no end time or timestamp, and are not counted";
    ensure!(message == want, "{message}");
    let page = text_of(client().get(spanmill.api("/"))).await?;
    ensure!(
        page.contains("Spans have no time") && !page.contains("too late"),
        "{page}"
    );
    let log = spanmill.stop().await?;
    ensure!(
        log.contains("no end time") && !log.contains("too late"),
        "{log}"
    );
    Ok(())
}

fn is_partial(response: &ExportTraceServiceResponse) -> anyhow::Result<()> {
    let partial = response.partial_success.as_ref().context("all is well")?;
    ensure!(partial.rejected_spans == 3, "{partial:?}");
    ensure!(partial.error_message == MESSAGE, "{partial:?}");
    Ok(())
}

fn hex(id: &[u8]) -> String {
    id.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Sends a request over gRPC, compressed with Snappy.
async fn export(
    spanmill: &Spanmill,
    request: &ExportTraceServiceRequest,
) -> anyhow::Result<ExportTraceServiceResponse> {
    let message = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec())?;
    let mut frame = vec![1];
    frame.extend_from_slice(&u32::try_from(message.len())?.to_be_bytes());
    frame.extend_from_slice(&message);
    let request = Request::post("/opentelemetry.proto.collector.trace.v1.TraceService/Export")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("grpc-encoding", "snappy")
        .body(Body::new(Full::new(Bytes::from(frame))))?;
    let endpoint = Endpoint::from_shared(spanmill.otlp_grpc())?;
    let mut channel = endpoint.connect().await?;
    std::future::poll_fn(|context| channel.poll_ready(context)).await?;
    let response = channel.call(request).await?;
    ensure!(
        !response.headers().contains_key("grpc-status"),
        "{response:?}"
    );
    let response = response.into_body().collect().await?.to_bytes();
    let message = response.get(5..).context("no message")?;
    Ok(ExportTraceServiceResponse::decode(message)?)
}
