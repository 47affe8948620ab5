//! The error of a handler: a status code and a line of text.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use model::InvalidTenantId;
use scheduler::Stopped;
use serde::{Deserialize, Serialize};
use server::request_job::status_of;
use server::tenancy::TenantError;

/// The reason why a request has no result. Nodes also send it to each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rejection {
    /// HTTP status code.
    pub(crate) status: u16,
    pub(crate) why: String,
}

impl Rejection {
    pub(crate) fn new(status: StatusCode, why: impl ToString) -> Self {
        Self {
            status: status.as_u16(),
            why: why.to_string(),
        }
    }

    pub(crate) fn bad_request(why: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, why)
    }

    pub(crate) fn internal(why: impl ToString) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, why)
    }

    pub(crate) fn unknown_tenant() -> Self {
        let why = "the tenant has not sent anything since the start";
        Self::new(StatusCode::NOT_FOUND, why)
    }
}

impl From<InvalidTenantId> for Rejection {
    fn from(error: InvalidTenantId) -> Self {
        Self::bad_request(error)
    }
}

impl From<TenantError> for Rejection {
    fn from(error: TenantError) -> Self {
        Self::new(error.http_status(), error)
    }
}

impl From<Stopped> for Rejection {
    fn from(reason: Stopped) -> Self {
        Self::new(status_of(reason).0, reason)
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status);
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, format!("{}\n", self.why)).into_response()
    }
}
