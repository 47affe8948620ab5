use std::error::Error as _;
use std::future::pending;
use std::time::Duration;

use axum::routing::{get, post};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use http::{HeaderMap, Request, StatusCode, Uri};
use server::grpc::{call_routes, unary};
use server::nodes::NODE_TOKEN_HEADER;
use server::{Listener, ServeOptions};
use tokio::net::TcpSocket;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::*;

const PATIENCE: Duration = Duration::from_secs(60);

/// More bytes than any flow-control window has.
const LARGE: usize = 6 << 20;

fn client() -> NodeClient {
    NodeClient {
        token: Some(HeaderValue::from_static("token")),
        ..NodeClient::with_network(Arc::new(Tcp))
    }
}

fn connection_to_a_node() -> Connection {
    let page = async |uri: Uri, headers: HeaderMap| {
        assert_eq!(headers[NODE_TOKEN_HEADER], "token");
        uri.query().unwrap().repeat(LARGE)
    };
    let method = server::Route::any("/test/Echo", server::Access::Public);
    let routes = call_routes([method], LARGE, |parts, body| async move {
        assert_eq!(parts.headers[NODE_TOKEN_HEADER], "token");
        unary(body, |message| async move { Ok::<_, Status>(message) }).await
    })
    .into_router()
    .route(
        "/test/Forbidden",
        post(async |_: Bytes| StatusCode::FORBIDDEN),
    )
    .route("/test/Silent", post(pending::<()>))
    .route(
        "/test/Stuck",
        post(async |_unread: axum::body::Body| pending::<()>().await),
    )
    .route("/page", get(page));
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), "test").unwrap();
    let address = listener.local_addr();
    listener.serve(
        routes,
        ServeOptions::default(),
        Shutdown::new(),
        &TaskGroup::new(),
    );
    client().connection(address, "", Purpose::Pushes)
}

async fn call(
    node: &Connection,
    path: &str,
    message: Bytes,
    within: Duration,
    max_bytes: usize,
) -> Result<Bytes, CallError> {
    node.unary(path, &HeaderMap::new(), &[message], within, max_bytes)
        .await
}

#[tokio::test]
async fn response_may_be_as_large_as_its_limit_and_no_larger() {
    let node = connection_to_a_node();
    for size in [0, LARGE] {
        let message = Bytes::from(vec![7; size]);
        let response = call(&node, "/test/Echo", message.clone(), PATIENCE, size);
        assert!(response.await.unwrap() == message);
    }
    let response = call(&node, "/test/Echo", Bytes::from("ab"), PATIENCE, 1);
    assert!(matches!(response.await, Err(CallError::InDoubt(_))));
}

#[tokio::test]
async fn only_a_failure_to_connect_has_a_source() {
    let node = connection_to_a_node();
    for (path, within, code) in [
        ("/test/Forbidden", PATIENCE, Code::PermissionDenied),
        (
            "/test/Silent",
            Duration::from_millis(20),
            Code::DeadlineExceeded,
        ),
    ] {
        let status = Status::from(
            call(&node, path, Bytes::new(), within, 0)
                .await
                .unwrap_err(),
        );
        assert_eq!((status.code(), status.source().is_some()), (code, false));
    }
    // A socket that is bound and does not listen refuses connections.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let node = client().connection(closed.local_addr().unwrap(), "", Purpose::Pushes);
    let response = call(&node, "/test/Echo", Bytes::new(), PATIENCE, 0).await;
    assert!(
        Status::from(response.unwrap_err())
            .source()
            .unwrap()
            .is::<ConnectError>()
    );
}

#[tokio::test]
async fn transfer_without_progress_times_out() {
    let (node, pieces) = (connection_to_a_node(), [Bytes::from(vec![7; LARGE])]);
    let response = node
        .transfer("/test/Stuck", &pieces, Duration::from_millis(50))
        .await;
    assert!(matches!(response, Err(CallError::TimedOut { .. })));
}

#[tokio::test]
async fn streamed_response_outlives_its_connection_and_exceeds_the_window() {
    let request = Request::get("/page?x").body(()).unwrap();
    let response = connection_to_a_node().fetch(request).await.unwrap();
    let chunks = timeout(PATIENCE, response.into_body().try_collect::<Vec<_>>()).await;
    assert!(chunks.unwrap().unwrap().concat() == vec![b'x'; LARGE]);
}
