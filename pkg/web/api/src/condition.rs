//! The condition of a tenant. The server derives it, and pages and commands only show it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A tenant's use of its limits, the delivery of its samples, and the rules that cost it metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantCondition {
    /// Its series, and the other limits that apply to it.
    pub limits: Vec<LimitUse>,
    /// The worst state of its destinations.
    pub delivery: DeliveryState,
    /// The filters and relabelling rules that cost it metrics now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub harmful_rules: Vec<HarmfulRules>,
    /// Whether `disable_collection` is on, so that its series get no samples.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_collection_disabled: bool,
}

/// Rules of one processor or destination that cost a tenant metrics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct HarmfulRules {
    /// What they do together.
    pub effect: RuleEffect,
    /// The name of the processor or destination. For the tenant's own credentials, that of a destination is empty.
    pub subject: String,
    /// Their paths, such as `span_metrics.filter_policies[0].exclude` or `write_relabel_configs[1]`.
    pub rules: Vec<String>,
    /// One of the metrics whose series become equal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metric: Option<String>,
}

/// The harm that rules do.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum RuleEffect {
    /// No span passes the filters of a processor.
    DiscardsAllSpans,
    /// No destination gets a sample.
    DropsAllSamples,
    /// Several series get the same labels, so that a destination keeps the values of only one.
    MakesSeriesEqual,
    /// An effect of a later version.
    #[serde(other)]
    Other,
}

/// The use of one limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LimitUse {
    /// The dotted path of its setting.
    pub setting: String,
    /// Its name for people.
    pub title: String,
    /// Whether the numbers are bytes.
    pub is_bytes: bool,
    /// The present use; null if it is not measured.
    pub used: Option<u64>,
    /// The limit; null if there is none.
    pub limit: Option<u64>,
    /// Its effect.
    pub state: LimitState,
}

/// The effect of a limit.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum LimitState {
    /// There is room.
    #[default]
    Within,
    /// At least 80 % of it are needed.
    Near,
    /// It costs spans or detail.
    Reached,
}

/// The state of remote write, from best to worst.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryState {
    /// The tenant has no destination.
    #[default]
    NoDestination,
    /// There have been no samples lately.
    Idle,
    /// No node reports samples, but some did not answer.
    Unknown,
    /// No sample has waited for a minute.
    UpToDate,
    /// Samples have waited for a minute or more.
    Delayed,
    /// A destination fails or rejects samples, or rules drop all samples.
    Failing,
}

impl HarmfulRules {
    /// Removes the name of a destination, which can contain the operator's addresses.
    pub fn restrict_to_tenant(&mut self) {
        if self.effect != RuleEffect::DiscardsAllSpans {
            self.subject.clear();
        }
    }

    /// Returns the cause and the remedy, which follow the title of the effect.
    pub fn text(&self) -> String {
        let rules = self.rules.join(" and ");
        let (destination, you) = match self.subject.as_str() {
            "" => ("a destination".to_owned(), "Ask your operator to change"),
            name => (format!("the destination {name}"), "Change"),
        };
        match self.effect {
            RuleEffect::DiscardsAllSpans => format!(
                "No span passes {rules}, so {} count nothing. Compare the filter with the attributes of a span.",
                self.subject.replace('-', " ")
            ),
            RuleEffect::DropsAllSamples => {
                format!("No series passes {rules} of {destination}. {you} or remove the rule.")
            }
            RuleEffect::MakesSeriesEqual => format!(
                "After {rules} of {destination}, several series have the same name and labels, for example of {}. \
                 Only one of them counts there. {you} labels with relabel_configs instead, which add such series \
                 up. Metric names and le must stay distinct.",
                self.metric.as_deref().unwrap_or("one metric")
            ),
            RuleEffect::Other => format!("Check {rules}."),
        }
    }
}

impl RuleEffect {
    /// Returns the effect in words.
    pub fn title(self) -> &'static str {
        match self {
            Self::DiscardsAllSpans => "Filters discard all spans",
            Self::DropsAllSamples => "Rules drop all samples",
            Self::MakesSeriesEqual => "Rules make series equal",
            Self::Other => "Rules cost metrics",
        }
    }
}

impl LimitUse {
    /// The setting that limits series.
    pub const SERIES: &'static str = "metrics_generator.max_active_series";
}

impl DeliveryState {
    /// Returns the state in words.
    pub fn text(self) -> &'static str {
        match self {
            Self::NoDestination => "no destination",
            Self::Idle => "nothing to send",
            Self::Unknown => "unknown",
            Self::UpToDate => "up to date",
            Self::Delayed => "delayed",
            Self::Failing => "failing",
        }
    }
}
