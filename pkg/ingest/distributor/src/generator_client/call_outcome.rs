//! The outcome of a call to a generator, and whether it is certain.
#![warn(clippy::wildcard_enum_match_arm)]

use std::fmt::Display;

use bytes::Bytes;
use http::StatusCode;
use model::PushOutcome;
use node_client::CallError;
use prost::{DecodeError, Message as _};
use proto::cluster;
use server::client_message::truncated;
use server::nodes::NotApplied;
use telemetry::error_chain;
use tonic::{Code, Status};

/// How a push to a generator ended. `Ok` means that the spans were applied, by this call or by an
/// earlier one of the same bytes.
pub(crate) type CallOutcome = Result<PushOutcome, CallFailure>;

/// A call that a generator did not confirm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CallFailure {
    pub(crate) kind: FailureKind,
    /// What happened, for people.
    pub(crate) reason: String,
}

/// The kind of a failed call. Only with `InDoubt` may its spans have been applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// No generator will ever take the spans.
    Rejected,
    /// This generator does not take the spans, or does not know the method.
    NotApplied,
    /// The tenant has no processor that makes series on this generator.
    Declined { stores_spans: bool },
    /// The generator does not accept this node's credentials.
    Unauthenticated,
    /// The call arrived after its deadline.
    Expired,
    /// The generator has too much to do. The call may not even have been sent.
    Overloaded,
    /// The generator never received the call.
    NotSent,
    /// The same, because no process listens at its address.
    ConnectionRefused,
    /// It is unknown whether the spans were applied.
    InDoubt,
}

impl FailureKind {
    /// Returns whether the generator has not responded.
    pub(super) fn is_silence(self) -> bool {
        matches!(
            self,
            Self::NotSent | Self::ConnectionRefused | Self::InDoubt
        )
    }

    /// Returns a failure of this kind.
    pub(crate) fn because(self, reason: impl Display) -> CallFailure {
        CallFailure {
            kind: self,
            reason: reason.to_string(),
        }
    }
}

impl From<CallError> for CallFailure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Connect(error) if error.is_refused() => {
                FailureKind::ConnectionRefused.because(error_chain(&*error))
            }
            CallError::Connect(error) => FailureKind::NotSent.because(error_chain(&*error)),
            CallError::NotSent(reason) => FailureKind::NotSent.because(reason),
            CallError::TimedOut { was_sent: false } => {
                FailureKind::NotSent.because("not sent in time")
            }
            CallError::TimedOut { was_sent: true } => {
                FailureKind::InDoubt.because("no response in time")
            }
            CallError::Http(StatusCode::NOT_FOUND) => {
                FailureKind::NotApplied.because("it does not take pushes of distributors")
            }
            CallError::Http(_) | CallError::InDoubt(_) => FailureKind::InDoubt.because(error),
            CallError::Status(status) => status.into(),
        }
    }
}

impl From<Status> for CallFailure {
    fn from(status: Status) -> Self {
        let not_applied = NotApplied::from_headers(status.metadata().as_ref());
        from_status(status.code(), status.message(), not_applied)
    }
}

impl From<DecodeError> for CallFailure {
    fn from(error: DecodeError) -> Self {
        FailureKind::InDoubt.because(truncated(error.to_string()))
    }
}

/// Decodes the message of a response to one push.
pub(super) fn from_push_message(message: Bytes) -> CallOutcome {
    Ok(from_message(cluster::PushOutcome::decode(message)?))
}

/// Decodes the response to a batch of `pushes` pushes. Returns one outcome for each.
pub(super) fn from_batch_response(
    response: Result<Bytes, CallFailure>,
    pushes: usize,
) -> Vec<CallOutcome> {
    let failure = match response.and_then(|message| Ok(cluster::PushAnswers::decode(message)?)) {
        Ok(batch) if batch.answers.len() == pushes => {
            return batch.answers.into_iter().map(from_batch_item).collect();
        }
        // Outcomes are matched to pushes by position, so none of them can be trusted.
        Ok(_) => FailureKind::InDoubt
            .because("the response has another number of outcomes than pushes were sent"),
        Err(failure) => failure,
    };
    vec![Err(failure); pushes]
}

fn from_batch_item(item: cluster::PushAnswer) -> CallOutcome {
    let code = Code::from(i32::try_from(item.code).unwrap_or(i32::MAX));
    if code == Code::Ok {
        return Ok(from_message(item.outcome.unwrap_or_default()));
    }
    Err(from_status(
        code,
        &item.message,
        item.not_applied.parse().ok(),
    ))
}

/// Converts an outcome to its protobuf message.
pub fn to_message(outcome: PushOutcome) -> cluster::PushOutcome {
    cluster::PushOutcome {
        spans: outcome.spans,
        rejected_spans: outcome.rejected_spans,
        message: outcome.message,
    }
}

/// Converts a protobuf message to the outcome.
pub(crate) fn from_message(outcome: cluster::PushOutcome) -> PushOutcome {
    PushOutcome {
        spans: outcome.spans,
        rejected_spans: outcome.rejected_spans,
        message: outcome.message,
    }
}

/// Returns the failure of a call by its status, which is not OK.
///
/// A generator authenticates the sender before it reads the spans, and validates all of them before
/// it applies any. So an authentication or validation error means that nothing was applied, and so
/// does the marker `not_applied`. Any other status may come from a proxy, at any time.
fn from_status(code: Code, message: &str, not_applied: Option<NotApplied>) -> CallFailure {
    let kind = match not_applied {
        // The next owner is not tried: taking this one's load would soon overload it, too.
        Some(NotApplied::Overloaded | NotApplied::TenantDeleted) => FailureKind::Overloaded,
        Some(
            NotApplied::Leaving
            | NotApplied::NotOwner
            | NotApplied::Frozen
            | NotApplied::Stopping
            | NotApplied::Restarted,
        ) => FailureKind::NotApplied,
        Some(NotApplied::NoProcessors) => FailureKind::Declined {
            stores_spans: false,
        },
        Some(NotApplied::NoSeries) => FailureKind::Declined { stores_spans: true },
        Some(NotApplied::Expired) => FailureKind::Expired,
        None => match code {
            Code::InvalidArgument | Code::OutOfRange | Code::ResourceExhausted => {
                FailureKind::Rejected
            }
            Code::Unauthenticated | Code::PermissionDenied => FailureKind::Unauthenticated,
            Code::Unimplemented => FailureKind::NotApplied,
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::DeadlineExceeded
            | Code::NotFound
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::Aborted
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss => FailureKind::InDoubt,
        },
    };
    kind.because(truncated(format!("{code:?}: {message}")))
}
