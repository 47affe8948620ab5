//! The receiver for OTLP over gRPC.
//!
//! Source: <https://opentelemetry.io/docs/specs/otlp/#otlpgrpc>.

use std::convert::Infallible;
use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::Router;
use futures_util::FutureExt as _;
use http::{Request, Response};
use prost::Message;
use server::DirectRoute;
use server::grpc::{Health, SizeLimitLayer};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::service::Routes;
use tower::{Layer as _, Service, ServiceExt as _, service_fn};

use super::response;
use crate::Distributor;
use crate::config::GrpcReceiverConfig;
use crate::metrics::Receiver;

const SERVICE: &str = "opentelemetry.proto.collector.trace.v1.TraceService";
const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
const HEALTH: &str = "grpc.health.v1.Health";

impl Distributor {
    /// Returns `Export` as a direct route.
    pub fn grpc_export(&self, config: &GrpcReceiverConfig) -> DirectRoute {
        let limit = SizeLimitLayer {
            max_message_bytes: config.max_message_bytes(),
        };
        let distributor = Arc::new(self.clone());
        let export = limit.layer(service_fn(move |request| {
            export(Arc::clone(&distributor), request)
        }));
        DirectRoute::new(EXPORT, move |request| {
            export
                .clone()
                .oneshot(request)
                .map(|Ok(response)| response.map(axum::body::Body::new))
        })
    }

    /// Returns the routes of the OTLP/gRPC port: `TraceService`, and gRPC's health and reflection
    /// services.
    pub fn grpc_router(&self, config: &GrpcReceiverConfig, health: &Health) -> Router {
        let mut routes = Routes::builder();
        routes.add_service(TraceService(Arc::new(self.clone())));
        let v1 = reflection("grpc.reflection.v1.ServerReflection").build_v1();
        let v1alpha = reflection("grpc.reflection.v1alpha.ServerReflection").build_v1alpha();
        match (v1, v1alpha) {
            (Ok(v1), Ok(v1alpha)) => {
                routes.add_service(v1).add_service(v1alpha);
            }
            (Err(error), _) | (_, Err(error)) => {
                tracing::warn!(%error, "grpc reflection is not available");
            }
        }
        let router = routes.routes().into_axum_router();
        let router = router.layer(SizeLimitLayer {
            max_message_bytes: config.max_message_bytes(),
        });
        router.merge(health.router(&[SERVICE]))
    }
}

async fn export<B>(
    distributor: Arc<Distributor>,
    request: Request<B>,
) -> Result<Response<Body>, Infallible>
where
    B: axum::body::HttpBody<Data = bytes::Bytes>,
    B::Error: Into<axum::BoxError>,
{
    let unchanged = |message, _| ready(Ok(message));
    let response = |outcome| response(outcome).encode_to_vec();
    Ok(distributor
        .unary_call(Receiver::OtlpGrpc, request, unchanged, response)
        .await)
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

/// `TraceService`. Its requests are not decoded here.
#[derive(Clone)]
struct TraceService(Arc<Distributor>);

impl NamedService for TraceService {
    const NAME: &'static str = SERVICE;
}

impl Service<Request<Body>> for TraceService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let distributor = self.0.clone();
        Box::pin(async move {
            if request.uri().path() != EXPORT {
                return Ok(Status::unimplemented("TraceService has only Export").into_http());
            }
            export(distributor, request).await
        })
    }
}
