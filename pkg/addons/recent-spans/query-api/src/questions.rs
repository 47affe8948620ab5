//! The questions about spans that nodes ask each other, and how their partial answers are merged.

pub(super) mod tags;

use query_syntax::ast::Attribute;
use serde::{Deserialize, Serialize};
use span_store::{QueryError as ReadError, QueryOutcome, QueryRunner, QueryScope};
use traceql::limits::MalformedPart;
use traceql::{
    Options, Part, Plan, SearchLimits, SearchPart, SearchPlan, SummaryPart, SummaryPlan, TimeRange,
};

use self::tags::{TagNamesQuestion, TagValuesQuestion};
use super::error::QueryError;

/// The largest number of values in a response, which then has about 70 MB of JSON.
const MAX_RESULT_VALUES: usize = 2_000_000;

/// The result of reading the spans of a tenant on this node.
type Read<Part> = Result<QueryOutcome<Part>, ReadError>;

/// A question about spans. Its partial answers can be merged in any order.
pub trait Question: Clone + Send + 'static {
    /// The question, prepared for threads.
    type Plan: Send + Sync + 'static;
    /// The answer from some of the spans.
    type Part: Send + 'static;

    /// Prepares the question.
    fn plan(&self) -> Result<Self::Plan, QueryError>;

    /// Returns the earliest and the latest start of a span that matters, in nanoseconds since 1970.
    fn bounds(&self) -> (u64, u64);

    /// Returns whether the answer leaves out object storage, which the caller searches itself.
    fn is_disk_only(&self) -> bool {
        false
    }

    /// Returns an empty part.
    fn empty(plan: &Self::Plan) -> Self::Part;

    /// Answers the question from the spans of a tenant on this node.
    fn read(plan: &Self::Plan, runner: &QueryRunner, scope: &QueryScope) -> Read<Self::Part>;

    /// Adds another part.
    fn merge(part: &mut Self::Part, other: Self::Part) -> Result<(), QueryError>;

    /// Encodes a part for another node.
    fn encode(part: &Self::Part) -> Vec<u8>;

    /// Decodes the part of another node.
    fn decode(bytes: &[u8]) -> Result<Self::Part, MalformedPart>;

    /// Returns the question for another node.
    fn into_any(self) -> AnyQuestion;
}

/// Any question, as nodes send it to each other.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the type of each variant is documented")]
pub enum AnyQuestion {
    Metrics(MetricsQuestion),
    Search(SearchQuestion),
    Summary(SummaryQuestion),
    Trace(TraceQuestion),
    TagNames(TagNamesQuestion),
    TagValues(TagValuesQuestion),
}

/// A time range, in nanoseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(
    missing_docs,
    reason = "the names of the fields have their meaning and unit"
)]
pub enum Times {
    /// Intervals that are aligned to multiples of the step.
    Graph {
        start_ns: u64,
        end_ns: u64,
        step_ns: u64,
    },
    /// Aligned intervals, of which only spans after the start and until the end count.
    Clipped {
        start_ns: u64,
        end_ns: u64,
        step_ns: u64,
    },
    /// One interval.
    Instant { start_ns: u64, end_ns: u64 },
}

/// Asks for values over time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MetricsQuestion {
    /// The query in TraceQL.
    pub query: String,
    /// The time range.
    pub times: Times,
    /// The largest number of exemplars.
    pub exemplars: usize,
    /// 0 means no limit.
    pub max_series: usize,
}

/// Asks for traces with matching spans.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SearchQuestion {
    /// The query in TraceQL.
    pub query: String,
    /// The time range.
    pub times: Times,
    /// The largest number of traces.
    pub traces: usize,
    /// The largest number of spans for each trace.
    pub spans: usize,
}

/// Asks for the number of spans and their durations by attributes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SummaryQuestion {
    /// The query in TraceQL.
    pub query: String,
    /// The attributes that form the groups.
    pub by: Vec<String>,
    /// The time range.
    pub times: Times,
}

/// Asks for all spans of a trace.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TraceQuestion {
    /// The trace id.
    pub id: [u8; 16],
    /// See [`Question::is_disk_only`].
    #[serde(default)]
    pub is_disk_only: bool,
    /// The time range.
    pub times: Times,
}

impl Times {
    /// Everything that is kept.
    pub const ALL: Self = Self::Instant {
        start_ns: 0,
        end_ns: u64::MAX,
    };

    /// Returns the start and the end of the request, in nanoseconds since 1970.
    pub(super) fn period(self) -> (u64, u64) {
        match self {
            Self::Graph {
                start_ns, end_ns, ..
            }
            | Self::Clipped {
                start_ns, end_ns, ..
            }
            | Self::Instant { start_ns, end_ns } => (start_ns, end_ns),
        }
    }

    /// Leaves out the time before the oldest stored span, which would look like a time without traffic. A range
    /// without any complete step stays as it is.
    pub(super) fn not_before(mut self, oldest_ns: u64) -> Self {
        let (start_ns, end_ns, first_ns) = match &mut self {
            Self::Graph {
                start_ns,
                end_ns,
                step_ns,
            } => {
                // The first sample counts the step before the start.
                let border_ns = oldest_ns
                    .checked_next_multiple_of(*step_ns)
                    .unwrap_or(u64::MAX);
                (start_ns, *end_ns, border_ns.saturating_add(*step_ns))
            }
            Self::Clipped {
                start_ns, end_ns, ..
            }
            | Self::Instant { start_ns, end_ns } => (start_ns, *end_ns, oldest_ns),
        };
        if first_ns < end_ns {
            *start_ns = first_ns.max(*start_ns);
        }
        self
    }

    fn range(self) -> Result<TimeRange, QueryError> {
        let range = match self {
            Self::Graph {
                start_ns,
                end_ns,
                step_ns,
            } => TimeRange::graph(start_ns, end_ns, step_ns),
            Self::Clipped {
                start_ns,
                end_ns,
                step_ns,
            } => TimeRange::clipped(start_ns, end_ns, step_ns),
            Self::Instant { start_ns, end_ns } => TimeRange::instant(start_ns, end_ns),
        };
        Ok(range?)
    }

    /// Returns the first and the last start of a span that matters.
    pub(super) fn bounds(self) -> (u64, u64) {
        match self.range() {
            Ok(range) => (range.after_ns().saturating_add(1), range.until_ns()),
            Err(_) => (0, 0),
        }
    }
}

impl Question for MetricsQuestion {
    type Plan = Plan;
    type Part = Part;

    fn plan(&self) -> Result<Plan, QueryError> {
        let query = query_syntax::parse(&self.query)?;
        let options = Options {
            exemplars: self.exemplars,
            max_series: self.max_series,
            max_result_values: MAX_RESULT_VALUES,
            ..Options::default()
        };
        Ok(Plan::new(&query, self.times.range()?, options)?)
    }

    fn bounds(&self) -> (u64, u64) {
        self.times.bounds()
    }

    fn empty(plan: &Plan) -> Part {
        plan.start()
    }

    fn read(plan: &Plan, runner: &QueryRunner, scope: &QueryScope) -> Read<Part> {
        runner.run(plan, scope)
    }

    fn merge(part: &mut Part, other: Part) -> Result<(), QueryError> {
        Ok(part.merge(other)?)
    }

    fn encode(part: &Part) -> Vec<u8> {
        part.encode()
    }

    fn decode(bytes: &[u8]) -> Result<Part, MalformedPart> {
        Part::decode(bytes)
    }

    fn into_any(self) -> AnyQuestion {
        AnyQuestion::Metrics(self)
    }
}

impl Question for SearchQuestion {
    type Plan = SearchPlan;
    type Part = SearchPart;

    fn plan(&self) -> Result<SearchPlan, QueryError> {
        let query = query_syntax::parse(&self.query)?;
        let limits = SearchLimits {
            traces: self.traces,
            spans: self.spans,
        };
        let range = self.times.range()?;
        Ok(SearchPlan::new(&query, range, limits)?)
    }

    fn bounds(&self) -> (u64, u64) {
        self.times.bounds()
    }

    fn empty(plan: &SearchPlan) -> SearchPart {
        plan.start()
    }

    fn read(plan: &SearchPlan, runner: &QueryRunner, scope: &QueryScope) -> Read<SearchPart> {
        runner.run(plan, scope)
    }

    fn merge(part: &mut SearchPart, other: SearchPart) -> Result<(), QueryError> {
        Ok(part.merge(other)?)
    }

    fn encode(part: &SearchPart) -> Vec<u8> {
        part.encode()
    }

    fn decode(bytes: &[u8]) -> Result<SearchPart, MalformedPart> {
        SearchPart::decode(bytes)
    }

    fn into_any(self) -> AnyQuestion {
        AnyQuestion::Search(self)
    }
}

impl Question for SummaryQuestion {
    type Plan = SummaryPlan;
    type Part = SummaryPart;

    fn plan(&self) -> Result<SummaryPlan, QueryError> {
        let query = query_syntax::parse(&self.query)?;
        let by = self.by.iter().map(|text| Attribute::parse(text));
        let by = by.collect::<Result<Vec<_>, _>>()?;
        let range = self.times.range()?;
        Ok(SummaryPlan::new(&query, &by, range, Options::default())?)
    }

    fn bounds(&self) -> (u64, u64) {
        self.times.bounds()
    }

    fn empty(plan: &SummaryPlan) -> SummaryPart {
        plan.start()
    }

    fn read(plan: &SummaryPlan, runner: &QueryRunner, scope: &QueryScope) -> Read<SummaryPart> {
        runner.run(plan, scope)
    }

    fn merge(part: &mut SummaryPart, other: SummaryPart) -> Result<(), QueryError> {
        Ok(part.merge(other)?)
    }

    fn encode(part: &SummaryPart) -> Vec<u8> {
        part.encode()
    }

    fn decode(bytes: &[u8]) -> Result<SummaryPart, MalformedPart> {
        SummaryPart::decode(bytes)
    }

    fn into_any(self) -> AnyQuestion {
        AnyQuestion::Summary(self)
    }
}

/// The answer is an encoded OTLP `TracesData`. Such messages are merged by joining their bytes.
impl Question for TraceQuestion {
    type Plan = [u8; 16];
    type Part = Vec<u8>;

    fn plan(&self) -> Result<[u8; 16], QueryError> {
        Ok(self.id)
    }

    fn bounds(&self) -> (u64, u64) {
        self.times.period()
    }

    fn is_disk_only(&self) -> bool {
        self.is_disk_only
    }

    fn empty(_: &[u8; 16]) -> Vec<u8> {
        Vec::new()
    }

    fn read(id: &[u8; 16], runner: &QueryRunner, scope: &QueryScope) -> Read<Vec<u8>> {
        runner.find_trace(id, scope)
    }

    fn merge(part: &mut Vec<u8>, other: Vec<u8>) -> Result<(), QueryError> {
        if part.is_empty() {
            *part = other;
        } else if !other.is_empty() {
            scheduler::reserve(part.len() + other.len())?;
            part.reserve_exact(other.len());
            part.extend(other);
        }
        Ok(())
    }

    fn encode(part: &Vec<u8>) -> Vec<u8> {
        // The answer of a stopped job is discarded.
        scheduler::reserve(part.len()).map_or(Vec::new(), |()| part.clone())
    }

    fn decode(bytes: &[u8]) -> Result<Vec<u8>, MalformedPart> {
        Ok(bytes.to_vec())
    }

    fn into_any(self) -> AnyQuestion {
        AnyQuestion::Trace(self)
    }
}
