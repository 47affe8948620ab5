//! Route declarations: the method, path and access of each route, beside its handler.
//!
//! Access has no default. The crate `http-api` collects the declarations of each listener and enforces them. They need
//! no running component, so a path has the same access on nodes that do not serve it.

use axum::Router;
use axum::handler::Handler;
use axum::routing::{MethodFilter, any, on};
use http::Method;
use telemetry::Expected as _;

/// The callers that a route admits if authentication is on. A request names its tenant in a header or in the query,
/// unless the variant says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Any caller, without a credential.
    Public,
    /// Other nodes. The handler must authenticate them, with [`NodeAuthentication`](crate::NodeAuthentication).
    Node,
    /// `write` for the tenant.
    TenantWriter,
    /// `read` for the tenant.
    TenantReader,
    /// `admin` for the tenant.
    TenantAdmin,
    /// `read` for the tenant in the path.
    PathTenantReader,
    /// `read` for the tenant in the path, or as [`Access::Staff`].
    TenantOrStaff,
    /// `admin` for the tenant in the path, or as [`Access::Staff`].
    TenantAdminOrStaff,
    /// `admin` for the tenant in the path, or as [`Access::Admin`].
    TenantAdminOrAdmin,
    /// `spans` for the tenant.
    SpanReader,
    /// `spans` for each of several tenants.
    MultiTenantSpanReader,
    /// `read`, for a page that offers a choice if the request names no tenant.
    Viewer,
    /// As [`Access::Viewer`], or as [`Access::Staff`].
    ViewerOrStaff,
    /// As [`Access::Viewer`], with the role `spans`.
    SpanViewer,
    /// `read` or `admin` for all tenants: operators and their Prometheus.
    Monitoring,
    /// `admin` or `support` for all tenants.
    Staff,
    /// `admin` for all tenants.
    Admin,
}

/// The declaration of a route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The method; `None` for all methods. `GET` includes `HEAD`.
    pub method: Option<Method>,
    /// The path, in which `{name}` stands for a segment and `{*name}` for the rest.
    pub path: String,
    /// The callers that it admits.
    pub access: Access,
}

/// Routes with their handlers, which share the state `S`.
#[derive(Debug)]
pub struct RouteTable<S> {
    /// The handlers, for the listener.
    pub router: Router<S>,
    /// The declarations, for access control.
    pub routes: Vec<Route>,
}

impl Route {
    /// Declares a route for one method.
    pub fn new(method: Method, path: &str, access: Access) -> Self {
        Self {
            method: Some(method),
            ..Self::any(path, access)
        }
    }

    /// Declares a route for `GET` and `HEAD`.
    pub fn get(path: &str, access: Access) -> Self {
        Self::new(Method::GET, path, access)
    }

    /// Declares a route whose access is the same for all methods.
    pub fn any(path: &str, access: Access) -> Self {
        Self {
            method: None,
            path: path.to_owned(),
            access,
        }
    }

    /// Returns whether the route covers a method.
    pub fn has_method(&self, method: &Method) -> bool {
        let is_same = |own| own == method || (own == Method::GET && method == Method::HEAD);
        self.method.as_ref().is_none_or(is_same)
    }

    /// Matches the path of a request. Returns the parameter `tenant`, which is empty if the route has none.
    pub fn tenant_in<'p>(&self, path: &'p str) -> Option<&'p str> {
        let (mut pattern, mut rest, mut tenant) = (self.path.as_str(), path, "");
        while let Some((literal, parameter)) = pattern.split_once('{') {
            let (name, after) = parameter.split_once('}')?;
            rest = rest.strip_prefix(literal)?;
            let length = match name.starts_with('*') {
                true => rest.len(),
                false if rest.is_empty() => return None,
                false => rest.find('/').unwrap_or(rest.len()),
            };
            let (value, tail) = rest.split_at(length);
            if name.trim_start_matches('*') == "tenant" {
                tenant = value;
            }
            (pattern, rest) = (after, tail);
        }
        (pattern == rest).then_some(tenant)
    }

    /// Adds the route with its handler to a router.
    pub fn add_to<T: 'static, S: Clone + Send + Sync + 'static>(
        &self,
        router: Router<S>,
        handler: impl Handler<T, S>,
    ) -> Router<S> {
        let Some(method) = self.method.clone() else {
            return router.route(&self.path, any(handler));
        };
        match MethodFilter::try_from(method).ok().expected() {
            Some(filter) => router.route(&self.path, on(filter, handler)),
            None => router,
        }
    }
}

impl<S: Clone + Send + Sync + 'static> Default for RouteTable<S> {
    fn default() -> Self {
        Self {
            router: Router::new(),
            routes: Vec::new(),
        }
    }
}

impl<S: Clone + Send + Sync + 'static> RouteTable<S> {
    /// Adds a route with its handler.
    pub fn route<T: 'static>(mut self, route: Route, handler: impl Handler<T, S>) -> Self {
        self.router = route.add_to(self.router, handler);
        self.routes.push(route);
        self
    }

    /// Adds a route for `GET` and `HEAD`.
    pub fn get<T: 'static>(self, path: &str, access: Access, handler: impl Handler<T, S>) -> Self {
        self.route(Route::get(path, access), handler)
    }

    /// Adds a route for `POST`.
    pub fn post<T: 'static>(self, path: &str, access: Access, handler: impl Handler<T, S>) -> Self {
        self.route(Route::new(Method::POST, path, access), handler)
    }
}
