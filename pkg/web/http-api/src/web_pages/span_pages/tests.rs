use api::services::ServicesResponse;
use prost::Message as _;
use proto::otlp::common::any_value::Value as Content;
use proto::otlp::common::{AnyValue, KeyValue};
use proto::otlp::resource::Resource;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span, TracesData};
use query_syntax::Value;
use traceql::results::{Label, ResultSet, Sample, Series};
use ui::query::{Difference, Unit};

use super::*;

const SECOND: u64 = NANOS_PER_SECOND;
const NOW: u64 = 1_700_000_003 * SECOND + 5;

fn request(parameters: &[(&str, &str)]) -> Request {
    let mut asked = QueryParameters::default();
    for (key, value) in parameters {
        let field = match *key {
            "q" => &mut asked.q,
            "since" => &mut asked.since,
            "start" => &mut asked.start,
            "end" => &mut asked.end,
            "step" => &mut asked.step,
            _ => &mut asked.show,
        };
        (*value).clone_into(field);
    }
    asked.into_request()
}

#[test]
fn page_without_parameters_shows_all_services_of_the_last_minutes() {
    let request = request(&[("q", " ")]);
    assert_eq!(
        (request.query.as_str(), request.since.as_str()),
        (DEFAULT, "15m")
    );
    let period = Period::of(&request, NOW).unwrap();
    // 180 complete intervals.
    let want = Period {
        start_ns: 1_699_999_100 * SECOND,
        end_ns: 1_700_000_000 * SECOND,
        step_ns: 5 * SECOND,
    };
    assert_eq!(period, want);
}

#[test]
fn selected_length_replaces_a_fixed_time_range() {
    let fixed = [
        ("start", "1700000000"),
        ("end", "1700000060"),
        ("step", "10s"),
    ];
    let period = Period::of(&request(&fixed), NOW).unwrap();
    let want = Period {
        start_ns: 1_700_000_000 * SECOND,
        end_ns: 1_700_000_060 * SECOND,
        step_ns: 10 * SECOND,
    };
    assert_eq!(period, want);
    let both = request(&[&fixed[..], &[("since", "5m")]].concat());
    assert_eq!((both.period, both.since.as_str()), (None, "5m"));
}

#[test]
fn invalid_times_are_explained() {
    for (parameters, want) in [
        (
            [("since", "abc"), ("step", "")],
            "since: \"abc\" is not accepted",
        ),
        (
            [("since", "15m"), ("step", "0")],
            "step: \"0\" is not accepted",
        ),
        (
            [("start", "9"), ("end", "8")],
            "end: must be after the start",
        ),
        (
            [("start", "9"), ("end", "99999999999999999")],
            "end: must be after the start",
        ),
    ] {
        let error = Period::of(&request(&parameters), NOW)
            .unwrap_err()
            .to_string();
        assert!(error.starts_with(want), "{error}");
    }
}

#[test]
fn units_follow_from_the_query() {
    for (query, want) in [
        ("{ } | rate()", Unit::PerSecond),
        ("{ } | count_over_time()", Unit::Number),
        ("{ } | quantile_over_time(duration, .9) > 5", Unit::Seconds),
        ("{ } | avg_over_time(span.size)", Unit::Number),
        (
            "({ status = error } | rate()) / ({ } | rate())",
            Unit::Number,
        ),
        ("({ } | rate()) * 60", Unit::PerSecond),
    ] {
        let Body::Metrics(expression) = query_syntax::parse(query).unwrap().body else {
            panic!("{query}");
        };
        let range = TimeRange::graph(100 * SECOND, 110 * SECOND, SECOND).unwrap();
        let graph = query_results::graph(&expression, &ResultSet::default(), &range);
        assert_eq!(
            (graph.unit, graph.period_ms),
            (want, (100_000, 110_000)),
            "{query}"
        );
    }
}

#[test]
fn examples_can_be_run_as_searches() {
    for example in examples(&ServicesResponse::default()) {
        let body = query_syntax::parse(&example.query).unwrap().body;
        let search = FoundTraces::query(narrower_queries::spans_of(&body).unwrap());
        assert!(query_syntax::parse(&search).is_ok(), "{search}");
    }
}

#[test]
fn comparison_ranks_shares_of_all_spans_without_implied_and_rare_values() {
    let label = |key: &str, value: &str| Label {
        key: key.into(),
        value: Value::String(value.into()),
    };
    let mut result = ResultSet::default();
    for (suffix, key, value, counts) in [
        ("_total", "status", "nil", [40.0, 1_000.0]),
        ("_total", "span.rpc.system", "nil", [20.0, 100.0]),
        ("", "span.rpc.system", "grpc", [20.0, 100.0]),
        ("", "name", "pay", [30.0, 100.0]),
        ("", "name", "rarer", [10.0, 900.0]),
        ("", "status", "error", [40.0, 0.0]),
        ("", "span.error.type", "500", [40.0, 0.0]),
        ("", "span.client.port", "50123", [20.0, 0.0]),
        ("", "span.order.id", "unique", [2.0, 0.0]),
        ("", "span.http.url", "nil", [40.0, 0.0]),
        ("", "resource.zone", "chance", [24.0, 500.0]),
    ] {
        for (side, count) in ["selection", "baseline"].into_iter().zip(counts) {
            result.series.push(Series {
                labels: vec![
                    label("__meta_type", &format!("{side}{suffix}")),
                    label(key, value),
                ],
                samples: vec![Sample {
                    timestamp_ms: 1,
                    value: count,
                }],
                exemplars: Vec::new(),
            });
        }
    }
    let query = "{ kind = server } | compare({ status = error })";
    let comparison = differences::comparison(query, &result);
    assert_eq!((comparison.selected, comparison.others), (40, 1_000));
    let want = |attribute: &str, value: &str, selected| Difference {
        attribute: attribute.to_owned(),
        value: value.to_owned(),
        selected,
        others: 0.1,
        query: Some(format!(
            "{{ kind = server && (status = error && {attribute} = {value:?}) }}"
        )),
    };
    assert_eq!(
        comparison.differences,
        [
            want("name", "pay", 0.75),
            want("span.rpc.system", "grpc", 0.5)
        ]
    );

    // That the spans of an endpoint fail is news.
    let by_name = differences::comparison("{ } | compare({ span:name = `pay` })", &result);
    let values: Vec<_> = by_name.differences.iter().map(|row| &row.value).collect();
    assert_eq!(values, ["error", "500", "grpc"]);
}

#[test]
fn trace_has_services_parents_and_queries_for_its_values() {
    let pair = |key: &str, value: Content| KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    };
    let span = Span {
        span_id: vec![1; 8],
        parent_span_id: vec![0; 8],
        start_time_unix_nano: 5,
        end_time_unix_nano: 3,
        kind: 2,
        attributes: vec![pair("http code", Content::IntValue(500))],
        ..Span::default()
    };
    let data = TracesData {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: vec![pair(
                    "service.name",
                    Content::StringValue("shop".to_owned()),
                )],
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                spans: vec![span],
                ..ScopeSpans::default()
            }],
            ..ResourceSpans::default()
        }],
    };
    let answer = TraceAnswer {
        trace: data.encode_to_vec(),
        ..TraceAnswer::default()
    };
    let trace = trace_content::decode("AB", &answer, None).unwrap();
    assert_eq!(trace.id, format!("{}ab", "0".repeat(30)));
    let span = trace.spans.first().unwrap();
    assert_eq!(
        (span.id.as_str(), &span.parent_id),
        ("0101010101010101", &None)
    );
    assert_eq!(
        (span.source.service.as_str(), span.kind.as_str()),
        ("shop", "server")
    );
    assert_eq!((span.duration_ns, span.is_error), (0, false));
    let attribute = span.attributes.first().unwrap();
    assert_eq!(
        attribute.same.as_deref(),
        Some("{ span.\"http code\" = 500 }")
    );
}
