//! The handlers of the form with which operators change a tenant's settings.

use std::time::Duration;

use api::overrides::{ChangeRequest, ChangeResponse, RollbackRequest, first_removal};
use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use document_store::{IfMatch, MAX_DOCUMENT_BYTES};
use serde::Deserialize;
use serde_json::{Map, Value};
use server::authentication::is_own_browser_form;
use server::body_reader::BODY_READ_TIMEOUT;
use server::read_body;
use tenant_store::OperatorChange;
use tokio::time::timeout;
use ui::change_settings::{self, Form, Input, NO_PLAN, Outcome, PATH, UNSET_PLAN};

use super::Ui;
use super::viewer::Viewer;
use crate::attention::limits::LIMITS;
use crate::operator_api::{OperatorApi, PREVIEW_DURATION};
use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;

/// How long a page waits for the store. The tenant's page has to work without it.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of keys in the path of a setting.
const MAX_KEYS: usize = 16;

#[derive(Debug, Deserialize)]
pub(super) struct SavedQuery {
    /// The version that the viewer has just stored.
    pub(super) saved: Option<u64>,
}

/// Returns an empty form; `None` if the viewer cannot see stored settings here.
pub(super) async fn form(ui: &Ui, viewer: &Viewer) -> Option<Form> {
    let api = ui
        .operator_api
        .as_ref()
        .filter(|_| viewer.frame.sees_all_tenants)?;
    let stored = match timeout(STORE_TIMEOUT, api.read(&viewer.tenant)).await {
        Ok(read) => read.map_err(|rejection| rejection.why),
        Err(_) => Err("the store for overrides does not respond".to_owned()),
    };
    let config = ui.overrides.for_tenant(&viewer.tenant);
    let limits = LIMITS
        .iter()
        .filter(|limit| (limit.applies)(&config))
        .map(|limit| {
            let unit = if limit.is_bytes { " (bytes)" } else { "" };
            (limit.setting, format!("{}{unit}", limit.title))
        });
    Some(Form {
        limits: limits.collect(),
        stored,
        plans: ui.overrides.plans(),
        plan: ui.overrides.plan_of(&viewer.tenant),
        secrets: ui.overrides.secret_names(),
        input: Input::default(),
        outcome: None,
    })
}

pub(super) async fn show(
    State(ui): State<Ui>,
    Query(query): Query<SavedQuery>,
    viewer: Viewer,
) -> Result<Response, Rejection> {
    page(
        &ui,
        &viewer,
        Input::default(),
        query.saved.map(Outcome::Saved),
    )
    .await
}

pub(super) async fn submit(
    State(ui): State<Ui>,
    viewer: Viewer,
    origin: RequestOrigin,
    request: Request,
) -> Result<Response, Rejection> {
    let api = ui.operator_api.as_ref().ok_or_else(disabled)?;
    let input = parse_input(&read_form(request).await?);
    match perform(api, &viewer, &origin, &input).await {
        // After a redirect, reloading the page does not repeat the change.
        Ok(response) if response.stored && response.warnings.is_empty() => {
            let link = viewer
                .frame
                .link(PATH)
                .with("saved", &response.version.to_string());
            Ok(Redirect::to(link.as_str()).into_response())
        }
        Ok(response) => {
            let input = if response.stored {
                Input::default()
            } else {
                input
            };
            page(
                &ui,
                &viewer,
                input,
                Some(Outcome::Response(Box::new(response))),
            )
            .await
        }
        Err(Rejection { status, why }) => {
            let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            Ok((
                status,
                page(&ui, &viewer, input, Some(Outcome::Failed(why))).await?,
            )
                .into_response())
        }
    }
}

/// Reads the body of a form that a page of this server has sent.
pub(super) async fn read_form(request: Request) -> Result<Vec<u8>, Rejection> {
    // Browsers add client certificates and basic authentication to the requests of other sites, too.
    if !is_own_browser_form(request.uri(), request.headers()) {
        return Err(Rejection::new(
            StatusCode::FORBIDDEN,
            "only the pages of this server may send this form",
        ));
    }
    let (parts, body) = request.into_parts();
    let body = read_body(&parts.headers, body, MAX_DOCUMENT_BYTES, BODY_READ_TIMEOUT).await;
    Ok(body
        .map_err(|error| Rejection::new(error.http_status(), error))?
        .to_vec())
}

async fn page(
    ui: &Ui,
    viewer: &Viewer,
    input: Input,
    outcome: Option<Outcome>,
) -> Result<Response, Rejection> {
    let form = Form {
        input,
        outcome,
        ..form(ui, viewer).await.ok_or_else(disabled)?
    };
    Ok(viewer.render(|frame| change_settings::page(frame, &form)))
}

pub(super) fn disabled() -> Rejection {
    let why =
        "this form needs overrides.operator_api.enabled, and authentication or the admin listener";
    Rejection::new(StatusCode::NOT_FOUND, why)
}

async fn perform(
    api: &OperatorApi,
    viewer: &Viewer,
    origin: &RequestOrigin,
    input: &Input,
) -> Result<ChangeResponse, Rejection> {
    let comment = input.comment.clone();
    let change = if input.version.is_empty() {
        let settings = merge_patch(input, "Other settings").map_err(Rejection::bad_request)?;
        if settings.is_empty() {
            return Err(Rejection::bad_request(
                "Enter a setting, mark one to unset, or choose a plan.",
            ));
        }
        OperatorChange::Patch(ChangeRequest {
            settings,
            expires_in: Some(input.expires_in.clone()).filter(|text| !text.trim().is_empty()),
            comment,
            ..ChangeRequest::default()
        })
    } else {
        let version = input
            .version
            .parse()
            .map_err(|_| Rejection::bad_request("the version is not a number"))?;
        OperatorChange::Rollback(RollbackRequest {
            version: Some(version),
            layer: None,
            comment,
        })
    };
    if input.applies {
        // A list or a rollback from an outdated page would undo changes that the viewer has never seen.
        let if_match = (!input.seen.is_empty()).then(|| IfMatch::Versions(input.seen.clone()));
        let changed = api.change(&viewer.tenant, change, if_match, origin).await;
        changed.map_err(explain_conflict)
    } else {
        api.preview(&viewer.tenant, change, None, PREVIEW_DURATION)
            .await
    }
}

fn explain_conflict(rejection: Rejection) -> Rejection {
    if rejection.status != StatusCode::PRECONDITION_FAILED.as_u16() {
        return rejection;
    }
    let why = "The settings have changed since you opened the page. Check the history below, and try again.";
    Rejection::new(StatusCode::PRECONDITION_FAILED, why)
}

pub(super) fn parse_input(body: &[u8]) -> Input {
    let mut input = Input::default();
    for (name, value) in form_urlencoded::parse(body).into_owned() {
        match name.as_str() {
            "set" => input.set = value,
            "unset" => input.unset.push(value),
            "seen" => input.seen.push(value),
            "override" => input.overrides_operator = true,
            "plan" => input.plan = value,
            "expires_in" => input.expires_in = value,
            "comment" => input.comment = value,
            "preview" | "apply" => (input.applies, input.version) = (name == "apply", value),
            other => {
                if let Some(setting) = other.strip_prefix("limit.")
                    && !value.trim().is_empty()
                {
                    input.limits.insert(setting.to_owned(), value);
                }
            }
        }
    }
    input
}

/// Returns the change that the fields ask for. `label` names the text area in errors.
pub(super) fn merge_patch(input: &Input, label: &str) -> Result<Map<String, Value>, String> {
    let mut patch = Map::new();
    for keys in &input.unset {
        let keys: Vec<String> =
            serde_json::from_str(keys).map_err(|_| "unset must be a list of keys")?;
        insert(&mut patch, &keys, Value::Null)?;
    }
    let mut typed =
        settings::read_str(label, input.set.as_str()).map_err(|problems| problems.summary())?;
    for (path, value) in typed.entries_mut() {
        overrides::user_document::prepare_typed(value, &overrides::key_paths::keys(path))?;
    }
    match typed.to_json() {
        Value::Null => {}
        Value::Object(entries) => {
            if let Some(path) = first_removal(&entries) {
                return Err(format!("{path} has no value. To remove a setting, mark Unset."));
            }
            for (path, value) in entries {
                insert(&mut patch, &Vec::from_iter(path.split('.').map(str::to_owned)), value)?;
            }
        }
        _ => return Err("Write each setting with a colon and a space, as in metrics_generator.collection_interval: 30s".to_owned()),
    }
    for limit in &LIMITS {
        if let Some(text) = input.limits.get(limit.setting) {
            let number: u64 = text
                .trim()
                .parse()
                .map_err(|_| format!("{}: enter a whole number, such as 20000.", limit.title))?;
            insert(
                &mut patch,
                &Vec::from_iter(limit.setting.split('.').map(str::to_owned)),
                number.into(),
            )?;
        }
    }
    let plan = match input.plan.as_str() {
        "" => None,
        UNSET_PLAN => Some(Value::Null),
        NO_PLAN => Some("".into()),
        name => Some(name.into()),
    };
    patch.extend(plan.map(|plan| ("plan".to_owned(), plan)));
    Ok(patch)
}

/// Adds a value to a merge patch.
pub(super) fn insert(
    patch: &mut Map<String, Value>,
    keys: &[String],
    value: Value,
) -> Result<(), String> {
    if keys.len() > MAX_KEYS {
        return Err(format!("A path has more than {MAX_KEYS} keys."));
    }
    let nest = |value, key: &String| Value::from_iter([(key.clone(), value)]);
    if let Value::Object(nested) = keys.iter().rev().fold(value, nest) {
        merge(patch, nested);
    }
    Ok(())
}

/// Merges blocks key by key, and keeps nulls.
fn merge(block: &mut Map<String, Value>, more: Map<String, Value>) {
    for (key, value) in more {
        match (block.entry(key).or_insert(Value::Null), value) {
            (Value::Object(inner), Value::Object(more)) => merge(inner, more),
            (entry, value) => *entry = value,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn typed_values_keep_their_meaning_or_are_rejected() {
        let patch = |text: &str| {
            let input = Input {
                set: text.to_owned(),
                ..Input::default()
            };
            merge_patch(&input, "Settings").map(Value::from)
        };
        for text in [
            "metrics_generator.max_active_series: 20.000",
            "metrics_generator: {max_active_series: 20.000}",
        ] {
            let error = patch(text).unwrap_err();
            assert!(error.ends_with("write 20 or 20000"), "{error}");
        }
        assert_eq!(
            patch("metrics_generator.registry.external_labels.release: 20.000"),
            Ok(
                json!({"metrics_generator": {"registry": {"external_labels": {"release": "20.000"}}}})
            )
        );
    }
}
