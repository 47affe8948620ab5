//! Decompression of record batches, with the variants of each codec that producers write.

#[path = "../../fuzz/batches.rs"]
mod fuzz;

use std::io::Write as _;

use fuzz::values;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use spanmill_kafka::batch::{Batch, BatchError, Decompressor};

/// A record 1 ms after the base time, without a key, with the value `span` and the header `a: b`.
const RECORD: &[u8] = b"\x1c\0\x02\0\x01\x08span\x02\x02a\x02b";

fn variants(records: &[u8]) -> [(&'static str, u8, Vec<u8>); 8] {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(records).unwrap();
    let snappy = |block| snap::raw::Encoder::new().compress_vec(block).unwrap();
    let mut java = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
    for block in records.chunks(32 << 10).map(snappy) {
        java.extend((block.len() as u32).to_be_bytes());
        java.extend(block);
    }
    let lz4 = |frame: FrameInfo, records: &[u8]| {
        let mut encoder =
            FrameEncoder::with_frame_info(frame.block_size(BlockSize::Max64KB), Vec::new());
        encoder.write_all(records).unwrap();
        encoder.finish().unwrap()
    };
    let all_options = FrameInfo::new()
        .block_mode(BlockMode::Linked)
        .block_checksums(true)
        .content_checksum(true)
        .content_size(Some(records.len() as u64));
    let (first, second) = records.split_at(records.len() / 2);
    let skippable = b"\x50\x2a\x4d\x18\x01\0\0\0x".to_vec();
    let frames = [
        lz4(FrameInfo::new(), first),
        skippable,
        lz4(FrameInfo::new(), second),
    ];
    [
        ("gzip", 1, gzip.finish().unwrap()),
        ("raw Snappy", 2, snappy(records)),
        ("Snappy of Java", 2, java),
        ("plain LZ4", 3, lz4(FrameInfo::new(), records)),
        ("LZ4 with all options", 3, lz4(all_options, records)),
        ("LZ4 in several frames", 3, frames.concat()),
        (
            "zstd with a size",
            4,
            zstd::bulk::compress(records, 1).unwrap(),
        ),
        (
            "zstd without a size",
            4,
            zstd::encode_all(records, 1).unwrap(),
        ),
    ]
}

#[test]
fn a_batch_is_read_up_to_exactly_the_limit() {
    for count in [1, 80_000] {
        let records = RECORD.repeat(count);
        for (name, codec, body) in variants(&records) {
            let size = records.len();
            assert!(
                values(&body, codec, size) == Ok(vec![b"span".to_vec(); count]),
                "{name}"
            );
            assert_eq!(
                values(&body, codec, size - 1).err(),
                Some(BatchError::TooLarge(size - 1)),
                "{name}"
            );
        }
    }
}

#[test]
fn the_limit_of_a_batch_follows_the_memory_limit() {
    let [(_, codec, body), ..] = variants(&[0; 1_000]);
    let mut header = vec![0; 61];
    header[22] = codec;
    let batch = Batch::new([header, body].concat()).unwrap();
    let memory = scheduler::AdjustableLimit::new(0);
    let mut decompressor = Decompressor::new(memory.limit());
    for bytes in [999, 1_000, 998] {
        memory.set(bytes);
        let want = (bytes < 1_000).then_some(BatchError::TooLarge(bytes));
        assert_eq!(decompressor.load(&batch).err(), want);
    }
}

#[test]
fn a_damaged_batch_is_an_error_and_never_a_panic() {
    for (name, codec, body) in variants(&RECORD.repeat(5)) {
        assert_eq!(
            values(&body[..body.len() - 5], codec, 1_000),
            Err(BatchError::Unreadable),
            "{name}"
        );
        for bit in 0..8 * body.len() {
            let mut damaged = body.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let _ = values(&damaged, codec, 1_000);
        }
    }
}

#[test]
fn the_attributes_of_a_batch_decide_which_timestamps_apply() {
    for (attributes, first_ms, record_ms) in [(0, 10, 11), (8, 99, 99), (64, 0, 11)] {
        let mut header = vec![0; 61];
        (header[22], header[34], header[42]) = (attributes, 10, 99);
        let (batch, mut records) = (Batch::new(header).unwrap(), RECORD);
        let record = batch.take_record(&mut records).unwrap();
        assert_eq!(
            (batch.first_ms(), record.timestamp_ms),
            (first_ms, Some(record_ms))
        );
    }
}
