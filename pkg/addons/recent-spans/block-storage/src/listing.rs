//! Finds the blocks that a query reads from object storage.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use model::TenantId;
use object_store::ObjectMeta;
use object_store::path::Path;
use span_store::block::{RESOURCES_FILE, RemoteFiles, SPANS_FILE};
use span_store::{Block, Snapshot};

use crate::error::within;
use crate::object_name::{BlockName, INDEX_DIRECTORY, Window, hour_directory};
use crate::trace_index::ROWS;
use crate::{BlockStorage, Origin, StorageError};

/// The time limit for one page of a list. During an outage, queries continue with the disk after it.
const PAGE_LIMIT: Duration = Duration::from_secs(3);

/// How far outside the time range the other spans of a trace are searched, in milliseconds.
const TRACE_DISTANCE_MS: u64 = 300_000;

/// Selects the origins whose blocks are listed.
type OriginFilter<'a> = &'a (dyn Fn(Origin) -> bool + Sync);

/// The blocks of a tenant in a time range, in any order, and all its indexes.
#[derive(Default)]
pub(crate) struct Listing {
    pub(crate) blocks: Vec<ListedBlock>,
    pub(crate) indexes: Vec<ListedIndex>,
}

/// A block with both its files.
#[derive(Clone, Copy)]
pub(crate) struct ListedBlock {
    pub(crate) name: BlockName,
    spans_bytes: u64,
    resources_bytes: u64,
}

/// An index of trace ids.
#[derive(Clone)]
pub(crate) struct ListedIndex {
    pub(crate) name: Path,
    pub(crate) window: Window,
    pub(crate) bytes: u64,
    /// In milliseconds since 1970.
    pub(crate) written_ms: u64,
}

impl ListedIndex {
    pub(crate) fn of(object: ObjectMeta) -> Option<Self> {
        Some(Self {
            window: Window::of_index(&object.location)?,
            name: object.location,
            bytes: object.size,
            written_ms: object.last_modified.timestamp_millis() as u64,
        })
    }

    pub(crate) fn row_bytes(&self) -> usize {
        self.bytes as usize / ROWS
    }
}

impl BlockStorage {
    /// Returns the spans on this node's disk, together with the blocks that it has flushed and then deleted
    /// from its disk.
    /// `period` is in nanoseconds since 1970. Cancel-safe.
    ///
    /// # Errors
    ///
    /// The objects cannot be listed.
    pub async fn own_spans(
        &self,
        tenant: &TenantId,
        period: (u64, u64),
    ) -> Result<Snapshot, StorageError> {
        let Some(disk) = &self.disk else {
            return Ok(Snapshot::default());
        };
        let on_disk = || {
            disk.store
                .tenant(tenant)
                .map(|it| it.snapshot())
                .unwrap_or_default()
        };
        // During the listing, blocks can leave the disk and segments can become blocks. The first snapshot keeps
        // the blocks that leave. Segments come from the second one, so that no span is read from both a
        // segment and its block.
        let before = on_disk();
        let flushed = self
            .list_for_query(tenant, period, &|origin| origin == disk.origin)
            .await?;
        let flushed = self.snapshot(tenant, flushed.blocks)?.blocks;
        let mut snapshot = on_disk();
        snapshot
            .blocks
            .extend(before.blocks.into_iter().chain(flushed));
        // The first copy of a block stays. Those on disk come first, so a query does not download them.
        let mut known = HashSet::new();
        snapshot.blocks.retain(|block| known.insert(block.summary));
        snapshot
            .blocks
            .sort_by_key(|block| (block.summary.id, block.summary.last_end_ms));
        Ok(snapshot)
    }

    /// Returns the blocks of all origins but `except`, whose generators read them themselves. Cancel-safe.
    ///
    /// # Errors
    ///
    /// The objects cannot be listed.
    pub async fn other_spans(
        &self,
        tenant: &TenantId,
        period: (u64, u64),
        except: &[Origin],
    ) -> Result<Snapshot, StorageError> {
        let listing = self
            .list_for_query(tenant, period, &|origin| !except.contains(&origin))
            .await?;
        self.snapshot(tenant, listing.blocks)
    }

    /// Lists as [`Self::list`] does, and logs the cause of a failure, which tenants must not see.
    pub(crate) async fn list_for_query(
        &self,
        tenant: &TenantId,
        period: (u64, u64),
        is_wanted: OriginFilter<'_>,
    ) -> Result<Listing, StorageError> {
        let listing = self.list(tenant, period, is_wanted).await;
        listing.inspect_err(|error| {
            // All requests of a stopped job fail.
            if scheduler::checkpoint().is_ok() {
                self.record_failure(crate::health::LIST, error);
            }
            self.report(tenant, error, "cannot list recent spans in object storage");
        })
    }

    /// Lists the blocks in and near a time range that have not expired.
    pub(crate) async fn list(
        &self,
        tenant: &TenantId,
        (from_ns, until_ns): (u64, u64),
        is_wanted: OriginFilter<'_>,
    ) -> Result<Listing, StorageError> {
        let mut listing = Listing::default();
        let Some(retention) = self.retention(tenant) else {
            return Ok(listing);
        };
        let from_ms = (from_ns / 1_000_000)
            .saturating_sub(TRACE_DISTANCE_MS)
            .max(self.ago_ms(retention));
        let until_ms = until_ns / 1_000_000 + TRACE_DISTANCE_MS;
        let directory = self.directory_of(tenant);
        let mut objects = self
            .objects
            .list_with_offset(Some(&directory), &hour_directory(&directory, from_ms));
        // Not every store sorts its lists. Blocks that stay in this map are being written or deleted.
        let mut incomplete = HashMap::<_, (Option<u64>, Option<u64>)>::new();
        while let Some(object) = within(PAGE_LIMIT, objects.try_next()).await? {
            scheduler::checkpoint()?;
            let Some(name) = BlockName::of_object(&object.location) else {
                listing.indexes.extend(ListedIndex::of(object));
                continue;
            };
            if !is_wanted(name.origin)
                || name.summary.last_end_ms < from_ms
                || name.summary.first_start_ms > until_ms
            {
                continue;
            }
            let (spans, resources) = incomplete.entry(name).or_default();
            match object.location.filename() {
                Some(SPANS_FILE) => *spans = Some(object.size),
                Some(RESOURCES_FILE) => *resources = Some(object.size),
                _ => {}
            }
            if let Some((spans_bytes, resources_bytes)) = spans.zip(*resources) {
                incomplete.remove(&name);
                listing.blocks.push(ListedBlock {
                    name,
                    spans_bytes,
                    resources_bytes,
                });
            }
        }
        Ok(listing)
    }

    pub(crate) async fn list_indexes(
        &self,
        tenant: &TenantId,
    ) -> Result<Vec<ListedIndex>, StorageError> {
        let mut objects = self
            .objects
            .list(Some(&self.directory_of(tenant).join(INDEX_DIRECTORY)));
        let mut indexes = Vec::new();
        while let Some(object) = within(PAGE_LIMIT, objects.try_next()).await? {
            indexes.extend(ListedIndex::of(object));
        }
        Ok(indexes)
    }

    /// Returns blocks for a query. Those of one origin and window are in the order in which they were written.
    pub(crate) fn snapshot(
        &self,
        tenant: &TenantId,
        mut blocks: Vec<ListedBlock>,
    ) -> Result<Snapshot, StorageError> {
        blocks.sort_unstable_by_key(|ListedBlock { name, .. }| {
            (
                name.window(),
                name.origin,
                name.summary.id,
                name.summary.last_end_ms,
            )
        });
        let (mut snapshot, mut known) = (Snapshot::default(), HashSet::new());
        for block in blocks {
            scheduler::checkpoint()?;
            // A block has two copies if the retention changed before its upload was repeated.
            if known.insert((block.name.origin, block.name.summary)) {
                snapshot.blocks.push(Arc::new(self.block(tenant, &block)));
            }
        }
        Ok(snapshot)
    }

    pub(crate) fn block(&self, tenant: &TenantId, block: &ListedBlock) -> Block {
        let directory = block.name.directory(&self.directory_of(tenant));
        let file = |name, bytes| Arc::new(self.reader(directory.clone().join(name), bytes));
        let files = RemoteFiles {
            spans: file(SPANS_FILE, block.spans_bytes),
            resources: file(RESOURCES_FILE, block.resources_bytes),
        };
        Block::remote(directory.as_ref(), block.name.summary, files)
    }
}
