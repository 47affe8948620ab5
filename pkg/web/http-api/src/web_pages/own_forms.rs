//! Self-service: the handlers of the pages on which a tenant manages its own tokens and settings.
//!
//! They share the fields with the operator's forms. Their work is a job of the tenant, and their errors name neither
//! the store nor nodes.

use std::hash::{BuildHasher as _, RandomState};

use api::accounts::AccountResponse;
use axum::extract::{Query, Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use document_store::IfMatch;
use model::TenantId;
use overrides::UserOverridesError;
use serde_json::{Map, Value};
use server::authentication::{Role, hash_token, new_token};
use server::{Access, RouteTable};
use tenant_store::{Change, DryRun};
use tokio::time::timeout;
use ui::change_settings::{Input, Outcome, own};

use super::account_form::Fields;
use super::settings_form::{STORE_TIMEOUT, SavedQuery, merge_patch, parse_input, read_form};
use super::viewer::Viewer;
use super::{Ui, problem};
use crate::html::html_page;
use crate::operator_api::{OperatorApi, PREVIEW_DURATION};
use crate::overrides_api::{OverridesApi, log_change};
use crate::rejection::Rejection;
use crate::request_origin::{IsOperator, RequestOrigin};
use crate::tenants::Tenants;

/// Declares the pages and their forms.
pub(super) fn pages() -> RouteTable<Ui> {
    RouteTable::default()
        .get(ui::account::own::PATH, Access::TenantAdmin, tokens)
        .post(ui::account::own::PATH, Access::TenantAdmin, tokens)
        .get(own::PATH, Access::TenantAdmin, settings)
        .post(own::PATH, Access::TenantAdmin, settings)
}

impl Ui {
    /// Returns the API for a viewer's own tokens, if the viewer may use it here.
    pub(super) fn own_tokens(&self, origin: &RequestOrigin) -> Result<&OperatorApi, Rejection> {
        let api = self
            .operator_api
            .as_ref()
            .filter(|_| self.config.own_tokens);
        self.for_tenant_admin(
            api,
            origin,
            "ui.own_tokens and overrides.operator_api.enabled",
        )
    }

    /// Returns the API for a viewer's own settings, if the viewer may use it here.
    pub(super) fn own_settings(
        &self,
        origin: &RequestOrigin,
    ) -> Result<(&OverridesApi, &Tenants), Rejection> {
        let api = self.overrides_api.as_ref().zip(self.tenants.as_ref());
        self.for_tenant_admin(api, origin, "overrides.user_configurable_overrides.enabled")
    }

    fn for_tenant_admin<T>(
        &self,
        api: Option<T>,
        origin: &RequestOrigin,
        settings: &str,
    ) -> Result<T, Rejection> {
        // On the admin listener, a form would not be a job.
        let Some(api) = api.filter(|_| self.has_authentication && self.api_prefix.is_some()) else {
            let why = format!(
                "This page is off here. Ask your operator: it needs authentication, with {settings}."
            );
            return Err(Rejection::new(StatusCode::NOT_FOUND, why));
        };
        // The pages show limits, settings and numbers of series.
        if !origin.has(Role::Read) || !origin.has(Role::Admin) {
            return Err(Rejection::new(
                StatusCode::FORBIDDEN,
                "This page needs the roles read and admin.",
            ));
        }
        Ok(api)
    }
}

/// Shows the tokens, after making the change of a form. There is no redirect, because only this response can show a
/// new token.
async fn tokens(
    State(ui): State<Ui>,
    viewer: Viewer,
    origin: RequestOrigin,
    request: Request,
) -> Response {
    let (api, tenant) = match ui.own_tokens(&origin) {
        Ok(api) => (api, &viewer.tenant),
        Err(rejection) => return unavailable(&viewer, &rejection),
    };
    let changed = if request.method() == Method::POST {
        Box::pin(change_token(api, tenant, &origin, request))
            .await
            .map(Some)
    } else {
        Ok(None)
    };
    let failure = changed.as_ref().err().cloned();
    let listed = timeout(STORE_TIMEOUT, Box::pin(api.account(tenant))).await;
    let mut account = match (
        listed.ok().and_then(Result::ok),
        changed.unwrap_or_default(),
    ) {
        (Some(listed), Some(changed)) => AccountResponse {
            issued: changed.issued,
            also_revoked: changed.also_revoked,
            warnings: changed.warnings,
            ..listed
        },
        (Some(account), None) | (None, Some(account)) => account,
        (None, None) => {
            let why = "Your tokens cannot be read now. Try again, or contact your operator.";
            let failure =
                failure.unwrap_or_else(|| Rejection::new(StatusCode::SERVICE_UNAVAILABLE, why));
            return unavailable(&viewer, &failure);
        }
    };
    account.hide_operators();
    let rights = origin.rights();
    let form = ui::account::own::Form {
        roles: &rights.roles,
        token_id: rights.token_id.as_deref(),
        expires: rights.expires_ms.is_some(),
        failure: failure.as_ref().map(|it| it.why.as_str()),
        request_id: RandomState::new().hash_one(tenant),
    };
    // The length of a compressed page would tell something about its secret.
    let page = html_page(ui::account::own::page(&viewer.frame, &account, &form));
    (failure.as_ref().map_or(StatusCode::OK, status_of), page).into_response()
}

async fn change_token(
    api: &OperatorApi,
    tenant: &TenantId,
    origin: &RequestOrigin,
    request: Request,
) -> Result<AccountResponse, Rejection> {
    // The field `tenant` is ignored: access control has checked only the tenant of the address.
    let fields = Fields::parse(&read_form(request).await?);
    let (change, request_id) = (fields.change()?, fields.request_id());
    let author = origin
        .attribution(change.comment())?
        .by_tenant(origin.rights());
    let secret = new_token().map_err(Rejection::internal)?;
    let hash = hash_token(&secret);
    let changed = api
        .layer
        .change_account(tenant, &change, request_id, &secret, &hash, author);
    changed.await.map_err(for_tenant)
}

/// Shows the form for settings, after previewing or making its change.
async fn settings(
    State(ui): State<Ui>,
    Query(query): Query<SavedQuery>,
    viewer: Viewer,
    origin: RequestOrigin,
    request: Request,
) -> Result<Response, Rejection> {
    let (api, tenants) = match ui.own_settings(&origin) {
        Ok(parts) => parts,
        Err(rejection) => return Ok(unavailable(&viewer, &rejection)),
    };
    let (mut input, mut outcome) = (Input::default(), query.saved.map(Outcome::Saved));
    let (tenant, mut status) = (&viewer.tenant, StatusCode::OK);
    // The version is read first, so that a colleague's change during the preview is a conflict.
    let stored = stored_settings(api, tenant).await;
    if request.method() == Method::POST {
        input = parse_input(&read_form(request).await?);
        outcome = Some(
            match Box::pin(change_settings(&ui, tenant, origin, &input)).await {
                Ok(Some(preview)) => preview,
                // After a redirect, reloading the page does not repeat the change.
                Ok(None) => {
                    let link = viewer.frame.link(own::PATH).with("saved", "1");
                    return Ok(Redirect::to(link.as_str()).into_response());
                }
                Err(rejection) => {
                    status = status_of(&rejection);
                    Outcome::Failed(rejection.why)
                }
            },
        );
    }
    let (changeable, _) = api.overrides.explained(tenant).unwrap_or_default();
    let mut in_force = tenants.settings_view().settings(tenant, false);
    in_force.retain(|setting| changeable.iter().any(|it| it.path == setting.path));
    let form = own::Form {
        stored,
        in_force,
        warnings: match outcome {
            Some(Outcome::Response(_)) => Vec::new(),
            _ => api.warnings(tenant),
        },
        has_conflict: status == StatusCode::CONFLICT,
        input,
        outcome,
    };
    Ok((status, viewer.render(|frame| own::page(frame, &form))).into_response())
}

/// Returns a tenant's own settings, and their version as in `If-Match`.
async fn stored_settings(
    api: &OverridesApi,
    tenant: &TenantId,
) -> Result<(Map<String, Value>, String), String> {
    match timeout(STORE_TIMEOUT, api.overrides.stored(tenant)).await {
        Ok(Ok(stored)) => {
            let settings = stored.document.as_json().as_object().cloned();
            Ok((settings.unwrap_or_default(), stored.version.to_string()))
        }
        Ok(Err(UserOverridesError::NotFound)) => Ok((Map::new(), "0".to_owned())),
        Ok(Err(error)) => Err(for_tenant(error).why),
        Err(_) => Err("reading them takes too long; try again".to_owned()),
    }
}

/// Returns the preview of a change, or makes it.
async fn change_settings(
    ui: &Ui,
    tenant: &TenantId,
    origin: RequestOrigin,
    input: &Input,
) -> Result<Option<Outcome>, Rejection> {
    let (api, tenants) = ui.own_settings(&origin)?;
    let patch = merge_patch(input, "Settings to change").map_err(Rejection::bad_request)?;
    if patch.is_empty() {
        return Err(Rejection::bad_request(
            "Enter a setting, or mark one to unset.",
        ));
    }
    let change = Change::Patch(Value::from(patch).to_string().into());
    let if_match = input.seen.first().map(|version| IfMatch::parse(version));
    let (author, with_conflicts) = (
        origin.attribution(&input.comment)?,
        input.overrides_operator,
    );
    let permit = api.permit(tenant).map_err(|(_, rejection)| rejection)?;
    if input.applies {
        let id = tenant.clone();
        let changed = api.overrides.change(
            tenant,
            change,
            if_match,
            with_conflicts,
            Some(author),
            move |changed| {
                if changed.is_some() {
                    permit.use_up();
                }
                log_change(&id, &origin, &Method::POST, changed);
            },
        );
        return changed.await.map(|_| None).map_err(for_tenant);
    }
    let checked = api
        .overrides
        .check(tenant, &change, if_match.as_ref(), with_conflicts);
    let (document, changes) = checked.await.map_err(for_tenant)?;
    let dry_run =
        DryRun::of_own_settings(&ui.overrides, tenant, &document, changes).map_err(for_tenant)?;
    permit.use_up();
    let preview = tenants.preview(tenant, dry_run, PREVIEW_DURATION, IsOperator(false));
    Ok(Some(Outcome::Response(Box::new(preview.await))))
}

/// Words an error for a form. Unlike `Rejection::from`, it leaves out the store's error.
fn for_tenant(error: UserOverridesError) -> Rejection {
    let status = error.http_status();
    let why = match error {
        UserOverridesError::VersionMismatch => {
            "The settings have changed since you opened the page. Check them below, and try again."
                .to_owned()
        }
        UserOverridesError::Conflicting(paths) => {
            format!(
                "Your operator has set {}. To go on, mark \"Replace my operator's values\".",
                paths.join(", ")
            )
        }
        other => other.to_string(),
    };
    Rejection::new(status, why)
}

fn status_of(rejection: &Rejection) -> StatusCode {
    StatusCode::from_u16(rejection.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

fn unavailable(viewer: &Viewer, rejection: &Rejection) -> Response {
    problem(
        &viewer.frame,
        status_of(rejection),
        "This page is not available",
        &rejection.why,
    )
}
