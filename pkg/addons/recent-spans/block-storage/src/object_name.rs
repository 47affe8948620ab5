//! Names of objects: `<prefix>/span-blocks-v1/<tenant>/<hour>/<origin>-<retention>h-<block>/<file>`.
//!
//! They sort by the hour in which a block's last span ended, so a query over recent times lists few objects, and so
//! does indexing. Indexes are `<tenant>/trace-index-v1/<hour>-<random>`. They sort last, so each listing of
//! blocks has them, too.

use std::time::Duration;

use model::TenantId;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use span_store::block::BlockSummary;
use xxhash_rust::xxh3::xxh3_64;

use crate::Origin;

/// The directory of all tenants, with the version of the names.
pub(crate) const ROOT: &str = "span-blocks-v1";

/// The directory of a tenant's indexes, with the version of their format.
pub(crate) const INDEX_DIRECTORY: &str = "trace-index-v1";

pub(crate) const HOUR_MS: u64 = 3_600_000;

/// The length of a window in hours. A lookup needs a request for each window.
const WINDOW_HOURS: u64 = 6;

/// A hash that identifies a block, on disk and in object storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BlockKey(pub(crate) u64);

/// The hours whose blocks are indexed together, identified by the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Window(u64);

/// The identity of a block among those of its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct BlockName {
    pub(crate) origin: Origin,
    /// The retention of the tenant when the block was written.
    pub(crate) retention_hours: u64,
    pub(crate) summary: BlockSummary,
}

impl BlockKey {
    pub(crate) fn new(tenant: &TenantId, origin: Origin, summary: &BlockSummary) -> Self {
        let name = format!("{tenant}/{origin}-{}", summary.directory_name());
        Self(xxh3_64(name.as_bytes()))
    }
}

impl Window {
    pub(crate) fn at(unix_ms: u64) -> Self {
        Self(unix_ms / HOUR_MS / WINDOW_HOURS * WINDOW_HOURS)
    }

    /// Returns its start, in nanoseconds since 1970.
    pub(crate) fn start_ns(self) -> u64 {
        self.0.saturating_mul(HOUR_MS * 1_000_000)
    }

    /// Returns the window of an index; `None` for other objects.
    pub(crate) fn of_index(object: &Path) -> Option<Self> {
        let (hour, _) = object.filename()?.split_once('-')?;
        let is_index = object.parent()?.filename() == Some(INDEX_DIRECTORY);
        hour.parse().ok().filter(|_| is_index).map(Self)
    }

    /// Returns an unused name for an index, below the directory of its tenant.
    pub(crate) fn new_index(self, tenant: &Path) -> Path {
        let name = format!("{:07}-{:016x}", self.0, rand::random::<u64>());
        tenant.clone().join(INDEX_DIRECTORY).join(name)
    }
}

impl BlockName {
    pub(crate) fn key(&self, tenant: &TenantId) -> BlockKey {
        BlockKey::new(tenant, self.origin, &self.summary)
    }

    pub(crate) fn window(&self) -> Window {
        Window::at(self.summary.last_end_ms)
    }

    /// Returns the directory of the block, below that of its tenant.
    pub(crate) fn directory(&self, tenant: &Path) -> Path {
        let name = format!(
            "{}-{}h-{}",
            self.origin,
            self.retention_hours,
            self.summary.directory_name()
        );
        hour_directory(tenant, self.summary.last_end_ms).join(name)
    }

    /// Returns the time from which the block is deleted, in milliseconds since 1970.
    pub(crate) fn expiry_ms(&self, retention: Duration) -> u64 {
        // A node with outdated or missing overrides must not shorten the retention of other nodes.
        let written = Duration::from_millis(self.retention_hours.saturating_mul(HOUR_MS));
        hour_expiry_ms(self.summary.last_end_ms, retention.max(written))
    }

    /// Returns the block that an object belongs to; `None` for other objects.
    pub(crate) fn of_object(object: &Path) -> Option<Self> {
        let directory = object.parent()?;
        let (origin, rest) = directory.filename()?.split_once('-')?;
        let (hours, summary) = rest.split_once("h-")?;
        Some(Self {
            origin: Origin::parse(origin)?,
            retention_hours: hours.parse().ok()?,
            summary: BlockSummary::from_directory_name(summary)?,
        })
    }
}

/// Returns the directory of the blocks that end in the same hour as a time.
pub(crate) fn hour_directory(tenant: &Path, unix_ms: u64) -> Path {
    // Seven digits are enough for all times in nanoseconds that fit 64 bits.
    tenant.clone().join(format!("{:07}", unix_ms / HOUR_MS))
}

/// Returns when all blocks have expired that end in the same hour as a time. They are deleted together.
pub(crate) fn hour_expiry_ms(unix_ms: u64, retention: Duration) -> u64 {
    let end_ms = (unix_ms / HOUR_MS + 1).saturating_mul(HOUR_MS);
    end_ms.saturating_add(retention.as_millis().try_into().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_without_indexes_take_them_neither_for_blocks_nor_for_expired_hours() {
        let (tenant, window) = (Path::from("t"), Window::at(1_699_999_260_000));
        let index = window.new_index(&tenant);
        assert!(index.as_ref().starts_with("t/trace-index-v1/0472218-"));
        assert_eq!(Window::of_index(&index), Some(window));
        assert_eq!(BlockName::of_object(&index), None);
        assert!(index > hour_directory(&tenant, u64::MAX / 1_000_000));
    }

    #[test]
    fn names_of_version_1_stay_readable() {
        let directory =
            "t/0472222/00000000000000ff-72h-0000000007-1699999200000-1699999260000-5-900";
        let name = BlockName::of_object(&Path::from(format!("{directory}/spans.parquet"))).unwrap();
        assert_eq!((name.summary.id, name.summary.spans), (7, 5));
        assert_eq!(name.directory(&Path::from("t")).as_ref(), directory);
        assert_eq!(
            BlockName::of_object(&Path::from("t/0472222/notes.txt")),
            None
        );
    }
}
