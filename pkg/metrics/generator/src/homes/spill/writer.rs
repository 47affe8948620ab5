//! The writer of spill files. It scans the tenants for overdue counts, and waits for the disk without their locks.

use std::collections::{BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use homes::{Exposure, Snapshot, View};
use lifecycle::{Shutdown, run_in_parallel};
use model::{TenantId, next_collection_ms};
use parking_lot::Mutex;
use prost::Message as _;
use proto::cluster::SavedHome;
use telemetry::{LogThrottle, error_chain};

use super::{File, FileState, Place, ROUND_TIME};
use crate::homes::calls::transfer_time;
use crate::homes::entry::Entry;
use crate::homes::state_files::SEED;
use crate::homes::{Homes, LOG_INTERVAL};
use crate::memory::Reservation;
use crate::state::directory::SaveError;
use crate::state::increments::counts_body;
use crate::state::pieces;
use crate::throttle::Work;

/// The time between two passes of the writer, and between two scans of all tenants.
const PASS_INTERVAL: Duration = Duration::from_millis(100);
const SCAN_INTERVAL: Duration = Duration::from_millis(500);

/// The longest wait for a locked tenant. The next scan finds it again.
const LOCK_TIMEOUT: Duration = Duration::from_millis(5);

/// The number of files that are flushed together, and the size in bytes at which no more are added.
const BATCH_FILES: usize = 32;
const FULL_BATCH_BYTES: usize = 4 << 20;

/// The most overdue tenants in a pass without a quorum. No rounds need the CPU then.
const MAX_PASS_FILES: usize = 512;

/// The pause after a batch, as a multiple of its duration. With a quorum, counts may be overdue because the disk is
/// slow, and spilling must not take more than a twentieth of it from the rounds.
const PAUSE_FACTOR: u32 = 19;

static UNSAVED_LOG: LazyLock<LogThrottle> = LazyLock::new(|| LogThrottle::new(LOG_INTERVAL));
static WITHHELD_LOG: LazyLock<LogThrottle> = LazyLock::new(|| LogThrottle::new(LOG_INTERVAL));

/// The work of the writer, and the results of its last scan.
#[derive(Debug, Default)]
pub(in crate::homes) struct Writer {
    /// It is locked during a pass, before any tenant.
    schedule: Mutex<Schedule>,
    /// The tenants whose progress waits for their file.
    urgent: Mutex<BTreeSet<TenantId>>,
    has_thread: AtomicBool,
    /// The voter's time up to which all due counts are in samples or at a home, in milliseconds.
    collected_until_ms: AtomicU64,
    unsaved_spans: AtomicU64,
}

#[derive(Debug, Default)]
struct Schedule {
    scan_at: Duration,
    /// The tenants with overdue counts, oldest first.
    due: VecDeque<TenantId>,
    is_closed: bool,
}

/// A write or a removal of a file.
struct Change {
    tenant: TenantId,
    place: Arc<Place>,
    /// `None` for a removal.
    content: Option<SavedHome>,
    exposure: Exposure,
    spans: u64,
    /// Whether counts wait for it, so that the old content must not stay.
    is_awaited: bool,
    outcome: Outcome,
    _memory: Option<Reservation>,
}

enum Outcome {
    Written,
    /// The write has failed, and the file has its earlier counts.
    Kept,
    Removed,
    Stuck,
}

impl Writer {
    pub(super) fn hurry(&self, tenant: &TenantId) {
        self.urgent.lock().insert(tenant.clone());
    }

    /// Waits for a pass in progress, and allows no other one.
    pub(in crate::homes) fn close(&self) {
        self.schedule.lock().is_closed = true;
    }
}

impl Place {
    /// Returns the size of the file; `None` if it is gone for good.
    fn write(&self, content: &SavedHome) -> Result<Option<u64>, SaveError> {
        let mut state = self.state.lock();
        if *state == FileState::Removed {
            return Ok(None);
        }
        let may_exist = || *state = FileState::Written;
        (self.directory.replace_home(content, SEED, may_exist)).map(Some)
    }

    pub(super) fn remove(&self) -> Result<(), SaveError> {
        let mut state = self.state.lock();
        if *state != FileState::Removed {
            self.directory.remove_home(*state == FileState::Written)?;
            *state = FileState::Removed;
        }
        Ok(())
    }
}

impl Homes {
    /// Writes and removes spill files until shutdown. Blocks.
    pub(crate) fn run_spills(&self, shutdown: &Shutdown) {
        self.state.spills.has_thread.store(true, Ordering::Relaxed);
        let mut paused_until = Instant::now();
        while !shutdown.wait_blocking(PASS_INTERVAL) {
            self.spill(Instant::now(), 0);
            let start = Instant::now();
            if !self.has_quorum() {
                self.spill(start, MAX_PASS_FILES);
            } else if start >= paused_until {
                self.spill(start, BATCH_FILES);
                paused_until = Instant::now() + start.elapsed() * PAUSE_FACTOR;
            }
        }
        self.state.spills.has_thread.store(false, Ordering::Relaxed);
    }

    /// Does that work in a tick if no thread does, as during a stop and in simulations.
    pub(in crate::homes) fn spill_without_a_thread(&self, now: Instant) {
        if !self.state.spills.has_thread.load(Ordering::Relaxed) {
            self.spill(now, BATCH_FILES);
        }
    }

    /// Returns how long the oldest counts have been due for a sample or a home. Spilled ones count, too, because
    /// their disk may not return from a crash.
    pub(crate) fn collection_lag(&self, now: Instant) -> Duration {
        let until_ms = self.state.spills.collected_until_ms.load(Ordering::Relaxed);
        self.state
            .voter
            .time(now)
            .saturating_sub(Duration::from_millis(until_ms))
    }

    /// Returns the number of spans that were only in memory at the last scan.
    pub(crate) fn unsaved_spans(&self) -> u64 {
        self.state.spills.unsaved_spans.load(Ordering::Relaxed)
    }

    /// Returns whether any states or increments have spans that are neither in samples nor at a home.
    pub(crate) fn has_unwritten_spans(&self) -> bool {
        let view = self.state.voter.view();
        (self.entries().iter()).any(|(_, entry)| entry.lock().machine.unwritten_spans(&view) > 0)
    }

    /// Returns the directories with a spill file.
    pub(crate) fn spill_directories(&self) -> BTreeSet<PathBuf> {
        let directory =
            |entry: &Entry| Some(entry.spill.file.as_ref()?.place.directory.path().to_owned());
        self.entries()
            .iter()
            .filter_map(|(_, entry)| directory(&entry.lock()))
            .collect()
    }

    /// Changes the urgent files, and those of up to `limit` overdue tenants.
    fn spill(&self, now: Instant, limit: usize) {
        let (writer, now) = (&self.state.spills, self.state.voter.time(now));
        let mut schedule = writer.schedule.lock();
        if schedule.is_closed {
            return;
        }
        if now >= schedule.scan_at {
            schedule.scan_at = now + self.throttle().stretch(SCAN_INTERVAL);
            schedule.due = self.scan(now);
        }
        let urgent = std::mem::take(&mut *writer.urgent.lock());
        // Without CPU, all tenants become overdue together. A full batch would then delay heartbeats and cost the quorum.
        // Without a quorum, only files can save counts, so they use the tokens of collections.
        let work = match self.has_quorum() {
            true => Work::Spill,
            false => Work::Collection,
        };
        let is_admitted = |_: &mut TenantId| self.throttle().admits(work);
        let overdue = std::iter::from_fn(|| schedule.due.pop_front_if(is_admitted))
            .take(limit)
            .filter(|it| !urgent.contains(it))
            .filter_map(|it| self.prepare_change(it, now))
            // Only a file takes a token, or a tenant that lacks the memory for one would take them all.
            .inspect(|_| self.throttle().charge(work));
        let changes = (urgent.iter()).filter_map(|it| self.prepare_change(it.clone(), now));
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for change in changes.chain(overdue) {
            bytes += change.content.as_ref().map_or(0, SavedHome::encoded_len);
            batch.push(change);
            if batch.len() >= BATCH_FILES || bytes >= FULL_BATCH_BYTES {
                self.change_files(std::mem::take(&mut batch));
                bytes = 0;
            }
        }
        self.change_files(batch);
    }

    /// Measures the unwritten counts. Returns the tenants whose file is due, oldest first.
    fn scan(&self, now: Duration) -> VecDeque<TenantId> {
        let (writer, view) = (&self.state.spills, self.state.voter.view());
        let previous = Duration::from_millis(writer.collected_until_ms.load(Ordering::Relaxed));
        let (mut due, mut collected_until, mut unsaved) = (Vec::new(), now, 0);
        for (tenant, entry) in self.entries() {
            let Some(mut entry) = entry.try_lock_for(LOCK_TIMEOUT) else {
                collected_until = collected_until.min(previous);
                unsaved += self.live_spans(&tenant);
                continue;
            };
            let spans = entry.machine.unwritten_spans(&view) + self.live_spans(&tenant);
            let since = *entry.spill.written_until.get_or_insert(now);
            if spans == 0 {
                (entry.spill.written_until, entry.spill.is_overdue) = (Some(now), false);
                if entry.spill.has_file() {
                    writer.hurry(&tenant);
                }
                continue;
            }
            unsaved += spans.saturating_sub(entry.spill.file.as_ref().map_or(0, |it| it.spans));
            collected_until = collected_until.min(match entry.machine.is_home() {
                true => self.collection_after(&tenant, since, now),
                false => since,
            });
            if entry.spill.is_overdue {
                // These counts have left another file, and the writer lacked the tenant's lock or memory.
                writer.hurry(&tenant);
            } else if self.is_file_due(&tenant, &entry, &view, spans, now) {
                due.push((since.max(entry.spill.saved_at), tenant));
            }
        }
        writer
            .collected_until_ms
            .store(collected_until.as_millis() as u64, Ordering::Relaxed);
        writer.unsaved_spans.store(unsaved, Ordering::Relaxed);
        due.sort();
        due.into_iter().map(|(_, tenant)| tenant).collect()
    }

    /// Returns the number of spans that are in no state and no increments yet.
    fn live_spans(&self, tenant: &TenantId) -> u64 {
        self.tenants.get(tenant).map_or(0, |it| {
            let spans = it.role().uncopied_spans();
            // An idle home has no series, and no round would take these spans.
            if spans > 0 && it.is_home() && it.collector.is_idle(&it.registry()) {
                0
            } else {
                spans
            }
        })
    }

    /// Returns the time of the first regular collection after `since`.
    fn collection_after(&self, tenant: &TenantId, since: Duration, now: Duration) -> Duration {
        let interval = self.tenants.config_of(tenant).registry.collection_interval;
        let since_ms =
            self.tenants.corrected_time().ms() - now.saturating_sub(since).as_millis() as i64;
        // Rounding must not put a cut before the collection that has made it.
        let next_ms = next_collection_ms(
            tenant,
            interval,
            since_ms + PASS_INTERVAL.as_millis() as i64,
        );
        since + Duration::from_millis(next_ms.abs_diff(since_ms))
    }

    /// Returns whether the file of a tenant with this number of unwritten spans must be written or removed.
    fn is_file_due(
        &self,
        tenant: &TenantId,
        entry: &Entry,
        view: &View,
        spans: u64,
        now: Duration,
    ) -> bool {
        let spill = &entry.spill;
        let interval = self.tenants.config_of(tenant).registry.collection_interval;
        let patience = match &spill.file {
            Some(file) if spans == 0 || file.needs_change() => return true,
            _ if spans == 0 => return false,
            _ if spill.is_overdue => return true,
            Some(file) if file.spans == spans && file.is_current(&entry.machine) => return false,
            // A healthy round collects, encodes, sends and patches its state.
            None if view.own.has_quorum => {
                interval + ROUND_TIME + 4 * transfer_time(entry.series.state_bytes)
            }
            _ => interval.saturating_sub(SCAN_INTERVAL),
        };
        now >= spill.written_until.unwrap_or(now).max(spill.saved_at) + patience
    }

    /// Returns the change that is due. From now on, the tenant's counts wait for its outcome.
    fn prepare_change(&self, tenant: TenantId, now: Duration) -> Option<Change> {
        let (state_dir, entry) = (
            self.tenants.state_dir.as_ref()?,
            self.state.entries.get(&tenant)?,
        );
        let mut entry = entry.try_lock_for(LOCK_TIMEOUT)?;
        let (view, instance) = (self.state.voter.view(), self.tenants.get(&tenant));
        let live_spans = self.live_spans(&tenant);
        let spans = entry.machine.unwritten_spans(&view) + live_spans;
        // A deletion hides the instance, and may still be canceled.
        if entry.is_removed
            || self.tenants.is_being_deleted(&tenant)
            || !self.is_file_due(&tenant, &entry, &view, spans, now)
        {
            return None;
        }
        let series = instance
            .as_ref()
            .map_or(0, |it| it.registry().active().series);
        let memory = self
            .state
            .memory
            .reserve_spill(&entry.series.memory, series, now);
        // Withheld requests must not wait, because their round may hold the memory.
        if memory.is_none()
            && spans > 0
            && !entry
                .spill
                .file
                .as_ref()
                .is_some_and(|it| it.needs_change())
        {
            if let Some(suppressed) = UNSAVED_LOG.admit() {
                tracing::warn!(%tenant, suppressed, "no memory to save the overdue counts of a tenant, so a crash would lose them; add generators or memory");
            }
            return None;
        }
        let Entry {
            machine,
            series,
            spill,
            ..
        } = &mut *entry;
        let file = spill.file.get_or_insert_with(|| {
            Box::new(File::new(state_dir.of(&tenant), FileState::Unwritten))
        });
        file.exposure = None;
        let content = (spans > 0 && !file.is_obsolete).then(|| {
            (spill.saved_at, spill.is_overdue) = (now, false);
            let instance =
                instance.filter(|it| live_spans > 0 && it.is_home() == machine.is_home());
            let live = instance.map(|instance| {
                let mut state = instance.role().state();
                state.applied.clone_from(&series.applied);
                Snapshot {
                    body: match machine.is_home() {
                        true => pieces::into_body(state),
                        false => counts_body(state.registry, state.usage),
                    },
                    spans: live_spans,
                    last_sample_ms: instance.collector.last_sample().ms(),
                    reserved_ms: 0,
                }
            });
            self.file_content(&tenant, machine.image(live))
        });
        if content.is_none() {
            spill.saved_at = Duration::ZERO;
        }
        Some(Change {
            place: Arc::clone(&file.place),
            exposure: machine.exposure(),
            is_awaited: file.needs_change(),
            outcome: Outcome::Stuck,
            _memory: memory,
            tenant,
            content,
            spans,
        })
    }

    fn change_files(&self, mut batch: Vec<Change>) {
        run_in_parallel(BATCH_FILES, batch.iter_mut().collect(), |change| {
            change.outcome = self.change_file(change);
        });
        for change in batch {
            self.with_entry(&change.tenant, |entry| {
                // Only the writer adds files, so this is the same one unless the tenant was deleted.
                let Some(mut file) = entry.spill.file.take() else {
                    return;
                };
                file.is_stuck = matches!(change.outcome, Outcome::Stuck);
                if let Outcome::Written = change.outcome {
                    (file.exposure, file.spans) = (Some(change.exposure), change.spans);
                }
                let is_removed = matches!(change.outcome, Outcome::Removed);
                if is_removed || file.is_current(&entry.machine) {
                    file.send_withheld(self, &change.tenant, entry.series.state_bytes);
                }
                entry.spill.file = (!is_removed).then_some(file);
            });
        }
    }

    /// Writes a file. If that fails while counts wait for it, deletes it, so that a full disk stops no samples.
    fn change_file(&self, change: &Change) -> Outcome {
        let (tenant, metrics) = (&change.tenant, &self.tenants.dependencies.metrics);
        match change
            .content
            .as_ref()
            .map_or(Ok(None), |it| change.place.write(it))
        {
            Ok(Some(bytes)) => {
                metrics.state_bytes_written.inc_by(bytes);
                return Outcome::Written;
            }
            Ok(None) => {}
            Err(error) => {
                metrics.save_failures.inc();
                if let Some(suppressed) = UNSAVED_LOG.admit() {
                    let error = error_chain(&error);
                    tracing::warn!(%tenant, %error, suppressed, "cannot save the overdue counts of a tenant, so a crash would lose them; check the disk of storage.path");
                }
                if !change.is_awaited && *change.place.state.lock() == FileState::Written {
                    return Outcome::Kept;
                }
            }
        }
        let Err(error) = change.place.remove() else {
            return Outcome::Removed;
        };
        metrics.save_failures.inc();
        if let Some(suppressed) = WITHHELD_LOG.admit() {
            let error = error_chain(&error);
            tracing::error!(%tenant, %error, suppressed, "can neither save nor delete the overdue counts of a tenant, so its counts are withheld; make storage.path writable");
        }
        Outcome::Stuck
    }
}
