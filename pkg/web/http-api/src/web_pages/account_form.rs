//! The handlers of the page on which operators create, suspend and delete a tenant, and manage its tokens.

use std::hash::{BuildHasher as _, RandomState};

use api::accounts::{
    AccountResponse, CreateRequest, IssueRequest, RevokeRequest, RotateRequest, StateRequest,
    TenantState, TokenRole,
};
use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use model::TenantId;
use node::readiness::Stage;
use serde::Deserialize;
use tenant_store::AccountChange;
use ui::Frame;

use super::settings_form::{disabled, read_form};
use super::{Ui, problem, viewer};
use crate::delete_tenant::log_and_delete;
use crate::html::html_page;
use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;

#[derive(Debug, Deserialize)]
pub(super) struct AccountQuery {
    /// `None` for the form that creates a tenant.
    tenant: Option<String>,
}

/// The names and values of a form.
pub(super) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(super) fn parse(body: &[u8]) -> Self {
        Self(form_urlencoded::parse(body).into_owned().collect())
    }

    /// Returns the number by which a repetition of the form is recognized.
    pub(super) fn request_id(&self) -> Option<u64> {
        self.text("request").parse().ok()
    }

    /// Returns a value; `None` if it is blank.
    fn get(&self, name: &str) -> Option<String> {
        let (_, value) = self.0.iter().find(|(key, _)| key == name)?;
        Some(value.trim().to_owned()).filter(|value| !value.is_empty())
    }

    fn text(&self, name: &str) -> String {
        self.get(name).unwrap_or_default()
    }

    pub(super) fn change(&self) -> Result<AccountChange, Rejection> {
        let (id, comment) = (self.text("id"), self.text("comment"));
        let revoke_issued = self.get("revoke_issued").is_some();
        Ok(match self.text("step").as_str() {
            "create" => AccountChange::Create(CreateRequest {
                plan: self.get("plan"),
                comment,
            }),
            "suspend" => AccountChange::Suspend(StateRequest { comment }),
            "resume" => AccountChange::Resume(StateRequest { comment }),
            "issue" => AccountChange::Issue(IssueRequest {
                name: self.text("name"),
                roles: TokenRole::ALL
                    .into_iter()
                    .filter(|role| self.get(role.name()).is_some())
                    .collect(),
                expires_in: self.get("expires_in"),
                comment,
            }),
            "rotate" => AccountChange::Rotate(RotateRequest {
                id,
                overlap: self.get("overlap"),
                revoke_issued,
                comment,
            }),
            "revoke" => AccountChange::Revoke(RevokeRequest {
                id,
                revoke_issued,
                comment,
            }),
            _ => return Err(Rejection::bad_request("the form has no known step")),
        })
    }
}

pub(super) async fn show(
    State(ui): State<Ui>,
    Query(query): Query<AccountQuery>,
    request: Parts,
) -> Result<Response, Rejection> {
    let api = ui.operator_api.as_ref().ok_or_else(disabled)?;
    let frame = viewer::frame(&ui, &request);
    let Some(tenant) = query.tenant else {
        return Ok(html_page(ui::account::creation_page(
            &frame,
            &ui.overrides.plans(),
        )));
    };
    let account = api.account(&TenantId::parse(&tenant)?).await;
    Ok(page(&ui, frame, account))
}

pub(super) async fn submit(
    State(ui): State<Ui>,
    origin: RequestOrigin,
    request: Request,
) -> Response {
    if let Some((_, readiness)) = &ui.deletion
        && let Some(rejection) = readiness.rejection(Stage::Joining, &request)
    {
        return rejection;
    }
    let (parts, body) = request.into_parts();
    let frame = viewer::frame(&ui, &parts);
    let body = match read_form(Request::from_parts(parts, body)).await {
        Ok(body) => body,
        Err(rejection) => return rejection.into_response(),
    };
    let fields = Fields::parse(&body);
    // There is no redirect, because only this response can show a new token.
    let account = Box::pin(perform(&ui, &origin, &fields)).await;
    page(&ui, frame, account)
}

async fn perform(
    ui: &Ui,
    origin: &RequestOrigin,
    fields: &Fields,
) -> Result<AccountResponse, Rejection> {
    let api = ui.operator_api.as_ref().ok_or_else(disabled)?;
    let tenant = TenantId::parse(&fields.text("tenant"))?;
    if fields.text("step") != "delete" {
        let request_id = fields.request_id();
        return Box::pin(api.change_account(&tenant, fields.change()?, request_id, origin)).await;
    }
    let Some((deletion, _)) = &ui.deletion else {
        return Err(Rejection::new(
            StatusCode::FORBIDDEN,
            "only the admin listener deletes tenants",
        ));
    };
    if fields.text("confirmation") != tenant.as_str() {
        return Err(Rejection::bad_request("to delete the tenant, type its id"));
    }
    let warning = Box::pin(api.tenants.change_warning(&tenant)).await;
    let deleted = log_and_delete(deletion, &tenant, origin).await?;
    Ok(AccountResponse {
        tenant: deleted.tenant,
        state: if deleted.is_refused {
            TenantState::Deleted
        } else {
            TenantState::Active
        },
        warnings: deleted
            .left
            .iter()
            .map(|left| format!("Not removed: {}: {}", left.what, left.why))
            .chain(warning)
            .collect(),
        ..AccountResponse::default()
    })
}

fn page(ui: &Ui, mut frame: Frame, account: Result<AccountResponse, Rejection>) -> Response {
    match account {
        Ok(account) => {
            frame.tenant = Some(account.tenant.clone());
            let request_id = RandomState::new().hash_one(&account.tenant);
            html_page(ui::account::page(
                &frame,
                &account,
                ui.deletion.is_some(),
                request_id,
            ))
        }
        Err(Rejection { status, why }) => {
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            problem(&frame, status, "The request failed", &why)
        }
    }
}
