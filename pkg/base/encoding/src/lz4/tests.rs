use std::io::Write as _;

use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// Frames, and what a decoder must make of them.
#[derive(Debug, Default)]
struct Message {
    bytes: Vec<u8>,
    content: Vec<u8>,
    /// The lengths of both, wherever the message may end.
    ends: Vec<(usize, usize)>,
}

impl Message {
    fn push(&mut self, bytes: &[u8], content: &[u8]) {
        self.bytes.extend(bytes);
        self.content.extend(content);
        self.ends.push((self.bytes.len(), self.content.len()));
    }
}

fn with_size(data: &[u8]) -> Vec<u8> {
    [&(data.len() as u32).to_le_bytes(), data].concat()
}

/// Encodes a standard frame. Each of the four low bits of `options` switches one on.
fn frame(options: u8, blocks: &[Vec<u8>]) -> Vec<u8> {
    let info = FrameInfo::new()
        .block_size(BlockSize::Max4MB)
        .content_size((options & 1 != 0).then_some(blocks.concat().len() as u64))
        .block_checksums(options & 2 != 0)
        .content_checksum(options & 4 != 0)
        .block_mode([BlockMode::Independent, BlockMode::Linked][usize::from(options >> 3)]);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    for block in blocks {
        encoder.write_all(block).unwrap();
        encoder.flush().unwrap();
    }
    encoder.finish().unwrap()
}

fn messages() -> impl Strategy<Value = Message> {
    let part = prop_oneof![
        vec(any::<u8>(), 0..300),
        (0..150_usize).prop_map(|count| b"span".repeat(count))
    ];
    let block = vec(part, 0..3).prop_map(|parts| parts.concat());
    vec((0..4, 0..16_u8, vec(block, 0..4)), 1..4).prop_map(|frames| {
        let mut message = Message::default();
        for (kind, options, blocks) in frames {
            match kind {
                0 => {
                    message.bytes.extend([0x50 + options, 0x2a, 0x4d, 0x18]);
                    message.push(&with_size(&blocks.concat()), &[]);
                }
                1 => {
                    message.push(&[0x02, 0x21, 0x4c, 0x18], &[]);
                    for block in &blocks {
                        message.push(&with_size(&lz4_flex::block::compress(block)), block);
                    }
                }
                _ => message.push(&frame(options, &blocks), &blocks.concat()),
            }
        }
        message
    })
}

fn decode(input: &[u8], checksums: Checksums) -> Result<Vec<u8>, Lz4Error> {
    let mut output = vec![0; decompressed_size(input)?];
    assert_eq!(decompress(input, &mut output, checksums)?, output.len());
    Ok(output)
}

proptest! {
    #[test]
    fn forall_messages_only_whole_frames_are_accepted(message in messages()) {
        let mut output = vec![0; message.content.len()];
        for length in 0..=message.bytes.len() {
            let end = message.ends.iter().find(|(end, _)| *end == length);
            let want = end.map(|(_, size)| *size).ok_or(Lz4Error::CutOff);
            let input = &message.bytes[..length];
            prop_assert_eq!(decompressed_size(input), want);
            prop_assert_eq!(decompress(input, &mut output, Checksums::Verify), want);
        }
        prop_assert_eq!(&output, &message.content);
        if output.pop().is_some() {
            let result = decompress(&message.bytes, &mut output, Checksums::Verify);
            prop_assert_eq!(result, Err(Lz4Error::OutputFull));
        }
    }

    #[test]
    fn forall_damaged_messages_that_decode_the_size_is_exact(message in messages(), mask in 1..=u8::MAX) {
        let mut output = vec![0; 1 << 16];
        for at in 0..message.bytes.len() {
            let mut damaged = message.bytes.clone();
            damaged[at] ^= mask;
            let size = decompressed_size(&damaged);
            if let Ok(length) = decompress(&damaged, &mut output, Checksums::Ignore) {
                prop_assert_eq!(size, Ok(length));
            }
        }
    }
}

#[test]
fn wrong_checksums_are_rejected_unless_they_are_ignored() {
    let blocks = [b"span".to_vec()];
    let flipped = |options, at: usize| {
        let mut data = frame(options, &blocks);
        data[at] ^= 1;
        data
    };
    let other_size = [&frame(1, &[vec![0]])[..15], &frame(1, &blocks)[15..]].concat();
    for (name, data) in [
        ("header", flipped(0, 6)),
        ("block", flipped(2, 15)),
        ("content", flipped(4, 19)),
        ("size", other_size),
    ] {
        assert_eq!(
            decode(&data, Checksums::Verify),
            Err(Lz4Error::Mismatch),
            "{name}"
        );
        assert_eq!(decode(&data, Checksums::Ignore).unwrap(), b"span", "{name}");
    }
}

#[test]
fn unusual_frames_are_read_or_rejected_with_the_cause() {
    let plain = frame(8, &[b"span".to_vec()]);
    let (header, block, end) = (&plain[..7], &plain[7..15], &plain[15..]);
    // Repeats the last four bytes, and adds an `s`.
    let repeat = &*with_size(b"\0\x04\0\x10s");
    for (name, parts, want) in [
        (
            "empty block",
            vec![header, b"\0\0\0\x80", block, end],
            Ok("span"),
        ),
        (
            "match in an earlier block",
            vec![header, block, repeat, end],
            Ok("spanspans"),
        ),
        (
            "match in an earlier frame",
            vec![header, block, end, header, repeat, end],
            Err(Lz4Error::DamagedBlock),
        ),
        (
            "garbage at the end",
            vec![header, block, end, b"more"],
            Err(Lz4Error::NoFrame),
        ),
        (
            "dictionary",
            vec![&header[..4], b"\x41\x70dict\0", block, end],
            Err(Lz4Error::Unsupported),
        ),
    ] {
        assert_eq!(
            decode(&parts.concat(), Checksums::Verify),
            want.map(Vec::from),
            "{name}"
        );
    }
}
