//! A congestion window for the pushes to one generator, with a fair queue before it.
//!
//! The window is what the generator has applied in the last half second, so a push spends about that time there. Further
//! pushes wait here. They are not in doubt, they can still go to another generator, and rejecting them costs the
//! generator nothing. docs/internals/adr/0074-reject-early.md has the reasons.
//!
//! Tenants share the window and the queue by max-min fairness: for a tenant, the bytes of each other tenant count only up
//! to its own. So a light tenant passes a heavy one, and heavy tenants are rejected first.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;
use telemetry::Expected as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The time that a push should spend at a busy generator. It is several periods of a CPU limit, and below the time after
/// which a ping fails.
const TARGET_DELAY: Duration = Duration::from_millis(500);

/// The smallest window in bytes.
const MIN_WINDOW: u64 = 256 << 10;

/// The cost of a push besides its length, in bytes.
const PUSH_OVERHEAD: u64 = 1 << 10;

/// The length of a full queue in windows, which is a wait of one second.
const QUEUED_WINDOWS: f64 = 2.0;

/// The number of waiting tenants that are tried for free room. Each try reads all tenants.
const LOOKAHEAD: usize = 4;

/// The pushes to one generator that are in flight or wait.
#[derive(Debug)]
pub(super) struct CongestionWindow(Mutex<State>);

/// The place of a push in the queue and then in the window. Dropping it frees the place.
#[derive(Debug)]
pub(super) struct Slot<'a> {
    window: &'a CongestionWindow,
    tenant: &'a TenantId,
    cost: u64,
    /// Its number in the queue, if it had to wait.
    number: Option<u64>,
    pub(super) is_applied: bool,
}

#[derive(Debug)]
struct State {
    /// The tenants with a slot.
    tenants: HashMap<TenantId, TenantLoad>,
    /// The tenants with waiting pushes, in the order of start-time fair queueing.
    order: BTreeMap<Turn, TenantId>,
    /// The start of the last push that has left the queue, in bytes.
    virtual_time: u64,
    last_number: u64,
    in_flight: u64,
    /// The applied bytes as of `applied_at`. They decay with the time constant [`TARGET_DELAY`].
    applied: f64,
    applied_at: Instant,
    /// When the queue was last empty.
    queued_since: Instant,
}

/// A start in virtual time, and a number that breaks ties.
type Turn = (u64, u64);

#[derive(Debug, Default)]
struct TenantLoad {
    in_flight: u64,
    queued: u64,
    /// The waiting pushes by their numbers, each with its cost.
    queue: BTreeMap<u64, (u64, oneshot::Sender<()>)>,
    turn: Turn,
}

impl CongestionWindow {
    pub(super) fn new() -> Self {
        Self(Mutex::new(State {
            tenants: HashMap::new(),
            order: BTreeMap::new(),
            virtual_time: 0,
            last_number: 0,
            in_flight: 0,
            applied: 0.0,
            applied_at: Instant::now(),
            queued_since: Instant::now(),
        }))
    }

    /// Returns whether a new push of the tenant would wait for too long.
    pub(super) fn is_full(&self, tenant: &TenantId, bytes: usize) -> bool {
        let state = self.0.lock();
        if state.order.is_empty() {
            return false;
        }
        let now = Instant::now();
        // At the start of a burst, the speed of the generator is unknown. And the pushes for a silent one soon fail over.
        if now - state.queued_since < TARGET_DELAY || state.applied_at <= state.queued_since {
            return false;
        }
        let level = state.tenants.get(tenant).map_or(0, |it| it.queued) + cost(bytes);
        let ahead: u64 = state.tenants.values().map(|it| it.queued.min(level)).sum();
        ahead as f64 > QUEUED_WINDOWS * state.applied
    }

    /// Takes a slot. If the push has to wait, the receiver is ready when it may be sent.
    pub(super) fn enter<'a>(
        &'a self,
        tenant: &'a TenantId,
        bytes: usize,
    ) -> (Slot<'a>, Option<oneshot::Receiver<()>>) {
        let cost = cost(bytes);
        let (number, turn) = self.0.lock().enter(tenant, cost, Instant::now()).unzip();
        let slot = Slot {
            window: self,
            tenant,
            cost,
            number,
            is_applied: false,
        };
        (slot, turn)
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let (state, now) = (&mut *self.window.0.lock(), Instant::now());
        if self.is_applied {
            (state.applied, state.applied_at) = (state.applied_by(now) + self.cost as f64, now);
        }
        let Some(load) = state.tenants.get_mut(self.tenant).expected() else {
            return;
        };
        if self.number.and_then(|it| load.queue.remove(&it)).is_some() {
            load.queued -= self.cost;
            if load.queue.is_empty() {
                state.order.remove(&load.turn);
            }
        } else {
            load.in_flight -= self.cost;
            state.in_flight -= self.cost;
        }
        if load.in_flight + load.queued == 0 {
            state.tenants.remove(self.tenant);
        }
        while state.admit_next(now).is_some() {}
    }
}

impl State {
    fn enter(
        &mut self,
        tenant: &TenantId,
        cost: u64,
        now: Instant,
    ) -> Option<(u64, oneshot::Receiver<()>)> {
        let (in_flight, queued) =
            (self.tenants.get(tenant)).map_or((0, 0), |it| (it.in_flight, it.queued));
        let has_room = queued == 0 && self.has_room(in_flight, cost, now);
        let load = self.tenants.entry(tenant.clone()).or_default();
        if has_room {
            load.in_flight += cost;
            self.in_flight += cost;
            return None;
        }
        if self.order.is_empty() {
            self.queued_since = now;
        }
        self.last_number += 1;
        if queued == 0 {
            load.turn = (load.turn.0.max(self.virtual_time), self.last_number);
            self.order.insert(load.turn, tenant.clone());
        }
        let (sender, receiver) = oneshot::channel();
        load.queued += cost;
        load.queue.insert(self.last_number, (cost, sender));
        Some((self.last_number, receiver))
    }

    /// Moves one push from the queue to the window. Returns `None` if none has room.
    fn admit_next(&mut self, now: Instant) -> Option<()> {
        let turn = self
            .order
            .iter()
            .take(LOOKAHEAD)
            .find_map(|(turn, tenant)| {
                let load = self.tenants.get(tenant).expected()?;
                let (_, (cost, _)) = load.queue.first_key_value().expected()?;
                self.has_room(load.in_flight, *cost, now).then_some(*turn)
            })?;
        let tenant = self.order.remove(&turn)?;
        let load = self.tenants.get_mut(&tenant)?;
        let (number, (cost, sender)) = load.queue.pop_first()?;
        load.queued -= cost;
        load.in_flight += cost;
        self.in_flight += cost;
        self.virtual_time = self.virtual_time.max(turn.0);
        load.turn = (turn.0 + cost, number);
        if !load.queue.is_empty() {
            self.order.insert(load.turn, tenant);
        }
        // Fails if the push has just stopped waiting. Its slot then frees the room.
        let _ = sender.send(());
        Some(())
    }

    /// Returns whether a tenant with `own` bytes in flight may send a push. The push itself does not count, so one of any
    /// size fits an empty window.
    fn has_room(&self, own: u64, cost: u64, now: Instant) -> bool {
        if self.in_flight < MIN_WINDOW {
            return true;
        }
        let window = MIN_WINDOW.max(self.applied_by(now) as u64);
        // One tenant cannot block the window, because its pushes may wait for something other than the CPU.
        let level = (own + cost).min(own.max(window / 2));
        let counted = self.tenants.values().map(|it| it.in_flight.min(level));
        self.in_flight < window || counted.sum::<u64>() < window
    }

    fn applied_by(&self, now: Instant) -> f64 {
        self.applied * (-(now - self.applied_at).div_duration_f64(TARGET_DELAY)).exp()
    }
}

fn cost(bytes: usize) -> u64 {
    bytes as u64 + PUSH_OVERHEAD
}

#[cfg(test)]
mod tests;
