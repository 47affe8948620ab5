//! A distributor and the generators of its cluster, over real connections.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod authentication;
mod batches;
mod certificates;
mod connections;
mod failures;
mod harness;
mod local_generator;
mod memory;
mod routing;
