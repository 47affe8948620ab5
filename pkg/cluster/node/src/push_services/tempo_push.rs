//! Receives spans by Tempo's protocol (`tempopb.MetricsGenerator/PushSpans`), from Tempo's
//! distributors and clients that push as they do.

use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use generator::Generator;
use http::request::Parts;
use http::{HeaderMap, Response};
use model::{Push, PushError, PushSpans as _, TenantId};
use otlp::Request as OtlpRequest;
use server::grpc::{MessageBody, call_routes, unary};
use server::memory_budget::INITIAL_RESERVATION_BYTES;
use server::{Access, DeclaredRouter, MemoryBudget, RequestMemory, Route, Tenancy};
use tonic::body::Body as GrpcBody;
use tonic::{Code, Status};

use crate::cluster::TenantDirectory;

/// The metadata key with which a client asks for no metrics. Its value does not matter.
const NO_METRICS: &str = "no-generate-metrics";
/// The gRPC service of [`tempo_push_routes`].
pub const PUSH_SERVICE: &str = "tempopb.MetricsGenerator";
const PUSH_SPANS: &str = "/tempopb.MetricsGenerator/PushSpans";

/// Declares the method. Its clients are no nodes of this cluster.
pub(super) fn declared_route() -> Route {
    Route::any(PUSH_SPANS, Access::TenantWriter)
}

/// Returns the gRPC service as routes for the internal listener. Pushes reserve memory from `budget`.
pub fn tempo_push_routes(
    generator: Generator,
    directory: Option<TenantDirectory>,
    tenancy: Tenancy,
    max_message_bytes: usize,
    budget: MemoryBudget,
) -> DeclaredRouter {
    let service = PushService {
        generator,
        directory,
        tenancy,
        budget,
    };
    call_routes([declared_route()], max_message_bytes, move |parts, body| {
        service.clone().call(parts, body)
    })
}

#[derive(Clone, Debug)]
struct PushService {
    generator: Generator,
    directory: Option<TenantDirectory>,
    tenancy: Tenancy,
    budget: MemoryBudget,
}

impl PushService {
    async fn call(self, parts: Parts, body: MessageBody<Body>) -> Response<GrpcBody> {
        let arrived = Instant::now();
        // The tenant is needed before the body is read, because the memory is reserved for it.
        let tenant = match self.tenancy.tenant(&parts.headers) {
            Ok(tenant) => tenant,
            Err(error) => return error.grpc_status().into_http(),
        };
        // Reserved until the push has ended. Reading the body raises the reservation.
        let memory = parts.extensions.get::<RequestMemory>().cloned();
        let memory = memory.unwrap_or_default();
        // If the budget is exhausted, reading discards the message and fails.
        let _ = memory.reserve(&self.budget, &tenant, INITIAL_RESERVATION_BYTES);
        unary(body, |message| {
            self.push(tenant, &parts.headers, message, arrived)
        })
        .await
    }

    async fn push(
        &self,
        tenant: TenantId,
        headers: &HeaderMap,
        request: Bytes,
        arrived: Instant,
    ) -> Result<Bytes, Status> {
        let skip_metrics = headers.contains_key(NO_METRICS) || skips_metrics(&request)?;
        let push = Push {
            tenant: tenant.clone(),
            request,
            skip_metrics,
        };
        let outcome = self.generator.push(push).await.map_err(status)?;
        if let Some(directory) = &self.directory {
            let expires_in = grpc_timeout(headers).unwrap_or(Duration::MAX);
            directory
                .until_visible(&self.generator, &tenant, arrived, expires_in)
                .await;
        }
        if outcome.rejected_spans > 0 {
            tracing::debug!(
                %tenant,
                spans = outcome.rejected_spans,
                reason = outcome.message,
                "rejected spans of a push"
            );
        }
        // PushResponse has no fields.
        Ok(Bytes::new())
    }
}

/// Returns the timeout of a call. See <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.
fn grpc_timeout(headers: &HeaderMap) -> Option<Duration> {
    let mut text = headers.get("grpc-timeout")?.to_str().ok()?.chars();
    let unit = match text.next_back()? {
        'H' => Duration::from_secs(3600),
        'M' => Duration::from_secs(60),
        'S' => Duration::from_secs(1),
        'm' => Duration::from_millis(1),
        'u' => Duration::from_micros(1),
        'n' => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(text.as_str().parse().ok()?)
}

fn skips_metrics(request: &[u8]) -> Result<bool, Status> {
    OtlpRequest::new(request)
        .skip_metrics_generation()
        .map_err(|error| {
            Status::invalid_argument(format!("request is not a PushSpansRequest: {error}"))
        })
}

fn status(error: PushError) -> Status {
    match &error {
        PushError::Malformed { .. } => Status::new(Code::InvalidArgument, error.to_string()),
        PushError::Unavailable { retry_after, .. } | PushError::Incomplete { retry_after, .. } => {
            server::error_response::retry_info(Status::unavailable(error.to_string()), *retry_after)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_of_a_call_is_a_number_with_a_unit() {
        for (text, micros) in [
            ("4999870u", Some(4_999_870)),
            ("2S", Some(2_000_000)),
            ("5", None),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", text.parse().unwrap());
            assert_eq!(grpc_timeout(&headers), micros.map(Duration::from_micros));
        }
    }
}
