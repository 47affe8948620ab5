//! Random access to a file of a block, on disk or in object storage.

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;

use crate::buffer_pool;

/// A file that never changes. Both methods block the thread.
pub trait ReadAt: Debug + Send + Sync {
    /// Returns the size in bytes.
    fn size(&self) -> io::Result<u64>;

    /// Reads a range that ends within the file.
    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes>;
}

impl ReadAt for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        let length = range.end.saturating_sub(range.start) as usize;
        let mut bytes = buffer_pool::take(length).map_err(io::Error::other)?;
        bytes.resize(length, 0);
        self.read_exact_at(&mut bytes, range.start)?;
        Ok(buffer_pool::share(bytes))
    }
}
