//! One attempt of a client to push a request: splits it into shares, and waits for all of them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use model::{PushError, PushOutcome, TraceTokens};
use otlp::WireError;
use otlp::split::{Share, Split, SplitPlan};
use placement::{Member, MemberIndex, Placement, ShardSettings, placement_hash};
use server::MemoryReservation;
use telemetry::Expected as _;
use tokio::time::timeout_at;

use super::PushContext;
use super::processor_search::ProcessorSearch;
use super::progress::{ProgressGuard, SentShare, share_numbers};
use super::share_delivery::{DeliveryOutcome, ShareDelivery};
use super::span_counts::SpanCounts;
use crate::generator_client::{TOO_BUSY, from_message};
use crate::push_history::Progress;

/// The time after which other distributors learn of an attempt that still runs. Its client may give up without this node
/// noticing. Until then, they would choose the same generators, because none counts as silent yet.
const SLOW_ATTEMPT: Duration = Duration::from_millis(1_200);

/// The state of one attempt.
pub(super) struct Attempt<'a, 'p> {
    context: &'a PushContext<'a>,
    progress: &'a mut ProgressGuard<'p>,
    in_flight: FuturesUnordered<BoxFuture<'a, Finished<'a>>>,
    counts: SpanCounts,
    search: ProcessorSearch,
    /// The memory that copied resources and scopes of shares take of the budget.
    memory: Vec<MemoryReservation>,
}

/// A delivery that has ended.
struct Finished<'a> {
    delivery: ShareDelivery<'a>,
    /// The index of its share in the [`ProgressGuard`].
    index: usize,
    /// The generators that did not take its spans before.
    excluded: Vec<Member>,
    outcome: DeliveryOutcome,
}

impl<'a, 'p> Attempt<'a, 'p> {
    pub(super) fn new(context: &'a PushContext<'a>, progress: &'a mut ProgressGuard<'p>) -> Self {
        Self {
            context,
            progress,
            in_flight: FuturesUnordered::new(),
            counts: SpanCounts::default(),
            search: ProcessorSearch::new(context.dependencies.gossip.as_ref()),
            memory: Vec::new(),
        }
    }

    /// Delivers all spans that no earlier attempt has delivered, and returns the response.
    ///
    /// `earlier` has the progress of the last attempt, and its age.
    /// If this is dropped, `progress` has the shares that generators may have applied.
    pub(super) async fn run(
        mut self,
        earlier: Option<(Arc<Progress>, Duration)>,
    ) -> Result<PushOutcome, PushError> {
        let context = self.context;
        let started = match earlier.filter(|(progress, _)| !progress.shares.is_empty()) {
            None => self.begin().map(|()| 0),
            Some((progress, age)) => self.resume(&progress, age),
        };
        let possibly_duplicated = started.map_err(|error| PushError::Malformed {
            problem: error.to_string(),
        })?;
        context.metrics.possibly_duplicated(possibly_duplicated);
        let slow_at = context.started_at + SLOW_ATTEMPT;
        while let Ok(Some(finished)) = timeout_at(slow_at, self.in_flight.next()).await {
            self.record(finished);
        }
        if !self.in_flight.is_empty() && context.dependencies.history.is_shared() {
            self.progress.save();
        }
        while let Some(finished) = self.in_flight.next().await {
            self.record(finished);
        }
        context.metrics.unowned(self.counts.unowned);
        self.counts.into_result()
    }

    /// Starts all shares of a new push, or none if a generator is too busy. Otherwise busy generators would apply parts of
    /// many requests, and complete few.
    fn begin(&mut self) -> Result<(), WireError> {
        let deliveries = self.plan(&self.context.push.request, &[])?;
        let is_too_busy = deliveries.iter().any(ShareDelivery::is_owner_too_busy);
        for delivery in deliveries {
            match is_too_busy {
                true => self
                    .counts
                    .add_failed(delivery.spans, TOO_BUSY.to_owned(), false),
                false => self.start(delivery, &[]),
            }
        }
        Ok(())
    }

    /// Starts the delivery of spans that no generator has.
    fn route(&mut self, request: &Bytes, excluded: &[Member]) -> Result<(), WireError> {
        for delivery in self.plan(request, excluded)? {
            self.start(delivery, excluded);
        }
        Ok(())
    }

    /// Splits spans among their owners in the current ring, except for `excluded` generators.
    fn plan(
        &mut self,
        request: &Bytes,
        excluded: &[Member],
    ) -> Result<Vec<ShareDelivery<'a>>, WireError> {
        let context = self.context;
        let (tenant, dependencies) = (&context.push.tenant, context.dependencies);
        let settings = ShardSettings {
            size: context.settings.ring_size,
            home: &context.settings.home_generator,
        };
        let mut shard = dependencies.ring.shard_of(tenant, settings);
        let declined = indexes_in(shard.placement(), self.search.skipped());
        let mut skipped = indexes_in(shard.placement(), excluded.iter());
        skipped.extend(&declined);
        if !skipped.is_empty() {
            shard = shard.without(&skipped);
        }
        let tokens = TraceTokens::new(dependencies.seed, tenant);
        let mut owner_of_all = shard.only_member();
        let home = owner_of_all.filter(|_| skipped.is_empty()).or_else(|| {
            shard
                .homes()
                .into_iter()
                .find(|home| !declined.contains(home))
        });
        let plan = SplitPlan::new(request, |trace_id| {
            let owner = owner_of_all.or_else(|| shard.owner(tokens.of(trace_id)));
            if shard.takes_any_span() {
                // The first trace decides for the whole request, so a retry goes to the same generator.
                owner_of_all = owner;
            }
            owner.map(|MemberIndex(index)| index)
        })?;
        let Some(split) = self.split(request, &plan)? else {
            return Ok(Vec::new());
        };
        self.counts.unowned += split.unowned_spans;
        let placement = shard.placement();
        let hash = placement_hash(placement);
        let delivery = |share: Share| {
            let owner = placement.member(MemberIndex(share.owner)).expected()?;
            let other_home = home.filter(|home| home.0 != share.owner);
            Some(ShareDelivery {
                other_home: other_home.and_then(|home| placement.member(home)).cloned(),
                ..ShareDelivery::new(context, owner, hash, share)
            })
        };
        Ok(split.shares.into_iter().filter_map(delivery).collect())
    }

    /// Continues where an earlier attempt has stopped.
    ///
    /// Returns the number of possibly duplicated spans: those that are sent again although a
    /// generator may have applied them, and will not be deduplicated.
    fn resume(&mut self, earlier: &Progress, age: Duration) -> Result<u64, WireError> {
        let context = self.context;
        // Splits by the shares of the earlier attempt: "owner" 0 has the spans without a known
        // outcome, and owner n + 1 has those of the earlier attempt's share n.
        let mut numbers = share_numbers(earlier);
        let plan = SplitPlan::new(&context.push.request, |_| numbers.next())?;
        let Some(split) = self.split(&context.push.request, &plan)? else {
            return Ok(0);
        };
        let placement = context.dependencies.ring.placement();
        let hash = placement_hash(&placement);
        let mut possibly_duplicated = 0;
        for share in split.shares {
            let index = usize::from(share.owner).checked_sub(1);
            let Some(sent) = index.and_then(|index| earlier.shares.get(index)) else {
                self.route(&share.request, &[])?;
                continue;
            };
            let earlier_age = age + Duration::from_millis(sent.age_ms.into());
            let owner = placement.index_of(&sent.generator);
            if let Some(outcome) = sent.outcome.clone().map(from_message) {
                self.counts.add_applied(share.spans, &outcome);
                // This attempt's record replaces the earlier one, so it needs the applied shares too.
                self.progress.add(SentShare {
                    request: share.request,
                    spans: share.spans,
                    generator: sent.generator.as_str().into(),
                    incarnation: sent.incarnation,
                    earlier_age,
                    outcome: Some(outcome),
                });
            } else if let Some(owner) = owner.and_then(|owner| placement.member(owner)) {
                let mut delivery = ShareDelivery::new(context, owner, hash, share);
                delivery.owner.incarnation = sent.incarnation;
                delivery.earlier_doubt = Some(earlier_age);
                self.start(delivery, &[]);
            } else {
                possibly_duplicated += share.spans;
                self.route(&share.request, &[])?;
            }
        }
        Ok(possibly_duplicated)
    }

    /// Splits a request into shares. Returns `None` if there is no memory for them: each share has
    /// a copy of the resources of its spans, and these may be most of the request.
    fn split(&mut self, request: &Bytes, plan: &SplitPlan) -> Result<Option<Split>, WireError> {
        // The memory accounted for a request in flight covers the request and one copy of it.
        let extra_bytes = plan.copied_bytes().saturating_sub(2 * request.len()) as u64;
        if extra_bytes > 0 {
            let budget = &self.context.dependencies.budget;
            let max_bytes = budget.max_extra_bytes();
            if extra_bytes > max_bytes {
                let reason = format!(
                    "resources and scopes take {extra_bytes} bytes once they are copied to each \
                     generator, but memory_limit allows only {max_bytes}"
                );
                self.counts.add_rejected(plan.spans(), reason);
                return Ok(None);
            }
            match budget.reserve_more(&self.context.push.tenant, extra_bytes) {
                Ok(reservation) => self.memory.push(reservation),
                Err(overloaded) => {
                    self.counts
                        .add_failed(plan.spans(), overloaded.to_string(), false);
                    return Ok(None);
                }
            }
        }
        plan.split(request).map(Some)
    }

    /// Starts a delivery. Its share is in doubt until it ends.
    fn start(&mut self, mut delivery: ShareDelivery<'a>, excluded: &[Member]) {
        delivery.needs_series = self.search.may_decline(&delivery.owner);
        // The share is recorded before it is sent, because the client can disconnect at any await.
        let index = self.progress.add(SentShare {
            request: delivery.request.clone(),
            spans: delivery.spans,
            generator: Arc::clone(&delivery.owner.id),
            incarnation: delivery.owner.incarnation,
            earlier_age: delivery.earlier_doubt.unwrap_or_default(),
            outcome: None,
        });
        let excluded = excluded.to_vec();
        self.in_flight.push(Box::pin(async move {
            Finished {
                outcome: delivery.run().await,
                delivery,
                index,
                excluded,
            }
        }));
    }

    /// Records how a delivery has ended, and routes its spans again if they need another owner.
    fn record(&mut self, finished: Finished<'a>) {
        let (index, spans) = (finished.index, finished.delivery.spans);
        finished.delivery.log_failure(&finished.outcome);
        match finished.outcome {
            DeliveryOutcome::Applied(outcome) => {
                self.counts.add_applied(spans, &outcome);
                self.progress.update(index, Some(outcome));
                if let Some(declined) = self.search.skipped().next() {
                    let client = self.context.dependencies.clients.client(declined);
                    client
                        .metrics
                        .log_missing_processors(&self.context.push.tenant);
                }
            }
            DeliveryOutcome::Declined {
                reason,
                stores_spans,
            } => {
                self.counts.last_reason = reason;
                self.progress.update(index, None);
                self.search
                    .record_decline(&finished.delivery.owner, stores_spans);
                if let Err(error) = self.route(&finished.delivery.request, &finished.excluded) {
                    self.counts.add_rejected(spans, error.to_string());
                }
            }
            DeliveryOutcome::Rejected { reason } => {
                self.counts.add_rejected(spans, reason);
                self.progress.update(index, None);
            }
            DeliveryOutcome::Failed {
                reason,
                is_in_doubt,
            } => {
                self.counts.add_failed(spans, reason, is_in_doubt);
                // A share in doubt stays recorded, so the client's retry goes to the generator that can
                // deduplicate it.
                if !is_in_doubt {
                    self.progress.update(index, None);
                }
            }
            DeliveryOutcome::TryNextOwner {
                reason,
                is_in_doubt,
            } => {
                self.counts.last_reason = reason;
                self.progress.update(index, None);
                if is_in_doubt {
                    self.context.metrics.possibly_duplicated(spans);
                }
                let mut excluded = finished.excluded;
                excluded.push(finished.delivery.owner);
                if let Err(error) = self.route(&finished.delivery.request, &excluded) {
                    self.counts.add_rejected(spans, error.to_string());
                }
            }
        }
    }
}

/// Returns the indexes of those of `members` that are in a placement and have not restarted.
fn indexes_in<'a>(
    placement: &Placement,
    members: impl Iterator<Item = &'a Member>,
) -> Vec<MemberIndex> {
    let index_of = |member: &Member| {
        let index = placement.index_of(&member.id)?;
        (placement.member(index)?.incarnation == member.incarnation).then_some(index)
    };
    members.filter_map(index_of).collect()
}
