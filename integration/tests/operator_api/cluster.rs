//! Changes in a cluster. Polls are an hour apart, so only gossip can tell the nodes.

use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join_all;
use spanmill_integration::file_search::files_with;
use spanmill_integration::traces::{Traces, post, text_attribute};
use spanmill_integration::{ClusterConfig, Network, Node, Target};

use super::accounts::expect;
use super::*;

/// Starts two generators and a distributor.
pub(super) async fn start(network: &mut Network, store: &Path) -> anyhow::Result<[Node; 3]> {
    let [first, second, third] = network.add_hosts(["g1", "g2", "d1"])?;
    let config = json!({
        "multitenancy_enabled": true,
        "node_authentication": {"token": "token-of-the-cluster"},
        "overrides": {
            "defaults": {"metrics_generator": {"max_active_series": 777, "processors": ["span-metrics-count"]}},
            "operator_api": {"enabled": true},
            "user_configurable_overrides": {"enabled": true, "poll_interval": "1h", "client": {"local": {"path": store}}},
        },
    });
    let config = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
    let nodes = [
        Node::start(first, Target::Generator, &config).await?,
        Node::start(second, Target::Generator, &config).await?,
        Node::start(third, Target::Distributor, &config).await?,
    ];
    nodes[2].wait_for_generators(2).await?;
    Ok(nodes)
}

async fn in_force_everywhere(nodes: &[Node], key: &str, want: &str) -> anyhow::Result<()> {
    for node in nodes {
        in_force(&node.admin(SETTINGS), key, want).await?;
    }
    Ok(())
}

#[tokio::test]
async fn cluster_without_a_shared_store_does_not_start() -> anyhow::Result<()> {
    let config = "{target: distributor, overrides: {operator_api: {enabled: true}}}";
    let (code, log) = Spanmill::builder().config(config).run().await?;
    assert!(
        code == Some(2) && log.contains("needs a store that all nodes share"),
        "{log}"
    );
    Ok(())
}

#[test]
fn generator_with_another_store_is_not_ready_and_fails_only_its_own_changes_and_invoices()
-> anyhow::Result<()> {
    Network::run(async |mut network| {
        let (shared, unmounted) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let [first, second] = network.add_hosts(["g1", "g2"])?;
        let [right, wrong] = [&shared, &unmounted].map(|store| {
            let config = json!({"multitenancy_enabled": true, "overrides": {
                "operator_api": {"enabled": true},
                "user_configurable_overrides": {"client": {"local": {"path": store.path()}}},
            }});
            ClusterConfig::seeded_by(&[&first]).with(&config.to_string())
        });
        let (right, wrong) = (right?, wrong?);
        let mut nodes = [
            Node::start(first, Target::Generator, &right).await?,
            Node::new(second, Target::Generator, &wrong)?,
        ];
        nodes[1].begin()?;
        let change =
            |node: &Node| patch(&node.admin(OVERRIDES), &json!({"max_active_series": 500}));
        let invoice = |node: &Node| client().get(node.admin("/api/v1/usage"));
        for (url, status) in [
            (nodes[1].api("/ready"), 503),
            (nodes[0].admin("/api/v1/attention"), 200),
        ] {
            let reason = || expect(client().get(&url), status, "but g1 uses the store");
            eventually("the name of the other node", reason).await?;
        }
        // This one needs no write, because neither store has the tenant.
        let removal =
            |node: &Node| patch(&node.admin(OVERRIDES), &json!({"max_active_series": null}));
        for request in [change(&nodes[1]), removal(&nodes[1]), invoice(&nodes[1])] {
            expect(request, 503, "same bucket or mount").await?;
        }
        text_of(change(&nodes[0])).await?;
        text_of(invoice(&nodes[0])).await?;

        nodes[1].set_config(&right)?;
        nodes[1].restart().await?;
        in_force_everywhere(&nodes, "max_active_series", "500").await?;
        for node in &nodes {
            text_of(invoice(node)).await?;
            let list = text_of(client().get(node.admin("/api/v1/attention"))).await?;
            ensure!(!list.contains("The store for overrides fails"), "{list}");
        }
        Ok(())
    })
}

#[test]
fn running_node_that_loses_its_mount_blocks_no_suspension_and_learns_of_it() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let root = tempfile::tempdir()?;
        let [shared, empty, mount] = ["shared", "empty", "mount"].map(|it| root.path().join(it));
        let point_mount_at = |directory: &Path| {
            let link = root.path().join("link");
            std::fs::create_dir_all(directory)?;
            std::os::unix::fs::symlink(directory, &link)?;
            std::fs::rename(link, &mount)
        };
        point_mount_at(&shared)?;
        let [first, second] = network.add_hosts(["g1", "d1"])?;
        let [direct, mounted] = [&shared, &mount].map(|store| {
            let config = json!({"multitenancy_enabled": true, "overrides": {
                "operator_api": {"enabled": true},
                "user_configurable_overrides": {"client": {"local": {"path": store}}},
            }});
            ClusterConfig::seeded_by(&[&first]).with(&config.to_string())
        });
        let nodes = [
            Node::start(first, Target::Generator, &direct?).await?,
            Node::start(second, Target::Distributor, &mounted?).await?,
        ];
        let act = |node: &Node, action: &str| {
            let request = client().post(node.admin(&format!("/api/v1/tenants/acme/{action}")));
            request
                .header("Content-Type", "application/json")
                .body("{}")
        };
        let push = || {
            let request = client().post(nodes[1].otlp_http());
            let request = request.header("Content-Type", "application/json");
            request.header("X-Scope-OrgID", "acme").body("{}")
        };
        let change = |node: &Node, series: u64| {
            patch(
                &node.admin(OVERRIDES),
                &json!({"max_active_series": series}),
            )
        };
        text_of(act(&nodes[0], "create")).await?;
        text_of(change(&nodes[0], 400)).await?;
        in_force_everywhere(&nodes, "max_active_series", "400").await?;

        // The distributor has not noticed the loss when the first change comes.
        point_mount_at(&empty)?;
        text_of(change(&nodes[0], 500)).await?;
        in_force_everywhere(&nodes, "max_active_series", "500").await?;
        expect(change(&nodes[1], 600), 503, "but g1 uses the store").await?;
        text_of(client().get(nodes[1].api("/ready"))).await?;
        text_of(push()).await?;
        text_of(act(&nodes[0], "suspend")).await?;
        eventually("the suspension", || expect(push(), 403, "suspended")).await?;

        point_mount_at(&shared)?;
        eventually("the store", || text_of(change(&nodes[1], 700))).await?;
        in_force_everywhere(&nodes, "max_active_series", "700").await?;
        expect(push(), 403, "suspended").await
    })
}

#[test]
fn concurrent_changes_and_a_deletion_reach_all_nodes() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let store = tempfile::tempdir()?;
        let nodes = start(&mut network, store.path()).await?;
        let changes = nodes.iter().cycle().take(12).enumerate().map(|(index, node)| {
            let settings = json!({"cost_attribution": {"dimensions": {format!("canary{index}"): format!("label{index}")}}});
            if index % 2 == 0 {
                client().patch(node.admin(OVERRIDES)).body(json!({"settings": settings}).to_string())
            } else {
                own_patch(&node.api("/api/overrides"), &json!({})).body(settings.to_string())
            }
        });
        try_join_all(changes.map(text_of)).await?;
        let entries = history(&nodes[0].admin(HISTORY)).await?;
        assert_eq!(entries.len(), 12, "{entries:?}");
        for entry in entries {
            assert!(
                entry["action"] == "change" && entry["changes"].as_array().unwrap().len() == 1,
                "{entry}"
            );
        }
        text_of(patch(
            &nodes[0].admin(OVERRIDES),
            &json!({"max_active_series": 500}),
        ))
        .await?;
        in_force_everywhere(&nodes, "max_active_series", "500").await?;
        text_of(own_patch(
            &nodes[2].api("/api/overrides"),
            &json!({"collection_interval": "30s"}),
        ))
        .await?;
        in_force_everywhere(&nodes, "collection_interval", "\"30s\"").await?;

        assert_eq!(files_with("canary", store.path())?.len(), 2);
        let delete = client().post(nodes[2].admin("/api/v1/tenants/acme/delete"));
        text_of(
            delete
                .header("Content-Type", "application/json")
                .body(r#"{"tenant": "acme"}"#),
        )
        .await?;
        in_force_everywhere(&nodes, "max_active_series", "777").await?;
        assert!(history(&nodes[1].admin(HISTORY)).await?.is_empty());
        eventually("no file to have the tenant's settings", || async {
            for directory in [
                store.path(),
                &nodes[0].directory().join("data"),
                &nodes[1].directory().join("data"),
            ] {
                let files = files_with("canary", directory)?;
                ensure!(files.is_empty(), "{files:?}");
            }
            Ok(())
        })
        .await
    })
}

/// Keeps sending spans with two names from three regions.
async fn send_forever(node: &Node) -> anyhow::Result<()> {
    for first in (1..).step_by(12) {
        let duration = Duration::from_millis(5);
        let mut request = Traces::of_service("shop")
            .spans("pay", 6, duration, first)
            .spans("ship", 6, duration, first + 6)
            .request();
        let spans = request.resource_spans[0].scope_spans[0].spans.iter_mut();
        for (span, region) in spans.zip(["north", "south", "west"].iter().cycle()) {
            span.attributes.push(text_attribute("region", region));
        }
        post(&node.otlp_http(), &request, Some("acme")).await?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

#[test]
fn preview_on_a_distributor_predicts_the_series_of_a_new_dimension() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let store = tempfile::tempdir()?;
        let nodes = start(&mut network, store.path()).await?;
        let url = nodes[2].admin(&format!("{OVERRIDES}?dry_run=true&for=1s"));
        let change = json!({"max_active_series": 5, "processor": {"span_metrics": {"dimensions": ["region"]}}});
        let previewed = eventually("an estimate from all spans", || async {
            let response = json_of(patch(&url, &change)).await?;
            let estimate = &response["preview"]["estimate"];
            let want =
                json!([{"name": "traces_spanmetrics_calls_total", "ending": 2, "starting": 6}]);
            ensure!(
                estimate["metrics"] == want
                    && estimate["series_after"] == 6
                    && estimate["exceeds_limit"] == true,
                "{response}"
            );
            Ok(())
        });
        tokio::select! {
            sent = send_forever(&nodes[2]) => sent?,
            previewed = previewed => previewed?,
        }
        eventually("a trial without spans", || async {
            let response = text_of(patch(&url, &change)).await?;
            ensure!(
                response.contains("sent no spans during the trial"),
                "{response}"
            );
            Ok(())
        })
        .await?;
        assert!(history(&nodes[0].admin(HISTORY)).await?.is_empty());
        in_force_everywhere(&nodes, "max_active_series", "777").await
    })
}
