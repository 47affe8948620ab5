//! The hybrid of run-length encoding and bit packing, which Parquet uses for dictionary indexes and for
//! definition levels: <https://parquet.apache.org/docs/file-format/data-pages/encodings/#RLE>.

use encoding::put_varint;
use telemetry::Expected as _;

/// The bits that a run must save to end a bit-packed part: its own header and that of the next part.
const MIN_SAVED_BITS: usize = 64;

/// Returns the bits that the numbers below `count` need.
pub(super) fn bit_width(count: usize) -> u32 {
    usize::BITS - count.saturating_sub(1).leading_zeros()
}

/// Appends values of `width` bits.
pub(super) fn encode(values: &[u32], width: u32, out: &mut Vec<u8>) {
    let min_run = (MIN_SAVED_BITS / (width as usize).max(1)).max(8);
    let mut rest = values;
    let mut packed = 0;
    while let Some(value) = rest.get(packed) {
        let after = rest.get(packed..).expected().unwrap_or_default();
        let run = after.iter().take_while(|it| *it == value).count();
        // A bit-packed part has a multiple of eight values.
        let missing = packed.next_multiple_of(8) - packed;
        if run < min_run + missing {
            packed += run;
            continue;
        }
        let (before, run_and_after) = rest.split_at(packed + missing);
        pack(before, width, out);
        push_run(*value, run - missing, width, out);
        let after = run_and_after.get(run - missing..).expected();
        rest = after.unwrap_or_default();
        packed = 0;
    }
    pack(rest, width, out);
}

/// Appends a run of equal values.
pub(super) fn push_run(value: u32, count: usize, width: u32, out: &mut Vec<u8>) {
    // The lowest bit of a header is 0 for a run, and 1 for a bit-packed part.
    put_varint(out, (count as u64) << 1);
    let bytes = value.to_le_bytes();
    let length = width.div_ceil(8) as usize;
    out.extend_from_slice(bytes.get(..length).expected().unwrap_or_default());
}

/// Appends a bit-packed part. If its length is no multiple of eight, it is filled with zeros.
fn pack(values: &[u32], width: u32, out: &mut Vec<u8>) {
    if values.is_empty() {
        return;
    }
    let groups = values.len().div_ceil(8);
    put_varint(out, (groups as u64) << 1 | 1);
    let end = out.len() + groups * width as usize;
    out.reserve(groups * width as usize + 8);
    let (mut buffer, mut bits) = (0_u64, 0);
    for value in values {
        buffer |= u64::from(*value) << bits;
        bits += width;
        if bits >= 32 {
            out.extend_from_slice(&(buffer as u32).to_le_bytes());
            buffer >>= 32;
            bits -= 32;
        }
    }
    out.extend_from_slice(&buffer.to_le_bytes());
    out.resize(end, 0);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decode(mut bytes: &[u8], width: u32, count: usize) -> Vec<u32> {
        let mut values = Vec::new();
        while values.len() < count {
            let mut fields = encoding::Fields::new(bytes);
            let header = fields.index().unwrap();
            bytes = fields.rest();
            let (size, is_packed) = (header >> 1, header & 1 == 1);
            let length = if is_packed {
                size * width as usize
            } else {
                width.div_ceil(8) as usize
            };
            let (part, rest) = bytes.split_at(length);
            bytes = rest;
            let bit = |at: usize| u32::from(part[at / 8] >> (at % 8) & 1);
            let value = |at: usize| (0..width as usize).map(|i| bit(at + i) << i).sum::<u32>();
            if is_packed {
                values.extend((0..size * 8).map(|index| value(index * width as usize)));
            } else {
                values.extend(std::iter::repeat_n(value(0), size));
            }
        }
        assert!(bytes.is_empty());
        values.truncate(count);
        values
    }

    #[test]
    fn width_is_the_bits_of_the_largest_number() {
        let widths = [0, 1, 2, 3, 4, 5, 256, 257].map(bit_width);
        assert_eq!(widths, [0, 0, 1, 2, 2, 3, 8, 9]);
    }

    #[test]
    fn long_runs_take_a_few_bytes() {
        let mut bytes = Vec::new();
        encode(&[[3; 3000], [1; 3000]].concat(), 2, &mut bytes);
        assert_eq!(bytes, [0xf0, 0x2e, 3, 0xf0, 0x2e, 1]);
    }

    proptest! {
        #[test]
        fn forall_values_decoding_returns_what_was_encoded(
            runs in prop::collection::vec((0..u32::MAX, 1..60_usize), 0..40),
            width in 1..=32_u32,
        ) {
            let mask = u32::MAX >> (32 - width);
            let values: Vec<u32> = runs
                .iter()
                .flat_map(|(value, count)| std::iter::repeat_n(value & mask, *count))
                .collect();
            let mut bytes = Vec::new();
            encode(&values, width, &mut bytes);
            prop_assert_eq!(decode(&bytes, width, values.len()), values);
        }
    }
}
