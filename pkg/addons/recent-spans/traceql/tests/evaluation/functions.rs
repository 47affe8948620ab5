use query_syntax::Value;
use query_syntax::parse;
use scheduler::{JobClass, Scheduler};
use spanmill_traceql::{EvaluationError, Options, Part, Plan, TimeRange};

use crate::shop::{SECOND, START, evaluate, instant, lines, minutes, span};
use crate::spans::{Link, Span, columns, text};

/// Returns spans in two minutes: A at the last moment of the first and B in the second.
fn spans() -> Vec<Span> {
    vec![
        span(1, 1, 0, "A", 10, 100)
            .with("items", Value::Int(3))
            .with("region", text("north")),
        span(2, 1, 0, "A", 60, 300).with("items", Value::Int(5)),
        span(3, 1, 0, "B", 61, 100)
            .with("region", text("north"))
            .failed(),
        span(4, 1, 0, "B", 100, 100).with("items", Value::Float(0.5)),
    ]
}

#[test]
fn functions_return_the_values_of_the_specification() {
    let cases: &[(&str, &[&str])] = &[
        (
            "{} | count_over_time()",
            &["__name__=\"count_over_time\" 2 2"],
        ),
        (
            "{ name = \"A\" } | rate()",
            &["__name__=\"rate\" 0.03333333333333333 0"],
        ),
        ("{ name = \"Z\" } | rate()", &["__name__=\"rate\" 0 0"]),
        ("{ name = \"Z\" } | rate() by (name)", &[]),
        ("{ name = \"Z\" } | max_over_time(duration)", &[]),
        (
            "{} | max_over_time(duration)",
            &["__name__=\"max_over_time\" 0.3 0.1"],
        ),
        (
            "{} | min_over_time(traceDuration)",
            &["__name__=\"min_over_time\" 100000000 100000000"],
        ),
        // Spans without the attribute do not count, and an interval without values has no sample.
        (
            "{} | sum_over_time(span.items)",
            &["__name__=\"sum_over_time\" 8 0.5"],
        ),
        (
            "{} | avg_over_time(span.items) by (name)",
            &["name=\"A\" 4", "name=\"B\" 0.5"],
        ),
        ("{} | avg_over_time(name)", &[]),
        // All values of a bucket are equal here, so that quantiles are exact.
        (
            "{} | quantile_over_time(duration, 0, 1)",
            &["p=1.0 0.3 0.1", "p=0.0 0.1 0.1"],
        ),
        ("{} | quantile_over_time(span.items, .5)", &["p=0.5 3 0.5"]),
        // Powers of two at or above the value, without floats.
        (
            "{} | histogram_over_time(span.items)",
            &["__bucket=8.0 1 0", "__bucket=4.0 1 0"],
        ),
        (
            "{} | histogram_over_time(duration) by (name)",
            &[
                "name=\"A\",__bucket=0.536870912 1 0",
                "name=\"A\",__bucket=0.134217728 1 0",
                "name=\"B\",__bucket=0.134217728 0 2",
            ],
        ),
        // Missing values: no label, or "nil" if all are missing.
        (
            "{} | count_over_time() by (span.region)",
            &["span.region=\"nil\" 1 1", "span.region=\"north\" 1 1"],
        ),
        (
            "{} | count_over_time() by (name, span.region)",
            &[
                "name=\"A\" 1 0",
                "name=\"B\" 0 1",
                "name=\"A\",span.region=\"north\" 1 0",
                "name=\"B\",span.region=\"north\" 0 1",
            ],
        ),
        (
            "{} | count_over_time() by (duration)",
            &["duration=\"100ms\" 1 2", "duration=\"300ms\" 1 0"],
        ),
        // Second stages choose for each timestamp. Zeros take part.
        (
            "{} | count_over_time() by (name) | topk(1)",
            &["name=\"A\" 2", "name=\"B\" 2"],
        ),
        (
            "{ name = \"A\" } | count_over_time() by (span.items) | bottomk(1)",
            &["span.items=3 1 0"],
        ),
        (
            "{} | count_over_time() by (name) > 1",
            &["name=\"A\" 2", "name=\"B\" 2"],
        ),
        (
            "({ status = error } | rate()) / ({} | rate()) * 100",
            &["__name__=\"rate\" 0 50"],
        ),
        (
            "({} | rate() by (name)) / ({ name = \"A\" } | rate())",
            &["name=\"A\" 1", "name=\"B\" 0"],
        ),
    ];
    for (query, expected) in cases {
        let result = evaluate(query, minutes(), Options::default(), &spans()).unwrap();
        assert_eq!(lines(&result), *expected, "{query}");
    }
}

#[test]
fn an_instant_query_has_one_value_over_the_whole_range() {
    let result = evaluate(
        "{} | rate() by (name)",
        instant(),
        Options::default(),
        &spans(),
    )
    .unwrap();

    assert_eq!(
        lines(&result),
        [
            "name=\"A\" 0.016666666666666666",
            "name=\"B\" 0.016666666666666666"
        ]
    );
}

#[test]
fn compare_counts_each_value_for_selected_and_other_spans() {
    let query = "{} | compare({ status = error }, 1)";
    let result = evaluate(query, instant(), Options::default(), &spans()).unwrap();

    let lines = lines(&result);
    for expected in [
        "__meta_type=\"selection\",name=\"B\" 1",
        "__meta_type=\"selection_total\",name=\"nil\" 1",
        "__meta_type=\"baseline\",name=\"A\" 2",
        "__meta_type=\"baseline_total\",name=\"nil\" 3",
        "__meta_type=\"baseline\",span.region=\"north\" 1",
        "__meta_type=\"baseline_total\",span.region=\"nil\" 1",
        "__meta_type=\"baseline\",span.http.url=\"nil\" 3",
        "__meta_type=\"baseline\",rootServiceName=\"shop\" 3",
    ] {
        assert!(
            lines.iter().any(|line| line == expected),
            "{expected} is missing in {lines:#?}"
        );
    }
    let names = lines
        .iter()
        .filter(|line| line.starts_with("__meta_type=\"baseline\",name="));
    assert_eq!(names.count(), 1, "only the most frequent value");
}

#[test]
fn exemplars_have_the_whole_trace_id_and_do_not_depend_on_the_order_of_parts() {
    let spans: Vec<Span> = (1..=200)
        .map(|trace| span(trace, 1, 0, "A", trace as u64 % 100 + 1, 7))
        .collect();
    let options = Options {
        exemplars: 10,
        ..Options::default()
    };
    let query = parse("{ name = \"A\" } | max_over_time(duration)").unwrap();
    let plan = Plan::new(&query, minutes(), options).unwrap();
    let evaluate = |sizes: usize| {
        let mut parts = spans.chunks(sizes).map(|chunk| {
            let mut part = plan.start();
            part.add(&plan, &columns(chunk)).unwrap();
            part
        });
        let first = parts.next().unwrap();
        let merged = parts.fold(first, |merged, mut part| {
            part.merge(merged).unwrap();
            part
        });
        merged.finish(&plan).unwrap()
    };

    let result = evaluate(200);

    assert_eq!(evaluate(7), result);
    let exemplars = &result.series[0].exemplars;
    assert!((6..=10).contains(&exemplars.len()), "{}", exemplars.len());
    for exemplar in exemplars {
        let Value::String(id) = &exemplar.labels[0].value else {
            panic!("{exemplar:?}")
        };
        assert_eq!(
            (&*exemplar.labels[0].key, id.len(), exemplar.value),
            ("trace:id", 32, 0.007)
        );
        assert_eq!(
            (&*exemplar.labels[1].key, &exemplar.labels[1].value),
            ("name", &text("A"))
        );
    }
}

#[test]
fn hints_decide_about_exemplars() {
    let count = |query: &str| {
        let result = evaluate(query, minutes(), Options::default(), &spans()).unwrap();
        result
            .series
            .iter()
            .map(|series| series.exemplars.len())
            .sum::<usize>()
    };

    assert_eq!(count("{} | rate()"), 4);
    assert_eq!(count("{} | rate() with(exemplars=2)"), 2);
    assert_eq!(count("{} | rate() with(exemplars=false)"), 0);
}

#[test]
fn a_limit_of_series_keeps_complete_series() {
    let options = Options {
        max_series: 1,
        ..Options::default()
    };
    let result = evaluate(
        "{} | count_over_time() by (name)",
        minutes(),
        options,
        &spans(),
    )
    .unwrap();

    assert_eq!(lines(&result), ["name=\"A\" 2 0"]);
    assert_eq!(
        result.missing_series.as_deref(),
        Some("the result has 2 series, and 1 of them are returned")
    );
}

#[test]
fn an_evaluation_stops_at_its_limits() {
    let evaluate =
        |options| evaluate("{} | rate() by (name)", minutes(), options, &spans()).unwrap_err();

    let few_cells = Options {
        max_cells: 3,
        ..Options::default()
    };
    assert_eq!(
        evaluate(few_cells),
        EvaluationError::TooManyValues { limit: 3 }
    );
    let plan = Plan::new(
        &parse("{} | rate()").unwrap(),
        minutes(),
        Options::default(),
    )
    .unwrap();
    let in_stopped_job = || {
        (
            scheduler::reserve(usize::MAX).unwrap_err(),
            plan.start().add(&plan, &columns(&spans())).unwrap_err(),
        )
    };
    let (reason, error) = Scheduler::default()
        .run_here("a", JobClass::REQUEST, in_stopped_job)
        .unwrap();
    assert_eq!(error, EvaluationError::Stopped(reason));
}

#[test]
fn a_result_has_a_limit_that_counts_each_series_and_quantile() {
    let error = |query: &str, options| evaluate(query, minutes(), options, &spans()).err();
    let one_series = || Options {
        max_result_values: 10 + minutes().intervals(),
        ..Options::default()
    };
    let limit = one_series().max_result_values;
    let too_many = |limit| Some(EvaluationError::TooManyValues { limit });
    assert_eq!(error("{} | rate()", one_series()), None);
    assert_eq!(
        error("{} | rate() by (name)", one_series()),
        too_many(limit)
    );

    let few_cells = || Options {
        max_cells: 200,
        ..Options::default()
    };
    let quantiles: Vec<_> = (1..100).map(|it| format!("0.{it:02}")).collect();
    let query = format!(
        "{{}} | quantile_over_time(duration, {})",
        quantiles.join(", ")
    );
    assert_eq!(
        error("{} | quantile_over_time(duration, .5)", few_cells()),
        None
    );
    assert_eq!(error(&query, few_cells()), too_many(200));
}

#[test]
fn a_query_without_any_data_has_no_series() {
    let plan = Plan::new(
        &parse("{} | rate()").unwrap(),
        minutes(),
        Options::default(),
    )
    .unwrap();

    assert!(plan.start().finish(&plan).unwrap().series.is_empty());
}

#[test]
fn intermediate_series_have_buckets_and_weights() {
    let range = TimeRange::clipped(START, START + 120 * SECOND, 60 * SECOND).unwrap();
    let cases: &[(&str, &[&str])] = &[
        (
            "{} | rate() by (name) | topk(1)",
            &[
                "name=\"A\" 0.03333333333333333 0",
                "name=\"B\" 0 0.03333333333333333",
            ],
        ),
        (
            "{} | quantile_over_time(duration, .5)",
            &["__bucket=0.536870912 1 0", "__bucket=0.134217728 1 2"],
        ),
        (
            "{} | avg_over_time(duration) by (name)",
            &[
                "name=\"A\" 0.2",
                "name=\"B\" 0.1",
                "name=\"A\",__meta_type=\"__count\" 2",
                "name=\"B\",__meta_type=\"__count\" 2",
            ],
        ),
    ];
    for (query, expected) in cases {
        let plan = Plan::new(&parse(query).unwrap(), range, Options::default()).unwrap();
        let mut part = plan.start();
        part.add(&plan, &columns(&spans())).unwrap();
        assert_eq!(
            lines(&part.finish_intermediate(&plan).unwrap()),
            *expected,
            "{query}"
        );
    }
}

#[test]
fn malformed_parts_are_rejected() {
    for query in [
        "{} | rate() by (name)",
        "{} | quantile_over_time(duration, .5)",
        "{} | compare({ status = error })",
    ] {
        let plan = Plan::new(&parse(query).unwrap(), minutes(), Options::default()).unwrap();
        let mut part = plan.start();
        part.add(&plan, &columns(&spans())).unwrap();
        let bytes = part.encode();

        for len in 0..bytes.len() {
            assert!(Part::decode(&bytes[..len]).is_err(), "{query}: {len} bytes");
        }
        for index in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[index] ^= 0x55;
            if let Ok(part) = Part::decode(&changed) {
                _ = part.finish(&plan);
            }
        }
    }
}

fn instant_lines(query: &str, spans: &[Span]) -> Vec<String> {
    let mut lines = lines(&evaluate(query, instant(), Options::default(), spans).unwrap());
    lines.sort();
    lines
}

#[test]
fn by_takes_the_event_or_link_that_matched() {
    let link = |number| Link {
        trace_id: 1,
        span_id: 1,
        attributes: vec![("n".to_owned(), Value::Int(number))],
    };
    let spans = [span(1, 1, 0, "A", 1, 1), span(1, 2, 1, "B", 1, 1)].map(|mut span| {
        span.links = vec![link(1), link(2)];
        span.with_event("retry", "level", text("info")).with_event(
            "exception",
            "level",
            text("error"),
        )
    });
    for (filter, by, expected) in [
        ("{}", "event.level", r#""info" 2"#),
        ("{ event.level = `error` }", "event.level", r#""error" 2"#),
        ("{ .level = `error` }", "event:name", r#""exception" 2"#),
        (
            "{ .level = `error` } | { .level != nil }",
            ".level",
            r#""error" 2"#,
        ),
        ("{} > { .level = `error` }", ".level", r#""error" 1"#),
        ("{ .level = `error` } > {}", ".level", r#""info" 1"#),
        ("{ link.n > 1 }", "link.n", "2 2"),
        ("{ link.n > 1 } && ({} | max(link.n) = 1)", "link.n", "2 2"),
        ("({ link.n > 1 } | count() > 9) || {}", "link.n", "1 2"),
        ("{ link.n > 1 || .level = `none` }", "link.n", "2 2"),
        ("{ link.n > 1 } | sum(link.n) = 4", "link.n", "2 2"),
    ] {
        let query = format!("{filter} | count_over_time() by ({by})");
        assert_eq!(
            instant_lines(&query, &spans),
            [format!("{by}={expected}")],
            "{query}"
        );
    }
}

#[test]
fn aggregates_skip_spans_without_events() {
    let query = "{} | min(event:timeSinceStart) < 1ms | count_over_time() by (name)";
    assert_eq!(instant_lines(query, &[span(1, 1, 0, "A", 1, 1)]), [""; 0]);
}

#[test]
fn by_tells_lists_apart() {
    let lists: [&[&str]; 4] = [&["red"], &["red"], &["blue"], &["red", "blue"]];
    let spans = lists.map(|teams| {
        let teams = teams.iter().copied().map(text).collect();
        span(1, 1, 0, "A", 1, 1).with("team", Value::Array(teams))
    });
    assert_eq!(
        instant_lines("{} | count_over_time() by (.team)", &spans),
        [
            r#".team="[\"red\",\"blue\"]" 1"#,
            r#".team="blue" 1"#,
            r#".team="red" 2"#
        ]
    );
}

#[test]
fn compare_tells_lists_apart() {
    let with_list = |trace, items: &[i64]| {
        let list = Value::Array(items.iter().copied().map(Value::Int).collect());
        span(trace, 1, 0, "A", 10, 1).with("list", list)
    };
    let spans = [
        with_list(1, &[1, 2]),
        with_list(2, &[1, 2]),
        with_list(3, &[7]),
    ];
    let query = "{} | compare({ status = error })";
    let lines = lines(&evaluate(query, instant(), Options::default(), &spans).unwrap());
    let values = lines
        .iter()
        .filter_map(|line| line.strip_prefix(r#"__meta_type="baseline",span.list="#));
    assert_eq!(Vec::from_iter(values), [r#""[1,2]" 2"#, "7 1"]);
}
