//! Recent spans of tenants, for queries.
//!
//! A write-ahead log takes the bytes of each push. Background jobs convert its closed segments to
//! blocks: Parquet files whose rows are sorted by trace. Queries read both, through a [`Snapshot`].
//!
//! ```text
//! push ──▶ log::Segment ──conversion──▶ block::Block ──retention──▶ deleted
//! ```
//!
//! Start with [`SpanStore`], which has the [`TenantSpans`] of each tenant, and with [`QueryRunner`], which
//! evaluates queries over a snapshot. [`decode`] turns pushes into columns, [`block`] writes columns as Parquet,
//! and `block_reader` reads them back.

pub mod block;
mod block_reader;
mod buffer_pool;
mod config;
mod conversion;
pub mod decode;
mod evaluated_until;
mod gaps;
pub mod log;
mod maintenance;
mod metrics;
mod parquet_columns;
pub mod query;
mod read_at;
mod sized_cache;
mod store;
mod tenant_spans;
#[cfg(test)]
mod testing;
mod trace_assembly;
mod trace_builder;
mod unique_spans;

pub use block::Block;
pub use block_reader::BlockError;
pub use config::{SpanFsync, StoreConfig, TenantLimits};
pub use gaps::{Gap, GapReason};
pub use log::excluded_attributes::remove as remove_attributes;
pub use log::segment::{Chunk, Segment};
pub use metrics::SpanStoreMetrics;
pub use query::{QueryConfig, QueryError, QueryOutcome, QueryRunner, QueryScope};
pub use read_at::ReadAt;
pub use store::SpanStore;
pub use tenant_spans::{Snapshot, TenantSpans};
pub use trace_assembly::assemble_trace;
