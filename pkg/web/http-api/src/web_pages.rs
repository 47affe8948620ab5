//! Serves the web pages. Each handler collects data from the JSON API, and `pkg/web/ui` renders it as
//! HTML.

mod account_form;
mod changes;
mod denied;
mod own_forms;
mod receiver_urls;
mod settings_form;
mod span_pages;
mod start_page;
mod viewer;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use api::receivers::ReceiversResponse;
use api::services::ServicesResponse;
use api::usage::TenantUsageResponse;
use axum::extract::{Path, Query, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Json, Router};
use deletion::TenantDeletionService;
use model::Clock;
use node::readiness::Readiness;
use overrides::Overrides;
use query_api::span_queries::SpanQueries;
use ring::Ring;
use serde::Deserialize;
use server::authentication::BrowserPages;
use server::{Access, Route, RouteTable, Tenancy, gzip};
use telemetry::Expected as _;
use ui::map::MapOptions;
use ui::{Frame, SpanAccess, assets};

pub use self::denied::explain_denials;
use self::viewer::Viewer;
use crate::api_routes::{ApiRoutes, Operation};
use crate::html::{html_page, with_security_headers};
use crate::listener::OpenListener;
use crate::missing_service::{MissingQuery, MissingServices};
use crate::operator_api::OperatorApi;
use crate::operator_api::usage::{PageQuery, UsageQuery};
use crate::overrides_api::OverridesApi;
use crate::rejection::Rejection;
use crate::request_origin::{IsOperator, RequestOrigin};
use crate::ring_status;
use crate::route_access::find;
use crate::services_api::{ServiceQuery, Services};
use crate::tenants::cardinality::CardinalityQuery;
use crate::tenants::{ListQuery, Tenants, restrict_to_tenant};

/// The age from which the page about a missing service replaces a result, in milliseconds.
const MAX_RESULT_AGE_MS: u64 = 60_000;

/// The estimated markup of a service or a call without its names, in bytes.
const ROW_BYTES: usize = 1_000;

/// The estimated copies of a name while a page is rendered: in texts, tooltips and links.
const NAME_COPIES: usize = 16;

/// The routes of all pages. A `POST` is a form, which a signed-in browser may send.
pub(crate) static PAGES: LazyLock<Vec<Route>> =
    LazyLock::new(|| [tenant_pages().routes, operator_pages().routes].concat());

/// The pages for browsers, on the HTTP API and on the admin listener.
pub const BROWSER_PAGES: BrowserPages = BrowserPages {
    has: |path| find(&PAGES, &Method::GET, path).is_some(),
    has_form: |path| find(&PAGES, &Method::POST, path).is_some(),
    sign_in: |next, problem| html_page(ui::session::login_page(next, problem)),
};

/// The data for the pages, and what the viewer may see.
#[derive(Clone, Debug)]
pub struct Ui {
    /// The activity of services.
    pub services: Services,
    /// `None` if the viewer may not see all tenants.
    pub tenants: Option<Tenants>,
    /// `None` if settings cannot be changed on this listener.
    pub operator_api: Option<OperatorApi>,
    /// `None` if tenants cannot change their own settings on this listener.
    pub overrides_api: Option<OverridesApi>,
    /// Deletes tenants once the saved state is restored. Only the admin listener has it.
    pub deletion: Option<(TenantDeletionService, Readiness)>,
    /// The settings of all tenants.
    pub overrides: Overrides,
    /// `None` outside a cluster.
    pub ring: Option<Ring>,
    /// Finds the tenant of a request.
    pub tenancy: Tenancy,
    /// The attributes that name the tenants of spans; `None` if only the header does.
    pub tenant_source: Option<api::receivers::TenantSource>,
    /// Whether viewers sign in.
    pub has_authentication: bool,
    /// The listeners of this process.
    pub listeners: Arc<[OpenListener]>,
    /// The settings of the pages.
    pub config: Arc<crate::ui_config::UiConfig>,
    /// Queries over recent spans.
    pub queries: SpanQueries,
    /// The prefix of the API for the same queries; `None` if the listener does not have it.
    pub api_prefix: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
struct MapQuery {
    focus: Option<String>,
    group: Option<String>,
    view: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
struct SortQuery {
    #[serde(default)]
    sort: String,
}

#[derive(Debug, Default, Deserialize)]
struct TenantQuery {
    /// Whether to show the cardinality of the series. This reads all of them.
    #[serde(default)]
    cardinality: bool,
    /// A label to estimate the series without.
    #[serde(default)]
    drop: String,
    /// The month of the usage; empty for the current one.
    #[serde(default)]
    month: String,
}

impl Ui {
    /// Returns the routes. Only the forms for settings and accounts change anything.
    pub fn routes(self) -> Router {
        let of_all_tenants = match self.tenants {
            Some(_) => operator_pages().router,
            None => Router::new(),
        };
        tenant_pages()
            .router
            .merge(api_routes().router)
            .merge(of_all_tenants)
            .with_state(self)
    }
}

fn tenant_pages() -> RouteTable<Ui> {
    RouteTable::default()
        .get("/", Access::Viewer, start_page::start)
        .get("/services", Access::Viewer, services)
        .get("/service", Access::Viewer, service)
        .get("/missing", Access::Viewer, missing)
        .get("/send", Access::Viewer, send)
        .get("/query", Access::SpanViewer, span_pages::query)
        .get("/trace", Access::SpanViewer, span_pages::trace)
        .get("/why", Access::SpanViewer, span_pages::why::page)
        .get("/choose-tenant", Access::Viewer, choose_tenant)
}

/// Declares the pages that need [`Ui::tenants`].
fn operator_pages() -> RouteTable<Ui> {
    own_forms::pages()
        .get("/attention", Access::Staff, start_page::attention)
        .get("/tenants", Access::Staff, tenants)
        .get(ui::changes::PATH, Access::Staff, changes::page)
        .get(ui::usage::PATH, Access::Staff, usage)
        .get("/tenant", Access::ViewerOrStaff, tenant)
        .get(ui::account::PATH, Access::Staff, account_form::show)
        .post(ui::account::PATH, Access::Admin, account_form::submit)
        .get(
            ui::change_settings::PATH,
            Access::Staff,
            settings_form::show,
        )
        .post(
            ui::change_settings::PATH,
            Access::Admin,
            settings_form::submit,
        )
        .get("/cluster", Access::Staff, cluster)
}

/// Returns replacement pages for a port that clients of several tenants use without credentials.
/// They explain where the real pages are.
pub fn admin_listener_notice(admin: String) -> Router {
    let text = [
        "Several tenants send spans here, and no authentication is configured. So this port cannot \
         tell who you are, and shows no tenant's data.",
        "The admin listener has the pages; by default only this machine reaches it. To have them \
         here, configure authentication. Then you can sign in.",
    ];
    let title = "The pages are on the admin listener";
    let page = ui::session::explain_page(title, &text, Some(&admin));
    let explain = async move || (StatusCode::FORBIDDEN, html_page(page));
    let paths = [
        "/",
        "/services",
        "/service",
        "/missing",
        "/send",
        "/query",
        "/trace",
        "/why",
        "/attention",
        "/tenants",
        "/tenant",
        "/cluster",
    ];
    paths.iter().fold(Router::new(), |pages, path| {
        pages.route(path, get(explain.clone()))
    })
}

/// Returns the route of the style sheet and the scripts.
pub fn asset_routes() -> Router {
    asset_table().router
}

/// Declares the route of the assets, which the sign-in form needs, too.
pub(crate) fn asset_table() -> RouteTable<()> {
    RouteTable::default().get("/ui/{file}", Access::Public, asset)
}

/// Returns an error page.
fn problem(frame: &Frame, status: StatusCode, title: &str, text: &str) -> Response {
    let page = ui::session::problem_page(frame, title, text);
    (status, html_page(page)).into_response()
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<Ui> {
    ApiRoutes::new().route(
        Operation::new::<ReceiversResponse>(
            "getReceivers",
            "receivers",
            Access::TenantReader,
            "The addresses for traces",
        )
        .errors(&[(404, "The listener has no web pages.")]),
        receivers,
    )
}

async fn asset(Path(file): Path<String>) -> Response {
    let path = format!("/ui/{file}");
    let Some(asset) = assets::ALL.into_iter().find(|asset| asset.path == path) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    // The URL contains the version of the file, so it can be cached forever.
    let headers = [
        (CONTENT_TYPE, asset.content_type),
        (CACHE_CONTROL, "public, max-age=31536000, immutable"),
    ];
    (headers, asset.content).into_response()
}

async fn map(ui: Ui, query: MapQuery, viewer: Viewer) -> Result<Response, Rejection> {
    let response = viewer.services(&ui).await;
    let is_catching_up = response.verdict.state == api::problems::State::CatchingUp;
    let is_empty = response.services.is_empty() && response.verdict.problems.is_empty();
    if is_empty && !is_catching_up && viewer.frame.environment.is_none() {
        return Ok(send(State(ui), viewer).await);
    }
    let MapQuery { focus, group, view } = query;
    let options = MapOptions { focus, group, view };
    reserve_page(&response)?;
    Ok(viewer.render(|frame| ui::map::page(frame, &response, &options)))
}

async fn services(
    State(ui): State<Ui>,
    Query(query): Query<SortQuery>,
    viewer: Viewer,
) -> Result<Response, Rejection> {
    let response = viewer.services(&ui).await;
    reserve_page(&response)?;
    Ok(viewer.render(|frame| ui::services::page(frame, &response, &query.sort)))
}

async fn service(
    State(ui): State<Ui>,
    Query(query): Query<ServiceQuery>,
    viewer: Viewer,
) -> Response {
    let Some(response) = ui.services.one(&viewer.tenant, &query).await else {
        let title = "Unknown service";
        let text = "No span of a service with this name has arrived lately.";
        return problem(&viewer.frame, StatusCode::NOT_FOUND, title, text);
    };
    viewer.render(|frame| ui::service::page(frame, &response))
}

async fn missing(
    State(ui): State<Ui>,
    Query(query): Query<MissingQuery>,
    viewer: Viewer,
) -> Response {
    if query.name.is_empty() {
        let known = ui.services.map(&viewer.tenant).await;
        return viewer.render(|frame| ui::missing::choice_page(frame, &known));
    }
    if query.after == 0 {
        // An old result says nothing about the service's spans now. The time is part of the
        // address, so that the page keeps showing the new result.
        let now_ms = Clock::system().unix_nanos() / 1_000_000;
        let after_ms = now_ms.saturating_sub(MAX_RESULT_AGE_MS);
        let fresh = viewer.frame.link("/missing").with("name", &query.name);
        let fresh = fresh.with("after", &after_ms.to_string());
        return Redirect::to(fresh.as_str()).into_response();
    }
    let missing = MissingServices {
        services: ui.services,
        tenants: ui.tenants,
        overrides: ui.overrides,
        tenant_source: ui.tenant_source,
    };
    let may_read_spans = viewer.frame.spans != SpanAccess::Denied;
    let response = missing
        .inspect(
            &viewer.tenant,
            &query,
            may_read_spans,
            viewer.frame.sees_all_tenants,
        )
        .await;
    viewer.render(|frame| ui::missing::page(frame, &response))
}

async fn send(State(ui): State<Ui>, viewer: Viewer) -> Response {
    let receivers = ui.receivers(&viewer.tenant, &viewer.headers).await;
    html_page(ui::send::page(&viewer.frame, &receivers))
}

async fn choose_tenant(State(ui): State<Ui>, request: Parts) -> Response {
    viewer::choice(&ui, &request, "/").await
}

async fn usage(State(ui): State<Ui>, Query(query): Query<PageQuery>, request: Parts) -> Response {
    let frame = viewer::frame(&ui, &request);
    match query.report(ui.operator_api.as_ref()).await {
        Ok((report, view)) => render(&request.headers, ui::usage::page(&frame, &report, &view)),
        Err(rejection) => {
            let status =
                StatusCode::from_u16(rejection.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            problem(&frame, status, "Usage is not available", &rejection.why)
        }
    }
}

async fn tenants(State(ui): State<Ui>, Query(query): Query<ListQuery>, request: Parts) -> Response {
    let frame = viewer::frame(&ui, &request);
    let Some(tenants) = ui.tenants.as_ref().expected() else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let view = ui::tenants::View {
        sort: query.sort.clone(),
        search: query.search.clone(),
        state: query.state,
        has_store: ui.operator_api.is_some(),
    };
    match tenants.list_tenants(query).await {
        Ok(response) => {
            let page = ui::tenants::page(&frame, &response, &view);
            render(&request.headers, page)
        }
        Err(text) => problem(&frame, StatusCode::BAD_REQUEST, "Unknown order", text),
    }
}

async fn tenant(
    State(ui): State<Ui>,
    Query(query): Query<TenantQuery>,
    origin: RequestOrigin,
    viewer: Viewer,
) -> Response {
    let Some(tenants) = ui.tenants.as_ref().expected() else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let is_operator = viewer.frame.sees_all_tenants;
    let mut response = tenants.describe_any(&viewer.tenant, Duration::MAX).await;
    if !is_operator {
        restrict_to_tenant(&mut response);
    }
    let asked = CardinalityQuery::without(query.drop).asked_by(IsOperator(is_operator));
    let cardinality = match query.cardinality || !asked.dropped().is_empty() {
        true => tenants.cardinality(viewer.tenant.clone(), asked).await.ok(),
        false => None,
    };
    let settings = tenants
        .settings_view()
        .settings(&viewer.tenant, is_operator);
    let status = tenants
        .settings_view()
        .status(Some(&viewer.tenant), is_operator);
    let warning = async {
        match is_operator && response.spans.total == 0 {
            true => tenants.change_warning(&viewer.tenant).await,
            false => None,
        }
    };
    let (warning, form, usage) = tokio::join!(
        Box::pin(warning),
        Box::pin(settings_form::form(&ui, &viewer)),
        Box::pin(month(&ui, &viewer, query.month))
    );
    let months = Vec::from_iter(ui.operator_api.iter().flat_map(OperatorApi::months));
    viewer.render(|frame| {
        ui::tenant::page(
            frame,
            &response,
            &settings,
            &status,
            ui::tenant::Extras {
                cardinality: cardinality.as_ref(),
                form: form.as_ref(),
                usage: usage.as_ref(),
                months: &months,
                warning: warning.as_deref(),
                has_own_tokens: !is_operator && ui.own_tokens(&origin).is_ok(),
                has_own_settings: !is_operator && ui.own_settings(&origin).is_ok(),
            },
        )
    })
}

/// Returns a tenant's usage in a month; `None` if usage is not stored.
async fn month(
    ui: &Ui,
    viewer: &Viewer,
    month: String,
) -> Option<Result<TenantUsageResponse, String>> {
    let (api, query) = (ui.operator_api.as_ref()?, UsageQuery { month });
    let days = tokio::time::timeout(
        settings_form::STORE_TIMEOUT,
        query.days(Some(api), &viewer.tenant, false),
    )
    .await;
    Some(match days {
        Ok(days) => days.map_err(|rejection| rejection.why),
        Err(_) => Err("reading usage takes too long".to_owned()),
    })
}

async fn cluster(State(ui): State<Ui>, request: Parts) -> Response {
    let frame = viewer::frame(&ui, &request);
    let Some(ring) = &ui.ring else {
        let text = "This process works alone. docs/operators/cluster.md says how to start several.";
        return problem(&frame, StatusCode::NOT_FOUND, "No cluster", text);
    };
    let response = ring_status::describe(ring, ui.tenants.as_ref().map(|_| &ui.overrides));
    html_page(ui::cluster::page(&frame, &response))
}

async fn receivers(State(ui): State<Ui>, request: Parts) -> Response {
    match ui.tenancy.named(&request.uri, &request.headers) {
        Ok(Some(tenant)) => Json(ui.receivers(&tenant, &request.headers).await).into_response(),
        Ok(None) => (StatusCode::BAD_REQUEST, "add ?tenant=\n").into_response(),
        Err(error) => (error.http_status(), format!("{error}\n")).into_response(),
    }
}

/// Responds with a long page.
fn render(headers: &HeaderMap, page: String) -> Response {
    with_security_headers(gzip::text_response(
        headers,
        "text/html; charset=utf-8",
        page,
    ))
}

/// Reserves memory for a page that can show all services and calls.
fn reserve_page(response: &ServicesResponse) -> Result<(), Rejection> {
    let services = response.services.iter().map(|service| service.name.len());
    let calls = response
        .edges
        .iter()
        .map(|edge| edge.client.len() + edge.server.len());
    let bytes = services
        .chain(calls)
        .map(|names| ROW_BYTES + NAME_COPIES * names);
    Ok(scheduler::reserve(bytes.sum())?)
}

#[cfg(test)]
mod tests;
