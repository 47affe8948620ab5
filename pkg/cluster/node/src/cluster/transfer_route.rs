//! The server for [`node_client::Connection::transfer`]: a gRPC method between nodes that only memory limits.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Response, header};
use http_body_util::BodyExt as _;
use node_client::{ChunkReader, Chunks};
use scheduler::MemoryLimit;
use server::grpc::{CONTENT_TYPE, accept_call, unary_response};
use server::{DeclaredRouter, NodeAuthentication};
use telemetry::LogThrottle;
use tokio::task::yield_now;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body as GrpcBody;
use tower::service_fn;

use crate::rpc::{authenticate, node_route};

/// How long a caller may send nothing before its request is complete.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The least time between two warnings about calls that are too large.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The bytes of a request that need no reservation. Votes must arrive even if memory is short.
const SMALL_REQUEST_BYTES: usize = 64 << 10;

/// The size in bytes up to which a response is copied into one frame.
const SMALL_RESPONSE_BYTES: usize = 64 << 10;

/// The size in bytes up to which a response is not worth the headers of compression.
const TINY_RESPONSE_BYTES: usize = 256;

/// Returns a method as a route for the internal listener. It authenticates nodes itself. `handle` returns the pieces
/// of the response. A request may have half of `memory_limit`. `reserve` returns a guard for some of its bytes, or
/// `None` if there is no room now.
pub(super) fn transfer_route<F, G: Send + 'static>(
    path: &'static str,
    memory_limit: MemoryLimit,
    authentication: NodeAuthentication,
    reserve: impl Fn(usize) -> Option<G> + Clone + Send + Sync + 'static,
    handle: impl FnOnce(Bytes) -> F + Clone + Send + Sync + 'static,
) -> DeclaredRouter
where
    F: Future<Output = Result<Vec<Bytes>, Status>> + Send + 'static,
{
    let log = Arc::new(LogThrottle::new(LOG_INTERVAL));
    let service = service_fn(move |request: Request| {
        let (parts, body) = request.into_parts();
        let (admitted, handle) = (authenticate(&authentication, &parts), handle.clone());
        let (log, max_bytes) = (Arc::clone(&log), memory_limit.bytes() / 2);
        let (reserve, reader) = (reserve.clone(), ChunkReader::new(&parts.headers));
        let compresses = reader.is_compressed();
        let answer = async move {
            // Checked before the body is read, so that unauthenticated requests cost little.
            admitted?;
            let payload = read(body, reader, max_bytes, reserve, &log).await?;
            handle(payload).await
        };
        // This only checks the headers. Its reader has limits for the size and the time of a whole message.
        let head = Request::from_parts(parts, Body::empty());
        let response = answer.map(move |answer| respond(answer, compresses));
        accept_call(head, 0, move |_, _| response).map(Ok::<_, Infallible>)
    });
    DeclaredRouter::default().service(node_route(path), service)
}

async fn read<G>(
    body: Body,
    mut reader: ChunkReader,
    max_bytes: usize,
    reserve: impl Fn(usize) -> Option<G>,
    log: &LogThrottle,
) -> Result<Bytes, Status> {
    let mut chunks = Body::into_data_stream(body);
    // Once the request is read, it is part of the measured memory.
    let (mut guards, mut reserved) = (Vec::new(), SMALL_REQUEST_BYTES);
    loop {
        // Before each chunk, because a short one that is compressed can take all announced bytes.
        let bytes = reader.announced_bytes();
        if bytes > max_bytes {
            if let Some(suppressed) = log.admit() {
                tracing::warn!(
                    bytes,
                    max_bytes,
                    suppressed,
                    "rejected a call of another generator that needs more than half of the memory; raise memory_limit"
                );
            }
            return Err(Status::resource_exhausted(format!(
                "the call has {bytes} bytes, but this node accepts only {max_bytes}; raise memory_limit"
            )));
        }
        if bytes > reserved {
            let guard = reserve(bytes - reserved);
            guards.push(guard.ok_or_else(|| Status::unavailable("the node is short of memory"))?);
            reserved = bytes;
        }
        match timeout(IDLE_TIMEOUT, chunks.next()).await {
            Ok(Some(Ok(chunk))) => reader.add(&chunk)?,
            Ok(Some(Err(error))) => return Err(Status::from_error(error.into())),
            Ok(None) => return reader.finish(),
            Err(_) => return Err(Status::deadline_exceeded("the request does not continue")),
        }
        reader.pause_if_long().await;
    }
}

fn respond(answer: Result<Vec<Bytes>, Status>, compresses: bool) -> Response<GrpcBody> {
    let pieces = match answer {
        Ok(pieces) => pieces,
        Err(status) => return status.into_http(),
    };
    if let [only] = pieces.as_slice()
        && only.len()
            <= if compresses {
                TINY_RESPONSE_BYTES
            } else {
                SMALL_RESPONSE_BYTES
            }
    {
        return unary_response(only);
    }
    let mut trailers = HeaderMap::new();
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let chunks = match compresses {
        true => Chunks::compressed(&pieces),
        false => Chunks::plain(&pieces),
    };
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
    chunks.announce(&mut headers);
    let chunks = stream::iter(chunks.enumerate()).then(|(number, chunk)| async move {
        // Compressed chunks rarely fill the window, which would let other tasks run.
        if number > 0 {
            yield_now().await;
        }
        Ok::<_, Infallible>(chunk)
    });
    let body = Body::from_stream(chunks).with_trailers(ready(Some(Ok(trailers))));
    let mut response = Response::new(GrpcBody::new(body));
    *response.headers_mut() = headers;
    response
}

#[cfg(test)]
mod tests {
    use axum::middleware::{Next, from_fn};
    use lifecycle::{Shutdown, TaskGroup};
    use node_client::{GrpcClientConfig, NodeClient, Purpose};
    use server::grpc::ENCODING;
    use server::{Listener, NodeAuthenticationConfig, ServeOptions};
    use settings::Secret;
    use tonic::Code;

    use super::*;
    use crate::rpc::routes_for_nodes;

    const PATIENCE: Duration = Duration::from_secs(60);

    /// More bytes than any flow-control window has.
    const LARGE: usize = 6 << 20;

    #[tokio::test]
    async fn call_above_the_limit_is_rejected_at_its_prefix() {
        let (prefix, log) = (vec![0_u8, 0, 0, 0, 101], LogThrottle::new(LOG_INTERVAL));
        let status = read(Body::from(prefix), ChunkReader::default(), 100, Some, &log)
            .await
            .unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted);
        assert!(status.message().ends_with("raise memory_limit"));
    }

    #[tokio::test]
    async fn call_without_memory_is_rejected_at_its_prefix() {
        let (prefix, log) = (vec![0_u8, 0, 16, 0, 0], LogThrottle::new(LOG_INTERVAL));
        let read = read(
            Body::from(prefix),
            ChunkReader::default(),
            LARGE,
            |_| None::<()>,
            &log,
        )
        .await;
        assert_eq!(read.unwrap_err().message(), "the node is short of memory");
    }

    #[tokio::test]
    async fn compressed_call_is_rejected_by_its_decompressed_size() {
        let (mut headers, log) = (HeaderMap::new(), LogThrottle::new(LOG_INTERVAL));
        let chunks = Chunks::compressed(&[vec![7; 1_001].into()]);
        chunks.announce(&mut headers);
        let body = chunks.collect::<Vec<_>>().concat();
        assert!(body.len() < 100);
        let read = read(body.into(), ChunkReader::new(&headers), 1_000, Some, &log);
        assert_eq!(read.await.unwrap_err().code(), Code::ResourceExhausted);
    }

    /// The unary client and server of tonic are the reference.
    #[tokio::test]
    async fn transfers_need_the_token_and_work_with_unary_peers() {
        let guarded = NodeAuthenticationConfig {
            token: Secret::new("the-token-of-the-cluster-of-nodes"),
            ..NodeAuthenticationConfig::default()
        };
        let nodes = NodeAuthentication::new(&guarded);
        let unary =
            routes_for_nodes(["/t/Old"], LARGE, nodes.clone(), |_, it| ready(Ok(it))).into_router();
        let unary = unary.layer(from_fn(async |request: Request, next: Next| match request
            .headers()
            .contains_key(ENCODING)
        {
            true => Status::unimplemented("unknown encoding").into_http(),
            false => next.run(request).await,
        }));
        let routes = transfer_route("/t/New", (2 * LARGE).into(), nodes, Some, |it| {
            ready(Ok(vec![it]))
        })
        .into_router()
        .merge(unary);
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), "test").unwrap();
        let (address, tasks, shutdown) = (listener.local_addr(), TaskGroup::new(), Shutdown::new());
        listener.serve(routes, ServeOptions::default(), shutdown.clone(), &tasks);
        let configs = [
            guarded.clone(),
            guarded,
            NodeAuthenticationConfig::default(),
        ];
        let [to_new, to_old, stranger] = configs.map(|config| {
            let client =
                NodeClient::start(&GrpcClientConfig::default(), &config, &tasks, &shutdown);
            client.unwrap().connection(address, "", Purpose::Homes)
        });
        for size in [0, 9, LARGE] {
            let sent: Bytes = (0..size).map(|at| (at % 251) as u8).collect();
            let pieces = [sent.slice(..size / 3), sent.slice(size / 3..)];
            for (node, path) in [(&to_new, "/t/New"), (&to_old, "/t/Old")] {
                assert!(node.transfer(path, &pieces, PATIENCE).await.unwrap() == sent);
            }
            // This connection has learned to send what 0.2.0 sends.
            let headers = HeaderMap::new();
            let response = to_old.unary("/t/New", &headers, &pieces, PATIENCE, size);
            assert!(response.await.unwrap() == sent);
        }
        let rejected = stranger.transfer("/t/New", &[], PATIENCE).await;
        assert_eq!(
            Status::from(rejected.unwrap_err()).code(),
            Code::Unauthenticated
        );
    }
}
