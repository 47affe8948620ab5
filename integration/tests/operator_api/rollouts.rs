//! Changes of many tenants with `spanmillctl`.

use std::cell::Cell;
use std::fs;
use std::time::Duration;

use tempfile::NamedTempFile;

use super::usage::{config, control, spans};
use super::*;

const PLANS: &str = "plans:
  free: {metrics_generator: {max_active_series: 500}}
  pro: {metrics_generator: {max_active_series: 9000}}
  named: {metrics_generator: {processor: {span_metrics: {dimensions: [service.name]}}}}
overrides: {'*': {plan: free}}";

const DIMENSIONS: &str = "metrics_generator.processor.span_metrics.dimensions";

pub(super) async fn start() -> anyhow::Result<(Spanmill, NamedTempFile)> {
    let (file, mut config) = (NamedTempFile::new()?, config());
    fs::write(&file, PLANS)?;
    config["overrides"]["per_tenant_override_config"] = json!(file.path());
    Ok((
        Spanmill::builder()
            .config(&config.to_string())
            .start()
            .await?,
        file,
    ))
}

/// Runs `steps` while the tenants `t0`, `t1` and so on send spans, and checks that all spans arrive.
pub(super) async fn under_load(
    spanmill: &Spanmill,
    tenants: usize,
    steps: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let client = client();
    let round = async || {
        for index in 0..tenants {
            let request = client
                .post(spanmill.otlp_http())
                .header("X-Scope-OrgID", format!("t{index}"));
            text_of(
                request
                    .header("Content-Type", "application/json")
                    .body(spans(0)),
            )
            .await?;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        anyhow::Ok(())
    };
    round().await?;
    let (is_done, mut sent) = (Cell::new(false), 100);
    let load = async {
        while !is_done.get() {
            round().await?;
            sent += 100;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(load, async { steps.await.map(|()| is_done.set(true)) })?;
    eventually("all spans to be counted", || async {
        for status in statuses(&spanmill.admin("")).await? {
            ensure!(status["spans"]["total"] == sent, "{sent}: {status}");
        }
        Ok(())
    })
    .await
}

pub(super) async fn statuses(url: &str) -> anyhow::Result<Vec<Value>> {
    let mut list = json_of(client().get(format!("{url}/api/v1/tenants?limit=1000"))).await?;
    Ok(serde_json::from_value(list["tenants"].take())?)
}

pub(super) async fn stored(url: &str, tenant: &str) -> anyhow::Result<Value> {
    let request = client().get(format!("{url}/api/v1/tenants/{tenant}/overrides"));
    Ok(json_of(request).await?["settings"].take())
}

/// Waits until each tenant has the limit on series for its number.
pub(super) async fn limits_are(url: &str, want: fn(usize) -> u64) -> anyhow::Result<()> {
    eventually("the limits to be in force", || async {
        let statuses = statuses(url).await?;
        ensure!(!statuses.is_empty(), "no tenant is listed");
        for status in statuses {
            let index = status["tenant"]
                .as_str()
                .unwrap()
                .trim_start_matches('t')
                .parse()?;
            ensure!(status["series"]["limit"] == want(index), "{status}");
        }
        Ok(())
    })
    .await
}

pub(super) async fn fails(url: &str, arguments: &str, part: &str) {
    let error = control(url, arguments).await.unwrap_err().to_string();
    assert!(error.contains(part), "{arguments}: {error}");
}

#[tokio::test]
async fn name_of_another_change_is_rejected_whichever_tenant_it_would_alter() -> anyhow::Result<()>
{
    let (spanmill, _file) = start().await?;
    let url = spanmill.admin("");
    let tenants = ["t0", "t1", "t2"];
    for tenant in tenants {
        control(&url, &format!("tenant create {tenant}")).await?;
    }
    for tenant in tenants {
        let limit = "metrics_generator.max_active_series";
        control(&url, &format!("overrides set {limit}=7 --tenant {tenant}")).await?;
        let unset = format!("overrides unset --name of-{tenant} --all-tenants --watch 0s --yes");
        control(&url, &format!("{unset} {DIMENSIONS}")).await?;
        let message = "has this name and other settings";
        fails(&url, &format!("{unset} {limit}"), message).await;
        control(&url, &format!("overrides unset {limit} --tenant {tenant}")).await?;
    }
    Ok(())
}

#[tokio::test]
async fn harmful_change_stops_after_the_first_wave_also_when_it_is_repeated() -> anyhow::Result<()>
{
    let (spanmill, _file) = start().await?;
    let url = spanmill.admin("");
    let steps = async {
        let set = "overrides set metrics_generator.allowed_processors=[] --name none --on-plan free --watch 1s --yes";
        fails(&url, set, "5, of which 5 are new").await;
        fails(&url, set, "5, of which 0 are new").await;
        let accepted = control(&url, &format!("{set} --tolerate 8")).await?;
        assert!(
            accepted.contains("8, of which 3 are new") && accepted.contains("no processor"),
            "{accepted}"
        );
        let undone = control(
            &url,
            "overrides undo none --tenants t0,t1,t2,t3,t4,t5 --yes",
        )
        .await?;
        assert!(
            undone.contains("these tenants keep it: t6, t7."),
            "{undone}"
        );
        Ok(())
    };
    under_load(&spanmill, 8, Box::pin(steps)).await
}

#[tokio::test]
async fn loss_of_some_metrics_stops_a_change_unless_it_is_intended() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let url = spanmill.admin("");
    let set = |change: &str| {
        format!("overrides set metrics_generator.{change} --all-tenants --watch 3s --yes")
    };
    let steps = async {
        let fewer = set("processors=[span-metrics-size] --name fewer");
        fails(&url, &fewer, "no span-metrics-count; if that is intended").await;
        control(&url, &format!("{fewer} --fewer-metrics")).await?;
        let off = set("disable_collection=true --name off --fewer-metrics");
        fails(&url, &off, "no collection").await;
        Ok(())
    };
    under_load(&spanmill, 6, Box::pin(steps)).await
}

#[tokio::test]
async fn file_is_applied_only_if_it_is_valid_and_removes_only_when_asked() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let (url, file) = (spanmill.admin(""), NamedTempFile::new()?);
    let [diff, apply, prune] = ["diff", "apply", "apply --prune"]
        .map(|it| format!("overrides {it} {}", file.path().display()));
    fs::write(&file, "tenants: {a: {plan: pro}, b: {plan: gold}}")?;
    fails(&url, &apply, "Nothing is stored").await;
    fs::write(
        &file,
        "tenants: {a: {ingestion: {rate_limit_bytes: x, burst_size_bytes: y}}}",
    )?;
    // The test sees the output with escapes.
    fails(&url, &diff, "from 0\\n  ingestion.").await;
    fs::write(&file, "tenants: {a: {plan: pro}, b: {plan: free}}")?;
    fails(&url, &diff, "New tenants: a, b").await;
    control(&url, &apply).await?;
    control(&url, &diff).await?;
    fs::write(&file, "tenants: {A: {}}")?;
    fails(&url, &apply, "only in letter case").await;
    fs::write(&file, "tenants: {a: {}}")?;
    for (command, want) in [(apply, json!({"plan": "pro"})), (prune, json!({}))] {
        control(&url, &command).await?;
        assert_eq!(
            [stored(&url, "a").await?, stored(&url, "b").await?],
            [want, json!({"plan": "free"})]
        );
    }
    Ok(())
}

/// Creates the tenants `t0`, `t1` and so on.
pub(super) async fn create(url: &str, tenants: usize) -> anyhow::Result<()> {
    for index in 0..tenants {
        let request = client().post(format!("{url}/api/v1/tenants/t{index}/create"));
        let request = request.header("Content-Type", "application/json");
        text_of(request.body("{}")).await?;
    }
    Ok(())
}

#[tokio::test]
async fn file_applied_again_with_its_name_repairs_drift_and_is_undone_as_a_whole()
-> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let (url, file) = (spanmill.admin(""), NamedTempFile::new()?);
    let declared =
        json!({"metrics_generator": {"max_active_series": 600, "max_active_entities": 60}});
    fs::write(&file, json!({"tenants": {"a": declared}}).to_string())?;
    let apply = format!("overrides apply {} --name 1a2b", file.path().display());
    control(&url, &apply).await?;
    control(
        &url,
        "overrides set metrics_generator.max_active_series=700 --tenant a",
    )
    .await?;
    control(&url, &apply).await?;
    assert_eq!(stored(&url, "a").await?, declared);
    control(&url, "overrides undo 1a2b --all-tenants").await?;
    assert_eq!(
        stored(&url, "a").await?,
        json!({"metrics_generator": {"max_active_series": 700}})
    );
    Ok(())
}

#[tokio::test]
async fn preview_has_the_values_in_force_and_the_lost_labels() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let url = spanmill.admin("");
    control(&url, "overrides set --plan named --tenant t0").await?;
    let steps = async {
        let preview = async |change: &str| {
            control(
                &url,
                &format!("overrides set {change} --tenant t0 --dry-run --trial 2s"),
            )
            .await
        };
        let text = preview(&format!("{DIMENSIONS}=[region]")).await?;
        let in_force = format!(
            r#"in force: {DIMENSIONS}: ["service.name"] -> ["region"], which loses service.name"#
        );
        assert!(
            text.contains(&in_force) && text.contains("Metrics lose the label service_name."),
            "{text}"
        );
        let text = preview("--plan pro").await?;
        assert!(
            text.contains("in force: metrics_generator.max_active_series: 0 -> 9000\n"),
            "{text}"
        );
        Ok(())
    };
    under_load(&spanmill, 1, Box::pin(steps)).await
}

#[tokio::test]
async fn item_is_added_to_the_list_that_each_tenant_has() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let url = spanmill.admin("");
    create(&url, 3).await?;
    control(&url, "overrides set --plan named --tenant t1").await?;
    control(
        &url,
        &format!("overrides set {DIMENSIONS}=[region,team] --tenant t2"),
    )
    .await?;
    let lists = async || {
        let mut lists = Vec::new();
        for tenant in ["t0", "t1", "t2"] {
            let mut settings = stored(&url, tenant).await?;
            lists.push(
                settings["metrics_generator"]["processor"]["span_metrics"]["dimensions"].take(),
            );
        }
        anyhow::Ok(Value::from(lists))
    };
    let add =
        format!("overrides add {DIMENSIONS}=region --name add --all-tenants --watch 0s --yes");
    for new in [3, 0] {
        let text = control(&url, &add).await?;
        assert!(
            text.contains(&format!("3, of which {new} are new")),
            "{text}"
        );
        assert_eq!(
            lists().await?,
            json!([["region"], ["service.name", "region"], ["region", "team"]])
        );
    }
    fails(
        &url,
        &add.replace("=region", "=other"),
        "has this name and other settings",
    )
    .await;
    control(&url, "overrides undo add --all-tenants").await?;
    control(&url, &format!("overrides remove {DIMENSIONS}=service.name,team --name remove --all-tenants --watch 0s --yes")).await?;
    assert_eq!(lists().await?, json!([null, [], ["region"]]));
    Ok(())
}

#[tokio::test]
async fn trace_span_uses_a_filter_from_the_api() -> anyhow::Result<()> {
    let (spanmill, _file) = start().await?;
    let filter = json!({"exclude": {"match_type": "strict", "attributes": [{"key": "name", "value": "pay"}]}});
    let settings = json!({"processor": {"span_metrics": {"filter_policies": [filter]}}});
    text_of(patch(&spanmill.admin(OVERRIDES), &settings)).await?;
    let file = NamedTempFile::new()?;
    fs::write(&file, spans(0))?;
    let command = format!("trace-span --live --tenant acme {}", file.path().display());
    let text = control(&spanmill.admin(""), &command).await?;
    assert!(text.contains("span_metrics_filtered"), "{text}");
    control(&spanmill.admin(""), "tenant suspend acme").await?;
    let text = control(&spanmill.admin(""), &command).await?;
    assert!(text.starts_with("The tenant is suspended"), "{text}");
    Ok(())
}

mod full_suite {
    use super::*;

    #[tokio::test]
    async fn undo_for_five_hundred_tenants_keeps_the_plans_that_changed_meanwhile()
    -> anyhow::Result<()> {
        let (spanmill, _file) = start().await?;
        let url = spanmill.admin("");
        let steps = async {
            let set = "overrides set metrics_generator.max_active_series=700 --name more --matching t* --watch 1s";
            fails(&url, set, "Tenants to change: 500.").await;
            let mut changed = Vec::new();
            for (percent, upgraded) in [(20, 0..10), (100, 10..20)] {
                let step = format!("{set} --percent {percent} --yes --json");
                let billing = async {
                    for index in upgraded {
                        control(&url, &format!("overrides set --plan pro --tenant t{index}"))
                            .await?;
                        tokio::time::sleep(Duration::from_millis(300)).await;
                    }
                    anyhow::Ok(())
                };
                let (report, ()) = tokio::try_join!(control(&url, &step), billing)?;
                let report: Value = serde_json::from_str(&report)?;
                changed.push(report["results"].as_array().unwrap().len());
            }
            limits_are(&url, |_| 700).await?;
            assert!(
                (60..140).contains(&changed[0]) && changed[0] + changed[1] == 500,
                "{changed:?}"
            );
            for later in [
                "metrics_generator.max_cardinality_per_label=50 --name second --all-tenants --watch 1s --yes",
                "--plan pro --tenant t21",
                "metrics_generator.max_active_series=800 --tenant t20",
            ] {
                control(&url, &format!("overrides set {later}")).await?;
            }
            let undone = control(&url, "overrides undo more --all-tenants").await?;
            assert!(
                undone.contains("t20:\nconflict")
                    && undone.contains("Undone now: 499. With conflicts: 1."),
                "{undone}"
            );
            for index in 0..500 {
                let mut want = match index {
                    0..20 | 21 => json!({"plan": "pro"}),
                    20 => json!({"metrics_generator": {"max_active_series": 800}}),
                    _ => json!({}),
                };
                want["metrics_generator"]["max_cardinality_per_label"] = json!(50);
                assert_eq!(stored(&url, &format!("t{index}")).await?, want, "t{index}");
            }
            limits_are(&url, |index| match index {
                0..20 | 21 => 9_000,
                20 => 800,
                _ => 500,
            })
            .await
        };
        under_load(&spanmill, 500, Box::pin(steps)).await
    }
}
