//! The preset that chooses between spanmill's defaults and Tempo's. See docs/concepts/differences-from-tempo.md.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The set of defaults for counting spans and calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Compatibility {
    /// Every call counts, also if its spans are late or only one side reports it.
    #[default]
    Accurate,
    /// The defaults of Grafana Tempo's metrics-generator, to compare the series of the two.
    Tempo,
}

impl Compatibility {
    /// Returns the default of `ingestion_time_range_slack`.
    pub const fn slack(self) -> Duration {
        match self {
            // Covers tail samplers, and the five minutes in which a Collector retries.
            Self::Accurate => Duration::from_secs(10 * 60),
            Self::Tempo => Duration::from_secs(30),
        }
    }
}
