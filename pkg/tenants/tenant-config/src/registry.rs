//! Settings of a tenant's series: labels, limits, histograms and collection.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The default of `collection_interval`, which can be set in two places.
pub(crate) const COLLECTION_INTERVAL: Duration = Duration::from_secs(15);

/// Settings of a tenant's series.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "RegistryBlock")]
pub struct RegistryConfig {
    /// Interval at which samples are collected; at least 1s. In overrides it can also be set beside
    /// this block. Default: 15s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    // Merging moves this key out of the block, so other crates read `TenantConfig::collection_interval`.
    pub(crate) collection_interval: Duration,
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

impl Default for RegistryConfig {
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
