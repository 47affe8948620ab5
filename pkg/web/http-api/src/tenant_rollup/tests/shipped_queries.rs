//! The shipped alerts, recording rules and dashboards need no series that the roll-up removes.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::super::rules::{RULES, Rule};

/// Totals that panels of tenants may read, each with a text that the query must then contain.
const EXCEPTIONS: [(&str, &str); 3] = [
    // These have a fallback.
    ("spanmill_distributor_bytes_received_total", " or sum"),
    ("spanmill_distributor_spans_pushed_total", " or (sum"),
    // The table shows the total in a row without a tenant.
    (
        "spanmill_remote_write_bytes_sent_total",
        "by (tenant, endpoint)",
    ),
];

/// What runs a query.
#[derive(Clone, Copy, Debug)]
enum Reader {
    Alert { has_for: bool },
    Panel { may_be_empty: bool },
    Variable,
}

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../..")
        .join(file)
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns the metrics in a query whose rule breaks it.
fn broken_metrics(query: &str, reader: Reader) -> Vec<&str> {
    let starts = query.match_indices("spanmill_").map(|(at, _)| &query[at..]);
    let broken = starts.filter_map(|text| {
        let end = text.find(|it: char| !it.is_ascii_lowercase() && it != '_');
        let (name, rest) = text.split_at(end.unwrap_or(text.len()));
        (!works(query, name, rest, reader)).then_some(name)
    });
    broken.collect()
}

/// Returns whether a query works with the rule of the metric `name`, which `rest` follows.
fn works(query: &str, name: &str, rest: &str, reader: Reader) -> bool {
    let suffixes = ["_total", "_bucket", "_count", "_sum"];
    let metric = suffixes.iter().find_map(|it| name.strip_suffix(it));
    let rule = Rule::of(metric.unwrap_or(name), metric.is_none());
    let selector = rest.strip_prefix('{').and_then(|it| it.split_once('}'));
    let (matchers, rest) = selector.unwrap_or(("", rest));
    // The empty alternative also selects totals.
    let needs_tenant = query.replace("tenant=~\"$tenant|\"", "").contains("tenant");
    let works_without_zeros = match reader {
        Reader::Alert { has_for } => {
            let has = |function| query.contains(&format!("{function}({name}"));
            let sees_first_value = has("count_over_time") || !(has("increase") || has("rate"));
            (has_for || sees_first_value) && !query.contains("== 0") && !has("absent")
        }
        Reader::Panel { may_be_empty } => {
            let expects_gaps = query.contains("> 0") || query.contains("or vector(0)");
            may_be_empty || expects_gaps || !needs_tenant
        }
        Reader::Variable => !matchers.contains("tenant"),
    };
    match (rule, reader) {
        (Rule::Keep, _) => true,
        (Rule::KeepUnlessZero, _) => works_without_zeros,
        (Rule::Total, _) => {
            let is_it = |(metric, text): &(&str, &str)| *metric == name && query.contains(text);
            !needs_tenant || EXCEPTIONS.iter().any(is_it)
        }
        (Rule::KeepFrom(least), Reader::Alert { .. }) => threshold(rest) >= Some(least),
        (Rule::KeepFrom(_) | Rule::TotalBelow(_), Reader::Panel { may_be_empty }) => may_be_empty,
        (Rule::TotalForReasons(reasons), Reader::Alert { .. }) => {
            let only_finds_new_series = query.contains(&format!("count_over_time({name}{rest}"));
            let is_selected = |reason: &&str| selects(matchers, reason);
            works_without_zeros && (only_finds_new_series || !reasons.iter().any(is_selected))
        }
        (Rule::TotalForReasons(_), _) => works_without_zeros,
        (Rule::KeepFrom(_) | Rule::TotalBelow(_) | Rule::LeaveOut, _) => false,
    }
}

/// Returns the number in a comparison such as ` > 12 * 3600`.
fn threshold(comparison: &str) -> Option<f64> {
    let factors = comparison.lines().next()?.strip_prefix(" > ")?.split(" * ");
    factors.map(|factor| factor.parse::<f64>().ok()).product()
}

/// Returns whether label matchers select a reason. Their regular expressions must be lists of alternatives.
fn selects(matchers: &str, reason: &str) -> bool {
    matchers.split_once("reason").is_none_or(|(_, matcher)| {
        let mut listed = matcher.split('"').nth(1).unwrap().split('|');
        listed.any(|it| it == reason) != matcher.starts_with('!')
    })
}

/// Returns all shipped queries. That of an alert ends with its summary, which may name the tenant.
fn shipped_queries() -> Vec<(String, Reader)> {
    let json = |file: &Path| serde_json::from_str::<Value>(&read(file)).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let mut queries = Vec::new();
    let alerts = json(&path("operations/mixin/alerts.json"));
    for alert in list(&alerts["groups"]).flat_map(|group| list(&group["rules"])) {
        let query = text(&alert["expr"]) + "\n" + &text(&alert["annotations"]["summary"]);
        let has_for = alert["for"].is_string();
        queries.push((query, Reader::Alert { has_for }));
    }
    for file in ["rules", "problems"] {
        let rules = read(&path(&format!("operations/prometheus/{file}.yaml")));
        queries.push((rules, Reader::Alert { has_for: false }));
    }
    for file in std::fs::read_dir(path("operations/grafana/dashboards")).unwrap() {
        let dashboard = json(&file.unwrap().path());
        for variable in list(&dashboard["templating"]["list"]) {
            queries.push((variable["query"].to_string(), Reader::Variable));
        }
        for panel in list(&dashboard["panels"]) {
            let may_be_empty =
                panel["type"] == "table" || panel["fieldConfig"]["defaults"]["noValue"].is_string();
            for target in list(&panel["targets"]) {
                queries.push((text(&target["expr"]), Reader::Panel { may_be_empty }));
            }
        }
    }
    queries
}

#[test]
fn shipped_queries_need_no_series_that_is_removed() {
    let queries = shipped_queries();
    let on_own_metrics = queries.iter().filter(|(it, _)| it.contains("spanmill_"));
    assert!(on_own_metrics.count() > 100);
    for (query, reader) in &queries {
        assert_eq!(broken_metrics(query, *reader), [""; 0], "{query}");
    }
}

#[test]
fn queries_that_need_removed_series_are_recognized() {
    let (event, fault) = (
        Reader::Alert { has_for: false },
        Reader::Alert { has_for: true },
    );
    let panel = Reader::Panel {
        may_be_empty: false,
    };
    for (case, reader, query) in [
        ("left out", panel, "max(spanmill_remote_write_shards)"),
        (
            "total by tenant",
            panel,
            "sum by (tenant) (spanmill_span_store_blocks)",
        ),
        (
            "empty graph",
            panel,
            "spanmill_remote_write_spool_age_seconds",
        ),
        (
            "variable",
            Reader::Variable,
            "spanmill_remote_write_samples_pending",
        ),
        (
            "low threshold",
            fault,
            "spanmill_remote_write_spool_age_seconds > 5 * 6",
        ),
        (
            "zero",
            fault,
            "spanmill_generator_registry_max_active_series == 0",
        ),
        (
            "first failure",
            event,
            "increase(spanmill_remote_write_spool_write_errors_total[5m]) > 0",
        ),
        (
            "usual reason",
            fault,
            "spanmill_generator_spans_discarded_total{reason=~\"store_full|unpaired\"} > 0",
        ),
        (
            "other reasons",
            fault,
            "spanmill_remote_write_samples_dropped_total{reason!=\"relabelled\"} > 0",
        ),
    ] {
        assert_eq!(broken_metrics(query, reader).len(), 1, "{case}");
    }
}

#[test]
fn rules_name_existing_metrics_once_and_thresholds_only_gauges() {
    let reference = read(&path("docs/reference/metrics.md"));
    for (rule, names) in RULES {
        for name in *names {
            let kind = match rule {
                Rule::KeepFrom(_) | Rule::TotalBelow(_) => "gauge",
                _ => "",
            };
            assert!(
                reference.contains(&format!("| `{name}` | {kind}")),
                "{name}"
            );
            assert_eq!(
                Rule::of(name.trim_end_matches("_total"), false),
                *rule,
                "{name}"
            );
        }
    }
}
