//! A preallocated file for redb, so that the log keeps working on a disk that the spool has filled.
//!
//! redb shrinks and grows its file, and the spool would take the freed blocks. So the real file never shrinks, and its
//! header has the length that redb sees.

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redb::{BackendError, StorageBackend};

use crate::config::REQUIRED_BYTES;

/// The start of the file. The version of the format and the length follow, each as a `u64`.
const MAGIC: [u8; 8] = *b"spanmlog";
const FORMAT: u64 = 1;
/// The size of the header in bytes, which keeps redb's pages aligned.
const HEADER_BYTES: u64 = 4_096;

/// The file of a log. Its methods block.
pub(crate) trait LogFile: Debug + Send + Sync + 'static {
    /// Allocates the blocks of the first `bytes` bytes, and extends the file with zeros if it is shorter.
    fn allocate(&self, bytes: u64) -> io::Result<()>;
    /// Fills the buffer.
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Writes all bytes.
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Returns when all earlier writes would survive a power failure.
    fn flush(&self) -> io::Result<()>;
}

#[derive(Debug)]
pub(crate) struct ReservedFile {
    file: Arc<dyn LogFile>,
    length: AtomicU64,
}

impl LogFile for File {
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        // Some file systems reject the call on a full disk even if all blocks are allocated.
        let length = self.metadata()?.len();
        if length >= bytes {
            return Ok(());
        }
        let result = match rustix::fs::fallocate(
            self,
            rustix::fs::FallocateFlags::empty(),
            length,
            bytes - length,
        ) {
            Err(rustix::io::Errno::OPNOTSUPP) => write_zeros(self, length, bytes),
            result => result.map_err(io::Error::from),
        };
        if result.is_err() {
            // A failed attempt can have taken the rest of the disk.
            self.set_len(length).ok();
        }
        result
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn flush(&self) -> io::Result<()> {
        self.sync_data()
    }
}

impl ReservedFile {
    /// Reserves space and reads the header. A file without a header is empty.
    pub(crate) fn open(file: Arc<dyn LogFile>) -> io::Result<Self> {
        file.allocate(REQUIRED_BYTES)?;
        let mut header = [[0; 8]; 3];
        file.read(0, header.as_flattened_mut())?;
        let [magic, format, length] = header;
        let length = match (magic, u64::from_le_bytes(format)) {
            (MAGIC, FORMAT) => u64::from_le_bytes(length),
            (MAGIC, format) => {
                let message = format!(
                    "the log has the unknown format {format}; run the version that wrote it"
                );
                return Err(io::Error::new(io::ErrorKind::Unsupported, message));
            }
            _ => 0,
        };
        Ok(Self {
            file,
            length: length.into(),
        })
    }
}

impl StorageBackend for ReservedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.length.load(Ordering::Acquire))
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), BackendError> {
        if offset.saturating_add(buffer.len() as u64) > self.len()? {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        Ok(self.file.read(HEADER_BYTES + offset, buffer)?)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let before = self.len()?;
        if length > before {
            self.file.allocate(HEADER_BYTES + length)?;
            // The zeros must be durable before the length. Otherwise a crash could bring back an erased log.
            write_zeros(&*self.file, HEADER_BYTES + before, HEADER_BYTES + length)?;
            self.file.flush()?;
        }
        self.file.write(
            0,
            [MAGIC, FORMAT.to_le_bytes(), length.to_le_bytes()].as_flattened(),
        )?;
        self.length.store(length, Ordering::Release);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.flush()?)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), BackendError> {
        Ok(self.file.write(HEADER_BYTES + offset, bytes)?)
    }
}

fn write_zeros(file: &dyn LogFile, start: u64, end: u64) -> io::Result<()> {
    let mut zeros = vec![0; 256 << 10];
    for offset in (start..end).step_by(zeros.len()) {
        zeros.truncate((end - offset) as usize);
        file.write(offset, &zeros)?;
    }
    Ok(())
}
