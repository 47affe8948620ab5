//! The life cycle and the tokens of tenants: `/api/v1/tenants/{tenant}/create`, `/suspend`, `/resume` and
//! `/tokens`.

use api::accounts::{
    AccountResponse, CreateRequest, IssueRequest, RevokeRequest, RotateRequest, StateRequest,
    TenantState,
};
use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use model::TenantId;
use overrides::UserOverridesError;
use server::Access;
use server::authentication::{hash_token, new_token};
use tenant_store::AccountChange;

use super::own_tokens::{Manager, OwnTokens};
use super::{CHANGE, OperatorApi, enabled};
use crate::api_routes::errors::{API_OFF, NOT_JSON, STORE_FULL, UNKNOWN_TOKEN};
use crate::api_routes::{ApiRoutes, Operation};
use crate::issued_tokens;
use crate::rejection::Rejection;
use crate::request_origin::{RequestOrigin, role_of};
use crate::tenant_jobs::OPERATORS;

impl OperatorApi {
    /// Returns the state and the tokens of a tenant.
    pub(crate) async fn account(&self, tenant: &TenantId) -> Result<AccountResponse, Rejection> {
        let response = self.layer.account(tenant).await?;
        Ok(self.complete_account(tenant, response).await)
    }

    /// Makes a step of the life cycle. A request with the `request_id` of an earlier one issues no further token.
    pub(crate) async fn change_account(
        &self,
        tenant: &TenantId,
        change: AccountChange,
        request_id: Option<u64>,
        origin: &RequestOrigin,
    ) -> Result<AccountResponse, Rejection> {
        let author = origin.attribution(change.comment())?;
        let mut warnings = Vec::new();
        if matches!(change, AccountChange::Create(_)) {
            warnings.extend(self.check_creation(tenant).await?);
        } else {
            warnings.extend(self.tenants.change_warning(tenant).await);
        }
        self.check_roles(tenant, &change, origin).await?;
        let secret = new_token().map_err(Rejection::internal)?;
        let (layer, id) = (self.layer_for_change(), tenant.clone());
        let work = Box::pin(async move {
            let hash = hash_token(&secret);
            layer
                .change_account(&id, &change, request_id, &secret, &hash, author)
                .await
        });
        let mut response = self.scheduler.run(OPERATORS, CHANGE, work).await??;
        response.warnings.extend(warnings);
        if response.issued.is_some() && self.tenants.authentication().is_none() {
            let warning = "Authentication is off, so requests are accepted without a token.";
            response.warnings.push(warning.to_owned());
        }
        Ok(self.complete_account(tenant, response).await)
    }

    /// Rejects an id that is in use, because a new customer would get the data of another one. Returns warnings.
    async fn check_creation(&self, tenant: &TenantId) -> Result<Vec<String>, Rejection> {
        if self.tenants.state(tenant) == TenantState::Deleted {
            let why = "this tenant was deleted; to use its id again, allow it first";
            return Err(Rejection::new(StatusCode::CONFLICT, why));
        }
        let (is_known, missing) = self.tenants.is_known(tenant).await;
        if is_known {
            return Err(UserOverridesError::TenantExists.into());
        }
        let mut warnings = Vec::new();
        for node in missing {
            let why = format!("The node {node} did not tell whether this id is in use.");
            // A dead node must not stop sign-ups. The tenants that still send have moved to others.
            if self.tenants.is_alive(&node) {
                return Err(Rejection::new(
                    StatusCode::SERVICE_UNAVAILABLE,
                    format!("{why} Try again."),
                ));
            }
            warnings.push(why);
        }
        if self.tenants.allowed_ms(tenant) > 0 {
            let warning =
                "A deleted tenant had this id. The report of a month adds the usage of both.";
            warnings.push(warning.to_owned());
        }
        Ok(warnings)
    }

    /// Rejects a new token with a role that its issuer lacks, and would gain by it.
    async fn check_roles(
        &self,
        tenant: &TenantId,
        change: &AccountChange,
        origin: &RequestOrigin,
    ) -> Result<(), Rejection> {
        let roles = match change {
            AccountChange::Issue(request) => request.roles.clone(),
            AccountChange::Rotate(request) => {
                let tokens = self.layer.account(tenant).await?.tokens;
                let old = tokens.into_iter().find(|it| it.id == request.id);
                old.map(|it| it.roles).unwrap_or_default()
            }
            _ => Vec::new(),
        };
        if let Some(role) = roles.into_iter().find(|role| !origin.has(role_of(*role))) {
            let why = format!(
                "only a credential with the role {} can issue a token with that role",
                role.name()
            );
            return Err(Rejection::new(StatusCode::FORBIDDEN, why));
        }
        Ok(())
    }

    /// Adds a deletion and the last use of tokens, which the record does not show.
    pub(super) async fn complete_account(
        &self,
        tenant: &TenantId,
        mut response: AccountResponse,
    ) -> AccountResponse {
        if self.tenants.state(tenant) == TenantState::Deleted {
            response.state = TenantState::Deleted;
        }
        if let Some(authentication) = self.tenants.authentication() {
            issued_tokens::add_last_use(&self.layer, authentication, tenant, &mut response).await;
        }
        response
    }
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<Option<OperatorApi>> {
    ApiRoutes::new()
        .route(
            Operation::new::<AccountResponse>(
                "createTenant",
                "tenants/{tenant}/create",
                Access::Admin,
                "Create a tenant",
            )
            .body::<CreateRequest>("POST")
            .errors(&[
                API_OFF,
                (
                    409,
                    "The tenant exists or is deleted, or a node would ignore its plan.",
                ),
                NOT_JSON,
                STORE_FULL,
            ]),
            |api, tenant, origin, Json(body)| {
                change(api, tenant, origin, AccountChange::Create(body))
            },
        )
        .route(
            Operation::new::<AccountResponse>(
                "suspendTenant",
                "tenants/{tenant}/suspend",
                Access::Admin,
                "Reject a tenant's requests, and keep its data",
            )
            .body::<StateRequest>("POST")
            .errors(&[API_OFF, NOT_JSON, STORE_FULL]),
            |api, tenant, origin, Json(body)| {
                change(api, tenant, origin, AccountChange::Suspend(body))
            },
        )
        .route(
            Operation::new::<AccountResponse>(
                "resumeTenant",
                "tenants/{tenant}/resume",
                Access::Admin,
                "Accept requests of a suspended tenant again",
            )
            .body::<StateRequest>("POST")
            .errors(&[API_OFF, NOT_JSON]),
            |api, tenant, origin, Json(body)| {
                change(api, tenant, origin, AccountChange::Resume(body))
            },
        )
        .route(
            Operation::new::<AccountResponse>(
                "listTokens",
                "tenants/{tenant}/tokens",
                Access::TenantAdminOrStaff,
                "The tokens of a tenant, with their last use",
            )
            .errors(&[API_OFF]),
            show,
        )
        .route(
            Operation::new::<AccountResponse>(
                "issueToken",
                "tenants/{tenant}/tokens",
                Access::TenantAdminOrAdmin,
                "Issue a token",
            )
            .body::<IssueRequest>("POST")
            .errors(&[API_OFF, NOT_JSON, STORE_FULL]),
            |api, tenant, origin, Json(body)| {
                change(api, tenant, origin, AccountChange::Issue(body))
            },
        )
        .route(
            Operation::new::<AccountResponse>(
                "rotateToken",
                "tenants/{tenant}/tokens/rotate",
                Access::TenantAdminOrAdmin,
                "Replace a token",
            )
            .body::<RotateRequest>("POST")
            .errors(&[UNKNOWN_TOKEN, NOT_JSON]),
            |api, tenant, origin, Json(body)| {
                change(api, tenant, origin, AccountChange::Rotate(body))
            },
        )
        .route(
            Operation::new::<AccountResponse>(
                "revokeToken",
                "tenants/{tenant}/tokens/revoke",
                Access::TenantAdminOrAdmin,
                "Revoke a token",
            )
            .body::<RevokeRequest>("POST")
            .errors(&[UNKNOWN_TOKEN, NOT_JSON]),
            |api, tenant, origin, Json(body)| {
                change(api, tenant, origin, AccountChange::Revoke(body))
            },
        )
}

async fn change(
    State(api): State<Option<OperatorApi>>,
    Path(tenant): Path<String>,
    Manager(origin): Manager,
    change: AccountChange,
) -> Result<Json<AccountResponse>, Rejection> {
    if !origin.is_operator() {
        let (tokens, tenant) = (
            OwnTokens::new(api.as_ref(), &origin)?,
            TenantId::parse(&tenant)?,
        );
        return Ok(Json(tokens.change(&tenant, &change, None).await?));
    }
    let (api, tenant) = (enabled(api)?, TenantId::parse(&tenant)?);
    Ok(Json(
        Box::pin(api.change_account(&tenant, change, None, &origin)).await?,
    ))
}

async fn show(
    State(api): State<Option<OperatorApi>>,
    Path(tenant): Path<String>,
    origin: RequestOrigin,
) -> Result<Json<AccountResponse>, Rejection> {
    if !origin.is_operator() {
        let (tokens, tenant) = (
            OwnTokens::new(api.as_ref(), &origin)?,
            TenantId::parse(&tenant)?,
        );
        return Ok(Json(tokens.list(&tenant).await?));
    }
    let (api, tenant) = (enabled(api)?, TenantId::parse(&tenant)?);
    Ok(Json(api.account(&tenant).await?))
}
