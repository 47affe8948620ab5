//! Describes one route as an operation: <https://spec.openapis.org/oas/v3.1.0#operation-object>.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use server::authentication::RequiredAccess;
use server::{Access, Route};
use telemetry::Expected as _;

use crate::access_rules::permissions;

/// Statuses of errors, each with its meaning.
pub(crate) type Errors = &'static [(u16, &'static str)];

type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// The errors of middleware and extractors, which all operations but the public ones can return.
const COMMON_ERRORS: Errors = &[
    (400, "A parameter or the body is invalid."),
    (401, "The credential or the tenant is missing or invalid."),
    (
        403,
        "The credential lacks the role or the tenant, or the tenant is suspended or deleted.",
    ),
    (
        422,
        "The request needs too much time or memory, or its body has wrong fields.",
    ),
    (429, "Too many requests are waiting. Try again later."),
    (
        503,
        "The process or its store is not ready, or is overloaded. Try again later.",
    ),
];

/// A method and a path, with their access and their description.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) method: &'static str,
    /// The path after `/api/v1/`.
    pub(crate) path: &'static str,
    access: Access,
    /// The name of the function in generated clients.
    id: &'static str,
    summary: &'static str,
    query: Option<SchemaOf>,
    body: Option<SchemaOf>,
    response: SchemaOf,
    errors: Errors,
    is_admin_only: bool,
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

    /// Returns the operation object, and adds the types of its response to `schemas`.
    pub(crate) fn describe(&self, schemas: &mut SchemaGenerator) -> Value {
        let access = permissions(self.access, "");
        let content = |schema: Schema| json!({"application/json": {"schema": schema}});
        let success = match self.path.rsplit_once('.') {
            Some((_, "csv")) => json!({"text/csv": {"schema": (self.response)(schemas)}}),
            _ => content((self.response)(schemas)),
        };
        let mut responses =
            BTreeMap::from([(200, json!({"description": "Success.", "content": success}))]);
        for (status, _) in COMMON_ERRORS
            .iter()
            .filter(|_| access != RequiredAccess::Public)
        {
            responses.insert(
                *status,
                json!({"$ref": format!("#/components/responses/Error{status}")}),
            );
        }
        responses.extend(
            self.errors
                .iter()
                .map(|(status, meaning)| (*status, error(meaning))),
        );
        let mut operation = json!({
            "operationId": self.id,
            "summary": self.summary,
            "description": self.describe_access(&access),
            "parameters": self.parameters(&access),
            "responses": responses,
        });
        if let (Some(body), Some(fields)) = (self.body, operation.as_object_mut()) {
            let body = json!({"required": true, "content": content(request_schema(body))});
            fields.insert("requestBody".to_owned(), body);
        }
        operation
    }

    fn describe_access(&self, access: &RequiredAccess) -> String {
        match access {
            _ if self.is_admin_only => "Only on the admin listener.".to_owned(),
            RequiredAccess::Public => "Requires no credential, on both listeners.".to_owned(),
            RequiredAccess::AllTenants(roles) => {
                let roles: Vec<_> = roles.iter().map(|role| json!(role).to_string()).collect();
                format!("Requires the role {} for all tenants.", roles.join(" or "))
            }
            RequiredAccess::TenantStatus(_) => {
                r#"Requires the role "read" for the tenant, or "admin" or "support" for all."#
                    .to_owned()
            }
            RequiredAccess::Tenant(role)
            | RequiredAccess::OptionalTenant(role)
            | RequiredAccess::SeveralTenants(role)
            | RequiredAccess::PathTenant(role, _) => {
                format!("Requires the role {} for the tenant.", json!(role))
            }
        }
    }

    fn parameters(&self, access: &RequiredAccess) -> Vec<Value> {
        let text = |meaning: &str| json!({"type": "string", "description": meaning});
        let has_error = |wanted| self.errors.iter().any(|(status, _)| *status == wanted);
        let mut parameters = Vec::new();
        if self.path.contains("{tenant}") {
            parameters.push(parameter("tenant", "path", true, text("The tenant.")));
        } else if matches!(
            access,
            RequiredAccess::Tenant(_) | RequiredAccess::OptionalTenant(_)
        ) {
            let header = text("The tenant, if the credential and the server allow several.");
            parameters.push(parameter("X-Scope-OrgID", "header", false, header));
            parameters.push(parameter(
                "tenant",
                "query",
                false,
                text("The tenant, instead of the header."),
            ));
        }
        if has_error(412) {
            let header = text("The version that the settings must have.");
            parameters.push(parameter("If-Match", "header", has_error(428), header));
        }
        let query = self.query.map(request_schema).unwrap_or_default();
        let required = query.get("required").and_then(Value::as_array);
        for (name, schema) in query
            .get("properties")
            .and_then(Value::as_object)
            .into_iter()
            .flatten()
        {
            let is_required = required.is_some_and(|names| names.contains(&json!(name)));
            parameters.push(parameter(name, "query", is_required, schema.clone()));
        }
        parameters
    }
}

/// Returns the responses that operations refer to.
pub(crate) fn common_errors() -> Map<String, Value> {
    let errors = COMMON_ERRORS.iter();
    errors
        .map(|(status, meaning)| (format!("Error{status}"), error(meaning)))
        .collect()
}

fn error(meaning: &str) -> Value {
    json!({"description": meaning, "content": {"text/plain": {"schema": {"type": "string"}}}})
}

/// Returns a schema without references. Those of responses do not fit: they require the fields that have defaults.
fn request_schema(schema_of: SchemaOf) -> Schema {
    let settings =
        SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    schema_of(&mut settings.into_generator())
}

fn parameter(name: &str, place: &str, is_required: bool, mut schema: Value) -> Value {
    let description = schema
        .as_object_mut()
        .and_then(|schema| schema.remove("description"));
    json!({
        "name": name,
        "in": place,
        "description": description.unwrap_or_else(|| name.into()),
        "required": is_required,
        "schema": schema,
    })
}
