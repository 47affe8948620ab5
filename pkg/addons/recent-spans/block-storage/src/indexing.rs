//! Builds the indexes of trace ids, with size-tiered compaction in time windows.
//!
//! A generator updates the windows in its `index_queue`. It indexes all their blocks, because an origin may be gone or
//! have an older version. Generators need no lock: an index never changes, has a random name, and is deleted only
//! after its replacement is complete.

use std::collections::{HashMap, HashSet};
use std::error::Error as _;
use std::io::{self, Write as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::TenantId;
use object_store::ObjectStoreExt as _;
use span_store::block::SPANS_FILE;

use crate::health::INDEX;
use crate::index_queue::{IndexWork, Urgency};
use crate::jobs::background_job;
use crate::listing::{ListedBlock, ListedIndex};
use crate::object_name::Window;
use crate::object_writer::ObjectWriter;
use crate::trace_index::{Filter, ROWS, encode_row, partitions};
use crate::{BlockStorage, StorageError};

/// How often new blocks are indexed. Until then, lookups usually find them on disk.
const INDEX_INTERVAL: Duration = Duration::from_secs(300);

/// The age of a window's newest index below which generators postpone their new blocks, in milliseconds.
const FRESH_INDEX_MS: u64 = 240_000;

/// The time after which a tenant with many new blocks makes way for other tenants.
const TIME_PER_TENANT: Duration = Duration::from_secs(60);

/// The bytes of new filters that are collected for one index, and those that a merge reads at a time.
const BATCH_BYTES: usize = 4 << 20;

/// The size up to which an index is always merged into the next one, in bytes.
const SMALL_INDEX_BYTES: u64 = 1 << 20;

const FAILURE: &str =
    "cannot index trace ids in object storage; finding old traces is slower, will retry";

const UNDECODABLE: &str =
    "cannot decode a block in object storage; results over its time are incomplete";

/// Updates the indexes of one tenant and window.
struct WindowIndexer<'a> {
    storage: &'a BlockStorage,
    tenant: &'a TenantId,
    window: Window,
    blocks: &'a [ListedBlock],
    indexes: Vec<ListedIndex>,
}

impl BlockStorage {
    pub(crate) async fn index_periodically(self: &Arc<Self>) {
        loop {
            // The jitter separates generators that have started together.
            let interval = INDEX_INTERVAL.mul_f64(rand::random_range(0.9..1.0));
            self.index_queue.wait(interval).await;
            self.index_round().await;
        }
    }

    /// Does the updates in the queue. Those that fail or are incomplete return to it.
    pub(crate) async fn index_round(self: &Arc<Self>) {
        let queued = self.index_queue.take(self.current_window());
        let index = |storage: Arc<Self>, tenant| {
            let work = queued.get(&tenant).copied();
            async move {
                match work.filter(|_| storage.retention(&tenant).is_some()) {
                    Some(work) => storage.index_tenant(&tenant, work).await,
                    None => Ok(()),
                }
            }
        };
        let (tenants, class) = (
            queued.keys().cloned().collect(),
            background_job("index-traces"),
        );
        let outputs = self.for_each_tenant(tenants, class, INDEX, FAILURE, index);
        for (tenant, output) in outputs.await {
            if let (None, Some(work)) = (output, queued.get(&tenant)) {
                self.index_queue.add(&tenant, work.from, work.urgency);
            }
        }
    }

    fn current_window(&self) -> Window {
        Window::at(self.ago_ms(Duration::ZERO))
    }

    async fn has_fresh_index(
        &self,
        tenant: &TenantId,
        window: Window,
    ) -> Result<bool, StorageError> {
        let (indexes, now_ms) = (
            self.list_indexes(tenant).await?,
            self.ago_ms(Duration::ZERO),
        );
        Ok(indexes.iter().any(|index| {
            index.window == window && index.written_ms.abs_diff(now_ms) < FRESH_INDEX_MS
        }))
    }

    /// Indexes a tenant's new blocks, and queues the work that remains.
    async fn index_tenant(&self, tenant: &TenantId, work: IndexWork) -> Result<(), StorageError> {
        let IndexWork { from, urgency } = work;
        if urgency == Urgency::UnlessFresh && self.has_fresh_index(tenant, from).await? {
            self.index_queue.add(tenant, from, urgency);
            return Ok(());
        }
        let listing = self
            .list(tenant, (from.start_ns(), u64::MAX), &|_| true)
            .await?;
        // In the random order of this map, generators that work at the same time rarely index the same blocks.
        let mut windows = HashMap::<_, Vec<_>>::new();
        for block in listing.blocks {
            windows.entry(block.name.window()).or_default().push(block);
        }
        // A listing starts a little before its time range.
        windows.retain(|window, _| *window >= from);
        let (end, mut indexed) = (Instant::now() + TIME_PER_TENANT, 0);
        for (window, blocks) in windows {
            let indexes = listing
                .indexes
                .iter()
                .filter(|index| index.window == window);
            let indexer = WindowIndexer {
                storage: self,
                tenant,
                window,
                blocks: &blocks,
                indexes: indexes.cloned().collect(),
            };
            indexed += match indexer.update(end).await {
                // Another generator has merged the indexes, or the blocks are being deleted.
                Err(error) if error.is_not_found() => {
                    self.index_queue.add(tenant, window, Urgency::UnlessFresh);
                    0
                }
                updated => updated?,
            };
            if Instant::now() >= end {
                self.index_queue.add(tenant, from, Urgency::Required);
                if indexed > 0 {
                    self.index_queue.start_round();
                }
                break;
            }
        }
        Ok(())
    }
}

impl WindowIndexer<'_> {
    /// Indexes new blocks until `end`, and returns their number.
    async fn update(mut self, end: Instant) -> Result<usize, StorageError> {
        let mut pending = self.unindexed_blocks().await?;
        let mut indexed = 0;
        loop {
            let filters = self.build_filters(&mut pending, end)?;
            if filters.is_empty() {
                break;
            }
            let bytes = filters.iter().map(Filter::bytes).sum::<usize>();
            self.indexes.sort_by_key(|index| index.bytes);
            let count = count_to_merge(bytes as u64, self.indexes.iter().map(|index| index.bytes));
            self.replace(count, &filters).await?;
            self.storage
                .metrics
                .blocks_indexed
                .inc_by(filters.len() as u64);
            indexed += filters.len();
        }
        if pending.is_empty() && self.indexes.len() > 1 {
            if self.window < self.storage.current_window() {
                self.replace(self.indexes.len(), &[]).await?;
            } else {
                self.queue_again(Urgency::AfterWindow);
            }
        }
        Ok(indexed)
    }

    fn queue_again(&self, urgency: Urgency) {
        self.storage
            .index_queue
            .add(self.tenant, self.window, urgency);
    }

    async fn unindexed_blocks(&mut self) -> Result<Vec<ListedBlock>, StorageError> {
        let mut indexed = HashSet::new();
        // Each row names all blocks. A random one also finds damage, over time.
        let row = rand::random_range(0..ROWS);
        for index in std::mem::take(&mut self.indexes) {
            match self.storage.read_rows(&index, row..row + 1).await {
                Ok(rows) => {
                    indexed.extend(
                        rows.iter()
                            .flat_map(|row| partitions(row))
                            .map(|partition| partition.block),
                    );
                    self.indexes.push(index);
                }
                // `read_rows` deletes a damaged index. Its blocks count as new.
                Err(error @ StorageError::DamagedIndex(_)) => {
                    self.storage.report(
                        self.tenant,
                        &error,
                        "building an index of trace ids again",
                    );
                }
                Err(error) => return Err(error),
            }
        }
        let blocks = self.blocks.iter().copied();
        Ok(blocks
            .filter(|block| !indexed.contains(&block.name.key(self.tenant)))
            .collect())
    }

    /// Takes a batch of pending blocks, and returns the filters of those that the store delivers.
    fn build_filters(
        &self,
        pending: &mut Vec<ListedBlock>,
        end: Instant,
    ) -> Result<Vec<Filter>, StorageError> {
        let (mut filters, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && Instant::now() < end
            && let Some(block) = pending.pop()
        {
            let ids = self.storage.block(self.tenant, &block).trace_ids();
            // A stopped job can leave incomplete ids, whose filter would hide traces.
            scheduler::checkpoint()?;
            let key = block.name.key(self.tenant);
            let filter = match ids {
                Ok(ids) => Filter::new(key, &ids)?,
                Err(error) if error.is_deleted() => continue,
                Err(error) if error.source.source().is_some_and(|it| it.is::<io::Error>()) => {
                    self.storage.report(self.tenant, &error, FAILURE);
                    self.queue_again(Urgency::UnlessFresh);
                    continue;
                }
                // A block never changes, so a retry is in vain. With this filter, lookups still read and report it.
                Err(error) => {
                    self.storage.report(self.tenant, &error, UNDECODABLE);
                    Filter::full(key)
                }
            };
            bytes += filter.bytes();
            filters.push(filter);
        }
        Ok(filters)
    }

    /// Replaces the first `count` indexes by one that also has the new filters.
    async fn replace(&mut self, count: usize, filters: &[Filter]) -> Result<(), StorageError> {
        let inputs: Vec<_> = self.indexes.drain(..count).collect();
        let merged = self.merge(&inputs, filters).await?;
        // A deletion of the tenant removes the blocks and then lists the indexes. So either it sees this index, or the
        // block is gone by now.
        if let Some(newest) = self
            .blocks
            .iter()
            .max_by_key(|block| block.name.summary.last_end_ms)
        {
            let directory = newest
                .name
                .directory(&self.storage.directory_of(self.tenant));
            let head = self.storage.objects.head(&directory.join(SPANS_FILE)).await;
            if let Err(error) = head {
                self.storage.delete_indexes(vec![merged]).await?;
                return Err(error.into());
            }
        }
        self.indexes.push(merged);
        Ok(self.storage.delete_indexes(inputs).await?)
    }

    /// Writes a new index, a few rows at a time.
    async fn merge(
        &self,
        inputs: &[ListedIndex],
        filters: &[Filter],
    ) -> Result<ListedIndex, StorageError> {
        let mut merged = ListedIndex {
            name: self
                .window
                .new_index(&self.storage.directory_of(self.tenant)),
            window: self.window,
            bytes: 0,
            written_ms: self.storage.ago_ms(Duration::ZERO),
        };
        let mut writer = ObjectWriter::new(&*self.storage.objects, merged.name.clone());
        let row_bytes = inputs.iter().map(ListedIndex::row_bytes).sum::<usize>();
        let rows_per_read = BATCH_BYTES.div_ceil(row_bytes.max(1));
        for first in (0..ROWS).step_by(rows_per_read) {
            let rows = first..ROWS.min(first + rows_per_read);
            let mut batches = Vec::new();
            for input in inputs {
                batches.push(
                    self.storage
                        .read_rows(input, rows.clone())
                        .await?
                        .into_iter(),
                );
            }
            for row in rows {
                let old: Vec<_> = batches.iter_mut().filter_map(Iterator::next).collect();
                let new = filters.iter().map(|filter| filter.partition(row));
                let bytes = encode_row(row, old.iter().flat_map(|row| partitions(row)).chain(new));
                merged.bytes += bytes.len() as u64;
                writer.write_all(&bytes)?;
            }
        }
        writer.finish()?;
        Ok(merged)
    }
}

/// Returns how many of the smallest indexes are merged with new filters of this size. Both the number of indexes
/// and the number of times that a filter is copied stay logarithmic.
fn count_to_merge(mut bytes: u64, ascending_sizes: impl Iterator<Item = u64>) -> usize {
    let is_merged = |size: &u64| {
        let largest = SMALL_INDEX_BYTES.max(2 * bytes);
        bytes += size;
        *size <= largest
    };
    ascending_sizes.take_while(is_merged).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_window_has_few_indexes_and_is_rewritten_few_times() {
        let (new, mut sizes, mut written) = (3 << 20, Vec::new(), 0);
        for _ in 0..72 {
            let count = count_to_merge(new, sizes.iter().copied());
            let merged = new + sizes.drain(..count).sum::<u64>();
            sizes.insert(0, merged);
            written += merged;
            assert!(sizes.is_sorted() && sizes.len() <= 5, "{sizes:?}");
        }
        assert!(written < 6 * 72 * new, "{written}");
    }
}
