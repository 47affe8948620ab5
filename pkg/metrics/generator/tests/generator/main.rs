//! Tests of the generator through its public interface: pushes in, series out.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod duplicate_pushes;
mod edge_transfer;
mod exemplars;
mod failed_spans;
mod harness;
mod kafka_backlog;
mod query_counters;
mod recent_spans;
mod restarts;
mod service_graphs;
mod small_tenants;
mod span_explanations;
mod span_metrics;
mod span_pairing;
mod spooling_generator;
mod tenant_deletion;
mod tenant_overview;
mod unpaired_calls;
