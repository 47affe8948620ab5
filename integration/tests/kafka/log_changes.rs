//! Each record counts once while a log has gaps, loses records, gets partitions or is replaced.

use std::time::Duration;

use anyhow::ensure;
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions};
use rdkafka::consumer::{Consumer as _, StreamConsumer};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use spanmill_integration::binaries::binary;
use spanmill_integration::eventually;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::kafka::Kafka;
use tokio::process::Command;

use super::single_reader::{problem, skipped};
use super::traffic::{TOPIC, Traffic, metric};

const NOW: Duration = Duration::ZERO;

fn first_partition_at(offset: i64) -> TopicPartitionList {
    TopicPartitionList::from_iter([(TOPIC.to_owned(), 0, Offset::Offset(offset))])
}

#[tokio::test]
async fn transactions_compaction_and_crashes_change_no_count() -> anyhow::Result<()> {
    let (mut kafka, traffic) = tokio::try_join!(Kafka::start(), Traffic::start(1))?;
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1000"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    kafka.create_topic(TOPIC, 1, 1, &compacted).await?;
    let (producer, transactions) = (
        kafka.producer(&[])?,
        kafka.transactional_producer("test").await?,
    );
    producer.send_all(traffic.calls("a", 5)).await?;
    let twice = traffic.calls("a", 5);
    producer.send_all([twice.clone(), twice].concat()).await?;
    eventually("the compaction of the offsets 10 to 19", || async {
        // Only a new record closes a segment.
        producer.send_all(traffic.calls("a", 1)).await?;
        let consumer: StreamConsumer = kafka.client_config().set("group.id", "test").create()?;
        consumer.assign(&first_partition_at(10))?;
        ensure!(consumer.recv().await?.offset() == 20);
        Ok(())
    })
    .await?;

    let mut spanmill = traffic.reader(&kafka, "{}").await?;
    for _ in 0..2 {
        transactions.begin()?;
        transactions.send_all(traffic.calls("a", 20)).await?;
        transactions.commit().await?;
        transactions.begin()?;
        transactions
            .send_all(traffic.void_calls("a", 7, NOW))
            .await?;
        transactions.abort().await?;
        metric(&spanmill, "records_total", |records| records >= 40.0).await?;
        spanmill = spanmill.kill().await?.start().await?;
    }
    traffic.check().await?;

    transactions.begin()?;
    transactions
        .send_all(traffic.void_calls("a", 3, NOW))
        .await?;
    producer.send_all(traffic.calls("a", 2)).await?;
    metric(&spanmill, "lag_records", |records| records == 10.0).await?;
    metric(&spanmill, "lag_seconds", |seconds| seconds >= 4.0).await?;
    transactions.abort().await?;
    metric(&spanmill, "uncommitted_records", |records| records == 0.0).await?;

    kafka.kill(1).await?;
    problem(&spanmill, "connection", &kafka.brokers()).await?;
    metric(&spanmill, "lag_seconds", |seconds| seconds >= 7.0).await?;
    eventually("the silent broker on the attention page", || async {
        let page = text_of(client().get(spanmill.admin("/attention"))).await?;
        ensure!(
            page.contains(&kafka.brokers()) && page.contains("an answer of its leader"),
            "{page}"
        );
        Ok(())
    })
    .await?;
    kafka.restart(1).await?;
    // The partition has a new epoch and no new record.
    metric(&spanmill, "lag_seconds", |seconds| seconds < 3.0).await?;
    producer.send_all(traffic.calls("a", 10)).await?;
    skipped(&spanmill, "retention", 0).await?;
    traffic.check().await?;
    traffic.check_usage(&spanmill).await?;
    traffic.finish(spanmill).await?;
    kafka.finish().await
}

#[tokio::test]
async fn a_topic_that_is_created_again_is_read_once_from_its_start() -> anyhow::Result<()> {
    let (kafka, traffic) = tokio::try_join!(Kafka::start(), Traffic::start(2))?;
    kafka.create_topic(TOPIC, 2, 1, &[]).await?;
    // The long wait keeps the partitions fetching until the process is frozen.
    let more = "distributor: {receivers: {kafka: {initial_offset: latest, max_fetch_wait: 3s, traces: {topics: ['^otlp_.*']}}}}";
    let spanmill = traffic.reader(&kafka, more).await?;
    kafka
        .producer(&[])?
        .send_all(traffic.calls("a", 10))
        .await?;
    for calls in [30, 90] {
        traffic.check().await?;
        spanmill.signal("STOP").await?;
        kafka.delete_topic(TOPIC).await?;
        kafka.create_topic(TOPIC, 2, 1, &[]).await?;
        kafka
            .producer(&[])?
            .send_all(traffic.calls("a", calls))
            .await?;
        spanmill.signal("CONT").await?;
    }
    traffic.finish(spanmill).await?;
    kafka.finish().await
}

#[tokio::test]
async fn a_restart_reads_new_partitions_and_accounts_for_each_skipped_record() -> anyhow::Result<()>
{
    let (kafka, mut traffic) = tokio::try_join!(Kafka::start(), Traffic::start(1))?;
    kafka.create_topic(TOPIC, 1, 1, &[]).await?;
    let (producer, admin): (_, AdminClient<_>) =
        (kafka.producer(&[])?, kafka.client_config().create()?);
    producer.send_all(traffic.void_calls("a", 5, NOW)).await?;
    let spanmill = traffic
        .reader(
            &kafka,
            "distributor: {receivers: {kafka: {initial_offset: latest}}}\noverrides: {operator_api: {enabled: true}}",
        )
        .await?;
    metric(&spanmill, "partitions", |partitions| partitions == 1.0).await?;
    let mut delete = Command::new(binary("spanmillctl")?);
    let deleted = delete
        .args([
            "tenant",
            "delete",
            "gone",
            "--yes",
            "--url",
            &spanmill.admin(""),
        ])
        .output()
        .await?;
    ensure!(deleted.status.success(), "{deleted:?}");
    let suspend = client().post(spanmill.admin("/api/v1/tenants/paused/suspend"));
    text_of(
        suspend
            .header("Content-Type", "application/json")
            .body("{}"),
    )
    .await?;
    eventually("the first commit", || async {
        ensure!(kafka.committed("spanmill", TOPIC, 0).await? == Some(10));
        Ok(())
    })
    .await?;
    ensure!(
        spanmill
            .log()
            .contains("topic that has already had records")
    );
    let stopped = spanmill.stop_for_now().await?;

    producer.send_all(traffic.void_calls("a", 3, NOW)).await?;
    admin
        .delete_records(&first_partition_at(16), &AdminOptions::new())
        .await?;
    let old = Duration::from_hours(1);
    producer
        .send_all(traffic.void_calls("a", 10_000, old))
        .await?;
    producer
        .send_all(
            [
                traffic.calls("a", 4),
                traffic.void_calls("a", 1, old),
                traffic.void_calls("gone", 2, NOW),
                traffic.void_calls("paused", 3, NOW),
            ]
            .concat(),
        )
        .await?;
    admin
        .create_partitions([&NewPartitions::new(TOPIC, 3)], &AdminOptions::new())
        .await?;
    kafka.leader(TOPIC, 2).await?;
    traffic.partitions = 3;
    kafka.producer(&[])?.send_all(traffic.calls("a", 9)).await?;

    let spanmill = stopped.start().await?;
    traffic.check().await?;
    for (reason, records) in [
        ("retention", 6),
        ("too_old", 20_002),
        ("deleted_tenant", 4),
        ("suspended_tenant", 6),
    ] {
        skipped(&spanmill, reason, records).await?;
    }
    traffic.check_usage(&spanmill).await?;
    traffic.finish(spanmill).await?;
    kafka.finish().await
}
