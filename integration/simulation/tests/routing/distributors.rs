//! Simulated distributor processes, which run the production code over in-memory connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use distributor::{
    ClusterPusher, ClusterPusherDependencies, Distributor, DistributorConfig, DistributorMetrics,
    GeneratorClientMetrics, GeneratorClients, Limits, PushHistory, ReceiveError,
};
use hyper::server::conn::http2;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use lifecycle::{Shutdown, TaskGroup};
use model::{Push, PushError, PushOutcome, PushSpans};
use node::push_services::push_record_routes;
use node_client::{MetricsGeneratorClientConfig, NodeClient};
use overrides::Overrides;
use parking_lot::Mutex;
use placement::{MemberState, Role};
use ring::RingView;
use server::{MemoryBudget, NodeAuthentication, NodeAuthenticationConfig};
use telemetry::MetricsRegistry;
use tokio::time::{Instant, sleep};

use crate::generators::{config, metrics_of};
use crate::gossip::Gossip;
use crate::network::Network;
use crate::span_audit;
use crate::world::{Bug, TENANT, Tasks, Watched, World, cluster_seed, tenant};

/// The time that pushes in flight have to complete at a shutdown.
const DRAIN: Duration = Duration::from_secs(12);

/// A distributor node with all of its incarnations.
#[derive(Clone)]
pub(crate) struct Node(Arc<Inner>);

struct Inner {
    name: Arc<str>,
    number: usize,
    address: SocketAddr,
    /// The tasks that send and receive records of pushes.
    tasks: Tasks,
    world: World,
    network: Network,
    gossip: Gossip,
    processes: AtomicU64,
    process: Mutex<Option<Process>>,
    /// Spans by incarnation.
    possibly_duplicated: Mutex<BTreeMap<span_audit::NodeIncarnation, u64>>,
}

#[derive(Clone)]
struct Process {
    incarnation: u64,
    distributor: Distributor,
    registry: Arc<MetricsRegistry>,
    /// Whether it has stopped accepting requests, or is dead.
    end: Watched<End>,
    in_flight: Arc<AtomicU64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    No,
    Closing,
    Dead,
}

/// The response of a distributor as its client sees it.
#[derive(Debug)]
pub(crate) enum ClientResponse {
    Ok(PushOutcome),
    /// The client has to retry after a delay.
    Retry(Duration, String),
    /// The distributor is down, or the connection ended.
    NoResponse,
    /// The request was rejected for good.
    Rejected(String),
}

impl Node {
    pub(crate) fn new(
        name: &str,
        last_byte: u8,
        world: &World,
        network: &Network,
        gossip: &Gossip,
    ) -> Self {
        let name: Arc<str> = name.into();
        let address = ([10, 0, 1, last_byte], 9095).into();
        network.name(address, &name);
        Self(Arc::new(Inner {
            number: gossip.add(&name, address, Role::Distributor),
            name,
            address,
            tasks: Tasks::default(),
            world: world.clone(),
            network: network.clone(),
            gossip: gossip.clone(),
            processes: AtomicU64::new(0),
            process: Mutex::new(None),
            possibly_duplicated: Mutex::default(),
        }))
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.0.name
    }

    pub(crate) fn is_up(&self) -> bool {
        let process = self.0.process.lock();
        process
            .as_ref()
            .is_some_and(|process| process.end.is(End::No))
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
        gossip.join(*number, incarnation);
        gossip.set_state(*number, MemberState::Active);
        let mut registry = telemetry::new_metrics_registry();
        let metrics = DistributorMetrics::register(&mut registry);
        let mut settings = config(world);
        if world.has(Bug::FailsOverInDoubt) {
            // A push waits for half of this. The generators keep their own slack.
            settings.ingestion_time_range_slack = Duration::from_secs(4);
        }
        let overrides = Overrides::fixed(settings);
        // With the task that watches the ring. Without it, two pauses of a generator would add up to one silence.
        let clients = GeneratorClients::start(
            NodeClient::with_network(Arc::new(network.of(name))),
            &MetricsGeneratorClientConfig::default(),
            gossip.view(*number),
            GeneratorClientMetrics::register(&mut registry),
            &TaskGroup::new(),
            &Shutdown::new(),
        );
        let dependencies = ClusterPusherDependencies {
            gossip: None,
            ring: gossip.view(*number),
            seed: cluster_seed(),
            overrides: overrides.clone(),
            budget: MemoryBudget::unlimited(),
            clients,
            history: self.start_history(),
            local_generator: None,
            node_id: Arc::clone(name),
            incarnation,
            started_at: Instant::now(),
            clock: self.0.world.clock().clone(),
            deduplicate_pushes: true,
            metrics: metrics.clone(),
        };
        let pusher = Pusher {
            world: world.clone(),
            pusher: ClusterPusher::new(dependencies.clone()),
            dependencies,
            done: Arc::default(),
        };
        let limits = Limits::new(
            overrides,
            MemoryBudget::unlimited(),
            &DistributorConfig::default(),
        );
        *self.0.process.lock() = Some(Process {
            incarnation,
            distributor: Distributor::new(pusher, metrics, limits),
            registry: Arc::new(registry),
            end: Watched::new(End::No),
            in_flight: Arc::default(),
        });
    }

    /// Returns the ring as it sees it.
    pub(crate) fn ring(&self) -> RingView {
        self.0.gossip.view(self.0.number)
    }

    /// Starts to exchange records of pushes with the other distributors.
    fn start_history(&self) -> PushHistory {
        let Inner { name, network, .. } = &*self.0;
        let (history, tasks) = (PushHistory::default(), self.0.tasks.clone());
        if !self.0.world.has(Bug::SharesNoRecords) {
            let client = NodeClient::with_network(Arc::new(network.of(name)));
            tasks.spawn(
                history
                    .clone()
                    .replicate(Arc::clone(name), self.ring(), client),
            );
        }
        let authentication = NodeAuthentication::new(&NodeAuthenticationConfig::default());
        let service = TowerToHyperService::new(
            push_record_routes(history.clone(), authentication).into_router(),
        );
        let accept = move |stream| {
            let connection = http2::Builder::new(tasks.clone())
                .serve_connection(TokioIo::new(stream), service.clone());
            tasks.spawn(async move { drop(connection.await) });
        };
        network.listen(self.0.address, Arc::new(accept));
        history
    }

    /// Pushes a request. Dropping this means that the client has disconnected.
    pub(crate) async fn push(&self, request: Bytes) -> ClientResponse {
        let process = self.0.process.lock().clone();
        let Some(process) = process.filter(|process| process.end.is(End::No)) else {
            return ClientResponse::NoResponse;
        };
        let _under_way = InFlight::new(&process.in_flight);
        let response = tokio::select! {
            biased;
            () = process.end.until(End::Dead) => return ClientResponse::NoResponse,
            response = process.distributor.push(tenant(), request, false, server::RequestMemory::default()) => response,
        };
        match response {
            Ok(outcome) => ClientResponse::Ok(outcome),
            Err(ReceiveError::Push(
                PushError::Unavailable {
                    reason,
                    retry_after,
                }
                | PushError::Incomplete {
                    reason,
                    retry_after,
                    ..
                },
            )) => ClientResponse::Retry(retry_after, reason),
            Err(other) => ClientResponse::Rejected(other.to_string()),
        }
    }

    /// Stops the process: gracefully as with SIGTERM, or at once as with SIGKILL.
    pub(crate) async fn stop(&self, is_planned: bool) {
        let Some(process) = self.0.process.lock().clone() else {
            return;
        };
        let how = if is_planned {
            "is told to stop"
        } else {
            "crashes"
        };
        self.0.world.log(format!("{} {how}", self.0.name));
        if is_planned {
            process.end.set(End::Closing);
            let begin = Instant::now();
            while process.in_flight.load(Ordering::SeqCst) > 0 && begin.elapsed() < DRAIN {
                sleep(Duration::from_millis(10)).await;
            }
        }
        process.end.set(End::Dead);
        self.0.network.stop_listening(self.0.address);
        self.0.tasks.kill();
        // Lets its clients notice that first.
        sleep(Duration::from_millis(1)).await;
        self.0.gossip.leave(self.0.number);
        if is_planned {
            sleep(Duration::from_millis(600)).await;
        }
        self.0.gossip.end(self.0.number);
        self.0.process.lock().take();
        self.count(&process);
    }

    /// Returns the spans that each incarnation has reported as possibly duplicated.
    pub(crate) fn possibly_duplicated(&self) -> BTreeMap<span_audit::NodeIncarnation, u64> {
        self.0.possibly_duplicated.lock().clone()
    }

    fn count(&self, process: &Process) {
        let sum = |name: &str| {
            let all = metrics_of(&process.registry, &format!("spanmill_distributor_{name}"));
            let of_tenant = all.iter().filter(|(labels, _)| labels.contains(TENANT));
            of_tenant.map(|(_, value)| value).sum::<u64>()
        };
        let (received, pushed) = (sum("spans_received_total"), sum("spans_pushed_total"));
        let rejected = sum("spans_refused_total");
        if received != pushed + rejected {
            self.0.world.violation(format!(
                "{}: received {received}, pushed {pushed}, rejected {rejected}",
                self.0.name
            ));
        }
        let spans = sum("spans_possibly_duplicated_total");
        let process = (Arc::clone(&self.0.name), process.incarnation);
        self.0.possibly_duplicated.lock().insert(process, spans);
    }
}

/// The production pusher, or a variant with a planted bug.
#[derive(Clone)]
struct Pusher {
    world: World,
    pusher: ClusterPusher,
    dependencies: ClusterPusherDependencies,
    /// The outcomes of completed pushes, which the variant with the bug remembers.
    done: Arc<Mutex<Vec<(Bytes, PushOutcome)>>>,
}

impl PushSpans for Pusher {
    async fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        if self.world.has(Bug::ForgetsIncompletePushes) {
            let is_it = |(request, _): &&(Bytes, PushOutcome)| *request == push.request;
            if let Some((_, outcome)) = self.done.lock().iter().find(is_it) {
                return Ok(outcome.clone());
            }
            let request = push.request.clone();
            let pusher = ClusterPusher::new(ClusterPusherDependencies {
                history: PushHistory::default(),
                ..self.dependencies.clone()
            });
            let outcome = pusher.push(push).await?;
            self.done.lock().push((request, outcome.clone()));
            return Ok(outcome);
        }
        self.pusher.push(push).await
    }
}

struct InFlight(Arc<AtomicU64>);

impl InFlight {
    fn new(count: &Arc<AtomicU64>) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(count))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
