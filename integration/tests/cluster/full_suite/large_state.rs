//! A state of more than 256 MiB is copied, survives a crash of its home, and moves back.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Network, Node, eventually};

use crate::cluster::harness::Cluster;

const REQUESTS: u64 = 140;
const SPANS_OF_A_REQUEST: u64 = 1_000;

const SETTINGS: &str = "
overrides:
  defaults:
    ingestion: {rate_limit_bytes: 1000000000}
    metrics_generator:
      processors: [span-metrics-count]
      collection_interval: 30s
      home_generator: g1
      ring_size: 1
      ingestion_time_range_slack: 10m
";

/// Restarts the generators so that they write only the series `probe`. The test's destination cannot keep up with all
/// series, and a tenant moves only when its samples are delivered.
async fn write_only_the_probe(cluster: &mut Cluster) -> anyhow::Result<()> {
    let keep = "[{source_labels: [span_name], regex: probe, action: keep}]";
    let config = cluster.config.clone().with(&format!(
        "metrics_generator: {{storage: {{remote_write: [{{url: '{}', write_relabel_configs: {keep}}}]}}}}",
        cluster.sink.url()
    ))?;
    // A debug build needs most of 30 s for one collection, and a tenant moves only between two of them.
    let of_successors = config
        .clone()
        .with("overrides: {defaults: {metrics_generator: {collection_interval: 5m}}}")?;
    for (node, config) in
        cluster
            .generators
            .iter_mut()
            .zip([&config, &of_successors, &of_successors])
    {
        node.set_config(config)?;
        node.restart().await?;
    }
    cluster.wait_for_generators(3).await
}

/// Sends a probe, and spans with different names of 2,000 bytes, which reach the size with few series. Later requests
/// repeat the names of the first ones.
async fn push(cluster: &Cluster, names: &RandomState, number: u64) -> anyhow::Result<()> {
    let mut traces =
        Traces::of_service("large").spans("probe", 1, Duration::from_millis(5), (1 << 40) + number);
    for span in 0..SPANS_OF_A_REQUEST {
        let parts = (0..125).map(|part| names.hash_one((number % REQUESTS, span, part)));
        let name: Vec<_> = parts.map(|part| format!("{part:016x}")).collect();
        let trace = 1 + number * SPANS_OF_A_REQUEST + span;
        traces = traces.spans(&name.concat(), 1, Duration::from_millis(5), trace);
    }
    let (url, request) = (cluster.distributors[0].otlp_http(), traces.request());
    eventually("the push to be accepted", || async {
        post(&url, &request, None).await?.accepted().map(drop)
    })
    .await
}

/// Waits until the destination has the probes of these requests, and the home has all series.
async fn has_counted(cluster: &Cluster, requests: u64, running: &[Node]) -> anyhow::Result<()> {
    cluster.counts(requests).await?;
    eventually("all series on the home", || async {
        let series = largest(running, "spanmill_generator_registry_active_series").await?;
        ensure!(series > REQUESTS * SPANS_OF_A_REQUEST, "{series} series");
        Ok(())
    })
    .await
}

async fn largest(nodes: &[Node], metric: &str) -> anyhow::Result<u64> {
    let mut largest = 0;
    for node in nodes {
        largest = largest.max(node.metrics().await?.sum(metric, &[]) as u64);
    }
    Ok(largest)
}

#[test]
fn state_above_256_mib_survives_a_crash_and_a_move() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, SETTINGS, &binary("spanmill")?).await?;
        write_only_the_probe(&mut cluster).await?;
        let names = RandomState::new();
        for number in 0..REQUESTS {
            push(&cluster, &names, number).await?;
        }
        eventually("a copy of more than 256 MiB", || async {
            let bytes = largest(&cluster.generators, "spanmill_generator_home_copy_bytes").await?;
            ensure!(bytes > 256 << 20, "{bytes} bytes");
            Ok(())
        })
        .await?;
        has_counted(&cluster, REQUESTS, &cluster.generators).await?;

        cluster.generators[0].kill().await?;
        cluster.wait_for_generators(2).await?;
        has_counted(&cluster, REQUESTS, &cluster.generators[1..]).await?;
        push(&cluster, &names, REQUESTS).await?;

        // The spool of the killed generator can have samples that are older than those of its successor.
        cluster.sink.accept_late_samples();
        // The successor had the copy. This generator gets the state in the answer to its claim.
        cluster.generators[0].begin()?;
        cluster.wait_for_generators(3).await?;
        cluster.wait_for_home("g1").await?;
        push(&cluster, &names, REQUESTS + 1).await?;
        has_counted(&cluster, REQUESTS + 2, &cluster.generators[..1]).await?;
        for node in cluster
            .distributors
            .iter_mut()
            .chain(&mut cluster.generators)
        {
            node.kill().await?;
        }
        cluster.sink.check_protocol()
    })
}
