//! The types of the settings of one tenant, with their defaults and checks.
//!
//! Users write an [`OverridesDocument`], and other crates read a [`TenantConfig`]. The crate `overrides` merges and
//! stores them.

pub mod compatibility;
pub mod cost_attribution;
pub mod host_info;
pub mod ignored_tempo_keys;
pub mod ingestion;
pub mod layout;
pub mod local_blocks;
pub mod marks;
pub mod metric_names;
pub mod overrides_document;
pub mod query_metrics;
pub mod registry;
pub mod remote_write;
pub mod requests;
pub mod service_graphs;
pub mod span_metrics;
pub mod validate_tenant;

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;

use self::host_info::HostInfoConfig;
use crate::overrides_document::OverridesDocument;

pub use api::processors::{Processor, Processors};

pub use self::compatibility::Compatibility;
pub use self::cost_attribution::CostAttributionConfig;
pub use self::ingestion::{IngestionConfig, RateStrategy};
pub use self::local_blocks::LocalBlocksConfig;
pub use self::metric_names::{HistogramUnit, MetricNames};
pub use self::overrides_document::{ProcessorDocument, RegistryDocument};
pub use self::query_metrics::{CounterLabel, CounterQuery, QueryMetricConfig};
pub use self::registry::{HistogramMode, LimiterType, RegistryConfig, SpanNameSanitization};
pub use self::remote_write::allowed_addresses::AllowedAddresses;
pub use self::remote_write::{Author, EndpointConfig, RemoteWriteHeaders};
pub use self::requests::RequestsConfig;
pub use self::service_graphs::{EdgeSide, ServiceGraphsConfig, VirtualNodes};
pub use self::span_metrics::{
    DimensionMapping, EventsConfig, FilterPolicy, IntrinsicDimensions, MatchType, PolicyAttribute,
    PolicyMatch, PolicyValue, SpanMetricsConfig,
};

/// All settings that can differ per tenant.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct TenantConfig {
    /// The set of defaults that the other fields were resolved with. Default: accurate.
    pub compatibility: Compatibility,
    /// Processors that generate metrics from the tenant's spans. Default: none.
    pub processors: Processors,
    /// The most processors that the tenant can get. `processors` has no others. Default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_processors: Option<Processors>,
    /// Settings of the tenant's series and how they are collected.
    pub registry: RegistryConfig,
    /// Maximum difference between the end of a span and the current time, in either direction.
    /// Default: 10m.
    #[serde(with = "settings::duration")]
    pub ingestion_time_range_slack: Duration,
    /// Remote-write destinations. A list replaces the list of the weaker layer. Tenants with the
    /// same list share it in memory. Default: none.
    #[serde(serialize_with = "remote_write::as_list")]
    pub remote_write: Arc<[EndpointConfig]>,
    /// HTTP headers of the tenant's remote-write requests. They take precedence over the headers of
    /// a destination. Default: none.
    pub remote_write_headers: RemoteWriteHeaders,
    /// Settings of span metrics.
    pub span_metrics: SpanMetricsConfig,
    /// Settings of service graphs.
    pub service_graphs: ServiceGraphsConfig,
    /// Settings of host info.
    pub host_info: HostInfoConfig,
    /// Settings of request metrics.
    pub requests: RequestsConfig,
    /// Settings of recent spans.
    pub local_blocks: LocalBlocksConfig,
    /// Counters that are calculated by TraceQL queries over recent spans. Default: none.
    #[serde(serialize_with = "remote_write::as_list")]
    pub queries: Arc<[QueryMetricConfig]>,
    /// Time after the end of a span at which query metrics count it. Default: 30s.
    #[serde(with = "settings::duration")]
    pub query_metrics_delay: Duration,
    /// Limits on the data that the tenant sends.
    pub ingestion: IngestionConfig,
    /// How the tenant's bytes and spans are broken down for billing.
    pub cost_attribution: CostAttributionConfig,
    /// Names of forwarders that also receive the tenant's spans. Default: none.
    pub forwarders: Vec<String>,
    /// Number of generators in a cluster that handle the tenant's spans; 0 means all. Default: as few
    /// as its load requires.
    pub ring_size: Option<u64>,
    /// Id of the generator that writes the tenant's series whenever it is active. Default: the
    /// cluster chooses one.
    pub home_generator: String,
}

impl TenantConfig {
    /// Returns whether the tenant can get a processor.
    pub fn allows(&self, processor: Processor) -> bool {
        self.allowed_processors
            .is_none_or(|allowed| allowed.covers(processor))
    }

    /// Returns the settings of all processors that make series, to compare them with others.
    pub fn series_settings(&self) -> impl PartialEq {
        (
            &self.span_metrics,
            &self.service_graphs,
            &self.host_info,
            &self.requests,
        )
    }

    /// Returns the defaults with `compatibility: tempo`.
    pub fn tempo() -> Self {
        let mut document = OverridesDocument::default();
        document.metrics_generator.compatibility = Compatibility::Tempo;
        document.metrics_generator.apply_presets(|_| false);
        document.into()
    }
}

impl Default for TenantConfig {
    fn default() -> Self {
        OverridesDocument::default().into()
    }
}
