//! Deletes blocks and indexes from object storage: expired ones, and those of deleted tenants.

use std::collections::HashSet;
use std::future::ready;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use model::{ClockState, TenantId};
use object_store::path::Path;

use crate::error::within;
use crate::health::DELETE;
use crate::listing::ListedIndex;
use crate::object_name::{BlockName, Window};
use crate::{BlockStorage, StorageError};

/// The number of expired objects that are deleted together. S3 takes that many in one request.
const DELETION_BATCH: usize = 1000;

/// The time limit for deleting a tenant's blocks. Another attempt continues with the rest.
const DELETION_LIMIT: Duration = Duration::from_secs(15);

/// A summary of a tenant's objects that have not expired.
pub(crate) struct Remaining {
    /// The time at which the first one expires, in milliseconds since 1970.
    pub(crate) expiry_ms: u64,
    /// The oldest window that has blocks for queries, but no index.
    pub(crate) without_index: Option<Window>,
}

impl BlockStorage {
    /// Deletes the blocks that this node has flushed for a tenant; with `includes_other_nodes`, all its
    /// blocks. Deletes all its indexes in both cases. Blocks on disk must be deleted first. Cancel-safe.
    ///
    /// # Errors
    ///
    /// Some blocks may remain.
    pub async fn delete_tenant(
        &self,
        tenant: &TenantId,
        includes_other_nodes: bool,
    ) -> Result<(), StorageError> {
        let only = match (includes_other_nodes, self.origin()) {
            (true, _) => None,
            // Only generators have an origin, so this node has flushed nothing.
            (false, None) => return Ok(()),
            (false, own) => own,
        };
        let is_wanted = move |block: BlockName| only.is_none_or(|origin| origin == block.origin);
        let directory = self.directory_of(tenant);
        let deletion = async {
            self.delete_below(&directory, is_wanted).await?;
            // Work in flight can add a block or an index. Later uploads find no files on disk.
            drop(self.uploads.write().await);
            self.delete_below(&directory, is_wanted).await
        };
        within(DELETION_LIMIT, deletion).await.inspect_err(|error| {
            self.metrics.failures.inc();
            // After the time limit, the next attempt continues with the rest.
            if !matches!(error, StorageError::Timeout(_)) {
                self.record_failure(DELETE, error);
            }
        })
    }

    /// Deletes a tenant's expired objects, with one listing. Returns `None` if the clock does not allow that.
    pub(crate) async fn expire_tenant(
        &self,
        tenant: &TenantId,
    ) -> Result<Option<Remaining>, StorageError> {
        // A clock that is ahead would expire blocks too early.
        let (now_ms, ClockState::Trusted) = self.clock.checked_millis() else {
            return Ok(None);
        };
        let (now_ms, retention) = (now_ms as u64, self.retention_for_expiry(tenant));
        let queried_from_ms = self.ago_ms(retention);
        let (mut expired, mut indexes, mut expiry_ms) = (Vec::new(), Vec::new(), u64::MAX);
        let (mut with_blocks, mut without_index) = (HashSet::new(), HashSet::new());
        let mut objects = self.objects.list(Some(&self.directory_of(tenant)));
        while let Some(object) = objects.next().await {
            scheduler::checkpoint()?;
            let object = match object {
                Ok(object) => object,
                Err(error) => {
                    // Otherwise a listing that always fails would keep these blocks. Indexes need the whole listing.
                    self.delete_all(expired).await?;
                    return Err(error.into());
                }
            };
            match BlockName::of_object(&object.location) {
                None => indexes.extend(ListedIndex::of(object)),
                Some(block) if block.expiry_ms(retention) <= now_ms => {
                    expired.push(object.location)
                }
                Some(block) => {
                    expiry_ms = expiry_ms.min(block.expiry_ms(retention));
                    with_blocks.insert(block.window());
                    if block.summary.last_end_ms >= queried_from_ms {
                        without_index.insert(block.window());
                    }
                }
            }
            if expired.len() == DELETION_BATCH {
                self.delete_all(std::mem::take(&mut expired)).await?;
            }
        }
        // An index ends with the last block of its window, also if version 0.1.0 has deleted the tenant.
        for index in indexes {
            if with_blocks.contains(&index.window) {
                without_index.remove(&index.window);
            } else if index.written_ms <= now_ms {
                expired.push(index.name);
            } else {
                // Its blocks may have arrived during the listing.
                expiry_ms = expiry_ms.min(index.written_ms);
            }
        }
        self.delete_all(expired).await?;
        Ok(Some(Remaining {
            expiry_ms,
            without_index: without_index.into_iter().min(),
        }))
    }

    pub(crate) async fn directories(&self, parent: &Path) -> object_store::Result<Vec<Path>> {
        Ok(self
            .objects
            .list_with_delimiter(Some(parent))
            .await?
            .common_prefixes)
    }

    /// Deletes the wanted blocks and all indexes below a directory. Other objects stay.
    async fn delete_below(
        &self,
        directory: &Path,
        is_wanted: impl Fn(BlockName) -> bool + Send + 'static,
    ) -> object_store::Result<()> {
        let names = self
            .objects
            .list(Some(directory))
            .map_ok(|object| object.location);
        let is_deleted = move |name: &Path| {
            ready(
                BlockName::of_object(name).is_some_and(&is_wanted)
                    || Window::of_index(name).is_some(),
            )
        };
        self.delete(names.try_filter(is_deleted).boxed()).await
    }

    pub(crate) async fn delete_indexes(
        &self,
        indexes: Vec<ListedIndex>,
    ) -> object_store::Result<()> {
        self.delete(stream::iter(indexes).map(|index| Ok(index.name)).boxed())
            .await
    }

    async fn delete_all(&self, names: Vec<Path>) -> object_store::Result<()> {
        self.delete(stream::iter(names).map(Ok).boxed()).await
    }

    async fn delete(
        &self,
        names: BoxStream<'static, object_store::Result<Path>>,
    ) -> object_store::Result<()> {
        let mut deletions = self.objects.delete_stream(names);
        while let Some(deletion) = deletions.next().await {
            match deletion {
                // Another node may have deleted it already.
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
