//! `/api/v1/listeners`: service discovery, with which `spanmillctl` needs only one URL.

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::LazyLock;

use api::listeners::{ListenersResponse, OtherListener};
use axum::extract::State;
use axum::{Json, Router};
use server::Access;

use crate::api_routes::{ApiRoutes, Operation};
use crate::listener::{ListenerKind, OpenListener};

/// A random id of this process. It prevents mix-ups, and is no secret.
static PROCESS: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(std::process::id()));

/// Returns the route for the listener at `address`.
pub fn routes(listeners: &[OpenListener], address: SocketAddr, api_prefix: &str) -> Router {
    let mut others = listeners
        .iter()
        .filter(|listener| listener.address != address);
    let other =
        others.find(|listener| matches!(listener.kind, ListenerKind::Api | ListenerKind::Admin));
    let response = ListenersResponse {
        process: format!("{:016x}", *PROCESS),
        api_prefix: api_prefix.to_owned(),
        other: other.map(|listener| OtherListener {
            is_admin: listener.kind == ListenerKind::Admin,
            port: listener.address.port(),
            has_tls: listener.has_tls,
        }),
    };
    api_routes().router.with_state(response)
}

/// Declares the routes below `/api/v1`.
pub(crate) fn api_routes() -> ApiRoutes<ListenersResponse> {
    ApiRoutes::new().route(
        Operation::new::<ListenersResponse>(
            "getListeners",
            "listeners",
            Access::Public,
            "The ports of the process",
        ),
        async |State(response): State<ListenersResponse>| Json(response),
    )
}
