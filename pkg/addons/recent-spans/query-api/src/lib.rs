//! Tempo's HTTP API for TraceQL: metrics, searches and traces, as Grafana asks for them.
//!
//! ```text
//! *_routes ──▶ span_queries ──▶ questions ──▶ span_store on this node
//!                           └──▶ the same on the other generators of the cluster
//! ```

pub mod config;
mod error;
mod grpc;
mod json_object;
mod metrics_routes;
mod other_generators;
mod parameters;
pub mod questions;
mod result_json;
mod search_routes;
pub mod span_queries;
mod times;
mod trace_json;
mod trace_routes;

use std::io::{BufWriter, Write};

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use model::TenantId;
use serde::Serialize;
use serde_json::json;
use server::request_job::streamed;
use server::tenancy::TenantError;
use server::{Access, Route, RouteTable, Tenancy};
use telemetry::Expected as _;

pub use self::error::QueryError;
pub use self::other_generators::{
    FormerGenerator, GeneratorResponse, OtherGenerators, StoppedGenerator,
};
pub use self::parameters::check_graph;
pub use self::trace_routes::parse_trace_id;

use self::parameters::Parameters;
use self::span_queries::SpanQueries;

/// The version of Tempo whose API this is. Grafana enables features based on it.
const TEMPO_VERSION: &str = "2.10.8";

const JSON: &str = "application/json";

/// The header with the reason why a result is incomplete, for responses whose format has no field for it.
const INCOMPLETE_HEADER: &str = "spanmill-incomplete";

/// The longest reason in that header, in bytes. Proxies reject long headers.
const MAX_NOTICE_BYTES: usize = 1_000;

/// The state of the routes. Their requests must run as jobs, see [`server::request_job`].
#[derive(Clone, Debug)]
pub struct TraceqlApi {
    /// Runs the queries.
    pub queries: SpanQueries,
    /// Finds the tenants of a request.
    pub tenancy: Tenancy,
}

/// A request over HTTP or gRPC. Its methods run the queries; HTTP handlers take it as an argument.
struct ApiRequest {
    queries: SpanQueries,
    tenants: Vec<TenantId>,
    headers: HeaderMap,
    parameters: Parameters,
}

/// The result of an HTTP handler.
type HttpResult = Result<Response, QueryError>;

impl TraceqlApi {
    /// Returns the routes below a prefix.
    pub fn routes(self, prefix: &str) -> Router {
        Self::route_table(prefix).router.with_state(self)
    }

    /// Declares the routes, without their prefix.
    pub fn declared_routes() -> Vec<Route> {
        Self::route_table("").routes
    }

    fn route_table(prefix: &str) -> RouteTable<Self> {
        use {metrics_routes as metrics, search_routes as search, trace_routes as trace};
        let access = Access::MultiTenantSpanReader;
        // As in Tempo, the method does not matter, but the body of a form is ignored.
        let any = |path| Route::any(&format!("{prefix}{path}"), access);
        // Grafana's connection test has the same access, so that it fails with a wrong credential.
        let get = |path| Route::get(&format!("{prefix}{path}"), access);
        RouteTable::default()
            .route(any("/api/metrics/query_range"), metrics::query_range)
            .route(any("/api/metrics/query"), metrics::query_instant)
            .route(any("/api/metrics/summary"), metrics::summary)
            .route(any("/api/search"), search::search)
            .route(any("/api/search/tags"), search::tag_names)
            .route(any("/api/v2/search/tags"), search::scoped_tag_names)
            .route(any("/api/search/tag/{*rest}"), search::tag_values)
            .route(any("/api/v2/search/tag/{*rest}"), search::typed_tag_values)
            .route(any("/api/traces/{id}"), trace::trace)
            .route(any("/api/v2/traces/{id}"), trace::trace_with_status)
            .route(get("/api/echo"), async || "echo\n")
            .route(get("/api/status/buildinfo"), build_information)
    }

    /// Returns a request with its tenants, and without parameters.
    fn request(&self, parts: &Parts) -> Result<ApiRequest, QueryError> {
        let tenants = self.tenancy.several(&parts.uri, &parts.headers)?;
        if tenants.len() > 1 && !self.queries.limits().multi_tenant_queries_enabled {
            return Err(TenantError::Ambiguous.into());
        }
        Ok(ApiRequest {
            queries: self.queries.clone(),
            tenants,
            headers: parts.headers.clone(),
            parameters: Parameters::default(),
        })
    }
}

impl ApiRequest {
    /// Returns whether the spans of any tenant are stored. Requests that Grafana repeats by itself get an
    /// empty response if not, so that it shows no errors.
    fn has_spans(&self) -> bool {
        self.tenants.iter().any(|it| self.queries.stores(it))
    }

    /// Responds with JSON that is written while the client reads it.
    fn json(
        &self,
        write: impl FnOnce(&mut BufWriter<&mut dyn Write>) -> serde_json::Result<()> + Send + 'static,
    ) -> Response {
        streamed(&self.headers, JSON, |out| {
            // The serializer writes a few bytes at a time.
            let mut out = BufWriter::new(out);
            write(&mut out)?;
            out.flush()
        })
    }
}

impl FromRequestParts<TraceqlApi> for ApiRequest {
    type Rejection = QueryError;

    async fn from_request_parts(parts: &mut Parts, api: &TraceqlApi) -> Result<Self, QueryError> {
        let mut request = api.request(parts)?;
        request.parameters = Parameters::of(&parts.uri)?;
        Ok(request)
    }
}

/// Adds the reason why the result is incomplete, if there is one.
fn with_notice(mut response: Response, incomplete: Option<&str>) -> Response {
    let header = |reason: &str| {
        let printable = reason.bytes().filter(|byte| (b' '..=b'~').contains(byte));
        HeaderValue::try_from(Vec::from_iter(printable.take(MAX_NOTICE_BYTES))).ok()
    };
    if let Some(reason) = incomplete.and_then(header) {
        response.headers_mut().insert(INCOMPLETE_HEADER, reason);
    }
    response
}

/// Returns items until the job stops, which discards the response. A result can refer to one long text many times, so
/// its converted form can be much larger.
fn until_stopped<T>(items: &[T]) -> impl Iterator<Item = &T> {
    items.iter().take_while(|_| scheduler::checkpoint().is_ok())
}

/// Writes a value as JSON. That fails only for maps with non-string keys, which no response has.
fn to_json(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).ok();
    text.expected().unwrap_or_default()
}

/// The build information of the Tempo version whose API this is. `/status/version` has spanmill's own.
async fn build_information() -> impl IntoResponse {
    Json(json!({
        "version": TEMPO_VERSION,
        "revision": format!("v{TEMPO_VERSION}"),
        "branch": "HEAD",
        "buildUser": "",
        "buildDate": "",
        "goVersion": "go1.26.3",
    }))
}
