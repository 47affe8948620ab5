//! Forwarding spans to other systems. After an outage of a required forwarder's endpoint, no span
//! is missing or duplicated there or here. An outage of an optional one delays nothing.

#![allow(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::json;
use spanmill_integration::certificate_authority::CertificateAuthority;
use spanmill_integration::quick::full_or;
use spanmill_integration::spanmill::SINGLE_TENANT;
use spanmill_integration::traces::{Traces, post, text_attribute};
use spanmill_integration::{Spanmill, eventually};
use tokio::time::sleep;

const CALLS: &str = "traces_spanmetrics_calls_total";
const REQUESTS: &str = "spanmill_forwarder_requests_total";
const SPANS: u64 = 5;

/// Starts an endpoint that counts every request, including repeated ones, and spans that are up to
/// five minutes late.
async fn target() -> anyhow::Result<Spanmill> {
    Spanmill::builder()
        .config(
            "metrics_generator: {deduplicate_pushes: false, \
             metrics_ingestion_time_range_slack: 5m}",
        )
        .start()
        .await
}

/// Starts a spanmill that forwards to an endpoint.
async fn front(target: &Spanmill, settings: &str) -> anyhow::Result<Spanmill> {
    let endpoint = target.otlp_grpc().replace("http://", "");
    let config = format!(
        "distributor: {{forwarders: [{{name: store, {settings}, otlpgrpc: {{endpoints: \
         ['{endpoint}'], tls: {{insecure: true}}}}}}]}}\n\
         overrides: {{defaults: {{forwarders: [store]}}}}"
    );
    Spanmill::builder().config(&config).start().await
}

fn request(number: u64) -> Traces {
    Traces::of_service("checkout").spans("pay", SPANS, Duration::from_millis(3), number * SPANS + 1)
}

async fn calls(spanmill: &Spanmill) -> anyhow::Result<f64> {
    Ok(spanmill.generated(SINGLE_TENANT).await?.sum(CALLS, &[]))
}

#[tokio::test]
async fn nothing_is_missing_or_double_after_a_required_target_was_down_for_a_minute()
-> anyhow::Result<()> {
    let store = target().await?;
    let front = front(&store, "required: true").await?;
    let requests: Vec<_> = (0..30).map(|number| request(number).request()).collect();
    for request in &requests[..10] {
        post(&front.otlp_http(), request, None).await?.accepted()?;
    }
    ensure!(
        calls(&store).await? == 50.0,
        "an OK came before the target had it"
    );

    let stopped = store.stop_for_now().await?;
    let down = Instant::now();
    // Retry like a client after a temporary rejection.
    for request in requests[10..20].iter().cycle() {
        let rejected = post(&front.otlp_http(), request, None).await?;
        ensure!(rejected.status == 503, "answered {}", rejected.status);
        if down.elapsed() > Duration::from_secs(full_or(60, 5)) {
            break;
        }
        sleep(Duration::from_millis(250)).await;
    }
    ensure!(calls(&front).await? == 50.0, "what was rejected is counted");
    let store = stopped.start().await?;
    for request in &requests[10..] {
        eventually("the target to take spans again", || async {
            post(&front.otlp_http(), request, None).await?.accepted()
        })
        .await?;
        // Retry like a client that did not get the response.
        post(&front.otlp_http(), request, None).await?.accepted()?;
    }
    for spanmill in [&store, &front] {
        let calls = calls(spanmill).await?;
        ensure!(calls == 150.0, "{calls} calls");
    }
    let labels = [("result", "repeated")];
    let repeated = front.metrics().await?.sum(REQUESTS, &labels);
    ensure!(repeated == 20.0, "{repeated} requests repeated");
    // The metrics about the endpoint were reset by its restart, its generated series were not.
    store.finish_counted(&[(SINGLE_TENANT, 100)]).await?;
    front.finish(&[(SINGLE_TENANT, 150)]).await
}

#[tokio::test]
async fn only_spans_of_tenants_with_a_forwarder_are_forwarded() -> anyhow::Result<()> {
    let store = target().await?;
    let directory = tempfile::tempdir()?;
    let runtime_file = directory.path().join("runtime.yaml");
    std::fs::write(&runtime_file, "overrides: {acme: {forwarders: [store]}}")?;
    let config = json!({
        "multitenancy_enabled": true,
        "distributor": {"forwarders": [{"name": "store", "required": true, "otlpgrpc": {
            "endpoints": [store.otlp_grpc().replace("http://", "")],
            "tls": {"insecure": true},
        }}]},
        "overrides": {"per_tenant_override_config": runtime_file},
    });
    let front = Spanmill::builder().config(&config.to_string());
    let front = front.start().await?;
    for (number, tenant) in (0..).zip(["globex", "acme"]) {
        let response = post(&front.otlp_http(), &request(number).request(), Some(tenant)).await?;
        response.accepted()?;
    }
    store.finish(&[(SINGLE_TENANT, SPANS)]).await?;
    front.finish(&[("acme", SPANS), ("globex", SPANS)]).await
}

#[tokio::test]
async fn request_that_is_too_long_for_an_endpoint_is_split() -> anyhow::Result<()> {
    let store = target().await?;
    let front = front(&store, "required: true").await?;
    let mut long = request(0).request();
    for span in &mut long.resource_spans[0].scope_spans[0].spans {
        let statement = text_attribute("db.statement", &"x".repeat(1 << 20));
        span.attributes.push(statement);
    }
    post(&front.otlp_http(), &long, None).await?.accepted()?;
    store.finish(&[(SINGLE_TENANT, SPANS)]).await?;
    front.finish(&[(SINGLE_TENANT, SPANS)]).await
}

#[tokio::test]
async fn optional_endpoint_delays_nothing() -> anyhow::Result<()> {
    let copy = target().await?;
    let filter = "filter: {traces: {span: ['name == \"noise\"']}}";
    let front = front(&copy, filter).await?;
    let stopped = copy.stop_for_now().await?;
    for number in 0..10 {
        let request = request(number).request();
        post(&front.otlp_http(), &request, None).await?.accepted()?;
        // Retry like a client that did not get the response.
        post(&front.otlp_http(), &request, None).await?.accepted()?;
    }
    let noise = Traces::of_service("checkout").spans("noise", 1, Duration::ZERO, 1_000);
    post(&front.otlp_http(), &noise.request(), None)
        .await?
        .accepted()?;
    ensure!(calls(&front).await? == 51.0, "not all was counted");
    let copy = stopped.start().await?;
    eventually("the target to have what waited", || async {
        let calls = calls(&copy).await?;
        ensure!(calls == 50.0, "{calls} calls");
        Ok(())
    })
    .await?;
    front.finish(&[(SINGLE_TENANT, 51)]).await?;
    copy.finish(&[(SINGLE_TENANT, 50)]).await
}

#[tokio::test]
async fn stop_waits_for_a_slow_optional_endpoint() -> anyhow::Result<()> {
    let copy = target().await?;
    let front = front(&copy, "timeout: 25s").await?;
    copy.signal("STOP").await?;
    for number in 0..20 {
        let request = request(number).request();
        post(&front.otlp_http(), &request, None).await?.accepted()?;
    }
    let ended = front.metrics().await?.sum(REQUESTS, &[]);
    ensure!(ended == 0.0, "{ended} requests did not wait");
    let resume = async {
        sleep(Duration::from_secs(8)).await;
        copy.signal("CONT").await
    };
    tokio::try_join!(front.stop(), resume)?;
    copy.finish(&[(SINGLE_TENANT, 20 * SPANS)]).await
}

#[tokio::test]
async fn truncated_attributes_are_forwarded_completely() -> anyhow::Result<()> {
    let store = target().await?;
    let front = front(&store, "required: true").await?;
    let mut request = request(0).request();
    let span = &mut request.resource_spans[0].scope_spans[0].spans[0];
    let long = text_attribute("db.statement", &"x".repeat(3_000));
    span.attributes.push(long);
    post(&front.otlp_http(), &request, None).await?.accepted()?;
    for spanmill in [&store, &front] {
        let cut = "spanmill_distributor_attributes_truncated_total";
        let cut = spanmill.metrics().await?.sum(cut, &[]);
        ensure!(cut == 1.0, "{cut} attributes cut");
    }
    store.finish(&[(SINGLE_TENANT, SPANS)]).await?;
    front.finish(&[(SINGLE_TENANT, SPANS)]).await
}

#[tokio::test]
async fn endpoint_with_tls_needs_a_trusted_certificate() -> anyhow::Result<()> {
    let (authority, another) = (CertificateAuthority::new()?, CertificateAuthority::new()?);
    let identity = authority.issue("store")?;
    let tls = json!({"cert_file": identity.certificate, "key_file": identity.key});
    let grpc = json!({"protocols": {"grpc": {"tls": tls}}});
    let store = Spanmill::builder()
        .config(&json!({"distributor": {"receivers": {"otlp": grpc}}}).to_string())
        .start()
        .await?;
    let endpoint = store.otlp_grpc().replace("http://", "");
    let front = async |root: &CertificateAuthority| {
        let forwarder = json!({
            "name": "store",
            "required": true,
            "otlpgrpc": {"endpoints": [endpoint], "tls": {"cert_file": root.certificate()}},
        });
        let config = json!({
            "distributor": {"forwarders": [forwarder]},
            "overrides": {"defaults": {"forwarders": ["store"]}},
        });
        Spanmill::builder()
            .config(&config.to_string())
            .start()
            .await
    };
    let (trusting, doubting) = (front(&authority).await?, front(&another).await?);
    let sent = request(1).request();
    post(&trusting.otlp_http(), &sent, None).await?.accepted()?;
    let rejected = post(&doubting.otlp_http(), &sent, None).await?;
    ensure!(rejected.status == 503, "answered {}", rejected.status);
    ensure!(calls(&store).await? == 5.0, "once, by the one that trusts");
    trusting.finish(&[(SINGLE_TENANT, 5)]).await?;
    doubting.finish(&[]).await?;
    store.finish(&[(SINGLE_TENANT, 5)]).await
}
