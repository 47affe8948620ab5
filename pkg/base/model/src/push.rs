//! A push: the interface between distributor and generator.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;

use crate::tenant::TenantId;

/// Spans of one tenant for a generator.
#[derive(Clone, Debug)]
pub struct Push {
    /// The tenant of the spans.
    pub tenant: TenantId,
    /// An encoded OTLP `ExportTraceServiceRequest`. Its encoding is the same as that of a
    /// `tempopb.PushSpansRequest`.
    pub request: Bytes,
    /// Whether the client asked for no metrics from these spans. They are only counted as skipped.
    pub skip_metrics: bool,
}

/// The result of a push that was applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushOutcome {
    /// The number of spans that could be decoded.
    pub spans: u64,
    /// The number of spans that were rejected permanently, because they are malformed or have an
    /// invalid id. The client gets a partial success.
    pub rejected_spans: u64,
    /// The reason for the client; empty if no span was rejected.
    pub message: String,
}

/// A push was not applied, or only in part.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    /// The message is not an OTLP request. A retry cannot succeed.
    #[error("request is not a valid OTLP trace request: {problem}")]
    Malformed {
        /// The error and its position.
        problem: String,
    },
    /// No generator accepts spans now. The client may retry.
    #[error("no generator can take spans now: {reason}")]
    Unavailable {
        /// The reason.
        reason: String,
        /// The delay before a retry.
        retry_after: Duration,
    },
    /// Some of several generators have not applied their spans. The client may retry; generators
    /// recognize the spans that they have applied already.
    #[error("not every generator has taken its spans: {reason}")]
    Incomplete {
        /// The number of applied spans.
        applied_spans: u64,
        /// The number of spans for which it is unknown whether they were applied.
        unanswered_spans: u64,
        /// Whether generators have rejected all other spans as malformed.
        is_rest_malformed: bool,
        /// The reason.
        reason: String,
        /// The delay before a retry.
        retry_after: Duration,
    },
}

/// Sends pushes to a generator: directly in the same process, or over gRPC in a cluster.
pub trait PushSpans: Clone + Send + Sync + 'static {
    /// Sends a push, and returns when its spans have been applied.
    ///
    /// Not cancel-safe: if the future is dropped, it is unknown whether the push was applied.
    ///
    /// # Errors
    ///
    /// [`PushError`]; then nothing was applied, unless it is [`PushError::Incomplete`].
    fn push(&self, push: Push) -> impl Future<Output = Result<PushOutcome, PushError>> + Send;
}
