//! Each record counts once while readers and homes fail, and no tenant holds up another one.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use spanmill_integration::binaries::binary;
use spanmill_integration::http::{client, text_of};
use spanmill_integration::kafka::{BrokerOptions, Kafka, Record};
use spanmill_integration::{ClusterConfig, Network, Node, Target, eventually};
use tempfile::NamedTempFile;
use tokio::process::Command;

use super::traffic::{TOPIC, Traffic};

/// A broker and three generators. The first one is the home of the tenant `a`, and the second one of `b`.
pub(super) struct Cluster {
    pub(super) kafka: Kafka,
    pub(super) traffic: Traffic,
    config: ClusterConfig,
    pub(super) generators: Vec<Node>,
    _overrides: NamedTempFile,
}

impl Cluster {
    pub(super) async fn start(network: &mut Network, partitions: u64) -> anyhow::Result<Self> {
        let address = format!("{}:9092", network.own_address());
        let options = BrokerOptions {
            properties: "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,NODES:PLAINTEXT".to_owned(),
            listeners: vec![format!("NODES://{address}")],
            ..BrokerOptions::default()
        };
        let (kafka, traffic) = tokio::try_join!(
            Kafka::start_with_options(1, &options),
            Traffic::start_at(network.own_address(), partitions)
        )?;
        kafka.create_topic(TOPIC, partitions as i32, 1, &[]).await?;
        let overrides = NamedTempFile::new()?;
        let at = |home| json!({"metrics_generator": {"home_generator": home, "collection_interval": "2s"}});
        std::fs::write(
            &overrides,
            json!({"overrides": {"a": at("g1"), "b": at("g2")}}).to_string(),
        )?;
        let hosts = network.add_hosts(["g1", "g2", "g3"])?;
        let config = ClusterConfig::seeded_by(&[&hosts[2]])
            .with_automatic_size()
            .with(&traffic.config(&address))?
            .with("node_authentication: {token: token-of-the-cluster}")?
            .with(
                &json!({"overrides": {"per_tenant_override_config": overrides.path()}}).to_string(),
            )?;
        let mut generators = Vec::new();
        for host in hosts.into_iter().rev() {
            generators.insert(0, Node::start(host, Target::Generator, &config).await?);
        }
        for generator in &generators {
            generator.wait_for_generators(3).await?;
        }
        Ok(Self {
            kafka,
            traffic,
            config,
            generators,
            _overrides: overrides,
        })
    }

    pub(super) async fn reader(&self, network: &mut Network, name: &str) -> anyhow::Result<Node> {
        Node::start(network.add_host(name)?, Target::Distributor, &self.config).await
    }

    pub(super) async fn finish(self, mut reader: Node) -> anyhow::Result<()> {
        self.traffic.check().await?;
        metric(&reader, "kafka_uncommitted_records", |records| {
            records == 0.0
        })
        .await?;
        reader.stop().await?;
        self.traffic.stop().await?;
        for mut generator in self.generators {
            generator.kill().await?;
        }
        self.kafka.finish().await
    }
}

async fn metric(node: &Node, name: &str, is_expected: impl Fn(f64) -> bool) -> anyhow::Result<()> {
    eventually(&format!("{name} of {}", node.host().name()), || async {
        let found = node.metrics().await?.sum(&format!("spanmill_{name}"), &[]);
        ensure!(is_expected(found), "{found}");
        Ok(())
    })
    .await
}

/// Kills or freezes a node until the others have done its work for a while.
async fn interrupt(node: &mut Node, is_killed: bool, traffic: &Traffic) -> anyhow::Result<()> {
    eprintln!("interrupting {}, killed: {is_killed}", node.host().name());
    if is_killed {
        node.kill().await?
    } else {
        node.signal("STOP").await?
    }
    for tenant in ["a", "b", "a"] {
        traffic.arrived(tenant).await?;
    }
    if is_killed {
        node.begin()?
    } else {
        node.signal("CONT").await?
    }
    node.ready().await
}

#[test]
fn calls_and_edges_are_exact_while_readers_and_homes_are_killed_and_frozen() -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = Cluster::start(&mut network, 8).await?;
        let (producer, traffic) = (cluster.kafka.producer(&[])?, &cluster.traffic);
        let backlog = (0..120).rev().flat_map(|age| {
            ["a", "b"].map(|tenant| traffic.past_calls(tenant, 9, Duration::from_secs(age)))
        });
        producer.send_all(backlog.flatten()).await?;
        let (mut d1, d2) = (
            cluster.reader(&mut network, "d1").await?,
            cluster.reader(&mut network, "d2").await?,
        );
        let faults = async {
            for (home, is_killed) in cluster.generators.iter_mut().zip([true, false]) {
                metric(&d1, "kafka_records_total", |records| records > 0.0).await?;
                metric(&d1, "kafka_partitions", |count| (1.0..8.0).contains(&count)).await?;
                interrupt(&mut d1, is_killed, traffic).await?;
                metric(home, "generator_home_tenants", |tenants| tenants > 0.0).await?;
                interrupt(home, is_killed, traffic).await?;
            }
            eventually("one series of lag for each partition", || async {
                let both = [d1.metrics().await?, d2.metrics().await?];
                let partitions = both
                    .map(|metrics| metrics.values_of("spanmill_kafka_lag_seconds", "partition"));
                ensure!(partitions.concat().len() == 8, "{partitions:?}");
                Ok(())
            })
            .await?;
            d1.stop().await?;
            metric(&d2, "kafka_partitions", |count| count == 8.0).await
        };
        Box::pin(traffic.during(&producer, &["a", "b"], faults)).await?;
        cluster.finish(d2).await
    })
}

mod full_suite {
    use super::*;

    #[test]
    fn a_reader_that_cannot_reach_kafka_leaves_its_partitions_to_another_one() -> anyhow::Result<()>
    {
        Network::run(async |mut network| {
            let cluster = Cluster::start(&mut network, 8).await?;
            let (producer, traffic) = (cluster.kafka.producer(&[])?, &cluster.traffic);
            let mut d1 = cluster.reader(&mut network, "d1").await?;
            let d2 = cluster.reader(&mut network, "d2").await?;
            let is_share = |count| (1.0..8.0).contains(&count);
            metric(&d1, "kafka_partitions", is_share).await?;
            let link = format!("ip saddr {} tcp dport 9092", d1.host().address());
            network.drop("link", &link)?;
            producer.send_all(traffic.calls("a", 16)).await?;
            traffic.check().await?;
            metric(&d1, "kafka_partitions", |count| count == 0.0).await?;
            network.stop_dropping("link")?;
            metric(&d1, "kafka_partitions", is_share).await?;
            d1.stop().await?;
            cluster.finish(d2).await
        })
    }

    #[test]
    fn a_blocked_or_flooding_tenant_does_not_stop_another_one() -> anyhow::Result<()> {
        Network::run(async |mut network| {
            let mut cluster = Cluster::start(&mut network, 1).await?;
            // Compressed, the padding would not fill the limited link.
            let plain = "metrics_generator_client: {grpc_client_config: {grpc_compression: none}}";
            cluster.config = cluster.config.with(plain)?;
            let reader = cluster.reader(&mut network, "d1").await?;
            let (producer, traffic) = (
                cluster.kafka.producer(&[("compression.type", "lz4")])?,
                &mut cluster.traffic,
            );
            producer
                .send_all([traffic.calls("a", 1), traffic.calls("b", 1)].concat())
                .await?;
            traffic.check().await?;
            traffic.padding = 50_000;
            let link = format!(
                "ip saddr {} ip daddr {} tcp dport 9095",
                reader.host().address(),
                cluster.generators[0].host().address()
            );
            for limit in ["limit rate over 2 mbytes/second", ""] {
                let before = traffic.spans("a").await?;
                network.drop("link", &format!("{link} {limit}"))?;
                // Both cursors decode the first one, and only the second cursor decodes the last one.
                let invalid = || vec![Record::new(TOPIC, "no spans").tenant("a")];
                producer
                    .send_all(
                        [
                            traffic.calls("a", 1),
                            invalid(),
                            traffic.calls("a", 1_999),
                            invalid(),
                        ]
                        .concat(),
                    )
                    .await?;
                producer.send_all(traffic.calls("b", 10)).await?;
                traffic.arrived("b").await?;
                ensure!(traffic.spans("a").await? < before + 4_000);
                metric(&reader, "kafka_lag_records", |records| records > 1_000.0).await?;
                eventually("the tenant in the status of another node", || async {
                    let mut command = Command::new(binary("spanmillctl")?);
                    let output = command
                        .args(["kafka", "--url", &cluster.generators[2].admin("")])
                        .output()
                        .await?;
                    let text = String::from_utf8(output.stdout)?;
                    ensure!(
                        [TOPIC, " d1 ", "tenant a: "]
                            .iter()
                            .all(|part| text.contains(part)),
                        "{text}"
                    );
                    Ok(())
                })
                .await?;
                network.stop_dropping("link")?;
                traffic.check().await?;
            }
            metric(&reader, "kafka_repeated_records_total", |records| {
                records > 4_000.0
            })
            .await?;
            metric(&reader, "kafka_skipped_records_total", |records| {
                records == 4.0
            })
            .await?;
            cluster.finish(reader).await
        })
    }

    #[test]
    fn a_new_reader_skips_the_records_that_only_a_blocked_tenant_needs() -> anyhow::Result<()> {
        Network::run(async |mut network| {
            let cluster = Cluster::start(&mut network, 1).await?;
            let mut reader = cluster.reader(&mut network, "d1").await?;
            let (producer, traffic) = (cluster.kafka.producer(&[])?, &cluster.traffic);
            let (from, to) = (
                reader.host().address(),
                cluster.generators[0].host().address(),
            );
            network.drop(
                "link",
                &format!("ip saddr {from} ip daddr {to} tcp dport 9095"),
            )?;
            producer
                .send_all([traffic.calls("a", 500), traffic.calls("b", 10)].concat())
                .await?;
            eventually("the blocked tenant in the status", || async {
                let status = text_of(client().get(reader.admin("/api/v1/kafka"))).await?;
                ensure!(status.contains("tenant a: "), "{status}");
                Ok(())
            })
            .await?;
            traffic.arrived("b").await?;
            reader.stop().await?;
            reader.begin()?;
            reader.ready().await?;
            producer.send_all(traffic.calls("b", 10)).await?;
            traffic.arrived("b").await?;
            metric(&reader, "kafka_records_total", |records| records <= 40.0).await?;
            ensure!(traffic.spans("a").await? == 0);
            network.stop_dropping("link")?;
            cluster.finish(reader).await
        })
    }
}
