//! The recent spans of all tenants.

use std::error::Error;
use std::fs;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hashbrown::HashMap;
use lifecycle::Shutdown;
use model::TenantId;
use parking_lot::RwLock;
use scheduler::Scheduler;

use crate::block::writer::WriteBlockError;
use crate::config::{SpanFsync, StoreConfig};
use crate::conversion::{Conversion, WRITE_BLOCK};
use crate::gaps::{Gap, GapReason};
use crate::log::excluded_attributes;
use crate::log::record::PushSummary;
use crate::log::segment::Segment;
use crate::metrics::SpanStoreMetrics;
use crate::tenant_spans::{AppendError, TenantSpans};

/// The shortest time between two log messages about failed appends.
const FAILURE_LOG_INTERVAL_NS: u64 = 60_000_000_000;

/// The recent spans of all tenants of a process.
#[derive(Debug)]
pub struct SpanStore {
    config: StoreConfig,
    metrics: SpanStoreMetrics,
    scheduler: Scheduler,
    tenants: RwLock<HashMap<TenantId, Arc<TenantSpans>>>,
    /// The time of the last logged failure of an append.
    last_failure_ns: AtomicU64,
    /// Whether blocks are copied to object storage.
    has_object_storage: AtomicBool,
}

impl SpanStore {
    /// Opens the store, and recovers what an earlier process left.
    ///
    /// # Errors
    ///
    /// The directory cannot be read.
    pub fn open(config: StoreConfig, metrics: SpanStoreMetrics) -> io::Result<Self> {
        let mut tenants = HashMap::new();
        match fs::read_dir(&config.directory) {
            Ok(entries) => {
                for entry in entries {
                    let entry = entry?;
                    let name = entry.file_name();
                    let Some(tenant) = name.to_str().and_then(TenantId::from_directory) else {
                        continue;
                    };
                    if entry.path().is_dir() {
                        tenants.insert(tenant, Arc::new(TenantSpans::open(&entry.path())?));
                    }
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        Ok(Self {
            config,
            metrics,
            scheduler: Scheduler::default(),
            tenants: RwLock::new(tenants),
            last_failure_ns: AtomicU64::new(0),
            has_object_storage: AtomicBool::new(false),
        })
    }

    /// Writes blocks as jobs of this scheduler. Without one, their memory has no limit.
    #[must_use]
    pub fn with_scheduler(self, scheduler: Scheduler) -> Self {
        Self { scheduler, ..self }
    }

    /// From now on, blocks that belong in object storage outlast their retention until they are flushed.
    pub fn keep_unflushed_blocks(&self) {
        self.has_object_storage.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_object_storage(&self) -> bool {
        self.has_object_storage.load(Ordering::Relaxed)
    }

    /// Returns the spans of a tenant for queries; `None` if none are stored.
    pub fn tenant(&self, tenant: &TenantId) -> Option<Arc<TenantSpans>> {
        self.tenants.read().get(tenant).cloned()
    }

    /// Returns all tenants with stored spans.
    pub fn tenants(&self) -> Vec<TenantId> {
        self.tenants.read().keys().cloned().collect()
    }

    /// Appends a push to a tenant's log, without the attributes that have one of the `excluded` keys. It is
    /// visible to queries as soon as this returns. A segment of the log that has `max_segment_bytes`
    /// afterwards is closed.
    ///
    /// Returns whether the push was stored. If not, its time is a gap, and the reason is logged, at most once a minute.
    pub fn append(
        &self,
        tenant: &TenantId,
        summary: &PushSummary,
        request: &[u8],
        excluded: &[String],
        max_segment_bytes: u64,
    ) -> bool {
        let appended = match excluded {
            [] => self.try_append(tenant, summary, request, max_segment_bytes),
            keys => excluded_attributes::remove(request, keys)
                .map_err(io::Error::other)
                .and_then(|rest| self.try_append(tenant, summary, &rest, max_segment_bytes)),
        };
        let Err(error) = appended else {
            return true;
        };
        let gap = Gap::new(GapReason::NotWritten, summary.period_ns());
        self.tenant_or_create(tenant).gaps.add(gap);
        let (now_ns, last_ns) = (summary.arrival_ns, &self.last_failure_ns);
        if now_ns.saturating_sub(last_ns.load(Ordering::Relaxed)) >= FAILURE_LOG_INTERVAL_NS {
            last_ns.store(now_ns, Ordering::Relaxed);
            let error = &error as &dyn Error;
            tracing::error!(%tenant, error, "cannot store recent spans; they are missing in queries");
        }
        false
    }

    fn try_append(
        &self,
        tenant: &TenantId,
        summary: &PushSummary,
        request: &[u8],
        max_segment_bytes: u64,
    ) -> io::Result<()> {
        let is_synced = self.config.fsync == SpanFsync::Append;
        loop {
            let spans = self.tenant_or_create(tenant);
            match spans.append(summary, request, max_segment_bytes, is_synced) {
                Ok(()) => return Ok(()),
                Err(AppendError::Io(error)) => return Err(error),
                // The last spans of the tenant expired in this moment.
                Err(AppendError::Closed) => {}
            }
        }
    }

    fn tenant_or_create(&self, tenant: &TenantId) -> Arc<TenantSpans> {
        self.tenant(tenant).unwrap_or_else(|| {
            let new = || {
                Arc::new(TenantSpans::new(
                    self.config.directory.join(tenant.directory()),
                ))
            };
            Arc::clone(
                self.tenants
                    .write()
                    .entry(tenant.clone())
                    .or_insert_with(new),
            )
        })
    }

    /// Deletes all spans of a tenant. Returns whether there were any.
    ///
    /// # Errors
    ///
    /// The file system's error. Then some files may remain.
    pub fn delete_tenant(&self, tenant: &TenantId) -> io::Result<bool> {
        let Some(spans) = self.tenant(tenant) else {
            return Ok(false);
        };
        // This comes first, so that a canceled conversion is not logged as a failure and skips its other segments.
        for segment in spans.closed_segments() {
            spans.delete_segment(&segment, None);
        }
        self.cancel_conversion(tenant);
        // Without the lock on all tenants, because this waits for a conversion.
        spans.delete()?;
        self.tenants.write().remove(tenant);
        self.metrics.forget(tenant);
        Ok(true)
    }

    /// Removes a tenant without spans from memory and from the disk.
    pub(crate) fn forget(&self, tenant: &TenantId, spans: &TenantSpans) {
        // The lock is taken before the tenant is closed. A push that finds it closed then waits instead of
        // spinning.
        let mut tenants = self.tenants.write();
        // The tenant may have been deleted and created again.
        let is_current = tenants
            .get(tenant)
            .is_some_and(|current| std::ptr::eq(&**current, spans));
        if is_current && spans.close_if_empty() {
            tenants.remove(tenant);
            self.metrics.forget(tenant);
        }
    }

    /// Closes all segments and converts them to blocks.
    ///
    /// # Errors
    ///
    /// The first block that could not be written. The other segments are converted nevertheless.
    pub fn convert_all(&self) -> io::Result<()> {
        let mut result = Ok(());
        for (tenant, spans) in self.all() {
            spans.rotate(|_| true);
            for segment in spans
                .closed_segments()
                .into_iter()
                .filter(|segment| segment.is_readable())
            {
                result = result.and(self.convert(&tenant, &spans, &segment, &Shutdown::new()));
            }
        }
        result.map_err(io::Error::other)
    }

    /// Converts a closed segment to blocks. After a shutdown, the next process does it.
    pub(crate) fn convert(
        &self,
        tenant: &TenantId,
        spans: &TenantSpans,
        segment: &Segment,
        shutdown: &Shutdown,
    ) -> Result<(), WriteBlockError> {
        let conversion = Conversion {
            tenant,
            spans,
            segment,
            scheduler: &self.scheduler,
            is_synced: self.config.fsync != SpanFsync::Never,
            shutdown,
        };
        for block in spans.convert(&conversion)? {
            let summary = block.summary;
            tracing::debug!(%tenant, spans = summary.spans, bytes = summary.bytes, "wrote a block of recent spans");
            self.metrics.block_written(tenant);
        }
        Ok(())
    }

    /// Stops the tenant's conversion, also while it waits for memory.
    pub(crate) fn cancel_conversion(&self, tenant: &TenantId) {
        self.scheduler.cancel(tenant.as_str(), WRITE_BLOCK);
    }

    pub(crate) fn all(&self) -> Vec<(TenantId, Arc<TenantSpans>)> {
        let tenants = self.tenants.read();
        let tenants = tenants.iter();
        tenants
            .map(|(tenant, spans)| (tenant.clone(), Arc::clone(spans)))
            .collect()
    }

    /// Returns the settings.
    pub fn config(&self) -> &StoreConfig {
        &self.config
    }

    pub(crate) fn metrics(&self) -> &SpanStoreMetrics {
        &self.metrics
    }
}
