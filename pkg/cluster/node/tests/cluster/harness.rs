//! A test cluster: generators that listen on loopback, and a distributor that pushes to them. Tests
//! change the ring themselves, as there is no gossip.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use bytes::Bytes;
use distributor::{
    ClusterPusher, ClusterPusherDependencies, Distributor, DistributorConfig, DistributorMetrics,
    GeneratorClientMetrics, GeneratorClients, Limits, LocalGenerator, ReceiveError,
};
use generator::{Dependencies, Generator, GeneratorMetrics};
use lifecycle::{Shutdown, TaskGroup};
use model::{Clock, ClusterSeed, PushOutcome, TenantId, TraceTokens};
use node_client::MetricsGeneratorClientConfig;
use overrides::{Overrides, Processor, Processors, TenantConfig};
use parking_lot::Mutex;
use placement::{Member, MemberState, Role};
use prost::Message as _;
use proto::otlp::collector::ExportTraceServiceRequest;
use proto::otlp::trace::{ResourceSpans, ScopeSpans, Span};
use ring::RingView;
use server::nodes::NODE_PUSH_ALL;
use server::{Listener, MemoryBudget, NodeAuthentication, NodeAuthenticationConfig, ServeOptions};
use spanmill_node::push_services::{NodePushDependencies, NodePushMetrics, NodePushService};
use telemetry::MetricsRegistry;
use tokio::net::TcpSocket;
use tokio::sync::Notify;
use tonic::Status;

const NOW: u64 = 1_700_000_000_000_000_000;
const TENANT: &str = "acme";

pub(crate) fn tenant() -> TenantId {
    TenantId::parse(TENANT).unwrap()
}

pub(crate) fn seed() -> ClusterSeed {
    ClusterSeed::from_text("cluster")
}

/// Tenant settings with span metrics enabled.
fn config() -> TenantConfig {
    TenantConfig {
        processors: Processors::from_iter([Processor::SpanMetrics]),
        ..TenantConfig::default()
    }
}

/// A generator with its listener.
pub(crate) struct Node {
    pub(crate) id: Arc<str>,
    pub(crate) address: SocketAddr,
    pub(crate) generator: Generator,
    /// The ring as this node sees it.
    pub(crate) ring: RingView,
    pub(crate) faults: Arc<Faults>,
    pushes: NodePushService,
    /// The memory for pushes.
    pub(crate) budget: MemoryBudget,
    options: ServeOptions,
    listening: Shutdown,
    /// The listener's task, which ends after its connections.
    listener: TaskGroup,
    /// Keeps other tests from getting the port while the node does not listen.
    _port: TcpSocket,
    shutdown: Shutdown,
    registry: MetricsRegistry,
}

/// Faults that a node injects into calls.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    /// Calls are applied, and their responses are never sent.
    loses_responses: AtomicBool,
    /// Calls are not read until the node thaws.
    is_frozen: AtomicBool,
    /// The status with which the node rejects batches of pushes.
    batch_rejection: Mutex<Option<Status>>,
    /// The number of calls.
    pub(crate) calls: AtomicU64,
    thawed: Notify,
    pub(crate) fault_hit: Notify,
}

impl Faults {
    pub(crate) fn lose_responses(&self, lose: bool) {
        self.loses_responses.store(lose, Ordering::SeqCst);
    }

    pub(crate) fn reject_batches(&self, status: Status) {
        *self.batch_rejection.lock() = Some(status);
    }

    pub(crate) fn freeze(&self) {
        self.is_frozen.store(true, Ordering::SeqCst);
    }

    pub(crate) fn thaw(&self) {
        self.is_frozen.store(false, Ordering::SeqCst);
        self.thawed.notify_waiters();
    }
}

async fn inject_faults(
    State(faults): State<Arc<Faults>>,
    request: Request,
    next: Next,
) -> Response {
    faults.calls.fetch_add(1, Ordering::SeqCst);
    if request.uri().path() == NODE_PUSH_ALL
        && let Some(status) = faults.batch_rejection.lock().clone()
    {
        return status.into_http();
    }
    if faults.is_frozen.load(Ordering::SeqCst) {
        let thawed = faults.thawed.notified();
        faults.fault_hit.notify_one();
        thawed.await;
    }
    let response = next.run(request).await;
    if faults.loses_responses.load(Ordering::SeqCst) {
        faults.fault_hit.notify_one();
        std::future::pending::<()>().await;
    }
    response
}

impl Node {
    pub(crate) fn start(
        number: u16,
        options: ServeOptions,
        token: &NodeAuthenticationConfig,
        deduplicate_pushes: bool,
    ) -> Self {
        let mut registry = telemetry::new_metrics_registry();
        let id: Arc<str> = format!("g-{number}").into();
        let generator = Generator::new(Dependencies {
            overrides: Overrides::fixed(config()),
            remote_write: None,
            metrics: GeneratorMetrics::register(&mut registry),
            clock: Clock::manual(NOW),
            max_lanes: 2,
            deduplicate_pushes,
            instance_label: Arc::clone(&id),
            state_dir: None,
            retire_after: Duration::ZERO,
            scheduler: Default::default(),
            activity: generator::ActivityMemory::default(),
            span_store: None,
            usage: None,
        });
        let (ring, shutdown) = (RingView::default(), Shutdown::new());
        let budget = MemoryBudget::unlimited();
        let dependencies = NodePushDependencies {
            directory: None,
            generator: generator.clone(),
            ring: ring.clone(),
            id: Arc::clone(&id),
            incarnation: 1,
            seed: seed(),
            authentication: NodeAuthentication::new(token),
            has_rejoined: Arc::new(|_| true),
            budget: budget.clone(),
            metrics: NodePushMetrics::register(&mut registry),
        };
        let port = TcpSocket::new_v4().unwrap();
        port.set_reuseaddr(true).unwrap();
        port.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let mut node = Self {
            pushes: NodePushService::start(dependencies, &TaskGroup::new(), &shutdown),
            budget,
            id,
            address: port.local_addr().unwrap(),
            generator,
            ring,
            faults: Arc::default(),
            options,
            listening: Shutdown::new(),
            listener: TaskGroup::new(),
            _port: port,
            shutdown,
            registry,
        };
        node.listen();
        node
    }

    /// Starts to listen; again at the same address when called again.
    pub(crate) fn listen(&mut self) {
        let listener = Listener::bind(self.address, "test").unwrap();
        self.listening = Shutdown::new();
        let faults = Arc::clone(&self.faults);
        let routes = self.pushes.routes(4 << 20, 4 << 20).into_router();
        let routes = routes.layer(from_fn_with_state(faults, inject_faults));
        let options = self.options.clone();
        listener.serve(routes, options, self.listening.clone(), &self.listener);
    }

    /// Closes all connections and stops listening. Counted spans stay.
    pub(crate) async fn disconnect(&self) {
        self.stop_listening().await;
        until(|| self.listener.running() == 0).await;
        // Lets the distributor, which runs on this thread, read that its connection is closed.
        tokio::task::yield_now().await;
    }

    /// Refuses new connections. Open ones are closed a moment later.
    async fn stop_listening(&self) {
        self.listening.trigger();
        while tokio::net::TcpStream::connect(self.address).await.is_ok() {
            tokio::task::yield_now().await;
        }
    }

    /// Waits until a response is lost, closes its connection, and then works normally again.
    pub(crate) async fn wait_for_lost_response(&mut self) {
        self.faults.fault_hit.notified().await;
        // The node listens again before the connection closes, so that the retry reaches it.
        self.stop_listening().await;
        self.faults.lose_responses(false);
        self.listen();
    }

    pub(crate) fn member(&self) -> Member {
        Member {
            id: Arc::clone(&self.id),
            incarnation: 1,
            role: Role::Generator,
            state: MemberState::Active,
            zone: "".into(),
            address: self.address,
            token_seed: u64::from_le_bytes(self.id.repeat(3).as_bytes()[..8].try_into().unwrap()),
            tokens: 512,
            version: "".into(),
            is_alive: true,
        }
    }

    fn generator_metric(&self, series: &str) -> u64 {
        metric(&self.registry, &format!("spanmill_generator_{series}"))
    }

    /// Returns the numbers of counted spans and of duplicates.
    pub(crate) fn counted(&self) -> (u64, u64) {
        let of = format!("tenant=\"{TENANT}\",processor=");
        (
            self.generator_metric(&format!("spans_counted_total{{{of}\"span-metrics\"}}")),
            self.generator_metric(&format!(
                "spans_discarded_total{{{of}\"all\",reason=\"duplicate\"}}"
            )),
        )
    }

    pub(crate) fn rejected(&self, reason: &str) -> u64 {
        self.generator_metric(&format!("node_pushes_refused_total{{reason=\"{reason}\"}}"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.listening.trigger();
        self.shutdown.trigger();
    }
}

/// A distributor and its generators.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    /// The ring as the distributor sees it.
    pub(crate) ring: RingView,
    pub(crate) distributor: Distributor,
    registry: MetricsRegistry,
}

/// Options of a cluster.
#[derive(Clone, Default)]
pub(crate) struct Options {
    pub(crate) client: MetricsGeneratorClientConfig,
    pub(crate) serve: ServeOptions,
    /// The authentication that generators require.
    pub(crate) required_authentication: NodeAuthenticationConfig,
    /// The credentials of the distributor.
    pub(crate) distributor_authentication: NodeAuthenticationConfig,
    pub(crate) ring_size: u64,
    /// The memory of the distributor; unlimited if `None`.
    pub(crate) budget: Option<MemoryBudget>,
    /// Whether equal pushes are counted again (`deduplicate_pushes: false`).
    pub(crate) counts_duplicates: bool,
    /// Whether the distributor is in the same process as the first generator.
    pub(crate) is_first_node: bool,
}

impl Cluster {
    pub(crate) fn new(nodes: u16) -> Self {
        Self::with(nodes, Options::default())
    }

    pub(crate) fn with(nodes: u16, options: Options) -> Self {
        let serve = ServeOptions {
            drain_timeout: Duration::ZERO,
            ..options.serve
        };
        let deduplicate_pushes = !options.counts_duplicates;
        let start = |number| {
            Node::start(
                number,
                serve.clone(),
                &options.required_authentication,
                deduplicate_pushes,
            )
        };
        let nodes: Vec<_> = (1..=nodes).map(start).collect();
        let ring = RingView::default();
        let mut registry = telemetry::new_metrics_registry();
        let metrics = DistributorMetrics::register(&mut registry);
        let node_client = node_client::NodeClient::start(
            &options.client.grpc_client_config,
            &options.distributor_authentication,
            &TaskGroup::new(),
            &Shutdown::new(),
        );
        let clients = GeneratorClients::start(
            node_client.unwrap(),
            &options.client,
            ring.clone(),
            GeneratorClientMetrics::register(&mut registry),
            &TaskGroup::new(),
            &Shutdown::new(),
        );
        let tenants = Overrides::fixed(TenantConfig {
            ring_size: Some(options.ring_size),
            ..config()
        });
        let first = nodes.first().filter(|_| options.is_first_node);
        let own = first.map(|node| {
            let pushes = node.pushes.clone();
            LocalGenerator::new(move |metadata, request| {
                let pushes = pushes.clone();
                async move { pushes.push_local(metadata, request).await }
            })
        });
        let pusher = ClusterPusher::new(ClusterPusherDependencies {
            gossip: None,
            ring: ring.clone(),
            seed: seed(),
            overrides: tenants.clone(),
            budget: options.budget.unwrap_or_else(MemoryBudget::unlimited),
            clients,
            history: distributor::PushHistory::default(),
            local_generator: own,
            node_id: first.map_or("d-1".into(), |node| Arc::clone(&node.id)),
            incarnation: 1,
            started_at: tokio::time::Instant::now(),
            clock: Clock::system(),
            deduplicate_pushes,
            metrics: metrics.clone(),
        });
        let limits = Limits::new(
            tenants,
            MemoryBudget::unlimited(),
            &DistributorConfig::default(),
        );
        let cluster = Self {
            nodes,
            ring,
            distributor: Distributor::new(pusher, metrics, limits),
            registry,
        };
        cluster.update_all_rings(cluster.members());
        cluster
    }

    pub(crate) fn members(&self) -> Vec<Member> {
        self.nodes.iter().map(Node::member).collect()
    }

    pub(crate) fn update_all_rings(&self, members: Vec<Member>) {
        for node in &self.nodes {
            node.ring.update(members.clone());
        }
        self.ring.update(members);
    }

    pub(crate) async fn push(&self, request: &Bytes) -> Result<PushOutcome, ReceiveError> {
        let push = self.distributor.push(
            tenant(),
            request.clone(),
            false,
            server::RequestMemory::default(),
        );
        push.await
    }

    /// Returns the number of spans of these traces that each node owns in the current ring.
    pub(crate) fn owned(&self, traces: std::ops::Range<u64>, ring_size: usize) -> Vec<u64> {
        let tokens = TraceTokens::new(seed(), &tenant());
        let shard = self.ring.shard(&tenant(), ring_size);
        let mut owned = BTreeMap::<Arc<str>, u64>::new();
        for trace in traces {
            let owner = shard.owner(tokens.of(&trace_id(trace))).unwrap();
            let id = shard.placement().member(owner).unwrap().id.clone();
            *owned.entry(id).or_default() += SPANS_PER_TRACE;
        }
        let nodes = self.nodes.iter();
        let of = |node: &Node| owned.get(&node.id).copied().unwrap_or_default();
        nodes.map(of).collect()
    }

    /// Returns the number of spans that each node has counted.
    pub(crate) fn counted(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.counted().0).collect()
    }

    pub(crate) fn duplicates(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.counted().1).collect()
    }

    pub(crate) fn metric(&self, series: &str) -> u64 {
        metric(&self.registry, &format!("spanmill_distributor_{series}"))
    }

    /// Returns the spans received, pushed and rejected of the tenant. Checks that the first is the
    /// sum of the others.
    pub(crate) fn ledger(&self) -> (u64, u64, u64) {
        let tenant_metric =
            |name| self.metric(&format!("spans_{name}_total{{tenant=\"{TENANT}\"}}"));
        let rejected =
            ["unavailable", "unanswered", "malformed"].map(|reason| self.rejected(reason));
        let ledger = (
            tenant_metric("received"),
            tenant_metric("pushed"),
            rejected.iter().sum(),
        );
        assert_eq!(ledger.0, ledger.1 + ledger.2);
        ledger
    }

    pub(crate) fn rejected(&self, reason: &str) -> u64 {
        self.metric(&format!(
            "spans_refused_total{{tenant=\"{TENANT}\",reason=\"{reason}\"}}"
        ))
    }

    pub(crate) fn tenant_metric(&self, name: &str) -> u64 {
        self.metric(&format!("{name}_total{{tenant=\"{TENANT}\"}}"))
    }
}

fn metric(registry: &MetricsRegistry, series: &str) -> u64 {
    let text = telemetry::encode_metrics(registry);
    let prefix = format!("{series} ");
    let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
    value.map_or(0, |value| value.parse().unwrap())
}

pub(crate) const SPANS_PER_TRACE: u64 = 3;

pub(crate) fn trace_id(trace: u64) -> Vec<u8> {
    [(trace + 1).to_be_bytes(), (trace + 7).to_le_bytes()].concat()
}

/// Makes a request with the spans of these traces. The spans of one trace are in different
/// resources.
pub(crate) fn request(traces: std::ops::Range<u64>) -> Bytes {
    let of_trace = |trace: u64, span: u64| Span {
        trace_id: trace_id(trace),
        span_id: (trace * SPANS_PER_TRACE + span + 1).to_be_bytes().to_vec(),
        name: "pay".to_owned(),
        start_time_unix_nano: NOW - 1_000_000,
        end_time_unix_nano: NOW,
        ..Span::default()
    };
    let resource_spans = (0..SPANS_PER_TRACE).map(|span| ResourceSpans {
        scope_spans: vec![ScopeSpans {
            spans: traces.clone().map(|trace| of_trace(trace, span)).collect(),
            ..ScopeSpans::default()
        }],
        ..ResourceSpans::default()
    });
    let request = ExportTraceServiceRequest {
        resource_spans: resource_spans.collect(),
    };
    request.encode_to_vec().into()
}

/// Waits until a condition is true.
pub(crate) async fn until(mut condition: impl FnMut() -> bool) {
    let begin = Instant::now();
    while !condition() {
        assert!(begin.elapsed() < Duration::from_secs(60), "timed out");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}
