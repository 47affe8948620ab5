//! Settings of the local-blocks processor, which stores recent spans for queries.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::ByteSize;

use crate::marks::empty_inherits;

/// Settings of the local-blocks processor, which stores recent spans for queries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LocalBlocksConfig {
    /// Whether only server spans and spans without a parent are stored. Calls to databases and other
    /// services are missing then, and so are the relations between spans. Default: false.
    pub filter_server_spans: bool,
    /// How long spans are stored. 0s inherits. Default: 1h.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = empty_inherits)]
    pub complete_block_timeout: Duration,
    /// Age at which spans are moved from the log to a Parquet block. If there are few, they stay in the
    /// log for up to a 24th of `complete_block_timeout`, so that blocks do not become too small. 0s
    /// inherits. Default: 1m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = empty_inherits)]
    pub max_block_duration: Duration,
    /// Size of the log at which spans are moved to a block earlier. That also happens after 200,000 spans.
    /// 0 inherits. Default: 128MiB.
    #[schemars(transform = empty_inherits)]
    pub max_block_bytes: ByteSize,
    /// Maximum disk space of the tenant's spans. Above it, the oldest ones are deleted. 0 inherits.
    /// Default: 10GiB.
    #[schemars(transform = empty_inherits)]
    pub max_size: ByteSize,
    /// Keys of span and resource attributes that are not stored, for example because they contain personal
    /// data. Default: none.
    pub excluded_attributes: Vec<String>,
    /// Whether blocks are also written to the object storage in `storage.recent_spans`, and queried there.
    /// Default: false.
    pub flush_to_storage: bool,
    /// How long spans stay in object storage; at least as long as on disk. 0s inherits. Default: 72h.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    #[schemars(transform = empty_inherits)]
    pub storage_retention: Duration,

    /// Has no effect: spans can be queried as soon as they arrive.
    #[serde(skip_serializing)]
    pub flush_check_period: Value,
    /// Has no effect: spans can be queried as soon as they arrive.
    #[serde(skip_serializing)]
    pub trace_idle_period: Value,
    /// Has no effect: spans can be queried as soon as they arrive.
    #[serde(skip_serializing)]
    pub trace_live_period: Value,
    /// Has no effect: no traces are kept in memory.
    #[serde(skip_serializing)]
    pub max_live_traces: Value,
    /// Has no effect: no traces are kept in memory.
    #[serde(skip_serializing)]
    pub max_live_traces_bytes: Value,
    /// Has no effect: blocks are written one after the other.
    #[serde(skip_serializing)]
    pub concurrency: Value,
    /// Has no effect: queries use the CPUs that are free.
    #[serde(skip_serializing)]
    pub concurrent_blocks: Value,
    /// Has no effect: queries always read the times of spans.
    #[serde(skip_serializing)]
    pub time_overlap_cutoff: Value,
    /// Has no effect: blocks have a format of their own.
    #[serde(skip_serializing)]
    pub block: Value,
    /// Has no effect: blocks have a format of their own.
    #[serde(skip_serializing)]
    pub search: Value,
}

impl LocalBlocksConfig {
    /// Returns how long spans stay in object storage; `None` if they are not written there.
    pub fn time_in_storage(&self) -> Option<Duration> {
        self.flush_to_storage.then(|| self.longest_retention())
    }

    /// Returns the age at which spans are deleted from object storage.
    pub fn longest_retention(&self) -> Duration {
        self.storage_retention.max(self.complete_block_timeout)
    }
}

impl Default for LocalBlocksConfig {
    fn default() -> Self {
        Self {
            filter_server_spans: false,
            complete_block_timeout: Duration::from_secs(60 * 60),
            max_block_duration: Duration::from_secs(60),
            max_block_bytes: ByteSize::mib(128),
            max_size: ByteSize::mib(10 << 10),
            excluded_attributes: Vec::new(),
            flush_to_storage: false,
            storage_retention: Duration::from_secs(72 * 60 * 60),
            flush_check_period: Value::Null,
            trace_idle_period: Value::Null,
            trace_live_period: Value::Null,
            max_live_traces: Value::Null,
            max_live_traces_bytes: Value::Null,
            concurrency: Value::Null,
            concurrent_blocks: Value::Null,
            time_overlap_cutoff: Value::Null,
            block: Value::Null,
            search: Value::Null,
        }
    }
}
