//! Traces as clients see them.

use std::collections::{BTreeMap, BTreeSet};

use encoding::protobuf::{put_field, put_field_header, put_varint_field, wrap_field};
use otlp::fields::{event, request, resource_spans, scope_spans, span};
use proto::otlp::common::{InstrumentationScope, KeyValueList};
use proto::otlp::trace::span::SpanKind;

use super::*;
use crate::assemble_trace;
use crate::decode::id;

/// Returns trace 1 from the stores of some nodes.
fn assembled(nodes: &[&Store]) -> TracesData {
    let find = |store: &&Store| runner().find_trace(&[1; 16], &store.scope()).unwrap().part;
    let parts: Vec<u8> = nodes.iter().flat_map(find).collect();
    TracesData::decode(assemble_trace(&parts).unwrap().as_slice()).unwrap()
}

fn spans_in(trace: TracesData) -> Vec<Span> {
    let resources = trace.resource_spans.into_iter();
    let scopes = resources.flat_map(|resource| resource.scope_spans);
    scopes.flat_map(|scope| scope.spans).collect()
}

#[test]
fn trace_has_resource_scope_and_status_also_if_they_were_not_sent() {
    let mut sent = service("", vec![span(1, 1, 0, START_NS, "bare")]);
    sent.resource = None;
    sent.scope_spans[0].scope = None;
    let mut expected = sent.clone();
    expected.resource = Some(Resource::default());
    expected.scope_spans[0].scope = Some(InstrumentationScope::default());
    expected.scope_spans[0].spans[0].status = Some(Status::default());
    let expected = [expected];
    for blocks in 0..2 {
        let store = Store::with_pushes(&[vec![sent.clone()]], blocks);
        assert_eq!(assembled(&[&store]).resource_spans, expected, "{blocks}");
    }
}

#[test]
fn unknown_trace_stays_empty() {
    assert!(assemble_trace(&[]).unwrap().is_empty());
}

#[test]
fn deeply_nested_attribute_is_cut_and_its_trace_is_kept() {
    let nested = |levels: usize, innermost: &str| {
        let wrap = |inner, _| {
            let map = KeyValueList {
                values: vec![inner],
            };
            attribute("deep", Some(any_value::Value::KvlistValue(map)))
        };
        vec![(0..levels).fold(string("deep", innermost), wrap)]
    };
    let sent = Span {
        attributes: nested(60, "x"),
        ..span(1, 1, 0, START_NS, "a")
    };
    for blocks in 0..2 {
        let store = Store::with_pushes(&[vec![service("shop", vec![sent.clone()])]], blocks);
        let spans = spans_in(assembled(&[&store]));
        assert_eq!(spans[0].attributes, nested(25, "(nested too deeply)"));
    }
}

#[test]
fn invalid_text_and_malformed_event_do_not_empty_a_trace() {
    let mut message = span(1, 1, 0, START_NS, "").encode_to_vec();
    put_field(&mut message, span::NAME, b"caf\xe9");
    // An event whose name is a number, and which ends within a field.
    let mut event = Vec::new();
    put_varint_field(&mut event, event::NAME, 7);
    put_field_header(&mut event, event::ATTRIBUTES, 9);
    put_field(&mut message, span::EVENTS, &event);
    for field in [
        scope_spans::SPANS,
        resource_spans::SCOPE_SPANS,
        request::RESOURCE_SPANS,
    ] {
        wrap_field(&mut message, field, 0);
    }
    let spans = spans_in(TracesData::decode(assemble_trace(&message).unwrap().as_slice()).unwrap());
    assert_eq!(spans[0].name, "caf\u{fffd}");
    assert_eq!(
        spans[0].events,
        [proto::otlp::trace::span::Event::default()]
    );
}

/// Returns a push with one span of trace 1.
fn push(name: &str, kind: SpanKind, id: u64, parent: u64, start: u64) -> Vec<ResourceSpans> {
    let mut span = span(1, id, parent, START_NS + start, name);
    span.set_kind(kind);
    vec![service(name, vec![span])]
}

fn count(spans: &str, store: &Store) -> f64 {
    metrics(&format!("{spans} | count_over_time()"), store).series[0].samples[0].value
}

#[test]
fn server_with_the_id_of_its_client_is_between_it_and_the_children() {
    let pushes = [
        push("sql", SpanKind::Client, 3, 2, 30),
        // The server's clock is behind.
        push("serve", SpanKind::Server, 2, 1, 5),
        push("sql again", SpanKind::Client, 4, 2, 50),
        push("retry", SpanKind::Server, 2, 0, 40),
        push("call", SpanKind::Client, 2, 1, 10),
        push("root", SpanKind::Server, 1, 0, 0),
    ];
    for blocks in [0, 0b10, 0b10_0000, 0b11_1111] {
        let store = Store::with_pushes(&pushes, blocks);
        let spans = spans_in(assembled(&[&store]));
        let named = |name: &str| spans.iter().find(|span| span.name == name).unwrap();
        assert_eq!(named("call").span_id, 2_u64.to_be_bytes());
        for (parent, child) in [
            ("root", "call"),
            ("call", "serve"),
            ("serve", "sql"),
            ("call", "retry"),
            ("retry", "sql again"),
        ] {
            assert_eq!(
                named(child).parent_span_id,
                named(parent).span_id,
                "{child}"
            );
            let query = format!("{{ name = `{parent}` }} > {{ name = `{child}` }}");
            assert_eq!(count(&query, &store), 1.0, "{query} {blocks}");
        }
    }
}

#[test]
fn span_that_came_in_two_requests_is_once_in_its_trace() {
    for size in [2, 20] {
        let chain = (1..=size).flat_map(|id| push("a", SpanKind::Server, id, id - 1, 0));
        let pushes = vec![chain.collect::<Vec<_>>(); 2];
        for blocks in 0..4 {
            let store = Store::with_pushes(&pushes, blocks);
            let of_two_nodes = assembled(&[&store, &store]);
            assert_eq!(of_two_nodes.resource_spans.len(), 1);
            assert_eq!(spans_in(of_two_nodes).len() as u64, size);
            assert_eq!(count("{} > {}", &store), (size - 1) as f64);
            assert_eq!(count("{} | count() > 0", &store), size as f64);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn forall_traces_queries_see_the_unique_ids_of_the_trace(
        spans in prop::collection::vec((1..4_i32, 1..6_u64, 0..6_u64, 0..2_u64), 1..30),
        blocks in 0..16_u64,
    ) {
        let to_push = |&(kind, id, parent, start): &(i32, u64, u64, u64)| {
            push("a", kind.try_into().unwrap(), id, parent, start)
        };
        let mut pushes: Vec<_> = spans.iter().map(to_push).collect();
        let trace = spans_in(assembled(&[&Store::with_pushes(&pushes, 0)]));
        pushes.reverse();
        let store = Store::with_pushes(&pushes, blocks);
        let rows = runner().run(&CollectRows(everything()), &store.scope()).unwrap().part.concat();

        let in_trace: BTreeMap<_, _> = trace.iter().map(|span| (id(&span.span_id), id(&span.parent_span_id))).collect();
        let in_query: BTreeMap<_, _> = rows.iter().map(|row| (row.span_id, row.parent_id)).collect();
        prop_assert_eq!([trace.len(), rows.len(), in_trace.len()], [BTreeSet::from_iter(spans).len(); 3]);
        prop_assert_eq!(in_trace, in_query);
    }

    #[test]
    fn forall_spans_assembling_keeps_every_field(mut sent in some_span()) {
        let resource_spans = vec![service("shop", vec![sent.clone()])];
        let trace = assemble_trace(&TracesData { resource_spans }.encode_to_vec()).unwrap();
        sent.status.get_or_insert_default();
        prop_assert_eq!(spans_in(TracesData::decode(trace.as_slice()).unwrap()), [sent]);
    }
}
