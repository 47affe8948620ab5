use std::sync::Arc;

use proto::otlp::common::any_value::Value as Otlp;
use proto::otlp::trace::{Status as OtlpStatus, span};
use query_syntax::Value;
use query_syntax::ast::Scope;
use query_syntax::value::{Kind, Status};
use traceql::columns::{Column, ColumnKey, Projection, SpanColumns};

use super::SpanDecoder;
use crate::log::record::Selection;
use crate::testing::{attribute, int, list, record, service, span, text};

fn key(scope: Scope, key: &str) -> ColumnKey {
    ColumnKey::Attribute(scope, key.into())
}

fn projection(columns: impl IntoIterator<Item = ColumnKey>) -> Projection {
    Projection {
        columns: columns.into_iter().collect(),
        has_durations: true,
        has_span_ids: true,
        ..Projection::default()
    }
}

fn string(text: &str) -> Value {
    Value::String(text.into())
}

fn values(columns: &SpanColumns, key: &ColumnKey) -> Vec<Value> {
    let column = &columns.columns[key];
    (0..columns.len())
        .map(|row| column.value(row).clone())
        .collect()
}

fn all(column: &Column, rows: usize) -> Vec<Value> {
    (0..rows).map(|row| column.value(row).clone()).collect()
}

#[test]
fn spans_of_a_trace_are_together_in_their_order_of_arrival() {
    let mut decoder = SpanDecoder::new(&projection([
        ColumnKey::Name,
        key(Scope::Resource, "service.name"),
    ]));
    decoder.add(&record(vec![
        service(
            "web",
            vec![span(2, 21, 0, 50, "a"), span(1, 11, 0, 40, "b")],
        ),
        service("shop", vec![span(2, 22, 21, 20, "c")]),
    ]));
    decoder.add(&record(vec![service(
        "web",
        vec![span(1, 12, 11, 30, "d")],
    )]));
    let columns = decoder.finish().unwrap();
    assert_eq!(columns.traces.ids, [[1; 16], [2; 16]]);
    assert_eq!(columns.traces.ends, [2, 4]);
    assert_eq!(columns.starts_ns, [40, 30, 50, 20]);
    assert_eq!(columns.durations_ns, [10; 4]);
    assert_eq!(columns.span_ids, [11, 12, 21, 22]);
    assert_eq!(columns.parent_ids, [0, 11, 0, 21]);
    assert_eq!(
        values(&columns, &ColumnKey::Name),
        ["b", "d", "a", "c"].map(string)
    );
    assert_eq!(
        values(&columns, &key(Scope::Resource, "service.name")),
        ["web", "web", "web", "shop"].map(string)
    );
}

#[test]
fn values_keep_their_types() {
    let mut first = span(1, 1, 0, 10, "first");
    first.attributes = vec![
        text("x", "500"),
        list("many", [Otlp::IntValue(1), Otlp::IntValue(2)]),
        attribute("odd", None),
    ];
    first.kind = span::SpanKind::Server.into();
    first.status = Some(OtlpStatus {
        message: "timeout".to_owned(),
        code: 2,
    });
    let mut second = span(1, 2, 0, 10, "second");
    second.attributes = vec![
        int("x", 500),
        list("many", [Otlp::IntValue(1), Otlp::BoolValue(true)]),
        attribute("odd", Some(Otlp::BytesValue(vec![1]))),
        attribute("rate", Some(Otlp::DoubleValue(0.5))),
        attribute("ok", Some(Otlp::BoolValue(true))),
    ];
    let keys = ["x", "many", "odd", "rate", "ok", "absent"].map(|it| key(Scope::Span, it));
    let fields = [ColumnKey::Kind, ColumnKey::Status, ColumnKey::StatusMessage];
    let mut decoder = SpanDecoder::new(&projection(keys.iter().cloned().chain(fields)));
    decoder.add(&record(vec![service("web", vec![first, second])]));
    let columns = decoder.finish().unwrap();
    let unusable = Value::Array(Arc::default());
    let expected = [
        [string("500"), Value::Int(500)],
        [
            Value::Array([Value::Int(1), Value::Int(2)].into()),
            unusable.clone(),
        ],
        [unusable.clone(), unusable],
        [Value::Nil, Value::Float(0.5)],
        [Value::Nil, Value::Bool(true)],
    ];
    assert!(!columns.columns.contains_key(&key(Scope::Span, "absent")));
    for (key, expected) in keys.iter().zip(expected) {
        assert_eq!(values(&columns, key), expected, "{key:?}");
    }
    for (key, expected) in [
        (
            ColumnKey::Kind,
            [Kind::Server, Kind::Unspecified].map(Value::Kind),
        ),
        (
            ColumnKey::Status,
            [Status::Error, Status::Unset].map(Value::Status),
        ),
        (ColumnKey::StatusMessage, ["timeout", ""].map(string)),
    ] {
        assert_eq!(values(&columns, &key), expected);
    }
}

#[test]
fn events_follow_the_order_of_their_spans() {
    let event = |time_unix_nano, name: &str| span::Event {
        time_unix_nano,
        name: name.to_owned(),
        attributes: vec![text("exception.type", name)],
        ..span::Event::default()
    };
    let mut late = span(2, 2, 0, 100, "late");
    late.events = vec![event(103, "c"), event(104, "d")];
    let mut early = span(1, 1, 0, 10, "early");
    early.events = vec![event(11, "a")];
    early.links = vec![span::Link {
        trace_id: vec![0xab; 16],
        span_id: vec![1; 8],
        ..span::Link::default()
    }];
    let exception = key(Scope::Event, "exception.type");
    let wanted = [
        ColumnKey::EventName,
        ColumnKey::EventTimeSinceStart,
        ColumnKey::LinkTraceId,
        exception.clone(),
    ];
    let mut decoder = SpanDecoder::new(&projection(wanted));
    decoder.add(&record(vec![service(
        "web",
        vec![late, span(1, 3, 0, 5, "none"), early],
    )]));
    let columns = decoder.finish().unwrap();
    assert_eq!(columns.events.ends, [0, 1, 3]);
    let events = &columns.events.columns;
    assert_eq!(
        all(&events[&ColumnKey::EventName], 3),
        ["a", "c", "d"].map(string)
    );
    assert_eq!(all(&events[&exception], 3), ["a", "c", "d"].map(string));
    assert_eq!(
        all(&events[&ColumnKey::EventTimeSinceStart], 3),
        [1, 3, 4].map(Value::Duration)
    );
    assert_eq!(columns.links.ends, [0, 1, 1]);
    let link = all(&columns.links.columns[&ColumnKey::LinkTraceId], 1);
    assert_eq!(link, [string(&"ab".repeat(16))]);
}

#[test]
fn only_selected_spans_are_decoded() {
    let mut server = span(1, 1, 9, 100, "server");
    server.kind = span::SpanKind::Server.into();
    let spans = vec![
        server,
        span(1, 2, 0, 100, "root"),
        span(1, 3, 9, 100, "inner"),
        span(1, 4, 0, 80, "too old"),
        span(1, 5, 0, 200, "too new"),
    ];
    let mut record = record(vec![service("web", spans)]);
    record.summary.selection = Selection {
        min_end_ns: 100,
        max_end_ns: 200,
        has_only_server_spans: true,
    };
    let mut decoder = SpanDecoder::new(&projection([ColumnKey::Name]));
    decoder.add(&record);
    let columns = decoder.finish().unwrap();
    assert_eq!(
        values(&columns, &ColumnKey::Name),
        ["server", "root"].map(string)
    );
}

#[test]
fn query_for_all_attributes_reads_every_scope() {
    let mut only = span(1, 1, 0, 10, "only");
    only.attributes = vec![text("a", "1"), text("b", "2")];
    let all = Projection {
        has_all_attributes: true,
        ..Projection::default()
    };
    let mut decoder = SpanDecoder::new(&all);
    decoder.add(&record(vec![service("web", vec![only])]));
    let columns = decoder.finish().unwrap();
    for (scope, name, value) in [
        (Scope::Span, "a", "1"),
        (Scope::Span, "b", "2"),
        (Scope::Resource, "service.name", "web"),
    ] {
        assert_eq!(values(&columns, &key(scope, name)), [string(value)]);
    }
}

#[test]
fn query_for_all_attributes_reads_those_of_its_filter_after_thousands_of_others() {
    let mut only = span(1, 1, 0, 10, "only");
    only.attributes = (0..=3_000)
        .map(|number| int(&number.to_string(), number))
        .collect();
    let last = key(Scope::Span, "3000");
    let mut decoder = SpanDecoder::new(&Projection {
        has_all_attributes: true,
        ..projection([last.clone()])
    });
    decoder.add(&record(vec![service("web", vec![only])]));
    assert_eq!(
        values(&decoder.finish().unwrap(), &last),
        [Value::Int(3_000)]
    );
}
