//! The overrides format that users write, which is Tempo's nested layout. The `Default` values of its
//! types are the built-in defaults.

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::{Problem, Problems};

use crate::compatibility::Compatibility;
use crate::cost_attribution::CostAttributionConfig;
use crate::form::{FILTER_EXAMPLE, Group};
use crate::host_info::HostInfoConfig;
use crate::ingestion::IngestionConfig;
use crate::local_blocks::LocalBlocksConfig;
use crate::marks::{empty_inherits, example, names_attributes, tenants_may_set};
use crate::query_metrics::QueryMetricConfig;
use crate::requests::RequestsConfig;
use crate::service_graphs::ServiceGraphsConfig;
use crate::shared_settings::Fallback;
use crate::span_metrics::{FilterPolicy, SpanMetricsConfig};
use crate::{TenantConfig, ignored_tempo_keys, shared_list};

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
    pub metrics_generator: TenantConfig,
    /// Names of `distributor.forwarders` that also receive the tenant's spans. Default: none.
    #[schemars(transform = tenants_may_set(Group::Other, "Forwarding of spans"))]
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

/// Settings of each processor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ProcessorBlock")]
pub struct ProcessorDocument {
    /// Filters of span metrics, service graphs and requests, unless the processor has its own `filter_policies`. A
    /// span must pass all of them. Default: all spans.
    #[schemars(transform = tenants_may_set(Group::Filters, "Filters for all metrics"))]
    #[schemars(transform = example(FILTER_EXAMPLE))]
    pub filter_policies: Vec<FilterPolicy>,
    /// Attribute with the sampling rate for span metrics, service graphs and requests, unless the processor names its
    /// own. Its value is the share of spans that were kept, such as 0.05, or N for "1 of N", such as 20. Default: none.
    #[schemars(transform = tenants_may_set(Group::Sampling, "Attribute with the sampling rate"))]
    #[schemars(transform = empty_inherits, transform = names_attributes)]
    pub span_multiplier_key: String,
    /// Whether span metrics, service graphs and requests scale their counts by the sampling probability in
    /// `tracestate`, unless the processor sets this itself. Default: false.
    #[schemars(transform = tenants_may_set(Group::Sampling, "Sampling rate from tracestate"))]
    pub enable_tracestate_span_multiplier: bool,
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
    #[serde(with = "shared_list")]
    #[schemars(with = "Vec<QueryMetricConfig>")]
    pub queries: Arc<[QueryMetricConfig]>,
    /// Time after the end of a span at which `queries` count it. They miss spans that arrive later.
    /// 0s inherits. Default: `ingestion_time_range_slack` if that is set, otherwise 30s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = empty_inherits)]
    pub query_metrics_delay: Duration,
    /// The keys of processors that have the value of another key. [`TenantConfig::apply_presets`] fills it in.
    #[serde(skip)]
    pub fallbacks: Vec<Fallback>,
}

impl TenantConfig {
    /// Fills in the keys that are not set and whose default depends on another key. `is_set` gets a
    /// path below `metrics_generator`.
    pub fn apply_presets(&mut self, is_set: impl Fn(&[&str]) -> bool) {
        self.apply_preset(|key| is_set(&[key]));
        let processor = &mut self.processor;
        processor.apply_shared(&|keys| is_set(&[&["processor"], keys].concat()));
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
            filter_policies: Vec::new(),
            span_multiplier_key: String::new(),
            enable_tracestate_span_multiplier: false,
            span_metrics: SpanMetricsConfig::default(),
            service_graphs: ServiceGraphsConfig::default(),
            host_info: HostInfoConfig::default(),
            requests: RequestsConfig::default(),
            local_blocks: LocalBlocksConfig::default(),
            queries: Arc::default(),
            query_metrics_delay: QUERY_METRICS_DELAY,
            fallbacks: Vec::new(),
        }
    }
}

impl From<OverridesDocument> for TenantConfig {
    fn from(document: OverridesDocument) -> Self {
        Self {
            ingestion: document.ingestion,
            cost_attribution: document.cost_attribution,
            forwarders: document.forwarders,
            ..document.metrics_generator
        }
    }
}

/// Returns the path of the key that [`TenantConfig::apply_presets`] derives a key's default from.
pub fn preset_key(keys: &[&str]) -> &'static [&'static str] {
    const GENERATOR: &str = "metrics_generator";
    match keys {
        [_, "processor", "span_metrics", ..] => {
            &[GENERATOR, "processor", "span_metrics", "metric_names"]
        }
        [_, "processor", "query_metrics_delay"] => &[GENERATOR, SLACK],
        [
            _,
            "sample_interval" | "generate_native_histograms" | "native_histogram_bucket_factor",
        ] => &[GENERATOR, "preset"],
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

    /// Serde skips the keys beside `metrics_generator`, so a new one must be added to the digest by hand.
    #[test]
    fn digest_covers_the_keys_beside_the_generator_block() {
        let shown = to_public_json(&OverridesDocument::default()).unwrap();
        let changes = serde_json::json!({
            "ingestion": {"rate_limit_bytes": 1},
            "metrics_generator": {"max_active_series": 1},
            "forwarders": ["a"],
            "cost_attribution": {"max_cardinality": 1},
        });
        let changes = changes.as_object().unwrap();
        assert!(shown.as_object().unwrap().keys().eq(changes.keys()));
        let default = TenantConfig::default().digest_input().unwrap();
        for (key, value) in changes {
            let document = OverridesDocument::deserialize(serde_json::json!({key: value}));
            let config = TenantConfig::from(document.unwrap());
            assert_ne!(config.digest_input().unwrap(), default, "{key}");
        }
    }
}
