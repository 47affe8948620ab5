//! A cluster under light load with faults, judged by the samples in a real Prometheus.

mod fallback;
mod load;
mod membership;
mod stored_calls;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::ensure;
use futures_util::future::try_join_all;
use serde_json::json;
use spanmill_integration::{ClusterConfig, Network, Node, Prometheus, Target, eventually};
use tokio::time::sleep;

use self::load::{Load, PACE, REQUEST_SPANS};
use self::stored_calls::{StoredCalls, after, longest_gap};

/// The collection interval.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);
/// The longest time without samples that `docs/operators/cluster.md` promises.
pub(super) const PROMISED_GAP: Duration = INTERVAL.saturating_add(Duration::from_secs(5));
/// How long a tenant waits for a generator without which its counters would start at 0.
pub(super) const RETURN_TIME: Duration = Duration::from_secs(70);
/// How long a generator lacks a majority before it writes fallback series.
pub(super) const FALLBACK_DELAY: Duration = Duration::from_secs(30);
/// The most spans that a tenant sends in one interval.
pub(super) const INTERVAL_SPANS: u64 =
    (INTERVAL.as_millis() / PACE.as_millis()) as u64 * REQUEST_SPANS;
/// An additional pause in each poll, because several clusters share the machine.
const POLL_PAUSE: Duration = Duration::from_millis(200);

const LOST: &str = "spanmill_generator_home_spans_lost_total";
const DUPLICATED: &str = "spanmill_distributor_spans_possibly_duplicated_total";

/// The id of a node or a tenant. Ids of generators start with `g`.
pub(super) type Id = &'static str;

/// The packets that a cut drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    All,
    Gossip,
    /// Calls of the sender. Calls in the other direction still get their answers.
    Grpc,
}

/// The nodes and settings of a cluster.
#[derive(Clone, Copy)]
pub(super) struct Layout<'a> {
    /// The nodes of each zone. With only one, nodes have no zone.
    pub(super) zones: &'a [&'a [Id]],
    /// Additional YAML.
    pub(super) settings: &'a str,
    /// The URL of a destination beside Prometheus.
    pub(super) second_destination: Option<&'a str>,
}

/// A running cluster with its clients.
pub(super) struct Scenario {
    pub(super) network: Network,
    pub(super) prometheus: Prometheus,
    pub(super) nodes: BTreeMap<Id, Node>,
    configs: BTreeMap<Id, ClusterConfig>,
    /// The nodes that have crashed or stopped.
    down: BTreeSet<Id>,
    tenants: BTreeMap<Id, Tenant>,
    /// The sums of `LOST` and `DUPLICATED` in processes that have ended, less what earlier verdicts used.
    report_offsets: BTreeMap<&'static str, i64>,
    /// The time of the last verdict, in seconds since the Unix epoch.
    judged_until: f64,
}

/// The figures of all tenants since the previous verdict.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub(super) acknowledged: u64,
    counted: u64,
    /// Spans above those that their tenant sent.
    surplus: u64,
    possibly_duplicated: u64,
    /// Missing spans that no crash explains.
    pub(super) missing: u64,
    pub(super) reported_lost: u64,
    pub(super) resets: usize,
    falls: Vec<String>,
    /// The longest time between two samples.
    sample_gap: Duration,
    /// The longest time between two samples that count new spans.
    pub(super) rise_gap: Duration,
}

#[derive(Default)]
struct Tenant {
    load: Load,
    /// Acknowledged spans at the last verdict.
    judged_spans: u64,
    /// The samples at the last verdict.
    judged_calls: StoredCalls,
    /// Spans that Prometheus lacked at the last crash.
    at_risk: u64,
}

impl<'a> Layout<'a> {
    pub(super) const fn of(zones: &'a [&'a [Id]]) -> Self {
        Self {
            zones,
            settings: "{}",
            second_destination: None,
        }
    }
}

impl Scenario {
    /// Starts Prometheus and all nodes, without load.
    pub(super) async fn start(mut network: Network, layout: Layout<'_>) -> anyhow::Result<Self> {
        let prometheus = Prometheus::start_at(network.own_address(), "").await?;
        let mut destinations = vec![json!({"url": prometheus.url("/api/v1/write")})];
        destinations.extend(layout.second_destination.map(|url| json!({"url": url})));
        let settings = json!({
            "multitenancy_enabled": true,
            "node_authentication": {"token": "token-of-the-cluster"},
            "metrics_generator": {
                "registry": {"inject_tenant_id_as": "tenant"},
                "storage": {"remote_write": destinations},
            },
            "overrides": {"defaults": {"metrics_generator": {
                "processors": ["span-metrics-count"],
                "collection_interval": format!("{INTERVAL:?}"),
            }}},
        });
        let mut hosts = Vec::new();
        for (zone, ids) in ('a'..).zip(layout.zones) {
            for id in *ids {
                hosts.push((*id, zone, network.add_host(id)?));
            }
        }
        let seeds: Vec<_> = hosts.iter().map(|(_, _, host)| host).collect();
        let common = ClusterConfig::seeded_by(&seeds).with_automatic_size();
        let common = common.with(&settings.to_string())?.with(layout.settings)?;
        let (mut nodes, mut configs) = (BTreeMap::new(), BTreeMap::new());
        for (id, zone, host) in hosts {
            let mut config = common.clone();
            if layout.zones.len() > 1 {
                config = config.with(&format!(
                    "metrics_generator: {{ring: {{instance_availability_zone: {zone}}}}}"
                ))?;
            }
            let target = if id.starts_with('g') {
                Target::Generator
            } else {
                Target::Distributor
            };
            let mut node = Node::new(host, target, &config)?;
            node.begin()?;
            nodes.insert(id, node);
            configs.insert(id, config);
        }
        let mut scenario = Self {
            network,
            prometheus,
            nodes,
            configs,
            down: BTreeSet::new(),
            tenants: BTreeMap::new(),
            report_offsets: [(LOST, 0), (DUPLICATED, 0)].into(),
            judged_until: 0.0,
        };
        scenario.wait_until_healthy().await?;
        Ok(scenario)
    }

    /// Waits until all running nodes are ready, and see the running generators as active.
    pub(super) async fn wait_until_healthy(&mut self) -> anyhow::Result<()> {
        let generators = self.generators_except(&[]).len();
        for id in self.nodes_except(&[]) {
            self.node(id).ready().await?;
            self.node(id).wait_for_generators(generators).await?;
        }
        Ok(())
    }

    pub(super) fn node(&mut self, id: Id) -> &mut Node {
        self.nodes.get_mut(id).unwrap()
    }

    /// Returns the other running nodes.
    pub(super) fn nodes_except(&self, ids: &[Id]) -> Vec<Id> {
        let all = self.nodes.keys().copied();
        all.filter(|id| !ids.contains(id) && !self.down.contains(id))
            .collect()
    }

    /// Returns the other running generators.
    pub(super) fn generators_except(&self, ids: &[Id]) -> Vec<Id> {
        let mut others = self.nodes_except(ids);
        others.retain(|id| self.nodes[id].target() == Target::Generator);
        others
    }

    /// Returns the sum of one of a node's own metrics.
    pub(super) async fn metric(&self, id: Id, name: &str) -> anyhow::Result<u64> {
        Ok(self.nodes[id].metrics().await?.sum(name, &[]) as u64)
    }

    /// Waits until a metric is above 0 on exactly one of these nodes, and returns that node.
    pub(super) async fn only_node_with(&self, name: &str, ids: &[Id]) -> anyhow::Result<Id> {
        eventually(&format!("{name} on one of {ids:?}"), || async {
            sleep(POLL_PAUSE).await;
            let mut found = Vec::new();
            for id in ids {
                found.extend((self.metric(id, name).await? > 0).then_some(*id));
            }
            ensure!(found.len() == 1, "found on {found:?}");
            Ok(found[0])
        })
        .await
    }

    /// Starts the clients of these tenants, and waits until Prometheus counts their spans.
    pub(super) async fn start_load(&mut self, tenants: &[Id]) -> anyhow::Result<()> {
        for id in tenants {
            let distributors = self
                .nodes
                .values()
                .filter(|node| node.target() == Target::Distributor);
            self.tenants
                .entry(id)
                .or_default()
                .load
                .start(id, distributors);
        }
        self.counts_after(Duration::ZERO).await
    }

    /// Waits until each tenant's counter has risen in two samples from more than `delay` in the future. The
    /// first may have only older spans.
    pub(super) async fn counts_after(&self, delay: Duration) -> anyhow::Result<()> {
        let start = self.now().await? + delay.as_secs_f64();
        sleep(delay + INTERVAL).await;
        eventually("samples that count new spans", || async {
            sleep(POLL_PAUSE).await;
            for id in self.tenants.keys() {
                let rises = self.calls(id).await?.rise_times;
                ensure!(
                    after(&rises, start).len() >= 2,
                    "{id} last rose at {:?}, wanted from {start}",
                    rises.last()
                );
            }
            Ok(())
        })
        .await
    }

    /// Waits until this time is left before a collection of a tenant.
    pub(super) async fn wait_until_before_collection(
        &self,
        tenant: Id,
        left: Duration,
    ) -> anyhow::Result<()> {
        let last = *self.calls(tenant).await?.sample_times.last().unwrap();
        let seconds = last - left.as_secs_f64() - self.now().await?;
        sleep(Duration::from_secs_f64(
            seconds.rem_euclid(INTERVAL.as_secs_f64()),
        ))
        .await;
        Ok(())
    }

    /// Checks that no tenant gets a sample during the promised gap, although its spans are acknowledged.
    pub(super) async fn check_only_accepts(&self) -> anyhow::Result<()> {
        let (start, before) = (self.now().await?, self.figures().await?.acknowledged);
        sleep(PROMISED_GAP).await;
        for id in self.tenants.keys() {
            let times = self.calls(id).await?.sample_times;
            ensure!(
                after(&times, start).is_empty(),
                "{id} has samples after {start}: {times:?}"
            );
        }
        ensure!(
            self.figures().await?.acknowledged > before,
            "no spans are accepted"
        );
        Ok(())
    }

    /// Drops packets in one direction, until [`heal`](Self::heal). All nodes still reach Prometheus.
    pub(super) fn cut(&mut self, from: &[Id], to: &[Id], traffic: Traffic) -> anyhow::Result<()> {
        let [from, to] = [from, to].map(|ids| {
            let addresses = ids
                .iter()
                .map(|id| self.nodes[id].host().address().to_string());
            addresses.collect::<Vec<_>>().join(", ")
        });
        let port = match traffic {
            Traffic::All => "",
            Traffic::Gossip => "udp dport 7946",
            Traffic::Grpc => "tcp dport 9095",
        };
        self.network.drop(
            "cut",
            &format!("ip saddr {{ {from} }} ip daddr {{ {to} }} {port}"),
        )
    }

    /// Drops packets in both directions.
    pub(super) fn split(
        &mut self,
        one: &[Id],
        other: &[Id],
        traffic: Traffic,
    ) -> anyhow::Result<()> {
        self.cut(one, other, traffic)?;
        self.cut(other, one, traffic)
    }

    /// Ends all cuts.
    pub(super) fn heal(&mut self) -> anyhow::Result<()> {
        self.network.stop_dropping("cut")
    }

    /// Waits until Prometheus lacks at most this number of each tenant's spans.
    pub(super) async fn wait_for_backlog(&self, max_spans: u64) -> anyhow::Result<()> {
        eventually("Prometheus to catch up", || async {
            for (id, tenant) in &self.tenants {
                let counted = tenant.counted(&self.calls(id).await?);
                let acknowledged = tenant.acknowledged();
                ensure!(
                    acknowledged <= counted + max_spans,
                    "{id}: {counted} of {acknowledged}"
                );
            }
            Ok(())
        })
        .await
    }

    /// Kills nodes at the same time. The verdict allows the loss of the spans that Prometheus lacks now.
    pub(super) async fn crash(&mut self, ids: &[Id]) -> anyhow::Result<()> {
        for id in ids {
            self.keep_reports(id).await?;
        }
        let victims = self.nodes.iter_mut().filter(|(id, _)| ids.contains(id));
        try_join_all(victims.map(|(id, node)| {
            eprintln!("--- log of {id} until its crash\n{}---", node.log());
            node.kill()
        }))
        .await?;
        self.down.extend(ids);
        for (id, tenant) in &mut self.tenants {
            // Prometheus may be down as a second fault.
            let calls = StoredCalls::query(&self.prometheus, id).await;
            let counted = calls.map_or(0, |calls| tenant.counted(&calls));
            // Acknowledgements may be on their way.
            let open = tenant.load.unacknowledged().max(REQUEST_SPANS);
            tenant.at_risk = (tenant.acknowledged() + open).saturating_sub(counted);
        }
        Ok(())
    }

    /// Stops the load, and checks that no counter fell except to 0, that no span counts twice without a report,
    /// and that none is missing without a report or a crash.
    pub(super) async fn judge(&mut self) -> anyhow::Result<Verdict> {
        try_join_all(self.tenants.values_mut().map(|tenant| tenant.load.stop())).await?;
        // Helpers send their last counts within this time.
        sleep(INTERVAL).await;
        let end = self.now().await?;
        let verdict = eventually("all spans in Prometheus", || async {
            sleep(POLL_PAUSE).await;
            for id in self.tenants.keys() {
                let times = self.calls(id).await?.sample_times;
                ensure!(
                    !after(&times, end).is_empty(),
                    "{id} has no sample after {end}"
                );
            }
            let verdict = self.figures().await?;
            ensure!(
                verdict.missing <= verdict.reported_lost,
                "spans are lost: {verdict:?}"
            );
            Ok(verdict)
        })
        .await?;
        eprintln!("{verdict:?}");
        ensure!(verdict.falls.is_empty(), "counters fell: {verdict:?}");
        ensure!(
            verdict.surplus <= verdict.possibly_duplicated,
            "spans count twice: {verdict:?}"
        );

        self.judged_until = self.now().await?;
        *self.report_offsets.entry(LOST).or_default() -= verdict.reported_lost as i64;
        *self.report_offsets.entry(DUPLICATED).or_default() -= verdict.possibly_duplicated as i64;
        for (id, tenant) in &mut self.tenants {
            tenant.judged_spans = tenant.load.acknowledged();
            tenant.judged_calls = StoredCalls::query(&self.prometheus, id).await?;
            tenant.at_risk = 0;
        }
        Ok(verdict)
    }

    /// Stops all processes, and checks the ledger of each node.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        let running = self
            .nodes
            .iter_mut()
            .filter(|(id, _)| !self.down.contains(*id));
        try_join_all(running.map(|(_, node)| node.stop())).await?;
        self.prometheus.take_down().await
    }

    async fn figures(&self) -> anyhow::Result<Verdict> {
        let mut verdict = Verdict::default();
        let gap = |times: &[f64]| {
            Duration::from_millis((longest_gap(after(times, self.judged_until)) * 1e3) as u64)
        };
        for (id, tenant) in &self.tenants {
            let calls = self.calls(id).await?;
            let (acknowledged, counted) = (tenant.acknowledged(), tenant.counted(&calls));
            verdict.acknowledged += acknowledged;
            verdict.counted += counted;
            verdict.surplus += counted.saturating_sub(acknowledged);
            verdict.missing += acknowledged.saturating_sub(counted + tenant.at_risk);
            verdict.resets += calls.resets - tenant.judged_calls.resets;
            verdict.sample_gap = verdict.sample_gap.max(gap(&calls.sample_times));
            verdict.rise_gap = verdict.rise_gap.max(gap(&calls.rise_times));
            verdict
                .falls
                .extend(calls.falls.iter().map(|fall| format!("{id}: {fall}")));
        }
        let mut reports = self.report_offsets.clone();
        for id in self.nodes_except(&[]) {
            add_reports(&self.nodes[id], &mut reports).await?;
        }
        verdict.reported_lost = reports[LOST].try_into()?;
        verdict.possibly_duplicated = reports[DUPLICATED].try_into()?;
        Ok(verdict)
    }

    /// Remembers the reports of a process that is about to end.
    async fn keep_reports(&mut self, id: Id) -> anyhow::Result<()> {
        add_reports(&self.nodes[id], &mut self.report_offsets).await
    }

    async fn calls(&self, tenant: Id) -> anyhow::Result<StoredCalls> {
        StoredCalls::query(&self.prometheus, tenant).await
    }

    async fn now(&self) -> anyhow::Result<f64> {
        self.prometheus.value("vector(time())", None).await
    }
}

impl Verdict {
    /// Returns whether no span is lost or reported as lost, even by a crash.
    pub(super) fn is_complete(&self) -> bool {
        self.counted == self.acknowledged + self.surplus && self.reported_lost == 0
    }
}

impl Tenant {
    /// Returns the spans that were acknowledged since the last verdict.
    fn acknowledged(&self) -> u64 {
        self.load.acknowledged() - self.judged_spans
    }

    /// Returns the increase since the last verdict.
    fn counted(&self, calls: &StoredCalls) -> u64 {
        calls.increase - self.judged_calls.increase
    }
}

async fn add_reports(node: &Node, sums: &mut BTreeMap<&str, i64>) -> anyhow::Result<()> {
    // The process may just have started.
    let metrics = eventually("the metrics of a node", || node.metrics()).await?;
    for (name, sum) in sums {
        *sum += metrics.sum(name, &[]) as i64;
    }
    Ok(())
}
