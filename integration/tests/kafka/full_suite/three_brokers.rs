//! Each record counts once across changes of a partition's leader.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use spanmill_integration::eventually;
use spanmill_integration::kafka::Kafka;

use crate::kafka::traffic::{TOPIC, Traffic, metric};

#[tokio::test]
async fn reading_continues_while_a_killed_leader_stays_down() -> anyhow::Result<()> {
    let (mut kafka, traffic) = tokio::try_join!(Kafka::start_cluster(3), Traffic::start(3))?;
    kafka
        .create_topic(TOPIC, 3, 3, &[("cleanup.policy", "compact")])
        .await?;
    // The producer can store one span of a call long after the other while a leader is missing.
    let spanmill = traffic
        .reader(
            &kafka,
            "metrics_generator: {processor: {service_graphs: {wait: 1m}}}",
        )
        .await?;
    let (producer, transactions) = (
        kafka.producer(&[])?,
        kafka.transactional_producer("test").await?,
    );
    let faults = async {
        transactions.begin()?;
        transactions
            .send_all(traffic.void_calls("a", 9, Duration::ZERO))
            .await?;
        transactions.abort().await?;
        traffic.arrived("a").await?;
        let leader = kafka.leader(TOPIC, 0).await?;
        kafka.kill(leader).await?;
        producer.send_all(traffic.calls("a", 30)).await?;
        ensure!(kafka.leader(TOPIC, 0).await? != leader);
        traffic.arrived("a").await
    };
    traffic.during(&producer, &["a", "b"], faults).await?;
    metric(&spanmill, "problems", |problems| problems == 0.0).await?;
    traffic.finish(spanmill).await?;
    kafka.finish().await
}

#[tokio::test]
async fn new_records_at_old_offsets_count_after_an_unclean_election() -> anyhow::Result<()> {
    let (mut kafka, traffic) = tokio::try_join!(Kafka::start_cluster(3), Traffic::start(1))?;
    kafka
        .create_topic(
            TOPIC,
            1,
            2,
            &[
                ("unclean.leader.election.enable", "true"),
                ("min.insync.replicas", "1"),
            ],
        )
        .await?;
    let leader = kafka.leader(TOPIC, 0).await?;
    let follower = kafka
        .replicas(TOPIC, 0)
        .await?
        .into_iter()
        .find(|id| *id != leader)
        .context("no follower")?;
    let frozen = traffic.reader(&kafka, "{}").await?;
    // This one learns the old epoch from its commit.
    let restarted = crate::kafka::single_reader::reader(&kafka.brokers(), TOPIC, "")
        .start()
        .await?;
    kafka
        .producer(&[])?
        .send_all(traffic.calls("a", 25))
        .await?;
    traffic.check().await?;
    kafka.stop(follower).await?;
    kafka
        .producer(&[])?
        .send_all(traffic.calls("a", 25))
        .await?;
    traffic.check().await?;
    eventually("the first calls", || restarted.check_scraped(&[("a", 100)])).await?;
    metric(&restarted, "uncommitted_records", |records| records == 0.0).await?;

    let stopped = restarted.stop_for_now().await?;
    frozen.signal("STOP").await?;
    kafka.kill(leader).await?;
    kafka.restart(follower).await?;
    eventually("the election", || async {
        ensure!(kafka.leader(TOPIC, 0).await? == follower);
        Ok(())
    })
    .await?;
    let offsets = kafka
        .producer(&[])?
        .send_all(traffic.calls("a", 50))
        .await?;
    ensure!(offsets[0] == 50, "the log has lost nothing: {offsets:?}");
    frozen.signal("CONT").await?;

    let restarted = stopped.start().await?;
    eventually("all calls", || restarted.check_scraped(&[("a", 200)])).await?;
    restarted.finish_restarted(200).await?;
    metric(&frozen, "truncations_total", |count| count == 1.0).await?;
    traffic.finish(frozen).await?;
    kafka.finish().await
}
