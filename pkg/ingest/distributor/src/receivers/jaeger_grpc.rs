//! The receiver for Jaeger over gRPC.
//!
//! Source: <https://github.com/jaegertracing/jaeger-idl/blob/main/proto/api_v2/collector.proto>.

use std::time::Instant;

use axum::body::Body;
use axum::middleware::from_fn_with_state;
use axum::routing::post;
use bytes::Bytes;
use http::Response;
use http::request::Parts;
use server::grpc::{Health, MessageBody, accept_call, limit_messages};
use server::{DeclaredRouter, RequestMemory, Route};
use tonic::Status;
use tonic::body::Body as GrpcBody;

use super::{conversion_error, convert_request, writer_route};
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
    let (receiver, started) = (Receiver::JaegerGrpc, Instant::now());
    let convert = async |message, memory: RequestMemory| {
        let to_error = conversion_error("Jaeger protobuf");
        let converted = convert_request(message, &memory, jaeger::post_spans, to_error);
        converted.await.map(Bytes::from)
    };
    let result = distributor.receive_call(receiver, parts, body, convert);
    // A PostSpansResponse has no fields.
    distributor.finish_call(receiver, result.await, started, |_| Vec::new())
}

async fn unknown() -> Response<GrpcBody> {
    Status::unimplemented("CollectorService has only PostSpans").into_http()
}
