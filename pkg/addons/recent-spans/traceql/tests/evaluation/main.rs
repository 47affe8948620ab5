//! Evaluates queries over columns. Results are compared with values worked out by hand, and with those of a
//! slow evaluator over plain spans.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod filters;
mod functions;
mod generate;
mod random_queries;
mod reference;
mod searches;
mod shop;
mod spans;
