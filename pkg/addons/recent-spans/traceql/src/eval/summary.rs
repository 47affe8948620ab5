//! Summaries: spans, errors and durations by attributes, for `/api/metrics/summary` and `GetMetrics`.

use std::collections::BTreeMap;

use query_syntax::ast::{Attribute, Body, Field, Intrinsic, MetricsExpr, Query};
use query_syntax::value::{Status, Value};

use crate::columns::batch::{Batch, Position};
use crate::columns::projection::project_field;
use crate::columns::{Projection, SpanColumns};
use crate::eval::bitmap::Bitmap;
use crate::eval::pipeline::Selector;
use crate::limits::{EvaluationError, Options};
use crate::memory;
use crate::metrics::buckets::{doubling_of_fine_bucket, fine_bucket, quantile_rank};
use crate::metrics::cells::{Cells, sorted_buckets};
use crate::metrics::grouping::{Assigner, MissingValues};
use crate::metrics::series_part::SeriesPart;
use crate::metrics::time_range::TimeRange;
use crate::results::finish::value_at;

/// The quantiles of a summary.
const QUANTILES: [f64; 4] = [0.5, 0.9, 0.95, 0.99];

/// A summary that is ready to be calculated. Threads share it.
#[derive(Clone, Debug)]
pub struct SummaryPlan {
    selector: Selector,
    by: Vec<Field>,
    range: TimeRange,
    options: Options,
    projection: Projection,
}

/// The summary of some of the spans.
#[derive(Clone, Debug)]
pub struct SummaryPart {
    /// The durations by group and bucket.
    pub(crate) durations: SeriesPart,
    /// The number of errors of each group.
    pub(crate) errors: Vec<u64>,
    pub(crate) max_cells: usize,
}

/// The spans with the same values of the attributes.
#[derive(Clone, Debug, PartialEq)]
pub struct SummaryGroup {
    /// The value of each attribute, with its type. Missing values are [`Value::Nil`].
    pub values: Vec<Value>,
    /// The number of spans.
    pub spans: u64,
    /// The number of spans with the status `error`.
    pub errors: u64,
    /// The number of spans by duration: the exponent n of the bucket up to 2^n ns, and the number.
    pub buckets: Vec<(u32, u64)>,
    /// The durations that 50, 90, 95 and 99 % of the spans do not exceed, in nanoseconds.
    pub quantiles_ns: [u64; 4],
}

impl SummaryPlan {
    /// Prepares a summary. The function of a metrics query is ignored.
    pub fn new(
        query: &Query,
        by: &[Attribute],
        range: TimeRange,
        options: Options,
    ) -> Result<Self, EvaluationError> {
        let pipeline = match &query.body {
            Body::Spans(pipeline) => pipeline,
            Body::Metrics(MetricsExpr::Query(query)) => &query.spans,
            Body::Metrics(_) => return Err(EvaluationError::NoSpans),
        };
        let selector = Selector::compile(pipeline)?;
        let by: Vec<Field> = by.iter().map(|attribute| attribute.field.clone()).collect();
        let mut projection = Projection::default();
        selector.project(&mut projection);
        let always = [Intrinsic::Duration, Intrinsic::Status].map(Field::Intrinsic);
        by.iter()
            .chain(&always)
            .for_each(|field| project_field(field, &mut projection));
        Ok(Self {
            selector,
            by,
            range,
            options,
            projection,
        })
    }

    /// Returns the fields that the summary reads.
    pub fn projection(&self) -> &Projection {
        &self.projection
    }

    /// Returns an empty part.
    pub fn start(&self) -> SummaryPart {
        SummaryPart {
            durations: SeriesPart::new(Cells::Buckets(Default::default()), 0),
            errors: Vec::new(),
            max_cells: self.options.max_cells,
        }
    }
}

impl SummaryPart {
    /// Adds spans.
    pub fn add(&mut self, plan: &SummaryPlan, spans: &SpanColumns) -> Result<(), EvaluationError> {
        scheduler::checkpoint()?;
        let batch = Batch::new(spans);
        let in_range = Bitmap::from_values(&spans.starts_ns, |start| plan.range.contains(start));
        let selection = plan.selector.select(&batch, &in_range);
        let rows = selection.rows.to_rows();
        scheduler::checkpoint()?;
        let by = plan
            .by
            .iter()
            .map(|field| batch.bind_to_spans(field, &selection.matched));
        let by: Vec<_> = by
            .map(|field| field.into_dictionary_of(&rows))
            .collect::<Result<_, _>>()?;
        // One interval, so that a cell is a group.
        let whole = TimeRange::instant(plan.range.after_ns(), plan.range.until_ns());
        let assigner = Assigner {
            groups: &mut self.durations.groups,
            range: &whole.unwrap_or(plan.range),
            starts_ns: &spans.starts_ns,
            max_cells: plan.options.max_cells,
            missing: MissingValues::Omitted,
        };
        let found = assigner.assign(rows, &by)?;

        self.errors.resize(self.durations.groups.len(), 0);
        let durations = batch.bind(&Field::Intrinsic(Intrinsic::Duration));
        let status = batch.bind(&Field::Intrinsic(Intrinsic::Status));
        for (group, row) in found.cells_and_rows() {
            let is_error = status.value(Position::of_span(row)) == Value::Status(Status::Error);
            if let Some(errors) = self.errors.get_mut(group as usize) {
                *errors += u64::from(is_error);
            }
        }
        let buckets = found.cells_and_rows().map(|(group, row)| {
            let duration = durations.value(Position::of_span(row));
            let duration = duration.as_number().unwrap_or(0.0);
            (group, fine_bucket(duration), duration)
        });
        self.durations.cells.add_to_buckets(buckets)?;
        Ok(scheduler::checkpoint()?)
    }

    /// Adds the summary of other spans.
    pub fn merge(&mut self, other: SummaryPart) -> Result<(), EvaluationError> {
        for (key, errors) in other.durations.groups.keys().iter().zip(&other.errors) {
            let group = self.durations.groups.number(key.clone())? as usize;
            self.errors.resize(self.durations.groups.len(), 0);
            if let Some(sum) = self.errors.get_mut(group) {
                *sum += errors;
            }
        }
        self.durations.merge(other.durations, 1, self.max_cells)
    }

    /// Returns the groups.
    pub fn finish(self, _plan: &SummaryPlan) -> Result<Vec<SummaryGroup>, EvaluationError> {
        let Cells::Buckets(buckets) = self.durations.cells else {
            return Err(EvaluationError::DifferentQueries);
        };
        let sorted = sorted_buckets(buckets)?;
        let groups = sorted.chunk_by(|((left, _), _), ((right, _), _)| left == right);
        let groups = groups.filter_map(|buckets| {
            let ((group, _), _) = buckets.first()?;
            let spans = buckets.iter().map(|(_, sum)| sum.count).sum();
            let mut doublings: BTreeMap<u32, u64> = BTreeMap::new();
            for ((_, bucket), sum) in buckets {
                *doublings
                    .entry(doubling_of_fine_bucket(*bucket).max(0) as u32)
                    .or_default() += sum.count;
            }
            let key = self.durations.groups.keys().get(*group as usize)?;
            Some(SummaryGroup {
                values: key.values().to_vec(),
                spans,
                errors: self.errors.get(*group as usize).copied().unwrap_or(0),
                buckets: doublings.into_iter().collect(),
                quantiles_ns: QUANTILES.map(|quantile| {
                    value_at(buckets, quantile_rank(quantile, spans)).round() as u64
                }),
            })
        });
        Ok(memory::collect(groups)?)
    }
}
