//! The handler of the form for a tenant's own settings.

use axum::extract::{Query, Request, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Redirect, Response};
use document_store::IfMatch;
use model::TenantId;
use overrides::{UserDocument, UserOverridesError};
use serde_json::{Map, Value};
use tenant_store::{Change, DryRun};
use tokio::time::timeout;
use ui::change_settings::{Input, Outcome, own};

use super::controls::{Sent, Settings};
use super::{status_of, unavailable};
use crate::operator_api::PREVIEW_DURATION;
use crate::overrides_api::{OverridesApi, log_change};
use crate::rejection::Rejection;
use crate::request_origin::{IsOperator, RequestOrigin};
use crate::web_pages::Ui;
use crate::web_pages::settings_form::{
    STORE_TIMEOUT, SavedQuery, merge_patch, parse_input, read_form,
};
use crate::web_pages::viewer::{NOTICE_TIMEOUT, Viewer};

/// Shows the form, after previewing or making its change.
pub(super) async fn page(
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
    let (mut input, mut sent) = (Input::default(), Sent::default());
    let mut outcome = query.saved.map(Outcome::Saved);
    let (tenant, mut status) = (&viewer.tenant, StatusCode::OK);
    // The version is read first, so that a colleague's change during the preview is a conflict.
    let stored = stored_settings(api, tenant).await;
    let document = stored.as_ref().ok().map(|(document, _)| document);
    let settings = Settings::of(&ui.overrides, tenant, document)?;
    if request.method() == Method::POST {
        let body = read_form(request).await?;
        (input, sent) = (parse_input(&body), Sent::parse(&body));
        let changed = async {
            let (_, version) = stored.as_ref().map_err(Clone::clone)?;
            // This comes before other errors, because their page has the new version.
            if input.seen.first().is_some_and(|seen| seen != version) {
                return Err(for_tenant(UserOverridesError::VersionMismatch));
            }
            let patch = merge_patch(&input, "YAML")
                .and_then(|patch| settings.add_changes(patch, &sent, &input.unset))
                .map_err(Rejection::bad_request)?;
            change_settings(&ui, tenant, origin, &input, patch).await
        };
        outcome = Some(match Box::pin(changed).await {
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
        });
    }
    let (sections, others) = settings.view(&sent, &input.unset);
    let form = own::Form {
        version: stored.map(|(_, version)| version).map_err(|it| it.why),
        sections,
        others,
        has_plan: ui.overrides.plan_of(tenant).is_some(),
        attributes: Box::pin(tenants.attributes(tenant, NOTICE_TIMEOUT)).await,
        max_values: diagnostics::attribute_sample::MAX_VALUES,
        warnings: match &outcome {
            Some(Outcome::Response(preview)) => preview.warnings.clone(),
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
) -> Result<(UserDocument, String), Rejection> {
    match timeout(STORE_TIMEOUT, api.overrides.stored(tenant)).await {
        Ok(Ok(stored)) => Ok((stored.document, stored.version.to_string())),
        Ok(Err(UserOverridesError::NotFound)) => Ok((UserDocument::empty(), "0".to_owned())),
        Ok(Err(error)) => Err(for_tenant(error)),
        Err(_) => Err(Rejection::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "reading the settings takes too long; try again",
        )),
    }
}

/// Returns the preview of a change, or makes it.
async fn change_settings(
    ui: &Ui,
    tenant: &TenantId,
    origin: RequestOrigin,
    input: &Input,
    patch: Map<String, Value>,
) -> Result<Option<Outcome>, Rejection> {
    let (api, tenants) = ui.own_settings(&origin)?;
    if patch.is_empty() {
        return Err(Rejection::bad_request(
            "You have changed nothing. Enter a setting, or mark one to reset.",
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

/// Words an error for the form. Unlike `Rejection::from`, it leaves out the store's error.
fn for_tenant(error: UserOverridesError) -> Rejection {
    let status = error.http_status();
    let why = match error {
        UserOverridesError::VersionMismatch => {
            "The settings have changed since you opened the page. The form now has those changes, and still yours. \
             Check it, and try again."
                .to_owned()
        }
        UserOverridesError::Conflicting(paths) => {
            let line = |path| {
                format!("{path}: Your operator has set this. To go on, mark \"Replace my operator's values\".")
            };
            Vec::from_iter(paths.iter().map(line)).join("\n")
        }
        other => other.to_string(),
    };
    Rejection::new(status, why)
}
