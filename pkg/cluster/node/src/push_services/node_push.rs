//! Receives spans from the distributors of the cluster (`spanmill.v1.Generator/Push` and
//! `PushAll`), and waiting spans from other generators (`TakeEdges` and `TakeAllEdges`).
//!
//! A push is rejected only before any of its spans is applied, and the response says so. The
//! distributor then sends it to another generator at once. After any other error the outcome is
//! unknown, and the distributor sends the same bytes here again, where deduplication recognizes
//! them. Deduplication also comes before a rejection: a push that was applied earlier gets its
//! original response, whatever has changed since.

// Long file: the order of the checks before and after a push decides whether it counts once.

mod late_pushes;
mod metrics;
mod push_priority;
mod stall_detector;
mod trace_ownership;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use distributor::generator_client::to_message;
use generator::{Closed, EarlierPush, Generator, ImportEdgesError, shard_settings};
use http::request::Parts;
use http::{HeaderMap, Response};
use lifecycle::{Shutdown, TaskGroup};
use model::{ClockState, ClusterSeed, Push, PushError, PushOutcome, TenantId};
use overrides::Processor;
use placement::MemberState;
use prost::Message as _;
use proto::cluster;
use ring::RingView;
use server::authentication::PeerIdentity;
use server::grpc::{MessageBody, accept_call, call_routes};
use server::memory_budget::INITIAL_RESERVATION_BYTES;
use server::nodes::{
    COLLECTION_LAG_HEADER, COPY_AGE_HEADER, ContextKey, Contexts, MAX_COPY_AGE, NODE_PUSH,
    NODE_PUSH_ALL, NODE_TAKE_ALL_EDGES, NODE_TAKE_EDGES, NotApplied, PushMetadata,
};
use server::{
    DeclaredRouter, DirectRoute, MemoryBudget, NodeAuthentication, RequestMemory, Tenancy,
};
use telemetry::LogThrottle;
use tokio::task::yield_now;
use tonic::Status;

pub use self::metrics::NodePushMetrics;

use self::late_pushes::LatePushDetector;
use self::push_priority::PushPriority;
use self::stall_detector::StallDetector;
use self::trace_ownership::{Ownership, OwnershipCheck};
use crate::cluster::TenantDirectory;

/// Calls between nodes always name the tenant.
const TENANCY: Tenancy = Tenancy {
    multitenancy_enabled: true,
};

/// Returns whether this node has been back in the ring since a moment, that is, whether other nodes
/// have contacted it since.
pub type RejoinCheck = Arc<dyn Fn(Instant) -> bool + Send + Sync>;

/// The components that a generator of a cluster needs to receive pushes from distributors.
#[derive(Clone)]
pub struct NodePushDependencies {
    /// The generator.
    pub generator: Generator,
    /// The ring of the cluster.
    pub ring: RingView,
    /// Tells other nodes where spans are stored; `None` without gossip.
    pub directory: Option<TenantDirectory>,
    /// The id of this node in the ring.
    pub id: Arc<str>,
    /// The incarnation of this node, which changes with every start.
    pub incarnation: u64,
    /// The seed with which the cluster hashes traces to tokens.
    pub seed: ClusterSeed,
    /// Decides who may push.
    pub authentication: NodeAuthentication,
    /// Checked after this process has stalled.
    pub has_rejoined: RejoinCheck,
    /// The memory budget for pushes in flight, shared with the other receivers of the process.
    pub budget: MemoryBudget,
    /// Metrics of pushes from distributors.
    pub metrics: NodePushMetrics,
}

/// Receives pushes from distributors of the cluster. Clones share the same state.
#[derive(Clone, Debug)]
pub struct NodePushService(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dependencies: NodePushDependencies,
    ownership: OwnershipCheck,
    late_pushes: LatePushDetector,
    stalls: StallDetector,
    priority: PushPriority,
    contexts: Contexts,
    /// Limits log messages about callers that are not nodes.
    unauthenticated: LogThrottle,
}

impl NodePushService {
    /// Starts the service, and a thread that detects stalls of this process until shutdown.
    pub fn start(
        dependencies: NodePushDependencies,
        tasks: &TaskGroup,
        shutdown: &Shutdown,
    ) -> Self {
        let pushes = Self::new(dependencies, Instant::now());
        let (watching, shutdown) = (pushes.clone(), shutdown.clone());
        tasks.spawn_thread("freeze-watch", move || {
            while !shutdown.wait_blocking(stall_detector::TICK) {
                watching.heartbeat(Instant::now());
            }
        });
        pushes
    }

    /// Creates the service without the thread that detects stalls. The caller has to call
    /// [`heartbeat`](Self::heartbeat). This allows tests to simulate time.
    pub fn new(dependencies: NodePushDependencies, now: Instant) -> Self {
        Self(Arc::new(Inner {
            ownership: OwnershipCheck::new(&dependencies, now),
            late_pushes: LatePushDetector::new(now),
            stalls: StallDetector::new(now),
            priority: PushPriority::new(&dependencies.budget),
            contexts: Contexts::default(),
            unauthenticated: LogThrottle::new(Duration::from_secs(60)),
            dependencies,
        }))
    }

    /// Records that this process is running. Call this every 100 ms.
    pub fn heartbeat(&self, now: Instant) {
        self.0.stalls.tick(now);
    }

    /// Returns the gRPC service as routes for the internal listener. The routes authenticate nodes
    /// themselves, so other authentication on that listener must exempt their paths. Pushes may be
    /// as long as those that distributors receive from clients, and count against the memory
    /// budget.
    pub fn routes(&self, max_push_bytes: usize, max_message_bytes: usize) -> DeclaredRouter {
        let of = |paths: &[&'static str], max_bytes| {
            let pushes = self.clone();
            let methods = paths.iter().copied().map(crate::rpc::node_route);
            call_routes(methods, max_bytes, move |parts, body| {
                pushes.clone().call(parts, body)
            })
        };
        of(&[NODE_PUSH, NODE_PUSH_ALL], max_push_bytes).merge(of(
            &[NODE_TAKE_EDGES, NODE_TAKE_ALL_EDGES],
            max_message_bytes,
        ))
    }

    /// Returns the methods for pushes as direct routes.
    pub fn direct_routes(&self, max_push_bytes: usize) -> [DirectRoute; 2] {
        [NODE_PUSH, NODE_PUSH_ALL].map(|path| {
            let pushes = self.clone();
            DirectRoute::new(path, move |request| {
                let pushes = pushes.clone();
                accept_call(request, max_push_bytes, |parts, body| {
                    pushes.call(parts, body)
                })
            })
        })
    }

    async fn call(
        self,
        parts: Parts,
        body: MessageBody<axum::body::Body>,
    ) -> Response<tonic::body::Body> {
        // Authentication comes before the body is read, so that unauthenticated callers cost
        // little.
        if let Err(status) = self.admit(&parts) {
            return status.into_http();
        }
        let path = parts.uri.path();
        let imports_edges = [NODE_TAKE_EDGES, NODE_TAKE_ALL_EDGES].contains(&path);
        // Reserved until the push has ended. Reading the body raises the reservation.
        let memory = parts.extensions.get::<RequestMemory>().cloned();
        let memory = memory.unwrap_or_default();
        memory.mark_from_node();
        let metadata = PushMetadata::read(&parts.headers);
        if !imports_edges && let Ok(metadata) = &metadata {
            // If the budget is exhausted, reading discards the message and fails.
            let budget = &self.0.dependencies.budget;
            let _ = memory.reserve(budget, &metadata.tenant, INITIAL_RESERVATION_BYTES);
        }
        let arrived = Instant::now();
        let (mut copy_age, mut applied) = (None, None);
        let context_of =
            |it: &PushMetadata| ContextKey::new(&it.tenant, (&it.sender, it.incarnation));
        let (contexts, key) = (&self.0.contexts, metadata.as_ref().ok().map(context_of));
        let response = contexts.unary(key, &parts.headers, body, async |message| {
            memory.wait_for_cpu().await.map_err(|it| it.to_grpc())?;
            match path {
                NODE_TAKE_EDGES => return self.import_edges(&parts.headers, &message),
                NODE_TAKE_ALL_EDGES => return self.import_all_edges(message).await,
                _ => {}
            }
            // Metadata of another version. Another generator may be able to read it.
            let metadata = metadata.map_err(|error| Status::unimplemented(error.to_string()))?;
            let generator = &self.0.dependencies.generator;
            let conditions = generator.push_conditions(&metadata.tenant);
            copy_age = conditions.copy_age;
            if conditions.may_block {
                // The connection must go on answering pings, and the pushes of other tenants.
                server::leave_connection_task().await;
            }
            let push = (metadata.tenant.clone(), metadata.expires_in);
            if path == NODE_PUSH_ALL {
                let batch = self.schedule(metadata, message, Self::push_all).await?;
                let has_outcome = batch.answers.iter().any(|it| it.outcome.is_some());
                applied = has_outcome.then_some(push);
                return Ok(Bytes::from(batch.encode_to_vec()));
            }
            let outcome = self.schedule(metadata, message, Self::push).await?;
            applied = Some(push);
            Ok(Bytes::from(to_message(outcome).encode_to_vec()))
        });
        let mut response = response.await;
        if memory.rejection().is_some() {
            self.0.dependencies.metrics.rejected(NotApplied::Overloaded);
            return NotApplied::Overloaded.grpc_status().into_http();
        }
        // A response that waits needs no reserved memory.
        drop((parts, memory));
        if let Some((tenant, expires_in)) = applied
            && self.until_visible(&tenant, arrived, expires_in).await
        {
            // The age of the copy is out of date by now.
            copy_age = None;
        }
        if let Some(lag) = self.0.dependencies.generator.collection_lag() {
            let millis = lag.as_millis() as u64;
            response
                .headers_mut()
                .insert(COLLECTION_LAG_HEADER, millis.into());
        }
        if let Some(age) = copy_age.filter(|age| *age < MAX_COPY_AGE) {
            let millis = age.as_millis() as u64;
            response
                .headers_mut()
                .insert(COPY_AGE_HEADER, millis.into());
        }
        response
    }

    /// Calls [`TenantDirectory::until_visible`], if there is a directory.
    async fn until_visible(
        &self,
        tenant: &TenantId,
        arrived: Instant,
        expires_in: Duration,
    ) -> bool {
        let dependencies = &self.0.dependencies;
        match &dependencies.directory {
            Some(directory) => {
                directory
                    .until_visible(&dependencies.generator, tenant, arrived, expires_in)
                    .await
            }
            None => false,
        }
    }

    /// Rejects callers that are not nodes of the cluster.
    fn admit(&self, parts: &Parts) -> Result<(), Status> {
        let dependencies = &self.0.dependencies;
        let peer = parts.extensions.get::<Arc<PeerIdentity>>();
        let admitted = dependencies
            .authentication
            .admit(&parts.headers, peer.map(|peer| &**peer));
        admitted.map_err(|error| {
            dependencies.metrics.not_a_node();
            if let Some(suppressed) = self.0.unauthenticated.admit() {
                tracing::warn!(%error, suppressed, "rejected a call from a client that is not a node of the cluster");
            }
            error.grpc_status()
        })
    }

    /// Applies a push of the distributor in this process, with the same checks as for a push over
    /// the network. The receiver that accepted the push accounts for its memory.
    ///
    /// Cancel-safe: the push is applied completely or not at all.
    ///
    /// # Errors
    ///
    /// The status that a remote caller would get.
    pub async fn push_local(
        &self,
        metadata: PushMetadata,
        request: Bytes,
    ) -> Result<PushOutcome, Status> {
        let arrived = Instant::now();
        let (tenant, expires_in) = (metadata.tenant.clone(), metadata.expires_in);
        let outcome = self.schedule(metadata, request, Self::push).await?;
        self.until_visible(&tenant, arrived, expires_in).await;
        Ok(outcome)
    }

    /// Calls `apply`, in a job if that is costly. Its checks follow the wait for the job, in which a push can expire.
    async fn schedule<T: Send + 'static>(
        &self,
        metadata: PushMetadata,
        message: Bytes,
        apply: fn(&Self, &PushMetadata, Bytes, Instant) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let (service, tenant, bytes) = (self.clone(), metadata.tenant.clone(), message.len());
        // The runtime's clock, because tests simulate time.
        let now = || tokio::time::Instant::now().into_std();
        let apply = move || apply(&service, &metadata, message, now());
        let generator = &self.0.dependencies.generator;
        self.0.priority.wait(generator, bytes).await;
        let applied = generator.schedule_push(&tenant, bytes, apply).await;
        applied.map_err(|error| Status::unavailable(error.to_string()))?
    }

    fn push(
        &self,
        metadata: &PushMetadata,
        request: Bytes,
        now: Instant,
    ) -> Result<PushOutcome, Status> {
        let push = Push {
            tenant: metadata.tenant.clone(),
            request,
            skip_metrics: metadata.skip_metrics,
        };
        if let Some(why) = self.rejection(metadata, &push, now) {
            return self.reject(why, &push);
        }
        match self.0.dependencies.generator.apply_push(&push) {
            Ok(Ok(outcome)) => Ok(outcome),
            Err(Closed::Stopping) => self.reject(NotApplied::Stopping, &push),
            Err(Closed::TenantDeletion) => self.reject(NotApplied::TenantDeleted, &push),
            Ok(Err(error @ PushError::Malformed { .. })) => {
                Err(Status::invalid_argument(error.to_string()))
            }
            // Not marked as "not applied", because a copy is being applied.
            Ok(Err(error)) => Err(Status::unavailable(error.to_string())),
        }
    }

    /// Returns the reason why this generator must not apply a push now, if there is one.
    fn rejection(&self, metadata: &PushMetadata, push: &Push, now: Instant) -> Option<NotApplied> {
        let Inner {
            dependencies,
            ownership,
            late_pushes,
            stalls,
            ..
        } = &*self.0;
        // This comes before the other checks because every push improves the estimate of the
        // sender's clock.
        let is_expired = late_pushes.is_expired(metadata, now);
        // The earlier call of a push in doubt may still be on its way. If this one went to another generator for a
        // reason that soon ends, both would count.
        let is_in_doubt = metadata.expected_incarnation.is_some();
        if stalls.is_stalled(now, &dependencies.has_rejoined) && !is_in_doubt {
            return Some(NotApplied::Frozen);
        }
        let generator = dependencies.generator.dependencies();
        if let ClockState::Wrong { .. } = generator.clock.state() {
            // All spans would be outside the time slack. The ring shows this node as joining a
            // moment later.
            return Some(NotApplied::Leaving);
        }
        if is_expired {
            return Some(NotApplied::Expired);
        }
        // The ring can know a later incarnation of this node, after it has rejoined, while the
        // process is still the same. A number above that one is from an earlier process, whose
        // clock was ahead.
        let has_rejoined_as = |incarnation| {
            let placement = dependencies.ring.placement();
            let mut members = placement.members().iter();
            members
                .find(|member| member.id == dependencies.id)
                .is_some_and(|own| {
                    (dependencies.incarnation..=own.incarnation).contains(&incarnation)
                })
        };
        let is_ours =
            |incarnation| incarnation == dependencies.incarnation || has_rejoined_as(incarnation);
        if !metadata.expected_incarnation.is_none_or(is_ours) {
            return Some(NotApplied::Restarted);
        }
        let config = generator.overrides.for_tenant(&push.tenant);
        if metadata.needs_series && config.processors.is_empty() {
            return Some(NotApplied::NoProcessors);
        }
        if metadata.needs_series && !config.processors.iter().any(Processor::makes_series) {
            return Some(NotApplied::NoSeries);
        }
        if dependencies.generator.waits_for_memory(&push.tenant) {
            return Some(NotApplied::Overloaded);
        }
        match ownership.check(metadata.placement, push, shard_settings(&config), now) {
            Ownership::Agreed => None,
            Ownership::Disputed => {
                dependencies.metrics.not_owned.inc();
                None
            }
            Ownership::NotOwned | Ownership::NotAccepting(NotApplied::NotOwner) if is_in_doubt => {
                None
            }
            Ownership::NotOwned => Some(NotApplied::NotOwner),
            Ownership::NotAccepting(why) => Some(why),
        }
    }

    fn reject(&self, why: NotApplied, push: &Push) -> Result<PushOutcome, Status> {
        // A push that was applied must not be rejected: the distributor would have another generator count it again.
        match self.0.dependencies.generator.find_earlier_push(push) {
            Some(EarlierPush::Applied(outcome)) => Ok(outcome),
            Some(EarlierPush::BeingApplied) => {
                Err(Status::unavailable("a copy of the push is being applied"))
            }
            None => {
                self.0.dependencies.metrics.rejected(why);
                Err(why.grpc_status())
            }
        }
    }

    /// Applies or rejects each push of a batch, as if it had been sent alone. A distributor
    /// combines short pushes into one message.
    fn push_all(
        &self,
        metadata: &PushMetadata,
        message: Bytes,
        now: Instant,
    ) -> Result<cluster::PushAnswers, Status> {
        let answers = requests(message)?.into_iter().map(|request| {
            let outcome = self.push(metadata, request, now);
            push_answer(outcome.map(to_message))
        });
        Ok(cluster::PushAnswers {
            answers: answers.collect(),
        })
    }

    /// Imports waiting spans of one tenant. The response has their number.
    fn import_edges(&self, headers: &HeaderMap, half_edges: &[u8]) -> Result<Bytes, Status> {
        let tenant = TENANCY.tenant(headers);
        let tenant = tenant.map_err(|error| error.grpc_status())?;
        let outcome = self.import_edges_of_tenant(&tenant, half_edges)?;
        Ok(outcome.encode_to_vec().into())
    }

    /// Imports waiting spans of several tenants. Each tenant has its own result, as if it had been
    /// sent alone.
    async fn import_all_edges(&self, message: Bytes) -> Result<Bytes, Status> {
        let edges = cluster::Edges::decode(message);
        let edges = edges.map_err(|error| Status::unimplemented(format!("edges: {error}")))?;
        let mut answers = cluster::PushAnswers::default();
        for edges in edges.tenants {
            let tenant = TenantId::parse(&edges.tenant);
            let tenant = tenant.map_err(|error| Status::invalid_argument(error.to_string()));
            let outcome =
                tenant.and_then(|tenant| self.import_edges_of_tenant(&tenant, &edges.halves));
            answers.answers.push(push_answer(outcome));
            // A message can have a thousand tenants, so other tasks get a chance to run.
            yield_now().await;
        }
        Ok(answers.encode_to_vec().into())
    }

    fn import_edges_of_tenant(
        &self,
        tenant: &TenantId,
        half_edges: &[u8],
    ) -> Result<cluster::PushOutcome, Status> {
        let NodePushDependencies {
            generator,
            ring,
            id,
            ..
        } = &self.0.dependencies;
        let placement = ring.placement();
        let own = placement.members().iter().find(|member| member.id == *id);
        if own.is_some_and(|own| own.state != MemberState::Active) {
            return Err(NotApplied::Leaving.grpc_status());
        }
        match generator.import_edges(tenant, half_edges) {
            Ok(spans) => Ok(cluster::PushOutcome {
                spans,
                ..cluster::PushOutcome::default()
            }),
            Err(error @ ImportEdgesError::Unavailable { .. }) => {
                Err(Status::unavailable(error.to_string()))
            }
            Err(error) => Err(Status::failed_precondition(error.to_string())),
        }
    }
}

/// Returns the requests in a message as slices of it, without copying.
fn requests(message: Bytes) -> Result<Vec<Bytes>, Status> {
    let unreadable = |problem: String| Status::unimplemented(format!("pushes: {problem}"));
    let pushes = cluster::Pushes::decode(message).map_err(|error| unreadable(error.to_string()))?;
    let mut left = pushes.messages;
    let mut requests = Vec::with_capacity(pushes.lengths.len());
    for length in pushes.lengths {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > left.len() {
            return Err(unreadable(
                "messages are shorter than their lengths add up to".to_owned(),
            ));
        }
        requests.push(left.split_to(length));
    }
    match left.is_empty() {
        true => Ok(requests),
        false => Err(unreadable(
            "messages are longer than their lengths add up to".to_owned(),
        )),
    }
}

/// Returns the response for one part of a batch.
fn push_answer(outcome: Result<cluster::PushOutcome, Status>) -> cluster::PushAnswer {
    let status = match outcome {
        Ok(outcome) => {
            return cluster::PushAnswer {
                outcome: Some(outcome),
                ..cluster::PushAnswer::default()
            };
        }
        Err(status) => status,
    };
    let why = NotApplied::from_headers(status.metadata().as_ref());
    cluster::PushAnswer {
        code: status.code() as u32,
        message: status.message().to_owned(),
        not_applied: why.map_or("", <&str>::from).to_owned(),
        outcome: None,
    }
}

impl fmt::Debug for NodePushDependencies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodePushDependencies")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
