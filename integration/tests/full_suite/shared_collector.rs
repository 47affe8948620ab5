//! One real Collector feeds a tenant for each namespace, through one exporter.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::trace::ResourceSpans;
use serde_json::{Value, json};
use spanmill_integration::binaries::binary;
use spanmill_integration::collector::Collector;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::traces::{Traces, post, text_attribute};
use spanmill_integration::{ClusterConfig, Network, Node, Prometheus, Target, eventually};
use tokio::process::Command;

mod manual;

const NAMESPACE: &str = "k8s.namespace.name";
const CALLS: &str = "traces_spanmetrics_calls_total";
const REFUSED: &str = "spanmill_distributor_spans_refused_total";
const NOT_ADMITTED: &str = "spanmill_distributor_spans_not_admitted_total";
const NAMESPACES: u64 = 1_000;
const FLOODING: &str = "team-13";
const SUSPENDED: &str = "team-500";
/// The spans of [`FLOODING`] in each round. They fit its burst, but are far above its rate.
const FLOOD: u64 = 1_000;
/// The pause between rounds, and between reads of metrics, which are long with so many tenants.
const PAUSE: Duration = Duration::from_secs(2);

/// Spans by tenant.
type Counts = BTreeMap<String, u64>;

/// The pods of all namespaces, which send to the Collector in rounds.
#[derive(Default)]
struct Pods {
    rounds: AtomicU64,
    is_stopping: AtomicBool,
}

impl Pods {
    /// Sends until `is_stopping` is set, and returns what the Collector has accepted.
    async fn send(&self, url: &str) -> anyhow::Result<Counts> {
        let (mut sent, mut next_trace) = (Counts::new(), 1);
        while !self.is_stopping.load(Ordering::Relaxed) {
            let mut resource_spans = Vec::new();
            for number in 0..NAMESPACES {
                let namespace = format!("team-{number}");
                // Neighbors differ, so that spans in a wrong tenant change its count.
                let spans = if namespace == FLOODING {
                    FLOOD
                } else {
                    1 + number % 3
                };
                let traces = Traces::of_service(&format!("shop-of-{namespace}"));
                let traces = traces.spans("pay", spans, Duration::from_millis(5), next_trace);
                resource_spans.extend(in_namespaces(&traces, &[&namespace]));
                next_trace += spans;
                *sent.entry(namespace).or_default() += spans;
            }
            let request = ExportTraceServiceRequest { resource_spans };
            post(url, &request, None).await?.accepted()?;
            self.rounds.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(PAUSE).await;
        }
        Ok(sent)
    }

    async fn two_more_rounds(&self) -> anyhow::Result<()> {
        let goal = self.rounds.load(Ordering::Relaxed) + 2;
        eventually("two more rounds", || async {
            ensure!(self.rounds.load(Ordering::Relaxed) >= goal);
            Ok(())
        })
        .await
    }
}

/// Returns the spans with the attribute of the namespace, once for each value.
fn in_namespaces(traces: &Traces, values: &[&str]) -> Vec<ResourceSpans> {
    let mut all = traces.request().resource_spans;
    for resource in all.iter_mut().filter_map(|it| it.resource.as_mut()) {
        let attributes = values.iter().map(|value| text_attribute(NAMESPACE, value));
        resource.attributes.extend(attributes);
    }
    all
}

async fn spanmillctl(node: &Node, line: &str) -> anyhow::Result<()> {
    let mut command = Command::new(binary("spanmillctl")?);
    command
        .args(line.split(' '))
        .args(["--url", &node.admin("")]);
    let done = command.output().await?;
    let problem = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{line}: {problem}");
    Ok(())
}

/// Waits until a counter of the distributor is above 0.
async fn has_counted(node: &Node, name: &str, labels: &[(&str, &str)]) -> anyhow::Result<()> {
    eventually(name, || async {
        tokio::time::sleep(PAUSE).await;
        ensure!(
            node.metrics().await?.sum(name, labels) > 0.0,
            "none with {labels:?}"
        );
        Ok(())
    })
    .await
}

/// Waits until a generator writes the series of a good part of the tenants.
async fn leads_tenants(generator: &Node) -> anyhow::Result<()> {
    eventually("a generator to lead its tenants", || async {
        tokio::time::sleep(PAUSE).await;
        let metrics = generator.metrics().await?;
        let tenants = metrics.sum("spanmill_generator_home_tenants", &[]) as u64;
        ensure!(tenants > NAMESPACES / 10, "{tenants} tenants");
        Ok(())
    })
    .await
}

async fn in_prometheus(prometheus: &Prometheus) -> anyhow::Result<Counts> {
    let query = format!("sum by (tenant, service) ({CALLS})");
    let mut counts = Counts::new();
    for series in prometheus.query(&query, None).await? {
        let label = |name| series.labels.get(name).context("a label is missing");
        let (tenant, service) = (label("tenant")?, label("service")?);
        ensure!(*service == format!("shop-of-{tenant}"), "{series:?}");
        let (_, value) = series.values.last().context("no value")?;
        counts.insert(tenant.clone(), *value as u64);
    }
    Ok(counts)
}

async fn in_usage(node: &Node) -> anyhow::Result<Counts> {
    let report = text_of(client().get(node.admin("/api/v1/usage"))).await?;
    let report: Value = serde_json::from_str(&report)?;
    let rows = report.get("tenants").and_then(Value::as_array);
    let rows = rows.into_iter().flatten();
    rows.map(|row| {
        Some((
            row["tenant"].as_str()?.to_owned(),
            row.pointer("/usage/spans")?.as_u64()?,
        ))
    })
    .collect::<Option<_>>()
    .with_context(|| format!("{report}"))
}

fn ensure_equal(got: &Counts, want: &Counts) -> anyhow::Result<()> {
    let tenants = want
        .keys()
        .chain(got.keys().filter(|it| !want.contains_key(*it)));
    let rows = tenants.map(|tenant| (tenant, got.get(tenant), want.get(tenant)));
    let wrong: Vec<_> = rows.filter(|(_, got, want)| got != want).collect();
    let first: Vec<_> = wrong.iter().take(10).collect();
    ensure!(
        wrong.is_empty(),
        "{} wrong, as (tenant, got, want): {first:?}",
        wrong.len()
    );
    Ok(())
}

#[test]
fn a_thousand_tenants_are_exact_beside_a_flood_a_suspension_and_a_restart() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let store = tempfile::tempdir()?;
        let prometheus = Prometheus::start_at(network.own_address(), "{}").await?;
        let [g1, g2, g3, d1] = network.add_hosts(["g1", "g2", "g3", "d1"])?;
        let layer = json!({
            "multitenancy_enabled": true,
            "node_authentication": {"token": "token-of-the-cluster"},
            "distributor": {"tenant": {"from": "attribute", "attributes": [NAMESPACE], "id": "unassigned"}},
            "metrics_generator": {
                "registry": {"inject_tenant_id_as": "tenant"},
                "storage": {"remote_write": [{"url": prometheus.url("/api/v1/write")}]},
            },
            "overrides": {
                "defaults": {
                    "ingestion": {"rate_limit_bytes": 1_000, "burst_size_bytes": 100_000},
                    "metrics_generator": {"processors": ["span-metrics-count"], "collection_interval": "15s"},
                },
                "operator_api": {"enabled": true},
                "user_configurable_overrides": {"client": {"local": {"path": store.path()}}},
            },
        });
        let config = ClusterConfig::seeded_by(&[&g1, &d1]).with_automatic_size();
        let config = config.with(&layer.to_string())?;
        let mut generators = Vec::new();
        for host in [g1, g2, g3] {
            generators.push(Node::start(host, Target::Generator, &config).await?);
        }
        let mut d1 = Node::start(d1, Target::Distributor, &config).await?;
        d1.wait_for_generators(3).await?;
        let endpoint = format!("{}:4317", d1.host().address());
        // Each round waits for the exporter, so that a slow machine gets fewer rounds and no backlog.
        let collector = Collector::start([json!({
            "receivers": {"otlp": {"protocols": {"http": {"write_timeout": "0s"}}}},
            "exporters": {"otlp_grpc": {
                "endpoint": endpoint,
                "tls": {"insecure": true},
                "timeout": "60s",
                "sending_queue": {"wait_for_result": true},
            }},
            "service": {"pipelines": {
                "traces": {"receivers": ["otlp"], "exporters": ["otlp_grpc"]},
            }},
        })])
        .await?;

        let flooded = [("tenant", FLOODING), ("reason", "rate_limited")];
        let (pods, url) = (Pods::default(), collector.otlp_http());
        let faults = async {
            has_counted(&d1, REFUSED, &flooded).await?;
            let restarting = generators.last_mut().context("no generator")?;
            leads_tenants(restarting).await?;
            spanmillctl(&d1, &format!("tenant suspend {SUSPENDED}")).await?;
            has_counted(&d1, NOT_ADMITTED, &[("reason", "suspended_tenant")]).await?;

            restarting.stop().await?;
            ensure!(restarting.calls() > Some(0), "it has counted nothing");
            pods.two_more_rounds().await?;
            restarting.begin()?;
            restarting.ready().await?;
            leads_tenants(restarting).await?;
            pods.two_more_rounds().await?;
            pods.is_stopping.store(true, Ordering::Relaxed);
            Ok(())
        };
        let (sent, ()) = tokio::try_join!(pods.send(&url), faults)?;

        let want = eventually("all spans in Prometheus", || async {
            tokio::time::sleep(PAUSE).await;
            let got = in_prometheus(&prometheus).await?;
            let mut want = sent.clone();
            for tenant in [FLOODING, SUSPENDED] {
                let counted = got.get(tenant).copied().unwrap_or_default();
                let is_partial = counted > 0 && Some(&counted) < sent.get(tenant);
                ensure!(is_partial, "{tenant} has {counted} spans");
                want.insert(tenant.to_owned(), counted);
            }
            ensure_equal(&got, &want).map(|()| want)
        })
        .await?;
        let log = collector.log();
        for text in ["Partial success", FLOODING, SUSPENDED] {
            ensure!(log.contains(text), "the Collector does not log {text}");
        }
        ensure!(!log.contains("Dropping data"), "{log}");
        collector.stop().await?;

        // Generators write their usage when they stop.
        for generator in &mut generators {
            generator.stop().await?;
        }
        ensure_equal(&in_usage(&d1).await?, &want).context("usage")?;
        d1.stop().await?;
        prometheus.stop().await
    })
}
