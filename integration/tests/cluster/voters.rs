//! The voters of a cluster: planned stops and pauses reset nothing, the seats of lost generators are handed on, and at
//! most five generators vote.

use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::Network;
use tokio::time::{sleep, timeout};

use super::promises::{
    FIVE, HOME_TENANTS, LACKS_QUORUM, Roles, TENANT, THREE, judge_continuous, recovers_all_spans,
    run, survives_crash,
};
use super::scenario::{INTERVAL, INTERVAL_SPANS, Id, Layout, RETURN_TIME, Scenario};

/// The duration of a pause. It is longer than the silence after which a generator is out of reach.
const PAUSE: Duration = Duration::from_secs(5);
/// The duration of an outage after which a home has announced its backlog to the voters.
const OUTAGE: Duration = Duration::from_secs(20);

/// A restart drops the copy, so only the paused home has the counters.
#[test]
fn restart_of_the_holder_during_a_pause_of_the_home_loses_nothing() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, holder }| {
        restart_during_pause(cluster, holder, home).await?;
        recovers_all_spans(cluster).await
    })
}

/// Prometheus returns while the home pauses. It would reject the backlog after any sample of another home.
#[test]
fn pause_of_the_home_in_an_outage_of_prometheus_loses_no_sample() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, .. }| {
        let begin = cluster.prometheus.value("vector(time())", None).await?;
        cluster.prometheus.take_down().await?;
        sleep(OUTAGE).await;
        cluster.only_node_with(HOME_TENANTS, &[home]).await?;
        cluster.node(home).signal("STOP").await?;
        cluster.prometheus.bring_up().await?;
        let answer = timeout(2 * PAUSE, cluster.nodes[home].metrics()).await;
        ensure!(answer.is_err(), "{home} is not frozen");
        cluster.node(home).signal("CONT").await?;
        cluster.counts_after(Duration::ZERO).await?;
        let (length, end) = (OUTAGE.as_secs(), begin + OUTAGE.as_secs_f64());
        let samples = format!("count_over_time(traces_spanmetrics_calls_total[{length}s] @ {end})");
        let most = format!("max({samples}) or vector(0)");
        let stored = cluster.prometheus.value(&most, None).await?;
        // A busy machine skips some collections.
        let least = OUTAGE.div_duration_f64(INTERVAL) / 2.0;
        ensure!(stored >= least, "the outage has {stored} samples");
        let verdict = cluster.judge().await?;
        ensure!(verdict.resets == 0 && verdict.is_complete(), "{verdict:?}");
        Ok(())
    })
}

#[test]
fn first_two_generators_to_stop_write_a_new_tenant_without_the_last() -> anyhow::Result<()> {
    Network::run(async |network| {
        let mut cluster = Scenario::start(network, THREE).await?;
        stop_in_turn(&mut cluster, ["g1", "g2", "g3"]).await?;
        start(&mut cluster, ["g1", "g2"]).await?;
        cluster.start_load(&[TENANT]).await?;
        recovers_all_spans(&mut cluster).await?;
        cluster.stop().await
    })
}

#[test]
fn five_of_seven_generators_vote_and_a_home_without_a_seat_may_crash() -> anyhow::Result<()> {
    let layout = Layout {
        settings: "overrides: {defaults: {metrics_generator: {home_generator: g7}}}",
        ..FIVE
    };
    Network::run(async |network| {
        let mut cluster = Scenario::start(network, layout).await?;
        let voters = cluster.generators_except(&[]);
        cluster.wait_for_voters(&voters).await?;
        cluster.add_generator("g6")?;
        cluster.add_generator("g7")?;
        cluster.wait_until_healthy().await?;
        cluster.start_load(&[TENANT]).await?;
        cluster.only_node_with(HOME_TENANTS, &["g7"]).await?;
        cluster.wait_for_voters(&voters).await?;
        survives_crash(&mut cluster, &["g7"]).await?;
        cluster.wait_for_voters(&voters).await?;
        cluster.stop().await
    })
}

/// Freezes a generator for [`PAUSE`], and restarts another one as planned from the start of that time.
async fn restart_during_pause(
    cluster: &mut Scenario,
    restarted: Id,
    paused: Id,
) -> anyhow::Result<()> {
    // The restart borrows the whole cluster, and must not delay the end of the pause.
    let node = cluster.nodes.remove(paused).unwrap();
    node.signal("STOP").await?;
    let pause = async {
        let answer = timeout(PAUSE, node.metrics()).await;
        ensure!(answer.is_err(), "{paused} is not frozen");
        node.signal("CONT").await
    };
    tokio::try_join!(pause, cluster.restart_with(restarted, "{}"))?;
    cluster.nodes.insert(paused, node);
    Ok(())
}

/// Stops the three voters one after the other. Checks that the last one has not become the only voter.
async fn stop_in_turn(
    cluster: &mut Scenario,
    [first, second, last]: [Id; 3],
) -> anyhow::Result<()> {
    let voters = cluster.generators_except(&[]);
    cluster.wait_for_voters(&voters).await?;
    cluster.stop_node(first).await?;
    cluster.stop_node(second).await?;
    cluster.only_node_with(LACKS_QUORUM, &[last]).await?;
    cluster.wait_for_voters(&voters).await?;
    cluster.stop_node(last).await
}

/// Starts generators that are down, and waits until the cluster is healthy.
async fn start(cluster: &mut Scenario, ids: [Id; 2]) -> anyhow::Result<()> {
    for id in ids {
        cluster.restart_with(id, "{}").await?;
    }
    cluster.wait_until_healthy().await
}

mod full_suite {
    use super::*;

    #[test]
    fn restart_of_the_home_during_a_pause_of_the_holder_loses_nothing() -> anyhow::Result<()> {
        run(THREE, async |cluster, Roles { home, holder }| {
            restart_during_pause(cluster, home, holder).await?;
            recovers_all_spans(cluster).await
        })
    }

    #[test]
    fn counters_continue_while_all_generators_are_lost_and_replaced_in_turn() -> anyhow::Result<()>
    {
        run(THREE, async |cluster, Roles { home, holder }| {
            let third = cluster.generators_except(&[home, holder])[0];
            cluster.wait_for_voters(&["g1", "g2", "g3"]).await?;
            for (crashes, lost, new) in [(1, home, "g4"), (2, holder, "g5"), (3, third, "g6")] {
                // Each crash may lose the spans of one interval.
                cluster.wait_for_backlog(crashes * INTERVAL_SPANS).await?;
                cluster.crash(&[lost]).await?;
                cluster.add_generator(new)?;
                cluster.wait_until_healthy().await?;
                let running = cluster.generators_except(&[]);
                cluster.wait_for_voters(&running).await?;
                cluster.counts_after(Duration::ZERO).await?;
            }
            let verdict = judge_continuous(cluster).await?;
            ensure!(verdict.reported_lost == 0, "{verdict:?}");
            Ok(())
        })
    }

    #[test]
    fn counters_continue_when_the_first_and_the_last_to_stop_return() -> anyhow::Result<()> {
        run(THREE, async |cluster, Roles { home, holder }| {
            let third = cluster.generators_except(&[home, holder])[0];
            stop_in_turn(cluster, [holder, third, home]).await?;
            start(cluster, [holder, home]).await?;
            cluster.counts_after(Duration::ZERO).await?;
            let verdict = cluster.judge().await?;
            ensure!(verdict.resets == 0 && verdict.is_complete(), "{verdict:?}");
            Ok(())
        })
    }

    #[test]
    fn tenant_of_the_last_generator_to_stop_starts_at_zero_after_the_wait() -> anyhow::Result<()> {
        run(THREE, async |cluster, Roles { home, holder }| {
            let third = cluster.generators_except(&[home, holder])[0];
            // This stops the load. Otherwise the last spans of the home would stay on its disk.
            cluster.judge().await?;
            stop_in_turn(cluster, [holder, third, home]).await?;
            start(cluster, [holder, third]).await?;
            // The whole wait is longer than the timeout of a test. Spans arrive during its second half.
            sleep(RETURN_TIME / 2).await;
            cluster.start_load(&[TENANT]).await?;
            let verdict = cluster.judge().await?;
            ensure!(verdict.resets > 0 && verdict.is_complete(), "{verdict:?}");
            Ok(())
        })
    }
}
