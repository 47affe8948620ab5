//! Generators in real cgroups are too full for the tenants of one that restarts.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use spanmill_integration::binaries::binary;
use spanmill_integration::cgroup::Cgroup;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Network, Node, eventually, needs};

use crate::cluster::harness::Cluster;

const MEMORY: u64 = 320 << 20;
const LARGE_TENANTS: u64 = 24;
const SMALL_TENANTS: u64 = 12;

const WAITING: &str = "spanmill_generator_home_tenants_without_memory";
const RESIDENT: &str = "spanmill_memory_resident_bytes";

const SETTINGS: &str = "
multitenancy_enabled: true
overrides:
  defaults:
    metrics_generator: {processors: [span-metrics-count], collection_interval: 10s, ring_size: 1}
";

async fn start_in(cgroup: &Cgroup, node: &mut Node) -> anyhow::Result<()> {
    cgroup.within(async { node.begin() }).await?;
    node.ready().await?;
    let limit = node
        .metrics()
        .await?
        .sum("spanmill_memory_limit_bytes", &[]);
    ensure!(limit == (MEMORY / 10 * 9) as f64, "the limit is {limit}");
    Ok(())
}

async fn sum(nodes: &[Node], metric: &str) -> anyhow::Result<u64> {
    let mut sum = 0.0;
    for node in nodes {
        sum += node.metrics().await?.sum(metric, &[]);
    }
    Ok(sum as u64)
}

/// Sends one span for each tenant. The destination gets only these.
async fn probe(cluster: &Cluster, kind: &str, tenants: u64, trace: u64) -> anyhow::Result<()> {
    let url = cluster.distributors[0].otlp_http();
    for tenant in (0..tenants).map(|number| format!("{kind}-{number}")) {
        let request = Traces::of_service("shop")
            .spans("probe", 1, Duration::from_millis(5), trace)
            .request();
        eventually("the push to be accepted", || async {
            post(&url, &request, Some(tenant.as_str()))
                .await?
                .accepted()
                .map(drop)
        })
        .await?;
    }
    Ok(())
}

/// Sends new span names of 2,000 bytes until the generators begin to reject them, at 72 % of their memory.
async fn fill(cluster: &Cluster) -> anyhow::Result<()> {
    let url = cluster.distributors[0].otlp_http();
    for round in 1..200_u64 {
        if sum(&cluster.generators, RESIDENT).await? > 3 * MEMORY / 100 * 72 {
            return Ok(());
        }
        let mut traces = Traces::of_service("shop");
        for id in 100 * round..100 * round + 50 {
            traces = traces.spans(&format!("{id:x<2000}"), 1, Duration::from_millis(5), id);
        }
        for tenant in (0..LARGE_TENANTS).map(|number| format!("large-{number}")) {
            // A generator that is full before the others rejects these.
            post(&url, &traces.request(), Some(tenant.as_str())).await?;
        }
        // States and copies grow only with the next collection.
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    anyhow::bail!("the generators do not fill up")
}

#[test]
fn restart_beside_full_generators_kills_none_and_small_tenants_continue() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let cgroups: anyhow::Result<Vec<_>> = (0..3).map(|_| Cgroup::new(MEMORY, None)).collect();
        let cgroups = cgroups.map_err(|_| needs::missing("root, to create cgroups"))?;
        let mut cluster = Cluster::start_with(&mut network, SETTINGS, &binary("spanmill")?).await?;
        let keep = "[{source_labels: [span_name], regex: probe, action: keep}]";
        let config = cluster.config.clone().with(&format!(
            "metrics_generator: {{storage: {{remote_write: [{{url: '{}', write_relabel_configs: {keep}}}]}}}}",
            cluster.sink.url()
        ))?;
        for (node, cgroup) in cluster.generators.iter_mut().zip(&cgroups) {
            node.stop().await?;
            node.set_config(&config)?;
            start_in(cgroup, node).await?;
        }
        cluster.wait_for_generators(3).await?;
        probe(&cluster, "large", LARGE_TENANTS, 1).await?;
        probe(&cluster, "small", SMALL_TENANTS, 1).await?;
        cluster.counts(LARGE_TENANTS + SMALL_TENANTS).await?;
        fill(&cluster).await?;

        cluster.generators[0].stop().await?;
        eventually("a tenant that fits nowhere", || async {
            ensure!(sum(&cluster.generators[1..], WAITING).await? > 0);
            Ok(())
        })
        .await?;
        probe(&cluster, "small", SMALL_TENANTS, 2).await?;
        cluster.counts(LARGE_TENANTS + 2 * SMALL_TENANTS).await?;

        start_in(
            cgroups.first().context("no cgroup")?,
            &mut cluster.generators[0],
        )
        .await?;
        eventually("a home for each tenant", || async {
            let homes = sum(&cluster.generators, "spanmill_generator_home_tenants").await?;
            let waiting = sum(&cluster.generators, WAITING).await?;
            ensure!(
                (homes, waiting) == (LARGE_TENANTS + SMALL_TENANTS, 0),
                "{homes} have one, and {waiting} wait"
            );
            Ok(())
        })
        .await?;
        probe(&cluster, "small", SMALL_TENANTS, 3).await?;
        cluster.counts(LARGE_TENANTS + 3 * SMALL_TENANTS).await?;
        let metrics = cluster.generators[0].metrics().await?;
        let restarted = metrics.sum(
            "spanmill_generator_home_takeovers_total",
            &[("state", "none")],
        );
        ensure!(restarted == 0.0, "{restarted} tenants began at 0");
        for cgroup in &cgroups {
            ensure!(cgroup.killed()? == 0, "the kernel has killed a generator");
        }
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
