//! Usage for invoices: each accepted span counts once, through restarts, moves and the tenant's deletion.

use model::Clock;
use spanmill_integration::binaries::binary;
use spanmill_integration::{ClusterConfig, Network, Node, Target};
use tokio::process::Command;

use super::*;

pub(super) fn config() -> Value {
    json!({
        "multitenancy_enabled": true,
        "metrics_generator": {"registry": {"collection_interval": "1s"}},
        "overrides": {
            "defaults": {"metrics_generator": {"processors": ["span-metrics-count"]}},
            "operator_api": {"enabled": true},
        },
    })
}

/// Returns a request with 100 spans of different traces.
pub(super) fn spans(age_seconds: u64) -> String {
    let now = Clock::system().unix_nanos();
    let end = (now - age_seconds * 1_000_000_000).to_string();
    let span = |index: u64| {
        json!({
            "traceId": format!("{now:016x}{index:016x}"), "spanId": format!("{index:016x}"), "name": "pay", "kind": 2,
            "startTimeUnixNano": end, "endTimeUnixNano": end,
        })
    };
    let spans: Vec<_> = (1..=100).map(span).collect();
    let service = json!({"key": "service.name", "value": {"stringValue": "shop"}});
    json!({"resourceSpans": [{"resource": {"attributes": [service]}, "scopeSpans": [{"spans": spans}]}]}).to_string()
}

async fn push(url: &str, body: &str) -> anyhow::Result<()> {
    eventually("the push to be accepted", || async {
        let request = client()
            .post(url)
            .header("X-Scope-OrgID", "acme")
            .header("Content-Type", "application/json");
        text_of(request.body(body.to_owned())).await.map(drop)
    })
    .await
}

pub(super) async fn shows(url: &str, part: &str) -> anyhow::Result<()> {
    eventually(part, || async {
        let text = text_of(client().get(url)).await?;
        ensure!(text.contains(part), "{text}");
        Ok(())
    })
    .await
}

pub(super) async fn control(url: &str, arguments: &str) -> anyhow::Result<String> {
    let output = Command::new(binary("spanmillctl")?)
        .args(arguments.split(' '))
        .args(["--url", url])
        .output()
        .await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[tokio::test]
async fn invoice_has_each_accepted_span_once_also_after_the_deletion() -> anyhow::Result<()> {
    let mut spanmill = Spanmill::builder()
        .config(&config().to_string())
        .start()
        .await?;
    for total in [100, 200] {
        let body = spans(0);
        for body in [&body, &body, &spans(86_400)] {
            push(&spanmill.otlp_http(), body).await?;
        }
        spanmill = spanmill.restart().await?.0;
        push(&spanmill.otlp_http(), &body).await?;
        let counter = format!("spanmill_usage_spans_total{{tenant=\"acme\"}} {total}\n");
        shows(&spanmill.admin("/metrics"), &counter).await?;
        shows(
            &spanmill.admin("/api/v1/usage.csv"),
            &format!("acme,{total},"),
        )
        .await?;
    }
    push(&spanmill.otlp_http(), &spans(0)).await?;
    let admin = spanmill.admin("");
    control(&admin, "tenant delete --tenant acme --yes").await?;
    let days: Value = serde_json::from_str(&control(&admin, "usage --tenant acme --json").await?)?;
    assert!(
        days["usage"]["spans"] == 300 && days["usage"]["max_series"] == 1,
        "{days}"
    );
    // At least a zero, a value at each stop and at the deletion, and a staleness marker.
    let samples = days["usage"]["samples"].as_u64().unwrap();
    assert!(samples >= 5, "{days}");
    let (text, csv) = (
        control(&admin, "usage").await?,
        control(&admin, "usage --csv").await?,
    );
    let row = text.lines().find(|it| it.starts_with("acme")).unwrap();
    let row = Vec::from_iter(row.split_whitespace());
    assert_eq!(
        [row[1], row[5], row[6]],
        ["300", &samples.to_string(), "0"],
        "{text}"
    );
    assert!(
        csv.contains("acme,300,") && csv.trim_end().ends_with(&format!(",{samples},0,0")),
        "{csv}"
    );
    assert!(
        !control(&admin, "usage --month 2020-01")
            .await?
            .contains("acme")
    );
    shows(&spanmill.admin("/usage"), ">300<").await
}

#[tokio::test]
async fn invoice_names_the_plans_of_deleted_and_idle_customers() -> anyhow::Result<()> {
    let (file, mut config) = (tempfile::NamedTempFile::new()?, config());
    std::fs::write(
        &file,
        "plans: {pro: {metrics_generator: {max_active_series: 900}}}",
    )?;
    config["overrides"]["per_tenant_override_config"] = json!(file.path());
    let spanmill = Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await?;
    let admin = spanmill.admin("");
    for tenant in ["acme", "globex", "initech"] {
        control(&admin, &format!("tenant create {tenant} --plan pro")).await?;
    }
    push(&spanmill.otlp_http(), &spans(0)).await?;
    for tenant in ["globex", "initech"] {
        control(&admin, &format!("tenant suspend {tenant}")).await?;
    }
    for tenant in ["acme", "globex"] {
        control(&admin, &format!("tenant delete {tenant} --yes")).await?;
    }
    assert!(control(&admin, "usage").await?.contains("Not complete yet"));
    for (tenant, is_unknown) in [("initech", false), ("intiech", true)] {
        let output = Command::new(binary("spanmillctl")?)
            .args(["usage", "--tenant", tenant, "--url", &admin])
            .output()
            .await?;
        let warns = String::from_utf8_lossy(&output.stderr).contains("is unknown");
        assert!(output.status.success() && warns == is_unknown, "{output:?}");
    }

    let spanmill = spanmill.restart().await?.0;
    let admin = spanmill.admin("");
    let report = json_of(client().get(spanmill.admin("/api/v1/tenants/acme/usage"))).await?;
    assert_eq!(report["days"][0]["plan"], "pro", "{report}");
    let text = control(&admin, "usage").await?;
    assert!(
        text.contains("pro (") && text.contains("Complete up to") && !text.contains("globex"),
        "{text}"
    );
    let csv = control(&admin, "usage --csv --include-idle").await?;
    for part in [
        "tenant,spans,bytes,max_series,plan,",
        "acme,100,",
        "globex,0,0,0,pro,",
        "initech,0,0,0,pro,",
    ] {
        assert!(csv.contains(part), "{csv}");
    }
    let table = control(&admin, "usage --include-idle").await?;
    for (tenant, is_suspended) in [("acme", false), ("globex", true), ("initech", true)] {
        for (text, separator) in [(&csv, ','), (&table, ' ')] {
            let row = text.lines().find(|it| it.starts_with(tenant)).unwrap();
            // Midnight can add a day.
            let days: u64 = row.rsplit(separator).next().unwrap().parse()?;
            assert_eq!(days > 0, is_suspended, "{text}");
        }
    }
    shows(
        &spanmill.admin("/usage?include_idle=true&sort=spans&page=1"),
        "Total of 3 tenants",
    )
    .await
}

#[test]
fn invoice_is_not_complete_while_a_crashed_generator_may_have_usage() -> anyhow::Result<()> {
    let now = || {
        let time =
            std::time::UNIX_EPOCH + std::time::Duration::from_nanos(Clock::system().unix_nanos());
        humantime::format_rfc3339_seconds(time).to_string()
    };
    Network::run(async move |mut network| {
        let (store, mut config) = (tempfile::tempdir()?, config());
        config["overrides"]["operator_api"]["usage_interval"] = json!("1s");
        config["overrides"]["user_configurable_overrides"] =
            json!({"client": {"local": {"path": store.path()}}});
        let [first, second, third] = network.add_hosts(["g1", "g2", "g3"])?;
        let config = ClusterConfig::seeded_by(&[&first, &second]).with(&config.to_string())?;
        let reader = Node::start(first, Target::All, &config).await?;
        let _second = Node::start(second, Target::Generator, &config).await?;
        let mut third = Node::start(third, Target::Generator, &config).await?;
        // This does not count the reader, which has both roles.
        reader.wait_for_generators(2).await?;
        let url = reader.admin("/api/v1/usage");
        let spans_until = async |time: String| {
            eventually("the report to be complete", || async {
                let report = json_of(client().get(&url)).await?;
                ensure!(
                    report["completeness"]["until"].as_str() > Some(time.as_str()),
                    "{report}"
                );
                Ok(report["total"]["spans"].clone())
            })
            .await
        };
        push(&reader.otlp_http(), &spans(0)).await?;
        assert_eq!(spans_until(now()).await?, 100);

        third.kill().await?;
        let killed = now();
        reader.wait_until_dead("g3").await?;
        shows(&reader.admin("/usage"), "The generator g3 has not").await?;
        let report = json_of(client().get(&url)).await?;
        assert!(
            report["completeness"]["until"].as_str() <= Some(killed.as_str()),
            "{report}"
        );

        third.begin()?;
        third.ready().await?;
        push(&reader.otlp_http(), &spans(0)).await?;
        assert_eq!(spans_until(now()).await?, 200);
        // A planned stop holds nothing back.
        third.stop().await?;
        spans_until(now()).await.map(drop)
    })
}

#[tokio::test]
async fn tenant_reads_only_its_own_usage() -> anyhow::Result<()> {
    let spanmill = start_with_authentication(json!({})).await?;
    for (name, path, status) in [
        ("acme", "/api/v1/tenants/acme/usage", 200),
        ("acme", "/api/v1/tenants/globex/usage", 403),
        ("acme", "/api/v1/tenants/acme/usage?month=2020-01", 400),
        ("acme", "/api/v1/usage", 403),
        ("acme", "/api/v1/usage.csv", 403),
        ("acme", "/usage", 403),
        ("operators", "/usage", 200),
        ("operators", "/api/v1/usage?month=2026-13", 400),
    ] {
        let request = client()
            .get(spanmill.api(path))
            .bearer_auth(format!("token-of-{name}"));
        assert_eq!(request.send().await?.status(), status, "{name} {path}");
    }
    Ok(())
}

#[test]
fn invoice_has_the_spans_of_helpers_through_a_rolling_restart() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let (store, mut config) = (tempfile::tempdir()?, config());
        let overrides = &mut config["overrides"];
        overrides["operator_api"]["usage_interval"] = json!("1s");
        overrides["defaults"]["metrics_generator"]["ring_size"] = json!(3);
        overrides["user_configurable_overrides"] =
            json!({"client": {"local": {"path": store.path()}}});
        let [first, second, third, fourth] = network.add_hosts(["g1", "g2", "g3", "d1"])?;
        let config = ClusterConfig::seeded_by(&[&first, &second]).with(&config.to_string())?;
        let mut generators = Vec::new();
        for host in [first, second, third] {
            generators.push(Node::start(host, Target::Generator, &config).await?);
        }
        let distributor = Node::start(fourth, Target::Distributor, &config).await?;
        for generator in &mut generators {
            distributor.wait_for_generators(3).await?;
            push(&distributor.otlp_http(), &spans(0)).await?;
            generator.restart().await?;
        }
        push(&distributor.otlp_http(), &spans(0)).await?;
        shows(&distributor.admin("/api/v1/usage.csv"), "acme,400,").await
    })
}

#[test]
fn creation_names_a_frozen_node_that_may_have_the_tenant() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let (store, mut config) = (tempfile::tempdir()?, config());
        config["overrides"]["user_configurable_overrides"] =
            json!({"client": {"local": {"path": store.path()}}});
        let [first, second] = network.add_hosts(["g1", "d1"])?;
        let config = ClusterConfig::seeded_by(&[&first]).with(&config.to_string())?;
        let home = Node::start(first, Target::All, &config).await?;
        let other = Node::start(second, Target::Distributor, &config).await?;
        push(&home.otlp_http(), &spans(0)).await?;
        shows(&other.admin("/api/v1/tenants/acme"), "acme").await?;
        home.signal("STOP").await?;
        let create = client()
            .post(other.admin("/api/v1/tenants/acme/create"))
            .header("Content-Type", "application/json");
        // The status depends on whether the node counts as dead by then.
        let text = create.body("{}").send().await?.text().await?;
        ensure!(text.contains("g1 did not tell"), "{text}");
        home.signal("CONT").await
    })
}

#[test]
fn node_reports_the_uncollected_spans_that_its_crash_has_lost() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut config = config();
        config["overrides"]["defaults"]["metrics_generator"]["collection_interval"] = json!("5m");
        config["overrides"]["operator_api"]["enabled"] = json!(false);
        let [host] = network.add_hosts(["n1"])?;
        let config = ClusterConfig::seeded_by(&[&host]).with(&config.to_string())?;
        let mut node = Node::start(host, Target::All, &config).await?;
        let mark = node.directory().join("data/unsaved-spans");
        // A collection can come at any time, so each attempt adds spans.
        eventually("the estimate on disk", || async {
            push(&node.otlp_http(), &spans(0)).await?;
            let spans: u64 = std::fs::read_to_string(&mark)?.trim().parse()?;
            ensure!(spans > 100, "it is {spans}");
            Ok(())
        })
        .await?;
        node.kill().await?;
        node.begin()?;
        node.ready().await?;
        let name = "spanmill_generator_crash_spans_possibly_lost_total";
        assert!(node.metrics().await?.sum(name, &[]) > 100.0);
        Ok(())
    })
}

#[test]
fn crash_of_all_nodes_keeps_usage_and_overdue_counts_and_is_reported() -> anyhow::Result<()> {
    async fn sum_reaches(nodes: &[Node], name: &str, least: f64) -> anyhow::Result<()> {
        eventually(name, || async {
            let mut sum = 0.0;
            for node in nodes {
                sum += node.metrics().await?.sum(name, &[]);
            }
            ensure!(sum >= least, "it is {sum}");
            Ok(())
        })
        .await
    }

    Network::run(async |mut network| {
        let (store, mut config) = (tempfile::tempdir()?, config());
        config["overrides"]["user_configurable_overrides"] =
            json!({"client": {"local": {"path": store.path()}}});
        let [first, second, third, fourth] = network.add_hosts(["g1", "g2", "g3", "d1"])?;
        let config = ClusterConfig::seeded_by(&[&first, &second]).with(&config.to_string())?;
        let mut generators = Vec::new();
        for host in [first, second, third] {
            generators.push(Node::start(host, Target::Generator, &config).await?);
        }
        let mut distributor = Node::start(fourth, Target::Distributor, &config).await?;
        distributor.wait_for_generators(3).await?;
        push(&distributor.otlp_http(), &spans(0)).await?;
        sum_reaches(&generators, "spanmill_usage_spans_total", 100.0).await?;

        let (minority, majority) = generators.split_at_mut(1);
        for node in majority {
            node.kill().await?;
        }
        sum_reaches(minority, "spanmill_generator_home_lacks_quorum", 1.0).await?;
        // One generator gets all spans in one push from now on, so the first file has them all.
        distributor.wait_until_dead("g2").await?;
        distributor.wait_until_dead("g3").await?;
        let written = "spanmill_generator_state_written_bytes_total";
        let before = minority[0].metrics().await?.sum(written, &[]);
        push(&distributor.otlp_http(), &spans(0)).await?;
        sum_reaches(minority, written, before + 1.0).await?;
        distributor.kill().await?;
        minority[0].kill().await?;

        distributor.begin()?;
        for node in &mut generators {
            node.begin()?;
        }
        distributor.ready().await?;
        for node in &mut generators {
            node.ready().await?;
        }
        sum_reaches(
            &generators,
            "spanmill_generator_crash_spans_possibly_lost_total",
            3.0,
        )
        .await?;
        // Counters start at 0, so these are the spilled spans.
        sum_reaches(&generators, "spanmill_usage_spans_total", 100.0).await?;
        for node in &mut generators {
            node.stop().await?;
        }
        shows(&distributor.admin("/api/v1/usage.csv"), "acme,200,").await
    })
}
