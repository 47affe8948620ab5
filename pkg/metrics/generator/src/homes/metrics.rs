//! Metrics about homes and helpers, all named `generator_home_*`.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use placement::TenantReport;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::{MetricsRegistry, gauge_value};

/// Metrics about homes and helpers. Clones share the same counters.
#[derive(Clone, Debug, Default)]
pub struct HomeMetrics {
    tenants: Gauge,
    waiting_tenants: Gauge,
    pub(super) without_memory: Gauge,
    pub(super) fallback_tenants: Gauge,
    copy_bytes: Gauge,
    lacks_quorum: Gauge,
    takeovers: Family<ByState, Counter>,
    pub(super) unconfirmed_collections: Counter,
    pub(super) dropped_collections: Counter,
    pub(super) spans_lost: Counter,
    pub(super) series_rejected: Counter,
    tenant_load: Family<ByTenant, Gauge<f64, AtomicU64>>,
    /// The tenants in `tenant_load`.
    large_tenants: Arc<Mutex<Vec<ByTenant>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByState {
    state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByTenant {
    tenant: String,
}

impl HomeMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("generator");
        Self {
            tenants: registry.add("home_tenants", "Tenants whose series this generator writes"),
            waiting_tenants: registry.add(
                "home_waiting_tenants",
                "Tenants whose counts have waited on this generator for more than ten seconds, because no home takes them",
            ),
            without_memory: registry.add(
                "home_tenants_without_memory",
                "Tenants whose requests this generator rejects, because no home has memory for their series",
            ),
            fallback_tenants: registry.add(
                "home_fallback_tenants",
                "Tenants for which this generator writes fallback series, because it has lacked a majority of the voters",
            ),
            copy_bytes: registry.add(
                "home_copy_bytes",
                "Memory for copies of the states of other homes",
            ),
            lacks_quorum: registry.add(
                "home_lacks_quorum",
                "Whether this generator reaches no majority of the voters, so that it writes at most fallback series",
            ),
            unconfirmed_collections: registry.add(
                "home_unconfirmed_collections",
                "Collections whose samples were sent although no other generator took their copy",
            ),
            dropped_collections: registry.add(
                "home_dropped_collections",
                "Collections with first or last samples of series that were never sent, because their home was replaced",
            ),
            spans_lost: registry.add(
                "home_spans_lost",
                "Counted spans that may be in no series, because a failure left it unknown whether another generator has them",
            ),
            series_rejected: registry.add(
                "home_series_rejected",
                "Series in the increments of helpers that were rejected, because their settings have other metrics or buckets",
            ),
            takeovers: registry.add(
                "home_takeovers",
                "Times that this generator became the home of a tenant, by whether it continued a state or found none",
            ),
            tenant_load: registry.add(
                "tenant_load",
                "Estimated share of this generator's CPUs that a tenant uses; only for the 64 largest tenants in a cluster",
            ),
            large_tenants: Arc::default(),
        }
    }

    pub(super) fn set_tenants(&self, homes: usize, waiting: usize, copy_bytes: usize) {
        self.tenants.set(gauge_value(homes));
        self.waiting_tenants.set(gauge_value(waiting));
        self.copy_bytes.set(gauge_value(copy_bytes));
    }

    /// Returns the number of tenants whose home this generator was at the last tick.
    pub(super) fn homes(&self) -> u64 {
        self.tenants.get().unsigned_abs()
    }

    pub(super) fn set_quorum(&self, has_quorum: bool) {
        self.lacks_quorum.set(i64::from(!has_quorum));
    }

    pub(super) fn taken_over(&self, has_state: bool) {
        let state = if has_state { "continued" } else { "none" };
        self.takeovers.get_or_create(&ByState { state }).inc();
    }

    pub(super) fn set_loads(&self, tenants: &[TenantReport]) {
        let mut exported = self.large_tenants.lock();
        for before in exported.drain(..) {
            if tenants.iter().all(|tenant| tenant.id != before.tenant) {
                self.tenant_load.remove(&before);
            }
        }
        for tenant in tenants {
            let labels = ByTenant {
                tenant: tenant.id.clone(),
            };
            self.tenant_load.get_or_create(&labels).set(tenant.load);
            exported.push(labels);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_have_their_documented_names() {
        let mut registry = telemetry::new_metrics_registry();
        let metrics = HomeMetrics::register(&mut registry);
        let tenant = |id: &str| TenantReport {
            id: id.to_owned(),
            load: 0.5,
            ..TenantReport::default()
        };
        metrics.set_loads(&[tenant("before")]);
        metrics.set_loads(&[tenant("acme")]);
        metrics.set_tenants(1, 2, 3);
        metrics.set_quorum(false);
        metrics.unconfirmed_collections.inc();
        metrics.spans_lost.inc_by(4);
        metrics.series_rejected.inc_by(5);
        metrics.taken_over(true);
        let text = telemetry::encode_metrics(&registry);
        let lines = text
            .lines()
            .filter_map(|line| line.strip_prefix("spanmill_generator_"));
        let want = [
            "home_tenants 1",
            "home_waiting_tenants 2",
            "home_tenants_without_memory 0",
            "home_fallback_tenants 0",
            "home_copy_bytes 3",
            "home_lacks_quorum 1",
            "home_unconfirmed_collections_total 1",
            "home_dropped_collections_total 0",
            "home_spans_lost_total 4",
            "home_series_rejected_total 5",
            "home_takeovers_total{state=\"continued\"} 1",
            "tenant_load{tenant=\"acme\"} 0.5",
        ];
        assert_eq!(lines.collect::<Vec<_>>(), want);
    }
}
