//! The schedule of all tenants. Each round asks their clocks what is due, and [`visit`] does that work.
//!
//! The wall clock is known in advance, so its times are in a priority queue. Event time moves with the reports of Kafka
//! readers, so each round advances it.

mod visit;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use lifecycle::Shutdown;
use model::{ClockState, TenantId, next_collection_ms};

use crate::generator::Generator;
use crate::tenant_threads::TenantThreads;
use crate::tenants::Tenants;
use crate::tenants::instance::{DueWork, Instance};
use crate::throttle::{Throttle, Work};

/// How often the scheduler checks for new tenants.
const TENANT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The shortest pause between two rounds. Tenants that are due within it are collected together:
/// with ten thousand tenants, one is due about every millisecond.
const MIN_PAUSE: Duration = Duration::from_millis(20);

/// The longest pause if Kafka is in use: that between two reports of a reader.
const REPORT_PAUSE: Duration = Duration::from_millis(200);

/// The pause while a tenant catches up with Kafka, and what each tenant adds to it, because a round reads them all.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(10);
const PAUSE_PER_TENANT: Duration = Duration::from_micros(5);

/// How long rounds stay frequent after a delayed clock has moved, in milliseconds.
const CATCH_UP_MS: u64 = 1_000;

/// The steps of time on which a generator aligns its collections, in milliseconds. Distributors of a cluster expect a
/// copy a second after its collection is due, so a step must be much shorter.
const STEPS_MS: [u64; 3] = [250, 125, 50];

/// The fewest steps in an interval.
const MIN_STEPS: u64 = 20;

/// The number of tenants in a step. Fewer gain nothing from it, and more would delay pushes.
const TENANTS_PER_STEP: RangeInclusive<u64> = 2..=16;

/// How often all instances are checked for expired edges and new external labels.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which a round turns to the tenants that are fed by Kafka, in milliseconds.
const MAX_ROUND_MS: i64 = 1_000;

/// The number of tenants that are collected between two checks of that time.
const BATCH: usize = 32;

/// If the clock is set back by more than this, in milliseconds, the schedule starts anew. The old
/// times would be far in the future.
const MAX_STEP_BACK_MS: i64 = 1_000;

/// Collects every tenant at its interval until shutdown, and removes the instances of tenants that
/// have been idle for long enough. Changed settings are applied at each collection, so they take
/// effect even if the tenant sends no spans.
pub(crate) fn run(
    generator: &Generator,
    threads: TenantThreads,
    shutdown: &Shutdown,
    forget: impl Fn(&TenantId) -> bool + Send + Sync + 'static,
) {
    let (mut schedule, forget, stop) = (Schedule::new(threads), Arc::new(forget), shutdown.clone());
    let now = move || (!stop.is_triggered()).then(Instant::now);
    let forget = move |tenant: &TenantId| forget(tenant);
    while !shutdown.wait_blocking(schedule.collect_due(generator, now.clone(), forget.clone())) {}
}

impl Generator {
    /// Runs the part of one round that follows event time, for tests that control the wall clock's collections.
    pub fn advance_stream_clocks(&self, now: Instant) {
        let generator = self.clone();
        let visit = move |tenant: &TenantId, due| generator.visit(tenant, due, now, |_| false);
        Schedule::default().follow_event_time(&self.tenants, &visit);
    }
}

/// All tenants, ordered by the time of their next collection. If not all can be collected in time, they take turns.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    threads: TenantThreads,
    /// The value of [`Tenants::changes`] when the instances were last updated.
    changes: Option<u64>,
    /// Known instances. The references are weak so that an instance can be removed.
    instances: BTreeMap<TenantId, Weak<Instance>>,
    due: BinaryHeap<Reverse<(i64, TenantId)>>,
    /// The time of the last check of all instances.
    checked_ms: i64,
    /// The time of the last round.
    last_round_ms: i64,
    /// How long the last two rounds took for event time, in milliseconds. A single long one can be a freeze.
    event_rounds_ms: [i64; 2],
    /// The last time at which a delayed clock moved.
    caught_up_ms: i64,
    /// The number of visits so far.
    #[cfg(test)]
    pub(crate) visits: usize,
}

impl Schedule {
    pub(crate) fn new(threads: TenantThreads) -> Self {
        Self {
            threads,
            ..Self::default()
        }
    }

    /// Collects the tenants that are due, and returns the pause until the next call. `now` returns the monotonic
    /// time, or `None` to end early.
    pub(crate) fn collect_due(
        &mut self,
        generator: &Generator,
        now: impl Fn() -> Option<Instant> + Clone + Send + 'static,
        forget: impl Fn(&TenantId) -> bool + Clone + Send + 'static,
    ) -> Duration {
        let clock = &generator.dependencies().clock;
        let (now_ms, ClockState::Trusted) = clock.checked_millis() else {
            // One sample from the future makes Prometheus reject those of all other senders. Series
            // are cumulative, so the next collection has everything.
            return TENANT_CHECK_INTERVAL;
        };
        if now_ms < self.last_round_ms - MAX_STEP_BACK_MS {
            *self = Self::new(std::mem::take(&mut self.threads));
        }
        self.last_round_ms = now_ms;
        self.update_tenants(&generator.tenants, now_ms);
        // A single process has no heartbeats to protect, and ends each collection before it begins the next.
        let (homes, unlimited) = (generator.homes(), Throttle::default());
        let throttle = homes.as_ref().map_or(&unlimited, |it| it.throttle());
        throttle.set_tenants(self.instances.len());
        let visit = {
            let (generator, now) = (generator.clone(), now.clone());
            move |tenant: &TenantId, due| {
                if let Some(now) = now() {
                    generator.visit(tenant, due, now, &forget);
                }
            }
        };
        // Tenants can be due without a pause.
        while now().is_some() && clock.corrected_millis() - now_ms < MAX_ROUND_MS {
            let batch_ms = clock.corrected_millis();
            let due = std::iter::from_fn(|| self.next_due(throttle, batch_ms)).take(BATCH);
            let work = Vec::from_iter(due.map(|tenant| (tenant, DueWork::Interval)));
            if work.is_empty() {
                break;
            }
            let cork = homes.as_ref().zip(now());
            let _cork = cork.and_then(|(homes, now)| homes.cork(work.len(), now));
            self.dispatch(work, &visit);
        }
        let oldest_ms = self.due.peek().map_or(now_ms, |oldest| oldest.0.0);
        let delay = &generator.dependencies().metrics.collection_delay;
        delay.set(now_ms.saturating_sub(oldest_ms).max(0) / 1_000);
        let check_interval_ms = throttle.stretch(CHECK_INTERVAL).as_millis() as i64;
        let stream_pause = self.follow_event_time(&generator.tenants, &visit);
        // This comes last. Otherwise it could keep a tenant busy whenever its collection is due.
        if now_ms.saturating_sub(self.checked_ms) >= check_interval_ms {
            self.checked_ms = now_ms;
            let check_ms = clock.corrected_millis();
            let work = self.instances.iter().filter_map(|(tenant, instance)| {
                let due = instance.upgrade()?.due_each_second(check_ms)?;
                Some((tenant.clone(), due))
            });
            self.dispatch(work.collect(), &visit);
        }
        // Tenants that are collected together share their calls.
        let pause = match throttle.is_on() {
            true => TENANT_CHECK_INTERVAL,
            false => self.pause(clock.unix_millis()),
        };
        pause.min(stream_pause)
    }

    /// Visits tenants on their threads. Returns when only slow ones are left.
    fn dispatch(
        &mut self,
        work: Vec<(TenantId, DueWork)>,
        visit: &(impl Fn(&TenantId, DueWork) + Clone + Send + 'static),
    ) {
        #[cfg(test)]
        {
            self.visits += work.len();
        }
        let work = work.into_iter().map(|(tenant, due)| {
            let visit = visit.clone();
            (tenant.clone(), move || visit(&tenant, due))
        });
        self.threads.run(work.collect());
    }

    /// Advances the clocks of tenants that are fed by Kafka, and visits those that are due. Returns the longest pause
    /// until the next round.
    fn follow_event_time(
        &mut self,
        tenants: &Tenants,
        visit: &(impl Fn(&TenantId, DueWork) + Clone + Send + 'static),
    ) -> Duration {
        let Some(reports) = tenants.stream_reports.latest() else {
            return Duration::MAX;
        };
        let clock = &tenants.dependencies.clock;
        let started_ms = clock.corrected_millis();
        self.update_tenants(tenants, started_ms);
        let watermarks = reports.watermarks(started_ms);
        let [last_ms, previous_ms] = self.event_rounds_ms;
        let (mut work, mut is_catching_up) = (Vec::new(), false);
        for (tenant, instance) in &self.instances {
            // The time of a tenant must stand still during its collection.
            let Some(instance) = instance.upgrade().filter(|_| !self.threads.is_busy(tenant))
            else {
                continue;
            };
            let (before, round_ms) = (instance.stream_clock().get(), last_ms.min(previous_ms));
            let is_delivered = || tenants.outlet.is_delivered(tenant, &instance);
            let due = instance.advance_stream_clock(
                tenant,
                &watermarks,
                round_ms,
                started_ms,
                is_delivered,
            );
            instance.note_stream_progress(tenant, &watermarks, started_ms);
            is_catching_up |= before.is_some_and(|before| {
                !before.is_live(started_ms)
                    && !before.is_forced()
                    && instance.stream_clock().time_ms() != before.time_ms()
            });
            match due {
                Some(due) => work.push((tenant.clone(), due)),
                None if before.is_some() => instance.plan_sample(tenant, started_ms),
                None => {}
            }
        }
        self.dispatch(work, visit);
        let now_ms = clock.corrected_millis();
        if is_catching_up {
            self.caught_up_ms = now_ms;
        }
        self.event_rounds_ms = [now_ms - started_ms, last_ms];
        if self.caught_up_ms.abs_diff(now_ms) < CATCH_UP_MS {
            REPORT_PAUSE.min(CATCH_UP_PAUSE + PAUSE_PER_TENANT * self.instances.len() as u32)
        } else {
            REPORT_PAUSE
        }
    }

    fn update_tenants(&mut self, tenants: &Tenants, now_ms: i64) {
        // Read before the tenants: one that starts in between is found in the next round.
        let changes = Some(tenants.changes());
        if changes == self.changes {
            return;
        }
        self.changes = changes;
        for (tenant, instance) in tenants.all() {
            let weak = Arc::downgrade(&instance);
            // The tenant is in `due` already. A second entry would collect it twice in each interval.
            if let Some(known) = self.instances.get_mut(&tenant) {
                *known = weak;
                continue;
            }
            let next = self.next_time(&tenant, &instance, now_ms);
            self.due.push(Reverse((next, tenant.clone())));
            self.instances.insert(tenant, weak);
        }
    }

    fn next_due(&mut self, throttle: &Throttle, now_ms: i64) -> Option<TenantId> {
        while self.due.peek()?.0.0 <= now_ms && throttle.admits(Work::Collection) {
            let Reverse((_, tenant)) = self.due.pop()?;
            let Some(instance) = self.instances.get(&tenant).and_then(Weak::upgrade) else {
                // The instance has been removed.
                self.instances.remove(&tenant);
                continue;
            };
            if self.threads.is_busy(&tenant) {
                // It stays due.
                self.due.push(Reverse((now_ms + 1, tenant)));
                continue;
            }
            let next = self.next_time(&tenant, &instance, now_ms);
            self.due.push(Reverse((next, tenant.clone())));
            // Only samples are costly, and neither a plain helper nor a tenant that is fed by Kafka takes any now.
            if instance.is_home() && !instance.stream_clock().is_on() || instance.fallback().is_on()
            {
                throttle.charge(Work::Collection);
            }
            return Some(tenant);
        }
        None
    }

    fn pause(&self, now_ms: i64) -> Duration {
        let next = self.due.peek().map_or(i64::MAX, |next| next.0.0);
        let pause = u64::try_from(next.saturating_sub(now_ms)).unwrap_or(0);
        Duration::from_millis(pause).clamp(MIN_PAUSE, TENANT_CHECK_INTERVAL)
    }

    fn next_time(&self, tenant: &TenantId, instance: &Instance, now_ms: i64) -> i64 {
        let interval = instance.config().collection_interval;
        let due_ms = next_collection_ms(tenant, interval, now_ms);
        aligned(due_ms, interval, self.instances.len() as u64)
    }
}

/// Delays a collection to the next step of time, so that it shares calls, wake-ups and warm caches with others.
fn aligned(due_ms: i64, interval: Duration, tenants: u64) -> i64 {
    let interval_ms = (interval.as_millis() as u64).max(1);
    // A step that divides the interval keeps samples evenly spaced.
    let step_ms = STEPS_MS.into_iter().find(|step_ms| {
        interval_ms.is_multiple_of(*step_ms)
            && interval_ms >= MIN_STEPS * step_ms
            && TENANTS_PER_STEP.contains(&(tenants * step_ms / interval_ms))
    });
    due_ms + step_ms.map_or(0, |step_ms| (-due_ms).rem_euclid(step_ms as i64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_tenants_are_collected_in_steps() {
        for (name, due_ms, interval_ms, tenants, want) in [
            ("few tenants", 1_001, 15_000, 100, 1_001),
            ("many", 1_001, 15_000, 500, 1_250),
            ("on a step", 1_250, 15_000, 500, 1_250),
            ("more", 1_001, 15_000, 2_000, 1_125),
            ("enough in each pause", 1_001, 15_000, 10_000, 1_001),
            ("short interval", 1_001, 1_000, 50, 1_050),
            ("odd interval", 1_001, 15_001, 500, 1_001),
        ] {
            let interval = Duration::from_millis(interval_ms);
            assert_eq!(aligned(due_ms, interval, tenants), want, "{name}");
        }
    }
}
