//! What the query runner needs from an evaluation.

use traceql::columns::{Projection, SpanColumns};
use traceql::{
    EvaluationError, NeededValues, Part, Plan, SearchPart, SearchPlan, SummaryPart, SummaryPlan,
};

/// An evaluation over columns of spans, whose partial results can be merged.
pub trait Evaluation: Sync {
    /// The result over some of the spans.
    type Part: Send;

    /// Returns the fields that the evaluation reads.
    fn projection(&self) -> &Projection;

    /// Returns the values without which spans do not change the result. Spans that lack them are not always
    /// added.
    fn needed_values(&self) -> NeededValues {
        NeededValues::anything()
    }

    /// Returns an empty part.
    fn start(&self) -> Self::Part;

    /// Adds spans to a part.
    fn add(&self, part: &mut Self::Part, spans: &SpanColumns) -> Result<(), EvaluationError>;

    /// Adds the result over other spans.
    fn merge(&self, part: &mut Self::Part, other: Self::Part) -> Result<(), EvaluationError>;

    /// Returns a time in nanoseconds since 1970. Traces that started before do not change the result: the
    /// part has enough newer ones.
    fn useful_from_ns(&self, _part: &Self::Part) -> u64 {
        0
    }
}

impl Evaluation for Plan {
    type Part = Part;

    fn projection(&self) -> &Projection {
        self.projection()
    }

    fn needed_values(&self) -> NeededValues {
        self.needed_values()
    }

    fn start(&self) -> Part {
        self.start()
    }

    fn add(&self, part: &mut Part, spans: &SpanColumns) -> Result<(), EvaluationError> {
        part.add(self, spans)
    }

    fn merge(&self, part: &mut Part, other: Part) -> Result<(), EvaluationError> {
        part.merge(other)
    }
}

impl Evaluation for SearchPlan {
    type Part = SearchPart;

    fn projection(&self) -> &Projection {
        self.projection()
    }

    fn needed_values(&self) -> NeededValues {
        self.needed_values().clone()
    }

    fn start(&self) -> SearchPart {
        self.start()
    }

    fn add(&self, part: &mut SearchPart, spans: &SpanColumns) -> Result<(), EvaluationError> {
        part.add(self, spans)
    }

    fn merge(&self, part: &mut SearchPart, other: SearchPart) -> Result<(), EvaluationError> {
        part.merge(other)?;
        // The threads of a node have different traces, so no later part changes the start of one.
        part.truncate();
        Ok(())
    }

    fn useful_from_ns(&self, part: &SearchPart) -> u64 {
        part.useful_from_ns()
    }
}

impl Evaluation for SummaryPlan {
    type Part = SummaryPart;

    fn projection(&self) -> &Projection {
        self.projection()
    }

    fn start(&self) -> SummaryPart {
        self.start()
    }

    fn add(&self, part: &mut SummaryPart, spans: &SpanColumns) -> Result<(), EvaluationError> {
        part.add(self, spans)
    }

    fn merge(&self, part: &mut SummaryPart, other: SummaryPart) -> Result<(), EvaluationError> {
        part.merge(other)
    }
}
