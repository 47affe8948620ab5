//! Write-behind: copies complete blocks to object storage, with back-off after failures.
//!
//! The disk is the queue. A block stays there until it is flushed, unless disk space runs out.

use std::fs::File;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use lifecycle::Backoff;
use model::TenantId;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use span_store::Block;
use span_store::block::{RESOURCES_FILE, SPANS_FILE};
use telemetry::error_chain;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::health::UPLOAD;
use crate::index_queue::Urgency;
use crate::jobs::{CONCURRENT_JOBS, background_job};
use crate::object_name::BlockName;
use crate::object_writer::ObjectWriter;
use crate::{BlockStorage, StorageError};

/// How often the disk is checked for new blocks.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// The number of failed uploads in a row after which the store counts as unavailable.
const MAX_FAILURES: usize = 2 * CONCURRENT_JOBS;

/// A block that waits for its upload.
struct PendingBlock {
    tenant: TenantId,
    /// The reference is weak, so that limits on disk space can free the block.
    block: Weak<Block>,
    name: BlockName,
}

impl BlockStorage {
    /// Converts the log to blocks and flushes all of them, for a generator that is removed. Cancel-safe.
    ///
    /// # Errors
    ///
    /// A block cannot be written or uploaded.
    pub async fn flush_all(self: &Arc<Self>) -> Result<(), StorageError> {
        let Some(disk) = &self.disk else {
            return Ok(());
        };
        let store = Arc::clone(&disk.store);
        let converted = spawn_blocking(move || store.convert_all()).await;
        // One tenant's log that cannot be converted must not keep the other blocks from the bucket.
        self.flush().await?;
        Ok(converted.map_err(io::Error::other)??)
    }

    pub(crate) async fn flush_periodically(self: &Arc<Self>) {
        let mut backoff = Backoff::new(FLUSH_INTERVAL, MAX_BACKOFF);
        loop {
            sleep(backoff.next_delay()).await;
            match self.flush().await {
                Ok(()) => {
                    self.metrics.failing.succeeded(UPLOAD);
                    backoff.reset();
                }
                Err(error) => {
                    self.metrics.failures.inc();
                    self.record_failure(UPLOAD, &error);
                    let error = error_chain(&error);
                    tracing::warn!(%error, "cannot copy recent spans to object storage; they stay on disk, will retry");
                }
            }
        }
    }

    /// Uploads in rounds until no block is pending, or a round makes no progress.
    async fn flush(self: &Arc<Self>) -> Result<(), StorageError> {
        loop {
            let round = self.next_round();
            let Some(disk) = self.disk.as_ref().filter(|_| !round.is_empty()) else {
                return Ok(());
            };
            let (origin, directory) = (disk.origin, disk.store.config().directory.clone());
            let saved = spawn_blocking(move || origin.ensure_saved(&directory)).await;
            saved.map_err(io::Error::other)??;
            let (mut failures, max_failures) = (0, round.len().min(MAX_FAILURES));
            let upload = |pending: PendingBlock| async move {
                let (storage, tenant) = (Arc::clone(self), pending.tenant.clone());
                let work = async move { storage.upload(&pending).await };
                self.scheduler
                    .run(tenant.as_str(), background_job("upload-block"), work)
                    .await?
            };
            let mut uploads = stream::iter(round)
                .map(upload)
                .buffer_unordered(CONCURRENT_JOBS);
            while let Some(result) = uploads.next().await {
                failures = if result.is_ok() { 0 } else { failures + 1 };
                if failures == max_failures {
                    return result;
                }
                self.metrics.failures.inc_by(result.is_err().into());
            }
        }
    }

    /// Returns a few pending blocks of each tenant, so that one tenant's backlog does not delay the others. Choice and
    /// order are random, so that blocks that always fail cannot starve the rest.
    fn next_round(&self) -> Vec<PendingBlock> {
        let (mut pending, mut total) = (Vec::new(), 0);
        let Some(disk) = &self.disk else {
            return pending;
        };
        for tenant in disk.store.tenants() {
            let Some((retention, spans)) = self.retention(&tenant).zip(disk.store.tenant(&tenant))
            else {
                continue;
            };
            let blocks = spans.unflushed_blocks();
            total += blocks.len();
            for block in blocks.sample(&mut rand::rng(), CONCURRENT_JOBS) {
                let name = BlockName {
                    origin: disk.origin,
                    retention_hours: retention.as_secs() / 3600,
                    summary: block.summary,
                };
                pending.push(PendingBlock {
                    tenant: tenant.clone(),
                    block: Arc::downgrade(block),
                    name,
                });
            }
        }
        self.metrics.blocks_pending.set(total as i64);
        pending.shuffle(&mut rand::rng());
        pending
    }

    /// Copies a block. This blocks, so only a job may call it.
    async fn upload(&self, pending: &PendingBlock) -> Result<(), StorageError> {
        // The lock comes before the files are opened. So a deletion of the tenant either waits for this upload, or
        // has removed the files already.
        let _upload = self.uploads.read().await;
        let Some(block) = pending.block.upgrade() else {
            return Ok(());
        };
        let directory = pending.name.directory(&self.directory_of(&pending.tenant));
        for (name, path) in [
            (RESOURCES_FILE, block.resources_path()),
            (SPANS_FILE, block.spans_path()),
        ] {
            let mut file = match File::open(path) {
                // The tenant has been deleted, or the block is damaged. Another attempt would not help.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    block.mark_flushed();
                    return Ok(());
                }
                opened => opened?,
            };
            let mut object = ObjectWriter::new(&*self.objects, directory.clone().join(name));
            io::copy(&mut file, &mut object)?;
            object.finish()?;
        }
        block.mark_flushed();
        self.index_queue
            .add(&pending.tenant, pending.name.window(), Urgency::UnlessFresh);
        self.remember_if_late(&pending.tenant, &pending.name);
        self.metrics.blocks_flushed.inc();
        Ok(())
    }
}
