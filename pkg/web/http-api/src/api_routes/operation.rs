//! Declares one route below `/api/v1`: its method, path, access, types and errors.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use server::{Access, Route};
use telemetry::Expected as _;

/// Statuses of errors, each with its meaning.
pub(crate) type Errors = &'static [(u16, &'static str)];

/// A function that returns the schema of a type.
pub(crate) type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// A method and a path, with their access and their description.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) method: &'static str,
    /// The path after `/api/v1/`.
    pub(crate) path: &'static str,
    pub(crate) access: Access,
    /// The name of the function in generated clients.
    pub(crate) id: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) query: Option<SchemaOf>,
    pub(crate) body: Option<SchemaOf>,
    pub(crate) response: SchemaOf,
    pub(crate) errors: Errors,
    pub(crate) is_admin_only: bool,
}

impl Operation {
    /// Returns a GET operation that responds with `R`.
    pub(crate) const fn new<R: JsonSchema>(
        id: &'static str,
        path: &'static str,
        access: Access,
        summary: &'static str,
    ) -> Self {
        let response = SchemaGenerator::subschema_for::<R>;
        Self {
            method: "GET",
            path,
            access,
            id,
            summary,
            query: None,
            body: None,
            response,
            errors: &[],
            is_admin_only: false,
        }
    }

    /// Adds the fields of `Q` as query parameters.
    pub(crate) const fn query<Q: JsonSchema>(mut self) -> Self {
        self.query = Some(Q::json_schema);
        self
    }

    /// Sets the method and the body.
    pub(crate) const fn body<B: JsonSchema>(mut self, method: &'static str) -> Self {
        self.method = method;
        self.body = Some(B::json_schema);
        self
    }

    /// Sets the method of an operation without a body.
    pub(crate) const fn method(mut self, method: &'static str) -> Self {
        self.method = method;
        self
    }

    /// Sets the errors of the handler. With 412 the operation takes `If-Match`, and with 428 it requires it.
    pub(crate) const fn errors(mut self, errors: Errors) -> Self {
        self.errors = errors;
        self
    }

    /// Notes that only the admin listener has the route.
    pub(crate) const fn admin_only(mut self) -> Self {
        self.is_admin_only = true;
        self
    }

    /// Returns the path from the root.
    pub(crate) fn full_path(&self) -> String {
        format!("/api/v1/{}", self.path)
    }

    /// Returns the declaration for the router and for access control.
    pub(crate) fn route(&self) -> Option<Route> {
        let method = self.method.parse().ok().expected()?;
        Some(Route::new(method, &self.full_path(), self.access))
    }
}
