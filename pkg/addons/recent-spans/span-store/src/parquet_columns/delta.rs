//! Decodes integers in Parquet's `DELTA_BINARY_PACKED` encoding: differences to the previous value, packed
//! in blocks.
//!
//! The [format](https://parquet.apache.org/docs/file-format/data-pages/encodings/#DELTAENC).

use super::DecodeError;
use super::hybrid::{read_varint, take, word_at};

/// The most values of a block. Writers use 128 or 256.
const MAX_BLOCK: u64 = 1 << 16;

/// Appends the integers of `input` to `out`, and moves `input` behind them.
///
/// # Errors
///
/// Also if there are more than `max` integers.
pub(super) fn read_integers(
    input: &mut &[u8],
    max: usize,
    out: &mut Vec<u64>,
) -> Result<(), DecodeError> {
    let block_size = read_varint(input)?;
    let miniblocks = read_varint(input)?;
    let count = read_varint(input)?;
    let first = read_zigzag(input)?;
    if block_size > MAX_BLOCK || miniblocks == 0 || block_size % miniblocks != 0 {
        return Err(DecodeError::Corrupt("invalid size of a block of integers"));
    }
    if count > max as u64 {
        return Err(DecodeError::Corrupt("more integers than values"));
    }
    let miniblock_size = (block_size / miniblocks) as usize;
    if count == 0 {
        return Ok(());
    }
    let mut left = count as usize - 1;
    out.reserve(count as usize);
    out.push(first);
    let mut last = first;
    while left > 0 {
        if miniblock_size == 0 {
            return Err(DecodeError::Corrupt("empty block of integers"));
        }
        let min_delta = read_zigzag(input)?;
        let widths = take(input, miniblocks as usize)?;
        for width in widths {
            // The last block also has widths for its unused miniblocks. The format allows any value there.
            if left == 0 {
                break;
            }
            let width = u32::from(*width);
            if width > 64 {
                return Err(DecodeError::Corrupt("bit width above 64"));
            }
            let size = miniblock_size.min(left);
            // Writers may cut the last miniblock after its last value.
            let bytes = (miniblock_size * width as usize).div_ceil(8);
            if input.len() < (size * width as usize).div_ceil(8) {
                return Err(DecodeError::Truncated);
            }
            // The bytes after the miniblock are masked out. With them, whole words can be read up to its end.
            last = unpack_deltas(input, width, size, min_delta, last, out);
            take(input, bytes.min(input.len()))?;
            left -= size;
        }
    }
    Ok(())
}

/// Appends `count` integers, and returns the last one.
fn unpack_deltas(
    packed: &[u8],
    width: u32,
    count: usize,
    min_delta: u64,
    mut last: u64,
    out: &mut Vec<u64>,
) -> u64 {
    let mask = u64::MAX.checked_shr(64 - width).unwrap_or(0);
    let width = width as usize;
    out.extend((0..count).map(|index| {
        let (byte, shift) = (index * width / 8, index * width % 8);
        let mut delta = word_at(packed, byte) >> shift;
        if shift + width > 64 {
            delta |= word_at(packed, byte + 8) << (64 - shift);
        }
        // The format defines differences with wrap-around, so an overflow is no damage.
        last = last.wrapping_add(min_delta).wrapping_add(delta & mask);
        last
    }));
    last
}

fn read_zigzag(input: &mut &[u8]) -> Result<u64, DecodeError> {
    let value = read_varint(input)?;
    Ok((value >> 1) ^ (value & 1).wrapping_neg())
}
