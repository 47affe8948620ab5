//! Self-service: the pages on which a tenant manages its own tokens and settings.
//!
//! They share some fields with the operator's forms. Their work is a job of the tenant, and their errors name neither
//! the store nor nodes.

mod controls;
mod settings_page;
mod value_text;

use std::hash::{BuildHasher as _, RandomState};

use api::accounts::AccountResponse;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use model::TenantId;
use server::authentication::Role;
use server::{Access, RouteTable};
use tokio::time::timeout;
use ui::change_settings::own;

use super::account_form::Fields;
use super::settings_form::{STORE_TIMEOUT, read_form};
use super::viewer::Viewer;
use super::{Ui, problem};
use crate::html::html_page;
use crate::operator_api::own_tokens::OwnTokens;
use crate::overrides_api::OverridesApi;
use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;
use crate::tenants::Tenants;

/// Declares the pages and their forms.
pub(super) fn pages() -> RouteTable<Ui> {
    RouteTable::default()
        .get(ui::account::own::PATH, Access::TenantAdmin, tokens)
        .post(ui::account::own::PATH, Access::TenantAdmin, tokens)
        .get(own::PATH, Access::TenantAdmin, settings_page::page)
        .post(own::PATH, Access::TenantAdmin, settings_page::page)
}

impl Ui {
    /// Returns a viewer's own tokens, if the viewer may manage them here.
    pub(super) fn own_tokens<'a>(
        &'a self,
        origin: &'a RequestOrigin,
    ) -> Result<OwnTokens<'a>, Rejection> {
        let api = self.operator_api.as_ref().filter(|it| it.has_own_tokens);
        let api = self.if_on(api, "ui.own_tokens and overrides.operator_api.enabled")?;
        OwnTokens::new(Some(api), origin)
    }

    /// Returns the API for a viewer's own settings, if the viewer may use it here.
    pub(super) fn own_settings(
        &self,
        origin: &RequestOrigin,
    ) -> Result<(&OverridesApi, &Tenants), Rejection> {
        let api = self.overrides_api.as_ref().zip(self.tenants.as_ref());
        let api = self.if_on(api, "overrides.user_configurable_overrides.enabled")?;
        // The page shows limits, settings and numbers of series.
        if !origin.has(Role::Read) || !origin.has(Role::Admin) {
            return Err(Rejection::new(
                StatusCode::FORBIDDEN,
                "This page needs the roles read and admin.",
            ));
        }
        Ok(api)
    }

    fn if_on<T>(&self, api: Option<T>, settings: &str) -> Result<T, Rejection> {
        // On the admin listener, a form would not be a job.
        let api = api.filter(|_| self.has_authentication && self.api_prefix.is_some());
        api.ok_or_else(|| {
            let why = format!(
                "This page is off here. Ask your operator: it needs authentication, with {settings}."
            );
            Rejection::new(StatusCode::NOT_FOUND, why)
        })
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
    let (tokens, tenant) = match ui.own_tokens(&origin) {
        Ok(tokens) => (tokens, &viewer.tenant),
        Err(rejection) => return unavailable(&viewer, &rejection),
    };
    let changed = match request.method() == Method::POST {
        true => Some(Box::pin(change_token(tokens, tenant, request)).await),
        false => None,
    };
    let failure = changed.clone().and_then(Result::err);
    let account = match changed {
        Some(Ok(account)) => Some(account),
        _ => {
            let listed = timeout(STORE_TIMEOUT, Box::pin(tokens.list(tenant))).await;
            listed.ok().and_then(Result::ok)
        }
    };
    let Some(account) = account else {
        let why = "Your tokens cannot be read now. Try again, or contact your operator.";
        let failure =
            failure.unwrap_or_else(|| Rejection::new(StatusCode::SERVICE_UNAVAILABLE, why));
        return unavailable(&viewer, &failure);
    };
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
    tokens: OwnTokens<'_>,
    tenant: &TenantId,
    request: Request,
) -> Result<AccountResponse, Rejection> {
    // The field `tenant` is ignored: access control has checked only the tenant of the address.
    let fields = Fields::parse(&read_form(request).await?);
    let change = fields.change()?;
    tokens.change(tenant, &change, fields.request_id()).await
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
