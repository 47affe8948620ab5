//! Finds the blocks that may have a trace.
//!
//! The listing says which blocks exist, and an index only rules some of them out. So an index that is missing,
//! outdated or damaged costs time, but hides no trace.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use model::TenantId;
use object_store::ObjectStoreExt as _;
use span_store::Snapshot;

use crate::error::within;
use crate::listing::{ListedBlock, ListedIndex};
use crate::object_reader::READ_LIMIT;
use crate::trace_index::{TraceHash, partitions, verify_row};
use crate::{BlockKey, BlockStorage, StorageError};

/// The number of indexes that a lookup reads at a time.
const CONCURRENT_READS: usize = 16;

impl BlockStorage {
    /// Returns the keys that the copies of this node's blocks have.
    pub fn keys_of(&self, tenant: &TenantId, on_disk: &Snapshot) -> Vec<BlockKey> {
        let blocks = on_disk.blocks.iter();
        let keys =
            blocks.filter_map(|block| Some(BlockKey::new(tenant, self.origin()?, &block.summary)));
        keys.collect()
    }

    /// Returns the blocks of all origins that may have a trace, without those that were `searched` on disk. `period`
    /// is in nanoseconds since 1970. Cancel-safe.
    ///
    /// # Errors
    ///
    /// The objects cannot be listed.
    pub async fn blocks_with_trace(
        &self,
        tenant: &TenantId,
        id: &[u8; 16],
        period: (u64, u64),
        searched: &[BlockKey],
    ) -> Result<Snapshot, StorageError> {
        let listing = self.list_for_query(tenant, period, &|_| true).await?;
        let blocks = listing.blocks.into_iter();
        let mut candidates: HashMap<_, _> = blocks
            .map(|block| (block.name.key(tenant), block))
            .collect();
        for key in searched {
            candidates.remove(key);
        }
        let hash = TraceHash::of(id);
        if !self
            .rule_out(tenant, &hash, listing.indexes, &mut candidates)
            .await
        {
            // A generator may just have merged an index into a new one.
            let indexes = self.list_indexes(tenant).await.unwrap_or_default();
            self.rule_out(tenant, &hash, indexes, &mut candidates).await;
        }
        self.snapshot(tenant, candidates.into_values().collect())
    }

    /// Removes the candidates that do not have a trace. Returns whether all indexes still exist.
    async fn rule_out(
        &self,
        tenant: &TenantId,
        hash: &TraceHash,
        mut indexes: Vec<ListedIndex>,
        candidates: &mut HashMap<BlockKey, ListedBlock>,
    ) -> bool {
        let windows: HashSet<_> = candidates
            .values()
            .map(|block| block.name.window())
            .collect();
        indexes.retain(|index| windows.contains(&index.window));
        let read = |index| async move { self.read_rows(&index, hash.row..hash.row + 1).await };
        let mut reads = stream::iter(indexes)
            .map(read)
            .buffer_unordered(CONCURRENT_READS);
        let mut all_exist = true;
        while let Some(rows) = reads.next().await {
            match rows {
                Ok(rows) => {
                    for partition in rows.iter().flat_map(|row| partitions(row)) {
                        if !partition.may_have(hash) {
                            candidates.remove(&partition.block);
                        }
                    }
                }
                Err(error) if error.is_not_found() => all_exist = false,
                Err(error) => self.report(
                    tenant,
                    &error,
                    "cannot read an index of trace ids; reading its blocks",
                ),
            }
        }
        all_exist
    }

    /// Reads and verifies rows with one request. Deletes a damaged index, so that a generator builds it again.
    pub(crate) async fn read_rows(
        &self,
        index: &ListedIndex,
        rows: Range<usize>,
    ) -> Result<Vec<Bytes>, StorageError> {
        let width = index.row_bytes();
        // An index with fewer bytes than rows is damaged, and `chunks` would panic.
        if width > 0 {
            scheduler::reserve(rows.len() * width)?;
            let range = (rows.start * width) as u64..(rows.end * width) as u64;
            let bytes = self
                .reader(index.name.clone(), index.bytes)
                .read(range)
                .await?;
            scheduler::adopt(bytes.len());
            let mut chunks = bytes.chunks(width);
            let verified = rows.map(|row| Some(bytes.slice_ref(verify_row(row, chunks.next()?)?)));
            if let Some(rows) = verified.collect() {
                return Ok(rows);
            }
        }
        // After a failure, the next reader tries again.
        let _ = within(READ_LIMIT, self.objects.delete(&index.name)).await;
        Err(StorageError::DamagedIndex(index.name.to_string()))
    }
}
