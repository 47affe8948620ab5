//! The common part of the HTTP receivers for Zipkin and Jaeger: they convert a request to OTLP, and
//! respond with plain text.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use http::request::Parts;
use http::{StatusCode, header};
use model::{Push, PushOutcome, TenantId};
use server::{CorsConfig, DeclaredRouter};

use super::{BodyLimits, conversion_error, convert_request, skip_metrics, writer_route};
use crate::Distributor;
use crate::conversion::ConversionError;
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

type ChooseConversion = dyn Fn(&Parts) -> Result<Conversion, ReceiveError> + Send + Sync;
type Convert = dyn FnOnce(&[u8]) -> Result<Vec<u8>, ConversionError> + Send;

/// A conversion from a request body to an OTLP request.
pub(super) struct Conversion {
    /// The name of the input format, for errors.
    pub(super) format: &'static str,
    pub(super) convert: Box<Convert>,
}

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

    async fn receive(
        &self,
        tenant: TenantId,
        request: Request,
    ) -> Result<PushOutcome, ReceiveError> {
        let (parts, body) = request.into_parts();
        let Conversion { format, convert } = (self.choose_conversion)(&parts)?;
        let read = self.distributor.read_body(&tenant, &parts, body, self.body);
        let (body, memory) = read.await?;
        let request = convert_request(body, &memory, convert, conversion_error(format)).await?;
        let push = Push {
            tenant,
            request: request.into(),
            skip_metrics: skip_metrics(&parts.headers),
        };
        self.distributor
            .push_from(self.receiver, push, memory)
            .await
    }
}

/// Responds with 202 and a message for people. Neither protocol has a field for the number of
/// rejected spans.
async fn spans(State(http): State<Arc<ConvertingHttpReceiver>>, request: Request) -> Response {
    let started = Instant::now();
    // Before the body is read, so that requests without a valid tenant id cost little.
    let (result, tenant) = match http.distributor.tenancy.tenant(request.headers()) {
        Ok(tenant) => (http.receive(tenant.clone(), request).await, Some(tenant)),
        Err(error) => (Err(error.into()), None),
    };
    http.distributor
        .count_request(http.receiver, tenant.as_ref(), &result, started);
    match result {
        Ok(outcome) => (StatusCode::ACCEPTED, outcome.message).into_response(),
        Err(error) => error_response(&error),
    }
}

async fn not_post() -> Response {
    let response = error_response(&ReceiveError::MethodNotAllowed);
    ([(header::ALLOW, "POST")], response).into_response()
}

async fn unknown_path(State(http): State<Arc<ConvertingHttpReceiver>>, request: Parts) -> Response {
    let traces = http.paths.last().copied().unwrap_or_default().to_owned();
    let error = ReceiveError::UnknownPath { traces };
    http.distributor
        .record_wrong_path(http.receiver, &request, &error);
    error_response(&error)
}

fn error_response(error: &ReceiveError) -> Response {
    let failure = error.failure();
    failure.with_retry_after((error.http_status(), failure.message.clone()).into_response())
}
