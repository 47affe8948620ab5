//! Costly regular expressions of a tenant, in searches, query metrics and filters, do not delay other tenants.

use std::time::Duration;

use anyhow::ensure;
use reqwest::{RequestBuilder, Url};
use serde_json::{Value, json};
use spanmill_integration::Spanmill;
use spanmill_integration::http::client;
use spanmill_integration::polling::eventually;
use spanmill_integration::traces::{Traces, post};

/// Needs a new, large state of the DFA for each byte of a [`long_name`], which takes minutes.
const SLOW_QUERY: &str = "{ name =~ `.*1[01]{50000}z` }";

const CALLS: &str = "traces_spanmetrics_calls_total";

/// Returns a megabyte of digits without a period.
fn long_name() -> String {
    (0..70_000)
        .map(|number| format!("{number:b}"))
        .collect::<Vec<_>>()
        .concat()
}

async fn start(processor: Value) -> anyhow::Result<Spanmill> {
    start_with_timeout(processor, "3s").await
}

async fn start_with_timeout(processor: Value, timeout: &str) -> anyhow::Result<Spanmill> {
    let generator = json!({"processors": ["span-metrics", "local-blocks"], "processor": processor});
    let config = json!({
        "multitenancy_enabled": true,
        "query_frontend": {"api_timeout": timeout},
        "overrides": {"defaults": {"metrics_generator": generator}, "user_configurable_overrides": {"enabled": true}},
    });
    Spanmill::builder()
        .config(&config.to_string())
        .start()
        .await
}

/// Pushes one request with two spans for each service.
async fn push(
    spanmill: &Spanmill,
    tenant: &str,
    services: &[&str],
    name: &str,
) -> anyhow::Result<()> {
    let mut request = Traces::of_service("").request();
    request.resource_spans.clear();
    for (service, number) in services.iter().zip(1..) {
        let traces =
            Traces::of_service(service).spans(name, 2, Duration::from_millis(1), 2 * number);
        request
            .resource_spans
            .extend(traces.request().resource_spans);
    }
    post(&spanmill.otlp_http(), &request, Some(tenant))
        .await?
        .accepted()
        .map(drop)
}

async fn expect(request: RequestBuilder, status: u16, text: &str) -> anyhow::Result<()> {
    let response = request.header("X-Scope-OrgID", "costly").send().await?;
    let found = (response.status(), response.text().await?);
    ensure!(found.0 == status && found.1.contains(text), "{found:?}");
    Ok(())
}

async fn wait_for(
    spanmill: &Spanmill,
    tenant: &str,
    metric: &str,
    count: u64,
) -> anyhow::Result<()> {
    eventually(metric, || async {
        let found = spanmill.generated(tenant).await?.sum(metric, &[]);
        ensure!(found as u64 == count, "{found}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn search_with_costly_patterns_fails_with_the_name_of_its_limit() -> anyhow::Result<()> {
    let large = format!("{{ {} }}", [r"name =~ `\pL{40}`"; 20].join(" || "));
    let folded = format!(
        "{{ resource.service.name =~ `(?i)SHOP{}` }}",
        r"[\s\S]?".repeat(300)
    );
    // On a busy machine, a cheap search can take seconds, too. Only its CPU time shows that it is cheap.
    for (query, timeout, status, text) in [
        (&*large, "2m", 400, "size limit of regular expressions"),
        (&*folded, "2m", 200, "shop"),
        (SLOW_QUERY, "1s", 422, "api_timeout"),
    ] {
        let spanmill = start_with_timeout(json!({}), timeout).await?;
        push(&spanmill, "costly", &["shop"], &long_name()).await?;
        let url = Url::parse_with_params(&spanmill.api("/api/search"), [("q", query)])?;
        let before = spanmill.cpu()?;
        eventually(text, || expect(client().get(url.clone()), status, text)).await?;
        let used = spanmill.cpu()?.saturating_sub(before);
        ensure!(used < Duration::from_secs(3), "{text}: {used:?} of CPU");
        spanmill.stop().await?;
    }
    Ok(())
}

#[tokio::test]
async fn slow_query_metrics_delay_neither_other_tenants_nor_a_stop() -> anyhow::Result<()> {
    let slow_query = format!("{} | rate()", SLOW_QUERY.replace("50000", "5000"));
    let mut queries = vec![json!({"name": "spans_total", "query": "{} | rate()"})];
    // Together they take longer than a test waits.
    queries.extend(
        (0..20).map(|number| json!({"name": format!("slow_{number}"), "query": slow_query})),
    );
    let spanmill = start(json!({"queries": queries, "query_metrics_delay": "5s"})).await?;
    push(&spanmill, "costly", &["shop"], &long_name()).await?;
    // The second period certainly begins after the slow one.
    for count in [2, 4] {
        push(&spanmill, "quiet", &["shop"], "pay").await?;
        wait_for(&spanmill, "quiet", "spans_total", count).await?;
    }
    wait_for(&spanmill, "costly", "spans_total", 0).await?;

    // Without the slow queries, the next process completes the canceled period.
    let stopped = spanmill.stop_for_now().await?;
    let file = stopped.directory().join("spanmill.yaml");
    std::fs::write(&file, std::fs::read_to_string(&file)?.replace("{5000}", ""))?;
    let spanmill = stopped.start().await?;
    wait_for(&spanmill, "costly", "spans_total", 2).await?;
    spanmill.stop().await.map(drop)
}

#[tokio::test]
async fn costly_filter_is_rejected_or_works_also_after_a_restart() -> anyhow::Result<()> {
    let spanmill = start(json!({})).await?;
    let folded = format!("(?i){}", r"[\s\S]".repeat(30));
    for (pattern, status, text) in [
        (&*folded, 200, ""),
        (r"\w{900}", 400, "size limit"),
        ("1[01]{40}z", 400, "complexity limit"),
    ] {
        let mut attributes = vec![json!({"key": "name", "value": pattern}); 4];
        attributes.push(json!({"key": "resource.service.name", "value": "^shop"}));
        let policies = json!([{"include": {"match_type": "regex", "attributes": attributes}}]);
        let body = json!({"metrics_generator": {"processor": {"span_metrics": {"filter_policies": policies}}}});
        expect(
            client()
                .patch(spanmill.api("/api/overrides"))
                .body(body.to_string()),
            status,
            text,
        )
        .await?;
    }
    push(&spanmill, "costly", &["shop"], "too short").await?;
    // This push is a job because of its length, and the next one because it has to compile the patterns.
    push(&spanmill, "costly", &["shop"], &long_name()).await?;
    wait_for(&spanmill, "costly", CALLS, 2).await?;
    let (spanmill, _) = spanmill.restart().await?;
    push(
        &spanmill,
        "costly",
        &["shop-1", "cart-1", "shop-2"],
        &"ü".repeat(30),
    )
    .await?;
    wait_for(&spanmill, "costly", CALLS, 6).await?;
    spanmill.stop().await.map(drop)
}
