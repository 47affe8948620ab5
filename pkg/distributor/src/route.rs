//! Routes a push to the generators of a cluster, each of which owns the spans of some traces.
//!
//! The request is split by trace id into one *share* for each generator. Most tenants have one generator, which
//! gets the request unchanged. The client gets its OK once every generator has applied its share.
//!
//! A share that is not applied at once is retried:
//!
//! - If it was certainly not applied, it goes to the next owner in the ring immediately.
//! - If that is in doubt, the same bytes go to the same generator again, which deduplicates them.
//!   Only when that generator is dead, or out of reach for two seconds, do they go to the next owner,
//!   and their spans are counted as possibly duplicated.
//!
//! If a part is not applied in the end, the client gets an error and sends the whole request again.
//! This distributor then continues where it stopped, or repeats its response if nothing was left to
//! do. Another distributor splits the request by the same ring into the same shares, and generators
//! deduplicate those that they have applied.

mod completed_pushes;
mod incomplete_pushes;
mod local_generator;
mod request_state;
mod share_delivery;
mod span_counts;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use model::{Clock, ClusterSeed, Push, PushError, PushOutcome, PushSpans, TraceTokens};
use otlp::WireError;
use otlp::split::{Split, SplitPlan};
use overrides::{Overrides, TenantConfig};
use ring::{Member, MemberIndex, RingView, ShardSettings, placement_hash};
use server::MemoryBudget;
use tokio::time::Instant;

use self::completed_pushes::CompletedPushes;
use self::incomplete_pushes::{IncompletePushes, ShareOutcome};
pub use self::local_generator::LocalGenerator;
use self::request_state::RequestState;
use self::share_delivery::{DeliveryOutcome, ShareDelivery};
use self::span_counts::SpanCounts;
use crate::generator_client::GeneratorClients;
use crate::metrics::DistributorMetrics;

/// The time for all attempts of one push together. It is twice the time for one attempt, and longer
/// than the ring needs to detect a dead generator. OTLP clients wait for ten seconds by default.
const PUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which generators deduplicate pushes, at least.
const DEDUPLICATION_PERIOD: Duration = Duration::from_secs(120);

/// Pushes spans to the generators that own their traces. Clones share everything.
#[derive(Clone, Debug)]
pub struct ClusterPusher(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    dependencies: ClusterPusherDependencies,
    incomplete: IncompletePushes,
    completed: CompletedPushes,
}

/// The dependencies of a [`ClusterPusher`].
#[derive(Clone, Debug)]
pub struct ClusterPusherDependencies {
    /// The view of the ring, which says which generator owns a trace.
    pub ring: RingView,
    /// The seed of the hash from trace ids to ring tokens.
    pub seed: ClusterSeed,
    /// The settings of tenants, for the number of generators that each uses.
    pub overrides: Overrides,
    /// The memory that requests in flight share.
    pub budget: MemoryBudget,
    /// The connections to generators.
    pub clients: GeneratorClients,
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

/// Spans that are not assigned to a generator yet.
#[derive(Clone, Debug)]
struct UnroutedSpans {
    request: Bytes,
    /// Generators that do not take these spans, by id and incarnation.
    excluded: Vec<(Arc<str>, u64)>,
}

impl ClusterPusher {
    /// Makes a pusher for a ring.
    pub fn new(dependencies: ClusterPusherDependencies) -> Self {
        Self(Arc::new(Inner {
            incomplete: IncompletePushes::new(dependencies.deduplicate_pushes),
            completed: CompletedPushes::new(dependencies.deduplicate_pushes),
            dependencies,
        }))
    }
}

impl PushSpans for ClusterPusher {
    async fn push(&self, push: Push) -> Result<PushOutcome, PushError> {
        let Inner {
            dependencies,
            incomplete,
            completed,
        } = &*self.0;
        let tenant = dependencies.metrics.for_tenant(&push.tenant);
        let key = completed.key(&push);
        if let Some(outcome) = key.and_then(|key| completed.outcome(key)) {
            tenant.deduplicated(outcome.spans);
            return Ok(outcome);
        }
        let router = PushRouter::new(dependencies, &push, Instant::now() + PUSH_TIMEOUT);
        let mut counts = SpanCounts::default();
        let mut deliveries = FuturesUnordered::new();
        let mut state = RequestState::new(incomplete, &push);
        let possibly_duplicated =
            router
                .start(&deliveries, &mut counts, &mut state)
                .map_err(|error| PushError::Malformed {
                    problem: error.to_string(),
                })?;
        tenant.possibly_duplicated(possibly_duplicated);
        while let Some((index, delivery, outcome)) = deliveries.next().await {
            state.record_outcome(index, &outcome);
            match outcome {
                DeliveryOutcome::Applied(outcome) => counts.add_applied(delivery.spans, outcome),
                DeliveryOutcome::Rejected { reason } => counts.add_rejected(delivery.spans, reason),
                DeliveryOutcome::Failed {
                    reason,
                    is_in_doubt,
                } => counts.add_failed(delivery.spans, reason, is_in_doubt),
                DeliveryOutcome::TryNextOwner {
                    reason,
                    is_in_doubt,
                } => {
                    if is_in_doubt {
                        tenant.possibly_duplicated(delivery.spans);
                    }
                    counts.set_reason(reason);
                    let spans = delivery.spans;
                    let unrouted = delivery.into_unrouted();
                    let routed = router.route(unrouted, &deliveries, &mut counts, &mut state);
                    if let Err(error) = routed {
                        counts.add_rejected(spans, error.to_string());
                    }
                }
            }
        }
        tenant.unowned(counts.unowned_spans());
        let result = counts.into_result();
        let applied = result.as_ref().ok();
        let is_recorded = applied.is_some_and(|outcome| completed.record(key, outcome));
        state.finish(applied.is_some(), is_recorded);
        result
    }
}

/// The deliveries in flight. Each gives its index in [`RequestState`], itself and its outcome.
type Deliveries<'a> = FuturesUnordered<BoxFuture<'a, (usize, ShareDelivery<'a>, DeliveryOutcome)>>;

/// Splits one push into shares and starts their deliveries.
struct PushRouter<'a> {
    dependencies: &'a ClusterPusherDependencies,
    push: &'a Push,
    tokens: TraceTokens,
    settings: Arc<TenantConfig>,
    deadline: Instant,
}

impl<'a> PushRouter<'a> {
    fn new(dependencies: &'a ClusterPusherDependencies, push: &'a Push, deadline: Instant) -> Self {
        Self {
            tokens: TraceTokens::new(dependencies.seed, &push.tenant),
            settings: dependencies.overrides.for_tenant(&push.tenant),
            dependencies,
            push,
            deadline,
        }
    }

    /// Starts the delivery of all spans of the push, except those that an earlier attempt of the
    /// client has delivered.
    ///
    /// Returns the number of possibly duplicated spans: those that go to another generator although
    /// the first one may have applied them.
    fn start(
        &self,
        deliveries: &Deliveries<'a>,
        counts: &mut SpanCounts,
        state: &mut RequestState<'_>,
    ) -> Result<u64, WireError> {
        let mut unrouted = UnroutedSpans {
            request: self.push.request.clone(),
            excluded: Vec::new(),
        };
        let Some(progress) = state.earlier_attempt() else {
            self.route(unrouted, deliveries, counts, state)?;
            return Ok(0);
        };
        // Splits by the shares of the earlier attempt: "owner" 0 has the spans without a known
        // outcome, and owner n + 1 has those of the earlier attempt's share n.
        let plan = SplitPlan::new(&unrouted.request, |trace_id| {
            let share = progress.share_index(trace_id);
            Some(share.map_or(0, |share| share.saturating_add(1)))
        })?;
        let Some(split) = self.split(&unrouted.request, &plan, counts, state)? else {
            return Ok(0);
        };
        let placement = self.dependencies.ring.placement();
        let hash = placement_hash(&placement);
        let mut possibly_duplicated = 0;
        for share in split.shares {
            let earlier_share = share.owner.checked_sub(1);
            let earlier_outcome = earlier_share.and_then(|index| progress.outcome(index));
            unrouted.request = share.request;
            match earlier_outcome {
                Some(ShareOutcome::Applied(outcome)) => {
                    state.add_applied(&unrouted.request, outcome);
                    counts.add_applied(share.spans, outcome.clone());
                }
                Some(ShareOutcome::InDoubt {
                    owner,
                    incarnation,
                    since,
                }) => {
                    let mut members = placement.members().iter();
                    let is_owner = |member: &&Member| {
                        member.id == *owner && member.incarnation == *incarnation && member.is_alive
                    };
                    if let Some(owner) = members.find(is_owner) {
                        if since.elapsed() >= DEDUPLICATION_PERIOD {
                            // The generator may not recognise the share any more.
                            possibly_duplicated += share.spans;
                        }
                        let mut delivery = self.delivery(owner, hash, &unrouted, share.spans);
                        delivery.in_doubt_since = Some(*since);
                        self.start_delivery(delivery, deliveries, state);
                    } else {
                        possibly_duplicated += share.spans;
                        self.route(unrouted.clone(), deliveries, counts, state)?;
                    }
                }
                None => self.route(unrouted.clone(), deliveries, counts, state)?,
            }
        }
        Ok(possibly_duplicated)
    }

    /// Splits spans by the current ring, and starts the delivery of each share.
    fn route(
        &self,
        mut unrouted: UnroutedSpans,
        deliveries: &Deliveries<'a>,
        counts: &mut SpanCounts,
        state: &mut RequestState<'_>,
    ) -> Result<(), WireError> {
        let ring = &self.dependencies.ring;
        let settings = ShardSettings {
            size: self.settings.ring_size,
            home: &self.settings.home_generator,
        };
        let shard = ring.shard_of(&self.push.tenant, settings);
        let excluded = member_indexes(shard.placement().members(), &unrouted.excluded);
        let shard = if excluded.is_empty() {
            shard
        } else {
            shard.without(&excluded)
        };
        let placement = shard.placement();
        let only = shard.only_member();
        let home = only
            .filter(|_| excluded.is_empty())
            .or_else(|| shard.homes().first().copied());
        let mut of_all = only;
        let plan = SplitPlan::new(&unrouted.request, |trace_id| {
            let owner = of_all.or_else(|| shard.owner(self.tokens.of(trace_id)));
            if shard.takes_any_span() {
                // The first trace decides for the whole request, so a retry goes to the same generator.
                of_all = owner;
            }
            owner.map(|MemberIndex(index)| index)
        })?;
        let Some(split) = self.split(&unrouted.request, &plan, counts, state)? else {
            return Ok(());
        };
        counts.add_unowned(split.unowned_spans);
        let hash = placement_hash(placement);
        for share in split.shares {
            let Some(owner) = placement.member(MemberIndex(share.owner)) else {
                continue;
            };
            unrouted.request = share.request;
            let mut delivery = self.delivery(owner, hash, &unrouted, share.spans);
            let other_home = home.filter(|home| home.0 != share.owner && owner.can_be_home);
            delivery.other_home = other_home.and_then(|home| placement.member(home)).cloned();
            self.start_delivery(delivery, deliveries, state);
        }
        Ok(())
    }

    /// Splits a request into shares. Returns `None` if there is no memory for them: each share has
    /// a copy of the resources of its spans, and these may be most of the request.
    fn split(
        &self,
        request: &Bytes,
        plan: &SplitPlan,
        counts: &mut SpanCounts,
        state: &mut RequestState<'_>,
    ) -> Result<Option<Split>, WireError> {
        // The memory accounted for a request in flight covers the request and one copy of it.
        let extra_bytes = plan.copied_bytes().saturating_sub(2 * request.len()) as u64;
        if extra_bytes > 0 {
            let budget = &self.dependencies.budget;
            let max_bytes = budget.max_extra_bytes();
            if extra_bytes > max_bytes {
                let reason = format!(
                    "resources and scopes take {extra_bytes} bytes once they are copied to each \
                     generator, but memory_limit allows only {max_bytes}"
                );
                counts.add_rejected(plan.spans(), reason);
                return Ok(None);
            }
            match budget.reserve_more(&self.push.tenant, extra_bytes) {
                Ok(hold) => state.hold_memory(hold),
                Err(overloaded) => {
                    counts.add_failed(plan.spans(), overloaded.to_string(), false);
                    return Ok(None);
                }
            }
        }
        plan.split(request).map(Some)
    }

    fn delivery(
        &self,
        owner: &Member,
        placement: u64,
        unrouted: &UnroutedSpans,
        spans: u64,
    ) -> ShareDelivery<'a> {
        ShareDelivery {
            dependencies: self.dependencies,
            push: self.push,
            owner: owner.clone(),
            placement,
            request: unrouted.request.clone(),
            spans,
            collection_interval: self.settings.registry.collection_interval,
            other_home: None,
            excluded: unrouted.excluded.clone(),
            in_doubt_since: None,
            deadline: self.deadline,
        }
    }

    fn start_delivery(
        &self,
        delivery: ShareDelivery<'a>,
        deliveries: &Deliveries<'a>,
        state: &mut RequestState<'_>,
    ) {
        let index = state.add_in_flight(&delivery);
        deliveries.push(Box::pin(async move {
            let outcome = delivery.run().await;
            (index, delivery, outcome)
        }));
    }
}

/// Returns the indexes of the members with these ids and incarnations.
fn member_indexes(members: &[Member], wanted: &[(Arc<str>, u64)]) -> Vec<MemberIndex> {
    let is_wanted = |member: &Member| {
        let mut wanted = wanted.iter();
        wanted.any(|(id, incarnation)| member.id == *id && member.incarnation == *incarnation)
    };
    (0..)
        .map(MemberIndex)
        .zip(members)
        .filter(|(_, member)| !wanted.is_empty() && is_wanted(member))
        .map(|(index, _)| index)
        .collect()
}
