//! Cgroups give the generators at most a third of the CPU time that their tenants need.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use spanmill_integration::binaries::binary;
use spanmill_integration::cgroup::Cgroup;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Network, Node, eventually, needs};
use tokio::time::sleep;

use crate::cluster::harness::Cluster;

const TENANTS: usize = 300;
const CALLS: &str = "traces_spanmetrics_calls_total";
const DELAY: &str = "spanmill_generator_collection_delay_seconds";
const INTERVAL: Duration = Duration::from_secs(1);
/// A push that is repeated for a minute must not become too old.
const SETTINGS: &str = "
multitenancy_enabled: true
overrides:
  defaults:
    metrics_generator: {collection_interval: 1s, ring_size: 1, ingestion_time_range_slack: 10m, processors: [span-metrics-count]}
";

#[test]
fn all_tenants_get_exact_samples_with_a_third_of_the_cpu() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let cgroups: anyhow::Result<Vec<_>> =
            (0..3).map(|_| Cgroup::new(1 << 30, Some(1.0))).collect();
        let mut cgroups = cgroups.map_err(|_| needs::missing("the right to create cgroups"))?;
        let mut cluster = Cluster::start_with(&mut network, SETTINGS, &binary("spanmill")?).await?;
        for (node, cgroup) in cluster.generators.iter_mut().zip(&cgroups) {
            cgroup.within(node.restart()).await?;
        }
        cluster.wait_for_generators(3).await?;
        count_a_span_of_each(&cluster, 1).await?;
        let (before, begin) = (cpu(&cluster)?, Instant::now());
        sleep(10 * INTERVAL).await;
        let need = (cpu(&cluster)? - before).div_duration_f64(begin.elapsed()) / 3.0;

        // Generators have different numbers of tenants, and need less once those are quiet. So a third of the
        // average can be enough for one.
        let (mut processors, mut on_time) = (need / 3.0, vec![0, 1, 2]);
        while !on_time.is_empty() {
            ensure!(processors > need / 30.0, "never late: {on_time:?}");
            for at in &on_time {
                cgroups[*at].set_processors(processors)?;
            }
            sleep(15 * INTERVAL).await;
            for at in std::mem::take(&mut on_time) {
                if delay(&cluster.generators[at]).await? == 0.0 {
                    on_time.push(at);
                }
            }
            processors *= 0.75;
        }
        for total in 2..=3 {
            count_a_span_of_each(&cluster, total).await?;
        }

        for cgroup in &mut cgroups {
            cgroup.set_processors(need * 2.0)?;
        }
        for node in &cluster.generators {
            until_on_time(node).await?;
        }
        count_a_span_of_each(&cluster, 4).await?;
        // Only an empty cgroup can be removed.
        for node in &mut cluster.generators {
            node.kill().await?;
        }
        cluster.sink.check_protocol()
    })
}

fn cpu(cluster: &Cluster) -> anyhow::Result<Duration> {
    cluster.generators.iter().map(Node::cpu).sum()
}

/// Returns the seconds by which a generator's collections are late.
async fn delay(node: &Node) -> anyhow::Result<f64> {
    Ok(node.metrics().await?.sum(DELAY, &[]))
}

async fn until_on_time(node: &Node) -> anyhow::Result<()> {
    eventually("the delay of collections", || async {
        // The metrics of many tenants take much of a small quota.
        sleep(Duration::from_secs(5)).await;
        let delay = delay(node).await?;
        ensure!(delay == 0.0, "{delay} s");
        Ok(())
    })
    .await
}

/// Sends a span for each tenant with retries, and waits until all counters show `total`. None can after a reset.
async fn count_a_span_of_each(cluster: &Cluster, total: u64) -> anyhow::Result<()> {
    let tenants = || (0..TENANTS).map(|number| format!("tenant-{number}"));
    let url = &cluster.distributors[0].otlp_http();
    let pushes = stream::iter(tenants()).map(|tenant| async move {
        let traces = Traces::of_service("checkout").spans("pay", 1, INTERVAL, total);
        let request = traces.request();
        let push = || async { post(url, &request, Some(&tenant)).await?.accepted() };
        eventually("an accepted push", push).await
    });
    pushes.buffer_unordered(4).try_collect::<Vec<_>>().await?;
    let counted = cluster.sink.eventually("the calls of all", |received| {
        for tenant in tenants() {
            let calls = received.sum(&tenant, CALLS, &[]);
            ensure!(calls == total as f64, "{tenant} has {calls} of {total}");
        }
        Ok(())
    });
    counted.await
}
