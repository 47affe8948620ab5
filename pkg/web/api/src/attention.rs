//! The response of `/api/v1/attention`: the conditions that an operator should act on.

use serde::{Deserialize, Serialize};

use crate::tenants::MissingNode;

/// `/api/v1/attention`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct AttentionResponse {
    /// The kinds that have items, the most urgent first. Empty if nothing needs attention.
    pub groups: Vec<AttentionGroup>,
    /// Nodes of the cluster whose items are not included.
    pub missing: Vec<MissingNode>,
}

/// The items of one kind.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct AttentionGroup {
    /// The kind of all items.
    pub kind: AttentionKind,
    /// The number of all affected tenants, including those whose items are left out.
    pub tenants: u64,
    /// The items with the highest weights.
    pub items: Vec<AttentionItem>,
    /// Whether `limit` left items out.
    pub has_more: bool,
}

/// A current condition of a tenant or a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct AttentionItem {
    /// Its kind.
    pub kind: AttentionKind,
    /// The affected tenant; none for nodes, and for settings of several tenants.
    pub tenant: Option<String>,
    /// The number of further tenants whose destination has this name and this error.
    pub other_tenants: u64,
    /// The setting, destination, reason, token or node; can be empty.
    pub subject: String,
    /// The condition, for people.
    pub text: String,
    /// The rank within its kind: the used share of a limit, seconds of delay, or a number of spans or requests.
    pub weight: f64,
}

/// A kind of item. Variants are in the order of their urgency.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum AttentionKind {
    /// A node has a problem.
    Node,
    /// Reading from Kafka fails or is far behind.
    Kafka,
    /// A setting is invalid and not in force.
    RejectedSetting,
    /// A setting is in force, but cannot do what was meant.
    SettingWarning,
    /// Filters discard all of a tenant's spans, or relabelling drops all of its samples or makes series equal.
    HarmfulRule,
    /// A destination fails, rejects samples or is far behind.
    Destination,
    /// Requests are rejected because their token has expired.
    ExpiredToken,
    /// A limit costs a tenant spans or detail.
    AtLimit,
    /// Spans are discarded for a reason that needs action.
    Discards,
    /// A query metric lacks spans, because its query has failed.
    QueryMetric,
    /// A token expires within two weeks.
    ExpiringToken,
    /// A tenant uses at least 80 % of a limit.
    NearLimit,
    /// A kind of a later version.
    #[default]
    #[serde(other)]
    Other,
}

impl AttentionKind {
    /// Returns whether the subject of such items is the id of a token.
    pub fn is_about_token(self) -> bool {
        matches!(self, Self::ExpiredToken | Self::ExpiringToken)
    }
}
