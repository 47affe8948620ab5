//! A cluster of 0.2.0 can go back until it switches to the Raft log. Afterwards, generators of 0.2.0 do no harm.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::{Network, Node, eventually};

use super::V0_2_0;
use crate::cluster::promises::{
    HOME_TENANTS, THREE, judge_continuous, recovers_all_spans, run, survives_crash,
};
use crate::cluster::scenario::{Id, Layout, PROMISED_GAP, Scenario};

const TENANTS: &[Id] = &["acme", "globex", "hooli", "initech"];
const GENERATORS: &[Id] = &["g1", "g2", "g3"];
const DISTRIBUTORS: &[Id] = &["d1", "d2"];
const SWITCH: &str = "ring switch-to-log --yes";

#[test]
fn cluster_of_a379b0d2_goes_back_and_then_switches_without_a_reset_or_a_loss() -> anyhow::Result<()>
{
    from_the_release(async |cluster, previous, next| {
        roll(cluster, GENERATORS, next).await?;
        is_refused(
            &cluster.nodes["g1"],
            SWITCH,
            "these nodes run 0.2.0: d1, d2.",
        )
        .await?;
        asks_for_the_switch(&cluster.nodes["g1"], false).await?;
        roll(cluster, DISTRIBUTORS, next).await?;
        asks_for_the_switch(&cluster.nodes["d1"], true).await?;
        is_refused(&cluster.nodes["d1"], "ring switch-to-log", "Add --yes").await?;

        // Neither refused command has closed the way back.
        for (ids, program) in [
            (DISTRIBUTORS, previous),
            (GENERATORS, previous),
            (GENERATORS, next),
            (DISTRIBUTORS, next),
        ] {
            roll(cluster, ids, program).await?;
        }
        switch(cluster).await?;
        recovers_all_spans(cluster).await?;

        cluster.start_load(TENANTS).await?;
        survives_crash(cluster, &["g1"]).await
    })
}

#[test]
fn generators_of_a379b0d2_are_harmless_after_the_switch() -> anyhow::Result<()> {
    from_the_release(async |cluster, previous, next| {
        roll(cluster, GENERATORS, next).await?;
        roll(cluster, DISTRIBUTORS, next).await?;
        switch(cluster).await?;
        // One has the files of a voter, and the other an empty disk.
        cluster.node("g1").set_program(previous);
        cluster.restart_with("g1", "{}").await?;
        cluster.add_generator_of("g4", previous)?;
        for id in ["g1", "g4"] {
            cluster.nodes["d1"]
                .wait_for_output("ring", &format!("{id} runs 0.2.0"))
                .await?;
        }
        cluster.counts_after(PROMISED_GAP).await?;
        let verdict = judge_continuous(cluster).await?;
        ensure!(verdict.is_complete(), "{verdict:?}");

        cluster.start_load(TENANTS).await?;
        for id in ["g1", "g4"] {
            ensure!(
                cluster.metric(id, HOME_TENANTS).await? == 0,
                "{id} is a home"
            );
            cluster.node(id).set_program(next);
            cluster.restart_with(id, "{}").await?;
        }
        recovers_all_spans(cluster).await
    })
}

/// These are the steps in `docs/operators/upgrading.md`.
#[test]
fn stopped_cluster_leaves_the_log_for_a379b0d2() -> anyhow::Result<()> {
    let previous = V0_2_0.program()?;
    run(THREE, async |cluster, _| {
        cluster.judge().await?;
        for id in DISTRIBUTORS.iter().chain(GENERATORS) {
            cluster.stop_node(id).await?;
        }
        for id in GENERATORS.iter().chain(DISTRIBUTORS) {
            for file in ["raft-log", "roster.json", "votes.json"] {
                // Not every node has all three.
                let _ = std::fs::remove_file(cluster.nodes[id].directory().join("data").join(file));
            }
            cluster.node(id).set_program(&previous);
            cluster.restart_with(id, "{}").await?;
        }
        cluster.wait_until_healthy().await?;
        cluster.start_load(TENANTS).await?;
        let verdict = cluster.judge().await?;
        ensure!(verdict.is_complete(), "{verdict:?}");
        Ok(())
    })
}

/// Runs `test` in a cluster of 0.2.0 under load. It gets the programs of that release and of this version.
fn from_the_release(
    test: impl AsyncFnOnce(&mut Scenario, &Path, &Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (previous, next) = (V0_2_0.program()?, binary("spanmill")?);
    Network::run(async |network| {
        let layout = Layout {
            release: Some(&previous),
            ..THREE
        };
        let mut cluster = Scenario::start(network, layout).await?;
        cluster.start_load(TENANTS).await?;
        test(&mut cluster, &previous, &next).await?;
        cluster.stop().await
    })
}

/// Restarts nodes with a program, one at a time.
async fn roll(cluster: &mut Scenario, ids: &[Id], program: &Path) -> anyhow::Result<()> {
    for id in ids {
        cluster.node(id).set_program(program);
        cluster.restart_with(id, "{}").await?;
        cluster.wait_until_healthy().await?;
    }
    cluster.counts_after(Duration::ZERO).await
}

/// Switches at a distributor. A second command succeeds without a second line in the audit log.
async fn switch(cluster: &Scenario) -> anyhow::Result<()> {
    let node = &cluster.nodes["d1"];
    asks_for_the_switch(node, true).await?;
    for _ in 0..2 {
        ensure!(node.control(SWITCH).await? == "the cluster uses the Raft log\n");
    }
    cluster.wait_for_voters(GENERATORS).await?;
    let log = node.log();
    let is_audit = |line: &&str| {
        line.contains("asked the cluster to switch") && line.contains("credential=none peer=")
    };
    ensure!(log.lines().filter(is_audit).count() == 1, "{log}");
    asks_for_the_switch(node, false).await
}

async fn is_refused(node: &Node, command: &str, reason: &str) -> anyhow::Result<()> {
    let result = node.control(command).await;
    ensure!(
        result
            .as_ref()
            .is_err_and(|error| error.to_string().contains(reason)),
        "{result:?}"
    );
    Ok(())
}

async fn asks_for_the_switch(node: &Node, want: bool) -> anyhow::Result<()> {
    eventually("the attention list", || async {
        let list = text_of(client().get(node.admin("/api/v1/attention"))).await?;
        ensure!(list.contains("switch-to-log") == want, "{list}");
        Ok(())
    })
    .await
}
