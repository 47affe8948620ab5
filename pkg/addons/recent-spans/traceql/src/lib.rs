//! TraceQL: parses queries, and evaluates them over columns of spans.
//!
//! | Module | Step of a query |
//! |---|---|
//! | [`syntax`] | [`parse`] turns its text into a syntax tree |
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
pub mod pattern;
pub mod results;
pub mod syntax;
pub mod value;

pub use columns::needed_values::NeededValues;
pub use columns::{Projection, SpanColumns};
pub use eval::search::{SearchLimits, SearchPart, SearchPlan};
pub use eval::span_filter::SpanFilter;
pub use eval::summary::{SummaryPart, SummaryPlan};
pub use limits::{EvaluationError, Options};
pub use metrics::plan::{Part, Plan};
pub use metrics::time_range::TimeRange;
pub use results::ResultSet;
pub use syntax::error::ParseError;
pub use syntax::parser::{MAX_DEPTH, MAX_QUERY_BYTES, parse, parse_setting};
pub use syntax::tag_search::tag_condition;
pub use value::Value;
