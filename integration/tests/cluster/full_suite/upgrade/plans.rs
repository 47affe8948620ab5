//! Plans of the API need all nodes upgraded, and 0.3.0 runs on a store that has some.

use anyhow::ensure;
use serde_json::json;
use server::authentication::hash_token;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::{ClusterConfig, Network, Node, Spanmill, Target, eventually};
use tokio::process::Command;

const TOKEN: &str = "token-of-operators";

async fn control(node: &Node, arguments: &str) -> anyhow::Result<String> {
    control_at(&node.admin(""), arguments).await
}

async fn control_at(url: &str, arguments: &str) -> anyhow::Result<String> {
    let output = Command::new(binary("spanmillctl")?)
        .env("SPANMILL_TOKEN", TOKEN)
        .args(["--url", url])
        .args(arguments.split(' '))
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Waits until a page of a node has some text.
async fn shows(node: &Node, path: &str, part: &str) -> anyhow::Result<()> {
    eventually(part, || async {
        let text = text_of(client().get(node.admin(path))).await?;
        ensure!(text.contains(part), "{text}");
        Ok(())
    })
    .await
}

/// Waits until a change fails because of the node `g2`, and checks that the change itself does.
async fn is_refused(node: &Node, change: &str) -> anyhow::Result<()> {
    let refused = async |arguments: &str| {
        let result = format!("{:?}", control(node, arguments).await);
        ensure!(
            result.contains("409") && result.contains("ignore them: g2. Upgrade"),
            "{result}"
        );
        Ok(())
    };
    let dry_run = format!("{change} --dry-run");
    eventually("the old node to be noticed", || refused(&dry_run)).await?;
    refused(change).await
}

#[test]
fn node_of_c51a6e06_stops_writes_of_plans_and_ignores_stored_ones() -> anyhow::Result<()> {
    const SETTINGS: &str = "/api/v1/tenants/acme/settings";
    let previous = super::V0_3_0.program()?;
    Network::run(async |mut network| {
        let (store, next) = (tempfile::tempdir()?, binary("spanmill")?);
        let [first, second] = network.add_hosts(["g1", "g2"])?;
        let config = json!({"multitenancy_enabled": true, "overrides": {
            "defaults": {"metrics_generator": {"max_active_series": 77777}},
            "operator_api": {"enabled": true},
            "user_configurable_overrides": {"client": {"local": {"path": store.path()}}},
        }});
        let config = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
        let new = Node::start(first, Target::Generator, &config).await?;
        let mut other = Node::new(second, Target::Generator, &config)?;
        other.set_program(&previous);
        other.begin()?;
        other.ready().await?;
        new.wait_for_generators(2).await?;
        let create = "plans create pro metrics_generator.max_active_series=12345";
        is_refused(&new, create).await?;

        other.set_program(&next);
        other.restart().await?;
        eventually("the creation to be accepted", || control(&new, create)).await?;
        control(&new, "tenant create acme --plan pro").await?;
        shows(&other, SETTINGS, "12345").await?;

        other.set_program(&previous);
        other.restart().await?;
        shows(&other, SETTINGS, "77777").await?;
        shows(&other, "/api/v1/attention", "there is no plan").await?;
        let tenants = control(&other, "tenants").await?;
        ensure!(
            tenants.contains("acme") && !tenants.contains("plan:"),
            "{tenants}"
        );
        is_refused(&new, "plans set pro metrics_generator.max_active_series=1").await?;
        is_refused(&new, "overrides set --tenant globex --plan pro").await?;
        let creation = format!(
            "{:?}",
            control(&new, "tenant create globex --plan pro").await
        );
        ensure!(creation.contains("ignore them: g2."), "{creation}");
        // An undo for all tenants also looks at the plans.
        control(
            &new,
            "overrides set --tenant acme ingestion.burst_size_bytes=9000000 --name n",
        )
        .await?;
        control(&new, "overrides undo n --all-tenants").await?;

        other.set_program(&next);
        other.restart().await?;
        shows(&other, SETTINGS, "12345").await
    })
}

#[tokio::test]
async fn undo_for_all_tenants_works_at_c51a6e06_with_only_the_role_admin() -> anyhow::Result<()> {
    let credential = |name: &str, token: &str, roles: &[&str]| json!({"name": name, "bearer_hash": hash_token(token), "tenants": ["*"], "roles": roles});
    let config = json!({
        "multitenancy_enabled": true,
        "overrides": {"operator_api": {"enabled": true}},
        "authentication": {"credentials": [
            credential("operators", TOKEN, &["admin"]),
            credential("harness", "token-of-the-harness", &["write", "read", "admin"]),
        ]},
    });
    let earlier = Spanmill::builder()
        .program(&super::V0_3_0.program()?)
        .token("token-of-the-harness")
        .config(&config.to_string())
        .start()
        .await?;
    for url in [earlier.api(""), earlier.admin("")] {
        control_at(
            &url,
            "overrides set --tenant acme ingestion.burst_size_bytes=9000000 --name n",
        )
        .await?;
        let undone = control_at(&url, "overrides undo n --all-tenants").await?;
        ensure!(undone.contains("Undone now: 1."), "{undone}");
    }
    earlier.stop().await.map(drop)
}
