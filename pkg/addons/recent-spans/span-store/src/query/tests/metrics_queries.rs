//! Results of metrics queries do not depend on where the spans are stored.

use super::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn forall_traces_the_result_does_not_depend_on_the_blocks_they_are_in(pushes in pushes(), blocks in any::<u64>()) {
        let whole = Store::with_pushes(&pushes, 1 << (pushes.len() - 1));
        let divided = Store::with_pushes(&pushes, blocks);
        for query in [
            "{} | count_over_time() by (name, span.a, resource.a)",
            "{ kind = server } >> { name != `` } | count_over_time() by (name)",
            "{ name = `a` } ~ {} | count_over_time()",
            "{ nestedSetParent < 0 } | sum_over_time(duration) by (rootName)",
            "{ span.a != nil } | count() > 2 | count_over_time() by (.a)",
            "{ event.a != nil } | count_over_time() by (link.a)",
        ] {
            prop_assert_eq!(metrics(query, &whole), metrics(query, &divided), "{}", query);
        }
    }
}

/// Returns the count of each series of `{} | count_over_time()` over a range after [`START_NS`].
fn counts_between(store: &Store, after_ns: u64, until_ns: u64) -> Vec<f64> {
    let range = TimeRange::instant(START_NS + after_ns, START_NS + until_ns).unwrap();
    let series = metrics_in("{} | count_over_time()", range, store).series;
    series.iter().map(|it| it.samples[0].value).collect()
}

#[test]
fn count_is_zero_between_stored_spans_wherever_they_are_stored() {
    const SECOND: u64 = 1_000_000_000;
    for blocks in 0..4 {
        let store = Store::with_pushes(&traces(&["a", "b"]), blocks);
        assert_eq!(
            counts_between(&store, SECOND / 4, SECOND / 2),
            [0.0],
            "{blocks}"
        );
        assert_eq!(counts_between(&store, 100, 200), [0.0], "{blocks}");
        assert_eq!(
            counts_between(&store, SECOND + 100, 2 * SECOND),
            [0.0],
            "{blocks}"
        );
        assert_eq!(
            counts_between(&store, 2 * SECOND, 3 * SECOND),
            [0.0; 0],
            "{blocks}"
        );
    }
}

#[test]
fn span_that_ends_before_its_start_is_found_by_its_start() {
    let span = Span {
        end_time_unix_nano: START_NS,
        ..span(1, 1, 0, START_NS + 9_000_000, "a")
    };
    for blocks in 0..2 {
        let store = Store::with_pushes(&[vec![service("shop", vec![span.clone()])]], blocks);
        assert_eq!(
            counts_between(&store, 5_000_000, 10_000_000),
            [1.0],
            "{blocks}"
        );
    }
}

#[test]
fn numbers_compare_by_value_also_in_blocks_with_only_the_other_type() {
    use any_value::Value::{DoubleValue, IntValue};
    let costs = [
        attribute("cost", Some(DoubleValue(1.5))),
        int("cost", 3),
        attribute("cost", Some(DoubleValue(0.25))),
        list("cost", [IntValue(-1), DoubleValue(-2.5)]),
    ];
    let push = |(trace, cost)| {
        let mut span = span(trace, 1, 0, START_NS, "a");
        span.attributes = vec![cost];
        vec![service("shop", vec![span])]
    };
    let pushes: Vec<_> = (1..).zip(costs).map(push).collect();
    for blocks in [0, 0b1000, 0b1111] {
        let store = Store::with_pushes(&pushes, blocks);
        for (query, expected) in [
            ("{ span.cost > 1 } | count_over_time()", 2.0),
            ("{ span.cost > 2.5 } | count_over_time()", 1.0),
            ("{ span.cost = 3.0 } | count_over_time()", 1.0),
            ("{ .cost < -2 } | count_over_time()", 1.0),
            ("{ span.cost > 0 } | sum_over_time(span.cost)", 4.75),
        ] {
            let value = metrics(query, &store).series[0].samples[0].value;
            assert_eq!(value, expected, "{query} {blocks}");
        }
    }
}
