//! Delivers one share of a push to its generator, and retries until the outcome is known.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lifecycle::Backoff;
use model::{PushOutcome, next_collection_ms};
use node_client::SendState;
use otlp::split::Share;
use placement::{Member, Placement};
use server::nodes::PushMetadata;
use server::recent_requests::DEDUPLICATION_PERIOD;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::{LocalGenerator, PushContext};
use crate::generator_client::{CallFailure, CallOutcome, FailureKind, GeneratorClient};

/// The wait before the first retry of a share that is in doubt. It doubles with each retry.
const MIN_BACKOFF: Duration = Duration::from_millis(20);

/// The longest wait between two retries.
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// How long a share in doubt stays with a generator that does not respond, over all attempts of a client. A generator may
/// pause for 70 s, as in the home protocol, and then needs a moment for its connections.
const MAX_SILENCE: Duration = Duration::from_secs(75);

/// The time in each attempt in which such a generator can still respond. This node may not have called it for long.
const LAST_CHANCE: Duration = Duration::from_secs(2);

/// The time until a helper has sent spans to the tenant's home.
const HELPER_INTERVAL: Duration = Duration::from_secs(1);

const HAS_LEFT: &str = "the generator has left the ring";

/// A share on its way to the generator that owns it.
pub(super) struct ShareDelivery<'a> {
    pub(super) context: &'a PushContext<'a>,
    /// The owner as the ring knew it when the request was split.
    pub(super) owner: Member,
    /// The hash of the ring's members by which the request was split.
    pub(super) placement: u64,
    pub(super) request: Bytes,
    pub(super) spans: u64,
    /// The tenant's home, if the owner is a helper.
    pub(super) other_home: Option<Member>,
    /// How long the share was in doubt before this attempt, if an earlier one has sent it to the owner.
    pub(super) earlier_doubt: Option<Duration>,
    /// Whether the owner has to decline the share if it would make no series of it.
    pub(super) needs_series: bool,
}

/// How the delivery of a share ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DeliveryOutcome {
    /// The generator has applied it.
    Applied(PushOutcome),
    /// No generator will ever take it.
    Rejected { reason: String },
    /// The owner does not take it, and the next one has to.
    TryNextOwner {
        reason: String,
        /// Whether the owner may have applied it, and has ended or stays silent.
        is_in_doubt: bool,
    },
    /// The owner has not applied it, because it would make no series of it.
    Declined { reason: String, stores_spans: bool },
    /// The time is up, or the owner is overloaded.
    Failed {
        reason: String,
        /// Whether it was applied all the same, or may still be.
        is_in_doubt: bool,
    },
}

impl<'a> ShareDelivery<'a> {
    /// Makes the delivery of a share that was not sent before, to the tenant's home.
    pub(super) fn new(
        context: &'a PushContext<'a>,
        owner: &Member,
        placement: u64,
        share: Share,
    ) -> Self {
        Self {
            context,
            owner: owner.clone(),
            placement,
            request: share.request,
            spans: share.spans,
            other_home: None,
            earlier_doubt: None,
            needs_series: false,
        }
    }

    /// Returns whether the share would wait for too long behind other pushes to its owner.
    pub(super) fn is_owner_too_busy(&self) -> bool {
        let client = self.context.dependencies.clients.client(&self.owner);
        client.is_too_busy(&self.context.push.tenant, self.request.len())
    }

    /// Sends the share until its outcome is known or the time is up.
    ///
    /// Not cancel-safe: whether a dropped one was applied is unknown.
    pub(super) async fn run(&self) -> DeliveryOutcome {
        let dependencies = self.context.dependencies;
        let mut is_in_doubt = self.earlier_doubt.is_some();
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let mut has_new_clock = false;
        let mut last_reason = None;
        while !self.time_left().is_zero() {
            // The owner may have another address by now. It knows best whether it is still the same process.
            let current = is_in_doubt.then(|| self.current_owner());
            let Some(owner) = current.as_ref().map_or(Some(&self.owner), Option::as_ref) else {
                let reason = HAS_LEFT.to_owned();
                return DeliveryOutcome::TryNextOwner {
                    reason,
                    is_in_doubt,
                };
            };
            let client = dependencies.clients.client(owner);
            let clock = dependencies.clients.clock_epoch();
            let CallFailure { kind, reason } = match self.call(&client, clock, is_in_doubt).await {
                Ok(outcome) => {
                    self.record_applied();
                    // The owner may have forgotten the earlier call.
                    if self.earlier_doubt >= Some(DEDUPLICATION_PERIOD) {
                        self.context.metrics.possibly_duplicated(self.spans);
                    }
                    return DeliveryOutcome::Applied(outcome);
                }
                Err(failure) => failure,
            };
            match kind {
                FailureKind::InDoubt => is_in_doubt = true,
                FailureKind::Expired if !has_new_clock => {
                    // It cannot have expired, as the client still waits for it: the clock of this
                    // node or of the generator has jumped.
                    has_new_clock = true;
                    dependencies.clients.advance_clock_epoch(clock);
                    continue;
                }
                // These say nothing about the earlier call.
                FailureKind::NotSent | FailureKind::Expired if is_in_doubt => {}
                FailureKind::Declined { stores_spans } if self.needs_series => {
                    if is_in_doubt {
                        self.context.metrics.possibly_duplicated(self.spans);
                    }
                    return DeliveryOutcome::Declined {
                        reason,
                        stores_spans,
                    };
                }
                FailureKind::NotSent
                | FailureKind::ConnectionRefused
                | FailureKind::Declined { .. }
                | FailureKind::NotApplied
                | FailureKind::Unauthenticated
                | FailureKind::Expired => {
                    return DeliveryOutcome::TryNextOwner {
                        reason,
                        is_in_doubt,
                    };
                }
                FailureKind::Overloaded => {
                    return DeliveryOutcome::Failed {
                        reason,
                        is_in_doubt,
                    };
                }
                FailureKind::Rejected => return DeliveryOutcome::Rejected { reason },
            }
            let elapsed = self.context.started_at.elapsed();
            let doubt = self.earlier_doubt.unwrap_or_default() + elapsed;
            // After a longer wait, any generator could discard the spans as too old.
            let max_silence = MAX_SILENCE.min(self.context.settings.ingestion_time_range_slack / 2);
            if elapsed >= LAST_CHANCE && doubt.min(client.silence()) >= max_silence {
                return DeliveryOutcome::TryNextOwner {
                    reason,
                    is_in_doubt,
                };
            }
            // Without deduplication, even a retry at the same generator can count the spans twice.
            if kind == FailureKind::InDoubt && !dependencies.deduplicate_pushes {
                self.context.metrics.possibly_duplicated(self.spans);
            }
            sleep(backoff.next_delay().min(self.time_left())).await;
            last_reason = Some(reason);
        }
        let cause = last_reason.map_or(String::new(), |reason| format!(": {reason}"));
        DeliveryOutcome::Failed {
            reason: format!("a generator does not respond in time{cause}"),
            is_in_doubt,
        }
    }

    /// Logs why the owner has not applied the share, and what becomes of its spans.
    pub(super) fn log_failure(&self, outcome: &DeliveryOutcome) {
        let (reason, is_in_doubt, next) = match outcome {
            DeliveryOutcome::Applied(_) => return,
            DeliveryOutcome::Rejected { reason } => (reason, false, "reject"),
            DeliveryOutcome::Declined { reason, .. } => (reason, false, "other generator"),
            DeliveryOutcome::TryNextOwner {
                reason,
                is_in_doubt,
            } => (reason, *is_in_doubt, "other generator"),
            DeliveryOutcome::Failed {
                reason,
                is_in_doubt,
            } => (reason, *is_in_doubt, "retry by the client"),
        };
        tracing::debug!(
            tenant = %self.context.push.tenant,
            generator = &*self.owner.id,
            spans = self.spans,
            reason,
            is_in_doubt,
            next,
            "a generator did not take its share of a push"
        );
    }

    /// Records which generators would lose the spans by a crash, and for how long.
    fn record_applied(&self) {
        let PushContext {
            dependencies,
            push,
            settings,
            ..
        } = self.context;
        let now_ms = dependencies.clock.unix_millis();
        let until_collection = |after: Duration| {
            let interval = settings.collection_interval;
            let arrives_ms = now_ms + after.as_millis() as i64;
            let collected_ms = next_collection_ms(&push.tenant, interval, arrives_ms);
            Duration::from_millis(collected_ms.abs_diff(now_ms))
        };
        let at_owner = match &self.other_home {
            Some(home) => {
                let client = dependencies.clients.client(home);
                // The ring may not know yet that the home has crashed. The helper keeps the spans for the next one.
                if !client.has_just_begun_to_refuse() {
                    let at_home = until_collection(HELPER_INTERVAL);
                    client.metrics.record_forwarded(
                        home.incarnation,
                        &push.tenant,
                        self.spans,
                        at_home,
                    );
                }
                HELPER_INTERVAL
            }
            None => until_collection(Duration::ZERO),
        };
        let metrics = &dependencies.clients.client(&self.owner).metrics;
        metrics.record_applied(self.owner.incarnation, &push.tenant, self.spans, at_owner);
    }

    /// Sends the share once.
    async fn call(
        &self,
        client: &Arc<GeneratorClient>,
        clock_epoch: u64,
        is_in_doubt: bool,
    ) -> CallOutcome {
        let metadata = self.metadata(clock_epoch, is_in_doubt);
        if let Some(LocalGenerator(push)) = self.local_generator() {
            // Lets the shares for other generators go out first: this call blocks the thread.
            yield_now().await;
            let outcome = push(metadata, self.request.clone())
                .await
                .map_err(CallFailure::from);
            client.metrics.count_push(&outcome);
            return outcome;
        }
        let send_state = Arc::new(SendState::default());
        let mut call = pin!(client.push(metadata, self.request.clone(), &send_state));
        let ring = &self.context.dependencies.ring;
        tokio::select! {
            // In a fixed order, so that simulations are repeatable when both are ready.
            biased;
            outcome = &mut call => return outcome,
            () = ring.until(|placement| !self.is_owner_alive(placement)), if !is_in_doubt => {}
        }
        // A push that is canceled before it is sent can go to the next owner without being counted
        // twice.
        if send_state.cancel() {
            return Err(FailureKind::NotSent.because(HAS_LEFT));
        }
        call.await
    }

    /// Returns the generator of this process if it is the owner.
    fn local_generator(&self) -> Option<&LocalGenerator> {
        let dependencies = self.context.dependencies;
        let is_owner = self.owner.id == dependencies.node_id
            && self.owner.incarnation == dependencies.incarnation;
        dependencies.local_generator.as_ref().filter(|_| is_owner)
    }

    fn metadata(&self, clock_epoch: u64, is_in_doubt: bool) -> PushMetadata {
        let dependencies = self.context.dependencies;
        PushMetadata {
            tenant: self.context.push.tenant.clone(),
            sender: Arc::clone(&dependencies.node_id),
            // A generator compares `sent_at` only within one incarnation of the sender, so a new
            // clock epoch looks like a restart to it.
            incarnation: dependencies.incarnation + clock_epoch,
            sent_at: Instant::now().saturating_duration_since(dependencies.started_at),
            expires_in: dependencies.clients.remote_timeout().min(self.time_left()),
            placement: self.placement,
            // Only this incarnation can deduplicate the share, and the ring may not know yet that
            // the owner has restarted.
            expected_incarnation: is_in_doubt.then_some(self.owner.incarnation),
            skip_metrics: self.context.push.skip_metrics,
            needs_series: self.needs_series,
        }
    }

    fn time_left(&self) -> Duration {
        self.context
            .deadline
            .saturating_duration_since(Instant::now())
    }

    /// Returns the generator that has the owner's id now, alive or not.
    fn current_owner(&self) -> Option<Member> {
        let placement = self.context.dependencies.ring.placement();
        placement
            .member(placement.index_of(&self.owner.id)?)
            .cloned()
    }

    fn is_owner_alive(&self, placement: &Placement) -> bool {
        let member = (placement.index_of(&self.owner.id)).and_then(|index| placement.member(index));
        member.is_some_and(|it| it.is_alive && it.incarnation == self.owner.incarnation)
    }
}
