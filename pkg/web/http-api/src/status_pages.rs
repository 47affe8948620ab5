//! Status pages about the process itself: readiness, metrics, configuration and version.

mod metrics_page;

use std::fmt::Write;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use node::readiness::{Readiness, Stage};
use overrides::Overrides;
use prometheus_client::registry::Registry;
use ring::Ring;
use serde::Deserialize;
use server::{Access, Route, RouteTable};
use telemetry::{MetricsRegistry, MetricsText};

use crate::tempo_metric_names::RingMember;
use crate::tenant_rollup::TenantRollup;
use crate::tenants::Tenants;
use crate::{overrides_status, ring_status, tempo_metric_names};

/// The content of the status pages.
#[derive(Clone, Debug)]
pub struct Pages {
    /// The stage of the process.
    pub readiness: Readiness,
    /// Version and commit, on one line.
    pub version: Arc<str>,
    /// The metrics about the process.
    pub registry: Arc<MetricsRegistry>,
    /// Whether `/metrics` also uses Tempo's metric names.
    pub has_tempo_names: bool,
    /// `None` if `/metrics` has all series of each tenant.
    pub tenant_rollup: Option<TenantRollup>,
    /// `None` outside a cluster.
    pub ring: Option<Ring>,
    /// The settings of the process.
    pub config: Arc<ShownConfig>,
    /// The settings of tenants.
    pub overrides: Overrides,
    /// Names of the components in this process.
    pub component_names: &'static [&'static str],
    /// Data about all tenants. `None` if clients of single tenants can open these pages: they must
    /// not see the data and settings of others.
    pub tenants: Option<Tenants>,
}

/// The configuration as YAML, without secrets.
#[derive(Debug)]
pub struct ShownConfig {
    /// The settings in force.
    pub in_force: String,
    /// The defaults.
    pub defaults: String,
    /// The settings that differ from their defaults.
    pub difference: String,
}

/// The query of `/status/config`.
#[derive(Debug, Deserialize)]
struct ConfigQuery {
    /// The settings to show.
    #[serde(default)]
    mode: String,
}

/// Links on `/status`, each with a description.
const LINKS: [(&str, &str); 4] = [
    ("/ready", "whether this process is ready"),
    ("/metrics", "metrics about spanmill itself"),
    ("/status/services", "parts of this process and their state"),
    ("/status/version", "version and commit"),
];

/// Further links on `/status` if the viewer may see all tenants.
const LINKS_TO_ALL_TENANTS: [(&str, &str); 7] = [
    (
        "/api/v1/tenants",
        "series, rates and backlog of each tenant; /api/v1/tenants/{tenant}/cardinality has the cardinality of its labels",
    ),
    ("/status/config", "settings in force"),
    (
        "/status/config?mode=diff",
        "settings that differ from their defaults",
    ),
    ("/status/config?mode=defaults", "defaults"),
    (
        "/status/overrides",
        "tenants with settings of their own; /status/overrides/{tenant} has each value with its layer",
    ),
    ("/status/runtime_config", "settings of tenants in force"),
    (
        "/status/runtime_config?mode=diff",
        "what the runtime file changes",
    ),
];

impl Pages {
    /// Returns the routes. None of them changes anything.
    pub fn routes(self) -> Router {
        let tenant_routes = match &self.tenants {
            Some(tenants) => config_table()
                .router
                .with_state(self.clone())
                .merge(overrides_status::routes(tenants.settings_view()))
                .merge(tenants.clone().routes()),
            None => overrides_status::routes_of_one(self.overrides.clone()),
        };
        route_table().router.with_state(self).merge(tenant_routes)
    }
}

/// Declares the routes.
pub(crate) fn declared_routes() -> Vec<Route> {
    [route_table().routes, config_table().routes].concat()
}

fn route_table() -> RouteTable<Pages> {
    RouteTable::default()
        .get("/ready", Access::Public, ready)
        .get("/metrics", Access::Monitoring, metrics)
        .get("/status", Access::Admin, index)
        .get("/status/services", Access::Admin, services)
        .get("/status/version", Access::Admin, version_line)
}

fn config_table() -> RouteTable<Pages> {
    RouteTable::default().get("/status/config", Access::Admin, config)
}

async fn ready(State(pages): State<Pages>) -> impl IntoResponse {
    match (pages.readiness.stage(), pages.readiness.reason()) {
        (Stage::Joining | Stage::Running, Some(fault)) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("joining: {fault}\n"),
        ),
        (Stage::Running, None) => {
            // Failures of other nodes must not take a working one out of service.
            let problems = pages.ring.iter().flat_map(ring_status::own_problems);
            (
                StatusCode::OK,
                problems.fold("ready\n".to_owned(), |text, problem| text + &problem + "\n"),
            )
        }
        (stage @ (Stage::Starting | Stage::Joining | Stage::Stopping), _) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("{stage}\n"))
        }
    }
}

async fn metrics(State(pages): State<Pages>, headers: HeaderMap) -> Response {
    let rollup = pages.tenant_rollup.as_ref().map(TenantRollup::start_scrape);
    let text = move || match pages.has_tempo_names {
        true => {
            let members = RingMember::all(pages.ring.as_ref(), pages.readiness.stage());
            tempo_metric_names::text(&pages.registry, &pages.overrides, &members)
        }
        false => MetricsText::new(&pages.registry, &[], Registry::default()),
    };
    metrics_page::respond(&headers, rollup, text).await
}

async fn index(State(pages): State<Pages>) -> Html<String> {
    let mut page = String::from("<!doctype html>\n<title>spanmill</title>\n<ul>\n");
    let tenant_routes = pages.tenants.iter().flat_map(|_| LINKS_TO_ALL_TENANTS);
    for (path, what) in LINKS.into_iter().chain(tenant_routes) {
        // Writing to a string does not fail.
        let _ = writeln!(page, "<li><a href=\"{path}\">{path}</a> {what}</li>");
    }
    page.push_str("</ul>\n");
    Html(page)
}

async fn config(State(pages): State<Pages>, Query(query): Query<ConfigQuery>) -> Response {
    let text = match query.mode.as_str() {
        "" => &pages.config.in_force,
        "defaults" => &pages.config.defaults,
        "diff" => &pages.config.difference,
        _ => {
            let message = "mode must be one of defaults, diff\n";
            return (StatusCode::BAD_REQUEST, message).into_response();
        }
    };
    let content_type = [(CONTENT_TYPE, "text/yaml; charset=utf-8")];
    (content_type, text.clone()).into_response()
}

async fn services(State(pages): State<Pages>) -> String {
    let stage = pages.readiness.stage();
    let mut text = String::new();
    for component in pages.component_names {
        let _ = writeln!(text, "{component}: {stage}");
    }
    text
}

async fn version_line(State(pages): State<Pages>) -> String {
    format!("{}\n", pages.version)
}

#[cfg(test)]
mod tests;
