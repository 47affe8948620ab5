//! Converts a segment of the log to blocks: to one if the tenant has enough memory, otherwise to several.
//!
//! Each block is a background job of the tenant. All are staged in `<id>.tmp`, and moving the first one out of it is
//! the commit. After a crash, [`recover`] moves the others or deletes all of them, so each span exists once.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use lifecycle::Shutdown;
use lifecycle::durable_files::{if_found, sync_directory};
use model::TenantId;
use scheduler::{JobClass, Scheduler, Stopped};

use crate::block::writer::{self, WriteBlockError, unless_canceled};
use crate::block::{BlockSummary, RESOURCES_FILE, SPANS_FILE};
use crate::decode::SpanDecoder;
use crate::gaps::{Gap, GapReason};
use crate::log::record::Record;
use crate::log::segment::{Segment, read_record};
use crate::tenant_spans::TenantSpans;

/// The limits of writing blocks. The blocks of a segment share the time limit.
pub(crate) const WRITE_BLOCK: JobClass = JobClass {
    name: "write-block",
    time_limit: Duration::from_secs(300),
    time_limit_name: "the time limit for writing blocks",
    max_running: 16,
    max_running_per_tenant: 1,
    // If all CPUs are busy, this gets a third of the time of another thread, which is enough to keep up with the log.
    niceness: 5,
    is_background: true,
};

/// The columns of a block get this part of the free memory. Their buffers can double with the last span, encoding
/// makes two copies of a column, and a push is in memory, too.
const COLUMN_SHARE: usize = 6;

/// How often the size of blocks is divided by four after a job has run out of memory.
const MAX_REDUCTIONS: u32 = 3;

/// Blocks may take this many times the size of their segment, and [`EXTRA_BYTES`]. Each scope has a copy of its
/// resource, so a small push could otherwise fill the disk.
const MAX_GROWTH: u64 = 4;

/// The disk space for the metadata of a small segment's blocks, in bytes.
const EXTRA_BYTES: u64 = 16 << 20;

/// The conversion of one closed segment.
pub(crate) struct Conversion<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) spans: &'a TenantSpans,
    pub(crate) segment: &'a Segment,
    pub(crate) scheduler: &'a Scheduler,
    pub(crate) is_synced: bool,
    pub(crate) shutdown: &'a Shutdown,
}

/// The place of a span in a segment.
#[derive(Clone, Copy, Default)]
struct Position {
    /// The position of its record in the file, in bytes.
    offset: u64,
    /// The number of spans before it in that record.
    span: usize,
}

/// The spans of the next block.
struct Batch {
    decoder: SpanDecoder,
    /// The memory of the decoder, in bytes.
    bytes: usize,
    max_bytes: usize,
    /// The latest end that one of its pushes accepts, in nanoseconds since 1970.
    max_end_ns: u64,
}

impl Conversion<'_> {
    /// Writes and commits the blocks, and returns them. The thread must not be in a job.
    pub(crate) fn run(&self) -> Result<Vec<BlockSummary>, WriteBlockError> {
        let (directory, id) = (self.spans.directory(), self.segment.id());
        // An earlier attempt may have failed, before or after its commit.
        if !recover(directory, id)? {
            if let Err(error) = self.stage() {
                // The disk may be full, and the segment may be deleted before another attempt.
                let _ = fs::remove_dir_all(self.staging());
                return Err(error);
            }
            commit(directory, id)?;
        }
        if self.is_synced {
            // The segment must not disappear before its blocks are certain to be there.
            self.spans.sync_directories()?;
        }
        Ok(blocks_in(directory, id)?)
    }

    fn staging(&self) -> PathBuf {
        staging(self.spans.directory(), self.segment.id())
    }

    fn stage(&self) -> Result<(), WriteBlockError> {
        fs::create_dir(self.staging())?;
        let (start, unnamed) = (Instant::now(), self.staging().join("block.tmp"));
        let mut next = Some(Position::default());
        let (mut reductions, mut lasting_reductions) = (0, 0);
        let (mut bytes, mut earliest_end_ms) = (0, 0);
        while let Some(position) = next {
            let class = JobClass {
                time_limit: WRITE_BLOCK.time_limit.saturating_sub(start.elapsed()),
                ..WRITE_BLOCK
            };
            let write = || self.write_block(position, reductions, &unnamed);
            let (block, rest) = match self
                .scheduler
                .run_here(self.tenant.as_str(), class, write)?
            {
                Err(WriteBlockError::Stopped(
                    reason @ (Stopped::TooLarge { .. } | Stopped::OutOfMemory),
                )) if reductions < MAX_REDUCTIONS => {
                    reductions += 1;
                    // A short conflict with other jobs must not make all later blocks small.
                    lasting_reductions += u32::from(reason != Stopped::OutOfMemory);
                    if_found(fs::remove_dir_all(&unnamed))?;
                    continue;
                }
                written => written?,
            };
            (next, reductions) = (rest, lasting_reductions);
            let Some(mut block) = block else { continue };
            // The blocks have the same id. This makes their names unique, and keeps their order.
            block.last_end_ms = block.last_end_ms.max(earliest_end_ms);
            earliest_end_ms = block.last_end_ms + 1;
            bytes += block.bytes;
            if bytes > self.segment.bytes() * MAX_GROWTH + EXTRA_BYTES {
                return Err(WriteBlockError::LargerThanLog);
            }
            if self.is_synced {
                for file in [SPANS_FILE, RESOURCES_FILE] {
                    File::open(unnamed.join(file))?.sync_all()?;
                }
                sync_directory(&unnamed)?;
            }
            fs::rename(&unnamed, self.staging().join(block.directory_name()))?;
        }
        if self.is_synced {
            sync_directory(&self.staging())?;
        }
        // After the commit, a start no longer finds the damage in the segment.
        self.spans.save_gaps();
        Ok(())
    }

    /// Writes the spans from a position on, as far as memory allows. Returns the block if there were any, and the
    /// position of the remaining ones.
    fn write_block(
        &self,
        from: Position,
        reductions: u32,
        directory: &Path,
    ) -> Result<(Option<BlockSummary>, Option<Position>), WriteBlockError> {
        // Queries give way to this job, so a full pool is no reason for tiny blocks.
        let free_bytes = scheduler::free_bytes().max(self.scheduler.tenant_limit().bytes() / 4);
        let mut batch = Batch {
            decoder: SpanDecoder::for_block(),
            bytes: 0,
            max_bytes: free_bytes / COLUMN_SHARE / 4_usize.pow(reductions),
            max_end_ns: 0,
        };
        let rest = self.fill(&mut batch, from)?;
        if batch.decoder.is_empty() {
            return Ok((None, rest));
        }
        let spans = batch.decoder.into_spans();
        let mut block = writer::write(spans, self.segment.id(), directory, self.shutdown)?;
        // A span that starts in the far future must not keep the block from expiring.
        block.first_start_ms = block.first_start_ms.min(batch.max_end_ns / 1_000_000);
        block.last_end_ms = block.last_end_ms.min(batch.max_end_ns.div_ceil(1_000_000));
        scheduler::checkpoint()?;
        Ok((Some(block), rest))
    }

    /// Adds spans until the batch is full, and returns the position of the remaining ones.
    fn fill(&self, batch: &mut Batch, from: Position) -> Result<Option<Position>, WriteBlockError> {
        let file = File::open(self.segment.path())?;
        for chunk in self.segment.chunks() {
            let (mut offset, end) = (chunk.offset.max(from.offset), chunk.offset + chunk.bytes);
            while offset < end {
                unless_canceled(self.shutdown)?;
                if self.segment.is_obsolete() {
                    return Err(Stopped::Canceled.into());
                }
                let read = read_record(&file, offset, end);
                // A stopped job makes the read fail with an I/O error. `stage` needs the real reason to try a
                // smaller block.
                scheduler::checkpoint()?;
                let (record, bytes) = match read {
                    Err(error)
                        if matches!(
                            error.kind(),
                            ErrorKind::InvalidData | ErrorKind::UnexpectedEof
                        ) =>
                    {
                        let (path, bytes) = (self.segment.path().display(), end - offset);
                        tracing::error!(%path, %error, bytes, "a log of recent spans is corrupt; some of its spans are lost");
                        let period = (chunk.first_start_ns, chunk.last_end_ns);
                        self.spans.gaps.add(Gap::new(GapReason::Damaged, period));
                        break;
                    }
                    read => read?,
                };
                let first = if offset == from.offset { from.span } else { 0 };
                if let Some(span) = batch.add(&record, first)? {
                    return Ok(Some(Position { offset, span }));
                }
                offset += bytes;
            }
        }
        Ok(None)
    }
}

impl Batch {
    /// Adds the spans of a push from the index `first` on. Returns the index of the first one that does not fit.
    fn add(&mut self, record: &Record, first: usize) -> Result<Option<usize>, Stopped> {
        let (before, allocated) = (self.bytes, scheduler::allocated());
        let used = || before.saturating_add_signed(scheduler::allocated() - allocated);
        // Each block takes at least one span, however large.
        let required = self.decoder.is_empty().then_some(first);
        let (mut count, mut rest) = (0, None);
        self.decoder.add_if(record, |span| {
            let index = count;
            count += 1;
            if index < first || rest.is_some() {
                return false;
            }
            if used() + span.len() > self.max_bytes && required != Some(index) {
                rest = Some(index);
                return false;
            }
            // Any span can double the buffers.
            scheduler::reserve(used() + 2 * span.len()).is_ok()
        });
        self.bytes = used();
        self.max_end_ns = self.max_end_ns.max(record.summary.selection.max_end_ns);
        // A stopped job leaves out spans.
        scheduler::checkpoint().map(|()| rest)
    }
}

/// Completes an interrupted conversion if it was committed, and otherwise removes its files. Returns whether it was.
pub(crate) fn recover(directory: &Path, id: u64) -> io::Result<bool> {
    let (staging, is_committed) = (
        staging(directory, id),
        !blocks_in(directory, id)?.is_empty(),
    );
    if is_committed && staging.exists() {
        commit(directory, id)?;
    } else {
        if_found(fs::remove_dir_all(staging))?;
    }
    Ok(is_committed)
}

fn commit(directory: &Path, id: u64) -> io::Result<()> {
    let staging = staging(directory, id);
    for block in blocks_in(&staging, id)? {
        let name = block.directory_name();
        fs::rename(staging.join(&name), directory.join(name))?;
    }
    fs::remove_dir_all(staging)
}

fn staging(directory: &Path, id: u64) -> PathBuf {
    directory.join(format!("{id:010}.tmp"))
}

/// Returns the blocks of one segment.
fn blocks_in(directory: &Path, id: u64) -> io::Result<Vec<BlockSummary>> {
    let mut blocks = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let block = entry
            .file_name()
            .to_str()
            .and_then(BlockSummary::from_directory_name);
        blocks.extend(block.filter(|block| block.id == id && entry.path().is_dir()));
    }
    Ok(blocks)
}
