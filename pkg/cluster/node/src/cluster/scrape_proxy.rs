//! Scrapes in a cluster: any node answers by asking the tenant's home.
//!
//! Generators serve their own scrape endpoint on the internal listener. This is a reverse proxy for it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::scrape_endpoint::{self, NO_HOME_HEADER};
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures_util::future::join_all;
use generator::{Generator, shard_settings};
use http::header::{ACCEPT, ACCEPT_ENCODING, HOST, USER_AGENT};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use node_client::Purpose;
use overrides::Overrides;
use placement::{Member, MemberState};
use serde_json::{Value, json};
use server::tenancy::TENANT_HEADER;
use server::{DeclaredRouter, NodeAuthentication, PeerAddress, Tenancy};
use tokio::time::{sleep, timeout};
use tower::ServiceExt as _;

use super::Cluster;
use super::node_connections::NodeConnections;
use crate::rpc::authenticate;

/// The prefix of the scrape endpoint on the internal listener.
pub const NODE_SCRAPE_PREFIX: &str = "/spanmill.v1.Scrape";

const PATH: &str = "/metrics/generated";

/// The header with the address of the scraper, by which a generator recognizes it.
const SCRAPER_HEADER: &str = "spanmill-scraper";

/// The label `instance` of all targets. Prometheus would otherwise use the address of the node that it asks.
const INSTANCE: &str = "spanmill";

/// How long a generator has until its response begins.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(12);

/// How often the generators are asked while a tenant moves, and the pause in between.
const MAX_ROUNDS: u32 = 12;
const ROUND_PAUSE: Duration = Duration::from_millis(250);

/// The maximum size of a generator's list of targets.
const MAX_TARGETS_BYTES: usize = 64 << 20;

/// Answers scrapes and requests for targets for the whole cluster.
#[derive(Clone, Debug)]
pub struct ScrapeProxy {
    cluster: Cluster,
    overrides: Overrides,
    tenancy: Tenancy,
    /// The address and path at which it is served.
    address: SocketAddr,
    path: Arc<str>,
    /// The scrape endpoint of this node's generator.
    own: Option<DeclaredRouter>,
    connections: NodeConnections,
}

impl ScrapeProxy {
    /// Creates the proxy of a node.
    pub fn new(
        cluster: Cluster,
        generator: Option<&Generator>,
        overrides: Overrides,
        tenancy: Tenancy,
    ) -> Self {
        let address = cluster.ring.identity().address;
        Self {
            own: generator
                .map(|generator| scrape_endpoint::node_routes(generator.clone(), tenancy, address)),
            cluster,
            overrides,
            tenancy,
            address,
            path: PATH.into(),
            connections: NodeConnections::new(Purpose::Scrapes),
        }
    }

    /// Returns the routes for the listener at `address`, below `prefix`.
    pub fn routes(self, address: SocketAddr, prefix: &str) -> Router {
        let path = format!("{prefix}{PATH}");
        Router::new()
            .route(&path, get(scrape))
            .route(&format!("{path}/targets"), get(targets))
            .with_state(Self {
                address,
                path: path.into(),
                ..self
            })
    }

    /// Returns the scrape endpoint of this node's generator for the internal listener. It authenticates nodes
    /// itself.
    pub fn node_routes(&self, authentication: NodeAuthentication) -> Option<DeclaredRouter> {
        Some(
            self.own
                .clone()?
                .route_layer(from_fn_with_state(authentication, admit_node)),
        )
    }

    /// Returns the generators that can be the home of the request's tenant, the most likely first.
    fn generators(&self, request: &Parts) -> Vec<Member> {
        let placement = self.cluster.ring.view().placement();
        let mut generators = placement.members().to_vec();
        generators
            .retain(|it| it.role.generates() && it.is_alive && it.state != MemberState::Joining);
        // Any generator can reject a request without a valid tenant.
        if let Ok(Some(tenant)) = self.tenancy.named(&request.uri, &request.headers) {
            let (ring, config) = (self.cluster.ring.view(), self.overrides.for_tenant(&tenant));
            let shard = ring.shard_of(&tenant, shard_settings(&config));
            let home = shard.home();
            generators.sort_by_key(|it| home.is_none_or(|home| home.id != it.id));
        }
        generators
    }

    /// Sends a request to a generator. Returns `None` if it does not respond.
    async fn forward(&self, to: &Member, suffix: &str, request: &Parts) -> Option<Response> {
        let query = request.uri.query().unwrap_or_default();
        let mut forwarded =
            http::Request::get(format!("{NODE_SCRAPE_PREFIX}{PATH}{suffix}?{query}"));
        let headers = forwarded.headers_mut()?;
        for (name, value) in &request.headers {
            let is_of_scraper = name.as_str().starts_with("x-prometheus-");
            if is_of_scraper || name == ACCEPT || name == ACCEPT_ENCODING || name == TENANT_HEADER {
                headers.append(name, value.clone());
            }
        }
        let scraper = request.extensions.get::<PeerAddress>().copied();
        if let Some(own) = self
            .own
            .clone()
            .filter(|_| to.id == self.cluster.ring.identity().id)
        {
            let mut forwarded = forwarded.body(Body::empty()).ok()?;
            scraper.map(|scraper| forwarded.extensions_mut().insert(scraper));
            return own.into_router().oneshot(forwarded).await.ok();
        }
        if let Some(PeerAddress(address)) = scraper {
            headers.insert(
                SCRAPER_HEADER,
                HeaderValue::from_str(&address.to_string()).ok()?,
            );
        }
        let forwarded = forwarded.body(()).ok()?;
        let connection = self.connections.get(&self.cluster, to);
        let response = timeout(RESPONSE_TIMEOUT, connection.fetch(forwarded)).await;
        let response = response
            .inspect_err(|_| self.connections.discard(&connection))
            .ok()?
            .ok()?;
        Some(response.map(Body::from_stream))
    }

    /// Returns the tenants of a generator; `None` if it does not tell them.
    async fn tenants(&self, generator: &Member, request: &Parts) -> Option<Vec<String>> {
        let response = self.forward(generator, "/targets", request).await?;
        let body = timeout(
            RESPONSE_TIMEOUT,
            to_bytes(response.into_body(), MAX_TARGETS_BYTES),
        );
        let targets: Vec<Value> = serde_json::from_slice(&body.await.ok()?.ok()?).ok()?;
        let tenants = targets
            .iter()
            .map(|target| Some(target.pointer("/labels/tenant")?.as_str()?.to_owned()));
        tenants.collect()
    }
}

async fn admit_node(
    State(authentication): State<NodeAuthentication>,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    if let Err(status) = authenticate(&authentication, &parts) {
        // Not 401: the proxy passes this response on to the scraper, whose credentials are not at fault.
        return (StatusCode::BAD_GATEWAY, format!("{}\n", status.message())).into_response();
    }
    let scraper = parts
        .headers
        .get(SCRAPER_HEADER)
        .and_then(|value| value.to_str().ok()?.parse().ok());
    if let Some(address) = scraper {
        parts.extensions.insert(PeerAddress(address));
    }
    // A scraper must look the same through every node.
    parts.headers.remove(USER_AGENT);
    next.run(Request::from_parts(parts, body)).await
}

async fn scrape(State(proxy): State<ScrapeProxy>, request: Parts) -> Response {
    for _ in 0..MAX_ROUNDS {
        let (mut empty, mut is_unknown) = (None, true);
        for generator in proxy.generators(&request) {
            let Some(mut response) = proxy.forward(&generator, "", &request).await else {
                // The silent generator may be the home.
                is_unknown = false;
                continue;
            };
            let Some(why) = response.headers_mut().remove(NO_HOME_HEADER) else {
                return response;
            };
            is_unknown &= why == "unknown";
            empty = Some(response);
        }
        // An empty response for a tenant that only moves would end all its series.
        if let Some(empty) = empty.filter(|_| is_unknown) {
            return empty;
        }
        sleep(ROUND_PAUSE).await;
    }
    let message = "no generator is the home of this tenant at the moment, try again later\n";
    (StatusCode::SERVICE_UNAVAILABLE, message).into_response()
}

/// Returns one target for each tenant of the cluster, in the format of Prometheus' `http_sd_configs`.
async fn targets(State(proxy): State<ScrapeProxy>, request: Parts) -> Response {
    let generators = proxy.generators(&request);
    let lists = join_all(
        generators
            .iter()
            .map(|generator| proxy.tenants(generator, &request)),
    )
    .await;
    // After an error Prometheus keeps its targets. A partial list would end the series of the other tenants.
    let Some(lists) = lists
        .into_iter()
        .collect::<Option<Vec<_>>>()
        .filter(|lists| !lists.is_empty())
    else {
        let message = "not all generators have listed their tenants, try again later\n";
        return (StatusCode::SERVICE_UNAVAILABLE, message).into_response();
    };
    let host = request
        .headers
        .get(HOST)
        .and_then(|host| host.to_str().ok());
    let address = host.map_or_else(|| proxy.address.to_string(), str::to_owned);
    let tenants: BTreeSet<String> = lists.into_iter().flatten().collect();
    let targets = tenants.iter().map(|tenant| {
        let mut labels = scrape_endpoint::target_labels(&proxy.path, tenant, proxy.tenancy);
        labels.insert("instance", INSTANCE);
        json!({"targets": [address], "labels": labels})
    });
    Json(targets.collect::<Value>()).into_response()
}
