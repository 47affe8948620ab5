//! gRPC servers and clients whose messages stay bytes, message size limits, and health checks.
//!
//! A call passes three steps: [`accept_call`] checks its headers, the handler authenticates it and
//! reserves memory, and [`MessageBody`] reads its messages. [`call_routes`] and [`unary`] do this
//! for our own methods, [`limit_messages`] for services of tonic.
//!
//! Source: <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.

mod bytes_codec;
mod health;
mod message_body;

use std::convert::Infallible;
use std::future::ready;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::stream::try_unfold;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use tonic::Status;
use tonic::body::Body as GrpcBody;
use tower::service_fn;

pub use self::bytes_codec::BytesCodec;
pub use self::health::Health;
pub use self::message_body::{MessageBody, PREFIX_BYTES, message_prefix, prefix_with_flag};

use crate::decompression::{self, Encoding};
use crate::memory_budget::RequestMemory;
use crate::nodes::NODE_ENCODING;
use crate::{DeclaredRouter, Route};

/// The `Content-Type` of gRPC.
pub const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

/// The header with the compression of messages.
pub const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const ACCEPTED: HeaderValue = HeaderValue::from_static("identity,deflate,gzip,zstd,snappy,lz4");

/// Checks the headers of a call, and responds with the result of `handle`. Messages may have
/// `max_message_bytes`, as sent and as decompressed.
///
/// A request whose content type is not gRPC gets the HTTP status 415, as the protocol requires.
///
/// Adds a [`RequestMemory`] to the extensions. After `handle` has reserved memory with it, the
/// reservation grows before memory is used, and reading fails with `UNAVAILABLE` if there is none.
///
/// Not cancel-safe: the bytes that were read are lost.
pub async fn accept_call<F: Future<Output: IntoResponse>>(
    request: Request,
    max_message_bytes: usize,
    handle: impl FnOnce(Parts, MessageBody<Body>) -> F,
) -> Response {
    if !is_grpc(request.headers()) {
        return StatusCode::UNSUPPORTED_MEDIA_TYPE.into_response();
    }
    let (mut parts, body) = request.into_parts();
    let mut response = match take_encoding(&mut parts.headers) {
        Ok(encoding) => {
            let memory = RequestMemory::of(&parts.extensions);
            parts.extensions.insert(memory.clone());
            let body = MessageBody::new(body, encoding, max_message_bytes, memory);
            handle(parts, body).await.into_response()
        }
        Err(status) => status.into_http(),
    };
    response.headers_mut().insert(ACCEPT_ENCODING, ACCEPTED);
    response
}

/// Mounts gRPC methods, whose calls go to [`accept_call`].
pub fn call_routes<F, R>(
    methods: impl IntoIterator<Item = Route>,
    max_message_bytes: usize,
    handle: F,
) -> DeclaredRouter
where
    F: Fn(Parts, MessageBody<Body>) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = Response<GrpcBody>> + Send + 'static,
{
    let service = service_fn(move |request| {
        accept_call(request, max_message_bytes, handle.clone()).map(Ok::<_, Infallible>)
    });
    let mount = |router: DeclaredRouter, method| router.service(method, service.clone());
    methods.into_iter().fold(DeclaredRouter::default(), mount)
}

/// Applies the checks of [`accept_call`] to services of tonic, which get the messages decompressed.
/// This is a middleware for axum; its state is the longest message in bytes.
///
/// Not cancel-safe: the bytes that were read are lost.
pub async fn limit_messages(State(limit): State<usize>, request: Request, next: Next) -> Response {
    let handle = |parts, body: MessageBody<Body>| {
        let messages = try_unfold(body, async |mut body| {
            let message = body.next_message().await?;
            Ok::<_, Status>(message.map(|message| (with_prefix(&message), body)))
        });
        next.run(Request::from_parts(parts, Body::from_stream(messages)))
    };
    accept_call(request, limit, handle).await
}

/// Like [`limit_messages`], for methods whose clients send one message. The request must end soon after it.
///
/// Not cancel-safe: the bytes that were read are lost.
async fn limit_only_message(State(limit): State<usize>, request: Request, next: Next) -> Response {
    let handle = async |parts, body: MessageBody<Body>| match body.only_message().await {
        Ok(message) => {
            let request = Request::from_parts(parts, with_prefix(&message).into());
            next.run(request).await
        }
        Err(status) => status.into_http(),
    };
    accept_call(request, limit, handle).await
}

/// Reads the message of a unary call, and responds with the result of `call`.
///
/// Not cancel-safe: the bytes that were read are lost.
pub async fn unary<F>(body: MessageBody<Body>, call: impl FnOnce(Bytes) -> F) -> Response<GrpcBody>
where
    F: Future<Output = Result<Bytes, Status>>,
{
    let result = match body.only_message().await {
        Ok(message) => call(message).await,
        Err(status) => Err(status),
    };
    result.map_or_else(Status::into_http, |message| unary_response(&message))
}

/// Returns the response of a unary call that has succeeded.
pub fn unary_response(message: &[u8]) -> Response<GrpcBody> {
    let mut trailers = HeaderMap::new();
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let body = Full::new(with_prefix(message)).with_trailers(ready(Some(Ok(trailers))));
    let mut response = Response::new(GrpcBody::new(body));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
    response
}

/// Returns whether a request with these headers is a gRPC call.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

fn with_prefix(message: &[u8]) -> Bytes {
    [&message_prefix(message.len()), message].concat().into()
}

/// Returns the compression of a call's messages. Removes the header, because handlers see the
/// messages decompressed.
fn take_encoding(headers: &mut HeaderMap) -> Result<Option<Encoding>, Status> {
    let Some(value) = headers.remove(ENCODING).filter(|value| value != "identity") else {
        return Ok(None);
    };
    match value.to_str().ok().and_then(Encoding::named) {
        Some(encoding) => Ok(Some(encoding)),
        None if value == NODE_ENCODING => Ok(Some(Encoding::Zstd)),
        None => Err(Status::unimplemented(format!(
            "grpc-encoding {value:?} is not one of {}",
            decompression::ACCEPTED
        ))),
    }
}

#[cfg(test)]
mod tests;
