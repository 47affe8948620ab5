//! Requests that are rejected as a whole or in part, and the responses to them.

use super::*;

#[tokio::test]
async fn bad_spans_are_a_partial_success() {
    let fixture = Fixture::new(false);
    let client = Client::new(&fixture);
    let sent = request(vec![span("a"), span_without_trace("x"), span("b")]);
    let (_, body) = ok(client.post(PROTOBUF, sent.encode_to_vec())).await;
    assert_eq!(
        ExportTraceServiceResponse::decode(body).unwrap(),
        partial(1, NO_TRACE_ID)
    );

    let mut base64_id = json_span("x");
    base64_id["traceId"] = json!("AQEBAQEBAQEBAQEBAQEBAQ==");
    let spans = [json_span("c"), base64_id, json_span("d")];
    let (_, body) = ok(client.post(JSON, json_spans(&spans))).await;
    assert_eq!(
        serde_json::from_slice::<Value>(&body).unwrap(),
        json!({"partialSuccess": {"rejectedSpans": "1", "errorMessage": NO_TRACE_ID}})
    );
    assert_eq!(names(&fixture.recorder.pushes()), [["a", "b"], ["c", "d"]]);
    assert_eq!(pushes(&fixture, "otlp_http", "partial"), 2);
    assert_eq!(fixture.ledger("single-tenant"), (6, 4, 2));
}

/// Returns the status and the message of a rejected request.
pub(super) async fn rejected(request: RequestBuilder) -> (StatusCode, rpc::Status) {
    let response = request.send().await.unwrap();
    let status = response.status();
    let body = match content_type(&response).as_str() {
        PROTOBUF => rpc::Status::decode(response.bytes().await.unwrap()).unwrap(),
        JSON => {
            let body: Value = serde_json::from_slice(&response.bytes().await.unwrap()).unwrap();
            rpc::Status {
                code: body["code"].as_i64().unwrap() as i32,
                message: body["message"].as_str().unwrap().into(),
                details: Vec::new(),
            }
        }
        other => panic!("{other}"),
    };
    (status, body)
}

#[tokio::test]
async fn rejections_have_status_code_and_message() {
    let fixture = Fixture::new(true);
    let client = Client::new(&fixture);
    let acme = |request: RequestBuilder| request.header("x-scope-orgid", "acme");
    let large = vec![0; (1 << 20) + 1];
    let too_large = "request body exceeds the limit of 1048576 bytes, as sent or decompressed";
    for (name, request, http, grpc, message) in [
        (
            "protobuf",
            acme(client.post(PROTOBUF, "not protobuf")),
            400,
            3,
            "request is not a valid OTLP trace request: a field has an invalid tag",
        ),
        (
            "json",
            acme(client.post(JSON, r#"{"resourceSpans": 5}"#)),
            400,
            3,
            "request is not a valid OTLP/JSON trace request: resourceSpans: invalid value: \
             integer `5`, expected a list at line 1 column 19",
        ),
        (
            "no tenant",
            client.post(PROTOBUF, ""),
            401,
            16,
            "no tenant: send the header X-Scope-OrgID",
        ),
        (
            "hostile tenant",
            client.post(JSON, "{}").header("x-scope-orgid", "%2e%2e"),
            401,
            16,
            "X-Scope-OrgID: tenant id has the character '%'; letters, digits and !-_.*'() are \
             allowed",
        ),
        (
            "large",
            acme(client.post(PROTOBUF, large.clone())),
            413,
            8,
            too_large,
        ),
        (
            "bomb",
            acme(client.post(JSON, gzip(&large))).header("content-encoding", "gzip"),
            413,
            8,
            too_large,
        ),
        (
            "corrupt",
            acme(client.post(PROTOBUF, "not gzip")).header("content-encoding", "gzip"),
            400,
            3,
            "",
        ),
        (
            "encoding",
            acme(client.post(PROTOBUF, "")).header("content-encoding", "br"),
            415,
            12,
            "content encoding \"br\" is not one of identity, gzip, deflate, zstd, snappy, \
             lz4",
        ),
        (
            "type",
            acme(client.post("text/plain", "")),
            415,
            3,
            "content type \"text/plain\" is not one of application/x-protobuf, application/json",
        ),
        (
            "no type",
            acme(client.request(Method::POST, "/v1/traces")),
            415,
            3,
            "content type \"\" is not one of application/x-protobuf, application/json",
        ),
        (
            "path",
            client
                .request(Method::POST, "/v1/spans")
                .header("content-type", PROTOBUF),
            404,
            5,
            "nothing is served at this path; traces go to /v1/traces",
        ),
        (
            "metrics",
            client
                .request(Method::POST, "/v1/metrics")
                .header("content-type", PROTOBUF),
            404,
            5,
            "spanmill takes only traces; set OTEL_METRICS_EXPORTER=none",
        ),
        (
            "logs below the path for traces",
            client
                .request(Method::POST, "/v1/traces/v1/logs")
                .header("content-type", JSON),
            404,
            5,
            "spanmill takes only traces; set OTEL_LOGS_EXPORTER=none",
        ),
        (
            "method",
            client.request(Method::GET, "/v1/traces"),
            405,
            12,
            "only POST is allowed here",
        ),
    ] {
        let (status, body) = rejected(request).await;
        assert_eq!(
            (status.as_u16(), body.code),
            (http, grpc),
            "{name}: {body:?}"
        );
        assert!(
            body.message.starts_with(message) && !body.message.is_empty(),
            "{name}: {body:?}"
        );
    }
    assert!(fixture.recorder.pushes().is_empty());
    for (result, count) in [
        ("malformed", 3),
        ("unauthenticated", 2),
        ("too_large", 2),
        ("unsupported", 3),
    ] {
        assert_eq!(pushes(&fixture, "otlp_http", result), count, "{result}");
    }
    let response = client
        .request(Method::PUT, "/v1/traces")
        .send()
        .await
        .unwrap();
    assert_eq!(response.headers()["allow"], "POST");
}

#[tokio::test]
async fn unavailable_leaves_the_back_off_to_the_client() {
    let fixture = Fixture::new(false);
    fixture.recorder.set_result(Err(unavailable()));
    let client = Client::new(&fixture);
    let sent = request(vec![span("a")]).encode_to_vec();
    let response = client.post(PROTOBUF, sent).send().await.unwrap();
    assert_eq!(response.status(), 503);
    assert!(!response.headers().contains_key("retry-after"));
    let status = rpc::Status::decode(response.bytes().await.unwrap()).unwrap();
    assert_eq!(status.code, 14);
    assert_eq!(retry_delay(&status), Some(Duration::from_millis(1_500)));
    assert_eq!(pushes(&fixture, "otlp_http", "unavailable"), 1);
    assert_eq!(fixture.ledger("single-tenant"), (1, 0, 1));
}

#[tokio::test]
async fn over_the_rate_is_429_and_over_the_burst_is_413() {
    let sent = request(vec![span("a")]).encode_to_vec();
    let fixture = Fixture::with(false, one_push_an_hour(sent.len()));
    let client = Client::new(&fixture);
    let post = |sent: &[u8]| client.post(PROTOBUF, sent.to_vec()).send();
    assert_eq!(post(&sent).await.unwrap().status(), 200);
    let response = post(&sent).await.unwrap();
    assert_eq!(response.status(), 429);
    let seconds: u64 = response.headers()["retry-after"]
        .to_str()
        .unwrap()
        .parse()
        .unwrap();
    assert!(seconds > 10, "{seconds}");
    let long = request(vec![span("a"), span("b")]).encode_to_vec();
    let response = post(&long).await.unwrap();
    assert_eq!(response.status(), 413);
    assert!(!response.headers().contains_key("retry-after"));
    assert_eq!(pushes(&fixture, "otlp_http", "rate_limited"), 2);
    assert_eq!(fixture.ledger("single-tenant"), (4, 1, 3));
}

#[tokio::test]
async fn body_without_memory_for_it_is_503_and_retryable() {
    let long = request(vec![span(&"x".repeat(200_000))]).encode_to_vec();
    let short = gzip(&long);
    assert!(short.len() < 5_000);
    for (name, body, encoding) in [
        ("by its declared length", &long, "identity"),
        ("by what it becomes", &short, "gzip"),
    ] {
        let (budget, other) = budget_beside_another(150_000, 40_000);
        let fixture = Fixture::within(budget.clone());
        let client = Client::new(&fixture);
        let post = || {
            let request = client.post(PROTOBUF, body.clone());
            request.header("content-encoding", encoding).send()
        };
        let response = post().await.unwrap();
        assert_eq!(response.status(), 503, "{name}");
        assert!(!response.headers().contains_key("retry-after"), "{name}");
        let status = rpc::Status::decode(response.bytes().await.unwrap()).unwrap();
        assert_eq!(retry_delay(&status), Some(Duration::from_secs(1)), "{name}");
        assert_eq!(pushes(&fixture, "otlp_http", "overloaded"), 1, "{name}");
        drop(other);
        assert_eq!(post().await.unwrap().status(), 200, "{name}");
        assert_eq!(budget.used(), 0, "{name}");
        assert_eq!(fixture.ledger("single-tenant"), (1, 1, 0), "{name}");
    }
}

#[tokio::test]
async fn invalid_span_in_json_is_rejected_and_others_accepted() {
    let fixture = Fixture::new(false);
    let client = Client::new(&fixture);
    let mut named_kind = json_span("x");
    named_kind["kind"] = json!("SERVER");
    let spans = [json_span("a"), named_kind, json_span("b")];
    let (_, body) = ok(client.post(JSON, json_spans(&spans))).await;
    let message = "rejected spans: 1 with content that cannot be read; \
                   resourceSpans[0].scopeSpans[0].spans[1].kind: invalid value: string \
                   \"SERVER\", expected an integer of 32 bits, or the name of a value";
    assert_eq!(
        serde_json::from_slice::<Value>(&body).unwrap(),
        json!({"partialSuccess": {"rejectedSpans": "1", "errorMessage": message}})
    );
    assert_eq!(names(&fixture.recorder.pushes()), [["a", "b"]]);
    assert_eq!(fixture.ledger("single-tenant"), (3, 2, 1));
    let malformed = "spans_refused_total{tenant=\"single-tenant\",reason=\"malformed_span\"}";
    assert_eq!(fixture.metric(malformed), 1);
}

#[tokio::test]
async fn json_errors_name_the_field() {
    let fixture = Fixture::new(false);
    let client = Client::new(&fixture);
    let request = json!({"resourceSpans": [{"resource": {"attributes": "none"}}]}).to_string();
    let response = client.post(JSON, request).send().await.unwrap();
    assert_eq!(response.status(), 400);
    let body: Value = serde_json::from_slice(&response.bytes().await.unwrap()).unwrap();
    let violation = &body["details"][0]["fieldViolations"][0];
    assert_eq!(violation["field"], "resourceSpans[0].resource.attributes");
}

#[tokio::test]
async fn late_body_is_rejected_with_the_time_limit_and_retryable() {
    let fixture = Fixture::new(false);
    let config = HttpReceiverConfig {
        read_timeout: Duration::from_millis(20),
        ..config()
    };
    let client = Client::with(&fixture, &config, reqwest::ClientBuilder::http1_only);
    let mut connection = TcpStream::connect(client.served.address).await.unwrap();
    let begun = "POST /v1/traces HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\
                 content-type: application/json\r\ncontent-length: 10\r\n\r\n{";
    connection.write_all(begun.as_bytes()).await.unwrap();
    let mut response = String::new();
    connection.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
    assert!(!response.contains("retry-after"), "{response}");
    assert!(response.contains("longer than 20ms"), "{response}");
}
