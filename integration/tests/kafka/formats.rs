//! Codecs, encodings, sources of the tenant, and records that are skipped.

use anyhow::{Context as _, ensure};
use spanmill_integration::kafka::{Kafka, Producer, Record};
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::{Spanmill, eventually};

use super::single_reader::{finish, reader, skipped, spans};

/// A directory with one span of 2023 in each encoding.
const SAMPLES: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../pkg/addons/kafka/kafka/fuzz/corpus/record"
);

/// The cases share a broker, because its start takes most of their CPU time.
#[tokio::test]
async fn each_record_counts_for_its_tenant_or_is_skipped_with_a_reason() -> anyhow::Result<()> {
    let kafka = Kafka::start().await?;
    let producer = kafka.producer(&[])?;
    tokio::try_join!(
        codecs(&kafka),
        encodings(&kafka, &producer),
        tenant_sources(&kafka, &producer),
        bad_records(&kafka, &producer),
        ingest_of_tempo(&kafka, &producer),
    )?;
    kafka.finish().await
}

async fn codecs(kafka: &Kafka) -> anyhow::Result<()> {
    let codecs = ["none", "gzip", "snappy", "lz4", "zstd"];
    kafka.create_topic("codecs", 2, 1, &[]).await?;
    // Java frames Snappy in its own way.
    kafka
        .create_topic("codecs-java", 1, 1, &[("compression.type", "snappy")])
        .await?;
    for codec in codecs {
        let records =
            ["codecs", "codecs-java"].map(|topic| Record::new(topic, spans(100)).tenant(codec));
        kafka
            .producer(&[("compression.type", codec)])?
            .send_all(records)
            .await?;
    }
    let spanmill = reader(&kafka.brokers(), "^codecs", "").start().await?;
    finish(spanmill, &codecs.map(|codec| (codec, 200))).await
}

async fn encodings(kafka: &Kafka, producer: &Producer) -> anyhow::Result<()> {
    for encoding in [
        "otlp_proto",
        "otlp_json",
        "jaeger_proto",
        "jaeger_json",
        "zipkin_proto",
        "zipkin_json",
        "tempo",
    ] {
        kafka.create_topic(encoding, 1, 1, &[]).await?;
        let values = [
            b"{\"not\": 1}".to_vec(),
            std::fs::read(format!("{SAMPLES}/{encoding}"))?,
        ];
        producer
            .send_all(values.map(|value| Record::new(encoding, value).tenant("a").key("a")))
            .await?;
        let spanmill = reader(&kafka.brokers(), encoding, &format!("encoding: {encoding}"))
            .config("metrics_generator: {metrics_ingestion_time_range_slack: 400000h}")
            .start()
            .await?;
        eventually(encoding, || async {
            let labels = [
                ("service", "shop"),
                ("span_name", "pay"),
                ("span_kind", "SPAN_KIND_SERVER"),
            ];
            let series = spanmill.generated("a").await?;
            ensure!(series.sum("traces_spanmetrics_latency_sum", &labels) == 1.5);
            Ok(())
        })
        .await?;
        skipped(&spanmill, "invalid", 1).await.context(encoding)?;
        finish(spanmill, &[("a", 1)]).await?;
    }
    Ok(())
}

async fn tenant_sources(kafka: &Kafka, producer: &Producer) -> anyhow::Result<()> {
    for topic in ["team-red", "team-test"] {
        kafka.create_topic(topic, 1, 1, &[]).await?;
        let named = Record::new(topic, spans(1))
            .key("blue")
            .header("TEAM", " green ");
        producer
            .send_all([Record::new(topic, spans(2)), named])
            .await?;
    }
    for (tenant, calls) in [
        ("header: Team, id: rest", &[("green", 1), ("rest", 2)][..]),
        ("from: key", &[("blue", 1)]),
        ("from: topic, topic_prefix: team-", &[("red", 3)]),
        ("from: setting, id: all", &[("all", 3)]),
    ] {
        let settings = format!("tenant: {{{tenant}}}, traces: {{exclude_topics: [test]}}");
        let spanmill = reader(&kafka.brokers(), "^team-", &settings)
            .start()
            .await?;
        finish(spanmill, calls).await.context(tenant)?;
    }
    let single = reader(&kafka.brokers(), "team-red", "").config("multitenancy_enabled: false");
    finish(single.start().await?, &[(SINGLE_TENANT, 3)]).await
}

async fn bad_records(kafka: &Kafka, producer: &Producer) -> anyhow::Result<()> {
    kafka.create_topic("bad", 1, 1, &[]).await?;
    let record = |value| Record::new("bad", value);
    let mut truncated = spans(3);
    truncated.pop();
    let records = [
        record(spans(1)).tenant("a"),
        record(truncated).tenant("a"),
        record(spans(50_000)).tenant("a"),
        Record::without_value("bad").tenant("a"),
        record(spans(1)),
        record(spans(1)).tenant("a/b"),
        record(spans(1)).tenant("a").tenant("b"),
        // This record is larger than a fetch.
        record(spans(25_000)).tenant("a"),
    ];
    producer.send_all(records).await?;
    let spanmill = reader(&kafka.brokers(), "bad", "max_record_bytes: 2MB")
        .start()
        .await?;
    for (reason, count) in [
        ("invalid", 1),
        ("too_large", 1),
        ("no_value", 1),
        ("no_tenant", 3),
    ] {
        skipped(&spanmill, reason, count).await?;
    }
    spanmill.logged("metadata_keys").await?;
    finish(spanmill, &[("a", 25_001)]).await
}

async fn ingest_of_tempo(kafka: &Kafka, producer: &Producer) -> anyhow::Result<()> {
    kafka.create_topic("ingest", 3, 1, &[]).await?;
    let mut traces = Vec::new();
    prost::encoding::bytes::encode_repeated(2, &[spans(2), spans(3)], &mut traces);
    let mut without_metrics = traces.clone();
    prost::encoding::bool::encode(5, &true, &mut without_metrics);
    producer
        .send_all(
            [without_metrics, spans(1), traces].map(|value| Record::new("ingest", value).key("a")),
        )
        .await?;
    let ingest = format!(
        "ingest: {{kafka: {{address: '{}', topic: ingest}}}}",
        kafka.brokers()
    );
    let spanmill = Spanmill::builder()
        .config("multitenancy_enabled: true")
        .config(&ingest)
        .start()
        .await?;
    skipped(&spanmill, "skip_metrics", 1).await?;
    skipped(&spanmill, "invalid", 1).await?;
    finish(spanmill, &[("a", 5)]).await
}
