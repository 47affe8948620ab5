//! One client sends the spans of many tenants, which a resource attribute names.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use prost::Message as _;
use proto::otlp::collector::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use proto::otlp::trace::ResourceSpans;
use serde_json::{Value, json};
use server::authentication::hash_token;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::spanmill::Builder;
use spanmill_integration::traces::{SpanKind, Traces, post, text_attribute};
use spanmill_integration::{Spanmill, eventually};

mod crowded;
mod protocols;
pub(crate) mod retries;
mod same_as_separate;

const NAMESPACE: &str = "k8s.namespace.name";
const CALLS: &str = "traces_spanmetrics_calls_total";
const NOT_ADMITTED: &str = "spanmill_distributor_spans_not_admitted_total";
const RECEIVED: &str = "spanmill_distributor_spans_received_total";
const REFUSED: &str = "spanmill_distributor_spans_refused_total";

const BY_ATTRIBUTE: &str = "{multitenancy_enabled: true, \
    distributor: {tenant: {from: attribute, attributes: [team, k8s.namespace.name]}}}";

fn builder() -> Builder {
    Spanmill::builder().config(BY_ATTRIBUTE)
}

/// Returns a resource with new spans. An empty namespace is left out.
fn resource(namespace: &str, spans: u64) -> ResourceSpans {
    static NEXT_TRACE: AtomicU64 = AtomicU64::new(1);
    let first = NEXT_TRACE.fetch_add(spans, Ordering::Relaxed);
    let traces = Traces::of_service("shop").spans("pay", spans, Duration::from_millis(3), first);
    let mut resource = traces.request().resource_spans.remove(0);
    let attributes = &mut resource.resource.as_mut().unwrap().attributes;
    attributes.extend((!namespace.is_empty()).then(|| text_attribute(NAMESPACE, namespace)));
    resource
}

fn mixed(namespaces: &[(&str, u64)]) -> ExportTraceServiceRequest {
    let resources = namespaces
        .iter()
        .map(|(name, spans)| resource(name, *spans));
    ExportTraceServiceRequest {
        resource_spans: resources.collect(),
    }
}

/// Returns the rejected spans and the message of a response.
fn partial(response: ExportTraceServiceResponse) -> (i64, String) {
    let partial = response.partial_success.unwrap_or_default();
    (partial.rejected_spans, partial.error_message)
}

async fn send(url: &str, request: &ExportTraceServiceRequest) -> anyhow::Result<(i64, String)> {
    Ok(partial(post(url, request, None).await?.accepted()?))
}

/// Suspends or deletes a tenant.
async fn operate(spanmill: &Spanmill, tenant: &str, action: &str) -> anyhow::Result<()> {
    let url = spanmill.admin(&format!("/api/v1/tenants/{tenant}/{action}"));
    let body = match action {
        "delete" => json!({"tenant": tenant}),
        _ => json!({}),
    };
    let request = client().post(url).bearer_auth("operators");
    let request = request.header("content-type", "application/json");
    text_of(request.body(body.to_string())).await.map(drop)
}

#[tokio::test]
async fn first_attribute_names_the_tenant_unless_a_header_does() -> anyhow::Result<()> {
    let fallback = "distributor: {tenant: {id: unassigned}}";
    let spanmill = builder().config(fallback).start().await?;
    let mut request = mixed(&[("a", 1), ("b", 2), ("", 4), ("a", 8), ("a", 16)]);
    let last = request.resource_spans[4].resource.as_mut().unwrap();
    last.attributes.push(text_attribute("team", "red"));
    assert_eq!(send(&spanmill.otlp_http(), &request).await?, (0, "".into()));
    let named = post(&spanmill.otlp_http(), &request, Some("acme")).await?;
    assert_eq!(partial(named.accepted()?), (0, "".into()));
    for header in ["", "a/b"] {
        let response = post(&spanmill.otlp_http(), &request, Some(header)).await?;
        assert_eq!(response.status, 401, "{header:?}");
    }
    let calls = [
        ("a", 9),
        ("b", 2),
        ("unassigned", 4),
        ("red", 16),
        ("acme", 31),
    ];
    spanmill.finish(&calls).await
}

#[tokio::test]
async fn credential_writes_only_into_its_tenants() -> anyhow::Result<()> {
    let credential = |name: &str, tenants: &[&str], roles: &[&str]| json!({"name": name, "bearer_hash": hash_token(name), "tenants": tenants, "roles": roles});
    let config = json!({
        "distributor": {"tenant": {"id": "unassigned"}},
        "overrides": {"operator_api": {"enabled": true}},
        "authentication": {"credentials": [
            credential("operators", &["*"], &["write", "read", "admin"]),
            credential("two", &["a", "b"], &["write"]),
            credential("one", &["own"], &["write"]),
            credential("readers", &["*"], &["read"]),
        ]},
    });
    let spanmill = builder().token("operators").config(&config.to_string());
    let spanmill = spanmill.start().await?;
    operate(&spanmill, "paused", "suspend").await?;
    let body = mixed(&[("a", 1), ("b", 2), ("c", 4), ("", 8), ("paused", 16)]).encode_to_vec();
    let push = async |token: &str, query: &str| {
        let request = client().post(spanmill.otlp_http() + query);
        let request = request.header("content-type", "application/x-protobuf");
        request.bearer_auth(token).body(body.clone()).send().await
    };
    let response = ExportTraceServiceResponse::decode(push("two", "").await?.bytes().await?)?;
    // The client does not learn that a tenant of others is suspended.
    let message = "forbidden_tenant: 28 spans of c, unassigned, paused \
                   (the credential is not valid for this tenant)";
    assert_eq!(partial(response), (28, message.into()));
    for (token, query, status) in [
        ("one", "", 200),
        ("one", "?tenant=a", 403),
        ("two", "?tenant=a", 401),
        ("readers", "", 403),
        ("unknown", "", 401),
    ] {
        assert_eq!(push(token, query).await?.status(), status, "{token}{query}");
    }
    let metrics = spanmill.metrics().await?;
    let forbidden = metrics.sum(NOT_ADMITTED, &[("reason", "forbidden_tenant")]);
    assert_eq!(forbidden, 28.0);
    assert_eq!(metrics.values_of(RECEIVED, "tenant"), ["a", "b", "own"]);
    spanmill.finish(&[("a", 1), ("b", 2), ("own", 31)]).await
}

#[tokio::test]
async fn parts_that_no_retry_helps_are_named_in_the_partial_success() -> anyhow::Result<()> {
    let config = "overrides: {operator_api: {enabled: true}, \
                  defaults: {ingestion: {rate_limit_bytes: 1, burst_size_bytes: 5000}}}";
    let spanmill = builder().config(config).start().await?;
    let url = spanmill.otlp_http();
    send(&url, &mixed(&[("gone", 1), ("flood", 60)])).await?;
    operate(&spanmill, "gone", "delete").await?;
    operate(&spanmill, "paused", "suspend").await?;
    let mut request = mixed(&[
        ("good", 1),
        ("gone", 2),
        ("paused", 4),
        ("../etc", 8),
        ("", 16),
        ("flood", 60),
        ("sloppy", 2),
    ]);
    request.resource_spans[6].scope_spans[0].spans[0].trace_id = vec![0; 16];
    let (rejected, message) = send(&url, &request).await?;
    assert_eq!(rejected, 91, "{message}");
    for sentence in [
        "deleted_tenant: 2 spans of gone (",
        "suspended_tenant: 4 spans of paused (",
        "invalid_tenant: 8 spans of \"../etc\" (",
        "no_tenant: 16 spans (",
        "rate_limited: 60 spans of flood (RATE_LIMITED",
        "partly_accepted: 1 spans of sloppy (rejected spans: 1 with a trace id",
    ] {
        assert!(message.contains(sentence), "{sentence} in {message}");
    }
    let metrics = spanmill.metrics().await?;
    for (metric, reason, spans) in [
        (NOT_ADMITTED, "deleted_tenant", 2.0),
        (NOT_ADMITTED, "suspended_tenant", 4.0),
        (NOT_ADMITTED, "invalid_tenant", 8.0),
        (NOT_ADMITTED, "no_tenant", 16.0),
        (REFUSED, "rate_limited", 60.0),
        (REFUSED, "invalid_trace_id", 1.0),
    ] {
        assert_eq!(
            metrics.sum(metric, &[("reason", reason)]),
            spans,
            "{reason}"
        );
    }
    let tenants = Vec::from_iter(metrics.by("tenant").into_keys());
    assert_eq!(tenants, ["flood", "good", "sloppy"]);
    spanmill.logged("spans not admitted").await?;
    let calls = [("good", 1), ("flood", 60), ("sloppy", 1)];
    spanmill.finish(&calls).await
}

#[tokio::test]
async fn existing_tenants_continue_at_the_limit_of_a_request() -> anyhow::Result<()> {
    let config = "distributor: {tenant: {max_tenants_per_request: 2}}";
    let spanmill = builder().config(config).start().await?;
    let url = spanmill.otlp_http();
    let (rejected, message) = send(&url, &mixed(&[("a", 1), ("b", 1), ("c", 4)])).await?;
    assert_eq!(rejected, 4);
    assert!(message.starts_with("too_many_tenants: 4 spans of c ("));
    assert_eq!(send(&url, &mixed(&[("c", 1)])).await?.0, 0);
    let request = mixed(&[("new", 8), ("a", 1), ("b", 1), ("c", 1)]);
    assert_eq!(send(&url, &request).await?.0, 8);
    spanmill.finish(&[("a", 2), ("b", 2), ("c", 2)]).await
}

#[tokio::test]
async fn existing_tenants_continue_at_the_limit_of_new_ones() -> anyhow::Result<()> {
    let config = "{overrides: {operator_api: {enabled: true}}, \
                  distributor: {tenant: {max_new_tenants_per_minute: 0, id: unassigned}}}";
    let spanmill = builder().config(config).start().await?;
    operate(&spanmill, "created", "create").await?;
    let first = post(&spanmill.otlp_http(), &mixed(&[("", 1)]), Some("old")).await?;
    first.accepted()?;
    // Only the generator's state remembers the tenant.
    let (spanmill, _) = spanmill.restart().await?;
    let request = mixed(&[("new", 8), ("old", 1), ("created", 1), ("", 1)]);
    let (rejected, message) = send(&spanmill.otlp_http(), &request).await?;
    assert_eq!(rejected, 8);
    assert!(message.starts_with("too_many_new_tenants: 8 spans of new ("));
    let calls = [("old", 2), ("created", 1), ("unassigned", 1)];
    spanmill.check_scraped(&calls).await?;
    spanmill.finish_restarted(4).await
}

#[tokio::test]
async fn defaults_admit_a_thousand_new_tenants_at_once() -> anyhow::Result<()> {
    let config = "overrides: {defaults: {metrics_generator: {collection_interval: 1m}}}";
    let spanmill = builder().config(config).start().await?;
    let names = Vec::from_iter((0..1_000).map(|number| format!("ns-{number}")));
    let calls = Vec::from_iter(names.iter().map(|name| (name.as_str(), 2)));
    let response = send(&spanmill.otlp_http(), &mixed(&calls)).await?;
    assert_eq!(response, (0, "".into()));
    spanmill.finish_counted(&calls).await
}

#[tokio::test]
async fn call_between_two_tenants_shows_neither_the_other() -> anyhow::Result<()> {
    let config = "overrides: {defaults: {metrics_generator: {processors: [span-metrics, service-graphs], \
                  processor: {service_graphs: {wait: 1s}}}}}";
    let spanmill = builder().config(config).start().await?;
    let mut request = mixed(&[("a", 1), ("b", 1), ("both", 1), ("both", 1)]);
    for pair in request.resource_spans.chunks_mut(2) {
        let call = &mut pair[0].scope_spans[0].spans[0];
        call.kind = SpanKind::Client.into();
        let ids = (call.trace_id.clone(), call.span_id.clone());
        let served = &mut pair[1].scope_spans[0].spans[0];
        (served.trace_id, served.parent_span_id) = ids;
        for (side, service) in pair.iter_mut().zip(["secret-caller", "secret-callee"]) {
            side.resource.as_mut().unwrap().attributes[0] = text_attribute("service.name", service);
        }
    }
    assert_eq!(send(&spanmill.otlp_http(), &request).await?.0, 0);
    spanmill.settled().await?;
    let edge = [("client", "secret-caller"), ("server", "secret-callee")];
    let both = spanmill.generated("both").await?;
    assert_eq!(both.sum("traces_service_graph_request_total", &edge), 1.0);
    for (tenant, own, other) in [("a", edge[0].1, edge[1].1), ("b", edge[1].1, edge[0].1)] {
        let series = format!("{:?}", spanmill.generated(tenant).await?);
        ensure!(series.contains(own) && !series.contains(other), "{series}");
    }
    spanmill.finish(&[("a", 1), ("b", 1), ("both", 2)]).await
}

#[tokio::test]
async fn settings_without_effect_stop_the_start() -> anyhow::Result<()> {
    for (config, problem) in [
        ("multitenancy_enabled: false", "set multitenancy_enabled"),
        ("distributor: {tenant: {from: header}}", "set it to attr"),
        ("distributor: {tenant: {attributes: []}}", "must name"),
        ("distributor: {tenant: {id: a/b}}", "the character '/'"),
    ] {
        let (code, log) = builder().config(config).run().await?;
        ensure!(code != Some(0) && log.contains(problem), "{config}: {log}");
    }
    Ok(())
}

/// Waits until the usage for invoices has these spans for each tenant, and returns its spans and bytes.
async fn usage(admin_url: &str, spans: &[(&str, u64)]) -> anyhow::Result<Vec<(u64, u64)>> {
    eventually("the usage", || async {
        let text = text_of(client().get(format!("{admin_url}/api/v1/usage"))).await?;
        let report: Value = serde_json::from_str(&text)?;
        let rows = report["tenants"].as_array().unwrap();
        let of = |(tenant, spans): &(&str, u64)| {
            let row = rows.iter().find(|row| row["tenant"] == *tenant);
            let count = |key| row.and_then(|it| it["usage"][key].as_u64()).unwrap_or(0);
            ensure!(count("spans") == *spans, "{tenant} in {text}");
            Ok((*spans, count("bytes")))
        };
        spans.iter().map(of).collect()
    })
    .await
}
