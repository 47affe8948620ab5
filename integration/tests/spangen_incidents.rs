//! During each incident of spangen's web shop, the series are exactly those of `spangen --truth`.

use anyhow::ensure;
use futures_util::future::try_join_all;
use serde_json::json;
use spanmill_integration::spangen::Spangen;
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::{Exposition, GroundTruth, Spanmill};
use tempfile::NamedTempFile;

const BOUNDS: [f64; 6] = [0.002, 0.01, 0.1, 0.5, 2.0, 10.0];

/// `max_active_series` of the tenant that is scanned.
const LIMIT: u64 = 5_000;

/// A tenant, its incidents, and a check that they happened.
type Case = (
    &'static str,
    &'static [&'static str],
    fn(&Exposition) -> bool,
);

const CASES: [Case; 7] = [
    ("down", &["catalog down"], |series| {
        unanswered(series, "catalog") > 100.0
    }),
    ("hang", &["payments hang"], |series| {
        let slow = [("service", "payments"), ("le", "+Inf")];
        let fast = [("service", "payments"), ("le", "16.384")];
        let bucket = "traces_spanmetrics_latency_bucket";
        series.sum(bucket, &slow) - series.sum(bucket, &fast) > 20.0
            && series.sum(FAILED, &[("server", "payments")]) > 20.0
    }),
    // The first incident reaches the limit before the errors begin.
    ("scan", &["scanner", "errors during a scan"], |series| {
        let overflow = [
            ("metric_overflow", "true"),
            ("status_code", "STATUS_CODE_ERROR"),
        ];
        series.sum("traces_spanmetrics_calls_total", &overflow) > 0.0
    }),
    // The test of a short slack shows that its spans are late.
    ("sampler", &["tail sampler"], |_| true),
    ("api-fails", &["external API fails"], |series| {
        series.sum(FAILED, &[("server", API)]) > 10.0
    }),
    ("api-slow", &["slow external API"], |series| {
        slow(series, ("server", API)) > 20.0
    }),
    ("database", &["slow database"], |series| {
        slow(series, ("connection_type", "database")) > 100.0
    }),
];

const API: &str = "api.parcels.example";
const FAILED: &str = "traces_service_graph_request_failed_total";

/// Returns the number of calls to a service that have no duration of the server.
fn unanswered(series: &Exposition, server: &str) -> f64 {
    let sum = |name| series.sum(name, &[("server", server)]);
    sum("traces_service_graph_request_total")
        - sum("traces_service_graph_request_server_seconds_count")
}

/// Returns the number of calls that took their client more than half a second.
fn slow(series: &Exposition, label: (&str, &str)) -> f64 {
    let bucket = "traces_service_graph_request_client_seconds_bucket";
    series.sum(bucket, &[label, ("le", "+Inf")]) - series.sum(bucket, &[label, ("le", "0.5")])
}

/// Sends six seconds of each incident, with the usual traces before and after it.
async fn send(
    spanmill: &Spanmill,
    tenant: &str,
    incidents: &[&str],
) -> anyhow::Result<GroundTruth> {
    let file = NamedTempFile::new()?;
    let mut arguments = vec![
        "--incidents=12s".to_owned(),
        format!("--duration={}s", 12 * incidents.len() - 3),
        format!("--truth={}", file.path().display()),
    ];
    arguments.extend(incidents.iter().map(|name| format!("--incident={name}")));
    let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
    let spangen = Spangen::start(&spanmill.otlp_grpc(), tenant, &arguments)?;
    let spans = spangen.report().await?.spans;
    ensure!(spans.accepted == spans.sent, "{tenant}: {spans:?}");
    GroundTruth::read(file.path())
}

#[tokio::test]
async fn spans_behind_the_tail_sampler_are_too_old_for_a_slack_of_30_seconds() -> anyhow::Result<()>
{
    let config = "metrics_generator: {metrics_ingestion_time_range_slack: 30s}";
    let spanmill = Spanmill::builder().config(config).start().await?;
    let arguments = [
        "--incidents=12s",
        "--incident=tail sampler",
        "--duration=4s",
    ];
    let spangen = Spangen::start(&spanmill.otlp_grpc(), SINGLE_TENANT, &arguments)?;
    let spans = spangen.report().await?.spans;
    let ledger = spanmill.ledger().await?;
    let late = ledger.discarded(SINGLE_TENANT, "outside_metrics_ingestion_slack");
    ensure!(0 < late && late < spans.sent, "{late} of {spans:?}");
    spanmill.finish(&[(SINGLE_TENANT, spans.sent - late)]).await
}

mod full_suite {
    use super::*;

    #[tokio::test]
    async fn series_during_each_incident_are_those_of_the_truth() -> anyhow::Result<()> {
        let overrides = NamedTempFile::new()?;
        let limit =
            json!({"overrides": {"scan": {"metrics_generator": {"max_active_series": LIMIT}}}});
        std::fs::write(&overrides, limit.to_string())?;
        let config = json!({
            "multitenancy_enabled": true,
            "metrics_generator": {"processor": {"service_graphs": {
                "histogram_buckets": BOUNDS,
                "enable_messaging_system_latency_histogram": true,
                "enable_virtual_node_label": true,
            }}},
            "overrides": {
                "per_tenant_override_config": overrides.path(),
                "defaults": {"metrics_generator": {"processors": ["span-metrics", "service-graphs"]}},
            },
        });
        let spanmill = Spanmill::builder().config(&config.to_string());
        let spanmill = spanmill.start().await?;
        let runs = CASES.map(|(tenant, incidents, _)| send(&spanmill, tenant, incidents));
        let truths = try_join_all(runs).await?;
        spanmill.settled().await?;

        let (mut differences, mut spans) = (Vec::new(), Vec::new());
        for ((tenant, _, happened), truth) in CASES.into_iter().zip(truths) {
            let mut series = spanmill.generated(tenant).await?;
            let mut lines = truth.differences_of_calls(&series);
            if !happened(&series) {
                lines.push("the series do not show it".to_owned());
            }
            series
                .samples
                .retain(|sample| sample.name.starts_with("traces_service_graph_"));
            lines.extend(truth.differences(&series, &BOUNDS)?);
            differences.extend(lines.iter().map(|line| format!("{tenant}: {line}")));
            spans.push((tenant, truth.spans.generated));
        }
        ensure!(differences.is_empty(), "\n{}", differences.join("\n"));
        spanmill.finish(&spans).await
    }
}
