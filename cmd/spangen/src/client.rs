//! OTLP clients: send a request and classify the response as accepted, retryable, rejected or unknown.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use prost::Message as _;

use crate::request_template::{Template, TemplateValues};

mod otlp_grpc;
mod otlp_http;
mod small_frames;

pub(crate) use otlp_grpc::{Grpc, Method};
pub(crate) use otlp_http::Http;

/// A request to send.
#[derive(Clone, Debug)]
pub(crate) struct Payload {
    /// The encoded spans, without ids and times.
    pub(crate) template: Arc<Template>,
    /// The ids and times.
    pub(crate) values: TemplateValues,
    /// The value of `X-Scope-OrgID`.
    pub(crate) tenant: Option<HeaderValue>,
}

/// The outcome of a request, as far as the client knows it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    /// The server accepted the request, perhaps without some of its spans.
    Accepted {
        /// The number of spans that the server rejected (OTLP's partial success).
        rejected: u64,
        /// The server's reason for rejecting them.
        message: String,
    },
    /// The server rejected the request temporarily, or could not be reached.
    Retry {
        /// The delay that the server asks for.
        after: Option<Duration>,
        /// The reason.
        reason: String,
    },
    /// The server rejected the request permanently.
    Rejected {
        /// The reason.
        reason: String,
    },
    /// After a timeout or a broken connection: the server may have accepted the request.
    Unknown {
        /// The reason.
        reason: String,
    },
}

/// A connection to a server.
#[derive(Clone, Debug)]
pub(crate) enum Client {
    /// OTLP/gRPC.
    Grpc(Grpc),
    /// OTLP/HTTP.
    Http(Http),
}

impl Client {
    /// Sends a request once.
    ///
    /// Not cancel-safe: the server may have accepted a dropped request.
    pub(crate) async fn send(&self, payload: &Payload) -> Outcome {
        match self {
            Self::Grpc(client) => client.send(payload).await,
            Self::Http(client) => client.send(payload).await,
        }
    }
}

/// The header that names the tenant.
const TENANT_HEADER: &str = "x-scope-orgid";

/// OTLP's `ExportTraceServiceResponse`. Tempo's `PushResponse` is empty and decodes as this, too.
#[derive(Clone, PartialEq, prost::Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_spans: i64,
    #[prost(string, tag = "2")]
    error_message: String,
}

/// The body of an error response: `google.rpc.Status`.
#[derive(Clone, PartialEq, prost::Message)]
struct RpcStatus {
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: bytes::Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    retry_delay: Option<RetryDelay>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RetryDelay {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

impl RpcStatus {
    /// Returns the delay of the first `RetryInfo`, or zero if it has none.
    fn retry_delay(&self) -> Option<Duration> {
        let info = self
            .details
            .iter()
            .find(|any| any.type_url.ends_with("google.rpc.RetryInfo"))?;
        let delay = RetryInfo::decode(info.value.clone()).ok()?.retry_delay;
        let delay = delay.unwrap_or_default();
        Some(Duration::new(
            u64::try_from(delay.seconds).unwrap_or(0),
            u32::try_from(delay.nanos).unwrap_or(0).min(999_999_999),
        ))
    }
}

/// Decodes the body of a successful response.
fn accepted(body: bytes::Bytes) -> Outcome {
    match ExportResponse::decode(body) {
        Ok(response) => {
            let partial = response.partial_success.unwrap_or_default();
            Outcome::Accepted {
                rejected: u64::try_from(partial.rejected_spans).unwrap_or(0),
                message: partial.error_message,
            }
        }
        Err(problem) => Outcome::Unknown {
            reason: format!("the server's response cannot be decoded: {problem}"),
        },
    }
}

/// Formats an error with its causes.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        let inner_text = inner.to_string();
        if !text.ends_with(&inner_text) {
            text.push_str(": ");
            text.push_str(&inner_text);
        }
        source = inner.source();
    }
    text
}

#[cfg(test)]
mod tests;
