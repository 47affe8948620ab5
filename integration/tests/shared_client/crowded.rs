//! A new distributor tells existing tenants from new ones, however many a generator has.

use spanmill_integration::{ClusterConfig, Network, Node, Target};

use super::*;

fn request(prefix: &str, tenants: usize) -> ExportTraceServiceRequest {
    let resources = (0..tenants).map(|number| resource(&format!("{prefix}-{number}"), 1));
    ExportTraceServiceRequest {
        resource_spans: resources.collect(),
    }
}

/// Starts a generator with `existing` tenants, the distributor that has admitted them, and one that admits no new ones.
async fn start(network: &mut Network, existing: usize) -> anyhow::Result<[Node; 3]> {
    let [g1, d1, d2] = network.add_hosts(["g1", "d1", "d2"])?;
    let config = ClusterConfig::seeded_by(&[&g1]).with(BY_ATTRIBUTE)?.with(
        "overrides: {defaults: {metrics_generator: {processors: [span-metrics-count], collection_interval: 5m}}}",
    )?;
    let with_limit = |tenants: usize| {
        let limits = json!({"distributor": {"tenant": {
            "max_new_tenants_per_minute": tenants, "max_tenants_per_request": existing,
        }}});
        config.clone().with(&limits.to_string())
    };
    let generator = Node::start(g1, Target::Generator, &config).await?;
    let open = Node::start(d1, Target::Distributor, &with_limit(existing)?).await?;
    let closed = Node::start(d2, Target::Distributor, &with_limit(0)?).await?;
    open.wait_for_generators(1).await?;
    closed.wait_for_generators(1).await?;
    // Small requests, so that a busy machine does not time out.
    for part in request("old", existing).resource_spans.chunks(200) {
        let (url, resource_spans) = (open.otlp_http(), part.to_vec());
        let part = ExportTraceServiceRequest { resource_spans };
        assert_eq!(eventually("a push", || send(&url, &part)).await?.0, 0);
    }
    eventually("the announcement of the last tenant", || async {
        let last = format!("old-{}", existing - 1);
        let (rejected, message) = send(&closed.otlp_http(), &mixed(&[(&last, 1)])).await?;
        ensure!(rejected == 0, "{message}");
        Ok(())
    })
    .await?;
    Ok([generator, open, closed])
}

#[test]
fn only_new_tenants_are_limited_if_gossip_cannot_list_the_old_ones() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [_generator, _open, closed] = start(&mut network, 6_200).await?;
        let (url, mut both) = (closed.otlp_http(), request("new", 5_000));
        both.resource_spans
            .extend(request("old", 100).resource_spans);
        let (rejected, message) = eventually("a push", || send(&url, &both)).await?;
        assert_eq!(rejected, 5_000, "{message}");
        assert!(!message.contains("old-"), "{message}");
        Ok(())
    })
}

#[test]
fn tenant_of_a_crashed_generator_is_retried_and_not_discarded() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [mut generator, _open, closed] = start(&mut network, 1_300).await?;
        generator.kill().await?;
        let response = post(&closed.otlp_http(), &mixed(&[("old-0", 1)]), None).await?;
        assert_eq!(response.status, 503);
        Ok(())
    })
}
