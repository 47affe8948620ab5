//! Property tests: generated requests in JSON, compared with prost.

use super::*;

fn text() -> impl Strategy<Value = String> {
    prop_oneof![Just(String::new()), "[a-z.]{1,8}", "\\PC{0,200}"]
}

fn any_value() -> impl Strategy<Value = AnyValue> {
    let leaf = prop_oneof![
        Just(None),
        text().prop_map(|text| Some(Any::StringValue(text))),
        any::<bool>().prop_map(|value| Some(Any::BoolValue(value))),
        any::<i64>().prop_map(|value| Some(Any::IntValue(value))),
        prop::num::f64::ANY
            .prop_filter("NaN is not equal to itself", |value| !value.is_nan())
            .prop_map(|value| Some(Any::DoubleValue(value))),
        prop::collection::vec(any::<u8>(), 0..20).prop_map(|bytes| Some(Any::BytesValue(bytes))),
    ];
    leaf.prop_map(|value| AnyValue { value })
        .prop_recursive(3, 12, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(|values| AnyValue {
                    value: Some(Any::ArrayValue(ArrayValue { values }))
                }),
                prop::collection::vec((text(), inner), 0..4).prop_map(|entries| AnyValue {
                    value: Some(Any::KvlistValue(KeyValueList {
                        values: entries.into_iter().map(|(k, v)| key_value(k, v)).collect(),
                    }))
                }),
            ]
        })
}

fn key_value(key: String, value: AnyValue) -> KeyValue {
    KeyValue {
        key,
        value: Some(value),
        ..Default::default()
    }
}

fn attributes() -> impl Strategy<Value = Vec<KeyValue>> {
    prop::collection::vec(
        (text(), any_value()).prop_map(|(k, v)| key_value(k, v)),
        0..4,
    )
}

fn bytes(longest: usize) -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), 0..=longest)
}

prop_compose! {
    fn any_event()(
        time_unix_nano in any::<u64>(),
        name in text(),
        attributes in attributes(),
        dropped_attributes_count in any::<u32>(),
    ) -> Event {
        Event { time_unix_nano, name, attributes, dropped_attributes_count }
    }
}

prop_compose! {
    fn any_link()(
        trace_id in bytes(16),
        span_id in bytes(8),
        trace_state in text(),
        attributes in attributes(),
        (dropped_attributes_count, flags) in any::<(u32, u32)>(),
    ) -> Link {
        Link { trace_id, span_id, trace_state, attributes, dropped_attributes_count, flags }
    }
}

prop_compose! {
    fn any_span()(
        (trace_id, span_id, parent_span_id) in (bytes(17), bytes(9), bytes(8)),
        (trace_state, name, message) in (text(), text(), text()),
        (flags, kind, code) in any::<(u32, i32, i32)>(),
        (start_time_unix_nano, end_time_unix_nano) in any::<(u64, u64)>(),
        attributes in attributes(),
        events in prop::collection::vec(any_event(), 0..3),
        links in prop::collection::vec(any_link(), 0..3),
        dropped in any::<(u32, u32, u32)>(),
        status in any::<bool>(),
    ) -> Span {
        Span {
            trace_id, span_id, trace_state, parent_span_id, flags, name, kind,
            start_time_unix_nano, end_time_unix_nano, attributes, events, links,
            dropped_attributes_count: dropped.0,
            dropped_events_count: dropped.1,
            dropped_links_count: dropped.2,
            status: status.then_some(Status { message, code }),
        }
    }
}

prop_compose! {
    fn any_request()(
        resource in prop::option::of((attributes(), any::<u32>())),
        scope in prop::option::of((text(), text(), attributes(), any::<u32>())),
        (resource_url, scope_url) in (text(), text()),
        spans in prop::collection::vec(any_span(), 0..3),
        repeat in 0_usize..3,
    ) -> ExportTraceServiceRequest {
        let scope_spans = ScopeSpans {
            scope: scope.map(|(name, version, attributes, dropped_attributes_count)| {
                InstrumentationScope { name, version, attributes, dropped_attributes_count }
            }),
            spans,
            schema_url: scope_url,
        };
        let resource_spans = ResourceSpans {
            resource: resource.map(|(attributes, dropped_attributes_count)| {
                Resource { attributes, dropped_attributes_count, ..Default::default() }
            }),
            scope_spans: vec![scope_spans; repeat],
            schema_url: resource_url,
        };
        ExportTraceServiceRequest { resource_spans: vec![resource_spans; repeat] }
    }
}

fn hex(bytes: &[u8], upper: bool) -> String {
    bytes
        .iter()
        .map(|byte| {
            if upper {
                format!("{byte:02X}")
            } else {
                format!("{byte:02x}")
            }
        })
        .collect()
}

/// Writes OTLP/JSON with every field present, as SDKs do.
struct Writer {
    /// Whether 64-bit integers are strings and not numbers, and ids in upper case.
    text: bool,
}

impl Writer {
    fn number(&self, number: impl Into<Json> + ToString) -> Json {
        if self.text {
            number.to_string().into()
        } else {
            number.into()
        }
    }

    fn attributes(&self, attributes: &[KeyValue]) -> Json {
        let attribute = |attribute: &KeyValue| {
            let value = attribute.value.as_ref().unwrap();
            json!({"key": attribute.key, "value": self.any_value(value)})
        };
        attributes.iter().map(attribute).collect()
    }

    fn any_value(&self, value: &AnyValue) -> Json {
        let (key, value) = match &value.value {
            None => return Json::Object(Map::new()),
            Some(Any::StringValue(text)) => ("stringValue", json!(text)),
            Some(Any::BoolValue(value)) => ("boolValue", json!(value)),
            Some(Any::IntValue(value)) => ("intValue", self.number(*value)),
            Some(Any::DoubleValue(value)) if value.is_finite() => ("doubleValue", json!(value)),
            Some(Any::DoubleValue(value)) if *value > 0.0 => ("doubleValue", json!("Infinity")),
            Some(Any::DoubleValue(_)) => ("doubleValue", json!("-Infinity")),
            Some(Any::ArrayValue(array)) => {
                let values: Json = array
                    .values
                    .iter()
                    .map(|value| self.any_value(value))
                    .collect();
                ("arrayValue", json!({ "values": values }))
            }
            Some(Any::KvlistValue(list)) => (
                "kvlistValue",
                json!({"values": self.attributes(&list.values)}),
            ),
            Some(Any::BytesValue(bytes)) => (
                "bytesValue",
                json!(base64::engine::general_purpose::STANDARD.encode(bytes)),
            ),
            Some(Any::StringValueStrindex(_)) => unreachable!(),
        };
        json!({ key: value })
    }

    fn span(&self, span: &Span) -> Json {
        let event = |event: &Event| {
            json!({
                "timeUnixNano": self.number(event.time_unix_nano),
                "name": event.name,
                "attributes": self.attributes(&event.attributes),
                "droppedAttributesCount": event.dropped_attributes_count,
            })
        };
        let link = |link: &Link| {
            json!({
                "traceId": hex(&link.trace_id, self.text),
                "spanId": hex(&link.span_id, self.text),
                "traceState": link.trace_state,
                "attributes": self.attributes(&link.attributes),
                "droppedAttributesCount": link.dropped_attributes_count,
                "flags": link.flags,
            })
        };
        let status = |status: &Status| json!({"message": status.message, "code": status.code});
        json!({
            "traceId": hex(&span.trace_id, self.text),
            "spanId": hex(&span.span_id, self.text),
            "traceState": span.trace_state,
            "parentSpanId": hex(&span.parent_span_id, self.text),
            "flags": span.flags,
            "name": span.name,
            "kind": span.kind,
            "startTimeUnixNano": self.number(span.start_time_unix_nano),
            "endTimeUnixNano": self.number(span.end_time_unix_nano),
            "attributes": self.attributes(&span.attributes),
            "droppedAttributesCount": span.dropped_attributes_count,
            "events": span.events.iter().map(event).collect::<Json>(),
            "droppedEventsCount": span.dropped_events_count,
            "links": span.links.iter().map(link).collect::<Json>(),
            "droppedLinksCount": span.dropped_links_count,
            "status": span.status.as_ref().map(status),
        })
    }

    fn request(&self, request: &ExportTraceServiceRequest) -> Json {
        let scope_spans = |scope_spans: &ScopeSpans| {
            json!({
                "scope": scope_spans.scope.as_ref().map(|scope| json!({
                    "name": scope.name,
                    "version": scope.version,
                    "attributes": self.attributes(&scope.attributes),
                    "droppedAttributesCount": scope.dropped_attributes_count,
                })),
                "spans": scope_spans.spans.iter().map(|span| self.span(span)).collect::<Json>(),
                "schemaUrl": scope_spans.schema_url,
            })
        };
        let resource_spans = |resource_spans: &ResourceSpans| {
            json!({
                "resource": resource_spans.resource.as_ref().map(|resource| json!({
                    "attributes": self.attributes(&resource.attributes),
                    "droppedAttributesCount": resource.dropped_attributes_count,
                })),
                "scopeSpans": resource_spans.scope_spans.iter().map(scope_spans).collect::<Json>(),
                "schemaUrl": resource_spans.schema_url,
            })
        };
        let all: Json = request.resource_spans.iter().map(resource_spans).collect();
        json!({ "resourceSpans": all })
    }
}

proptest! {
    /// forall requests, in both spellings of integers and ids: a request that is written as JSON
    /// and converted is the same request, with the same size as by prost.
    #[test]
    fn json_and_prost_give_the_same_request(request in any_request(), text in any::<bool>()) {
        let json = Writer { text }.request(&request).to_string();
        let bytes = to_protobuf(json.as_bytes()).unwrap().request;
        let read = ExportTraceServiceRequest::decode(bytes.as_slice()).unwrap();
        prop_assert_eq!(bytes.len(), read.encoded_len());
        prop_assert_eq!(read, request);
    }

    /// forall bytes that are almost JSON: a result and no panic.
    #[test]
    fn any_text_has_an_answer(text in "[\\[\\]{}\",:a-z0-9\\\\]{0,60}|\\PC{0,40}") {
        let _ = to_protobuf(text.as_bytes());
    }
}
