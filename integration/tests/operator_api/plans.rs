//! Plans that are created and changed through the API.

use std::fs;

use spanmill_integration::{Network, Node};

use super::rollouts::{create, fails, limits_are, start, stored, under_load};
use super::usage::{config, control, shows, spans};
use super::*;

const LIMIT: &str = "metrics_generator.max_active_series";

#[tokio::test]
async fn example_of_the_manual_moves_tenants_to_a_new_plan_and_pins_no_value() -> anyhow::Result<()>
{
    let page = include_str!("../../../docs/operators/change-many-tenants.md");
    let mut lines = page
        .split("```")
        .nth(1)
        .unwrap()
        .lines()
        .skip(1)
        .filter(|it| !it.is_empty());
    let command = |line: &str| {
        let line = line.split(" #").next().unwrap().trim();
        line.strip_prefix("spanmillctl ").unwrap().to_owned()
    };
    let creation = command(lines.next().unwrap());
    let change = lines.next().unwrap().split('"').nth(1).unwrap();
    let change = format!("{change} --watch 1s");
    let [preview, tenth, rest, undo] =
        Vec::from_iter(lines.map(|it| command(it).replace("$CHANGE", &change)))
            .try_into()
            .unwrap();
    let (spanmill, _file) = start().await?;
    let url = spanmill.admin("");
    let steps = async {
        control(&url, &creation).await?;
        let preview = control(&url, &preview).await?;
        assert!(
            preview.contains(&format!("{LIMIT}: 500 -> 400")),
            "{preview}"
        );
        control(&url, &tenth).await?;
        control(&url, &rest).await?;
        limits_are(&url, |_| 400).await?;
        control(&url, "overrides set --tenant t1 --plan pro").await?;
        limits_are(&url, |index| if index == 1 { 9000 } else { 400 }).await?;
        control(&url, &undo).await?;
        limits_are(&url, |index| if index == 1 { 9000 } else { 500 }).await
    };
    under_load(&spanmill, 12, Box::pin(steps)).await
}

#[tokio::test]
async fn preview_of_a_plan_has_its_tenants_and_the_lost_labels() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let url = spanmill.admin("");
    let steps = async {
        control(
            &url,
            "overrides set --plan named --name n --tenants t0,t1 --watch 0s --yes",
        )
        .await?;
        let remove =
            "plans remove named metrics_generator.processor.span_metrics.dimensions=service.name";
        eventually("a trial with spans", || async {
            let text = control(&url, &format!("{remove} --dry-run --trial 1s")).await?;
            for part in [
                "nothing is stored",
                "affects 2 tenants",
                "which loses service.name",
                "lose the label service_name",
            ] {
                ensure!(text.contains(part), "{part}: {text}");
            }
            Ok(())
        })
        .await?;
        let history = control(&url, "plans history named").await?;
        assert_eq!(history, "plan:named: no changes through the API\n");
        Ok(())
    };
    under_load(&spanmill, 3, Box::pin(steps)).await
}

#[tokio::test]
async fn file_creates_plans_before_their_tenants_and_prunes_only_unused_ones() -> anyhow::Result<()>
{
    let (spanmill, _file) = start().await?;
    let (url, file) = (spanmill.admin(""), tempfile::NamedTempFile::new()?);
    create(&url, 2).await?;
    let run = |verb: &str, plan: &str, tenants: &str| {
        let text = format!(
            "{{plans: {{{plan}: {{metrics_generator: {{max_active_series: {}}}}}}}, tenants: {{{tenants}}}}}",
            plan.len()
        );
        fs::write(&file, text).unwrap();
        format!(
            "overrides {verb} {} --prune --name to-{plan}",
            file.path().display()
        )
    };
    fails(
        &url,
        &run("diff", "a", "t0: {plan: a}, t1: {plan: a}"),
        "New plans: plan:a",
    )
    .await;
    fails(
        &url,
        &run("apply", "a", "t0: {plan: a}, t1: {plan: typo}"),
        "Nothing is stored",
    )
    .await;
    fails(&url, "plans show a", "no such plan").await;
    control(&url, &run("apply", "a", "t0: {plan: a}, t1: {plan: a}")).await?;
    control(&url, &run("diff", "a", "t0: {plan: a}, t1: {plan: a}")).await?;
    limits_are(&url, |_| 1).await?;

    fails(
        &url,
        &run("apply", "bb", "t0: {plan: bb}"),
        "in use by t0, t1",
    )
    .await;
    assert_eq!(stored(&url, "t0").await?, json!({"plan": "a"}));
    control(&url, &run("apply", "bb", "t0: {plan: bb}, t1: {plan: bb}")).await?;
    limits_are(&url, |_| 2).await?;
    fails(&url, "plans show a", "no such plan").await;

    let preview = control(&url, "overrides undo to-bb --all-tenants --dry-run").await?;
    assert!(
        preview.contains("back after it is restored: t0, t1")
            && preview.contains("removes plan:bb"),
        "{preview}"
    );
    control(&url, "overrides undo to-bb --all-tenants").await?;
    limits_are(&url, |_| 1).await?;
    fails(&url, "plans show bb", "no such plan").await;
    Ok(())
}

#[tokio::test]
async fn backup_restores_plans_before_their_tenants() -> anyhow::Result<()> {
    let (config, directory) = (config().to_string(), tempfile::tempdir()?);
    let start = async || Spanmill::builder().config(&config).start().await;
    let (old, new) = (start().await?, start().await?);
    let (from, to) = (old.admin(""), new.admin(""));
    let file = directory.path().join("backup").display().to_string();
    control(&from, &format!("plans create gold {LIMIT}=42")).await?;
    control(&from, &format!("backup export {file}")).await?;
    fails(&to, &format!("backup export {file}"), "has plans that").await;
    control(&from, "tenant create t0 --plan gold").await?;
    let exported = control(&from, &format!("backup export {file}")).await?;
    assert!(exported.contains("1 plans, 1 tenants"), "{exported}");

    control(&to, &format!("backup import {file} --dry-run")).await?;
    fails(&to, "plans show gold", "no such plan").await;
    control(&to, &format!("backup import {file} --yes")).await?;
    assert_eq!(stored(&to, "t0").await?, json!({"plan": "gold"}));
    limits_are(&to, |_| 42).await?;
    assert_eq!(
        control(&to, "plans history gold").await?,
        control(&from, "plans history gold").await?
    );
    Ok(())
}

/// Polls are an hour apart, so only gossip can tell the other nodes.
#[test]
fn change_of_a_plan_limits_its_tenant_on_another_node_also_after_a_start_without_the_store()
-> anyhow::Result<()> {
    Network::run(async |mut network| {
        let root = tempfile::tempdir()?;
        let store = root.path().join("store");
        let mut nodes = super::cluster::start(&mut network, &store).await?;
        let url = nodes[0].admin("");
        let push = |node: &Node| {
            let request = client()
                .post(node.otlp_http())
                .header("X-Scope-OrgID", "acme");
            request
                .header("Content-Type", "application/json")
                .body(spans(0))
        };
        let gets = async |node: &Node, is_accepted: bool| {
            eventually("the limit of the plan to decide", || async {
                let response = push(node).send().await?;
                let (is_ok, text) = (response.status().is_success(), response.text().await?);
                ensure!(
                    is_ok == is_accepted && (is_ok || text.contains("burst")),
                    "{text}"
                );
                Ok(())
            })
            .await
        };
        control(
            &url,
            "plans create small ingestion.burst_size_bytes=10000000",
        )
        .await?;
        control(&nodes[1].admin(""), "tenant create acme --plan small").await?;
        shows(&nodes[2].admin(SETTINGS), "10000000").await?;
        gets(&nodes[2], true).await?;
        control(
            &url,
            "plans set small ingestion.burst_size_bytes=100 --name tiny",
        )
        .await?;
        gets(&nodes[2], false).await?;
        fails(&nodes[2].admin(""), "plans delete small", "in use by acme").await;

        let away = root.path().join("away");
        fs::rename(&store, &away)?;
        fs::write(&store, "not a directory")?;
        nodes[2].restart().await?;
        gets(&nodes[2], false).await?;
        fs::remove_file(&store)?;
        fs::rename(&away, &store)?;
        eventually("the store to be back", || {
            control(&url, "plans undo small tiny")
        })
        .await?;
        gets(&nodes[2], true).await
    })
}
