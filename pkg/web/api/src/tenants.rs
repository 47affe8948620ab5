//! The status of tenants: the responses of `/api/v1/tenants` and the paths below it.
//!
//! Counts are since the start of the process, summed over all nodes of a cluster.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::accounts::TenantState;
use crate::attention::AttentionItem;
use crate::billing::{Bill, Saving};
use crate::condition::TenantCondition;

/// `/api/v1/tenants`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TenantsResponse {
    /// The number of tenants that match the query, also on other pages.
    pub total: u64,
    /// The tenants of this page.
    pub tenants: Vec<TenantResponse>,
    /// The value of `after` for the next page; none on the last page.
    pub next: Option<String>,
    /// Nodes of the cluster whose data is not included.
    #[serde(default)]
    pub missing: Vec<MissingNode>,
}

/// A node of the cluster that did not respond, so that its data is not included.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingNode {
    /// Its id.
    pub node: String,
    /// The reason.
    pub why: String,
}

impl MissingNode {
    /// Adds nodes that are not in the list yet.
    pub fn add(missing: &mut Vec<Self>, more: Vec<Self>) {
        for node in more {
            if missing.iter().all(|known| known.node != node.node) {
                missing.push(node);
            }
        }
    }
}

/// The part of a tenant on one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TenantNode {
    /// Its id.
    pub node: String,
    /// Whether it sends its counts to the tenant's home, and has no series itself.
    #[serde(default)]
    pub is_helper: bool,
    /// The number of series on the node.
    pub series: u64,
    /// Recent spans per second on the node.
    pub spans_per_second: f64,
}

/// `/api/v1/tenants/{id}`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TenantResponse {
    /// Its id.
    pub tenant: String,
    /// The name of its plan.
    #[serde(default)]
    pub plan: Option<String>,
    /// Whether its requests are accepted.
    #[serde(default)]
    pub state: TenantState,
    /// Its use of limits, and the delivery of its samples; absent from earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub condition: Option<TenantCondition>,
    /// The names of the enabled processors.
    pub processors: Vec<String>,
    /// Series.
    pub series: CountAndLimit,
    /// Label sets.
    pub label_sets: CountAndLimit,
    /// The billed samples of the series in the last collection, with overflow series; absent from earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bill: Option<Bill>,
    /// The maximum number of values of a label; 0 for no limit.
    pub values_per_label_limit: u64,
    /// The labels that exceed this limit.
    pub limited_labels: Vec<LimitedLabel>,
    /// Spans that reached the generator.
    pub spans: TotalAndRate,
    /// Bytes of the pushes with these spans.
    pub bytes: TotalAndRate,
    /// Seconds over which `per_second` is the average.
    pub rate_over_seconds: f64,
    /// Spans that count in an overflow series because of a limit.
    pub overflowed_spans: u64,
    /// Spans that wait for their counterpart in the service graph.
    pub waiting_spans: u64,
    /// Spans that were discarded.
    pub discards: Vec<DiscardedSpans>,
    /// Requests that got an error. The spans of those that were read are also in `discards`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejected_requests: Vec<RejectedRequests>,
    /// The rate limit in bytes per second; none from earlier versions.
    #[serde(default)]
    pub rate_limit_bytes: Option<u64>,
    /// The current conditions that need attention, such as limits that cost spans or detail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attention: Vec<AttentionItem>,
    /// The state of remote write; none if it is off, and for the tenant's own credentials.
    pub remote_write: Option<RemoteWriteSummary>,
    /// Time of the last collection, in milliseconds since the Unix epoch.
    pub last_collection_ms: Option<i64>,
    /// The generators of the tenant, by id; empty in the response of a single node.
    #[serde(default)]
    pub nodes: Vec<TenantNode>,
    /// Nodes of the cluster whose data is not included.
    #[serde(default)]
    pub missing: Vec<MissingNode>,
}

/// Requests of a tenant that were rejected for the same cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RejectedRequests {
    /// The reason, such as `too_large`.
    pub reason: String,
    /// The setting to raise; none if no setting helps.
    pub setting: Option<String>,
    /// The number of requests.
    pub requests: u64,
    /// The start of the last error message; in a cluster, that of one node.
    pub last_error: String,
}

/// A setting of a tenant, as `/status/overrides/{tenant}?format=json` has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EffectiveSetting {
    /// Its dotted path, such as `metrics_generator.max_active_series`.
    pub path: String,
    /// Its value as JSON, without secrets.
    pub value: String,
    /// The layer that decides: `built-in`, `metrics_generator`, `overrides.defaults`, `*`,
    /// `plan`, `tenant`, `operator` or `api`.
    pub layer: String,
    /// File, line and column; none for built-in values, those from an API, and with `last_valid`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<String>,
    /// Its value without the defaults of its parts, if that differs from `value`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written: Option<String>,
    /// The name of the plan, if that is the layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Whether the value is from an earlier version of its layer, because the current one is rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub last_valid: bool,
    /// The dotted path of the setting whose value a processor's filters or weights have taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<String>,
}

/// A number of series or label sets, and its limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CountAndLimit {
    /// The current number.
    pub active: u64,
    /// The limit; 0 for no limit.
    pub limit: u64,
    /// The number without limits. The rejected part is an estimate within 3.3 %.
    pub demand: u64,
}

/// A label with more values than its limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LimitedLabel {
    /// Its name.
    pub name: String,
    /// The number of its values without a limit.
    pub demand: u64,
    /// Label sets in which its value was replaced.
    pub limited_label_sets: u64,
}

/// A total since the start of the process, and the recent rate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TotalAndRate {
    /// Since the start of the process.
    pub total: u64,
    /// The recent rate per second.
    pub per_second: f64,
}

/// Spans that were discarded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiscardedSpans {
    /// `distributor`; `all` if they reached no processor; or the processor.
    pub stage: String,
    /// The reason, as in metrics.
    pub reason: String,
    /// The number of spans.
    pub spans: u64,
}

/// The state of a tenant's remote write.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RemoteWriteSummary {
    /// Bytes of its spool on disk.
    pub spool_bytes: u64,
    /// Samples in memory that could not be written to disk yet.
    pub unwritten_samples: u64,
    /// The state of each destination.
    pub destinations: Vec<DestinationSummary>,
}

/// The state of remote write to one destination.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DestinationSummary {
    /// Its name.
    pub name: String,
    /// Samples that are neither acknowledged nor dropped.
    pub pending_samples: u64,
    /// The age of the oldest pending sample in seconds.
    pub lag_seconds: f64,
    /// Failed attempts since the last successful delivery.
    pub failures: u64,
    /// The last error, while the destination fails and for 5 minutes after it has rejected samples.
    #[serde(default)]
    pub last_error: Option<DestinationError>,
    /// Acknowledged samples.
    pub sent_samples: u64,
    /// Samples that will never be delivered, by reason.
    pub dropped_samples: BTreeMap<String, u64>,
}

/// An error of a request to a destination.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct DestinationError {
    /// The start of the message, without secrets.
    pub message: String,
    /// The time in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

/// `/api/v1/tenants/{id}/cardinality`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CardinalityResponse {
    /// The tenant.
    pub tenant: String,
    /// The exact number of series that count against the limit.
    pub series: u64,
    /// The exact number of their label sets.
    pub label_sets: u64,
    /// The billed samples of these series and of overflow series; absent if a node of an earlier version has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bill: Option<Bill>,
    /// The changes that would save most of them, the largest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub savings: Vec<Saving>,
    /// The relative standard error of all estimates in this response.
    pub standard_error: f64,
    /// The metrics with the most series.
    pub metrics: Vec<MetricCardinality>,
    /// Groups of metrics with the same label sets.
    pub families: Vec<FamilyCardinality>,
    /// The estimate without the labels in `?drop=`.
    pub drop: Option<DropLabelsEstimate>,
    /// The estimate with the processor in `?enable=`.
    pub enable: Option<EnableProcessorEstimate>,
    /// The sketches behind the estimates, in base64, with `?sketches=true`.
    pub sketches: Option<String>,
    /// The number of nodes whose series are included.
    #[serde(default)]
    pub nodes: u64,
    /// Nodes of the cluster whose data is not included.
    #[serde(default)]
    pub missing: Vec<MissingNode>,
}

/// The series of a metric.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MetricCardinality {
    /// Its name, without the suffixes of a histogram's series.
    pub name: String,
    /// The exact number of its series.
    pub series: u64,
    /// The number of series for each label set.
    pub series_per_label_set: u64,
}

/// A group of metrics with the same label sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FamilyCardinality {
    /// The metrics.
    pub metrics: Vec<MetricCardinality>,
    /// The exact number of label sets.
    pub label_sets: u64,
    /// The exact number of series of all metrics.
    pub series: u64,
    /// The estimated number of label sets that a limit has recently rejected.
    pub refused_label_sets: u64,
    /// The labels with the most values.
    pub labels: Vec<LabelCardinality>,
}

/// A label of such a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LabelCardinality {
    /// Its name.
    pub name: String,
    /// The number of distinct values: exact up to 512, then estimated.
    pub values: u64,
    /// The exact number of series with this label.
    pub series: u64,
    /// The most frequent values.
    pub top: Vec<ValueCardinality>,
    /// The maximum error of [`ValueCardinality::series`], which is never too high.
    pub top_error: u64,
}

/// A value of a label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ValueCardinality {
    /// The value.
    pub value: String,
    /// The minimum number of series with this value.
    pub series: u64,
}

/// An estimate of the series without some labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DropLabelsEstimate {
    /// The labels.
    pub labels: Vec<String>,
    /// The labels among them that no series has.
    pub unknown_labels: Vec<String>,
    /// The exact number of series now.
    pub series: u64,
    /// The number of series without the labels, estimated for groups with one of them.
    pub series_without: u64,
    /// The groups of metrics with one of the labels.
    pub families: Vec<DropLabelsFamily>,
}

/// An estimate of the label sets of a group of metrics without some labels.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DropLabelsFamily {
    /// Its metrics.
    pub metrics: Vec<String>,
    /// The exact number of label sets now.
    pub label_sets: u64,
    /// The estimated number of label sets without the labels.
    pub label_sets_without: u64,
}

/// An estimate of the series that a processor would add.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EnableProcessorEstimate {
    /// The processor.
    pub processor: String,
    /// The number of additional series. It is exact if `known`, else the number that the processor made
    /// of the spans during a trial.
    pub series: u64,
    /// The number of their label sets.
    pub label_sets: u64,
    /// Whether the number follows from existing series, without a trial.
    pub known: bool,
    /// The trial, if there was one.
    pub trial: Option<TrialSummary>,
    /// The additional series by metric and label.
    pub families: Vec<FamilyCardinality>,
}

/// A trial: a processor that reads a tenant's spans without publishing its series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TrialSummary {
    /// Its duration.
    pub seconds: f64,
    /// The tenant's spans during the trial.
    pub spans: u64,
    /// The number of series after half of the time. If it is much lower than `series`, a longer trial
    /// would find more.
    pub series_at_half_time: u64,
    /// Spans that waited for their counterpart at the end.
    pub waiting_spans: u64,
}

/// The body of `POST /api/v1/tenants/{id}/delete` and `/allow`. It confirms the tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletionRequest {
    /// The id of the tenant, the same as in the path.
    pub tenant: String,
}

/// The response of `/api/v1/tenants/{id}/delete`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DeletionResponse {
    /// Its id.
    pub tenant: String,
    /// The nodes of the cluster that have deleted it; empty without a cluster.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// Series that ended with a staleness marker.
    pub series_ended: u64,
    /// The time for which the deletion waited for the delivery of the last samples, in seconds.
    pub waited_seconds: f64,
    /// Samples that were not delivered within that time, summed over all destinations. They are lost.
    pub undelivered_samples: u64,
    /// Whether requests of the tenant are rejected until it is allowed again. If not, its next span
    /// creates it again.
    #[serde(default)]
    pub is_refused: bool,
    /// The removed data.
    pub removed: Vec<String>,
    /// Data that was not removed.
    pub left: Vec<NotRemoved>,
}

/// Data of a deleted tenant that was not removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NotRemoved {
    /// The data.
    pub what: String,
    /// The reason, and what to do about it.
    pub why: String,
}

/// The response of `/api/v1/tenants/{id}/allow`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AllowResponse {
    /// Its id.
    pub tenant: String,
    /// The nodes of the cluster that accept its spans again; empty without a cluster.
    pub nodes: Vec<String>,
    /// Nodes that do not accept them yet.
    pub missing: Vec<MissingNode>,
}
