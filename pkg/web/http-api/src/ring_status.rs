//! `/ring` and `/api/v1/cluster`: the members of the cluster as this node sees them, as a web page
//! and as JSON.

mod problems;

use std::collections::{BTreeSet, HashMap};

use api::ring::{ForgetRequest, LargeTenant, MemberSummary, RingResponse};
use axum::extract::{Query, State};
use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use generator::shard_settings;
use model::TenantId;
use overrides::Overrides;
use placement::NodeReport;
use ring::{ForgetError, MemberStatus, Ring, shares};
use serde::Deserialize;
use server::{Access, RouteTable};

pub use self::problems::own_problems;
use crate::api_routes::{ApiRoutes, Operation};
use crate::html::html_page;
use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;

/// The number of large tenants that are listed.
const MAX_TENANTS: usize = 64;

/// The query of the page.
#[derive(Debug, Deserialize)]
struct RingQuery {
    /// `json`, or empty for the web page.
    #[serde(default)]
    format: String,
}

/// Returns the read-only routes. `/memberlist` is Tempo's name for the page. Without `overrides` they
/// name no tenants.
pub fn routes(ring: Ring, overrides: Option<Overrides>) -> Router {
    route_table()
        .router
        .merge(api_routes().router)
        .with_state((ring, overrides))
}

/// Returns the routes that change the ring. Only for the admin listener.
///
/// The body must be JSON. Browsers do not send JSON to other origins without asking first (CORS),
/// which protects against forged requests.
pub fn admin_routes(ring: Ring) -> Router {
    admin_table().router.with_state(ring)
}

/// Declares the pages.
pub(crate) fn route_table() -> RouteTable<(Ring, Option<Overrides>)> {
    RouteTable::default()
        .get("/ring", Access::Staff, page)
        .get("/memberlist", Access::Staff, page)
}

/// Declares the routes that change the ring.
pub(crate) fn admin_table() -> RouteTable<Ring> {
    RouteTable::default().post("/ring/forget", Access::Admin, forget)
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<(Ring, Option<Overrides>)> {
    ApiRoutes::new().route(
        Operation::new::<RingResponse>(
            "getCluster",
            "cluster",
            Access::Staff,
            "The nodes of the cluster",
        )
        .errors(&[(404, "The process is not part of a cluster.")]),
        json,
    )
}

async fn json(State((ring, overrides)): State<(Ring, Option<Overrides>)>) -> Json<RingResponse> {
    Json(describe(&ring, overrides.as_ref()))
}

async fn page(
    State((ring, overrides)): State<(Ring, Option<Overrides>)>,
    Query(query): Query<RingQuery>,
    headers: HeaderMap,
) -> Response {
    let accepted = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    let response = describe(&ring, overrides.as_ref());
    match (query.format.as_str(), accepted) {
        ("json", _) | ("", Some("application/json")) => Json(response).into_response(),
        ("", _) => html_page(ui::cluster::ring_page(&response)),
        _ => (StatusCode::BAD_REQUEST, "format must be json or empty\n").into_response(),
    }
}

async fn forget(
    State(ring): State<Ring>,
    origin: RequestOrigin,
    Json(request): Json<ForgetRequest>,
) -> Result<Json<ForgetRequest>, Rejection> {
    ring.forget(&request.id).map_err(|error| match error {
        ForgetError::Unknown => Rejection::new(StatusCode::NOT_FOUND, error),
        ForgetError::Alive => Rejection::new(StatusCode::CONFLICT, error),
    })?;
    tracing::info!(
        member = request.id,
        credential = origin.credential(),
        peer = origin.peer(),
        "removed a dead member from the ring"
    );
    Ok(Json(request))
}

/// Describes the cluster as this node sees it. Without `overrides` it names no tenants.
pub fn describe(ring: &Ring, overrides: Option<&Overrides>) -> RingResponse {
    let placement = ring.view().placement();
    let ids = placement.members().iter().map(|member| &member.id);
    let shares: HashMap<_, _> = ids.zip(shares(&placement)).collect();
    let (members, reports) = (ring.members(), ring.reports());
    let homes: HashMap<_, _> = reports.iter().map(|(id, it)| (id, it.homes)).collect();
    let summaries = members.iter().map(|status| {
        let id = &status.member.id;
        let share = shares.get(id).copied().unwrap_or(0.0);
        member(status, share, homes.get(id).copied().unwrap_or(0))
    });
    // A generator that is cut off does not learn that it has lost its seat.
    let current = reports.iter().filter(|(_, it)| it.has_quorum == Some(true));
    let mut voters: BTreeSet<_> = current.flat_map(|(_, it)| &it.voters).collect();
    if voters.is_empty() {
        voters.extend(reports.iter().flat_map(|(_, it)| &it.voters));
    }
    RingResponse {
        id: ring.identity().id.to_string(),
        cluster_id: ring.cluster_id().map(|id| id.to_string()),
        problems: problems::describe(ring, &members),
        has_duplicate_id: ring.has_duplicate(),
        last_heard_seconds: ring.last_heard().map(|age| age.as_secs_f64()),
        live_distributors: ring.live_distributors() as u64,
        desired_generators: ring.desired_generators(),
        members: summaries.collect(),
        voters: voters.into_iter().cloned().collect(),
        large_tenants: overrides
            .map(|overrides| large_tenants(ring, overrides))
            .unwrap_or_default(),
    }
}

fn large_tenants(ring: &Ring, overrides: &Overrides) -> Vec<LargeTenant> {
    let reports = ring.reports();
    let loads = NodeReport::tenant_loads(reports.iter().map(|(_, report)| report));
    let describe = |(tenant, load)| {
        let tenant = TenantId::parse(tenant).ok()?;
        let config = overrides.for_tenant(&tenant);
        let shard = ring.view().shard_of(&tenant, shard_settings(&config));
        Some(LargeTenant {
            tenant: tenant.to_string(),
            home: shard.home().map_or("", |home| &home.id).to_owned(),
            generators: shard.members().count() as u64,
            load,
        })
    };
    let largest = loads.into_iter().take(MAX_TENANTS);
    largest.filter_map(describe).collect()
}

fn member(status: &MemberStatus, share: f64, homes: u64) -> MemberSummary {
    let member = &status.member;
    let role: &str = member.role.into();
    MemberSummary {
        id: member.id.to_string(),
        incarnation: member.incarnation,
        role: role.to_owned(),
        state: member.state_name().to_owned(),
        zone: member.zone.to_string(),
        address: member.address.to_string(),
        gossip_address: status.gossip_address.to_string(),
        tokens: member.tokens,
        share,
        homes,
        load: status.load,
        heartbeat_age_seconds: status.heartbeat_age.as_secs_f64(),
        version: member.version.to_string(),
        has_same_cluster_seed: status.has_our_cluster_seed,
    }
}

#[cfg(test)]
mod tests;
