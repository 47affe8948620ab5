//! Plans that are created and changed through the API.

use std::fs;

use spanmill_integration::seaweedfs::{SeaweedFs, Signatures, client_settings};
use spanmill_integration::{ClusterConfig, Network, Node, Target, needs};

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
    let settings = tempfile::NamedTempFile::new()?;
    fs::write(&settings, "metrics_generator: {max_active_series: 400}")?;
    let creation = command(lines.next().unwrap());
    let creation = format!(
        "{} {}",
        creation.strip_suffix(" free-2.yaml").unwrap(),
        settings.path().display()
    );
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
async fn runtime_file_of_the_manual_gives_new_tenants_a_plan_from_the_api() -> anyhow::Result<()> {
    let page = include_str!("../../../docs/operators/change-many-tenants.md");
    let text = page.split('`').find(|it| it.contains(r#""*""#)).unwrap();
    let (file, mut config) = (tempfile::NamedTempFile::new()?, config());
    fs::write(&file, text)?;
    config["overrides"]["per_tenant_override_config"] = json!(file.path());
    let spanmill = Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await?;
    let url = spanmill.admin("");
    control(&url, &format!("plans create free-2 {LIMIT}=400")).await?;
    control(&url, "tenant create t0").await?;
    limits_are(&url, |_| 400).await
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
        let error = control(&url, "plans history nmaed").await.unwrap_err();
        assert!(error.to_string().contains("no such plan"), "{error}");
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

/// The key of a plan has a colon, which a client or a server may escape in the name of an object.
#[test]
fn plan_is_created_changed_listed_exported_and_deleted_in_s3() -> anyhow::Result<()> {
    for program in ["curl", "weed"] {
        needs::program(program)?;
    }
    Network::run(async |mut network| {
        let s3 = SeaweedFs::start(network.own_address(), Signatures::Required)?;
        s3.create_bucket("tenants").await?;
        let (mut config, directory) = (config(), tempfile::tempdir()?);
        let separate = Spanmill::builder()
            .config(&config.to_string())
            .start()
            .await?;
        config["node_authentication"] = json!({"token": "token-of-the-cluster"});
        config["overrides"]["user_configurable_overrides"]["client"] =
            client_settings(s3.address(), "tenants");
        let [first, second] = network.add_hosts(["n1", "n2"])?;
        let cluster = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
        let mut first = Node::start(first, Target::All, &cluster).await?;
        let listed = async |node: &Node| json_of(client().get(node.admin("/api/v1/plans"))).await;
        let want = json!([{"plan": "Pro_1.x", "in_file": false, "in_api": true, "tenants": 1, "is_default": false}]);
        control(
            &first.admin(""),
            &format!("plans create Pro_1.x {LIMIT}=41"),
        )
        .await?;
        control(&first.admin(""), "tenant create acme --plan Pro_1.x").await?;

        // After a restart, neither gossip nor a local copy tells the new node of the plan.
        first.restart().await?;
        let mut second = Node::start(second, Target::All, &cluster).await?;
        assert_eq!(listed(&second).await?["plans"], want);
        in_force(&second.admin(SETTINGS), "max_active_series", "41").await?;
        control(&second.admin(""), &format!("plans set Pro_1.x {LIMIT}=42")).await?;
        in_force(&first.admin(SETTINGS), "max_active_series", "42").await?;
        second.restart().await?;
        let url = second.admin("");
        // The change of a plan lists the store, and must find the plan there.
        fails(&url, "plans delete Pro_1.x", "in use by acme").await;
        assert_eq!(listed(&second).await?["plans"], want);

        let file = directory.path().join("backup").display().to_string();
        let export = format!("backup export {file}");
        let exported = eventually("the export", || control(&url, &export)).await?;
        assert!(exported.contains("1 plans, 1 tenants"), "{exported}");
        control(&separate.admin(""), &format!("backup import {file} --yes")).await?;
        in_force(&separate.admin(SETTINGS), "max_active_series", "42").await?;

        control(&url, "overrides unset --tenant acme plan").await?;
        control(&first.admin(""), "plans delete Pro_1.x").await?;
        eventually("the deletion on the other node", || async {
            let plans = listed(&second).await?;
            ensure!(
                plans["plans"] == json!([]) && plans["former"] == json!(["Pro_1.x"]),
                "{plans}"
            );
            Ok(())
        })
        .await?;
        fails(
            &url,
            "overrides set --tenant acme --plan Pro_1.x",
            "was deleted",
        )
        .await;
        Ok(())
    })
}
