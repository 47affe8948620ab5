//! Errors of the object storage.

use std::io;
use std::time::Duration;

/// An operation on the object storage failed.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The store rejected a request, or its settings are invalid.
    #[error(transparent)]
    Store(#[from] object_store::Error),
    /// The store is too slow.
    #[error("the object storage did not finish within {} s", .0.as_secs())]
    Timeout(Duration),
    /// A file cannot be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// An index of trace ids has a wrong checksum.
    #[error("{0} is damaged")]
    DamagedIndex(String),
    /// The job has exceeded a limit.
    #[error(transparent)]
    Stopped(#[from] scheduler::Stopped),
}

impl StorageError {
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Store(object_store::Error::NotFound { .. }))
    }
}

/// Cancels an operation after a time limit.
pub(crate) async fn within<T>(
    limit: Duration,
    operation: impl Future<Output = object_store::Result<T>>,
) -> Result<T, StorageError> {
    let result = tokio::time::timeout(limit, operation).await;
    Ok(result.map_err(|_| StorageError::Timeout(limit))??)
}
