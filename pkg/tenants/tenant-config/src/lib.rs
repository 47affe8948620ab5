//! The types of the settings of one tenant, with their defaults and checks.
//!
//! A setting is one field, with its description, its [`marks`] and its value in `Default`. Users write an
//! [`OverridesDocument`], the crate `overrides` merges such documents, and other crates read the
//! result as a [`TenantConfig`].

pub mod compatibility;
pub mod cost_attribution;
pub mod failures;
pub mod form;
pub mod host_info;
pub mod ignored_tempo_keys;
pub mod ingestion;
pub mod layout;
pub mod local_blocks;
pub mod marks;
pub mod metric_names;
pub mod overrides_document;
pub mod preset;
pub mod query_metrics;
pub mod registry;
pub mod remote_write;
pub mod requests;
pub mod service_graphs;
mod shared_list;
pub mod shared_settings;
pub mod span_metrics;
pub mod validate_tenant;

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::form::Group;
use crate::marks::{empty_inherits, tenants_may_set};
use crate::registry::COLLECTION_INTERVAL;

pub use api::processors::{Processor, Processors};

pub use self::compatibility::Compatibility;
pub use self::cost_attribution::CostAttributionConfig;
pub use self::failures::FailuresConfig;
pub use self::ingestion::{IngestionConfig, RateStrategy};
pub use self::local_blocks::LocalBlocksConfig;
pub use self::metric_names::{HistogramUnit, MetricNames};
pub use self::overrides_document::{OverridesDocument, ProcessorDocument};
pub use self::preset::Preset;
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

/// The label that names the writer of a fallback series. No setting and no span can set or remove it.
pub const FALLBACK_LABEL: &str = "spanmill_fallback";

/// All settings that can differ per tenant.
///
/// This is the block `metrics_generator` as users write it, so one field declares a setting for users and
/// for readers. The last fields are the keys beside that block. Serde skips them, and the conversion from an
/// [`OverridesDocument`] fills them in.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(
    rename = "GeneratorDocument",
    description = "The `metrics_generator` block of a tenant's settings."
)]
pub struct TenantConfig {
    /// Set of defaults for `ingestion_time_range_slack` and service graphs. `tempo` gives the series
    /// of Tempo's metrics-generator. A key that any layer sets takes precedence. Default: accurate.
    pub compatibility: Compatibility,
    /// Set of defaults for the number of samples. A key that any layer sets takes precedence. Default: standard.
    pub preset: Preset,
    /// Processors that generate metrics from the spans. Without one, there are no metrics. Default: none.
    #[schemars(with = "Vec<Processor>")]
    #[schemars(transform = tenants_may_set(Group::Metrics, "Kinds of metrics"))]
    pub processors: Processors,
    /// The most processors that the tenant gets, whichever layer sets `processors`. A processor includes its
    /// subprocessors. Tenants cannot set this themselves. Default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<Processor>>")]
    pub allowed_processors: Option<Processors>,
    /// Settings of each processor.
    pub processor: ProcessorDocument,
    /// Rules for which spans have failed, for the processor `requests`, problems and pages.
    pub failures: FailuresConfig,
    /// Settings of the tenant's series.
    pub registry: RegistryConfig,
    /// Interval at which counts are saved and problems are judged; at least 1s, or 15s to 5m if a tenant sets it. Each active
    /// series has one sample per interval, unless `sample_interval` is longer. Default: 15s; 0s inherits.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = tenants_may_set(Group::Other, "Time between samples"))]
    #[schemars(transform = empty_inherits)]
    pub collection_interval: Duration,
    /// Time between two samples of a series at the destinations, rounded up to a multiple of `collection_interval`.
    /// With 0s, each collection takes samples. Scrapes are not affected. Default: 0s; 1m with `preset: low-cost`.
    #[serde(rename = "sample_interval", with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub min_sample_interval: Duration,
    /// Maximum difference between the end of a span and the current time, in either direction.
    /// Spans outside it are discarded. Default: 10m; 30s with `compatibility: tempo`. 0s inherits.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = tenants_may_set(Group::Filters, "Maximum age of spans"))]
    #[schemars(transform = empty_inherits)]
    pub ingestion_time_range_slack: Duration,
    /// Maximum number of active series, unless `limiter_type` is `entity`; 0 means no limit. If the
    /// tenant has more, the least used label sets of its largest services end at the next collection. Default: 0.
    pub max_active_series: u64,
    /// Maximum number of active label sets if `limiter_type` is `entity`; 0 means no limit. If the
    /// tenant has more, the least used ones of its largest services end at the next collection. Default: 0.
    pub max_active_entities: u64,
    /// Maximum billed samples a minute, whatever the tenant sets; 0 means no limit. A sample of a classic series
    /// counts as 1, and a native bucket with counts as a quarter. It lowers the limit on series, widens native
    /// buckets, and at worst skips collections. Default: 0.
    pub max_billed_samples_per_minute: u64,
    /// Price of a million billed samples. With it, pages and previews show money, also to the tenant. 0 shows none.
    /// Default: 0.
    pub price_per_million_samples: f64,
    /// Currency of that price. Default: `USD`.
    pub price_currency: String,
    /// Whether the limit applies to series or label sets. Default: series.
    #[schemars(transform = empty_inherits)]
    pub limiter_type: LimiterType,
    /// Maximum number of values of one label. Further values are replaced. 0 means no limit.
    /// Default: 0.
    pub max_cardinality_per_label: u64,
    /// Whether no samples are generated. Series are still counted, which shows how many there would
    /// be. Default: false.
    #[schemars(transform = tenants_may_set(Group::Other, "Pause all metrics"))]
    pub disable_collection: bool,
    /// Whether a planned stop ends all series with staleness markers, so that they begin at 0 after
    /// the next start. Otherwise they continue. Default: false.
    pub stale_on_shutdown: bool,
    /// Whether a generator that has reached no majority of the voters for 30s writes new counts as series of its own,
    /// with the label `spanmill_fallback`. Otherwise they wait for the majority. Default: true.
    pub fallback_series: bool,
    /// Type of the duration histograms. Default: classic; native with `preset: low-cost`.
    #[schemars(transform = tenants_may_set(Group::Histograms, "Type of histograms"))]
    #[schemars(transform = empty_inherits)]
    pub generate_native_histograms: HistogramMode,
    /// Maximum growth factor from one native-histogram bucket to the next, above 1. The
    /// next lower supported factor is used: 65536, 256, 16, 4, 2 and its repeated square roots down
    /// to 1.0027. Default: 1.1, which gives 1.0905; 2 with `preset: low-cost`. 0 inherits.
    #[schemars(transform = tenants_may_set(Group::Histograms, "Resolution of native histograms"))]
    #[schemars(transform = empty_inherits)]
    pub native_histogram_bucket_factor: f64,
    /// Maximum number of buckets in a native histogram; 0 means no limit. A histogram that needs
    /// more gets wider buckets until its next reset. Default: 100.
    #[schemars(transform = tenants_may_set(Group::Histograms, "Most buckets of a native histogram"))]
    pub native_histogram_max_bucket_number: u32,
    /// Minimum time that a native histogram counts before it is reset to get its resolution back.
    /// Only one with widened buckets is reset, right after a collection. Default: 15m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = tenants_may_set(Group::Histograms, "Time before a native histogram is reset"))]
    pub native_histogram_min_reset_duration: Duration,
    /// Name of the exemplar label with the trace id. Default: `traceID`.
    #[schemars(transform = tenants_may_set(Group::Other, "Label that links to traces"))]
    #[schemars(transform = empty_inherits)]
    pub trace_id_label_name: String,
    /// Whether variable parts of span names are replaced by `<_>`: numbers, UUIDs, hashes, tokens,
    /// addresses and literals. Default: off.
    #[schemars(transform = tenants_may_set(Group::Labels, "Remove ids from span names"))]
    pub span_name_sanitization: SpanNameSanitization,
    /// Whether series get the label `environment` from the resource attribute `deployment.environment.name` or
    /// `deployment.environment`, and problems are judged for each environment. Default: false.
    #[schemars(transform = tenants_may_set(Group::Labels, "Keep environments apart"))]
    pub separate_environments: bool,
    /// Whether a service with the resource attribute `service.namespace` is named `NAMESPACE/NAME`, in series, pages
    /// and problems. Default: false.
    #[schemars(transform = tenants_may_set(Group::Labels, "Keep namespaces apart"))]
    pub separate_namespaces: bool,
    /// Remote-write destinations of the tenant's samples. They replace all destinations of the
    /// weaker layers. Default: none.
    #[serde(with = "shared_list")]
    #[schemars(with = "Vec<EndpointConfig>")]
    pub remote_write: Arc<[EndpointConfig]>,
    /// HTTP headers of the tenant's remote-write requests. They take precedence over the headers of
    /// a destination. Default: none.
    pub remote_write_headers: RemoteWriteHeaders,
    /// Number of generators in a cluster that handle the tenant's spans; 0 means all. Default: as few
    /// as its load requires.
    pub ring_size: Option<u64>,
    /// Id of the generator that writes the tenant's series whenever it is active. Default: the
    /// cluster chooses one.
    pub home_generator: String,
    /// Queue in front of the generators. Has no effect, because there is none.
    #[serde(skip_serializing, deserialize_with = "ignored_tempo_keys::discard")]
    #[schemars(with = "serde_json::Value")]
    pub forwarder: (),

    /// [`OverridesDocument::ingestion`].
    #[serde(skip)]
    pub ingestion: IngestionConfig,
    /// [`OverridesDocument::cost_attribution`].
    #[serde(skip)]
    pub cost_attribution: CostAttributionConfig,
    /// [`OverridesDocument::forwarders`].
    #[serde(skip)]
    pub forwarders: Vec<String>,
}

impl TenantConfig {
    /// Returns whether the tenant can get a processor.
    pub fn allows(&self, processor: Processor) -> bool {
        self.allowed_processors
            .is_none_or(|allowed| allowed.covers(processor))
    }

    /// Returns the time between two samples of a series at the destination: a whole number of collection intervals.
    pub fn sample_interval(&self) -> Duration {
        let interval_ns = self.collection_interval.as_nanos().max(1);
        let collections = self.min_sample_interval.as_nanos().div_ceil(interval_ns);
        let collections = u32::try_from(collections).unwrap_or(u32::MAX).max(1);
        self.collection_interval.saturating_mul(collections)
    }

    /// Returns the billed samples a minute if one sample of each series costs so many.
    pub fn billed_per_minute(&self, samples: f64) -> u64 {
        match self.disable_collection {
            true => 0,
            false => (samples * 60.0 / self.sample_interval().as_secs_f64()).round() as u64,
        }
    }

    /// Returns the settings of all processors that make series, to compare them with others.
    pub fn series_settings(&self) -> impl PartialEq {
        (
            &self.processor.span_metrics,
            &self.processor.service_graphs,
            &self.processor.host_info,
            &self.processor.requests,
            &self.failures,
            self.preset,
        )
    }

    /// Returns the defaults with `compatibility: tempo`.
    pub fn tempo() -> Self {
        let mut config = Self {
            compatibility: Compatibility::Tempo,
            ..Self::default()
        };
        config.apply_presets(|_| false);
        config
    }

    /// Returns the JSON that the digest of the settings is computed from. It has all settings except
    /// secrets and the values of external labels.
    ///
    /// # Errors
    ///
    /// If a value cannot be serialized.
    pub fn digest_input(&self) -> serde_json::Result<String> {
        let mut block = self.clone();
        // External labels often name the node or its zone.
        let labels = block.registry.external_labels.values_mut();
        labels.for_each(String::clear);
        let beside = (&self.ingestion, &self.cost_attribution, &self.forwarders);
        serde_json::to_string(&(block, beside))
    }
}

impl Default for TenantConfig {
    fn default() -> Self {
        Self {
            compatibility: Compatibility::default(),
            preset: Preset::default(),
            processors: Processors::default(),
            allowed_processors: None,
            processor: ProcessorDocument::default(),
            failures: FailuresConfig::default(),
            registry: RegistryConfig::default(),
            collection_interval: COLLECTION_INTERVAL,
            min_sample_interval: Duration::ZERO,
            ingestion_time_range_slack: Compatibility::default().slack(),
            max_active_series: 0,
            max_active_entities: 0,
            max_billed_samples_per_minute: 0,
            price_per_million_samples: 0.0,
            price_currency: "USD".to_owned(),
            limiter_type: LimiterType::Series,
            max_cardinality_per_label: 0,
            disable_collection: false,
            stale_on_shutdown: false,
            fallback_series: true,
            generate_native_histograms: HistogramMode::Classic,
            native_histogram_bucket_factor: 1.1,
            native_histogram_max_bucket_number: 100,
            native_histogram_min_reset_duration: Duration::from_secs(15 * 60),
            trace_id_label_name: "traceID".to_owned(),
            span_name_sanitization: SpanNameSanitization::Off,
            separate_environments: false,
            separate_namespaces: false,
            remote_write: Arc::default(),
            remote_write_headers: RemoteWriteHeaders::default(),
            ring_size: None,
            home_generator: String::new(),
            forwarder: (),
            ingestion: IngestionConfig::default(),
            cost_attribution: CostAttributionConfig::default(),
            forwarders: Vec::new(),
        }
    }
}
