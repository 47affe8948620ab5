//! Nodes of a release and of this version share the accounts of tenants.

use std::path::Path;

use anyhow::ensure;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use server::authentication::hash_token;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::{ClusterConfig, Network, Node, Target, eventually};

use super::{Release, V0_2_0, V0_3_0, V0_4_0};

const OPERATORS: &str = "token-of-operators";

#[test]
fn accounts_and_reports_are_shared_with_a379b0d2() -> anyhow::Result<()> {
    share_accounts_and_reports(V0_2_0)
}

#[test]
fn accounts_and_reports_are_shared_with_c51a6e06() -> anyhow::Result<()> {
    share_accounts_and_reports(V0_3_0)
}

#[test]
fn accounts_and_reports_are_shared_with_e949c565() -> anyhow::Result<()> {
    share_accounts_and_reports(V0_4_0)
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

#[test]
fn revocations_cross_versions_in_an_indexed_store_and_on_the_way_back_to_c51a6e06()
-> anyhow::Result<()> {
    let previous = V0_3_0.program()?;
    Network::run(async |mut network| {
        let store = tempfile::tempdir()?;
        let config = json!({
            "multitenancy_enabled": true,
            "node_authentication": {"token": "token-of-the-cluster"},
            "authentication": {"credentials": [
                {"name": "operators", "bearer_hash": hash_token(OPERATORS), "tenants": "*", "roles": ["read", "admin"]},
            ]},
            "overrides": {
                "operator_api": {"enabled": true},
                "user_configurable_overrides": {"client": {"local": {"path": store.path()}}},
            },
        });
        let [first, second, third] = network.add_hosts(["g1", "g2", "d1"])?;
        let config = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
        let mut earlier = Node::new(first, Target::Generator, &config)?;
        earlier.set_program(&previous);
        earlier.begin()?;
        earlier.ready().await?;
        // A store gets its index above 400 objects.
        let mut customers = Vec::new();
        for batch in 0..42 {
            let batch = (0..10).map(|it| Customer::sign_up(&earlier, batch * 10 + it));
            customers.extend(try_join_all(batch).await?);
        }
        let mut current = Node::start(second, Target::Generator, &config).await?;
        let has_index = || async {
            ensure!(store.path().join("@index/operator").exists());
            Ok(())
        };
        eventually("the index", has_index).await?;

        for (pair, [writer, reader]) in customers
            .chunks(2)
            .zip([[&current, &earlier], [&earlier, &current]])
        {
            for customer in pair {
                ensure!(customer.is_served_by(reader).await?);
            }
            pair[0].revoke(writer).await?;
            pair[1]
                .act(writer, "delete", json!({"tenant": pair[1].tenant}))
                .await?;
            eventually("the changes of the other version", || async {
                ensure!(
                    !pair[0].is_served_by(reader).await? && !pair[1].is_served_by(reader).await?
                );
                Ok(())
            })
            .await?;
        }

        current.set_program(&previous);
        current.kill().await?;
        current.begin()?;
        current.ready().await?;
        // No node that writes to the index runs now, so a new node must not trust it.
        customers[4].revoke(&current).await?;
        has_index().await?;
        let new = Node::start(third, Target::Distributor, &config).await?;
        for node in [&current, &new] {
            for (number, customer) in customers.iter().enumerate().take(7) {
                let is_served = customer.is_served_by(node).await?;
                ensure!(is_served == (number > 4), "customer {number}");
            }
        }
        Ok(())
    })
}

/// A tenant with one token.
struct Customer {
    tenant: String,
    issued: Value,
}

impl Customer {
    async fn sign_up(node: &Node, number: usize) -> anyhow::Result<Self> {
        let mut customer = Self {
            tenant: format!("customer-{number}"),
            issued: Value::Null,
        };
        let mut response = customer
            .act(node, "tokens", json!({"roles": ["read"]}))
            .await?;
        customer.issued = response["issued"].take();
        Ok(customer)
    }

    async fn act(&self, node: &Node, action: &str, body: Value) -> anyhow::Result<Value> {
        let url = node.admin(&format!("/api/v1/tenants/{}/{action}", self.tenant));
        let request = client().post(url).bearer_auth(OPERATORS);
        let request = request.header("Content-Type", "application/json");
        let text = text_of(request.body(body.to_string())).await?;
        Ok(serde_json::from_str(&text)?)
    }

    async fn revoke(&self, node: &Node) -> anyhow::Result<()> {
        let body = json!({"id": self.issued["id"]});
        self.act(node, "tokens/revoke", body).await.map(drop)
    }

    async fn is_served_by(&self, node: &Node) -> anyhow::Result<bool> {
        let url = node.api(&format!("/api/v1/tenants/{}/settings", self.tenant));
        let token = self.issued["token"].as_str().unwrap_or_default();
        let status = client().get(url).bearer_auth(token).send().await?.status();
        ensure!([200, 401, 403].contains(&status.as_u16()), "{status}");
        Ok(status == 200)
    }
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
