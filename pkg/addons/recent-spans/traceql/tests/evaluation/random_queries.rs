use query_syntax::ast::{Body, Function, MetricsExpr, MetricsQuery, Query};
use spanmill_traceql::{Options, Part, Plan, TimeRange};

use crate::generate::{BASE, Random, SECOND};
use crate::reference::{self, Series};
use crate::spans::{Span, columns};

/// The number of generated sets of spans.
const ROUNDS: u64 = 60;

/// Evaluates a query over several batches, and merges their parts in a random order.
fn evaluate(query: &MetricsQuery, range: TimeRange, spans: &[Span], random: &mut Random) -> Series {
    let body = Body::Metrics(MetricsExpr::Query(query.clone()));
    let plan = Plan::new(
        &Query {
            body,
            hints: Vec::new(),
        },
        range,
        Options::default(),
    )
    .unwrap();
    let mut batches: Vec<Vec<Span>> = vec![Vec::new(); 1 + random.below(4)];
    for span in spans {
        let batch = if plan.projection().needs_whole_traces {
            span.trace_id as usize % batches.len()
        } else {
            random.below(batches.len())
        };
        batches[batch].push(span.clone());
    }
    let mut parts: Vec<Part> = batches
        .iter()
        .map(|batch| {
            let mut part = plan.start();
            part.add(&plan, &columns(batch)).unwrap();
            part
        })
        .collect();
    while parts.len() > 1 {
        let other = parts.swap_remove(random.below(parts.len()));
        let other = Part::decode(&other.encode()).unwrap();
        let index = random.below(parts.len());
        parts[index].merge(other).unwrap();
    }
    let result = parts.remove(0).finish(&plan).unwrap();
    let series = result.series.into_iter().map(|series| {
        let labels: Vec<String> = series
            .labels
            .iter()
            .map(|label| format!("{}={:?}", label.key, label.value))
            .collect();
        let mut values = vec![None; range.intervals()];
        for sample in series.samples {
            let interval = (0..range.intervals())
                .find(|interval| range.timestamp_ms(*interval) == sample.timestamp_ms);
            values[interval.unwrap()] = Some(sample.value);
        }
        (labels.join(","), values)
    });
    series.collect()
}

fn is_close(left: &Series, right: &Series, tolerance: f64) -> bool {
    let is_close = |left: &Option<f64>, right: &Option<f64>| match (left, right) {
        (Some(left), Some(right)) => {
            left == right || (left - right).abs() <= tolerance * right.abs() + 1e-12
        }
        (left, right) => left == right,
    };
    left.len() == right.len()
        && left
            .iter()
            .zip(right)
            .all(|((left_labels, left), (right_labels, right))| {
                left_labels == right_labels
                    && left
                        .iter()
                        .zip(right)
                        .all(|(left, right)| is_close(left, right))
            })
}

#[test]
fn forall_queries_the_result_equals_that_of_the_slow_evaluator() {
    for seed in 0..ROUNDS {
        let mut random = Random(seed);
        let spans = random.spans();
        let range = match random.below(3) {
            0 => TimeRange::instant(BASE - 60 * SECOND, BASE + 60 * SECOND).unwrap(),
            _ => TimeRange::graph(BASE - 60 * SECOND, BASE + 60 * SECOND, 20 * SECOND).unwrap(),
        };
        for _ in 0..5 {
            let query = random.query();
            let expected = reference::evaluate(&query, &range, &spans);
            let tolerance = match query.function {
                Function::QuantileOverTime(..) => {
                    spanmill_traceql::metrics::buckets::QUANTILE_RELATIVE_ERROR
                }
                _ => 1e-9,
            };

            let result = evaluate(&query, range, &spans, &mut random);

            if !is_close(&result, &expected, tolerance) {
                let spans: Vec<String> = spans.iter().map(|span| format!("{span:?}")).collect();
                panic!(
                    "seed {seed}\nquery {query}\nresult {result:?}\nexpected {expected:?}\nspans {}",
                    spans.join("\n")
                );
            }
        }
    }
}
