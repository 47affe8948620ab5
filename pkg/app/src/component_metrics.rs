//! The metrics of all components.

use std::sync::Arc;

use block_storage::BlockStorageMetrics;
use distributor::{DistributorMetrics, GeneratorClientMetrics};
use forwarders::ForwarderMetrics;
use generator::{GeneratorMetrics, HomeMetrics};
use http_api::tenant_jobs::JobMetrics;
use kafka::KafkaMetrics;
use node::clock_monitor::ClockMetrics;
use node::memory_limit::MemoryMetrics;
use node::push_services::NodePushMetrics;
use node_client::TrafficMetrics;
use overrides::OverridesMetrics;
use remote_write::RemoteWriteMetrics;
use ring::RingMetrics;
use server::RequestMetrics;
use server::authentication::AuthenticationMetrics;
use span_store::SpanStoreMetrics;
use telemetry::{MetricDescription, MetricsRegistry, new_metrics_registry};
use tenant_store::TenantStoreMetrics;

use crate::{uptime, version};

/// The metrics of all components, including those that do not run in this process. So dashboards
/// and alerts find every metric name.
#[derive(Debug)]
pub(crate) struct ComponentMetrics {
    pub(crate) authentication: AuthenticationMetrics,
    pub(crate) block_storage: BlockStorageMetrics,
    pub(crate) clock: ClockMetrics,
    pub(crate) jobs: Arc<JobMetrics>,
    #[cfg_attr(
        not(all(feature = "kafka", target_os = "linux")),
        expect(dead_code, reason = "every build has the same metrics")
    )]
    pub(crate) kafka: KafkaMetrics,
    pub(crate) memory: MemoryMetrics,
    pub(crate) overrides: OverridesMetrics,
    pub(crate) tenant_store: TenantStoreMetrics,
    pub(crate) requests: RequestMetrics,
    pub(crate) ring: RingMetrics,
    pub(crate) distributor: DistributorMetrics,
    pub(crate) forwarders: ForwarderMetrics,
    pub(crate) generator_clients: GeneratorClientMetrics,
    pub(crate) generator: GeneratorMetrics,
    pub(crate) homes: HomeMetrics,
    pub(crate) node_pushes: NodePushMetrics,
    pub(crate) traffic: TrafficMetrics,
    pub(crate) remote_write: RemoteWriteMetrics,
    pub(crate) span_store: SpanStoreMetrics,
}

impl ComponentMetrics {
    /// Registers all metrics, including the build information.
    pub(crate) fn register(registry: &mut MetricsRegistry) -> Self {
        version::register(registry);
        uptime::register(registry);
        telemetry::register_invariant_counter(registry);
        Self {
            authentication: AuthenticationMetrics::register(registry),
            block_storage: BlockStorageMetrics::register(registry),
            clock: ClockMetrics::register(registry),
            jobs: JobMetrics::register(registry),
            kafka: KafkaMetrics::register(registry),
            memory: MemoryMetrics::register(registry),
            overrides: OverridesMetrics::register(registry),
            tenant_store: TenantStoreMetrics::register(registry),
            requests: RequestMetrics::register(registry),
            ring: RingMetrics::register(registry),
            distributor: DistributorMetrics::register(registry),
            forwarders: ForwarderMetrics::register(registry),
            generator_clients: GeneratorClientMetrics::register(registry),
            generator: GeneratorMetrics::register(registry),
            homes: HomeMetrics::register(registry),
            node_pushes: NodePushMetrics::register(registry),
            traffic: TrafficMetrics::register(registry),
            remote_write: RemoteWriteMetrics::register(registry),
            span_store: SpanStoreMetrics::register(registry),
        }
    }
}

/// Returns all metrics, sorted by name.
pub fn metric_descriptions() -> Vec<MetricDescription> {
    let mut registry = new_metrics_registry();
    ComponentMetrics::register(&mut registry);
    let mut described = registry.describe();
    described.sort_by(|a, b| a.name.cmp(&b.name));
    described
}
