//! This version forms no cluster with nodes of 0.1.0. It follows them after a stop of all, or through 0.2.0.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures_util::future::try_join_all;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::client;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{ClusterConfig, Network, Node, Target, eventually};

use super::{FIRST_0_1_0, Release, SECOND_0_1_0, THIRD_0_1_0, V0_2_0};
use crate::cluster::harness::Cluster;

/// The number of spans in a request. Each has its own trace, so all generators get some.
const SPANS: u64 = 60;

const BOTH_WAYS: &str = "upgrade all nodes to 0.2.0 first, or stop all nodes";

#[test]
fn stopped_cluster_of_64d62cf7_is_upgraded() -> anyhow::Result<()> {
    upgrade_after_a_stop(FIRST_0_1_0)
}

#[test]
fn stopped_cluster_of_88b52431_is_upgraded() -> anyhow::Result<()> {
    upgrade_after_a_stop(SECOND_0_1_0)
}

#[test]
fn stopped_cluster_of_ce549916_is_upgraded() -> anyhow::Result<()> {
    upgrade_after_a_stop(THIRD_0_1_0)
}

#[test]
fn running_cluster_of_64d62cf7_is_neither_joined_nor_harmed() -> anyhow::Result<()> {
    try_a_rolling_upgrade(FIRST_0_1_0)
}

#[test]
fn running_cluster_of_88b52431_is_neither_joined_nor_harmed() -> anyhow::Result<()> {
    try_a_rolling_upgrade(SECOND_0_1_0)
}

#[test]
fn running_cluster_of_ce549916_is_neither_joined_nor_harmed() -> anyhow::Result<()> {
    try_a_rolling_upgrade(THIRD_0_1_0)
}

#[test]
fn stray_nodes_of_0_1_0_stop_neither_samples_nor_a_restart() -> anyhow::Result<()> {
    let programs = [
        FIRST_0_1_0.program()?,
        SECOND_0_1_0.program()?,
        THIRD_0_1_0.program()?,
    ];
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, "{}", &binary("spanmill")?).await?;
        count_request(&cluster, 1).await?;
        let mut strays = Vec::new();
        for (host, program) in network
            .add_hosts(["g4", "g5", "g6"])?
            .into_iter()
            .zip(&programs)
        {
            let mut stray = Node::new(host, Target::Generator, &cluster.config)?;
            stray.set_program(program);
            stray.begin()?;
            strays.push(stray);
        }
        logged(
            &cluster.generators[0],
            &["ignoring nodes of 0.1.0", "g4, g5, g6"],
        )
        .await?;
        count_request(&cluster, 2).await?;
        cluster.generators[2].restart().await?;
        cluster.wait_for_generators(3).await?;
        count_request(&cluster, 3).await?;
        ensure!(members(&cluster.generators[0]).await? == ["d1", "d2", "g1", "g2", "g3"]);
        try_join_all(strays.iter_mut().map(Node::kill)).await?;
        cluster.stop().await
    })
}

/// Until 0.2.0 forgets that member, its requests have no epoch.
#[test]
fn cluster_of_a379b0d2_with_a_dead_member_of_88b52431_is_upgraded() -> anyhow::Result<()> {
    let (old, previous) = (SECOND_0_1_0.program()?, V0_2_0.program()?);
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, V0_2_0.first_start, &previous).await?;
        let host = network.add_host("g4")?;
        let mut dead = Node::start_by(&old, host, Target::Generator, &cluster.config).await?;
        cluster.wait_for_generators(4).await?;
        dead.kill().await?;
        for node in cluster.generators.iter().chain(&cluster.distributors) {
            node.wait_until_dead("g4").await?;
        }
        count_request(&cluster, 1).await?;
        let config = without_bootstrap(&cluster)?;
        for index in 0..3 {
            let node = &mut cluster.generators[index];
            node.set_config(&config)?;
            node.set_program(&binary("spanmill")?);
            node.restart().await?;
            cluster.wait_for_generators(3).await?;
            count_request(&cluster, index as u64 + 2).await?;
        }
        cluster.stop_nodes().await
    })
}

fn upgrade_after_a_stop(release: Release) -> anyhow::Result<()> {
    let previous = release.program()?;
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, release.first_start, &previous).await?;
        count_request(&cluster, 1).await?;
        cluster.stop_nodes().await?;
        let config = without_bootstrap(&cluster)?;
        for nodes in [&mut cluster.generators, &mut cluster.distributors] {
            for node in &mut *nodes {
                node.set_config(&config)?;
                node.set_program(&binary("spanmill")?);
                node.begin()?;
            }
            try_join_all(nodes.iter_mut().map(Node::ready)).await?;
        }
        cluster.wait_for_generators(3).await?;
        count_request(&cluster, 2).await?;
        // Without homes, the series of each generator end, and one for the whole cluster begins.
        let want = if release.has_homes { 2 * SPANS } else { SPANS };
        cluster
            .sink
            .eventually("one counter", |received| {
                let calls = received
                    .every_series()
                    .filter(|it| it.name == "traces_spanmetrics_calls_total" && !it.has_ended());
                let values: Vec<_> = calls.filter_map(|it| Some(it.points.last()?.1)).collect();
                ensure!(values == [want as f64], "{values:?}");
                Ok(())
            })
            .await?;
        cluster.stop_nodes().await
    })
}

/// Replaces a generator and a distributor, as a rollout on Kubernetes does, and takes that back.
fn try_a_rolling_upgrade(release: Release) -> anyhow::Result<()> {
    let previous = release.program()?;
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, release.first_start, &previous).await?;
        count_request(&cluster, 1).await?;
        let mut refused = [cluster.generators.remove(2), cluster.distributors.remove(1)];
        for node in &mut refused {
            node.stop().await?;
            node.set_config(&without_bootstrap(&cluster)?)?;
            node.set_program(&binary("spanmill")?);
            node.begin()?;
        }
        for node in &refused {
            logged(node, &[BOTH_WAYS]).await?;
            let ready = client().get(node.api("/ready")).send().await?;
            ensure!(ready.status() == 503);
            ensure!(
                node.target() == Target::Distributor || ready.text().await?.contains(BOTH_WAYS)
            );
            ensure!(members(node).await? == [node.host().name()]);
        }
        ensure!(members(&cluster.generators[0]).await? == ["d1", "g1", "g2"]);
        count_request(&cluster, 2).await?;
        try_join_all(refused.iter_mut().map(Node::stop)).await?;
        let [mut generator, _distributor] = refused;
        generator.set_config(&cluster.config)?;
        generator.set_program(&previous);
        generator.begin()?;
        generator.ready().await?;
        cluster.generators.push(generator);
        cluster.wait_for_generators(3).await?;
        count_request(&cluster, 3).await?;
        cluster.stop_nodes().await
    })
}

/// Returns the configuration with which a node waits for the others.
fn without_bootstrap(cluster: &Cluster) -> anyhow::Result<ClusterConfig> {
    cluster
        .config
        .clone()
        .with("memberlist: {bootstrap: false}")
}

/// Sends the request with a number from 1 on, and waits until the destination has all so far, without a reset.
async fn count_request(cluster: &Cluster, number: u64) -> anyhow::Result<()> {
    let traces =
        Traces::of_service("shop").spans("pay", SPANS, Duration::from_millis(5), number * SPANS);
    let (url, request) = (cluster.distributors[0].otlp_http(), traces.request());
    eventually("an accepted request", || async {
        post(&url, &request, None).await?.accepted()
    })
    .await?;
    cluster.counts(number * SPANS).await
}

/// Returns the ids in a node's ring, sorted.
async fn members(node: &Node) -> anyhow::Result<Vec<String>> {
    let ring = node.ring().await?;
    let members = ring["members"].as_array().context("no members")?;
    let ids = members.iter().filter_map(|member| member["id"].as_str());
    let mut ids: Vec<_> = ids.map(str::to_owned).collect();
    ids.sort();
    Ok(ids)
}

/// Waits for a log line with all these parts.
async fn logged(node: &Node, parts: &[&str]) -> anyhow::Result<()> {
    eventually("a log line", || async {
        let log = node.log();
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        ensure!(log.lines().any(has_all), "{parts:?}:\n{log}");
        Ok(())
    })
    .await
}
