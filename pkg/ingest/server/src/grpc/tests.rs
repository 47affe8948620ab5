use std::task::Poll;

use bytes::BytesMut;
use http::uri::PathAndQuery;
use http_body::Frame;
use http_body_util::StreamBody;
use lifecycle::{Shutdown, TaskGroup};
use model::TenantId;
use tonic::codec::CompressionEncoding;
use tonic::transport::Channel;
use tonic::{Code, Response as Answer};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tower::Service as _;

use super::*;
use crate::decompression::tests::{gzip, zstd_of_unknown_size};
use crate::{Listener, MemoryBudget, ServeOptions};

const LIMIT: usize = 1 << 20;

/// Answers each message with its length and its first byte.
async fn echo(_: Parts, body: MessageBody<Body>) -> Response<GrpcBody> {
    let echo = async |message: Bytes| {
        let first = message.first().copied().unwrap_or(0);
        Ok(format!("{} {first}", message.len()).into())
    };
    unary(body, echo).await
}

/// A real server with the method; a channel to it.
async fn serve() -> (Channel, Shutdown) {
    let method = Route::any("/test.Echo/Call", crate::Access::Public);
    serve_router(call_routes([method], LIMIT, echo)).await
}

async fn serve_router(router: DeclaredRouter) -> (Channel, Shutdown) {
    let router = router.into_router();
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), "test").unwrap();
    let address = listener.local_addr();
    let shutdown = Shutdown::new();
    listener.serve(
        router,
        ServeOptions::default(),
        shutdown.clone(),
        &TaskGroup::new(),
    );
    let channel = Channel::from_shared(format!("http://{address}"))
        .unwrap()
        .connect()
        .await
        .unwrap();
    (channel, shutdown)
}

async fn call(
    channel: &Channel,
    compression: Option<CompressionEncoding>,
    message: Bytes,
) -> Result<Answer<Bytes>, Status> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    if let Some(encoding) = compression {
        client = client.send_compressed(encoding);
    }
    client.ready().await.unwrap();
    let path = PathAndQuery::from_static("/test.Echo/Call");
    client
        .unary(tonic::Request::new(message), path, BytesCodec)
        .await
}

/// The frame of one gRPC message.
fn framed(flag: u8, message: &[u8]) -> Bytes {
    let mut frame = BytesMut::from(&[flag][..]);
    frame.extend_from_slice(&u32::try_from(message.len()).unwrap().to_be_bytes());
    frame.extend_from_slice(message);
    frame.freeze()
}

/// Sends a body as it is, in two frames of which the first cuts the prefix.
async fn send_raw(channel: &Channel, encoding: &'static str, body: Bytes) -> Response<GrpcBody> {
    let cut = body.len().min(3);
    let frames =
        [body.slice(..cut), body.slice(cut..)].map(|data| Ok::<_, Infallible>(Frame::data(data)));
    let request = http::Request::post("/test.Echo/Call")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .header("grpc-encoding", encoding)
        .body(GrpcBody::new(StreamBody::new(futures_util::stream::iter(
            frames,
        ))))
        .unwrap();
    let mut channel = channel.clone();
    std::future::poll_fn(|context| channel.poll_ready(context))
        .await
        .unwrap();
    channel.call(request).await.unwrap()
}

fn grpc_status(response: &Response<GrpcBody>) -> &str {
    response.headers()["grpc-status"].to_str().unwrap()
}

#[tokio::test]
async fn messages_up_to_the_limit_pass_in_every_encoding() {
    let (channel, _server) = serve().await;
    for compression in [
        None,
        Some(CompressionEncoding::Gzip),
        Some(CompressionEncoding::Zstd),
    ] {
        for length in [0, 1, 300_000, LIMIT] {
            let response = call(&channel, compression, vec![7; length].into())
                .await
                .unwrap();
            let first = if length == 0 { 0 } else { 7 };
            assert_eq!(*response.get_ref(), format!("{length} {first}"));
            assert_eq!(
                response.metadata().get("grpc-accept-encoding").unwrap(),
                "identity,deflate,gzip,zstd,snappy,lz4"
            );
        }
    }
}

#[tokio::test]
async fn messages_over_the_limit_are_rejected_without_retry() {
    let (channel, _server) = serve().await;
    for compression in [
        None,
        Some(CompressionEncoding::Gzip),
        Some(CompressionEncoding::Zstd),
    ] {
        for length in [LIMIT + 1, 64 << 20] {
            let status = call(&channel, compression, vec![0; length].into())
                .await
                .unwrap_err();
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
            assert!(status.details().is_empty());
            assert_eq!(
                status.message(),
                "message exceeds the limit of 1048576 bytes, as sent or decompressed"
            );
        }
    }
    // The connection serves on.
    assert!(call(&channel, None, Bytes::new()).await.is_ok());
}

#[tokio::test]
async fn declared_length_over_the_limit_is_rejected_before_the_message_is_sent() {
    let (channel, _server) = serve().await;
    let prefix = Bytes::from_static(&[0, 0xff, 0xff, 0xff, 0xff]);
    let response = send_raw(&channel, "identity", prefix).await;
    assert_eq!(grpc_status(&response), "8");
}

#[tokio::test]
async fn decompression_bombs_are_rejected_whatever_size_they_declare() {
    let (channel, _server) = serve().await;
    let zeros = vec![0; 64 << 20];
    for (encoding, bomb) in [
        ("gzip", gzip(&zeros)),
        ("zstd", zstd_of_unknown_size(&zeros)),
        ("zstd", zstd::bulk::compress(&zeros, 3).unwrap()),
    ] {
        assert!(bomb.len() < LIMIT / 10);
        let response = send_raw(&channel, encoding, framed(1, &bomb)).await;
        assert_eq!(grpc_status(&response), "8", "{encoding}");
    }
}

#[tokio::test]
async fn unknown_encoding_is_unimplemented_and_the_known_ones_are_named() {
    let (channel, _server) = serve().await;
    let response = send_raw(&channel, "br", framed(1, b"x")).await;
    assert_eq!(grpc_status(&response), "12");
    assert_eq!(
        response.headers()["grpc-accept-encoding"],
        "identity,deflate,gzip,zstd,snappy,lz4"
    );
}

#[tokio::test]
async fn flags_decide_per_message_and_damage_is_invalid() {
    let (channel, _server) = serve().await;
    for (name, encoding, body, want) in [
        ("plain under gzip", "gzip", framed(0, b"abc"), "0"),
        ("flag without encoding", "identity", framed(1, b"abc"), "13"),
        ("not gzip", "gzip", framed(1, b"abc"), "3"),
        ("unknown flag", "gzip", framed(2, b"abc"), "13"),
    ] {
        let response = send_raw(&channel, encoding, body).await;
        let status = match response.headers().get("grpc-status") {
            Some(status) => status.to_str().unwrap().to_owned(),
            None => {
                let body = response.into_body().collect().await.unwrap();
                let trailers = body.trailers().unwrap();
                trailers["grpc-status"].to_str().unwrap().to_owned()
            }
        };
        assert_eq!(status, want, "{name}");
    }
}

#[tokio::test]
async fn services_of_tonic_get_decompressed_messages_within_their_limit() {
    let health = || Health::new(Shutdown::new()).router(&["known"]);
    let streaming = health().layer(axum::middleware::from_fn_with_state(100, limit_messages));
    // A name of `limit` bytes fits into a message with its field header, and one of twice that length does not.
    for (router, limit) in [(health(), 1_000), (streaming, 90)] {
        let (channel, _server) = serve_router(router).await;
        let mut client = HealthClient::new(channel).send_compressed(CompressionEncoding::Gzip);
        let mut check = async |service: String| client.check(HealthCheckRequest { service }).await;
        assert!(check("known".to_owned()).await.is_ok());
        let error = check("x".repeat(limit)).await.unwrap_err();
        assert_eq!(error.code(), Code::NotFound);
        let error = check("x".repeat(2 * limit)).await.unwrap_err();
        assert_eq!(error.code(), Code::ResourceExhausted);
    }
}

#[tokio::test(start_paused = true)]
async fn health_request_that_does_not_end_times_out() {
    let mut router = Health::new(Shutdown::new()).router(&[]).into_router();
    for method in ["Check", "Watch"] {
        let message = futures_util::stream::iter([Ok::<_, Infallible>(framed(0, b""))]);
        let body = futures_util::StreamExt::chain(message, futures_util::stream::pending());
        let request = http::Request::post(format!("/grpc.health.v1.Health/{method}"))
            .header("content-type", "application/grpc")
            .body(Body::from_stream(body))
            .unwrap();
        let hour = std::time::Duration::from_secs(3_600);
        let response = tokio::time::timeout(hour, router.call(request)).await;
        let response = response.unwrap().unwrap().map(GrpcBody::new);
        assert_eq!(grpc_status(&response), "4", "{method}");
    }
}

/// It says that it is five bytes long.
#[tokio::test]
async fn message_that_outgrows_its_memory_is_read_to_its_end_and_may_be_retried() {
    let lying = [gzip(&vec![0; 4 * LIMIT]), gzip(b"short")].concat();
    let [tenant, other] = ["acme", "other"].map(|id| TenantId::parse(id).unwrap());
    let budget = MemoryBudget::new(60_000);
    let _other = budget.reserve(&other, 20_000).unwrap();
    let memory = RequestMemory::default();
    memory.reserve(&budget, &tenant, 10).unwrap();
    let mut frames = vec![framed(0, b"next"), framed(1, &lying)];
    let body = StreamBody::new(futures_util::stream::poll_fn(|_| {
        Poll::Ready(
            frames
                .pop()
                .map(|data| Ok::<_, Infallible>(Frame::data(data))),
        )
    }));
    let body = MessageBody::new(body, Some(Encoding::Gzip), LIMIT, memory);
    let status = body.only_message().await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(!status.details().is_empty());
    assert!(frames.is_empty());
}

/// Such a body would be read as a message of 4 GiB.
#[tokio::test]
async fn requests_that_are_not_grpc_are_rejected_without_reading() {
    let (mut channel, _server) = serve().await;
    let endless = futures_util::stream::repeat_with(|| {
        Ok::<_, Infallible>(Frame::data(Bytes::from_static(&[0xff; 1 << 16])))
    });
    let request = http::Request::post("/test.Echo/Call")
        .header("content-type", "text/plain")
        .body(GrpcBody::new(StreamBody::new(endless)))
        .unwrap();
    std::future::poll_fn(|context| channel.poll_ready(context))
        .await
        .unwrap();
    let response = channel.call(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::UNSUPPORTED_MEDIA_TYPE);
}

#[tokio::test]
async fn incomplete_message_counts_as_canceled() {
    let (channel, _shutdown) = serve().await;
    let whole = framed(0, b"message");
    for length in [3, whole.len() - 1] {
        let response = send_raw(&channel, "identity", whole.slice(..length)).await;
        assert_eq!(grpc_status(&response), "1", "{length}");
    }
}
