//! A node misses changes, and starts while the store is down, or with another store.

use std::fs;
use std::path::Path;

use spanmill_integration::spanmill::block_directory;
use spanmill_integration::{ClusterConfig, Network, Node, Target};

use super::accounts::expect;
use super::*;

const OPERATORS: &str = "token-of-operators";

fn config(store: &Path) -> String {
    let config = json!({
        "multitenancy_enabled": true,
        "node_authentication": {"token": "token-of-the-cluster"},
        "authentication": {"credentials": [
            {"name": "operators", "bearer_hash": hash_token(OPERATORS), "tenants": "*", "roles": ["read", "write", "admin"]},
        ]},
        "overrides": {
            "operator_api": {"enabled": true},
            "user_configurable_overrides": {"enabled": true, "client": {"local": {"path": store}}},
        },
    });
    config.to_string()
}

async fn step(node: &Node, path: &str, body: Value) -> anyhow::Result<Value> {
    let request = client().post(node.api(&format!("/api/v1/tenants/acme/{path}")));
    let request = request.header("Content-Type", "application/json");
    json_of(request.bearer_auth(OPERATORS).body(body.to_string())).await
}

fn read_with(node: &Node, token: &Value) -> RequestBuilder {
    let secret = token["issued"]["token"].as_str().unwrap();
    client().get(node.api(SETTINGS)).bearer_auth(secret)
}

async fn has_in_copy(node: &Node, token: &Value) -> anyhow::Result<()> {
    let copy = node.directory().join("data/operator-overrides.json");
    eventually("the token in the copy", || async {
        ensure!(fs::read_to_string(&copy)?.contains(token["issued"]["id"].as_str().unwrap()));
        Ok(())
    })
    .await
}

#[test]
fn node_gets_missed_tokens_and_settings_from_its_peers() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let root = tempfile::tempdir()?;
        let (store, aside) = (root.path().join("store"), root.path().join("aside"));
        fs::create_dir(&store)?;
        let [first, second] = network.add_hosts(["g1", "d1"])?;
        let config = ClusterConfig::seeded_by(&[&first]).with(&config(&store))?;
        let writer = Node::start(first, Target::Generator, &config).await?;
        let mut away = Node::start(second, Target::Distributor, &config).await?;
        let old = step(&writer, "tokens", json!({"roles": ["read"]})).await?;
        eventually("the token", || expect(read_with(&away, &old), 200, "")).await?;
        has_in_copy(&away, &old).await?;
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

/// Checks that a node answers all requests with a token as a temporary failure.
async fn asks_to_retry(node: &Node, token: &Value) -> anyhow::Result<()> {
    let secret = token["issued"]["token"].as_str().unwrap();
    let reads = [
        SETTINGS,
        "/",
        "/metrics/generated",
        "/api/overrides",
        "/api/search",
    ];
    let reads = reads.map(|path| client().get(node.api(path)));
    for request in reads.into_iter().chain([client().post(node.otlp_http())]) {
        expect(request.bearer_auth(secret), 503, "is joining").await?;
    }
    let grpc = client().post(node.api("/tempopb.StreamingQuerier/Search"));
    let grpc = grpc.header("Content-Type", "application/grpc");
    let response = grpc.bearer_auth(secret).send().await?;
    assert_eq!(response.headers()["grpc-status"], "14");
    Ok(())
}

#[test]
fn distributor_serves_no_tenant_with_a_wrong_store_or_an_old_copy() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let root = tempfile::tempdir()?;
        let (store, mount) = (root.path().join("store"), root.path().join("mount"));
        fs::create_dir(&store)?;
        fs::create_dir(&mount)?;
        let [first, second] = network.add_hosts(["g1", "d1"])?;
        let [right, wrong] =
            [&store, &mount].map(|path| ClusterConfig::seeded_by(&[&first]).with(&config(path)));
        let mut writer = Node::start(first, Target::Generator, &right?).await?;
        let mut node = Node::new(second, Target::Distributor, &wrong?)?;
        let roles = json!({"roles": ["read", "write", "admin"]});
        let early = step(&writer, "tokens", roles.clone()).await?;
        let token = step(&writer, "tokens", roles).await?;
        let ready = node.api("/ready");
        let is_not_ready = |reason| expect(client().get(&ready), 503, reason);

        node.begin()?;
        eventually("the reason", || is_not_ready("but g1 uses the store")).await?;
        asks_to_retry(&node, &token).await?;
        step(
            &writer,
            "tokens/revoke",
            json!({"id": early["issued"]["id"]}),
        )
        .await?;

        // The mount comes late.
        fs::rename(&mount, root.path().join("empty"))?;
        std::os::unix::fs::symlink(&store, &mount)?;
        node.ready().await?;
        expect(read_with(&node, &token), 200, "").await?;
        expect(read_with(&node, &early), 401, "").await?;

        has_in_copy(&node, &token).await?;
        node.kill().await?;
        step(
            &writer,
            "tokens/revoke",
            json!({"id": token["issued"]["id"]}),
        )
        .await?;
        let kept = step(&writer, "tokens", json!({"roles": ["read"]})).await?;
        writer.kill().await?;
        fs::remove_file(&mount)?;
        fs::create_dir(&mount)?;
        block_directory(&mount)?;
        node.begin()?;
        eventually("the start", || is_not_ready("joining")).await?;
        asks_to_retry(&node, &token).await?;
        // Tenants share the routes of tokens with operators, who do not wait for the node.
        let list = || client().get(node.api("/api/v1/tenants/acme/tokens"));
        let secret = token["issued"]["token"].as_str().unwrap();
        expect(list().bearer_auth(secret), 503, "is joining").await?;
        let newer = kept["issued"]["token"].as_str().unwrap();
        expect(list().bearer_auth(newer), 503, "is joining").await?;
        let response = list().bearer_auth(OPERATORS).send().await?;
        assert!(!response.text().await?.contains("is joining"));

        // With its store, the node has current rules although it waits for generators.
        node.kill().await?;
        fs::rename(&mount, root.path().join("blocked"))?;
        std::os::unix::fs::symlink(&store, &mount)?;
        node.begin()?;
        eventually("the read", || expect(read_with(&node, &kept), 200, "")).await?;
        expect(read_with(&node, &token), 401, "").await?;
        is_not_ready("joining").await
    })
}
