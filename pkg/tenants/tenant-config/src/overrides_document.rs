//! The overrides format that users write: Tempo's nested layout, and its conversion to a
//! [`TenantConfig`]. The `Default` values of its types are the built-in defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use api::processors::{Processor, Processors};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::{Problem, Problems};

use crate::compatibility::Compatibility;
use crate::cost_attribution::CostAttributionConfig;
use crate::host_info::HostInfoConfig;
use crate::ingestion::IngestionConfig;
use crate::local_blocks::LocalBlocksConfig;
use crate::marks::{empty_inherits, tenants_may_set};
use crate::query_metrics::QueryMetricConfig;
use crate::registry::{HistogramMode, LimiterType, RegistryConfig, SpanNameSanitization};
use crate::remote_write::{EndpointConfig, RemoteWriteHeaders};
use crate::requests::RequestsConfig;
use crate::service_graphs::ServiceGraphsConfig;
use crate::span_metrics::SpanMetricsConfig;
use crate::{TenantConfig, ignored_tempo_keys};

/// The default of `collection_interval`, which can be set in two places.
const COLLECTION_INTERVAL: Duration = Duration::from_secs(15);

/// The default of `query_metrics_delay` if the slack is not set. The default slack would delay alerts
/// by ten minutes.
const QUERY_METRICS_DELAY: Duration = Duration::from_secs(30);

/// The key of the slack, in the `metrics_generator` block.
const SLACK: &str = "ingestion_time_range_slack";

/// Settings of one tenant, or of all tenants in `overrides.defaults`. The flat keys of Tempo before
/// 2.3, such as `metrics_generator_max_active_series`, are accepted too. Blocks are merged key by
/// key with those of the weaker layers, so one with nothing below it changes nothing. Lists replace
/// each other, and null restores the built-in default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "Overrides")]
pub struct OverridesDocument {
    /// Name of a plan in `plans` of the runtime file; empty for none. Only entries of the runtime
    /// file and the API for operators can set it. Default: none.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub plan: String,
    /// Limits on the data that the tenant sends.
    pub ingestion: IngestionConfig,
    /// Which metrics are generated from the tenant's spans, and where they are sent.
    pub metrics_generator: GeneratorDocument,
    /// Names of `distributor.forwarders` that also receive the tenant's spans. Default: none.
    #[schemars(transform = tenants_may_set)]
    pub forwarders: Vec<String>,
    /// Limits of queries. Has no effect.
    #[serde(skip_serializing)]
    pub read: Value,
    /// Limits of traces. Has no effect.
    #[serde(skip_serializing)]
    pub global: Value,
    /// Retention of traces. Has no effect.
    #[serde(skip_serializing)]
    pub compaction: Value,
    /// Storage of traces. Has no effect.
    #[serde(skip_serializing)]
    pub storage: Value,
    /// How the tenant's bytes and spans are broken down for billing.
    pub cost_attribution: CostAttributionConfig,
}

/// The `metrics_generator` block of a tenant's settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GeneratorDocument {
    /// Set of defaults for `ingestion_time_range_slack` and service graphs. `tempo` gives the series
    /// of Tempo's metrics-generator. A key that any layer sets takes precedence. Default: accurate.
    pub compatibility: Compatibility,
    /// Processors that generate metrics from the tenant's spans. An empty list generates none.
    /// Default: none.
    #[schemars(with = "Vec<Processor>")]
    #[schemars(transform = tenants_may_set)]
    pub processors: Processors,
    /// The most processors that the tenant gets, whichever layer sets `processors`. A processor includes its
    /// subprocessors. Tenants cannot set this themselves. Default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<Processor>>")]
    pub allowed_processors: Option<Processors>,
    /// Settings of each processor.
    pub processor: ProcessorDocument,
    /// Settings of the tenant's series.
    pub registry: RegistryDocument,
    /// Interval at which samples are collected; at least 1s, and 0s inherits. Each active series
    /// has one sample per interval. Default: 15s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = tenants_may_set, transform = empty_inherits)]
    pub collection_interval: Duration,
    /// Maximum difference between the end of a span and the current time, in either direction.
    /// Spans outside it are discarded. 0s inherits. Default: 10m; 30s with `compatibility: tempo`.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = tenants_may_set, transform = empty_inherits)]
    pub ingestion_time_range_slack: Duration,
    /// Maximum number of active series, unless `limiter_type` is `entity`; 0 means no limit. If the
    /// tenant has more, its least used label sets end at the next collection. Default: 0.
    pub max_active_series: u64,
    /// Maximum number of active label sets if `limiter_type` is `entity`; 0 means no limit. If the
    /// tenant has more, the least used ones end at the next collection. Default: 0.
    pub max_active_entities: u64,
    /// Whether the limit applies to series or label sets. Default: series.
    #[schemars(transform = empty_inherits)]
    pub limiter_type: LimiterType,
    /// Maximum number of values of one label. Further values are replaced. 0 means no limit.
    /// Default: 0.
    pub max_cardinality_per_label: u64,
    /// Whether no samples are generated. Series are still counted, which shows how many there would
    /// be. Default: false.
    #[schemars(transform = tenants_may_set)]
    pub disable_collection: bool,
    /// Whether a planned stop ends all series with staleness markers, so that they begin at 0 after
    /// the next start. Otherwise they continue. Default: false.
    pub stale_on_shutdown: bool,
    /// Type of the duration histograms. Default: classic.
    #[schemars(transform = tenants_may_set, transform = empty_inherits)]
    pub generate_native_histograms: HistogramMode,
    /// Maximum growth factor from one native-histogram bucket to the next, above 1; 0 inherits. The
    /// next lower supported factor is used: 65536, 256, 16, 4, 2 and its repeated square roots down
    /// to 1.0027. Default: 1.1, which gives 1.0905.
    #[schemars(transform = tenants_may_set, transform = empty_inherits)]
    pub native_histogram_bucket_factor: f64,
    /// Maximum number of buckets in a native histogram; 0 means no limit. A histogram that needs
    /// more gets wider buckets until its next reset. Default: 100.
    #[schemars(transform = tenants_may_set)]
    pub native_histogram_max_bucket_number: u32,
    /// Minimum time that a native histogram counts before it is reset to get its resolution back.
    /// Only one with widened buckets is reset, right after a collection. Default: 15m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = tenants_may_set)]
    pub native_histogram_min_reset_duration: Duration,
    /// Name of the exemplar label with the trace id. Default: `traceID`.
    #[schemars(transform = tenants_may_set, transform = empty_inherits)]
    pub trace_id_label_name: String,
    /// Whether variable parts of span names are replaced by `<_>`: numbers, UUIDs, hashes, tokens,
    /// addresses and literals. Default: off.
    #[schemars(transform = tenants_may_set)]
    pub span_name_sanitization: SpanNameSanitization,
    /// Whether series get the label `environment` from the resource attribute `deployment.environment.name` or
    /// `deployment.environment`, and problems are judged for each environment. Default: false.
    #[schemars(transform = tenants_may_set)]
    pub separate_environments: bool,
    /// Remote-write destinations of the tenant's samples. They replace all destinations of the
    /// weaker layers. Default: none.
    pub remote_write: Vec<EndpointConfig>,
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
    #[serde(skip_serializing)]
    pub forwarder: Value,
}

/// Settings of each processor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ProcessorBlock")]
pub struct ProcessorDocument {
    /// Settings of span metrics.
    pub span_metrics: SpanMetricsConfig,
    /// Settings of service graphs.
    pub service_graphs: ServiceGraphsConfig,
    /// Settings of host info.
    pub host_info: HostInfoConfig,
    /// Settings of request metrics.
    pub requests: RequestsConfig,
    /// Settings of recent spans, which are stored for queries.
    pub local_blocks: LocalBlocksConfig,
    /// Counters that are calculated by TraceQL queries. They need the processor `local-blocks`. Default:
    /// none.
    pub queries: Vec<QueryMetricConfig>,
    /// Time after the end of a span at which `queries` count it. They miss spans that arrive later.
    /// 0s inherits. Default: `ingestion_time_range_slack` if that is set, otherwise 30s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = empty_inherits)]
    pub query_metrics_delay: Duration,
}

/// Settings of a tenant's series.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "RegistryBlock")]
pub struct RegistryDocument {
    /// Interval at which samples are collected; at least 1s. In overrides it can also be set beside
    /// this block. Default: 15s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub collection_interval: Duration,
    /// Time without a span after which a series ends. Default: 15m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub stale_duration: Duration,
    /// Labels that are added to every series. A label that the series already has is kept, unless this one
    /// has the tenant's id or, with several tenants, is named `tenant`.
    /// A change ends all series at the next collection, and those with the new
    /// labels start at 0. Default: none.
    pub external_labels: BTreeMap<String, String>,
    /// Name of a label with the tenant's id, which spans cannot replace; empty for no label. Default: empty.
    pub inject_tenant_id_as: String,
    /// Maximum length of a label name, in bytes. Default: 1024.
    pub max_label_name_length: usize,
    /// Maximum length of a label value, in bytes. Longer values are cut. Default: 2048.
    pub max_label_value_length: usize,
    /// Name of a label with the instance id of the generator that writes the series; empty for no
    /// label. Tempo uses `__metrics_gen_instance`. Default: empty.
    pub instance_label_name: String,
}

impl GeneratorDocument {
    /// Fills in the keys that are not set and whose default depends on another key. `is_set` gets a
    /// path below `metrics_generator`.
    pub fn apply_presets(&mut self, is_set: impl Fn(&[&str]) -> bool) {
        let processor = &mut self.processor;
        let span_metrics = &mut processor.span_metrics;
        span_metrics.apply_preset(|key| is_set(&["processor", "span_metrics", key]));
        if self.compatibility == Compatibility::Tempo {
            let graphs = &mut processor.service_graphs;
            graphs.apply_tempo_defaults(|key| is_set(&["processor", "service_graphs", key]));
        }
        if !is_set(&[SLACK]) {
            self.ingestion_time_range_slack = self.compatibility.slack();
        } else if !is_set(&["processor", "query_metrics_delay"]) {
            processor.query_metrics_delay = self.ingestion_time_range_slack;
        }
    }
}

impl Default for ProcessorDocument {
    fn default() -> Self {
        Self {
            span_metrics: SpanMetricsConfig::default(),
            service_graphs: ServiceGraphsConfig::default(),
            host_info: HostInfoConfig::default(),
            requests: RequestsConfig::default(),
            local_blocks: LocalBlocksConfig::default(),
            queries: Vec::new(),
            query_metrics_delay: QUERY_METRICS_DELAY,
        }
    }
}

impl Default for GeneratorDocument {
    fn default() -> Self {
        Self {
            compatibility: Compatibility::default(),
            processors: Processors::default(),
            allowed_processors: None,
            processor: ProcessorDocument::default(),
            registry: RegistryDocument::default(),
            collection_interval: COLLECTION_INTERVAL,
            ingestion_time_range_slack: Compatibility::default().slack(),
            max_active_series: 0,
            max_active_entities: 0,
            limiter_type: LimiterType::Series,
            max_cardinality_per_label: 0,
            disable_collection: false,
            stale_on_shutdown: false,
            generate_native_histograms: HistogramMode::Classic,
            native_histogram_bucket_factor: 1.1,
            native_histogram_max_bucket_number: 100,
            native_histogram_min_reset_duration: Duration::from_secs(15 * 60),
            trace_id_label_name: "traceID".to_owned(),
            span_name_sanitization: SpanNameSanitization::Off,
            separate_environments: false,
            remote_write: Vec::new(),
            remote_write_headers: RemoteWriteHeaders::default(),
            ring_size: None,
            home_generator: String::new(),
            forwarder: Value::Null,
        }
    }
}

impl Default for RegistryDocument {
    fn default() -> Self {
        Self {
            collection_interval: COLLECTION_INTERVAL,
            stale_duration: Duration::from_secs(15 * 60),
            external_labels: BTreeMap::new(),
            inject_tenant_id_as: String::new(),
            max_label_name_length: 1024,
            max_label_value_length: 2048,
            instance_label_name: String::new(),
        }
    }
}

impl From<OverridesDocument> for TenantConfig {
    fn from(document: OverridesDocument) -> Self {
        let generator = document.metrics_generator;
        let registry = generator.registry;
        Self {
            compatibility: generator.compatibility,
            processors: generator.processors,
            allowed_processors: generator.allowed_processors,
            registry: RegistryConfig {
                collection_interval: generator.collection_interval,
                stale_duration: registry.stale_duration,
                external_labels: registry.external_labels,
                inject_tenant_id_as: registry.inject_tenant_id_as,
                max_label_name_length: registry.max_label_name_length,
                max_label_value_length: registry.max_label_value_length,
                instance_label_name: registry.instance_label_name,
                max_active_series: generator.max_active_series,
                max_active_entities: generator.max_active_entities,
                limiter_type: generator.limiter_type,
                disable_collection: generator.disable_collection,
                stale_on_shutdown: generator.stale_on_shutdown,
                generate_native_histograms: generator.generate_native_histograms,
                native_histogram_bucket_factor: generator.native_histogram_bucket_factor,
                native_histogram_max_bucket_number: generator.native_histogram_max_bucket_number,
                native_histogram_min_reset_duration: generator.native_histogram_min_reset_duration,
                trace_id_label_name: generator.trace_id_label_name,
                max_cardinality_per_label: generator.max_cardinality_per_label,
                span_name_sanitization: generator.span_name_sanitization,
                separate_environments: generator.separate_environments,
            },
            ingestion_time_range_slack: generator.ingestion_time_range_slack,
            remote_write: generator.remote_write.into(),
            remote_write_headers: generator.remote_write_headers,
            span_metrics: generator.processor.span_metrics,
            service_graphs: generator.processor.service_graphs,
            host_info: generator.processor.host_info,
            requests: generator.processor.requests,
            local_blocks: generator.processor.local_blocks,
            queries: generator.processor.queries.into(),
            query_metrics_delay: generator.processor.query_metrics_delay,
            ingestion: document.ingestion,
            cost_attribution: document.cost_attribution,
            forwarders: document.forwarders,
            ring_size: generator.ring_size,
            home_generator: generator.home_generator,
        }
    }
}

/// Returns the path of the key that [`GeneratorDocument::apply_presets`] derives a key's default from.
pub fn preset_key(keys: &[&str]) -> &'static [&'static str] {
    const GENERATOR: &str = "metrics_generator";
    match keys {
        [_, "processor", "span_metrics", ..] => {
            &[GENERATOR, "processor", "span_metrics", "metric_names"]
        }
        [_, "processor", "query_metrics_delay"] => &[GENERATOR, SLACK],
        _ => &[GENERATOR, "compatibility"],
    }
}

/// Returns the settings in the layout that status pages show: each value in one place, without
/// secrets and without ignored keys.
///
/// # Errors
///
/// If a value cannot be serialized.
pub fn to_public_json(document: &OverridesDocument) -> Result<Value, Problems> {
    let mut json =
        serde_json::to_value(document).map_err(|error| Problem::new("", error.to_string()))?;
    ignored_tempo_keys::remove(&mut json);
    let registry = json.pointer_mut("/metrics_generator/registry");
    if let Some(registry) = registry.and_then(Value::as_object_mut) {
        registry.shift_remove("collection_interval");
    }
    Ok(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_document_gives_the_defaults() {
        assert_eq!(
            TenantConfig::from(OverridesDocument::default()),
            TenantConfig::default()
        );
    }
}
