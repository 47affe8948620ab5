//! The handle to remote write: starts and stops the scheduler, and keeps the state of all tenants.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::available_parallelism;
use std::time::Duration;

use lifecycle::{TaskGroup, run_in_parallel};
use model::{Clock, ClockState, TenantId};
use parking_lot::Mutex;
use telemetry::LogThrottle;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};

use crate::config::RemoteWriteConfig;
use crate::destination::Destinations;
use crate::error::StartError;
use crate::metrics::{DropReason, RemoteWriteMetrics};
use crate::queue::Queue;
use crate::queue_run::RunContext;
use crate::scheduler::{self, ReadyQueues};
use crate::spool::{Appended, Bound, Recovered, SamplesWriter, Spool};
use crate::tenant_queues::{TenantQueues, count_unreadable};
use crate::tenant_writer::{TenantDestinations, TenantWriter};

mod deletion;
mod import;
mod permanent_stop;
mod status;

pub use self::import::{ImportError, ImportedSamples};
pub use self::status::{DestinationStatus, TenantStatus};

/// The most unused buffers for records that are kept. One thread collects, so few are needed.
const MAX_SPARE_WRITERS: usize = 2;

/// The number of failures in a row after which a flush no longer waits for a queue. Its samples
/// are safe in the spool.
const FLUSH_FAILURES: u64 = 5;

/// The shortest and longest pause between two checks of a flush.
const MIN_FLUSH_PAUSE: Duration = Duration::from_millis(2);
const MAX_FLUSH_PAUSE: Duration = Duration::from_millis(250);

/// The small shards that all runs together may use in addition to one each. Such a shard holds a
/// few requests, some 400 KB. One with larger requests counts as several.
const MAX_EXTRA_SHARDS: usize = 256;

/// The number of tenants whose segments are synced at the same time. The disk combines the writes:
/// 10,000 tenants take 16 s one by one, and 3 s this way.
const SYNCED_AT_ONCE: usize = 64;

/// How often errors of the spool are logged. All are counted.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Sends the samples of all tenants to their destinations.
///
/// Clones share everything. Sending ends with [`RemoteWrite::stop`], or when the last clone and
/// the last writer are dropped.
#[derive(Clone, Debug)]
pub struct RemoteWrite(Arc<Handle>);

/// Stops the scheduler when the last clone is dropped.
#[derive(Debug)]
struct Handle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    spool: Spool,
    tenants: Mutex<HashMap<TenantId, Arc<TenantQueues>>>,
    destinations: Destinations,
    metrics: RemoteWriteMetrics,
    clock: Clock,
    ready: Arc<ReadyQueues>,
    context: Arc<RunContext>,
    /// What earlier processes left of tenants that are not open yet.
    recovered: Mutex<HashMap<TenantId, Recovered>>,
    /// The time of the last deletion of a tenant, or of its latest sample if that is later, in
    /// milliseconds since the Unix epoch. If the tenant comes back, its samples have to be later:
    /// receivers still have the old ones. `i64::MIN` if no tenant was deleted.
    deleted_ms: AtomicI64,
    /// Unused buffers for records.
    writers: Mutex<Vec<SamplesWriter>>,
    write_log: LogThrottle,
    bound_log: LogThrottle,
    /// Becomes true when the scheduler has ended.
    has_ended: watch::Receiver<bool>,
    /// The number of runs that may read and encode at the same time.
    read_permits: u32,
}

impl RemoteWrite {
    /// Opens the spool and starts the scheduler on the current Tokio runtime. Samples of earlier
    /// processes are sent after [`RemoteWrite::resume`].
    ///
    /// # Errors
    ///
    /// The spool or the first endpoint of `config` that cannot be used.
    pub fn start(
        config: RemoteWriteConfig,
        metrics: RemoteWriteMetrics,
        clock: Clock,
        tasks: &TaskGroup,
    ) -> Result<Self, StartError> {
        let destinations =
            Destinations::new(metrics.clone(), clock.clone(), config.add_org_id_header);
        for (index, endpoint) in config.endpoints.iter().enumerate() {
            destinations
                .get(endpoint, &endpoint.name)
                .map_err(|source| StartError::Endpoint {
                    index,
                    source: Box::new(source),
                })?;
        }
        let path = config.spool.directory.clone();
        let (spool, recovered) =
            Spool::open(config.spool).map_err(|source| StartError::Spool { path, source })?;
        for recovered in &recovered {
            count_unreadable(recovered, &metrics);
        }
        let recovered = recovered.into_iter();
        let recovered = recovered.map(|recovered| (recovered.tenant.clone(), recovered));
        let read_permits = available_parallelism().map_or(1, usize::from);
        let (tell_ended, has_ended) = watch::channel(false);
        let context = Arc::new(RunContext {
            clock: clock.clone(),
            read_permits: Arc::new(Semaphore::new(read_permits)),
            extra_shards: Arc::new(Semaphore::new(MAX_EXTRA_SHARDS)),
            is_stopped: AtomicBool::new(false),
        });
        let shared = Arc::new(Shared {
            spool,
            tenants: Mutex::default(),
            destinations,
            metrics,
            clock,
            ready: Arc::default(),
            context: Arc::clone(&context),
            recovered: Mutex::new(recovered.collect()),
            deleted_ms: AtomicI64::new(i64::MIN),
            writers: Mutex::default(),
            write_log: LogThrottle::new(LOG_INTERVAL),
            bound_log: LogThrottle::new(LOG_INTERVAL),
            has_ended,
            read_permits: read_permits as u32,
        });
        let (ready, swept) = (Arc::clone(&shared.ready), Arc::downgrade(&shared));
        tasks.spawn("remote-write-sender", async move {
            let sweep = move || {
                if let Some(shared) = swept.upgrade() {
                    shared.sweep();
                }
            };
            scheduler::run(context, ready, sweep).await;
            let _ = tell_ended.send(true);
        });
        Ok(Self(Arc::new(Handle(shared))))
    }

    /// Sends the samples that earlier processes left in the spool, to the destinations that
    /// `destinations` returns for a tenant.
    pub fn resume(&self, destinations: impl Fn(&TenantId) -> TenantDestinations) {
        let shared = self.shared();
        let undelivered: Vec<_> = {
            let recovered = shared.recovered.lock();
            // The others are opened when they get a writer.
            let left = recovered.values().filter(|left| !left.is_delivered());
            left.map(|left| left.tenant.clone()).collect()
        };
        let (mut tenants, mut samples) = (0_u64, 0_u64);
        for id in undelivered {
            let wanted = destinations(&id);
            let tenant = shared.open(&id, false);
            // Before anything expires: a clock that is days ahead would drop all these samples.
            let newest_ms = tenant.spool.extent().newest_ms;
            shared.clock.recheck_if_far_from(newest_ms);
            tenant.set_destinations(&wanted, &shared.destinations, &shared.metrics);
            let queues = tenant.queues();
            // Counted before the queue runs, so that nothing of it is sent yet.
            let pending: u64 = queues.iter().map(|queue| queue.pending()).sum();
            shared.wake(&tenant);
            tenants += u64::from(pending > 0);
            samples += pending;
            shared.enforce_bounds(&tenant);
        }
        if tenants > 0 {
            tracing::info!(
                tenants,
                samples,
                "samples of an earlier process are in the spool and will be sent"
            );
        }
    }

    /// Makes a writer for a tenant's samples. There must be only one for each tenant.
    pub fn writer(&self, tenant: &TenantId, destinations: &TenantDestinations) -> TenantWriter {
        let tenant = self.shared().open(tenant, true);
        let writer = TenantWriter::new(self.clone(), Arc::clone(&tenant));
        self.set_destinations(&tenant, destinations);
        if writer.newest_ms().is_none() && tenant.lacks_cursor() {
            // The disk rejects writes, so an earlier process may have sent samples and left no
            // record of their time.
            tenant
                .spool
                .advance_to(0, self.shared().clock.unix_millis());
        }
        writer
    }

    /// Waits until every sample is delivered or dropped, but at most for the deadline, and not for
    /// receivers that fail again and again. Returns how many samples, summed over the
    /// destinations, stay in the spool for the next process. Cancel-safe.
    pub async fn flush(&self, deadline: Duration) -> u64 {
        let shared = self.shared();
        let end = Instant::now() + deadline;
        loop {
            let checked_at = Instant::now();
            let queues = shared.all().into_iter().flat_map(|tenant| tenant.queues());
            let can_drain =
                |queue: Arc<Queue>| queue.pending() > 0 && !queue.is_failing(FLUSH_FAILURES);
            // `any` stops at the first queue that can still be drained.
            if checked_at >= end || !{ queues }.any(can_drain) {
                let queues = shared.all().into_iter().flat_map(|tenant| tenant.queues());
                return queues.map(|queue| queue.pending()).sum();
            }
            // A check takes longer with more tenants, so the pause grows with its duration.
            let pause = checked_at.elapsed().saturating_mul(10);
            sleep(pause.clamp(MIN_FLUSH_PAUSE, MAX_FLUSH_PAUSE)).await;
        }
    }

    /// Stops the scheduler. Pending samples stay in the spool.
    ///
    /// To be called after [`RemoteWrite::flush`], before the tasks are joined.
    pub fn stop(&self) {
        self.shared().stop();
    }

    /// Saves all cursors, and makes the spool as durable as the settings ask for. Counts the
    /// samples that the disk did not take as dropped. To be called after [`RemoteWrite::stop`].
    /// Blocks.
    pub fn sync(&self) {
        run_in_parallel(SYNCED_AT_ONCE, self.shared().all(), |tenant| {
            tenant.sync();
        });
    }

    fn shared(&self) -> &Arc<Shared> {
        &self.0.0
    }

    pub(crate) fn set_destinations(&self, tenant: &Arc<TenantQueues>, wanted: &TenantDestinations) {
        let shared = self.shared();
        tenant.set_destinations(wanted, &shared.destinations, &shared.metrics);
        shared.wake(tenant);
    }

    /// Returns a buffer for records, an unused one if there is any.
    pub(crate) fn take_samples_writer(&self) -> SamplesWriter {
        self.shared().writers.lock().pop().unwrap_or_default()
    }

    /// Keeps a buffer for the next append, if there are not enough already.
    pub(crate) fn recycle_samples_writer(&self, writer: SamplesWriter) {
        let mut kept = self.shared().writers.lock();
        if kept.len() < MAX_SPARE_WRITERS {
            kept.push(writer);
        }
    }

    /// Counts the result of an append.
    pub(crate) fn appended(&self, tenant: &Arc<TenantQueues>, appended: Appended) {
        self.shared().appended(tenant, appended);
    }

    /// Wakes the queues that have samples to send.
    pub(crate) fn wake(&self, tenant: &TenantQueues) {
        self.shared().wake(tenant);
    }

    /// Removes the oldest samples while the spool exceeds its bounds.
    pub(crate) fn enforce_bounds(&self, tenant: &Arc<TenantQueues>) {
        self.shared().enforce_bounds(tenant);
    }

    /// Forgets a tenant without writers and pending samples, and removes its segments. Its cursors
    /// stay: if it comes back, its samples continue at their positions.
    pub(crate) fn forget_if_unused(&self, tenant: &Arc<TenantQueues>) {
        self.shared().forget_if_unused(tenant);
    }
}

impl Shared {
    /// Returns a tenant, with what is on disk if it was not open. With `writes`, counts a writer,
    /// so that the tenant is not forgotten.
    fn open(&self, id: &TenantId, writes: bool) -> Arc<TenantQueues> {
        let is_known = self.tenants.lock().contains_key(id);
        let recovered = match is_known {
            true => None,
            false => self.recover(id),
        };
        let mut tenants = self.tenants.lock();
        let tenant = tenants
            .entry(id.clone())
            .or_insert_with(|| match recovered {
                Some(mut recovered) => {
                    let cursors = std::mem::take(&mut recovered.cursors);
                    TenantQueues::new(self.spool.resume(recovered), cursors, &self.metrics)
                }
                None => {
                    let spool = self.spool.start(id);
                    spool.advance_to(0, self.deleted_ms.load(Ordering::Relaxed));
                    TenantQueues::new(spool, Vec::new(), &self.metrics)
                }
            });
        if writes {
            tenant.add_writer();
        }
        Arc::clone(tenant)
    }

    /// Returns what is on disk of a tenant that is not open.
    fn recover(&self, id: &TenantId) -> Option<Recovered> {
        let recovered = self.recovered.lock().remove(id);
        // A tenant that was forgotten since the start has left its cursors.
        recovered.or_else(|| self.spool.find(id))
    }

    fn all(&self) -> Vec<Arc<TenantQueues>> {
        self.tenants.lock().values().cloned().collect()
    }

    fn wake(&self, tenant: &TenantQueues) {
        for queue in tenant.queues() {
            if queue.pending() > 0 {
                self.ready.wake(&queue);
            }
        }
    }

    fn appended(&self, tenant: &Arc<TenantQueues>, appended: Appended) {
        tenant.metrics.collected(appended.collected);
        let newest_ms = tenant.spool.extent().newest_ms;
        tenant.metrics.spooled(appended.samples, newest_ms);
        if appended.dropped > 0 {
            for queue in tenant.queues() {
                queue
                    .metrics
                    .dropped(DropReason::SpoolError, appended.dropped);
            }
        }
        if let Some(error) = appended.error {
            tenant.metrics.write_error();
            if let Some(suppressed) = self.write_log.admit() {
                tracing::error!(
                    tenant = %tenant.id(),
                    dropped = appended.dropped,
                    error = %telemetry::error_chain(&error),
                    suppressed,
                    "cannot write to the spool, samples are sent from memory up to spool.max_memory"
                );
            }
        }
    }

    fn enforce_bounds(&self, tenant: &Arc<TenantQueues>) {
        let now_ms = self.clock.corrected_millis();
        // A clock that may be days ahead must not expire samples.
        let expiry_ms = match self.clock.state() {
            ClockState::Unchecked => 0,
            ClockState::Trusted | ClockState::Wrong { .. } => now_ms,
        };
        self.spool
            .enforce(&tenant.spool, expiry_ms, |id, position, bound| {
                let owner = if id == tenant.id() {
                    Some(Arc::clone(tenant))
                } else {
                    self.tenants.lock().get(id).cloned()
                };
                let Some(owner) = owner else {
                    return;
                };
                let reason = match bound {
                    Bound::Bytes => DropReason::SpoolFull,
                    Bound::Age => DropReason::SpoolAge,
                };
                let samples = owner.skip_to(position, reason);
                if samples > 0
                    && let Some(suppressed) = self.bound_log.admit()
                {
                    tracing::error!(
                        tenant = %id,
                        samples,
                        suppressed,
                        "spool exceeds its bounds, dropping the oldest samples"
                    );
                }
            });
        tenant.metrics.bytes(tenant.spool.extent().bytes);
        for queue in tenant.queues() {
            queue.update_metrics(now_ms);
        }
    }

    fn forget_if_unused(&self, tenant: &Arc<TenantQueues>) {
        let mut tenants = self.tenants.lock();
        if !is_current(&tenants, tenant) {
            return;
        }
        if tenant.has_no_writers() && tenant.is_delivered() {
            for queue in tenant.queues() {
                queue.save_cursor();
            }
            tenant.spool.remove_all();
            tenants.remove(tenant.id());
            self.spool.forget(tenant.id());
        }
    }

    /// Does for tenants without collections what a collection would do, and retries settings that
    /// could not be used.
    fn sweep(&self) {
        for tenant in self.all() {
            if !is_current(&self.tenants.lock(), &tenant) {
                // It was removed in the meantime.
                continue;
            }
            let error = tenant.spool.write_back().err();
            if error.is_some() {
                self.appended(
                    &tenant,
                    Appended {
                        error,
                        ..Appended::default()
                    },
                );
            }
            self.enforce_bounds(&tenant);
            if tenant.has_unusable() {
                let wanted = tenant.wanted();
                tenant.set_destinations(&wanted, &self.destinations, &self.metrics);
                self.wake(&tenant);
            }
            if tenant.has_no_writers() {
                self.wake(&tenant);
                // Its metrics go with it, so they first stay for a scrape after the last delivery.
                if tenant.was_delivered_at_last_sweep() {
                    self.forget_if_unused(&tenant);
                }
            }
        }
    }

    fn stop(&self) {
        self.context.is_stopped.store(true, Ordering::Relaxed);
        self.ready.stop();
    }
}

/// Returns whether this is the current state of the tenant. It may have been deleted, and opened
/// again since.
fn is_current(tenants: &HashMap<TenantId, Arc<TenantQueues>>, tenant: &Arc<TenantQueues>) -> bool {
    tenants
        .get(tenant.id())
        .is_some_and(|known| Arc::ptr_eq(known, tenant))
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.stop();
    }
}

#[cfg(test)]
mod tests;
