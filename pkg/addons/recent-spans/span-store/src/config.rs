//! Settings of the store.

use std::path::PathBuf;
use std::time::Duration;

/// Settings for the whole process.
#[derive(Clone, Debug, PartialEq)]
pub struct StoreConfig {
    /// The directory of all tenants' spans.
    pub directory: PathBuf,
    /// The maximum size of all tenants' spans, in bytes.
    pub max_bytes: u64,
    /// The disk space that is left free, in bytes.
    pub min_free_bytes: u64,
    /// When spans are flushed to disk.
    pub fsync: SpanFsync,
}

/// When spans are flushed to disk, so that they survive a loss of power.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SpanFsync {
    /// After each push, before the client gets its response.
    Append,
    /// When a block is complete.
    #[default]
    Block,
    /// When the operating system decides.
    Never,
}

/// Settings that can differ per tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantLimits {
    /// How long spans are stored.
    pub retention: Duration,
    /// How long spans are in object storage; `None` if they are not written there.
    pub storage_retention: Option<Duration>,
    /// The age at which a large segment is converted to a block.
    pub max_segment_age: Duration,
    /// The maximum size of the tenant's spans, in bytes.
    pub max_bytes: u64,
}
