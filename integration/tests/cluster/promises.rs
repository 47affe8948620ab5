//! The promises of `docs/internals/home-protocol.md` during faults: Prometheus never counts spans that were not sent, only a crash
//! loses spans, and samples continue while most voters work.

use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::fake_clock::FakeClock;
use spanmill_integration::http::client;
use spanmill_integration::{Network, eventually};
use tokio::process::Command;
use tokio::time::sleep;

use super::harness::HOME_G1;
use super::scenario::{
    INTERVAL, INTERVAL_SPANS, Id, Layout, PROMISED_GAP, Scenario, Traffic, Verdict,
};

pub(super) const HOME_TENANTS: &str = "spanmill_generator_home_tenants";
const COPY_BYTES: &str = "spanmill_generator_home_copy_bytes";
pub(super) const LACKS_QUORUM: &str = "spanmill_generator_home_lacks_quorum";
const RECEIVED: &str = "spanmill_generator_spans_received_total";

pub(super) const TENANT: Id = "acme";
const WRONG_TOKEN: &str = "node_authentication: {token: token-of-another-cluster}";
const GRPC_PORT: u16 = 9095;

/// The longest time without newly counted spans. It is above the promise, because the machine may stall.
const TOLERATED_GAP: Duration = PROMISED_GAP.saturating_mul(2);

/// The first generator id breaks some ties, so it is the harder one to lose.
const TWO: Layout = Layout {
    settings: HOME_G1,
    ..Layout::of(&[&["g1", "g2", "d1", "d2"]])
};
pub(super) const THREE: Layout = Layout::of(&[&["g1", "g2", "g3", "d1", "d2"]]);
pub(super) const FIVE: Layout = Layout::of(&[&["g1", "g2", "g3", "g4", "g5", "d1"]]);
/// The distributor in the third zone decides between the halves.
const ZONES: Layout = Layout::of(&[&["g1", "g2", "d1"], &["g3", "g4", "d2"], &["d3"]]);

/// The generators of the first tenant before the fault, by their own metrics.
#[derive(Clone, Copy, Debug)]
pub(super) struct Roles {
    pub(super) home: Id,
    /// The generator with the copy.
    pub(super) holder: Id,
}

#[test]
fn home_that_is_cut_off_from_generators_and_then_dies_invents_nothing() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, .. }| {
        let before = cluster.metric(home, RECEIVED).await?;
        cluster.split(&[home], &cluster.generators_except(&[home]), Traffic::All)?;
        cluster.counts_after(PROMISED_GAP).await?;
        let stranded = cluster.metric(home, RECEIVED).await? - before;
        cluster.wait_for_backlog(INTERVAL_SPANS + stranded).await?;
        cluster.crash(&[home]).await?;
        cluster.counts_after(INTERVAL).await?;
        judge_continuous(cluster).await.map(drop)
    })
}

#[test]
fn home_that_no_node_hears_is_no_second_writer() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, .. }| {
        cluster.cut(&[home], &cluster.nodes_except(&[home]), Traffic::All)?;
        cluster.counts_after(PROMISED_GAP).await?;
        wait_for_successor(cluster, home).await?;
        cluster.heal()?;
        recovers_all_spans(cluster).await
    })
}

#[test]
fn home_that_cannot_publish_its_lack_of_a_quorum_gets_no_more_spans() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, .. }| {
        cluster.cut(&cluster.nodes_except(&[home]), &[home], Traffic::Gossip)?;
        cluster.cut(&[home], &cluster.generators_except(&[home]), Traffic::Grpc)?;
        cluster.counts_after(PROMISED_GAP).await?;
        wait_for_successor(cluster, home).await?;
        cluster.heal()?;
        recovers_all_spans(cluster).await
    })
}

#[test]
fn pause_of_the_home_loses_nothing() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, .. }| {
        cluster.node(home).signal("STOP").await?;
        wait_for_successor(cluster, home).await?;
        cluster.node(home).signal("CONT").await?;
        recovers_all_spans(cluster).await
    })
}

#[test]
fn home_with_a_wrong_clock_is_replaced() -> anyhow::Result<()> {
    // Encrypted gossip with a wrong time is rejected, so the home is alone in its ring while gRPC works.
    let layout = Layout {
        settings: "memberlist: {secret_keys: [AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=]}",
        ..THREE
    };
    run(layout, async |cluster, Roles { home, .. }| {
        let clock = FakeClock::new()?;
        cluster.node(home).set_environment(clock.environment());
        cluster.restart_with(home, "{}").await?;
        cluster.wait_until_healthy().await?;
        cluster.only_node_with(HOME_TENANTS, &[home]).await?;
        clock.set_ahead(7200)?;
        cluster.counts_after(PROMISED_GAP).await?;
        clock.set_ahead(0)?;
        recovers_all_spans(cluster).await
    })
}

#[test]
fn home_with_a_closed_port_stops_no_tenant() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, holder }| {
        cluster.node(home).host().refuse(GRPC_PORT)?;
        cluster.start_load(&["new-1", "new-2"]).await?;
        cluster.counts_after(INTERVAL).await?;
        names_silent_node(cluster, holder, home).await?;
        cluster.node(home).host().accept()?;
        recovers_all_spans(cluster).await
    })
}

#[test]
fn crash_of_most_distributors_and_the_home_stops_no_tenant() -> anyhow::Result<()> {
    let layout = Layout::of(&[&["g1", "g2", "g3", "d1", "d2", "d3", "d4"]]);
    run(layout, async |cluster, Roles { home, .. }| {
        survives_crash(cluster, &[home, "d1", "d2", "d3"]).await
    })
}

#[test]
fn rollout_of_a_wrong_token_stops_at_the_first_node_of_each_role() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, .. }| {
        // One after the other, or they would answer each other.
        for id in [home, "d1"] {
            cluster.restart_with(id, WRONG_TOKEN).await?;
            // A rollout continues after a single success.
            tokio::select! {
                counts = cluster.counts_after(INTERVAL) => counts?,
                Ok(()) = wait_for_readiness(cluster, id, 200, "") => anyhow::bail!("{id} got ready"),
            }
            wait_for_readiness(cluster, id, 503, "gets no answer from g").await?;
            cluster.restart_with(id, "{}").await?;
            cluster.wait_until_healthy().await?;
        }
        recovers_all_spans(cluster).await
    })
}

#[test]
fn pinned_tenants_continue_when_their_zone_fails() -> anyhow::Result<()> {
    let layout = Layout {
        settings: HOME_G1,
        ..ZONES
    };
    run(layout, async |cluster, _| {
        // Each tenant has its own order of generators.
        cluster.start_load(&["new-1", "new-2", "new-3"]).await?;
        ensure!(
            cluster.metric("g1", HOME_TENANTS).await? == 4,
            "g1 is not the home of all"
        );
        survives_crash(cluster, ZONES.zones[0]).await
    })
}

#[test]
fn two_generators_survive_a_crash_of_the_home() -> anyhow::Result<()> {
    run(TWO, async |cluster, Roles { home, .. }| {
        survives_crash(cluster, &[home]).await
    })
}

#[test]
fn home_without_a_majority_keeps_counts_when_the_dead_are_forgotten() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, .. }| {
        let verdict = resumes_after_forget(cluster, home).await?;
        // Counters may start at 0: the dead were a majority, and could have written later samples.
        // A copy that was sent to them is in doubt, so the spans of one interval may be reported as lost.
        ensure!(
            verdict.missing == 0 && verdict.reported_lost <= INTERVAL_SPANS,
            "{verdict:?}"
        );
        Ok(())
    })
}

#[test]
fn spans_from_an_outage_of_the_majority_count_when_it_returns() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, .. }| {
        let dead = cluster.generators_except(&[home]);
        cluster.wait_for_backlog(INTERVAL_SPANS).await?;
        cluster.crash(&dead).await?;
        reports_no_majority(cluster, home).await?;
        sleep(5 * INTERVAL).await;
        for id in dead {
            cluster.restart_with(id, "{}").await?;
        }
        cluster.wait_until_healthy().await?;
        cluster.counts_after(Duration::ZERO).await?;
        let verdict = cluster.judge().await?;
        // Only a copy that was sent during the crash is in doubt.
        ensure!(verdict.reported_lost <= INTERVAL_SPANS, "{verdict:?}");
        Ok(())
    })
}

#[test]
fn generator_without_a_copy_starts_at_zero_when_the_dead_are_forgotten() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { home, holder }| {
        let survivor = cluster.generators_except(&[home, holder])[0];
        let verdict = resumes_after_forget(cluster, survivor).await?;
        ensure!(
            verdict.reported_lost == 0 && verdict.resets > 0,
            "{verdict:?}"
        );
        Ok(())
    })
}

/// Runs `test` in a cluster with one tenant. It starts between two collections, so that the home has counts that are
/// nowhere else.
pub(super) fn run(
    layout: Layout<'_>,
    test: impl AsyncFnOnce(&mut Scenario, Roles) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    Network::run(async |network| {
        let mut cluster = Scenario::start(network, layout).await?;
        cluster.start_load(&[TENANT]).await?;
        let home = cluster
            .only_node_with(HOME_TENANTS, &cluster.generators_except(&[]))
            .await?;
        let holder = cluster
            .only_node_with(COPY_BYTES, &cluster.generators_except(&[home]))
            .await?;
        let roles = Roles { home, holder };
        eprintln!("{roles:?}");
        cluster
            .wait_until_before_collection(TENANT, INTERVAL / 2)
            .await?;
        test(&mut cluster, roles).await?;
        cluster.stop().await
    })
}

/// Kills nodes, and checks that counters continue with a loss of one interval at most.
pub(super) async fn survives_crash(cluster: &mut Scenario, ids: &[Id]) -> anyhow::Result<()> {
    cluster.wait_for_backlog(INTERVAL_SPANS).await?;
    cluster.crash(ids).await?;
    cluster.counts_after(INTERVAL).await?;
    let verdict = judge_continuous(cluster).await?;
    ensure!(verdict.reported_lost == 0, "{verdict:?}");
    Ok(())
}

/// Checks that the cluster becomes healthy, and that Prometheus gets every acknowledged span.
pub(super) async fn recovers_all_spans(cluster: &mut Scenario) -> anyhow::Result<()> {
    cluster.wait_until_healthy().await?;
    cluster.counts_after(Duration::ZERO).await?;
    let verdict = judge_continuous(cluster).await?;
    ensure!(verdict.is_complete(), "spans are lost: {verdict:?}");
    Ok(())
}

/// Judges the cluster, and also checks that no counter was reset or stood still for long.
pub(super) async fn judge_continuous(cluster: &mut Scenario) -> anyhow::Result<Verdict> {
    let verdict = cluster.judge().await?;
    ensure!(verdict.resets == 0, "counters were reset: {verdict:?}");
    ensure!(
        verdict.rise_gap <= TOLERATED_GAP,
        "counters stood still: {verdict:?}"
    );
    Ok(verdict)
}

/// Kills the other generators, and checks that the survivor writes only after `ring forget`.
async fn resumes_after_forget(cluster: &mut Scenario, survivor: Id) -> anyhow::Result<Verdict> {
    let dead = cluster.generators_except(&[survivor]);
    cluster.wait_for_backlog(INTERVAL_SPANS).await?;
    cluster.crash(&dead).await?;
    cluster.check_only_accepts().await?;
    reports_no_majority(cluster, survivor).await?;
    for id in dead {
        let output = Command::new(binary("spanmillctl")?)
            .args([
                "ring",
                "forget",
                id,
                "--url",
                &cluster.nodes["d1"].admin(""),
            ])
            .output()
            .await?;
        ensure!(output.status.success(), "{output:?}");
    }
    cluster.counts_after(Duration::ZERO).await?;
    cluster.judge().await
}

async fn wait_for_successor(cluster: &Scenario, home: Id) -> anyhow::Result<Id> {
    let others = cluster.generators_except(&[home]);
    cluster.only_node_with(HOME_TENANTS, &others).await
}

async fn reports_no_majority(cluster: &Scenario, id: Id) -> anyhow::Result<()> {
    cluster.only_node_with(LACKS_QUORUM, &[id]).await?;
    wait_for_problem(cluster, id, "reaches no majority of the voters").await
}

/// Checks that a healthy node names a silent one, and stays ready.
async fn names_silent_node(cluster: &Scenario, healthy: Id, silent: Id) -> anyhow::Result<()> {
    let text = format!("gets no answer from {silent}: ");
    wait_for_problem(cluster, healthy, &text).await?;
    wait_for_readiness(cluster, healthy, 200, &text).await
}

/// Waits until `ring` and the log of a node have this text.
async fn wait_for_problem(cluster: &Scenario, id: Id, text: &str) -> anyhow::Result<()> {
    eventually(&format!("{id} to report `{text}`"), || async {
        let problems = cluster.nodes[id].ring().await?["problems"].to_string();
        ensure!(problems.contains(text), "ring has {problems}");
        ensure!(cluster.nodes[id].log().contains(text), "the log lacks it");
        Ok(())
    })
    .await
}

async fn wait_for_readiness(
    cluster: &Scenario,
    id: Id,
    status: u16,
    text: &str,
) -> anyhow::Result<()> {
    eventually(
        &format!("/ready of {id} to be {status} with `{text}`"),
        || async {
            let response = client().get(cluster.nodes[id].api("/ready")).send().await?;
            let (actual, body) = (response.status(), response.text().await?);
            ensure!(actual == status && body.contains(text), "{actual}: {body}");
            Ok(())
        },
    )
    .await
}

mod full_suite {
    use super::*;

    #[test]
    fn zone_of_the_home_may_fail_after_a_short_outage_of_the_copy() -> anyhow::Result<()> {
        run(ZONES, async |cluster, Roles { home, holder }| {
            let zone = ZONES
                .zones
                .iter()
                .find(|zone| zone.contains(&home))
                .unwrap();
            ensure!(
                !zone.contains(&holder),
                "the copy is in the zone of the home"
            );
            // The home must send a copy before it notices the outage. Gossip works, so the ring does not change.
            cluster
                .wait_until_before_collection(TENANT, INTERVAL / 4)
                .await?;
            cluster.split(&[holder], &cluster.nodes_except(&[holder]), Traffic::Grpc)?;
            sleep(Duration::from_millis(3_500)).await;
            cluster.heal()?;
            cluster.wait_until_healthy().await?;
            cluster.counts_after(PROMISED_GAP).await?;
            ensure!(
                cluster.metric(home, HOME_TENANTS).await? == 1,
                "the tenant has moved"
            );
            survives_crash(cluster, zone).await
        })
    }

    #[test]
    fn home_that_hears_no_node_is_replaced() -> anyhow::Result<()> {
        run(THREE, async |cluster, Roles { home, .. }| {
            cluster.cut(&cluster.nodes_except(&[home]), &[home], Traffic::All)?;
            cluster.counts_after(PROMISED_GAP).await?;
            wait_for_successor(cluster, home).await?;
            reports_no_majority(cluster, home).await?;
            cluster.heal()?;
            recovers_all_spans(cluster).await
        })
    }

    #[test]
    fn pause_of_the_network_of_the_home_loses_nothing() -> anyhow::Result<()> {
        run(THREE, async |cluster, Roles { home, .. }| {
            cluster.node(home).host().disconnect()?;
            wait_for_successor(cluster, home).await?;
            cluster.node(home).host().reconnect()?;
            recovers_all_spans(cluster).await
        })
    }

    #[test]
    fn closed_port_of_the_holder_stops_no_new_tenant_and_no_takeover() -> anyhow::Result<()> {
        run(FIVE, async |cluster, Roles { home, holder }| {
            cluster.node(holder).host().refuse(GRPC_PORT)?;
            cluster.start_load(&["new-1", "new-2"]).await?;
            names_silent_node(cluster, home, holder).await?;
            survives_crash(cluster, &[home]).await
        })
    }

    #[test]
    fn wrong_token_of_the_holder_stops_no_new_tenant_and_no_takeover() -> anyhow::Result<()> {
        run(FIVE, async |cluster, Roles { home, holder }| {
            cluster.restart_with(holder, WRONG_TOKEN).await?;
            cluster.counts_after(Duration::ZERO).await?;
            cluster.start_load(&["new-1", "new-2"]).await?;
            names_silent_node(cluster, home, holder).await?;
            survives_crash(cluster, &[home]).await
        })
    }

    #[test]
    fn two_generators_survive_a_crash_of_the_holder() -> anyhow::Result<()> {
        run(TWO, async |cluster, Roles { holder, .. }| {
            cluster.crash(&[holder]).await?;
            cluster.counts_after(INTERVAL).await?;
            recovers_all_spans(cluster).await
        })
    }
}
