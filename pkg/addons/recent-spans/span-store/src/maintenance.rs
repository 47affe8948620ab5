//! The background thread of the store: converts the log to blocks, and deletes what is too old or too
//! much.
//!
//! Tenants are converted one after the other, which needs the least memory. A slow conversion continues on its own
//! thread, so that it delays neither the blocks of other tenants nor any retention.

use std::sync::{Arc, mpsc};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use hashbrown::HashMap;
use lifecycle::Shutdown;
use model::{Clock, ClockState, TenantId};
use scheduler::Stopped;

use crate::block::writer::WriteBlockError;
use crate::config::TenantLimits;
use crate::conversion::WRITE_BLOCK;
use crate::gaps::{Gap, GapReason};
use crate::log::segment::Segment;
use crate::metrics::DeletionReason;
use crate::store::SpanStore;
use crate::tenant_spans::TenantSpans;

/// How often the thread checks whether there is something to do.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long the next tenant waits for a conversion.
const MAX_CONVERSION_WAIT: Duration = Duration::from_secs(1);

/// The size in bytes from which a segment is converted as soon as it is old enough. Queries over smaller
/// ones take a few milliseconds, so they may wait for more spans.
const SMALL_SEGMENT_BYTES: u64 = 32 << 20;

/// A small segment waits for at most this part of the retention.
const MAX_SMALL_BLOCKS: u32 = 24;

/// The segment that takes pushes may use this part of the disk space. It is not compressed, so a larger one
/// would displace blocks with many more spans.
const MAX_SEGMENT_SHARE: u64 = 4;

/// The bytes by which a tenant can exceed its limit while its log is being compressed.
const MAX_EXCESS_BYTES: u64 = 256 << 20;

impl SpanStore {
    /// Maintains the store until shutdown. Blocks.
    pub fn run(
        &self,
        limits: impl Fn(&TenantId) -> TenantLimits,
        clock: &Clock,
        shutdown: &Shutdown,
    ) {
        // Other systems would lower the priority of the whole process.
        if cfg!(target_os = "linux")
            && let Err(error) = rustix::process::setpriority_process(None, WRITE_BLOCK.niceness)
        {
            tracing::debug!(%error, "cannot lower the priority of the thread for recent spans");
        }
        thread::scope(|threads| {
            let mut running: HashMap<TenantId, ScopedJoinHandle<'_, ()>> = HashMap::new();
            while !shutdown.wait_blocking(CHECK_INTERVAL) {
                self.maintain_with(
                    &limits,
                    trusted_now_ns(clock),
                    shutdown,
                    |tenant, spans, limits| {
                        running.retain(|_, thread| !thread.is_finished());
                        if running.contains_key(tenant) || running.len() >= WRITE_BLOCK.max_running
                        {
                            return;
                        }
                        let (done, ended) = mpsc::sync_channel::<()>(0);
                        let (owner, spans) = (tenant.clone(), Arc::clone(spans));
                        let convert = move || {
                            self.convert_closed(&owner, &spans, limits, shutdown);
                            drop(done);
                        };
                        // The thread inherits the priority. If it cannot start, the next check tries again.
                        let builder = thread::Builder::new().name(WRITE_BLOCK.name.to_owned());
                        if let Ok(thread) = builder.spawn_scoped(threads, convert) {
                            running.insert(tenant.clone(), thread);
                            // The thread sends nothing. It ends the wait by dropping the sender.
                            let _ = ended.recv_timeout(MAX_CONVERSION_WAIT);
                        }
                    },
                );
            }
            // The scope joins the threads, and a conversion that waits for memory does not see the shutdown.
            for tenant in running.keys() {
                self.cancel_conversion(tenant);
            }
        });
        for (_, spans) in self.all() {
            spans.save_gaps();
        }
    }

    /// Converts the segments that are due on this thread, and deletes old spans. A shutdown cancels this, and the next
    /// process continues.
    pub fn maintain(
        &self,
        limits: impl Fn(&TenantId) -> TenantLimits,
        now_ns: u64,
        shutdown: &Shutdown,
    ) {
        self.maintain_with(limits, now_ns, shutdown, |tenant, spans, limits| {
            self.convert_closed(tenant, spans, limits, shutdown);
        });
    }

    fn maintain_with(
        &self,
        limits: impl Fn(&TenantId) -> TenantLimits,
        now_ns: u64,
        shutdown: &Shutdown,
        mut convert_closed: impl FnMut(&TenantId, &Arc<TenantSpans>, TenantLimits),
    ) {
        let mut tenants = self.all();
        // If threads are short, the segment that has waited longest gets the next one.
        tenants.sort_by_cached_key(|(_, spans)| {
            convertible(spans)
                .next()
                .map(|segment| segment.first_arrival_ns())
        });
        // If the logs of all tenants together are too large, each tenant gets an equal part.
        let log_bytes: u64 = tenants.iter().map(|(_, it)| it.usage().log_bytes).sum();
        let mut share_bytes = self.config().max_bytes;
        if log_bytes > share_bytes / MAX_SEGMENT_SHARE {
            share_bytes /= tenants.len() as u64;
        }
        for (tenant, spans) in tenants {
            if shutdown.is_triggered() {
                return;
            }
            let limits = limits(&tenant);
            let max_bytes = limits.max_bytes.min(share_bytes);
            let is_large = |segment: &Segment| segment.bytes() > max_bytes / MAX_SEGMENT_SHARE;
            spans.rotate(|segment| is_large(segment) || is_due(segment, limits, now_ns));
            self.delete_expired(&spans, limits, now_ns);
            if convertible(&spans).next().is_some() {
                convert_closed(&tenant, &spans, limits);
                // A slow conversion must not let the log fill the space of other tenants.
                let max_bytes = limits.max_bytes.saturating_add(MAX_EXCESS_BYTES);
                self.enforce_tenant_limit(
                    &tenant,
                    &spans,
                    TenantLimits {
                        max_bytes,
                        ..limits
                    },
                );
            } else {
                self.enforce_tenant_limit(&tenant, &spans, limits);
            }
            spans.save_gaps();
            self.metrics().used(&tenant, spans.usage());
            if spans.is_empty() {
                self.forget(&tenant, &spans);
            }
        }
        if !shutdown.is_triggered() {
            self.enforce_process_limits(self.free_bytes());
        }
    }

    /// Converts a tenant's closed segments. Then enforces its limit, because compressing comes before deleting.
    fn convert_closed(
        &self,
        tenant: &TenantId,
        spans: &TenantSpans,
        limits: TenantLimits,
        shutdown: &Shutdown,
    ) {
        // The loop owns the segments, so that each file is deleted right after its conversion.
        for segment in convertible(spans) {
            let start = Instant::now();
            let converted = self.convert(tenant, spans, &segment, shutdown);
            if shutdown.is_triggered() {
                return;
            }
            let Err(error) = converted else { continue };
            let will_retry = !matches!(
                error,
                WriteBlockError::Stopped(Stopped::TooLarge { .. }) | WriteBlockError::LargerThanLog
            );
            if will_retry {
                segment.back_off(start.elapsed());
            } else {
                segment.give_up();
            }
            self.metrics().write_failed();
            let error = &error as &dyn std::error::Error;
            tracing::warn!(%tenant, error, will_retry, "cannot write a block of recent spans; they stay in the log");
            break;
        }
        self.enforce_tenant_limit(tenant, spans, limits);
    }

    fn enforce_tenant_limit(&self, tenant: &TenantId, spans: &TenantSpans, limits: TenantLimits) {
        while spans.usage().bytes() > limits.max_bytes
            && self
                .delete_oldest(tenant, spans, DeletionReason::TenantLimit)
                .is_some()
        {}
    }

    fn delete_expired(&self, spans: &TenantSpans, limits: TenantLimits, now_ns: u64) {
        let in_storage = limits
            .storage_retention
            .filter(|_| self.has_object_storage());
        // Spans that object storage lacks wait for it.
        let longest = limits.retention.max(in_storage.unwrap_or_default());
        let age = |end_ns: u64| Duration::from_nanos(now_ns.saturating_sub(end_ns));
        let blocks = spans.delete_blocks(|block| {
            let retention = if block.is_flushed() {
                limits.retention
            } else {
                longest
            };
            age(block.summary.period_ns().1) > retention
        });
        let mut deleted: u64 = blocks.iter().map(|block| block.summary.spans).sum();
        for segment in spans.closed_segments() {
            // Segments that can be converted expire later, as blocks.
            if age(segment.last_end_ns()) > longest
                && segment.is_backing_off()
                && spans.delete_segment(&segment, None)
            {
                deleted += segment.spans();
            }
        }
        if deleted > 0 {
            self.metrics().deleted(DeletionReason::Retention, deleted);
        }
        spans.gaps.retain(|gap| age(gap.until_ns) <= longest);
    }

    /// Deletes the oldest block or segment of a tenant. Returns the size in bytes; `None` if there was none.
    fn delete_oldest(
        &self,
        tenant: &TenantId,
        spans: &TenantSpans,
        reason: DeletionReason,
    ) -> Option<u64> {
        let block = spans.snapshot().blocks.into_iter().next();
        if block.is_none() && spans.closed_segments().is_empty() {
            spans.rotate(|_| true);
        }
        let segment = spans.closed_segments().into_iter().next();
        let gap = |period| Gap::new(GapReason::Deleted, period);
        let (count, bytes) = if let Some(block) = &block
            && segment
                .as_ref()
                .is_none_or(|segment| block.summary.id <= segment.id())
        {
            // The gap comes before the deletion, so that a query that misses the block sees the gap.
            if !(block.is_flushed() && self.has_object_storage()) {
                spans.gaps.add(gap(block.summary.period_ns()));
            }
            spans
                .delete_blocks(|other| other.summary == block.summary)
                .pop()?;
            (block.summary.spans, block.summary.bytes)
        } else {
            let segment = segment.as_ref()?;
            let is_deleted = spans.delete_segment(segment, segment.period_ns().map(gap));
            is_deleted.then(|| (segment.spans(), segment.bytes()))?
        };
        // The files exist until this function returns, so a crash cannot hide the gap.
        spans.save_gaps();
        self.metrics().deleted(reason, count);
        tracing::warn!(%tenant, spans = count, bytes, reason = reason.name(), "deleted the oldest recent spans to free disk space");
        Some(bytes)
    }

    /// Deletes the oldest spans of the largest tenants until the limits of the process are met. The disk has
    /// `free_bytes` before that.
    pub(crate) fn enforce_process_limits(&self, mut free_bytes: u64) {
        let config = self.config();
        // Pushes create new segments all the time. Those wait for the next call, so that this one ends.
        let snapshots = self.all().into_iter().map(|(_, spans)| spans.snapshot());
        let files: usize = snapshots
            .map(|it| it.blocks.len() + it.segments.len())
            .sum();
        for _ in 0..files {
            let tenants = self.all();
            let used: u64 = tenants.iter().map(|(_, it)| it.usage().bytes()).sum();
            let reason = if used > config.max_bytes {
                DeletionReason::ProcessLimit
            } else if free_bytes < config.min_free_bytes {
                DeletionReason::DiskFull
            } else {
                return;
            };
            let largest = tenants
                .iter()
                .max_by_key(|(_, spans)| spans.usage().bytes());
            let deleted =
                largest.and_then(|(tenant, spans)| self.delete_oldest(tenant, spans, reason));
            // The disk is not asked again: it gets the space of a block that a query reads later.
            let Some(bytes) = deleted else { return };
            free_bytes = free_bytes.saturating_add(bytes);
        }
    }

    /// Returns the free space of the disk. Unknown space is no reason to delete anything.
    fn free_bytes(&self) -> u64 {
        let disk = rustix::fs::statvfs(&self.config().directory);
        disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }
}

/// Returns the time for the retention, in nanoseconds since 1970.
fn trusted_now_ns(clock: &Clock) -> u64 {
    match clock.checked_millis() {
        (now_ms, ClockState::Trusted) => now_ms.unsigned_abs() * 1_000_000,
        // A clock that is ahead would expire all spans. At the time 0, only the limits on size apply.
        (_, ClockState::Unchecked | ClockState::Wrong { .. }) => 0,
    }
}

/// Returns the segments that can be converted now, oldest first.
fn convertible(spans: &TenantSpans) -> impl Iterator<Item = Arc<Segment>> {
    let closed = spans.closed_segments().into_iter();
    closed.filter(|segment| !segment.is_backing_off())
}

/// Returns whether a segment is old enough to be converted.
fn is_due(segment: &Segment, limits: TenantLimits, now_ns: u64) -> bool {
    let Some(first_arrival_ns) = segment.first_arrival_ns() else {
        return false;
    };
    let age = Duration::from_nanos(now_ns.saturating_sub(first_arrival_ns));
    let max_wait = limits.retention / MAX_SMALL_BLOCKS;
    age >= limits.max_segment_age && (segment.bytes() >= SMALL_SEGMENT_BYTES || age >= max_wait)
}

#[cfg(test)]
mod tests;
