//! The access of requests without a route. It decides whether a caller sees 401 and 403, or 404 and 405.
//! A new route needs no entry here.

use std::sync::LazyLock;

use axum::http::Method;
use node::cluster::NODE_SCRAPE_PREFIX;
use node::readiness::GRPC_HEALTH;
use server::{Access, Route};

use crate::listener::ListenerKind;
use crate::route_access::{Rule, find};

/// The beginnings of paths that are reserved for queries of spans, with or without the prefix of the API.
const SPAN_AREAS: [&str; 8] = [
    "/api/echo",
    "/api/metrics/",
    "/api/search",
    "/api/status/buildinfo",
    "/api/traces/",
    "/api/v2/search/",
    "/api/v2/traces/",
    "/tempopb.",
];

/// The paths below which staff may read, and only administrators may use other methods.
const STAFF_AREAS: [&str; 9] = [
    "/api/v1/tenants",
    "/api/v1/plans",
    "/api/v1/cluster",
    "/api/v1/attention",
    "/api/v1/kafka",
    "/api/v1/usage",
    "/api/v1/usage.csv",
    "/ring",
    "/memberlist",
];

/// The reserved areas that the prefix does not move. The first match applies.
static AREAS: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let mut areas = vec![
        Route::any("/ui/", Access::Public),
        Route::get("/api/v1/tenants/", Access::TenantOrStaff),
        Route::get("/api/v1/tenants/{tenant}/", Access::TenantOrStaff),
        Route::any("/status/overrides/", Access::Admin),
        Route::any("/status/overrides/{*tenant}", Access::PathTenantReader),
        Route::any("/status/{*rest}", Access::Admin),
    ];
    for area in STAFF_AREAS {
        let path = format!("{area}/{{*rest}}");
        areas.push(Route::get(&path, Access::Staff));
        areas.push(Route::any(&path, Access::Admin));
    }
    areas
});

/// Returns the rule for a method that a declared path lacks. The request counts as an attempt to change what `GET` shows.
pub(super) fn wrong_method<'p>(routes: &[Route], path: &'p str) -> Option<Rule<'p>> {
    let public_form =
        || find(routes, &Method::POST, path).filter(|(access, _)| *access == Access::Public);
    let (access, tenant) = find(routes, &Method::GET, path).or_else(public_form)?;
    let access = match access {
        Access::TenantReader | Access::Viewer | Access::ViewerOrStaff => Access::TenantAdmin,
        Access::TenantOrStaff | Access::TenantAdminOrStaff | Access::Staff => Access::Admin,
        same => same,
    };
    Some((access, tenant))
}

/// Returns the rule for a path in a reserved area of the HTTP API.
pub(super) fn in_reserved_area<'p>(
    method: &Method,
    path: &'p str,
    below_prefix: &str,
) -> Option<Rule<'p>> {
    let contains_path = |area| path.starts_with(area) || below_prefix.starts_with(area);
    if SPAN_AREAS.into_iter().any(contains_path) {
        return Some((Access::MultiTenantSpanReader, ""));
    }
    find(&AREAS, method, path)
}

/// Returns the access of any other unknown path of the HTTP API.
pub(super) fn on_api(method: &Method) -> Access {
    match *method {
        Method::GET | Method::HEAD => Access::TenantReader,
        _ => Access::TenantAdmin,
    }
}

/// Returns the access of an unknown path of a receiver or the internal listener.
pub(super) fn on_ingest_port(kind: ListenerKind, path: &str) -> Access {
    match kind {
        ListenerKind::OtlpGrpc | ListenerKind::JaegerGrpc | ListenerKind::Internal
            if path.starts_with(GRPC_HEALTH) =>
        {
            Access::Public
        }
        ListenerKind::Internal if path.starts_with(NODE_SCRAPE_PREFIX) => Access::Public,
        _ => Access::TenantWriter,
    }
}
