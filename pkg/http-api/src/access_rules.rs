//! Access rules: the credential that each listener and path requires. Routes below `/api/v1` declare theirs beside
//! their handlers.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::Method;
use axum::http::request::Parts;
use distributor::RECORD_PUSHES;
use node::cluster::{COUNT_RECORDS, EXCHANGE, HEARTBEAT, NODE_SCRAPE_PREFIX};
use node::push_services::TAKE_SAMPLES;
use node::readiness::GRPC_HEALTH;
use node::rpc::NodeMethod;
use percent_encoding::percent_decode_str;
use query_api::GENERATOR_QUERIES;
use server::authentication::{BrowserPages, Permissions, RequiredAccess, Role};
use server::nodes::{NODE_PUSH, NODE_PUSH_ALL, NODE_TAKE_ALL_EDGES, NODE_TAKE_EDGES};

use crate::api_routes::OPERATIONS;
use crate::listener::ListenerKind;
use crate::web_pages::html_page;

/// Calls from other nodes. The handlers of these paths authenticate them.
const NODE_METHODS: [&str; 9] = [
    COUNT_RECORDS,
    EXCHANGE,
    HEARTBEAT,
    NODE_PUSH,
    NODE_PUSH_ALL,
    NODE_TAKE_EDGES,
    NODE_TAKE_ALL_EDGES,
    RECORD_PUSHES,
    TAKE_SAMPLES,
];

/// Roles that may see metrics about all tenants: operators and their Prometheus.
const OPERATOR_ROLES: &[Role] = &[Role::Read, Role::Admin];

/// Pages about one tenant. The viewer chooses the tenant if there are several.
const PAGES_OF_A_TENANT: [&str; 7] = [
    "/",
    "/tenant",
    "/services",
    "/service",
    "/missing",
    "/send",
    "/choose-tenant",
];

/// Pages about the spans of one tenant.
const SPAN_PAGES: [&str; 3] = ["/query", "/trace", "/why"];

/// Pages about all tenants.
const PAGES_OF_ALL_TENANTS: [&str; 6] = [
    ui::usage::PATH,
    ui::account::PATH,
    ui::change_settings::PATH,
    "/attention",
    "/tenants",
    "/cluster",
];

/// The pages for browsers, on the HTTP API and on the admin listener.
pub const BROWSER_PAGES: BrowserPages = BrowserPages {
    has: |path| {
        let pages = PAGES_OF_A_TENANT.iter().chain(&SPAN_PAGES);
        pages.chain(&PAGES_OF_ALL_TENANTS).any(|page| *page == path)
    },
    has_form: |path| path == ui::change_settings::PATH || path == ui::account::PATH,
    sign_in: |next, problem| html_page(ui::session::login_page(next, problem)),
};

/// The callers of a route below `/api/v1` on the HTTP API. The admin listener admits only administrators, unless the
/// route is public.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Any caller, without a credential.
    Public,
    /// `read` for the tenant that the header or the query names.
    TenantReader,
    /// `read` for the tenant in the path, or as [`Access::Staff`].
    TenantOrStaff,
    /// `admin` or `support` for all tenants.
    Staff,
    /// `admin` for all tenants.
    Admin,
}

impl Access {
    /// Returns the permissions for a request with this tenant in its path.
    pub(crate) fn required(self, tenant: &str) -> RequiredAccess {
        match self {
            Self::Public => RequiredAccess::Public,
            Self::TenantReader => RequiredAccess::Tenant(Role::Read),
            Self::TenantOrStaff => {
                // The handler decodes the id, too.
                let tenant = percent_decode_str(tenant).decode_utf8_lossy();
                RequiredAccess::TenantStatus(Some(tenant.into_owned()))
            }
            Self::Staff => RequiredAccess::AllTenants(Role::STAFF),
            Self::Admin => RequiredAccess::AllTenants(&[Role::Admin]),
        }
    }
}

/// Returns the access that a route below `/api/v1` declares.
fn declared_access(method: &Method, path: &str) -> Option<RequiredAccess> {
    let path = path.strip_prefix("/api/v1/")?;
    let of = |method: &str| {
        let mut operations = OPERATIONS.iter().filter(|it| it.method == method);
        operations.find_map(|it| Some((it.access, it.tenant_in(path)?)))
    };
    let (access, tenant) = match method.as_str() {
        "HEAD" => of("GET"),
        // Other methods get 405. On a path for all callers or only for administrators, the same callers see that.
        method => of(method).or_else(|| {
            of("GET").filter(|(access, _)| matches!(access, Access::Public | Access::Admin))
        }),
    }?;
    Some(access.required(tenant))
}

/// Returns whether a path of the HTTP API or the admin listener needs no credential.
fn is_public(method: &Method, path: &str) -> bool {
    path == "/ready"
        || is_sign_in_path(path)
        || declared_access(method, path) == Some(RequiredAccess::Public)
}

/// Whether a request is from an operator or support, who may see files, destinations and nodes. Without
/// authentication it is true, so ports that tenants share must not have the route.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IsOperator(pub(crate) bool);

impl<S: Sync> FromRequestParts<S> for IsOperator {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let permissions = request.extensions.get::<Arc<Permissions>>();
        Ok(Self(
            permissions.is_none_or(|permissions| permissions.is_staff()),
        ))
    }
}

/// Returns whether a path is needed before signing in.
fn is_sign_in_path(path: &str) -> bool {
    // The API can be below the prefix `/ui`, but assets have no further directory.
    let asset = path.strip_prefix("/ui/");
    matches!(path, "/login" | "/logout") || asset.is_some_and(|file| !file.contains('/'))
}

/// Returns the access that a request to a listener requires if authentication is on.
///
/// Unknown paths require a credential for their tenant: `GET` needs the role to read, any other
/// method the role to change settings.
pub fn required_access(
    kind: ListenerKind,
    prefix: &str,
    method: &Method,
    path: &str,
) -> RequiredAccess {
    match kind {
        ListenerKind::OtlpGrpc | ListenerKind::JaegerGrpc | ListenerKind::Internal if path.starts_with(GRPC_HEALTH) => {
            RequiredAccess::Public
        }
        ListenerKind::Internal if NODE_METHODS.contains(&path) || NodeMethod::from_path(path).is_some() => {
            RequiredAccess::Public
        }
        ListenerKind::Internal if path.starts_with(NODE_SCRAPE_PREFIX) => RequiredAccess::Public,
        ListenerKind::Internal if GENERATOR_QUERIES.contains(&path) => {
            RequiredAccess::Tenant(Role::Spans)
        }
        // Browsers send CORS preflight requests without credentials.
        ListenerKind::OtlpHttp | ListenerKind::Zipkin | ListenerKind::JaegerThriftHttp if method == Method::OPTIONS => {
            RequiredAccess::Public
        }
        ListenerKind::OtlpGrpc
        | ListenerKind::OtlpHttp
        | ListenerKind::Zipkin
        | ListenerKind::JaegerGrpc
        | ListenerKind::JaegerThriftHttp
        // These use UDP, so there are no HTTP requests. The configuration rejects them together
        // with authentication.
        | ListenerKind::JaegerThriftCompact
        | ListenerKind::JaegerThriftBinary
        | ListenerKind::Internal => RequiredAccess::Tenant(Role::Write),
        ListenerKind::Admin if is_public(method, path) => RequiredAccess::Public,
        ListenerKind::Admin if SPAN_PAGES.contains(&path) => RequiredAccess::AllTenants(&[Role::Spans]),
        ListenerKind::Admin => RequiredAccess::AllTenants(&[Role::Admin]),
        ListenerKind::Api => required_for_api(prefix, method, path),
    }
}

/// Returns whether responses of a path contain spans or values of their attributes. Grafana's connection
/// test is included, so that it fails with a wrong credential.
fn is_span_path(path: &str) -> bool {
    const PREFIXES: [&str; 8] = [
        "/api/echo",
        "/api/metrics/",
        "/api/search",
        "/api/status/buildinfo",
        "/api/traces/",
        "/api/v2/search/",
        "/api/v2/traces/",
        "/tempopb.",
    ];
    PREFIXES.iter().any(|prefix| path.starts_with(prefix))
}

fn required_for_api(prefix: &str, method: &Method, path: &str) -> RequiredAccess {
    if is_public(method, path) {
        return RequiredAccess::Public;
    }
    // Checked first, because the prefix can begin like the path of another page.
    let below_prefix = path.strip_prefix(prefix).unwrap_or(path);
    if is_span_path(path) || is_span_path(below_prefix) {
        return RequiredAccess::SeveralTenants(Role::Spans);
    }
    if path == "/metrics" || path == "/usage_metrics" {
        return RequiredAccess::AllTenants(OPERATOR_ROLES);
    }
    if let Some(required) = declared_access(method, path) {
        return required;
    }
    let of_tenant = path.strip_prefix("/status/overrides/");
    if let Some(tenant) = of_tenant.filter(|tenant| !tenant.is_empty()) {
        return RequiredAccess::PathTenant(Role::Read, tenant.to_owned());
    }
    if matches!(*method, Method::GET | Method::HEAD) && path == "/tenant" {
        return RequiredAccess::TenantStatus(None);
    }
    let is_below = |page: &str| {
        let rest = path.strip_prefix(page);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    // Below `/api/v1`, only requests without a route get here, so a new route needs no entry.
    let of_operators = [
        "/status",
        "/api/v1/tenants",
        "/api/v1/cluster",
        "/api/v1/attention",
        "/api/v1/kafka",
        "/api/v1/usage",
        "/api/v1/usage.csv",
        "/ring",
        "/memberlist",
    ];
    if of_operators.into_iter().any(is_below) || PAGES_OF_ALL_TENANTS.contains(&path) {
        // The status pages show the configuration of the process, which support does not need.
        let is_list = matches!(*method, Method::GET | Method::HEAD) && !is_below("/status");
        return RequiredAccess::AllTenants(if is_list { Role::STAFF } else { &[Role::Admin] });
    }
    if below_prefix == "/metrics/generated/targets" {
        return RequiredAccess::AllTenants(OPERATOR_ROLES);
    }
    if SPAN_PAGES.contains(&path) {
        return RequiredAccess::OptionalTenant(Role::Spans);
    }
    if method == Method::GET || method == Method::HEAD {
        match PAGES_OF_A_TENANT.contains(&path) {
            true => RequiredAccess::OptionalTenant(Role::Read),
            false => RequiredAccess::Tenant(Role::Read),
        }
    } else {
        RequiredAccess::Tenant(Role::Admin)
    }
}

#[cfg(test)]
mod tests;
