//! Tests of reading and splitting requests.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

#[path = "../../fuzz/compare_with_prost.rs"]
mod compare_with_prost;
mod json_corpus;
mod split;
mod view;
mod view_corpus;
