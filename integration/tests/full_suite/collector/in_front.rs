//! Every span that a Collector exports to spanmill counts once.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Map, Value, json};
use spanmill_integration::collector::Collector;
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{Spanmill, eventually};

use super::spans;

/// Returns the name and settings of an exporter that sends as a tenant.
fn exporter(
    spanmill: &Spanmill,
    protocol: &str,
    compression: &str,
    tenant: &str,
) -> (String, Value) {
    let (key, url) = if protocol == "grpc" {
        ("endpoint", spanmill.otlp_grpc())
    } else {
        ("traces_endpoint", spanmill.otlp_http())
    };
    let mut settings = json!({
        key: url,
        "tls": {"insecure": true},
        "compression": compression,
        "headers": {"X-Scope-OrgID": tenant},
        "timeout": "60s",
        "retry_on_failure": {"initial_interval": "100ms", "max_interval": "500ms"},
    });
    if protocol == "grpc" {
        return (format!("otlp_grpc/{tenant}"), settings);
    }
    settings
        .as_object_mut()
        .unwrap()
        .insert("encoding".to_owned(), protocol.into());
    (format!("otlp_http/{tenant}"), settings)
}

async fn start(
    processors: Value,
    exporters: impl IntoIterator<Item = (String, Value)>,
) -> anyhow::Result<Collector> {
    let exporters = Map::from_iter(exporters);
    let traces = json!({
        "receivers": ["otlp"],
        "processors": Vec::from_iter(processors.as_object().unwrap().keys()),
        "exporters": Vec::from_iter(exporters.keys()),
    });
    Collector::start([json!({
        "processors": processors,
        "exporters": exporters,
        "service": {"pipelines": {"traces": traces}},
    })])
    .await
}

async fn send(
    collector: &Collector,
    name: &str,
    count: u64,
    first_trace: u64,
) -> anyhow::Result<()> {
    let traces =
        Traces::of_service("shop").spans(name, count, Duration::from_millis(5), first_trace);
    post(&collector.otlp_http(), &traces.request(), None)
        .await?
        .accepted()
        .map(drop)
}

async fn counted(spanmill: &Spanmill, calls: &[(&str, u64)]) -> anyhow::Result<()> {
    eventually("all calls", || spanmill.check_scraped(calls)).await
}

#[tokio::test]
async fn every_protocol_and_compression_counts_once_across_a_restart() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder()
        .config("multitenancy_enabled: true")
        .start()
        .await?;
    let (mut tenants, mut exporters) = (Vec::new(), Vec::new());
    for (protocol, compressions) in [
        ("grpc", "none gzip snappy zstd"),
        ("proto", "none gzip zlib deflate snappy zstd lz4"),
        ("json", "none gzip"),
    ] {
        for compression in compressions.split(' ') {
            let tenant = format!("{protocol}-{compression}");
            exporters.push(exporter(&spanmill, protocol, compression, &tenant));
            tenants.push(tenant);
        }
    }
    let each = |calls| Vec::from_iter(tenants.iter().map(|tenant| (tenant.as_str(), calls)));
    let collector = start(json!({}), exporters).await?;
    send(&collector, "GET", 100, 1).await?;
    counted(&spanmill, &each(100)).await?;

    let stopped = spanmill.stop_for_now().await?;
    send(&collector, "GET", 50, 1000).await?;
    eventually("a failed export", || async {
        ensure!(collector.log().contains("Will retry"));
        Ok(())
    })
    .await?;
    let spanmill = stopped.start().await?;
    counted(&spanmill, &each(150)).await?;
    collector.stop().await?;
    spanmill.finish_restarted(150 * tenants.len() as u64).await
}

#[tokio::test]
async fn default_batch_above_four_mebibytes_counts() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().start().await?;
    let collector = start(
        json!({"batch": {}}),
        [exporter(&spanmill, "grpc", "gzip", SINGLE_TENANT)],
    )
    .await?;
    send(&collector, &"x".repeat(600), 8192, 1).await?;
    counted(&spanmill, &[(SINGLE_TENANT, 8192)]).await?;
    collector.stop().await?;
    spanmill.finish(&[(SINGLE_TENANT, 8192)]).await
}

#[tokio::test]
async fn spans_that_the_probabilistic_sampler_keeps_count_for_the_others() -> anyhow::Result<()> {
    let config =
        "metrics_generator: {processor: {span_metrics: {enable_tracestate_span_multiplier: true}}}";
    let spanmill = Spanmill::builder().config(config).start().await?;
    let sampler = json!({"probabilistic_sampler": {"sampling_percentage": 25}});
    let collector = start(
        sampler,
        [exporter(&spanmill, "grpc", "gzip", SINGLE_TENANT)],
    )
    .await?;
    send(&collector, "GET", 1000, 1).await?;
    eventually("four calls for each span", || async {
        let kept: u64 = spanmill.ledger().await?.calls().values().sum();
        ensure!((200..300).contains(&kept), "{kept} spans");
        spanmill.check_scraped(&[(SINGLE_TENANT, 4 * kept)]).await
    })
    .await?;
    collector.stop().await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn spans_that_tail_sampling_delays_count_by_default() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().start().await?;
    let errors = json!({"name": "errors", "type": "status_code", "status_code": {"status_codes": ["ERROR"]}});
    let sampler = json!({"tail_sampling": {"decision_wait": "1s", "policies": [errors]}});
    let collector = start(
        sampler,
        [exporter(&spanmill, "grpc", "gzip", SINGLE_TENANT)],
    )
    .await?;
    // The age stands for the sampler's default wait of 30 s and the clients' batching.
    spans::send(
        &collector.otlp_http(),
        &spans::request("shop", Duration::from_secs(40))?,
    )
    .await?;
    // One trace has an error.
    counted(&spanmill, &[(SINGLE_TENANT, 3)]).await?;
    collector.stop().await?;
    spanmill.finish(&[(SINGLE_TENANT, 3)]).await
}
