//! Route tables for `/api/v1`. One declaration gives the router its handler, access control its rule, and OpenAPI its
//! description.
//!
//! A table takes effect only if it is in [`OPERATIONS`](crate::openapi::OPERATIONS).

pub(crate) mod errors;
mod operation;

use axum::Router;
use axum::handler::Handler;

pub(crate) use self::operation::{Errors, Operation, SchemaOf};

/// The routes of a module, whose handlers share the state `S`.
pub(crate) struct ApiRoutes<S> {
    pub(crate) router: Router<S>,
    pub(crate) operations: Vec<Operation>,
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
