//! Tests of the decoders of batches and records.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod batches;
mod records;
