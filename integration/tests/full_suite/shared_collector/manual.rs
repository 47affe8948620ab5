//! The examples of the page "One Collector for many tenants" do what it says.

#![allow(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::time::Duration;

use anyhow::{Context as _, ensure};
use proto::otlp::collector::ExportTraceServiceRequest;
use serde_json::{Value, json};
use spanmill_integration::collector::Collector;
use spanmill_integration::traces::{SpanKind, Traces, post, text_attribute};
use spanmill_integration::{Spanmill, eventually};

use super::{NAMESPACE, in_namespaces};

const PAGE: &str = include_str!("../../../../docs/operators/tenant-from-attribute.md");

/// Returns the block of YAML whose first line names this file.
fn example(file: &str) -> anyhow::Result<&'static str> {
    let rest = PAGE.split_once(&format!("# {file}\n"));
    let block = rest.and_then(|(_, rest)| rest.split("```").next());
    block.with_context(|| format!("the page has no {file}"))
}

fn spans(service: &str, count: u64, first_trace: u64) -> Traces {
    Traces::of_service(service).spans("pay", count, Duration::from_millis(5), first_trace)
}

#[tokio::test]
async fn pod_cannot_choose_its_tenant() -> anyhow::Result<()> {
    let spanmill = Spanmill::builder().config(example("spanmill.yaml")?);
    let spanmill = spanmill.start().await?;
    let mut config: Value = serde_saphyr::from_str(example("collector.yaml")?)?;
    config
        .as_object_mut()
        .context("no map")?
        .remove("receivers");
    config["exporters"]["otlp_grpc"]["endpoint"] = json!(spanmill.otlp_grpc());
    config["exporters"]["otlp_grpc"]["headers"] = json!({});
    // The Collector of the tests has no `k8s_attributes`. Like it, `insert` keeps an existing value.
    let insert = json!({"attributes": [{"key": NAMESPACE, "action": "insert", "value": "shop"}]});
    let processors = config["processors"].as_object_mut().context("no map")?;
    processors.insert("k8s_attributes".to_owned(), insert);
    let config = config.to_string().replace("k8s_attributes", "resource");
    let collector = Collector::start([serde_json::from_str(&config)?]).await?;

    let claims: [&[&str]; 3] = [&[], &["bank"], &["bank", "bank"]];
    for (trace, claimed) in (1..).zip(claims) {
        let resource_spans = in_namespaces(&spans("checkout", 1, trace), claimed);
        let request = ExportTraceServiceRequest { resource_spans };
        post(&collector.otlp_http(), &request, None)
            .await?
            .accepted()?;
    }
    let calls = [("shop", 3)];
    eventually("all calls", || spanmill.check_scraped(&calls)).await?;
    collector.stop().await?;
    spanmill.finish(&calls).await
}

#[tokio::test]
async fn call_between_tenants_shows_each_only_its_own_side() -> anyhow::Result<()> {
    let settings = json!({"overrides": {"defaults": {"metrics_generator": {
        "processors": ["span-metrics", "service-graphs"],
        "processor": {"service_graphs": {"wait": "1s"}},
    }}}});
    let spanmill = Spanmill::builder().config(example("spanmill.yaml")?);
    let spanmill = spanmill.config(&settings.to_string()).start().await?;
    let mut caller = in_namespaces(&spans("checkout", 1, 1), &["shop"]);
    let mut callee = in_namespaces(&spans("payments", 1, 1), &["bank"]);
    let client = &mut caller[0].scope_spans[0].spans[0];
    client.kind = SpanKind::Client.into();
    client.attributes = vec![text_attribute("server.address", "payments.bank.svc")];
    let server = &mut callee[0].scope_spans[0].spans[0];
    server.parent_span_id = std::mem::replace(&mut server.span_id, vec![2; 8]);
    let resource_spans = [caller, callee].concat();
    let request = ExportTraceServiceRequest { resource_spans };
    post(&spanmill.otlp_http(), &request, None)
        .await?
        .accepted()?;

    for (tenant, client, server) in [
        ("shop", "checkout", "payments.bank.svc"),
        ("bank", "user", "payments"),
    ] {
        let row = format!("| `{tenant}` | `{client}` → `{server}`");
        ensure!(PAGE.contains(&row), "the page lacks {row}");
        eventually("the tenant's only edge", || async {
            let series = spanmill.generated(tenant).await?;
            let name = "traces_service_graph_request_total";
            let edge = series.sum(name, &[("client", client), ("server", server)]);
            let edges: Vec<_> = series.select(name, &[]).collect();
            ensure!(edge == 1.0 && edges.len() == 1, "{edges:?}");
            Ok(())
        })
        .await?;
    }
    spanmill.finish(&[("shop", 1), ("bank", 1)]).await
}
