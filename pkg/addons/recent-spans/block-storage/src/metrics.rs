//! Metrics of the object storage, all named `block_storage_*`.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::{MetricsRegistry, StoreFailures};

/// Metrics of the object storage. Clones share the values and are cheap.
#[derive(Clone, Debug, Default)]
pub struct BlockStorageMetrics {
    pub(crate) blocks_flushed: Counter,
    pub(crate) blocks_pending: Gauge,
    pub(crate) blocks_indexed: Counter,
    pub(crate) reads: Counter,
    pub(crate) failures: Counter,
    pub(crate) failing: StoreFailures,
}

impl BlockStorageMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("block_storage");
        Self {
            blocks_flushed: registry.add(
                "blocks_flushed",
                "Blocks of recent spans that were copied to object storage",
            ),
            blocks_pending: registry.add(
                "blocks_pending",
                "Blocks that are not in object storage yet",
            ),
            blocks_indexed: registry.add(
                "blocks_indexed",
                "Blocks in object storage whose trace ids this node has indexed",
            ),
            reads: registry.add(
                "reads",
                "Requests for a part of a block or an index in object storage",
            ),
            failures: registry.add(
                "failures",
                "Failed attempts to write, list, index or delete blocks in object storage",
            ),
            failing: registry.add(
                "failing",
                "1 while blocks cannot be written, listed, indexed or deleted in object storage",
            ),
        }
    }

    /// Returns the current failures of the object storage.
    pub fn store_failures(&self) -> StoreFailures {
        self.failing.clone()
    }
}
