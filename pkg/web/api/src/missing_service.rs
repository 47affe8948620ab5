//! The response of `/api/v1/missing-service`, which explains why spans of a service are missing.
//!
//! The first request for a service starts an inspection: for 30 seconds the generators record
//! what happens to its spans. Further requests show the progress and the result.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::receivers::TenantSource;
use crate::tenants::{DiscardedSpans, EffectiveSetting, MissingNode};

/// `/api/v1/missing-service?name=NAME`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MissingServiceResponse {
    /// The tenant's id.
    pub tenant: String,
    /// The requested `service.name`.
    pub service: String,
    /// The result in one word. It can change until `progress` is `done`.
    pub verdict: Verdict,
    /// The progress of the inspection.
    pub progress: InspectionProgress,
    /// The start of the inspection, in milliseconds since the Unix epoch; none before it starts.
    pub started_ms: Option<i64>,
    /// Seconds for which spans have been recorded.
    pub watched_seconds: f64,
    /// Spans of the service that arrived during the recording.
    pub spans: u64,
    /// Spans of all services of the tenant that arrived during the recording.
    pub tenant_spans: u64,
    /// Spans without `service.name` that arrived during the recording.
    pub unnamed_spans: u64,
    /// The outcome of the service's spans for each processor.
    pub processors: Vec<InspectedProcessor>,
    /// Why spans are missing: problems first, then what is normal, most spans first.
    pub findings: Vec<Finding>,
    /// The explanation of one counted span; none if there is a finding with an example.
    pub example: Option<SpanExample>,
    /// Similar names of services that send spans. Empty if this service has sent spans before.
    pub similar: Vec<String>,
    /// Spans of the whole tenant that were rejected on arrival, since the start of the process.
    /// Nothing is known about their services.
    pub rejected: Vec<DiscardedSpans>,
    /// How spans from a client of several tenants get their tenant; none if only the header names it.
    #[serde(default)]
    pub tenant_source: Option<TenantSource>,
    /// Nodes of the cluster whose spans are not included.
    #[serde(default)]
    pub missing: Vec<MissingNode>,
}

/// The overall result for a service's spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The tenant has not sent any spans since the start of the process.
    #[default]
    SilentTenant,
    /// No span of the service has arrived since the inspection started.
    NotArrived,
    /// Spans arrive, and at least one processor counts none of them.
    NotCounted,
    /// Some spans do not count, or count in an overflow series.
    PartlyCounted,
    /// All spans count.
    Counted,
}

/// How far an inspection is.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum InspectionProgress {
    /// It starts when an inspection of another service of the tenant has ended.
    #[default]
    Queued,
    /// It records spans.
    Recording,
    /// It records no further spans, and waits for the other sides of their calls.
    Pairing,
    /// The result is final.
    Done,
}

/// The outcome of a service's spans for one processor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InspectedProcessor {
    /// The name of a processor that makes series, such as `span-metrics`.
    pub processor: String,
    /// Whether the tenant has enabled it.
    pub is_on: bool,
    /// Spans that it counted.
    pub counted: u64,
    /// The approximate number of those spans that a limit sent to an overflow series.
    pub overflowed: u64,
    /// Spans that wait for the other side of their call.
    pub waiting: u64,
}

/// One reason for which spans are missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// The processor, or `all` if the spans reached none.
    pub processor: String,
    /// The reason as in metrics, or `series_limit` for spans that count in an overflow series.
    pub reason: String,
    /// The number of spans.
    pub spans: u64,
    /// Whether something is wrong. Spans of some kinds, for example, are never part of a call.
    pub is_problem: bool,
    /// The reason in words.
    pub what: String,
    /// Advice; empty if nothing is wrong.
    pub advice: String,
    /// The settings that cause it.
    pub settings: Vec<EffectiveSetting>,
    /// One of the spans, explained; none if none was kept.
    pub example: Option<SpanExample>,
}

/// A recent span and the rules that were applied to it, as `spanmillctl trace-span` explains
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SpanExample {
    /// The name of the span.
    pub name: String,
    /// Its kind, such as `SPAN_KIND_SERVER`.
    pub kind: String,
    /// In hexadecimal.
    pub trace_id: String,
    /// In hexadecimal.
    pub span_id: String,
    /// Its time of arrival, in milliseconds since the Unix epoch.
    pub arrived_ms: i64,
    /// The rules, in the order in which they were applied.
    pub rules: Vec<AppliedRule>,
    /// The series that it changed, as Prometheus writes them.
    pub series: Vec<String>,
}

/// A rule that was applied to a span.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppliedRule {
    /// The setting, or the part of the span that it checks.
    pub rule: String,
    /// The result for this span.
    pub finding: String,
}
