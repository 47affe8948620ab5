//! One file of a tenant's log, with an index of its chunks in memory.

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use telemetry::Expected as _;

use super::record::{self, HEADER_BYTES, PushSummary, Record, RecordError, SEGMENT_HEADER};

/// The size in bytes at which a chunk is complete. Queries decode and cache a chunk as a whole.
const CHUNK_BYTES: u64 = 8 << 20;

/// A segment of the log. Readers use it while pushes are appended, and after its conversion to a block.
#[derive(Debug)]
pub struct Segment {
    id: u64,
    path: PathBuf,
    chunks: Mutex<Vec<Chunk>>,
    /// Whether the file is deleted when the last reader is done.
    is_obsolete: AtomicBool,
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
        self.first_start_ns = self.first_start_ns.min(summary.first_start_ns);
        self.last_end_ns = self.last_end_ns.max(summary.last_end_ns);
    }
}

/// The end of a segment that was not written completely, for example because of a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TornEnd {
    /// The bytes that were removed.
    pub(crate) bytes: u64,
    /// The problem of the first removed record.
    pub(crate) reason: RecordError,
}

impl Segment {
    /// Creates a segment file.
    pub(crate) fn create(directory: &Path, id: u64) -> io::Result<(Self, File)> {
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

    /// Opens the segment of an earlier process, and removes a torn end.
    pub(crate) fn recover(path: PathBuf, id: u64) -> io::Result<(Self, Option<TornEnd>)> {
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        let size = file.metadata()?.len();
        let segment = Self::new(id, path);
        let header = read_range(&file, 0, size.min(SEGMENT_HEADER.len() as u64))?;
        if header != SEGMENT_HEADER.as_slice() {
            if SEGMENT_HEADER.starts_with(&header) {
                file.set_len(0)?;
                (&file).write_all(&SEGMENT_HEADER)?;
                return Ok((segment, None));
            }
            return Err(io::Error::other(
                "the file is not a segment of this version",
            ));
        }
        let mut offset = SEGMENT_HEADER.len() as u64;
        while offset < size {
            match read_record(&file, offset, size)? {
                Ok((record, bytes)) => {
                    segment.note(offset, &record.summary, bytes);
                    offset += bytes;
                }
                Err(reason) => {
                    file.set_len(offset)?;
                    let bytes = size - offset;
                    return Ok((segment, Some(TornEnd { bytes, reason })));
                }
            }
        }
        Ok((segment, None))
    }

    fn new(id: u64, path: PathBuf) -> Self {
        Self {
            id,
            path,
            chunks: Mutex::default(),
            is_obsolete: AtomicBool::new(false),
        }
    }

    /// Returns the file for more appends.
    pub(crate) fn open_for_append(&self) -> io::Result<File> {
        OpenOptions::new().append(true).open(&self.path)
    }

    /// Appends a push. The caller makes sure that there is only one append at a time. After an error
    /// the segment is as before.
    pub(crate) fn append(
        &self,
        file: &File,
        summary: &PushSummary,
        request: &[u8],
    ) -> io::Result<()> {
        let offset = self.bytes();
        let header = record::encode_header(summary, request);
        if let Err(error) = write_both(file, &header, request) {
            // A part may have been written. If it cannot be removed, the next start does it.
            file.set_len(offset)?;
            return Err(error);
        }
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

    /// Returns the number of the segment. The block that it is converted to has the same.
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

    /// Calls `use_record` with each push of the segment, with only one in memory.
    pub(crate) fn for_each<E: From<io::Error>>(
        &self,
        mut use_record: impl FnMut(&Record) -> Result<(), E>,
    ) -> Result<(), E> {
        let file = File::open(&self.path)?;
        let (mut offset, end) = (SEGMENT_HEADER.len() as u64, self.bytes());
        while offset < end {
            let (record, bytes) = read_record(&file, offset, end)?.map_err(corrupt)?;
            use_record(&record)?;
            offset += bytes;
        }
        Ok(())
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

/// Reads the record at `offset` of a file whose records end at `end`, and returns it with its size.
fn read_record(
    file: &File,
    offset: u64,
    end: u64,
) -> io::Result<Result<(Record, u64), RecordError>> {
    let available = end - offset;
    if available < HEADER_BYTES as u64 {
        return Ok(Err(RecordError::Truncated));
    }
    let mut length = [0; 4];
    file.read_exact_at(&mut length, offset + 4)?;
    let bytes = HEADER_BYTES as u64 + u64::from(u32::from_le_bytes(length));
    if bytes > available {
        return Ok(Err(RecordError::Truncated));
    }
    let record = record::decode(&read_range(file, offset, bytes)?);
    Ok(record.map(|(record, size)| (record, size as u64)))
}
