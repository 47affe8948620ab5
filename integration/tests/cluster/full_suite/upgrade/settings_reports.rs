//! Finds reports of differing settings. During an upgrade they are false: all nodes have the same configuration, but
//! each version has its own defaults and digests.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use spanmill_integration::binaries::binary;
use spanmill_integration::http::client;
use spanmill_integration::{ClusterConfig, Network, Node, Target, eventually};
use tokio::process::Command;

use crate::cluster::harness::Cluster;

/// The setting with which a difference reaches the metric and the log within [`REPORT_DELAY`].
pub(super) const QUICK_REPORTS: &str = "overrides: {per_tenant_override_period: 1s}";
/// Two reload periods, and two updates of the digest.
pub(super) const REPORT_DELAY: Duration = Duration::from_secs(4);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The pages that can report a difference. `/metrics` has the metric of the alert `SpanmillSettingsDiffer`.
const PAGES: [&str; 4] = [
    "/metrics",
    "/ring",
    "/status/overrides",
    "/api/v1/attention",
];

/// Returns the line of a page or a log that reports a difference.
fn report_in(text: &str) -> Option<&str> {
    text.lines().find(|line| {
        let members = line.strip_prefix("spanmill_ring_members_with_other_settings ");
        members.is_some_and(|members| members != "0")
            || line.contains("tenant settings differ between")
            || line.contains("another version of the settings")
            || line.contains("members have other tenant settings")
    })
}

fn urls(node: &Node) -> [String; 4] {
    PAGES.map(|page| node.api(page))
}

/// Returns a page with any status, because releases lack some pages.
async fn page(url: &str) -> anyhow::Result<String> {
    Ok(client().get(url).send().await?.text().await?)
}

async fn ring_command(node: &Node) -> anyhow::Result<String> {
    let mut command = Command::new(binary("spanmillctl")?);
    command.args(["ring", "--url", &node.api("")]);
    let output = command.output().await?;
    ensure!(!output.stdout.is_empty(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns a future that reads the pages of all nodes until one reports a difference, and then fails.
pub(super) fn watch(cluster: &Cluster) -> impl Future<Output = anyhow::Error> + use<> {
    let nodes = cluster.distributors.iter().chain(&cluster.generators);
    let urls: Vec<_> = nodes.flat_map(urls).collect();
    async move {
        loop {
            for url in &urls {
                // A node does not respond while it restarts.
                let text = page(url).await.unwrap_or_default();
                if let Some(report) = report_in(&text) {
                    return anyhow::anyhow!("false report in {url}: {report}");
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Waits until `spanmillctl ring` shows a node with a version. Then checks that this command, the pages and the logs
/// report no difference. A log also has reports that began and ended between two rounds of [`watch`].
pub(super) async fn check(cluster: &Cluster, name: &str, version: &str) -> anyhow::Result<()> {
    let distributor = cluster.distributors.first().context("no distributor")?;
    let ring = eventually("the version in `spanmillctl ring`", || async {
        let ring = ring_command(distributor).await?;
        let mut rows = ring.lines().filter(|line| line.starts_with(name));
        let has_version = |row: &str| row.split_whitespace().any(|cell| cell == version);
        ensure!(rows.any(has_version), "{name} is not {version}:\n{ring}");
        Ok(ring)
    })
    .await?;
    let mut texts = vec![("`spanmillctl ring`".to_owned(), ring)];
    for node in cluster.distributors.iter().chain(&cluster.generators) {
        texts.push((format!("the log of {}", node.host().name()), node.log()));
        for url in urls(node) {
            let text = eventually(&url, || page(&url)).await?;
            texts.push((url, text));
        }
    }
    for (place, text) in texts {
        if let Some(report) = report_in(&text) {
            bail!("false report in {place}: {report}");
        }
    }
    Ok(())
}

/// Without this test, a changed wording would hide false reports from the others.
#[test]
fn a_true_report_is_found_in_every_place() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [g1, g2] = network.add_hosts(["g1", "g2"])?;
        let config = ClusterConfig::seeded_by(&[&g1]).with(QUICK_REPORTS)?;
        let mut g1 = Node::start(g1, Target::Generator, &config).await?;
        let limit = "overrides: {defaults: {metrics_generator: {max_active_series: 7}}}";
        let mut g2 = Node::start(g2, Target::Generator, &config.with(limit)?).await?;
        eventually("a report in every place", || async {
            let mut texts = vec![g1.log(), ring_command(&g1).await?];
            for url in urls(&g1) {
                texts.push(page(&url).await?);
            }
            let without = texts.iter().find(|text| report_in(text).is_none());
            ensure!(without.is_none(), "{without:?}");
            Ok(())
        })
        .await?;
        g2.stop().await?;
        g1.stop().await.map(drop)
    })
}
