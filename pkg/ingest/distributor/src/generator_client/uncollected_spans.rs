//! Estimates the number of spans that are lost when a generator crashes.
//!
//! A generator counts spans in memory and turns them into samples once per collection interval. If
//! it crashes, the spans since the last collection of each tenant are lost. Distributors know when
//! collections are due, but drop spans from the estimate only when a response confirms that they are complete.

use std::collections::BTreeMap;
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;
use placement::{Member, MemberState};
use server::nodes::MAX_COPY_AGE;
use tokio::time::Instant;

/// The longest time until the ring detects a crashed generator.
pub(super) const FAILURE_DETECTION_TIME: Duration = Duration::from_secs(10);

/// How long overdue spans wait for a confirmation from a generator that was on time. A distributor that no longer
/// calls it gets none. A throttled generator collects all tenants within this time.
const CONFIRMATION_TIME: Duration = Duration::from_secs(300);

/// The resolution of the times at which spans are collected, in milliseconds.
const TICK_MS: u128 = 100;

/// The most ticks with overdue spans. Older ones are merged, which can only raise the estimate.
const MAX_OVERDUE_TICKS: usize = 1_024;

/// The spans that one generator has applied and may not have collected yet.
#[derive(Debug)]
pub(super) struct UncollectedSpans {
    created_at: Instant,
    current: Mutex<Incarnation>,
}

/// The spans of one incarnation: one run of the generator's process, from start to exit.
#[derive(Debug, Default)]
struct Incarnation {
    number: u64,
    /// Whether it shuts down gracefully, which collects all spans.
    is_leaving: bool,
    /// The number of spans by the tick at which they will be collected, and by tenant.
    spans: BTreeMap<(u64, TenantId), u64>,
    /// The number of spans by the tick at which they were due, until the generator confirms that.
    overdue: BTreeMap<u64, u64>,
    /// The time up to which it has confirmed its collections. Version 0.2.0 confirms none.
    collected_until: Option<Duration>,
    /// Whether its last response has reported a long lag.
    is_behind: bool,
}

impl UncollectedSpans {
    pub(super) fn new() -> Self {
        Self {
            created_at: Instant::now(),
            current: Mutex::default(),
        }
    }

    /// Records spans that an incarnation has applied, and the time until it collects them. Returns how many
    /// spans an earlier incarnation may have lost.
    pub(super) fn record_applied(
        &self,
        incarnation: u64,
        tenant: &TenantId,
        spans: u64,
        until_collected: Duration,
    ) -> u64 {
        let lost = self.record_forwarded(incarnation, tenant, spans, until_collected);
        let mut current = self.current.lock();
        if current.number == incarnation {
            // A generator that reports no lag is at least alive, so it has probably collected what was due.
            let until = current.collected_until.map_or(u64::MAX, tick);
            while let Some(due) = current.overdue.first_entry()
                && *due.key() < until
            {
                due.remove();
            }
        }
        lost
    }

    /// Does the same for spans that another generator has applied and will send to this one.
    pub(super) fn record_forwarded(
        &self,
        incarnation: u64,
        tenant: &TenantId,
        spans: u64,
        until_collected: Duration,
    ) -> u64 {
        let now = self.created_at.elapsed();
        let mut current = self.current.lock();
        let lost = current.replace_if_newer(incarnation);
        if current.number == incarnation && !current.is_leaving {
            current.mark_overdue(now);
            *current
                .spans
                .entry((tick(now + until_collected + MAX_COPY_AGE), tenant.clone()))
                .or_default() += spans;
        }
        lost
    }

    /// Records the lag in a response. It takes effect with the next applied spans, which show whether it is from
    /// another incarnation.
    pub(super) fn record_lag(&self, lag: Duration) {
        let mut current = self.current.lock();
        current.is_behind = lag >= FAILURE_DETECTION_TIME;
        current.collected_until = Some(self.created_at.elapsed().saturating_sub(lag));
    }

    /// Removes the spans of a tenant that are in a copy of this age.
    pub(super) fn record_copy(&self, tenant: &TenantId, age: Duration) {
        let now = self.created_at.elapsed();
        let mut current = self.current.lock();
        for due in tick(now)..=tick((now + MAX_COPY_AGE).saturating_sub(age)) {
            current.spans.remove(&(due, tenant.clone()));
        }
    }

    /// Records the generator's state in the ring. Returns how many spans it may have lost.
    pub(super) fn observe_member(&self, member: Option<&Member>) -> u64 {
        let mut current = self.current.lock();
        current.mark_overdue(self.created_at.elapsed());
        let mut lost = member.map_or(0, |member| current.replace_if_newer(member.incarnation));
        current.is_leaving = member.is_none_or(|member| member.state == MemberState::Leaving);
        if current.is_leaving {
            current.spans.clear();
            current.overdue.clear();
        }
        if member.is_some_and(|member| !member.is_alive) {
            lost += current.take_lost();
        }
        lost
    }
}

impl Incarnation {
    /// Starts again with a newer incarnation. Returns how many spans the current one has lost.
    fn replace_if_newer(&mut self, number: u64) -> u64 {
        if number <= self.number {
            return 0;
        }
        let lost = self.take_lost();
        *self = Self {
            number,
            ..Self::default()
        };
        lost
    }

    /// Removes all spans, and returns their number.
    fn take_lost(&mut self) -> u64 {
        let overdue = std::mem::take(&mut self.overdue).into_values();
        overdue
            .chain(std::mem::take(&mut self.spans).into_values())
            .sum()
    }

    fn mark_overdue(&mut self, now: Duration) {
        while let Some(due) = self.spans.first_entry()
            && due.key().0 < tick(now)
        {
            let ((due, _), spans) = due.remove_entry();
            *self.overdue.entry(due).or_default() += spans;
        }
        while !self.is_behind
            && let Some(due) = self.overdue.first_entry()
            && *due.key() < tick(now.saturating_sub(CONFIRMATION_TIME))
        {
            due.remove();
        }
        while self.overdue.len() > MAX_OVERDUE_TICKS
            && let Some((_, spans)) = self.overdue.pop_first()
            && let Some(mut next) = self.overdue.first_entry()
        {
            *next.get_mut() += spans;
        }
    }
}

fn tick(time: Duration) -> u64 {
    (time.as_millis() / TICK_MS) as u64
}

#[cfg(test)]
mod tests {
    use placement::Role;
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use tokio::time::advance;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(15);

    fn tenant(id: &str) -> TenantId {
        TenantId::parse(id).unwrap()
    }

    fn member(incarnation: u64, state: MemberState, is_alive: bool) -> Member {
        Member {
            id: "a".into(),
            incarnation,
            role: Role::Generator,
            state,
            zone: "".into(),
            address: ([127, 0, 0, 1], 9095).into(),
            token_seed: 1,
            tokens: 512,
            version: "".into(),
            is_alive,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn spans_since_the_last_collection_are_lost_once() {
        let uncollected = UncollectedSpans::new();
        let dead = member(1, MemberState::Active, false);
        assert_eq!(uncollected.record_applied(1, &tenant("a"), 5, INTERVAL), 0);
        advance(INTERVAL + Duration::from_secs(2)).await;
        assert_eq!(uncollected.record_applied(1, &tenant("a"), 7, INTERVAL), 0);
        advance(Duration::from_secs(2)).await;
        assert_eq!(
            uncollected.record_applied(1, &tenant("a"), 70, 4 * INTERVAL),
            0
        );
        assert_eq!(
            uncollected.observe_member(Some(&member(1, MemberState::Active, true))),
            0
        );
        assert_eq!(uncollected.observe_member(Some(&dead)), 77);
        assert_eq!(uncollected.observe_member(Some(&dead)), 0);
        // It was out of reach, and continues.
        assert_eq!(uncollected.record_applied(1, &tenant("a"), 3, INTERVAL), 0);
        advance(INTERVAL + FAILURE_DETECTION_TIME + Duration::from_secs(2)).await;
        assert_eq!(
            uncollected.observe_member(Some(&dead)),
            3,
            "no response has confirmed these"
        );
        uncollected.record_forwarded(1, &tenant("a"), 3, INTERVAL);
        advance(2 * INTERVAL + CONFIRMATION_TIME).await;
        assert_eq!(uncollected.observe_member(Some(&dead)), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn forall_delays_of_collections_the_estimate_covers_the_loss() {
        for seed in 0..30 {
            let (mut random, uncollected) = (StdRng::seed_from_u64(seed), UncollectedSpans::new());
            // The second at which each uncollected span is due.
            let (mut due, mut stalled_until) = (Vec::<u64>::new(), 0);
            for second in 0..random.random_range(1..4_000_u64) {
                if second >= stalled_until {
                    due.retain(|due| *due > second);
                    if random.random_bool(0.02) {
                        stalled_until = second + 2_u64.pow(random.random_range(0..12));
                    }
                }
                let lag = due.first().map_or(0, |due| second.saturating_sub(*due));
                uncollected.record_lag(Duration::from_secs(lag));
                uncollected.record_applied(1, &tenant("a"), 1, INTERVAL);
                due.push(second + INTERVAL.as_secs());
                advance(Duration::from_secs(1)).await;
            }
            assert!(uncollected.current.lock().overdue.len() <= MAX_OVERDUE_TICKS);
            // The next process has no lag.
            uncollected.record_lag(Duration::ZERO);
            let (reported, lost) = (
                uncollected.record_applied(2, &tenant("a"), 1, INTERVAL),
                due.len() as u64,
            );
            assert!(
                (lost..=lost + 2).contains(&reported),
                "seed {seed}: {reported} for {lost}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn copy_covers_only_the_spans_of_its_tenant_that_were_due() {
        let uncollected = UncollectedSpans::new();
        for id in ["copied", "copied-too-early", "not-copied"] {
            uncollected.record_applied(1, &tenant(id), 100, INTERVAL);
        }
        advance(INTERVAL + Duration::from_millis(300)).await;
        uncollected.record_applied(1, &tenant("copied"), 7, INTERVAL);
        uncollected.record_copy(&tenant("copied"), Duration::from_millis(250));
        uncollected.record_copy(&tenant("copied-too-early"), Duration::from_millis(500));
        let dead = member(1, MemberState::Active, false);
        assert_eq!(uncollected.observe_member(Some(&dead)), 207);
    }

    #[tokio::test(start_paused = true)]
    async fn new_incarnation_means_a_crash_unless_the_earlier_one_has_left() {
        let uncollected = UncollectedSpans::new();
        uncollected.record_applied(1, &tenant("a"), 5, INTERVAL);
        assert_eq!(uncollected.record_applied(2, &tenant("a"), 6, INTERVAL), 5);
        let third = member(3, MemberState::Joining, true);
        assert_eq!(uncollected.observe_member(Some(&third)), 6);
        uncollected.record_applied(3, &tenant("a"), 7, INTERVAL);
        assert_eq!(
            uncollected.observe_member(Some(&member(3, MemberState::Leaving, true))),
            0
        );
        // A response to an earlier push.
        uncollected.record_applied(3, &tenant("a"), 8, INTERVAL);
        assert_eq!(uncollected.observe_member(None), 0);
        uncollected.record_applied(3, &tenant("a"), 9, INTERVAL);
        assert_eq!(uncollected.record_applied(4, &tenant("a"), 10, INTERVAL), 0);
        // A late response.
        assert_eq!(uncollected.record_applied(3, &tenant("a"), 11, INTERVAL), 0);
        assert_eq!(
            uncollected.record_applied(5, &tenant("a"), 12, INTERVAL),
            10
        );
    }
}
