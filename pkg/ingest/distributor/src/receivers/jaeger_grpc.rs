//! The receiver for Jaeger over gRPC.
//!
//! Source: <https://github.com/jaegertracing/jaeger-idl/blob/main/proto/api_v2/collector.proto>.

use axum::body::Body;
use axum::middleware::from_fn_with_state;
use axum::routing::post;
use http::Response;
use http::request::Parts;
use server::grpc::{Health, MessageBody, accept_call, limit_messages};
use server::{DeclaredRouter, Route};
use tonic::Status;
use tonic::body::Body as GrpcBody;

use super::intake::{Format, Incoming};
use super::{call_response, writer_route};
use crate::Distributor;
use crate::config::JaegerGrpcConfig;
use crate::conversion::jaeger;
use crate::metrics::Receiver;

const SERVICE: &str = "jaeger.api_v2.CollectorService";
const POST_SPANS: &str = "/jaeger.api_v2.CollectorService/PostSpans";

impl Distributor {
    /// Declares the routes of Jaeger's gRPC port.
    pub fn declared_jaeger_grpc_routes() -> Vec<Route> {
        vec![writer_route(POST_SPANS), Health::declared_route()]
    }

    /// Returns the routes of Jaeger's gRPC port: `CollectorService` and the gRPC health service.
    pub fn jaeger_grpc_router(&self, config: &JaegerGrpcConfig, health: &Health) -> DeclaredRouter {
        let (distributor, limit) = (self.clone(), config.max_message_bytes());
        let handle = |parts, body| post_spans(distributor, parts, body);
        DeclaredRouter::default()
            .fallback(unknown)
            .layer(from_fn_with_state(limit, limit_messages))
            .route(
                writer_route(POST_SPANS),
                post(move |call| accept_call(call, limit, handle)),
            )
            .merge(health.router(&[SERVICE]))
    }
}

async fn post_spans(
    distributor: Distributor,
    parts: Parts,
    body: MessageBody<Body>,
) -> Response<GrpcBody> {
    let format = Format::Converted(
        "Jaeger protobuf",
        Box::new(|body, _| jaeger::post_spans(body)),
    );
    let incoming = Incoming::grpc(parts, body);
    let result = distributor.receive(Receiver::JaegerGrpc, incoming, Ok(format));
    // A PostSpansResponse has no fields.
    call_response(result.await, |_| Vec::new())
}

async fn unknown() -> Response<GrpcBody> {
    Status::unimplemented("CollectorService has only PostSpans").into_http()
}
