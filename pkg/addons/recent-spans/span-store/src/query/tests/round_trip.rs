//! Queries read the spans that were received.

use std::collections::BTreeSet;

use super::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn forall_spans_a_query_reads_what_was_received(pushes in pushes(), blocks in any::<u64>()) {
        let pushes = with_distinct_ids(pushes);
        let store = Store::with_pushes(&pushes, blocks);
        let outcome = runner().run(&CollectRows(everything()), &store.scope()).unwrap();

        prop_assert!(outcome.unreadable.is_empty(), "{:?}", outcome.unreadable);
        let mut traces = BTreeSet::new();
        for group in &outcome.part {
            let ids: BTreeSet<_> = group.iter().map(|row| row.trace_id).collect();
            prop_assert!(traces.is_disjoint(&ids), "a trace is in two parts");
            traces.extend(ids);
        }
        let mut rows = outcome.part.concat();
        rows.sort();
        prop_assert_eq!(rows, expected_rows(&pushes));
    }

    #[test]
    fn forall_traces_all_fields_are_found_by_id(pushes in pushes(), blocks in any::<u64>()) {
        let store = Store::with_pushes(&pushes, blocks);
        for trace in 0..12 {
            let outcome = runner().find_trace(&[trace; 16], &store.scope()).unwrap();
            let found = TracesData::decode(outcome.part.as_slice()).unwrap().resource_spans;
            let received = pushes.iter().flatten().cloned().collect();
            prop_assert_eq!(spans_of(trace, found), spans_of(trace, received));
        }
    }
}

/// Returns the spans of a trace with their resource and scope, in a fixed order.
fn spans_of(trace: u8, resource_spans: Vec<ResourceSpans>) -> Vec<String> {
    let mut spans = Vec::new();
    for mut resource_spans in resource_spans {
        for mut scope_spans in std::mem::take(&mut resource_spans.scope_spans) {
            for mut span in std::mem::take(&mut scope_spans.spans) {
                if span.trace_id == [trace; 16] {
                    span.attributes
                        .sort_by(|left, right| left.key.cmp(&right.key));
                    spans.push(format!("{span:?} {scope_spans:?} {resource_spans:?}"));
                }
            }
        }
    }
    spans.sort();
    spans
}
