//! The time of a tenant: event time if it gets its spans only from Kafka, and otherwise the wall clock.
//!
//! Times are in milliseconds since the Unix epoch. docs/concepts/kafka-guarantees.md describes the effects.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::Mutex;
use proto::cluster::TenantState;
use streams::{Batch, EventClock, Positions};

use super::TenantTime;

/// How long a tenant stays with the wall clock after a direct push, in milliseconds.
const DIRECT_MS: u64 = 5 * 60_000;

/// How long a helper remembers that a reader has looked for the home, in milliseconds.
const OFFER_MS: i64 = 10_000;

/// The `stream_time_ms` of a clock that has had no watermark yet. That of the wall clock is 0.
pub(crate) const NO_TIME_YET: i64 = 1;

/// A tenant's [`EventClock`], if it has one. The pushes of other tenants take no lock.
#[derive(Debug, Default)]
pub(crate) struct StreamClock {
    state: Mutex<State>,
    is_on: AtomicBool,
    /// The wall time of the last direct push.
    direct_ms: AtomicI64,
}

/// The progress of a home's last samples, which a crash would lose until destinations have them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LastSamples {
    /// The next ones need not wait for them.
    #[default]
    NotAwaited,
    /// They wait for a quorum.
    Held,
    /// They were added to an empty spool.
    Spooled,
}

#[derive(Debug, Default)]
struct State {
    last_samples: LastSamples,
    clock: Option<EventClock>,
    /// The wall time of the last collection in event time.
    collected_ms: i64,
    /// The wall time until which records may be waiting for a home.
    offered_until_ms: i64,
    /// The durations of the last two collections.
    durations_ms: [i64; 2],
}

impl StreamClock {
    /// Returns whether the tenant uses event time.
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    pub(crate) fn note_collection_time(&self, duration_ms: i64) {
        let durations_ms = &mut self.state.lock().durations_ms;
        let [last_ms, _] = *durations_ms;
        *durations_ms = [duration_ms, last_ms];
    }

    /// Returns how long a collection takes. A single long one can be a freeze of the process.
    pub(crate) fn collection_time_ms(&self) -> i64 {
        let [last_ms, previous_ms] = self.state.lock().durations_ms;
        last_ms.min(previous_ms)
    }

    /// Returns a copy of the clock.
    pub(crate) fn get(&self) -> Option<EventClock> {
        self.update(|clock| *clock)
    }

    pub(crate) fn time_ms(&self) -> Option<i64> {
        self.get()?.time_ms()
    }

    /// Returns the event time, if the tenant has any.
    pub(crate) fn time(&self) -> Option<TenantTime> {
        self.time_ms().map(TenantTime::from_ms)
    }

    /// Notes that a reader has records, so that a helper uses event time as soon as it is the home.
    pub(crate) fn note_offer(&self, now_ms: i64) {
        self.state.lock().offered_until_ms = now_ms + OFFER_MS;
    }

    /// Takes a state with event time for an offer that lasts as long as its positions.
    pub(crate) fn expect_records_after(&self, state: &TenantState) {
        if state.stream_time_ms > 0
            && let Some(until_ms) = Positions::import(&state.positions).expires_ms()
        {
            let offered_ms = &mut self.state.lock().offered_until_ms;
            *offered_ms = until_ms.max(*offered_ms);
        }
    }

    /// Returns whether records may be waiting for a home.
    pub(crate) fn is_offered(&self, now_ms: i64) -> bool {
        now_ms < self.state.lock().offered_until_ms
    }

    /// Notes a batch from Kafka or a direct push. Returns the tenant's time, and that of the arrival of the spans.
    pub(crate) fn count(&self, batch: Option<&Batch>, now_ms: i64) -> (i64, i64) {
        let Some(batch) = batch else {
            self.note_direct_push(now_ms);
            return (now_ms, now_ms);
        };
        let times = self.update(|clock| {
            (
                clock.time_ms().unwrap_or(now_ms),
                clock.count(batch.time_ms, now_ms),
            )
        });
        times.unwrap_or((now_ms, now_ms))
    }

    /// Changes to the wall clock. Direct pushes have no order, and their alerts must not depend on Kafka.
    pub(crate) fn note_direct_push(&self, now_ms: i64) {
        // A store for each push would move the cache line between all cores.
        if self.direct_ms.load(Ordering::Relaxed).abs_diff(now_ms) >= 1_000 {
            self.direct_ms.store(now_ms, Ordering::Relaxed);
        }
        if self.is_on() {
            self.stop();
        }
    }

    /// Changes to event time, unless the tenant has it already or gets direct pushes.
    pub(crate) fn start(&self, first: EventClock, now_ms: i64) {
        if !self.is_on() && self.direct_ms.load(Ordering::Relaxed).abs_diff(now_ms) >= DIRECT_MS {
            let mut state = self.state.lock();
            state.clock.get_or_insert(first);
            self.is_on.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn start_if_offered(&self, now_ms: i64) {
        if self.is_offered(now_ms) {
            self.start(EventClock::default(), now_ms);
        }
    }

    pub(crate) fn stop(&self) {
        let mut state = self.state.lock();
        state.clock = None;
        self.is_on.store(false, Ordering::Relaxed);
    }

    /// Returns the `stream_time_ms` of a state.
    pub(crate) fn export(&self) -> i64 {
        self.get()
            .map_or(0, |clock| clock.time_ms().unwrap_or(NO_TIME_YET))
    }

    pub(crate) fn collected(&self, now_ms: i64) {
        if self.update(EventClock::collected).is_some() {
            self.state.lock().collected_ms = now_ms;
        }
    }

    pub(crate) fn note_samples(&self, progress: LastSamples) {
        if self.is_on() {
            self.state.lock().last_samples = progress;
        }
    }

    pub(crate) fn last_samples(&self) -> LastSamples {
        self.state.lock().last_samples
    }

    /// Returns the wall time of the last collection in event time.
    pub(crate) fn collected_ms(&self) -> i64 {
        self.state.lock().collected_ms
    }

    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut EventClock) -> T) -> Option<T> {
        self.is_on()
            .then(|| self.state.lock().clock.as_mut().map(change))?
    }
}
