//! Delay-based congestion control for the CPU time of a generator.
//!
//! A generator whose heartbeats wait behind its other work counts as failed, and each takeover adds more work. So the
//! delay of the heartbeat timer limits how much work the generator begins. It has the same meaning under a quota,
//! beside other processes and under too many pushes. Reasons: docs/internals/adr/0075-do-less-when-short-of-cpu.md.
//!
//! docs/internals/measurements.md#overload measures the constants together. It has no figure for a single one.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The released target of this module's log lines, which filters name.
const LOG_TARGET: &str = "spanmill_generator::homes::throttle";

/// The time between two ticks of a generator with enough CPU.
pub const TICK: Duration = Duration::from_millis(100);

/// The moving average of the delay at which throttling begins, and the weight of each tick in it.
const START_DELAY: Duration = Duration::from_millis(80);
const WEIGHT: f64 = 0.25;
/// The longest delay that counts.
const MAX_DELAY: Duration = Duration::from_millis(300);
/// The average delay at which the rate is steady, and the time in which it rises to [`START_DELAY`] at the lowest rate.
const TARGET_DELAY: Duration = Duration::from_millis(40);
const ADAPTATION_TIME: Duration = Duration::from_secs(20);
/// The time without a long delay or postponed work after which throttling ends.
const CALM_TIME: Duration = Duration::from_secs(5);

/// The lowest rate in tenants per second, and the time in which that rate must serve all tenants. Pushes can cause a
/// delay that no rate ends. Collections may get only half of it, and Prometheus looks back five minutes.
const MIN_RATE: f64 = 2.0;
const MAX_CYCLE: Duration = Duration::from_secs(150);
/// The bytes of long pushes for which the lowest rate serves one more tenant. They cost about as much CPU time as a small
/// round. So a tenant that floods the generator cannot take the samples of the others.
const PUSH_BYTES_PER_TOKEN: f64 = 65_536.0;
/// The time constant of the moving average of collections. Throttling begins at half of their rate.
const AVERAGING_TIME: Duration = Duration::from_secs(10);
/// The time for which unused tokens are kept.
const BURST: Duration = Duration::from_secs(1);

/// The spill files for each tenant that is served. A file is written, rewritten and removed, which costs about two rounds.
const SPILL_SHARE: f64 = 1.0 / 16.0;

/// The factor for the intervals of periodic work, and for timeouts.
const STRETCH: u32 = 5;

/// Limits the work that a generator begins while it is short of CPU. Otherwise it limits nothing.
#[derive(Debug, Default)]
pub struct Throttle(Mutex<State>);

/// The kinds of work. Each has its own token bucket, so that none starves the others.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    /// A collection that is due.
    Collection,
    /// A tick of a tenant that sends requests: a takeover, an invitation, increments, a further round or a retry.
    Requests,
    /// The spill file of an overdue tenant, while there is a quorum.
    Spill,
}

#[derive(Debug, Default)]
struct State {
    last_tick: Option<Instant>,
    last_check: Option<Instant>,
    average_delay: Duration,
    tenants: usize,
    /// The moving average of the collections per second.
    collection_rate: f64,
    /// `None` while there is enough CPU.
    limit: Option<Limit>,
}

#[derive(Debug, Default)]
struct Limit {
    /// Tenants per second.
    rate: f64,
    /// The time near the lowest rate with a delay that would not begin throttling. Other work causes that delay.
    at_lowest_rate: Duration,
    /// The bytes of long pushes in about the last second.
    pushed_bytes: f64,
    collection_tokens: f64,
    request_tokens: f64,
    spill_tokens: f64,
    /// The times since work was last postponed, and since the delay was last too long to end throttling.
    since_postponed: Duration,
    since_delayed: Duration,
}

impl Throttle {
    /// Adjusts the limit. Call this from the timer that sends heartbeats, which aims at one call in each [`TICK`].
    pub fn note_tick(&self, now: Instant) {
        let state = &mut *self.0.lock();
        let elapsed = now.saturating_duration_since(state.last_tick.replace(now).unwrap_or(now));
        let delay = elapsed.saturating_sub(TICK).min(MAX_DELAY);
        state.add_delay(delay);
        state.collection_rate *= (-elapsed.div_duration_f64(AVERAGING_TIME)).exp();
        let Some(limit) = &mut state.limit else {
            return;
        };
        let min_rate = MIN_RATE.max(state.tenants as f64 / MAX_CYCLE.as_secs_f64())
            + limit.pushed_bytes / PUSH_BYTES_PER_TOKEN;
        limit.refill(elapsed, delay, min_rate);
        limit.pushed_bytes *= (-elapsed.as_secs_f64()).exp();
        // A burst of collections can pass the target in every interval, even with enough CPU. But many long pushes
        // would raise that delay as soon as they no longer give way.
        let calm_delay = if limit.pushed_bytes < PUSH_BYTES_PER_TOKEN {
            START_DELAY
        } else {
            limit.target_delay()
        };
        if state.average_delay > calm_delay {
            limit.since_delayed = Duration::ZERO;
        }
        // The target must pass the delay by some margin, or the rate would hardly grow.
        if limit.rate <= 2.0 * min_rate
            && (TARGET_DELAY..START_DELAY).contains(&state.average_delay)
        {
            limit.at_lowest_rate += elapsed;
        }
        if limit.since_delayed.min(limit.since_postponed) >= CALM_TIME {
            state.limit = None;
            tracing::info!(target: LOG_TARGET, "this generator has enough CPU again");
        }
    }

    /// Counts the delay of a tick that is still to come. Call this from another thread in each [`TICK`], because a queue
    /// can grow by seconds before the timer has its turn.
    pub(crate) fn check_timer(&self, now: Instant) {
        let state = &mut *self.0.lock();
        let delay_since =
            |last: Option<Instant>| now.saturating_duration_since(last.unwrap_or(now) + TICK);
        // A pause of the process delays this thread too. The timer counts that part.
        let pause = delay_since(state.last_check.replace(now));
        let delay = delay_since(state.last_tick).saturating_sub(pause);
        if state.limit.is_none() && delay >= TICK {
            state.add_delay(delay.min(MAX_DELAY));
        }
    }

    /// Returns whether the generator is short of CPU.
    pub fn is_on(&self) -> bool {
        self.0.lock().limit.is_some()
    }

    /// Notes a long push. Returns whether the generator is short of CPU, so that the push has to give way.
    pub fn note_push(&self, bytes: usize) -> bool {
        let Some(limit) = &mut self.0.lock().limit else {
            return false;
        };
        limit.pushed_bytes += bytes as f64;
        true
    }

    /// Returns the present length of an interval or a timeout.
    pub fn stretch(&self, usual: Duration) -> Duration {
        if self.is_on() { usual * STRETCH } else { usual }
    }

    /// Sets the number of tenants that need collections.
    pub(crate) fn set_tenants(&self, tenants: usize) {
        self.0.lock().tenants = tenants;
    }

    /// Returns whether work that is due may begin. It must then be [charged](Self::charge).
    pub(crate) fn admits(&self, work: Work) -> bool {
        self.0.lock().limit.as_mut().is_none_or(|limit| {
            let has_token = *limit.tokens(work) >= 1.0;
            // Postponed files do not raise the rate, because their tenants need none once their rounds have run.
            if !has_token && !matches!(work, Work::Spill) {
                limit.since_postponed = Duration::ZERO;
            }
            has_token
        })
    }

    pub(crate) fn charge(&self, work: Work) {
        let state = &mut *self.0.lock();
        if matches!(work, Work::Collection) {
            state.collection_rate += 1.0 / AVERAGING_TIME.as_secs_f64();
        }
        if let Some(limit) = &mut state.limit {
            *limit.tokens(work) -= 1.0;
        }
    }
}

impl State {
    fn add_delay(&mut self, delay: Duration) {
        // One pause of the process, however long, must not begin throttling.
        self.average_delay =
            self.average_delay.mul_f64(1.0 - WEIGHT) + delay.min(2 * TICK).mul_f64(WEIGHT);
        if self.limit.is_none() && self.average_delay >= START_DELAY {
            // A backlog has formed already, so it begins without tokens. From the lowest rate, a short shortage would
            // postpone collections for long after its end.
            self.limit = Some(Limit {
                rate: self.collection_rate / 2.0,
                ..Limit::default()
            });
            tracing::warn!(target: LOG_TARGET,
                "this generator is short of CPU, so tenants may get samples less often; raise its CPU limit or add \
                 generators"
            );
        }
    }
}

impl Limit {
    fn target_delay(&self) -> Duration {
        let progress = self.at_lowest_rate.div_duration_f64(ADAPTATION_TIME);
        TARGET_DELAY + (START_DELAY - TARGET_DELAY).mul_f64(progress.min(1.0))
    }

    fn tokens(&mut self, work: Work) -> &mut f64 {
        match work {
            Work::Collection => &mut self.collection_tokens,
            Work::Requests => &mut self.request_tokens,
            Work::Spill => &mut self.spill_tokens,
        }
    }

    /// Adjusts the rate by 1 % for each 10 ms between the delay and its target, and adds the tokens of a tick.
    fn refill(&mut self, elapsed: Duration, delay: Duration, min_rate: f64) {
        let factor = (self.target_delay().as_secs_f64() - delay.as_secs_f64()).exp();
        // A rate that nothing uses says nothing about the CPU, so it must not grow.
        if factor < 1.0 || self.since_postponed < BURST {
            self.rate *= factor;
        }
        self.rate = self.rate.max(min_rate);
        // A late tick brings no more tokens than a punctual one, so a backlog slows new work down at once.
        let added = (self.rate * TICK.as_secs_f64()).max(min_rate * elapsed.as_secs_f64());
        // Each bucket gets half, and what the other one has no room for.
        let full = self.rate * BURST.as_secs_f64();
        let refilled = |own: f64, other: f64| {
            (own + (added / 2.0).max(added - (full - other).max(0.0))).min(full)
        };
        (self.collection_tokens, self.request_tokens) = (
            refilled(self.collection_tokens, self.request_tokens),
            refilled(self.request_tokens, self.collection_tokens),
        );
        self.spill_tokens = (self.spill_tokens + added * SPILL_SHARE).min(1.0 + full * SPILL_SHARE);
        self.since_postponed += elapsed;
        self.since_delayed += elapsed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_delays_begin_throttling() {
        for (name, gaps_ms, want) in [
            ("punctual", &[100; 50][..], false),
            ("jitter", &[130; 50], false),
            ("one freeze", &[100, 100, 60_000, 100], false),
            (
                "one freeze after jitter",
                &[130, 130, 130, 130, 60_000],
                false,
            ),
            ("one short freeze", &[100, 100, 350, 100], false),
            ("two long delays", &[100, 400, 400], true),
            ("many short delays", &[200; 10], true),
        ] {
            let (throttle, mut now) = (Throttle::default(), Instant::now());
            for gap_ms in gaps_ms {
                now += Duration::from_millis(*gap_ms);
                throttle.check_timer(now);
                throttle.note_tick(now);
            }
            assert_eq!(throttle.is_on(), want, "{name}");
        }
    }

    #[test]
    fn throttling_ends_under_a_delay_that_would_not_begin_it() {
        for (gap_ms, tenants) in [(160, 0), (150, 1_000)] {
            let (throttle, mut now, mut due) = (Throttle::default(), Instant::now(), 0);
            throttle.set_tenants(tenants);
            let mut tick = |gap_ms| {
                now += Duration::from_millis(gap_ms);
                throttle.note_tick(now);
                due = tenants.min(due + tenants / 100);
                while due > 0 && throttle.admits(Work::Collection) {
                    throttle.charge(Work::Collection);
                    due -= 1;
                }
                throttle.is_on()
            };
            assert_eq!([100, 400, 400].map(&mut tick), [false, false, true]);
            assert!((0..60_000 / gap_ms).any(|_| !tick(gap_ms)), "{tenants}");
        }
    }

    #[test]
    fn short_shortage_postpones_collections_by_less_than_half_an_interval() {
        const INTERVAL_MS: u64 = 15_000;
        for tenants in [333, 10_000] {
            let (throttle, begin) = (Throttle::default(), Instant::now());
            throttle.set_tenants(tenants as usize);
            let (mut now_ms, mut served, mut longest_ms) = (0, 0, 0);
            // The machine stays a little busy, and moves of tenants take all tokens that they can get.
            for gap_ms in [&[100; 300][..], &[400; 2], &[120; 400]].concat() {
                now_ms += gap_ms;
                throttle.note_tick(begin + Duration::from_millis(now_ms));
                while served * INTERVAL_MS / tenants <= now_ms && throttle.admits(Work::Collection)
                {
                    throttle.charge(Work::Collection);
                    longest_ms = longest_ms.max(now_ms - served * INTERVAL_MS / tenants);
                    served += 1;
                }
                while throttle.is_on() && throttle.admits(Work::Requests) {
                    throttle.charge(Work::Requests);
                }
            }
            assert!(
                (1_000..INTERVAL_MS / 2).contains(&longest_ms),
                "{tenants}: {longest_ms} ms"
            );
        }
    }

    #[test]
    fn short_bursts_keep_throttling_on_only_beside_long_pushes() {
        for (late_ticks, bytes, want) in [(1, 0, false), (2, 0, true), (1, 1 << 20, true)] {
            let (throttle, mut now) = (Throttle::default(), Instant::now());
            let mut tick = |gap_ms| {
                now += Duration::from_millis(gap_ms);
                throttle.note_tick(now);
                throttle.note_push(bytes)
            };
            assert_eq!([100, 400, 400].map(&mut tick), [false, false, true]);
            let mut gaps_ms = (5..100).map(|it| if it % 20 < late_ticks { 300 } else { 100 });
            assert_eq!(gaps_ms.all(tick), want, "{late_ticks}, {bytes}");
        }
    }

    #[test]
    fn delay_that_pushes_cause_leaves_collections_their_share() {
        let (throttle, begin) = (Throttle::default(), Instant::now());
        let mut served = 0;
        for tick in 0..100 {
            throttle.note_tick(begin + 3 * TICK * tick);
            if throttle.note_push(10 << 16) {
                while throttle.admits(Work::Collection) {
                    throttle.charge(Work::Collection);
                    served += 1;
                }
            }
        }
        assert!((900..1_300).contains(&served), "{served}");
    }

    #[test]
    fn spill_files_are_rare_and_single_at_the_lowest_rate() {
        let (throttle, begin) = (Throttle::default(), Instant::now());
        let files = Vec::from_iter((0..83).map(|second| {
            throttle.note_tick(begin + Duration::from_secs(second));
            let admitted = (0..512).take_while(|_| throttle.admits(Work::Spill));
            admitted.inspect(|_| throttle.charge(Work::Spill)).count()
        }));
        assert_eq!(files[..2], [512; 2]);
        assert_eq!(
            Vec::from_iter(files[2..].iter().filter(|it| **it > 0)),
            [&1; 10]
        );
    }

    #[test]
    fn all_tenants_are_served_under_a_delay_that_never_ends() {
        let (throttle, begin) = (Throttle::default(), Instant::now());
        throttle.set_tenants(12_000);
        let mut served = 0;
        for second in 0..MAX_CYCLE.as_secs() + 3 {
            throttle.note_tick(begin + Duration::from_secs(second));
            while throttle.is_on() && throttle.admits(Work::Collection) {
                throttle.charge(Work::Collection);
                served += 1;
            }
        }
        assert_eq!(served, 12_000);
    }
}
