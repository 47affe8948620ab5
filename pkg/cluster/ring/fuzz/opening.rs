//! The property that the fuzz target and the corpus test check: arbitrary bytes are rejected, and
//! do not affect the datagrams that a member sends after them.

use spanmill_ring::gossip::frame::{FrameDecoder, FrameEncoder, GossipKeys};

const NOW_MS: u64 = 1_700_000_000_000;

/// Decodes the bytes as datagrams, with and without a key. Each begins with a byte for its length.
/// Then sends the bytes as a message.
pub(crate) fn check(bytes: &[u8]) {
    for keys in [&[][..], &[[7; 32]]] {
        let has_key = !keys.is_empty();
        let keys = GossipKeys::new("label", keys);
        let mut decoder = FrameDecoder::new(keys.clone());
        let mut rest = bytes;
        while let [length, after @ ..] = rest {
            let (datagram, next) = after.split_at(after.len().min(usize::from(*length)));
            let decoded = decoder.decode(datagram, NOW_MS);
            // Without a key, anyone can create a valid datagram.
            assert!(decoded.is_err() || !has_key, "{datagram:?}");
            rest = next;
        }
        let mut received = None;
        let mut encoder = FrameEncoder::new(keys, u64::MAX);
        let Ok(datagrams) = encoder.encode(bytes, NOW_MS) else {
            assert!(bytes.len() > usize::from(u16::MAX));
            continue;
        };
        for datagram in datagrams {
            received = decoder.decode(&datagram, NOW_MS).ok().flatten();
        }
        assert_eq!(received.as_deref(), Some(bytes));
    }
}
