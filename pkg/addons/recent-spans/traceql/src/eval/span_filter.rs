//! A single filter `{ ... }`, for callers that read the matching spans themselves.

use query_syntax::ast::{Expr, SpansetExpr};

use crate::columns::batch::Batch;
use crate::columns::needed_values::NeededValues;
use crate::columns::projection::project_program;
use crate::columns::{Projection, SpanColumns};
use crate::eval::bitmap::Bitmap;
use crate::eval::filter::Filter;
use crate::eval::program::Program;
use crate::limits::EvaluationError;
use crate::metrics::time_range::TimeRange;

/// A filter that is ready to be evaluated. Threads share it.
#[derive(Clone, Debug)]
pub struct SpanFilter {
    program: Program,
    needed_values: NeededValues,
    range: TimeRange,
}

impl SpanFilter {
    /// Prepares a filter for the spans that start in a time range.
    pub fn new(condition: &Expr, range: TimeRange) -> Result<Self, EvaluationError> {
        Ok(Self {
            program: Program::compile(condition)?,
            needed_values: NeededValues::of_spansets(&SpansetExpr::Filter(condition.clone())),
            range,
        })
    }

    /// Returns the fields that the filter reads.
    pub fn projection(&self) -> Projection {
        let mut projection = Projection::default();
        project_program(&self.program, &mut projection);
        projection
    }

    /// Returns the values that spans must have to match.
    pub fn needed_values(&self) -> &NeededValues {
        &self.needed_values
    }

    /// Returns the rows of the matching spans.
    pub fn rows(&self, spans: &SpanColumns) -> Result<Vec<usize>, EvaluationError> {
        let batch = Batch::new(spans);
        let mut rows = Bitmap::from_values(&spans.starts_ns, |start| self.range.contains(start));
        Filter::new(&batch, &self.program).retain(&mut rows);
        scheduler::checkpoint()?;
        Ok(rows.rows().collect())
    }
}
