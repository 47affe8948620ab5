//! One tenant's queues: one for each destination, over a spool that they share.
//!
//! The settings may change at any time, also between two processes. So queues and cursors are
//! matched with the configured destinations by keys, and an unmatched one continues with a
//! destination that is new.

mod exporting;
mod moved_baselines;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use model::TenantId;
use parking_lot::{Mutex, RwLock};

use super::destination::{Destinations, destination_keys, endpoint_names};
use super::progress::Progress;
use super::queue::Queue;
use crate::config::TenantDestinations;
use crate::encode::otlp::takeovers::Takeovers;
use crate::handover::positions::{ImportedPositions, exported_position};
use crate::metrics::{DropReason, RemoteWriteMetrics, SpoolMetrics};
use crate::spool::TenantSpool;
use crate::spool::cursor::{self, Found};

/// One tenant's spool and queues.
#[derive(Debug)]
pub(crate) struct TenantQueues {
    pub(crate) spool: Arc<TenantSpool>,
    pub(crate) metrics: SpoolMetrics,
    pub(crate) takeovers: Arc<Takeovers>,
    /// The positions that were imported from other nodes; `None` until the first import.
    pub(crate) imported: Mutex<Option<ImportedPositions>>,
    /// The number of writers. Without any, the tenant is forgotten when everything is sent.
    pub(crate) writers: AtomicUsize,
    /// The position before which an earlier process has handed samples over to other nodes.
    handed_over: u64,
    was_delivered: AtomicBool,
    state: RwLock<State>,
}

#[derive(Debug, Default)]
struct State {
    queues: Vec<Arc<Queue>>,
    /// The progress of destinations without a queue, by their keys: their cursors were found at
    /// the start and no destination is configured yet, their settings cannot be used, or the samples are handed over.
    parked: Vec<(u64, Progress)>,
    /// The configured destinations.
    wanted: TenantDestinations,
    /// Whether a destination was ever configured.
    had_destinations: bool,
    /// Whether the settings of a configured destination cannot be used for now. Its queue may
    /// still send to the previous destination.
    has_unusable: bool,
    /// Whether this node sends nothing, because it hands the samples over to another one.
    is_exporting: bool,
    /// Whether that node has confirmed any.
    has_exported: bool,
}

/// A destination from before a change of the settings.
enum Previous {
    Queue(Arc<Queue>),
    Parked(u64, Progress),
}

impl TenantQueues {
    /// Makes the state of a tenant, with the cursors that were found on disk.
    pub(crate) fn new(
        spool: Arc<TenantSpool>,
        cursors: Vec<(u64, Found)>,
        metrics: &RemoteWriteMetrics,
    ) -> Arc<Self> {
        let extent = spool.extent();
        let handed_over = exported_position(spool.directory()).unwrap_or(0);
        spool.advance_to(handed_over, i64::MIN);
        let mut found = Vec::new();
        for (key, cursor) in cursors {
            match cursor {
                Found::Cursor(cursor) => {
                    spool.advance_to(cursor.frontier, cursor.newest_ms);
                    let mut progress = Progress::resume(cursor);
                    // The process that handed samples over may have ended before it saved this
                    // cursor.
                    progress.complete_to(handed_over);
                    found.push((key, progress));
                }
                Found::Nothing => {}
                unreadable @ (Found::Damaged | Found::Other { .. }) => {
                    let version = match unreadable {
                        Found::Other { version } => Some(version),
                        _ => None,
                    };
                    metrics.spool_unreadable_files.inc();
                    tracing::error!(
                        tenant = %spool.tenant(),
                        cursor = %cursor::path(spool.directory(), key).display(),
                        of_another_version = version,
                        "cannot read which samples were sent; all that are in the spool are sent again"
                    );
                    found.push((key, Progress::at(extent.first.max(handed_over))));
                }
            }
        }
        Arc::new(Self {
            metrics: metrics.for_spool(spool.tenant()),
            takeovers: Arc::new(Takeovers::read(spool.directory())),
            spool,
            imported: Mutex::default(),
            writers: AtomicUsize::new(0),
            handed_over,
            was_delivered: AtomicBool::new(false),
            state: RwLock::new(State {
                had_destinations: !found.is_empty(),
                parked: found,
                ..State::default()
            }),
        })
    }

    /// Returns the tenant's id.
    pub(crate) fn id(&self) -> &TenantId {
        self.spool.tenant()
    }

    /// Returns the queues.
    pub(crate) fn queues(&self) -> Vec<Arc<Queue>> {
        self.state.read().queues.clone()
    }

    /// Returns whether the cursor of a queue is not on disk.
    pub(crate) fn lacks_cursor(&self) -> bool {
        let exists = |key| cursor::path(self.spool.directory(), key).exists();
        !self.queues().iter().all(|queue| exists(queue.key))
    }

    /// Returns whether no samples are pending.
    pub(crate) fn is_delivered(&self) -> bool {
        let state = self.state.read();
        let has_all = |(_, parked): &(u64, Progress)| parked.pending(self.spool.extent().end) == 0;
        state.queues.iter().all(|queue| queue.pending() == 0) && state.parked.iter().all(has_all)
    }

    /// Returns how many samples wait for a queue or for a hand-over, summed over the destinations.
    pub(crate) fn pending_samples(&self) -> u64 {
        if self.state.read().is_exporting {
            return self.unsent_samples();
        }
        self.queues().iter().map(|queue| queue.pending()).sum()
    }

    /// Returns whether no samples were pending at the previous call, which is that of the last
    /// sweep.
    pub(crate) fn was_delivered_at_last_sweep(&self) -> bool {
        self.was_delivered
            .swap(self.is_delivered(), Ordering::Relaxed)
    }

    /// Returns whether the settings of a configured destination cannot be used for now.
    pub(crate) fn has_unusable(&self) -> bool {
        self.state.read().has_unusable
    }

    /// Returns how many samples are undelivered, summed over the destinations, also those without
    /// a queue.
    pub(crate) fn unsent_samples(&self) -> u64 {
        let state = self.state.read();
        let end = self.spool.extent().end;
        let queued = state.queues.iter().map(|queue| queue.pending());
        let parked = state.parked.iter().map(|(_, parked)| parked.pending(end));
        queued.chain(parked).sum()
    }

    /// Removes all queues of a deleted tenant. Returns how many samples will not be sent.
    pub(crate) fn remove_queues(&self) -> u64 {
        let mut state = self.state.write();
        let end = self.spool.extent().end;
        for queue in &state.queues {
            queue.metrics.forget_drops();
        }
        let queued: u64 = state.queues.drain(..).map(|queue| queue.remove()).sum();
        let parked = state
            .parked
            .drain(..)
            .map(|(_, parked)| parked.pending(end));
        queued + parked.sum::<u64>()
    }

    /// Returns whether new samples are to be written to the spool. Without a configured
    /// destination, those of an earlier process are kept, but none are added.
    pub(crate) fn wants_samples(&self) -> bool {
        let state = self.state.read();
        !state.queues.is_empty() || !state.parked.is_empty() && !state.wanted.endpoints.is_empty()
    }

    /// Returns the configured destinations.
    pub(crate) fn wanted(&self) -> TenantDestinations {
        self.state.read().wanted.clone()
    }

    /// Removes the segments that every destination has from the spool.
    pub(crate) fn remove_delivered(&self) {
        if let Some(position) = self.completed_position() {
            self.spool.remove_before(position);
            if self.spool.has_unwritten() {
                // Frees the last segment as well, in memory and on the full disk.
                self.spool.remove_all_if_before(position);
            }
        }
    }

    /// Returns the position before which every destination has everything; `None` if there was
    /// never a destination, since the first one is to get all samples.
    fn completed_position(&self) -> Option<u64> {
        let state = self.state.read();
        let (queues, parked) = (state.queues.iter(), state.parked.iter());
        let queued = queues.map(|queue| queue.progress().completed_position());
        let parked = parked.map(|(_, progress)| progress.completed_position());
        let position = queued.chain(parked).min();
        position.or_else(|| state.had_destinations.then(|| self.spool.extent().end))
    }

    /// Saves the cursor of a destination without a queue.
    fn save_progress(&self, key: u64, progress: &mut Progress) {
        let path = cursor::path(self.spool.directory(), key);
        if let Err(error) = progress.cursor().write(&path) {
            tracing::warn!(
                tenant = %self.id(),
                path = %path.display(),
                error = %telemetry::error_chain(&error),
                "cannot save the cursor of a destination; after a restart, samples may be sent again"
            );
        }
    }

    /// Saves all cursors, and makes the last segment as durable as the settings ask for, or
    /// removes it if every destination has all of it. Counts the samples that the disk did not
    /// take as dropped.
    pub(crate) fn sync(&self) {
        let has_failed = self.spool.write_back().is_err();
        let mut samples = 0;
        for queue in self.queues() {
            queue.save_cursor();
            queue.save_baselines();
            if has_failed {
                let completed = queue.progress().completed_position();
                let lost = self.spool.unwritten_samples(completed).min(queue.pending());
                queue.metrics.dropped(DropReason::SpoolError, lost);
                samples += lost;
            }
        }
        if samples > 0 {
            tracing::error!(
                tenant = %self.id(),
                samples,
                "undelivered samples cannot be written to disk and are lost when this process ends"
            );
        }
        if self
            .completed_position()
            .is_some_and(|position| self.spool.remove_all_if_before(position))
        {
            return;
        }
        if let Err(error) = self.spool.sync() {
            tracing::warn!(
                tenant = %self.id(),
                error = %telemetry::error_chain(&error),
                "cannot sync the spool; a power failure now may lose samples"
            );
        }
    }

    /// Skips the samples before a position in all queues, because they have been removed from the
    /// spool. Returns how many are lost, summed over the destinations.
    pub(crate) fn skip_to(&self, position: u64, reason: DropReason) -> u64 {
        let state = self.state.read();
        let queues = state.queues.iter();
        queues.map(|queue| queue.skip_to(position, reason)).sum()
    }

    /// Skips the samples before a position for the destinations without a queue, as
    /// [`Self::skip_to`] does for the others. Returns how many the configured ones lose. The loss of
    /// the others is logged, and their cursors go with the last samples.
    pub(crate) fn skip_parked_to(
        &self,
        position: u64,
        reason: DropReason,
        metrics: &RemoteWriteMetrics,
    ) -> u64 {
        let state = &mut *self.state.write();
        let (mut counted, mut samples) = (0_u64, 0_u64);
        for (key, progress) in &mut state.parked {
            let lost = progress.skip_to(position);
            if lost == 0 {
                continue;
            }
            self.save_progress(*key, progress);
            match endpoint_name(&state.wanted, *key) {
                Some(name) => {
                    metrics.for_tenant(self.id(), &name).dropped(reason, lost);
                    counted += lost;
                }
                None => samples += lost,
            }
        }
        if samples > 0 {
            tracing::warn!(
                tenant = %self.id(),
                samples,
                reason = <&'static str>::from(reason),
                "destination of an earlier process is no longer configured, dropping its oldest samples"
            );
        }
        if state.wanted.endpoints.is_empty() && position >= self.spool.extent().end {
            for (key, _) in state.parked.drain(..) {
                cursor::remove(&cursor::path(self.spool.directory(), key));
            }
        }
        counted
    }

    /// Removes all segments if their samples exceed the maximum age and only destinations without a
    /// queue wait for them. Returns the position after them. The bounds of the spool spare the last
    /// segment, which nothing else would ever remove.
    pub(crate) fn expire_parked(&self, now_ms: i64) -> Option<u64> {
        let (state, extent) = (self.state.read(), self.spool.extent());
        let waits = |(_, parked): &(u64, Progress)| parked.pending(extent.end) > 0;
        let is_expired = state.parked.iter().any(waits)
            && self.spool.config().is_too_old(extent.newest_ms, now_ms)
            && !state.is_exporting
            && state.queues.iter().all(|queue| queue.pending() == 0);
        (is_expired && self.spool.remove_all_if_before(extent.end)).then_some(extent.end)
    }

    /// Changes the destinations.
    ///
    /// 1. A queue or cursor continues with the destination of its key, which is its name or
    ///    address.
    /// 2. One that is left continues with a destination that has none, in their order. So a
    ///    changed address loses no samples.
    /// 3. Queues that are still left are removed, and their pending samples are dropped.
    ///
    /// Without any destination, cursors of an earlier process are kept for the next one, until
    /// their samples exceed the maximum age.
    pub(crate) fn set_destinations(
        self: &Arc<Self>,
        wanted: &TenantDestinations,
        destinations: &Destinations,
    ) {
        let mut state = self.state.write();
        if state.is_exporting {
            state.wanted = wanted.clone();
            return;
        }
        let has_any = !wanted.endpoints.is_empty();
        let is_first = has_any && !mem::replace(&mut state.had_destinations, true);
        state.has_unusable = false;
        let former = mem::replace(&mut state.wanted, wanted.clone());
        let mut unmatched: VecDeque<_> = state.queues.drain(..).map(Previous::Queue).collect();
        if has_any {
            // Without any, the settings may be unreadable for the moment, so these stay.
            let parked = state.parked.drain(..);
            unmatched.extend(parked.map(|(key, progress)| Previous::Parked(key, progress)));
        }
        // First all matches by key, so that no destination takes the queue of a later one.
        let keys = destination_keys(&wanted.endpoints).into_iter();
        let matches = keys.map(|key| {
            let place = unmatched.iter().position(|previous| previous.key() == key);
            (key, place.and_then(|place| unmatched.remove(place)))
        });
        let matches: Vec<_> = matches.collect();
        let endpoints = wanted
            .endpoints
            .iter()
            .zip(endpoint_names(&wanted.endpoints));
        for ((endpoint, name), (key, matched)) in endpoints.zip(matches) {
            let destination = destinations.get(endpoint, &name).inspect_err(|error| {
                tracing::error!(
                    tenant = %self.id(),
                    endpoint = name,
                    error = %telemetry::error_chain(error),
                    "the settings of a destination of remote write cannot be used"
                );
            });
            let destination = destination.ok().map(|destination| {
                let headers = destinations.headers(self.id(), &destination, &wanted.headers);
                (destination, headers)
            });
            state.has_unusable |= destination.is_none();
            let (previous_key, mut progress) = match matched.or_else(|| unmatched.pop_front()) {
                // While the new destination cannot be used, the queue stays as it is.
                Some(Previous::Queue(queue)) if queue.key == key || destination.is_none() => {
                    if let Some((destination, headers)) = destination {
                        queue.set_destination(destination, headers);
                    }
                    state.queues.push(queue);
                    continue;
                }
                Some(Previous::Queue(queue)) => (Some(queue.key), queue.retire()),
                Some(Previous::Parked(key, progress)) => (Some(key), progress),
                None => (None, self.initial_progress(is_first)),
            };
            if let Some(destination) = destination {
                let metrics = destinations.metrics.for_tenant(self.id(), &name);
                let queue = Queue::new(self, key, progress, destination, metrics);
                match previous_key == Some(key) {
                    true => queue.restore_baselines(),
                    false => queue.save_cursor(),
                }
                state.queues.push(Arc::new(queue));
            } else {
                self.save_progress(key, &mut progress);
                state.parked.push((key, progress));
            }
            // Removed after the new cursor is saved: after a crash, one of the two must be there.
            if let Some(replaced) = previous_key.filter(|previous| *previous != key) {
                cursor::remove(&cursor::path(self.spool.directory(), replaced));
            }
        }
        for previous in unmatched {
            self.remove_destination(previous, &former, &destinations.metrics);
        }
        drop(state);
        if !has_any && let Some(position) = self.completed_position() {
            self.spool.remove_all_if_before(position);
        }
    }

    /// Removes the cursor of a destination, and drops its pending samples. `former` are the
    /// destinations before the change.
    fn remove_destination(
        &self,
        previous: Previous,
        former: &TenantDestinations,
        metrics: &RemoteWriteMetrics,
    ) {
        let (samples, problem) = match previous {
            Previous::Queue(queue) => {
                let lost = queue.remove();
                queue.metrics.dropped(DropReason::DestinationRemoved, lost);
                (lost, "was removed")
            }
            Previous::Parked(key, progress) => {
                cursor::remove(&cursor::path(self.spool.directory(), key));
                let lost = progress.pending(self.spool.extent().end);
                match endpoint_name(former, key) {
                    Some(name) => {
                        let of_queue = metrics.for_tenant(self.id(), &name);
                        of_queue.dropped(DropReason::DestinationRemoved, lost);
                        (lost, "was removed")
                    }
                    // A cursor does not have the name that a metric would need.
                    None => (lost, "of an earlier process is no longer configured"),
                }
            }
        };
        if samples > 0 {
            let tenant = self.id();
            tracing::warn!(%tenant, samples, "destination {problem}, dropping its pending samples");
        }
    }

    /// Returns where a new destination starts: at the end of the spool, or at its beginning for
    /// the first destination, because nothing of it was ever sent.
    fn initial_progress(&self, is_first: bool) -> Progress {
        let extent = self.spool.extent();
        let position = if is_first { extent.first } else { extent.end };
        Progress::at(position.max(self.handed_over))
    }
}

impl Previous {
    fn key(&self) -> u64 {
        match self {
            Self::Queue(queue) => queue.key,
            Self::Parked(key, _) => *key,
        }
    }
}

/// Returns the name in metrics of the destination with a key; `None` if it is not among these.
fn endpoint_name(destinations: &TenantDestinations, key: u64) -> Option<String> {
    let keys = destination_keys(&destinations.endpoints).into_iter();
    let mut names = keys.zip(endpoint_names(&destinations.endpoints));
    names.find(|(known, _)| *known == key).map(|(_, name)| name)
}
