//! Nodes of a release and of this version share the accounts of tenants.

use std::path::Path;

use anyhow::ensure;
use serde_json::{Value, json};
use spanmill_integration::http::{client, text_of};
use spanmill_integration::{ClusterConfig, Network, Node, Target, eventually};

use super::{Release, V0_2_0, V0_3_0};

#[test]
fn accounts_and_reports_are_shared_with_a379b0d2() -> anyhow::Result<()> {
    share_accounts_and_reports(V0_2_0)
}

#[test]
fn accounts_and_reports_are_shared_with_c51a6e06() -> anyhow::Result<()> {
    share_accounts_and_reports(V0_3_0)
}

fn share_accounts_and_reports(release: Release) -> anyhow::Result<()> {
    let previous = release.program()?;
    Network::run(async |mut network| {
        let store = tempfile::tempdir()?;
        let (mut current, mut earlier) = start(&mut network, &previous, store.path()).await?;
        for (tenant, writer, reader) in
            [("acme", &current, &earlier), ("hooli", &earlier, &current)]
        {
            let path = format!("/api/v1/tenants/{tenant}");
            for step in ["create", "suspend"] {
                let url = writer.admin(&format!("{path}/{step}"));
                let post = || {
                    client()
                        .post(&url)
                        .header("Content-Type", "application/json")
                };
                eventually(step, || text_of(post().body("{}"))).await?;
            }
            eventually("the account on the other version", || async {
                for path in ["/api/v1/tenants", "/api/v1/attention"] {
                    let report = get(reader, path).await?;
                    ensure!(report["missing"] == json!([]), "{path}: {report}");
                }
                let status = get(reader, &path).await?;
                ensure!(status["state"] == "suspended", "{status}");
                Ok(())
            })
            .await?;
        }
        earlier.stop().await?;
        current.stop().await.map(drop)
    })
}

async fn get(node: &Node, path: &str) -> anyhow::Result<Value> {
    let text = text_of(client().get(node.admin(path))).await?;
    Ok(serde_json::from_str(&text)?)
}

/// Starts a generator of this version and one of the program `previous`, which share a store.
async fn start(
    network: &mut Network,
    previous: &Path,
    store: &Path,
) -> anyhow::Result<(Node, Node)> {
    let config = json!({"multitenancy_enabled": true, "overrides": {
        "operator_api": {"enabled": true},
        "user_configurable_overrides": {"client": {"local": {"path": store}}},
    }});
    let [first, second] = network.add_hosts(["g1", "g2"])?;
    let config = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
    let current = Node::start(first, Target::Generator, &config).await?;
    let mut earlier = Node::new(second, Target::Generator, &config)?;
    earlier.set_program(previous);
    earlier.begin()?;
    earlier.ready().await?;
    current.wait_for_generators(2).await?;
    Ok((current, earlier))
}
