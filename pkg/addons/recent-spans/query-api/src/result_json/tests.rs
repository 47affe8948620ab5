use query_syntax::value::{Kind, Status};
use serde_json::json;
use traceql::results::ServiceStats;

use super::*;

fn label(key: &str, value: Value) -> Label {
    Label {
        key: key.into(),
        value,
    }
}

fn written(response: &impl Serialize) -> serde_json::Value {
    serde_json::to_value(response).unwrap()
}

#[test]
fn a_series_has_typed_labels_and_no_zeros() {
    let sample = |timestamp_ms, value| Sample {
        timestamp_ms,
        value,
    };
    let result = ResultSet {
        series: vec![Series {
            labels: vec![
                label("name", Value::String("GET /".into())),
                label("span.code", Value::Int(500)),
                label("p", Value::Float(0.9)),
                label("ok", Value::Bool(true)),
            ],
            samples: vec![sample(1_000, 0.0), sample(2_000, 3.0), sample(3_000, 0.5)],
            exemplars: vec![Exemplar {
                labels: vec![label("trace:id", Value::String("0a".into()))],
                timestamp_ms: 1_500,
                value: f64::NAN,
            }],
        }],
        missing_series: None,
    };
    let labels = json!([
        {"key": "name", "value": {"stringValue": "GET /"}},
        {"key": "span.code", "value": {"intValue": "500"}},
        {"key": "p", "value": {"doubleValue": 0.9}},
        {"key": "ok", "value": {"boolValue": true}},
    ]);
    let series = json!({
        "labels": labels,
        "samples": [
            {"timestampMs": "1000"},
            {"timestampMs": "2000", "value": 3},
            {"timestampMs": "3000", "value": 0.5},
        ],
        "exemplars": [{
            "labels": [{"key": "trace:id", "value": {"stringValue": "0a"}}],
            "value": "NaN",
            "timestampMs": "1500",
        }],
    });
    let metrics = json!({"completedJobs": 1, "totalJobs": 1});
    assert_eq!(
        written(&range(&result, None)),
        json!({"series": [series], "metrics": metrics})
    );
    assert_eq!(
        written(&range(&result, Some("b did not respond"))),
        json!({
            "series": [series],
            "metrics": metrics,
            "status": "PARTIAL",
            "message": "b did not respond",
        })
    );
    assert_eq!(
        written(&instant(&result, None)),
        json!({"series": [{"labels": labels}], "metrics": metrics})
    );
}

#[test]
fn a_found_trace_has_its_first_set_of_spans_twice() {
    let span = FoundSpan {
        span_id: 0x1f,
        name: Some("GET /".into()),
        start_ns: 1_700_000_000_000_000_000,
        duration_ns: 1_500_000,
        attributes: vec![label("status", Value::String("error".into()))],
    };
    let result = SearchResult {
        traces: vec![FoundTrace {
            trace_id: [1; 16],
            root_service: "frontend".into(),
            root_name: "GET /".into(),
            start_ns: 1_700_000_000_000_000_000,
            duration_ns: 1_999_999,
            span_sets: vec![SpanSet {
                spans: vec![span],
                matched: 2,
                attributes: Vec::new(),
            }],
            services: vec![ServiceStats {
                name: "frontend".into(),
                spans: 2,
                errors: 1,
            }],
        }],
    };
    let set = json!({
        "spans": [{
            "spanID": "000000000000001f",
            "name": "GET /",
            "startTimeUnixNano": "1700000000000000000",
            "durationNanos": "1500000",
            "attributes": [{"key": "status", "value": {"stringValue": "error"}}],
        }],
        "matched": 2,
    });
    assert_eq!(
        written(&search(&result, true)),
        json!({
            "traces": [{
                "traceID": "01010101010101010101010101010101",
                "rootServiceName": "frontend",
                "rootTraceName": "GET /",
                "startTimeUnixNano": "1700000000000000000",
                "durationMs": 1,
                "spanSet": set,
                "spanSets": [set],
                "serviceStats": {"frontend": {"spanCount": 2, "errorCount": 1}},
            }],
            "metrics": {"completedJobs": 1, "totalJobs": 1},
        })
    );
}

#[test]
fn a_summary_has_the_numbers_of_types_and_constants() {
    let group = |value, errors| SummaryGroup {
        values: vec![value],
        spans: 2,
        errors,
        buckets: Vec::new(),
        quantiles_ns: [1, 2, 3, 4],
    };
    let groups = [
        group(Value::String("a".into()), 1),
        group(Value::String("".into()), 0),
        group(Value::Nil, 0),
        group(Value::Int(500), 0),
        group(Value::Status(Status::Error), 0),
        group(Value::Kind(Kind::Server), 0),
    ];
    let by = ["x".to_owned()];
    let response = summary(&by, &groups);
    assert_eq!(
        response["summaries"][0],
        json!({
            "spanCount": "2",
            "errorSpanCount": "1",
            "series": [{"key": "x", "value": {"type": 5, "s": "a"}}],
            "p99": "4", "p95": "3", "p90": "2", "p50": "1",
        })
    );
    let values = response["summaries"].as_array().unwrap().iter();
    let values: Vec<_> = values
        .map(|summary| &summary["series"][0]["value"])
        .collect();
    assert_eq!(
        values[1..],
        [
            &json!({"type": 5}),
            &json!({}),
            &json!({"type": 3, "n": "500"}),
            &json!({"type": 12}),
            &json!({"type": 13, "kind": 3}),
        ]
    );
    assert_eq!(summary(&by, &[]), json!({}));
}

#[test]
fn numbers_without_a_json_form_are_strings() {
    for (value, want) in [
        (f64::INFINITY, r#""Infinity""#),
        (f64::NEG_INFINITY, r#""-Infinity""#),
        (-3.0, "-3"),
        (0.25, "0.25"),
    ] {
        assert_eq!(number(value).to_string(), want);
    }
}
