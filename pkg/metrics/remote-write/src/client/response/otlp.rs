//! Interprets the response of an OTLP destination.
//!
//! Source: "Failures" and "Partial Success" of <https://opentelemetry.io/docs/specs/otlp/>. Unlike
//! there, requests with rejected credentials are retried, because these may be replaced while the
//! samples wait.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use credentials::headers::decoded;
use credentials::response_body::printable;
use http::{HeaderMap, StatusCode, header};
use prost::Message as _;
use proto::otlp::metrics::ExportMetricsServiceResponse;
use proto::rpc::{RetryInfo, Status};

use crate::client::response::rejection::{self, ValidSamples};
use crate::client::response::retry::MAX_RETRY_AFTER;
use crate::client::response::{Attempt, FailureCause, Response};
use crate::encode::Version;
use crate::encode::otlp::framing;
use crate::metrics::DropReason;
use crate::protocol::Protocol;

/// The header or trailer with the text of a gRPC error.
pub(crate) const GRPC_MESSAGE: &str = "grpc-message";

/// The most bytes of a compressed response that are read.
pub(crate) const MAX_MESSAGE_BYTES: u64 = 1 << 20;

/// The HTTP statuses that are retried.
const RETRIED: [u16; 6] = [401, 403, 429, 502, 503, 504];

/// The names of gRPC's status codes, by number.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// Texts of gRPC servers about messages that are too large: Go and C++; Java; tonic, before and
/// after decompression. One of tonic's comes with `OUT_OF_RANGE`, which would be retried forever.
const TOO_LARGE: [&str; 4] = [
    "larger than max",
    "message exceeds maximum size",
    "message length too large",
    "Error decompressing: size limit",
];

/// Interprets a response of OTLP/HTTP.
pub(crate) fn of_http(response: &Response<'_>, now_unix_nanos: u64) -> Attempt {
    if response.status.is_success() {
        return accepted(response.body);
    }
    let content_type = response.headers.get(header::CONTENT_TYPE);
    let is_status =
        content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/x-proto"));
    let status = Status::decode(response.body).ok().filter(|_| is_status);
    let as_text = Response {
        body: status
            .as_ref()
            .map_or(response.body, |it| it.message.as_bytes()),
        ..*response
    };
    // Destinations with both protocols use the same texts in them.
    match Attempt::of_remote_write(&as_text, Version::V1, now_unix_nanos) {
        Attempt::Failed { problem, .. } if !RETRIED.contains(&response.status.as_u16()) => {
            rejected(problem, DropReason::Rejected)
        }
        attempt => attempt,
    }
}

/// Interprets a response of OTLP/gRPC. Its headers include the trailers.
pub(crate) fn of_grpc(response: &Response<'_>, now_unix_nanos: u64) -> Attempt {
    let headers = response.headers;
    let Some(code) = text(headers, "grpc-status") else {
        if !response.status.is_success() {
            return of_http(response, now_unix_nanos);
        }
        let problem = "the response has no grpc-status; if the destination does not speak gRPC, set \
                       protocol: otlp-http";
        return Attempt::failed(problem.to_owned(), FailureCause::Interrupted);
    };
    let code = code.parse().ok().and_then(|code: usize| CODES.get(code));
    let code = code.copied().unwrap_or("UNKNOWN");
    let message = decoded(text(headers, GRPC_MESSAGE).unwrap_or_default());
    let problem = format!("{code}: {}", printable(&message));
    let retry_after = retry_delay(headers);
    let is_too_large = TOO_LARGE.iter().any(|part| message.contains(part));
    let is_about_samples = code == "INVALID_ARGUMENT"
        || code == "RESOURCE_EXHAUSTED" && rejection::is_about_series_limit(&message);
    let cause = match code {
        _ if is_about_samples => {
            let reason = rejection::reason(DropReason::BadRequest, &message);
            return Attempt::Rejected {
                problem,
                reason,
                written: None,
                valid_samples: rejection::valid_samples(StatusCode::BAD_REQUEST, reason, &message),
            };
        }
        "OK" => {
            let body = framing::unpack(Protocol::OtlpGrpc, response.body, MAX_MESSAGE_BYTES);
            return accepted(&body.unwrap_or_default());
        }
        "RESOURCE_EXHAUSTED" | "OUT_OF_RANGE" if is_too_large => {
            return rejected(problem, DropReason::TooLarge);
        }
        "CANCELLED" | "DEADLINE_EXCEEDED" | "ABORTED" | "OUT_OF_RANGE" | "UNAVAILABLE"
        | "DATA_LOSS" => FailureCause::Unavailable,
        "RESOURCE_EXHAUSTED" if retry_after.is_some() => FailureCause::TooManyRequests,
        "UNAUTHENTICATED" | "PERMISSION_DENIED" => FailureCause::Unauthorized,
        "NOT_FOUND" | "UNIMPLEMENTED" => return rejected(problem, DropReason::NotFound),
        _ => return rejected(problem, DropReason::Rejected),
    };
    Attempt::Failed {
        problem,
        retry_after,
        cause,
    }
}

/// Interprets the message of a successful response. Some destinations send none, or a text.
fn accepted(message: &[u8]) -> Attempt {
    let response = ExportMetricsServiceResponse::decode(message).unwrap_or_default();
    let partial = response.partial_success.unwrap_or_default();
    let rejected_points = u64::try_from(partial.rejected_data_points).unwrap_or(0);
    if rejected_points == 0 && partial.error_message.is_empty() {
        return Attempt::Delivered(None);
    }
    let text = printable(&partial.error_message);
    Attempt::PartlyDelivered {
        problem: format!("{rejected_points} data points were rejected: {text}"),
        rejected_points,
    }
}

fn rejected(problem: String, reason: DropReason) -> Attempt {
    Attempt::Rejected {
        problem,
        reason,
        written: None,
        valid_samples: ValidSamples::Rejected,
    }
}

/// Returns the delay in the `RetryInfo` of a gRPC error, at most [`MAX_RETRY_AFTER`].
fn retry_delay(headers: &HeaderMap) -> Option<Duration> {
    let details = text(headers, "grpc-status-details-bin")?;
    let details = STANDARD_NO_PAD.decode(details.trim_end_matches('=')).ok()?;
    let mut details = Status::decode(details.as_slice()).ok()?.details.into_iter();
    let info = details.find(|any| any.type_url.ends_with("/google.rpc.RetryInfo"))?;
    let delay = RetryInfo::decode(info.value.as_slice()).ok()?.retry_delay;
    let delay = delay.unwrap_or_default();
    let seconds = Duration::from_secs(delay.seconds.try_into().unwrap_or(0));
    let nanos = Duration::from_nanos(delay.nanos.try_into().unwrap_or(0));
    Some(seconds.saturating_add(nanos).min(MAX_RETRY_AFTER))
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    Some(headers.get(name)?.to_str().ok()?.trim())
}

#[cfg(test)]
mod tests;
