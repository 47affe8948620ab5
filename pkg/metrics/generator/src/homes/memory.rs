//! Admission control for tenants, copies, increments and rounds: each reserves its memory first.
//!
//! A generator without room for a tenant is *full* for it, and the tenant's order skips it for some seconds. A tenant
//! that fits nowhere *waits*, and its pushes are rejected. See docs/internals/adr/0076-memory-for-moves.md.

mod ledger;
mod size;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use homes::{Kind, Need, NodeId, Request, Tenant, Ticket};
use model::TenantId;
use parking_lot::RwLock;
use proto::cluster::{HomeAnswer, HomeOutcome};
use telemetry::{LogThrottle, gauge_value};

use self::ledger::{Growth, Headroom, Ledger, Priority, Shortage};
pub use self::ledger::{MemoryUse, Reservation};
use self::size::{SeriesCounter, Size};
use super::entry::Entry;
use super::series_host::SeriesHost;
use super::{Homes, LOG_INTERVAL, wire};
use crate::state::pieces::LARGE_BYTES;

/// How long a tenant's order skips a generator that is full.
const FULL_TIME: Duration = Duration::from_secs(5);

/// How long a candidate waits for work in progress to free memory, before it counts as full.
const BUSY_TIME: Duration = Duration::from_secs(3);

/// The time without a refusal after which a shortage is over. It spans several attempts.
const SHORTAGE_TIME: Duration = Duration::from_secs(15);

/// How long a tenant without a home looks for a generator where it would cause no rejection of pushes.
const SEARCH_TIME: Duration = Duration::from_secs(30);

/// How long the memory of a new home grows without new series: three collections at the default interval.
const WARM_UP_TIME: Duration = Duration::from_secs(45);

/// How long a candidate remembers the size of a state whose generator is away. Without the size it would claim the
/// tenant, and start at 0.
const SIZE_LIFETIME: Duration = Duration::from_secs(10 * 60);

/// The memory of a generator.
#[derive(Debug)]
pub(super) struct Memory {
    ledger: Ledger,
    /// The tenants whose pushes are rejected.
    waiting: RwLock<BTreeSet<TenantId>>,
    log: LogThrottle,
}

/// The reservations of one tenant, and what is known about its size and about room for it.
#[derive(Debug, Default)]
pub(super) struct TenantMemory {
    takeover: Option<Reservation>,
    warm_up: Option<Reservation>,
    /// When the warm-up of this generator as the home ends.
    warm_at: Duration,
    work: Option<Reservation>,
    increments: Option<Reservation>,
    headroom: Option<Headroom>,
    work_waits_since: Option<Duration>,
    /// The size of the last state of this generator as the home.
    own: Size,
    reported: Option<Report<Size>>,
    counter: SeriesCounter,
    /// Whether the reported state did not fit, and still has no home.
    awaits_room: bool,
    /// The generators that are full. This one can be among them.
    full: BTreeMap<NodeId, Report<()>>,
    /// The times of the first and the last refusal of a takeover here.
    shortage: Option<(Duration, Duration)>,
    was_full: bool,
    /// Until when this helper takes no pushes, because the receiver of its counts lacks memory.
    stopped_until: Option<Duration>,
    /// Whether the answer to the present increments must stop the pushes of their helper.
    stops_helper: bool,
    is_waiting: bool,
}

#[derive(Clone, Copy, Debug)]
struct Report<T> {
    value: T,
    at: Duration,
    /// Whether it is from the generator that it is about. Others are not passed on, or they would never expire.
    is_direct: bool,
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            ledger: Ledger::default(),
            waiting: RwLock::default(),
            log: LogThrottle::new(LOG_INTERVAL),
        }
    }
}

impl Homes {
    /// Limits what this generator takes from others. `gauge` measures the process.
    pub fn limit_memory(&self, gauge: impl Fn() -> MemoryUse + Send + 'static) {
        self.state.memory.ledger.set_gauge(Box::new(gauge));
    }

    /// Returns the bytes that are reserved, but not allocated yet.
    pub fn reserved_bytes(&self) -> u64 {
        self.state.memory.ledger.pending()
    }

    /// Reserves memory for a message of another generator; `None` if there is no room.
    pub fn reserve_transfer(&self, bytes: usize, now: Instant) -> Option<Reservation> {
        let now = self.state.voter.time(now);
        self.state.memory.ledger.receive(bytes as u64, now)
    }

    /// Reserves memory for the result of a patch that has arrived; `None` if there is no room.
    pub(super) fn reserve_patched(&self, bytes: usize, now: Instant) -> Option<Reservation> {
        let now = self.state.voter.time(now);
        self.state.memory.ledger.transfer(bytes as u64, now)
    }

    /// Reserves memory to encode this number of a tenant's series for its spill file; `None` if there is no room.
    pub(super) fn reserve_spill(
        &self,
        tenant: &TenantMemory,
        series: u64,
        now: Duration,
    ) -> Option<Reservation> {
        self.state
            .memory
            .ledger
            .transfer(2 * tenant.own.with_series(series).bytes, now)
    }

    /// Returns the number of series in which this generator counts increments for a tenant's home.
    pub fn helper_series(&self, tenant: &TenantId) -> u64 {
        let helper = self.tenants.get(tenant).filter(|it| !it.is_home());
        helper.map_or(0, |it| it.registry().active().series)
    }

    /// Returns whether no home has memory for the tenant's counts.
    pub(crate) fn waits_for_memory(&self, tenant: &TenantId) -> bool {
        self.state.memory.waiting.read().contains(tenant)
    }

    /// Answers a request that lists these `full` generators, and adds what the sender must know about memory.
    pub(super) fn answer_with_memory(
        &self,
        entry: &mut Entry,
        tenant: &TenantId,
        now: Instant,
        (sender, request): (&str, Request),
        full: Vec<NodeId>,
    ) -> HomeAnswer {
        let (view, time) = (self.state.voter.view(), self.state.voter.time(now));
        let is_probe = request.kind == Kind::Probe;
        entry
            .series
            .memory
            .read_request(sender, full, &view.id, time);
        let mut answer = wire::answer(entry.answer(self, tenant, now, (sender, request)));
        let memory = &mut entry.series.memory;
        answer.lacks_memory = std::mem::take(&mut memory.stops_helper) || memory.is_full(&view.id);
        if is_probe && answer.outcome() == HomeOutcome::Accepted {
            let home = self.tenants.get(tenant).filter(|it| it.is_home());
            let series = home.map(|home| home.registry().active().series);
            memory.report_size(&entry.machine, series, &mut answer);
        }
        answer
    }

    pub(super) fn set_waiting(&self, tenant: &TenantId, is_waiting: bool) {
        let Memory { waiting, log, .. } = &self.state.memory;
        let mut waiting = waiting.write();
        match is_waiting {
            true => waiting.insert(tenant.clone()),
            false => waiting.remove(tenant),
        };
        let tenants = waiting.len();
        self.state.metrics.without_memory.set(gauge_value(tenants));
        drop(waiting);
        if is_waiting && log.admit().is_some() {
            tracing::warn!(
                %tenant,
                tenants,
                "a tenant waits for a generator with enough memory, and its requests are rejected; if that lasts, add \
                 generators or memory"
            );
        }
    }
}

impl TenantMemory {
    /// Returns whether the tenant's entry must stay, although it may have no counts.
    pub(super) fn is_short(&self) -> bool {
        self.is_waiting || self.awaits_room || self.shortage.is_some() || !self.full.is_empty()
    }

    pub(super) fn is_full(&self, generator: &str) -> bool {
        self.full.contains_key(generator)
    }

    pub(super) fn full_count(&self) -> usize {
        self.full.len()
    }

    /// Returns the full generators for a request.
    pub(super) fn full_generators(&self) -> Vec<NodeId> {
        let direct = self.full.iter().filter(|(_, report)| report.is_direct);
        direct.map(|(id, _)| id.clone()).collect()
    }

    /// Notes the full generators in a request to the generator `own`.
    fn read_request(&mut self, sender: &str, full: Vec<NodeId>, own: &str, at: Duration) {
        self.full.remove(sender);
        for id in full.into_iter().filter(|id| id != own) {
            let report = Report::new((), at, id == sender);
            self.full.entry(id).or_insert(report);
        }
    }

    /// Notes what an answer says about memory. Version 0.2.0 reports only `large_bytes`.
    pub(super) fn read_answer(
        &mut self,
        (by, ticket): (&str, Ticket),
        answer: &HomeAnswer,
        large_bytes: Option<u64>,
        at: Duration,
    ) {
        if answer.lacks_memory {
            self.full.insert(by.to_owned(), Report::new((), at, true));
        }
        match (ticket, answer.outcome()) {
            (Ticket::Increments(_), HomeOutcome::Accepted) => {
                self.stopped_until = answer.lacks_memory.then_some(at + FULL_TIME);
            }
            (Ticket::Increments(_), _) if answer.lacks_memory => {
                self.stopped_until = Some(at + SHORTAGE_TIME)
            }
            (Ticket::Poll(_), HomeOutcome::Accepted) if self.takeover.is_none() => {
                let size = match answer.state_bytes {
                    0 => Size::new(large_bytes.unwrap_or(0), 0),
                    bytes => Size::new(bytes, answer.state_series),
                };
                let version = answer.mark.as_ref().and_then(|mark| mark.version);
                let has_state = answer.published.is_some() || version.is_some_and(|it| it.term > 0);
                self.note_size(Report::new(size, at, has_state));
            }
            _ => {}
        }
    }

    /// Keeps the largest size in the answers to one probe.
    fn note_size(&mut self, report: Report<Size>) {
        let is_better = |known: Report<Size>| {
            let is_outdated = !known.is_direct || report.at >= known.at + FULL_TIME;
            report.is_direct && (is_outdated || report.value.bytes >= known.value.bytes)
        };
        if report.value.bytes > 0 && self.reported.is_none_or(is_better) {
            self.reported = Some(report);
        }
    }

    /// Adds the tenant's size to the answer to a probe. Only a home has `series`.
    fn report_size(&mut self, machine: &Tenant, series: Option<u64>, to: &mut HomeAnswer) {
        let remembered = self.reported.filter(|it| it.is_direct && self.was_full);
        let size = series.map(|series| self.own.with_series(series));
        let stored = || Some(self.counter.size_of_state(&machine.newest_state()?.body));
        let size = size.or_else(stored).or(remembered.map(|it| it.value));
        let Size { bytes, series } = size.unwrap_or_default();
        (to.state_bytes, to.state_series) = (bytes, series);
    }

    /// Notes a state of this generator as the home.
    pub(super) fn note_state(&mut self, body: &Bytes) {
        self.own = Size::of(body);
    }

    /// Ends a takeover, and returns what the new home keeps.
    pub(super) fn for_home(&mut self, now: Duration) -> Self {
        let before = std::mem::take(self);
        Self {
            own: before.own,
            warm_up: before.warm_up,
            warm_at: now + WARM_UP_TIME,
            headroom: before.headroom,
            full: before.full,
            is_waiting: before.is_waiting,
            ..Self::default()
        }
    }

    fn expire(&mut self, now: Duration) {
        self.full.retain(|_, report| now < report.at + FULL_TIME);
        self.shortage
            .take_if(|(_, last)| now >= *last + SHORTAGE_TIME);
        self.was_full &= self.shortage.is_some();
        self.stopped_until.take_if(|until| now >= *until);
        self.reported.take_if(|it| match it.is_direct {
            true => now >= it.at + SIZE_LIFETIME,
            false => now >= it.at + FULL_TIME,
        });
    }
}

impl<T> Report<T> {
    fn new(value: T, at: Duration, is_direct: bool) -> Self {
        Self {
            value,
            at,
            is_direct,
        }
    }
}

impl SeriesHost<'_> {
    pub(super) fn reserve_memory(&mut self, need: Need<'_>) -> bool {
        match need {
            Need::Takeover {
                stored,
                is_own,
                has_home,
            } => {
                let memory = &mut self.series.memory;
                let is_late = |(since, _)| self.now >= since + SEARCH_TIME;
                let priority = match !has_home && (is_own || memory.shortage.is_some_and(is_late)) {
                    true => Priority::High,
                    false => Priority::Low,
                };
                let stored = stored.map(|body| memory.counter.size_of_state(body));
                let stored = stored.unwrap_or_default();
                let size = memory.reported.map_or(stored, |it| it.value.max(stored));
                // A home of 0.2.0 reports only large sizes. It must not step down for a generator that is full.
                if has_home
                    && size.bytes == 0
                    && !self.reserve_takeover(Size::new(LARGE_BYTES as u64, 0), 0, priority, true)
                {
                    return false;
                }
                self.reserve_takeover(size, stored.bytes, priority, is_own && !has_home)
            }
            Need::Restore(body) => {
                let memory = &mut self.series.memory;
                let size = memory.counter.size_of_state(body);
                memory.own = size;
                memory.reported = Some(Report::new(size, self.now, true));
                // The previous home has stepped down, so a little growth since the probe is no reason to give up.
                let reserved = memory.takeover.as_ref().map_or(0, Reservation::bytes);
                size.registry_bytes() <= reserved + reserved / 8
                    || self.reserve_takeover(size, size.bytes, Priority::High, false)
            }
            Need::Round => {
                let bytes = self.present_size().round_bytes();
                self.series.memory.headroom = Some(self.homes.state.memory.ledger.headroom(bytes));
                self.reserve_work(bytes)
            }
            Need::Difference(body) => self.reserve_work(2 * Size::of(body).home_bytes()),
            Need::Copy { body, replaced } => self.has_room_for_copy(body, replaced),
            Need::Increments(body) => self.reserve_increments(body),
        }
    }

    /// Frees the reservations that the last step has finished with, and decides whether the tenant waits.
    pub(super) fn settle_memory(&mut self, machine: &Tenant) {
        let memory = &mut self.series.memory;
        memory.expire(self.now);
        memory.increments = None;
        let is_new_home = machine.is_home() && self.now < memory.warm_at;
        memory
            .warm_up
            .take_if(|_| !is_new_home && !machine.is_claiming());
        memory.takeover.take_if(|_| !machine.is_claiming());
        memory.work.take_if(|_| !machine.has_round());
        memory.work.iter_mut().for_each(Reservation::note_allocated);
        memory
            .headroom
            .take_if(|_| !machine.is_home() && !machine.is_claiming());
        memory.reported.take_if(|_| machine.is_home());
        let knows_home = machine.knows_home(self.view);
        let lacks_home = memory.was_full && !knows_home;
        // Rejected pushes cause no attempts, so the shortage can expire. The size must outlast it.
        memory.awaits_room =
            (memory.awaits_room || lacks_home) && !knows_home && memory.reported.is_some();
        let is_waiting = !machine.is_home() && (lacks_home || memory.stopped_until.is_some());
        if std::mem::replace(&mut memory.is_waiting, is_waiting) != is_waiting {
            self.homes.set_waiting(self.tenant, is_waiting);
        }
    }

    fn present_size(&self) -> Size {
        let series = self.home().map_or(0, |it| it.registry().active().series);
        self.series.memory.own.with_series(series)
    }

    /// A tenant that `has_fitted` here before a restart needs no more for its warm-up than it had then.
    fn reserve_takeover(
        &mut self,
        size: Size,
        stored_bytes: u64,
        priority: Priority,
        has_fitted: bool,
    ) -> bool {
        let (ledger, now) = (&self.homes.state.memory.ledger, self.now);
        let memory = &mut self.series.memory;
        (memory.takeover, memory.warm_up, memory.own) = (None, None, size);
        // A new tenant has only the series that its pushes were admitted for.
        if size.bytes == 0 {
            return true;
        }
        let growth = Growth {
            bytes: size.home_bytes() - stored_bytes,
            priority,
            tenant_bytes: size.home_bytes(),
            round_bytes: size.round_bytes(),
            warm_up_bytes: (!has_fitted).then(|| size.warm_up_bytes()),
        };
        match ledger.grow(growth, now) {
            Ok(reservation) => {
                memory.takeover = Some(reservation);
                memory.warm_up = growth.warm_up_bytes.map(|bytes| ledger.warm_up(bytes));
                memory.headroom = Some(ledger.headroom(growth.round_bytes));
            }
            Err(shortage) => {
                tracing::debug!(tenant = %self.tenant, bytes = growth.bytes, ?shortage, "no memory to take a tenant");
                let since = memory.shortage.map_or(now, |(since, _)| since);
                memory.shortage = Some((since, now));
                if shortage == Shortage::Full || now >= since + BUSY_TIME {
                    let report = Report::new((), now, true);
                    memory.full.insert(self.view.id.clone(), report);
                    memory.was_full = true;
                }
            }
        }
        memory.takeover.is_some()
    }

    fn reserve_work(&mut self, bytes: u64) -> bool {
        let memory = &mut self.series.memory;
        // A round can follow another one within a step. It must queue again.
        memory.work = None;
        let since = memory.work_waits_since.unwrap_or(self.now);
        memory.work = self.homes.state.memory.ledger.work(bytes, since, self.now);
        memory.work_waits_since = memory.work.is_none().then_some(since);
        memory.work.is_some()
    }

    fn has_room_for_copy(&self, body: &Bytes, replaced: usize) -> bool {
        let ledger = &self.homes.state.memory.ledger;
        let growth = |priority| Growth {
            bytes: body.len().saturating_sub(replaced) as u64,
            priority,
            tenant_bytes: Size::of(body).home_bytes(),
            warm_up_bytes: None,
            round_bytes: 0,
        };
        if replaced == 0 {
            return ledger.grow(growth(Priority::Normal), self.now).is_ok();
        }
        // A refusal deletes the present copy, so a short peak must not cause one.
        body.len() <= replaced
            || ledger.is_negligible((body.len() - replaced) as u64, self.now)
            || ledger.grow(growth(Priority::High), self.now).err() != Some(Shortage::Full)
    }

    fn reserve_increments(&mut self, body: &Bytes) -> bool {
        let (ledger, now) = (&self.homes.state.memory.ledger, self.now);
        let tenant_bytes = self.present_size().home_bytes();
        // They may have no new series at all. So like a push, they need only a home that is not full yet.
        let has_room = |priority| {
            let growth = Growth {
                bytes: 0,
                priority,
                tenant_bytes,
                round_bytes: 0,
                warm_up_bytes: None,
            };
            ledger.grow(growth, now).is_ok()
        };
        // They are restored, and then added to the series.
        let reserve = |size: Size| ledger.transfer(2 * size.registry_bytes(), now);
        // Their spans are acknowledged, so they may use more than pushes. But the helper must then take no more.
        let takes_pushes = has_room(Priority::Push);
        let memory = &mut self.series.memory;
        if takes_pushes || has_room(Priority::High) {
            // Counting their series takes time, so it is done only if the estimate does not fit.
            memory.increments = reserve(Size::new(body.len() as u64, 0))
                .or_else(|| reserve(memory.counter.size_of_increments(body)));
        }
        memory.stops_helper = !takes_pushes || memory.increments.is_none();
        memory.increments.is_some()
    }
}
