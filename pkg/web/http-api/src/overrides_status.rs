//! Status pages about overrides: the tenants with settings of their own, and the layer of each
//! value.

use std::iter::once;

use api::settings::SettingsStatus;
use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use model::TenantId;
use overrides::{ExplainedSetting, Overrides};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use server::{Access, Route, RouteTable, Tenancy};
use settings::Problems;

use crate::rejection::Rejection;
use crate::request_origin::IsOperator;
use crate::settings_view::SettingsView;

/// The query of these pages.
#[derive(Debug, Deserialize)]
struct PageQuery {
    /// `diff` shows only what differs from the settings without the runtime file.
    #[serde(default)]
    mode: String,
    /// `json` or `text`. Takes precedence over the `Accept` header.
    #[serde(default)]
    format: String,
}

/// The format of the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Text,
    Json,
}

/// Returns the routes. None of them changes anything.
pub fn routes(view: SettingsView) -> Router {
    route_table().router.with_state(view)
}

/// Returns the page about one tenant for ports that clients of several tenants use. They only see
/// the tenant in their own header.
pub fn routes_of_one(overrides: Overrides) -> Router {
    tenant_route()
        .add_to(Router::new(), explain_own)
        .with_state(SettingsView::new(overrides, None))
}

/// Declares the routes.
pub(crate) fn declared_routes() -> Vec<Route> {
    route_table().routes
}

fn route_table() -> RouteTable<SettingsView> {
    RouteTable::default()
        .get("/status/overrides", Access::Admin, list)
        .route(tenant_route(), explain)
        .get("/status/runtime_config", Access::Admin, runtime_config)
}

fn tenant_route() -> Route {
    Route::get("/status/overrides/{tenant}", Access::PathTenantReader)
}

async fn list(
    State(view): State<SettingsView>,
    Query(query): Query<PageQuery>,
    headers: HeaderMap,
) -> Result<Response, Rejection> {
    respond(&query, &headers, &[""], move |format| {
        let status = view.status(None, true);
        let (mut summaries, mut lines) = (Vec::new(), comments(&status));
        for entry in documents(&view.overrides) {
            let (tenant, document) = entry?;
            let of = |key| document.pointer(key).unwrap_or(&Value::Null);
            let processors = of("/metrics_generator/processors");
            let limit = of("/metrics_generator/max_active_series");
            lines += &format!("{tenant}: processors {processors}, max_active_series {limit}\n");
            summaries.push(
                json!({"tenant": tenant, "processors": processors, "max_active_series": limit}),
            );
        }
        Ok(match format {
            Format::Json => json(&json!({"tenants": summaries, "status": status})),
            Format::Text => lines,
        })
    })
}

async fn explain(
    State(view): State<SettingsView>,
    Path(tenant): Path<String>,
    Query(query): Query<PageQuery>,
    IsOperator(is_operator): IsOperator,
    headers: HeaderMap,
) -> Result<Response, Rejection> {
    explanation(&view, &tenant, is_operator, &query, &headers)
}

fn explanation(
    view: &SettingsView,
    tenant: &str,
    is_operator: bool,
    query: &PageQuery,
    headers: &HeaderMap,
) -> Result<Response, Rejection> {
    let tenant = TenantId::parse(tenant)?;
    respond(query, headers, &[""], move |format| {
        let settings = view.explain(&tenant, is_operator)?;
        let status = view.status(Some(&tenant), is_operator);
        Ok(match format {
            Format::Json => {
                json(&json!({"tenant": tenant.as_str(), "settings": settings, "status": status}))
            }
            Format::Text => once(comments(&status))
                .chain(settings.iter().map(line))
                .collect(),
        })
    })
}

async fn explain_own(
    view: State<SettingsView>,
    tenant: Path<String>,
    query: Query<PageQuery>,
    headers: HeaderMap,
) -> Result<Response, Rejection> {
    let tenancy = Tenancy {
        multitenancy_enabled: true,
    };
    if tenancy.tenant(&headers)?.as_str() != *tenant {
        let why = "X-Scope-OrgID names another tenant";
        return Err(Rejection::new(StatusCode::FORBIDDEN, why));
    }
    explanation(&view, &tenant, false, &query, &headers)
}

async fn runtime_config(
    State(view): State<SettingsView>,
    Query(query): Query<PageQuery>,
    headers: HeaderMap,
) -> Result<Response, Rejection> {
    let is_difference = query.mode == "diff";
    respond(&query, &headers, &["", "all", "diff"], move |format| {
        let without = match is_difference {
            true => Some(view.overrides.document_without_runtime_file()?),
            false => None,
        };
        let shown = |document: Value| match &without {
            Some(without) => {
                settings::changed_values(document, without).unwrap_or_else(|| json!({}))
            }
            None => document,
        };
        let mut tenants = Map::new();
        for entry in documents(&view.overrides) {
            let (tenant, document) = entry?;
            tenants.insert(tenant, shown(document));
        }
        let status = view.status(None, true);
        match format {
            Format::Json => Ok(json(&json!({"overrides": tenants, "status": status}))),
            Format::Text => {
                Ok(comments(&status) + &settings::to_yaml(&json!({"overrides": tenants}))?)
            }
        }
    })
}

/// Writes the response in the requested format.
fn respond(
    query: &PageQuery,
    headers: &HeaderMap,
    modes: &[&str],
    write: impl FnOnce(Format) -> Result<String, Problems>,
) -> Result<Response, Rejection> {
    let format = format(query, headers)?;
    if !modes.contains(&query.mode.as_str()) {
        return Err(Rejection::bad_request(match modes {
            [_] => "this page has no mode",
            _ => "mode must be one of all, diff",
        }));
    }
    Ok(match write(format) {
        Ok(text) => {
            let content_type = match format {
                Format::Text => "text/plain; charset=utf-8",
                Format::Json => "application/json",
            };
            ([(CONTENT_TYPE, content_type)], text).into_response()
        }
        Err(problems) => (StatusCode::INTERNAL_SERVER_ERROR, problems.summary()).into_response(),
    })
}

fn format(query: &PageQuery, headers: &HeaderMap) -> Result<Format, Rejection> {
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    match query.format.as_str() {
        "json" => Ok(Format::Json),
        "" if accept.is_some_and(|accept| accept.contains("application/json")) => Ok(Format::Json),
        "" | "text" => Ok(Format::Text),
        _ => Err(Rejection::bad_request("format must be one of text, json")),
    }
}

/// Returns the settings of each tenant, one at a time. `*` stands for all tenants without an entry.
fn documents(overrides: &Overrides) -> impl Iterator<Item = Result<(String, Value), Problems>> {
    let tenants = once(None).chain(overrides.tenants().into_iter().map(Some));
    tenants.map(|tenant| {
        let name = tenant.as_ref().map_or("*", TenantId::as_str);
        Ok((name.to_owned(), overrides.document(tenant.as_ref())?))
    })
}

/// Formats a setting with its value and layer.
fn line(setting: &ExplainedSetting) -> String {
    let value = setting.written.as_ref().unwrap_or(&setting.value);
    let mut text = format!("{}: {value}  # {}", setting.path, setting.layer);
    text.extend(setting.plan.iter().map(|plan| format!(" {plan}")));
    text.extend(setting.place.iter().map(|place| format!(", {place}")));
    text.extend(
        setting
            .follows
            .iter()
            .map(|path| format!(", follows {path}")),
    );
    text.extend(setting.last_valid.then_some(", last valid version"));
    text + "\n"
}

/// Formats the state as comments of YAML.
fn comments(status: &SettingsStatus) -> String {
    let lines = status.lines().into_iter();
    lines.map(|line| format!("# {line}\n")).collect()
}

fn json(value: &Value) -> String {
    format!("{value:#}\n")
}

#[cfg(test)]
mod tests;
