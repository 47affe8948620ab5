//! Traces as clients see them.

use super::*;
use crate::assemble_trace;
use crate::protobuf::push_field;

/// Returns trace 1 from the stores of some nodes.
fn assembled(nodes: &[&Store]) -> TracesData {
    let find = |store: &&Store| runner().find_trace(&[1; 16], &store.scope()).unwrap().part;
    let parts: Vec<u8> = nodes.iter().flat_map(find).collect();
    TracesData::decode(assemble_trace(&parts).as_slice()).unwrap()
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
    assert!(assemble_trace(&[]).is_empty());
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
    push_field(5, b"caf\xe9", &mut message);
    // An event whose name is a number, and which ends within a field.
    push_field(11, &[2 << 3, 7, 3 << 3 | 2, 9], &mut message);
    for field in [2, 2, 1] {
        push_field(field, &std::mem::take(&mut message), &mut message);
    }
    let spans = spans_in(TracesData::decode(assemble_trace(&message).as_slice()).unwrap());
    assert_eq!(spans[0].name, "caf\u{fffd}");
    assert_eq!(spans[0].events, [span::Event::default()]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn forall_spans_assembling_keeps_every_field(mut sent in some_span()) {
        let resource_spans = vec![service("shop", vec![sent.clone()])];
        let trace = assemble_trace(&TracesData { resource_spans }.encode_to_vec());
        sent.status.get_or_insert_default();
        prop_assert_eq!(spans_in(TracesData::decode(trace.as_slice()).unwrap()), [sent]);
    }
}
