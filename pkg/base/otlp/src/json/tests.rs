use base64::Engine as _;
use proptest::prelude::*;
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::common::any_value::Value as Any;
use proto::otlp::common::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList};
use proto::otlp::resource::Resource;
use proto::otlp::trace::span::{Event, Link};
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status};
use serde_json::{Map, Value as Json, json};

use super::*;
use crate::validate::SpanRejection;

mod generated_requests;

fn decoded(json: &str) -> ExportTraceServiceRequest {
    let read = to_protobuf(json.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{json}"));
    assert_eq!(read.first_error, None, "{json}");
    ExportTraceServiceRequest::decode(read.request.as_slice()).unwrap()
}

fn one_span(span: &str) -> String {
    format!(r#"{{"resourceSpans":[{{"scopeSpans":[{{"spans":[{span}]}}]}}]}}"#)
}

fn span(json: &str) -> Span {
    decoded(&one_span(json)).resource_spans[0].scope_spans[0].spans[0].clone()
}

fn error(json: &str) -> JsonError {
    to_protobuf(json.as_bytes()).unwrap_err()
}

/// Returns the error of an invalid span between two valid ones.
fn first_error(span: &str) -> JsonError {
    let good = r#"{"traceId":"5B8EFFF798038103D269B633813FC60C","spanId":"EEE19B7EC3C1B174"}"#;
    let read = to_protobuf(one_span(&format!("{good},{span},{good}")).as_bytes()).unwrap();
    let checked = crate::validate::check(&read.request).unwrap();
    assert_eq!(
        (
            checked.spans,
            checked.rejected.count(SpanRejection::MalformedSpan)
        ),
        (3, 1),
        "{span}"
    );
    let kept = ExportTraceServiceRequest::decode(checked.rewritten.unwrap().as_slice());
    assert_eq!(kept.unwrap(), decoded(&one_span(&format!("{good},{good}"))));
    read.first_error.unwrap()
}

fn attribute(key: &str, value: Any) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: Some(AnyValue { value: Some(value) }),
        ..Default::default()
    }
}

/// Source: <https://github.com/open-telemetry/opentelemetry-proto/blob/main/examples/trace.json>.
#[test]
fn published_example_is_read() {
    let request = decoded(
        r#"{
          "resourceSpans": [{
            "resource": {"attributes": [
              {"key": "service.name", "value": {"stringValue": "my.service"}}
            ]},
            "scopeSpans": [{
              "scope": {
                "name": "my.library",
                "version": "1.0.0",
                "attributes": [
                  {"key": "my.scope.attribute", "value": {"stringValue": "some scope attribute"}}
                ]
              },
              "spans": [{
                "traceId": "5B8EFFF798038103D269B633813FC60C",
                "spanId": "EEE19B7EC3C1B174",
                "parentSpanId": "EEE19B7EC3C1B173",
                "name": "I'm a server span",
                "startTimeUnixNano": "1544712660000000000",
                "endTimeUnixNano": "1544712661000000000",
                "kind": 2,
                "attributes": [
                  {"key": "my.span.attr", "value": {"stringValue": "some value"}}
                ]
              }]
            }]
          }]
        }"#,
    );
    let want = ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: vec![attribute(
                    "service.name",
                    Any::StringValue("my.service".into()),
                )],
                ..Default::default()
            }),
            scope_spans: vec![ScopeSpans {
                scope: Some(InstrumentationScope {
                    name: "my.library".into(),
                    version: "1.0.0".into(),
                    attributes: vec![attribute(
                        "my.scope.attribute",
                        Any::StringValue("some scope attribute".into()),
                    )],
                    ..Default::default()
                }),
                spans: vec![Span {
                    trace_id: vec![
                        0x5b, 0x8e, 0xff, 0xf7, 0x98, 0x03, 0x81, 0x03, 0xd2, 0x69, 0xb6, 0x33,
                        0x81, 0x3f, 0xc6, 0x0c,
                    ],
                    span_id: vec![0xee, 0xe1, 0x9b, 0x7e, 0xc3, 0xc1, 0xb1, 0x74],
                    parent_span_id: vec![0xee, 0xe1, 0x9b, 0x7e, 0xc3, 0xc1, 0xb1, 0x73],
                    name: "I'm a server span".into(),
                    kind: 2,
                    start_time_unix_nano: 1_544_712_660_000_000_000,
                    end_time_unix_nano: 1_544_712_661_000_000_000,
                    attributes: vec![attribute(
                        "my.span.attr",
                        Any::StringValue("some value".into()),
                    )],
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        }],
    };
    assert_eq!(request, want);
}

#[test]
fn integers_may_be_strings_or_numbers() {
    for json in [
        r#"{"startTimeUnixNano":"1700000000000000001","flags":"3","kind":3}"#,
        r#"{"startTimeUnixNano":1700000000000000001,"flags":3,"kind":3.0}"#,
    ] {
        let span = span(json);
        assert_eq!(span.start_time_unix_nano, 1_700_000_000_000_000_001);
        assert_eq!((span.flags, span.kind), (3, 3));
    }
}

#[test]
fn each_type_of_attribute_is_read() {
    for (json, want) in [
        (r#"{"stringValue":""}"#, Any::StringValue(String::new())),
        (r#"{"boolValue":false}"#, Any::BoolValue(false)),
        (
            r#"{"intValue":"-9223372036854775808"}"#,
            Any::IntValue(i64::MIN),
        ),
        (r#"{"intValue":0}"#, Any::IntValue(0)),
        (r#"{"intValue":1e3}"#, Any::IntValue(1000)),
        (r#"{"doubleValue":0}"#, Any::DoubleValue(0.0)),
        (r#"{"doubleValue":-2}"#, Any::DoubleValue(-2.0)),
        (r#"{"doubleValue":"1.5"}"#, Any::DoubleValue(1.5)),
        (
            r#"{"doubleValue":"Infinity"}"#,
            Any::DoubleValue(f64::INFINITY),
        ),
        (
            r#"{"doubleValue":"-Infinity"}"#,
            Any::DoubleValue(f64::NEG_INFINITY),
        ),
        (
            r#"{"bytesValue":"+/8="}"#,
            Any::BytesValue(vec![0xfb, 0xff]),
        ),
        (r#"{"bytesValue":"-_8"}"#, Any::BytesValue(vec![0xfb, 0xff])),
        (
            r#"{"arrayValue":{"values":[{"intValue":"1"},null,{}]}}"#,
            Any::ArrayValue(ArrayValue {
                values: vec![
                    AnyValue {
                        value: Some(Any::IntValue(1)),
                    },
                    AnyValue { value: None },
                ],
            }),
        ),
        (
            r#"{"kvlistValue":{"values":[{"key":"k","value":{"boolValue":true}}]}}"#,
            Any::KvlistValue(KeyValueList {
                values: vec![attribute("k", Any::BoolValue(true))],
            }),
        ),
    ] {
        let span = span(&format!(
            r#"{{"attributes":[{{"key":"a","value":{json}}}]}}"#
        ));
        assert_eq!(span.attributes, [attribute("a", want)], "{json}");
    }
    let nan = span(r#"{"attributes":[{"key":"a","value":{"doubleValue":"NaN"}}]}"#);
    let value = nan.attributes[0].value.clone().unwrap().value;
    assert!(matches!(value, Some(Any::DoubleValue(number)) if number.is_nan()));
}

#[test]
fn null_means_missing_and_unknown_keys_are_ignored() {
    let span = span(
        r#"{"name":null,"status":null,"attributes":null,"events":[null],"kind":null,
            "TraceId":"5B8EFFF798038103D269B633813FC60C","unknown":[{"deep":[1,2]}],
            "traceId":null,"links":[]}"#,
    );
    assert_eq!(span, Span::default());
}

/// Protobuf's own libraries write such JSON if they are told to keep field names.
#[test]
fn keys_may_be_in_snake_case_and_enums_names() {
    let camel = r#"{"resourceSpans":[{"scopeSpans":[{"spans":[{
        "traceId":"5b8efff798038103d269b633813fc60c","startTimeUnixNano":"1","droppedLinksCount":2,
        "kind":2,"status":{"code":2},"attributes":[{"key":"a","value":{"intValue":"1"}}]}]}]}]}"#;
    let snake = r#"{"resource_spans":[{"scope_spans":[{"spans":[{
        "trace_id":"5b8efff798038103d269b633813fc60c","start_time_unix_nano":"1",
        "dropped_links_count":2,"kind":"SPAN_KIND_SERVER","status":{"code":"STATUS_CODE_ERROR"},
        "attributes":[{"key":"a","value":{"int_value":"1"}}]}]}]}]}"#;
    assert_eq!(decoded(snake), decoded(camel));
    assert_eq!(
        decoded(camel).resource_spans[0].scope_spans[0].spans[0].kind,
        2
    );
}

#[test]
fn request_with_only_unknown_keys_is_reported() {
    let message = |json: &str| {
        let first_error = to_protobuf(json.as_bytes()).unwrap().first_error;
        first_error.map(|error| error.to_string())
    };
    let want = "request: it has no \"resourceSpans\", but \"spans\"";
    assert_eq!(message(r#"{"spans":[],"data":[]}"#).as_deref(), Some(want));
    for known in [
        r#"{"resourceSpans":[],"a":1}"#,
        r#"{"a":1,"resource_spans":[]}"#,
    ] {
        assert_eq!(message(known), None, "{known}");
    }
}

#[test]
fn empty_requests_are_valid() {
    for json in [
        "{}",
        " { } ",
        r#"{"resourceSpans":[]}"#,
        r#"{"resourceSpans":null}"#,
    ] {
        assert_eq!(
            decoded(json),
            ExportTraceServiceRequest::default(),
            "{json}"
        );
    }
    assert_eq!(
        decoded(r#"{"resourceSpans":[{}]}"#).resource_spans,
        [ResourceSpans::default()]
    );
}

#[test]
fn invalid_ids_get_a_wrong_length() {
    for (json, want) in [
        ("", &b""[..]),
        ("00", &[0]),
        (
            "5b8EFFF798038103D269B633813fC60",
            b"5b8EFFF798038103D269B633813fC60",
        ),
        ("sixteen letters!", b"sixteen letters!?"),
        ("W47/95gDgQPSabYzgT/GDA==", b"W47/95gDgQPSabYzgT/GDA=="),
    ] {
        assert_eq!(
            span(&format!(r#"{{"traceId":"{json}"}}"#)).trace_id,
            want,
            "{json}"
        );
    }
    let long = "g".repeat(1_000_000);
    assert_eq!(
        span(&format!(r#"{{"spanId":"{long}"}}"#)).span_id,
        vec![b'g'; 64]
    );
}

#[test]
fn errors_have_the_path_and_the_expected_type() {
    for (json, path, problem) in [
        (
            one_span(r#"{}],"spans":{"#),
            "resourceSpans[0].scopeSpans[0].spans",
            "invalid type: map, expected a list",
        ),
        (
            r#"{"resourceSpans":{}}"#.into(),
            "resourceSpans",
            "invalid type: map, expected a list",
        ),
        (
            r#"{"resourceSpans":[[]]}"#.into(),
            "resourceSpans[0]",
            "invalid type: sequence, expected an object",
        ),
        (
            r#"{"resourceSpans":[{"schemaUrl":7}]}"#.into(),
            "resourceSpans[0].schemaUrl",
            "invalid value: integer `7`, expected a string",
        ),
        (
            "[]".into(),
            "request",
            "invalid type: sequence, expected an object with \"resourceSpans\"",
        ),
        ("{} x".into(), "request", "trailing characters"),
    ] {
        let error = error(&json);
        let (found, _) = error.problem.split_once(" at line ").unwrap();
        assert_eq!((error.path.as_str(), found), (path, problem));
    }
    assert_eq!(
        error("{\n  \"resourceSpans\": 5\n}").to_string(),
        "resourceSpans: invalid value: integer `5`, expected a list at line 2 column 20"
    );
}

#[test]
fn only_an_invalid_span_is_rejected() {
    for span in [
        "5",
        r#""span""#,
        "[]",
        r#"{"name":5}"#,
        r#"{"name":true}"#,
        r#"{"name":{}}"#,
        r#"{"traceId":5}"#,
        r#"{"kind":2147483648}"#,
        r#"{"kind":1.5}"#,
        r#"{"kind":"2"}"#,
        r#"{"startTimeUnixNano":-1}"#,
        r#"{"startTimeUnixNano":18446744073709551616}"#,
        r#"{"startTimeUnixNano":"1 "}"#,
        r#"{"flags":4294967296}"#,
        r#"{"droppedEventsCount":"-1"}"#,
        r#"{"status":"ok"}"#,
        r#"{"events":5}"#,
        r#"{"events":true}"#,
        r#"{"events":"none"}"#,
        r#"{"attributes":[{"value":{"boolValue":"true"}}]}"#,
        r#"{"attributes":[{"value":{"boolValue":1}}]}"#,
        r#"{"attributes":[{"value":{"doubleValue":"inf"}}]}"#,
        r#"{"attributes":[{"value":{"bytesValue":"a*"}}]}"#,
        // Half a surrogate pair, which JavaScript leaves when it truncates a string.
        r#"{"attributes":[{"value":{"stringValue":"\ud83d"}}]}"#,
    ] {
        let error = first_error(span);
        let path = "resourceSpans[0].scopeSpans[0].spans[1]";
        assert!(error.path.starts_with(path), "{error}");
    }
    let error = first_error(r#"{"kind":"SERVER"}"#);
    assert_eq!(
        error.to_string(),
        "resourceSpans[0].scopeSpans[0].spans[1].kind: invalid value: string \"SERVER\", expected \
         an integer of 32 bits, or the name of a value"
    );
}

#[test]
fn error_of_the_first_invalid_span_is_reported() {
    let read = to_protobuf(one_span("{},1,{},2").as_bytes()).unwrap();
    let path = read.first_error.unwrap().path;
    assert_eq!(path, "resourceSpans[0].scopeSpans[0].spans[1]");
}

#[test]
fn syntax_error_in_a_span_rejects_the_request() {
    for span in [r#"{"name":}"#, r#"{"name":"a""#, "{}{}", r#"{"name":"a"#] {
        error(&one_span(span));
    }
}

#[test]
fn nesting_is_bounded() {
    let nested = |depth| {
        format!(
            r#"{{"attributes":[{{"value":{}{}}}]}}"#,
            r#"{"arrayValue":{"values":["#.repeat(depth),
            "]}}".repeat(depth)
        )
    };
    decoded(&one_span(&nested(30)));
    let too_deep = nested(100_000);
    assert_eq!(first_error(&too_deep).problem, "recursion limit exceeded");
    let resource = error(&format!(
        r#"{{"resourceSpans":[{{"resource":{too_deep}}}]}}"#
    ));
    assert!(resource.problem.starts_with("recursion limit exceeded at"));
    // The value of an unknown key is skipped without recursion.
    decoded(&format!(
        r#"{{"resourceSpans":[],"x":{}{}}}"#,
        "[".repeat(1_000_000),
        "]".repeat(1_000_000)
    ));
}

#[test]
fn messages_stay_short() {
    let long = "ä\\n".repeat(100_000);
    let error = error(&format!(r#"{{"resourceSpans":"{long}"}}"#));
    assert!(error.problem.len() < 400, "{}", error.problem.len());
    assert!(
        error.problem.ends_with("column 400019"),
        "{}",
        error.problem
    );
}

#[test]
fn former_names_of_scopes_are_read() {
    let json =
        r#"{"resourceSpans":[{"scopeSpans":[{"scope":{"name":"a"},"spans":[{"name":"b"}]}]}]}"#;
    assert_eq!(
        decoded(&json.replace("scope", "instrumentationLibrary")),
        decoded(json)
    );
}
