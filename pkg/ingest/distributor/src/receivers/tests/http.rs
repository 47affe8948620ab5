//! OTLP/HTTP with reqwest, over HTTP/1.1 and HTTP/2.

use std::io::Write;

use ::http::{Method, StatusCode};
use bytes::Bytes;
use reqwest::{RequestBuilder, Response};
use serde_json::{Value, json};
use server::CorsConfig;
use settings::ByteSize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::config::HttpReceiverConfig;
use crate::test_fixtures::{names, request, span, span_without_trace};

mod rejections;

const PROTOBUF: &str = "application/x-protobuf";
const JSON: &str = "application/json";

struct Client {
    http: reqwest::Client,
    served: Served,
}

impl Client {
    fn new(fixture: &Fixture) -> Self {
        Self::with(fixture, &config(), reqwest::ClientBuilder::http1_only)
    }

    fn with(
        fixture: &Fixture,
        config: &HttpReceiverConfig,
        version: fn(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
    ) -> Self {
        // Fails if another test has installed it already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let router = fixture.admitted(fixture.distributor.http_router(config));
        Self {
            http: version(reqwest::Client::builder()).build().unwrap(),
            served: Served::new(router, config.serve_options(None, None)),
        }
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let url = format!("http://{}{path}", self.served.address);
        self.http.request(method, url)
    }

    fn post(&self, content_type: &str, body: impl Into<reqwest::Body>) -> RequestBuilder {
        self.request(Method::POST, "/v1/traces")
            .header("content-type", content_type)
            .body(body)
    }
}

fn config() -> HttpReceiverConfig {
    HttpReceiverConfig {
        max_request_body_size: ByteSize::mib(1),
        ..HttpReceiverConfig::default()
    }
}

/// Sends a request that succeeds; returns the content type and body of the response.
async fn ok(request: RequestBuilder) -> (String, Bytes) {
    let response = request.send().await.unwrap();
    assert_eq!(response.status(), 200);
    (content_type(&response), response.bytes().await.unwrap())
}

fn content_type(response: &Response) -> String {
    response.headers()["content-type"]
        .to_str()
        .unwrap()
        .to_owned()
}

fn json_spans(spans: &[Value]) -> String {
    json!({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}).to_string()
}

fn json_span(name: &str) -> Value {
    json!({
        "traceId": "01010101010101010101010101010101",
        "spanId": "0202020202020202",
        "name": name,
    })
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn both_encodings_are_accepted_over_http1_and_http2() {
    for version in [
        reqwest::ClientBuilder::http1_only as fn(_) -> _,
        reqwest::ClientBuilder::http2_prior_knowledge,
    ] {
        let fixture = Fixture::new(false);
        let client = Client::with(&fixture, &config(), version);
        let sent = request(vec![span("a")]).encode_to_vec();
        let response = ok(client.post(PROTOBUF, sent.clone())).await;
        assert_eq!(response, (PROTOBUF.into(), "".into()));
        let response = ok(client.post(JSON, json_spans(&[json_span("a")]))).await;
        assert_eq!(response, (JSON.into(), "{}".into()));

        let recorded = fixture.recorder.pushes();
        assert_eq!(recorded.len(), 2);
        for push in recorded {
            assert_eq!(push.request, sent);
            assert_eq!(push.tenant.as_str(), "single-tenant");
            assert!(!push.skip_metrics);
        }
        assert_eq!(pushes(&fixture, "otlp_http", "ok"), 2);
        assert_eq!(fixture.ledger("single-tenant"), (2, 2, 0));
    }
}

#[tokio::test]
async fn empty_requests_succeed() {
    let fixture = Fixture::new(false);
    let client = Client::new(&fixture);
    assert_eq!(ok(client.post(PROTOBUF, "")).await.1, "");
    assert_eq!(ok(client.post(JSON, "{}")).await.1, "{}");
}

#[tokio::test]
async fn compressed_and_chunked_bodies_are_read() {
    let fixture = Fixture::new(false);
    let client = Client::new(&fixture);
    let sent = request(vec![span("a")]).encode_to_vec();
    let json = json_spans(&[json_span("a")]);
    for (encoding, protobuf, json) in [
        ("identity", sent.clone(), json.clone().into_bytes()),
        ("gzip", gzip(&sent), gzip(json.as_bytes())),
        (
            "zstd",
            zstd::encode_all(sent.as_slice(), 3).unwrap(),
            zstd::encode_all(json.as_bytes(), 3).unwrap(),
        ),
    ] {
        let encoded = |request: RequestBuilder| request.header("content-encoding", encoding);
        ok(encoded(client.post(PROTOBUF, protobuf))).await;
        ok(encoded(client.post(JSON, json))).await;
    }
    let recorded = fixture.recorder.pushes();
    assert_eq!(recorded.len(), 6);
    assert!(recorded.iter().all(|push| push.request == sent));

    let mut connection = TcpStream::connect(client.served.address).await.unwrap();
    let head = "POST /v1/traces HTTP/1.1\r\nhost: x\r\ncontent-type: application/x-protobuf\r\n\
                transfer-encoding: chunked\r\n\r\n";
    connection.write_all(head.as_bytes()).await.unwrap();
    for chunk in [&sent[..7], &sent[7..], &[]] {
        let size = format!("{:x}\r\n", chunk.len());
        connection.write_all(size.as_bytes()).await.unwrap();
        connection.write_all(chunk).await.unwrap();
        connection.write_all(b"\r\n").await.unwrap();
    }
    assert!(
        read_head(&mut connection)
            .await
            .starts_with("HTTP/1.1 200 OK")
    );
    assert_eq!(fixture.recorder.pushes()[6].request, sent);
}

#[tokio::test]
async fn one_connection_serves_many_requests_including_rejected_ones() {
    let fixture = Fixture::new(false);
    let client = Client::new(&fixture);
    let mut connection = TcpStream::connect(client.served.address).await.unwrap();
    for (request, status) in [
        (
            "POST /v1/traces HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}",
            "200",
        ),
        (
            "POST /v1/traces HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n[]",
            "400",
        ),
        ("GET /v1/traces HTTP/1.1\r\nhost: x\r\n\r\n", "405"),
        (
            "POST /v1/traces HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\r\n{}",
            "200",
        ),
    ] {
        connection.write_all(request.as_bytes()).await.unwrap();
        let head = read_head(&mut connection).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{head}");
    }
}

/// Reads one response with its body; returns its head.
async fn read_head(connection: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap().to_ascii_lowercase();
    let head = head.replacen("http", "HTTP", 1).replace("200 ok", "200 OK");
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "))
        .map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    connection.read_exact(&mut body).await.unwrap();
    head
}

#[tokio::test]
async fn parameters_and_case_of_the_content_type_do_not_matter() {
    let fixture = Fixture::new(false);
    let client = Client::new(&fixture);
    for (sent, want) in [
        ("application/json; charset=utf-8", JSON),
        ("Application/JSON", JSON),
    ] {
        let response = ok(client.post(sent, "{}")).await;
        assert_eq!(response, (want.into(), "{}".into()), "{sent}");
    }
    let response = ok(client.post("application/x-protobuf;x=y", "")).await;
    assert_eq!(response, (PROTOBUF.into(), "".into()));
}

#[tokio::test]
async fn headers_select_tenant_and_skip_metrics() {
    let fixture = Fixture::new(true);
    let client = Client::new(&fixture);
    let sent = request(vec![span("a")]).encode_to_vec();
    let request = client
        .post(PROTOBUF, sent)
        .header("X-Scope-OrgID", "acme")
        .header("No-Generate-Metrics", "1");
    ok(request).await;
    let recorded = fixture.recorder.pushes();
    assert_eq!(recorded[0].tenant.as_str(), "acme");
    assert!(recorded[0].skip_metrics);
}

#[tokio::test]
async fn path_is_a_setting() {
    let fixture = Fixture::new(false);
    let config = HttpReceiverConfig {
        traces_url_path: "/otlp/traces".into(),
        ..config()
    };
    let client = Client::with(&fixture, &config, reqwest::ClientBuilder::http1_only);
    let post = |path| {
        client
            .request(Method::POST, path)
            .header("content-type", JSON)
    };
    ok(post("/otlp/traces").body("{}")).await;
    let (status, body) = rejections::rejected(post("/v1/traces").body("{}")).await;
    assert_eq!(status, 404);
    assert_eq!(
        body.message,
        "nothing is served at this path; traces go to /otlp/traces"
    );
}

#[tokio::test]
async fn browsers_of_allowed_origins_may_send() {
    let fixture = Fixture::new(false);
    let config = HttpReceiverConfig {
        cors: CorsConfig {
            allowed_origins: vec!["https://*.example".into()],
            ..CorsConfig::default()
        },
        ..config()
    };
    let client = Client::with(&fixture, &config, reqwest::ClientBuilder::http1_only);
    for (origin, allowed) in [("https://shop.example", true), ("https://evil.test", false)] {
        let preflight = client
            .request(Method::OPTIONS, "/v1/traces")
            .header("origin", origin)
            .header("access-control-request-method", "POST")
            .send()
            .await
            .unwrap();
        let response = preflight.headers().get("access-control-allow-origin");
        assert_eq!(response.is_some(), allowed, "{origin}");
        let sent = client.post(JSON, "{}").header("origin", origin);
        let response = sent.send().await.unwrap();
        let response = response.headers().get("access-control-allow-origin");
        assert_eq!(
            response.is_some_and(|value| value == origin),
            allowed,
            "{origin}"
        );
    }
}
