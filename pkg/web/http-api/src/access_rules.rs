//! Access rules: collects the [`Route`]s that modules declare, and finds the permissions that a request requires.
//!
//! [`AccessRules::reject_undeclared`] switches off other routes. Requests without a route have rules of their own, in
//! `unrouted`.

mod mounted;
mod unrouted;

use std::sync::Arc;

use axum::Router;
use axum::http::Method;
use distributor::{Distributor, UsageTracker};
use query_api::TraceqlApi;
use server::authentication::{RequiredAccess, Role, sign_in_routes};
use server::grpc::Health;
use server::{Access, Route};

use crate::api_routes::Operation;
use crate::listener::ListenerKind;
use crate::openapi::OPERATIONS;
use crate::route_access::{Rule, find, permissions};
use crate::web_pages::PAGES;
use crate::{
    generator_commands, overrides_api, overrides_status, ring_status, status_pages, web_pages,
};

/// The declared routes of all listeners, including routes that this process does not serve.
#[derive(Debug)]
pub struct AccessRules {
    /// The prefix of the HTTP API.
    pub(crate) prefix: String,
    /// The routes of the HTTP API that the prefix moves, without it.
    prefixed: Vec<Route>,
    /// All other routes. The admin listener also has those of the HTTP API.
    listeners: Vec<(ListenerKind, Vec<Route>)>,
}

impl AccessRules {
    /// Collects the declarations. `prefix` is that of the HTTP API, and `traces_path` the path for OTLP/HTTP.
    pub fn new(prefix: &str, traces_path: &str) -> Self {
        let api = [
            sign_in_routes(),
            status_pages::declared_routes(),
            overrides_status::declared_routes(),
            ring_status::route_table().routes,
            UsageTracker::declared_routes(),
            PAGES.clone(),
            web_pages::asset_table().routes,
            OPERATIONS.iter().filter_map(Operation::route).collect(),
            TraceqlApi::declared_grpc_routes(),
        ];
        let prefixed = [
            node::scrape_endpoint::declared_routes(""),
            overrides_api::declared_routes(),
            TraceqlApi::declared_routes(),
        ];
        let admin = [
            ring_status::admin_table().routes,
            generator_commands::declared_routes(),
        ];
        let internal = [
            node::internal_routes::declared_routes(),
            TraceqlApi::declared_generator_routes(),
            vec![Health::declared_route()],
        ];
        Self {
            prefix: prefix.to_owned(),
            prefixed: prefixed.concat(),
            listeners: vec![
                (ListenerKind::Internal, internal.concat()),
                (ListenerKind::OtlpGrpc, Distributor::declared_grpc_routes()),
                (
                    ListenerKind::OtlpHttp,
                    Distributor::declared_http_routes(traces_path),
                ),
                (ListenerKind::Zipkin, Distributor::declared_zipkin_routes()),
                (
                    ListenerKind::JaegerGrpc,
                    Distributor::declared_jaeger_grpc_routes(),
                ),
                (
                    ListenerKind::JaegerThriftHttp,
                    Distributor::declared_jaeger_http_routes(),
                ),
                (ListenerKind::Api, api.concat()),
                (ListenerKind::Admin, admin.concat()),
            ],
        }
    }

    /// Returns the permissions that a request to a listener requires if authentication is on.
    pub fn required(&self, kind: ListenerKind, method: &Method, path: &str) -> RequiredAccess {
        let own = || find(self.routes(kind), method, path);
        let (access, tenant) = match kind {
            ListenerKind::Api => self.api_rule(method, path),
            // The admin listener admits only credentials for all tenants.
            ListenerKind::Admin => match own().unwrap_or_else(|| self.api_rule(method, path)) {
                (Access::Public, _) => (Access::Public, ""),
                (Access::SpanViewer, _) => return RequiredAccess::AllTenants(&[Role::Spans]),
                _ => (Access::Admin, ""),
            },
            // Browsers send CORS preflight requests without credentials.
            ListenerKind::OtlpHttp | ListenerKind::Zipkin | ListenerKind::JaegerThriftHttp
                if method == Method::OPTIONS =>
            {
                (Access::Public, "")
            }
            _ => own().unwrap_or_else(|| (unrouted::on_ingest_port(kind, path), "")),
        };
        permissions(access, tenant)
    }

    /// Returns whether a listener has a declaration with this path, as it is written in the router.
    pub fn declares(&self, kind: ListenerKind, path: &str) -> bool {
        let has = |routes: &[Route], path: &str| routes.iter().any(|route| route.path == path);
        has(self.routes(kind), path)
            || match kind {
                ListenerKind::Api => path
                    .strip_prefix(&self.prefix)
                    .is_some_and(|path| has(&self.prefixed, path)),
                ListenerKind::Admin => has(self.routes(ListenerKind::Api), path),
                _ => false,
            }
    }

    /// Switches off the routes of a listener that have no declaration, so the first test of such a route fails.
    /// It compares only paths, and costs allocations, so listeners for spans use [`mount`](Self::mount).
    pub fn reject_undeclared(self: Arc<Self>, kind: ListenerKind, routes: Router) -> Router {
        mounted::switch_off(routes, move |path| !self.declares(kind, path))
    }

    fn routes(&self, kind: ListenerKind) -> &[Route] {
        let listener = self.listeners.iter().find(|(own, _)| *own == kind);
        listener.map_or(&[], |(_, routes)| routes)
    }

    fn api_rule<'p>(&self, method: &Method, path: &'p str) -> Rule<'p> {
        let declared = |routes: &[Route], path: &'p str| {
            find(routes, method, path).or_else(|| unrouted::wrong_method(routes, path))
        };
        let below_prefix = path.strip_prefix(&self.prefix).unwrap_or(path);
        declared(self.routes(ListenerKind::Api), path)
            .or_else(|| declared(&self.prefixed, below_prefix))
            .or_else(|| unrouted::in_reserved_area(method, path, below_prefix))
            .unwrap_or_else(|| (unrouted::on_api(method), ""))
    }
}

#[cfg(test)]
mod tests;
