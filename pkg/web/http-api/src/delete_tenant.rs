//! `POST /api/v1/tenants/{tenant}/delete` deletes a tenant, and `/allow` accepts its requests
//! again. Only on the admin listener.
//!
//! The body must be JSON and repeat the tenant's id. Browsers do not send JSON to other origins
//! without asking first (CORS), which protects against forged requests.

use api::tenants::{AllowResponse, DeletionRequest, DeletionResponse};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Json, Router};
use deletion::{DeletionError, TenantDeletionService};
use model::TenantId;
use server::Access;
use telemetry::error_chain;

use crate::api_routes::errors::NOT_JSON;
use crate::api_routes::{ApiRoutes, Operation};
use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;

/// Returns the routes.
pub fn routes(deletion: TenantDeletionService) -> Router {
    api_routes().router.with_state(deletion)
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<TenantDeletionService> {
    ApiRoutes::new()
        .route(
            Operation::new::<DeletionResponse>(
                "deleteTenant",
                "tenants/{tenant}/delete",
                Access::Admin,
                "Delete a tenant with all its data",
            )
            .body::<DeletionRequest>("POST")
            .errors(&[(409, "The tenant cannot be deleted now."), NOT_JSON])
            .admin_only(),
            delete,
        )
        .route(
            Operation::new::<AllowResponse>(
                "allowTenant",
                "tenants/{tenant}/allow",
                Access::Admin,
                "Accept requests of a deleted tenant again",
            )
            .body::<DeletionRequest>("POST")
            .errors(&[
                (404, "The tenant is not deleted."),
                (409, "The deletion has left the account."),
                NOT_JSON,
            ])
            .admin_only(),
            allow,
        )
}

async fn delete(
    State(deletion): State<TenantDeletionService>,
    Path(tenant): Path<String>,
    origin: RequestOrigin,
    Json(request): Json<DeletionRequest>,
) -> Result<Json<DeletionResponse>, Rejection> {
    let tenant = named(&tenant, &request)?;
    Ok(Json(log_and_delete(&deletion, &tenant, &origin).await?))
}

/// Deletes a tenant, for the API and for the form.
pub(crate) async fn log_and_delete(
    deletion: &TenantDeletionService,
    tenant: &TenantId,
    origin: &RequestOrigin,
) -> Result<DeletionResponse, Rejection> {
    tracing::info!(
        %tenant,
        credential = origin.credential(),
        peer = origin.peer(),
        "deleting a tenant"
    );
    Ok(deletion.delete(tenant).await?)
}

async fn allow(
    State(deletion): State<TenantDeletionService>,
    Path(tenant): Path<String>,
    origin: RequestOrigin,
    Json(request): Json<DeletionRequest>,
) -> Result<Json<AllowResponse>, Rejection> {
    let tenant = named(&tenant, &request)?;
    let Some(response) = deletion.allow(&tenant).await? else {
        let why = format!("requests of {tenant} are not rejected: it is not deleted");
        return Err(Rejection::new(StatusCode::NOT_FOUND, why));
    };
    tracing::info!(
        %tenant,
        credential = origin.credential(),
        peer = origin.peer(),
        "a deleted tenant is allowed again"
    );
    Ok(Json(response))
}

/// Returns the tenant if path and body name the same one.
fn named(tenant: &str, request: &DeletionRequest) -> Result<TenantId, Rejection> {
    if request.tenant != tenant {
        let why = "the body must be {\"tenant\": ID} with the ID of the path";
        return Err(Rejection::bad_request(why));
    }
    Ok(TenantId::parse(tenant)?)
}

impl From<DeletionError> for Rejection {
    fn from(error: DeletionError) -> Self {
        let status = match error {
            DeletionError::Leave(_) | DeletionError::AccountLeft => StatusCode::CONFLICT,
            DeletionError::File(_) => StatusCode::INTERNAL_SERVER_ERROR,
            DeletionError::Stopping => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error_chain(&error))
    }
}
