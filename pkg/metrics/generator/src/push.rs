//! The path of a push within a tenant, from its bytes to counts in the registry.
//!
//! 1. [`deduplication`] recognizes a retry.
//! 2. [`processors::span_reading`] reads each span once, and passes it to the processors.
//! 3. The [`aggregator`] applies the updates of the processors to the registry.
//! 4. The [`processors::span_ledger`] has the outcome of each span, for the response and the generator's own metrics.
//!
//! Pushes arrive in `generator/pushes.rs`, or from Kafka in `generator/stream_pushes.rs`.

pub(crate) mod aggregator;
pub(crate) mod deduplication;
