//! A cluster grows from three generators to eight at once, so most of its many tenants move at the same time.

use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Network, Node, Target, eventually};
use tokio::time::sleep;

use crate::cluster::harness::Cluster;
use crate::cluster::promises::HOME_TENANTS;

const TENANTS: usize = 1_000;
/// Samples are only on time if generators have enough CPU. With twelve, the moves keep two cores busy for over a minute,
/// so the simulation of homes tests that size.
const GENERATORS: usize = 8;
const CALLS: &str = "traces_spanmetrics_calls_total";
const INTERVAL: Duration = Duration::from_secs(15);
/// All nodes share one machine and are not optimized. Less frequent gossip leaves more CPU time for the moves.
const SETTINGS: &str = "
multitenancy_enabled: true
memberlist: {gossip_interval: 1s}
overrides: {defaults: {metrics_generator: {collection_interval: 15s, processors: [span-metrics-count]}}}
";

#[test]
fn thousand_tenants_move_to_five_new_generators_in_time_and_on_few_threads() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, SETTINGS, &binary("spanmill")?).await?;
        count_a_span_of_each(&cluster, 1).await?;
        let before = most_threads(&cluster)?;
        for number in 4..=GENERATORS {
            let host = network.add_host(&format!("g{number}"))?;
            let mut node = Node::new(host, Target::Generator, &cluster.config)?;
            node.begin()?;
            cluster.generators.push(node);
        }
        let moves = async {
            cluster.wait_for_generators(GENERATORS).await?;
            for node in &cluster.generators {
                eventually("an even share of the tenants", || async {
                    let homes = node.metrics().await?.sum(HOME_TENANTS, &[]) as usize;
                    let share = TENANTS / GENERATORS;
                    ensure!((share / 2..share * 3 / 2).contains(&homes), "{homes}");
                    Ok(())
                })
                .await?;
            }
            count_a_span_of_each(&cluster, 2).await
        };
        tokio::select! {
            moved = moves => moved?,
            watched = watch_threads(&cluster, before + 100) => watched?,
        }
        for node in &cluster.generators {
            let log = node.log();
            ensure!(!log.contains("reaches no majority"), "{log}");
        }
        let received = cluster.sink.received();
        for tenant in received.tenants() {
            let all = received.series(tenant, CALLS, &[]);
            for pair in all.flat_map(|series| series.points.windows(2)) {
                let gap = Duration::from_millis(pair[1].0.abs_diff(pair[0].0));
                let continues = gap < 2 * INTERVAL && pair[0].1 <= pair[1].1;
                ensure!(continues, "{tenant}: {pair:?}");
            }
        }
        drop(received);
        cluster.sink.check_protocol()
    })
}

/// Sends a span for each tenant, and waits until all counters show `total`.
async fn count_a_span_of_each(cluster: &Cluster, total: u64) -> anyhow::Result<()> {
    let tenants = || (0..TENANTS).map(|number| format!("tenant-{number}"));
    let url = cluster.distributors[0].otlp_http();
    for tenant in tenants() {
        let traces = Traces::of_service("checkout").spans("pay", 1, INTERVAL, total);
        let request = traces.request();
        // On a busy machine, the cluster may tell the client to retry.
        eventually("an accepted request", || async {
            post(&url, &request, Some(&tenant)).await?.accepted()
        })
        .await?;
    }
    sleep(INTERVAL).await;
    let counted = cluster.sink.eventually("the calls of all", |received| {
        let wrong = tenants().find(|tenant| received.sum(tenant, CALLS, &[]) != total as f64);
        ensure!(wrong.is_none(), "{wrong:?}");
        Ok(())
    });
    counted.await
}

/// Runs until a generator has more threads than `limit`.
async fn watch_threads(cluster: &Cluster, limit: usize) -> anyhow::Result<()> {
    loop {
        let threads = most_threads(cluster)?;
        ensure!(threads <= limit, "{threads} threads, more than {limit}");
        // An idle thread of the pool ends after a second, so no peak is missed.
        sleep(Duration::from_millis(200)).await;
    }
}

fn most_threads(cluster: &Cluster) -> anyhow::Result<usize> {
    let mut nodes = cluster.generators.iter();
    nodes.try_fold(0, |most, node| Ok(node.threads()?.max(most)))
}
