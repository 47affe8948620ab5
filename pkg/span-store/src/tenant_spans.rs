//! One tenant's recent spans: its log and its blocks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lifecycle::Shutdown;
use parking_lot::Mutex;

use crate::block::writer::{WriteBlockError, unless_canceled};
use crate::block::{self, Block, BlockSummary, RESOURCES_FILE, SPANS_FILE};
use crate::config::SpanFsync;
use crate::decode::SpanDecoder;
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
    /// Opens the directory of a tenant and recovers its log.
    pub(crate) fn open(directory: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&directory)?;
        let (mut contents, mut segments) = (Snapshot::default(), Vec::new());
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some(name) = name.to_str() else { continue };
            if let Some(summary) = BlockSummary::from_directory_name(name) {
                let block = Arc::new(Block::new(&directory, summary));
                contents.blocks.push(block);
            } else if let Some(id) = segment_id(name) {
                segments.push((id, entry.path()));
            } else if name.ends_with(".tmp") {
                // The process ended during a conversion. Its segment is still there.
                fs::remove_dir_all(entry.path())?;
            }
        }
        contents.blocks.sort_by_key(|block| block.summary.id);
        segments.sort_unstable();
        let last_block = contents.blocks.last().map_or(0, |block| block.summary.id);
        let last_segment = segments.last().map_or(0, |(id, _)| *id);
        for (id, path) in segments {
            if contents.blocks.iter().any(|block| block.summary.id == id) {
                // The process ended between the conversion and the deletion of its segment.
                fs::remove_file(path)?;
            } else if let Some(segment) = recover(path, id) {
                contents.segments.push(Arc::new(segment));
            }
        }
        let writer = Writer {
            next_id: last_block.max(last_segment) + 1,
            ..Writer::default()
        };
        Ok(Self {
            directory,
            writer: Mutex::new(writer),
            conversion: Mutex::default(),
            contents: Mutex::new(contents),
        })
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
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
        segment.append(&file, summary, request)?;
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
        let writer = self.writer.lock();
        let mut segments = self.contents.lock().segments.clone();
        if let Some(active) = &writer.active {
            segments.retain(|segment| segment.id() != active.id());
        }
        segments
    }

    /// Converts a closed segment to a block. Queries see either the segment or the block. Returns the block;
    /// `None` if the segment has no spans. After a shutdown the segment is as before, and the next process
    /// converts it.
    pub(crate) fn convert(
        &self,
        segment: &Segment,
        fsync: SpanFsync,
        shutdown: &Shutdown,
    ) -> Result<Option<Arc<Block>>, WriteBlockError> {
        let _conversion = self.conversion.lock();
        // While this thread waited, another one may have converted the segment or deleted the tenant.
        let segments = self.snapshot().segments;
        if segments.iter().all(|other| other.id() != segment.id()) {
            return Ok(None);
        }
        let mut decoder = SpanDecoder::for_block();
        let read = segment.for_each(|record| {
            decoder.add(record);
            unless_canceled(shutdown)
        });
        match read {
            Ok(()) => {}
            Err(WriteBlockError::Io(error)) if error.kind() == io::ErrorKind::InvalidData => {
                let spans = segment.spans().saturating_sub(decoder.len() as u64);
                let path = segment.path().display();
                tracing::error!(%path, %error, spans, "a log of recent spans is corrupt; its other spans are lost");
            }
            Err(error) => return Err(error),
        }
        let block = match decoder.is_empty() {
            true => None,
            false => {
                let is_synced = fsync != SpanFsync::Never;
                Some(self.write_block(decoder, segment.id(), is_synced, shutdown)?)
            }
        };
        let mut contents = self.contents.lock();
        contents.segments.retain(|other| other.id() != segment.id());
        contents.blocks.extend(block.clone());
        segment.delete_when_unused();
        Ok(block)
    }

    fn write_block(
        &self,
        decoder: SpanDecoder,
        id: u64,
        is_synced: bool,
        shutdown: &Shutdown,
    ) -> Result<Arc<Block>, WriteBlockError> {
        let unfinished = self.directory.join(format!("{id:010}.tmp"));
        // An earlier attempt may have failed.
        match fs::remove_dir_all(&unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        let written = block::writer::write(decoder.into_spans(), id, &unfinished, shutdown);
        if written.is_err() {
            // The disk may be full, and the segment may be deleted before another attempt.
            let _ = fs::remove_dir_all(&unfinished);
        }
        let summary = written?;
        if is_synced {
            for file in [SPANS_FILE, RESOURCES_FILE] {
                File::open(unfinished.join(file))?.sync_all()?;
            }
            File::open(&unfinished)?.sync_all()?;
        }
        let directory = self.directory.join(summary.directory_name());
        fs::rename(unfinished, directory)?;
        if is_synced {
            // The segment must not disappear before its block is certain to be there.
            File::open(&self.directory)?.sync_all()?;
        }
        Ok(Arc::new(Block::new(&self.directory, summary)))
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

    /// Deletes the oldest segment that takes no more pushes, as soon as no query reads it, and returns it.
    pub(crate) fn delete_oldest_segment(&self) -> Option<Arc<Segment>> {
        let oldest = self.closed_segments().into_iter().next()?;
        let mut contents = self.contents.lock();
        contents
            .segments
            .retain(|segment| segment.id() != oldest.id());
        oldest.delete_when_unused();
        Some(oldest)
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

    /// Returns whether there are no spans.
    pub(crate) fn is_empty(&self) -> bool {
        let contents = self.contents.lock();
        contents.segments.is_empty() && contents.blocks.is_empty()
    }

    /// Removes the directory if there are no spans. Returns whether that was so; then nothing can be appended
    /// any more.
    pub(crate) fn close_if_empty(&self) -> bool {
        let mut writer = self.writer.lock();
        // A block that a query still reads keeps the directory, and the next start removes both.
        if self.is_empty() {
            self.remove_evaluation_mark();
        }
        writer.is_closed = self.is_empty() && fs::remove_dir(&self.directory).is_ok();
        writer.is_closed
    }

    /// Deletes all spans at once, even if queries read them. Nothing can be appended any more.
    pub(crate) fn delete(&self) -> io::Result<()> {
        let _conversion = self.conversion.lock();
        let mut writer = self.writer.lock();
        writer.is_closed = true;
        writer.close_segment();
        *self.contents.lock() = Snapshot::default();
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

impl Writer {
    /// Ends the active segment. The next push starts another one.
    fn close_segment(&mut self) {
        self.active = None;
        self.file = None;
    }
}

fn segment_id(name: &str) -> Option<u64> {
    name.strip_suffix(".log")?.parse().ok()
}

fn recover(path: PathBuf, id: u64) -> Option<Segment> {
    let shown = path.display().to_string();
    match Segment::recover(path, id) {
        Ok((segment, None)) => Some(segment),
        Ok((segment, Some(torn))) => {
            let (bytes, reason) = (torn.bytes, torn.reason);
            tracing::warn!(path = shown, bytes, %reason, "removed the torn end of a log of recent spans");
            Some(segment)
        }
        Err(error) => {
            tracing::error!(path = shown, %error, "cannot read a log of recent spans; it is ignored");
            None
        }
    }
}
