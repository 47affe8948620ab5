//! Limits of an evaluation, and the errors when it exceeds them.

use scheduler::Stopped;
use thiserror::Error;

/// The options of an evaluation. Its job in the [`scheduler`] limits time and memory.
#[derive(Clone, Debug)]
pub struct Options {
    /// The largest number of exemplars. The hint `with(exemplars=...)` takes precedence.
    pub exemplars: usize,
    /// The largest number of series in the result, 0 for no limit. The series that remain are complete.
    pub max_series: usize,
    /// The largest number of values in memory: about 8 to 32 bytes each.
    pub max_cells: usize,
    /// The largest number of values in a result. Each series counts as ten more, for its labels.
    pub max_result_values: usize,
    /// Whether a span belongs to the time in which it ended, instead of the time in which it started. Only
    /// for ranges with one interval.
    pub counts_by_end: bool,
    /// Whether lists remain lists in the labels of `by()`, instead of becoming text.
    pub keeps_lists: bool,
}

/// A query cannot be evaluated. Each is an error of the client.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum EvaluationError {
    /// The query selects spans, but calculates no values over time.
    #[error(
        "not a metrics query: add a function such as `| rate()`, or find traces with /api/search"
    )]
    NotMetrics,
    /// The query selects no spans, or several sets of them.
    #[error("the query must select one set of spans, as in `{{ status = error }}`")]
    NoSpans,
    /// A regular expression is invalid or too large.
    #[error("{pattern:?}: {reason}")]
    InvalidPattern {
        /// The expression.
        pattern: String,
        /// What is wrong.
        reason: String,
    },
    /// The result needs too much memory.
    #[error(
        "the result has more than {limit} values: use a longer step, a shorter time range or fewer groups"
    )]
    TooManyValues {
        /// The limit.
        limit: usize,
    },
    /// The evaluation was canceled, or has exceeded the limits of its job.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// Results of different queries cannot be merged.
    #[error("the partial results belong to different queries")]
    DifferentQueries,
}

/// Bytes are not an encoded partial result of this version.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("the partial result is malformed or from another version")]
pub struct MalformedPart;

/// The caller of a stopped job gets the reason instead of the job's result.
impl From<Stopped> for MalformedPart {
    fn from(_: Stopped) -> Self {
        Self
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            exemplars: 100,
            max_series: 0,
            max_cells: 10_000_000,
            max_result_values: usize::MAX,
            counts_by_end: false,
            keeps_lists: false,
        }
    }
}

/// Rejects a number of values above a limit.
pub(crate) fn check_size(size: usize, limit: usize) -> Result<(), EvaluationError> {
    match size > limit {
        true => Err(EvaluationError::TooManyValues { limit }),
        false => Ok(()),
    }
}
