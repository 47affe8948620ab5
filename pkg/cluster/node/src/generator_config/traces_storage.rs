//! Process-wide settings of recent spans: the `traces_storage` block.

use std::path::{Path, PathBuf};

use remote_write::Fsync;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::ByteSize;
use span_store::{SpanFsync, StoreConfig};

/// The `traces_storage` block: where recent spans are stored for tenants with the processor
/// `local-blocks`, and how much disk space they may take.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TracesStorageConfig {
    /// The directory of recent spans. Default: empty, which means `recent-spans` in the `path` of the
    /// top-level `storage` block.
    pub path: PathBuf,

    /// The maximum size of all tenants' spans together. Above it, the oldest spans of the largest tenant
    /// are deleted. Default: 50GiB.
    pub max_size: ByteSize,

    /// The disk space that is left free. If there is less, the oldest spans of the largest tenant are
    /// deleted. Default: 256MiB.
    pub min_free_space: ByteSize,

    /// When spans are flushed to disk, so that they survive a loss of power. A crash of the process alone
    /// loses no spans with any value. `append` flushes after every push, `segment` when a block is complete,
    /// which takes a few minutes, and `never` leaves it to the operating system. Default: segment.
    pub fsync: Fsync,

    /// Without effect: late spans are stored with their own time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingestion_time_range_slack: Option<Value>,
    /// Without effect: blocks have a format of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<Value>,
    /// Without effect: blocks have a format of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub v2_encoding: Option<Value>,
    /// Without effect: blocks have a format of their own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub search_encoding: Option<Value>,
}

impl Default for TracesStorageConfig {
    fn default() -> Self {
        Self {
            path: PathBuf::new(),
            max_size: ByteSize::mib(50 << 10),
            min_free_space: ByteSize::mib(256),
            fsync: Fsync::default(),
            ingestion_time_range_slack: None,
            version: None,
            v2_encoding: None,
            search_encoding: None,
        }
    }
}

impl TracesStorageConfig {
    /// Returns the configuration of the store for a process with the data directory `data_dir`.
    pub fn span_store(&self, data_dir: &Path) -> StoreConfig {
        StoreConfig {
            directory: match self.path.as_os_str().is_empty() {
                true => data_dir.join("recent-spans"),
                false => self.path.clone(),
            },
            max_bytes: self.max_size.as_u64(),
            min_free_bytes: self.min_free_space.as_u64(),
            fsync: match self.fsync {
                Fsync::Append => SpanFsync::Append,
                Fsync::Segment => SpanFsync::Block,
                Fsync::Never => SpanFsync::Never,
            },
        }
    }

    /// Returns the settings that are given but have no effect.
    pub(super) fn without_effect(&self) -> impl Iterator<Item = String> {
        let given = [
            (
                "ingestion_time_range_slack",
                &self.ingestion_time_range_slack,
            ),
            ("version", &self.version),
            ("v2_encoding", &self.v2_encoding),
            ("search_encoding", &self.search_encoding),
        ];
        given
            .into_iter()
            .filter(|(_, value)| value.is_some())
            .map(|(key, _)| format!("metrics_generator.traces_storage.{key}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_below_the_data_directory_unless_a_path_is_set() {
        let directory = |path: &str| {
            let config = TracesStorageConfig {
                path: path.into(),
                ..TracesStorageConfig::default()
            };
            config.span_store(Path::new("data")).directory
        };
        assert_eq!(directory(""), Path::new("data/recent-spans"));
        assert_eq!(directory("/traces"), Path::new("/traces"));
    }
}
