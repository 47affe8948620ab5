//! A few spans whose results are worked out by hand.

use query_syntax::parse;
use query_syntax::value::{Kind, Status, Value};
use spanmill_traceql::{EvaluationError, Options, Part, Plan, ResultSet, TimeRange};

use crate::spans::{Event, Span, columns, text};

pub(crate) const SECOND: u64 = 1_000_000_000;

/// A whole minute. Spans start some seconds after it.
pub(crate) const START: u64 = 1_700_000_040 * SECOND;

/// Returns a span that starts some seconds after [`START`] and takes some milliseconds.
pub(crate) fn span(
    trace: u128,
    id: u64,
    parent: u64,
    name: &str,
    second: u64,
    duration_ms: i64,
) -> Span {
    Span {
        trace_id: trace,
        span_id: id,
        parent_id: parent,
        name: name.to_owned(),
        kind: if parent == 0 {
            Kind::Server
        } else {
            Kind::Client
        },
        status: Status::Unset,
        status_message: String::new(),
        start_ns: START + second * SECOND,
        duration_ns: duration_ms * 1_000_000,
        attributes: Vec::new(),
        resource: vec![("service.name".to_owned(), text("shop"))],
        library: (String::new(), String::new(), Vec::new()),
        events: Vec::new(),
        links: Vec::new(),
    }
}

impl Span {
    pub(crate) fn with(mut self, key: &str, value: Value) -> Self {
        self.attributes.push((key.to_owned(), value));
        self
    }

    pub(crate) fn with_event(mut self, name: &str, key: &str, value: Value) -> Self {
        let attributes = vec![(key.to_owned(), value)];
        self.events.push(Event {
            name: name.to_owned(),
            since_start_ns: 5,
            attributes,
        });
        self
    }

    pub(crate) fn failed(mut self) -> Self {
        self.status = Status::Error;
        self
    }
}

/// Returns two minutes, in intervals of one.
pub(crate) fn minutes() -> TimeRange {
    TimeRange::graph(START + 60 * SECOND, START + 120 * SECOND, 60 * SECOND).unwrap()
}

pub(crate) fn instant() -> TimeRange {
    TimeRange::instant(START, START + 120 * SECOND).unwrap()
}

pub(crate) fn evaluate(
    query: &str,
    range: TimeRange,
    options: Options,
    spans: &[Span],
) -> Result<ResultSet, EvaluationError> {
    let plan = Plan::new(&parse(query).unwrap(), range, options)?;
    let mut part = plan.start();
    part.add(&plan, &columns(spans))?;
    Part::decode(&part.encode()).unwrap().finish(&plan)
}

/// Returns each series as its labels and values, as in `name="A" 1 2`.
pub(crate) fn lines(result: &ResultSet) -> Vec<String> {
    let lines = result.series.iter().map(|series| {
        let value = |value: &Value| match value {
            Value::String(text) => format!("{text:?}"),
            Value::Int(number) => number.to_string(),
            Value::Float(number) => format!("{number:?}"),
            Value::Bool(value) => value.to_string(),
            other => panic!("{other:?} is no label"),
        };
        let labels: Vec<String> = series
            .labels
            .iter()
            .map(|label| format!("{}={}", label.key, value(&label.value)))
            .collect();
        let values: Vec<String> = series
            .samples
            .iter()
            .map(|sample| sample.value.to_string())
            .collect();
        format!("{} {}", labels.join(","), values.join(" "))
    });
    lines.collect()
}
