//! Reads ranges of an object for the threads of a query, which need only a few columns of a block.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _};
use prometheus_client::metrics::counter::Counter;
use span_store::ReadAt;
use tokio::runtime::Handle;

use crate::BlockStorage;
use crate::error::{StorageError, within};

/// The time limit for one range, with retries.
pub(crate) const READ_LIMIT: Duration = Duration::from_secs(10);

/// An object. [`ReadAt`] must not be used on a thread of the async runtime.
pub(crate) struct ObjectReader {
    store: Arc<dyn ObjectStore>,
    runtime: Handle,
    reads: Counter,
    name: Path,
    size: u64,
}

impl BlockStorage {
    pub(crate) fn reader(&self, name: Path, size: u64) -> ObjectReader {
        ObjectReader {
            store: Arc::clone(&self.objects),
            runtime: Handle::current(),
            reads: self.metrics.reads.clone(),
            name,
            size,
        }
    }
}

impl ObjectReader {
    /// Reads a range, for which the job is not charged yet.
    pub(crate) async fn read(&self, range: Range<u64>) -> Result<Bytes, StorageError> {
        self.reads.inc();
        scheduler::uncounted(async {
            let bytes = within(READ_LIMIT, self.store.get_range(&self.name, range)).await?;
            // The bytes can be part of a connection's buffer. The job would never free that, and its charge would grow.
            Ok(Bytes::copy_from_slice(&bytes))
        })
        .await
    }
}

impl ReadAt for ObjectReader {
    fn size(&self) -> io::Result<u64> {
        Ok(self.size)
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        scheduler::reserve(range.end.saturating_sub(range.start) as usize)
            .map_err(io::Error::other)?;
        let _runtime = self.runtime.enter();
        let read = scheduler::wait(self.read(range)).map_err(io::Error::other)?;
        read.inspect(|bytes| scheduler::adopt(bytes.len()))
            .map_err(|error| match error {
                // This keeps the kind `NotFound`, by which queries recognize blocks that have just expired.
                StorageError::Store(error) => error.into(),
                other => io::Error::other(other),
            })
    }
}

impl fmt::Debug for ObjectReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.store, self.name)
    }
}
