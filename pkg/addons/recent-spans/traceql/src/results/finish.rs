//! Turns merged cells into series, and calculates with them.

use std::collections::BTreeMap;

use query_syntax::Value;
use query_syntax::ast::{Function, MetricsExpr};

use crate::limits::{EvaluationError, check_size};
use crate::memory;
use crate::metrics::buckets::{
    doubling_bound, doubling_of_fine_bucket, fine_bucket, quantile_rank,
};
use crate::metrics::cells::{Cells, Sum, sorted_buckets};
use crate::metrics::comparison::Comparison;
use crate::metrics::exemplars::Candidate;
use crate::metrics::grouping::nil_label;
use crate::metrics::plan::{Part, Plan, QueryPart, QueryPlan};
use crate::metrics::time_range::TimeRange;
use crate::results::second_stage::{Operand, compare_values, sort_by_labels};
use crate::results::{Exemplar, Label, ResultSet, Sample, Series};

/// The number of values that take about as much space in a response as the labels of a series.
const VALUES_PER_SERIES: usize = 10;

/// A series while results are calculated.
#[derive(Clone, Debug, Default)]
pub(crate) struct Line {
    pub(crate) labels: Vec<Label>,
    /// The value of each interval. NaN if there is none.
    pub(crate) values: Vec<f64>,
    pub(crate) exemplars: Vec<Exemplar>,
}

/// The form of quantiles and averages in the result.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Final,
    Intermediate,
}

/// Builds the series of one query.
struct Builder<'a> {
    plan: &'a Plan,
    query: &'a QueryPlan,
    form: Form,
    is_in_seconds: bool,
}

/// The series of one query.
type Built = Result<Vec<Line>, EvaluationError>;

impl Part {
    /// Returns the result of the query.
    pub fn finish(self, plan: &Plan) -> Result<ResultSet, EvaluationError> {
        match evaluate(&plan.expression, &mut self.lines(plan, Form::Final))? {
            Operand::Series(lines) => result(lines, plan),
            Operand::Number(_) => result(Vec::new(), plan),
        }
    }

    /// Returns the series as Tempo's generator sends them to a querier: without `topk`, with counts by
    /// bucket instead of quantiles, and averages with a second series of their weights.
    pub fn finish_intermediate(self, plan: &Plan) -> Result<ResultSet, EvaluationError> {
        let mut lines = Vec::new();
        for of_query in self.lines(plan, Form::Intermediate) {
            lines.extend(of_query?);
        }
        result(lines, plan)
    }

    /// Returns the series of each query in turn.
    fn lines(self, plan: &Plan, form: Form) -> impl Iterator<Item = Built> {
        let queries = plan.queries.iter().zip(self.queries);
        queries
            .map(move |(query, part)| Builder::new(plan, query, form).build(part, self.has_spans))
    }
}

/// Calculates an expression. `queries` has the series of its queries, in the order of the text.
fn evaluate(
    expression: &MetricsExpr,
    queries: &mut impl Iterator<Item = Built>,
) -> Result<Operand, EvaluationError> {
    Ok(match expression {
        MetricsExpr::Query(_) => Operand::Series(queries.next().transpose()?.unwrap_or_default()),
        MetricsExpr::Number(number) => Operand::Number(*number),
        MetricsExpr::Binary {
            operator,
            left,
            right,
        } => evaluate(left, queries)?.combine(*operator, evaluate(right, queries)?)?,
        MetricsExpr::Top {
            series,
            count,
            is_bottom,
        } => evaluate(series, queries)?.top(*count, *is_bottom)?,
    })
}

fn result(mut lines: Vec<Line>, plan: &Plan) -> Result<ResultSet, EvaluationError> {
    // Sorting comes before the limit, so that the order of spans and parts does not decide which series remain.
    sort_by_labels(&mut lines)?;
    let limit = plan.options.max_series;
    let missing_series = (limit > 0 && lines.len() > limit).then(|| {
        let message = format!(
            "the result has {} series, and {limit} of them are returned",
            lines.len()
        );
        lines.truncate(limit);
        message
    });
    let values = lines.iter().flat_map(|line| &line.values);
    let size = values.filter(|value| !value.is_nan()).count() + lines.len() * VALUES_PER_SERIES;
    check_size(size, plan.options.max_result_values)?;
    let series = lines.into_iter().map(|line| line.into_series(&plan.range));
    Ok(ResultSet {
        series: memory::collect(series)?,
        missing_series,
    })
}

impl Line {
    fn new(labels: Vec<Label>, values: Vec<f64>) -> Self {
        Self {
            labels,
            values,
            exemplars: Vec::new(),
        }
    }

    fn into_series(self, range: &TimeRange) -> Series {
        let samples = self
            .values
            .iter()
            .enumerate()
            .filter(|(_, value)| !value.is_nan());
        let samples = samples.map(|(interval, value)| Sample {
            timestamp_ms: range.timestamp_ms(interval),
            value: *value,
        });
        // A filtered iterator has no exact length, so `collect` could allocate up to twice the memory.
        let mut collected = Vec::with_capacity(samples.clone().count());
        collected.extend(samples);
        Series {
            labels: self.labels,
            samples: collected,
            exemplars: self.exemplars,
        }
    }
}

impl<'a> Builder<'a> {
    fn new(plan: &'a Plan, query: &'a QueryPlan, form: Form) -> Self {
        Self {
            plan,
            query,
            form,
            is_in_seconds: query.function.is_in_seconds(),
        }
    }

    fn build(&self, part: QueryPart, has_spans: bool) -> Built {
        let part = match (part, &self.query.comparison) {
            (QueryPart::Series(part), _) => part,
            (QueryPart::Comparison(part), Some(comparison)) => {
                return compare_lines(&part, comparison.top);
            }
            (QueryPart::Comparison(_), _) => return Err(EvaluationError::DifferentQueries),
        };
        let intervals = self.plan.range.intervals();
        let counts_spans = matches!(
            self.query.function,
            Function::Rate | Function::CountOverTime
        );
        if part.groups.len() == 0 && counts_spans && self.query.by.is_empty() && has_spans {
            return Ok(vec![Line::new(self.labels(&[]), vec![0.0; intervals])]);
        }
        let candidates = part.exemplars.finish(self.plan.options.exemplars);
        let keys = part.groups.keys().iter();
        let labels = memory::collect(keys.map(|key| self.labels(key.values())))?;
        let Cells::Buckets(buckets) = part.cells else {
            return self.values(labels, &part.cells, candidates);
        };
        let sorted = sorted_buckets(buckets)?;
        match &self.query.function {
            Function::QuantileOverTime(_, quantiles) if self.form == Form::Final => {
                // Each quantile multiplies the values that were checked so far.
                let size = part.groups.size(intervals).saturating_mul(quantiles.len());
                check_size(size, self.plan.options.max_cells)?;
                self.quantiles(&labels, &sorted, quantiles, candidates)
            }
            _ => self.histogram(&labels, &sorted, candidates),
        }
    }

    fn labels(&self, values: &[Value]) -> Vec<Label> {
        let QueryPlan { function, by, .. } = self.query;
        if by.is_empty() && !function.has_buckets() {
            let name = Value::String(function.name().into());
            return vec![Label::new("__name__", name)];
        }
        let labels = by.iter().zip(values).filter(|(_, value)| !value.is_nil());
        labels
            .map(|(field, value)| Label::new(field.text.as_str(), value.to_label()))
            .collect()
    }

    /// Builds a series for each group.
    fn values(&self, labels: Vec<Vec<Label>>, cells: &Cells, candidates: Vec<Candidate>) -> Built {
        let intervals = self.plan.range.intervals();
        let step = self.plan.range.step_seconds();
        let value = |cell: usize| match cells {
            Cells::Counts(counts) => {
                let count = counts.get(cell).copied().unwrap_or(0) as f64;
                if matches!(self.query.function, Function::Rate) {
                    count / step
                } else {
                    count
                }
            }
            Cells::Smallest(values) | Cells::Largest(values) => {
                self.convert(values.get(cell).copied().unwrap_or(f64::NAN))
            }
            Cells::Sums(sums) => match sums.get(cell) {
                Some(sum) if sum.count == 0 => f64::NAN,
                Some(sum) if matches!(self.query.function, Function::AvgOverTime(_)) => {
                    self.convert(sum.average())
                }
                Some(sum) => self.convert(sum.value()),
                None => f64::NAN,
            },
            Cells::Buckets(_) => f64::NAN,
        };
        let mut lines: Vec<Line> = Vec::new();
        let mut weights = Vec::new();
        for (group, labels) in labels.into_iter().enumerate() {
            let first = group * intervals;
            if let (Form::Intermediate, Function::AvgOverTime(_), Cells::Sums(sums)) =
                (self.form, &self.query.function, cells)
            {
                let labels = with_label(&labels, "__meta_type", Value::String("__count".into()));
                let sums = sums.get(first..first + intervals).unwrap_or_default();
                let counts = sums.iter().map(|sum| match sum.count {
                    0 => f64::NAN,
                    count => count as f64,
                });
                weights.push(Line::new(labels, counts.collect()));
            }
            let values = (first..first + intervals).map(value).collect();
            memory::push(&mut lines, Line::new(labels, values))?;
        }

        for candidate in candidates {
            let (group, interval) = self.position(candidate.cell);
            if let Some(line) = lines.get_mut(group) {
                let counted = line.values.get(interval).copied().unwrap_or(f64::NAN);
                line.exemplars.push(self.exemplar(candidate, counted));
            }
        }
        // The weights go last, because the exemplars above find their series by the number of its group.
        lines.extend(weights);
        Ok(lines)
    }

    /// Builds a series for each group and quantile.
    fn quantiles(
        &self,
        labels: &[Vec<Label>],
        buckets: &[((u32, i32), Sum)],
        quantiles: &[f64],
        candidates: Vec<Candidate>,
    ) -> Built {
        let intervals = self.plan.range.intervals();
        let mut lines: Vec<Line> = Vec::new();
        for labels in labels {
            for quantile in quantiles {
                let labels = with_label(labels, "p", Value::Float(*quantile));
                memory::push(&mut lines, Line::new(labels, vec![0.0; intervals]))?;
            }
        }
        for cell in buckets.chunk_by(|((left, _), _), ((right, _), _)| left == right) {
            let Some(((index, _), _)) = cell.first() else {
                continue;
            };
            let (group, interval) = self.position(*index);
            let count = cell.iter().map(|(_, sum)| sum.count).sum();
            for (position, quantile) in quantiles.iter().enumerate() {
                memory::checkpoint_at(position)?;
                let line = lines.get_mut(group * quantiles.len() + position);
                if let Some(value) = line.and_then(|line| line.values.get_mut(interval)) {
                    *value = self.convert(value_at(cell, quantile_rank(*quantile, count)));
                }
            }
        }
        for candidate in candidates {
            let (group, interval) = self.position(candidate.cell);
            let value = self.convert(candidate.value);
            // The smallest quantile that is not below the value.
            let first = group * quantiles.len();
            let is_at_or_above = |line: &Line| {
                line.values
                    .get(interval)
                    .is_some_and(|quantile| *quantile >= value)
            };
            let group = lines
                .get_mut(first..first + quantiles.len())
                .unwrap_or_default();
            let by_value = |left: &&mut Line, right: &&mut Line| {
                let value = |line: &Line| line.values.get(interval).copied().unwrap_or(0.0);
                value(left).total_cmp(&value(right))
            };
            let above = group.iter().any(is_at_or_above);
            let line = if above {
                group
                    .iter_mut()
                    .filter(|line| is_at_or_above(line))
                    .min_by(by_value)
            } else {
                group.iter_mut().max_by(by_value)
            };
            if let Some(line) = line {
                line.exemplars.push(self.exemplar(candidate, value));
            }
        }
        Ok(lines)
    }

    /// Builds a series for each group and power of two.
    fn histogram(
        &self,
        labels: &[Vec<Label>],
        buckets: &[((u32, i32), Sum)],
        candidates: Vec<Candidate>,
    ) -> Built {
        let intervals = self.plan.range.intervals();
        let is_fine = matches!(self.query.function, Function::QuantileOverTime(..));
        let mut lines: BTreeMap<(usize, i32), Line> = BTreeMap::new();
        for ((cell, bucket), sum) in buckets {
            let (group, interval) = self.position(*cell);
            let exponent = match is_fine {
                true => doubling_of_fine_bucket(*bucket),
                false => *bucket,
            };
            // Buckets by powers of two start at 2, as in Tempo. Only the fine buckets have smaller bounds.
            if is_fine && (*bucket <= 0 || exponent < 1) {
                continue;
            }
            scheduler::checkpoint()?;
            let count = lines.len();
            let line = lines.entry((group, exponent)).or_insert_with(|| {
                let labels = labels.get(group).map_or(&[][..], Vec::as_slice);
                let bound = Value::Float(self.convert(doubling_bound(exponent)));
                Line::new(with_label(labels, "__bucket", bound), vec![0.0; intervals])
            });
            if let Some(value) = line.values.get_mut(interval) {
                *value += sum.count as f64;
            }
            check_size(count * intervals, self.plan.options.max_cells)?;
        }
        for mut candidate in candidates {
            let (group, interval) = self.position(candidate.cell);
            let exponent = doubling_of_fine_bucket(fine_bucket(candidate.value));
            if let Some(line) = lines.get_mut(&(group, exponent)) {
                let counted = line.values.get(interval).copied().unwrap_or(0.0);
                // These series are counts. NaN keeps `exemplar` from using the span's value, which has another unit.
                candidate.value = f64::NAN;
                line.exemplars.push(self.exemplar(candidate, counted));
            }
        }
        Ok(memory::collect(lines.into_values())?)
    }

    /// Returns a measured value in the unit of the result.
    fn convert(&self, value: f64) -> f64 {
        if self.is_in_seconds {
            value / 1e9
        } else {
            value
        }
    }

    /// Returns the group and the interval of a cell.
    fn position(&self, cell: u32) -> (usize, usize) {
        let intervals = self.plan.range.intervals();
        (cell as usize / intervals, cell as usize % intervals)
    }

    /// Returns an exemplar with the value of the span, or else with that of its interval.
    fn exemplar(&self, candidate: Candidate, counted: f64) -> Exemplar {
        let value = match self.form {
            _ if !candidate.value.is_nan() => self.convert(candidate.value),
            Form::Final => counted,
            Form::Intermediate => f64::NAN,
        };
        Exemplar {
            labels: candidate.labels,
            timestamp_ms: candidate.start_ns / 1_000_000,
            value,
        }
    }
}

/// Returns the average of the bucket with a position among all values.
pub(crate) fn value_at(buckets: &[((u32, i32), Sum)], rank: u64) -> f64 {
    let mut seen = 0;
    let found = buckets.iter().find(|(_, sum)| {
        seen += sum.count;
        seen >= rank
    });
    found.map_or(0.0, |(_, sum)| sum.average())
}

/// Returns the series of `compare()`: the most frequent values of each attribute, and their totals.
fn compare_lines(comparison: &Comparison, top: usize) -> Built {
    let mut lines = Vec::new();
    for (name, counts) in &comparison.attributes {
        let line = |kind: &str, value: &Value, row: &[u64]| {
            let labels = vec![
                Label::new("__meta_type", Value::String(kind.into())),
                Label::new(name.as_str(), value.to_label()),
            ];
            Line::new(labels, row.iter().map(|count| *count as f64).collect())
        };
        let width = counts.totals.len();
        let intervals = width / 2;
        for (side, kind) in ["baseline", "selection"].into_iter().enumerate() {
            let range = side * intervals..(side + 1) * intervals;
            let total = counts.totals.get(range.clone()).unwrap_or_default();
            if total.iter().all(|count| *count == 0) {
                continue;
            }
            lines.push(line(&format!("{kind}_total"), &nil_label(), total));

            let mut rows: Vec<(u64, &Value, &[u64])> = Vec::new();
            memory::grow(&mut rows, counts.values.len())?;
            for (value, row) in counts.values.iter().zip(counts.counts.chunks_exact(width)) {
                let row = row.get(range.clone()).unwrap_or_default();
                rows.push((row.iter().sum(), value, row));
            }
            rows.retain(|(count, ..)| *count > 0);
            rows.sort_by(|left, right| {
                let by_count = right.0.cmp(&left.0);
                by_count.then_with(|| compare_values(left.1, right.1))
            });
            for (_, value, row) in rows.into_iter().take(top) {
                memory::push(&mut lines, line(kind, value, row))?;
            }
        }
    }
    Ok(lines)
}

/// Returns labels with one more.
fn with_label(labels: &[Label], key: &str, value: Value) -> Vec<Label> {
    [labels, &[Label::new(key, value)]].concat()
}
