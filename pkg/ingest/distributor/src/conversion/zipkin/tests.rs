use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use prost::Message;
use proto::otlp::common::any_value::Value as Any;
use proto::otlp::trace::span::SpanKind as Kind;
use proto::otlp::trace::status::StatusCode as Code;
use proto::zipkin;
use serde_json::{Value as Json, json};

use super::super::test_helpers::{all_spans, decode, hex, map, single_span, text, texts};
use otlp::validate::SpanRejection;

use super::*;

mod generated_spans;
mod version_1;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const START: u64 = 1_700_000_000_000_000;

fn v2(span: Json) -> (super::super::test_helpers::Map, proto::otlp::trace::Span) {
    let body = json!([span]).to_string();
    single_span(&v2_json(body.as_bytes(), Options::default()).unwrap())
}

fn v1(span: Json) -> (super::super::test_helpers::Map, proto::otlp::trace::Span) {
    let body = json!([span]).to_string();
    single_span(&v1_json(body.as_bytes(), Options::default()).unwrap())
}

fn tagged(tags: Json) -> proto::otlp::trace::Span {
    v2(json!({"traceId": TRACE, "id": "1", "timestamp": START, "tags": tags})).1
}

#[test]
fn fields_of_a_span_become_those_of_otlp() {
    let (resource, span) = v2(json!({
        "traceId": TRACE,
        "id": "b7ad6b7169203331",
        "parentId": "00f067aa0ba902b7",
        "kind": "CLIENT",
        "name": "get /\u{e9}\n",
        "timestamp": START,
        "duration": 1500,
        "localEndpoint": {"serviceName": "shop", "ipv4": "10.0.0.1", "port": 80},
        "remoteEndpoint": {
            "serviceName": "cart", "ipv4": "10.0.0.2", "ipv6": "2001:db8::1", "port": 8080
        },
        "annotations": [
            {"timestamp": START + 1, "value": "retry"},
            {"timestamp": START + 2, "value": "e|{\"n\": 1, \"d\": 0.5, \"b\": true, \"t\": \"|\"}|3"},
            {"timestamp": START + 3, "value": "a|b|c"},
        ],
        "tags": {
            "http.method": "GET",
            "w3c.tracestate": "a=b",
            "host.name": "h",
            "process.pid": 7,
            "empty": null,
        },
        "debug": true,
        "shared": true,
        "unknown": [{}],
    }));
    assert_eq!(
        resource,
        texts(&[
            ("service.name", "shop"),
            ("host.name", "h"),
            ("process.pid", "7")
        ])
    );
    assert_eq!(span.trace_id, hex(TRACE));
    assert_eq!(span.span_id, hex("b7ad6b7169203331"));
    assert_eq!(span.parent_span_id, hex("00f067aa0ba902b7"));
    assert_eq!(
        (span.name.as_str(), span.trace_state.as_str()),
        ("get /\u{e9}\n", "a=b")
    );
    assert_eq!(span.kind, Kind::Client as i32);
    assert_eq!(span.start_time_unix_nano, START * 1_000);
    assert_eq!(span.end_time_unix_nano, START * 1_000 + 1_500_000);
    let mut want = texts(&[
        ("http.method", "GET"),
        ("empty", ""),
        ("net.host.ip", "10.0.0.1"),
        ("peer.service", "cart"),
        ("net.peer.ip", "2001:db8::1"),
    ]);
    want.insert("net.host.port".into(), Any::IntValue(80));
    want.insert("net.peer.port".into(), Any::IntValue(8080));
    assert_eq!(map(&span.attributes), want);
    let names: Vec<_> = span
        .events
        .iter()
        .map(|event| event.name.as_str())
        .collect();
    assert_eq!(names, ["retry", "e", "a|b|c"]);
    assert_eq!(span.events[0].time_unix_nano, (START + 1) * 1_000);
    let mut want = texts(&[("t", "|")]);
    want.insert("n".into(), Any::IntValue(1));
    want.insert("d".into(), Any::DoubleValue(0.5));
    want.insert("b".into(), Any::BoolValue(true));
    assert_eq!(map(&span.events[1].attributes), want);
    assert_eq!(span.events[1].dropped_attributes_count, 3);
}

#[test]
fn kind_comes_from_the_span_or_the_tag() {
    for (kind, tag, want, left) in [
        ("CLIENT", "internal", Kind::Client, 1),
        ("SERVER", "x", Kind::Server, 1),
        ("PRODUCER", "x", Kind::Producer, 1),
        ("CONSUMER", "x", Kind::Consumer, 1),
        ("", "internal", Kind::Internal, 0),
        ("", "x", Kind::Unspecified, 0),
        ("OTHER", "x", Kind::Unspecified, 0),
    ] {
        let (_, span) = v2(json!({
            "traceId": TRACE, "id": "1", "timestamp": START, "kind": kind,
            "tags": {"span.kind": tag},
        }));
        assert_eq!(
            (span.kind, span.attributes.len()),
            (want as i32, left),
            "{kind} {tag}"
        );
    }
}

#[test]
fn status_comes_from_error_or_otel_tags() {
    for (name, tags, want, message, left) in [
        ("nothing", json!({}), Code::Unset, "", 0),
        ("true", json!({"error": "true"}), Code::Error, "", 0),
        ("false", json!({"error": "false"}), Code::Unset, "", 1),
        ("message", json!({"error": "boom"}), Code::Error, "boom", 1),
        ("empty", json!({"error": ""}), Code::Error, "", 1),
        ("ok", json!({"otel.status_code": "OK"}), Code::Ok, "", 0),
        (
            "by its long name",
            json!({"otel.status_code": "STATUS_CODE_ERROR", "otel.status_description": "d"}),
            Code::Error,
            "d",
            0,
        ),
        (
            "both",
            json!({"otel.status_code": "ERROR", "error": "boom"}),
            Code::Error,
            "boom",
            1,
        ),
        (
            "http",
            json!({"http.status_code": "500"}),
            Code::Unset,
            "",
            1,
        ),
    ] {
        let span = tagged(tags);
        let status = span.status.unwrap();
        let found = (status.code, status.message.as_str(), span.attributes.len());
        assert_eq!(found, (want as i32, message, left), "{name}");
    }
}

#[test]
fn short_ids_are_padded_and_invalid_ones_rejected_by_validation() {
    let zeros = |count: usize| "0".repeat(count);
    for (id, trace, span) in [
        ("1", zeros(31) + "1", zeros(15) + "1"),
        (
            "B7ad6b7169203331",
            zeros(16) + "b7ad6b7169203331",
            "b7ad6b7169203331".into(),
        ),
        (TRACE, TRACE.into(), String::new()),
        ("", String::new(), String::new()),
        ("x", String::new(), String::new()),
        ("+1", String::new(), String::new()),
    ] {
        let (_, found) = v2(json!({"traceId": id, "id": id}));
        assert_eq!(found.trace_id, hex(&trace), "{id}");
        assert_eq!(found.span_id, hex(&span), "{id}");
    }
    let (_, own_parent) = v2(json!({"traceId": TRACE, "id": "7", "parentId": "7"}));
    assert_eq!(own_parent.parent_span_id, [0_u8; 0]);
}

#[test]
fn span_without_a_start_time_has_an_attribute_for_it() {
    let (_, span) = v2(json!({"traceId": TRACE, "id": "1", "duration": 2.5, "timestamp": -1}));
    assert_eq!(
        (span.start_time_unix_nano, span.end_time_unix_nano),
        (0, 2_000)
    );
    let absent = "otel.zipkin.absentField.startTime".to_owned();
    assert_eq!(
        map(&span.attributes),
        [(absent, Any::BoolValue(true))].into()
    );
}

#[test]
fn spans_are_grouped_by_service_and_library() {
    let span = |service: &str, library: &str| {
        json!({
            "traceId": TRACE, "id": "1", "timestamp": START,
            "localEndpoint": {"serviceName": service},
            "tags": {"otel.library.name": library, "otel.library.version": "1"},
        })
    };
    let body = json!([
        span("a", "x"),
        span("a", "x"),
        span("a", ""),
        span("", ""),
        null
    ]);
    let written = v2_json(body.to_string().as_bytes(), Options::default()).unwrap();
    let groups: Vec<_> = decode(&written)
        .into_iter()
        .flat_map(|group| {
            let resource = map(&group.resource.unwrap().attributes);
            group.scope_spans.into_iter().map(move |scope| {
                let library = scope.scope.unwrap_or_default();
                (
                    resource.clone(),
                    library.name,
                    library.version,
                    scope.spans.len(),
                )
            })
        })
        .collect();
    let a = texts(&[("service.name", "a")]);
    assert_eq!(
        groups,
        [
            (a.clone(), "x".into(), "1".into(), 2),
            (a, String::new(), String::new(), 1),
            (texts(&[]), String::new(), String::new(), 1),
        ]
    );
}

#[test]
fn each_span_has_the_resource_of_its_own_tags() {
    let span = |host: &str| {
        json!({
            "traceId": TRACE, "id": "1", "localEndpoint": {"serviceName": "a"},
            "tags": {"host.name": host},
        })
    };
    let body = json!([span("x"), span("y")]).to_string();
    let written = v2_json(body.as_bytes(), Options::default()).unwrap();
    let resources: Vec<_> = all_spans(&written)
        .into_iter()
        .map(|(resource, _)| resource)
        .collect();
    let of = |host: &str| texts(&[("service.name", "a"), ("host.name", host)]);
    assert_eq!(resources, [of("x"), of("y")]);
}

#[test]
fn service_name_may_come_from_a_tag_or_have_another_key() {
    let service = |tags: Json| {
        v2(json!({
            "traceId": TRACE, "id": "1", "localEndpoint": {"serviceName": "a"}, "tags": tags,
        }))
        .0
    };
    let named = service(json!({"service.name": "b"}));
    assert_eq!(named, texts(&[("service.name", "b")]));
    let source = service(json!({"otlp.service.name.source": "faas.name"}));
    assert_eq!(source, texts(&[("faas.name", "a")]));
}

#[test]
fn invalid_span_is_rejected_and_others_accepted() {
    let good = json!({"traceId": TRACE, "id": "1"});
    let body = json!([good, {"traceId": [1]}, 5, good, {"id": {}}]).to_string();
    for convert in [v1_json, v2_json] {
        let written = convert(body.as_bytes(), Options::default()).unwrap();
        let checked = otlp::validate::check(&written).unwrap();
        assert_eq!(
            (
                checked.spans,
                checked.rejected.count(SpanRejection::MalformedSpan)
            ),
            (5, 3)
        );
    }
    let span = zipkin::Span {
        trace_id: hex(TRACE),
        id: vec![1; 8],
        ..Default::default()
    };
    let mut body = zipkin::ListOfSpans { spans: vec![span] }.encode_to_vec();
    body.extend(b"\x0a\x02\x0a\x05");
    let written = list_of_spans(&body, Options::default()).unwrap();
    let checked = otlp::validate::check(&written).unwrap();
    assert_eq!(
        (
            checked.spans,
            checked.rejected.count(SpanRejection::MalformedSpan)
        ),
        (2, 1)
    );
}

#[test]
fn body_that_is_not_a_list_is_rejected() {
    for body in ["", "{}", "[", "[] x", "[{]"] {
        for convert in [v1_json, v2_json] {
            assert!(
                convert(body.as_bytes(), Options::default()).is_err(),
                "{body}"
            );
        }
    }
    assert_eq!(v2_json(b" [] ", Options::default()).unwrap(), b"");
    assert!(list_of_spans(b"\x0a\x05", Options::default()).is_err());
}

#[test]
fn strings_become_numbers_only_if_configured() {
    let tags = json!({"i": "-12", "d": "1.50", "b": "true", "t": "1.", "long": "9".repeat(30)});
    let body = json!([{"traceId": TRACE, "id": "1", "timestamp": START, "tags": tags}]).to_string();
    let options = Options {
        parse_string_tags: true,
        resource_tags: &[],
    };
    let (_, span) = single_span(&v2_json(body.as_bytes(), options).unwrap());
    let mut want = texts(&[("t", "1."), ("long", &"9".repeat(30))]);
    want.insert("i".into(), Any::IntValue(-12));
    want.insert("d".into(), Any::DoubleValue(1.5));
    want.insert("b".into(), Any::BoolValue(true));
    assert_eq!(map(&span.attributes), want);
    let (_, span) = single_span(&v2_json(body.as_bytes(), Options::default()).unwrap());
    assert_eq!(map(&span.attributes)["i"], text("-12"));
}

#[test]
fn rejected_spans_take_little_memory() {
    let body = format!("[{}{{}}]", "{},".repeat(1_000));
    let written = v2_json(body.as_bytes(), Options::default()).unwrap();
    assert!(written.len() <= body.len(), "{}", written.len());
    let checked = otlp::validate::check(&written).unwrap();
    assert_eq!(checked.rejected.count(SpanRejection::InvalidTraceId), 1_001);
}

#[test]
fn lists_are_limited() {
    let annotation = json!({"timestamp": START, "value": "a"});
    let (_, span) = v2(json!({
        "traceId": TRACE, "id": "1", "annotations": vec![annotation; 2_000],
    }));
    assert_eq!((span.events.len(), span.dropped_events_count), (1_024, 976));
    let annotation = json!({"timestamp": START, "value": "a"});
    let tag = json!({"key": "a", "value": "b"});
    let (_, span) = v1(json!({
        "traceId": TRACE, "id": "1",
        "annotations": vec![annotation; 2_000], "binaryAnnotations": vec![tag; 2_000],
    }));
    assert_eq!((span.events.len(), span.dropped_events_count), (1_024, 976));
    assert_eq!(span.dropped_attributes_count, 976);
}
