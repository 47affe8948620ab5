//! Tests with the inputs of the fuzzer.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod response_corpus;
mod spool_corpus;
