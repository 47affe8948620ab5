//! The list of all routes below `/api/v1`, and their OpenAPI 3.1 description.
//!
//! Each module declares its routes as `ApiRoutes`. Their parameters and bodies come from the types that the handlers use.

mod operation;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use axum::Router;
use axum::extract::{MatchedPath, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};
use server::Access;

use crate::api_routes::{ApiRoutes, Operation};
use crate::rejection::Rejection;

/// The path of the description.
const OPENAPI: &str = "/api/v1/openapi.json";

/// The operations of all modules, in the order of their types in the description. No others are served.
pub(crate) static OPERATIONS: LazyLock<Vec<Operation>> = LazyLock::new(|| {
    [
        api_routes().operations,
        crate::discovery::api_routes().operations,
        crate::ring_status::api_routes().operations,
        crate::services_api::api_routes().operations,
        crate::missing_service::api_routes().operations,
        crate::web_pages::api_routes().operations,
        crate::tenants::health_routes().operations,
        crate::log_level::api_routes().operations,
        crate::tenants::api_routes().operations,
        crate::operator_api::changes::api_routes().operations,
        crate::operator_api::usage::api_routes().operations,
        crate::operator_api::accounts::api_routes().operations,
        crate::delete_tenant::api_routes().operations,
        crate::operator_api::api_routes().operations,
        crate::operator_api::plans::api_routes().operations,
        crate::backup::api_routes().operations,
    ]
    .concat()
});

/// The description as JSON.
pub static DESCRIPTION: LazyLock<String> = LazyLock::new(describe);

/// Adds the description to the routes of a listener, and switches off routes below `/api/v1` that it lacks.
/// So the first test of a new route fails until the route is described.
pub fn with_description(routes: Router, api_prefix: &str) -> Router {
    // The prefix can move other APIs below `/api/v1`.
    let is_shared = api_prefix.starts_with("/api/v1");
    let routes = routes.merge(api_routes().router);
    routes.route_layer(from_fn(move |request: Request, next: Next| async move {
        let path = request
            .extensions()
            .get::<MatchedPath>()
            .filter(|_| !is_shared);
        match path.and_then(|path| undescribed(request.method(), path.as_str())) {
            Some(rejection) => rejection.into_response(),
            None => next.run(request).await,
        }
    }))
}

/// Declares the routes below `/api/v1`.
fn api_routes() -> ApiRoutes<()> {
    ApiRoutes::new().route(
        Operation::new::<Map<String, Value>>(
            "getDescription",
            "openapi.json",
            Access::Public,
            "This description",
        ),
        description,
    )
}

async fn description() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], DESCRIPTION.as_str())
}

fn undescribed(method: &Method, path: &str) -> Option<Rejection> {
    let path = path.strip_prefix("/api/v1/")?;
    let method = if method == Method::HEAD {
        "GET"
    } else {
        method.as_str()
    };
    let mut operations = OPERATIONS
        .iter()
        .filter(|operation| operation.path == path)
        .peekable();
    let status = match operations.peek() {
        Some(_) => StatusCode::METHOD_NOT_ALLOWED,
        None => StatusCode::NOT_IMPLEMENTED,
    };
    let is_described = operations.any(|operation| operation.method == method);
    (!is_described).then(|| Rejection::new(status, format!("{OPENAPI} has no such operation")))
}

fn describe() -> String {
    let settings = SchemaSettings::draft2020_12().for_serialize();
    let settings =
        settings.with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut schemas = settings.into_generator();
    let mut paths = BTreeMap::<_, BTreeMap<_, _>>::new();
    for operation in OPERATIONS.iter() {
        let methods = paths.entry(operation.full_path()).or_default();
        methods.insert(
            operation.method.to_lowercase(),
            operation::describe(operation, &mut schemas),
        );
    }
    let mut description = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "spanmill",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "The admin listener (port 3201) has all operations, and requires the role `admin` for all \
                tenants. Each operation names the role that it requires on the HTTP API (port 3200). Without \
                `authentication` in the configuration, no credential is needed. Later versions may add fields.",
        },
        "security": [{"bearer": []}, {"basic": []}, {"certificate": []}, {}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "bearer": {"type": "http", "scheme": "bearer"},
                "basic": {"type": "http", "scheme": "basic"},
                "certificate": {"type": "mutualTLS"},
            },
            "responses": operation::common_errors(),
            "schemas": schemas.take_definitions(true),
        },
    });
    flatten_enums(&mut description);
    format!("{description:#}\n")
}

/// Rewrites each `oneOf` of constant strings as an `enum`, and moves their meanings to its description. Clients
/// from openapi-python-client accept only the first constant of a `oneOf`.
fn flatten_enums(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(flatten_enums),
        Value::Object(fields) => {
            fields.values_mut().for_each(flatten_enums);
            if let Some((names, meanings)) = fields.get("oneOf").and_then(constants) {
                let own = fields.get("description").and_then(Value::as_str);
                let text = format!("{}\n\n{meanings}", own.unwrap_or_default());
                fields.retain(|key, _| key != "oneOf");
                fields.insert("description".to_owned(), text.trim().into());
                fields.insert("type".to_owned(), "string".into());
                fields.insert("enum".to_owned(), names.into());
            }
        }
        _ => {}
    }
}

/// Returns the strings of a `oneOf`, and a list of their meanings; `None` if it has other variants.
fn constants(variants: &Value) -> Option<(Vec<String>, String)> {
    let (mut names, mut meanings) = (Vec::new(), Vec::new());
    for variant in variants.as_array()? {
        let name = variant.get("const")?.as_str()?;
        let meaning = variant.get("description").and_then(Value::as_str);
        meanings.extend(meaning.map(|meaning| format!("- `{name}`: {meaning}")));
        names.push(name.to_owned());
    }
    Some((names, meanings.join("\n")))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::routing::any;
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn only_described_routes_below_api_v1_are_served() {
        for (method, path, want) in [
            ("GET", "/api/v1/services", 200),
            ("HEAD", "/api/v1/services", 200),
            ("DELETE", "/api/v1/services", 405),
            ("GET", "/api/v1/new", 501),
            ("GET", "/new", 200),
        ] {
            let routes = with_description(Router::new().route(path, any(async || ())), "");
            let request = Request::builder()
                .method(method)
                .uri(path)
                .body(Body::empty());
            let response = routes.oneshot(request.unwrap()).await.unwrap();
            assert_eq!(response.status(), want, "{method} {path}");
        }
    }

    #[test]
    fn choices_of_strings_are_enums_with_their_meanings() {
        assert!(!DESCRIPTION.contains(r#""const":"#));
        assert!(DESCRIPTION.contains("- `write`: Pushing spans."));
    }
}
