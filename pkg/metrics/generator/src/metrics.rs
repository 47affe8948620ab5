//! Metrics of the generator, all named `generator_*` except for `usage_spans`.

mod edge_store_metrics;
mod process_totals;
pub(crate) mod receive_rate;
mod registry_metrics;
mod tenant_metrics;

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use telemetry::MetricsRegistry;

use self::edge_store_metrics::EdgeFamilies;
use self::process_totals::Totals;
use self::registry_metrics::RegistryMetrics;
pub use self::tenant_metrics::Discards;
pub(crate) use self::tenant_metrics::TenantMetrics;

/// Metrics of the generator.
///
/// Clones are cheap and share the same counters.
#[derive(Clone, Debug, Default)]
pub struct GeneratorMetrics {
    usage_spans: Family<ByTenant, Counter>,
    spans_received: Family<ByTenant, Counter>,
    bytes_received: Family<ByTenant, Counter>,
    spans_counted: Family<ByProcessor, Counter>,
    spans_discarded: Family<ByReason, Counter>,
    invalid_weights: Family<ByTenant, Counter>,
    registry: RegistryMetrics,
    active_processors: Family<ByProcessor, Gauge>,
    edges: EdgeFamilies,
    waiting_requests: Family<ByTenant, Gauge>,
    kafka_delay: Family<ByTenant, Gauge>,
    pub(crate) collection_delay: Gauge,
    spans_sanitized: Family<ByTenant, Counter>,
    post_sanitization_demand: Family<ByTenant, Gauge>,
    pub(crate) tenants_restored: Counter,
    pub(crate) series_restored: Counter,
    pub(crate) restore_failures: Counter,
    pub(crate) save_failures: Counter,
    pub(crate) state_bytes_written: Counter,
    pub(crate) state_spans_omitted: Counter,
    pub(crate) crash_spans: Counter,
    pub(crate) tenants_retired: Counter,
    totals: Arc<Totals>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByTenant {
    tenant: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByProcessor {
    tenant: Arc<str>,
    processor: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    tenant: Arc<str>,
    processor: &'static str,
    reason: &'static str,
}

impl GeneratorMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let usage_spans = registry.sub_registry_with_prefix("usage").add(
            "spans",
            "Accepted spans without retries, from the tenant's saved state; only its home exports this",
        );
        let registry = registry.sub_registry_with_prefix("generator");
        Self {
            usage_spans,
            registry: RegistryMetrics::register(registry),
            edges: EdgeFamilies::register(registry),
            spans_received: registry.add("spans_received", "Spans received by the generator"),
            bytes_received: registry.add(
                "bytes_received",
                "Encoded bytes of pushes received by the generator",
            ),
            spans_counted: registry.add(
                "spans_counted",
                "Spans that a processor added to a series, or that local-blocks stored",
            ),
            spans_discarded: registry.add(
                "spans_discarded",
                "Spans that a processor did not count, by reason; processor \"all\" means that the span reached no processor",
            ),
            invalid_weights: registry.add(
                "invalid_weights",
                "Spans with an invalid sampling rate, which are counted as one span each",
            ),
            active_processors: registry.add(
                "active_processors",
                "Whether a processor is on for the tenant (1) or off (0)",
            ),
            waiting_requests: registry.add(
                "processor_requests_waiting_spans",
                "Spans that wait for others of their trace, which show whether they are requests",
            ),
            kafka_delay: registry.add(
                "kafka_delay_seconds",
                "How far the samples and the verdict of a tenant that is fed by Kafka are behind the present",
            ),
            collection_delay: registry.add(
                "collection_delay_seconds",
                "How long the most overdue collection has waited; above 0 if the generator cannot keep the collection interval",
            ),
            spans_sanitized: registry.add(
                "registry_spans_sanitized",
                "Spans with a varying name whose label set was looked up: the first span of each \
combination of values, and all spans over the limit; includes dry runs",
            ),
            post_sanitization_demand: registry.add(
                "registry_post_sanitization_demand_estimate",
                "Estimate of the label sets of span metrics, active and rejected, if span names were \
sanitized; the error is within 3.3 %",
            ),
            tenants_restored: registry.add(
                "state_tenants_restored",
                "Tenants restored from the state that the previous process saved",
            ),
            series_restored: registry.add(
                "state_series_restored",
                "Series restored from the state that the previous process saved",
            ),
            restore_failures: registry.add(
                "state_restore_failures",
                "Saved states that could not be restored, so that their counters restarted from 0",
            ),
            save_failures: registry.add(
                "state_save_failures",
                "States that could not be written to disk, so that a restart would reset their counters to 0, or in a cluster a crash would lose their overdue counts",
            ),
            state_bytes_written: registry.add(
                "state_written_bytes",
                "Bytes of states that a running process wrote to its disk",
            ),
            state_spans_omitted: registry.add(
                "state_spans_omitted",
                "Waiting spans that did not fit into a state, once for each state; after a crash, their calls and requests may be missing or misplaced",
            ),
            crash_spans: registry.add(
                "crash_spans_possibly_lost",
                "Estimate of the spans that the previous process had only in memory; 0 unless it has crashed or could not save them",
            ),
            tenants_retired: registry.add(
                "tenants_retired",
                "Idle tenants that were removed from memory",
            ),
            totals: Arc::default(),
        }
    }

    /// Logs the totals since the start.
    pub(crate) fn log_totals(&self) {
        self.totals.log();
    }
}

#[cfg(test)]
mod tests;
