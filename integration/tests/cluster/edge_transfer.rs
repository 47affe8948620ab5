//! Spans wait for others of their trace while a tenant's settings give it other generators.

use std::fs;
use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::remote_write_sink::Faults;
use spanmill_integration::traces::{SpanKind, Traces, post};
use spanmill_integration::{ClusterConfig, Network, Node, RemoteWriteSink, Target, eventually};

const CALLS: u64 = 100;

/// No span expires during the test.
const CONFIG: &str = "
multitenancy_enabled: true
overrides:
  defaults: {metrics_generator: {processor: {service_graphs: {wait: 5m}}}}
  per_tenant_override_config: overrides.yaml
  per_tenant_override_period: 1s";

fn set_overrides(node: &Node, settings: &str) -> anyhow::Result<()> {
    let new = node.directory().join("new.yaml");
    let text = format!("overrides: {{acme: {{metrics_generator: {{{settings}}}}}}}");
    fs::write(&new, text)?;
    Ok(fs::rename(new, node.directory().join("overrides.yaml"))?)
}

/// Sends one side of calls from `shop` to `bank`.
async fn send(distributor: &Node, kind: SpanKind, first_trace: u64) -> anyhow::Result<()> {
    let is_client = kind == SpanKind::Client;
    let traces = Traces::of_service(if is_client { "shop" } else { "bank" });
    let traces = traces.spans("GET", CALLS, Duration::from_millis(5), first_trace);
    let mut request = traces.request();
    for span in &mut request.resource_spans[0].scope_spans[0].spans {
        span.kind = kind.into();
        if !is_client {
            span.parent_span_id = std::mem::replace(&mut span.span_id, vec![7; 8]);
        }
    }
    let url = distributor.otlp_http();
    post(&url, &request, Some("acme")).await?.accepted()?;
    Ok(())
}

/// Starts the generators `g1` to `g3`, and a distributor as the last node.
async fn start(
    network: &mut Network,
    settings: &str,
) -> anyhow::Result<(Vec<Node>, RemoteWriteSink)> {
    let hosts = network.add_hosts(["g1", "g2", "g3", "d1"])?;
    let sink = RemoteWriteSink::start_at(network.own_address(), Faults::new()).await?;
    let config = ClusterConfig::seeded_by(&[&hosts[0], &hosts[3]]).with_automatic_size();
    let config = config.with(CONFIG)?.with(&format!(
        "metrics_generator: {{storage: {{remote_write: [{{url: '{}'}}]}}}}",
        sink.url()
    ))?;
    let mut nodes = Vec::new();
    for host in hosts {
        let target = match host.name() {
            "d1" => Target::Distributor,
            _ => Target::Generator,
        };
        let mut node = Node::new(host, target, &config)?;
        set_overrides(&node, settings)?;
        node.begin()?;
        nodes.push(node);
    }
    for node in &mut nodes {
        node.ready().await?;
    }
    nodes[3].wait_for_generators(3).await?;
    Ok((nodes, sink))
}

/// Sends server spans of `shop`: outer ones that succeed, or the failed ones inside them.
async fn send_nested(distributor: &Node, is_inner: bool, first_trace: u64) -> anyhow::Result<()> {
    let name = if is_inner { "tools/call" } else { "POST /mcp" };
    let traces =
        Traces::of_service("shop").spans(name, CALLS, Duration::from_millis(5), first_trace);
    let mut request = traces.request();
    for span in &mut request.resource_spans[0].scope_spans[0].spans {
        span.kind = SpanKind::Server.into();
        if is_inner {
            span.parent_span_id = std::mem::replace(&mut span.span_id, vec![7; 8]);
            span.status.get_or_insert_default().code = 2;
        }
    }
    let url = distributor.otlp_http();
    post(&url, &request, Some("acme")).await?.accepted()?;
    Ok(())
}

#[test]
fn change_of_home_or_restart_of_the_cluster_splits_no_request() -> anyhow::Result<()> {
    const WAITING: &str = "spanmill_generator_processor_requests_waiting_spans";
    Network::run(async |mut network| {
        let (mut nodes, sink) =
            start(&mut network, "processors: [requests], home_generator: g1").await?;
        let has_failed = |requests: u64| {
            sink.eventually("each request with its failure", move |received| {
                let tenant = received.tenants().next().unwrap_or_default();
                let names = ["traces_requests_total", "traces_requests_failed_total"];
                let counts = names.map(|name| received.sum(tenant, name, &[]) as u64);
                ensure!(counts == [requests; 2], "{counts:?}");
                Ok(())
            })
        };

        send_nested(&nodes[3], true, 1).await?;
        ensure!(
            nodes[0].metrics().await?.sum(WAITING, &[]) as u64 == CALLS,
            "g1 lacks the inner spans"
        );
        for node in &nodes {
            set_overrides(node, "processors: [requests], home_generator: g2")?;
        }
        eventually("the inner spans to leave g1", || async {
            ensure!(
                nodes[0].metrics().await?.sum(WAITING, &[]) == 0.0,
                "still there"
            );
            Ok(())
        })
        .await?;
        send_nested(&nodes[3], false, 1).await?;
        has_failed(CALLS).await?;

        // The last generator that stops has no other one for its spans, and saves them.
        send_nested(&nodes[3], true, CALLS + 1).await?;
        for node in nodes.iter_mut().rev() {
            node.stop().await?;
        }
        for node in &mut nodes {
            node.begin()?;
        }
        for node in &mut nodes {
            node.ready().await?;
        }
        nodes[3].wait_for_generators(3).await?;
        send_nested(&nodes[3], false, CALLS + 1).await?;
        has_failed(2 * CALLS).await?;
        for node in nodes.iter_mut().rev() {
            node.stop().await?;
        }
        sink.check_protocol()
    })
}

#[test]
fn change_of_home_or_ring_size_splits_no_call() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let (mut nodes, sink) = start(&mut network, "home_generator: g1").await?;
        let (generators, distributor) = (&nodes[..3], &nodes[3]);

        let mut calls = 0;
        // The distributor does not learn of the first change, so it sends the server spans to g1.
        for (settings, informed, new_owner) in [
            ("home_generator: g2", generators, &generators[1]),
            ("ring_size: 3", &nodes[..], &generators[2]),
        ] {
            send(distributor, SpanKind::Client, calls + 1).await?;
            for node in informed {
                set_overrides(node, settings)?;
            }
            eventually("waiting spans at their new owner", || async {
                let name = "spanmill_generator_processor_service_graphs_waiting_spans";
                ensure!(new_owner.metrics().await?.sum(name, &[]) > 0.0, "none");
                Ok(())
            })
            .await?;
            send(distributor, SpanKind::Server, calls + 1).await?;
            calls += CALLS;
            sink.eventually("all calls on one edge", |received| {
                let tenant = received.tenants().next().unwrap_or_default();
                let name = "traces_service_graph_request_total";
                let paired = received.sum(tenant, name, &[("client", "shop"), ("server", "bank")]);
                let all = received.sum(tenant, name, &[]);
                ensure!(
                    paired as u64 == calls && all as u64 == calls,
                    "{paired} of {all}"
                );
                Ok(())
            })
            .await?;
        }
        for node in nodes.iter_mut().rev() {
            node.stop().await?;
        }
        sink.check_protocol()
    })
}
