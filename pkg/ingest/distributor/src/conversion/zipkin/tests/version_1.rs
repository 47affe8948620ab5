//! Zipkin's JSON of version 1.

use super::*;

fn endpoint(service: &str) -> Json {
    json!({"serviceName": service, "ipv4": "10.0.0.1", "port": 80})
}

#[test]
fn annotations_of_version_1_give_kind_time_and_service() {
    for (first, last, want) in [
        ("cs", "cr", Kind::Client),
        ("sr", "ss", Kind::Server),
        ("ms", "ms", Kind::Producer),
        ("mr", "mr", Kind::Consumer),
    ] {
        let (resource, span) = v1(json!({
            "traceId": TRACE, "id": "1", "parentId": "0000000000000000", "name": "get",
            "annotations": [
                {"timestamp": START + 9, "value": last, "endpoint": endpoint("shop")},
                {"timestamp": START, "value": first, "endpoint": endpoint("other")},
                {"timestamp": START + 4, "value": "retry"},
                {"timestamp": START + 99, "value": ""},
            ],
        }));
        assert_eq!(span.kind, want as i32, "{first}");
        let times = (span.start_time_unix_nano, span.end_time_unix_nano);
        assert_eq!(times, (START * 1_000, (START + 9) * 1_000), "{first}");
        assert_eq!(
            (span.events.len(), span.events[0].name.as_str()),
            (1, "retry")
        );
        assert_eq!(span.parent_span_id, [0_u8; 0]);
        let want = texts(&[
            ("service.name", "shop"),
            ("ipv4", "10.0.0.1"),
            ("port", "80"),
        ]);
        assert_eq!(resource, want, "{first}");
    }
}

#[test]
fn binary_annotations_of_version_1_give_attributes_and_the_remote_endpoint() {
    let (resource, span) = v1(json!({
        "traceId": TRACE, "id": "1", "timestamp": START, "duration": 5,
        "binaryAnnotations": [
            {"key": "http.path", "value": "/x", "endpoint": endpoint("cart")},
            {"key": "lc", "value": "worker"},
            {"key": "sa", "value": true, "endpoint": endpoint("db")},
        ],
    }));
    assert_eq!(resource, texts(&[("service.name", "cart")]));
    let mut want = texts(&[
        ("http.path", "/x"),
        ("component", "worker"),
        ("peer.service", "db"),
        ("net.peer.ip", "10.0.0.1"),
    ]);
    want.insert("net.peer.port".into(), Any::IntValue(80));
    assert_eq!(map(&span.attributes), want);
    assert_eq!(span.end_time_unix_nano - span.start_time_unix_nano, 5_000);
    for (annotations, want) in [
        (json!([{"key": "lc", "value": "worker"}]), "worker"),
        (json!([]), "unknown-service"),
    ] {
        let span = json!({"traceId": TRACE, "id": "1", "binaryAnnotations": annotations});
        assert_eq!(v1(span).0, texts(&[("service.name", want)]));
    }
    let events = json!([{"timestamp": START, "value": "retry", "endpoint": endpoint("late")}]);
    let (resource, _) = v1(json!({"traceId": TRACE, "id": "1", "annotations": events}));
    assert_eq!(resource, texts(&[("service.name", "late")]));
}

#[test]
fn status_of_version_1_is_the_first_that_is_known() {
    let pair = |key: &str, value: &str| json!({"key": key, "value": value});
    for (name, tags, want, message) in [
        ("none", vec![], Code::Unset, ""),
        ("error", vec![pair("error", "x")], Code::Error, ""),
        (
            "error with message",
            vec![pair("error", ""), pair("otel.status_description", "m")],
            Code::Error,
            "m",
        ),
        (
            "declared ok",
            vec![pair("error", ""), pair("otel.status_code", "1")],
            Code::Ok,
            "",
        ),
        (
            "declared error",
            vec![pair("otel.status_code", "ERROR")],
            Code::Error,
            "",
        ),
        (
            "census",
            vec![
                pair("otel.status_code", "1"),
                pair("census.status_code", "7"),
                pair("census.status_description", "c"),
            ],
            Code::Error,
            "c",
        ),
        (
            "census ok",
            vec![pair("census.status_code", "0")],
            Code::Ok,
            "",
        ),
        (
            "http",
            vec![
                pair("http.status_code", "404"),
                pair("http.status_message", "m"),
            ],
            Code::Error,
            "m",
        ),
        (
            "http ok",
            vec![pair("http.status_code", "302")],
            Code::Unset,
            "",
        ),
    ] {
        let (_, span) = v1(json!({"traceId": TRACE, "id": "1", "binaryAnnotations": tags}));
        let status = span.status.unwrap();
        assert_eq!(
            (status.code, status.message.as_str()),
            (want as i32, message),
            "{name}"
        );
    }
}
