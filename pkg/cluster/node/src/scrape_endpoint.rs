//! The scrape endpoint: serves the generated series of one tenant to a scraper.

mod known_scrapers;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use exposition::{Negotiated, ResponseOptions, empty_response, write_response};
use generator::Generator;
use http::header::{ACCEPT, CONTENT_TYPE, HOST, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use model::tenant_labels::TARGET_LABEL;
use model::{TenantId, TenantLabels};
use overrides::HistogramMode;
use scheduler::JobClass;
use serde::Deserialize;
use serde_json::json;
use server::request_job::{respond_in_job, streamed};
use server::{Access, DeclaredRouter, PeerAddress, Route, RouteTable, Tenancy};
use telemetry::Expected as _;
use tenant_config::remote_write::relabel::is_label_name;

use self::known_scrapers::{Client, Scrapers};
use crate::cluster::NODE_SCRAPE_PREFIX;
use crate::rpc::node_route;

/// The header of an empty response from a generator that is not the tenant's home. Its value is `moving` if
/// the generator has counts of the tenant, and `unknown` otherwise.
pub(crate) const NO_HOME_HEADER: &str = "spanmill-no-home";

/// The response of a single process whose saved series are older than the current ones.
const UNSAVED: &str = "the series cannot be saved now: spanmill is stopping or busy, or storage.path is not writable\n";

/// The number of series from which a scrape is a [`LARGE_SCRAPE`].
const LARGE_SCRAPE_SERIES: u64 = 50_000;

/// A scrape delivers metrics, so it has the priority of pushes, and goes before its tenant's queries.
const SCRAPE: JobClass = JobClass {
    name: "scrape",
    time_limit_name: "the time limit of scrapes",
    niceness: 0,
    is_background: true,
    ..JobClass::REQUEST
};

/// A scrape holds a copy of the series. Only the number of jobs limits that memory.
const LARGE_SCRAPE: JobClass = JobClass {
    name: "large-scrape",
    max_running: 2,
    max_running_per_tenant: 2,
    ..SCRAPE
};

#[derive(Clone, Debug)]
struct Scrape {
    generator: Generator,
    tenancy: Tenancy,
    address: SocketAddr,
    /// The path of the scrape endpoint.
    path: Arc<str>,
    scrapers: Arc<Scrapers>,
}

/// The query parameters of a scrape.
#[derive(Clone, Debug, Default, Deserialize)]
struct Parameters {
    tenant: Option<String>,
    /// The label in which the scraper stores the tenant's id.
    tenant_label: Option<String>,
    /// Distinguishes scrapers with the same address.
    scraper: Option<String>,
    /// Whether to write `_created` lines in OpenMetrics. Prometheus stores each as an additional
    /// series.
    #[serde(default)]
    created: bool,
}

/// Returns `GET /metrics/generated` and `/metrics/generated/targets` for the listener at `address`. `prefix` is
/// added before both paths: it is empty, or a path such as `/tempo`.
pub fn routes(
    generator: Generator,
    tenancy: Tenancy,
    address: SocketAddr,
    prefix: &str,
) -> axum::Router {
    let scrape = Scrape::new(generator, tenancy, address, prefix);
    route_table(&scrape.path).router.with_state(scrape)
}

/// Returns the same routes for the scrape proxies of a cluster. The caller must authenticate these nodes.
pub(crate) fn node_routes(
    generator: Generator,
    tenancy: Tenancy,
    address: SocketAddr,
) -> DeclaredRouter {
    node_table().with_state(Scrape::new(generator, tenancy, address, NODE_SCRAPE_PREFIX))
}

pub(crate) fn declared_node_routes() -> Vec<Route> {
    node_table().routes().to_vec()
}

fn node_table() -> DeclaredRouter<Scrape> {
    let path = format!("{NODE_SCRAPE_PREFIX}/metrics/generated");
    DeclaredRouter::default()
        .route(node_route(&path), get(metrics))
        .route(node_route(&format!("{path}/targets")), get(targets))
}

/// Declares the routes below `prefix`. In a cluster, the scrape proxy serves the same routes.
pub fn declared_routes(prefix: &str) -> Vec<Route> {
    route_table(&format!("{prefix}/metrics/generated")).routes
}

fn route_table(path: &str) -> RouteTable<Scrape> {
    RouteTable::default()
        .get(path, Access::TenantReader, metrics)
        .get(&format!("{path}/targets"), Access::Monitoring, targets)
}

async fn metrics(
    State(scrape): State<Scrape>,
    Query(parameters): Query<Parameters>,
    peer: Option<Extension<PeerAddress>>,
    headers: HeaderMap,
) -> Response {
    let tenant = match scrape.tenant(&parameters, &headers) {
        Ok(tenant) => tenant,
        Err(problem) => return (StatusCode::UNAUTHORIZED, problem + "\n").into_response(),
    };
    let target_label = parameters.tenant_label.clone().filter(|it| !it.is_empty());
    if target_label.as_deref().is_some_and(|it| !is_label_name(it)) {
        let problem =
            "?tenant_label= needs a label name: letters, digits and _, and no digit first\n";
        return (StatusCode::BAD_REQUEST, problem).into_response();
    }
    let (scrapers, now_ms) = (Arc::clone(&scrape.scrapers), scrape.now_ms());
    let scraper = scrape.scraper(&parameters, peer, &headers);
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    let accept = accept.unwrap_or_default();
    let content_type = |negotiated: Negotiated| {
        let varies = HeaderValue::from_static("accept, accept-encoding");
        let content_type = HeaderValue::from_str(&negotiated.content_type());
        // The content type contains nothing from the request, so it is always a valid header value.
        let content_type = content_type.ok().expected();
        let content_type = content_type.unwrap_or(HeaderValue::from_static("text/plain"));
        [(CONTENT_TYPE, content_type), (VARY, varies)]
    };
    let homes = scrape.generator.homes();
    if scraper.is_some() {
        scrape.generator.note_scraper(&tenant);
    }
    let Some(target) = scrape.generator.scrape_target(&tenant) else {
        // A tenant without spans gets an empty response instead of an error, so that its target is
        // healthy.
        if let Some(scraper) = scraper {
            scrapers.record_visit(&scraper, now_ms);
        }
        let negotiated = Negotiated::of(accept, false);
        let no_home = homes.map(|homes| {
            let has_counts = homes.has_counts(&tenant);
            [(
                NO_HOME_HEADER,
                if has_counts { "moving" } else { "unknown" },
            )]
        });
        return (
            content_type(negotiated),
            no_home,
            empty_response(negotiated),
        )
            .into_response();
    };
    let is_large = target.active_series() >= LARGE_SCRAPE_SERIES;
    let class = if is_large { LARGE_SCRAPE } else { SCRAPE };
    let histograms = target.config().generate_native_histograms;
    let negotiated = Negotiated::of(accept, histograms != HistogramMode::Classic);
    let content_type = content_type(negotiated);
    let takes_exemplars = negotiated.takes_exemplars();
    let owner = tenant.clone();
    let respond = async move {
        let known = scraper
            .as_ref()
            .map(|it| scrapers.begin_scrape(it, &tenant, now_ms));
        // `wait` does not count memory. The copy of a large tenant can exceed its share of the pool.
        let read = scheduler::wait(async { target.series(known.as_ref(), takes_exemplars) });
        let Ok(Some(series)) = read else {
            if homes.is_none() {
                return (StatusCode::SERVICE_UNAVAILABLE, UNSAVED).into_response();
            }
            let moving = [(NO_HOME_HEADER, "moving")];
            return (StatusCode::SERVICE_UNAVAILABLE, moving).into_response();
        };
        if let Some(scraper) = &scraper {
            scrapers.record_scrape(scraper, &tenant, now_ms);
            if let Some(name) = &target_label {
                target.note_target_label(name);
            }
        }
        let tenant_labels =
            TenantLabels::new(&tenant, &series.external_labels).with_target_label(target_label);
        let response = streamed(&headers, "text/plain", move |output| {
            let options = ResponseOptions {
                negotiated,
                external_labels: series.external_labels,
                tenant_labels,
                trace_id_label: target.config().trace_id_label_name.clone(),
                has_created_lines: parameters.created,
            };
            write_response(&series.registry, series.scrape, options, output)
        });
        (content_type, response).into_response()
    };
    let scheduler = &scrape.generator.dependencies().scheduler;
    let response = respond_in_job(scheduler, owner.as_str(), class, respond).await;
    response.unwrap_or_else(|reason| {
        (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
    })
}

impl Scrape {
    fn new(generator: Generator, tenancy: Tenancy, address: SocketAddr, prefix: &str) -> Self {
        Self {
            tenancy,
            address,
            path: format!("{prefix}/metrics/generated").into(),
            scrapers: Arc::new(Scrapers::new(generator.dependencies().clock.unix_millis())),
            generator,
        }
    }

    fn now_ms(&self) -> i64 {
        self.generator.dependencies().clock.unix_millis()
    }

    fn scraper(
        &self,
        parameters: &Parameters,
        peer: Option<Extension<PeerAddress>>,
        headers: &HeaderMap,
    ) -> Option<Client> {
        let address = peer.map(|Extension(PeerAddress(address))| address.ip());
        let name = parameters.scraper.as_deref();
        self.scrapers.identify(headers, address, name)
    }

    /// Returns the tenant of the `X-Scope-OrgID` header or of `?tenant=`. If both are given, they
    /// must agree.
    fn tenant(&self, parameters: &Parameters, headers: &HeaderMap) -> Result<TenantId, String> {
        let Some(named) = parameters.tenant.as_deref() else {
            let tenant = self.tenancy.tenant(headers);
            return tenant.map_err(|error| format!("{error}, or ask with ?tenant="));
        };
        if !self.tenancy.multitenancy_enabled {
            return Ok(TenantId::single());
        }
        let named = TenantId::parse(named).map_err(|error| format!("?tenant=: {error}"))?;
        let has_header = headers.contains_key(server::tenancy::TENANT_HEADER);
        if has_header && self.tenancy.tenant(headers).ok().as_ref() != Some(&named) {
            return Err("X-Scope-OrgID and ?tenant= disagree".to_owned());
        }
        Ok(named)
    }
}

/// Returns all tenants as targets in the format of Prometheus' `http_sd_configs`.
async fn targets(
    State(scrape): State<Scrape>,
    Query(parameters): Query<Parameters>,
    peer: Option<Extension<PeerAddress>>,
    headers: HeaderMap,
) -> Json<serde_json::Value> {
    if let Some(scraper) = scrape.scraper(&parameters, peer, &headers) {
        let now_ms = scrape.now_ms();
        scrape.scrapers.record_visit(&scraper, now_ms);
    }
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let address = host.map_or_else(|| scrape.address.to_string(), str::to_owned);
    let tenants = scrape.generator.tenants().into_iter().map(|tenant| {
        let labels = target_labels(&scrape.path, tenant.as_str(), scrape.tenancy);
        json!({"targets": [address], "labels": labels})
    });
    Json(tenants.collect())
}

/// Returns the labels of a tenant's target, which is scraped at `path`.
pub(crate) fn target_labels<'a>(
    path: &'a str,
    tenant: &'a str,
    tenancy: Tenancy,
) -> BTreeMap<&'static str, &'a str> {
    let mut labels = BTreeMap::from([
        ("__metrics_path__", path),
        ("__param_tenant", tenant),
        (TARGET_LABEL, tenant),
    ]);
    // With `honor_labels`, a series' own label would win. With one tenant, it may: there is nothing to separate.
    if tenancy.multitenancy_enabled {
        labels.insert("__param_tenant_label", TARGET_LABEL);
    }
    labels
}
