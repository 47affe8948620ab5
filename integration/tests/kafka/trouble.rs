//! Counts and charts stay right when Kafka fails or moves, and when most of its partitions are empty.

use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::ensure;
use spanmill_integration::kafka::Kafka;
use spanmill_integration::{Spanmill, eventually};

use super::single_reader::problem;
use super::traffic::{TOPIC, Traffic, metric};

async fn logged(spanmill: &Spanmill, text: &str) -> anyhow::Result<()> {
    eventually(text, || async {
        ensure!(spanmill.log().contains(text));
        Ok(())
    })
    .await
}

#[tokio::test]
async fn the_first_records_of_empty_partitions_count_and_pair() -> anyhow::Result<()> {
    let (kafka, mut traffic) = tokio::try_join!(Kafka::start(), Traffic::start(1))?;
    kafka.create_topic(TOPIC, 50, 1, &[]).await?;
    let (spanmill, producer) = (traffic.reader(&kafka, "{}").await?, kafka.producer(&[])?);
    producer.send_all(traffic.calls("a", 1)).await?;
    logged(&spanmill, "empty partitions of Kafka are only watched").await?;
    for partitions in [1, 10, 50] {
        traffic.partitions = partitions;
        producer.send_all(traffic.calls("a", partitions)).await?;
        traffic.check().await?;
        metric(&spanmill, "partitions", |count| count == 50.0).await?;
    }
    traffic.finish(spanmill).await?;
    kafka.finish().await
}

mod full_suite {
    use super::*;

    #[tokio::test]
    async fn samples_wait_for_a_producer_that_returns_after_an_outage() -> anyhow::Result<()> {
        let (mut kafka, traffic) = tokio::try_join!(Kafka::start(), Traffic::start(2))?;
        kafka.create_topic(TOPIC, 2, 1, &[]).await?;
        let spanmill = traffic.reader(&kafka, "{}").await?;
        kafka.producer(&[])?.send_all(traffic.calls("a", 1)).await?;
        traffic.check().await?;
        // The check can take seconds. Such a pause before an outage would make spanmill leave its samples out.
        kafka.producer(&[])?.send_all(traffic.calls("a", 1)).await?;
        let began = Instant::now();
        kafka.kill(1).await?;
        problem(&spanmill, "connection", &kafka.brokers()).await?;
        kafka.restart(1).await?;
        logged(&spanmill, "samples wait for producers").await?;
        // The back-off of the producer.
        tokio::time::sleep(Duration::from_secs(3)).await;
        let (seconds, end) = (began.elapsed().as_secs(), UNIX_EPOCH.elapsed()?);
        let ages = (0..seconds).rev().map(Duration::from_secs);
        let kept = ages.flat_map(|age| traffic.past_calls("a", 2, age));
        kafka.producer(&[])?.send_all(kept).await?;
        traffic.check().await?;
        let calls = "traces_spanmetrics_calls_total{service='web'}";
        let query = format!("min_over_time({calls}[{}s])", seconds - 4);
        let lowest = traffic.prometheus.value(&query, Some(end.as_secs_f64()));
        ensure!(lowest.await? > 2.0, "a sample says that no call was made");
        traffic.finish(spanmill).await?;
        kafka.finish().await
    }

    #[tokio::test]
    async fn a_mirror_with_other_offsets_and_no_commits_counts_exactly() -> anyhow::Result<()> {
        let (kafka, traffic) = tokio::try_join!(Kafka::start(), Traffic::start(2))?;
        kafka.create_topic(TOPIC, 2, 1, &[]).await?;
        let latest = "distributor: {receivers: {kafka: {initial_offset: latest}}}";
        let spanmill = traffic.reader(&kafka, latest).await?;
        let counted = traffic.calls("a", 20);
        kafka.producer(&[])?.send_all(counted.clone()).await?;
        traffic.check().await?;
        let stopped = spanmill.kill().await?;
        kafka.delete_topic(TOPIC).await?;
        kafka.create_topic(TOPIC, 2, 1, &[]).await?;
        let older = traffic.void_calls("a", 7, Duration::from_mins(10));
        let mirrored = [older, counted, traffic.calls("a", 5)].concat();
        kafka.producer(&[])?.send_all(mirrored).await?;
        let spanmill = stopped.start().await?;
        metric(&spanmill, "position_lost_timestamp_seconds", |it| it > 0.0).await?;
        traffic.finish(spanmill).await?;
        kafka.finish().await
    }
}
