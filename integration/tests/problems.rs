//! The JSON API, the start page, `spanmillctl status` and the gauge have the same verdict, also after a restart.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::traces::{Traces, post, text_attribute};
use spanmill_integration::{Spanmill, eventually};
use tokio::process::Command;

pub(crate) const PROBLEMS: &str = "/api/v1/problems";

/// Returns the start of the first problem, which must be that `payments` fails.
pub(crate) async fn failing_since(url: &str) -> anyhow::Result<i64> {
    let verdict: Value = serde_json::from_str(&text_of(client().get(url)).await?)?;
    let field = |name| {
        verdict
            .pointer(&format!("/problems/0/{name}"))
            .with_context(|| verdict.to_string())
    };
    ensure!(
        field("service")? == "payments" && field("kind")? == "failing",
        "{verdict}"
    );
    field("since_ms")?.as_i64().context("no time")
}

/// Sends failing requests of `payments` until the verdict names it, and returns the start of the problem.
pub(crate) async fn fail_until_named(otlp_url: &str, url: &str) -> anyhow::Result<i64> {
    let traces = AtomicU64::new(1);
    eventually("the problem", || async {
        let first = traces.fetch_add(10, Ordering::Relaxed);
        let traces =
            Traces::of_service("payments").spans("pay", 10, Duration::from_millis(5), first);
        post(otlp_url, &traces.with_errors(8).request(), None)
            .await?
            .accepted()?;
        failing_since(url).await
    })
    .await
}

async fn check_status(url: &str, code: i32, start: &str) -> anyhow::Result<()> {
    let mut status = Command::new(binary("spanmillctl")?);
    let output = status.args(["status", "--url", url]).output().await?;
    ensure!(
        output.status.code() == Some(code) && output.stdout.starts_with(start.as_bytes()),
        "{output:?}"
    );
    Ok(())
}

#[tokio::test]
async fn failing_service_is_named_everywhere_and_after_a_restart() -> anyhow::Result<()> {
    let config =
        "overrides: {defaults: {metrics_generator: {processors: [span-metrics, problems]}}}";
    let spanmill = Spanmill::builder().config(config).start().await?;
    check_status(&spanmill.api(""), 0, "Cannot tell: no spans").await?;
    check_status(&spanmill.api("/elsewhere"), 2, "").await?;
    let since_ms = fail_until_named(&spanmill.otlp_http(), &spanmill.api(PROBLEMS)).await?;

    let (spanmill, _) = spanmill.restart().await?;
    ensure!(failing_since(&spanmill.api(PROBLEMS)).await? == since_ms);
    check_status(&spanmill.api(""), 1, "payments: failing since ").await?;
    let page = text_of(client().get(spanmill.api("/"))).await?;
    ensure!(
        page.contains("✕ Failing: ") && page.contains("80 % of "),
        "{page}"
    );
    eventually("the gauge", || async {
        let series = spanmill.generated(SINGLE_TENANT).await?;
        ensure!(
            series.sum(
                "traces_problem",
                &[("service", "payments"), ("kind", "failing")]
            ) == 1.0
        );
        Ok(())
    })
    .await?;
    spanmill.stop().await.map(drop)
}

/// Sends 10 requests of `payments` in an environment.
async fn pay_in(otlp_url: &str, environment: &str, errors: usize) -> anyhow::Result<()> {
    static TRACES: AtomicU64 = AtomicU64::new(1);
    let first = TRACES.fetch_add(10, Ordering::Relaxed);
    let traces = Traces::of_service("payments").spans("pay", 10, Duration::from_millis(5), first);
    let mut request = traces.with_errors(errors).request();
    let key = match environment {
        "staging" => "deployment.environment",
        _ => "deployment.environment.name",
    };
    for spans in &mut request.resource_spans {
        let resource = spans.resource.get_or_insert_default();
        resource.attributes.push(text_attribute(key, environment));
    }
    post(otlp_url, &request, None).await?.accepted().map(drop)
}

/// Sends requests that fail only in staging, until the verdict says so.
pub(crate) async fn fail_in_staging(otlp_url: &str, api_url: &str) -> anyhow::Result<()> {
    eventually("the problem", || async {
        pay_in(otlp_url, "production", 0).await?;
        pay_in(otlp_url, "staging", 8).await?;
        check_only_staging_fails(api_url).await
    })
    .await
}

pub(crate) async fn check_only_staging_fails(url: &str) -> anyhow::Result<()> {
    check_status(url, 1, "payments in staging: failing since ").await?;
    for (name, code) in [("staging", 1), ("production", 0), ("misspelled", 2)] {
        let mut status = Command::new(binary("spanmillctl")?);
        let output = status
            .args(["status", "--url", url, "--environment", name])
            .output()
            .await?;
        ensure!(output.status.code() == Some(code), "{name}: {output:?}");
    }
    Ok(())
}

const SEPARATE: &str = "overrides: {defaults: {metrics_generator: {processors: [span-metrics, problems], separate_environments: true}}}";

#[tokio::test]
async fn failure_in_staging_names_it_everywhere_and_after_a_restart() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().config(SEPARATE).start().await?;
    fail_in_staging(&spanmill.otlp_http(), &spanmill.api("")).await?;
    let (spanmill, _) = spanmill.restart().await?;
    check_only_staging_fails(&spanmill.api("")).await?;
    for (path, text, is_shown) in [
        ("/", " in <a href=\"/?environment=staging\"", true),
        ("/services?environment=staging", "✕ Failing: ", true),
        ("/services?environment=production", "✕ Failing: ", false),
        (
            "/?environment=%3Ci%3E",
            "&lt;i&gt;&quot;. Choose one of: production, staging.",
            true,
        ),
        (
            "/service?name=payments&environment=staging",
            "environment=&quot;staging&quot;",
            true,
        ),
    ] {
        let page = text_of(client().get(spanmill.api(path))).await?;
        ensure!(page.contains(text) == is_shown, "{path}: {page}");
    }
    eventually("the gauge", || async {
        let series = spanmill.generated(SINGLE_TENANT).await?;
        ensure!(series.sum("traces_problem", &[("environment", "staging")]) == 1.0);
        Ok(())
    })
    .await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn red_selects_an_environment_and_unknown_ones_are_errors() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().config(SEPARATE).start().await?;
    let url = spanmill.api("");
    fail_in_staging(&spanmill.otlp_http(), &url).await?;
    for (name, want) in [
        ("staging", Some(true)),
        ("production", Some(false)),
        ("misspelled", None),
    ] {
        for (service, pointer) in [(None, "/services/0"), (Some("payments"), "/service")] {
            let mut red = Command::new(binary("spanmillctl")?);
            red.args([
                "red",
                "--json",
                "--wait",
                "0s",
                "--url",
                &url,
                "--environment",
                name,
            ]);
            let output = red.args(service).output().await?;
            let body: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let errors = body.pointer(&format!("{pointer}/requests/errors_per_second"));
            let fails = errors.and_then(Value::as_f64).map(|rate| rate > 0.0);
            ensure!(
                fails == want && output.status.success() == want.is_some(),
                "{name}: {output:?}"
            );
        }
    }
    let unknown = spanmill.api(&format!("{PROBLEMS}?environment=misspelled"));
    ensure!(client().get(unknown).send().await?.status() == 404);
    spanmill.stop().await.map(drop)
}

mod full_suite {
    use super::*;

    /// Takes six minutes, because usual values are learned in real time.
    #[tokio::test]
    async fn silent_production_is_a_problem_while_staging_continues() -> anyhow::Result<()> {
        let spanmill = Spanmill::builder().config(SEPARATE).start().await?;
        for second in 0..360 {
            if second < 270 {
                pay_in(&spanmill.otlp_http(), "production", 0).await?;
            }
            pay_in(&spanmill.otlp_http(), "staging", 0).await?;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        check_status(&spanmill.api(""), 1, "all services in production: silent").await?;
        spanmill.stop().await.map(drop)
    }
}
