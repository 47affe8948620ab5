//! One tenant's recent spans: its log and its blocks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lifecycle::durable_files::{if_found, sync_directory, sync_parent};
use parking_lot::Mutex;

use crate::block::writer::WriteBlockError;
use crate::block::{Block, BlockSummary};
use crate::conversion::{self, Conversion};
use crate::gaps::{Gap, Gaps};
use crate::log::record::PushSummary;
use crate::log::segment::Segment;
use crate::metrics::Usage;

/// The largest number of spans in a segment, and so in a block. A conversion needs memory for each.
const MAX_SEGMENT_SPANS: u64 = 200_000;

/// A tenant's recent spans. One append at a time; any number of readers.
#[derive(Debug)]
pub struct TenantSpans {
    directory: PathBuf,
    writer: Mutex<Writer>,
    /// Held while a block is written, so that a deletion of the tenant waits for it.
    conversion: Mutex<()>,
    contents: Mutex<Snapshot>,
    pub(crate) gaps: Gaps,
}

/// The segments and blocks of a tenant at one time. Together they have each span once. Their files exist
/// as long as this value.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The segments of the log, oldest first. Pushes are still appended to the last one.
    pub segments: Vec<Arc<Segment>>,
    /// The blocks, in the order in which their spans arrived.
    pub blocks: Vec<Arc<Block>>,
}

#[derive(Debug, Default)]
struct Writer {
    next_id: u64,
    /// The segment that takes pushes.
    active: Option<Arc<Segment>>,
    /// The open file of the active segment. Idle tenants have none.
    file: Option<File>,
    /// Whether something was appended since the last check.
    is_in_use: bool,
    /// Whether the tenant was removed. Nothing is appended then.
    is_closed: bool,
}

/// A push was not appended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AppendError {
    /// The disk did not take it.
    #[error("cannot write to the log")]
    Io(#[from] io::Error),
    /// The tenant has been removed from the store.
    #[error("the tenant has been removed")]
    Closed,
}

impl TenantSpans {
    /// Creates a tenant without spans. The first append creates its directory.
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            writer: Mutex::new(Writer {
                next_id: 1,
                ..Writer::default()
            }),
            conversion: Mutex::default(),
            contents: Mutex::default(),
            gaps: Gaps::default(),
        }
    }

    /// Opens the directory of a tenant and recovers its log. Ignores files of other programs.
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let mut last_id = 0;
        // This comes before the blocks are listed, because it can move the remaining blocks of a conversion into
        // place.
        for (id, path) in entries(directory, |name| id_of(name, ".tmp"))? {
            if path.is_dir() {
                conversion::recover(directory, id)?;
            } else {
                fs::remove_file(path)?;
            }
        }
        let (mut contents, gaps) = (Snapshot::default(), Gaps::load(directory));
        for (summary, path) in entries(directory, BlockSummary::from_directory_name)? {
            last_id = last_id.max(summary.id);
            if path.is_dir() {
                contents
                    .blocks
                    .push(Arc::new(Block::new(directory, summary)));
            }
        }
        for (id, path) in entries(directory, |name| id_of(name, ".log"))? {
            last_id = last_id.max(id);
            let Some(metadata) = path.metadata().ok().filter(fs::Metadata::is_file) else {
                continue;
            };
            if contents.blocks.iter().any(|block| block.summary.id == id) {
                // The process ended between the conversion and the deletion of its segment.
                fs::remove_file(path)?;
                continue;
            }
            let (segment, gap) = Segment::recover(path, id, &metadata);
            contents.segments.push(Arc::new(segment));
            if let Some(gap) = gap {
                gaps.add(gap);
            }
        }
        contents.sort();
        Ok(Self {
            writer: Mutex::new(Writer {
                next_id: last_id + 1,
                ..Writer::default()
            }),
            contents: Mutex::new(contents),
            gaps,
            ..Self::new(directory.to_owned())
        })
    }

    /// Returns the times in which spans are lost. Take the snapshot first, so that no deletion falls between the two.
    pub fn gaps(&self) -> Vec<Gap> {
        self.gaps.list()
    }

    /// Writes changed gaps to the disk. After a failure, the next call tries again.
    pub(crate) fn save_gaps(&self) {
        if let Err(error) = self.gaps.save(&self.directory) {
            // The loss itself has been logged, and this repeats each second while the disk is full.
            tracing::debug!(path = %self.directory.display(), %error, "cannot save which recent spans are lost");
        }
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Makes the entries of the tenant's directory durable, and the directories that a first append creates.
    pub(crate) fn sync_directories(&self) -> io::Result<()> {
        sync_directory(&self.directory)?;
        sync_parent(&self.directory)?;
        // If an operator has created the store's directory, its parent may be unreadable.
        let _ = sync_directory(&self.directory.join("../.."));
        Ok(())
    }

    /// Returns the current segments and blocks.
    pub fn snapshot(&self) -> Snapshot {
        self.contents.lock().clone()
    }

    /// Returns the number of spans in the log and in blocks of which object storage has no copy.
    pub fn unflushed_spans(&self) -> u64 {
        let Snapshot { segments, blocks } = self.snapshot();
        let chunks = segments.iter().flat_map(|segment| segment.chunks());
        let unflushed = blocks.iter().filter(|block| !block.is_flushed());
        let in_blocks = unflushed.map(|block| block.summary.spans);
        chunks.map(|chunk| chunk.spans).chain(in_blocks).sum()
    }

    /// Returns the blocks of which object storage has no copy.
    pub fn unflushed_blocks(&self) -> Vec<Arc<Block>> {
        let contents = self.contents.lock();
        let blocks = contents.blocks.iter();
        blocks
            .filter(|block| !block.is_flushed())
            .cloned()
            .collect()
    }

    /// Appends a push to the log. A segment that has `max_segment_bytes` afterwards is closed.
    pub(crate) fn append(
        &self,
        summary: &PushSummary,
        request: &[u8],
        max_segment_bytes: u64,
        is_synced: bool,
    ) -> Result<(), AppendError> {
        let mut writer = self.writer.lock();
        if writer.is_closed {
            return Err(AppendError::Closed);
        }
        let segment = match &writer.active {
            Some(segment) => Arc::clone(segment),
            None => {
                let (segment, file) = Segment::create(&self.directory, writer.next_id)?;
                let segment = Arc::new(segment);
                writer.next_id += 1;
                writer.file = Some(file);
                writer.active = Some(Arc::clone(&segment));
                self.contents.lock().segments.push(Arc::clone(&segment));
                segment
            }
        };
        let file = match writer.file.take() {
            Some(file) => file,
            None => segment.open_for_append()?,
        };
        // This comes before the first record, so that the next push repeats it after a failure.
        if is_synced && segment.first_arrival_ns().is_none() {
            self.sync_directories()?;
        }
        if let Err(error) = segment.append(&file, summary, request) {
            // Records behind a partial one could not be read.
            if !file.metadata().is_ok_and(|it| it.len() == segment.bytes()) {
                writer.close_segment();
            }
            return Err(error.into());
        }
        if is_synced {
            file.sync_data()?;
        }
        writer.file = Some(file);
        writer.is_in_use = true;
        if segment.bytes() >= max_segment_bytes || segment.spans() >= MAX_SEGMENT_SPANS {
            writer.close_segment();
        }
        Ok(())
    }

    /// Closes the active segment if `is_due` says so. Otherwise its file is closed if nothing was appended
    /// since the last call, so that idle tenants keep no files open.
    pub(crate) fn rotate(&self, is_due: impl Fn(&Segment) -> bool) {
        let mut writer = self.writer.lock();
        if writer.active.as_deref().is_some_and(is_due) {
            writer.close_segment();
        } else if !writer.is_in_use {
            writer.file = None;
        }
        writer.is_in_use = false;
    }

    /// Returns the segments that take no more pushes and are not converted yet, oldest first.
    pub(crate) fn closed_segments(&self) -> Vec<Arc<Segment>> {
        // The lock is held during the copy. Otherwise a push could start a segment that would count as closed.
        let writer = self.writer.lock();
        let mut segments = self.contents.lock().segments.clone();
        if let Some(active) = &writer.active {
            segments.retain(|segment| segment.id() != active.id());
        }
        segments
    }

    /// Replaces a closed segment by blocks, and returns them. Queries see either the segment or all blocks. After an
    /// error the segment is as before.
    pub(crate) fn convert(
        &self,
        conversion: &Conversion<'_>,
    ) -> Result<Vec<Arc<Block>>, WriteBlockError> {
        let (_conversion, segment) = (self.conversion.lock(), conversion.segment);
        // While this thread waited, another one may have converted the segment or deleted the tenant.
        if segment.is_obsolete() {
            return Ok(Vec::new());
        }
        let summaries = match conversion.run() {
            Err(_) if segment.is_obsolete() => Vec::new(),
            converted => converted?,
        };
        let open = |summary| Arc::new(Block::new(&self.directory, summary));
        let blocks: Vec<_> = summaries.into_iter().map(open).collect();
        // Limits on disk space do not wait for a conversion. `delete_segment` holds this lock, so this check is
        // final.
        let mut contents = self.contents.lock();
        if segment.is_obsolete() {
            // Its spans have been counted as deleted meanwhile.
            for block in &blocks {
                block.delete_when_unused();
            }
            return Ok(Vec::new());
        }
        contents.segments.retain(|other| other.id() != segment.id());
        contents.blocks.extend(blocks.iter().cloned());
        contents.sort();
        segment.delete_when_unused();
        Ok(blocks)
    }

    /// Deletes the blocks for which `is_obsolete` holds, as soon as no query reads them, and returns them.
    pub(crate) fn delete_blocks(&self, is_obsolete: impl Fn(&Block) -> bool) -> Vec<Arc<Block>> {
        let mut contents = self.contents.lock();
        let deleted: Vec<_> = contents
            .blocks
            .extract_if(.., |block| is_obsolete(block))
            .collect();
        for block in &deleted {
            block.delete_when_unused();
        }
        deleted
    }

    /// Deletes a closed segment as soon as no query reads it, and records the gap. Returns `false` if it has been
    /// converted or deleted meanwhile.
    pub(crate) fn delete_segment(&self, segment: &Segment, gap: Option<Gap>) -> bool {
        let mut contents = self.contents.lock();
        if segment.is_obsolete() {
            return false;
        }
        if let Some(gap) = gap {
            self.gaps.add(gap);
        }
        contents.segments.retain(|other| other.id() != segment.id());
        segment.delete_when_unused();
        true
    }

    /// Returns the disk space in use.
    pub(crate) fn usage(&self) -> Usage {
        let contents = self.contents.lock();
        Usage {
            log_bytes: contents.segments.iter().map(|it| it.bytes()).sum(),
            block_bytes: contents.blocks.iter().map(|it| it.summary.bytes).sum(),
            blocks: contents.blocks.len() as u64,
        }
    }

    /// Returns whether there are neither spans nor gaps.
    pub(crate) fn is_empty(&self) -> bool {
        let contents = self.contents.lock();
        contents.segments.is_empty() && contents.blocks.is_empty() && self.gaps().is_empty()
    }

    /// Removes the directory if there are no spans. Returns whether that was so; then nothing can be appended
    /// any more.
    pub(crate) fn close_if_empty(&self) -> bool {
        let mut writer = self.writer.lock();
        // A block that a query still reads keeps the directory, and the next start removes both.
        if self.is_empty() {
            self.remove_evaluation_mark();
        }
        writer.is_closed = self.is_empty() && if_found(fs::remove_dir(&self.directory)).is_ok();
        writer.is_closed
    }

    /// Deletes all spans at once, even if queries read them. Nothing can be appended any more.
    pub(crate) fn delete(&self) -> io::Result<()> {
        let _conversion = self.conversion.lock();
        let mut writer = self.writer.lock();
        writer.is_closed = true;
        writer.close_segment();
        for segment in std::mem::take(&mut *self.contents.lock()).segments {
            segment.delete_when_unused();
        }
        // This also waits for a thread that saves them, and would create the directory again.
        self.gaps.retain(|_| false);
        self.save_gaps();
        match fs::remove_dir_all(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                // The tenant stays in the store, where appends would wait for its removal.
                writer.is_closed = false;
                Err(error)
            }
            _ => Ok(()),
        }
    }
}

impl Snapshot {
    /// Restores the order of arrival.
    fn sort(&mut self) {
        self.segments.sort_by_key(|segment| segment.id());
        self.blocks
            .sort_by_key(|block| (block.summary.id, block.summary.last_end_ms));
    }
}

impl Writer {
    /// Ends the active segment. The next push starts another one.
    fn close_segment(&mut self) {
        self.active = None;
        self.file = None;
    }
}

/// Returns the entries of a directory whose names `parse` accepts.
fn entries<T>(
    directory: &Path,
    parse: impl Fn(&str) -> Option<T>,
) -> io::Result<Vec<(T, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let parsed = entry.file_name().to_str().and_then(&parse);
        found.extend(parsed.map(|parsed| (parsed, entry.path())));
    }
    Ok(found)
}

/// Reads a name of ten digits and an extension.
fn id_of(name: &str, extension: &str) -> Option<u64> {
    let digits = name.strip_suffix(extension)?;
    digits.parse().ok().filter(|_| digits.len() == 10)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;
    use crate::testing::{record, service, span};

    #[test]
    fn a_partial_record_that_cannot_be_removed_closes_its_segment() {
        let summary = record(vec![service("web", vec![span(1, 1, 0, 5, "a")])]).summary;
        for (written, expected_segments) in [("", 1), ("half a header", 2)] {
            let directory = tempfile::tempdir().unwrap();
            let spans = TenantSpans::new(directory.path().join("store/tenant"));
            let append = |request: &str| spans.append(&summary, request.as_bytes(), u64::MAX, true);
            append("first").unwrap();
            // Both writing and truncating fail with a read-only file.
            let read_only = File::open(spans.snapshot().segments[0].path()).unwrap();
            let mut file = spans.writer.lock().file.replace(read_only).unwrap();
            file.write_all(written.as_bytes()).unwrap();
            append("lost").unwrap_err();
            append("last").unwrap();

            let segments = spans.snapshot().segments;
            assert_eq!(segments.len(), expected_segments);
            let records = segments
                .iter()
                .flat_map(|it| it.read(&it.chunks()[0]).unwrap());
            let requests: Vec<_> = records.map(|record| record.request).collect();
            assert_eq!(requests, ["first", "last"]);
        }
    }
}
