//! Settings of a tenant's series: labels, limits, histograms and collection.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of a tenant's series. In files they are spread over `metrics_generator` and its block
/// `registry`; `overrides_document.rs` has the keys and their defaults.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct RegistryConfig {
    /// Interval at which samples are collected; at least 1s. Each active series has one sample per
    /// interval. Default: 15s.
    #[serde(with = "settings::duration")]
    pub collection_interval: Duration,
    /// Time without a span after which a series ends. Default: 15m.
    #[serde(with = "settings::duration")]
    pub stale_duration: Duration,
    /// Labels that are added to every series. A label that the series already has is kept. A change
    /// ends all series at the next collection, and those with the new labels start at 0. Default: none.
    pub external_labels: BTreeMap<String, String>,
    /// Name of a label with the tenant's id; empty for no label. Default: empty.
    pub inject_tenant_id_as: String,
    /// Maximum length of a label name, in bytes. Default: 1024.
    pub max_label_name_length: usize,
    /// Maximum length of a label value, in bytes. Longer values are cut. Default: 2048.
    pub max_label_value_length: usize,
    /// Name of a label with the instance id of the generator that writes the series. Tempo uses
    /// `__metrics_gen_instance`. Default: none.
    pub instance_label_name: String,
    /// Maximum number of active series, unless `limiter_type` is `entity`; 0 means no limit. If the
    /// tenant has more, its least used label sets end at the next collection. Default: 0.
    pub max_active_series: u64,
    /// Maximum number of active label sets if `limiter_type` is `entity`; 0 means no limit. If the
    /// tenant has more, the least used ones end at the next collection. Default: 0.
    pub max_active_entities: u64,
    /// Whether the limit applies to series or label sets. Default: series.
    pub limiter_type: LimiterType,
    /// Whether no samples are generated. Series are still counted, which shows how many there would
    /// be. Default: false.
    pub disable_collection: bool,
    /// Whether a planned stop ends all series with staleness markers, so that they begin at 0 after
    /// the next start. Otherwise they continue. Default: false.
    pub stale_on_shutdown: bool,
    /// Type of the duration histograms. Default: classic.
    pub generate_native_histograms: HistogramMode,
    /// Maximum growth factor from one native-histogram bucket to the next, above 1. The next lower
    /// supported factor is used: 65536, 256, 16, 4, 2 and its repeated square roots down to 1.0027.
    /// Default: 1.1, which gives 1.0905.
    pub native_histogram_bucket_factor: f64,
    /// Maximum number of buckets in a native histogram; 0 means no limit. A histogram that needs
    /// more gets wider buckets until its next reset. Default: 100.
    pub native_histogram_max_bucket_number: u32,
    /// Minimum time that a native histogram counts before it is reset to get its resolution back.
    /// Only one with widened buckets is reset, right after a collection. Default: 15m.
    #[serde(with = "settings::duration")]
    pub native_histogram_min_reset_duration: Duration,
    /// Name of the exemplar label with the trace id. Default: `traceID`.
    pub trace_id_label_name: String,
    /// Maximum number of values of one label. Further values are replaced. 0 means no limit.
    /// Default: 0.
    pub max_cardinality_per_label: u64,
    /// Whether variable parts of span names are replaced by `<_>`: numbers, UUIDs, hashes, tokens,
    /// addresses and literals. If your span names contain identifiers, try `dry_run` first:
    /// spanmill's own metrics then show how many series it would save. Default: off.
    pub span_name_sanitization: SpanNameSanitization,
    /// Whether series get the label `environment` from the resource attribute `deployment.environment.name` or
    /// `deployment.environment`, and problems are judged for each environment. Default: false.
    pub separate_environments: bool,
}

impl Default for RegistryConfig {
    fn default() -> Self {
        super::TenantConfig::default().registry
    }
}

/// What the tenant's limit applies to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LimiterType {
    /// Series. A classic histogram counts as its number of buckets plus three.
    #[default]
    Series,
    /// Label sets, over all metrics.
    Entity,
}

/// Type of histograms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HistogramMode {
    /// Fixed buckets, with one series each.
    #[default]
    Classic,
    /// Exponential buckets, in one series.
    Native,
    /// Both types.
    Both,
}

/// Whether variable parts of span names are replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SpanNameSanitization {
    /// Names are not changed. An empty value, as in Tempo, means the same.
    #[default]
    #[serde(alias = "")]
    Off,
    /// Names are not changed, but the series that replacing would save are counted.
    DryRun,
    /// Variable parts are replaced in the label `span_name`.
    Enabled,
}
