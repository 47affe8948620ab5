//! Nodes with a wrong clock, key, address or settings, crash loops and dropped IP fragments do no harm.

#![allow(clippy::indexing_slicing, reason = "a test fails by panicking")]

mod crash_loop;
mod differing_settings;
mod fragments;
mod full_stop;
mod two_clusters;
mod wrong_clock;
mod wrong_key;

use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::client;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{ClusterConfig, Host, Node, Target, eventually};
use tokio::process::Command;

const KEY: &str = "memberlist: {secret_keys: [AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=]}";
/// The number of spans in a request, each of its own trace.
const SPANS: u64 = 100;

/// Creates a distributor, a generator, a querier or a node with both roles, by the first letter of its name.
fn node(host: Host, config: &ClusterConfig) -> anyhow::Result<Node> {
    let target = match host.name().chars().next() {
        Some('d') => Target::Distributor,
        Some('g') => Target::Generator,
        Some('q') => Target::Querier,
        _ => Target::All,
    };
    Node::new(host, target, config)
}

/// Starts nodes at the same time, and waits until all are ready.
async fn start<const N: usize>(mut nodes: [&mut Node; N]) -> anyhow::Result<()> {
    for node in &mut nodes {
        node.begin()?;
    }
    for node in nodes {
        node.ready().await?;
    }
    Ok(())
}

async fn stop<const N: usize>(mut nodes: [Node; N]) -> anyhow::Result<()> {
    futures_util::future::try_join_all(nodes.iter_mut().map(Node::stop)).await?;
    Ok(())
}

/// Sends a request with the spans of an operation, until it is accepted.
async fn push(node: &Node, round: u64, operation: &str) -> anyhow::Result<()> {
    let traces =
        Traces::of_service("shop").spans(operation, SPANS, Duration::from_millis(3), round * SPANS);
    let request = traces.request();
    eventually("the spans to be accepted", || async {
        post(&node.otlp_http(), &request, None)
            .await?
            .accepted()
            .map(drop)
    })
    .await
}

/// Waits until a node sees this many active generators.
async fn sees_generators(node: &Node, generators: usize) -> anyhow::Result<()> {
    eventually("the generators", || async {
        let ring = node.ring().await?;
        let members = ring["members"].as_array().into_iter().flatten();
        let active = members.filter(|member| member["state"] == "active" && member["tokens"] != 0);
        ensure!(active.count() == generators, "{ring:#}");
        Ok(())
    })
    .await
}

async fn is_not_ready(node: &Node, reason: &str) -> anyhow::Result<()> {
    eventually(reason, || async {
        let response = client().get(node.api("/ready")).send().await?;
        let (status, text) = (response.status(), response.text().await?);
        ensure!(status == 503 && text.contains(reason), "{status}: {text}");
        Ok(())
    })
    .await
}

async fn logs(node: &Node, text: &str) -> anyhow::Result<()> {
    eventually(text, || async {
        ensure!(
            node.log().contains(text),
            "not in the log of {}",
            node.host().name()
        );
        Ok(())
    })
    .await
}

/// Waits until a command of spanmillctl prints a text.
async fn shows(node: &Node, command: &str, text: &str) -> anyhow::Result<()> {
    eventually(text, || async {
        let mut program = Command::new(binary("spanmillctl")?);
        let output = program
            .args([command, "--url", &node.api("")])
            .output()
            .await?;
        ensure!(
            String::from_utf8_lossy(&output.stdout).contains(text),
            "{output:?}"
        );
        Ok(())
    })
    .await
}

async fn has_metric(node: &Node, name: &str, holds: impl Fn(f64) -> bool) -> anyhow::Result<()> {
    eventually(name, || async {
        let value = node.metrics().await?.sum(name, &[]);
        ensure!(holds(value), "{value}");
        Ok(())
    })
    .await
}
