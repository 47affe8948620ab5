//! The shared context of a simulation: its random numbers, its clock and its log.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use model::{Clock, ClusterSeed, TenantId};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use crate::span_audit::SpanAudit;

/// The wall clock at the start, in nanoseconds since the Unix epoch.
const BEGIN: u64 = 1_700_000_000_000_000_000;

pub(crate) const TENANT: &str = "acme";

pub(crate) fn tenant() -> TenantId {
    TenantId::parse(TENANT).unwrap()
}

pub(crate) fn cluster_seed() -> ClusterSeed {
    ClusterSeed::from_text("cluster")
}

/// A planted bug, by which the simulation is tested itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A generator that starts to leave while it applies a push reports that it has not applied it.
    DeniesAppliedPushes,
    /// Generators do not deduplicate pushes.
    NeverDeduplicates,
    /// Generators respond before they apply a push.
    RespondsBeforeApplying,
    /// Generators do not restore the series that they saved.
    LosesStateAtRestart,
    /// Distributors forget the progress of incomplete pushes.
    ForgetsIncompletePushes,
    /// Distributors do not send their records of pushes to each other.
    SharesNoRecords,
    /// Distributors send a push in doubt to the next generator after two seconds.
    FailsOverInDoubt,
    /// Halves of edges stay on their generator when their traces get another owner.
    DoesNotTransferEdges,
}

/// The shared context. All random choices and delays of a simulation come from it.
#[derive(Clone, Debug)]
pub(crate) struct World(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    random: Mutex<StdRng>,
    begin: Instant,
    clock: Clock,
    bug: Option<Bug>,
    ring_size: Option<u64>,
    log: Mutex<Vec<String>>,
    wrong: Mutex<Vec<String>>,
    span_audit: SpanAudit,
}

impl World {
    pub(crate) fn new(seed: u64, bug: Option<Bug>) -> Self {
        Self(Arc::new(Inner {
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            begin: Instant::now(),
            clock: Clock::manual(BEGIN),
            bug,
            ring_size: Some(0),
            log: Mutex::default(),
            wrong: Mutex::default(),
            span_audit: SpanAudit::default(),
        }))
    }

    /// Lets assignments decide the number of the tenant's generators. Otherwise it has all.
    pub(crate) fn with_automatic_size(mut self) -> Self {
        Arc::get_mut(&mut self.0).unwrap().ring_size = None;
        self
    }

    pub(crate) fn ring_size(&self) -> Option<u64> {
        self.0.ring_size
    }

    /// Returns a random number of at least `least` and below `end`.
    pub(crate) fn number(&self, least: u64, end: u64) -> u64 {
        self.0.random.lock().random_range(least..end)
    }

    pub(crate) fn chance(&self, percent: u64) -> bool {
        percent > 0 && self.number(0, 100) < percent
    }

    pub(crate) fn millis(&self, least: u64, end: u64) -> Duration {
        Duration::from_millis(self.number(least, end))
    }

    pub(crate) fn pick<'a, T>(&self, among: &'a [T]) -> Option<&'a T> {
        let count = among.len() as u64;
        (count > 0).then(|| &among[self.number(0, count) as usize])
    }

    pub(crate) fn has(&self, bug: Bug) -> bool {
        self.0.bug == Some(bug)
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.0.clock
    }

    /// Moves the wall clock to the time of the runtime, and returns it.
    pub(crate) fn unix_nanos(&self) -> u64 {
        let now = BEGIN + u64::try_from(self.0.begin.elapsed().as_nanos()).unwrap();
        self.0.clock.set(now);
        now
    }

    /// Returns the records of counted spans.
    pub(crate) fn span_audit(&self) -> &SpanAudit {
        &self.0.span_audit
    }

    /// Logs an event.
    pub(crate) fn log(&self, what: impl AsRef<str>) {
        let millis = self.0.begin.elapsed().as_millis();
        let line = format!("{millis:>6} ms  {}", what.as_ref());
        self.0.log.lock().push(line);
    }

    /// Logs an event that must not happen.
    pub(crate) fn violation(&self, what: String) {
        self.log(format!("VIOLATION: {what}"));
        self.0.wrong.lock().push(what);
    }

    /// Returns the log, and the events that must not happen.
    pub(crate) fn log_and_violations(&self) -> (Vec<String>, Vec<String>) {
        (self.0.log.lock().clone(), self.0.wrong.lock().clone())
    }
}

/// A value that tasks can wait for. They wake in the order in which they started to wait, so that
/// the simulation is deterministic. Tokio's channels wake them in any order.
#[derive(Debug)]
pub(crate) struct Watched<T>(Arc<(Mutex<T>, Notify)>);

impl<T> Clone for Watched<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: Copy + PartialEq> Watched<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Arc::new((Mutex::new(value), Notify::new())))
    }

    pub(crate) fn is(&self, value: T) -> bool {
        *self.0.0.lock() == value
    }

    pub(crate) fn set(&self, value: T) {
        *self.0.0.lock() = value;
        self.0.1.notify_waiters();
    }

    /// Waits until the value is `value`.
    pub(crate) async fn until(&self, value: T) {
        loop {
            let changed = self.0.1.notified();
            if self.is(value) {
                return;
            }
            changed.await;
        }
    }
}

/// The tasks of a simulated process, which end with it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tasks(Arc<Mutex<JoinSet<()>>>);

impl Tasks {
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let mut tasks = self.0.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(work)
    }

    pub(crate) fn kill(&self) {
        self.0.lock().abort_all();
    }

    /// Waits until all tasks have ended, at most for `most`, and aborts the rest.
    pub(crate) async fn drain(&self, most: Duration) {
        let mut tasks = std::mem::take(&mut *self.0.lock());
        let all = async { while tasks.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(most, all).await;
        tasks.abort_all();
    }
}

impl<F> hyper::rt::Executor<F> for Tasks
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, work: F) {
        self.spawn(work);
    }
}
