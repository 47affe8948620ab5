//! Errors of authentication and authorization, and their responses.

use std::time::Duration;

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use tonic::Code;

use super::permissions::Role;
use crate::error_response::ErrorResponse;
use crate::tenancy::TenantError;

/// The retry delay while too many passwords wait for verification.
const RETRY_BUSY: Duration = Duration::from_secs(1);

/// A request is not permitted. Only [`AccessError::Busy`] is worth a retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessError {
    /// It has no credential.
    #[error("no credential: send the header Authorization")]
    NoCredential,
    /// Its `Authorization` header is neither a token nor a username and a password.
    #[error("the header Authorization is not one of Bearer or Basic")]
    MalformedCredential,
    /// Its credential is unknown or wrong.
    #[error("the credential is unknown or wrong")]
    UnknownCredential,
    /// Its token has expired.
    #[error("the token has expired: replace it with a new one")]
    ExpiredToken,
    /// Its browser session has expired, or the credential has changed since.
    #[error("the session has ended: sign in again at /login")]
    SessionEnded,
    /// Too many passwords wait for verification.
    #[error("too many passwords are being checked, try again")]
    Busy,
    /// Its credential lacks a role.
    #[error("the credential lacks the role {}", .0.name())]
    Role(Role),
    /// It comes from a proxy for single sign-on, but not from a person with a role.
    #[error("{0}")]
    Person(&'static str),
    /// Its credential does not permit the tenant that it names.
    #[error("the credential is not valid for this tenant")]
    Tenant,
    /// Its credential does not permit all tenants.
    #[error("the credential is not valid for all tenants")]
    AllTenants,
    /// The tenant that it names was deleted. No credential permits it any more.
    #[error("the tenant was deleted; its requests are rejected until an operator allows it again")]
    Deleted,
    /// The tenant that it names is suspended.
    #[error("the tenant is suspended; its requests are rejected until an operator resumes it")]
    Suspended,
    /// It does not name one tenant.
    #[error(transparent)]
    Unnamed(#[from] TenantError),
}

impl AccessError {
    /// Returns the HTTP status for the client.
    pub fn http_status(&self) -> StatusCode {
        match self {
            Self::NoCredential
            | Self::MalformedCredential
            | Self::UnknownCredential
            | Self::ExpiredToken
            | Self::SessionEnded => StatusCode::UNAUTHORIZED,
            Self::Busy => StatusCode::SERVICE_UNAVAILABLE,
            Self::Role(_)
            | Self::Person(_)
            | Self::Tenant
            | Self::AllTenants
            | Self::Deleted
            | Self::Suspended => StatusCode::FORBIDDEN,
            Self::Unnamed(error) => error.http_status(),
        }
    }

    /// Returns the `reason` for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NoCredential => "no_credential",
            Self::MalformedCredential => "malformed_credential",
            Self::UnknownCredential => "unknown_credential",
            Self::ExpiredToken => "expired_token",
            Self::SessionEnded => "session_ended",
            Self::Busy => "busy",
            Self::Role(_) | Self::Person(_) => "role",
            Self::Tenant => "tenant",
            Self::AllTenants => "all_tenants",
            Self::Deleted => "deleted_tenant",
            Self::Suspended => "suspended_tenant",
            Self::Unnamed(_) => "unnamed_tenant",
        }
    }

    fn error_response(&self) -> ErrorResponse {
        let code = match self {
            Self::NoCredential
            | Self::MalformedCredential
            | Self::UnknownCredential
            | Self::ExpiredToken
            | Self::SessionEnded
            | Self::Unnamed(_) => Code::Unauthenticated,
            Self::Busy => Code::Unavailable,
            Self::Role(_)
            | Self::Person(_)
            | Self::Tenant
            | Self::AllTenants
            | Self::Deleted
            | Self::Suspended => Code::PermissionDenied,
        };
        let response = ErrorResponse::new(code, self.to_string());
        match self {
            Self::Busy => response.retry_after(RETRY_BUSY),
            Self::NoCredential
            | Self::MalformedCredential
            | Self::UnknownCredential
            | Self::ExpiredToken
            | Self::SessionEnded
            | Self::Unnamed(_)
            | Self::Role(_)
            | Self::Person(_)
            | Self::Tenant
            | Self::AllTenants
            | Self::Deleted
            | Self::Suspended => response,
        }
    }

    /// Returns the response, in the format of a request with these headers.
    pub fn response(&self, request: &HeaderMap) -> Response<Body> {
        let mut response = self
            .error_response()
            .to_response(self.http_status(), request);
        if response.status() == StatusCode::UNAUTHORIZED {
            // `Basic` makes a browser open its own password dialog. A script of a page whose
            // session has ended must not cause that.
            let schemes = HeaderValue::from_static(match self {
                Self::SessionEnded => "Bearer",
                _ => "Basic realm=\"spanmill\", Bearer",
            });
            let headers = response.headers_mut();
            headers.insert(header::WWW_AUTHENTICATE, schemes);
        }
        response
    }
}
