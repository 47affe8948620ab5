//! A generator in a crash loop gets no tenant, not even one that is pinned to it.

use std::time::{Duration, Instant};

use anyhow::ensure;
use spanmill_integration::{ClusterConfig, Network, Node, Prometheus, eventually};

use super::{KEY, SPANS, has_metric, logs, node, push, sees_generators, start, stop};

const HOMES: &str = "spanmill_generator_home_tenants";
const PINNED: &str = "overrides: {defaults: {metrics_generator: {home_generator: g1}}}";
const IN_A_LOOP: &str = "has crashed several times in a row";

async fn crash_and_start(node: &mut Node) -> anyhow::Result<()> {
    node.kill().await?;
    start([node]).await
}

async fn is_home(node: &Node) -> anyhow::Result<()> {
    has_metric(node, HOMES, |tenants| tenants == 1.0).await
}

#[test]
fn further_crashes_of_a_former_home_lose_no_span() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let hosts = network.add_hosts(["d1", "g1", "g2", "g3"])?;
        let prometheus = Prometheus::start_at(network.own_address(), "{}").await?;
        let url = prometheus.url("/api/v1/write");
        let storage =
            format!("metrics_generator: {{storage: {{remote_write: [{{url: '{url}'}}]}}}}");
        let config = ClusterConfig::seeded_by(&[&hosts[0], &hosts[2]]).with_automatic_size();
        let config = config.with(KEY)?.with(PINNED)?.with(&storage)?;
        let [d1, g1, g2, g3] = hosts.map(|host| node(host, &config));
        let (mut d1, mut g1, mut g2, mut g3) = (d1?, g1?, g2?, g3?);
        start([&mut d1, &mut g1, &mut g2, &mut g3]).await?;
        let mut survived = Duration::ZERO;
        for round in [1, 2] {
            let started = Instant::now();
            d1.wait_for_generators(3).await?;
            push(&d1, round, "before").await?;
            is_home(&g1).await?;
            survived = survived.max(started.elapsed());
            g1.kill().await?;
            sees_generators(&d1, 2).await?;
            start([&mut g1]).await?;
        }
        logs(&g1, IN_A_LOOP).await?;

        let (started, mut requests) = (Instant::now(), 0);
        while started.elapsed() < survived {
            tokio::time::sleep(Duration::from_millis(100)).await;
            requests += 1;
            push(&d1, 2 + requests, "during").await?;
            ensure!(g1.metrics().await?.sum(HOMES, &[]) == 0.0, "{}", g1.log());
        }
        // With any tokens it would get other tenants.
        sees_generators(&d1, 2).await?;
        crash_and_start(&mut g1).await?;
        eventually("all spans", || async {
            let query = "sum(traces_spanmetrics_calls_total{span_name='during'})";
            let calls = prometheus.value(query, None).await?;
            ensure!(
                calls == (requests * SPANS) as f64,
                "{calls} for {requests} requests"
            );
            Ok(())
        })
        .await?;

        logs(&g1, "has run for longer than before its crashes").await?;
        is_home(&g1).await?;
        stop([d1, g1, g2, g3]).await
    })
}

#[test]
fn only_generator_gets_tenants_despite_its_crashes() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [d1, g1] = network.add_hosts(["d1", "g1"])?;
        let config = ClusterConfig::seeded_by(&[&d1, &g1]).with(KEY)?;
        let (mut d1, mut g1) = (node(d1, &config)?, node(g1, &config)?);
        start([&mut d1, &mut g1]).await?;
        for _ in 0..2 {
            crash_and_start(&mut g1).await?;
        }
        logs(&g1, IN_A_LOOP).await?;
        logs(&g1, "gets tenants despite its crashes").await?;
        push(&d1, 1, "pay").await?;
        is_home(&g1).await?;
        stop([d1, g1]).await
    })
}
