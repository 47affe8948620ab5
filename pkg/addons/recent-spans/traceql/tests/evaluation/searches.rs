use query_syntax::Value;
use query_syntax::ast::{Attribute, Field, Intrinsic};
use query_syntax::parse;
use spanmill_traceql::results::{SearchResult, ServiceStats};
use spanmill_traceql::{Options, SearchLimits, SearchPart, SearchPlan, SummaryPart, SummaryPlan};

use crate::shop::{SECOND, START, instant, span};
use crate::spans::{Span, columns, text};

fn spans() -> Vec<Span> {
    vec![
        span(1, 1, 0, "GET /", 10, 1_000),
        span(1, 2, 1, "query", 11, 20)
            .with("rows", Value::Int(7))
            .failed(),
        span(1, 3, 1, "query", 12, 40),
        span(2, 1, 0, "GET /", 50, 500),
        span(2, 2, 1, "query", 51, 10),
        span(3, 1, 0, "GET /cart", 30, 10),
    ]
}

/// Searches each trace on its own, and merges the parts.
fn search(query: &str, limits: SearchLimits) -> SearchResult {
    let plan = SearchPlan::new(&parse(query).unwrap(), instant(), limits).unwrap();
    let mut merged = plan.start();
    for trace in spans().chunk_by(|left, right| left.trace_id == right.trace_id) {
        let mut part = plan.start();
        part.add(&plan, &columns(trace)).unwrap();
        merged
            .merge(SearchPart::decode(&part.encode()).unwrap())
            .unwrap();
    }
    merged.finish(&plan)
}

#[test]
fn a_search_returns_the_newest_traces_with_their_matching_spans() {
    let limits = SearchLimits {
        traces: 2,
        spans: 1,
    };
    let result = search(
        "{ name = \"query\" } | select(span.rows, resource.service.name)",
        limits,
    );

    let ids: Vec<u128> = result
        .traces
        .iter()
        .map(|trace| u128::from_be_bytes(trace.trace_id))
        .collect();
    assert_eq!(ids, [2, 1]);
    let trace = &result.traces[1];
    assert_eq!((&*trace.root_service, &*trace.root_name), ("shop", "GET /"));
    assert_eq!(
        (trace.start_ns, trace.duration_ns),
        (START + 10 * SECOND, 2 * SECOND + 40_000_000)
    );
    assert_eq!(
        trace.services,
        [ServiceStats {
            name: "shop".into(),
            spans: 3,
            errors: 1
        }]
    );
    assert_eq!((trace.span_sets.len(), trace.span_sets[0].matched), (1, 2));
    let span = &trace.span_sets[0].spans[0];
    assert_eq!(
        (span.span_id, span.name.as_deref(), span.duration_ns),
        (2, Some("query"), 20_000_000)
    );
    let attributes: Vec<_> = span
        .attributes
        .iter()
        .map(|label| (&*label.key, label.value.clone()))
        .collect();
    assert_eq!(
        attributes,
        [("rows", Value::Int(7)), ("service.name", text("shop"))]
    );
}

#[test]
fn a_search_limits_the_number_of_traces_and_knows_the_spans_of_metrics_queries() {
    let result = search(
        "{ kind = server } | rate()",
        SearchLimits {
            traces: 2,
            spans: 0,
        },
    );

    let starts: Vec<u64> = result
        .traces
        .iter()
        .map(|trace| (trace.start_ns - START) / SECOND)
        .collect();
    assert_eq!(starts, [50, 30]);
}

#[test]
fn groups_of_a_search_are_sets_of_spans_with_their_value() {
    let result = search(
        "{ } | by(name) | count() > 1",
        SearchLimits {
            traces: 5,
            spans: 0,
        },
    );

    assert_eq!(result.traces.len(), 1);
    let set = &result.traces[0].span_sets[0];
    assert_eq!(
        (
            &*set.attributes[0].key,
            &set.attributes[0].value,
            set.matched
        ),
        ("by(name)", &text("query"), 2)
    );
}

#[test]
fn a_summary_counts_spans_and_errors_and_has_quantiles_of_durations() {
    let by = Attribute {
        text: "name".to_owned(),
        field: Field::Intrinsic(Intrinsic::Name),
    };
    let plan =
        SummaryPlan::new(&parse("{}").unwrap(), &[by], instant(), Options::default()).unwrap();
    let mut merged = plan.start();
    for spans in spans().chunks(2) {
        let mut part = plan.start();
        part.add(&plan, &columns(spans)).unwrap();
        merged
            .merge(SummaryPart::decode(&part.encode()).unwrap())
            .unwrap();
    }

    let groups = merged.finish(&plan).unwrap();

    let query = groups
        .iter()
        .find(|group| group.values == [text("query")])
        .unwrap();
    assert_eq!((query.spans, query.errors), (3, 1));
    assert_eq!(
        query.quantiles_ns,
        [20_000_000, 40_000_000, 40_000_000, 40_000_000]
    );
    assert_eq!(query.buckets, [(24, 1), (25, 1), (26, 1)]);
}

/// Returns the attributes of the spans that a search finds in one span with the id 0xab and a list.
fn attributes_found_by(query: &str) -> Vec<Vec<Value>> {
    let limits = SearchLimits {
        traces: 1,
        spans: 1,
    };
    let plan = SearchPlan::new(&parse(query).unwrap(), instant(), limits).unwrap();
    let list = Value::Array([Value::Int(1), Value::Int(2)].into());
    let spans = [span(1, 0xab, 0, "GET /", 10, 1).with("list", list)];
    let mut part = plan.start();
    part.add(&plan, &columns(&spans)).unwrap();
    let traces = part.finish(&plan).traces;
    let found = traces.iter().map(|trace| &trace.span_sets[0].spans[0]);
    found
        .map(|span| span.attributes.iter().map(|it| it.value.clone()).collect())
        .collect()
}

#[test]
fn ids_match_in_upper_case_and_without_leading_zeros() {
    for (query, spans) in [
        (r#"{ span:id = "00000000000000ab" }"#, 1),
        (r#"{ span:id = "AB" }"#, 1),
        (r#"{ "ab" = span:id }"#, 1),
        (r#"{ span:id != "AB" }"#, 0),
        (r#"{ span:id = "b" }"#, 0),
    ] {
        assert_eq!(attributes_found_by(query).len(), spans, "{query}");
    }
}

#[test]
fn select_shows_lists() {
    let list = Value::Array([Value::Int(1), Value::Int(2)].into());
    assert_eq!(attributes_found_by("{} | select(span.list)"), [[list]]);
}

#[test]
fn the_earliest_of_several_roots_is_the_root() {
    let spans = [
        span(1, 1, 0, "second", 2, 1),
        span(1, 2, 0, "first", 1, 1),
        span(1, 3, 0, "third", 3, 1),
    ];
    let limits = SearchLimits {
        traces: 1,
        spans: 1,
    };
    let plan = SearchPlan::new(&parse("{}").unwrap(), instant(), limits).unwrap();
    for spans_per_node in [1, 3] {
        let mut merged = plan.start();
        for spans in spans.chunks(spans_per_node) {
            let mut part = plan.start();
            part.add(&plan, &columns(spans)).unwrap();
            merged.merge(part).unwrap();
        }
        assert_eq!(&*merged.finish(&plan).traces[0].root_name, "first");
    }
}

#[test]
fn select_in_parentheses_adds_its_fields() {
    let list = Value::Array([Value::Int(1), Value::Int(2)].into());
    assert_eq!(
        attributes_found_by("{} && ({} | select(span.list))"),
        [[list]]
    );
}

/// Searches the spans of each node, and merges the parts in this order.
fn search_nodes(nodes: &[&[Span]]) -> SearchResult {
    let limits = SearchLimits {
        traces: 1,
        spans: 3,
    };
    let plan = SearchPlan::new(&parse("{}").unwrap(), instant(), limits).unwrap();
    let mut merged = plan.start();
    for spans in nodes {
        let mut part = plan.start();
        part.add(&plan, &columns(spans)).unwrap();
        merged
            .merge(SearchPart::decode(&part.encode()).unwrap())
            .unwrap();
    }
    merged.finish(&plan)
}

#[test]
fn of_simultaneous_roots_the_one_with_the_smallest_id_is_the_root() {
    let mut spans = [span(1, 1, 0, "one", 1, 1), span(1, 2, 0, "two", 1, 1)];
    for _ in 0..2 {
        assert_eq!(&*search_nodes(&[&spans]).traces[0].root_name, "one");
        spans.reverse();
    }
}

#[test]
fn a_trace_on_several_nodes_is_the_same_in_each_order_of_the_nodes() {
    let sent_twice = || span(1, 4, 2, "child", 4, 1);
    let nodes = [
        [
            span(1, 1, 2, "child with a wrong clock", 1, 1),
            sent_twice(),
        ],
        [span(1, 2, 0, "first", 2, 1), sent_twice()],
        [span(1, 3, 0, "second", 3, 1), sent_twice()],
    ];
    for order in [
        [0, 1, 2],
        [0, 2, 1],
        [1, 0, 2],
        [1, 2, 0],
        [2, 0, 1],
        [2, 1, 0],
    ] {
        let result = search_nodes(&order.map(|node| nodes[node].as_slice()));
        let (trace, set) = (&result.traces[0], &result.traces[0].span_sets[0]);
        let ids: Vec<_> = set.spans.iter().map(|span| span.span_id).collect();
        assert_eq!(
            (&*trace.root_name, set.matched, ids),
            ("first", 4, vec![1, 2, 3]),
            "{order:?}"
        );
    }
}
