//! The `usage` block: cost attribution.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::Problem;

/// The `usage` block.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UsageConfig {
    /// Received bytes and spans of each tenant, by labels of its choice.
    pub cost_attribution: CostAttributionConfig,
}

/// The `usage.cost_attribution` block.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "CostAttribution")]
pub struct CostAttributionConfig {
    /// Whether received bytes and spans are counted by labels, and exported at `/usage_metrics`.
    /// The labels are set by `cost_attribution.dimensions` in overrides. Default: false.
    pub enabled: bool,
    /// Largest number of label sets of one tenant. Further ones are counted together as
    /// `__overflow__`. Overrides may have another number for a tenant. Default: 10,000.
    pub max_cardinality: u64,
    /// Time after its last span at which a label set is removed. If it comes back, it starts at 0.
    /// Default: 15m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub stale_duration: Duration,
}

impl Default for CostAttributionConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            max_cardinality: 10_000,
            stale_duration: Duration::from_secs(15 * 60),
        }
    }
}

impl UsageConfig {
    /// Returns the problems that deserialization cannot find. `path` is the path of this block.
    pub(super) fn validate(&self, path: &str) -> Vec<Problem> {
        let config = &self.cost_attribution;
        let mut problems = Vec::new();
        if config.max_cardinality == 0 {
            let path = format!("{path}.cost_attribution.max_cardinality");
            problems.push(Problem::new(path, "must be above 0"));
        }
        if config.stale_duration.is_zero() {
            let path = format!("{path}.cost_attribution.stale_duration");
            problems.push(Problem::new(path, "must be longer than 0s"));
        }
        problems
    }
}
