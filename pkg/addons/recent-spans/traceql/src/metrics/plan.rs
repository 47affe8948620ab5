//! The plan of a metrics query: what it reads, and how its parts become a result.

use hashbrown::HashSet;
use query_syntax::Value;
use query_syntax::ast::{Attribute, Body, Field, Function, MetricsExpr, MetricsQuery, Query};

use crate::columns::batch::Batch;
use crate::columns::needed_values::NeededValues;
use crate::columns::projection::project_field;
use crate::columns::{Projection, SpanColumns};
use crate::eval::bitmap::Bitmap;
use crate::eval::pipeline::Selector;
use crate::limits::{EvaluationError, Options};
use crate::metrics::cells::Cells;
use crate::metrics::comparison::{Comparison, ComparisonPlan};
use crate::metrics::exemplars::label_fields;
use crate::metrics::series_part::SeriesPart;
use crate::metrics::time_range::TimeRange;

/// A metrics query that is ready to be evaluated. Threads share it.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(crate) expression: MetricsExpr,
    /// The queries of the expression, in the order of the text.
    pub(crate) queries: Vec<QueryPlan>,
    pub(crate) range: TimeRange,
    pub(crate) options: Options,
    projection: Projection,
}

/// One query of an expression.
#[derive(Clone, Debug)]
pub(crate) struct QueryPlan {
    selector: Selector,
    pub(crate) function: Function,
    /// The compiled arguments, if the function is `compare()`.
    pub(crate) comparison: Option<ComparisonPlan>,
    pub(crate) by: Vec<Attribute>,
    pub(crate) label_fields: Vec<Field>,
}

/// The result of a query over some of the spans.
///
/// Parts of threads, blocks and nodes are merged in any order.
#[derive(Clone, Debug, Default)]
pub struct Part {
    pub(crate) queries: Vec<QueryPart>,
    /// Whether any spans were added, even if none matched.
    pub(crate) has_spans: bool,
    pub(crate) intervals: usize,
    pub(crate) max_cells: usize,
}

#[derive(Clone, Debug)]
pub(crate) enum QueryPart {
    Series(SeriesPart),
    Comparison(Comparison),
}

impl Plan {
    /// Prepares a query.
    pub fn new(query: &Query, range: TimeRange, options: Options) -> Result<Self, EvaluationError> {
        let Body::Metrics(expression) = &query.body else {
            return Err(EvaluationError::NotMetrics);
        };
        let mut options = options;
        for hint in query.hints.iter().filter(|hint| hint.name == "exemplars") {
            match hint.value {
                Value::Bool(false) => options.exemplars = 0,
                Value::Int(count) => {
                    options.exemplars = usize::try_from(count).unwrap_or(0).min(options.exemplars)
                }
                _ => {}
            }
        }
        if range.is_instant() {
            options.exemplars = 0;
        }
        let mut queries = Vec::new();
        compile(expression, &mut queries)?;
        let mut projection = Projection::default();
        for query in &queries {
            query.project(&mut projection);
        }
        projection.has_durations |= options.counts_by_end;
        Ok(Self {
            expression: expression.clone(),
            queries,
            range,
            options,
            projection,
        })
    }

    /// Returns the fields that the evaluation reads.
    pub fn projection(&self) -> &Projection {
        &self.projection
    }

    /// Returns the values that spans must have to be counted.
    pub fn needed_values(&self) -> NeededValues {
        NeededValues::of_metrics(&self.expression)
    }

    /// Returns an empty part.
    pub fn start(&self) -> Part {
        Part {
            queries: self
                .queries
                .iter()
                .map(|query| query.start(self.options.exemplars))
                .collect(),
            has_spans: false,
            intervals: self.range.intervals(),
            max_cells: self.options.max_cells,
        }
    }
}

impl Part {
    /// Adds spans. Call it for all columns that overlap the time range: without any call, the result has
    /// no series at all, as for an unknown tenant.
    pub fn add(&mut self, plan: &Plan, spans: &SpanColumns) -> Result<(), EvaluationError> {
        scheduler::checkpoint()?;
        self.has_spans = true;
        if spans.is_empty() {
            return Ok(());
        }
        let batch = Batch::new(spans);
        let in_range = match plan.options.counts_by_end {
            true => {
                let times = spans.starts_ns.iter().zip(&spans.durations_ns);
                let ends: Vec<u64> = times
                    .map(|(start, duration)| start.saturating_add(*duration))
                    .collect();
                Bitmap::from_values(&ends, |end| plan.range.contains(end))
            }
            false => Bitmap::from_values(&spans.starts_ns, |start| plan.range.contains(start)),
        };
        for (part, query) in self.queries.iter_mut().zip(&plan.queries) {
            scheduler::checkpoint()?;
            let selection = query.selector.select(&batch, &in_range);
            scheduler::checkpoint()?;
            match (part, &query.comparison) {
                (QueryPart::Comparison(part), Some(comparison)) => {
                    part.add(comparison, &batch, &selection.rows, plan)?;
                }
                (QueryPart::Series(part), _) => part.add(query, &batch, &selection, plan)?,
                _ => return Err(EvaluationError::DifferentQueries),
            }
        }
        // A stopped job leaves incomplete values.
        Ok(scheduler::checkpoint()?)
    }

    /// Adds the result over other spans.
    pub fn merge(&mut self, other: Part) -> Result<(), EvaluationError> {
        if self.queries.len() != other.queries.len() || self.intervals != other.intervals {
            return Err(EvaluationError::DifferentQueries);
        }
        self.has_spans |= other.has_spans;
        for (part, other) in self.queries.iter_mut().zip(other.queries) {
            match (part, other) {
                (QueryPart::Series(part), QueryPart::Series(other)) => {
                    part.merge(other, self.intervals, self.max_cells)?;
                }
                (QueryPart::Comparison(part), QueryPart::Comparison(other)) => {
                    part.merge(other, self.max_cells)?
                }
                _ => return Err(EvaluationError::DifferentQueries),
            }
        }
        Ok(())
    }
}

impl QueryPlan {
    fn compile(query: &MetricsQuery) -> Result<Self, EvaluationError> {
        let selector = Selector::compile(&query.spans)?;
        let (mut function, mut comparison) = (query.function.clone(), None);
        match &mut function {
            Function::QuantileOverTime(_, quantiles) => {
                let mut known = HashSet::new();
                // A repeated quantile would give two series with the same labels. `abs` makes -0 equal to 0.
                quantiles.retain(|quantile| known.insert(quantile.abs().to_bits()));
            }
            Function::Compare {
                selection,
                top,
                period,
            } => comparison = Some(ComparisonPlan::compile(selection, *top, *period)?),
            _ => {}
        }
        let mut fields = selector.fields();
        fields.extend(function.field().cloned());
        let label_fields = label_fields(fields, &query.by);
        Ok(Self {
            selector,
            function,
            comparison,
            by: query.by.clone(),
            label_fields,
        })
    }

    fn project(&self, projection: &mut Projection) {
        self.selector.project(projection);
        if let Some(field) = self.function.field() {
            project_field(field, projection);
        }
        for attribute in &self.by {
            project_field(&attribute.field, projection);
        }
        if let Some(comparison) = &self.comparison {
            comparison.project(projection);
        }
    }

    fn start(&self, exemplars: usize) -> QueryPart {
        let cells = match &self.function {
            Function::Rate | Function::CountOverTime => Cells::Counts(Vec::new()),
            Function::MinOverTime(_) => Cells::Smallest(Vec::new()),
            Function::MaxOverTime(_) => Cells::Largest(Vec::new()),
            Function::SumOverTime(_) | Function::AvgOverTime(_) => Cells::Sums(Vec::new()),
            Function::QuantileOverTime(..) | Function::HistogramOverTime(_) => {
                Cells::Buckets(Default::default())
            }
            Function::Compare { .. } => return QueryPart::Comparison(Comparison::default()),
        };
        QueryPart::Series(SeriesPart::new(cells, exemplars))
    }
}

fn compile(expression: &MetricsExpr, queries: &mut Vec<QueryPlan>) -> Result<(), EvaluationError> {
    match expression {
        MetricsExpr::Query(query) => queries.push(QueryPlan::compile(query)?),
        MetricsExpr::Number(_) => {}
        MetricsExpr::Binary { left, right, .. } => {
            compile(left, queries)?;
            compile(right, queries)?;
        }
        MetricsExpr::Top { series, .. } => compile(series, queries)?,
    }
    Ok(())
}
