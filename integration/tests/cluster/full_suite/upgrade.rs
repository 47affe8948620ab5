//! Upgrades from each release. A cluster of 0.2.0 or later changes to this version node by node, and back.

mod accounts;
mod from_0_1;
mod long_gossip;
mod new_commands;
mod plans;
mod settings_reports;
mod single_process;
mod usage;
mod zones;

use std::path::PathBuf;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::remote_write_sink::{Received, ReceivedSeries};
use spanmill_integration::{Clients, ClusterConfig, Network, eventually, needs};

use crate::cluster::harness::{BETWEEN, Cluster};

/// A released version. `RELEASES` in the `Makefile` has the same names.
#[derive(Clone, Copy)]
struct Release {
    /// Its commit. A clone may lack tags.
    name: &'static str,
    /// The version that its program reports.
    version: &'static str,
    /// Whether a tenant has one set of series. Otherwise each generator writes its own, with its name.
    has_homes: bool,
    /// Whether the default buckets of edges include those below 100 ms.
    has_fast_buckets: bool,
    /// The settings with which its first node gets ready before the others start.
    first_start: &'static str,
}

const FIRST_0_1_0: Release = Release {
    name: "64d62cf7",
    version: "0.1.0",
    has_homes: false,
    has_fast_buckets: false,
    first_start: "{}",
};
const SECOND_0_1_0: Release = Release {
    name: "88b52431",
    version: "0.1.0",
    has_homes: true,
    has_fast_buckets: false,
    first_start: "memberlist: {bootstrap: true}",
};
const THIRD_0_1_0: Release = Release {
    name: "ce549916",
    has_fast_buckets: true,
    ..SECOND_0_1_0
};
const V0_2_0: Release = Release {
    name: "a379b0d2",
    version: "0.2.0",
    ..THIRD_0_1_0
};
const V0_3_0: Release = Release {
    name: "c51a6e06",
    version: "0.3.0",
    ..V0_2_0
};
const V0_4_0: Release = Release {
    name: "e949c565",
    version: "0.4.0",
    ..V0_3_0
};

/// Gives the tenant all generators, so that two of them are helpers. By default it has only one.
const WITH_HELPERS: &str = "overrides: {defaults: {metrics_generator: {ring_size: 0}}}";

/// The server spans of [`Clients`] have no route, so their requests wait at each restart.
const WITH_REQUESTS: &str = "overrides: {defaults: {metrics_generator: {ring_size: 0, processors: [span-metrics, service-graphs, requests]}}}";

impl Release {
    fn program(self) -> anyhow::Result<PathBuf> {
        let name = self.name;
        let what = format!("the release {name}, which `make test-full` builds from git's history");
        needs::tool_file(&format!("releases/{name}/spanmill"), &what)
    }
}

#[test]
fn upgrade_from_a379b0d2_and_back_loses_and_doubles_nothing() -> anyhow::Result<()> {
    upgrade_node_by_node_and_back(V0_2_0, "{}")
}

#[test]
fn upgrade_from_a379b0d2_with_helpers_loses_no_duration() -> anyhow::Result<()> {
    upgrade_node_by_node_and_back(V0_2_0, WITH_HELPERS)
}

#[test]
fn upgrade_from_c51a6e06_and_back_loses_and_doubles_nothing() -> anyhow::Result<()> {
    upgrade_node_by_node_and_back(V0_3_0, "{}")
}

#[test]
fn shared_client_is_counted_once_beside_c51a6e06() -> anyhow::Result<()> {
    crate::shared_client::retries::in_a_cluster(&V0_3_0.program()?)
}

#[test]
fn upgrade_from_c51a6e06_with_helpers_loses_no_duration() -> anyhow::Result<()> {
    upgrade_node_by_node_and_back(V0_3_0, WITH_HELPERS)
}

#[test]
fn upgrade_from_c51a6e06_with_requests_counts_each_once() -> anyhow::Result<()> {
    upgrade_node_by_node_and_back(V0_3_0, WITH_REQUESTS)
}

#[test]
fn upgrade_from_e949c565_and_back_loses_and_doubles_nothing() -> anyhow::Result<()> {
    upgrade_node_by_node_and_back(V0_4_0, "{}")
}

#[test]
fn upgrade_from_e949c565_with_requests_and_back_counts_each_once() -> anyhow::Result<()> {
    upgrade_node_by_node_and_back(V0_4_0, WITH_REQUESTS)
}

fn upgrade_node_by_node_and_back(release: Release, settings: &str) -> anyhow::Result<()> {
    let (previous, has_requests) = (release.program()?, settings == WITH_REQUESTS);
    Network::run(async |mut network| {
        let next = binary("spanmill")?;
        let configure = |it: ClusterConfig| {
            it.with_automatic_size()
                .with(release.first_start)?
                .with(settings_reports::QUICK_REPORTS)?
                .with(settings)
        };
        let mut cluster = Cluster::start_configured(&mut network, &previous, configure).await?;
        let distributors = cluster.addresses();
        let false_report = settings_reports::watch(&cluster);
        let roll = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            let steps = [
                (&next, env!("CARGO_PKG_VERSION")),
                (&previous, release.version),
            ];
            // On the way back, 0.3.0 does not read the file with the requests that wait.
            let goes_back = !has_requests || release.name != V0_3_0.name;
            for (program, version) in steps.into_iter().take(if goes_back { 2 } else { 1 }) {
                for index in 0..3 {
                    let node = &mut cluster.generators[index];
                    let metrics = node.metrics().await?;
                    let rejected =
                        metrics.sum("spanmill_generator_home_series_rejected_total", &[]);
                    ensure!(rejected == 0.0, "{}", node.log());
                    node.set_program(program);
                    node.restart().await?;
                    cluster.wait_for_generators(3).await?;
                    clients.more(BETWEEN).await?;
                    if index == 0 {
                        // As in a slow upgrade, the versions run side by side until the alert's metric could rise.
                        tokio::time::sleep(settings_reports::REPORT_DELAY).await;
                    }
                    settings_reports::check(&cluster, &format!("g{}", index + 1), version).await?;
                }
                for index in 0..2 {
                    let node = &mut cluster.distributors[index];
                    node.set_program(program);
                    node.restart().await?;
                    cluster.wait_for_generators(3).await?;
                    clients.more(BETWEEN).await?;
                    settings_reports::check(&cluster, &format!("d{}", index + 1), version).await?;
                }
            }
            Ok(cluster)
        };
        let (mut cluster, sent) = tokio::select! {
            rolled = Clients::during(distributors, roll) => rolled?,
            report = false_report => return Err(report),
        };
        cluster.is_exact(&sent, 0.99).await?;
        if has_requests {
            let check = async || check_requests(&cluster.sink.received());
            eventually("the last requests have counted", check).await?;
        }
        cluster.stop_nodes().await?;
        if has_requests {
            // The count may have been equal only on its way up.
            check_requests(&cluster.sink.received())?;
        }
        check_edges(&cluster.sink.received())
    })
}

/// Checks that each server span of [`Clients`] is one request.
fn check_requests(received: &Received) -> anyhow::Result<()> {
    let [spans, requests] =
        ["traces_spanmetrics_calls_total", "traces_requests_total"].map(|name| {
            let is_wanted = |series: &&ReceivedSeries| {
                let service = series.labels.get("service");
                series.name == name && service.is_some_and(|it| it.starts_with("shop-"))
            };
            total(&Vec::from_iter(received.every_series().filter(is_wanted)))
        });
    ensure!(
        spans > 0.0 && requests == spans,
        "{requests} requests for {spans} server spans"
    );
    Ok(())
}

/// Adds up the last values of counters, each of which can end and start again.
fn total(series: &[&ReceivedSeries]) -> f64 {
    let runs = series
        .iter()
        .flat_map(|it| it.points.split(|point| point.1.is_nan()));
    runs.filter_map(|run| Some(run.last()?.1)).sum()
}

/// Checks that the edges of [`Clients`] have a duration for each call, in no bucket that it does not belong to, and
/// that their counters never start again.
fn check_edges(received: &Received) -> anyhow::Result<()> {
    let of_metric = |name: &str, le: Option<&str>| -> Vec<&ReceivedSeries> {
        let name = format!("traces_service_graph_request_{name}");
        let is_wanted = |series: &&ReceivedSeries| {
            let label = |name: &str| series.labels.get(name).map(String::as_str);
            series.name == name && label("client") == Some("front") && label("le") == le
        };
        received.every_series().filter(is_wanted).collect()
    };
    let calls = total(&of_metric("total", None));
    for (name, le) in [
        ("total", None),
        ("client_seconds_count", None),
        ("client_seconds_bucket", Some("0.1")),
        ("client_seconds_bucket", Some("+Inf")),
    ] {
        let all = of_metric(name, le);
        ensure!(
            total(&all) == calls,
            "{name} {le:?}: {} of {calls}",
            total(&all)
        );
        for series in all {
            let continues = |pair: &[(i64, f64)]| pair[0].1 <= pair[1].1;
            ensure!(series.points.windows(2).all(continues), "{series:?}");
        }
    }
    // Each call takes 5 ms.
    let up_to = |le| total(&of_metric("client_seconds_bucket", Some(le)));
    let (too_fast, known) = (up_to("0.002"), up_to("0.005"));
    ensure!(
        too_fast == 0.0 && known > 0.0 && known <= calls,
        "of {calls} calls, {too_fast} took up to 2 ms and {known} up to 5 ms"
    );
    eprintln!("{calls} calls, {known} of them in the bucket of 5 ms");
    Ok(())
}
