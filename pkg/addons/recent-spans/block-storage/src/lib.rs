//! Tiered storage for recent spans: copies blocks to object storage, and finds them there for queries.
//!
//! Each block has an [`Origin`], the disk that it came from. A generator queries the blocks of its own origin
//! together with its disk. The node that merges the results queries those of all origins that did not respond.
//! So each span counts once, and blocks outlive their generator.
//!
//! Start with [`BlockStorage`]. `flush` uploads blocks, `listing` finds them for a query, and `deletion` removes
//! them. `object_name` has the names of the objects. `indexing` writes the `trace_index`, with which
//! `trace_lookup` finds the blocks of a trace in all origins.
//!
//! Requests cost money, so background work has a cause: an upload adds its tenant to the `index_queue`, and the
//! `sweep` knows when blocks expire.

mod config;
mod deletion;
mod error;
mod flush;
mod health;
mod index_queue;
mod indexing;
mod jobs;
mod listing;
mod metrics;
mod object_name;
mod object_reader;
mod object_writer;
mod origin;
mod storage;
mod sweep;
mod trace_index;
mod trace_lookup;

pub use config::BlockStorageConfig;
pub use error::StorageError;
pub use metrics::BlockStorageMetrics;
pub use object_name::BlockKey;
pub use origin::Origin;
pub use storage::BlockStorage;
