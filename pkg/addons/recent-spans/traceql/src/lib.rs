//! The TraceQL engine: evaluates the queries that [`query_syntax`] has parsed over columns of spans.
//!
//! | Module | Step of a query |
//! |---|---|
//! | [`columns`] | the caller loads the fields of spans that the query's [`Projection`] names |
//! | [`eval`] | filters and structural operators select spans |
//! | [`metrics`] | the selected spans are counted by series and interval |
//! | [`results`] | partial results travel between nodes, and become series |
//!
//! An evaluation is a [`Plan`] that all threads share, and a [`Part`] for each of them. Merged parts
//! become a [`ResultSet`]. [`SearchPlan`] and [`SummaryPlan`] work in the same way. Start with [`Part::add`].
//!
//! Nothing here does I/O.

pub mod columns;
pub mod eval;
pub mod limits;
pub mod memory;
pub mod metrics;
pub mod results;

pub use columns::needed_values::NeededValues;
pub use columns::{Projection, SpanColumns};
pub use eval::search::{SearchLimits, SearchPart, SearchPlan};
pub use eval::span_filter::SpanFilter;
pub use eval::summary::{SummaryPart, SummaryPlan};
pub use limits::{EvaluationError, Options};
pub use metrics::plan::{Part, Plan};
pub use metrics::time_range::TimeRange;
pub use results::ResultSet;
