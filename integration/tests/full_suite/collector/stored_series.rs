//! Lists what a Prometheus has, as lines that can be compared.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use spanmill_integration::Prometheus;

const GENERATED: &str = r#"{__name__=~".+", __name__!~"up|scrape_.+"}"#;

/// The Collector's labels that say nothing about spans.
const IGNORED: [&str; 3] = [
    "collector_instance_id",
    "collector.instance.id",
    "otel_scope_name",
];

/// Returns `name{label=value,...} value` for each series. A native histogram has a line with its
/// count, and one without a name for each of these PromQL functions, given up to their last argument.
pub(super) async fn series(
    prometheus: &Prometheus,
    functions: &[&str],
) -> anyhow::Result<BTreeSet<String>> {
    let named = format!(r#"label_replace({GENERATED}, "metric", "$1", "__name__", "(.+)")"#);
    let queries = functions
        .iter()
        .map(|function| format!(r#"{function}{named} and histogram_count({named}))"#));
    let mut lines = BTreeSet::new();
    for query in queries.chain([GENERATED.to_owned()]) {
        for mut series in prometheus.query(&query, None).await? {
            let name = series.labels.remove("__name__").unwrap_or_default();
            let labels = series
                .labels
                .iter()
                .filter(|(name, _)| !IGNORED.contains(&name.as_str()));
            let labels: Vec<_> = labels
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            // The last digits of a sum depend on the order of its terms.
            let value = (series.values.last().unwrap().1 * 1e6).round() / 1e6;
            lines.insert(format!("{name}{{{}}} {value}", labels.join(",")));
        }
    }
    Ok(lines)
}

/// Returns `exemplar name label` for each label of a metric's exemplars.
pub(super) async fn exemplars(prometheus: &Prometheus) -> anyhow::Result<BTreeSet<String>> {
    let now = UNIX_EPOCH.elapsed()?.as_secs_f64();
    let mut lines = BTreeSet::new();
    for exemplar in prometheus.query_exemplars(GENERATED, (0.0, now)).await? {
        let name = exemplar.series.get("__name__").unwrap();
        lines.extend(
            exemplar
                .labels
                .keys()
                .map(|label| format!("exemplar {name} {label}")),
        );
    }
    Ok(lines)
}
