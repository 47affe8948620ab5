//! Requests through proxies, and to addresses that the author of an endpoint may not reach.

use std::sync::Arc;

use bytes::Bytes;
use http::HeaderMap;
use lifecycle::TaskGroup;
use model::Clock;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tenant_config::AllowedAddresses;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::{config, tls};
use crate::client::{Attempt, Client};
use crate::config::{Author, EndpointConfig};
use crate::protocol::Protocol;

/// The headers of requests as they were received.
#[derive(Clone, Default)]
struct Heads(Arc<Mutex<Vec<String>>>);

impl Heads {
    /// Returns the only request, with its request line.
    fn only(&self) -> String {
        let heads = self.0.lock();
        assert_eq!(heads.len(), 1, "{heads:?}");
        heads[0].clone()
    }
}

async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap()
}

async fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Starts a proxy that tunnels and forwards. Returns its port and requests.
async fn proxy(tasks: &TaskGroup) -> (u16, Heads) {
    let (listener, port) = listen().await;
    let heads = Heads::default();
    let seen = heads.clone();
    tasks.spawn("test-proxy", async move {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let head = read_head(&mut client).await;
            let target = head.split(' ').nth(1).unwrap().to_owned();
            seen.0.lock().push(head.clone());
            let (target, forwarded, response) = match target.strip_prefix("http://") {
                Some(rest) => (
                    rest.split('/').next().unwrap().to_owned(),
                    head.as_str(),
                    "",
                ),
                None => (target, "", "HTTP/1.1 200 OK\r\n\r\n"),
            };
            let mut destination = TcpStream::connect(target).await.unwrap();
            destination.write_all(forwarded.as_bytes()).await.unwrap();
            client.write_all(response.as_bytes()).await.unwrap();
            // Ends when either side closes the connection.
            let _ = copy_bidirectional(&mut client, &mut destination).await;
        }
    });
    (port, heads)
}

/// Starts a destination that responds to everything with a status.
async fn destination(tasks: &TaskGroup, status: &'static str) -> (u16, Heads) {
    let (listener, port) = listen().await;
    let heads = Heads::default();
    let seen = heads.clone();
    tasks.spawn("test-destination", async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let head = read_head(&mut stream).await;
            seen.0.lock().push(head);
            let response = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    (port, heads)
}

async fn send(config: &EndpointConfig) -> Attempt {
    let client = Client::new(config, Clock::manual(0)).unwrap();
    client
        .send(&HeaderMap::new(), Protocol::V1, Bytes::new())
        .await
}

fn problem_of(attempt: Attempt) -> String {
    match attempt {
        Attempt::Failed { problem, .. } => problem,
        attempt => panic!("the attempt did not fail: {attempt:?}"),
    }
}

#[tokio::test]
async fn http_destinations_get_requests_that_the_proxy_forwards() {
    let tasks = TaskGroup::new();
    let (port, received) = destination(&tasks, "204 No Content").await;
    let (proxy_port, asked) = proxy(&tasks).await;
    let config = config(json!({
        "url": format!("http://127.0.0.1:{port}/w"),
        "proxy_url": format!("http://user:p%40ss@127.0.0.1:{proxy_port}"),
        "proxy_connect_header": {"X-Tunnel": ["only in tunnels"]},
    }));
    assert_eq!(send(&config).await, Attempt::Delivered(None));
    let head = asked.only();
    let line = format!("POST http://127.0.0.1:{port}/w HTTP/1.1\r\n");
    assert!(head.starts_with(&line), "{head}");
    // "user:p@ss" in base64.
    assert!(
        head.contains("proxy-authorization: Basic dXNlcjpwQHNz\r\n"),
        "{head}"
    );
    assert!(!head.contains("x-tunnel"), "{head}");
    received.only();
}

#[tokio::test]
async fn https_destinations_are_reached_through_a_tunnel() {
    let tasks = TaskGroup::new();
    let (proxy_port, asked) = proxy(&tasks).await;
    let (port, authority) = tls::server().await;
    let config = config(json!({
        "url": format!("https://127.0.0.1:{port}/"),
        "tls_config": {"ca": authority, "server_name": "sink.example"},
        "proxy_url": format!("http://user:pass@127.0.0.1:{proxy_port}"),
        "proxy_connect_header": {"X-Tunnel": ["a", "b"]},
    }));
    assert_eq!(send(&config).await, Attempt::Delivered(None));
    let head = asked.only().to_lowercase();
    assert!(
        head.starts_with(&format!("connect 127.0.0.1:{port} http/1.1\r\n")),
        "{head}"
    );
    assert!(
        head.contains("proxy-authorization: basic dxnlcjpwyxnz\r\n"),
        "{head}"
    );
    assert!(head.contains("x-tunnel: a\r\nx-tunnel: b\r\n"), "{head}");
    assert!(head.contains("user-agent: spanmill/"), "{head}");
}

#[tokio::test]
async fn hosts_of_no_proxy_are_reached_directly() {
    let tasks = TaskGroup::new();
    let (port, received) = destination(&tasks, "204 No Content").await;
    let (proxy_port, asked) = proxy(&tasks).await;
    let config = config(json!({
        "url": format!("http://127.0.0.1:{port}/w"),
        "proxy_url": format!("http://127.0.0.1:{proxy_port}"),
        "no_proxy": "127.0.0.0/8",
    }));
    assert_eq!(send(&config).await, Attempt::Delivered(None));
    assert!(received.only().starts_with("POST /w HTTP/1.1\r\n"));
    assert_eq!(asked.0.lock().len(), 0);
}

#[tokio::test]
async fn error_of_a_proxy_has_no_secret_in_its_text() {
    let tasks = TaskGroup::new();
    let (proxy_port, _) = destination(&tasks, "407 Proxy Authentication Required").await;
    let config = config(json!({
        "url": "https://user:canary@mimir.example/w?key=canary",
        "proxy_url": format!("http://user:canary@127.0.0.1:{proxy_port}/?key=canary"),
        "proxy_connect_header": {"X-Tunnel": ["canary"]},
    }));
    let problem = problem_of(send(&config).await);
    assert!(
        problem.contains("proxy authorization required"),
        "{problem}"
    );
    assert!(!problem.contains("canary"), "{problem}");
}

/// Asserts that nothing has connected to a listener.
fn assert_untouched(listener: &std::net::TcpListener, settings: &Value) {
    listener.set_nonblocking(true).unwrap();
    let came = listener.accept().map_err(|error| error.kind()).err();
    assert_eq!(came, Some(std::io::ErrorKind::WouldBlock), "{settings}");
}

/// `localhost` is a name, so its address is known only after it was resolved.
#[tokio::test]
async fn names_of_addresses_that_are_not_allowed_are_not_connected_to() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let here = format!("http://localhost:{port}/");
    for settings in [
        json!({"url": here}),
        json!({"url": format!("https://LOCALHOST:{port}/")}),
        json!({"url": "http://mimir.example/", "proxy_url": here}),
        json!({"url": "https://mimir.example/", "proxy_url": here}),
    ] {
        for author in [Author::Admin, Author::Tenant] {
            let config = EndpointConfig {
                author: author(Arc::default()),
                ..config(settings.clone())
            };
            assert_eq!(config.validate(), []);
            let problem = problem_of(send(&config).await);
            let why = "which is 127.0.0.1";
            assert!(
                problem.contains("overrides may not reach"),
                "{settings}: {problem}"
            );
            assert!(
                problem.contains(why) || problem.contains("which is ::1"),
                "{problem}"
            );
            assert_untouched(&listener, &settings);
        }
    }
    let literal = EndpointConfig {
        author: Author::Admin(Arc::default()),
        ..config(json!({"url": format!("http://127.1:{port}/")}))
    };
    let error = Client::new(&literal, Clock::manual(0)).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("url: has the address 127.0.0.1"),
        "{error}"
    );
}

#[tokio::test]
async fn names_are_connected_to_for_operators_and_where_they_are_allowed() {
    let tasks = TaskGroup::new();
    let (port, received) = destination(&tasks, "204 No Content").await;
    let allowed = |text: &str| {
        let list = AllowedAddresses::new(vec![text.parse().unwrap()]);
        Author::Admin(Arc::new(list))
    };
    for author in [
        Author::Operator,
        allowed("loopback"),
        allowed("127.0.0.1"),
        allowed("localhost"),
    ] {
        let config = EndpointConfig {
            author,
            ..config(json!({"url": format!("http://localhost:{port}/")}))
        };
        assert_eq!(
            send(&config).await,
            Attempt::Delivered(None),
            "{:?}",
            config.author
        );
    }
    assert_eq!(received.0.lock().len(), 4);
}

/// The address in a redirect was not validated.
#[tokio::test]
async fn redirects_are_not_followed() {
    let tasks = TaskGroup::new();
    let (elsewhere, untouched) = destination(&tasks, "204 No Content").await;
    let response = format!("307 Temporary Redirect\r\nLocation: http://127.0.0.1:{elsewhere}/");
    let (port, _) = destination(&tasks, response.leak()).await;
    let settings = json!({"url": format!("http://127.0.0.1:{port}/"), "follow_redirects": true});
    assert!(matches!(
        send(&config(settings)).await,
        Attempt::Redirected { .. }
    ));
    assert_eq!(untouched.0.lock().len(), 0);
}
