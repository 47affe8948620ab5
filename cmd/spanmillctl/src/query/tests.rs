use std::time::Duration;

use clap::Parser as _;
use serde_json::json;

use super::*;

#[derive(Debug, clap::Parser)]
struct Command {
    #[command(flatten)]
    args: Args,
}

fn path_of(line: &[&str]) -> String {
    let line = std::iter::once("query").chain(line.iter().copied());
    let args = Command::parse_from(line).args;
    let body = query_syntax::parse(&args.query).unwrap().body;
    path(&args, &body, Duration::from_secs(1_700_003_600)).unwrap()
}

#[test]
fn query_is_sent_to_the_path_for_its_kind() {
    let (range, search) = ("{} | rate()", "{}");
    let start = "start=1700000000000000000&end=1700003600000000000";
    for (line, want) in [
        (
            &[range] as &[_],
            format!(
                "/api/metrics/query_range?partial=true&q=%7B%7D+%7C+rate%28%29&{start}&step=60"
            ),
        ),
        (
            &[range, "--step", "1500ms"],
            format!(
                "/api/metrics/query_range?partial=true&q=%7B%7D+%7C+rate%28%29&{start}&step=1.5"
            ),
        ),
        (
            &[range, "--instant"],
            format!("/api/metrics/query?partial=true&q=%7B%7D+%7C+rate%28%29&{start}"),
        ),
        (
            &[search, "--limit", "5"],
            "/api/search?partial=true&q=%7B%7D&start=1700000000&end=1700003600&limit=5".to_owned(),
        ),
    ] {
        assert_eq!(path_of(line), want);
    }
}

#[test]
fn default_step_fills_the_chart_and_fits_the_clock() {
    for (minutes, width, seconds) in [
        (60, 60, 60),
        (60, 50, 120),
        (1, 60, 1),
        (180, 60, 300),
        (7 * 1440, 60, 10_800),
    ] {
        let range = Duration::from_secs(minutes * 60);
        assert_eq!(
            clock_step(range, width),
            Duration::from_secs(seconds),
            "{minutes} {width}"
        );
    }
}

#[test]
fn one_series_is_a_large_chart() {
    let samples = [0.0, 1.0, 2.0, 4.0].iter().zip(1_700_000_000_u64..);
    let samples: Vec<_> = samples
        .map(|(value, second)| json!({"timestampMs": format!("{second}000"), "value": value}))
        .collect();
    let labels = json!([{"key": "__name__", "value": {"stringValue": "rate"}}]);
    let response = json!({"series": [{"labels": labels, "samples": samples}]});
    let want = "\
rate
4 │   █
  │   █
  │   █
  │   █
  │   █
  │  ██
  │  ██
  │ ▄██
  │ ███
0 │▁███
  from 2023-11-14T22:13:20Z to 2023-11-14T22:13:23Z
";
    assert_eq!(result_tables::charts(&response, 60, 20), want);
}

#[test]
fn several_series_share_a_scale_and_the_largest_come_first() {
    let series = |service: &str, samples: Value| {
        json!({
            "labels": [
                {"key": "resource.service.name", "value": {"stringValue": service}},
                {"key": "span.code", "value": {"intValue": "500"}}
            ],
            "samples": samples
        })
    };
    let response = json!({
        "series": [
            series("", json!([{"timestampMs": "1700000060000", "value": 0.5}])),
            series("shop", json!([{"timestampMs": "1700000000000", "value": 4}, {"timestampMs": "1700000060000"}])),
            series("rare", json!([{"timestampMs": "1700000000000", "value": 0.25}]))
        ],
        "status": "PARTIAL",
        "message": "node-2 did not respond"
    });
    let want = "\
SERIES                                     CHART  MIN  MAX  LAST
resource.service.name=shop, span.code=500  █▁       0    4     0
resource.service.name=\"\", span.code=500     ▁     0.5  0.5   0.5
1 more series: raise --limit, or add `| topk(2)`
from 2023-11-14T22:13:20Z to 2023-11-14T22:14:20Z, all with the same scale
incomplete: node-2 did not respond
";
    assert_eq!(result_tables::charts(&response, 60, 2), want);
    assert_eq!(result_tables::charts(&json!({}), 60, 2), "no data\n");
}

#[test]
fn instant_values_and_traces_are_tables() {
    let response = json!({"series": [
        {"labels": [{"key": "kind", "value": {"stringValue": "client"}}], "value": 2.5},
        {"labels": [{"key": "kind", "value": {"stringValue": "server"}}], "value": 688}
    ]});
    let want = "\
SERIES       VALUE
kind=server    688
kind=client    2.5
";
    assert_eq!(result_tables::values(&response, 20), want);

    let response = json!({"traces": [{
        "traceID": "25211e661e5fa850aed408357ea08089",
        "rootServiceName": "frontend",
        "rootTraceName": "GET /checkout",
        "startTimeUnixNano": "1699999922000000000",
        "durationMs": 1250,
        "spanSets": [{"matched": 2}, {"matched": 3}]
    }]});
    let want = "\
TRACE                             START                 DURATION  SPANS  SERVICE   NAME
25211e661e5fa850aed408357ea08089  2023-11-14T22:12:02Z  1s 250ms      5  frontend  GET /checkout
";
    assert_eq!(result_tables::traces(&response), want);
    assert_eq!(result_tables::traces(&json!({"traces": []})), "no traces\n");
}

#[tokio::test]
async fn mistake_in_a_query_is_shown_before_any_request() {
    let args = Command::parse_from(["query", "{ name = } | rate()"]).args;
    let error = run(&args, &ApiClient::at("127.0.0.1:0"))
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "line 1, column 10: found `}`, expected a field or a value\n{ name = } | rate()\n         ^"
    );
}
