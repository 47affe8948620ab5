//! With split, delayed, shuffled and repeated requests, the service graph is exactly the generated
//! one, by the default rules and by those of Tempo.

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::quick::full_or;
use spanmill_integration::spangen::Spangen;
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::{GroundTruth, Spanmill};
use tokio::process::Command;

/// Returns the number of spans to send: enough for 100,000 traces, or 10,000 in a quick run.
fn spans_to_send() -> u64 {
    full_or(580_000, 58_000)
}

/// Histogram buckets, with a high resolution for the durations of the web shop.
const BOUNDS: [f64; 13] = [
    0.001, 0.002, 0.003, 0.005, 0.01, 0.02, 0.03, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0,
];

/// The setting `wait`: long enough for spans that are a second late, too short for those that are
/// more than twice this time late.
const WAIT: &str = "8s";

async fn spanmill(more: &str) -> anyhow::Result<Spanmill> {
    let config = format!(
        "
        metrics_generator:
          metrics_ingestion_time_range_slack: 10m
          processor:
            service_graphs:
              wait: {WAIT}
              histogram_buckets: {BOUNDS:?}
              enable_messaging_system_latency_histogram: true
              enable_virtual_node_label: true
        overrides:
          defaults:
            ingestion: {{rate_limit_bytes: 1000000000, burst_size_bytes: 1000000000}}
            metrics_generator: {{processors: [service-graphs]}}
        "
    );
    Spanmill::builder()
        .config(&config)
        .config(more)
        .start()
        .await
}

/// Runs spangen until it ends, checks that all spans were accepted, and returns its truth.
async fn send(spanmill: &Spanmill, arguments: &[&str]) -> anyhow::Result<GroundTruth> {
    let file = spanmill.directory().join("truth.json");
    let (wait, truth) = (
        format!("--wait={WAIT}"),
        format!("--truth={}", file.display()),
    );
    let arguments = [&["--rate=max", &wait, &truth], arguments].concat();
    let spangen = Spangen::start(&spanmill.otlp_grpc(), SINGLE_TENANT, &arguments)?;
    let report = spangen.report().await?;
    let sent = report.spans.sent;
    ensure!(
        sent == report.spans.accepted,
        "not everything was accepted: {report:?}"
    );
    let truth = GroundTruth::read(&file)?;
    let spans = truth.spans;
    ensure!(
        sent == spans.generated + spans.repeated,
        "{sent} sent, but {spans:?}"
    );
    Ok(truth)
}

async fn send_in_disorder(spanmill: &Spanmill, more: &[&str]) -> anyhow::Result<GroundTruth> {
    let spans = format!("--spans={}", spans_to_send());
    let arguments = [
        &[
            "--seed=7",
            &spans,
            "--split=3",
            // Even a busy machine must send a shuffled group well within `WAIT`.
            "--shuffle=16",
            "--repeat=5",
        ][..],
        &["--late=2:1s", "--late=1:17s", "--incidents=2s"],
        &["--incident=errors in payments", "--incident=slow database"],
        more,
    ];
    let truth = send(spanmill, &arguments.concat()).await?;
    let traces = spans_to_send() / 29 * 5;
    ensure!(truth.traces >= traces, "only {} traces", truth.traces);
    Ok(truth)
}

#[tokio::test]
async fn every_edge_is_counted_once_and_none_is_invented() -> anyhow::Result<()> {
    let spanmill = spanmill("{}").await?;
    // Paired calls show which service is behind a target, and that the parents of its spans arrive.
    let mut truth = send(&spanmill, &["--spans=5000"]).await?;
    truth.add(send_in_disorder(&spanmill, &[]).await?);
    compare(spanmill, &truth).await
}

async fn compare(spanmill: Spanmill, truth: &GroundTruth) -> anyhow::Result<()> {
    let spans = truth.spans;
    let ledger = spanmill.settled().await?;
    let differences = truth.differences(&spanmill.generated(SINGLE_TENANT).await?, &BOUNDS)?;
    ensure!(
        differences.is_empty(),
        "{} series differ:\n{}",
        differences.len(),
        differences.join("\n")
    );
    let counted = ledger.counted(SINGLE_TENANT, "service-graphs");
    ensure!(
        counted == spans.in_edges,
        "{counted} counted, but {spans:?}"
    );
    for (reason, want) in [
        ("unpaired", spans.unpaired),
        ("kind_not_applicable", spans.without_edge),
        ("duplicate", spans.repeated),
        ("replaced", 0),
        ("store_full", 0),
        ("outside_metrics_ingestion_slack", 0),
    ] {
        let discarded = ledger.discarded(SINGLE_TENANT, reason);
        ensure!(
            discarded == want,
            "{reason}: {discarded}, but should be {want}"
        );
    }
    spanmill.finish(&[]).await
}

mod full_suite {
    use super::*;

    #[tokio::test]
    async fn with_the_rules_of_tempo_late_spans_are_unpaired() -> anyhow::Result<()> {
        let config = "
        metrics_generator:
          compatibility: tempo
          processor: {service_graphs: {enable_unpaired_metrics: true}}
    ";
        let spanmill = spanmill(config).await?;
        // With `peer.service`, a client span whose server span is late makes an edge to a virtual node.
        let file = spanmill.directory().join("topology.yaml");
        let mut print = Command::new(binary("spangen")?);
        let shop = print.arg("--print-topology").output().await?.stdout;
        std::fs::write(&file, [&shop[..], b"peer_service: true\n"].concat())?;
        let topology = format!("--topology={}", file.display());
        let truth = send_in_disorder(&spanmill, &["--compatibility=tempo", &topology]).await?;
        compare(spanmill, &truth).await
    }
}
