//! Decodes Parquet's hybrid of run-length encoding and bit packing, which has dictionary indexes and
//! definition levels.
//!
//! The [format](https://parquet.apache.org/docs/file-format/data-pages/encodings/#RLE).

use std::hint::select_unpredictable;

use encoding::{FieldError, Fields};

use super::DecodeError;

/// The widest value in bits.
const MAX_WIDTH: u32 = 32;

/// The offset that is added to unpacked indexes, so that 0 is free for missing values.
const FIRST_INDEX: u32 = 1;

/// Several values of one encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Run<'a> {
    /// The same value again and again.
    Repeated {
        /// The value.
        value: u32,
        /// How often it occurs.
        count: usize,
    },
    /// Values with a fixed number of bits each, the lowest bits of a byte first.
    Packed {
        /// Their bytes.
        bytes: &'a [u8],
        /// The number of values.
        count: usize,
    },
}

/// Reads the runs of `count` values.
#[derive(Clone, Copy, Debug)]
pub(super) struct Runs<'a> {
    input: &'a [u8],
    width: u32,
    left: usize,
}

impl<'a> Runs<'a> {
    pub(super) fn new(input: &'a [u8], width: u32, count: usize) -> Result<Self, DecodeError> {
        if width > MAX_WIDTH {
            return Err(DecodeError::Corrupt("bit width above 32"));
        }
        Ok(Self {
            input,
            width,
            left: count,
        })
    }

    /// Reads the next run. Returns `None` after the last value.
    pub(super) fn read(&mut self) -> Result<Option<Run<'a>>, DecodeError> {
        if self.left == 0 {
            return Ok(None);
        }
        let header = read_varint(&mut self.input)?;
        let length = (header >> 1) as usize;
        if length == 0 {
            return Err(DecodeError::Corrupt("empty run"));
        }
        let width = self.width as usize;
        let run = if header & 1 == 0 {
            let bytes = take(&mut self.input, width.div_ceil(8))?;
            let mut value = [0; 4];
            for (to, from) in value.iter_mut().zip(bytes) {
                *to = *from;
            }
            Run::Repeated {
                value: u32::from_le_bytes(value),
                count: length.min(self.left),
            }
        } else {
            let count = length.saturating_mul(8).min(self.left);
            // The last run may be cut after its last value.
            let bytes = length.saturating_mul(width).min(self.input.len());
            if bytes < (count * width).div_ceil(8) {
                return Err(DecodeError::Truncated);
            }
            Run::Packed {
                bytes: take(&mut self.input, bytes)?,
                count,
            }
        };
        let (Run::Repeated { count, .. } | Run::Packed { count, .. }) = run;
        self.left -= count;
        Ok(Some(run))
    }
}

/// Reads dictionary indexes into `indexes`, and adds 1 to each: 0 is a missing value.
pub(super) fn read_indexes(
    input: &[u8],
    width: u32,
    indexes: &mut [u32],
) -> Result<(), DecodeError> {
    let mut runs = Runs::new(input, width, indexes.len())?;
    let mut rest = indexes;
    while let Some(run) = runs.read()? {
        let (Run::Repeated { count, .. } | Run::Packed { count, .. }) = run;
        let Some((now, after)) = rest.split_at_mut_checked(count) else {
            return Err(DecodeError::Corrupt("more dictionary indexes than values"));
        };
        match run {
            Run::Repeated { value, .. } => now.fill(value.wrapping_add(FIRST_INDEX)),
            Run::Packed { bytes, .. } => unpack(bytes, width, now),
        }
        rest = after;
    }
    Ok(())
}

/// Counts the values that are present, according to definition levels of 0 and 1.
pub(super) fn count_present(levels: &[u8], count: usize) -> Result<usize, DecodeError> {
    let mut runs = Runs::new(levels, 1, count)?;
    let mut present = 0;
    while let Some(run) = runs.read()? {
        present += match run {
            Run::Repeated { value: 0, .. } => 0,
            Run::Repeated { count, .. } => count,
            Run::Packed { bytes, count } => {
                let (whole, last) = bytes
                    .split_at_checked(count / 8)
                    .ok_or(DecodeError::Truncated)?;
                let ones: u32 = whole.iter().map(|byte| byte.count_ones()).sum();
                let last = last.first().map_or(0, |last| last & !(0xff << (count % 8)));
                (ones + last.count_ones()) as usize
            }
        };
    }
    Ok(present)
}

/// Appends `count` values to `out`: those of `present` where the definition level is 1, otherwise 0.
pub(super) fn spread<T: Copy + Default>(
    levels: &[u8],
    count: usize,
    present: &[T],
    out: &mut Vec<T>,
) -> Result<(), DecodeError> {
    const TOO_FEW: DecodeError = DecodeError::Corrupt("fewer values than definition levels");
    let mut runs = Runs::new(levels, 1, count)?;
    let mut rest = present;
    out.reserve(count);
    while let Some(run) = runs.read()? {
        match run {
            Run::Repeated { value: 0, count } => out.resize(out.len() + count, T::default()),
            Run::Repeated { count, .. } => {
                let (now, after) = rest.split_at_checked(count).ok_or(TOO_FEW)?;
                out.extend_from_slice(now);
                rest = after;
            }
            Run::Packed { bytes, count } => {
                let mut left = count;
                for byte in bytes.iter().take(count.div_ceil(8)) {
                    // With a window of 8 values, no branch depends on the levels, which are hard to predict.
                    let window = rest.first_chunk::<8>().copied().unwrap_or_else(|| {
                        std::array::from_fn(|index| rest.get(index).copied().unwrap_or_default())
                    });
                    let mut next = 0;
                    let group: [T; 8] = std::array::from_fn(|bit| {
                        let is_present = byte >> bit & 1 == 1;
                        let value = window.get(next % 8).copied().unwrap_or_default();
                        next += usize::from(is_present);
                        select_unpredictable(is_present, value, T::default())
                    });
                    if left >= 8 {
                        out.extend_from_slice(&group);
                        left -= 8;
                    } else {
                        out.extend_from_slice(group.get(..left).unwrap_or_default());
                        next = (byte & !(0xff << left)).count_ones() as usize;
                    }
                    rest = rest.get(next..).ok_or(TOO_FEW)?;
                }
            }
        }
    }
    Ok(())
}

/// Reads an unsigned LEB128 number.
pub(super) fn read_varint(input: &mut &[u8]) -> Result<u64, DecodeError> {
    let mut fields = Fields::new(input);
    let value = fields.varint().map_err(|error| match error {
        FieldError::Truncated => DecodeError::Truncated,
        _ => DecodeError::Corrupt("number with more than 64 bits"),
    })?;
    *input = fields.rest();
    Ok(value)
}

/// Removes the first `length` bytes from `input` and returns them.
pub(super) fn take<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8], DecodeError> {
    let (taken, rest) = input
        .split_at_checked(length)
        .ok_or(DecodeError::Truncated)?;
    *input = rest;
    Ok(taken)
}

/// Unpacks values of `width` bits and adds 1 to each.
fn unpack(packed: &[u8], width: u32, out: &mut [u32]) {
    // A constant width lets the compiler unroll the loop over a group without any check.
    match width {
        0 => out.fill(FIRST_INDEX),
        1 => unpack_width::<1>(packed, out),
        2 => unpack_width::<2>(packed, out),
        3 => unpack_width::<3>(packed, out),
        4 => unpack_width::<4>(packed, out),
        5 => unpack_width::<5>(packed, out),
        6 => unpack_width::<6>(packed, out),
        7 => unpack_width::<7>(packed, out),
        8 => unpack_width::<8>(packed, out),
        9 => unpack_width::<9>(packed, out),
        10 => unpack_width::<10>(packed, out),
        11 => unpack_width::<11>(packed, out),
        12 => unpack_width::<12>(packed, out),
        13 => unpack_width::<13>(packed, out),
        14 => unpack_width::<14>(packed, out),
        15 => unpack_width::<15>(packed, out),
        16 => unpack_width::<16>(packed, out),
        17 => unpack_width::<17>(packed, out),
        18 => unpack_width::<18>(packed, out),
        _ => unpack_any_width(packed, width, out),
    }
}

fn unpack_width<const WIDTH: usize>(packed: &[u8], out: &mut [u32]) {
    let mask = (1_u64 << WIDTH) - 1;
    let mut groups = out.chunks_exact_mut(8);
    let mut at = 0;
    for group in &mut groups {
        // The last value of a group is read together with bytes after it.
        let Some(window) = packed.get(at..at + WIDTH + 8) else {
            unpack_any_width(packed.get(at..).unwrap_or_default(), WIDTH as u32, group);
            at += WIDTH;
            continue;
        };
        for (index, value) in group.iter_mut().enumerate() {
            let bit = index * WIDTH;
            let word = window
                .get(bit / 8..)
                .and_then(|bytes| bytes.first_chunk::<8>())
                .map_or(0, |bytes| u64::from_le_bytes(*bytes));
            *value = (word >> (bit % 8) & mask) as u32 + FIRST_INDEX;
        }
        at += WIDTH;
    }
    unpack_any_width(
        packed.get(at..).unwrap_or_default(),
        WIDTH as u32,
        groups.into_remainder(),
    );
}

fn unpack_any_width(packed: &[u8], width: u32, out: &mut [u32]) {
    let mask = (1_u64 << width) - 1;
    for (index, value) in out.iter_mut().enumerate() {
        let bit = index * width as usize;
        let word = word_at(packed, bit / 8);
        *value = ((word >> (bit % 8) & mask) as u32).wrapping_add(FIRST_INDEX);
    }
}

/// Returns 8 bytes as a number. Bytes after the end are 0.
#[inline]
pub(super) fn word_at(bytes: &[u8], at: usize) -> u64 {
    let rest = bytes.get(at..).unwrap_or_default();
    if let Some(word) = rest.first_chunk::<8>() {
        return u64::from_le_bytes(*word);
    }
    let mut word = [0; 8];
    for (to, from) in word.iter_mut().zip(rest) {
        *to = *from;
    }
    u64::from_le_bytes(word)
}
