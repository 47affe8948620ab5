//! One file of a tenant's log, with an index of its chunks in memory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, IoSlice, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use lifecycle::Backoff;
use parking_lot::Mutex;
use telemetry::Expected as _;

use super::record::{self, HEADER_BYTES, PushSummary, Record, RecordError, SEGMENT_HEADER};
use crate::gaps::{Gap, GapReason, modified_ns};

/// The size in bytes at which a chunk is complete. Queries decode and cache a chunk as a whole.
const CHUNK_BYTES: u64 = 8 << 20;

/// The buffer for checking a segment at the start, in bytes.
const RECOVERY_BUFFER_BYTES: usize = 256 << 10;

/// The longest back-off after a conversion that failed at once.
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// The back-off is at least this many times as long as the failed conversion.
const BACKOFF_PER_ATTEMPT: u32 = 10;

/// A segment of the log. Readers use it while pushes are appended, and after its conversion to a block.
#[derive(Debug)]
pub struct Segment {
    id: u64,
    path: PathBuf,
    chunks: Mutex<Vec<Chunk>>,
    /// Whether the file is deleted when the last reader is done.
    is_obsolete: AtomicBool,
    /// The size in bytes and the time of the last change of a file that cannot be read. It has no chunks.
    unreadable: Option<(u64, u64)>,
    /// The end of the last failed conversion, and the time to wait after it.
    backoff: Mutex<Option<(Instant, Duration)>>,
}

/// Records that follow each other in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The position of the first record in the file.
    pub offset: u64,
    /// The size of the records in bytes.
    pub bytes: u64,
    /// The number of stored spans.
    pub spans: u64,
    /// The earliest start of a span, in nanoseconds since 1970.
    pub first_start_ns: u64,
    /// The latest end of a span, in nanoseconds since 1970.
    pub last_end_ns: u64,
    /// The arrival of the first push, in nanoseconds since 1970.
    pub first_arrival_ns: u64,
}

impl Chunk {
    /// Returns whether nothing will be added to the chunk, so that its spans can be cached.
    pub fn is_complete(&self) -> bool {
        self.bytes >= CHUNK_BYTES
    }

    fn start(offset: u64, summary: &PushSummary) -> Self {
        Self {
            offset,
            bytes: 0,
            spans: 0,
            first_start_ns: u64::MAX,
            last_end_ns: 0,
            first_arrival_ns: summary.arrival_ns,
        }
    }

    fn add(&mut self, summary: &PushSummary, bytes: u64) {
        self.bytes += bytes;
        self.spans += u64::from(summary.spans);
        let (first_start_ns, last_end_ns) = summary.period_ns();
        self.first_start_ns = self.first_start_ns.min(first_start_ns);
        self.last_end_ns = self.last_end_ns.max(last_end_ns);
    }
}

impl Segment {
    /// Creates a segment file.
    pub(crate) fn create(directory: &Path, id: u64) -> io::Result<(Self, File)> {
        fs::create_dir_all(directory)?;
        let path = directory.join(format!("{id:010}.log"));
        let mut file = OpenOptions::new()
            .create_new(true)
            .append(true)
            .open(&path)?;
        if let Err(error) = file.write_all(&SEGMENT_HEADER) {
            // The next attempt uses the same name.
            let _ = fs::remove_file(&path);
            return Err(error);
        }
        Ok((Self::new(id, path), file))
    }

    /// Opens the segment of an earlier process, up to the first damage. Also returns the time of the lost spans.
    /// Nothing may be appended.
    pub(crate) fn recover(path: PathBuf, id: u64, metadata: &fs::Metadata) -> (Self, Option<Gap>) {
        let (mut segment, until_ns) = (Self::new(id, path), modified_ns(metadata));
        let from_ns = segment.index(metadata.len()).unwrap_or_else(|error| {
            tracing::error!(path = %segment.path.display(), %error, "cannot read a log of recent spans; it is ignored until it expires");
            segment.chunks.get_mut().clear();
            segment.unreadable = Some((metadata.len(), until_ns));
            segment.give_up();
            Some(0)
        });
        let gap = |from_ns| Gap::new(GapReason::Damaged, (from_ns, until_ns));
        (segment, from_ns.map(gap))
    }

    /// Finds the chunks in a file of `size` bytes. After damage, returns the earliest time of a lost span.
    fn index(&self, size: u64) -> io::Result<Option<u64>> {
        let (mut offset, mut from_ns) = (SEGMENT_HEADER.len() as u64, 0);
        if size <= offset {
            return Ok(None);
        }
        let mut file = BufReader::with_capacity(RECOVERY_BUFFER_BYTES, File::open(&self.path)?);
        let mut header = SEGMENT_HEADER;
        file.read_exact(&mut header)?;
        // A damaged name does no harm, because each record has a checksum.
        let [name @ .., _version] = SEGMENT_HEADER;
        if header.starts_with(&name) && header != SEGMENT_HEADER {
            return Err(io::Error::other(
                "the file is not a segment of this version",
            ));
        }
        while offset < size {
            match record::verify(&mut file)? {
                Ok((summary, bytes)) => {
                    self.note(offset, &summary, bytes);
                    offset += bytes;
                    // Later pushes did not store older spans than this one would have.
                    from_ns = summary.selection.min_end_ns;
                }
                Err(reason) => {
                    let (path, bytes) = (self.path.display(), size - offset);
                    tracing::warn!(%path, bytes, %reason, "skipped the damaged end of a log of recent spans");
                    return Ok(Some(from_ns));
                }
            }
        }
        Ok(None)
    }

    fn new(id: u64, path: PathBuf) -> Self {
        Self {
            id,
            path,
            chunks: Mutex::default(),
            is_obsolete: AtomicBool::new(false),
            unreadable: None,
            backoff: Mutex::default(),
        }
    }

    /// Returns the file for more appends.
    pub(crate) fn open_for_append(&self) -> io::Result<File> {
        OpenOptions::new().append(true).open(&self.path)
    }

    /// Appends a push. The caller makes sure that there is only one append at a time. After an error
    /// the segment is as before, but its file can end with a part of the record.
    pub(crate) fn append(
        &self,
        file: &File,
        summary: &PushSummary,
        request: &[u8],
    ) -> io::Result<()> {
        let offset = self.bytes();
        let header = record::encode_header(summary, request);
        if let Err(error) = write_both(file, &header, request) {
            // A part may have been written. If it cannot be removed, the next start skips it.
            file.set_len(offset)?;
            return Err(error);
        }
        // Queries read only up to the noted size, so they never see half a record.
        self.note(offset, summary, (HEADER_BYTES + request.len()) as u64);
        Ok(())
    }

    fn note(&self, offset: u64, summary: &PushSummary, bytes: u64) {
        let mut chunks = self.chunks.lock();
        if chunks.last().is_none_or(Chunk::is_complete) {
            chunks.push(Chunk::start(offset, summary));
        }
        if let Some(chunk) = chunks.last_mut().expected() {
            chunk.add(summary, bytes);
        }
    }

    /// Returns the number of the segment. The blocks that it is converted to have the same.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the path of the file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the parts of the segment as they are now. Records are only added to the last one.
    pub fn chunks(&self) -> Vec<Chunk> {
        self.chunks.lock().clone()
    }

    /// Returns the size of the file in bytes.
    pub fn bytes(&self) -> u64 {
        let chunks = self.chunks.lock();
        let end = chunks.last().map(|chunk| chunk.offset + chunk.bytes);
        let end = end.or(self.unreadable.map(|(bytes, _)| bytes));
        end.unwrap_or(SEGMENT_HEADER.len() as u64)
    }

    /// Returns the number of stored spans.
    pub fn spans(&self) -> u64 {
        self.chunks.lock().iter().map(|chunk| chunk.spans).sum()
    }

    /// Returns the arrival of the first push, in nanoseconds since 1970. `None` without pushes.
    pub fn first_arrival_ns(&self) -> Option<u64> {
        self.chunks
            .lock()
            .first()
            .map(|chunk| chunk.first_arrival_ns)
    }

    /// Reads the pushes of a chunk.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or a record is corrupt.
    pub fn read(&self, chunk: &Chunk) -> io::Result<Vec<Record>> {
        let mut bytes = read_range(&File::open(&self.path)?, chunk.offset, chunk.bytes)?;
        let mut records = Vec::new();
        while !bytes.is_empty() {
            let (record, size) = record::decode(&bytes).map_err(corrupt)?;
            records.push(record);
            bytes = bytes.slice(size..);
        }
        Ok(records)
    }

    /// Returns the earliest start and the latest end of its spans, in nanoseconds since 1970; `None` without spans.
    pub fn period_ns(&self) -> Option<(u64, u64)> {
        let chunks = self.chunks.lock();
        let first = chunks.iter().map(|chunk| chunk.first_start_ns).min();
        first.zip(chunks.iter().map(|chunk| chunk.last_end_ns).max())
    }

    /// Returns the time from which the retention counts, in nanoseconds since 1970.
    pub(crate) fn last_end_ns(&self) -> u64 {
        self.period_ns()
            .or(self.unreadable)
            .map_or(0, |(_, end_ns)| end_ns)
    }

    /// Returns whether the file could be read at the start.
    pub(crate) fn is_readable(&self) -> bool {
        self.unreadable.is_none()
    }

    /// Doubles the time until the next conversion, after an attempt of this duration has failed.
    pub(crate) fn back_off(&self, attempt: Duration) {
        let mut backoff = self.backoff.lock();
        let doubled = backoff.map_or(Duration::from_secs(1), |(_, last)| {
            Backoff::new(last, MAX_BACKOFF).delay_after(1)
        });
        let pause = doubled.max(attempt * BACKOFF_PER_ATTEMPT);
        *backoff = Some((Instant::now(), pause));
    }

    /// Ends the attempts of this process to convert the segment.
    pub(crate) fn give_up(&self) {
        *self.backoff.lock() = Some((Instant::now(), Duration::MAX));
    }

    /// Returns whether the next conversion has to wait.
    pub(crate) fn is_backing_off(&self) -> bool {
        self.backoff
            .lock()
            .is_some_and(|(since, pause)| since.elapsed() < pause)
    }

    /// Returns whether the segment has been converted or deleted.
    pub(crate) fn is_obsolete(&self) -> bool {
        self.is_obsolete.load(Ordering::Relaxed)
    }

    /// Deletes the file as soon as the last reader is done.
    pub(crate) fn delete_when_unused(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }
}

impl Drop for Segment {
    fn drop(&mut self) {
        if self.is_obsolete.load(Ordering::Relaxed)
            && let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot delete a segment of recent spans");
        }
    }
}

fn corrupt(error: RecordError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn write_both(mut file: &File, header: &[u8], request: &[u8]) -> io::Result<()> {
    let written = file.write_vectored(&[IoSlice::new(header), IoSlice::new(request)])?;
    match written.checked_sub(header.len()) {
        Some(written) => file.write_all(request.get(written..).expected().unwrap_or_default()),
        None => {
            file.write_all(header.get(written..).expected().unwrap_or_default())?;
            file.write_all(request)
        }
    }
}

fn read_range(file: &File, offset: u64, bytes: u64) -> io::Result<Bytes> {
    let mut buffer = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
    file.read_exact_at(&mut buffer, offset)?;
    Ok(buffer.into())
}

/// Reads the record at `offset` of a chunk that ends at `end`, and returns it with its size.
pub(crate) fn read_record(file: &File, offset: u64, end: u64) -> io::Result<(Record, u64)> {
    let mut length = [0; 4];
    // The length follows the four bytes of the checksum.
    file.read_exact_at(&mut length, offset + 4)?;
    let bytes = HEADER_BYTES as u64 + u64::from(u32::from_le_bytes(length));
    // The checksum is not verified yet, and a damaged length could ask for 4 GiB.
    if bytes > end - offset {
        return Err(corrupt(RecordError::Truncated));
    }
    scheduler::reserve(bytes as usize).map_err(io::Error::other)?;
    let (record, _) = record::decode(&read_range(file, offset, bytes)?).map_err(corrupt)?;
    Ok((record, bytes))
}
