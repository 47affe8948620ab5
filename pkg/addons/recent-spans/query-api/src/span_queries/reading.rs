//! Reads spans for a query on this node: from its disk and from object storage.

use std::sync::Arc;
use std::time::Duration;

use block_storage::{Origin, StorageError};
use model::TenantId;
use scheduler::JobClass;
use span_store::{QueryConfig, QueryRunner, QueryScope, Snapshot};

use super::{Coverage, Dependencies, Question, Read, SpanQueries};
use crate::error::QueryError;
use crate::questions::Times;

/// The number of threads that read from object storage. They mostly wait for responses.
const STORAGE_THREADS: usize = 16;

/// The message for tenants after a failure. The log has the cause, which can name the bucket.
const STORAGE_PROBLEM: &str = "the object storage cannot be read: older spans can be missing";

/// A bulkhead: slow object storage does not delay queries that read only the disk.
#[derive(Debug)]
pub(super) struct Runners {
    disk: Runner,
    storage: Runner,
}

#[derive(Clone, Debug)]
struct Runner {
    threads: Arc<QueryRunner>,
    class: JobClass,
}

impl Runners {
    pub(super) fn new(dependencies: &Dependencies) -> Self {
        let runner = |name, config: &QueryConfig| Runner {
            threads: Arc::new(QueryRunner::new(config)),
            class: JobClass {
                name,
                max_running: 8,
                max_running_per_tenant: 4,
                ..dependencies.limits.job_class()
            },
        };
        // Caches are outside the pool, so they must be small in a small process.
        let (default, memory) = (
            QueryConfig::default(),
            dependencies.scheduler.tenant_limit(),
        );
        let disk = QueryConfig {
            footer_cache: memory.map(move |bytes| default.footer_cache.bytes().min(bytes / 32)),
            log_cache: memory.map(move |bytes| default.log_cache.bytes().min(bytes / 8)),
            ..default
        };
        let storage = QueryConfig {
            threads: STORAGE_THREADS,
            bytes_per_thread: 16 << 20,
            ..disk.clone()
        };
        Self {
            disk: runner("read-disk", &disk),
            storage: runner("read-bucket", &storage),
        }
    }
}

impl SpanQueries {
    /// Returns the origin of the blocks that [`Self::read_here`] covers.
    pub(super) fn origin(&self) -> Option<Origin> {
        self.0.block_storage.as_ref()?.origin()
    }

    /// Reads the spans that this node has received.
    pub(super) async fn read_here<Q: Question>(
        &self,
        plan: &Arc<Q::Plan>,
        bounds: (u64, u64),
        tenant: &TenantId,
        is_disk_only: bool,
    ) -> Result<Read<Q>, QueryError> {
        let on_disk = || {
            let spans = self.0.store.as_ref().and_then(|store| store.tenant(tenant));
            spans.map(|spans| spans.snapshot()).unwrap_or_default()
        };
        let mut searched = Vec::new();
        let spans = match &self.0.block_storage {
            Some(storage) if is_disk_only => {
                let spans = on_disk();
                searched = storage.keys_of(tenant, &spans);
                Ok(spans)
            }
            Some(storage) => storage.own_spans(tenant, self.period(tenant, bounds)).await,
            None => Ok(on_disk()),
        };
        let problem = spans.is_err().then(|| STORAGE_PROBLEM.to_owned());
        let spans = spans.unwrap_or_else(|_| on_disk());
        let mut read = self.read::<Q>(plan, spans, bounds, tenant).await?;
        read.problems.extend(problem);
        // The origin counts as covered even if the listing failed. Otherwise `read_rest` could count the copies of
        // the blocks on disk again.
        read.origin = self.origin();
        read.searched = searched;
        if let Some(spans) = self.0.store.as_ref().and_then(|store| store.tenant(tenant)) {
            let period = self.period_of_losses(tenant, bounds, is_disk_only);
            read.coverage.add_gaps(&spans.gaps(), period);
        }
        Ok(read)
    }

    /// Reads the blocks in object storage that no generator has `covered`, because it was removed or did
    /// not respond. Returns `None` without object storage.
    pub(super) async fn read_rest<Q: Question>(
        &self,
        plan: &Arc<Q::Plan>,
        bounds: (u64, u64),
        tenant: &TenantId,
        covered: &[Origin],
    ) -> Result<Option<Read<Q>>, QueryError> {
        let Some(storage) = &self.0.block_storage else {
            return Ok(None);
        };
        let spans = storage
            .other_spans(tenant, self.period(tenant, bounds), covered)
            .await;
        self.read_listed(plan, spans, bounds, tenant)
            .await
            .map(Some)
    }

    /// Reads blocks in object storage. If they could not be listed, the answer says so.
    pub(super) async fn read_listed<Q: Question>(
        &self,
        plan: &Arc<Q::Plan>,
        spans: Result<Snapshot, StorageError>,
        bounds: (u64, u64),
        tenant: &TenantId,
    ) -> Result<Read<Q>, QueryError> {
        let problem = spans.is_err().then(|| STORAGE_PROBLEM.to_owned());
        let spans = spans.unwrap_or_default();
        let mut read = self.read::<Q>(plan, spans, bounds, tenant).await?;
        read.problems.extend(problem);
        Ok(read)
    }

    /// Returns the times in which lost spans make an answer incomplete.
    pub(super) fn period_of_losses(
        &self,
        tenant: &TenantId,
        bounds: (u64, u64),
        is_disk_only: bool,
    ) -> (u64, u64) {
        // The caller of a disk-only question can search object storage for the whole time range.
        if is_disk_only {
            bounds
        } else {
            self.period(tenant, bounds)
        }
    }

    /// Returns the times for which object storage is read. Editors send many requests without a start, so
    /// those reach only as far back as the disk does.
    fn period(&self, tenant: &TenantId, (from_ns, until_ns): (u64, u64)) -> (u64, u64) {
        // A time range excludes its start, so a request without a start arrives here with 1, not 0.
        if from_ns > Times::ALL.bounds().0 {
            return (from_ns, until_ns);
        }
        let from = Duration::from_nanos(self.now_ns().min(until_ns))
            .saturating_sub(self.retention_on_disk(tenant));
        (from.as_nanos() as u64, until_ns)
    }

    async fn read<Q: Question>(
        &self,
        plan: &Arc<Q::Plan>,
        snapshot: Snapshot,
        (from_ns, until_ns): (u64, u64),
        tenant: &TenantId,
    ) -> Result<Read<Q>, QueryError> {
        let coverage = Coverage::of(&snapshot);
        let Snapshot { segments, blocks } = &snapshot;
        if segments.is_empty() && blocks.is_empty() {
            return Ok(Read {
                part: Q::empty(plan),
                problems: Vec::new(),
                coverage,
                origin: None,
                searched: Vec::new(),
            });
        }
        let Runner { threads, class } = match blocks.iter().any(|block| block.is_remote()) {
            true => self.1.storage.clone(),
            false => self.1.disk.clone(),
        };
        let (plan, scope) = (
            Arc::clone(plan),
            QueryScope {
                snapshot,
                from_ns,
                until_ns,
            },
        );
        let read = async move { Q::read(&plan, &threads, &scope) };
        let outcome = self.0.scheduler.run(tenant.as_str(), class, read).await??;
        let problems = match outcome.unreadable.len() {
            0 => Vec::new(),
            count => vec![format!("{count} files of recent spans cannot be read")],
        };
        Ok(Read {
            part: outcome.part,
            problems,
            coverage,
            origin: None,
            searched: Vec::new(),
        })
    }
}
