//! Route tables for `/api/v1`. One declaration gives the router its handler, access control its rule, and OpenAPI its
//! description.

use std::sync::LazyLock;

use axum::Router;
use axum::handler::Handler;

use crate::openapi::operation::Operation;

/// The operations of all modules, in the order of their types in the description. No others are served.
pub(crate) static OPERATIONS: LazyLock<Vec<Operation>> = LazyLock::new(|| {
    [
        crate::openapi::api_routes().operations,
        crate::discovery::api_routes().operations,
        crate::ring_status::api_routes().operations,
        crate::services_api::api_routes().operations,
        crate::missing_service::api_routes().operations,
        crate::web_pages::api_routes().operations,
        crate::tenants::health_routes().operations,
        crate::log_level::api_routes().operations,
        crate::tenants::api_routes().operations,
        crate::usage::api_routes().operations,
        crate::accounts::api_routes().operations,
        crate::delete_tenant::api_routes().operations,
        crate::operator_api::api_routes().operations,
        crate::backup::api_routes().operations,
    ]
    .concat()
});

/// The routes of a module, whose handlers share the state `S`.
pub(crate) struct ApiRoutes<S> {
    pub(crate) router: Router<S>,
    operations: Vec<Operation>,
}

impl<S: Clone + Send + Sync + 'static> ApiRoutes<S> {
    pub(crate) fn new() -> Self {
        Self {
            router: Router::new(),
            operations: Vec::new(),
        }
    }

    /// Adds an operation with its handler. That of a `GET` also serves `HEAD`.
    pub(crate) fn route<T: 'static>(
        mut self,
        operation: Operation,
        handler: impl Handler<T, S>,
    ) -> Self {
        if let Some(route) = operation.route() {
            self.router = route.add_to(self.router, handler);
            self.operations.push(operation);
        }
        self
    }
}
