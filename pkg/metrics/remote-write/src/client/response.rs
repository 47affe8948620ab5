//! Interprets a destination's response: whether its samples are delivered, rejected or to be retried.

pub(crate) mod otlp;
pub(crate) mod rejection;
pub(crate) mod retry;
mod written_counts;

use std::time::Duration;

use credentials::response_body::printable;
use http::{HeaderMap, StatusCode, header};

pub use self::rejection::ValidSamples;
use self::retry::{Verdict, retry_after};
pub use self::written_counts::WrittenCounts;
use crate::encode::Version;
use crate::metrics::DropReason;
use crate::protocol::Protocol;

/// A response of a destination.
#[derive(Clone, Copy, Debug)]
pub struct Response<'a> {
    /// The status.
    pub status: StatusCode,
    /// The headers, and the trailers of gRPC.
    pub headers: &'a HeaderMap,
    /// The body, or its beginning.
    pub body: &'a [u8],
}

/// The outcome of one attempt to send a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Attempt {
    /// The destination has accepted the request. In 2.0, it says how much of it was written.
    Delivered(Option<WrittenCounts>),
    /// An OTLP destination has accepted the request except for some data points, or with a warning. It
    /// must not be sent again.
    PartlyDelivered {
        /// What happened, for the log.
        problem: String,
        /// The number of data points that it has rejected.
        rejected_points: u64,
    },
    /// The same request may succeed later.
    Failed {
        /// What happened, for the log.
        problem: String,
        /// The least delay that the destination asks for; 5 minutes at most.
        retry_after: Option<Duration>,
        /// Whether the destination or the tenant is the cause.
        cause: FailureCause,
    },
    /// The same request would never succeed.
    Rejected {
        /// What happened, for the log.
        problem: String,
        /// The reason in the metrics.
        reason: DropReason,
        /// The part that the destination has written nevertheless, if it reports that.
        written: Option<WrittenCounts>,
        /// The outcome for the samples that the destination does not name as invalid.
        valid_samples: ValidSamples,
    },
    /// The destination names another address, which is not followed.
    Redirected {
        /// What happened, for the log.
        problem: String,
        /// The address, or its path.
        location: Option<String>,
    },
    /// The destination does not store native histograms, and rejects a request with some as a whole.
    HistogramsDisabled {
        /// What happened, for the log.
        problem: String,
    },
    /// The destination does not support remote write 2.0.
    Unsupported {
        /// What happened, for the log.
        problem: String,
        /// The reason in the metrics, if the settings do not allow 1.0.
        reason: DropReason,
    },
}

/// The cause of a transient failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// There is no connection, or there are no credentials to send a request with.
    NoResponse,
    /// There was no response in time, or the connection ended before it. The request may be too
    /// large.
    Interrupted,
    /// The destination says that it is unable to accept requests for now.
    Unavailable,
    /// The destination says that it gets too many requests, maybe of this tenant alone.
    TooManyRequests,
    /// The destination does not accept the credentials: 401 or 403. The client reloads them before
    /// the next attempt.
    Unauthorized,
}

impl Attempt {
    /// Makes a failure without a delay that the destination asks for.
    pub(crate) fn failed(problem: String, cause: FailureCause) -> Self {
        Self::Failed {
            problem,
            retry_after: None,
            cause,
        }
    }

    /// Returns the cause, if the same request may succeed later.
    pub(crate) fn failure_cause(&self) -> Option<FailureCause> {
        match self {
            Self::Failed { cause, .. } => Some(*cause),
            _ => None,
        }
    }

    /// Interprets the response to a request in a protocol. `now_unix_nanos` is in
    /// nanoseconds since the Unix epoch.
    ///
    /// The problem is always one line of bounded length, whatever the destination sends.
    pub fn from_response(response: &Response<'_>, protocol: Protocol, now_unix_nanos: u64) -> Self {
        protocol.codec().read_response(response, now_unix_nanos)
    }

    /// Interprets a response of remote write.
    pub(crate) fn of_remote_write(
        response: &Response<'_>,
        version: Version,
        now_unix_nanos: u64,
    ) -> Self {
        let retry_after = response
            .headers
            .get(header::RETRY_AFTER)
            .and_then(|value| value.to_str().ok())
            .and_then(|value| retry_after(value, now_unix_nanos));
        let written = match version {
            Version::V1 => None,
            Version::V2 => WrittenCounts::from_headers(response.headers),
        };
        let text = String::from_utf8_lossy(response.body);
        let text = text.trim();
        let problem = || format!("{}: {}", response.status, printable(text));
        let words = rejection::without_labels(text);
        let status = match response.status {
            StatusCode::TOO_MANY_REQUESTS if rejection::is_about_series_limit(text) => {
                StatusCode::BAD_REQUEST
            }
            status => status,
        };
        if rejection::is_about_disabled_histograms(status, words) {
            return Self::HistogramsDisabled { problem: problem() };
        }
        match rejection::verdict(status, text) {
            // The specification requires the counts. A destination of 1.0 that ignores the content
            // type may answer with 204 to a message that it did not understand.
            Verdict::Delivered if version == Version::V2 && written.is_none() => {
                Self::Unsupported {
                    problem: format!("{status}, but no header says how much was written"),
                    reason: DropReason::NotWritten,
                }
            }
            Verdict::Delivered => Self::Delivered(written),
            Verdict::Retry => Self::Failed {
                problem: problem(),
                retry_after,
                cause: match status {
                    StatusCode::TOO_MANY_REQUESTS => FailureCause::TooManyRequests,
                    StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => FailureCause::Unauthorized,
                    _ => FailureCause::Unavailable,
                },
            },
            Verdict::Redirected => Self::Redirected {
                problem: status.to_string(),
                location: response
                    .headers
                    .get(header::LOCATION)
                    .and_then(|value| value.to_str().ok())
                    .map(printable),
            },
            Verdict::Drop(reason @ DropReason::UnsupportedMediaType) if version == Version::V2 => {
                Self::Unsupported {
                    problem: problem(),
                    reason,
                }
            }
            Verdict::Drop(reason) => Self::Rejected {
                problem: problem(),
                reason,
                written,
                valid_samples: rejection::valid_samples(status, reason, text),
            },
        }
    }
}
