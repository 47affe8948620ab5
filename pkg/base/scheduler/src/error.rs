//! The reasons for which a job ends without a result.

use std::time::Duration;

use crate::MAX_WAITING_JOBS;

/// A job was stopped. The text is for its tenant, and names the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stopped {
    /// The caller no longer waits for the result.
    #[error("the request was canceled")]
    Canceled,
    /// The job has reached its deadline.
    #[error("this took longer than {} s ({name}): use a shorter time range or a narrower filter", limit.as_secs_f64())]
    TimedOut {
        /// The time limit.
        limit: Duration,
        /// Its name.
        name: &'static str,
    },
    /// The job alone needs more memory than a tenant can have. A retry fails, too.
    #[error(
        "this needs more than {} MiB of memory, a tenant's share of memory_limit: use a shorter time range or fewer \
         attributes, or raise memory_limit",
        limit_bytes >> 20
    )]
    TooLarge {
        /// The limit.
        limit_bytes: usize,
    },
    /// Other work needs the memory now. A retry can succeed.
    #[error(
        "the work of this tenant uses its share of memory_limit: retry, or send fewer requests at a time"
    )]
    OutOfMemory,
    /// Too many jobs of the tenant wait.
    #[error(
        "{MAX_WAITING_JOBS} requests of this tenant are waiting, which is the limit: send fewer at a time"
    )]
    TooManyJobs,
    /// The job has panicked, or the system could not start its thread.
    #[error(
        "the work failed because of a defect in spanmill, which the log shows, or because no thread could start"
    )]
    Failed,
}

impl Stopped {
    /// Returns the value for the label `reason`.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Canceled => "canceled",
            Self::TimedOut { .. } => "timed_out",
            Self::TooLarge { .. } => "too_large",
            Self::OutOfMemory => "out_of_memory",
            Self::TooManyJobs => "too_many_jobs",
            Self::Failed => "failed",
        }
    }
}
