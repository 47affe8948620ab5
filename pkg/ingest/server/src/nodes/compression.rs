//! The compression of messages between nodes: Zstandard frames, under a `grpc-encoding` of their own.
//!
//! Nodes of 0.2.0 know plain `zstd` only for some methods, and no [contexts](super::Contexts). They reject this
//! encoding with `UNIMPLEMENTED` before they read a message, so the caller can safely send it again uncompressed.

use std::io::Cursor;

use bytes::Bytes;
use zstd::zstd_safe::{CCtx, CParameter, DCtx, compress_bound};

/// The name of the encoding in `grpc-encoding`.
pub const NODE_ENCODING: &str = "spanmill-zstd";

/// The level of Zstandard. For spans, level 3 takes half as long again and saves 3 % more.
const LEVEL: i32 = 1;

/// The size in bytes below which a message without a context gains too little.
const MIN_BYTES: usize = 256;

/// Compresses a message; `None` if that does not make it shorter.
///
/// Each piece gets a frame of its own, so that its size reveals nothing about the content of the others. Each frame
/// can refer to `context`, which may be empty.
pub fn compress(pieces: &[Bytes], context: &[u8]) -> Option<Vec<u8>> {
    let length: usize = pieces.iter().map(Bytes::len).sum();
    if length < MIN_BYTES && context.is_empty() {
        return None;
    }
    let mut encoder = CCtx::try_create()?;
    let level = CParameter::CompressionLevel(LEVEL);
    encoder.set_parameter(level).ok()?;
    let pieces = pieces.iter().filter(|piece| !piece.is_empty());
    let bound = pieces.clone().map(|it| compress_bound(it.len())).sum();
    let mut frames = Vec::<u8>::with_capacity(bound);
    for piece in pieces {
        if !context.is_empty() {
            encoder.ref_prefix(context).ok()?;
        }
        let end = frames.len() as u64;
        let mut output = Cursor::new(&mut frames);
        output.set_position(end);
        encoder.compress2(&mut output, piece).ok()?;
    }
    // A message can wait for seconds, and only its uncompressed size is accounted for.
    frames.shrink_to_fit();
    (frames.len() < length).then_some(frames)
}

/// Decompresses a short message without a context; `None` if it is damaged or has more than `max_bytes`.
pub fn decompress_chunk(frames: &[u8], max_bytes: usize) -> Option<Vec<u8>> {
    let mut chunk = Vec::with_capacity(max_bytes);
    DCtx::try_create()?.decompress(&mut chunk, frames).ok()?;
    (chunk.len() <= max_bytes).then_some(chunk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_of_a_piece_does_not_depend_on_the_others() {
        let text = |seed: u64| -> Bytes {
            let words = (1..100).map(|n: u64| format!("route /{} ", n * n * seed % 977));
            words.collect::<String>().into()
        };
        let size = |pieces: &[Bytes]| compress(pieces, &[]).unwrap().len();
        let (secret, other) = (text(1), text(2));
        for guess in [secret.clone(), other] {
            let both = [secret.clone(), guess];
            assert_eq!(size(&both), size(&both[..1]) + size(&both[1..]));
            let (frames, joined) = (compress(&both, &[]).unwrap(), both.concat());
            assert_eq!(decompress_chunk(&frames, joined.len()).unwrap(), joined);
            assert_eq!(decompress_chunk(&frames, joined.len() - 1), None);
        }
    }
}
