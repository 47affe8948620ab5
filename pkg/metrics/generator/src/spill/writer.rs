//! The writer of spill files: it paces the scans for overdue counts, and orders, throttles and batches the writes.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use homes::View;
use lifecycle::{Shutdown, run_in_parallel};
use model::TenantId;
use parking_lot::{Mutex, MutexGuard};

use super::Change;
use super::scan::Scan;
use crate::tenants::Tenants;
use crate::throttle::{Throttle, Work};

/// The time between two passes of the writer, and between two scans of all tenants.
pub(super) const PASS_INTERVAL: Duration = Duration::from_millis(100);
pub(super) const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// The number of files that are flushed together, and the size in bytes at which no more are added.
const BATCH_FILES: usize = 32;
const FULL_BATCH_BYTES: usize = 4 << 20;

/// The most overdue tenants in a pass without a quorum. No rounds need the CPU then.
const MAX_PASS_FILES: usize = 512;

/// The pause after a batch, as a multiple of its duration. With a quorum, counts may be overdue because the disk is
/// slow, and spilling must not take more than a twentieth of it from the rounds.
const PAUSE_FACTOR: u32 = 19;

/// The work of the writer, and the results of its last scan.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    /// It is locked during a pass, before any tenant.
    schedule: Mutex<Schedule>,
    /// The tenants whose progress waits for their file.
    urgent: Mutex<BTreeSet<TenantId>>,
    has_thread: AtomicBool,
    /// The voter's time up to which all due counts are in samples or at a home, in milliseconds.
    collected_until_ms: AtomicU64,
    unsaved_spans: AtomicU64,
}

/// One pass of the writer. No other one begins until it is dropped.
#[derive(Debug)]
pub(crate) struct Pass<'a> {
    writer: &'a Writer,
    schedule: MutexGuard<'a, Schedule>,
    tenants: &'a Tenants,
    throttle: &'a Throttle,
    now: Duration,
}

#[derive(Debug, Default)]
struct Schedule {
    scan_at: Duration,
    /// The tenants with overdue counts, oldest first.
    due: VecDeque<TenantId>,
    is_closed: bool,
}

impl Writer {
    /// Makes the next pass change a tenant's file, whatever the limits are.
    pub(crate) fn hurry(&self, tenant: &TenantId) {
        self.urgent.lock().insert(tenant.clone());
    }

    /// Waits for a pass in progress, and allows no other one.
    pub(crate) fn close(&self) {
        self.schedule.lock().is_closed = true;
    }

    /// Returns the time up to which all due counts were in samples or at a home at the last scan.
    pub(crate) fn collected_until(&self) -> Duration {
        Duration::from_millis(self.collected_until_ms.load(Ordering::Relaxed))
    }

    /// Returns the number of spans that were only in memory at the last scan.
    pub(crate) fn unsaved_spans(&self) -> u64 {
        self.unsaved_spans.load(Ordering::Relaxed)
    }

    /// Calls `pass` until shutdown, with the time and the most overdue tenants that it may save. Blocks.
    pub(crate) fn run(
        &self,
        shutdown: &Shutdown,
        has_quorum: impl Fn() -> bool,
        pass: impl Fn(Instant, usize),
    ) {
        self.has_thread.store(true, Ordering::Relaxed);
        let mut paused_until = Instant::now();
        while !shutdown.wait_blocking(PASS_INTERVAL) {
            pass(Instant::now(), 0);
            let start = Instant::now();
            if !has_quorum() {
                pass(start, MAX_PASS_FILES);
            } else if start >= paused_until {
                pass(start, BATCH_FILES);
                paused_until = Instant::now() + start.elapsed() * PAUSE_FACTOR;
            }
        }
        self.has_thread.store(false, Ordering::Relaxed);
    }

    /// Calls `pass` once, unless a thread [runs](Self::run) the passes.
    pub(crate) fn run_once(&self, now: Instant, pass: impl FnOnce(Instant, usize)) {
        if !self.has_thread.load(Ordering::Relaxed) {
            pass(now, BATCH_FILES);
        }
    }

    /// Waits for a pass in progress, and begins the next; `None` if the writer is closed. The caller must hold no tenant.
    pub(crate) fn begin_pass<'a>(
        &'a self,
        tenants: &'a Tenants,
        throttle: &'a Throttle,
        now: Duration,
    ) -> Option<Pass<'a>> {
        let schedule = self.schedule.lock();
        (!schedule.is_closed).then_some(Pass {
            writer: self,
            schedule,
            tenants,
            throttle,
            now,
        })
    }
}

impl Pass<'_> {
    /// Measures the unwritten counts if that is due, and finds the overdue tenants. `visit` must add each tenant.
    pub(crate) fn scan_if_due(&mut self, view: &View, visit: impl FnOnce(&mut Scan<'_>)) {
        if self.now < self.schedule.scan_at {
            return;
        }
        self.schedule.scan_at = self.now + self.throttle.stretch(SCAN_INTERVAL);
        let mut scan = Scan::new(self.writer, self.tenants, view, self.now);
        visit(&mut scan);
        let until_ms = scan.collected_until.as_millis() as u64;
        self.writer
            .collected_until_ms
            .store(until_ms, Ordering::Relaxed);
        self.writer
            .unsaved_spans
            .store(scan.unsaved_spans, Ordering::Relaxed);
        scan.due.sort();
        self.schedule.due = scan.due.into_iter().map(|(_, tenant)| tenant).collect();
    }

    /// Changes the urgent files, and those of up to `limit` overdue tenants.
    ///
    /// `prepare` and `finish` lock a tenant, and call [`Change::prepare`] and [`Change::finish`]. In between, the pass
    /// waits for the disk without the lock of any tenant.
    pub(crate) fn change_files(
        mut self,
        limit: usize,
        has_quorum: bool,
        prepare: impl Fn(&TenantId) -> Option<Change>,
        finish: impl Fn(Change),
    ) {
        let urgent = std::mem::take(&mut *self.writer.urgent.lock());
        // Without CPU, all tenants become overdue together. A full batch would then delay heartbeats and cost the quorum.
        // Without a quorum, only files can save counts, so they use the tokens of collections.
        let work = match has_quorum {
            true => Work::Spill,
            false => Work::Collection,
        };
        let is_admitted = |_: &mut TenantId| self.throttle.admits(work);
        let overdue = std::iter::from_fn(|| self.schedule.due.pop_front_if(is_admitted))
            .take(limit)
            .filter(|it| !urgent.contains(it))
            .filter_map(|it| prepare(&it))
            // Only a file takes a token, or a tenant that lacks the memory for one would take them all.
            .inspect(|_| self.throttle.charge(work));
        let changes = (urgent.iter()).filter_map(&prepare);
        let metrics = &self.tenants.dependencies.metrics;
        let flush = |mut batch: Vec<Change>| {
            run_in_parallel(BATCH_FILES, batch.iter_mut().collect(), |change| {
                change.apply(metrics)
            });
            batch.into_iter().for_each(&finish);
        };
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for change in changes.chain(overdue) {
            bytes += change.bytes();
            batch.push(change);
            if batch.len() >= BATCH_FILES || bytes >= FULL_BATCH_BYTES {
                flush(std::mem::take(&mut batch));
                bytes = 0;
            }
        }
        flush(batch);
    }
}
