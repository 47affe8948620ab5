//! After a deploy, the replaced series of `traces_target_info` ends, and the join of the manual works all the time.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use spanmill_integration::binaries::binary;
use spanmill_integration::traces::{Traces, post, text_attribute};
use spanmill_integration::{Network, Prometheus, eventually};

use super::harness::Cluster;

const MANUAL: &str = include_str!("../../../docs/tenants/promql.md");

/// Checks that the join of the manual has each request once.
async fn check_join(prometheus: &Prometheus) -> anyhow::Result<()> {
    let mut queries = MANUAL
        .split("```")
        .filter_map(|it| it.strip_prefix("promql\n"));
    let join = queries
        .find(|it| it.contains("traces_target_info"))
        .context("no join")?;
    let share = format!("sum({join}) / sum(rate(traces_spanmetrics_calls_total[5m]))");
    let share = prometheus.value(&share, None).await?;
    // A collection can arrive between the two selectors.
    ensure!((0.9..1.1).contains(&share), "{share}");
    Ok(())
}

#[test]
fn replaced_target_info_ends_and_the_join_of_the_manual_works() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let prometheus = Prometheus::start_at(network.own_address(), "{}").await?;
        let layer = serde_json::json!({
            "metrics_generator": {"storage": {"remote_write": [{"url": prometheus.url("/api/v1/write")}]}},
            "overrides": {"defaults": {"metrics_generator": {
                "processor": {"span_metrics": {"enable_target_info": true}},
            }}},
        });
        let mut cluster =
            Cluster::start_with(&mut network, &layer.to_string(), &binary("spanmill")?).await?;
        let (url, next_trace) = (cluster.distributors[0].otlp_http(), Cell::new(1));
        let send = async |processes: &[(&str, &str)]| {
            for (instance, version) in processes {
                let first = next_trace.replace(next_trace.get() + 10);
                let spans =
                    Traces::of_service("shop").spans("GET", 10, Duration::from_millis(5), first);
                let mut request = spans.request();
                let resource = request.resource_spans[0]
                    .resource
                    .as_mut()
                    .context("no resource")?;
                resource.attributes.extend([
                    text_attribute("service.instance.id", instance),
                    text_attribute("service.version", version),
                ]);
                post(&url, &request, None).await?.accepted()?;
            }
            anyhow::Ok(())
        };
        let has_only = async |processes: &[(&str, &str)]| {
            send(processes).await?;
            let series = prometheus.query("traces_target_info", None).await?;
            let labels = series.iter().map(|it| &it.labels);
            let mut found: Vec<_> = labels
                .map(|it| (&*it["instance"], &*it["service_version"]))
                .collect();
            found.sort_unstable();
            ensure!(found == processes, "{found:?}");
            check_join(&prometheus).await
        };
        // `a` gets a new version. `b` is the id of two processes from then on.
        let before = [("a", "1"), ("b", "1")];
        let after = [("a", "2"), ("b", "1"), ("b", "2")];
        eventually("the first versions", || has_only(&before)).await?;
        // The old series stays for at least 20 seconds.
        for _ in 0..20 {
            send(&after).await?;
            eventually("the join", || check_join(&prometheus)).await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        eventually("the end of the replaced series", || has_only(&after)).await?;
        cluster.stop_nodes().await?;
        prometheus.stop().await
    })
}
