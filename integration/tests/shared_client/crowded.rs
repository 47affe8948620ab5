//! A new distributor tells existing tenants from new ones, however many a generator has.

use spanmill_integration::{ClusterConfig, Network, Node, Target};

use super::*;

/// More than a generator can announce in gossip.
const EXISTING: usize = 6_200;

fn request(prefix: &str, tenants: usize) -> ExportTraceServiceRequest {
    let resources = (0..tenants).map(|number| resource(&format!("{prefix}-{number}"), 1));
    ExportTraceServiceRequest {
        resource_spans: resources.collect(),
    }
}

#[test]
fn only_new_tenants_are_limited() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [g1, d1, d2] = network.add_hosts(["g1", "d1", "d2"])?;
        let config = ClusterConfig::seeded_by(&[&g1]).with(BY_ATTRIBUTE)?.with(
            "overrides: {defaults: {metrics_generator: {processors: [span-metrics-count], collection_interval: 5m}}}",
        )?;
        let with_limit = |tenants: usize| {
            let limits = json!({"distributor": {"tenant": {
                "max_new_tenants_per_minute": tenants, "max_tenants_per_request": EXISTING,
            }}});
            config.clone().with(&limits.to_string())
        };
        let _generator = Node::start(g1, Target::Generator, &config).await?;
        let open = Node::start(d1, Target::Distributor, &with_limit(EXISTING)?).await?;
        let closed = Node::start(d2, Target::Distributor, &with_limit(0)?).await?;
        open.wait_for_generators(1).await?;
        closed.wait_for_generators(1).await?;
        let (open, closed) = (open.otlp_http(), closed.otlp_http());

        // Small requests, so that a busy machine does not time out.
        for part in request("old", EXISTING).resource_spans.chunks(200) {
            let resource_spans = part.to_vec();
            let part = ExportTraceServiceRequest { resource_spans };
            assert_eq!(eventually("a push", || send(&open, &part)).await?.0, 0);
        }
        eventually("the announcement of the last tenant", || async {
            let last = format!("old-{}", EXISTING - 1);
            let (rejected, message) = send(&closed, &mixed(&[(&last, 1)])).await?;
            ensure!(rejected == 0, "{message}");
            Ok(())
        })
        .await?;

        let mut both = request("new", 5_000);
        both.resource_spans
            .extend(request("old", 100).resource_spans);
        let (rejected, message) = eventually("a push", || send(&closed, &both)).await?;
        assert_eq!(rejected, 5_000, "{message}");
        assert!(!message.contains("old-"), "{message}");
        Ok(())
    })
}
