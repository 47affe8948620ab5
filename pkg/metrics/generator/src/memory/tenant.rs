//! Admission control for one tenant: its reservations, its estimated size, and the generators that are full for it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use homes::{Need, NodeId, Tenant, Ticket, View};
use model::TenantId;
use proto::cluster::{HomeAnswer, HomeOutcome};

use super::ledger::{Growth, Headroom, Priority, Reservation, Shortage};
use super::size::{SeriesCounter, Size};
use super::{LOG_TARGET, Memory};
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

/// One step of a tenant's state machine, in which memory is reserved and freed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step<'a> {
    pub(crate) memory: &'a Memory,
    pub(crate) tenant: &'a TenantId,
    pub(crate) view: &'a View,
    pub(crate) now: Duration,
}

/// The reservations of one tenant, and what is known about its size and about room for it.
#[derive(Debug, Default)]
pub(crate) struct TenantMemory {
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

impl TenantMemory {
    /// Returns whether the tenant's entry must stay, although it may have no counts.
    pub(crate) fn is_short(&self) -> bool {
        self.is_waiting || self.awaits_room || self.shortage.is_some() || !self.full.is_empty()
    }

    pub(crate) fn is_full(&self, generator: &str) -> bool {
        self.full.contains_key(generator)
    }

    pub(crate) fn full_count(&self) -> usize {
        self.full.len()
    }

    /// Returns the full generators for a request.
    pub(crate) fn full_generators(&self) -> Vec<NodeId> {
        let direct = self.full.iter().filter(|(_, report)| report.is_direct);
        direct.map(|(id, _)| id.clone()).collect()
    }

    /// Notes the full generators in a request to the generator `own`.
    pub(crate) fn read_request(
        &mut self,
        sender: &str,
        full: Vec<NodeId>,
        own: &str,
        at: Duration,
    ) {
        self.full.remove(sender);
        for id in full.into_iter().filter(|id| id != own) {
            let report = Report::new((), at, id == sender);
            self.full.entry(id).or_insert(report);
        }
    }

    /// Notes what an answer says about memory. Version 0.2.0 reports only `large_bytes`.
    pub(crate) fn read_answer(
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

    /// Returns whether the answer that the generator `own` is about to send must say that it lacks memory.
    pub(crate) fn take_lack(&mut self, own: &str) -> bool {
        std::mem::take(&mut self.stops_helper) || self.is_full(own)
    }

    /// Adds the tenant's size to the answer to a probe. Only a home has `series`.
    pub(crate) fn report_size(
        &mut self,
        machine: &Tenant,
        series: Option<u64>,
        to: &mut HomeAnswer,
    ) {
        let remembered = self.reported.filter(|it| it.is_direct && self.was_full);
        let size = series.map(|series| self.own.with_series(series));
        let stored = || Some(self.counter.size_of_state(&machine.newest_state()?.body));
        let size = size.or_else(stored).or(remembered.map(|it| it.value));
        let Size { bytes, series } = size.unwrap_or_default();
        (to.state_bytes, to.state_series) = (bytes, series);
    }

    /// Notes a state of this generator as the home.
    pub(crate) fn note_state(&mut self, body: &Bytes) {
        self.own = Size::of(body);
    }

    /// Returns the size of its last state as the home, after a change to this number of series.
    pub(super) fn size_with(&self, series: u64) -> Size {
        self.own.with_series(series)
    }

    /// Ends a takeover, and returns what the new home keeps.
    pub(crate) fn for_home(&mut self, now: Duration) -> Self {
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

    /// Reserves what a step needs, and returns whether there is room. `home_series` counts the tenant's series if this
    /// generator is its home.
    pub(crate) fn reserve(
        &mut self,
        step: Step<'_>,
        need: Need<'_>,
        home_series: impl FnOnce() -> u64,
    ) -> bool {
        match need {
            Need::Takeover {
                stored,
                is_own,
                has_home,
            } => {
                let is_late = |(since, _)| step.now >= since + SEARCH_TIME;
                let priority = match !has_home && (is_own || self.shortage.is_some_and(is_late)) {
                    true => Priority::High,
                    false => Priority::Low,
                };
                let stored = stored.map(|body| self.counter.size_of_state(body));
                let stored = stored.unwrap_or_default();
                let size = self.reported.map_or(stored, |it| it.value.max(stored));
                // A home of 0.2.0 reports only large sizes. It must not step down for a generator that is full.
                if has_home
                    && size.bytes == 0
                    && !self.reserve_takeover(
                        step,
                        Size::new(LARGE_BYTES as u64, 0),
                        0,
                        priority,
                        true,
                    )
                {
                    return false;
                }
                self.reserve_takeover(step, size, stored.bytes, priority, is_own && !has_home)
            }
            Need::Restore(body) => {
                let size = self.counter.size_of_state(body);
                self.own = size;
                self.reported = Some(Report::new(size, step.now, true));
                // The previous home has stepped down, so a little growth since the probe is no reason to give up.
                let reserved = self.takeover.as_ref().map_or(0, Reservation::bytes);
                size.registry_bytes() <= reserved + reserved / 8
                    || self.reserve_takeover(step, size, size.bytes, Priority::High, false)
            }
            Need::Round => {
                let bytes = self.size_with(home_series()).round_bytes();
                self.headroom = Some(step.memory.ledger.headroom(bytes));
                self.reserve_work(step, bytes)
            }
            Need::Difference(body) => self.reserve_work(step, 2 * Size::of(body).home_bytes()),
            Need::Copy { body, replaced } => has_room_for_copy(step, body, replaced),
            Need::Increments(body) => self.reserve_increments(step, body, home_series()),
        }
    }

    /// Frees the reservations that the last step has finished with, and decides whether the tenant waits.
    pub(crate) fn settle(&mut self, step: Step<'_>, machine: &Tenant) {
        self.expire(step.now);
        self.increments = None;
        let is_new_home = machine.is_home() && step.now < self.warm_at;
        self.warm_up
            .take_if(|_| !is_new_home && !machine.is_claiming());
        self.takeover.take_if(|_| !machine.is_claiming());
        self.work.take_if(|_| !machine.has_round());
        self.work.iter_mut().for_each(Reservation::note_allocated);
        self.headroom
            .take_if(|_| !machine.is_home() && !machine.is_claiming());
        self.reported.take_if(|_| machine.is_home());
        let knows_home = machine.knows_home(step.view);
        let lacks_home = self.was_full && !knows_home;
        // Rejected pushes cause no attempts, so the shortage can expire. The size must outlast it.
        self.awaits_room =
            (self.awaits_room || lacks_home) && !knows_home && self.reported.is_some();
        let is_waiting = !machine.is_home() && (lacks_home || self.stopped_until.is_some());
        if std::mem::replace(&mut self.is_waiting, is_waiting) != is_waiting {
            step.memory.set_waiting(step.tenant, is_waiting);
        }
    }

    /// A tenant that `has_fitted` here before a restart needs no more for its warm-up than it had then.
    fn reserve_takeover(
        &mut self,
        step: Step<'_>,
        size: Size,
        stored_bytes: u64,
        priority: Priority,
        has_fitted: bool,
    ) -> bool {
        let (ledger, now) = (&step.memory.ledger, step.now);
        (self.takeover, self.warm_up, self.own) = (None, None, size);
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
                self.takeover = Some(reservation);
                self.warm_up = growth.warm_up_bytes.map(|bytes| ledger.warm_up(bytes));
                self.headroom = Some(ledger.headroom(growth.round_bytes));
            }
            Err(shortage) => {
                tracing::debug!(target: LOG_TARGET, tenant = %step.tenant, bytes = growth.bytes, ?shortage, "no memory to take a tenant");
                let since = self.shortage.map_or(now, |(since, _)| since);
                self.shortage = Some((since, now));
                if shortage == Shortage::Full || now >= since + BUSY_TIME {
                    let report = Report::new((), now, true);
                    self.full.insert(step.view.id.clone(), report);
                    self.was_full = true;
                }
            }
        }
        self.takeover.is_some()
    }

    fn reserve_work(&mut self, step: Step<'_>, bytes: u64) -> bool {
        // A round can follow another one within a step. It must queue again.
        self.work = None;
        let since = self.work_waits_since.unwrap_or(step.now);
        self.work = step.memory.ledger.work(bytes, since, step.now);
        self.work_waits_since = self.work.is_none().then_some(since);
        self.work.is_some()
    }

    fn reserve_increments(&mut self, step: Step<'_>, body: &Bytes, home_series: u64) -> bool {
        let (ledger, now) = (&step.memory.ledger, step.now);
        let tenant_bytes = self.size_with(home_series).home_bytes();
        // They may have no new series at all. So like a push, they need only a home that is not full yet.
        let shortage = |priority| {
            let growth = Growth {
                bytes: 0,
                priority,
                tenant_bytes,
                round_bytes: 0,
                warm_up_bytes: None,
            };
            ledger.grow(growth, now).err()
        };
        // They are restored, and then added to the series.
        let reserve = |size: Size| ledger.transfer(2 * size.registry_bytes(), now);
        // Only a tenant that has grown since its last state needs the higher estimate of a round.
        let has_grown = home_series > self.own.series + self.own.series / 64;
        let takes_pushes = shortage(Priority::Push).is_none()
            || !has_grown && shortage(Priority::Normal) != Some(Shortage::Full);
        // Their spans are acknowledged, so they may use more than pushes. But the helper must then take no more.
        if takes_pushes || shortage(Priority::High).is_none() {
            // Counting their series takes time, so it is done only if the estimate does not fit.
            self.increments = reserve(Size::new(body.len() as u64, 0))
                .or_else(|| reserve(self.counter.size_of_increments(body)));
        }
        self.stops_helper = !takes_pushes || self.increments.is_none();
        self.increments.is_some()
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

fn has_room_for_copy(step: Step<'_>, body: &Bytes, replaced: usize) -> bool {
    let ledger = &step.memory.ledger;
    let growth = |priority| Growth {
        bytes: body.len().saturating_sub(replaced) as u64,
        priority,
        tenant_bytes: Size::of(body).home_bytes(),
        warm_up_bytes: None,
        round_bytes: 0,
    };
    if replaced == 0 {
        return ledger.grow(growth(Priority::Normal), step.now).is_ok();
    }
    // A refusal deletes the present copy, so a short peak must not cause one.
    body.len() <= replaced
        || ledger.is_negligible((body.len() - replaced) as u64, step.now)
        || ledger.grow(growth(Priority::High), step.now).err() != Some(Shortage::Full)
}
