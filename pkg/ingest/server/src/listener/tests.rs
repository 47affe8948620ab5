use std::pin::pin;

use axum::Router;
use axum::routing::{get, post};
use bytes::Bytes;
use http::{Request, Version};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::*;

fn local() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

struct Server {
    address: SocketAddr,
    shutdown: Shutdown,
    tasks: TaskGroup,
}

fn serve(router: Router, options: ServeOptions) -> Server {
    let listener = Listener::bind(local(), "test").unwrap();
    let address = listener.local_addr();
    let (shutdown, tasks) = (Shutdown::new(), TaskGroup::new());
    listener.serve(router, options, shutdown.clone(), &tasks);
    Server {
        address,
        shutdown,
        tasks,
    }
}

/// A handler that signals its start, and waits for a signal to end.
fn slow_router() -> (Router, Arc<Notify>, Arc<Notify>) {
    let (began, finish) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (tell, wait) = (began.clone(), finish.clone());
    let handler = move || async move {
        tell.notify_one();
        wait.notified().await;
        "done"
    };
    (Router::new().route("/", get(handler)), began, finish)
}

/// Sends a request over HTTP/1.1, and returns everything until the end of the connection.
async fn talk(address: SocketAddr, text: &str) -> String {
    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(text.as_bytes()).await.unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    response
}

async fn http2(address: SocketAddr) -> hyper::client::conn::http2::SendRequest<Empty<Bytes>> {
    let connection = TcpStream::connect(address).await.unwrap();
    let (sender, driver) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(connection))
            .await
            .unwrap();
    TaskGroup::new().spawn("client", async {
        let _ = driver.await;
    });
    sender
}

fn request(address: SocketAddr) -> Request<Empty<Bytes>> {
    Request::get(format!("http://{address}/"))
        .body(Empty::new())
        .unwrap()
}

#[tokio::test]
async fn one_port_speaks_http1_and_http2() {
    let router = Router::new().route(
        "/",
        get(|version: Version| async move { format!("{version:?}") }),
    );
    let server = serve(router, ServeOptions::default());
    let text = talk(
        server.address,
        "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
    )
    .await;
    assert!(text.ends_with("\r\n\r\nHTTP/1.1"), "{text}");
    // A first byte like that of HTTP/2, and a first piece of one byte.
    let text = talk(
        server.address,
        "POST / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
    )
    .await;
    assert!(text.starts_with("HTTP/1.1 405"), "{text}");
    let response = http2(server.address)
        .await
        .send_request(request(server.address))
        .await
        .unwrap();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(body, "HTTP/2.0");
}

#[tokio::test]
async fn http1_connection_serves_request_after_request() {
    let router = Router::new().route("/", post(|body: String| async { body }));
    let server = serve(router, ServeOptions::default());
    let one = "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\none";
    let two = "POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\nconnection: close\r\n\r\ntwo";
    let responses = talk(server.address, &format!("{one}{two}")).await;
    assert_eq!(
        responses.matches("HTTP/1.1 200 OK").count(),
        2,
        "{responses}"
    );
    assert!(responses.ends_with("two"));
}

#[tokio::test]
async fn error_for_a_port_in_use_names_the_setting() {
    let first = Listener::bind(local(), "server.http_listen_port").unwrap();
    let address = first.local_addr();
    let error = Listener::bind(address, "server.grpc_listen_port").unwrap_err();
    assert_eq!(
        error.to_string(),
        format!(
            "server.grpc_listen_port: cannot listen on {address}, another process listens there"
        )
    );
    drop(first);
    assert_eq!(Listener::bind(address, "x").unwrap().local_addr(), address);
}

#[tokio::test]
async fn shutdown_lets_requests_end_and_accepts_no_new_ones() {
    let (router, began, finish) = slow_router();
    let server = serve(router, ServeOptions::default());
    let mut sender = http2(server.address).await;
    let address = server.address;
    let in_flight = async {
        let response = sender.send_request(request(address)).await.unwrap();
        response.into_body().collect().await.unwrap().to_bytes()
    };
    let stop = async {
        began.notified().await;
        server.shutdown.trigger();
        while TcpStream::connect(address).await.is_ok() {
            tokio::task::yield_now().await;
        }
        assert_eq!(server.tasks.running(), 1);
        finish.notify_one();
        server.tasks.join(Duration::from_secs(60)).await
    };
    let (body, running) = tokio::join!(in_flight, stop);
    assert_eq!(body, "done");
    assert!(running.is_empty());
}

#[tokio::test]
async fn idle_connections_end_at_shutdown() {
    let server = serve(slow_router().0, ServeOptions::default());
    let mut silent = TcpStream::connect(server.address).await.unwrap();
    let _idle = http2(server.address).await;
    server.shutdown.trigger();
    assert!(server.tasks.join(Duration::from_secs(60)).await.is_empty());
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn connection_is_closed_at_the_drain_timeout() {
    let (router, began, _finish) = slow_router();
    let options = ServeOptions {
        drain_timeout: Duration::from_millis(20),
        ..ServeOptions::default()
    };
    let server = serve(router, options);
    let mut sender = http2(server.address).await;
    let in_flight = sender.send_request(request(server.address));
    let stop = async {
        began.notified().await;
        server.shutdown.trigger();
        server.tasks.join(Duration::from_secs(60)).await
    };
    let (response, running) = tokio::join!(in_flight, stop);
    assert!(response.is_err());
    assert!(running.is_empty());
}

/// A server with a maximum connection age of a minute.
fn serve_for_a_minute() -> Server {
    let options = ServeOptions {
        max_connection_age: Some(Duration::from_secs(60)),
        ping_interval: Duration::from_secs(3_600),
        ..ServeOptions::default()
    };
    serve(Router::new().route("/", get(|| async { "hello" })), options)
}

#[tokio::test(start_paused = true)]
async fn old_http2_connection_is_shut_down_gracefully() {
    let server = serve_for_a_minute();
    let start = tokio::time::Instant::now();
    let connection = TcpStream::connect(server.address).await.unwrap();
    let (_sender, driver): (hyper::client::conn::http2::SendRequest<Empty<Bytes>>, _) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(connection))
            .await
            .unwrap();
    driver.await.unwrap();
    let age = start.elapsed().as_secs();
    assert!((54..=66).contains(&age), "{age}");
}

/// If it were closed while it is idle, a request in transit could be lost.
#[tokio::test(start_paused = true)]
async fn old_http1_connection_is_closed_after_its_next_response() {
    let server = serve_for_a_minute();
    let mut connection = TcpStream::connect(server.address).await.unwrap();
    let ask = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n";
    for _ in 0..2 {
        connection.write_all(ask).await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"hello") {
            response.push(connection.read_u8().await.unwrap());
        }
        let response = String::from_utf8(response).unwrap();
        assert!(!response.contains("connection: close"), "{response}");
        sleep(Duration::from_secs(50)).await;
    }
    connection.write_all(ask).await.unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    assert!(response.contains("connection: close"), "{response}");
    assert!(response.ends_with("hello"), "{response}");
}

#[tokio::test]
async fn connections_over_the_limit_wait_in_the_kernel() {
    let (router, began, finish) = slow_router();
    let options = ServeOptions {
        max_connections: 1,
        ..ServeOptions::default()
    };
    let server = serve(router, options);
    let ask = "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let first = talk(server.address, ask);
    let second = async {
        began.notified().await;
        let mut second = TcpStream::connect(server.address).await.unwrap();
        second.write_all(ask.as_bytes()).await.unwrap();
        let early = tokio::time::timeout(Duration::from_millis(50), began.notified()).await;
        assert!(early.is_err(), "second request began beside the first");
        finish.notify_one();
        began.notified().await;
        finish.notify_one();
    };
    let (response, ()) = tokio::join!(first, second);
    assert!(response.ends_with("done"), "{response}");
}

#[tokio::test]
async fn client_at_its_connection_limit_gets_no_further_one() {
    let (router, began, finish) = slow_router();
    let options = ServeOptions {
        max_connections_per_client: Some(1),
        ..ServeOptions::default()
    };
    let server = serve(router, options);
    let ask = "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let first = talk(server.address, ask);
    let second = async {
        began.notified().await;
        let mut second = TcpStream::connect(server.address).await.unwrap();
        let mut response = Vec::new();
        // Closed without a response.
        let read = second.read_to_end(&mut response).await;
        assert!(matches!(read, Ok(0) | Err(_)), "{response:?}");
        finish.notify_one();
    };
    let (response, ()) = tokio::join!(first, second);
    assert!(response.ends_with("done"), "{response}");
    finish.notify_one();
    assert!(talk(server.address, ask).await.ends_with("done"));
}

/// Slow clients, see `docs/internals/threats.md`: they send their headers slowly, or nothing.
#[tokio::test(start_paused = true)]
async fn slow_headers_time_out_and_idle_connections_later() {
    let router = Router::new().route("/", get(|| async { "hello" }));
    let server = serve(router, ServeOptions::default());
    for begun in ["", "P", "PRI * HTTP/2.0\r\n", "GET / HTTP/1.1\r\nhost: "] {
        let start = tokio::time::Instant::now();
        talk(server.address, begun).await;
        let waited = start.elapsed().as_secs();
        // Sniffing and headers have ten seconds each.
        assert!((10..=20).contains(&waited), "{begun:?}: {waited}");
    }
    // Idle time and the time for the next headers.
    let start = tokio::time::Instant::now();
    let response = talk(server.address, "GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
    assert!(response.ends_with("hello"), "{response}");
    assert_eq!(start.elapsed().as_secs(), 130);
}

#[tokio::test(start_paused = true)]
async fn http2_connection_is_idle_from_its_last_response() {
    let handler = || async {
        sleep(Duration::from_secs(100)).await;
        "hello"
    };
    let options = ServeOptions {
        http2_idle_timeout: Some(Duration::from_secs(60)),
        ping_interval: Duration::from_secs(3_600),
        ..ServeOptions::default()
    };
    let server = serve(Router::new().route("/", get(handler)), options);
    let start = tokio::time::Instant::now();
    let connection = TcpStream::connect(server.address).await.unwrap();
    let (mut sender, driver) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(connection))
            .await
            .unwrap();
    let ask = async {
        let response = sender.send_request(request(server.address)).await.unwrap();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, "hello");
    };
    let (_, ended) = tokio::join!(ask, driver);
    ended.unwrap();
    assert_eq!(start.elapsed().as_secs(), 160);
}

#[tokio::test(start_paused = true)]
async fn connection_of_a_client_that_does_not_read_is_closed() {
    let (sending, dropped) = tokio::sync::oneshot::channel::<()>();
    let sending = std::sync::Arc::new(parking_lot::Mutex::new(Some(sending)));
    let handler = move || async move {
        // Kept by the body for as long as it is sent.
        let sending = sending.lock().take();
        let endless = futures_util::stream::repeat_with(move || {
            let _ = &sending;
            Ok::<_, std::io::Error>(Bytes::from_static(&[0; 64 << 10]))
        });
        axum::body::Body::from_stream(endless)
    };
    let options = ServeOptions {
        write_timeout: Some(Duration::from_secs(30)),
        ..ServeOptions::default()
    };
    let server = serve(Router::new().route("/", get(handler)), options);
    let mut connection = TcpStream::connect(server.address).await.unwrap();
    connection
        .write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
        .await
        .unwrap();
    let cut_off = tokio::time::timeout(Duration::from_secs(3_600), dropped).await;
    assert!(cut_off.unwrap().is_err());
}

/// What an HTTP/2 client begins with: the preface and its settings.
const HTTP2_START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The next frame of HTTP/2: its type, its stream and its payload.
async fn read_frame(connection: &mut TcpStream) -> (u8, u32, Vec<u8>) {
    let mut head = [0; 9];
    connection.read_exact(&mut head).await.unwrap();
    let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
    let mut payload = vec![0; length as usize];
    connection.read_exact(&mut payload).await.unwrap();
    let stream = u32::from_be_bytes([head[5], head[6], head[7], head[8]]);
    (head[3], stream, payload)
}

/// A client whose requests time out together cancels all of them, and sends new ones.
#[tokio::test]
async fn http2_connection_survives_many_canceled_requests() {
    const HEADERS: u8 = 1;
    const GIVEN_UP: u32 = 500;
    let router = Router::new().route("/", get(|| async { "here" }));
    let server = serve(router, ServeOptions::default());
    let mut connection = TcpStream::connect(server.address).await.unwrap();
    // GET http://x/, which ends with its headers.
    let open = |stream: u32| {
        let stream = stream.to_be_bytes();
        [
            &[0, 0, 6, HEADERS, 5],
            &stream[..],
            b"\x82\x86\x84\x01\x01x",
        ]
        .concat()
    };
    let mut frames = HTTP2_START.to_vec();
    for number in 0..GIVEN_UP {
        let stream = 2 * number + 1;
        frames.extend(open(stream));
        frames.extend(b"\0\0\x04\x03\0");
        frames.extend(stream.to_be_bytes());
        frames.extend(b"\0\0\0\x08");
    }
    let last = 2 * GIVEN_UP + 1;
    frames.extend(open(last));
    connection.write_all(&frames).await.unwrap();
    while read_frame(&mut connection).await.1 != last {}
}

/// The settings in the first frames: <https://www.rfc-editor.org/rfc/rfc9113#section-6.5.2>.
#[tokio::test]
async fn http2_announces_wide_windows_and_bounded_streams() {
    const SETTINGS: u8 = 4;
    const WINDOW_UPDATE: u8 = 8;
    let server = serve(Router::new(), ServeOptions::default());
    let mut connection = TcpStream::connect(server.address).await.unwrap();
    connection.write_all(HTTP2_START).await.unwrap();
    let mut settings = std::collections::BTreeMap::new();
    let mut connection_window = 65_535;
    while settings.is_empty() || connection_window == 65_535 {
        let (kind, _, payload) = read_frame(&mut connection).await;
        let number = |bytes: &[u8]| {
            bytes
                .iter()
                .fold(0, |sum, byte| sum << 8 | u32::from(*byte))
        };
        match kind {
            SETTINGS => {
                for setting in payload.chunks(6) {
                    settings.insert(number(&setting[..2]), number(&setting[2..]));
                }
            }
            WINDOW_UPDATE => connection_window += number(&payload),
            _ => {}
        }
    }
    let (max_concurrent_streams, initial_window, max_frame) = (3, 4, 5);
    assert_eq!(settings[&max_concurrent_streams], 100);
    assert_eq!(settings[&initial_window], 4 << 20);
    assert_eq!(settings[&max_frame], 1 << 20);
    assert_eq!(connection_window, 4 << 20);
}

#[tokio::test]
async fn first_request_that_arrives_during_shutdown_gets_a_response() {
    let listener = Listener::bind(local(), "test").unwrap();
    let address = listener.local_addr();
    let mut http1 = TcpStream::connect(address).await.unwrap();
    http1
        .write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
        .await
        .unwrap();
    let mut sender = http2(address).await;
    let mut answered = pin!(sender.send_request(request(address)));
    // Until it is sent.
    let moment = Duration::from_millis(50);
    assert!(timeout(moment, &mut answered).await.is_err());

    let (shutdown, tasks) = (Shutdown::new(), TaskGroup::new());
    shutdown.trigger();
    let router = Router::new().route("/", get(async || "done"));
    listener.serve(router, ServeOptions::default(), shutdown, &tasks);
    let body = answered.await.unwrap().into_body().collect().await;
    assert_eq!(body.unwrap().to_bytes(), "done");
    let mut response = String::new();
    http1.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("done"), "{response}");
    assert_eq!(tasks.join(Duration::from_secs(60)).await.len(), 0);
}
