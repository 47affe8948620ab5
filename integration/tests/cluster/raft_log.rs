//! The Raft log survives crashes and full disks. Losing it costs a reset of the counters, and nothing else.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use spanmill_integration::Network;
use spanmill_integration::traces::{Traces, post};
use tokio::time::sleep;

use super::promises::{FIVE, Roles, TENANT, THREE, TWO, run, survives_crash};
use super::scenario::{INTERVAL, INTERVAL_SPANS, Id, Layout, PROMISED_GAP, Scenario};

#[test]
fn crash_of_the_leader_stops_no_tenant() -> anyhow::Result<()> {
    run(THREE, async |cluster, _| {
        cluster.start_load(&["new-1", "new-2"]).await?;
        let first = leader(cluster).await?;
        survives_crash(cluster, &[first]).await?;
        let shown = format!(
            "leader: {}\nvoters: g1, g2, g3\nlag in entries: ",
            leader(cluster).await?
        );
        cluster.nodes["d1"].wait_for_output("ring", &shown).await
    })
}

#[test]
fn counters_continue_from_the_copy_after_a_crash_of_most_voters() -> anyhow::Result<()> {
    run(THREE, async |cluster, Roles { holder, .. }| {
        let most = cluster.generators_except(&[holder]);
        waits_and_continues(cluster, &most).await
    })
}

#[test]
fn two_generators_need_each_other_if_the_witness_crashes_too() -> anyhow::Result<()> {
    run(TWO, async |cluster, Roles { holder, .. }| {
        let witness = cluster
            .only_node_with("spanmill_log_is_voter", &["d1", "d2"])
            .await?;
        waits_and_continues(cluster, &[holder, witness]).await
    })
}

#[test]
fn full_disks_stop_neither_commits_nor_an_election() -> anyhow::Result<()> {
    let layout = Layout {
        has_small_disks: true,
        ..THREE
    };
    Network::run(async |network| {
        let mut cluster = Scenario::start(network, layout).await?;
        let voters = cluster.generators_except(&[]);
        cluster.wait_for_voters(&voters).await?;
        cluster.start_load(&[TENANT]).await?;
        voters.iter().try_for_each(|id| cluster.fill_disk(id))?;
        cluster.counts_after(PROMISED_GAP).await?;
        let first = leader(&cluster).await?;
        survives_crash(&mut cluster, &[first]).await?;
        voters.iter().try_for_each(|id| cluster.free_disk(id))?;
        cluster.stop().await?;
        cluster.unmount_disks()
    })
}

#[test]
fn loss_of_most_volumes_heals_when_the_generators_return_empty() -> anyhow::Result<()> {
    loses_most_volumes(async |cluster, Roles { home, holder }| {
        cluster.restart_empty(home).await?;
        cluster.restart_empty(holder).await
    })
}

#[test]
fn loss_of_most_volumes_heals_when_replaced_generators_are_forgotten() -> anyhow::Result<()> {
    loses_most_volumes(async |cluster, Roles { home, holder }| {
        for (lost, new) in [(home, "g4"), (holder, "g5")] {
            cluster.add_generator(new)?;
            cluster.nodes["d1"].wait_until_dead(lost).await?;
            cluster.nodes["d1"]
                .control(&format!("ring forget {lost}"))
                .await?;
        }
        Ok(())
    })
}

/// Both generators with the state miss the deletion, so no successor has fenced the home.
#[test]
fn state_of_a_deleted_tenant_does_not_return() -> anyhow::Result<()> {
    run(FIVE, async |cluster, Roles { home, holder }| {
        cluster.judge().await?;
        let nodes = &cluster.nodes;
        tokio::try_join!(nodes[home].signal("STOP"), nodes[holder].signal("STOP"))?;
        for id in cluster.nodes_except(&[home, holder]) {
            nodes[id].wait_until_dead(home).await?;
            nodes[id].wait_until_dead(holder).await?;
        }
        nodes["d1"]
            .control(&format!("tenant delete {TENANT} --yes"))
            .await?;
        let deleted = cluster.prometheus.value("vector(time())", None).await?;
        // The log may have to elect a leader first.
        sleep(PROMISED_GAP).await;
        tokio::try_join!(nodes[home].signal("CONT"), nodes[holder].signal("CONT"))?;
        cluster.wait_until_healthy().await?;
        sleep(2 * INTERVAL).await;
        for series in cluster
            .prometheus
            .query("traces_spanmetrics_calls_total[1h]", None)
            .await?
        {
            ensure!(
                series.values.iter().all(|(time, _)| *time < deleted),
                "deleted at {deleted}: {series:?}"
            );
        }

        cluster.nodes["d1"]
            .control(&format!("tenant allow {TENANT}"))
            .await?;
        cluster.start_load(&[TENANT]).await?;
        let verdict = cluster.judge().await?;
        ensure!(verdict.resets > 0 && verdict.is_complete(), "{verdict:?}");
        Ok(())
    })
}

async fn leader(cluster: &Scenario) -> anyhow::Result<Id> {
    cluster
        .only_node_with("spanmill_log_is_leader", &cluster.generators_except(&[]))
        .await
}

/// Kills most voters. Checks that samples wait for their return, and that counters then continue.
async fn waits_and_continues(cluster: &mut Scenario, voters: &[Id]) -> anyhow::Result<()> {
    cluster.wait_for_backlog(INTERVAL_SPANS).await?;
    cluster.crash(voters).await?;
    cluster.check_only_accepts().await?;
    let survivor = cluster.generators_except(&[])[0];
    cluster.nodes[survivor]
        .wait_for_output("ring", "the Raft log has no leader")
        .await?;
    for id in voters {
        cluster.restart_with(id, "{}").await?;
    }
    cluster.wait_until_healthy().await?;
    cluster.counts_after(Duration::ZERO).await?;
    let verdict = cluster.judge().await?;
    ensure!(
        verdict.resets == 0 && verdict.reported_lost == 0,
        "{verdict:?}"
    );
    Ok(())
}

/// Kills the home and the holder, and repairs the cluster as `docs/troubleshooting/lost-volumes.md` says. Checks that
/// counters start at 0, and that accounts, usage and deletions stay.
fn loses_most_volumes(
    repair: impl AsyncFnOnce(&mut Scenario, Roles) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let store = tempfile::tempdir()?;
    let settings = json!({"overrides": {
        "operator_api": {"enabled": true, "usage_interval": "1s"},
        "user_configurable_overrides": {"client": {"local": {"path": store.path()}}},
    }});
    let layout = Layout {
        settings: &settings.to_string(),
        ..THREE
    };
    let is_billed = async |cluster: &Scenario, spans: u64| {
        cluster.nodes["d1"]
            .wait_for_output("usage --csv", &format!("{TENANT},{spans},"))
            .await
    };
    run(layout, async |cluster, roles| {
        for step in [
            "create hooli",
            "suspend hooli",
            "create globex",
            "delete globex --yes",
        ] {
            cluster.nodes["d1"]
                .control(&format!("tenant {step}"))
                .await?;
        }
        let before = cluster.judge().await?.acknowledged;
        is_billed(cluster, before).await?;
        cluster.crash(&[roles.home, roles.holder]).await?;

        repair(cluster, roles).await?;
        cluster.wait_until_healthy().await?;
        cluster.start_load(&[TENANT]).await?;
        let generators = cluster.generators_except(&[]);
        cluster.wait_for_voters(&generators).await?;
        let verdict = cluster.judge().await?;
        ensure!(verdict.resets > 0 && verdict.is_complete(), "{verdict:?}");
        is_billed(cluster, before + verdict.acknowledged).await?;
        let request = Traces::of_service("shop")
            .spans("late", 1, Duration::ZERO, 1)
            .request();
        for (tenant, state) in [("hooli", "suspended"), ("globex", "deleted")] {
            for id in &generators {
                cluster.nodes[id]
                    .wait_for_output(&format!("tenants --state {state}"), tenant)
                    .await?;
            }
            let response = post(&cluster.nodes["d1"].otlp_http(), &request, Some(tenant)).await?;
            ensure!(response.status == 403, "{tenant}: {}", response.status);
        }
        Ok(())
    })
}
