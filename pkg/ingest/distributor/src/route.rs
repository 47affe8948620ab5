//! Routes a push to the generators of a cluster, each of which owns the spans of some traces.
//!
//! A push takes four steps, and the client gets its OK once generators have applied all its spans:
//!
//! 1. [`PushHistory`]: if the same bytes were applied in the last two minutes, the client has
//!    only missed the response, and gets it again.
//! 2. [`attempt`] splits the request by trace id into one *share* for each generator, by the ring.
//!    Most tenants have one generator, which gets the request unchanged. If a tenant's processors
//!    need no complete traces, the owner of the first trace gets the whole request.
//! 3. [`share_delivery`] sends each share to its generator, all at the same time.
//!    - A share that was certainly not applied goes back to step 2, for the next owner in the ring.
//!    - A share that may have been applied is *in doubt*. The same generator gets the same bytes
//!      again, and deduplicates them. Only when its process has ended, or is silent for more than a
//!      minute, does the next owner get them. Their spans are then counted as possibly duplicated.
//!    - A generator whose settings lack the tenant's processors declines its share: [`processor_search`].
//! 4. [`span_counts`] adds up the outcomes to the response.
//!
//! After an error the client sends the whole request again. [`progress`] has recorded the shares for
//! all distributors, so step 2 leaves out the applied ones, and keeps those in doubt with their generators.
//!
//! Tenants' limits are not checked here, but before, in [`limits`](crate::limits).

mod attempt;
mod processor_search;
mod progress;
mod share_delivery;
mod span_counts;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use model::{Clock, ClusterSeed, Push, PushError, PushOutcome, PushSpans};
use node_client::DEFAULT_REMOTE_TIMEOUT;
use overrides::{Overrides, TenantConfig};
use ring::{Ring, RingView};
use server::MemoryBudget;
use server::nodes::PushMetadata;
use tokio::time::Instant;
use tonic::Status;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::attempt::Attempt;
use self::progress::ProgressGuard;
use crate::generator_client::GeneratorClients;
use crate::metrics::{DistributorMetrics, TenantMetrics};
use crate::push_history::{EarlierAttempt, PushHistory, PushKey};

/// The time for all calls of one push together. The client has to get its response before its own timeout, which is
/// five seconds in a Collector and ten in SDKs.
const PUSH_TIMEOUT: Duration = Duration::from_secs(4);

/// The same time if `remote_timeout` is raised, at most.
const MAX_PUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// Pushes spans to the generators that own their traces. Clones share everything.
#[derive(Clone, Debug)]
pub struct ClusterPusher(Arc<ClusterPusherDependencies>);

/// The dependencies of a [`ClusterPusher`].
#[derive(Clone, Debug)]
pub struct ClusterPusherDependencies {
    /// The view of the ring, which says which generator owns a trace.
    pub ring: RingView,
    /// The gossip, which has digests of the generators' settings. If `None`, all have the same settings.
    pub gossip: Option<Ring>,
    /// The seed of the hash from trace ids to ring tokens.
    pub seed: ClusterSeed,
    /// The settings of tenants, for the number of generators that each uses.
    pub overrides: Overrides,
    /// The memory that requests in flight share.
    pub budget: MemoryBudget,
    /// The connections to generators.
    pub clients: GeneratorClients,
    /// The recent pushes of all distributors.
    pub history: PushHistory,
    /// The generator in this process, which is called without a connection; `None` if this process
    /// has none.
    pub local_generator: Option<LocalGenerator>,
    /// The id of this node in the ring.
    pub node_id: Arc<str>,
    /// The incarnation of this node, which changes with each start.
    pub incarnation: u64,
    /// The start of this incarnation. Generators tell the age of a push by the time since then.
    pub started_at: Instant,
    /// Whether the same bytes of a tenant within two minutes count as the same push, which is also
    /// what generators assume. If `false`, no push is remembered.
    pub deduplicate_pushes: bool,
    /// The clock by which generators collect.
    pub clock: Clock,
    /// Where pushes are counted.
    pub metrics: DistributorMetrics,
}

/// The generator in this process. Clones are the same generator.
#[derive(Clone)]
pub struct LocalGenerator(Arc<PushFn>);

type PushFn =
    dyn Fn(PushMetadata, Bytes) -> BoxFuture<'static, Result<PushOutcome, Status>> + Send + Sync;

/// A push, and what all its shares have in common.
struct PushContext<'a> {
    dependencies: &'a ClusterPusherDependencies,
    push: &'a Push,
    settings: Arc<TenantConfig>,
    metrics: Arc<TenantMetrics>,
    started_at: Instant,
    deadline: Instant,
}

impl ClusterPusher {
    /// The longest wait of a request for one CPU permit. One such wait and the calls fit into a Collector's timeout.
    pub const MAX_CPU_WAIT: Duration = Duration::from_millis(700);

    /// Makes a pusher for a ring.
    pub fn new(dependencies: ClusterPusherDependencies) -> Self {
        Self(Arc::new(dependencies))
    }
}

impl ClusterPusherDependencies {
    /// Returns the hash that tells an attempt that begins now from independent ones of the same push.
    fn origin_at(&self, now: Instant) -> u16 {
        let uptime = now.saturating_duration_since(self.started_at);
        xxh3_64_with_seed(self.node_id.as_bytes(), uptime.as_nanos() as u64) as u16
    }
}

impl PushSpans for ClusterPusher {
    async fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        let (dependencies, started_at) = (&*self.0, Instant::now());
        let metrics = dependencies.metrics.for_tenant(&push.tenant);
        let key = dependencies.deduplicate_pushes.then(|| PushKey::of(&push));
        let earlier = match key {
            Some(key) => dependencies.history.find(key).await,
            None => None,
        };
        let (earlier, origin, version) = match earlier {
            Some(EarlierAttempt::Complete(outcome)) => {
                metrics.deduplicated(outcome.spans);
                return Ok(outcome);
            }
            Some(EarlierAttempt::Incomplete {
                progress,
                origin,
                version,
                age,
            }) => (Some((progress, age)), origin, version.saturating_add(1)),
            None => (None, dependencies.origin_at(started_at), 0),
        };
        // An operator who raises the timeout of a call has clients that wait longer.
        let timeout =
            Some(dependencies.clients.remote_timeout()).filter(|it| *it > DEFAULT_REMOTE_TIMEOUT);
        let context = PushContext {
            dependencies,
            push: &push,
            settings: dependencies.overrides.for_tenant(&push.tenant),
            metrics,
            started_at,
            deadline: started_at + timeout.map_or(PUSH_TIMEOUT, |it| it.min(MAX_PUSH_TIMEOUT)),
        };
        let mut progress = ProgressGuard::new(&context, key, origin, version);
        let result = Attempt::new(&context, &mut progress).run(earlier).await;
        if progress.finish(result.as_ref().ok()) {
            dependencies.history.until_replicated().await;
        }
        result
    }
}

impl LocalGenerator {
    /// Wraps the function that handles the generator's pushes.
    ///
    /// The function has to check pushes, and report errors, as the generator does for pushes over
    /// the network. The memory of the request is accounted for already.
    pub fn new<F: Future<Output = Result<PushOutcome, Status>> + Send + 'static>(
        push: impl Fn(PushMetadata, Bytes) -> F + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(move |metadata, request| {
            Box::pin(push(metadata, request))
        }))
    }
}

impl fmt::Debug for LocalGenerator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LocalGenerator").finish_non_exhaustive()
    }
}
