//! Decompresses request bodies and gRPC messages within a size limit and a memory budget.
//!
//! A small compressed body can become very long (a "zip bomb"). So the memory for the result is
//! reserved before it is used, and decompression stops at the limit.

use std::io::{self, Write};

use bytes::Bytes;
use encoding::lz4::{self, Checksums};
use flate2::{Decompress, FlushDecompress, Status};
use zstd::zstd_safe::{self, DCtx};

use crate::leave_connection_task;
use crate::memory_budget::{Overloaded, RequestMemory};
use crate::message_buffer::{FreeList, MessageBuffer};

/// A compression that clients may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// <https://www.rfc-editor.org/rfc/rfc1952>.
    Gzip,
    /// <https://www.rfc-editor.org/rfc/rfc1950>, which HTTP and gRPC call `deflate`.
    Zlib,
    /// <https://www.rfc-editor.org/rfc/rfc8878>.
    Zstd,
    /// Snappy, as one block or in frames.
    Snappy,
    /// LZ4 in frames.
    Lz4,
}

/// Decompression has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecompressionError {
    #[error("decompressed data exceeds {limit} bytes")]
    TooLarge { limit: usize },
    #[error("compressed data is corrupt")]
    Corrupt {
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Overloaded(#[from] Overloaded),
}

/// The compressed data of a request.
struct Compressed {
    encoding: Encoding,
    data: Bytes,
    /// The bytes to which Zstandard can refer. Only nodes use any.
    context: Bytes,
    memory: RequestMemory,
}

/// An output buffer that grows only within the limit and the memory reservation.
struct LimitedOutput<'a> {
    out: MessageBuffer,
    /// The length for which memory is reserved. A buffer from a free list can have more room.
    reserved: usize,
    limit: usize,
    input: &'a Compressed,
}

/// The error name of zstd for an output buffer that is too small.
const ZSTD_OUTPUT_FULL: &str = "Destination buffer is too small";

/// The longest compressed data that is decompressed on the worker thread of its connection, in
/// bytes. With [`MAX_INLINE_OUTPUT`] it takes about half a millisecond, as long as the rest of a
/// push.
const MAX_INLINE_INPUT: usize = 64 << 10;
/// The longest output that is decompressed on the worker thread, in bytes.
const MAX_INLINE_OUTPUT: usize = 256 << 10;

/// The longest output for a message of another node that is decompressed on a worker thread, in bytes.
const MAX_INLINE_NODE_OUTPUT: usize = 1 << 20;

/// The accepted compressions, for error messages.
pub(crate) const ACCEPTED: &str = "identity, gzip, deflate, zstd, snappy, lz4";

/// The first bytes of Snappy in frames. Other data is one block. Clients call both `snappy`.
const SNAPPY_FRAMES: &[u8] = b"\xff\x06\0\0sNaPpY";

/// The logarithm of the largest window of gzip, in bytes.
const WINDOW_BITS: u8 = 15;

/// The output that gzip and zlib decode in one call, in bytes. It is filled with zeros first, and should stay in the cache.
const INFLATE_STEP: usize = 256 << 10;

/// The least output size to expect at first if the data does not declare one, in bytes.
const MIN_GUESS: usize = 256 << 10;

impl Encoding {
    /// Returns the compression with a name of `Content-Encoding` or `grpc-encoding`.
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "gzip" | "x-gzip" => Some(Self::Gzip),
            "deflate" | "zlib" => Some(Self::Zlib),
            "zstd" => Some(Self::Zstd),
            "snappy" | "x-snappy-framed" => Some(Self::Snappy),
            "lz4" => Some(Self::Lz4),
            _ => None,
        }
    }

    /// Returns the name for error messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zlib => "deflate",
            Self::Zstd => "zstd",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
        }
    }
}

/// Decompresses one message to at most `limit` bytes, once the request has a CPU permit.
///
/// Long data is decompressed on a thread for blocking tasks, so that a worker thread of the
/// runtime, and all connections on it, do not wait for it. The request's reservation grows before
/// memory is used, whatever size the data claims to have. It lasts until decompression has ended,
/// also if this future is dropped.
pub(crate) async fn decompress(
    encoding: Encoding,
    data: Bytes,
    limit: usize,
    memory: &RequestMemory,
) -> Result<Bytes, DecompressionError> {
    decompress_with(encoding, data, Bytes::new(), limit, memory).await
}

/// Decompresses one message as [`decompress`] does. One in Zstandard can refer to `context`.
pub(crate) async fn decompress_with(
    encoding: Encoding,
    data: Bytes,
    context: Bytes,
    limit: usize,
    memory: &RequestMemory,
) -> Result<Bytes, DecompressionError> {
    let input = Compressed {
        encoding,
        data,
        context,
        memory: memory.clone(),
    };
    let bytes = input.data.len() + input.expected_size(limit);
    if memory.is_from_node() {
        // The permit is for the reserved bytes. A tenant must not get more CPU time because nodes compress its spans.
        memory.grow_to(bytes)?;
    }
    let permit = memory.cpu_permit();
    // Before it waits for the permit, so that a request without memory is rejected at once.
    memory.grow_to(bytes)?;
    permit.await?;
    // The message of a node must not wait for a thread behind those of clients.
    if memory.is_from_node()
        && let Some(size @ ..=MAX_INLINE_NODE_OUTPUT) = input.declared_size()
        && (size > MAX_INLINE_OUTPUT || input.data.len() > MAX_INLINE_INPUT)
    {
        leave_connection_task().await;
        match input.decompress(limit.min(MAX_INLINE_NODE_OUTPUT)) {
            Err(DecompressionError::TooLarge { .. }) if limit > MAX_INLINE_NODE_OUTPUT => {}
            result => return result,
        }
    }
    // `None` is less than any size, so short data without a declared size is tried here, too.
    if input.data.len() <= MAX_INLINE_INPUT && input.declared_size() <= Some(MAX_INLINE_OUTPUT) {
        match input.decompress(limit.min(MAX_INLINE_OUTPUT)) {
            // The result is longer than declared.
            Err(DecompressionError::TooLarge { .. }) if limit > MAX_INLINE_OUTPUT => {}
            result => return result,
        }
    }
    let result = memory.run_blocking(move || input.decompress(limit)).await;
    result.map_err(io::Error::other)?
}

impl From<io::Error> for DecompressionError {
    /// Unwraps an error of [`LimitedOutput`] that a decoder has passed on. All others mean that the
    /// data is corrupt.
    fn from(error: io::Error) -> Self {
        let own = error.downcast();
        own.unwrap_or_else(|source| Self::Corrupt { source })
    }
}

impl Compressed {
    /// Decompresses the data. Memory for its expected size must be reserved.
    fn decompress(&self, limit: usize) -> Result<Bytes, DecompressionError> {
        let data = &*self.data;
        Ok(match self.encoding {
            Encoding::Gzip => {
                let (mut output, mut length, mut rest) = (self.output(limit), 0, data);
                // Several members can follow each other.
                loop {
                    rest = output.inflate(Decompress::new_gzip(WINDOW_BITS), rest, &mut length)?;
                    if rest.is_empty() {
                        break output.truncated(length);
                    }
                }
            }
            Encoding::Zlib => {
                let (mut output, mut length) = (self.output(limit), 0);
                output.inflate(Decompress::new(true), data, &mut length)?;
                output.truncated(length)
            }
            Encoding::Snappy if data.starts_with(SNAPPY_FRAMES) => {
                let mut output = self.output(limit);
                io::copy(&mut snap::read::FrameDecoder::new(data), &mut output)?;
                output.out.into()
            }
            Encoding::Lz4 if data.is_empty() => Bytes::new(),
            Encoding::Lz4 => self.lz4(limit)?,
            Encoding::Zstd => self.zstd(limit)?.into(),
            // The decoder would allocate any declared size.
            Encoding::Snappy if self.declared_size() > Some(limit) => {
                return Err(DecompressionError::TooLarge { limit });
            }
            Encoding::Snappy => {
                let block = snap::raw::Decoder::new().decompress_vec(data);
                block.map_err(io::Error::from)?.into()
            }
        })
    }

    /// Returns the size that the data declares for its result, which may be wrong. For Zstandard it is that of the first
    /// frame, because finding the others needs the CPU permit.
    fn declared_size(&self) -> Option<usize> {
        let data = &*self.data;
        match self.encoding {
            // The last four bytes: <https://www.rfc-editor.org/rfc/rfc1952#section-2.3.1>.
            Encoding::Gzip => usize::try_from(u32::from_le_bytes(*data.last_chunk()?)).ok(),
            Encoding::Zstd => {
                let size = zstd_safe::get_frame_content_size(data).ok()??;
                Some(usize::try_from(size).unwrap_or(usize::MAX))
            }
            Encoding::Snappy if data.starts_with(SNAPPY_FRAMES) => None,
            Encoding::Snappy => snap::raw::decompress_len(data).ok(),
            Encoding::Zlib | Encoding::Lz4 => None,
        }
    }

    /// Returns the least output size to expect: the declared one, or else a usual one; `limit` at
    /// most.
    fn expected_size(&self, limit: usize) -> usize {
        let usual = match self.encoding {
            // Its exact size is measured and reserved later, because that needs the CPU permit.
            Encoding::Lz4 => self.data.len(),
            _ => MIN_GUESS.max(self.data.len().saturating_mul(16)),
        };
        self.declared_size().unwrap_or(usual).min(limit)
    }

    /// Creates a buffer with room for the expected size.
    fn output(&self, limit: usize) -> LimitedOutput<'_> {
        let reserved = self.expected_size(limit);
        LimitedOutput {
            out: free_list(limit).buffer(reserved),
            reserved,
            limit,
            input: self,
        }
    }

    fn lz4(&self, limit: usize) -> Result<Bytes, DecompressionError> {
        let size = lz4::decompressed_size(&self.data).map_err(io::Error::other)?;
        if size > limit {
            return Err(DecompressionError::TooLarge { limit });
        }
        self.memory.grow_to(self.data.len() + size)?;
        let mut out = free_list(limit).buffer(size);
        out.resize(size, 0);
        lz4::decompress(&self.data, &mut out, Checksums::Verify).map_err(io::Error::other)?;
        Ok(out.into())
    }

    fn zstd(&self, limit: usize) -> Result<Vec<u8>, DecompressionError> {
        // Nodes send a frame for each tenant. With room only for the first one, the others would be decoded repeatedly.
        let declared = declared_size_of_frames(&self.data);
        if declared > limit {
            return Err(DecompressionError::TooLarge { limit });
        }
        let mut capacity = self.expected_size(limit);
        if declared > capacity {
            capacity = declared;
            self.memory.grow_to(self.data.len() + capacity)?;
        }
        let mut decoder = DCtx::create();
        loop {
            if !self.context.is_empty() {
                let referenced = decoder.ref_prefix(&self.context);
                referenced.map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))?;
            }
            let mut out = Vec::with_capacity(capacity);
            let Err(code) = decoder.decompress(&mut out, &self.data) else {
                return Ok(out);
            };
            match zstd_safe::get_error_name(code) {
                // Start again with a larger buffer. That takes twice the time at most. Streaming
                // would need memory for a window whose size the data chooses.
                ZSTD_OUTPUT_FULL if capacity < limit => {
                    capacity = (2 * capacity).max(MIN_GUESS).min(limit);
                    self.memory.grow_to(self.data.len() + capacity)?;
                }
                ZSTD_OUTPUT_FULL => return Err(DecompressionError::TooLarge { limit }),
                other => return Err(io::Error::other(other).into()),
            }
        }
    }
}

impl LimitedOutput<'_> {
    /// Decodes the stream at the start of `data` into the buffer from `length` on, and advances `length`. Returns the
    /// data after the stream.
    fn inflate<'d>(
        &mut self,
        mut decoder: Decompress,
        data: &'d [u8],
        length: &mut usize,
    ) -> Result<&'d [u8], DecompressionError> {
        let (start, mut rest) = (*length, data);
        loop {
            // `decompress_vec` would fill all spare capacity with zeros in each call, so once for each member of gzip.
            let end = self.out.capacity().min(*length + INFLATE_STEP);
            self.out.resize(end, 0);
            let room = self.out.split_at_mut(*length).1;
            let status = decoder.decompress(rest, room, FlushDecompress::Finish);
            rest = data.get(decoder.total_in() as usize..).unwrap_or_default();
            *length = start + decoder.total_out() as usize;
            // The decoder fills the buffer, which can be longer than the reservation and the limit.
            self.reserve(*length)?;
            if status.map_err(io::Error::from)? == Status::StreamEnd {
                return Ok(rest);
            }
            // The decoder has stopped with room left, so it has run out of input.
            if *length < end {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            if *length == self.out.capacity() {
                self.reserve(*length + 1)?;
            }
        }
    }

    /// Returns the first `length` bytes.
    fn truncated(mut self, length: usize) -> Bytes {
        self.out.truncate(length);
        self.out.into()
    }

    /// Makes room for a total of `needed` bytes.
    ///
    /// Data that is longer than declared can have any length. So memory for the whole limit is
    /// reserved at once: data without room is rejected early. In small steps, several such
    /// requests could grow together until all of them are rejected.
    fn reserve(&mut self, needed: usize) -> Result<(), DecompressionError> {
        if needed > self.limit {
            return Err(DecompressionError::TooLarge { limit: self.limit });
        }
        if needed > self.reserved {
            // The old buffer is freed only after its bytes have been copied to the new one.
            let bytes = self.input.data.len() + self.reserved + self.limit;
            self.input.memory.grow_to(bytes)?;
            self.reserved = self.limit;
            let room = self.limit.saturating_sub(self.out.len());
            self.out.reserve_exact(room);
        }
        Ok(())
    }
}

impl Write for LimitedOutput<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reserve(self.out.len() + bytes.len())
            .map_err(io::Error::other)?;
        self.out.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the free list for output of up to `limit` bytes. Short messages must not replace the one buffer of the process.
fn free_list(limit: usize) -> FreeList {
    match limit <= MAX_INLINE_OUTPUT {
        true => FreeList::Thread,
        false => FreeList::Process,
    }
}

/// Returns the sum of the sizes that Zstandard frames declare, up to the first frame without one.
fn declared_size_of_frames(mut frames: &[u8]) -> usize {
    let mut total = 0_u64;
    while let Ok(Some(size)) = zstd_safe::get_frame_content_size(frames) {
        total = total.saturating_add(size);
        let length = zstd_safe::find_frame_compressed_size(frames).unwrap_or(frames.len());
        frames = frames.get(length..).unwrap_or_default();
    }
    usize::try_from(total).unwrap_or(usize::MAX)
}

#[cfg(test)]
pub(crate) mod tests;
