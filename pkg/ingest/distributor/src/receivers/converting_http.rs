//! The common part of the HTTP receivers for Zipkin and Jaeger: they convert a request to OTLP, and
//! respond with plain text.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use http::request::Parts;
use http::{StatusCode, header};
use server::{CorsConfig, DeclaredRouter};

use super::intake::{Format, Incoming};
use super::{BodyLimits, writer_route};
use crate::Distributor;
use crate::error::ReceiveError;
use crate::metrics::Receiver;

/// An HTTP receiver that converts requests. `choose_conversion` selects the conversion by the
/// headers and path of a request, before its body is read.
pub(super) struct ConvertingHttpReceiver {
    pub(super) distributor: Distributor,
    pub(super) receiver: Receiver,
    /// The paths for spans. Errors for unknown paths name the last one.
    pub(super) paths: &'static [&'static str],
    pub(super) body: BodyLimits,
    pub(super) choose_conversion: Box<ChooseConversion>,
}

type ChooseConversion = dyn Fn(&Parts) -> Result<Format, ReceiveError> + Send + Sync;

impl ConvertingHttpReceiver {
    /// Returns the routes: POST to each path.
    pub(super) fn router(self, cors: &CorsConfig) -> DeclaredRouter {
        let mut router = DeclaredRouter::default();
        for path in self.paths {
            router = router.route(writer_route(path), post(spans).fallback(not_post));
        }
        let router = router.fallback(unknown_path).with_state(Arc::new(self));
        match cors.layer() {
            Some(cors) => router.layer(cors),
            None => router,
        }
    }
}

/// Responds with 202 and a message for people. Neither protocol has a field for the number of
/// rejected spans.
async fn spans(State(http): State<Arc<ConvertingHttpReceiver>>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let format = (http.choose_conversion)(&parts);
    let incoming = Incoming::http(parts, body, http.body);
    match http
        .distributor
        .receive(http.receiver, incoming, format)
        .await
    {
        Ok(outcome) => (StatusCode::ACCEPTED, outcome.message).into_response(),
        Err(error) => error_response(&error),
    }
}

async fn not_post() -> Response {
    let response = error_response(&ReceiveError::MethodNotAllowed);
    ([(header::ALLOW, "POST")], response).into_response()
}

async fn unknown_path(
    State(http): State<Arc<ConvertingHttpReceiver>>,
    mut request: Parts,
) -> Response {
    let traces = http.paths.last().copied().unwrap_or_default().to_owned();
    let error = ReceiveError::UnknownPath { traces };
    http.distributor
        .record_wrong_path(http.receiver, &mut request, &error);
    error_response(&error)
}

fn error_response(error: &ReceiveError) -> Response {
    let failure = error.failure();
    failure.with_retry_after((error.http_status(), failure.message.clone()).into_response())
}
