//! Describes one route as an operation: <https://spec.openapis.org/oas/v3.1.0#operation-object>.

use std::collections::BTreeMap;

use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};
use server::authentication::{RequiredAccess, Role};

use crate::api_routes::{Errors, Operation, SchemaOf};
use crate::route_access::permissions;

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

/// Returns the operation object, and adds the types of its response to `schemas`.
pub(super) fn describe(operation: &Operation, schemas: &mut SchemaGenerator) -> Value {
    let access = permissions(operation.access, "");
    let content = |schema: Schema| json!({"application/json": {"schema": schema}});
    let success = match operation.path.rsplit_once('.') {
        Some((_, "csv")) => json!({"text/csv": {"schema": (operation.response)(schemas)}}),
        _ => content((operation.response)(schemas)),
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
        operation
            .errors
            .iter()
            .map(|(status, meaning)| (*status, error(meaning))),
    );
    let mut object = json!({
        "operationId": operation.id,
        "summary": operation.summary,
        "description": describe_access(operation, &access),
        "parameters": parameters(operation, &access),
        "responses": responses,
    });
    if let (Some(body), Some(fields)) = (operation.body, object.as_object_mut()) {
        let body = json!({"required": true, "content": content(request_schema(body))});
        fields.insert("requestBody".to_owned(), body);
    }
    object
}

fn describe_access(operation: &Operation, access: &RequiredAccess) -> String {
    match access {
        _ if operation.is_admin_only => "Only on the admin listener.".to_owned(),
        RequiredAccess::Public => "Requires no credential, on both listeners.".to_owned(),
        RequiredAccess::AllTenants(roles) => {
            format!("Requires the role {} for all tenants.", any_of(roles))
        }
        RequiredAccess::TenantAccount(_, roles) => format!(
            r#"Requires the role {} for all tenants, or with `ui.own_tokens` the roles "read" and "admin" for the tenant."#,
            any_of(roles)
        ),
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

fn any_of(roles: &[Role]) -> String {
    Vec::from_iter(roles.iter().map(|role| json!(role).to_string())).join(" or ")
}

fn parameters(operation: &Operation, access: &RequiredAccess) -> Vec<Value> {
    let text = |meaning: &str| json!({"type": "string", "description": meaning});
    let has_error = |wanted| operation.errors.iter().any(|(status, _)| *status == wanted);
    let mut parameters = Vec::new();
    if operation.path.contains("{tenant}") {
        parameters.push(parameter("tenant", "path", true, text("The tenant.")));
    } else if operation.path.contains("{plan}") {
        parameters.push(parameter("plan", "path", true, text("The plan.")));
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
    let query = operation.query.map(request_schema).unwrap_or_default();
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

/// Returns the responses that operations refer to.
pub(super) fn common_errors() -> Map<String, Value> {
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
