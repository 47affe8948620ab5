//! Results of queries: series with samples and exemplars, and found traces.

use std::sync::Arc;

use query_syntax::Value;

pub(crate) mod codec;
pub(crate) mod finish;
pub(crate) mod second_stage;

/// The result of a metrics query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResultSet {
    /// The series, ordered by the number of labels, then by their keys and values.
    pub series: Vec<Series>,
    /// The reason why series are missing. Those that are present are complete.
    pub missing_series: Option<String>,
}

/// A series.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Series {
    /// The labels, in the order of the query.
    pub labels: Vec<Label>,
    /// The samples, in ascending order of time. An instant query has exactly one.
    pub samples: Vec<Sample>,
    /// Spans that the values come from.
    pub exemplars: Vec<Exemplar>,
}

/// A label of a series or an exemplar.
#[derive(Clone, Debug, PartialEq)]
pub struct Label {
    /// The attribute, as written in the query.
    pub key: Arc<str>,
    /// A string, an integer, a float or a boolean.
    pub value: Value,
}

/// A value at a time.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    /// The end of the interval, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// The value.
    pub value: f64,
}

/// A span that contributed to a series.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar {
    /// `trace:id` with 32 digits, and the attributes of the query.
    pub labels: Vec<Label>,
    /// The start of the span, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// The value of the span, or for counts the value of the interval.
    pub value: f64,
}

/// The result of a search, newest traces first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SearchResult {
    /// The traces.
    pub traces: Vec<FoundTrace>,
}

/// A trace with matching spans.
#[derive(Clone, Debug, PartialEq)]
pub struct FoundTrace {
    /// The trace id.
    pub trace_id: [u8; 16],
    /// The service of the root span. Empty if there is none.
    pub root_service: Arc<str>,
    /// The name of the root span. Empty if there is none.
    pub root_name: Arc<str>,
    /// The start of the first span, in nanoseconds since 1970.
    pub start_ns: u64,
    /// The time from the start of the first span to the end of the last one, in nanoseconds.
    pub duration_ns: u64,
    /// The matching spans: one set, or one for each group after `by()`.
    pub span_sets: Vec<SpanSet>,
    /// The number of spans and errors of each service, in ascending order of their names.
    pub services: Vec<ServiceStats>,
}

/// Matching spans of a trace.
#[derive(Clone, Debug, PartialEq)]
pub struct SpanSet {
    /// The first spans, up to the limit.
    pub spans: Vec<FoundSpan>,
    /// The number of all matching spans.
    pub matched: usize,
    /// The values of `by()`.
    pub attributes: Vec<Label>,
}

/// A matching span.
#[derive(Clone, Debug, PartialEq)]
pub struct FoundSpan {
    /// The span id.
    pub span_id: u64,
    /// The name, if the query reads it.
    pub name: Option<Arc<str>>,
    /// The start, in nanoseconds since 1970.
    pub start_ns: u64,
    /// The duration, in nanoseconds.
    pub duration_ns: u64,
    /// The other fields that the query reads, without their scope.
    pub attributes: Vec<Label>,
}

/// The spans of a service in a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceStats {
    /// The name of the service.
    pub name: Arc<str>,
    /// The number of spans.
    pub spans: u64,
    /// The number of spans with the status `error`.
    pub errors: u64,
}

impl Label {
    pub(crate) fn new(key: impl Into<Arc<str>>, value: Value) -> Self {
        let key = key.into();
        Self { key, value }
    }
}
