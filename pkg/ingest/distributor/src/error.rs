//! Errors of requests, with the status code and the metric label of each.
#![warn(clippy::wildcard_enum_match_arm)]

use std::time::Duration;

use forwarders::ForwardError;
use http::StatusCode;
use model::{PushError, TenantId};
use otlp::WireError;
use otlp::json::JsonError;
use otlp::validate::SpanRejection;
use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};
use server::error_response::ErrorResponse;
use server::{BodyError, TenantError};
use tonic::{Code, Status};

use crate::conversion::ConversionError;
use crate::limits::LimitError;

/// The retry delay for requests whose body took too long to arrive.
const RETRY_AFTER_SLOW_BODY: Duration = Duration::from_secs(1);

/// A request that was not accepted. None of its spans was applied, except with
/// [`PushError::Incomplete`] and [`ReceiveError::Part`].
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    /// It has no valid tenant id.
    #[error(transparent)]
    Tenant(#[from] TenantError),
    /// Its body could not be read (HTTP only), or there is no memory for it.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// Its gRPC message could not be read.
    #[error("{}", .0.message())]
    Call(Box<Status>),
    /// The parts of some of its tenants need a retry. The other parts have ended, and the retry skips them.
    #[error(
        "the spans of {tenants} of the request's tenants need a retry, such as those of {tenant}"
    )]
    Part {
        /// The tenant of the first such part.
        tenant: TenantId,
        /// The number of such parts.
        tenants: usize,
        /// The error of the first one.
        #[source]
        source: Box<Self>,
    },
    /// It is not OTLP in protobuf.
    #[error("request is not a valid OTLP trace request")]
    Malformed {
        /// The first problem.
        #[source]
        source: WireError,
    },
    /// It is not OTLP/JSON.
    #[error("request is not a valid OTLP/JSON trace request")]
    MalformedJson {
        /// The first problem, and its place.
        #[source]
        source: JsonError,
    },
    /// It is not in the format of its receiver, such as Zipkin.
    #[error("request is not valid {format}")]
    NotConverted {
        /// The expected format.
        format: &'static str,
        /// The first problem.
        #[source]
        source: ConversionError,
    },
    /// A required forwarder did not accept it.
    #[error(transparent)]
    Forward(#[from] ForwardError),
    /// It is above a limit of its tenant.
    #[error(transparent)]
    Limit(#[from] LimitError),
    /// Generators did not apply it.
    #[error(transparent)]
    Push(#[from] PushError),
    /// Its media type is not supported.
    #[error("content type {content_type:?} is not one of {accepted}")]
    UnsupportedMediaType {
        /// The supported types.
        accepted: &'static str,
        /// The `Content-Type` header, truncated; empty if there is none.
        content_type: String,
    },
    /// It is not a POST.
    #[error("only POST is allowed here")]
    MethodNotAllowed,
    /// Its path does not exist.
    #[error("nothing is served at this path; traces go to {traces}")]
    UnknownPath {
        /// The path for traces.
        traces: String,
    },
    /// It has metrics or logs. SDKs send them to the same endpoint by default, and log this text.
    /// Source: <https://opentelemetry.io/docs/languages/sdk-configuration/general/>.
    #[error(
        "spanmill takes only traces; set OTEL_{}_EXPORTER=none in the application, or send its \
         {signal} elsewhere",
        signal.to_ascii_uppercase()
    )]
    NotTraces {
        /// `metrics` or `logs`.
        signal: &'static str,
    },
}

impl ReceiveError {
    /// Returns the gRPC code, which is also that of the `google.rpc.Status` in HTTP responses.
    ///
    /// Of these codes, OTLP clients retry `Unavailable`, `DeadlineExceeded` (which here means that
    /// the client itself was too slow), and `ResourceExhausted` if the response has a delay.
    /// Source: <https://opentelemetry.io/docs/specs/otlp/#failures>.
    pub fn grpc_code(&self) -> Code {
        match self {
            Self::Call(status) => status.code(),
            Self::Part { source, .. } => source.grpc_code(),
            Self::Tenant(error) => error.grpc_status().code(),
            Self::Body(error) => error.grpc_code(),
            Self::Malformed { .. }
            | Self::MalformedJson { .. }
            | Self::NotConverted { .. }
            | Self::UnsupportedMediaType { .. }
            | Self::Forward(ForwardError::Rejected { .. })
            | Self::Push(PushError::Malformed { .. }) => Code::InvalidArgument,
            Self::Limit(_) => Code::ResourceExhausted,
            Self::Forward(ForwardError::Unavailable { .. } | ForwardError::Unsettled { .. })
            | Self::Push(PushError::Unavailable { .. } | PushError::Incomplete { .. }) => {
                Code::Unavailable
            }
            Self::MethodNotAllowed => Code::Unimplemented,
            Self::UnknownPath { .. } | Self::NotTraces { .. } => Code::NotFound,
        }
    }

    /// Returns the HTTP status.
    ///
    /// Of these codes, OTLP clients retry 429 and 503. Source:
    /// <https://opentelemetry.io/docs/specs/otlp/#retryable-response-codes>.
    pub fn http_status(&self) -> StatusCode {
        match self {
            Self::Call(_) => StatusCode::BAD_REQUEST,
            Self::Part { source, .. } => source.http_status(),
            Self::Tenant(error) => error.http_status(),
            // Not 408, which clients do not retry: under load it may be this server that reads
            // slowly.
            Self::Body(BodyError::TimedOut { .. }) => StatusCode::SERVICE_UNAVAILABLE,
            Self::Body(error) => error.http_status(),
            Self::Malformed { .. }
            | Self::MalformedJson { .. }
            | Self::NotConverted { .. }
            | Self::Forward(ForwardError::Rejected { .. })
            | Self::Push(PushError::Malformed { .. }) => StatusCode::BAD_REQUEST,
            Self::Limit(LimitError::RateLimited { .. }) => StatusCode::TOO_MANY_REQUESTS,
            Self::Limit(LimitError::LargerThanBurst { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Forward(ForwardError::Unavailable { .. } | ForwardError::Unsettled { .. })
            | Self::Push(PushError::Unavailable { .. } | PushError::Incomplete { .. }) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::UnsupportedMediaType { .. } => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::UnknownPath { .. } | Self::NotTraces { .. } => StatusCode::NOT_FOUND,
        }
    }

    /// Returns the value of the `reason` and `result` labels of the distributor's metrics.
    pub fn discard_reason(&self) -> DiscardReason {
        match self {
            Self::Call(status) => unread_call_reason(status.code()),
            Self::Part { source, .. } => source.discard_reason(),
            Self::Tenant(_) => DiscardReason::Unauthenticated,
            Self::Body(BodyError::TooLarge { .. }) => DiscardReason::TooLarge,
            Self::Body(BodyError::Overloaded(_)) => DiscardReason::Overloaded,
            Self::Body(BodyError::Corrupt { .. })
            | Self::Malformed { .. }
            | Self::MalformedJson { .. }
            | Self::NotConverted { .. }
            | Self::Push(PushError::Malformed { .. }) => DiscardReason::Malformed,
            Self::Body(BodyError::Interrupted { .. } | BodyError::TimedOut { .. }) => {
                DiscardReason::Cancelled
            }
            Self::Forward(_) => DiscardReason::NotForwarded,
            Self::Limit(LimitError::RateLimited { .. } | LimitError::LargerThanBurst { .. }) => {
                DiscardReason::RateLimited
            }
            Self::Push(PushError::Unavailable { .. } | PushError::Incomplete { .. }) => {
                DiscardReason::Unavailable
            }
            Self::Body(BodyError::Unsupported { .. })
            | Self::UnsupportedMediaType { .. }
            | Self::MethodNotAllowed
            | Self::UnknownPath { .. }
            | Self::NotTraces { .. } => DiscardReason::Unsupported,
        }
    }

    /// Returns the content of the error response: code, message, the invalid field if known, and
    /// the delay for a retry if that can help.
    pub fn failure(&self) -> ErrorResponse {
        let failure =
            ErrorResponse::new(self.grpc_code(), telemetry::error_chain(self).to_string());
        match self {
            Self::Forward(
                ForwardError::Unavailable { retry_after, .. }
                | ForwardError::Unsettled { retry_after },
            )
            | Self::Push(
                PushError::Unavailable { retry_after, .. }
                | PushError::Incomplete { retry_after, .. },
            ) => failure.retry_after(*retry_after),
            Self::Body(BodyError::Overloaded(overloaded)) => {
                failure.retry_after(overloaded.retry_after())
            }
            Self::Body(BodyError::TimedOut { .. }) => failure.retry_after(RETRY_AFTER_SLOW_BODY),
            Self::Limit(LimitError::RateLimited {
                retry_after: Some(delay),
                ..
            }) => failure.retry_after(*delay),
            Self::Part { source, .. } => ErrorResponse {
                message: failure.message,
                ..source.failure()
            },
            Self::MalformedJson { source } => failure.bad_field(&source.path, &source.problem),
            Self::Tenant(_)
            | Self::Call(_)
            | Self::Limit(_)
            | Self::Body(_)
            | Self::Malformed { .. }
            | Self::NotConverted { .. }
            | Self::Forward(ForwardError::Rejected { .. })
            | Self::Push(PushError::Malformed { .. })
            | Self::UnsupportedMediaType { .. }
            | Self::MethodNotAllowed
            | Self::UnknownPath { .. }
            | Self::NotTraces { .. } => failure,
        }
    }

    /// Returns whether one tenant's part of a request is discarded for this error. Otherwise the client retries.
    pub(crate) fn is_final_for_part(&self, are_defaults_usable: impl FnOnce() -> bool) -> bool {
        match self {
            // Only an operator can repair a tenant's settings, and the client's other tenants must not wait for that.
            Self::Forward(ForwardError::Unsettled { .. }) => are_defaults_usable(),
            Self::Push(PushError::Incomplete {
                is_rest_malformed, ..
            }) => *is_rest_malformed,
            Self::Body(_)
            | Self::Call(_)
            | Self::Part { .. }
            | Self::Forward(ForwardError::Unavailable { .. })
            | Self::Push(PushError::Unavailable { .. }) => false,
            // A retry would make all tenants of the client wait for the rate of one.
            Self::Limit(_)
            | Self::Tenant(_)
            | Self::Malformed { .. }
            | Self::MalformedJson { .. }
            | Self::NotConverted { .. }
            | Self::Forward(ForwardError::Rejected { .. })
            | Self::Push(PushError::Malformed { .. })
            | Self::UnsupportedMediaType { .. }
            | Self::MethodNotAllowed
            | Self::UnknownPath { .. }
            | Self::NotTraces { .. } => true,
        }
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the codes are those of gRPC"
)]
fn unread_call_reason(code: Code) -> DiscardReason {
    match code {
        Code::ResourceExhausted => DiscardReason::TooLarge,
        Code::Unavailable => DiscardReason::Overloaded,
        Code::InvalidArgument | Code::Internal => DiscardReason::Malformed,
        // The client disconnected, or took too long.
        _ => DiscardReason::Cancelled,
    }
}

/// The reason for which spans, or a whole push, were rejected. Its names are label values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum DiscardReason {
    /// The trace id of a span is not 16 bytes long, or all zero.
    InvalidTraceId,
    /// The span id is not 8 bytes long, or all zero.
    InvalidSpanId,
    /// A span cannot be decoded.
    MalformedSpan,
    /// The body is not in the format or compression that the request declares.
    Malformed,
    /// The request has no valid tenant id.
    Unauthenticated,
    /// The request is above the size limit.
    TooLarge,
    /// The tenant is above its rate limit, or the request is larger than its burst.
    RateLimited,
    /// There was no memory or CPU time for the request; the client was told to retry.
    Overloaded,
    /// The media type, compression, method or path is not supported.
    Unsupported,
    /// The client disconnected or was too slow. Spans that had reached a generator may have been
    /// applied.
    Cancelled,
    /// A required forwarder did not accept the spans. The client was told to retry, unless the
    /// forwarder rejected them for good.
    NotForwarded,
    /// No generator could apply the spans; the client was told to retry.
    Unavailable,
    /// A generator did not respond in time, and may have applied the spans; the client was told to
    /// retry.
    Unanswered,
}

impl From<SpanRejection> for DiscardReason {
    fn from(reason: SpanRejection) -> Self {
        match reason {
            SpanRejection::InvalidTraceId => Self::InvalidTraceId,
            SpanRejection::InvalidSpanId => Self::InvalidSpanId,
            SpanRejection::MalformedSpan => Self::MalformedSpan,
        }
    }
}

impl EncodeLabelValue for DiscardReason {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), std::fmt::Error> {
        EncodeLabelValue::encode(&<&'static str>::from(self), encoder)
    }
}
