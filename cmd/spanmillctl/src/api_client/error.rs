//! The errors of requests that decide whether the client tries another listener.

use std::fmt;

use reqwest::{Method, StatusCode};

use super::{Response, Route, TOKEN};

/// No connection was made.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot connect to {server}: is spanmill running? Use --url or SPANMILL_URL if it has another address"
)]
pub(super) struct Unreachable {
    pub(super) server: String,
    pub(super) source: reqwest::Error,
}

/// A response with the status of an error.
#[derive(Debug, thiserror::Error)]
pub(super) struct Rejected {
    pub(super) route: Route,
    pub(super) method: Method,
    pub(super) status: StatusCode,
    pub(super) response: Response,
}

/// Returns the status with which the server has rejected a request.
fn status(error: &anyhow::Error) -> Option<StatusCode> {
    let rejected = error.downcast_ref::<Rejected>()?;
    Some(rejected.status)
}

/// Returns whether the server has responded with 404.
pub(crate) fn is_not_found(error: &anyhow::Error) -> bool {
    status(error) == Some(StatusCode::NOT_FOUND)
}

/// Returns whether the server has responded with 403.
pub(crate) fn is_forbidden(error: &anyhow::Error) -> bool {
    status(error) == Some(StatusCode::FORBIDDEN)
}

/// Returns whether the server has responded with 409.
pub(crate) fn is_conflict(error: &anyhow::Error) -> bool {
    status(error) == Some(StatusCode::CONFLICT)
}

/// Returns whether the server has found a stored record that it cannot read. A proxy can respond with 500, too.
pub(crate) fn is_damaged_record(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Rejected>().is_some_and(|rejected| {
        rejected.status == StatusCode::INTERNAL_SERVER_ERROR
            && rejected.response.body.contains("the stored record")
    })
}

impl Rejected {
    /// Returns whether the router has responded. A handler would give a reason.
    fn is_unknown_path(&self) -> bool {
        self.status == StatusCode::NOT_FOUND && self.response.body.trim().is_empty()
    }

    /// Returns whether this listener does not serve the request, whatever its credential is.
    /// A request for operators has no tenant. The HTTP API asks for one if it serves that path only to tenants, and
    /// version 0.2.0 also if it does not know the path.
    fn is_not_served(&self) -> bool {
        let wants_tenant =
            self.status == StatusCode::UNAUTHORIZED && self.response.body.contains("no tenant:");
        self.is_unknown_path() || (self.route == Route::Operator && wants_tenant)
    }

    /// Returns whether the server does not know a parameter of the query.
    fn is_unknown_parameter(&self) -> bool {
        let body = &self.response.body;
        self.status == StatusCode::BAD_REQUEST
            && body.contains("query string")
            && body.contains("unknown field")
    }
}

impl fmt::Display for Rejected {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Response { server, path, body } = &self.response;
        let body = body.trim();
        if self.is_not_served() {
            write!(
                out,
                "{server} has no {path}. Possible reasons: this is not the address of spanmill's HTTP API or admin \
                 listener, the server is older than this command, it is not part of a cluster, or it has another role"
            )
        } else if self.is_unknown_parameter() {
            write!(
                out,
                "{server} does not know an option of this command, so it is probably older. Upgrade the server, or \
                 leave out the option ({body})"
            )
        } else if self.status == StatusCode::UNAUTHORIZED && self.route == Route::Operator {
            write!(
                out,
                "{server} requires a valid credential: set {TOKEN} to a bearer token ({body})"
            )
        } else if self.status == StatusCode::UNAUTHORIZED {
            write!(
                out,
                "{server} requires a tenant or a credential: name the tenant with --tenant, and set {TOKEN} to a \
                 bearer token ({body})"
            )
        } else {
            write!(
                out,
                "{} {server}{path}: {}: {body}",
                self.method, self.status
            )
        }
    }
}

/// Returns whether the server has no such path.
pub(crate) fn is_unknown_path(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(Rejected::is_unknown_path)
}

/// Returns whether the listener does not serve the request, whatever its credential is.
pub(super) fn is_not_served(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(Rejected::is_not_served)
}

/// Returns whether a request had no effect, and may succeed at another URL of the server.
/// Access control comes before routing, so a wrong path can also give 401 or 403.
pub(crate) fn is_misdirected(error: &anyhow::Error) -> bool {
    matches!(
        status(error),
        Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
    ) || is_unknown_path(error)
}
