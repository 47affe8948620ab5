//! Removing a generator: its log says truly whether data is left on its disk.

use std::time::Duration;

use anyhow::ensure;
use reqwest::Method;
use serde_json::Value;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::remote_write_sink::SinkResponse;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Network, Node, eventually};

use super::destination_outage::{has_spans, start_prometheus};
use super::harness::{Cluster, HOME_G1};

const NOTHING_LEFT: &str = "no data of this generator is left";
const LOCAL_BLOCKS: &str =
    "overrides: {defaults: {metrics_generator: {processors: [span-metrics, local-blocks]}}}";

/// Reads, sets or cancels `prepare-downscale` of a node, depending on the method.
pub(super) async fn prepare_downscale(node: &Node, method: Method) -> anyhow::Result<String> {
    let page = node.admin("/generator/prepare-downscale");
    let response = text_of(client().request(method, page)).await?;
    Ok(response.trim().to_owned())
}

/// Sends 100 spans, each of its own trace.
pub(super) async fn push(node: &Node, tenant: Option<&str>, round: u64) -> anyhow::Result<()> {
    let traces =
        Traces::of_service("shop").spans("pay", 100, Duration::from_millis(3), round * 100);
    post(&node.otlp_http(), &traces.request(), tenant)
        .await?
        .accepted()
        .map(drop)
}

/// Starts a cluster in which g1 is the home and has 100 spans.
async fn start(network: &mut Network, layers: &[&str]) -> anyhow::Result<Cluster> {
    let cluster = Cluster::start_configured(network, &binary("spanmill")?, |config| {
        let config = config.with_automatic_size().with(HOME_G1)?;
        layers
            .iter()
            .try_fold(config, |config, layer| config.with(layer))
    })
    .await?;
    push(&cluster.distributors[0], None, 1).await?;
    cluster.wait_for_home("g1").await?;
    Ok(cluster)
}

/// Removes a generator. Checks that its log has these warnings, and says that no data is left only without any.
async fn remove(node: &mut Node, warnings: &[&str]) -> anyhow::Result<()> {
    ensure!(prepare_downscale(node, Method::POST).await? == "set");
    let log = node.stop().await?;
    ensure!(
        warnings.iter().all(|warning| log.contains(warning)),
        "{log}"
    );
    ensure!(log.contains(NOTHING_LEFT) == warnings.is_empty(), "{log}");
    Ok(())
}

async fn has_backlog(home: &Node) -> anyhow::Result<()> {
    eventually("a backlog", || async {
        ensure!(
            home.metrics()
                .await?
                .sum("spanmill_remote_write_samples_pending", &[])
                > 0.0
        );
        Ok(())
    })
    .await
}

async fn delete_tenant(node: &Node) -> anyhow::Result<()> {
    let request = client().post(node.admin("/api/v1/tenants/single-tenant/delete"));
    let request = request.header("content-type", "application/json");
    text_of(request.body(r#"{"tenant": "single-tenant"}"#))
        .await
        .map(drop)
}

/// Waits until a search finds this number of traces.
pub(super) async fn finds_traces(node: &Node, tenant: &str, traces: usize) -> anyhow::Result<()> {
    eventually("the traces in a search", || async {
        let request = client().get(node.api("/api/search?q=%7B%7D&limit=1000"));
        let found: Value =
            serde_json::from_str(&text_of(request.header("x-scope-orgid", tenant)).await?)?;
        let found = found["traces"].as_array().map_or(0, Vec::len);
        ensure!(found == traces, "{found} of {traces}");
        Ok(())
    })
    .await
}

#[test]
fn spans_without_a_bucket_are_reported_and_stay_in_queries_as_the_log_advises() -> anyhow::Result<()>
{
    Network::run(async |mut network| {
        let mut cluster = start(&mut network, &[LOCAL_BLOCKS]).await?;
        let home = &mut cluster.generators[0];
        remove(home, &["recent spans are only on this disk", "spans=100"]).await?;
        home.begin()?;
        home.ready().await?;
        text_of(client().post(home.admin("/generator/read-only"))).await?;
        cluster.wait_for_generators(2).await?;
        finds_traces(&cluster.distributors[0], "single-tenant", 100).await?;
        remove(&mut cluster.generators[1], &[]).await
    })
}

#[test]
fn spans_are_left_despite_a_bucket_until_their_tenant_uses_it() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let bucket = tempfile::tempdir()?;
        let storage = format!(
            "storage: {{recent_spans: {{local: {{path: {:?}}}}}}}",
            bucket.path()
        );
        let mut cluster = start(&mut network, &[LOCAL_BLOCKS, &storage]).await?;
        let home = &mut cluster.generators[0];
        remove(home, &["recent spans are only on this disk", "spans=100"]).await?;
        let flushes = "overrides: {defaults: {metrics_generator: {processor: {local_blocks: {flush_to_storage: true}}}}}";
        home.set_config(&cluster.config.clone().with(flushes)?)?;
        home.begin()?;
        home.ready().await?;
        remove(home, &[]).await
    })
}

#[test]
fn counts_without_a_majority_are_reported_and_delivered_as_the_log_advises() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let (prometheus, destination) = start_prometheus(&network).await?;
        // On a slow machine, fallback series could take these counts.
        let waits = "overrides: {defaults: {metrics_generator: {fallback_series: false}}}";
        let mut cluster = start(&mut network, &[&destination, waits]).await?;
        has_spans(&prometheus, 100).await?;
        for generator in &mut cluster.generators[1..] {
            generator.kill().await?;
        }
        let home = &mut cluster.generators[0];
        eventually("the home to lose its majority", || async {
            ensure!(home.log().contains("reaches no majority"));
            Ok(())
        })
        .await?;
        for round in 2..=4 {
            // The home takes no spans until gossip shows that the others are dead.
            eventually("a push", || push(&cluster.distributors[0], None, round)).await?;
        }
        remove(
            home,
            &["no home has confirmed the last counts", "spans=300"],
        )
        .await?;
        cluster.generators.iter_mut().try_for_each(Node::begin)?;
        // The counters start at 0, because the majority has crashed.
        has_spans(&prometheus, 300).await
    })
}

#[test]
fn own_settings_and_deletions_that_one_generator_has_are_reported() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let own_settings = "overrides: {user_configurable_overrides: {enabled: true}}";
        let mut cluster = start(&mut network, &[own_settings]).await?;
        let home = &mut cluster.generators[0];
        let request = client()
            .post(home.api("/api/overrides"))
            .header("if-match", "0");
        text_of(request.body(r#"{"metrics_generator": {"collection_interval": "30s"}}"#)).await?;
        remove(home, &["own settings are stored in this data directory"]).await?;
        // Without node authentication, other nodes do not follow.
        delete_tenant(&cluster.generators[1]).await?;
        remove(&mut cluster.generators[1], &["deletions of tenants"]).await
    })
}

#[test]
fn deletion_that_other_generators_have_is_not_reported() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let token = "node_authentication: {token: token-of-the-cluster}";
        let mut cluster = start(&mut network, &[token, LOCAL_BLOCKS]).await?;
        delete_tenant(&cluster.generators[0]).await?;
        remove(&mut cluster.generators[0], &[]).await
    })
}

#[test]
fn samples_that_the_next_home_rejects_stay_on_disk_and_are_reported() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = start(&mut network, &[]).await?;
        let no_destination = cluster
            .config
            .clone()
            .with("metrics_generator: {storage: {remote_write: []}}")?;
        for node in &mut cluster.generators[1..] {
            node.set_config(&no_destination)?;
            node.restart().await?;
        }
        cluster.wait_for_generators(3).await?;
        cluster.wait_for_home("g1").await?;
        cluster
            .sink
            .always_respond(Some(SinkResponse::status(503)?));
        push(&cluster.distributors[0], None, 2).await?;
        let home = &mut cluster.generators[0];
        has_backlog(home).await?;
        remove(
            home,
            &[
                "the tenant has no destination here",
                "samples are only on this disk",
            ],
        )
        .await?;
        cluster.sink.always_respond(None);
        home.begin()?;
        home.ready().await?;
        ensure!(
            home.log().contains("samples of an earlier process"),
            "{}",
            home.log()
        );
        cluster.counts(200).await?;
        remove(&mut cluster.generators[0], &[]).await
    })
}

#[test]
fn samples_of_a_request_that_hangs_move_to_the_next_home() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = start(&mut network, &[]).await?;
        cluster.counts(100).await?;
        let port = reqwest::Url::parse(&cluster.sink.url())?.port().unwrap();
        let home = &mut cluster.generators[0];
        network.drop(
            "destination",
            &format!("ip saddr {} tcp dport {port}", home.host().address()),
        )?;
        push(&cluster.distributors[0], None, 2).await?;
        has_backlog(home).await?;
        ensure!(prepare_downscale(home, Method::POST).await? == "set");
        let log = home.stop().await?;
        ensure!(
            log.contains("handed undelivered samples over") && log.contains(NOTHING_LEFT),
            "{log}"
        );
        cluster.counts(200).await
    })
}
