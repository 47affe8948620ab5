//! A backlog stays within the memory limit, however many partitions have it and however well it compresses.

use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::kafka::{Kafka, Record};
use spanmill_integration::{Spanmill, eventually};

use super::single_reader::{reader, skipped, spans};
use super::traffic::{TOPIC, Traffic};

const LIMIT: u64 = 200_000_000;

/// The limit with room for the largest stored batches: Snappy compresses 210 MB only to 10 MB.
const LARGER_LIMIT: u64 = 250_000_000;

#[tokio::test]
async fn huge_batches_are_skipped_and_huge_fetches_are_counted_with_each_codec()
-> anyhow::Result<()> {
    let kafka = Kafka::start().await?;
    let mut calls = Vec::new();
    for topic in ["gzip", "snappy", "lz4", "zstd", "java"] {
        // Java frames Snappy in its own way.
        let (codec, stored) = if topic == "java" {
            ("lz4", "snappy")
        } else {
            (topic, "producer")
        };
        kafka
            .create_topic(topic, 1, 1, &[("compression.type", stored)])
            .await?;
        let record = |padding| Record::new(topic, padded_span(padding)).tenant(topic);
        let usual = kafka.producer(&[("compression.type", codec)])?;
        usual.send(record(0)).await?;
        let one_batch = kafka.producer(&[
            ("compression.type", codec),
            ("message.max.bytes", "300000000"),
            ("batch.size", "300000000"),
            ("batch.num.messages", "210"),
            ("linger.ms", "100000"),
        ])?;
        one_batch
            .send_all((0..210).map(|_| record(1_000_000)))
            .await?;
        // With zstd, one fetch has all of these valid batches.
        let valid = if topic == "zstd" { 100 } else { 2 };
        for _ in 0..valid {
            usual.send(record(3_000_000)).await?;
        }
        calls.push((topic, 1 + valid));
    }
    let spanmill = reader(&kafka.brokers(), "^[a-z]", "")
        .config(&format!("memory_limit: {LARGER_LIMIT}"))
        .start()
        .await?;
    skipped(&spanmill, "too_large", 5 * 210).await?;
    eventually("the calls", || spanmill.check_scraped(&calls)).await?;
    check_peak(&spanmill, LARGER_LIMIT)?;
    spanmill.finish(&calls).await?;
    kafka.finish().await
}

#[tokio::test]
async fn batches_are_counted_although_one_of_each_partition_does_not_fit() -> anyhow::Result<()> {
    let (kafka, mut traffic) = tokio::try_join!(Kafka::start(), Traffic::start(100))?;
    kafka.create_topic(TOPIC, 100, 1, &[]).await?;
    traffic.padding = 800_000;
    let producer = kafka.producer(&[])?;
    for age in (0..150).rev() {
        producer
            .send_all(traffic.past_calls("a", 1, Duration::from_secs(age)))
            .await?;
    }
    let spanmill = traffic
        .reader(&kafka, &format!("memory_limit: {LIMIT}"))
        .await?;
    traffic.check().await?;
    check_peak(&spanmill, LIMIT)?;
    traffic.finish(spanmill).await?;
    kafka.finish().await
}

/// Returns a request with one span, and with this many zeros in an unknown field.
fn padded_span(padding: usize) -> Vec<u8> {
    let mut request = spans(1);
    prost::encoding::bytes::encode(15, &vec![0_u8; padding], &mut request);
    request
}

fn check_peak(spanmill: &Spanmill, limit: u64) -> anyhow::Result<()> {
    let peak = spanmill.peak_resident_bytes()?;
    eprintln!("peak: {peak} bytes");
    ensure!(peak < limit);
    Ok(())
}

mod full_suite {
    use super::*;

    #[tokio::test]
    async fn a_compressed_backlog_of_five_times_the_memory_limit_is_counted() -> anyhow::Result<()>
    {
        let (kafka, mut traffic) = tokio::try_join!(Kafka::start(), Traffic::start(50))?;
        kafka.create_topic(TOPIC, 100, 1, &[]).await?;
        traffic.padding = 50_000;
        let producer = kafka.producer(&[("compression.type", "zstd")])?;
        for age in (0..100).rev() {
            producer
                .send_all(traffic.past_calls("a", 100, Duration::from_secs(age)))
                .await?;
        }
        let spanmill = traffic
            .reader(&kafka, &format!("memory_limit: {LIMIT}"))
            .await?;
        traffic.check().await?;
        check_peak(&spanmill, LIMIT)?;
        traffic.finish(spanmill).await?;
        kafka.finish().await
    }
}
