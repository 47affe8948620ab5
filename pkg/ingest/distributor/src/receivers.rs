//! The receivers: one for each protocol in which clients send spans.
//!
//! Each reads a request and its tenant, converts the spans to OTLP, and calls
//! [`Distributor::push_from`](crate::Distributor::push_from).

mod converting_http;
mod jaeger_grpc;
mod jaeger_http;
mod jaeger_udp;
mod otlp_grpc;
mod otlp_http;
mod unary_grpc;
mod zipkin;

use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, header};
use model::{PushError, PushOutcome, TenantId};
use proto::otlp::collector::{ExportTracePartialSuccess, ExportTraceServiceResponse};
use server::body_reader::content_length;
use server::memory_budget::INITIAL_RESERVATION_BYTES;
use server::{BodyError, RequestMemory, read_held_body};

use crate::Distributor;
use crate::conversion::ConversionError;
use crate::error::ReceiveError;
use crate::metrics::{PushResult, Receiver};
use crate::rejections::Cause;

/// The size in bytes at which a request is converted on another thread. Converting that much takes
/// about as long as a usual push of protobuf.
const LONG_CONVERSION_BYTES: usize = 64 << 10;

/// The memory that a conversion takes, as a multiple of the request: for the request, the result,
/// and values in between.
const CONVERSION_MEMORY_FACTOR: usize = 3;

/// The retry delay for a request whose conversion was aborted, which only happens at the end of the
/// process.
const RETRY_AFTER_FAILED_CONVERSION: Duration = Duration::from_secs(1);

/// The header, or gRPC metadata key, with which a client asks for no metrics from its spans. Its
/// value does not matter, as in Tempo.
const NO_GENERATE_METRICS: &str = "no-generate-metrics";

/// The limits for the body of an HTTP request.
#[derive(Clone, Copy)]
struct BodyLimits {
    max_bytes: usize,
    read_timeout: Duration,
}

impl Distributor {
    /// Reserves memory for the body of a tenant's request, reads it, and waits for CPU time. The
    /// memory has to be kept until the push ends.
    async fn read_body(
        &self,
        tenant: &TenantId,
        parts: &Parts,
        body: Body,
        limits: BodyLimits,
    ) -> Result<(Bytes, RequestMemory), BodyError> {
        let (max, timeout) = (limits.max_bytes, limits.read_timeout);
        let memory = RequestMemory::of(&parts.extensions);
        let expected = content_length(&parts.headers).unwrap_or(INITIAL_RESERVATION_BYTES);
        // An error is ignored here: without memory, reading discards the body and returns the
        // error.
        let _ = self.reserve_memory(tenant, expected.min(max), &memory);
        let body = read_held_body(&parts.headers, body, max, timeout, &memory).await?;
        memory.wait_for_cpu().await?;
        Ok((body, memory))
    }

    /// Counts a request by its result and duration, and records it if it was rejected.
    fn count_request(
        &self,
        receiver: Receiver,
        tenant: Option<&TenantId>,
        result: &Result<PushOutcome, ReceiveError>,
        started: Instant,
    ) {
        let label = match result {
            Ok(outcome) => PushResult::of(outcome),
            Err(error) => {
                self.record_rejection(receiver, tenant, &Cause::of(error));
                PushResult::Rejected(error.discard_reason())
            }
        };
        self.metrics.count_push(receiver, label, started.elapsed());
    }

    /// Records a request to a wrong path if it can have spans. Probes and browsers do not post.
    fn record_wrong_path(&self, receiver: Receiver, request: &Parts, error: &ReceiveError) {
        if request.method == Method::POST && matches!(error, ReceiveError::UnknownPath { .. }) {
            let tenant = self.tenancy.tenant(&request.headers).ok();
            self.record_rejection(receiver, tenant.as_ref(), &Cause::of(error));
        }
    }
}

/// Declares a route of a receiver. Its clients need the role `write`.
fn writer_route(path: &str) -> server::Route {
    server::Route::any(path, server::Access::TenantWriter)
}

fn skip_metrics(headers: &HeaderMap) -> bool {
    headers.contains_key(NO_GENERATE_METRICS)
}

/// Returns the OTLP response. It has `partial_success` only if there are rejected spans or a
/// message.
fn response(outcome: PushOutcome) -> ExportTraceServiceResponse {
    let is_partial = outcome.rejected_spans > 0 || !outcome.message.is_empty();
    ExportTraceServiceResponse {
        partial_success: is_partial.then(|| ExportTracePartialSuccess {
            rejected_spans: i64::try_from(outcome.rejected_spans).unwrap_or(i64::MAX),
            error_message: outcome.message,
        }),
    }
}

/// Converts a request to OTLP. A long one is converted on a thread for blocking work, so that other
/// connections of this runtime thread do not wait for it.
async fn convert_request<T: Send + 'static, E: Send + 'static>(
    request: Bytes,
    memory: &RequestMemory,
    convert: impl FnOnce(&[u8]) -> Result<T, E> + Send + 'static,
    to_error: impl FnOnce(E) -> ReceiveError,
) -> Result<T, ReceiveError> {
    memory
        .grow_to(request.len().saturating_mul(CONVERSION_MEMORY_FACTOR))
        .map_err(BodyError::from)?;
    let converted = if request.len() < LONG_CONVERSION_BYTES {
        convert(&request)
    } else {
        let converting = memory.run_blocking(move || convert(&request));
        converting.await.map_err(|error| PushError::Unavailable {
            reason: error.to_string(),
            retry_after: RETRY_AFTER_FAILED_CONVERSION,
        })?
    };
    converted.map_err(to_error)
}

fn conversion_error(format: &'static str) -> impl FnOnce(ConversionError) -> ReceiveError {
    move |source| ReceiveError::NotConverted { format, source }
}

/// Returns the media type of a request without parameters, in lower case; empty if there is none.
fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE);
    let value = value.and_then(|value| value.to_str().ok());
    let media_type = value.unwrap_or_default().split(';').next();
    media_type.unwrap_or_default().trim().to_ascii_lowercase()
}

/// Returns the `Content-Type` header for an error message, truncated.
fn content_type(headers: &HeaderMap) -> String {
    const MAX_BYTES: usize = 100;

    let value = headers.get(header::CONTENT_TYPE);
    let bytes = value.map(HeaderValue::as_bytes).unwrap_or_default();
    let bytes = bytes.get(..MAX_BYTES).unwrap_or(bytes);
    String::from_utf8_lossy(bytes).into_owned()
}

#[cfg(test)]
mod tests;
