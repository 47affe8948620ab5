//! The receivers: one for each protocol in which clients send spans.
//!
//! Each gets an admitted request, names its format, and encodes the response. [`intake`] has all steps in between.

mod converting_http;
mod intake;
mod jaeger_grpc;
mod jaeger_http;
mod jaeger_udp;
mod otlp_grpc;
mod otlp_http;
mod zipkin;

use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, header};
use model::{PushError, PushOutcome};
use proto::otlp::collector::{ExportTracePartialSuccess, ExportTraceServiceResponse};
use server::grpc::unary_response;
use server::{Admitted, BodyError, RequestMemory};
use tonic::body::Body as GrpcBody;

use crate::Distributor;
use crate::conversion::ConversionError;
use crate::error::ReceiveError;
use crate::metrics::Receiver;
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

/// The limits for the body of an HTTP request.
#[derive(Clone, Copy)]
struct BodyLimits {
    max_bytes: usize,
    read_timeout: Duration,
}

impl Distributor {
    /// Records a request to a wrong path if it can have spans. Probes and browsers do not post.
    fn record_wrong_path(&self, receiver: Receiver, request: &mut Parts, error: &ReceiveError) {
        if request.method == Method::POST && matches!(error, ReceiveError::UnknownPath { .. }) {
            let admitted = Admitted::take(&mut request.extensions).ok();
            let tenant = admitted.as_ref().and_then(Admitted::tenant);
            self.record_rejection(receiver, tenant, &Cause::of(error));
        }
    }
}

/// Declares a route of a receiver. Its clients need the role `write`.
fn writer_route(path: &str) -> server::Route {
    server::Route::any(path, server::Access::TenantWriter)
}

/// Returns the response to a gRPC call, with the message that `encode` makes.
fn call_response(
    result: Result<PushOutcome, ReceiveError>,
    encode: fn(PushOutcome) -> Vec<u8>,
) -> Response<GrpcBody> {
    match result {
        Ok(outcome) => unary_response(&encode(outcome)),
        Err(ReceiveError::Call(status)) => status.into_http(),
        Err(error) => error.failure().to_grpc().into_http(),
    }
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
