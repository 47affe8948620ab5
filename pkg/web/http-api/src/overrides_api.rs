//! `/api/overrides`: the API through which tenants change their own settings.

mod change_rate_limit;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use ::overrides::UserOverridesError;
use axum::Router;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::header::{CONTENT_TYPE, ETAG, IF_MATCH, RETRY_AFTER, WARNING};
use axum::http::{HeaderMap, Method, Request, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::routing::any;
use document_store::{IfMatch, MAX_DOCUMENT_BYTES, Version};
use model::TenantId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use server::body_reader::BODY_READ_TIMEOUT;
use server::{Access, Route, RouteTable, Tenancy, read_body};
use telemetry::{Expected as _, LogThrottle};
use tenant_store::{Change, Changed, StoredOverrides, UserOverrides};

use self::change_rate_limit::{BURST, ChangePermit, ChangeRateLimiter};
use crate::rejection::Rejection;
use crate::request_origin::RequestOrigin;

const PATH: &str = "/api/overrides";

const NOT_ENABLED: &str = "the overrides API is disabled: \
                           overrides.user_configurable_overrides.enabled is false\n";

/// `Retry-After` in seconds if the store fails.
pub(crate) const RETRY_SECONDS: &str = "5";

/// Minimum interval between log lines about a failing store, because clients retry.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum length of the warnings in the headers of a response, in bytes. Proxies limit all headers, often to 4 KiB.
const MAX_WARNING_BYTES: usize = 2_048;

/// Changes tenants' own settings, for the API and for the form. Clones share the limit on the rate.
#[derive(Clone, Debug)]
pub struct OverridesApi {
    pub(crate) overrides: UserOverrides,
    tenancy: Tenancy,
    rate_limiter: Arc<Mutex<ChangeRateLimiter>>,
    failures: Arc<LogThrottle>,
}

/// The query of a request.
#[derive(Debug, Deserialize)]
struct ApiQuery {
    /// `api` (default) shows what the tenant set, `merged` the settings in force, and `explain`
    /// those with the layer of each value.
    #[serde(default)]
    scope: String,
    /// Whether the request may set what the runtime file also sets.
    #[serde(default, rename = "skip-conflicting-overrides-check")]
    skip_conflicting_overrides_check: bool,
    /// The reason for a change, for the history.
    #[serde(default)]
    comment: String,
}

/// Returns the routes below a prefix. Without `api`, they respond that the API is disabled.
pub fn routes(prefix: &str, api: Option<OverridesApi>) -> Router {
    let path = format!("{prefix}{PATH}");
    match api {
        None => Router::new().route(&path, any(async || (StatusCode::NOT_FOUND, NOT_ENABLED))),
        Some(api) => route_table(&path).router.with_state(api),
    }
}

/// Declares the routes, without their prefix.
pub(crate) fn declared_routes() -> Vec<Route> {
    route_table(PATH).routes
}

fn route_table(path: &str) -> RouteTable<OverridesApi> {
    RouteTable::default()
        .get(path, Access::TenantReader, show)
        .post(path, Access::TenantAdmin, change)
        .route(Route::new(Method::PATCH, path, Access::TenantAdmin), change)
        .route(
            Route::new(Method::DELETE, path, Access::TenantAdmin),
            change,
        )
}

impl OverridesApi {
    /// Creates the API.
    pub fn new(overrides: UserOverrides, tenancy: Tenancy) -> Self {
        Self {
            overrides,
            tenancy,
            rate_limiter: Arc::default(),
            failures: Arc::new(LogThrottle::new(FAILURE_LOG_INTERVAL)),
        }
    }

    /// Returns the permit for a change, or the time to wait and the reason.
    pub(crate) fn permit(&self, tenant: &TenantId) -> Result<ChangePermit, (Duration, Rejection)> {
        ChangePermit::take(&self.rate_limiter, tenant).map_err(|wait| {
            let why =
                format!("this tenant may make {BURST} changes at once, and then one a second");
            (wait, Rejection::new(StatusCode::TOO_MANY_REQUESTS, why))
        })
    }

    /// Responds with a tenant's own settings. Clients send the body back, so the warnings are headers.
    fn own_settings(&self, tenant: &TenantId, stored: &StoredOverrides) -> Response {
        let warnings = warning_headers(&self.warnings(tenant)).into_iter();
        let body = document(Some(&stored.version), stored.document.as_json());
        (AppendHeaders(warnings.map(|text| (WARNING, text))), body).into_response()
    }

    pub(crate) fn warnings(&self, tenant: &TenantId) -> Vec<String> {
        let warnings = self.overrides.warnings(tenant);
        warnings.iter().map(ToString::to_string).collect()
    }
}

async fn show(
    State(api): State<OverridesApi>,
    Query(query): Query<ApiQuery>,
    headers: HeaderMap,
) -> Result<Response, Rejection> {
    let tenant = api.tenancy.tenant(&headers)?;
    let shown = match query.scope.as_str() {
        "" | "api" => {
            return Ok(match api.overrides.stored(&tenant).await {
                Ok(stored) => api.own_settings(&tenant, &stored),
                Err(error) => error_response(&api.failures, &tenant, &error),
            });
        }
        "merged" => api.overrides.merged(&tenant),
        "explain" => api.overrides.explained(&tenant).map(|(settings, version)| {
            let warnings = api.warnings(&tenant);
            let shown =
                json!({"tenant": tenant.as_str(), "settings": settings, "warnings": warnings});
            (shown, version)
        }),
        _ => {
            return Err(Rejection::bad_request(
                "scope must be one of api, merged, explain",
            ));
        }
    };
    let (shown, version) = shown.map_err(|problems| Rejection::internal(problems.summary()))?;
    Ok(document(version.as_ref(), &shown))
}

async fn change(
    State(api): State<OverridesApi>,
    Query(query): Query<ApiQuery>,
    origin: RequestOrigin,
    request: Request<Body>,
) -> Result<Response, Rejection> {
    let (parts, body) = request.into_parts();
    let tenant = api.tenancy.tenant(&parts.headers)?;
    let if_match = if_match(&parts.headers)?;
    if if_match.is_none() && parts.method != Method::PATCH {
        let error = UserOverridesError::VersionRequired;
        return Ok(error_response(&api.failures, &tenant, &error));
    }
    let change = if parts.method == Method::DELETE {
        Change::Delete
    } else {
        let headers = &parts.headers;
        match read_body(headers, body, MAX_DOCUMENT_BYTES, BODY_READ_TIMEOUT).await {
            Ok(body) if parts.method == Method::POST => Change::Replace(body),
            Ok(body) => Change::Patch(body),
            Err(error) => return Err(Rejection::new(error.http_status(), error)),
        }
    };
    let author = Some(origin.attribution(&query.comment)?);
    let permit = match api.permit(&tenant) {
        Ok(permit) => permit,
        Err((wait, rejection)) => {
            let headers = [(RETRY_AFTER, wait.as_secs_f64().ceil().to_string())];
            return Ok((headers, rejection).into_response());
        }
    };
    let with_conflicts = query.skip_conflicting_overrides_check;
    // The change completes even if the client disconnects, so its log lines are written by a
    // callback.
    let on_written = {
        let (tenant, method) = (tenant.clone(), parts.method.clone());
        move |changed: Option<&Changed>| {
            if changed.is_some() {
                permit.use_up();
            }
            log_change(&tenant, &origin, &method, changed);
        }
    };
    let changed = api.overrides.change(
        &tenant,
        change,
        if_match,
        with_conflicts,
        author,
        on_written,
    );
    Ok(match changed.await {
        Ok(changed) => match changed.now {
            Some(now) => api.own_settings(&tenant, &now),
            None => StatusCode::OK.into_response(),
        },
        Err(error) => error_response(&api.failures, &tenant, &error),
    })
}

/// Parses the header `If-Match`, if there is one.
pub(crate) fn if_match(headers: &HeaderMap) -> Result<Option<IfMatch>, Rejection> {
    let mut values = headers.get_all(IF_MATCH).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    match (value.to_str(), values.next()) {
        (Ok(text), None) => Ok(Some(IfMatch::parse(text))),
        _ => Err(Rejection::bad_request(
            "If-Match must be a single header of printable ASCII",
        )),
    }
}

fn document(version: Option<&Version>, shown: &impl Serialize) -> Response {
    let Some(mut text) = serde_json::to_string_pretty(shown).ok().expected() else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    text.push('\n');
    let tag = version.map(|version| [(ETAG, format!("\"{version}\""))]);
    (tag, [(CONTENT_TYPE, "application/json")], text).into_response()
}

/// Formats warnings as in <https://www.rfc-editor.org/rfc/rfc7234#section-5.5>, in printable ASCII.
fn warning_headers(warnings: &[String]) -> Vec<String> {
    let (mut headers, mut bytes) = (Vec::new(), 0);
    for (index, warning) in warnings.iter().enumerate() {
        let text = warning.replace(|c| !matches!(c, ' '..='~'), "?");
        let header = format!("299 - {text:?}");
        bytes += header.len();
        if bytes > MAX_WARNING_BYTES {
            let more = warnings.len() - index;
            headers.push(format!(r#"299 - "{more} more; scope=explain has all""#));
            break;
        }
        headers.push(header);
    }
    headers
}

fn error_response(
    failures: &LogThrottle,
    tenant: &TenantId,
    error: &UserOverridesError,
) -> Response {
    let status = error.http_status();
    let text = format!("{error}\n");
    if status != StatusCode::SERVICE_UNAVAILABLE {
        return (status, text).into_response();
    }
    if let Some(suppressed) = failures.admit() {
        tracing::warn!(
            %tenant,
            suppressed,
            error = error as &dyn Error,
            "cannot read or store a tenant's own overrides"
        );
    }
    (status, [(RETRY_AFTER, RETRY_SECONDS)], text).into_response()
}

/// Writes an audit log: one line for the request and one for each changed setting. `changed` is `None` if
/// the store failed during the write.
pub(crate) fn log_change(
    tenant: &TenantId,
    origin: &RequestOrigin,
    method: &Method,
    changed: Option<&Changed>,
) {
    let Some(changed) = changed else {
        tracing::info!(
            %tenant,
            credential = origin.credential(),
            peer = origin.peer(),
            %method,
            "a tenant may have changed its overrides"
        );
        return;
    };
    let version = |version: Option<&Version>| version.map_or("none".to_owned(), Version::to_string);
    tracing::info!(
        %tenant,
        credential = origin.credential(),
        peer = origin.peer(),
        %method,
        changes = changed.changes.len(),
        version_before = version(changed.before.as_ref()),
        version = version(changed.now.as_ref().map(|now| &now.version)),
        "a tenant changed its overrides"
    );
    let value = |value: &Option<Value>| value.as_ref().map_or("unset".to_owned(), Value::to_string);
    for change in &changed.changes {
        tracing::info!(
            %tenant,
            setting = change.path,
            before = value(&change.before),
            now = value(&change.after),
            "a tenant's setting changed"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_become_valid_headers_of_limited_length() {
        let long = "x".repeat(MAX_WARNING_BYTES);
        let warnings = ["write \"a\\b\",\r\nnot ä", &long, "short"].map(str::to_owned);
        assert_eq!(
            warning_headers(&warnings),
            [
                r#"299 - "write \"a\\b\",??not ?""#,
                r#"299 - "2 more; scope=explain has all""#
            ]
        );
    }

    #[tokio::test]
    async fn disabled_api_names_its_setting() {
        use tower::ServiceExt;

        let router = routes("/tempo", None);
        for method in [Method::GET, Method::POST, Method::PATCH, Method::DELETE] {
            let request = Request::builder()
                .method(method)
                .uri("/tempo/api/overrides");
            let request = request.body(Body::empty()).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            assert_eq!(response.status(), 404);
            let body = axum::body::to_bytes(response.into_body(), 1 << 20)
                .await
                .unwrap();
            assert_eq!(body, NOT_ENABLED);
        }
    }
}
