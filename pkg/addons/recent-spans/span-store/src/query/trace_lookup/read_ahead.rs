//! Read-ahead for blocks in object storage, where a request costs more time than its bytes.

use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::block::RemoteFiles;
use crate::{Block, ReadAt};

/// A file whose end is read with one request, as soon as a part of that end is needed.
#[derive(Debug)]
struct BufferedTail {
    file: Arc<dyn ReadAt>,
    tail_bytes: u64,
    tail: OnceLock<Bytes>,
}

/// Returns a handle that buffers the end of a block's files until it is dropped; `None` for a block on disk.
pub(super) fn with_read_ahead(block: &Block, tail_bytes: usize) -> Option<Block> {
    let buffered = |file| {
        Arc::new(BufferedTail {
            file: Arc::clone(file),
            tail_bytes: tail_bytes as u64,
            tail: OnceLock::new(),
        })
    };
    let remote = block.remote.as_ref()?;
    let files = RemoteFiles {
        spans: buffered(&remote.spans),
        resources: buffered(&remote.resources),
    };
    Some(Block::remote(
        block.spans_path().parent()?.to_str()?,
        block.summary,
        files,
    ))
}

impl ReadAt for BufferedTail {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn read_range(&self, range: Range<u64>) -> io::Result<Bytes> {
        let size = self.size()?;
        let start = size.saturating_sub(self.tail_bytes);
        if range.start < start {
            return self.file.read_range(range);
        }
        let tail = match self.tail.get() {
            Some(tail) => tail,
            None => {
                let tail = self.file.read_range(start..size)?;
                self.tail.get_or_init(|| tail)
            }
        };
        let part =
            tail.get((range.start - start) as usize..range.end.saturating_sub(start) as usize);
        Ok(tail.slice_ref(part.ok_or(io::ErrorKind::UnexpectedEof)?))
    }
}
