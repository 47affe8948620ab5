use prost::Message as _;
use proto::otlp::common::any_value::Value as Content;
use proto::otlp::common::{AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList};
use proto::otlp::resource::Resource;
use proto::otlp::trace::span::{Event, Link};
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, Status};
use serde_json::{Value, json};

use super::*;

fn transcode(message: &[u8], schema: &Message) -> Value {
    let mut text = Vec::new();
    write_message(message, schema, &mut text).unwrap();
    serde_json::from_slice(&text).unwrap()
}

#[test]
fn each_field_has_its_name_and_default_values_are_left_out() {
    let attributes = || vec![KeyValue::default()];
    let span = Span {
        trace_id: vec![1],
        span_id: vec![2],
        trace_state: "a".into(),
        parent_span_id: vec![3],
        flags: 4,
        name: "b".into(),
        kind: 2,
        start_time_unix_nano: 5,
        end_time_unix_nano: u64::MAX,
        attributes: attributes(),
        dropped_attributes_count: 6,
        events: vec![Event {
            time_unix_nano: 7,
            name: "c".into(),
            attributes: attributes(),
            dropped_attributes_count: 8,
        }],
        dropped_events_count: 9,
        links: vec![Link {
            trace_id: vec![4],
            span_id: vec![5],
            trace_state: "d".into(),
            attributes: attributes(),
            dropped_attributes_count: 10,
            flags: 11,
        }],
        dropped_links_count: 12,
        status: Some(Status {
            code: 2,
            message: "e".into(),
        }),
    };
    let plain = Span {
        kind: 9,
        status: Some(Status::default()),
        ..Span::default()
    };
    let spans = ResourceSpans {
        resource: Some(Resource {
            attributes: attributes(),
            dropped_attributes_count: 13,
            ..Resource::default()
        }),
        scope_spans: vec![ScopeSpans {
            scope: Some(InstrumentationScope {
                name: "f".into(),
                version: "g".into(),
                attributes: attributes(),
                dropped_attributes_count: 14,
            }),
            spans: vec![span, plain],
            schema_url: "h".into(),
        }],
        schema_url: "i".into(),
    };
    let attributes = json!([{"key": "", "value": {}}]);
    let span = json!({
        "traceId": "AQ==", "spanId": "Ag==", "traceState": "a", "parentSpanId": "Aw==", "flags": 4, "name": "b",
        "kind": "SPAN_KIND_SERVER", "startTimeUnixNano": "5", "endTimeUnixNano": "18446744073709551615",
        "attributes": attributes, "droppedAttributesCount": 6, "droppedEventsCount": 9, "droppedLinksCount": 12,
        "events": [{"timeUnixNano": "7", "name": "c", "attributes": attributes, "droppedAttributesCount": 8}],
        "links": [{
            "traceId": "BA==", "spanId": "BQ==", "traceState": "d", "attributes": attributes,
            "droppedAttributesCount": 10, "flags": 11,
        }],
        "status": {"message": "e", "code": "STATUS_CODE_ERROR"},
    });
    let want = json!({
        "resource": {"attributes": attributes, "droppedAttributesCount": 13},
        "scopeSpans": [{
            "scope": {"name": "f", "version": "g", "attributes": attributes, "droppedAttributesCount": 14},
            "spans": [span, {"kind": 9, "status": {}}],
            "schemaUrl": "h",
        }],
        "schemaUrl": "i",
    });
    assert_eq!(transcode(&spans.encode_to_vec(), &RESOURCE_SPANS), want);
}

#[test]
fn parts_of_a_message_are_merged() {
    let part = |code, message: &str| {
        Span {
            status: Some(Status {
                code,
                message: message.into(),
            }),
            ..Span::default()
        }
        .encode_to_vec()
    };
    let want = json!({"status": {"message": "a", "code": "STATUS_CODE_OK"}});
    assert_eq!(
        transcode(&[part(1, ""), part(0, "a")].concat(), &SPAN),
        want
    );
}

#[test]
fn last_alternative_of_a_value_is_written_also_if_it_is_empty() {
    let values = vec![AnyValue::default()];
    let mut bytes = Vec::new();
    for (content, want) in [
        (
            Content::StringValue("\"\n".into()),
            json!({"stringValue": "\"\n"}),
        ),
        (Content::BoolValue(false), json!({"boolValue": false})),
        (Content::IntValue(-1), json!({"intValue": "-1"})),
        (Content::DoubleValue(0.5), json!({"doubleValue": 0.5})),
        (
            Content::DoubleValue(f64::NAN),
            json!({"doubleValue": "NaN"}),
        ),
        (
            Content::ArrayValue(ArrayValue { values }),
            json!({"arrayValue": {"values": [{}]}}),
        ),
        (
            Content::KvlistValue(KeyValueList::default()),
            json!({"kvlistValue": {"values": []}}),
        ),
        (Content::BytesValue(Vec::new()), json!({"bytesValue": ""})),
    ] {
        content.encode(&mut bytes);
        assert_eq!(transcode(&bytes, &ANY_VALUE), want);
    }
}
