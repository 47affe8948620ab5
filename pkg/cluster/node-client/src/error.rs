//! The errors of a call, which tell whether the other node may have executed it.

use std::sync::Arc;

use h2::Reason;
use http::StatusCode;
use server::client_message::truncated;
use telemetry::error_chain;
use tonic::{Code, Status};

use crate::ConnectError;

/// A call that did not end with the status OK and a message.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// There is no connection, so the node never received the call.
    #[error(transparent)]
    Connect(#[from] Arc<ConnectError>),
    /// The node never received the call, for this reason.
    #[error("{0}")]
    NotSent(String),
    /// The connection broke, or the response is malformed.
    #[error("{0}")]
    InDoubt(String),
    /// The time of the call is up.
    #[error("the call timed out")]
    TimedOut {
        /// Whether the node may have received it.
        was_sent: bool,
    },
    /// The response has a status of HTTP, and none of gRPC.
    #[error("HTTP status {0}")]
    Http(StatusCode),
    /// The response has this status.
    #[error(transparent)]
    Status(#[from] Status),
}

/// The node has certainly not seen the call if it refused the stream, or if it closes the
/// connection gracefully and this stream is above the last one that it processed. Source:
/// <https://www.rfc-editor.org/rfc/rfc9113>, sections 6.8 and 8.7.
impl From<h2::Error> for CallError {
    fn from(error: h2::Error) -> Self {
        let is_refused = error.reason() == Some(Reason::REFUSED_STREAM);
        let is_graceful = error.is_go_away() && error.reason() == Some(Reason::NO_ERROR);
        let reason = truncated(error_chain(&error).to_string());
        if error.is_remote() && (is_refused || is_graceful) {
            Self::NotSent(reason)
        } else {
            Self::InDoubt(reason)
        }
    }
}

/// A [`ConnectError`] becomes the source of the status.
impl From<CallError> for Status {
    fn from(error: CallError) -> Self {
        let code = match error {
            CallError::Status(status) => return status,
            CallError::Connect(source) => {
                let mut status = Self::unavailable(source.to_string());
                status.set_source(source);
                return status;
            }
            CallError::TimedOut { .. } => Code::DeadlineExceeded,
            // As in <https://github.com/grpc/grpc/blob/master/doc/http-grpc-status-mapping.md>.
            CallError::Http(StatusCode::UNAUTHORIZED) => Code::Unauthenticated,
            CallError::Http(StatusCode::FORBIDDEN) => Code::PermissionDenied,
            CallError::Http(StatusCode::NOT_FOUND) => Code::Unimplemented,
            CallError::Http(_) | CallError::NotSent(_) | CallError::InDoubt(_) => Code::Unavailable,
        };
        Self::new(code, error.to_string())
    }
}
