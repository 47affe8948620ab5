//! Results of queries as the page shows them.

use std::fmt::Display;

use query_syntax::Value;
use query_syntax::ast::{BinaryOperator, Expr, Field, Function, Intrinsic, MetricsExpr};
use traceql::TimeRange;
use traceql::results::{FoundSpan, ResultSet, SearchResult};
use ui::query::{Exemplar, Graph, Series, Traces, Unit};

use super::narrower_queries::of_series;

/// The label with the metric name.
const NAME_LABEL: &str = "__name__";

/// Returns a value as people read it.
pub(super) fn text_of(value: &Value) -> String {
    match value.to_label() {
        Value::String(text) => text.to_string(),
        other => Expr::Literal(other).to_string(),
    }
}

/// Returns the unit of a metric.
fn unit(expression: &MetricsExpr) -> Unit {
    match expression {
        MetricsExpr::Number(_) => Unit::Number,
        MetricsExpr::Top { series, .. } => unit(series),
        MetricsExpr::Binary {
            operator,
            left,
            right,
        } => match (operator, unit(left), unit(right)) {
            (BinaryOperator::Divide, left, right) if left == right => Unit::Number,
            (_, left, right) if left == right => left,
            (_, left, Unit::Number) => left,
            (BinaryOperator::Multiply, Unit::Number, right) => right,
            _ => Unit::Number,
        },
        MetricsExpr::Query(query) => match &query.function {
            Function::Rate => Unit::PerSecond,
            Function::MinOverTime(field)
            | Function::MaxOverTime(field)
            | Function::AvgOverTime(field)
            | Function::SumOverTime(field)
            | Function::QuantileOverTime(field, _) => match field.field {
                Field::Intrinsic(
                    Intrinsic::Duration | Intrinsic::TraceDuration | Intrinsic::EventTimeSinceStart,
                ) => Unit::Seconds,
                _ => Unit::Number,
            },
            Function::CountOverTime | Function::HistogramOverTime(_) | Function::Compare { .. } => {
                Unit::Number
            }
        },
    }
}

/// Returns the chart of a result.
pub(super) fn graph(expression: &MetricsExpr, result: &ResultSet, range: &TimeRange) -> Graph {
    let time = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let series = result.series.iter().map(|series| Series {
        labels: series
            .labels
            .iter()
            .filter(|label| *label.key != *NAME_LABEL)
            .map(|label| (label.key.to_string(), text_of(&label.value)))
            .collect(),
        samples: series
            .samples
            .iter()
            .map(|sample| (time(sample.timestamp_ms), sample.value))
            .collect(),
        exemplars: series
            .exemplars
            .iter()
            .filter_map(|exemplar| {
                let id = exemplar
                    .labels
                    .iter()
                    .find(|label| *label.key == *"trace:id")?;
                Some(Exemplar {
                    trace_id: text_of(&id.value),
                    time_ms: time(exemplar.timestamp_ms),
                    value: exemplar.value,
                })
            })
            .collect(),
        query: of_series(expression, &series.labels),
    });
    let last = range.intervals().saturating_sub(1);
    Graph {
        series: series.collect(),
        period_ms: (time(range.timestamp_ms(0)), time(range.timestamp_ms(last))),
        step_ms: (range.step_seconds() * 1e3) as i64,
        unit: unit(expression),
    }
}

/// The result of a search with the fields that the page needs.
pub(super) struct FoundTraces(pub(super) SearchResult);

impl FoundTraces {
    /// Returns the query for a search: it also returns name, service and status of each span.
    pub(super) fn query(spans: &impl Display) -> String {
        format!("{spans} | select(name, status, resource.service.name)")
    }

    /// Returns the traces for the page. `limit` is the number of traces that the search could return.
    pub(super) fn for_page(self, limit: usize) -> Traces {
        let traces = self.0.traces.iter().map(|trace| ui::query::FoundTrace {
            id: format!("{:032x}", u128::from_be_bytes(trace.trace_id)),
            service: trace.root_service.to_string(),
            name: trace.root_name.to_string(),
            start_ms: i64::try_from(trace.start_ns / 1_000_000).unwrap_or(i64::MAX),
            seconds: trace.duration_ns as f64 / 1e9,
            spans: trace.services.iter().map(|service| service.spans).sum(),
            errors: trace.services.iter().map(|service| service.errors).sum(),
            matched: trace.span_sets.iter().map(|set| set.matched as u64).sum(),
            matches: trace
                .span_sets
                .iter()
                .flat_map(|set| &set.spans)
                .map(found_span)
                .collect(),
        });
        Traces {
            is_limited: self.0.traces.len() >= limit,
            traces: traces.collect(),
        }
    }
}

fn found_span(span: &FoundSpan) -> ui::query::FoundSpan {
    let mut found = ui::query::FoundSpan {
        id: format!("{:016x}", span.span_id),
        name: span.name.as_deref().unwrap_or_default().to_owned(),
        seconds: span.duration_ns as f64 / 1e9,
        ..ui::query::FoundSpan::default()
    };
    for label in &span.attributes {
        let text = text_of(&label.value);
        match &*label.key {
            "service.name" => found.service = text,
            "status" => found.is_error = text == "error",
            key => found.attributes.push((key.to_owned(), text)),
        }
    }
    found
}
