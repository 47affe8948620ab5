//! Metrics of pushes from distributors.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use server::nodes::NotApplied;
use telemetry::MetricsRegistry;

/// Metrics of pushes from distributors of the cluster, all named `generator_node_pushes_*`.
#[derive(Clone, Debug, Default)]
pub struct NodePushMetrics {
    rejected: Family<ByReason, Counter>,
    pub(super) not_owned: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    reason: &'static str,
}

impl NodePushMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("generator");
        Self {
            rejected: registry.add(
                "node_pushes_refused",
                "Pushes from distributors that were rejected, by reason",
            ),
            not_owned: registry.add(
                "node_pushes_not_owned",
                "Pushes that were accepted from distributors with another view of the ring",
            ),
        }
    }

    pub(super) fn rejected(&self, why: NotApplied) {
        let reason = why.into();
        self.rejected.get_or_create(&ByReason { reason }).inc();
    }

    /// Counts a call from a client that is not a node of the cluster.
    pub(super) fn not_a_node(&self) {
        let reason = "not_a_node";
        self.rejected.get_or_create(&ByReason { reason }).inc();
    }
}
