use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use futures_util::FutureExt;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use tokio::task::spawn_blocking;

use super::*;

pub(crate) fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

fn zlib(data: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

/// Compresses without the size of the content in the frame.
pub(crate) fn zstd_of_unknown_size(data: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
    encoder.include_contentsize(false).unwrap();
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

fn snappy(data: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(data).unwrap()
}

fn snappy_in_frames(data: &[u8]) -> Vec<u8> {
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(data).unwrap();
    encoder.into_inner().unwrap()
}

/// Compresses as the OpenTelemetry Collector does.
fn lz4(data: &[u8]) -> Vec<u8> {
    let info = FrameInfo::new()
        .block_size(BlockSize::Max4MB)
        .content_checksum(true);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

fn decompress_whole(
    encoding: Encoding,
    compressed: &[u8],
    limit: usize,
) -> Result<Bytes, DecompressionError> {
    let input = Compressed {
        context: Bytes::new(),
        encoding,
        data: Bytes::copy_from_slice(compressed),
        memory: RequestMemory::default(),
    };
    input.decompress(limit)
}

/// Bytes that compress badly.
fn noise(length: usize) -> Vec<u8> {
    let mut state = 1_u32;
    (0..length)
        .map(|_| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8
        })
        .collect()
}

#[test]
fn data_up_to_the_limit_passes_and_one_byte_more_does_not() {
    let data = noise(300_000);
    for (name, encoding, compressed) in [
        ("gzip", Encoding::Gzip, gzip(&data)),
        ("zlib", Encoding::Zlib, zlib(&data)),
        (
            "zstd",
            Encoding::Zstd,
            zstd::bulk::compress(&data, 3).unwrap(),
        ),
        (
            "zstd, unknown size",
            Encoding::Zstd,
            zstd_of_unknown_size(&data),
        ),
        ("snappy", Encoding::Snappy, snappy(&data)),
        ("framed snappy", Encoding::Snappy, snappy_in_frames(&data)),
        ("lz4", Encoding::Lz4, lz4(&data)),
    ] {
        // Noise grows when compressed, so the limit is above both.
        let room = compressed.len().max(data.len());
        assert_eq!(
            decompress_whole(encoding, &compressed, room).unwrap(),
            data,
            "{name}"
        );
        assert!(
            matches!(
                decompress_whole(encoding, &compressed, data.len() - 1),
                Err(DecompressionError::TooLarge { limit: 299_999 })
            ),
            "{name}"
        );
    }
}

/// The only thread for blocking tasks is busy, so long data has to wait.
#[test]
fn only_short_data_is_decompressed_on_a_worker_thread() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(1)
        .build()
        .unwrap();
    let (release, wait) = std::sync::mpsc::channel::<()>();
    let (short, long, zeros) = (noise(50_000), noise(300_000), vec![0; 1 << 20]);
    let zstd = |data: &[u8]| zstd::bulk::compress(data, 3).unwrap();
    let lying = [gzip(&zeros), gzip(b"short")].concat();
    let all_zeros = [zeros.as_slice(), b"short"].concat();
    let memory = RequestMemory::default();
    runtime.block_on(async {
        spawn_blocking(move || wait.recv());
        let begin = |encoding, data: &[u8]| {
            let data = Bytes::copy_from_slice(data);
            Box::pin(decompress(encoding, data, 4 << 20, &memory))
        };
        for (encoding, data) in [
            (Encoding::Gzip, gzip(&short)),
            (Encoding::Zlib, zlib(&short)),
            (Encoding::Zstd, zstd(&short)),
            (Encoding::Snappy, snappy(&short)),
            (Encoding::Lz4, lz4(&short)),
        ] {
            let done = begin(encoding, &data).now_or_never();
            assert_eq!(done.unwrap().unwrap(), short, "{encoding:?}");
        }
        let mut waiting = Vec::new();
        for (name, encoding, data, want) in [
            ("long gzip", Encoding::Gzip, gzip(&long), &long),
            ("long zstd", Encoding::Zstd, zstd(&long), &long),
            ("gzip that grows", Encoding::Gzip, gzip(&zeros), &zeros),
            ("zlib that grows", Encoding::Zlib, zlib(&zeros), &zeros),
            ("zstd that grows", Encoding::Zstd, zstd(&zeros), &zeros),
            (
                "snappy that grows",
                Encoding::Snappy,
                snappy(&zeros),
                &zeros,
            ),
            ("lz4 that grows", Encoding::Lz4, lz4(&zeros), &zeros),
            ("gzip that lies", Encoding::Gzip, lying, &all_zeros),
            (
                "zstd of unknown size",
                Encoding::Zstd,
                zstd_of_unknown_size(&zeros),
                &zeros,
            ),
        ] {
            let mut begun = begin(encoding, &data);
            assert!((&mut begun).now_or_never().is_none(), "{name}");
            waiting.push((name, begun, want));
        }
        drop(release);
        for (name, begun, want) in waiting {
            assert_eq!(begun.await.unwrap(), want, "{name}");
        }
    });
}

#[test]
fn decompression_bombs_are_rejected() {
    let zeros = vec![0; 64 << 20];
    for (name, encoding, compressed) in [
        ("gzip", Encoding::Gzip, gzip(&zeros)),
        ("zlib", Encoding::Zlib, zlib(&zeros)),
        (
            "zstd",
            Encoding::Zstd,
            zstd::bulk::compress(&zeros, 3).unwrap(),
        ),
        (
            "zstd, unknown size",
            Encoding::Zstd,
            zstd_of_unknown_size(&zeros),
        ),
        ("snappy", Encoding::Snappy, snappy(&zeros)),
        ("framed snappy", Encoding::Snappy, snappy_in_frames(&zeros)),
        ("lz4", Encoding::Lz4, lz4(&zeros)),
    ] {
        assert!(compressed.len() < 4 << 20, "{name}");
        assert!(
            matches!(
                decompress_whole(encoding, &compressed, 4 << 20),
                Err(DecompressionError::TooLarge { .. })
            ),
            "{name}"
        );
    }
}

#[test]
fn several_gzip_members_are_one_message() {
    let joined = |compress: &dyn Fn(&[u8]) -> Vec<u8>| {
        [compress(b"first "), compress(&vec![b'x'; 400_000])].concat()
    };
    let want = [b"first ".as_slice(), &[b'x'; 400_000]].concat();
    let zstd = |data: &[u8]| zstd::bulk::compress(data, 3).unwrap();
    assert_eq!(
        decompress_whole(Encoding::Gzip, &joined(&gzip), 1 << 20).unwrap(),
        want
    );
    assert_eq!(
        decompress_whole(Encoding::Zstd, &joined(&zstd), 1 << 20).unwrap(),
        want
    );
}

/// If each member cost as much as the room in the buffer, this would write 100 TB.
#[test]
fn many_gzip_members_cost_no_more_than_their_bytes() {
    let members = gzip(b"ab").repeat(100_000);
    let message = decompress_whole(Encoding::Gzip, &members, 1 << 30).unwrap();
    assert!(message == b"ab".repeat(100_000));
}

#[test]
fn messages_around_a_step_fit_exactly_into_their_limit() {
    for length in [
        INFLATE_STEP - 1,
        INFLATE_STEP,
        INFLATE_STEP + 1,
        2 * INFLATE_STEP,
    ] {
        let data = Vec::from_iter(noise(1_000).into_iter().cycle().take(length));
        for (encoding, sent) in [(Encoding::Gzip, gzip(&data)), (Encoding::Zlib, zlib(&data))] {
            assert!(decompress_whole(encoding, &sent, length).unwrap() == data);
            let too_long = decompress_whole(encoding, &sent, length - 1);
            assert!(matches!(too_long, Err(DecompressionError::TooLarge { .. })));
        }
    }
}

#[test]
fn lz4_is_accepted_only_in_whole_frames_with_right_checksums() {
    let frame = lz4(b"span");
    let mut twice = frame.repeat(2);
    for length in 0..=twice.len() {
        let message = decompress_whole(Encoding::Lz4, &twice[..length], 1 << 20).ok();
        let want = (length % frame.len() == 0).then(|| b"span".repeat(length / frame.len()));
        assert_eq!(message.as_deref(), want.as_deref(), "{length} bytes");
    }
    *twice.last_mut().unwrap() ^= 1;
    assert!(decompress_whole(Encoding::Lz4, &twice, 1 << 20).is_err());
}

/// If each frame cost as much as its declared block size, this would write 4 TB.
#[test]
fn many_lz4_frames_cost_no_more_than_their_bytes() {
    let frames = lz4(&[7; 30]).repeat(1_000_000);
    assert_eq!(
        decompress_whole(Encoding::Lz4, &frames, 1 << 30)
            .unwrap()
            .len(),
        30_000_000
    );
}

#[tokio::test]
async fn lz4_reserves_only_its_input_and_its_output() {
    for data in [vec![0; 100], vec![0; 5 << 20], noise(50_000).repeat(2)] {
        let (budget, memory) = (crate::MemoryBudget::new(1 << 30), RequestMemory::default());
        memory
            .reserve(&budget, &model::TenantId::single(), 0)
            .unwrap();
        let sent = Bytes::from(lz4(&data));
        let output = decompress(Encoding::Lz4, sent.clone(), 20 << 20, &memory).await;
        assert!(output.unwrap() == data);
        assert_eq!(budget.used(), (sent.len() + data.len()) as u64);
    }
}

#[tokio::test]
async fn several_zstd_frames_reserve_only_their_input_and_their_output() {
    let (budget, memory) = (crate::MemoryBudget::new(1 << 30), RequestMemory::default());
    memory
        .reserve(&budget, &model::TenantId::single(), 0)
        .unwrap();
    let data = noise(100_000);
    let sent = Bytes::from(zstd::bulk::compress(&data, 1).unwrap().repeat(3));
    let output = decompress(Encoding::Zstd, sent.clone(), 20 << 20, &memory).await;
    assert!(output.unwrap() == data.repeat(3));
    assert_eq!(budget.used(), (sent.len() + 3 * data.len()) as u64);
}

#[test]
fn damaged_and_truncated_data_is_corrupt() {
    let data = noise(5_000);
    for (encoding, compressed) in [
        (Encoding::Gzip, gzip(&data)),
        (Encoding::Zlib, zlib(&data)),
        (Encoding::Zstd, zstd::bulk::compress(&data, 3).unwrap()),
        (Encoding::Snappy, snappy(&data)),
        (Encoding::Snappy, snappy_in_frames(&data)),
        (Encoding::Lz4, lz4(&data)),
    ] {
        for broken in [
            b"not compressed at all".to_vec(),
            compressed[..compressed.len() / 2].to_vec(),
        ] {
            assert!(
                matches!(
                    decompress_whole(encoding, &broken, 1 << 20),
                    Err(DecompressionError::Corrupt { .. })
                ),
                "{encoding:?}"
            );
        }
    }
}

#[test]
fn gzip_needs_its_whole_trailer_and_nothing_after_it() {
    let whole = gzip(b"spans");
    let flipped = |from_end: usize| {
        let mut data = whole.clone();
        data[whole.len() - from_end] ^= 1;
        data
    };
    for (name, data) in [
        ("empty", Vec::new()),
        ("checksum", flipped(8)),
        ("length", flipped(4)),
        ("short trailer", whole[..whole.len() - 1].to_vec()),
        ("garbage", [&whole[..], b"no member"].concat()),
        ("zlib", zlib(b"spans")),
    ] {
        let result = decompress_whole(Encoding::Gzip, &data, 1 << 20);
        let is_corrupt = matches!(result, Err(DecompressionError::Corrupt { .. }));
        assert!(is_corrupt, "{name}: {result:?}");
    }
}

#[test]
fn data_a_little_longer_than_declared_reserves_more_memory() {
    let mut data = gzip(&vec![0; 100_000]);
    // The declared size is that of the last member.
    data.splice(..0, gzip(&vec![0; 5_000]));
    let (budget, memory) = (crate::MemoryBudget::new(1 << 30), RequestMemory::default());
    let tenant = model::TenantId::single();
    memory.reserve(&budget, &tenant, 0).unwrap();
    let output = decompress(Encoding::Gzip, data.into(), 1 << 20, &memory).now_or_never();
    assert_eq!(output.unwrap().unwrap().len(), 105_000);
    assert!(budget.used() > 105_000, "{}", budget.used());
}
