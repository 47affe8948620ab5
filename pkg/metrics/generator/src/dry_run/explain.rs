//! Explains how single spans are handled: which series they change, or why they are discarded.
//!
//! The spans pass through the real processors and a real registry, one after the other, in a
//! sandbox that sends nothing. `spanmillctl trace-span` and the page `/missing` show the result.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TenantId;
use otlp::WireError;
use overrides::TenantConfig;
use serde::Serialize;

mod changed_series;
mod find_example;
mod request_explainer;
mod sandbox;
mod spelling_hints;

pub(crate) use self::find_example::find_example;
pub use self::request_explainer::explain;
pub use processors::rule::Rule;

/// The spans to explain, with the tenant and settings that apply to them.
#[derive(Clone, Debug)]
pub struct ExplainRequest<'a> {
    /// The tenant that the spans belong to.
    pub tenant: TenantId,
    /// The tenant's settings.
    pub config: Arc<TenantConfig>,
    /// The instance id of the generator that writes the series.
    pub instance_label: Arc<str>,
    /// An OTLP request in protobuf.
    pub request: &'a [u8],
    /// The arrival time of all spans, in nanoseconds since the Unix epoch. With `None` each span
    /// arrives at its end time.
    pub now_unix_nanos: Option<u64>,
    /// Whether the service graph already knows which services use one span id for both sides of a
    /// call. A real tenant learns that from the first calls of a service.
    pub knows_shared_ids: bool,
}

/// Why a request cannot be explained.
#[derive(Debug, thiserror::Error)]
pub enum ExplainError {
    /// The bytes are not a valid OTLP request. The distributor would reject all of it.
    #[error("not a valid OTLP trace request: all of it is rejected (malformed)")]
    Malformed(#[from] WireError),
    /// The generator rejects the whole request.
    #[error("the whole request is rejected")]
    Rejected(#[from] model::PushError),
}

/// The explanation of each span of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// The spans in the order of the request.
    pub spans: Vec<ExplainedSpan>,
}

/// The explanation of one span.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ExplainedSpan {
    /// The position of the span in the request, from 1.
    pub number: usize,
    /// The name of the span. If the span cannot be parsed, this and the next fields are empty.
    pub name: String,
    /// `service.name` of its resource.
    pub service: String,
    /// The span kind, as in the label `span_kind`.
    pub kind: String,
    /// The trace id in hexadecimal.
    pub trace_id: String,
    /// The span id in hexadecimal.
    pub span_id: String,
    /// The arrival time, in nanoseconds since the Unix epoch.
    pub now_unix_nanos: u64,
    /// The results of the checks before any processor, in order.
    pub rules: Vec<Rule>,
    /// Why the span reaches no processor; `None` if it reaches them.
    pub refused: Option<Rejection>,
    /// The series that the resource changes although the span reaches no processor: that of its
    /// host.
    pub series: Vec<ChangedSeries>,
    /// The results of the processors; empty if the span reaches none.
    pub processors: Vec<ExplainedProcessor>,
}

/// The rejection of a span before any processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Rejection {
    /// `distributor` or `generator`.
    pub by: &'static str,
    /// The label `reason` in the metric of rejected spans.
    pub reason: &'static str,
}

/// The result of one processor for a span.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ExplainedProcessor {
    /// The name of the processor, as in the label `processor`.
    pub processor: &'static str,
    /// The results of its rules, in order.
    pub rules: Vec<Rule>,
    /// Whether the processor counts the span.
    pub verdict: Verdict,
    /// Whether the span first waits for the tenant's `wait`, because the request has no span
    /// for the other side of the call.
    pub waits: bool,
    /// The positions of the spans with which it makes an edge.
    pub with: Vec<usize>,
    /// The series that the span changes.
    pub series: Vec<ChangedSeries>,
}

/// Whether a processor counts a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The span is counted.
    Counted,
    /// The span is discarded, for this `reason`.
    Discarded(&'static str),
    /// The processor is disabled for the tenant.
    Off,
}

/// A series that a span changes. A histogram counts as one series.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ChangedSeries {
    /// The name of the metric.
    pub metric: String,
    /// `counter`, `gauge`, `histogram`, `native histogram`, or both histograms.
    pub kind: &'static str,
    /// The labels, with external ones.
    pub labels: BTreeMap<String, String>,
    /// The series as each destination with `write_relabel_configs` receives it.
    pub relabelled: Vec<RelabelledSeries>,
}

/// A series after the `write_relabel_configs` of a destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct RelabelledSeries {
    /// The name of the destination, or its position in the list from 1.
    pub destination: String,
    /// The labels, with the metric as `__name__`; `None` if the series is dropped.
    pub labels: Option<BTreeMap<String, String>>,
}
