//! Selects the spans that match a query: `program` compiles expressions, `filter` applies them to columns, and
//! `pipeline` runs the stages. [`search`] and [`summary`] report the selected spans.

pub(crate) mod bitmap;
pub(crate) mod filter;
pub(crate) mod group_key;
pub(crate) mod matched_children;
pub(crate) mod operators;
pub(crate) mod pipeline;
pub(crate) mod program;
pub mod search;
pub(crate) mod span_filter;
pub mod summary;
