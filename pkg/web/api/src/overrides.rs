//! Changes of a tenant's settings by the operator: the requests and responses of
//! `/api/v1/tenants/{id}/overrides` and the paths below it. Times are in RFC 3339.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::billing::{Bill, Saving};
use crate::plans::PlanSummary;
use crate::tenants::{MissingNode, TrialSummary};

/// The settings that the operator has made for a tenant through the API.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OverridesResponse {
    /// The tenant, or `plan:NAME`.
    pub tenant: String,
    /// The version of these settings, also the `ETag`; 0 before the first change.
    pub version: u64,
    /// The settings, in the layout of an entry of the runtime file.
    pub settings: Map<String, Value>,
    /// The settings among them that expire.
    pub expiring: Vec<ExpiringSetting>,
}

/// A setting that goes back at a certain time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExpiringSetting {
    /// Its dotted path.
    pub path: String,
    /// The time at which it goes back.
    pub expires_at: String,
}

/// The body of `PATCH` and `PUT`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeRequest {
    /// Settings in the layout of an entry of the runtime file; the key `plan` selects a plan. For
    /// `PATCH` this is a JSON merge patch, in which null removes a setting.
    pub settings: Map<String, Value>,
    /// For `PATCH`, items to add to lists, in the same layout. The tenant keeps the other items, also inherited ones.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub add: Map<String, Value>,
    /// For `PATCH`, items to remove from lists, in the same layout.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub remove: Map<String, Value>,
    /// The duration after which the change goes back, such as `24h`; from 1s to 366 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<String>,
    /// The reason for the change: one line of at most 1,024 bytes.
    #[serde(default)]
    pub comment: String,
    /// A name by which the change can be undone: up to 64 letters, digits, `-`, `_` and `.`. A tenant gets a named
    /// change only once, so the request can be repeated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether the request adds to the change that has this name already, so that an undo takes back both. Without it,
    /// such a request counts as a repetition.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub extends: bool,
}

/// The body of `POST .../undo`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UndoRequest {
    /// The name of the change.
    pub name: String,
    /// The reason for undoing it: one line of at most 1,024 bytes.
    #[serde(default)]
    pub comment: String,
}

/// The body of `POST .../rollback`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RollbackRequest {
    /// The version to go back to; 0 for no settings. Default: that before the layer's last change.
    pub version: Option<u64>,
    /// The layer that goes back. Default: the layer that `version` changed, else `operator`.
    pub layer: Option<ChangedLayer>,
    /// The reason for the change: one line of at most 1,024 bytes.
    pub comment: String,
}

/// A layer of overrides that has a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangedLayer {
    /// The operator's settings.
    #[default]
    Operator,
    /// The settings that the tenant made itself at `/api/overrides`.
    Api,
}

/// The result of a change or of a dry run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeResponse {
    /// The tenant, or `plan:NAME`.
    pub tenant: String,
    /// The layer of the change.
    pub layer: ChangedLayer,
    /// Whether there is a new version. False for a dry run, and if the settings were so already.
    pub stored: bool,
    /// The version of the layer after the request.
    pub version: u64,
    /// The difference in this layer.
    pub changes: Vec<SettingChange>,
    /// For a dry run, the difference in the settings in force, which come from all layers. It has no secrets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub in_force: Vec<SettingChange>,
    /// The time at which the change goes back.
    pub expires_at: Option<String>,
    /// Sentences about parts of the change that have no effect, and about settings that may not do what was meant.
    pub warnings: Vec<String>,
    /// The effect on series; only for a dry run.
    pub preview: Option<Preview>,
    /// For an undo, the version of the named change; absent if the tenant's history does not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of_version: Option<u64>,
    /// For an undo, the dotted paths of the settings that keep the value of a later change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conflicts: Vec<String>,
    /// For a change of a plan, the plan before it, with the number of tenants that the change reaches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanSummary>,
}

/// A changed setting.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SettingChange {
    /// Its dotted path.
    pub path: String,
    /// The previous value; null if the layer did not set it.
    pub before: Option<Value>,
    /// The new value; null if the layer no longer sets it.
    pub after: Option<Value>,
}

/// The effect that a change would have on a tenant's series.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Preview {
    /// The preview as sentences for people, with the reason if there is no estimate.
    pub summary: Vec<String>,
    /// The limit on series after the change; 0 for no limit.
    pub series_limit: u64,
    /// The numbers; null if they cannot be estimated.
    pub estimate: Option<SeriesEstimate>,
    /// Nodes of the cluster whose data is not included.
    pub missing: Vec<MissingNode>,
}

/// An estimate of the series after a change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SeriesEstimate {
    /// The number of series now.
    pub series: u64,
    /// The number of series after the change, if no limit applied.
    pub series_after: u64,
    /// Whether that number is above the limit.
    pub exceeds_limit: bool,
    /// The number of series that do not fit a limit on series or label sets beside its reserve for overflow series.
    /// They end when the tenant exceeds the limit, and are not included in `metrics`.
    #[serde(default)]
    pub ending_at_limit: u64,
    /// The billed samples now, with overflow series; absent if a node of an earlier version has the series.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bill: Option<Bill>,
    /// The billed samples after the change, if no limit applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bill_after: Option<Bill>,
    /// The further changes that would save most of those, the largest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub savings: Vec<Saving>,
    /// The labels that kept getting new values during the trial. With any, `series_after` is only a lower bound.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub growing_labels: Vec<String>,
    /// The labels that a metric had in the trial only with the present settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_labels: Vec<String>,
    /// The metrics of which series end or start.
    pub metrics: Vec<MetricChange>,
    /// The trial of the new settings, if one was needed.
    pub trial: Option<TrialSummary>,
}

/// The series of a metric that a change ends and starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MetricChange {
    /// Its name, without the suffixes of a histogram's series.
    pub name: String,
    /// The number of series that end.
    pub ending: u64,
    /// The number of series that start.
    pub starting: u64,
}

/// `/api/v1/tenants/{id}/overrides/history`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryResponse {
    /// The tenant, or `plan:NAME`.
    pub tenant: String,
    /// The last 100 changes of each layer, newest first.
    pub entries: Vec<HistoryEntry>,
}

/// A change in the history.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HistoryEntry {
    /// The version that it created. Versions increase, and both layers share the numbers.
    pub version: u64,
    /// Its time.
    pub time: String,
    /// The layer that it changed.
    pub layer: ChangedLayer,
    /// `change`, `rollback`, `undo`, `expiry`, or `found` for settings that were stored without an entry. For the
    /// life cycle: `create`, `suspend`, `resume`, `issue_token`, `rotate_token` and `revoke_token`.
    pub action: String,
    /// The name of the change, or of the change that an `undo` took back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The version that a rollback went back to, or the version that expired.
    pub of_version: Option<u64>,
    /// The name of the credential, or `USER (via CREDENTIAL)` for a person behind a proxy; null without authentication.
    pub credential: Option<String>,
    /// The reason that its author gave.
    pub comment: String,
    /// The time at which it goes or went back.
    pub expires_at: Option<String>,
    /// The difference from the layer's previous version.
    pub changes: Vec<SettingChange>,
}

/// Returns the name of a change as it is stored: in lower case, and without spaces around it.
///
/// # Errors
///
/// The rule for names.
pub fn change_name(text: &str) -> Result<String, &'static str> {
    let name = text.trim().to_ascii_lowercase();
    let is_valid = name.len() <= 64
        && name.starts_with(|it: char| it.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
    is_valid.then_some(name).ok_or(
        "must begin with a letter or digit, and have at most 64 letters, digits, '-', '_' and '.'",
    )
}

/// Returns the dotted path of the first setting or block that a merge patch removes.
pub fn first_removal(patch: &Map<String, Value>) -> Option<String> {
    patch.iter().find_map(|(key, value)| match value {
        Value::Null => Some(key.clone()),
        Value::Object(block) => Some(format!("{key}.{}", first_removal(block)?)),
        _ => None,
    })
}
