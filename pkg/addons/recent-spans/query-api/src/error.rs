//! Errors of queries, and their responses.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use model::TenantId;
use query_syntax::ParseError;
use scheduler::Stopped;
use server::request_job::status_of;
use server::tenancy::TenantError;
use tonic::Status;
use traceql::EvaluationError;
use traceql::metrics::time_range::InvalidTimeRange;

/// A query has no result.
#[derive(Clone, Debug, thiserror::Error)]
pub enum QueryError {
    /// The request names no tenant, or an invalid one.
    #[error(transparent)]
    Tenant(#[from] TenantError),
    /// The tenant's spans are not stored.
    ///
    /// Grafana's Traces Drilldown looks for the first words, and then explains the set-up.
    #[error(
        "localblocks processor not found: spans of the tenant {tenant} are not stored; {advice}"
    )]
    NotStored {
        /// The tenant.
        tenant: TenantId,
        /// The way to store them, or the reason why there is none.
        advice: &'static str,
    },
    /// The query is not valid TraceQL.
    #[error(transparent)]
    Parse(#[from] ParseError),
    /// The query cannot be evaluated, or exceeds a limit.
    #[error(transparent)]
    Evaluation(EvaluationError),
    /// A parameter has an invalid value.
    #[error("{name}: {problem}")]
    Parameter {
        /// The name of the parameter.
        name: &'static str,
        /// What is wrong, and what is expected.
        problem: String,
    },
    /// The query exceeds a limit of the settings.
    #[error("{0}")]
    Limit(String),
    /// The query exceeds the limits of its job.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The time range is invalid.
    #[error(transparent)]
    TimeRange(#[from] InvalidTimeRange),
    /// Some stored spans are out of reach.
    #[error(
        "the result would be incomplete: {0}. To get it anyway, add the parameter partial=true or set \
         query_frontend.metrics.partial_results"
    )]
    Incomplete(String),
}

impl QueryError {
    /// Returns an error about a parameter.
    pub fn parameter(name: &'static str, problem: impl Into<String>) -> Self {
        Self::Parameter {
            name,
            problem: problem.into(),
        }
    }

    /// Returns an error about the text of a parameter.
    pub fn not_accepted(name: &'static str, text: &str, expected: &str) -> Self {
        let problem = format!("{text:?} is not accepted; expected {expected}");
        Self::parameter(name, problem)
    }

    /// Returns the HTTP status for the client.
    pub fn http_status(&self) -> StatusCode {
        match self {
            Self::Tenant(TenantError::Missing) => StatusCode::UNAUTHORIZED,
            Self::Tenant(
                TenantError::Ambiguous | TenantError::NotText | TenantError::Invalid(_),
            )
            | Self::NotStored { .. }
            | Self::Parse(_)
            | Self::Evaluation(_)
            | Self::Parameter { .. }
            | Self::TimeRange(_)
            | Self::Limit(_) => StatusCode::BAD_REQUEST,
            Self::Stopped(reason) => status_of(*reason).0,
            Self::Incomplete(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl From<EvaluationError> for QueryError {
    fn from(error: EvaluationError) -> Self {
        match error {
            EvaluationError::Stopped(reason) => Self::Stopped(reason),
            other => Self::Evaluation(other),
        }
    }
}

impl IntoResponse for QueryError {
    fn into_response(self) -> Response {
        (self.http_status(), format!("{self}\n")).into_response()
    }
}

/// Mistakes in a request are `UNKNOWN`, as in Tempo.
impl From<QueryError> for Status {
    fn from(error: QueryError) -> Self {
        match &error {
            QueryError::Tenant(error) => error.grpc_status(),
            QueryError::Stopped(reason) => Self::new(status_of(*reason).1, error.to_string()),
            QueryError::Incomplete(_) => Self::unavailable(error.to_string()),
            QueryError::NotStored { .. }
            | QueryError::Parse(_)
            | QueryError::Evaluation(_)
            | QueryError::Parameter { .. }
            | QueryError::Limit(_)
            | QueryError::TimeRange(_) => Self::unknown(error.to_string()),
        }
    }
}
