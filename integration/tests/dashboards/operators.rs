//! Each query of the dashboards for operators has data from a cluster in which much goes wrong.

use std::cell::Cell;
use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{ClusterConfig, Network, Node, Prometheus, Target, eventually};
use tempfile::NamedTempFile;

use super::grafana::{Dashboard, by_labels, model};
use super::operations;
use super::shop::{self, has_shares};

/// `acme` uses both generators. `noisy` exceeds its limits and sends old spans.
const OVERRIDES: &str = "
overrides:
  noisy:
    ingestion: {burst_size_bytes: 10000}
    metrics_generator: {max_active_series: 1000}
";

#[test]
fn every_query_has_data_from_a_cluster() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [d1, g1, g2] = network.add_hosts(["d1", "g1", "g2"])?;
        let own = network.own_address();
        // Nothing listens on port 9 of this address.
        let nodes = [&d1, &g1, &g2].map(|host| format!("{}:3200", host.address()));
        let targets = [&nodes[..], &[format!("{own}:9")]].concat();
        let alerts = operations("prometheus/alerts.yaml");
        let prometheus = format!(
            "
            global: {{scrape_interval: 1s, evaluation_interval: 2s}}
            rule_files: [{alerts:?}]
            scrape_configs:
              - {{job_name: tracing, static_configs: [{{targets: {targets:?}}}]}}
              - {{job_name: no-spanmill, static_configs: [{{targets: ['{own}:9']}}]}}
            "
        );
        let prometheus = Prometheus::start_at(own, &prometheus).await?;
        let overrides = NamedTempFile::new()?;
        std::fs::write(&overrides, OVERRIDES)?;
        let file = overrides.path();
        let (good, wrong) = (prometheus.url("/api/v1/write"), prometheus.url("/wrong"));
        let config = ClusterConfig::seeded_by(&[&g1]).with(&format!(
            "
            multitenancy_enabled: true
            overrides: {{per_tenant_override_config: {file:?}}}
            metrics_generator:
              registry: {{inject_tenant_id_as: tenant}}
              storage:
                remote_write_flush_deadline: 1s
                remote_write:
                  - {{name: good, url: '{good}'}}
                  - {{name: wrong-path, url: '{wrong}'}}
                  - {{name: down, url: 'http://{own}:9/', queue_config: {{max_backoff: 1s}}}}
            "
        ))?;
        let g1 = Node::start(g1, Target::Generator, &config).await?;
        let g2 = Node::start(g2, Target::Generator, &config).await?;
        let d1 = Node::start(d1, Target::Distributor, &config).await?;
        d1.wait_for_generators(2).await?;
        // `noisy` reaches its limit in three seconds. Later scrapes see no new series.
        eventually("the first scrapes", || async {
            let up = prometheus.value("sum(up)", None).await?;
            ensure!(up == 3.0, "{up} nodes");
            Ok(())
        })
        .await?;

        let is_done = Cell::new(false);
        let url = d1.otlp_http();
        let checks = async {
            let checked = eventually("the dashboards", || async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                check(&prometheus).await
            });
            let checked = checked.await;
            is_done.set(true);
            checked
        };
        tokio::try_join!(send(&url, &is_done), checks)?;
        for mut node in [d1, g2, g1] {
            node.stop().await?;
        }
        prometheus.stop().await
    })
}

/// Sends the spans of both tenants until the test is done.
async fn send(url: &str, is_done: &Cell<bool>) -> anyhow::Result<()> {
    let mut first = 1;
    while !is_done.get() {
        let mut acme = shop::request(first);
        let new = Traces::of_service("shop").spans(&first.to_string(), 1, Duration::ZERO, first);
        acme.resource_spans.extend(new.request().resource_spans);
        post(url, &acme, Some("acme")).await?.accepted()?;

        let spans = Traces::of_service("crawler").spans("old", 1, Duration::ZERO, first);
        let spans = (first + 1..first + 10).fold(spans, |spans, trace| {
            spans.spans(&trace.to_string(), 1, Duration::ZERO, trace)
        });
        let mut noisy = spans.request();
        let old = &mut noisy.resource_spans[0].scope_spans[0].spans[0];
        (old.start_time_unix_nano, old.end_time_unix_nano) = (1, 2);
        post(url, &noisy, Some("noisy")).await?.accepted()?;
        let large = Traces::of_service("crawler").spans("many", 990, Duration::ZERO, first);
        let response = post(url, &large.request(), Some("noisy")).await?;
        ensure!(response.accepted().is_err(), "above the burst size");

        first += 1_000;
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

async fn check(prometheus: &Prometheus) -> anyhow::Result<()> {
    let open = async |name, selected: &[(&str, &str)]| {
        Dashboard::open(prometheus, &model(name)?, selected).await
    };
    let cluster = open("cluster", &[]).await?;
    cluster.check_every_query(&["Failed pushes"]).await?;
    for (panel, id, expected) in [
        ("Nodes up", "A", 3.0),
        ("Nodes down", "A", 1.0),
        ("Generators needed", "A", 2.0),
        // The distributor is the witness.
        ("Leader and voters", "B", 3.0),
    ] {
        let found = by_labels(cluster.query(panel, id).await?);
        has_shares(&found, &[("", expected)])?;
    }

    let tenants = open("tenants", &[]).await?;
    tenants.check_every_query(&[]).await?;
    let rejected = tenants.column("Tenants", "Rejected").await?;
    ensure!(rejected.len() == 2, "{rejected:?}");
    ensure!(
        rejected["acme"] == 0.0 && (0.9..1.1).contains(&rejected["noisy"]),
        "{rejected:?}"
    );
    // Both generators get spans of the tenant, but its series count once.
    let used = tenants.column("Tenants", "Series limit used").await?;
    ensure!(used.keys().eq(["noisy"]), "{used:?}");
    ensure!((0.7..=1.0).contains(&used["noisy"]), "{used:?}");

    let tenant = open("tenant", &[("tenant", "noisy")]).await?;
    ensure!(tenant.options("tenant") == ["acme", "noisy"]);
    tenant.check_every_query(&[]).await?;

    let remote_write = open("remote-write", &[]).await?;
    ensure!(remote_write.options("endpoint") == ["down", "good", "wrong-path"]);
    remote_write.check_every_query(&[]).await?;
    for (panel, expected) in [
        ("Dropped samples", "wrong-path not_found"),
        ("Retried samples", "down"),
    ] {
        let found = by_labels(remote_write.query(panel, "A").await?);
        ensure!(found.contains_key(expected), "{panel}: {found:?}");
    }
    Ok(())
}
