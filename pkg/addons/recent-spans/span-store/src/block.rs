//! Blocks: immutable Parquet files with spans of one log segment, sorted by trace.
//!
//! A block is a directory. It is written under a temporary name and becomes visible by a rename. Its
//! name says what is in it, so that a start opens no files.

mod column_chunk;
mod delta;
mod file_plan;
mod run_length;
pub mod schema;
pub(crate) mod writer;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::ReadAt;

/// The file with the spans.
pub const SPANS_FILE: &str = "spans.parquet";

/// The file with the resources and instrumentation scopes of the spans.
pub const RESOURCES_FILE: &str = "resources.parquet";

/// An empty file that exists if object storage has a copy of the block.
const FLUSHED_FILE: &str = "flushed";

/// What a block contains. Its directory is named
/// `<id>-<first start in ms>-<last end in ms>-<spans>-<bytes>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BlockSummary {
    /// The number of the segment that the block was converted from. Several blocks can have the same.
    pub id: u64,
    /// The earliest start of a span, in milliseconds since 1970, rounded down.
    pub first_start_ms: u64,
    /// The latest end of a span, in milliseconds since 1970, rounded up.
    pub last_end_ms: u64,
    /// The number of spans.
    pub spans: u64,
    /// The size of the files.
    pub bytes: u64,
}

/// A block on disk or in object storage. Files on disk exist as long as this value does, except if the
/// tenant is deleted.
#[derive(Debug)]
pub struct Block {
    /// What the block contains.
    pub summary: BlockSummary,
    directory: PathBuf,
    pub(crate) remote: Option<RemoteFiles>,
    is_flushed: AtomicBool,
    is_obsolete: AtomicBool,
}

/// The files of a block in object storage.
#[derive(Debug)]
pub struct RemoteFiles {
    /// The content of [`SPANS_FILE`].
    pub spans: Arc<dyn ReadAt>,
    /// The content of [`RESOURCES_FILE`].
    pub resources: Arc<dyn ReadAt>,
}

impl BlockSummary {
    /// Returns the earliest start and the latest end of its spans, in nanoseconds since 1970.
    pub fn period_ns(&self) -> (u64, u64) {
        let nanoseconds = |ms: u64| ms.saturating_mul(1_000_000);
        (
            nanoseconds(self.first_start_ms),
            nanoseconds(self.last_end_ms),
        )
    }

    /// Returns the name of the block's directory.
    pub fn directory_name(&self) -> String {
        let Self {
            id,
            first_start_ms,
            last_end_ms,
            spans,
            bytes,
        } = self;
        format!("{id:010}-{first_start_ms}-{last_end_ms}-{spans}-{bytes}")
    }

    /// Reads the name of a block's directory; `None` if it is no such name.
    pub fn from_directory_name(name: &str) -> Option<Self> {
        let mut numbers = name.split('-').map(|number| number.parse().ok());
        let summary = Self {
            id: numbers.next()??,
            first_start_ms: numbers.next()??,
            last_end_ms: numbers.next()??,
            spans: numbers.next()??,
            bytes: numbers.next()??,
        };
        numbers.next().is_none().then_some(summary)
    }
}

impl Block {
    /// Makes a handle for the block with this summary in a tenant's directory.
    pub fn new(tenant_directory: &Path, summary: BlockSummary) -> Self {
        let directory = tenant_directory.join(summary.directory_name());
        Self {
            summary,
            remote: None,
            is_flushed: AtomicBool::new(directory.join(FLUSHED_FILE).exists()),
            is_obsolete: AtomicBool::new(false),
            directory,
        }
    }

    /// Makes a handle for a block in object storage. `name` identifies it in caches and messages.
    pub fn remote(name: &str, summary: BlockSummary, files: RemoteFiles) -> Self {
        Self {
            summary,
            directory: name.into(),
            remote: Some(files),
            is_flushed: AtomicBool::new(true),
            is_obsolete: AtomicBool::new(false),
        }
    }

    /// Returns whether the block is read from object storage.
    pub fn is_remote(&self) -> bool {
        self.remote.is_some()
    }

    /// Returns whether object storage has a copy.
    pub fn is_flushed(&self) -> bool {
        self.is_flushed.load(Ordering::Relaxed)
    }

    /// Records that object storage has a copy.
    pub fn mark_flushed(&self) {
        self.is_flushed.store(true, Ordering::Relaxed);
        // Without the file, the next process only writes the same objects again.
        let _ = fs::write(self.directory.join(FLUSHED_FILE), "");
    }

    /// Returns the path of the file with the spans.
    pub fn spans_path(&self) -> PathBuf {
        self.directory.join(SPANS_FILE)
    }

    /// Returns the path of the file with the resources.
    pub fn resources_path(&self) -> PathBuf {
        self.directory.join(RESOURCES_FILE)
    }

    /// Deletes the files as soon as the last reader is done.
    pub(crate) fn delete_when_unused(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if self.is_obsolete.load(Ordering::Relaxed)
            && let Err(error) = fs::remove_dir_all(&self.directory)
            && error.kind() != io::ErrorKind::NotFound
        {
            let path = self.directory.display();
            tracing::warn!(%path, %error, "cannot delete a block of recent spans");
        }
    }
}

#[cfg(test)]
mod tests;
