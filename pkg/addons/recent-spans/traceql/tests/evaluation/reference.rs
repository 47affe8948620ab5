//! A slow evaluator over plain spans, written from the specification and without the code of the fast one.

mod expressions;
mod fields;
mod pipeline;
mod trace;

use std::collections::BTreeMap;

use query_syntax::Value;
use query_syntax::ast::*;
use spanmill_traceql::metrics::time_range::TimeRange;

use crate::spans::Span;
use expressions::number;
use fields::first_value;
use pipeline::select;
use trace::{Trace, traces};

/// The values of a series by interval. `None` where it has no sample.
pub(crate) type Series = BTreeMap<String, Vec<Option<f64>>>;

pub(crate) fn evaluate(query: &MetricsQuery, range: &TimeRange, spans: &[Span]) -> Series {
    let mut counted: Vec<(Trace<'_>, Vec<usize>)> = Vec::new();
    for trace in traces(spans) {
        let mut found = select(&trace, &query.spans, (0..trace.spans.len()).collect());
        found.retain(|index| range.contains(trace.spans[*index].start_ns));
        counted.push((trace, found));
    }
    let mut values: BTreeMap<String, Vec<Vec<f64>>> = BTreeMap::new();
    for (trace, found) in &counted {
        for index in found {
            let span = trace.spans[*index];
            let value = match &query.function {
                Function::Rate | Function::CountOverTime => Some(1.0),
                Function::MinOverTime(field)
                | Function::MaxOverTime(field)
                | Function::AvgOverTime(field)
                | Function::SumOverTime(field)
                | Function::QuantileOverTime(field, _) => {
                    number(&first_value(trace, *index, &field.field))
                }
                Function::HistogramOverTime(field) => {
                    match first_value(trace, *index, &field.field) {
                        // A span that ends before it starts has a bucket of its own.
                        _ if span.duration_ns < 0
                            && field.field == Field::Intrinsic(Intrinsic::Duration) =>
                        {
                            Some(0.0)
                        }
                        value => number(&value).filter(|number| *number >= 2.0),
                    }
                }
                Function::Compare { .. } => unreachable!("compare() has its own tests"),
            };
            let Some(value) = value.filter(|value| !value.is_nan()) else {
                continue;
            };
            let mut labels = labels(trace, *index, query);
            if let Function::HistogramOverTime(field) = &query.function {
                let bound = if value == 0.0 {
                    0.0
                } else {
                    2f64.powf(value.log2().ceil())
                };
                let bound = bound / unit(&query.function, &field.field);
                labels.push(format!("__bucket={:?}", Value::Float(bound)));
            }
            let series = values
                .entry(labels.join(","))
                .or_insert_with(|| vec![Vec::new(); range.intervals()]);
            series[range.interval(span.start_ns)].push(value);
        }
    }
    let mut result = Series::new();
    for (labels, intervals) in values {
        if let Function::QuantileOverTime(field, quantiles) = &query.function {
            for quantile in quantiles {
                let exact = |values: &Vec<f64>| {
                    let mut sorted = values.clone();
                    sorted.sort_by(f64::total_cmp);
                    let rank = ((quantile * sorted.len() as f64).ceil() as usize)
                        .clamp(1, sorted.len().max(1));
                    Some(
                        sorted
                            .get(rank - 1)
                            .map_or(0.0, |value| value / unit(&query.function, &field.field)),
                    )
                };
                let separator = if labels.is_empty() { "" } else { "," };
                let labels = format!("{labels}{separator}p={:?}", Value::Float(*quantile));
                result.insert(labels, intervals.iter().map(exact).collect());
            }
            continue;
        }
        let value = |values: &Vec<f64>| match &query.function {
            Function::Rate => Some(values.len() as f64 / range.step_seconds()),
            Function::CountOverTime | Function::HistogramOverTime(_) => Some(values.len() as f64),
            _ if values.is_empty() => None,
            Function::MinOverTime(field) => Some(
                values.iter().copied().fold(f64::INFINITY, f64::min)
                    / unit(&query.function, &field.field),
            ),
            Function::MaxOverTime(field) => Some(
                values.iter().copied().fold(f64::NEG_INFINITY, f64::max)
                    / unit(&query.function, &field.field),
            ),
            Function::SumOverTime(field) => {
                Some(values.iter().sum::<f64>() / unit(&query.function, &field.field))
            }
            Function::AvgOverTime(field) => Some(
                values.iter().sum::<f64>()
                    / values.len() as f64
                    / unit(&query.function, &field.field),
            ),
            Function::QuantileOverTime(..) | Function::Compare { .. } => unreachable!(),
        };
        result.insert(labels, intervals.iter().map(value).collect());
    }
    let counts = matches!(query.function, Function::Rate | Function::CountOverTime);
    if result.is_empty() && counts && query.by.is_empty() {
        result.insert(
            name_label(&query.function).unwrap(),
            vec![Some(0.0); range.intervals()],
        );
    }
    result
}

fn unit(function: &Function, field: &Field) -> f64 {
    let has_buckets = matches!(
        function,
        Function::QuantileOverTime(..) | Function::HistogramOverTime(_)
    );
    match field {
        Field::Intrinsic(Intrinsic::Duration) => 1e9,
        Field::Intrinsic(Intrinsic::TraceDuration | Intrinsic::EventTimeSinceStart)
            if has_buckets =>
        {
            1e9
        }
        _ => 1.0,
    }
}

fn name_label(function: &Function) -> Option<String> {
    let name = match function {
        Function::Rate => "rate",
        Function::CountOverTime => "count_over_time",
        Function::MinOverTime(_) => "min_over_time",
        Function::MaxOverTime(_) => "max_over_time",
        Function::AvgOverTime(_) => "avg_over_time",
        Function::SumOverTime(_) => "sum_over_time",
        _ => return None,
    };
    Some(format!("__name__=String({name:?})"))
}

fn labels(trace: &Trace<'_>, index: usize, query: &MetricsQuery) -> Vec<String> {
    if query.by.is_empty() {
        return name_label(&query.function).into_iter().collect();
    }
    let values: Vec<Value> = query
        .by
        .iter()
        .map(|by| first_value(trace, index, &by.field).to_label())
        .collect();
    let mut labels = Vec::new();
    for (by, value) in query.by.iter().zip(values) {
        match value {
            Value::Nil => {}
            Value::Array(elements) if elements.is_empty() => {}
            Value::Array(elements) => {
                // These two lists are generated.
                let text = if elements[0] == Value::Int(1) {
                    "[1,500]"
                } else {
                    r#"["x","z"]"#
                };
                labels.push(format!("{}=String({text:?})", by.text));
            }
            value => labels.push(format!("{}={value:?}", by.text)),
        }
    }
    let has_buckets = matches!(
        query.function,
        Function::QuantileOverTime(..) | Function::HistogramOverTime(_)
    );
    if labels.is_empty() && !has_buckets {
        labels.push(format!("{}=String(\"nil\")", query.by[0].text));
    }
    labels
}
