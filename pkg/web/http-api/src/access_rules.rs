//! Access rules: collects the [`Route`]s that modules declare, and finds the permissions that a request requires.
//!
//! [`AccessRules::reject_undeclared`] switches off other routes. Requests without a route have rules of their own, in
//! `unrouted`.

mod mounted;
mod unrouted;

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::FromRequestParts;
use axum::http::Method;
use axum::http::request::Parts;
use distributor::{Distributor, UsageTracker};
use percent_encoding::percent_decode_str;
use query_api::TraceqlApi;
use server::authentication::{BrowserPages, Permissions, RequiredAccess, Role, sign_in_routes};
use server::grpc::Health;
use server::{Access, Route};

use crate::api_routes::OPERATIONS;
use crate::listener::ListenerKind;
use crate::openapi::operation::Operation;
use crate::{
    generator_commands, overrides_api, overrides_status, ring_status, status_pages, web_pages,
};

static PAGES: LazyLock<Vec<Route>> = LazyLock::new(web_pages::declared_routes);

/// The pages for browsers, on the HTTP API and on the admin listener.
pub const BROWSER_PAGES: BrowserPages = BrowserPages {
    has: |path| find(&PAGES, &Method::GET, path).is_some(),
    has_form: |path| find(&PAGES, &Method::POST, path).is_some(),
    sign_in: |next, problem| web_pages::html_page(ui::session::login_page(next, problem)),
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

/// Whether a request is from an operator or support, who may see files, destinations and nodes. Without
/// authentication it is true, so ports that tenants share must not have the route.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IsOperator(pub(crate) bool);

/// The access of a request, and the tenant in its path, which is empty if there is none.
type Rule<'p> = (Access, &'p str);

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

impl<S: Sync> FromRequestParts<S> for IsOperator {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let permissions = request.extensions.get::<Arc<Permissions>>();
        Ok(Self(
            permissions.is_none_or(|permissions| permissions.is_staff()),
        ))
    }
}

/// Returns the rule of the first route that matches a request.
fn find<'p>(routes: &[Route], method: &Method, path: &'p str) -> Option<Rule<'p>> {
    let mut routes = routes.iter().filter(|route| route.has_method(method));
    routes.find_map(|route| Some((route.access, route.tenant_in(path)?)))
}

/// Returns the permissions for a request with this tenant in its path.
pub(crate) fn permissions(access: Access, tenant: &str) -> RequiredAccess {
    match access {
        Access::Public | Access::Node => RequiredAccess::Public,
        Access::TenantWriter => RequiredAccess::Tenant(Role::Write),
        Access::TenantReader => RequiredAccess::Tenant(Role::Read),
        Access::TenantAdmin => RequiredAccess::Tenant(Role::Admin),
        Access::PathTenantReader => RequiredAccess::PathTenant(Role::Read, tenant.to_owned()),
        Access::TenantOrStaff => {
            // The handler decodes the id, too.
            let tenant = percent_decode_str(tenant).decode_utf8_lossy();
            RequiredAccess::TenantStatus(Some(tenant.into_owned()))
        }
        Access::SpanReader => RequiredAccess::Tenant(Role::Spans),
        Access::MultiTenantSpanReader => RequiredAccess::SeveralTenants(Role::Spans),
        Access::Viewer => RequiredAccess::OptionalTenant(Role::Read),
        Access::ViewerOrStaff => RequiredAccess::TenantStatus(None),
        Access::SpanViewer => RequiredAccess::OptionalTenant(Role::Spans),
        Access::Monitoring => RequiredAccess::AllTenants(&[Role::Read, Role::Admin]),
        Access::Staff => RequiredAccess::AllTenants(Role::STAFF),
        Access::Admin => RequiredAccess::AllTenants(&[Role::Admin]),
    }
}

#[cfg(test)]
mod tests;
