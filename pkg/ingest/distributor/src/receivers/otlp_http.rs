//! The receiver for OTLP over HTTP, in protobuf and JSON.
//!
//! Source: <https://opentelemetry.io/docs/specs/otlp/#otlphttp>.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, header};
use prost::Message;
use proto::otlp::collector::ExportTraceServiceResponse;
use serde_json::json;
use server::error_response::MediaType;
use server::{DeclaredRouter, DirectRoute, Route};

use super::intake::{Format, Incoming};
use super::{BodyLimits, content_type, media_type, response, writer_route};
use crate::Distributor;
use crate::config::HttpReceiverConfig;
use crate::error::ReceiveError;
use crate::metrics::Receiver;

struct HttpState {
    distributor: Distributor,
    body: BodyLimits,
    path: String,
}

impl Distributor {
    /// Returns `POST` to the path for traces as a direct route; `None` with CORS, which needs the router.
    pub fn http_export(&self, config: &HttpReceiverConfig) -> Option<DirectRoute> {
        let state = self.http_state(config);
        let export = move |request| traces(State(Arc::clone(&state)), request);
        config
            .cors
            .layer()
            .is_none()
            .then(|| DirectRoute::new(&config.traces_url_path, export))
    }

    fn http_state(&self, config: &HttpReceiverConfig) -> Arc<HttpState> {
        Arc::new(HttpState {
            distributor: self.clone(),
            body: BodyLimits {
                max_bytes: config.max_body_bytes(),
                read_timeout: config.body_read_timeout(),
            },
            path: config.traces_url_path.clone(),
        })
    }

    /// Declares the routes of the OTLP/HTTP port.
    pub fn declared_http_routes(traces_path: &str) -> Vec<Route> {
        vec![writer_route(traces_path)]
    }

    /// Returns the routes of the OTLP/HTTP port: POST to the path for traces.
    pub fn http_router(&self, config: &HttpReceiverConfig) -> DeclaredRouter {
        let state = self.http_state(config);
        let router = DeclaredRouter::default()
            .route(writer_route(&state.path), post(traces).fallback(not_post))
            .fallback(unknown_path)
            .with_state(state);
        match config.cors.layer() {
            Some(cors) => router.layer(cors),
            None => router,
        }
    }
}

async fn traces(State(state): State<Arc<HttpState>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let media_type = otlp_media_type(&parts.headers);
    let format = match media_type {
        Some(MediaType::Protobuf) => Ok(Format::Otlp),
        Some(MediaType::Json) => Ok(Format::OtlpJson),
        None => Err(ReceiveError::UnsupportedMediaType {
            accepted: "application/x-protobuf, application/json",
            content_type: content_type(&parts.headers),
        }),
    };
    let incoming = Incoming::http(parts, body, state.body);
    let result = state
        .distributor
        .receive(Receiver::OtlpHttp, incoming, format);
    match result.await {
        Ok(outcome) => success_response(&response(outcome), media_type.unwrap_or(MediaType::Json)),
        Err(error) => error_response(&error, media_type),
    }
}

async fn not_post(headers: HeaderMap) -> Response {
    let mut response = error_response(&ReceiveError::MethodNotAllowed, otlp_media_type(&headers));
    response
        .headers_mut()
        .insert(header::ALLOW, HeaderValue::from_static("POST"));
    response
}

async fn unknown_path(State(state): State<Arc<HttpState>>, mut request: Parts) -> Response {
    // SDKs append the signal's path to their endpoint, which may have a path of its own.
    let error = match request.uri.path().rsplit_once("/v1/") {
        Some((_, "metrics")) => ReceiveError::NotTraces { signal: "metrics" },
        Some((_, "logs")) => ReceiveError::NotTraces { signal: "logs" },
        _ => ReceiveError::UnknownPath {
            traces: state.path.clone(),
        },
    };
    state
        .distributor
        .record_wrong_path(Receiver::OtlpHttp, &mut request, &error);
    error_response(&error, otlp_media_type(&request.headers))
}

fn success_response(response: &ExportTraceServiceResponse, media_type: MediaType) -> Response {
    let body = match media_type {
        MediaType::Protobuf => response.encode_to_vec(),
        MediaType::Json => to_json(response).into_bytes(),
    };
    let content_type = HeaderValue::from_static(media_type.as_str());
    ([(header::CONTENT_TYPE, content_type)], Body::from(body)).into_response()
}

/// Returns an error response: a `google.rpc.Status` in the media type of the request. For other
/// media types it is JSON, since the client is probably not an exporter, and people can read that.
fn error_response(error: &ReceiveError, media_type: Option<MediaType>) -> Response {
    error
        .failure()
        .to_http(error.http_status(), media_type.unwrap_or(MediaType::Json))
}

fn to_json(response: &ExportTraceServiceResponse) -> String {
    let Some(partial) = &response.partial_success else {
        return "{}".to_owned();
    };
    // Protobuf's JSON mapping writes 64-bit integers as strings.
    json!({"partialSuccess": {
        "rejectedSpans": partial.rejected_spans.to_string(),
        "errorMessage": partial.error_message,
    }})
    .to_string()
}

/// Returns the media type of a request; `None` if it is not one of OTLP.
fn otlp_media_type(headers: &HeaderMap) -> Option<MediaType> {
    let media_type = media_type(headers);
    [MediaType::Protobuf, MediaType::Json]
        .into_iter()
        .find(|known| media_type == known.as_str())
}
