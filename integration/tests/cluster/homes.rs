//! One writer for each tenant: its series and limits do not depend on the number of generators.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::remote_write_sink::Faults;
use spanmill_integration::traces::{Traces, post};
use spanmill_integration::{
    Clients, ClusterConfig, Exposition, Network, Node, RemoteWriteSink, Target, eventually,
};

use super::harness::{BETWEEN, Cluster};

const CALLS: &str = "traces_spanmetrics_calls_total";

impl Cluster {
    /// Returns the generators that are the home of a tenant.
    pub(super) async fn homes(&self) -> anyhow::Result<Vec<&str>> {
        let mut homes = Vec::new();
        for node in &self.generators {
            if node
                .metrics()
                .await?
                .sum("spanmill_generator_home_tenants", &[])
                > 0.0
            {
                homes.push(node.host().name());
            }
        }
        Ok(homes)
    }

    /// Waits until this generator is the only home.
    pub(super) async fn wait_for_home(&self, home: &str) -> anyhow::Result<()> {
        eventually("the tenant to move", || async {
            let homes = self.homes().await?;
            ensure!(homes == [home], "{homes:?}");
            Ok(())
        })
        .await
    }

    /// Checks that no series has ended or names its generator. Returns the longest time between two samples of a
    /// series, in milliseconds.
    pub(super) fn check_series_continue(&self) -> anyhow::Result<i64> {
        let mut longest_ms = 0;
        for series in self.sink.received().every_series() {
            ensure!(
                !series.labels.contains_key("spanmill_instance"),
                "{series:?}"
            );
            ensure!(
                series.points.iter().all(|(_, value)| !value.is_nan()),
                "{series:?}"
            );
            // The first sample is a zero, which can be a minute older.
            let gaps = series
                .points
                .windows(2)
                .skip(1)
                .map(|pair| pair[1].0 - pair[0].0);
            longest_ms = gaps.fold(longest_ms, i64::max);
        }
        Ok(longest_ms)
    }
}

/// Pushes spans with `names` different names, 30 traces each.
async fn push(node: &Node, tenant: &str, names: u64, round: u64) -> anyhow::Result<()> {
    for name in 0..names {
        let mut request = Traces::of_service("shop").request();
        for trace in 0..30 {
            let first = (round * 1_000 + name) * 100 + trace;
            let traces = Traces::of_service("shop").spans(
                &format!("op-{name}"),
                1,
                Duration::from_millis(5),
                first,
            );
            request
                .resource_spans
                .extend(traces.request().resource_spans);
        }
        post(&node.otlp_http(), &request, Some(tenant))
            .await?
            .accepted()?;
    }
    Ok(())
}

#[test]
fn destination_has_the_same_series_with_one_three_and_six_generators() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let [d1, g1] = network.add_hosts(["d1", "g1"])?;
        let sink = RemoteWriteSink::start_at(network.own_address(), Faults::new()).await?;
        let config = ClusterConfig::seeded_by(&[&d1, &g1])
            .with(&format!("metrics_generator: {{storage: {{remote_write: [{{url: '{}'}}]}}}}", sink.url()))?
            .with("{multitenancy_enabled: true, node_authentication: {token: token-of-the-cluster}}")?
            .with("overrides: {defaults: {metrics_generator: {processors: [span-metrics], max_active_series: 10000}}}")?
            .with("overrides: {defaults: {metrics_generator: {home_generator: mistyped}}}")?;
        let mut generators = vec![Node::start(g1, Target::Generator, &config).await?];
        let mut d1 = Node::start(d1, Target::Distributor, &config).await?;
        let mut first = None;
        for (round, count) in (1..).zip([1, 3, 6]) {
            while generators.len() < count {
                let host = network.add_host(&format!("g{}", generators.len() + 1))?;
                generators.push(Node::start(host, Target::Generator, &config).await?);
            }
            d1.wait_for_generators(count).await?;
            push(&d1, "small", 10, round).await?;
            push(&d1, "over-limit", 600, round).await?;
            let want = [300.0, 18_000.0].map(|spans| spans * round as f64);
            let series = sink.eventually("all spans at the destination", |received| {
                let calls = ["small", "over-limit"].map(|tenant| received.sum(tenant, CALLS, &[]));
                ensure!(calls == want, "{calls:?}");
                Ok(["small", "over-limit"].map(|tenant| received.all_series(tenant).count()))
            });
            let series = series.await?;
            eprintln!("{count} generators: {series:?} series");
            // A label set has 19 series. One service gets 90 % of what the reserve leaves.
            ensure!(
                series[0] == 190
                    && (8_000..=8_200).contains(&series[1])
                    && *first.get_or_insert(series) == series,
                "{series:?}"
            );
        }
        eventually("the warning about home_generator", || async {
            let logs: String = generators.iter().map(Node::log).collect();
            ensure!(logs.contains("has no generator with this id"), "{logs}");
            Ok(())
        })
        .await?;
        for node in generators.iter().chain([&d1]) {
            let scraped =
                text_of(client().get(node.api("/metrics/generated?tenant=small"))).await?;
            ensure!(
                scraped.contains("# HELP") && Exposition::parse(&scraped)?.sum(CALLS, &[]) == 900.0,
                "{scraped}"
            );
            let targets = text_of(client().get(node.api("/metrics/generated/targets"))).await?;
            let targets: Vec<Value> = serde_json::from_str(&targets)?;
            let names_label = |it: &Value| it["labels"]["__param_tenant_label"] == "tenant";
            ensure!(targets.iter().all(names_label), "{targets:?}");
            let labels = targets
                .iter()
                .map(|it| format!("{} {}", it["labels"]["tenant"], it["labels"]["instance"]));
            let labels: Vec<_> = labels.collect();
            ensure!(
                labels == [r#""over-limit" "spanmill""#, r#""small" "spanmill""#],
                "{targets:?}"
            );
        }
        ensure!(
            text_of(client().get(d1.api("/metrics/generated?tenant=new")))
                .await?
                .is_empty()
        );
        let internal = format!(
            "http://{}:9095/spanmill.v1.Scrape/metrics/generated?tenant=small",
            generators[0].host().address()
        );
        let without_token = client().get(internal).send().await?.status();
        ensure!(without_token == 502, "{without_token}");
        for node in generators.iter_mut().chain([&mut d1]) {
            node.stop().await?;
        }
        sink.check_protocol()
    })
}

#[test]
fn requests_of_a_large_tenant_are_not_split_if_it_needs_no_complete_traces() -> anyhow::Result<()> {
    const RECEIVED: &str = "spanmill_generator_spans_received_total";
    const TRACES: u64 = 5_000;
    // A tenant is large by its CPU time. These filters match nothing, but make a single request cost enough. Otherwise
    // the test would need a rate that it does not reach on a busy machine.
    let filter = "{exclude: {match_type: regex, attributes: [{key: name, value: '[a-z][0-9]'}]}}";
    let filters = format!(
        "overrides: {{defaults: {{metrics_generator: {{processor: {{span_metrics: {{filter_policies: [{}]}}}}}}}}}}",
        [filter; 500].join(", ")
    );
    Network::run(async |mut network| {
        let [d1, g1, g2, g3] = network.add_hosts(["d1", "g1", "g2", "g3"])?;
        let config = ClusterConfig::seeded_by(&[&d1, &g1])
            .with("{multitenancy_enabled: true, node_authentication: {token: token-of-the-cluster}}")?
            .with("overrides: {defaults: {metrics_generator: {processors: [span-metrics], ring_size: 3}}}")?
            .with(&filters)?;
        let mut generators = Vec::new();
        for host in [g1, g2, g3] {
            generators.push(Node::start(host, Target::Generator, &config).await?);
        }
        let mut d1 = Node::start(d1, Target::Distributor, &config).await?;
        d1.wait_for_generators(3).await?;
        let requests = AtomicU64::new(0);
        // Sends a request with many traces, and returns the generators that got spans of it.
        let send = async || {
            let mut before = Vec::new();
            for node in &generators {
                before.push(node.metrics().await?.sum(RECEIVED, &[]));
            }
            let first = requests.fetch_add(1, Ordering::Relaxed) * TRACES + 1;
            let traces =
                Traces::of_service("shop").spans("op", TRACES, Duration::from_millis(5), first);
            post(&d1.otlp_http(), &traces.request(), Some("acme"))
                .await?
                .accepted()?;
            let mut receivers = Vec::new();
            for (node, before) in generators.iter().zip(before) {
                if node.metrics().await?.sum(RECEIVED, &[]) > before {
                    receivers.push(node.host().name().to_owned());
                }
            }
            anyhow::Ok(receivers)
        };
        // Requests are split until a generator has reported the tenant as large.
        let first = eventually("a whole request", || async {
            let receivers = send().await?;
            ensure!(receivers.len() == 1, "{receivers:?}");
            Ok(receivers)
        });
        let first = first.await?;
        eventually("a whole request for another generator", || async {
            let receivers = send().await?;
            ensure!(receivers.len() == 1 && receivers != first, "{receivers:?}");
            Ok(())
        })
        .await?;
        eventually("all spans at the home", || async {
            let scraped = text_of(client().get(d1.api("/metrics/generated?tenant=acme"))).await?;
            let calls = Exposition::parse(&scraped)?.sum(CALLS, &[]);
            ensure!(
                calls == (TRACES * requests.load(Ordering::Relaxed)) as f64,
                "{calls}"
            );
            Ok(())
        })
        .await?;
        for node in generators.iter_mut().chain([&mut d1]) {
            node.stop().await?;
        }
        Ok(())
    })
}

#[test]
fn counters_continue_over_rolling_restarts_and_a_restart_of_all_generators() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let program = binary("spanmill")?;
        let mut cluster =
            Cluster::start_configured(&mut network, &program, |it| Ok(it.with_automatic_size()))
                .await?;
        let distributors = cluster.addresses();
        let roll = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            let mut with_spans = BTreeSet::new();
            for node in &cluster.generators {
                with_spans.insert(
                    node.metrics()
                        .await?
                        .sum("spanmill_generator_spans_received_total", &[])
                        as u64,
                );
            }
            ensure!(
                with_spans.len() == 2 && with_spans.contains(&0),
                "{with_spans:?}"
            );
            for index in [0, 1, 2, 0, 1, 2] {
                cluster.generators[index].restart().await?;
                cluster.wait_for_generators(3).await?;
                clients.more(BETWEEN).await?;
            }
            Ok(cluster)
        };
        let (mut cluster, sent) = Clients::during(distributors.clone(), roll).await?;
        cluster.is_exact(&sent, 0.99).await?;
        let gap_ms = cluster.check_series_continue()?;
        eprintln!("the longest gap is {gap_ms} ms");
        ensure!(gap_ms <= 1_000 + 2_000, "{gap_ms} ms without a sample");

        let stopped =
            futures_util::future::join_all(cluster.generators.iter_mut().map(Node::stop)).await;
        stopped.into_iter().try_for_each(|log| log.map(drop))?;
        for node in &mut cluster.generators {
            node.begin()?;
            node.ready().await?;
        }
        cluster.wait_for_generators(3).await?;
        let ((), more) =
            Clients::during(distributors, async |clients| clients.more(BETWEEN).await).await?;
        cluster.is_exact(&sent.and(&more), 0.99).await?;
        cluster.check_series_continue()?;
        cluster.stop().await
    })
}
