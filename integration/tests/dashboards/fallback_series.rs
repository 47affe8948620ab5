//! The dashboards, the recording rules and the SLO alert work while a cluster has no majority.

use anyhow::ensure;
use serde_json::json;
use spanmill_integration::traces::post;
use spanmill_integration::{ClusterConfig, Network, Node, Prometheus, Target, eventually};
use tempfile::NamedTempFile;

use super::grafana::{Dashboard, by_labels, model};
use super::requests::code_in_guide;
use super::services::{check_dashboards, check_rules, generated_files};
use super::shop::{has_shares, request};

/// This edge comes last, because its call waits for a client span.
const LAST_EDGE: &str = "traces_service_graph_request_total{client='user'}";

async fn send(node: &Node, tenant: &str, first_trace: u64) -> anyhow::Result<()> {
    let request = request(first_trace);
    eventually("an accepted request", || async {
        post(&node.otlp_http(), &request, Some(tenant))
            .await?
            .accepted()
    })
    .await
    .map(drop)
}

mod full_suite {
    use super::*;

    /// The tenant `acme` has only fallback series, and `mixed` also ordinary ones.
    #[test]
    fn queries_are_right_while_two_of_three_generators_are_away() -> anyhow::Result<()> {
        let (models, rules) = generated_files()?;
        let (shipped, slo) = (NamedTempFile::new()?, NamedTempFile::new()?);
        std::fs::write(&shipped, &rules)?;
        std::fs::write(&slo, code_in_guide("yaml", 0))?;
        let files = [shipped.path(), slo.path()];
        let config = format!("{{global: {{evaluation_interval: 1s}}, rule_files: {files:?}}}");
        let rules = serde_saphyr::from_str(&rules)?;
        Network::run(async |mut network| {
            let prometheus = Prometheus::start_at(network.own_address(), &config).await?;
            let destination =
                json!({"url": prometheus.url("/api/v1/write"), "send_exemplars": true});
            let settings = json!({
                "multitenancy_enabled": true,
                "metrics_generator": {"storage": {"remote_write": [destination]}},
                "overrides": {"defaults": {"metrics_generator": {
                    "home_generator": "g1",
                    "processors": ["requests", "span-metrics", "service-graphs"],
                    "registry": {"inject_tenant_id_as": "tenant"},
                    "processor": {"service_graphs": {"wait": "1s"}},
                }}},
            });
            let [g1, g2, g3] = network.add_hosts(["g1", "g2", "g3"])?;
            let config = ClusterConfig::seeded_by(&[&g1]).with_automatic_size();
            let config = config.with(&settings.to_string())?;
            let mut survivor = Node::start(g1, Target::All, &config).await?;
            let mut second = Node::start(g2, Target::Generator, &config).await?;
            let mut third = Node::start(g3, Target::Generator, &config).await?;
            eventually("three voters", || async {
                let ring = survivor.ring().await?;
                ensure!(ring["voters"] == json!(["g1", "g2", "g3"]), "{ring:#}");
                Ok(())
            })
            .await?;
            send(&survivor, "mixed", 1).await?;
            // With few samples, `rate()` would extrapolate the series very differently.
            let settled = format!("count_over_time({LAST_EDGE}[5m]) > 10");
            eventually("ordinary series", || prometheus.value(&settled, None)).await?;

            second.stop().await?;
            third.stop().await?;
            eventually("the home to step down", || async {
                let metrics = survivor.metrics().await?;
                ensure!(metrics.sum("spanmill_generator_home_tenants", &[]) == 0.0);
                Ok(())
            })
            .await?;
            for tenant in ["mixed", "acme"] {
                send(&survivor, tenant, 100).await?;
            }
            let both = "count(traces_service_graph_request_total{client='user', spanmill_fallback=~'g1-.+'}) == 2";
            eventually("fallback series", || prometheus.value(both, None)).await?;

            eventually("the rules", || check_rules(&prometheus, &rules)).await?;
            for tenant in ["acme", "mixed"] {
                eventually(&format!("the dashboards of {tenant}"), || async {
                    let selected = [("tenant", tenant)];
                    check_dashboards(&prometheus, &models, &selected, "s").await?;
                    let requests =
                        Dashboard::open(&prometheus, &model("requests")?, &selected).await?;
                    requests.check_every_query(&[]).await?;
                    let errors = requests.column("Services", "Errors").await?;
                    has_shares(&errors, &[("payments", 0.5), ("shop", 0.25)])?;
                    let firing = format!(
                        "sum by (service) (ALERTS{{alertstate='firing', tenant='{tenant}'}})"
                    );
                    let alerts = by_labels(prometheus.query(&firing, None).await?);
                    ensure!(alerts.keys().eq(["payments", "shop"]), "{alerts:?}");
                    Ok(())
                })
                .await?;
            }
            survivor.stop().await?;
            prometheus.stop().await
        })
    }
}
