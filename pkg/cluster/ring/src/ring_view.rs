//! The current placement as this node sees it, and waiting for its changes.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use model::{TenantId, Token};
use placement::{Member, Placement, Shard, ShardSettings};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// The number of tokens that are sampled to estimate the shares of members. The error is at most a
/// fiftieth of a percent.
const SAMPLES: u32 = 1 << 16;

/// The current placement as this node sees it. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct RingView {
    placement: Arc<ArcSwap<Placement>>,
    changed: watch::Sender<()>,
    /// Wakes waiting tasks in the order in which they began to wait. `changed` does not guarantee
    /// an order.
    in_order: Arc<Notify>,
}

impl RingView {
    /// Creates a view with these members.
    pub fn new(members: Vec<Member>) -> Self {
        let ring = Self::default();
        ring.update(members);
        ring
    }

    /// Replaces the members, and wakes the tasks that wait for a change.
    pub fn update(&self, members: Vec<Member>) {
        self.replace(self.placement().with(members));
    }

    /// Replaces the placement, and wakes the tasks that wait for a change. The views of a
    /// simulation can share a placement this way.
    pub fn replace(&self, placement: Placement) {
        self.placement.store(Arc::new(placement));
        self.changed.send_replace(());
        self.in_order.notify_waiters();
    }

    /// Returns the current placement.
    pub fn placement(&self) -> Arc<Placement> {
        self.placement.load_full()
    }

    /// Returns the current shard of a tenant; see [`Shard::new`].
    pub fn shard(&self, tenant: &TenantId, size: usize) -> Shard {
        Shard::new(self.placement(), tenant, size)
    }

    /// Returns the current shard of a tenant with these settings; see [`Shard::of`].
    pub fn shard_of(&self, tenant: &TenantId, settings: ShardSettings<'_>) -> Shard {
        Shard::of(self.placement(), tenant, settings)
    }

    /// Waits until the placement fulfils a condition. Tasks that wait for the same change are woken
    /// in order, so that simulations are repeatable.
    ///
    /// Cancel-safe.
    pub async fn until(&self, holds: impl Fn(&Placement) -> bool) {
        loop {
            // Created before the condition is checked, so that no later change is missed.
            let changed = self.in_order.notified();
            if holds(&self.placement()) {
                return;
            }
            changed.await;
        }
    }

    /// Waits until there are active generators, and their set has not changed for `quiet`.
    ///
    /// A node that has just joined learns of one generator after the other. Until it knows all of
    /// them, it would send traces to the wrong owners. Changes of a generator's tokens do not
    /// count.
    ///
    /// Cancel-safe.
    pub async fn until_settled(&self, quiet: Duration) {
        let mut known = Vec::new();
        loop {
            let changed = self.until(|placement| owners(placement) != known);
            if known.is_empty() {
                changed.await;
            } else if timeout(quiet, changed).await.is_err() {
                return;
            }
            known = owners(&self.placement());
        }
    }

    /// Returns a receiver that reports changes of the members.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }
}

/// Returns the ids of the generators that accept spans.
fn owners(placement: &Placement) -> Vec<Arc<str>> {
    let owners = placement.members().iter().filter(|m| m.owns_tokens());
    owners.map(|member| Arc::clone(&member.id)).collect()
}

/// Estimates the share of all traces that each member owns, from 0 to 1, in the order of
/// [`Placement::members`]. Takes some milliseconds.
pub fn shares(placement: &Placement) -> Vec<f64> {
    let mut counts = vec![0_u32; placement.members().len()];
    for sample in 0..SAMPLES {
        let owner = placement.owner(Token(sample * (u32::MAX / SAMPLES + 1)));
        let count = owner.and_then(|owner| counts.get_mut(usize::from(owner.0)));
        if let Some(count) = count {
            *count += 1;
        }
    }
    let share = |count: u32| f64::from(count) / f64::from(SAMPLES);
    counts.into_iter().map(share).collect()
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;
    use placement::{MemberState, Role};

    fn member(id: &str, token_seed: u64, state: MemberState) -> Member {
        Member {
            id: id.into(),
            incarnation: 1,
            role: Role::Generator,
            state,
            zone: "".into(),
            address: ([127, 0, 0, 1], 9095).into(),
            token_seed,
            tokens: 512,
            version: "".into(),
            is_alive: true,
        }
    }

    #[tokio::test]
    async fn tasks_that_wait_for_a_placement_are_woken_in_order() {
        let ring = RingView::new(vec![member("a", 1, MemberState::Active)]);
        let (woken, mut order) = tokio::sync::mpsc::channel(8);
        let mut tasks = tokio::task::JoinSet::new();
        for number in 1..=8 {
            let (ring, woken) = (ring.clone(), woken.clone());
            tasks.spawn(async move {
                ring.until(|placement| placement.members().is_empty()).await;
                woken.try_send(number).unwrap();
            });
        }
        tokio::task::yield_now().await;
        ring.update(vec![member("b", 1, MemberState::Active)]);
        tokio::task::yield_now().await;
        assert!(order.is_empty());
        ring.update(Vec::new());
        for number in 1..=8 {
            assert_eq!(order.recv().await, Some(number));
        }
        ring.until(|placement| placement.members().is_empty()).await;
    }

    #[tokio::test(start_paused = true)]
    async fn view_has_settled_once_no_generator_joins_or_leaves() {
        const QUIET: Duration = Duration::from_secs(1);
        let joining = member("a", 1, MemberState::Joining);
        let (a, b) = (
            member("a", 1, MemberState::Active),
            member("b", 2, MemberState::Active),
        );
        let more = Member {
            tokens: 256,
            ..b.clone()
        };
        let ring = RingView::new(vec![joining.clone()]);
        let start = Instant::now();
        let changes = async {
            for (after_ms, members) in [
                (60_000, vec![a.clone()]),
                (900, vec![a.clone(), b.clone()]),
                (900, vec![b]),
                (900, vec![more]),
            ] {
                sleep(Duration::from_millis(after_ms)).await;
                ring.update(members);
            }
        };
        let settled = async {
            ring.until_settled(QUIET).await;
            start.elapsed()
        };
        let (settled, ()) = tokio::join!(settled, changes);
        let last_change = Duration::from_millis(60_000 + 900 + 900);
        assert_eq!(settled, last_change + QUIET);
        // Without an active member, the ring is never settled.
        ring.update(vec![joining]);
        let never = timeout(60 * QUIET, ring.until_settled(QUIET)).await;
        assert!(never.is_err());
    }

    #[test]
    fn active_generators_own_the_whole_ring() {
        let ring = RingView::new(vec![
            member("a", 1, MemberState::Active),
            member("b", 2, MemberState::Leaving),
            member("c", 3, MemberState::Active),
        ]);
        let [a, b, c] = shares(&ring.placement()).try_into().unwrap();
        assert_eq!((a + c, b), (1.0, 0.0));
        assert!(a > 0.4 && c > 0.4, "{a} {c}");
        assert!(shares(&Placement::default()).is_empty());
    }
}
