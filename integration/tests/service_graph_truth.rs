//! With split, delayed, shuffled and repeated requests, the service graph is exactly the generated
//! one.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use spanmill_integration::binaries::binary;
use spanmill_integration::quick::full_or;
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

async fn spanmill() -> anyhow::Result<Spanmill> {
    let config = format!(
        "
        metrics_generator:
          compatibility: tempo
          metrics_ingestion_time_range_slack: 10m
          processor:
            service_graphs:
              wait: {WAIT}
              histogram_buckets: {BOUNDS:?}
              enable_messaging_system_latency_histogram: true
              enable_virtual_node_label: true
              enable_unpaired_metrics: true
        overrides:
          defaults:
            ingestion: {{rate_limit_bytes: 1000000000, burst_size_bytes: 1000000000}}
            metrics_generator: {{processors: [service-graphs]}}
        "
    );
    Spanmill::builder().config(&config).start().await
}

/// Runs spangen until it ends and checks that all spans were accepted. Returns their number,
/// including repeated ones.
async fn send(spanmill: &Spanmill, truth: &Path) -> anyhow::Result<u64> {
    // With `peer.service`, a client span whose server span is late makes an edge to a virtual node.
    let topology = spanmill.directory().join("topology.yaml");
    let mut print = Command::new(binary("spangen")?);
    let shop = print.arg("--print-topology").output().await?.stdout;
    std::fs::write(&topology, [&shop[..], b"peer_service: true\n"].concat())?;
    let output = Command::new(binary("spangen")?)
        .args(["--json", "--quiet", "--seed=7", "--rate=max"])
        .args(["--split=3", "--shuffle=64", "--repeat=5"])
        .args(["--late=2:1s", "--late=1:17s", "--incidents=2s"])
        .args(["--incident=errors in payments", "--incident=slow database"])
        .arg("--compatibility=tempo")
        .arg(format!("--topology={}", topology.display()))
        .arg(format!("--wait={WAIT}"))
        .arg(format!("--spans={}", spans_to_send()))
        .arg(format!("--endpoint={}", spanmill.otlp_grpc()))
        .arg("--truth")
        .arg(truth)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .kill_on_drop(true)
        .output()
        .await?;
    let report: Value = serde_json::from_slice(&output.stdout).context("no report")?;
    let spans = |fate| {
        report
            .pointer(&format!("/spans/{fate}"))
            .and_then(Value::as_u64)
    };
    let (sent, accepted) = (spans("sent"), spans("accepted"));
    ensure!(sent == accepted, "not everything was accepted: {report}");
    sent.context("no number of spans")
}

#[tokio::test]
async fn every_edge_is_counted_once_and_none_is_invented() -> anyhow::Result<()> {
    let spanmill = spanmill().await?;
    let file = spanmill.directory().join("truth.json");
    let sent = send(&spanmill, &file).await?;
    let truth = GroundTruth::read(&file)?;
    let traces = spans_to_send() / 29 * 5;
    ensure!(truth.traces >= traces, "only {} traces", truth.traces);
    let spans = truth.spans;
    ensure!(
        sent == spans.generated + spans.repeated,
        "{sent} sent, but {spans:?}"
    );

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
