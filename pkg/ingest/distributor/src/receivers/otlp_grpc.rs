//! The receiver for OTLP over gRPC.
//!
//! Source: <https://opentelemetry.io/docs/specs/otlp/#otlpgrpc>.

use std::sync::Arc;

use axum::body::Body;
use axum::middleware::from_fn_with_state;
use axum::routing::any;
use http::Response;
use http::request::Parts;
use prost::Message;
use server::grpc::{Health, MessageBody, accept_call, call_routes, limit_messages};
use server::{DeclaredRouter, DirectRoute, Route};
use tonic::Status;
use tonic::body::Body as GrpcBody;

use super::intake::{Format, Incoming};
use super::{call_response, response, writer_route};
use crate::Distributor;
use crate::config::GrpcReceiverConfig;
use crate::error::ReceiveError;
use crate::metrics::Receiver;

const SERVICE: &str = "opentelemetry.proto.collector.trace.v1.TraceService";
const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const EXPORT_METRICS: &str = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
const EXPORT_LOGS: &str = "/opentelemetry.proto.collector.logs.v1.LogsService/Export";
const HEALTH: &str = "grpc.health.v1.Health";
const REFLECTION_V1: &str = "grpc.reflection.v1.ServerReflection";
const REFLECTION_V1_ALPHA: &str = "grpc.reflection.v1alpha.ServerReflection";

impl Distributor {
    /// Returns `Export` as a direct route.
    pub fn grpc_export(&self, config: &GrpcReceiverConfig) -> DirectRoute {
        let (distributor, limit) = (Arc::new(self.clone()), config.max_message_bytes());
        DirectRoute::new(EXPORT, move |request| {
            let distributor = Arc::clone(&distributor);
            accept_call(request, limit, |parts, body| {
                export(distributor, parts, body)
            })
        })
    }

    /// Declares the routes of the OTLP/gRPC port.
    pub fn declared_grpc_routes() -> Vec<Route> {
        [EXPORT, EXPORT_METRICS, EXPORT_LOGS]
            .map(writer_route)
            .into_iter()
            .chain([SERVICE, REFLECTION_V1, REFLECTION_V1_ALPHA].map(service_route))
            .chain([Health::declared_route()])
            .collect()
    }

    /// Returns the routes of the OTLP/gRPC port: `TraceService`, and gRPC's health and reflection
    /// services.
    pub fn grpc_router(&self, config: &GrpcReceiverConfig, health: &Health) -> DeclaredRouter {
        let mut routes = DeclaredRouter::default().fallback(unknown_service);
        let v1 = reflection(REFLECTION_V1).build_v1();
        let v1alpha = reflection(REFLECTION_V1_ALPHA).build_v1alpha();
        match (v1, v1alpha) {
            (Ok(v1), Ok(v1alpha)) => {
                routes = routes
                    .service(service_route(REFLECTION_V1), v1)
                    .service(service_route(REFLECTION_V1_ALPHA), v1alpha);
            }
            (Err(error), _) | (_, Err(error)) => {
                tracing::warn!(%error, "grpc reflection is not available");
            }
        }
        let (distributor, limit) = (Arc::new(self.clone()), config.max_message_bytes());
        let export = move |parts, body| export(Arc::clone(&distributor), parts, body);
        routes
            .route(service_route(SERVICE), any(unknown))
            .layer(from_fn_with_state(limit, limit_messages))
            .route(
                writer_route(EXPORT_METRICS),
                any(async || not_traces("metrics")),
            )
            .route(writer_route(EXPORT_LOGS), any(async || not_traces("logs")))
            .merge(call_routes([writer_route(EXPORT)], limit, export))
            .merge(health.router(&[SERVICE]))
    }
}

async fn export(
    distributor: Arc<Distributor>,
    parts: Parts,
    body: MessageBody<Body>,
) -> Response<GrpcBody> {
    let incoming = Incoming::grpc(parts, body);
    let result = distributor.receive(Receiver::OtlpGrpc, incoming, Ok(Format::Otlp));
    call_response(result.await, |outcome| response(outcome).encode_to_vec())
}

/// Declares all methods of a service.
fn service_route(name: &str) -> Route {
    writer_route(&format!("/{name}/{{*rest}}"))
}

async fn unknown_service() -> Response<GrpcBody> {
    Status::unimplemented("").into_http()
}

async fn unknown() -> Response<GrpcBody> {
    Status::unimplemented("TraceService has only Export").into_http()
}

/// Answers like any service that does not exist, with advice.
fn not_traces(signal: &'static str) -> Response<GrpcBody> {
    Status::unimplemented(ReceiveError::NotTraces { signal }.to_string()).into_http()
}

fn reflection(own_name: &str) -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        // Only these, as the descriptors also have services that this port does not serve.
        .with_service_name(SERVICE)
        .with_service_name(HEALTH)
        .with_service_name(own_name)
}
