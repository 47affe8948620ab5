//! Delivers one share of a push to its generator, and retries until the outcome is known.

use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{Push, PushOutcome, next_collection_ms};
use ring::{Member, Placement};
use server::nodes::PushMetadata;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{ClusterPusherDependencies, LocalGenerator, UnroutedSpans};
use crate::generator_client::{CallOutcome, SendState};

/// The wait before the first retry of a share that is in doubt. It doubles with each retry.
const MIN_BACKOFF: Duration = Duration::from_millis(20);

/// The longest wait between two retries.
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// How long a response may still arrive after its generator was declared dead. Spans that it
/// applies without this node hearing of it are counted twice.
const FINAL_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a share with an unknown outcome waits for a generator to which there is no connection. If only the
/// path between these two nodes is broken, the ring keeps the generator as alive.
const MAX_TIME_UNREACHABLE: Duration = Duration::from_millis(1_750);

/// The time until a helper has sent spans to the tenant's home.
const HELPER_INTERVAL: Duration = Duration::from_secs(1);

/// How long a share with an unknown outcome is retried at a generator that is connected but does not
/// confirm it, over all attempts of a client.
const MAX_TIME_IN_DOUBT: Duration = Duration::from_secs(15);

/// A share on its way to the generator that owns it.
#[derive(Debug)]
pub(super) struct ShareDelivery<'a> {
    pub(super) dependencies: &'a ClusterPusherDependencies,
    pub(super) push: &'a Push,
    /// The owner as the ring knew it when the request was split.
    pub(super) owner: Member,
    /// The hash of the ring's members by which the request was split.
    pub(super) placement: u64,
    pub(super) request: Bytes,
    pub(super) spans: u64,
    /// The time between two collections of the tenant.
    pub(super) collection_interval: Duration,
    /// The tenant's home, if the owner is a helper.
    pub(super) other_home: Option<Member>,
    /// Generators that did not take these spans, by id and incarnation.
    pub(super) excluded: Vec<(Arc<str>, u64)>,
    /// When an earlier push of the same bytes sent this share to the owner, which may have applied
    /// it.
    pub(super) in_doubt_since: Option<Instant>,
    pub(super) deadline: Instant,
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
        /// Whether the owner may have applied it, and is dead or out of reach.
        is_in_doubt: bool,
    },
    /// The time is up, or the owner is overloaded.
    Failed {
        reason: String,
        /// Whether it was applied all the same, or may still be.
        is_in_doubt: bool,
    },
}

impl ShareDelivery<'_> {
    /// Returns the spans for delivery to another generator than this owner.
    pub(super) fn into_unrouted(self) -> UnroutedSpans {
        let mut excluded = self.excluded;
        excluded.push((self.owner.id, self.owner.incarnation));
        UnroutedSpans {
            request: self.request,
            excluded,
        }
    }

    /// Sends the share until its outcome is known or the time is up.
    ///
    /// Not cancel-safe: whether a dropped one was applied is unknown.
    pub(super) async fn run(&self) -> DeliveryOutcome {
        let mut is_in_doubt = self.in_doubt_since.is_some();
        let mut is_counted_again = false;
        let mut backoff = MIN_BACKOFF;
        let mut has_new_clock = false;
        // However long ago the share was sent, the owner gets a moment to confirm it.
        let start = Instant::now();
        let earliest_end = start + FINAL_RESPONSE_TIMEOUT;
        let retry_until = self
            .in_doubt_since
            .map(|since| earliest_end.max(since + MAX_TIME_IN_DOUBT));
        loop {
            let clock = self.dependencies.clients.clock_epoch();
            let reason = match self.attempt(retry_until, clock, is_in_doubt).await {
                CallOutcome::Applied(outcome) => {
                    self.record_applied();
                    return DeliveryOutcome::Applied(outcome);
                }
                CallOutcome::Rejected { reason } => return DeliveryOutcome::Rejected { reason },
                CallOutcome::Expired { .. } if !has_new_clock => {
                    // It cannot have expired, as the client still waits for it: the clock of this
                    // node or of the generator has jumped.
                    has_new_clock = true;
                    self.dependencies.clients.advance_clock_epoch(clock);
                    continue;
                }
                CallOutcome::NotApplied { reason }
                | CallOutcome::Unauthenticated { reason }
                | CallOutcome::Expired { reason }
                | CallOutcome::Unimplemented { reason } => {
                    return DeliveryOutcome::TryNextOwner {
                        reason,
                        is_in_doubt,
                    };
                }
                CallOutcome::NotSent { reason }
                    if !is_in_doubt || start.elapsed() >= MAX_TIME_UNREACHABLE =>
                {
                    return DeliveryOutcome::TryNextOwner {
                        reason,
                        is_in_doubt,
                    };
                }
                CallOutcome::Overloaded { reason } => {
                    return DeliveryOutcome::Failed {
                        reason,
                        is_in_doubt,
                    };
                }
                // An owner that cannot be reached now may still have applied an earlier attempt.
                CallOutcome::NotSent { reason } => reason,
                CallOutcome::InDoubt { reason } => {
                    is_in_doubt = true;
                    is_counted_again = !self.dependencies.deduplicate_pushes;
                    reason
                }
            };
            let time_left = self.time_left();
            tokio::select! {
                // In a fixed order, so that simulations are repeatable when both are ready.
                biased;
                _ = self.owner_lost(retry_until) => {
                    return DeliveryOutcome::TryNextOwner { reason, is_in_doubt };
                }
                () = sleep(backoff.min(time_left)) => {}
            }
            if self.time_left().is_zero() {
                return DeliveryOutcome::Failed {
                    reason,
                    is_in_doubt,
                };
            }
            if mem::take(&mut is_counted_again) {
                let metrics = &self.dependencies.metrics;
                let tenant = metrics.for_tenant(&self.push.tenant);
                tenant.possibly_duplicated(self.spans);
            }
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Records which generators would lose the spans by a crash, and for how long.
    fn record_applied(&self) {
        let (clients, now_ms) = (
            &self.dependencies.clients,
            self.dependencies.clock.unix_millis(),
        );
        let until_collection = |after: Duration| {
            let arrives_ms = now_ms + after.as_millis() as i64;
            let collected_ms =
                next_collection_ms(&self.push.tenant, self.collection_interval, arrives_ms);
            Duration::from_millis(collected_ms.abs_diff(now_ms))
        };
        let at_owner = match &self.other_home {
            Some(home) => {
                let at_home = until_collection(HELPER_INTERVAL);
                clients
                    .client(home)
                    .record_forwarded(home.incarnation, self.spans, at_home);
                HELPER_INTERVAL
            }
            None => until_collection(Duration::ZERO),
        };
        clients
            .client(&self.owner)
            .record_applied(self.owner.incarnation, self.spans, at_owner);
    }

    /// Sends the share once.
    ///
    /// If the owner is lost meanwhile, its response still has [`FINAL_RESPONSE_TIMEOUT`] to arrive:
    /// a generator that only the other nodes have lost contact with still responds.
    async fn attempt(
        &self,
        retry_until: Option<Instant>,
        clock_epoch: u64,
        is_in_doubt: bool,
    ) -> CallOutcome {
        let clients = &self.dependencies.clients;
        let metadata = PushMetadata {
            // Only this incarnation can deduplicate the share, and the ring may not know yet that
            // the owner has restarted.
            expected_incarnation: is_in_doubt.then_some(self.owner.incarnation),
            ..self.metadata(clients.remote_timeout().min(self.time_left()), clock_epoch)
        };
        if let Some(local) = self.local_generator() {
            // Lets the shares for other generators go out first: this call blocks the thread.
            yield_now().await;
            let outcome = CallOutcome::from_result(local.push(metadata, self.request.clone()));
            clients.client(&self.owner).count_push(&outcome);
            return outcome;
        }
        let client = clients.client(&self.owner);
        let send_state = Arc::new(SendState::default());
        let mut call = pin!(client.push(metadata, self.request.clone(), &send_state));
        let reason = tokio::select! {
            biased;
            outcome = &mut call => return outcome,
            reason = self.owner_lost(retry_until) => reason.to_owned(),
        };
        if send_state.cancel() {
            return CallOutcome::NotSent { reason };
        }
        let outcome = timeout(FINAL_RESPONSE_TIMEOUT, call).await;
        outcome.unwrap_or(CallOutcome::InDoubt { reason })
    }

    /// Returns the generator of this process if it is the owner.
    fn local_generator(&self) -> Option<&LocalGenerator> {
        let dependencies = self.dependencies;
        let is_owner = self.owner.id == dependencies.node_id
            && self.owner.incarnation == dependencies.incarnation;
        dependencies.local_generator.as_ref().filter(|_| is_owner)
    }

    fn metadata(&self, expires_in: Duration, clock_epoch: u64) -> PushMetadata {
        let dependencies = self.dependencies;
        PushMetadata {
            tenant: self.push.tenant.clone(),
            sender: Arc::clone(&dependencies.node_id),
            // A generator compares `sent_at` only within one incarnation of the sender, so a new
            // clock epoch looks like a restart to it.
            incarnation: dependencies.incarnation + clock_epoch,
            sent_at: Instant::now().saturating_duration_since(dependencies.started_at),
            expires_in,
            placement: self.placement,
            expected_incarnation: None,
            skip_metrics: self.push.skip_metrics,
        }
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Waits until the owner is dead or has restarted, as the ring sees it, or until `retry_until`.
    /// Returns the reason, for error messages.
    ///
    /// Cancel-safe.
    async fn owner_lost(&self, retry_until: Option<Instant>) -> &'static str {
        let ring = &self.dependencies.ring;
        let left_ring = ring.until(|placement| !is_alive(placement, &self.owner));
        let Some(retry_until) = retry_until else {
            left_ring.await;
            return "the generator has left the ring";
        };
        match timeout_at(retry_until, left_ring).await {
            Ok(()) => "the generator has left the ring",
            Err(_) => "the generator is out of reach",
        }
    }
}

/// Returns whether the same incarnation of a member is in the ring and alive.
fn is_alive(placement: &Placement, owner: &Member) -> bool {
    let members = placement.members();
    let found = members.binary_search_by(|member| member.id.cmp(&owner.id));
    let found = found.ok().and_then(|index| members.get(index));
    found.is_some_and(|member| member.is_alive && member.incarnation == owner.incarnation)
}
