//! Tests of the public interface. Those that measure the memory of a process are programs of their own.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod limits;
mod native;
mod series;
mod snapshot;
mod survey;
mod survey_corpus;
