//! Records which operations fail in the object storage, and probes it until it works again.

use std::time::Duration;

use tokio::time::sleep;

use crate::error::within;
use crate::{BlockStorage, StorageError};

pub(crate) const LIST: &str = "list blocks";
pub(crate) const UPLOAD: &str = "upload blocks";
pub(crate) const INDEX: &str = "index blocks";
pub(crate) const DELETE: &str = "delete blocks";

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// A directory without objects, so that a probe costs one request however many tenants there are.
const PROBED_DIRECTORY: &str = "probe";

impl BlockStorage {
    /// Records a failed operation, if the store can be its cause.
    pub(crate) fn record_failure(&self, operation: &str, error: &StorageError) {
        match error {
            StorageError::Store(_) | StorageError::Timeout(_) | StorageError::Io(_) => {
                self.metrics.failing.failed(operation, error);
            }
            StorageError::DamagedIndex(_) | StorageError::Stopped(_) => {}
        }
    }

    /// Probes the store while any operation fails. The next query or expiry may be far off.
    pub(crate) async fn probe_while_failing(&self) {
        let directory = self.root.clone().join(PROBED_DIRECTORY);
        loop {
            sleep(PROBE_INTERVAL).await;
            if self.metrics.failing.describe().is_some() {
                let listed = within(PROBE_TIMEOUT, self.directories(&directory)).await;
                self.metrics.failing.probed(LIST, &listed);
            }
        }
    }
}
