//! A router that takes a handler only together with its [`Route`], and so with its access.
//!
//! Receivers and the internal listener serve nothing else. So their declarations are checked once, at the start, and
//! requests with spans pay for no further layer.

use std::convert::Infallible;

use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::IntoResponse;
use axum::routing::{self, MethodRouter};
use tower::{Layer, Service};

use crate::route_table::Route;

/// Handlers with their declarations. They still need the state `S`.
#[derive(Clone, Debug)]
pub struct DeclaredRouter<S = ()> {
    router: Router<S>,
    routes: Vec<Route>,
}

impl<S: Clone + Send + Sync + 'static> Default for DeclaredRouter<S> {
    fn default() -> Self {
        Self {
            router: Router::new(),
            routes: Vec::new(),
        }
    }
}

impl<S: Clone + Send + Sync + 'static> DeclaredRouter<S> {
    /// Mounts handlers at the path of a route.
    pub fn route(mut self, route: Route, handlers: MethodRouter<S>) -> Self {
        self.router = self.router.route(&route.path, handlers);
        self.routes.push(route);
        self
    }

    /// Mounts a service at the path of a route.
    pub fn service<T>(mut self, route: Route, service: T) -> Self
    where
        T: Service<Request, Error = Infallible, Response: IntoResponse, Future: Send + 'static>,
        T: Clone + Send + Sync + 'static,
    {
        self.router = self.router.route_service(&route.path, service);
        self.routes.push(route);
        self
    }

    /// Adds the routes of another router.
    pub fn merge(mut self, other: Self) -> Self {
        self.router = self.router.merge(other.router);
        self.routes.extend(other.routes);
        self
    }

    /// Sets the handler that rejects unknown paths.
    pub fn fallback<T: 'static>(mut self, handler: impl Handler<T, S>) -> Self {
        self.router = self.router.fallback(handler);
        self
    }

    /// Wraps the present routes and the fallback with a middleware.
    pub fn layer<T>(
        mut self,
        layer: impl Layer<routing::Route, Service = T> + Clone + Send + Sync + 'static,
    ) -> Self
    where
        T: Service<Request, Error = Infallible, Response: IntoResponse, Future: Send + 'static>,
        T: Clone + Send + Sync + 'static,
    {
        self.router = self.router.layer(layer);
        self
    }

    /// Wraps the present routes with a middleware, but not the fallback.
    pub fn route_layer<T>(
        mut self,
        layer: impl Layer<routing::Route, Service = T> + Clone + Send + Sync + 'static,
    ) -> Self
    where
        T: Service<Request, Error = Infallible, Response: IntoResponse, Future: Send + 'static>,
        T: Clone + Send + Sync + 'static,
    {
        self.router = self.router.route_layer(layer);
        self
    }

    /// Gives the handlers their state.
    pub fn with_state(self, state: S) -> DeclaredRouter {
        DeclaredRouter {
            router: self.router.with_state(state),
            routes: self.routes,
        }
    }

    /// Returns the declarations.
    pub fn routes(&self) -> &[Route] {
        &self.routes
    }

    /// Returns the handlers. The caller has to enforce their access.
    pub fn into_router(self) -> Router<S> {
        self.router
    }
}
