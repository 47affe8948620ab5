//! Decompresses one batch at a time into a buffer of limited size. No size that the data declares is allocated.

use std::io::Read as _;

use encoding::lz4::{self, Checksums, Lz4Error};
use flate2::bufread::MultiGzDecoder;
use scheduler::MemoryLimit;
use zstd::zstd_safe::{self, DCtx};

use super::BatchError::{self, TooLarge, Unreadable};
use super::{Batch, field};

/// The size of the buffer until a batch needs more. Most producers write at most 1 MB.
const USUAL_BYTES: usize = 1 << 20;

/// The start of the frames of <https://github.com/xerial/snappy-java>, and its size with two version numbers.
const JAVA_SNAPPY: &[u8] = b"\x82SNAPPY\0";
const JAVA_SNAPPY_BYTES: usize = 16;

/// Holds the decompressed records of one batch.
pub struct Decompressor {
    limit: MemoryLimit,
    buffer: Vec<u8>,
    length: usize,
    zstd: DCtx<'static>,
}

impl Decompressor {
    /// Returns a decompressor for batches whose records fit into `limit`.
    pub fn new(limit: impl Into<MemoryLimit>) -> Self {
        Self {
            limit: limit.into(),
            buffer: Vec::new(),
            length: 0,
            zstd: DCtx::create(),
        }
    }

    /// Decompresses a batch in place of the previous one.
    ///
    /// # Errors
    ///
    /// If it is too large or damaged.
    pub fn load(&mut self, batch: &Batch) -> Result<(), BatchError> {
        let max_bytes = self.limit.bytes();
        if self.buffer.len() > max_bytes {
            self.clear();
        }
        loop {
            let (input, output) = (batch.body(), self.buffer.as_mut_slice());
            let result = match batch.codec() {
                0 => Ok(0),
                // The buffer is allocated on demand, by the branch below that enlarges it.
                1..=4 if output.is_empty() => Err(TooLarge(0)),
                1 => gzip(input, output),
                2 if input.starts_with(JAVA_SNAPPY) => java_snappy(input, output),
                2 => snappy(input, output, 0),
                3 => lz4(input, output),
                4 => zstd(&mut self.zstd, input, output),
                _ => Err(Unreadable),
            };
            match result {
                // Pages take memory only once they are written.
                Err(TooLarge(size)) if size < max_bytes => {
                    let larger = if size == 0 { USUAL_BYTES } else { max_bytes };
                    self.buffer = vec![0; larger.min(max_bytes)];
                }
                result => return result.map(|length| self.length = length),
            }
        }
    }

    /// Returns the records of the batch that was loaded last.
    pub fn records<'a>(&'a self, batch: &'a Batch) -> &'a [u8] {
        if batch.codec() == 0 {
            batch.body()
        } else {
            self.buffer.get(..self.length).unwrap_or_default()
        }
    }

    /// Frees the buffer.
    pub fn clear(&mut self) {
        self.buffer = Vec::new();
    }
}

fn gzip(input: &[u8], output: &mut [u8]) -> Result<usize, BatchError> {
    let (mut decoder, mut length, mut excess) = (MultiGzDecoder::new(input), 0, [0]);
    while let Some(free) = output.get_mut(length..) {
        // A read into an empty slice returns 0 like the end of the data. One spare byte tells the two apart.
        match decoder.read(if free.is_empty() { &mut excess } else { free }) {
            Ok(0) => return Ok(length),
            Ok(read) => length += read,
            Err(_) => return Err(Unreadable),
        }
    }
    Err(TooLarge(output.len()))
}

/// Writes one block from the index `start` on. Returns the index of its end.
fn snappy(input: &[u8], output: &mut [u8], start: usize) -> Result<usize, BatchError> {
    match snap::raw::Decoder::new().decompress(input, output.split_at_mut(start).1) {
        Ok(length) => Ok(start + length),
        Err(snap::Error::BufferTooSmall { .. }) => Err(TooLarge(output.len())),
        Err(_) => Err(Unreadable),
    }
}

fn java_snappy(mut input: &[u8], output: &mut [u8]) -> Result<usize, BatchError> {
    take(&mut input, JAVA_SNAPPY_BYTES)?;
    let mut length = 0;
    while !input.is_empty() {
        let size = u32::from_be_bytes(take_array(&mut input)?);
        length = snappy(take(&mut input, size as usize)?, output, length)?;
    }
    Ok(length)
}

/// Ignores checksums. Brokers verify that of the whole batch, and some libraries compute those of LZ4 wrongly:
/// <https://github.com/pierrec/lz4/issues/223>.
fn lz4(input: &[u8], output: &mut [u8]) -> Result<usize, BatchError> {
    lz4::decompress(input, output, Checksums::Ignore).map_err(|error| match error {
        Lz4Error::OutputFull => TooLarge(output.len()),
        _ => Unreadable,
    })
}

/// Decompresses in one call. Streaming would allocate a window whose size the data chooses.
fn zstd(context: &mut DCtx<'_>, input: &[u8], output: &mut [u8]) -> Result<usize, BatchError> {
    match context
        .decompress(output, input)
        .map_err(zstd_safe::get_error_name)
    {
        Ok(length) => Ok(length),
        Err("Destination buffer is too small") => Err(TooLarge(output.len())),
        Err(_) => Err(Unreadable),
    }
}

fn take<'a>(input: &mut &'a [u8], size: usize) -> Result<&'a [u8], BatchError> {
    input.split_off(..size).ok_or(Unreadable)
}

fn take_array<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], BatchError> {
    field(take(input, N)?, 0).ok_or(Unreadable)
}
