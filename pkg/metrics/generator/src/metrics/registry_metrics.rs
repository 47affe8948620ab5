//! Metrics of the tenants' registries, all named `generator_registry_*`.

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use registry::{LabelStats, Limits, RegistryStats};
use telemetry::{MetricsRegistry, gauge_value};

use super::ByTenant;

/// The metrics of all registries.
#[derive(Clone, Debug, Default)]
pub(super) struct RegistryMetrics {
    gauges: [Family<ByTenant, Gauge>; GAUGES.len()],
    counters: [Family<ByTenant, Counter>; COUNTERS.len()],
    spans_overflowed: Family<ByTenant, Counter>,
    collections: Family<ByTenant, Counter>,
    label_demand: Family<ByLabel, Gauge>,
    label_values_limited: Family<ByLabel, Counter>,
}

const GAUGES: [(&str, &str); 6] = [
    ("active_series", "Series that count against the limit"),
    ("max_active_series", "Limit on active series; 0 is no limit"),
    (
        "active_series_demand_estimate",
        "Estimate of the series without limits",
    ),
    ("active_entities", "Label sets that count against the limit"),
    (
        "max_active_entities",
        "Limit on active label sets; 0 is no limit",
    ),
    (
        "entity_demand_estimate",
        "Estimate of the label sets without limits",
    ),
];

const COUNTERS: [(&str, &str); 4] = [
    ("series_added", "New series"),
    (
        "series_removed",
        "Series that ended with a staleness marker",
    ),
    ("entities_added", "New label sets"),
    ("entities_removed", "Label sets that ended"),
];

/// The metrics of one tenant. They are removed from the export when this is dropped.
#[derive(Debug)]
pub(crate) struct TenantRegistryMetrics {
    families: RegistryMetrics,
    tenant: ByTenant,
    gauges: [Gauge; GAUGES.len()],
    counters: [Counter; COUNTERS.len()],
    /// The totals of the current registry that `counters` include.
    counted: Mutex<[u64; COUNTERS.len()]>,
    pub(crate) spans_overflowed: Counter,
    collections: Counter,
    /// The labels that have exported metrics.
    labels: Mutex<Vec<ByLabel>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByLabel {
    tenant: Arc<str>,
    label_name: String,
}

impl RegistryMetrics {
    pub(super) fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("registry");
        Self {
            gauges: GAUGES.map(|(name, help)| registry.add(name, help)),
            counters: COUNTERS.map(|(name, help)| registry.add(name, help)),
            spans_overflowed: registry.add(
                "spans_overflowed",
                "Spans that span metrics or service graphs counted in an overflow series",
            ),
            collections: registry.add("collections", "Collections of the tenant's series"),
            label_demand: registry.add(
                "label_cardinality_demand_estimate",
                "Estimate of the distinct values of a label without the limit",
            ),
            label_values_limited: registry.add(
                "label_values_limited",
                "Label sets in which a label value was replaced, because the label had too many distinct values",
            ),
        }
    }

    pub(super) fn for_tenant(&self, tenant: &ByTenant) -> TenantRegistryMetrics {
        let counter = |family: &Family<ByTenant, Counter>| family.get_or_create_owned(tenant);
        TenantRegistryMetrics {
            gauges: self
                .gauges
                .each_ref()
                .map(|family| family.get_or_create_owned(tenant)),
            counters: self.counters.each_ref().map(counter),
            spans_overflowed: counter(&self.spans_overflowed),
            collections: counter(&self.collections),
            families: self.clone(),
            tenant: tenant.clone(),
            counted: Mutex::default(),
            labels: Mutex::default(),
        }
    }

    fn remove_label(&self, label: &ByLabel) {
        self.label_demand.remove(label);
        self.label_values_limited.remove(label);
    }
}

impl TenantRegistryMetrics {
    /// Notes that the totals of the registry start from 0 again.
    pub(crate) fn replaced(&self) {
        *self.counted.lock() = [0; COUNTERS.len()];
    }

    /// Counts a collection that had nothing to do. All gauges are still correct.
    pub(crate) fn collected_nothing(&self) {
        self.collections.inc();
    }

    /// Records the state of the registry after a collection.
    pub(crate) fn collected(&self, stats: RegistryStats, limits: Limits, labels: &[LabelStats]) {
        self.collections.inc();
        let RegistryStats {
            active,
            added,
            demand,
            ..
        } = stats;
        for (gauge, value) in self.gauges.iter().zip([
            active.series,
            limits.max_active_series,
            demand.series,
            active.entities,
            limits.max_active_entities,
            demand.entities,
        ]) {
            gauge.set(gauge_value(value));
        }
        let mut counted = self.counted.lock();
        for ((counter, counted), total) in self.counters.iter().zip(&mut *counted).zip([
            added.series,
            added.series.saturating_sub(active.series),
            added.entities,
            added.entities.saturating_sub(active.entities),
        ]) {
            counter.inc_by(total.saturating_sub(*counted));
            *counted = total.max(*counted);
        }
        self.labels(labels);
    }

    fn labels(&self, stats: &[LabelStats]) {
        let mut exported = self.labels.lock();
        exported.retain(|label| {
            let is_known = stats.iter().any(|stats| stats.name == label.label_name);
            if !is_known {
                self.families.remove_label(label);
            }
            is_known
        });
        for stats in stats {
            let label = ByLabel {
                tenant: Arc::clone(&self.tenant.tenant),
                label_name: stats.name.clone(),
            };
            let demand = self.families.label_demand.get_or_create_owned(&label);
            demand.set(gauge_value(stats.demand));
            let limited = &self.families.label_values_limited;
            let limited = limited.get_or_create_owned(&label);
            limited.inc_by(stats.limited.saturating_sub(limited.get()));
            if !exported.contains(&label) {
                exported.push(label);
            }
        }
    }
}

impl Drop for TenantRegistryMetrics {
    fn drop(&mut self) {
        let families = &self.families;
        for family in &families.gauges {
            family.remove(&self.tenant);
        }
        let counters = families.counters.iter();
        for family in counters.chain([&families.spans_overflowed, &families.collections]) {
            family.remove(&self.tenant);
        }
        for label in self.labels.get_mut().iter() {
            families.remove_label(label);
        }
    }
}
