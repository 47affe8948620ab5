//! The web pages work in a real browser.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use server::authentication::hash_token;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::{Prometheus, Spanmill, eventually, python};
use tokio::process::Command;

/// The arguments of spangen: about 3,600 visits to the web shop, the same each time.
const TRAFFIC: [&str; 4] = ["--quiet", "--spans=20000", "--rate=max", "--wait=2s"];
const SPANS: u64 = 20_000;

/// The period of the rates on the pages restarts from time to time, but only at a collection. With
/// an interval of one hour it covers everything that a test sends, however long it takes.
const CONFIG: &str = "
metrics_generator: {processor: {service_graphs: {wait: 2s}}}
overrides:
  defaults:
    metrics_generator:
      processors: [span-metrics, service-graphs]
      collection_interval: 1h
      registry: {stale_duration: 2h}
";

/// As [`CONFIG`], with recent spans.
const CONFIG_WITH_SPANS: &str = "
metrics_generator: {processor: {service_graphs: {wait: 2s}}}
overrides:
  defaults:
    metrics_generator:
      processors: [span-metrics, service-graphs, local-blocks]
      collection_interval: 1h
      registry: {stale_duration: 2h}
";

#[tokio::test]
async fn new_users_send_traces_and_find_their_services_and_queries() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().config(CONFIG).start().await?;
    let truth = spanmill.directory().join("truth.json");
    let (spangen, truth) = (binary("spangen")?, truth.display().to_string());
    let spangen = spangen.to_str().context("a path that is no text")?;
    let pages = spanmill.api("");
    let arguments = [&[pages.as_str(), &truth, spangen], &TRAFFIC[..]].concat();
    let queries = python::browse("browse_shop.py", &arguments).await?;

    let prometheus = Prometheus::start(&format!(
        "
        global: {{scrape_interval: 200ms}}
        scrape_configs:
          - job_name: spanmill
            metrics_path: /metrics/generated
            static_configs: [{{targets: ['{}']}}]
        ",
        spanmill.api_address()
    ))
    .await?;
    let served = "traces_spanmetrics_calls_total{service='payments', span_kind='SPAN_KIND_SERVER'}";
    // The first scrape can show zeros. The minute of the queries starts just before a later one.
    let scraped = format!("max(timestamp({served}) and {served} > 0)");
    let scraped = eventually("a scrape with counts", async || {
        prometheus.value(&scraped, None).await
    })
    .await?;
    let until = scraped + 59.99;

    // Send the same traffic again, now that Prometheus has the series.
    let page = client().get(spanmill.api("/api/v1/service?name=payments"));
    let service: Value = serde_json::from_str(&text_of(page).await?)?;
    let sent = Command::new(spangen)
        .args(TRAFFIC)
        .args(["--endpoint", &spanmill.otlp_grpc()])
        .kill_on_drop(true)
        .output()
        .await?;
    ensure!(sent.status.success(), "spangen: {sent:?}");
    check_queries(&prometheus, &queries, &service, until).await?;

    prometheus.stop().await?;
    spanmill.finish(&[(SINGLE_TENANT, 2 * SPANS)]).await
}

/// The PromQL queries on the page of a service return the numbers that the page shows.
async fn check_queries(
    prometheus: &Prometheus,
    queries: &str,
    service: &Value,
    until: f64,
) -> anyhow::Result<()> {
    let number = |pointer: &str| {
        let number = service.pointer(pointer).and_then(Value::as_f64);
        number.with_context(|| format!("no {pointer} in {service}"))
    };
    // The page shows averages since the first span, the queries those of the last minute.
    let minutes = number("/period_seconds")? / 60.0;
    let queries: BTreeMap<String, String> = serde_json::from_str(queries)?;
    for (title, want) in [
        (
            "Requests per second",
            number("/service/requests/per_second")? * minutes,
        ),
        (
            "Errors per second",
            number("/service/requests/errors_per_second")? * minutes,
        ),
        (
            "95th percentile of durations",
            number("/service/requests/p95_seconds")?,
        ),
    ] {
        let query = queries.get(title).with_context(|| format!("no {title}"))?;
        eventually(title, async || {
            let got = prometheus.value(query, Some(until)).await?;
            // Prometheus extrapolates by up to a scrape interval.
            ensure!(
                want > 0.0 && (got / want - 1.0).abs() < 0.1,
                "{query} is {got}, not {want}"
            );
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test]
async fn users_query_recent_spans_and_look_at_traces() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder()
        .config(CONFIG_WITH_SPANS)
        .start()
        .await?;
    let truth = spanmill
        .directory()
        .join("truth.json")
        .display()
        .to_string();
    let sent = Command::new(binary("spangen")?)
        .args(TRAFFIC)
        .args(["--endpoint", &spanmill.otlp_grpc(), "--truth", &truth])
        .kill_on_drop(true)
        .output()
        .await?;
    ensure!(sent.status.success(), "spangen: {sent:?}");
    python::browse("browse_spans.py", &[&spanmill.api(""), &truth]).await?;
    spanmill.finish(&[(SINGLE_TENANT, SPANS)]).await
}

#[tokio::test]
async fn tenants_with_unusual_service_names_have_pages_on_the_admin_listener() -> anyhow::Result<()>
{
    let config = format!("multitenancy_enabled: true\n{CONFIG}");
    let spanmill = Spanmill::builder().config(&config).start().await?;
    let urls = [spanmill.api(""), spanmill.admin(""), spanmill.otlp_http()];
    python::browse("browse_tenants.py", &urls.each_ref().map(String::as_str)).await?;
    spanmill
        .finish(&[("o'neill-(new)", 12), ("globex", 2)])
        .await
}

#[tokio::test]
async fn signed_in_users_never_see_another_tenant() -> anyhow::Result<()> {
    let credential = |name: &str, tenant: &str, roles: [&str; 3]| {
        let bearer_hash = hash_token(&format!("token-of-{name}"));
        json!({"name": name, "bearer_hash": bearer_hash, "tenants": [tenant], "roles": roles})
    };
    let authentication = json!({
        "multitenancy_enabled": true,
        "authentication": {"credentials": [
            credential("acme", "acme", ["write", "read", "spans"]),
            credential("globex", "globex", ["write", "read", "spans"]),
            credential("operators", "*", ["read", "admin", "spans"]),
        ]},
    });
    let spanmill = Spanmill::builder()
        .config(CONFIG_WITH_SPANS)
        .config(&authentication.to_string())
        .token("token-of-operators")
        .start()
        .await?;
    let (pages, otlp) = (spanmill.api(""), spanmill.otlp_http());
    let arguments = [pages.as_str(), &otlp, "token-of-acme", "token-of-globex"];
    python::browse("browse_signed_in.py", &arguments).await?;
    spanmill.finish(&[("acme", 2), ("globex", 2)]).await
}

mod full_suite {
    use super::*;

    #[tokio::test]
    async fn map_of_300_services_is_readable_with_and_without_namespaces() -> anyhow::Result<()> {
        let config = format!("multitenancy_enabled: true\n{CONFIG_WITH_SPANS}");
        let spanmill = Spanmill::builder().config(&config).start().await?;
        let (pages, otlp) = (spanmill.admin(""), spanmill.otlp_http());
        python::browse("browse_company.py", &[&pages, &otlp]).await?;
        spanmill.finish(&[("teams", 723), ("plain", 723)]).await
    }
}
