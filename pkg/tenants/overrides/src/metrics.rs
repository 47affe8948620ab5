//! Metrics about overrides, all named `spanmill_overrides_*`.

use prometheus_client::metrics::gauge::Gauge;
use telemetry::{MetricsRegistry, gauge_value};

use crate::reload_status::ReloadResult;
use crate::snapshot::Snapshot;

/// Metrics about overrides. Clones share the values and are cheap.
#[derive(Clone, Debug, Default)]
pub struct OverridesMetrics {
    reload_failed: Gauge,
    tenants: Gauge,
    refused_entries: Gauge,
}

impl OverridesMetrics {
    /// Creates and registers the metrics.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("overrides");
        Self {
            reload_failed: registry.add(
                "reload_failed",
                "1 if the runtime file, one of its entries or plans, or a stored document of an operator is invalid, so that the last valid settings stay in force",
            ),
            tenants: registry.add(
                "tenants",
                "Tenants with their own entry in the runtime file",
            ),
            refused_entries: registry.add(
                "refused_entries",
                "Invalid entries and plans of the runtime file, and stored documents of operators; their last valid version stays in force, or none",
            ),
        }
    }

    pub(crate) fn update(&self, snapshot: &Snapshot) {
        let rejections = &snapshot.rejections;
        let refused = rejections.tenants.len()
            + rejections.plans.len()
            + snapshot.invalid_documents
            + snapshot.invalid_plans().count();
        let has_problems = refused > 0 || rejections.result() != ReloadResult::Applied;
        self.reload_failed.set(i64::from(has_problems));
        self.tenants
            .set(gauge_value(snapshot.layers.by_tenant.len()));
        self.refused_entries.set(gauge_value(refused));
    }
}
