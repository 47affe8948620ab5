//! A cluster whose nodes are distributors and generators at the same time.

use std::time::Duration;

use anyhow::ensure;
use reqwest::Method;
use spanmill_integration::remote_write_sink::Faults;
use spanmill_integration::traces::{SpanKind, Traces, post};
use spanmill_integration::{
    Clients, ClusterConfig, Counted, Network, Node, RemoteWriteSink, Target, eventually,
};

use super::harness::BETWEEN;
use super::removal::prepare_downscale;

/// Waits until a node sees both nodes with all their tokens.
async fn wait_for_both_nodes(node: &Node) -> anyhow::Result<()> {
    eventually("the ring to settle", || async {
        let ring = node.ring().await?;
        let members = ring["members"].as_array().cloned().unwrap_or_default();
        let full = members
            .iter()
            .filter(|member| member["state"] == "active" && member["tokens"] == 512);
        ensure!(full.count() == 2, "{ring:#}");
        Ok(())
    })
    .await
}

#[test]
fn nodes_with_both_roles_count_exactly_and_do_not_connect_to_themselves() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let hosts = network.add_hosts(["n1", "n2"])?;
        let sink = RemoteWriteSink::start_at(network.own_address(), Faults::new()).await?;
        let config = ClusterConfig::seeded_by(&[&hosts[0], &hosts[1]]).with(&format!(
            "metrics_generator: {{storage: {{remote_write: [{{url: '{}'}}]}}}}",
            sink.url()
        ))?;
        let mut nodes = Vec::new();
        for host in hosts {
            host.refuse_itself(9095)?;
            nodes.push(Node::start(host, Target::All, &config).await?);
        }
        for node in &nodes {
            wait_for_both_nodes(node).await?;
        }
        let distributors = nodes.iter().map(|node| node.host().address()).collect();
        let restart = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            for node in &nodes {
                let metrics = node.metrics().await?;
                for to in ["n1", "n2"] {
                    let of = |name: &str| {
                        let name = format!("spanmill_distributor_generator_{name}_total");
                        metrics.sum(&name, &[("generator", to)])
                    };
                    let (pushes, failures) = (of("pushes"), of("push_failures"));
                    ensure!(pushes > 0.0 && failures == 0.0, "{to}: {pushes} {failures}");
                }
            }
            // Planned restarts lose no spans and count none twice.
            nodes[0].restart().await?;
            wait_for_both_nodes(&nodes[1]).await?;
            clients.more(BETWEEN).await
        };
        let ((), sent) = Clients::during(distributors, restart).await?;
        let counted = sink
            .eventually("all spans at the destination", |received| {
                let counted = Counted::read(received);
                ensure!(counted.spans >= sent.spans, "{counted:?} of {sent:?}");
                Ok(counted)
            })
            .await?;
        ensure!(
            counted.spans == sent.spans && counted.resets == 0,
            "{counted:?} of {sent:?}"
        );
        for node in &mut nodes {
            node.stop().await?;
        }
        let calls: Option<u64> = nodes.iter().map(Node::calls).sum();
        ensure!(calls == Some(sent.spans), "{calls:?} of {sent:?}");
        sink.check_protocol()
    })
}

#[test]
fn leaving_node_transfers_more_waiting_spans_than_fit_into_a_message() -> anyhow::Result<()> {
    const WAITING: &str = "spanmill_generator_processor_service_graphs_waiting_spans";
    Network::run(async |mut network| {
        let hosts = network.add_hosts(["n1", "n2"])?;
        let config = ClusterConfig::seeded_by(&[&hosts[0], &hosts[1]]).with(
            "server: {grpc_server_max_recv_msg_size: 1MiB}
shutdown_deadline: 2m
overrides: {defaults: {metrics_generator: {processor: {service_graphs: {wait: 10m}}}}}",
        )?;
        let mut nodes = Vec::new();
        for host in hosts {
            nodes.push(Node::start(host, Target::All, &config).await?);
        }
        for node in &nodes {
            wait_for_both_nodes(node).await?;
        }
        for first in (1..100_000).step_by(2_000) {
            let traces = Traces::of_service("shop").spans("GET", 2_000, Duration::ZERO, first);
            let mut request = traces.request();
            for span in &mut request.resource_spans[0].scope_spans[0].spans {
                span.set_kind(SpanKind::Client);
            }
            post(&nodes[0].otlp_http(), &request, None)
                .await?
                .accepted()?;
        }
        let waiting = async |node: &Node| anyhow::Ok(node.metrics().await?.sum(WAITING, &[]));
        // An id of a trace and one of a span take 24 bytes, so these are more than 1 MiB.
        let before = waiting(&nodes[1]).await?;
        ensure!(before > 44_000.0, "{before}");
        prepare_downscale(&nodes[1], Method::POST).await?;
        nodes[1].stop().await?;
        let after = waiting(&nodes[0]).await?;
        ensure!(after == 100_000.0, "{after}");
        Ok(())
    })
}
