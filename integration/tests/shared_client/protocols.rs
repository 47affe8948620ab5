//! Each protocol carries the attribute. The tests of the parent module use OTLP/HTTP in protobuf.

use std::time::UNIX_EPOCH;

use bytes::Bytes;
use proto::jaeger;
use server::grpc::BytesCodec;
use spanmill_integration::ports::Port;
use tokio::net::UdpSocket;
use tonic::transport::Endpoint;

use super::*;

fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap()
}

async fn call(url: String, path: &str, message: Vec<u8>) -> anyhow::Result<Bytes> {
    let mut client = tonic::client::Grpc::new(Endpoint::from_shared(url)?.connect().await?);
    client.ready().await?;
    let request = tonic::Request::new(message.into());
    let response = client.unary(request, path.parse()?, BytesCodec).await?;
    Ok(response.into_inner())
}

async fn post_body(url: &str, media_type: &str, body: Vec<u8>) -> anyhow::Result<String> {
    let request = client().post(url).header("content-type", media_type);
    text_of(request.body(body)).await
}

#[tokio::test]
async fn otlp_over_grpc() -> anyhow::Result<()> {
    let spanmill = builder().start().await?;
    let path = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
    let request = mixed(&[("a", 1), ("b", 2), ("", 4)]).encode_to_vec();
    let response = call(spanmill.otlp_grpc(), path, request).await?;
    let (rejected, message) = partial(ExportTraceServiceResponse::decode(response)?);
    assert!(rejected == 4 && message.starts_with("no_tenant: 4 spans"));
    spanmill.finish(&[("a", 1), ("b", 2)]).await
}

#[tokio::test]
async fn otlp_in_json() -> anyhow::Result<()> {
    let spanmill = builder().start().await?;
    let time = now().as_nanos().to_string();
    let values = [
        json!({"stringValue": "a"}),
        json!({"intValue": "42"}),
        json!({"boolValue": true}),
    ];
    let resources = values.map(|value| {
        json!({
            "resource": {"attributes": [{"key": NAMESPACE, "value": value}]},
            "scopeSpans": [{"spans": [{
                "traceId": "1".repeat(32), "spanId": "2".repeat(16), "name": "pay", "kind": 2,
                "startTimeUnixNano": time, "endTimeUnixNano": time,
            }]}],
        })
    });
    let body = json!({"resourceSpans": resources}).to_string().into();
    let response = post_body(&spanmill.otlp_http(), "application/json", body).await?;
    let response: Value = serde_json::from_str(&response)?;
    assert_eq!(response["partialSuccess"]["rejectedSpans"], "1");
    spanmill.finish(&[("a", 1), ("42", 1)]).await
}

#[tokio::test]
async fn zipkin_has_it_in_the_tags_of_each_span() -> anyhow::Result<()> {
    let port = Port::reserve()?;
    let zipkin = json!({"endpoint": port.address(), "parse_string_tags": true});
    let config = json!({"distributor": {"receivers": {"zipkin": zipkin}}});
    let spanmill = builder().config(&config.to_string()).start().await?;
    for version in [1, 2] {
        // Only the first key is a resource attribute by convention. "007" must not become a number.
        let tags = [(NAMESPACE, "a"), ("team", "007"), ("other", "x")];
        let spans = tags.map(|(key, value)| {
            let mut span = json!({
                "traceId": "1".repeat(32), "id": version.to_string().repeat(16), "name": "pay",
                "timestamp": now().as_micros(), "duration": 1,
            });
            match version {
                1 => span["binaryAnnotations"] = json!([{"key": key, "value": value}]),
                _ => span["tags"] = json!({key: value}),
            }
            span
        });
        let url = format!("http://{}/api/v{version}/spans", port.address());
        let body = json!(spans).to_string().into();
        let message = post_body(&url, "application/json", body).await?;
        assert!(message.starts_with("no_tenant: 1 spans"), "{message}");
    }
    spanmill.finish(&[("a", 2), ("007", 2)]).await
}

/// Returns a batch with one span in Thrift's binary encoding.
fn thrift_batch(namespace: &str) -> Vec<u8> {
    let text = |id, text: &str| {
        let length = u32::try_from(text.len()).unwrap().to_be_bytes();
        [&[0x0b, 0, id], length.as_slice(), text.as_bytes()].concat()
    };
    let number = |id, value: u64| [[0x0a, 0, id].as_slice(), &value.to_be_bytes()].concat();
    let list_of_one = b"\x0f\0\x02\x0c\0\0\0\x01".as_slice();
    [
        b"\x0c\0\x01".as_slice(),
        &text(1, "shop"),
        list_of_one,
        &text(1, NAMESPACE),
        b"\x08\0\x02\0\0\0\0",
        &text(3, namespace),
        b"\0\0",
        list_of_one,
        &number(1, 1),
        &number(3, 1),
        &text(5, "pay"),
        &number(8, now().as_micros().try_into().unwrap()),
        b"\0\0",
    ]
    .concat()
}

#[tokio::test]
async fn jaeger_has_it_in_the_tags_of_the_process() -> anyhow::Result<()> {
    let [grpc, http, udp] = [(); 3].map(|()| Port::reserve().unwrap());
    let config = json!({"distributor": {"receivers": {"jaeger": {"protocols": {
        "grpc": {"endpoint": grpc.address()},
        "thrift_http": {"endpoint": http.address()},
        "thrift_binary": {"endpoint": udp.address()},
    }}}}});
    let spanmill = builder().config(&config.to_string()).start().await?;
    let spans = ["a", "b", "a"].into_iter().zip(1..).map(|(namespace, id)| {
        let tag = jaeger::KeyValue {
            key: NAMESPACE.into(),
            v_str: namespace.into(),
            ..Default::default()
        };
        jaeger::Span {
            trace_id: vec![1; 16],
            span_id: vec![id; 8],
            start_time: Some((UNIX_EPOCH + now()).into()),
            process: Some(jaeger::Process {
                service_name: "shop".into(),
                tags: vec![tag],
            }),
            ..Default::default()
        }
    });
    let batch = Some(jaeger::Batch {
        spans: spans.collect(),
        process: None,
    });
    let request = jaeger::PostSpansRequest { batch }.encode_to_vec();
    let path = "/jaeger.api_v2.CollectorService/PostSpans";
    call(format!("http://{}", grpc.address()), path, request).await?;

    let url = format!("http://{}/api/traces", http.address());
    post_body(&url, "application/x-thrift", thrift_batch("http")).await?;

    let header = b"\x80\x01\0\x04\0\0\0\x09emitBatch\0\0\0\0\x0c\0\x01".as_slice();
    let datagram = [header, &thrift_batch("udp"), b"\0"].concat();
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    socket.send_to(&datagram, udp.address()).await?;
    let calls = [("a", 2), ("b", 1), ("http", 1), ("udp", 1)];
    eventually("the datagram", || spanmill.check_scraped(&calls)).await?;
    spanmill.finish(&calls).await
}
