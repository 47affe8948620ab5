//! The behaviors of a cluster that only `make test-full` tests.

mod certificates;
mod cpu_shortage;
mod fallback_series;
mod full_generators;
mod growth;
mod large_state;
mod random_faults;
mod upgrade;

use super::*;

/// Spans and series have the name of their tenant. Collections are rare and series end soon, so
/// that the destination can handle this number of tenants. A client serves 50 tenants between the two spans of a
/// call, which takes longer than the default `wait` on a slow machine.
const NAMED: &str = "
multitenancy_enabled: true
overrides:
  defaults:
    metrics_generator:
      processors: [span-metrics-count, service-graphs]
      collection_interval: 5s
      registry: {stale_duration: 15s}
      processor:
        span_metrics: {dimensions: [service.namespace]}
        service_graphs:
          dimensions: [service.namespace]
          enable_client_server_prefix: true
          histogram_buckets: [1]
          wait: 1m
";

/// Longer than all timeouts of a push.
const CUT: Duration = Duration::from_secs(12);

#[test]
fn rolling_restart_of_all_nodes_twice_loses_and_doubles_nothing() -> anyhow::Result<()> {
    under_load(0.995, async |cluster, _, clients| {
        for _ in 0..2 {
            for index in 0..3 {
                cluster.generators[index].restart().await?;
                cluster.wait_for_generators(3).await?;
                clients.more(BETWEEN).await?;
            }
            for index in 0..2 {
                cluster.distributors[index].restart().await?;
                clients.more(BETWEEN).await?;
            }
        }
        Ok(())
    })
}

/// See `docs/internals/threats.md`.
#[test]
fn growing_to_six_and_shrinking_to_two_loses_doubles_and_mixes_nothing() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, NAMED, &binary("spanmill")?).await?;
        cluster.sink.check_tenant_label("service_namespace");
        let distributors = cluster.addresses();
        let scale = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            cluster.generators[0].restart().await?;
            for host in network.add_hosts(["g4", "g5", "g6"])? {
                let node = Node::start(host, Target::Generator, &cluster.config).await?;
                cluster.generators.push(node);
                clients.more(BETWEEN).await?;
            }
            cluster.wait_for_generators(6).await?;
            while cluster.generators.len() > 2 {
                let mut node = cluster.generators.remove(0);
                prepare_downscale(&node, Method::POST).await?;
                let log = node.stop().await?;
                ensure!(!log.contains("level=error"), "{log}");
                cluster.gone.push(node);
                clients.more(BETWEEN).await?;
            }
            cluster.wait_for_generators(2).await?;
            clients.more(BETWEEN).await?;
            Ok(cluster)
        };
        let tenants = (1..=200).map(|number| format!("tenant-{number}"));
        let (cluster, sent) = Clients::of_tenants(tenants.collect(), distributors, scale).await?;
        cluster.is_exact(&sent, 0.99).await?;
        cluster.sink.received().check_traces_are_of_one_tenant()?;
        cluster.stop().await
    })
}

#[test]
fn requests_rejected_by_a_generator_go_to_another() -> anyhow::Result<()> {
    under_load(0.9, async |cluster, _, clients| {
        let host = cluster.generators[1].host().clone();
        host.refuse(9095)?;
        tokio::time::sleep(Duration::from_secs(10)).await;
        clients.more(BETWEEN).await?;
        host.accept()
    })
}

#[test]
fn generator_without_gossip_is_left_alone_and_comes_back() -> anyhow::Result<()> {
    under_load_in_doubt(async |cluster, network, clients| {
        let ip = cluster.generators[0].host().address();
        network.drop("out", &format!("ip saddr {ip} udp dport 7946"))?;
        network.drop("in", &format!("ip daddr {ip} udp dport 7946"))?;
        cluster.wait_for_generators(2).await?;
        clients.more(BETWEEN).await?;
        network.stop_dropping("out")?;
        network.stop_dropping("in")?;
        cluster.wait_for_generators(3).await
    })
}

#[test]
fn generator_that_one_distributor_does_not_reach_counts_for_the_other() -> anyhow::Result<()> {
    under_load_in_doubt(async |cluster, network, clients| {
        let from = cluster.distributors[0].host().address();
        let to = cluster.generators[0].host().address();
        let what = format!("ip saddr {from} ip daddr {to} tcp dport 9095");
        network.drop("cut", &what)?;
        tokio::time::sleep(CUT).await;
        clients.more(BETWEEN).await?;
        let ring = cluster.generators[2].ring().await?;
        ensure!(
            ring["problems"] == serde_json::json!(["d1 cannot reach g1"]),
            "{ring:#}"
        );
        let log = cluster.distributors[0].log();
        ensure!(
            log.contains("cannot reach a generator that is alive"),
            "{log}"
        );
        eprintln!("the longest request took {:?}", clients.longest());
        // A request in doubt gets 503 after four seconds, and the other distributor completes it.
        ensure!(clients.longest() < CUT / 2, "{:?}", clients.longest());
        network.stop_dropping("cut")?;
        eventually("the connection", || async {
            let ring = cluster.generators[2].ring().await?;
            ensure!(ring["problems"] == serde_json::json!([]), "{ring:#}");
            Ok(())
        })
        .await
    })
}

#[test]
fn generator_that_does_not_reach_the_destination_delivers_later() -> anyhow::Result<()> {
    under_load(1.0, async |cluster, network, clients| {
        let from = cluster.generators[0].host().address();
        let to = network.own_address();
        network.drop("cut", &format!("ip saddr {from} ip daddr {to}"))?;
        tokio::time::sleep(CUT).await;
        clients.more(BETWEEN).await?;
        network.stop_dropping("cut")
    })
}

#[test]
fn lossy_gossip_changes_no_ownership() -> anyhow::Result<()> {
    under_load(0.99, async |cluster, network, clients| {
        let changes = cluster.ring_changes().await?;
        network.drop("lossy", "udp dport 7946 numgen random mod 100 < 30")?;
        tokio::time::sleep(Duration::from_secs(15)).await;
        clients.more(BETWEEN).await?;
        let moved = cluster.ring_changes().await? - changes;
        ensure!(moved == 0.0, "{moved} changes");
        network.stop_dropping("lossy")
    })
}

#[test]
fn frozen_generator_is_passed_over_and_forgets_what_is_no_longer_wanted() -> anyhow::Result<()> {
    under_load_in_doubt(async |cluster, _, clients| {
        cluster.generators[1].signal("STOP").await?;
        cluster.wait_for_generators(2).await?;
        tokio::time::sleep(Duration::from_secs(60)).await;
        clients.more(BETWEEN).await?;
        cluster.generators[1].signal("CONT").await?;
        cluster.wait_for_generators(3).await
    })
}
