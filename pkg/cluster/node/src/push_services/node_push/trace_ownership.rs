//! Checks whether the traces of a push belong to this generator.
//!
//! The distributor sends a hash of the placement by which it split the spans. If this generator has
//! the same placement, the split is correct and no span has to be checked. If not, one of the two
//! is outdated, and it is unknown which one.
//!
//! A span counted by its second owner costs at most half an edge, but a span rejected by all
//! generators is lost. So in doubt the push is accepted: always until this generator's own view has
//! been stable for [`STABLE_AFTER`], and after that if this generator is among the first
//! [`NEAR_OWNERS`] owners of each trace, that is, it would own the trace if one or two others were
//! gone. Only pushes of a distributor with another seed or a very old ring are rejected.

use std::sync::Arc;
use std::time::{Duration, Instant};

use model::{ClusterSeed, Push, TraceTokens};
use otlp::{Request, Span};
use parking_lot::Mutex;
use placement::{MemberIndex, MemberState, Placement, Shard, ShardSettings, placement_hash};
use ring::RingView;
use server::nodes::NotApplied;

use super::NodePushDependencies;

/// How long this generator's view has to be stable before a distributor with another view is
/// considered wrong. It is several times the time that gossip needs to reach all nodes.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// The number of first owners of a trace that accept it from a distributor with another view of the
/// ring.
const NEAR_OWNERS: usize = 3;

#[derive(Debug)]
pub(super) struct OwnershipCheck {
    ring: RingView,
    id: Arc<str>,
    seed: ClusterSeed,
    view: Mutex<View>,
}

/// A hash of this generator's placement, and the time since which it has been the same.
#[derive(Clone, Copy, Debug)]
struct View {
    placement: u64,
    since: Instant,
}

/// The result of an ownership check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ownership {
    /// Both nodes have the same placement.
    Agreed,
    /// The placements differ, but the traces may belong to this generator.
    Disputed,
    /// The traces belong to another generator.
    NotOwned,
    /// This generator currently accepts no pushes.
    NotAccepting(NotApplied),
}

impl OwnershipCheck {
    pub(super) fn new(dependencies: &NodePushDependencies, now: Instant) -> Self {
        Self {
            ring: dependencies.ring.clone(),
            id: Arc::clone(&dependencies.id),
            seed: dependencies.seed,
            view: Mutex::new(View {
                placement: 0,
                since: now,
            }),
        }
    }

    /// Checks a push that was split by the placement with the hash `placement_of_sender`.
    pub(super) fn check(
        &self,
        placement_of_sender: u64,
        push: &Push,
        settings: ShardSettings<'_>,
        now: Instant,
    ) -> Ownership {
        let placement = self.ring.placement();
        let own = placement
            .members()
            .iter()
            .zip(0_u16..)
            .find(|(member, _)| member.id == self.id);
        match own.map(|(member, _)| member.state) {
            Some(MemberState::Leaving | MemberState::ReadOnly | MemberState::Unknown) => {
                return Ownership::NotAccepting(NotApplied::Leaving);
            }
            Some(MemberState::Joining) => return Ownership::NotAccepting(NotApplied::NotOwner),
            // A node that does not see itself has not received the ring yet.
            Some(MemberState::Active) | None => {}
        }
        let hash = placement_hash(&placement);
        let stable = self.stable_for(hash, now);
        if hash == placement_of_sender {
            return Ownership::Agreed;
        }
        let Some((_, index)) = own.filter(|_| stable >= STABLE_AFTER) else {
            return Ownership::Disputed;
        };
        let index = MemberIndex(index);
        // Nodes of different versions disagree on an automatic size, and any generator can help.
        if settings.size.is_none() || self.is_near(placement, index, push, settings) {
            Ownership::Disputed
        } else {
            Ownership::NotOwned
        }
    }

    /// Records the hash of this generator's placement, and returns how long it has been the same.
    /// The result is too short if no push has asked for a while. Then one more push is accepted in
    /// doubt.
    fn stable_for(&self, placement: u64, now: Instant) -> Duration {
        let mut view = self.view.lock();
        if view.placement != placement {
            *view = View {
                placement,
                since: now,
            };
        }
        now.saturating_duration_since(view.since)
    }

    /// Returns whether this generator is among the first owners of every trace in a push.
    fn is_near(
        &self,
        placement: Arc<Placement>,
        own: MemberIndex,
        push: &Push,
        settings: ShardSettings<'_>,
    ) -> bool {
        let shard = Shard::of(placement, &push.tenant, settings);
        let tokens = TraceTokens::new(self.seed, &push.tenant);
        let mut passed = Vec::with_capacity(NEAR_OWNERS);
        let is_ours = |trace_id: &[u8]| {
            let token = tokens.of(trace_id);
            passed.clear();
            while passed.len() < NEAR_OWNERS {
                match shard.next_owner(token, &passed) {
                    Some(owner) if owner == own => return true,
                    Some(owner) => passed.push(owner),
                    None => return false,
                }
            }
            false
        };
        shard.takes_any_span() || every_trace(&push.request, is_ours)
    }
}

/// Returns whether `holds` is true for the trace id of every span. Spans that cannot be parsed are
/// skipped, because applying the push discards them.
fn every_trace(request: &[u8], mut holds: impl FnMut(&[u8]) -> bool) -> bool {
    let resources = Request::new(request).resource_spans().flatten();
    let mut spans = resources
        .flat_map(|resource| resource.scope_spans().flatten())
        .flat_map(|scope| scope.spans().flatten());
    spans.all(|span| {
        let span = Span::parse(span).ok();
        span.is_none_or(|span| holds(span.trace_id))
    })
}
