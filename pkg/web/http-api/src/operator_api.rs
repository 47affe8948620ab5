//! `/api/v1/tenants/{tenant}/overrides`: the API through which operators change the settings of any tenant.
//! Its modules add accounts, plans and usage. On the admin listener, and with authentication also on the HTTP API.

pub(crate) mod accounts;
pub(crate) mod changes;
pub(crate) mod own_tokens;
pub(crate) mod plans;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::time::Duration;

use api::accounts::TenantState;
use api::overrides::{
    ChangeRequest, ChangeResponse, HistoryResponse, OverridesResponse, RollbackRequest, UndoRequest,
};
use axum::extract::{FromRequestParts, Path, Query, Request, State};
use axum::http::header::{ETAG, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use document_store::{IfMatch, MAX_DOCUMENT_BYTES};
use model::TenantId;
use overrides::UserOverridesError;
use scheduler::{JobClass, Scheduler};
use schemars::JsonSchema;
use serde::Deserialize;
use server::body_reader::BODY_READ_TIMEOUT;
use server::{Access, read_body};
use telemetry::error_chain;
use tenant_store::{Attribution, DryRun, OperatorChange, OperatorOverrides};

use crate::api_routes::errors::{API_OFF, OTHER_VERSION, STORE_FULL, TOO_LARGE};
use crate::api_routes::{ApiRoutes, Operation};
use crate::overrides_api::{RETRY_SECONDS, if_match};
use crate::rejection::Rejection;
use crate::request_origin::{IsOperator, RequestOrigin};
use crate::tenant_jobs::OPERATORS;
use crate::tenants::Tenants;
use crate::tenants::cardinality::trial_duration;

/// Default duration of the trial for a preview.
pub(crate) const PREVIEW_DURATION: Duration = Duration::from_secs(10);

/// A change by an operator. It has to work under overload, because it can be the remedy.
pub(crate) const CHANGE: JobClass = JobClass {
    name: "operator-change",
    time_limit: Duration::from_secs(90),
    niceness: 0,
    ..JobClass::REQUEST
};

/// Reads, previews and makes the operator's changes, for the API and for the form.
#[derive(Clone, Debug)]
pub struct OperatorApi {
    /// The stored settings.
    pub layer: OperatorOverrides,
    /// The stored usage.
    pub usage: tenant_store::UsageStore,
    /// Estimates series.
    pub tenants: Tenants,
    /// Whether tenants manage their own tokens.
    pub has_own_tokens: bool,
    /// Runs the jobs.
    pub scheduler: Scheduler,
}

/// The query of a change.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ChangeQuery {
    /// Whether to only validate the change and estimate its effect.
    dry_run: bool,
    /// Whether a dry run leaves out the estimate, so that it needs no trial.
    skip_preview: bool,
    /// Duration of the trial, if a dry run needs one; at most 5m. Default: 10s.
    #[serde(rename = "for")]
    duration: String,
    /// For the dry run of a plan, one of its tenants, whose series the preview estimates.
    for_tenant: Option<String>,
}

/// The tenant in the path, or the key of the plan.
struct RecordKey(TenantId);

/// Returns the routes. Without `api`, they respond that the API is disabled.
pub fn routes(api: Option<OperatorApi>) -> Router {
    api_routes()
        .router
        .merge(accounts::api_routes().router)
        .merge(changes::api_routes().router)
        .merge(plans::api_routes().router)
        .merge(usage::api_routes().router)
        .layer(axum::middleware::map_response(add_retry_after))
        .with_state(api)
}

impl OperatorApi {
    /// Returns the operator's settings for a tenant, and the tenant's history.
    pub(crate) async fn read(
        &self,
        tenant: &TenantId,
    ) -> Result<(OverridesResponse, HistoryResponse), Rejection> {
        Ok(self.layer.read(tenant).await?)
    }

    /// Validates a change without making it.
    async fn validate(
        &self,
        tenant: &TenantId,
        change: OperatorChange,
        if_match: Option<IfMatch>,
    ) -> Result<DryRun, Rejection> {
        // A preview must reject a comment that the change itself would reject.
        Attribution::new(None, change.comment())?;
        let (layer, id) = (self.layer_for_change(), tenant.clone());
        let work = async move { layer.dry_run(&id, &change, if_match.as_ref()).await };
        let mut dry_run = self.scheduler.run(OPERATORS, CHANGE, work).await??;
        let warning = self.tenants.change_warning(tenant).await;
        dry_run.response.warnings.extend(warning);
        Ok(dry_run)
    }

    /// Validates a change and estimates its effect, with a trial of `duration` if one is needed.
    pub(crate) async fn preview(
        &self,
        tenant: &TenantId,
        change: OperatorChange,
        if_match: Option<IfMatch>,
        duration: Duration,
    ) -> Result<ChangeResponse, Rejection> {
        let dry_run = self.validate(tenant, change, if_match).await?;
        let preview = self
            .tenants
            .preview(tenant, dry_run, duration, IsOperator(true));
        Ok(Box::pin(preview).await)
    }

    /// Makes a change as a job of the operators.
    pub(crate) async fn change(
        &self,
        tenant: &TenantId,
        change: OperatorChange,
        if_match: Option<IfMatch>,
        origin: &RequestOrigin,
    ) -> Result<ChangeResponse, Rejection> {
        // With this condition, a rollout leaves no settings for the next customer who gets the id.
        if matches!(
            (&change, &if_match),
            (OperatorChange::Patch(_), Some(IfMatch::Any))
        ) && self.tenants.state(tenant) == TenantState::Deleted
        {
            let why = "this tenant was deleted, so it is not changed";
            return Err(Rejection::new(StatusCode::PRECONDITION_FAILED, why));
        }
        let author = origin.attribution(change.comment())?;
        let (layer, id) = (self.layer_for_change(), tenant.clone());
        let work =
            Box::pin(async move { layer.change(&id, &change, if_match.as_ref(), author).await });
        // The change itself makes the tenant known.
        let warning = self.tenants.change_warning(tenant).await;
        let mut response = self.scheduler.run(OPERATORS, CHANGE, work).await??;
        response.warnings.extend(warning);
        Ok(response)
    }
}

impl<S: Send + Sync> FromRequestParts<S> for RecordKey {
    type Rejection = Rejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Rejection> {
        let path = Path::<BTreeMap<String, String>>::from_request_parts(parts, state).await;
        let Path(path) = path.map_err(Rejection::bad_request)?;
        Ok(Self(match path.get("plan") {
            Some(plan) => plans::key_of(plan)?,
            None => TenantId::parse(path.get("tenant").map_or("", String::as_str))?,
        }))
    }
}

impl From<UserOverridesError> for Rejection {
    /// Includes the store's error, which only operators may see.
    fn from(error: UserOverridesError) -> Self {
        match &error {
            UserOverridesError::Unavailable(_) | UserOverridesError::DamagedRecord(_) => {
                Self::new(error.http_status(), error_chain(&error))
            }
            _ => Self::new(error.http_status(), error),
        }
    }
}

pub(crate) fn enabled(api: Option<OperatorApi>) -> Result<OperatorApi, Rejection> {
    let why = "the API for operators is disabled: set overrides.operator_api.enabled to true";
    api.ok_or_else(|| Rejection::new(StatusCode::NOT_FOUND, why))
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<Option<OperatorApi>> {
    ApiRoutes::new()
        .route(
            Operation::new::<OverridesResponse>(
                "getOverrides",
                "tenants/{tenant}/overrides",
                Access::Staff,
                "The operator's settings for a tenant",
            )
            .errors(&[API_OFF]),
            show,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "changeOverrides",
                "tenants/{tenant}/overrides",
                Access::Admin,
                "Change some of the operator's settings",
            )
            .query::<ChangeQuery>()
            .body::<ChangeRequest>("PATCH")
            .errors(&[
                API_OFF,
                OTHER_VERSION,
                TOO_LARGE,
                (
                    409,
                    "Another change has this name, or a node would ignore the new plan.",
                ),
                STORE_FULL,
            ]),
            change,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "replaceOverrides",
                "tenants/{tenant}/overrides",
                Access::Admin,
                "Replace all of the operator's settings",
            )
            .query::<ChangeQuery>()
            .body::<ChangeRequest>("PUT")
            .errors(&[
                API_OFF,
                OTHER_VERSION,
                TOO_LARGE,
                (
                    409,
                    "A later version has written the record, another change has this name, or a node would ignore the new plan.",
                ),
                (428, "`If-Match` is missing."),
                STORE_FULL,
            ]),
            change,
        )
        .route(
            Operation::new::<HistoryResponse>(
                "getHistory",
                "tenants/{tenant}/overrides/history",
                Access::Staff,
                "The changes of a tenant's settings",
            )
            .errors(&[API_OFF]),
            history,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "rollBackOverrides",
                "tenants/{tenant}/overrides/rollback",
                Access::Admin,
                "Go back to an earlier version",
            )
            .query::<ChangeQuery>()
            .body::<RollbackRequest>("POST")
            .errors(&[
                (404, "The version is not in the history, or the API is off."),
                (409, "A node would ignore the new plan."),
                OTHER_VERSION,
                STORE_FULL,
            ]),
            change,
        )
        .route(
            Operation::new::<ChangeResponse>(
                "undoChange",
                "tenants/{tenant}/overrides/undo",
                Access::Admin,
                "Undo a named change, and keep later ones",
            )
            .query::<ChangeQuery>()
            .body::<UndoRequest>("POST")
            .errors(&[(409, "A node would ignore the new plan."), API_OFF, OTHER_VERSION]),
            change,
        )
}

async fn show(
    State(api): State<Option<OperatorApi>>,
    RecordKey(tenant): RecordKey,
) -> Result<Response, Rejection> {
    let (current, _) = enabled(api)?.read(&tenant).await?;
    Ok(with_version(current.version, Json(current)))
}

async fn history(
    State(api): State<Option<OperatorApi>>,
    RecordKey(tenant): RecordKey,
) -> Result<Json<HistoryResponse>, Rejection> {
    let (_, history) = enabled(api)?.read(&tenant).await?;
    Ok(Json(history))
}

async fn change(
    State(api): State<Option<OperatorApi>>,
    RecordKey(tenant): RecordKey,
    Query(query): Query<ChangeQuery>,
    origin: RequestOrigin,
    request: Request,
) -> Result<Response, Rejection> {
    let api = enabled(api)?;
    let (parts, body) = request.into_parts();
    let if_match = if_match(&parts.headers)?;
    let duration =
        trial_duration(&query.duration, PREVIEW_DURATION).map_err(Rejection::bad_request)?;
    let body = read_body(&parts.headers, body, MAX_DOCUMENT_BYTES, BODY_READ_TIMEOUT).await;
    let body = body.map_err(|error| Rejection::new(error.http_status(), error))?;
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&body);
    let change = match parts.method {
        Method::PATCH => serde_json::from_slice(body).map(OperatorChange::Patch),
        Method::PUT => serde_json::from_slice(body).map(OperatorChange::Replace),
        _ if parts.uri.path().ends_with("/undo") => {
            serde_json::from_slice(body).map(OperatorChange::Undo)
        }
        _ if parts.uri.path().ends_with("/create") => {
            serde_json::from_slice(body).map(OperatorChange::CreatePlan)
        }
        _ if parts.uri.path().ends_with("/delete") => {
            serde_json::from_slice(body).map(plans::deletion)
        }
        _ => serde_json::from_slice(body).map(OperatorChange::Rollback),
    };
    let change = change.map_err(|error| {
        Rejection::bad_request(format!("the body is not the expected JSON: {error}"))
    })?;
    if query.for_tenant.is_some() && !(query.dry_run && tenant.plan_name().is_some()) {
        return Err(Rejection::bad_request(
            "for_tenant is only for the dry run of a plan",
        ));
    }
    let response = if query.dry_run && query.skip_preview {
        api.validate(&tenant, change, if_match).await?.response
    } else if query.dry_run && tenant.plan_name().is_some() {
        let sample = query
            .for_tenant
            .as_deref()
            .map(TenantId::parse)
            .transpose()?;
        let dry_run = api.validate(&tenant, change, if_match).await?;
        Box::pin(api.preview_plan(&tenant, dry_run, sample, duration)).await?
    } else if query.dry_run {
        api.preview(&tenant, change, if_match, duration).await?
    } else {
        api.change(&tenant, change, if_match, &origin).await?
    };
    Ok(with_version(response.version, Json(response)))
}

fn with_version(version: u64, body: impl IntoResponse) -> Response {
    ([(ETAG, format!("\"{version}\""))], body).into_response()
}

async fn add_retry_after(response: Response) -> Response {
    let is_temporary = response.status() == StatusCode::SERVICE_UNAVAILABLE;
    (
        is_temporary.then_some([(RETRY_AFTER, RETRY_SECONDS)]),
        response,
    )
        .into_response()
}
