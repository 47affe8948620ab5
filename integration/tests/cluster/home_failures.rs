//! The home of a tenant fails. Another generator continues its counters, and there are never two writers: the
//! destination reports counters that fall, and samples that are out of order. It accepts late samples only after a
//! killed or frozen home has returned.

use std::time::{Duration, Instant};

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::{Clients, Counted, Network, eventually};
use tokio::time::sleep;

use super::harness::{BETWEEN, Cluster, HOME_G1};

const INTERVAL: Duration = Duration::from_secs(3);

/// Lets g1 fail under load for longer than an interval, and return. Checks that at most the spans of one interval
/// are lost. `reported` returns the number of lost spans that the cluster reports. It may be too high by the
/// spans of `max_excess` intervals.
fn home_fails(
    fail: impl AsyncFnOnce(&mut Cluster, &mut Network) -> anyhow::Result<()>,
    repair: impl AsyncFnOnce(&mut Cluster, &mut Network) -> anyhow::Result<()>,
    reported: impl AsyncFnOnce(&Cluster) -> anyhow::Result<u64>,
    max_excess: f64,
) -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let interval = format!(
            "overrides: {{defaults: {{metrics_generator: {{collection_interval: {INTERVAL:?}}}}}}}"
        );
        let mut cluster = Cluster::start_configured(&mut network, &binary("spanmill")?, |config| {
            config.with_automatic_size().with(HOME_G1)?.with(&interval)
        })
        .await?;
        let distributors = cluster.addresses();
        let work = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            sleep(INTERVAL).await;
            let (start, accepted) = (Instant::now(), clients.accepted());
            sleep(INTERVAL).await;
            fail(&mut cluster, &mut network).await?;
            let of_spangen = (start.elapsed().as_secs() + 1) * Clients::SPANGEN_RATE;
            let of_interval = (clients.accepted() - accepted)
                * spanmill_integration::Sent::SPANS_OF_A_REQUEST
                + of_spangen;
            cluster.wait_for_generators(2).await?;
            sleep(2 * INTERVAL).await;
            repair(&mut cluster, &mut network).await?;
            cluster.wait_for_generators(3).await?;
            cluster.wait_for_home("g1").await?;
            clients.more(BETWEEN).await?;
            Ok((cluster, network, of_interval))
        };
        let ((mut cluster, _network, of_interval), sent) =
            Clients::during(distributors, work).await?;
        sleep(INTERVAL).await;
        let (reported, unsure) = (
            reported(&cluster).await?,
            cluster.possibly_duplicated().await?,
        );
        cluster
            .is_within(
                &sent,
                sent.spans - of_interval.min(reported),
                sent.spans + unsure,
            )
            .await?;
        let counted = Counted::read(&cluster.sink.received()).spans;
        eprintln!(
            "{} sent, {counted} counted, {reported} reported as lost, {unsure} as possibly twice; \
             an interval has at most {of_interval}",
            sent.spans
        );
        let excess = (counted + reported).saturating_sub(sent.spans + unsure);
        ensure!(
            excess as f64 <= max_excess * of_interval as f64,
            "{excess} spans are reported as lost, but counted"
        );
        cluster.check_series_continue()?;
        cluster.stop_nodes().await
    })
}

/// Allows no loss: a replaced home that is alive sends its counts to its successor.
async fn no_loss(cluster: &Cluster) -> anyhow::Result<u64> {
    let lost = cluster.lost_by_former_homes().await?;
    ensure!(lost == 0, "{lost} spans are reported as lost");
    Ok(0)
}

fn restart_killed_home(cluster: &mut Cluster) -> anyhow::Result<()> {
    // Its spool can have samples that are older than those of its successor.
    cluster.sink.accept_late_samples();
    cluster.generators[0].begin()
}

async fn resume_frozen_home(cluster: &mut Cluster) -> anyhow::Result<()> {
    // Its spool can have samples that are older than those of its successor. One that it collects after the pause would
    // still make counters fall.
    cluster.sink.accept_late_samples();
    cluster.generators[0].signal("CONT").await
}

async fn wait_for_next_collection(cluster: &Cluster) -> anyhow::Result<()> {
    let before = Counted::read(&cluster.sink.received()).spans;
    eventually("the next collection", || async {
        ensure!(Counted::read(&cluster.sink.received()).spans > before);
        Ok(())
    })
    .await
}

/// Distributors know only from responses that the copy of such a recent collection is complete.
#[test]
fn home_killed_just_after_a_collection_has_few_possibly_lost_spans() -> anyhow::Result<()> {
    home_fails(
        async |cluster, _| {
            wait_for_next_collection(cluster).await?;
            for distributor in &cluster.distributors {
                let pushes = async || {
                    let metrics = distributor.metrics().await?;
                    anyhow::Ok(metrics.sum("spanmill_distributor_generator_pushes_total", &[]))
                };
                // Responses to the first ones can be older than the copy.
                let wanted = pushes().await? + 5.0;
                eventually("responses of the home", || async {
                    ensure!(pushes().await? >= wanted);
                    Ok(())
                })
                .await?;
            }
            cluster.generators[0].kill().await
        },
        async |cluster, _| restart_killed_home(cluster),
        Cluster::possibly_lost,
        0.3,
    )
}

mod full_suite {
    use super::*;

    #[test]
    fn killed_home_costs_one_interval_at_most() -> anyhow::Result<()> {
        home_fails(
            async |cluster, _| cluster.generators[0].kill().await,
            async |cluster, _| restart_killed_home(cluster),
            Cluster::possibly_lost,
            // It can crash while a copy is on its way.
            1.5,
        )
    }

    #[test]
    fn killed_home_with_undelivered_samples_resets_no_counter() -> anyhow::Result<()> {
        home_fails(
            async |cluster, _| {
                cluster.sink.take_down();
                sleep(2 * INTERVAL).await;
                cluster.generators[0].kill().await?;
                cluster.sink.bring_up().await
            },
            async |cluster, _| {
                restart_killed_home(cluster)?;
                eventually("samples in the spool", || async {
                    let log = cluster.generators[0].log();
                    ensure!(log.contains("samples of an earlier process"), "{log}");
                    Ok(())
                })
                .await
            },
            Cluster::possibly_lost,
            1.5,
        )
    }

    #[test]
    fn frozen_home_writes_no_new_samples_when_it_continues() -> anyhow::Result<()> {
        home_fails(
            async |cluster, _| cluster.generators[0].signal("STOP").await,
            async |cluster, _| resume_frozen_home(cluster).await,
            no_loss,
            0.0,
        )
    }

    #[test]
    fn frozen_home_with_undelivered_samples_resets_no_counter() -> anyhow::Result<()> {
        home_fails(
            async |cluster, _| {
                cluster.sink.take_down();
                let pending = async || {
                    let metrics = cluster.generators[0].metrics().await?;
                    anyhow::Ok(metrics.sum("spanmill_remote_write_samples_pending", &[]))
                };
                // The destination may have stored these without a response.
                let before = pending().await?;
                eventually("new samples in the spool", || async {
                    ensure!(pending().await? > before);
                    Ok(())
                })
                .await?;
                cluster.generators[0].signal("STOP").await?;
                cluster.sink.bring_up().await
            },
            async |cluster, _| {
                // Samples are late only after one of the successor.
                wait_for_next_collection(cluster).await?;
                resume_frozen_home(cluster).await?;
                let late = cluster.sink.eventually("late samples", |received| {
                    ensure!(received.every_series().any(|it| it.has_late_points));
                    Ok(())
                });
                late.await
            },
            no_loss,
            0.0,
        )
    }

    #[test]
    fn home_that_reaches_only_the_destination_writes_nothing() -> anyhow::Result<()> {
        home_fails(
            async |cluster, network| {
                let (home, destination) = (
                    cluster.generators[0].host().address(),
                    network.own_address(),
                );
                network.drop(
                    "partition",
                    &format!("ip saddr {home} ip daddr != {destination}"),
                )?;
                network.drop(
                    "partition",
                    &format!("ip daddr {home} ip saddr != {destination}"),
                )
            },
            async |cluster, network| {
                let home = &cluster.generators[0];
                eventually("the warning", || async {
                    let log = home.log();
                    ensure!(log.contains("reaches no majority of the voters"), "{log}");
                    Ok(())
                })
                .await?;
                let problems = home.ring().await?["problems"].to_string();
                ensure!(
                    problems.contains("g1 reaches no majority of the voters"),
                    "{problems}"
                );
                network.stop_dropping("partition")
            },
            no_loss,
            0.0,
        )
    }
}
