//! A cluster with a destination, and checks of the samples that arrive there.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use spanmill_integration::binaries::binary;
use spanmill_integration::deliveries::resets;
use spanmill_integration::remote_write_sink::Faults;
use spanmill_integration::{
    Clients, ClusterConfig, Counted, Network, Node, RemoteWriteSink, Sent, Target, eventually,
};

/// The number of requests between two events.
pub(crate) const BETWEEN: u64 = 50;

/// Makes g1 the home of all tenants.
pub(crate) const HOME_G1: &str = "overrides: {defaults: {metrics_generator: {home_generator: g1}}}";

/// A cluster with a destination.
pub(crate) struct Cluster {
    pub(crate) sink: RemoteWriteSink,
    pub(crate) config: ClusterConfig,
    pub(crate) distributors: Vec<Node>,
    pub(crate) generators: Vec<Node>,
    /// Generators that were removed.
    pub(crate) gone: Vec<Node>,
}

impl Cluster {
    /// Starts two distributors, d1 and d2, and three generators, g1 to g3, with additional YAML.
    pub(crate) async fn start_with(
        network: &mut Network,
        layer: &str,
        program: &Path,
    ) -> anyhow::Result<Self> {
        Self::start_configured(network, program, |config| config.with(layer)).await
    }

    /// Does the same with a changed configuration.
    pub(crate) async fn start_configured(
        network: &mut Network,
        program: &Path,
        change: impl FnOnce(ClusterConfig) -> anyhow::Result<ClusterConfig>,
    ) -> anyhow::Result<Self> {
        // Distributors are only ready when they know a generator, so all nodes start at the same
        // time.
        let hosts = network.add_hosts(["g1", "g2", "g3", "d1", "d2"])?;
        let sink = RemoteWriteSink::start_at(network.own_address(), Faults::new()).await?;
        let [g1, _, _, d1, d2] = &hosts;
        let config = ClusterConfig::seeded_by(&[d1, d2, g1]).with(&format!(
            "metrics_generator: {{storage: {{remote_write: [{{url: '{}'}}]}}}}",
            sink.url()
        ))?;
        let config = change(config)?;
        let (mut distributors, mut generators) = (Vec::new(), Vec::new());
        for host in hosts {
            let target = match host.name().starts_with('d') {
                true => Target::Distributor,
                false => Target::Generator,
            };
            let node = Node::start_by(program, host, target, &config).await?;
            match target {
                Target::Distributor => distributors.push(node),
                Target::Generator | Target::All | Target::Querier => generators.push(node),
            }
        }
        let cluster = Self {
            sink,
            config,
            distributors,
            generators,
            gone: Vec::new(),
        };
        cluster.wait_for_generators(3).await?;
        Ok(cluster)
    }

    /// Returns the addresses of the distributors.
    pub(crate) fn addresses(&self) -> Vec<Ipv4Addr> {
        let nodes = self.distributors.iter();
        nodes.map(|node| node.host().address()).collect()
    }

    /// Waits until every distributor sees `generators` active generators with all their tokens.
    pub(crate) async fn wait_for_generators(&self, generators: usize) -> anyhow::Result<()> {
        for node in &self.distributors {
            node.wait_for_generators(generators).await?;
        }
        Ok(())
    }

    /// Checks that every sent span is counted once, and that in any ten seconds at least the share
    /// `least_pairs` of calls is in the service graph.
    pub(crate) async fn is_exact(&self, sent: &Sent, least_pairs: f64) -> anyhow::Result<()> {
        let counted = self
            .sink
            .eventually("all spans at the destination", |received| {
                let counted = Counted::read(received);
                let pairs = counted.pairs.least_part(&sent.pairs);
                // Edges whose sides were transferred to another generator are counted later than
                // spans.
                ensure!(
                    counted.spans >= sent.spans && pairs >= least_pairs,
                    "{pairs} of the pairs: {counted:?} of {sent:?}"
                );
                Ok(counted)
            })
            .await?;
        ensure!(
            counted.spans == sent.spans
                && counted.resets == 0
                && !counted.pairs.exceed(&sent.pairs),
            "{counted:?} of {sent:?}"
        );
        eprintln!("{counted:?} of {sent:?}");
        Ok(())
    }

    /// Waits until exactly `spans` spans are counted.
    pub(crate) async fn counts(&self, spans: u64) -> anyhow::Result<()> {
        let counted = self
            .sink
            .eventually("all spans at the destination", |received| {
                let counted = Counted::read(received);
                ensure!(counted.spans >= spans, "{counted:?} of {spans}");
                Ok(counted)
            })
            .await?;
        ensure!(
            counted.spans == spans && counted.resets == 0,
            "{counted:?} of {spans}"
        );
        Ok(())
    }

    /// Checks that the number of counted spans is in a range and no longer grows.
    pub(crate) async fn is_within(&self, sent: &Sent, least: u64, most: u64) -> anyhow::Result<()> {
        let mut before = None;
        let counted = eventually("all spans at the destination", || {
            let counted = Counted::read(&self.sink.received());
            let is_whole = counted.spans >= least
                && before.replace(counted.clone()).as_ref() == Some(&counted);
            async move {
                // Two collections.
                tokio::time::sleep(Duration::from_secs(2)).await;
                ensure!(is_whole, "{counted:?} of {sent:?}, at least {least}");
                Ok(counted)
            }
        })
        .await?;
        eprintln!("{counted:?} of {sent:?}, from {least} to {most}");
        ensure!(
            counted.spans <= most && counted.resets == 0,
            "{counted:?} of {sent:?}{}",
            self.fallen_counters()
        );
        Ok(())
    }

    /// Lists the counters that have fallen. Their timestamps tell a late delivery from a wrong value.
    fn fallen_counters(&self) -> String {
        let received = self.sink.received();
        let fallen = received
            .every_series()
            .filter(|series| series.name.ends_with("_total") && resets(series) > 0);
        let lines = fallen.map(|it| format!("\n{}{:?}: {:?}", it.name, it.labels, it.points));
        lines.collect()
    }

    /// Returns the number of ring changes, summed over all nodes.
    pub(crate) async fn ring_changes(&self) -> anyhow::Result<f64> {
        let mut changes = 0.0;
        for node in self.distributors.iter().chain(&self.generators) {
            let metrics = node.metrics().await?;
            changes += metrics.sum("spanmill_ring_changes_total", &[]);
        }
        Ok(changes)
    }

    /// Returns the number of spans that distributors report as possibly counted twice.
    pub(crate) async fn possibly_duplicated(&self) -> anyhow::Result<u64> {
        self.distributors_counted("spanmill_distributor_spans_possibly_duplicated_total")
            .await
    }

    /// Returns the number of spans that killed generators may not have collected.
    pub(crate) async fn possibly_lost(&self) -> anyhow::Result<u64> {
        self.distributors_counted("spanmill_distributor_generator_spans_possibly_lost_total")
            .await
    }

    /// Returns the number of spans that replaced homes report as possibly lost.
    pub(crate) async fn lost_by_former_homes(&self) -> anyhow::Result<u64> {
        let mut sum = 0.0;
        for node in &self.generators {
            sum += node
                .metrics()
                .await?
                .sum("spanmill_generator_home_spans_lost_total", &[]);
        }
        Ok(sum as u64)
    }

    async fn distributors_counted(&self, name: &str) -> anyhow::Result<u64> {
        let mut sum = 0.0;
        for node in &self.distributors {
            sum += node.metrics().await?.sum(name, &[]);
        }
        Ok(sum as u64)
    }

    /// Stops all nodes. Checks that the destination has as many spans as all nodes together counted,
    /// including removed ones.
    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        self.stop_nodes().await?;
        let generators = self.generators.iter().chain(&self.gone);
        let counted: Option<u64> = generators.map(Node::calls).sum();
        let arrived = Counted::read(&self.sink.received());
        ensure!(
            counted == Some(arrived.spans),
            "{counted:?} spans counted, but {arrived:?}"
        );
        Ok(())
    }

    /// Stops all nodes without that check: for tests with a killed generator, or with a version
    /// that does not log its count.
    pub(crate) async fn stop_nodes(&mut self) -> anyhow::Result<()> {
        for node in self.distributors.iter_mut().chain(&mut self.generators) {
            node.stop().await?;
        }
        self.sink.check_protocol()
    }
}

/// Runs `work` on a cluster in an isolated network, under load. Afterwards, checks that every span
/// is counted once, and that in any ten seconds at least this share of calls is in the service
/// graph.
pub(crate) fn under_load(
    least_pairs: f64,
    work: impl AsyncFnOnce(&mut Cluster, &mut Network, &Clients) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    run("{}", work, async |cluster, sent| {
        cluster.is_exact(sent, least_pairs).await
    })
}

/// Does the same for tests in which a generator becomes unreachable. Requests without a response wait
/// for it, so calls can stay unpaired. The home is g1.
pub(crate) fn under_load_in_doubt(
    work: impl AsyncFnOnce(&mut Cluster, &mut Network, &Clients) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    run(HOME_G1, work, async |cluster, sent| {
        cluster.is_within(sent, sent.spans, sent.spans).await
    })
}

fn run(
    layer: &str,
    work: impl AsyncFnOnce(&mut Cluster, &mut Network, &Clients) -> anyhow::Result<()>,
    check: impl AsyncFnOnce(&Cluster, &Sent) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    Network::run(async |mut network| {
        let mut cluster = Cluster::start_with(&mut network, layer, &binary("spanmill")?).await?;
        let distributors = cluster.addresses();
        let both = async |clients: &Clients| {
            clients.more(BETWEEN).await?;
            work(&mut cluster, &mut network, clients).await?;
            clients.more(BETWEEN).await?;
            Ok((cluster, network))
        };
        let ((cluster, _network), sent) = Clients::during(distributors, both).await?;
        check(&cluster, &sent).await?;
        cluster.stop().await
    })
}
