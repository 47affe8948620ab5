//! The client for the object storage, and its background tasks.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use document_store::bucket_clients;
use document_store::config::Backend;
use lifecycle::{Shutdown, TaskGroup};
use model::{Clock, TenantId};
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use overrides::Overrides;
use parking_lot::Mutex;
use ring::Ring;
use scheduler::Scheduler;
use span_store::SpanStore;
use tokio::sync::RwLock;

use crate::index_queue::IndexQueue;
use crate::object_name::ROOT;
use crate::{BlockStorageConfig, BlockStorageMetrics, Origin, StorageError};

/// The timeout for one attempt of a request. It allows the upload of a part of a large block.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// The blocks of all tenants in object storage.
pub struct BlockStorage {
    pub(crate) objects: Arc<dyn ObjectStore>,
    pub(crate) root: Path,
    /// `None` if this node is not a generator.
    pub(crate) disk: Option<Disk>,
    pub(crate) overrides: Overrides,
    pub(crate) clock: Clock,
    pub(crate) scheduler: Scheduler,
    pub(crate) metrics: BlockStorageMetrics,
    /// Uploads share this lock, so that the deletion of a tenant can wait for them.
    pub(crate) uploads: RwLock<()>,
    pub(crate) index_queue: IndexQueue,
    /// The tenants and expiry times of blocks that were old at their upload, in milliseconds since 1970. A tenant
    /// has one time for each hour of the next day at most.
    pub(crate) late_uploads: Mutex<HashSet<(TenantId, u64)>>,
}

/// The recent spans on this node.
pub(crate) struct Disk {
    pub(crate) store: Arc<SpanStore>,
    pub(crate) origin: Origin,
}

impl BlockStorage {
    /// Creates the client, without sending a request. Returns `None` if no object storage is configured.
    /// Only generators have a `store`.
    ///
    /// # Errors
    ///
    /// Invalid settings, or the id of the store's directory cannot be read or written.
    pub fn open(
        config: &BlockStorageConfig,
        store: Option<Arc<SpanStore>>,
        overrides: Overrides,
        clock: Clock,
        scheduler: Scheduler,
        metrics: BlockStorageMetrics,
    ) -> Result<Option<Arc<Self>>, StorageError> {
        if !config.is_set() {
            return Ok(None);
        }
        let (objects, prefix) = client(config)?;
        let disk = match store {
            Some(store) => {
                store.keep_unflushed_blocks();
                let origin = Origin::of(&store.config().directory)?;
                Some(Disk { store, origin })
            }
            None => None,
        };
        let root = Path::parse(prefix)
            .map_err(object_store::Error::from)?
            .join(ROOT);
        Ok(Some(Arc::new(Self {
            objects,
            root,
            disk,
            overrides,
            clock,
            scheduler,
            metrics,
            uploads: RwLock::new(()),
            index_queue: IndexQueue::default(),
            late_uploads: Mutex::default(),
        })))
    }

    /// Probes a failing store until the shutdown. A generator also flushes and indexes new blocks, and deletes
    /// expired ones. It shares the deletions with the other generators of its `ring`.
    pub fn start(self: &Arc<Self>, ring: Option<Ring>, tasks: &TaskGroup, shutdown: Shutdown) {
        let storage = Arc::clone(self);
        tasks.spawn("block-storage", async move {
            let is_generator = storage.disk.is_some();
            tokio::select! {
                () = storage.flush_periodically(), if is_generator => {}
                () = storage.index_periodically(), if is_generator => {}
                () = storage.sweep_periodically(ring), if is_generator => {}
                () = storage.probe_while_failing() => {}
                () = shutdown.requested() => {}
            }
        });
    }

    /// Returns the origin of this node's blocks; `None` if it is not a generator.
    pub fn origin(&self) -> Option<Origin> {
        self.disk.as_ref().map(|disk| disk.origin)
    }

    /// Returns how long a tenant's spans stay in object storage; `None` if they are not written there.
    pub fn retention(&self, tenant: &TenantId) -> Option<Duration> {
        self.overrides
            .for_tenant(tenant)
            .processor
            .local_blocks
            .time_in_storage()
    }

    /// Returns the retention also if `flush_to_storage` was switched off, because the blocks still expire.
    pub(crate) fn retention_for_expiry(&self, tenant: &TenantId) -> Duration {
        self.overrides
            .for_tenant(tenant)
            .processor
            .local_blocks
            .longest_retention()
    }

    pub(crate) fn directory_of(&self, tenant: &TenantId) -> Path {
        self.root.clone().join(tenant.directory())
    }

    /// Returns the time that lies `age` in the past, in milliseconds since 1970.
    pub(crate) fn ago_ms(&self, age: Duration) -> u64 {
        let now = Duration::from_nanos(self.clock.unix_nanos());
        now.saturating_sub(age).as_millis() as u64
    }
}

impl fmt::Debug for BlockStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.objects, self.root)
    }
}

/// Returns the client and the prefix of all names.
fn client(config: &BlockStorageConfig) -> Result<(Arc<dyn ObjectStore>, &str), StorageError> {
    let BlockStorageConfig {
        backend,
        local,
        gcs,
        s3,
        azure,
    } = config;
    Ok(match backend {
        Backend::Local => {
            std::fs::create_dir_all(&local.path)?;
            let files = LocalFileSystem::new_with_prefix(&local.path)?;
            (
                Arc::new(files.with_automatic_cleanup(true).with_fsync(true)),
                "",
            )
        }
        Backend::Gcs => (bucket_clients::gcs(gcs, REQUEST_TIMEOUT)?, &gcs.prefix),
        Backend::S3 => (bucket_clients::s3(s3, REQUEST_TIMEOUT)?, &s3.prefix),
        Backend::Azure => (
            bucket_clients::azure(azure, REQUEST_TIMEOUT)?,
            &azure.prefix,
        ),
    })
}
