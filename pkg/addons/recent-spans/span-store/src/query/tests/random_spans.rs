//! Proptest strategies for spans and pushes.

use proto::otlp::common::{ArrayValue, InstrumentationScope, KeyValueList};

use super::*;

fn value() -> impl Strategy<Value = Option<any_value::Value>> {
    use any_value::Value::*;
    let scalar = prop_oneof![
        "[a-z]{0,2}|é ü\n".prop_map(StringValue),
        prop_oneof![0..5_i64, any::<i64>()].prop_map(IntValue),
        (-5..5_i32).prop_map(|it| DoubleValue(f64::from(it) / 4.0)),
        any::<bool>().prop_map(BoolValue),
    ];
    let item = scalar
        .clone()
        .prop_map(|value| AnyValue { value: Some(value) });
    let items = prop::collection::vec(item, 0..3);
    prop_oneof![
        12 => scalar.prop_map(Some),
        1 => items.prop_map(|values| Some(ArrayValue(self::ArrayValue { values }))),
        1 => prop::collection::vec(any::<u8>(), 0..3).prop_map(|it| Some(BytesValue(it))),
        1 => Just(Some(KvlistValue(KeyValueList { values: Vec::new() }))),
        1 => Just(None),
    ]
}

const KEYS: &[&str] = &[
    "http.route",
    "a",
    "A",
    "a:int",
    "a:other",
    "",
    "tab\tline\nback\\",
    "ключ",
    "name",
    "rest",
];

fn attributes() -> impl Strategy<Value = Vec<KeyValue>> {
    prop::collection::btree_map(prop::sample::select(KEYS), value(), 0..5).prop_map(|map| {
        let attribute = |(key, value): (&str, _)| KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue { value }),
            ..KeyValue::default()
        };
        map.into_iter().map(attribute).collect()
    })
}

pub(super) fn some_span() -> impl Strategy<Value = Span> {
    let event =
        (attributes(), 0..9_u64, "[ab]?").prop_map(|(attributes, time, name)| span::Event {
            time_unix_nano: START_NS + time,
            name,
            attributes,
            dropped_attributes_count: 1,
        });
    let link = (attributes(), any::<u8>()).prop_map(|(attributes, id)| span::Link {
        trace_id: vec![id; 16],
        span_id: vec![id; 8],
        attributes,
        trace_state: "a=b".to_owned(),
        ..span::Link::default()
    });
    let ids = (0..12_u8, 1..30_u64, 0..4_u64);
    let times = (0..2_000_000_u64, -3..1000_i64);
    let fields = (
        "[a-c]{0,2}",
        0..6_i32,
        0..3_i32,
        "[xy]?",
        prop::option::weighted(0.1, 1..9_u32),
    );
    let children = (
        prop::collection::vec(event, 0..2),
        prop::collection::vec(link, 0..2),
    );
    (
        ids,
        times,
        fields,
        attributes(),
        prop::option::weighted(0.2, children),
    )
        .prop_map(
            |(
                (trace, id, parent),
                (start, duration),
                (name, kind, code, message, dropped),
                attributes,
                children,
            )| {
                let (events, links) = children.unwrap_or_default();
                Span {
                    trace_id: vec![trace; 16],
                    span_id: id.to_be_bytes().to_vec(),
                    parent_span_id: match parent {
                        0 => Vec::new(),
                        parent => parent.to_be_bytes().to_vec(),
                    },
                    start_time_unix_nano: START_NS + start,
                    end_time_unix_nano: (START_NS + start).wrapping_add_signed(duration),
                    name,
                    kind,
                    attributes,
                    events,
                    links,
                    dropped_links_count: dropped.unwrap_or(0),
                    trace_state: if dropped.is_some() {
                        "k=v".to_owned()
                    } else {
                        String::new()
                    },
                    status: (code > 0 || !message.is_empty()).then_some(Status { message, code }),
                    ..Span::default()
                }
            },
        )
}

/// A push, with the number of the part of the log that it belongs to.
pub(super) fn pushes() -> impl Strategy<Value = Vec<Vec<ResourceSpans>>> {
    let scope = (
        0..3_u8,
        prop::collection::vec(some_span(), 1..6),
        attributes(),
    );
    let scope = scope.prop_map(|(name, spans, attributes)| ScopeSpans {
        scope: (name > 0).then(|| InstrumentationScope {
            name: format!("lib{name}"),
            attributes,
            ..InstrumentationScope::default()
        }),
        spans,
        ..ScopeSpans::default()
    });
    let resource = (attributes(), prop::collection::vec(scope, 1..3));
    let resource = resource.prop_map(|(attributes, scope_spans)| ResourceSpans {
        resource: Some(Resource {
            attributes,
            ..Resource::default()
        }),
        scope_spans,
        schema_url: "https://example.com/schema".to_owned(),
    });
    prop::collection::vec(prop::collection::vec(resource, 1..3), 1..8)
}

pub(super) fn with_distinct_ids(mut pushes: Vec<Vec<ResourceSpans>>) -> Vec<Vec<ResourceSpans>> {
    let resources = pushes.iter_mut().flatten();
    let scopes = resources.flat_map(|resource| &mut resource.scope_spans);
    for (id, span) in (1_u64..).zip(scopes.flat_map(|scope| &mut scope.spans)) {
        span.span_id = id.to_be_bytes().to_vec();
    }
    pushes
}
