//! A backup moves an installation to another backend.

use std::fs;

use spanmill_integration::binaries::binary;
use spanmill_integration::python::Server;
use spanmill_integration::{ClusterConfig, Network, Node, Target};
use tokio::process::Command;

use super::accounts::expect;
use super::usage::{config, spans};
use super::*;

const OPERATORS: &str = "token-of-operators";

async fn control(url: &str, arguments: &str) -> anyhow::Result<String> {
    let output = Command::new(binary("spanmillctl")?)
        .env("SPANMILL_TOKEN", OPERATORS)
        .args(arguments.split(' '))
        .args(["--url", url])
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn push(url: &str, tenant: &str, token: &str) -> RequestBuilder {
    client()
        .post(url)
        .bearer_auth(token)
        .header("X-Scope-OrgID", tenant)
        .header("Content-Type", "application/json")
        .body(spans(0))
}

#[test]
fn process_with_a_directory_moves_to_a_cluster_with_s3() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut config = config();
        config["authentication"] = json!({"credentials": [
            {"name": "operators", "bearer_hash": hash_token(OPERATORS), "tenants": "*", "roles": ["write", "read", "admin"]},
        ]});
        let single = Spanmill::builder()
            .token(OPERATORS)
            .config(&config.to_string())
            .start()
            .await?;
        let (old, directory) = (single.admin(""), tempfile::tempdir()?);
        let file = directory.path().join("backup").display().to_string();
        let issued: Value =
            serde_json::from_str(&control(&old, "tenant issue-token acme --json").await?)?;
        let [id, token] = ["id", "token"].map(|key| issued["issued"][key].as_str().unwrap());
        control(&old, "tenant delete globex --yes").await?;
        expect(push(&single.otlp_http(), "acme", token), 200, "").await?;
        let invoice = eventually("the spans to be in a backup", || async {
            control(&old, &format!("backup export {file}")).await?;
            let invoice = control(&old, "usage --json").await?;
            ensure!(invoice.contains("\"spans\": 100"), "{invoice}");
            Ok(invoice)
        })
        .await?;

        let address = network.own_address().to_string();
        let _s3 = Server::start("serve_s3.py", &["9000", "tenants", &address])?;
        eventually("the store to answer", || {
            text_of(client().get(format!("http://{address}:9000/tenants")))
        })
        .await?;
        config["node_authentication"] = json!({"token": "token-of-the-cluster"});
        config["overrides"]["user_configurable_overrides"]["client"] = json!({"backend": "s3", "s3": {
            "bucket": "tenants", "endpoint": format!("{address}:9000"), "region": "eu-west-1",
            "access_key": "a", "secret_key": "b", "insecure": true,
        }});
        let [first, second] = network.add_hosts(["g1", "d1"])?;
        let cluster = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
        let generator = Node::start(first, Target::Generator, &cluster).await?;
        let distributor = Node::start(second, Target::Distributor, &cluster).await?;
        let (new, import) = (generator.admin(""), format!("backup import {file} --yes"));
        let whole = fs::read(&file)?;
        fs::write(&file, &whole[..whole.len() - 5])?;
        assert!(control(&new, &import).await.is_err());
        fs::write(&file, whole)?;
        let dry_run = format!("{import} --dry-run");
        eventually("the dry run", || control(&new, &dry_run)).await?;
        assert!(!control(&new, "tenant tokens acme").await?.contains(id));

        control(&new, &import).await?;
        assert_eq!(control(&new, "usage --json").await?, invoice);
        let otlp = distributor.otlp_http();
        eventually("the token", || expect(push(&otlp, "acme", token), 200, "")).await?;
        eventually("the deletion", || {
            expect(push(&otlp, "globex", OPERATORS), 403, "")
        })
        .await?;
        control(&new, &format!("tenant revoke-token acme --id {id}")).await?;
        let repeated = control(&new, &import).await?;
        assert!(repeated.contains("changed 0 of"), "{repeated}");
        Ok(())
    })
}

#[tokio::test]
async fn deletion_holds_on_a_new_disk() -> anyhow::Result<()> {
    let (store, mut config) = (tempfile::tempdir()?, config());
    config["overrides"]["user_configurable_overrides"]["client"] =
        json!({"local": {"path": store.path()}});
    for (status, step) in [
        (200, "delete acme --yes"),
        (403, "allow acme"),
        (200, "acme"),
    ] {
        let spanmill = Spanmill::builder()
            .config(&config.to_string())
            .start()
            .await?;
        expect(push(&spanmill.otlp_http(), "acme", OPERATORS), status, "").await?;
        control(&spanmill.admin(""), &format!("tenant {step}")).await?;
    }
    Ok(())
}
