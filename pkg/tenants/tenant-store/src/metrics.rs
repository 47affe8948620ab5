//! Metrics about the store and the settings in it, all named `spanmill_overrides_user_configurable_*`.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::{MetricsRegistry, StoreFailures};

/// Metrics about the store and the settings in it. Clones share the values and are cheap.
#[derive(Clone, Debug, Default)]
pub struct TenantStoreMetrics {
    pub(crate) documents: Gauge,
    pub(crate) refused_documents: Gauge,
    pub(crate) lists: Counter,
    pub(crate) list_failures: Counter,
    pub(crate) fetches: Counter,
    pub(crate) fetch_failures: Counter,
    pub(crate) writes: Counter,
    pub(crate) write_failures: Counter,
    pub(crate) conflicts: Counter,
    pub(crate) store_failing: StoreFailures,
}

impl TenantStoreMetrics {
    /// Returns metrics that count the requests of another layer to the same store, but not its documents.
    pub(crate) fn only_counters(&self) -> Self {
        Self {
            documents: Gauge::default(),
            refused_documents: Gauge::default(),
            ..self.clone()
        }
    }

    /// Creates and registers the metrics.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("overrides_user_configurable");
        Self {
            documents: registry.add(
                "documents",
                "Tenants whose own settings, set through the API, are in force",
            ),
            refused_documents: registry.add(
                "refused_documents",
                "Tenants whose stored settings are invalid; their last valid ones stay in force, or none",
            ),
            lists: registry.add("lists", "Requests to list the store, to find changes"),
            list_failures: registry.add(
                "list_failures",
                "Failed requests to list the store; the current settings stayed in force",
            ),
            fetches: registry.add(
                "fetches",
                "Requests to read a tenant's settings from the store",
            ),
            fetch_failures: registry.add(
                "fetch_failures",
                "Failed requests to read a tenant's settings from the store",
            ),
            writes: registry.add("writes", "Writes of a tenant's settings to the store"),
            write_failures: registry.add(
                "write_failures",
                "Failed writes of a tenant's settings to the store",
            ),
            conflicts: registry.add(
                "conflicts",
                "Writes that lost against a concurrent write, and requests with an outdated version",
            ),
            store_failing: registry.add(
                "store_failing",
                "1 while the store with the overrides of operators and tenants cannot be read or written",
            ),
        }
    }

    /// Returns the current failures of the store.
    pub fn store_failures(&self) -> StoreFailures {
        self.store_failing.clone()
    }
}

#[cfg(test)]
mod tests {
    use telemetry::{encode_metrics, new_metrics_registry};

    use super::TenantStoreMetrics;

    #[test]
    fn metric_names_are_stable() {
        let mut registry = new_metrics_registry();
        TenantStoreMetrics::register(&mut registry);
        let text = encode_metrics(&registry);
        for name in [
            "documents 0",
            "refused_documents 0",
            "lists_total 0",
            "list_failures_total 0",
            "fetches_total 0",
            "fetch_failures_total 0",
            "writes_total 0",
            "write_failures_total 0",
            "conflicts_total 0",
            "store_failing 0",
        ] {
            let line = format!("spanmill_overrides_user_configurable_{name}\n");
            assert!(text.contains(&line), "{line}");
        }
    }
}
