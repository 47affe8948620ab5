//! Simulated generator processes, which run the production code over in-memory connections.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use bytes::Bytes;
use generator::{Dependencies, Generator, GeneratorMetrics};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use node::push_services::{NodePushDependencies, NodePushMetrics, NodePushService};
use overrides::{
    IngestionConfig, Overrides, Processor, ProcessorDocument, Processors, ServiceGraphsConfig,
    TenantConfig,
};
use parking_lot::Mutex;
use placement::{MemberState, Role};
use prost::Message as _;
use proto::cluster;
use proto::otlp::collector::ExportTraceServiceRequest;
use server::nodes::{NODE_PUSH_ALL, NODE_TAKE_ALL_EDGES, NOT_APPLIED_HEADER, NotApplied};
use server::{MemoryBudget, NodeAuthentication, NodeAuthenticationConfig, Tenancy};
use telemetry::MetricsRegistry;
use tokio::io::DuplexStream;
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt as _;

use self::fault_injection::inject_faults;
use crate::clients::CALL;
use crate::edge_transfer::{self, EdgeTransfers};
use crate::gossip::Gossip;
use crate::network::Network;
use crate::span_audit;
use crate::world::{Bug, TENANT, Tasks, Watched, World, cluster_seed, tenant};

mod fault_injection;
mod results;

/// The time that a leaving node waits until the others know it, as in `spanmill`.
const ANNOUNCEMENT: Duration = Duration::from_millis(600);
/// The time that pushes in flight have to complete at a shutdown.
const DRAIN: Duration = Duration::from_secs(5);
/// The time for which a node announces that it has left.
const LEAVING: Duration = Duration::from_millis(600);
/// The time without a change of the ring after which halves of edges are transferred, as in
/// `spanmill`.
const EDGE_TRANSFER_DELAY: Duration = Duration::from_millis(500);
/// The time for these transfers at a shutdown, as in `spanmill`.
const EDGE_TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval of the heartbeat by which a node detects that it was frozen.
const TICK: Duration = Duration::from_millis(100);
/// The interval at which series are collected.
pub(crate) const COLLECTION_INTERVAL: Duration = Duration::from_secs(5);

/// The size of the prefix of a gRPC message, in bytes.
const FRAME: usize = 5;
/// The result of an applied push.
const APPLIED: &str = "applied";

/// The number of spans by trace, or of pairs by call.
pub(crate) type Counts = BTreeMap<u64, u64>;

/// The counts in the series of a generator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Series {
    /// Spans by trace.
    pub(crate) spans: Counts,
    /// Calls whose two sides were matched.
    pub(crate) pairs: Counts,
}

impl Series {
    /// Returns what was counted since an earlier time.
    fn since(&self, before: &Self) -> Self {
        let since = |now: &Counts, before: &Counts| -> Counts {
            let more = |(key, count): (&u64, &u64)| {
                let before = before.get(key).copied().unwrap_or_default();
                (*key, count - before)
            };
            let more = now.iter().map(more);
            more.filter(|(_, count)| *count > 0).collect()
        };
        Self {
            spans: since(&self.spans, &before.spans),
            pairs: since(&self.pairs, &before.pairs),
        }
    }
}

/// Tenant settings that accept spans of any age.
pub(crate) fn config(world: &World) -> TenantConfig {
    TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetricsCount, Processor::ServiceGraphs]),
        // Rate limits use the real time.
        ingestion: IngestionConfig {
            burst_size_bytes: 1 << 40,
            ..TenantConfig::tempo().ingestion
        },
        ring_size: world.ring_size(),
        ingestion_time_range_slack: Duration::from_secs(3_600),
        processor: ProcessorDocument {
            service_graphs: ServiceGraphsConfig {
                dimensions: vec![CALL.to_owned()],
                histogram_buckets: vec![1.0],
                ..TenantConfig::tempo().processor.service_graphs
            },
            ..TenantConfig::tempo().processor
        },
        ..TenantConfig::tempo()
    }
}

/// A generator node with all of its incarnations.
#[derive(Clone)]
pub(crate) struct Node(Arc<Inner>);

struct Inner {
    name: Arc<str>,
    address: SocketAddr,
    /// Its number in gossip.
    number: usize,
    world: World,
    network: Network,
    gossip: Gossip,
    state_dir: PathBuf,
    /// Whether an action or a failure affects it now.
    is_busy: AtomicBool,
    processes: AtomicU64,
    process: Mutex<Option<Process>>,
    /// The results of ended incarnations.
    ended: Mutex<BTreeMap<span_audit::NodeIncarnation, Ended>>,
    /// The series that a graceful shutdown has saved for the next incarnation.
    saved: Mutex<Option<Series>>,
    faults: Faults,
}

struct Process {
    incarnation: u64,
    generator: Generator,
    pushes: NodePushService,
    registry: MetricsRegistry,
    /// All tasks except for connections.
    tasks: Tasks,
    connections: Tasks,
    closing: Watched<bool>,
    edge_transfers: EdgeTransfers,
    /// The series at its start.
    base: Series,
    /// The series at the last collection.
    collected: Arc<Mutex<Series>>,
}

/// The result of an incarnation.
#[derive(Debug, Default)]
pub(crate) struct Ended {
    /// The collected part of what it counted itself.
    pub(crate) collected: Series,
    /// All that it counted itself.
    pub(crate) counted: Series,
    /// The number of deduplicated spans.
    pub(crate) duplicates: u64,
    /// The number of rejected pushes by reason.
    pub(crate) rejected: BTreeMap<String, u64>,
}

/// Faults that a node injects into pushes.
#[derive(Default)]
struct Faults {
    /// Delays of a push before it is applied, and of its response, in milliseconds.
    before_millis: AtomicU64,
    after_millis: AtomicU64,
    /// The number of next responses that are lost together with their connection.
    responses_to_lose: AtomicU64,
    /// The bytes of pushes that it reads in a second, and when it is done with those that have arrived.
    cpu: Mutex<Option<(u64, Instant)>>,
}

impl Node {
    pub(crate) fn new(
        name: &str,
        last_byte: u8,
        world: &World,
        network: &Network,
        gossip: &Gossip,
        state_dir: PathBuf,
    ) -> Self {
        let name: Arc<str> = name.into();
        let address: SocketAddr = ([10, 0, 0, last_byte], 9095).into();
        network.name(address, &name);
        Self(Arc::new(Inner {
            number: gossip.add(&name, address, Role::Generator),
            name,
            address,
            world: world.clone(),
            network: network.clone(),
            gossip: gossip.clone(),
            state_dir,
            is_busy: AtomicBool::new(false),
            processes: AtomicU64::new(0),
            process: Mutex::new(None),
            ended: Mutex::default(),
            saved: Mutex::default(),
            faults: Faults::default(),
        }))
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.0.name
    }

    pub(crate) fn is_up(&self) -> bool {
        self.0.process.lock().is_some()
    }

    /// Reserves the node for an action or a failure; returns `None` if it is reserved already.
    pub(crate) fn reserve(&self) -> Option<Reserved> {
        let was_busy = self.0.is_busy.swap(true, Ordering::SeqCst);
        (!was_busy).then(|| Reserved(self.clone()))
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.0.is_busy.load(Ordering::SeqCst)
    }

    /// Starts the next incarnation.
    pub(crate) fn start(&self) {
        let Inner {
            name,
            number,
            world,
            network,
            gossip,
            ..
        } = &*self.0;
        let incarnation = self.0.processes.fetch_add(1, Ordering::SeqCst) + 1;
        world.log(format!("{name} starts incarnation {incarnation}"));
        let saved = self.0.saved.lock().take();
        if saved.is_none() {
            // A single process stands in for a node of a cluster, which has a state on disk only after a planned stop.
            let _ = std::fs::remove_dir_all(&self.0.state_dir);
            world
                .span_audit()
                .starts_fresh((Arc::clone(name), incarnation));
        }
        let mut registry = telemetry::new_metrics_registry();
        let generator = Generator::new(Dependencies {
            overrides: Overrides::fixed(config(world)),
            remote_write: None,
            metrics: GeneratorMetrics::register(&mut registry),
            clock: world.clock().clone(),
            max_lanes: 1,
            deduplicate_pushes: !world.has(Bug::NeverDeduplicates),
            instance_label: Arc::clone(name),
            state_dir: Some(self.0.state_dir.clone()),
            retire_after: Duration::ZERO,
            scheduler: Default::default(),
            activity: generator::ActivityMemory::default(),
            span_store: None,
            usage: None,
        });
        if !world.has(Bug::LosesStateAtRestart) {
            generator.restore().remove();
        }
        let base = self.scrape(&generator);
        if base != saved.unwrap_or_default() {
            world.violation(format!("{name} did not restore the series that it saved"));
        }
        gossip.join(*number, incarnation);
        gossip.set_state(*number, MemberState::Active);
        let (response, me) = (gossip.clone(), *number);
        let dependencies = NodePushDependencies {
            directory: None,
            generator: generator.clone(),
            ring: gossip.view(*number),
            id: Arc::clone(name),
            incarnation,
            seed: cluster_seed(),
            authentication: NodeAuthentication::new(&NodeAuthenticationConfig::default()),
            has_rejoined: Arc::new(move |since| {
                response.last_heard(me).is_some_and(|at| at > since)
            }),
            metrics: NodePushMetrics::register(&mut registry),
            budget: MemoryBudget::unlimited(),
        };
        let pushes = NodePushService::new(dependencies, Instant::now().into_std());
        let ring = gossip.view(*number);
        let clients = edge_transfer::clients(network.of(name), ring.clone(), &mut registry);
        let process = Process {
            edge_transfers: EdgeTransfers {
                name: Arc::clone(name),
                world: world.clone(),
                ring,
                clients,
                generator: generator.clone(),
            },
            incarnation,
            generator,
            pushes,
            registry,
            tasks: Tasks::default(),
            connections: Tasks::default(),
            closing: Watched::new(false),
            collected: Arc::new(Mutex::new(base.clone())),
            base,
        };
        self.watch(&process);
        self.listen(&process);
        *self.0.process.lock() = Some(process);
        network.freeze(name, false);
    }

    /// Starts the background tasks of the process.
    fn watch(&self, process: &Process) {
        let (node, pushes) = (self.clone(), process.pushes.clone());
        process.tasks.spawn(async move {
            loop {
                sleep(TICK).await;
                node.0.network.wait_until_running(&node.0.name).await;
                pushes.heartbeat(Instant::now().into_std());
            }
        });
        let (node, transfers) = (self.clone(), process.edge_transfers.clone());
        process.tasks.spawn(async move {
            loop {
                let followed = transfers.ring.placement();
                transfers.transfer_edges_of_others().await;
                transfers
                    .ring
                    .until(|now| !std::ptr::eq(now, &*followed))
                    .await;
                sleep(EDGE_TRANSFER_DELAY).await;
                node.0.network.wait_until_running(&node.0.name).await;
            }
        });
        let (node, generator) = (self.clone(), process.generator.clone());
        let collected = Arc::clone(&process.collected);
        process.tasks.spawn(async move {
            loop {
                sleep(COLLECTION_INTERVAL).await;
                node.0.network.wait_until_running(&node.0.name).await;
                *collected.lock() = node.scrape(&generator);
            }
        });
    }

    fn listen(&self, process: &Process) {
        let routes = process.pushes.routes(4 << 20, 4 << 20).into_router();
        let routes = routes.layer(from_fn_with_state(self.clone(), inject_faults));
        let (connections, streams) = (process.connections.clone(), process.tasks.clone());
        let closing = process.closing.clone();
        let accept = move |stream: DuplexStream| {
            let mut builder = http2::Builder::new(streams.clone());
            builder.timer(TokioTimer::new());
            let service = TowerToHyperService::new(routes.clone());
            let closing = closing.clone();
            connections.spawn(async move {
                let connection = builder.serve_connection(TokioIo::new(stream), service);
                let mut connection = std::pin::pin!(connection);
                tokio::select! {
                    biased;
                    _ = connection.as_mut() => return,
                    () = closing.until(true) => {}
                }
                connection.as_mut().graceful_shutdown();
                let _ = connection.await;
            });
        };
        self.0.network.listen(self.0.address, Arc::new(accept));
    }

    /// Stops the process gracefully, as with SIGTERM. `comes_back` says that it will start again.
    pub(crate) async fn stop(&self, comes_back: bool) {
        let Inner {
            name,
            number,
            world,
            network,
            gossip,
            ..
        } = &*self.0;
        if !self.is_up() {
            return;
        }
        world.log(format!("{name} is told to stop"));
        gossip.set_state(*number, MemberState::Leaving);
        sleep(ANNOUNCEMENT).await;
        network.stop_listening(self.0.address);
        let (connections, transfers) = {
            let process = self.0.process.lock();
            let Some(process) = &*process else {
                return;
            };
            process.closing.set(true);
            (process.connections.clone(), process.edge_transfers.clone())
        };
        connections.drain(DRAIN).await;
        let _ = timeout(EDGE_TRANSFER_TIMEOUT, transfers.transfer_edges_of_others()).await;
        gossip.leave(*number);
        sleep(LEAVING).await;
        gossip.end(*number);
        let Some(process) = self.0.process.lock().take() else {
            return;
        };
        process.generator.stop();
        let counted = self.scrape(&process.generator);
        *process.collected.lock() = counted.clone();
        if comes_back {
            process.generator.save();
            *self.0.saved.lock() = Some(counted);
        }
        self.ended(process);
        world.log(format!("{name} has stopped"));
    }

    /// Returns the number of spans in the series of the running process.
    pub(crate) fn spans(&self) -> u64 {
        let process = self.0.process.lock();
        let series = self.scrape(&process.as_ref().unwrap().generator);
        series.spans.values().sum()
    }

    /// Collects the series for the last time, at the end of the simulation.
    pub(crate) fn finish(&self) {
        let Some(process) = self.0.process.lock().take() else {
            return;
        };
        // Breaks the reference cycle between the node and the network.
        self.0.network.stop_listening(self.0.address);
        process.generator.stop();
        *process.collected.lock() = self.scrape(&process.generator);
        self.ended(process);
    }

    /// Kills the process, as with SIGKILL.
    pub(crate) fn crash(&self) {
        let Some(process) = self.0.process.lock().take() else {
            return;
        };
        self.0.world.log(format!("{} crashes", self.0.name));
        self.0.network.stop_listening(self.0.address);
        process.connections.kill();
        process.tasks.kill();
        self.0.gossip.end(self.0.number);
        self.ended(process);
    }

    pub(crate) fn set_state(&self, to: MemberState) {
        let state: &str = to.into();
        self.0.world.log(format!("{} is {state}", self.0.name));
        self.0.gossip.set_state(self.0.number, to);
    }

    /// Delays pushes before they are applied, and their responses.
    pub(crate) fn slow(&self, before: Duration, after: Duration) {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap();
        let Faults {
            before_millis,
            after_millis,
            ..
        } = &self.0.faults;
        before_millis.store(millis(before), Ordering::SeqCst);
        after_millis.store(millis(after), Ordering::SeqCst);
    }

    /// Limits the bytes of pushes that it reads in a second.
    pub(crate) fn limit_cpu(&self, bytes_per_second: u64) {
        *self.0.faults.cpu.lock() = Some((bytes_per_second, Instant::now()));
    }

    pub(crate) fn lose_responses(&self, results: u64) {
        let lost = &self.0.faults.responses_to_lose;
        lost.store(results, Ordering::SeqCst);
    }
}

/// A reserved node, until this is dropped.
pub(crate) struct Reserved(Node);

impl Drop for Reserved {
    fn drop(&mut self) {
        self.0.0.is_busy.store(false, Ordering::SeqCst);
    }
}

/// Returns the values of a metric by their labels.
pub(crate) fn metrics_of(registry: &MetricsRegistry, name: &str) -> BTreeMap<String, u64> {
    let text = telemetry::encode_metrics(registry);
    let samples = text.lines().filter_map(|line| {
        let (labels, value) = line.strip_prefix(name)?.split_once("} ")?;
        Some((labels.strip_prefix('{')?.to_owned(), value.parse().ok()?))
    });
    samples.collect()
}
