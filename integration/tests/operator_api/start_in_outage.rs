//! A node misses changes, and starts while the store is down.

use std::fs;

use spanmill_integration::spanmill::block_directory;
use spanmill_integration::{ClusterConfig, Network, Node, Target};

use super::accounts::expect;
use super::*;

const OPERATORS: &str = "token-of-operators";

async fn step(node: &Node, path: &str, body: Value) -> anyhow::Result<Value> {
    let request = client().post(node.api(&format!("/api/v1/tenants/acme/{path}")));
    let request = request.header("Content-Type", "application/json");
    json_of(request.bearer_auth(OPERATORS).body(body.to_string())).await
}

fn read_with(node: &Node, token: &Value) -> RequestBuilder {
    let secret = token["issued"]["token"].as_str().unwrap();
    client().get(node.api(SETTINGS)).bearer_auth(secret)
}

#[test]
fn node_gets_missed_tokens_and_settings_from_its_peers() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let root = tempfile::tempdir()?;
        let (store, aside) = (root.path().join("store"), root.path().join("aside"));
        fs::create_dir(&store)?;
        let [first, second] = network.add_hosts(["g1", "d1"])?;
        let config = json!({
            "multitenancy_enabled": true,
            "node_authentication": {"token": "token-of-the-cluster"},
            "authentication": {"credentials": [
                {"name": "operators", "bearer_hash": hash_token(OPERATORS), "tenants": "*", "roles": ["read", "admin"]},
            ]},
            "overrides": {
                "operator_api": {"enabled": true},
                "user_configurable_overrides": {"enabled": true, "client": {"local": {"path": store}}},
            },
        });
        let config = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
        let writer = Node::start(first, Target::Generator, &config).await?;
        let mut away = Node::start(second, Target::Distributor, &config).await?;
        let old = step(&writer, "tokens", json!({"roles": ["read"]})).await?;
        eventually("the token", || expect(read_with(&away, &old), 200, "")).await?;
        let copy = away.directory().join("data/operator-overrides.json");
        eventually("the token in the copy", || async {
            ensure!(fs::read_to_string(&copy)?.contains(old["issued"]["id"].as_str().unwrap()));
            Ok(())
        })
        .await?;
        away.kill().await?;

        step(&writer, "tokens/revoke", json!({"id": old["issued"]["id"]})).await?;
        let new = step(&writer, "tokens", json!({"roles": ["read"]})).await?;
        let own = own_patch(
            &writer.api("/api/overrides"),
            &json!({"collection_interval": "30s"}),
        );
        text_of(own.bearer_auth(OPERATORS)).await?;
        fs::rename(&store, &aside)?;
        block_directory(&store)?;

        away.begin()?;
        away.ready().await?;
        for node in [&away, &writer] {
            expect(read_with(node, &old), 401, "").await?;
            expect(read_with(node, &new), 200, "").await?;
            in_force(&node.api(SETTINGS), "collection_interval", "\"30s\"").await?;
        }
        Ok(())
    })
}
