//! Generators that start while most others are down wait for them.

use std::fs;

use anyhow::ensure;
use serde_json::Value;
use spanmill_integration::{ClusterConfig, Network, Node, eventually};

use super::{is_not_ready, node, push, sees_generators, start, stop};

#[test]
fn generator_with_an_empty_disk_starts_no_cluster_alone() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [d1, g1, g2] = network.add_hosts(["d1", "g1", "g2"])?;
        let config =
            ClusterConfig::seeded_by(&[&d1, &g1, &g2]).with("memberlist: {min_generators: 2}")?;
        let (mut d1, mut g1) = (node(d1, &config)?, node(g1, &config)?);
        let mut g2 = node(g2, &config)?;
        d1.begin()?;
        g1.begin()?;
        is_not_ready(&g1, "waits until 2 generators run").await?;
        start([&mut g2]).await?;
        g1.ready().await?;
        d1.ready().await?;
        stores_voters(&g1, &["d1", "g1", "g2"]).await?;

        // The stored voters take precedence over the minimum.
        g2.stop().await?;
        g1.stop().await?;
        start([&mut g1]).await?;
        stop([d1, g1]).await
    })
}

#[test]
fn generator_is_not_ready_without_a_majority_but_distributors_are() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [d1, g1, g2, g3] = network.add_hosts(["d1", "g1", "g2", "g3"])?;
        let config = ClusterConfig::seeded_by(&[&d1, &g1])
            .with("memberlist: {installation: shop, min_generators: 3}")?;
        let (mut d1, mut g1) = (node(d1, &config)?, node(g1, &config)?);
        let (mut g2, mut g3) = (node(g2, &config)?, node(g3, &config)?);
        start([&mut d1, &mut g1, &mut g2, &mut g3]).await?;
        for generator in [&g1, &g2, &g3] {
            stores_voters(generator, &["g1", "g2", "g3"]).await?;
        }
        tokio::try_join!(d1.kill(), g1.kill(), g2.kill(), g3.kill())?;

        g1.begin()?;
        start([&mut d1]).await?;
        is_not_ready(&g1, "has not reached a majority").await?;
        start([&mut g2, &mut g3]).await?;
        g1.ready().await?;
        stop([d1, g1, g2, g3]).await
    })
}

#[test]
fn nodes_find_each_other_while_their_only_seed_node_stays_away() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [d1, g1, g2, g3] = network.add_hosts(["d1", "g1", "g2", "g3"])?;
        let config = ClusterConfig::seeded_by(&[&g1])
            .with("memberlist: {installation: shop, min_generators: 3}")?;
        let (mut d1, mut g1) = (node(d1, &config)?, node(g1, &config)?);
        let (mut g2, mut g3) = (node(g2, &config)?, node(g3, &config)?);
        start([&mut d1, &mut g1, &mut g2, &mut g3]).await?;
        for generator in [&g2, &g3] {
            stores_voters(generator, &["g1", "g2", "g3"]).await?;
            stores_peers(generator, 3).await?;
        }
        tokio::try_join!(d1.kill(), g1.kill(), g2.kill(), g3.kill())?;

        // The distributor has stored nothing, so the generators have to find it.
        start([&mut d1, &mut g2, &mut g3]).await?;
        sees_generators(&d1, 2).await?;
        push(&d1, 1, "pay").await?;
        stop([d1, g2, g3]).await
    })
}

/// Waits until `node.json` has this number of peers.
async fn stores_peers(generator: &Node, want: usize) -> anyhow::Result<()> {
    eventually("the peers in node.json", || async {
        let text = fs::read_to_string(generator.directory().join("data/node.json"))?;
        let file: Value = serde_json::from_str(&text)?;
        let peers = file["peers"].as_array().map(Vec::len);
        ensure!(peers == Some(want), "{text}");
        Ok(())
    })
    .await
}

/// Waits until these voters have flushed the whole log, and the generator has noted that it belongs to a cluster.
async fn stores_voters(generator: &Node, want: &[&str]) -> anyhow::Result<()> {
    generator.wait_for_ring("voters", want).await?;
    let no_lag = Value::from_iter(want.iter().map(|id| (*id, 0)));
    generator.wait_for_ring("lag", no_lag).await?;
    eventually("roster.json", || async {
        ensure!(generator.directory().join("data/roster.json").exists());
        Ok(())
    })
    .await
}
