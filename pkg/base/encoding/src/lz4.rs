//! A decoder for LZ4's [frame format](https://github.com/lz4/lz4/blob/dev/doc/lz4_Frame_format.md): any sequence of
//! standard, skippable and legacy frames.
//!
//! It needs no memory besides the output. The library's frame decoder would clear a buffer of the declared block size
//! for each frame, and the OpenTelemetry Collector declares 4 MiB for even the shortest message.

use lz4_flex::block::{DecompressError, decompress_into_with_dict};
use twox_hash::XxHash32;

/// The magic numbers that start frames.
const STANDARD: u32 = 0x184d_2204;
const LEGACY: u32 = 0x184c_2102;
const FIRST_SKIPPABLE: u32 = 0x184d_2a50;
const LAST_SKIPPABLE: u32 = 0x184d_2a5f;

/// The bits of a frame's `FLG` byte, without those for a dictionary and for later versions.
const HAS_CONTENT_CHECKSUM: u8 = 1 << 2;
const HAS_CONTENT_SIZE: u8 = 1 << 3;
const HAS_BLOCK_CHECKSUMS: u8 = 1 << 4;
const HAS_INDEPENDENT_BLOCKS: u8 = 1 << 5;
const VERSION_1: u8 = 1 << 6;

/// The bit in the size of a block that is not compressed.
const IS_STORED: u32 = 1 << 31;

/// The length in bytes of a match whose encoded length is 0.
const MIN_MATCH: usize = 4;

/// What to do with the checksums and the content size of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checksums {
    /// Rejects a frame if one of them is wrong.
    Verify,
    /// Skips them.
    Ignore,
}

/// Decompression has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Lz4Error {
    /// The result is longer than the buffer for it.
    #[error("the output buffer is full")]
    OutputFull,
    /// The data has no known magic number where a frame must start.
    #[error("the data is not in LZ4's frame format")]
    NoFrame,
    /// A frame has unknown flags.
    #[error("a frame needs a dictionary or another version of the format")]
    Unsupported,
    /// The data is empty, or ends within a frame.
    #[error("the data is cut off")]
    CutOff,
    /// A block cannot be decoded.
    #[error("a block is damaged")]
    DamagedBlock,
    /// A frame differs from what it declares.
    #[error("a checksum or the content size is wrong")]
    Mismatch,
}

/// A frame that is being read.
struct Frame {
    is_legacy: bool,
    flags: u8,
    content_size: Option<u64>,
    checksums: Checksums,
}

enum Block<'a> {
    Stored(&'a [u8]),
    Compressed(&'a [u8]),
}

/// Returns the exact length of the result of [`decompress`], whatever the frames declare. It reads the whole input.
///
/// # Errors
///
/// If the structure of the data is broken. Only [`decompress`] finds wrong checksums and offsets.
pub fn decompressed_size(input: &[u8]) -> Result<usize, Lz4Error> {
    let mut size = 0_usize;
    for_each_frame(input, Checksums::Ignore, |frame, input| {
        while let Some(block) = frame.take_block(input)? {
            size = size.saturating_add(block.size().ok_or(Lz4Error::DamagedBlock)?);
        }
        frame.take_trailer(input, &[])
    })?;
    Ok(size)
}

/// Decompresses all frames to the start of `output`, and returns the length of the result.
///
/// # Errors
///
/// If the result does not fit, or the input is anything but one or more whole frames.
pub fn decompress(
    input: &[u8],
    output: &mut [u8],
    checksums: Checksums,
) -> Result<usize, Lz4Error> {
    let mut total = 0;
    for_each_frame(input, checksums, |frame, input| {
        // A block may refer to earlier blocks of its frame, but not to other frames.
        let (content, mut length) = (output.split_at_mut(total).1, 0);
        while let Some(block) = frame.take_block(input)? {
            let (earlier, free) = content.split_at_mut(length);
            length += block.write(earlier, free)?;
        }
        total += length;
        frame.take_trailer(input, content.split_at(length).0)
    })?;
    Ok(total)
}

/// Calls `read` after the header of each frame with content. It must take the rest of that frame from the input.
fn for_each_frame(
    mut input: &[u8],
    checksums: Checksums,
    mut read: impl FnMut(Frame, &mut &[u8]) -> Result<(), Lz4Error>,
) -> Result<(), Lz4Error> {
    loop {
        match take_u32(&mut input)? {
            STANDARD => read(Frame::take_header(&mut input, checksums)?, &mut input)?,
            LEGACY => read(Frame::LEGACY, &mut input)?,
            FIRST_SKIPPABLE..=LAST_SKIPPABLE => {
                let size = take_u32(&mut input)?;
                take(&mut input, size as usize)?;
            }
            _ => return Err(Lz4Error::NoFrame),
        }
        if input.is_empty() {
            return Ok(());
        }
    }
}

impl Checksums {
    fn check(self, is_right: impl FnOnce() -> bool) -> Result<(), Lz4Error> {
        match self == Self::Ignore || is_right() {
            true => Ok(()),
            false => Err(Lz4Error::Mismatch),
        }
    }
}

impl Frame {
    const LEGACY: Self = Self {
        is_legacy: true,
        flags: 0,
        content_size: None,
        checksums: Checksums::Ignore,
    };

    fn take_header(input: &mut &[u8], checksums: Checksums) -> Result<Self, Lz4Error> {
        let start = *input;
        let [flags, _max_block_size] = take_array(input)?;
        let options =
            HAS_CONTENT_CHECKSUM | HAS_CONTENT_SIZE | HAS_BLOCK_CHECKSUMS | HAS_INDEPENDENT_BLOCKS;
        if flags & !options != VERSION_1 {
            return Err(Lz4Error::Unsupported);
        }
        let content_size = match flags & HAS_CONTENT_SIZE {
            0 => None,
            _ => Some(u64::from_le_bytes(take_array(input)?)),
        };
        let descriptor = start.split_at(start.len() - input.len()).0;
        let [checksum] = take_array(input)?;
        checksums.check(|| (XxHash32::oneshot(0, descriptor) >> 8) as u8 == checksum)?;
        Ok(Self {
            is_legacy: false,
            flags,
            content_size,
            checksums,
        })
    }

    /// Takes the next block; `None` after the last one.
    fn take_block<'a>(&self, input: &mut &'a [u8]) -> Result<Option<Block<'a>>, Lz4Error> {
        // A legacy frame needs no end mark.
        if self.is_legacy && (input.is_empty() || starts_with_frame(input)) {
            return Ok(None);
        }
        let size @ 1.. = take_u32(input)? else {
            return Ok(None);
        };
        let data = take(input, (size & !IS_STORED) as usize)?;
        self.take_checksum(HAS_BLOCK_CHECKSUMS, input, data)?;
        Ok(Some(match size & IS_STORED {
            0 => Block::Compressed(data),
            _ => Block::Stored(data),
        }))
    }

    fn take_trailer(&self, input: &mut &[u8], content: &[u8]) -> Result<(), Lz4Error> {
        self.take_checksum(HAS_CONTENT_CHECKSUM, input, content)?;
        let size = content.len() as u64;
        self.checksums
            .check(|| self.content_size.is_none_or(|declared| declared == size))
    }

    /// Takes the checksum of `data`, if the frame has the flag.
    fn take_checksum(&self, flag: u8, input: &mut &[u8], data: &[u8]) -> Result<(), Lz4Error> {
        if self.flags & flag == 0 {
            return Ok(());
        }
        let checksum = take_u32(input)?;
        self.checksums
            .check(|| XxHash32::oneshot(0, data) == checksum)
    }
}

impl Block<'_> {
    /// Adds up the lengths of literals and matches: <https://github.com/lz4/lz4/blob/dev/doc/lz4_Block_format.md>.
    fn size(self) -> Option<usize> {
        let (mut rest, mut size) = match self {
            Self::Stored(data) => return Some(data.len()),
            Self::Compressed(data) => (data, 0),
        };
        loop {
            let token = *rest.split_off_first()?;
            let literals = take_length(token >> 4, &mut rest)?;
            // The last sequence has no match.
            if literals == rest.len() {
                return Some(size + literals);
            }
            let _literals_and_offset = rest.split_off(..literals + 2)?;
            size += literals + MIN_MATCH + take_length(token & 0xf, &mut rest)?;
        }
    }

    /// Writes the content to the start of `free`, and returns its length.
    fn write(self, earlier: &[u8], free: &mut [u8]) -> Result<usize, Lz4Error> {
        match self {
            Self::Stored(data) => {
                let room = free.get_mut(..data.len()).ok_or(Lz4Error::OutputFull)?;
                room.copy_from_slice(data);
                Ok(data.len())
            }
            Self::Compressed(data) => {
                decompress_into_with_dict(data, free, earlier).map_err(|error| match error {
                    DecompressError::OutputTooSmall { .. } => Lz4Error::OutputFull,
                    _ => Lz4Error::DamagedBlock,
                })
            }
        }
    }
}

/// Completes a length from half of a token. Another byte is added while all bits of the last part are set.
fn take_length(half: u8, input: &mut &[u8]) -> Option<usize> {
    let (mut length, mut continues) = (usize::from(half), half == 0xf);
    while continues {
        let byte = *input.split_off_first()?;
        length += usize::from(byte);
        continues = byte == u8::MAX;
    }
    Some(length)
}

fn starts_with_frame(mut input: &[u8]) -> bool {
    matches!(
        take_u32(&mut input),
        Ok(STANDARD | LEGACY | FIRST_SKIPPABLE..=LAST_SKIPPABLE)
    )
}

fn take<'a>(input: &mut &'a [u8], size: usize) -> Result<&'a [u8], Lz4Error> {
    input.split_off(..size).ok_or(Lz4Error::CutOff)
}

fn take_array<const N: usize>(input: &mut &[u8]) -> Result<[u8; N], Lz4Error> {
    let (array, rest) = input.split_first_chunk().ok_or(Lz4Error::CutOff)?;
    *input = rest;
    Ok(*array)
}

fn take_u32(input: &mut &[u8]) -> Result<u32, Lz4Error> {
    take_array(input).map(u32::from_le_bytes)
}

#[cfg(test)]
mod tests;
