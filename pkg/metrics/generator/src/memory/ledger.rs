//! Admission control: the measured memory of the process, plus reservations for what it is about to allocate.
//!
//! Estimates count only until the memory is allocated, so their errors do not add up.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

/// How long a measurement is used.
const MEASUREMENT_LIFETIME: Duration = Duration::from_millis(50);

/// How long work keeps its place in the queue without asking again. Ticks are rare if CPU is short.
const QUEUE_LIFETIME: Duration = Duration::from_secs(2);

/// The percentage of the limit that small tenants may fill. At 95, the process rejects all pushes.
const SMALL_TENANTS_PERCENT: u64 = 93;

/// A tenant is small if it leaves room for this many others of its size.
const SMALL_TENANTS: u64 = 8;

/// The memory of a process, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct MemoryUse {
    /// The memory that it has, and cannot free on demand.
    pub used: u64,
    /// Its limit.
    pub limit: u64,
}

/// Reserved memory. Dropping it ends the reservation.
#[derive(Debug)]
pub struct Reservation {
    ledger: Ledger,
    pool: Pool,
    bytes: u64,
    /// The part that no measurement has yet.
    pending: u64,
}

/// The reservations of a generator. Clones share them. Without a gauge, everything fits.
#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<State>>);

/// How much of the limit a large tenant may fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// As much as causes no rejection of a push.
    Low,
    /// As much as its pushes could fill.
    Push,
    /// The same, with less room for rounds. Copies arrive after the pushes.
    Normal,
    /// A little more, so that a generator that was full has room for the same tenants again.
    High,
}

/// A request for memory that stays in use. Sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Growth {
    pub(super) bytes: u64,
    pub(super) priority: Priority,
    /// The memory of the whole tenant.
    pub(super) tenant_bytes: u64,
    /// The memory of its rounds, if this generator becomes its home.
    pub(super) round_bytes: u64,
    /// The memory that a new home takes during its [warm-up](Ledger::warm_up). `None` ignores all warm-ups.
    pub(super) warm_up_bytes: Option<u64>,
}

/// The reason why memory is not reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shortage {
    /// It may fit when the work in progress has ended.
    Busy,
    Full,
}

/// Keeps room for a round of a tenant until it is dropped. Only the largest one counts.
#[derive(Debug)]
pub(super) struct Headroom {
    ledger: Ledger,
    key: (u64, u64),
}

#[derive(Clone, Copy, Debug)]
enum Pool {
    Growth,
    WarmUp,
    Transfer,
    SmallWork,
    LargeWork,
}

#[derive(Default)]
struct State {
    gauge: Option<Box<dyn Fn() -> MemoryUse + Send>>,
    measured: Option<(MemoryUse, Duration)>,
    /// The bytes that may have been allocated since that measurement.
    unmeasured: u64,
    /// The reserved bytes that are not allocated yet.
    pending: u64,
    /// The reserved bytes of each [`Pool`].
    growth: u64,
    warm_ups: u64,
    transfers: u64,
    small_work: u64,
    large_work: u64,
    /// Since when the first large work in the queue has waited, and when it last asked.
    first_in_queue: Option<(Duration, Duration)>,
    /// The bytes and the number of each [`Headroom`].
    rounds: BTreeSet<(u64, u64)>,
    last_number: u64,
}

impl MemoryUse {
    fn percent(self, percent: u64) -> u64 {
        self.limit / 100 * percent
    }

    /// Returns the size up to which an allocation is worth neither a measurement nor a wait.
    fn negligible(self) -> u64 {
        self.limit / 1024
    }
}

impl Reservation {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Notes that measurements include this memory from now on.
    pub(super) fn note_allocated(&mut self) {
        if self.pending > 0 {
            let mut state = self.ledger.0.lock();
            state.pending -= self.pending;
            state.unmeasured += std::mem::take(&mut self.pending);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.note_allocated();
        *self.ledger.0.lock().pool(self.pool) -= self.bytes;
    }
}

impl Ledger {
    pub(super) fn set_gauge(&self, gauge: Box<dyn Fn() -> MemoryUse + Send>) {
        let mut state = self.0.lock();
        (state.gauge, state.measured) = (Some(gauge), None);
    }

    pub(super) fn pending(&self) -> u64 {
        self.0.lock().pending
    }

    /// Reserves memory that stays in use, and leaves room for the largest round.
    pub(super) fn grow(&self, growth: Growth, now: Duration) -> Result<Reservation, Shortage> {
        let (mut state, memory) = self.measure(now);
        let largest = state.rounds.last().map_or(0, |(bytes, _)| *bytes);
        let round = largest.max(growth.round_bytes);
        let ceiling = |percent, free| {
            memory
                .percent(percent)
                .min(memory.limit.saturating_sub(free))
        };
        let for_large = match growth.priority {
            Priority::Low => ceiling(80, round + memory.percent(5)),
            // The rejection of pushes has a higher estimate of a round.
            Priority::Push => ceiling(85, round / 3 * 4 + memory.percent(5)),
            Priority::Normal => ceiling(85, round),
            // The estimate of a round is for new series, which have two samples.
            Priority::High => ceiling(90, round / 3 * 2),
        };
        let for_small = ceiling(SMALL_TENANTS_PERCENT, round / 2)
            .saturating_sub(growth.tenant_bytes.saturating_mul(SMALL_TENANTS));
        // Buffers and histories have limits of their own.
        let warm_ups = growth.warm_up_bytes.map_or(0, |own| own + state.warm_ups);
        let after = memory.used + growth.bytes + warm_ups.min(memory.percent(10));
        // Other growth counts twice, because its estimates may be too low. So near the limit, each large state is
        // measured before the next one is restored.
        let fits = after + 2 * state.growth <= for_large && after + state.pending <= memory.limit;
        // A small tenant does not wait for the end of a large round.
        let peak = (state.large_work / 2).min(memory.percent(100 - SMALL_TENANTS_PERCENT));
        if fits || after + state.growth <= for_small + peak {
            return Ok(self.reserve(&mut state, Pool::Growth, growth.bytes));
        }
        let temporary = state.transfers + state.small_work + state.large_work;
        match after.saturating_sub(temporary) <= for_large.max(for_small) {
            true => Err(Shortage::Busy),
            false => Err(Shortage::Full),
        }
    }

    /// Reserves the memory that a new home takes only with its first collections: for delivery, and for the web pages.
    pub(super) fn warm_up(&self, bytes: u64) -> Reservation {
        let mut reservation = self.reserve(&mut self.0.lock(), Pool::WarmUp, bytes);
        // Rounds must not wait for it.
        reservation.note_allocated();
        reservation
    }

    /// Reserves memory to receive a message.
    pub(super) fn receive(&self, bytes: u64, now: Duration) -> Option<Reservation> {
        let (state, memory) = self.measure(now);
        // Messages that overlap must not keep a round from running. Their senders repeat them.
        let is_queued = |(_, asked)| now < asked + QUEUE_LIFETIME;
        let delays_work = state.large_work == 0
            && state.transfers > memory.limit / 64
            && state.first_in_queue.is_some_and(is_queued);
        drop(state);
        if delays_work && bytes > memory.negligible() {
            return None;
        }
        self.transfer(bytes, now)
    }

    /// Reserves memory to decode a message that has arrived, or to encode one.
    pub(super) fn transfer(&self, bytes: u64, now: Duration) -> Option<Reservation> {
        let (mut state, memory) = self.measure(now);
        let fits = bytes <= memory.negligible()
            || bytes.saturating_add(memory.used + state.pending) <= memory.limit;
        fits.then(|| self.reserve(&mut state, Pool::Transfer, bytes))
    }

    /// Reserves memory for work on a tenant that is here already, and has waited `since` some time.
    ///
    /// One large piece of work may run whenever no large message arrives, because only collections and moves free memory. So may a few small ones.
    pub(super) fn work(&self, bytes: u64, since: Duration, now: Duration) -> Option<Reservation> {
        let (mut state, memory) = self.measure(now);
        let fits = memory.used + state.pending + bytes <= memory.percent(SMALL_TENANTS_PERCENT);
        if bytes <= memory.limit / 64 {
            let may_run = fits
                || bytes <= memory.negligible()
                || state.small_work + bytes <= memory.limit / 32;
            return may_run.then(|| self.reserve(&mut state, Pool::SmallWork, bytes));
        }
        let is_ahead = |(first, asked)| first < since && now < asked + QUEUE_LIFETIME;
        if state.first_in_queue.is_some_and(is_ahead) {
            return None;
        }
        let may_run = fits || state.large_work == 0 && state.transfers <= memory.limit / 64;
        state.first_in_queue = (!may_run).then_some((since, now));
        may_run.then(|| self.reserve(&mut state, Pool::LargeWork, bytes))
    }

    pub(super) fn is_negligible(&self, bytes: u64, now: Duration) -> bool {
        let (_state, memory) = self.measure(now);
        bytes <= memory.negligible() && memory.used <= memory.limit
    }

    pub(super) fn headroom(&self, round_bytes: u64) -> Headroom {
        let mut state = self.0.lock();
        state.last_number += 1;
        let (ledger, key) = (self.clone(), (round_bytes, state.last_number));
        state.rounds.insert(key);
        Headroom { ledger, key }
    }

    fn reserve(&self, state: &mut State, pool: Pool, bytes: u64) -> Reservation {
        *state.pool(pool) += bytes;
        state.pending += bytes;
        Reservation {
            ledger: self.clone(),
            pool,
            bytes,
            pending: bytes,
        }
    }

    /// Measures under the lock, so that no reservation ends between the measurement and the decision.
    fn measure(&self, now: Duration) -> (MutexGuard<'_, State>, MemoryUse) {
        let mut state = self.0.lock();
        if let Some((memory, at)) = state.measured
            && now < at + MEASUREMENT_LIFETIME
            && state.unmeasured <= memory.negligible()
        {
            return (state, memory);
        }
        let unlimited = MemoryUse {
            used: 0,
            limit: u64::MAX,
        };
        let memory = state.gauge.as_ref().map_or(unlimited, |gauge| gauge());
        (state.measured, state.unmeasured) = (Some((memory, now)), 0);
        (state, memory)
    }
}

impl fmt::Debug for Ledger {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Ledger").finish_non_exhaustive()
    }
}

impl Drop for Headroom {
    fn drop(&mut self) {
        self.ledger.0.lock().rounds.remove(&self.key);
    }
}

impl State {
    fn pool(&mut self, pool: Pool) -> &mut u64 {
        match pool {
            Pool::Growth => &mut self.growth,
            Pool::WarmUp => &mut self.warm_ups,
            Pool::Transfer => &mut self.transfers,
            Pool::SmallWork => &mut self.small_work,
            Pool::LargeWork => &mut self.large_work,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(9);

    fn ledger(used: u64) -> Ledger {
        let (ledger, limit) = (Ledger::default(), 10_000);
        ledger.set_gauge(Box::new(move || MemoryUse { used, limit }));
        ledger
    }

    fn take(ledger: &Ledger, bytes: u64) -> Result<Reservation, Shortage> {
        let growth = Growth {
            bytes,
            priority: Priority::Low,
            tenant_bytes: bytes,
            round_bytes: bytes,
            warm_up_bytes: Some(0),
        };
        ledger.grow(growth, NOW)
    }

    #[test]
    fn large_tenant_needs_room_beside_reservations_and_the_largest_round() {
        let ledger = ledger(6_000);
        let first = take(&ledger, 1_000).unwrap();
        assert_eq!(take(&ledger, 1_000).unwrap_err(), Shortage::Busy);
        drop(first);
        let headroom = ledger.headroom(3_500);
        assert_eq!(take(&ledger, 1_000).unwrap_err(), Shortage::Full);
        take(&ledger, 10).unwrap();
        drop(headroom);
        let warm_up = ledger.warm_up(5_000);
        assert_eq!(take(&ledger, 1_100).unwrap_err(), Shortage::Full);
        drop(warm_up);
        take(&ledger, 1_100).unwrap();
    }

    #[test]
    fn full_generator_does_large_work_one_by_one_oldest_first() {
        let ledger = ledger(9_500);
        let work = |bytes, since| ledger.work(bytes, Duration::from_secs(since), NOW);
        let first = work(1_000, 1).unwrap();
        assert!(work(1_000, 3).is_none() && work(1_000, 2).is_none());
        assert!(work(100, 4).is_some());
        drop(first);
        assert!(work(1_000, 3).is_none());
        assert!(work(1_000, 2).is_some());
    }

    #[test]
    fn large_work_and_a_transfer_do_not_take_the_same_memory() {
        let ledger = ledger(8_000);
        let work = ledger.work(1_700, NOW, NOW).unwrap();
        assert!(ledger.transfer(1_800, NOW).is_none());
        drop(work);
        let _transfer = ledger.transfer(1_800, NOW).unwrap();
        assert!(ledger.work(1_700, NOW, NOW).is_none());
        assert!(ledger.receive(200, NOW).is_none(), "the work is next");
        assert!(ledger.transfer(200, NOW).is_some(), "it ends a transfer");
    }

    #[test]
    fn transfers_share_the_rest_of_the_limit() {
        let ledger = ledger(9_000);
        let _first = ledger.transfer(1_000, NOW).unwrap();
        assert!(ledger.transfer(100, NOW).is_none());
        assert!(ledger.transfer(9, NOW).is_some());
    }
}
