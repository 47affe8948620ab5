//! The real Collector as producer, with the configuration of `docs/operators/kafka.md`.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use spanmill_integration::collector::Collector;
use spanmill_integration::eventually;
use spanmill_integration::kafka::Kafka;
use spanmill_integration::traces::{Traces, post};

use crate::kafka::single_reader::{finish, reader, skipped};

const GUIDE: &str = include_str!("../../../../docs/operators/kafka.md");

#[tokio::test]
async fn the_collector_of_the_guide_keeps_all_spans_and_their_tenants() -> anyhow::Result<()> {
    let kafka = Kafka::start().await?;
    // The first request is too large for one record.
    for (encoding, codec, count) in [
        ("otlp_proto", "snappy", 30_000),
        ("otlp_json", "gzip", 10),
        ("jaeger_proto", "lz4", 10),
        ("jaeger_json", "zstd", 10),
        ("zipkin_proto", "none", 10),
        ("zipkin_json", "snappy", 10),
    ] {
        let exporter =
            json!({"traces": {"encoding": encoding}, "producer": {"compression": codec}});
        let collector = start(&kafka, encoding, json!({"exporters": {"kafka": exporter}})).await?;
        let spanmill = reader(&kafka.brokers(), encoding, &format!("encoding: {encoding}"))
            .start()
            .await?;
        send(&collector, "a", count).await?;
        send(&collector, "b", 3).await?;
        eventually(encoding, || async {
            let labels = [
                ("service", "shop"),
                ("span_kind", "SPAN_KIND_SERVER"),
                ("status_code", "STATUS_CODE_ERROR"),
            ];
            let series = spanmill.generated("b").await?;
            ensure!(series.sum("traces_spanmetrics_latency_sum", &labels) == 0.5);
            Ok(())
        })
        .await?;
        finish(spanmill, &[("a", count), ("b", 3)]).await?;
        collector.stop().await?;
    }
    default_batches_lose_the_tenant(&kafka).await?;
    kafka.finish().await
}

/// The Collector's defaults allow 1,000 tenants, and as many batches in its queue.
#[tokio::test]
async fn the_collector_of_the_guide_takes_more_than_a_thousand_tenants() -> anyhow::Result<()> {
    const TENANTS: u32 = 1_200;
    let kafka = Kafka::start().await?;
    // Records without a tenant are counted as skipped, which spares spanmill as many instances.
    let changes = json!({
        "exporters": {"kafka": {"include_metadata_keys": [], "sending_queue": {"queue_size": 5}}},
    });
    let collector = start(&kafka, "many", changes).await?;
    let spanmill = reader(&kafka.brokers(), "many", "").start().await?;
    for tenant in 0..TENANTS {
        send(&collector, &format!("tenant-{tenant}"), 2).await?;
    }
    skipped(&spanmill, "no_tenant", TENANTS).await?;
    collector.stop().await?;
    spanmill.finish(&[]).await?;
    kafka.finish().await
}

async fn default_batches_lose_the_tenant(kafka: &Kafka) -> anyhow::Result<()> {
    let collector = start(
        kafka,
        "mixed",
        json!({"processors": {"batch": {"metadata_keys": []}}}),
    )
    .await?;
    let spanmill = reader(&kafka.brokers(), "mixed", "").start().await?;
    send(&collector, "a", 3).await?;
    skipped(&spanmill, "no_tenant", 1).await?;
    collector.stop().await?;
    spanmill.finish(&[]).await
}

async fn start(kafka: &Kafka, topic: &str, changes: Value) -> anyhow::Result<Collector> {
    kafka.create_topic(topic, 2, 1, &[]).await?;
    let mut examples = GUIDE
        .split("```")
        .filter_map(|block| block.strip_prefix("yaml\n"));
    let example = examples
        .find(|example| example.starts_with("exporters:"))
        .context("no example")?;
    let address =
        json!({"exporters": {"kafka": {"brokers": [kafka.brokers()], "traces": {"topic": topic}}}});
    Collector::start([serde_saphyr::from_str(example)?, address, changes]).await
}

async fn send(collector: &Collector, tenant: &str, count: u64) -> anyhow::Result<()> {
    let traces = Traces::of_service("shop").spans("pay", count, Duration::from_millis(250), 1);
    let response = post(
        &collector.otlp_http(),
        &traces.with_errors(2).request(),
        Some(tenant),
    )
    .await?;
    response.accepted().map(drop)
}
