//! Compresses gossip messages with Snappy, for peers whose trailer says that they accept it.
//!
//! Most bytes of gossip are digests, which chitchat does not compress: for each node its id, its address and four
//! numbers of eight bytes. A compressed body is [`MARKER`] and one Snappy block with the message and its trailer.

use std::borrow::Cow;
use std::collections::HashSet;
use std::net::SocketAddr;

use snap::raw::{Decoder, Encoder, decompress_len};

use super::frame::FrameError;

/// The maximum number of remembered peers.
const MAX_PEERS: usize = 4_096;
/// The first byte of a compressed body. chitchat's messages begin with 0x53.
const MARKER: u8 = 1;
/// The longest decompressed body in bytes: chitchat's longest message, and room for the trailer.
const MAX_BYTES: usize = 65 << 10;

/// The peers that accept compressed messages.
#[derive(Debug, Default)]
pub(super) struct Compression(HashSet<SocketAddr>);

impl Compression {
    /// Records an authentic message of a peer.
    pub(super) fn record(&mut self, from: SocketAddr, accepts: bool) {
        if self.0.len() >= MAX_PEERS {
            self.0.clear();
        }
        match accepts {
            true => self.0.insert(from),
            false => self.0.remove(&from),
        };
    }

    /// Returns the compressed body; `None` if it is not shorter, or the peer may not accept it.
    pub(super) fn compress(
        &mut self,
        to: SocketAddr,
        body: &[u8],
        is_syn: bool,
    ) -> Option<Vec<u8>> {
        let accepts = match is_syn {
            // The response confirms it. Without one, a node of 0.2.0 may have the address now.
            true => self.0.remove(&to),
            false => self.0.contains(&to),
        };
        if !accepts {
            return None;
        }
        let mut compressed = Encoder::new().compress_vec(body).ok()?;
        compressed.insert(0, MARKER);
        (compressed.len() < body.len()).then_some(compressed)
    }
}

/// Decompresses a body, if it is compressed.
pub(super) fn decompress(body: &[u8]) -> Result<Cow<'_, [u8]>, FrameError> {
    let [MARKER, block @ ..] = body else {
        return Ok(body.into());
    };
    // The decoder would allocate any declared size.
    if !decompress_len(block).is_ok_and(|length| length <= MAX_BYTES) {
        return Err(FrameError::Malformed);
    }
    let body = Decoder::new().decompress_vec(block);
    body.map(Cow::Owned).map_err(|_| FrameError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &[u8] = &[0x53; 100];

    #[test]
    fn peer_gets_compressed_messages_only_while_it_confirms_the_flag() {
        let (mut peers, peer) = (Compression::default(), ([127, 0, 0, 1], 1).into());
        for (name, received_flag, is_syn, is_compressed) in [
            ("unknown peer", None, true, false),
            ("response", Some(true), false, true),
            ("first Syn", None, true, true),
            ("Syn after no response", None, true, false),
            ("confirmed again", Some(true), false, true),
            ("downgraded", Some(false), false, false),
        ] {
            if let Some(accepts) = received_flag {
                peers.record(peer, accepts);
            }
            let sent = peers.compress(peer, BODY, is_syn);
            assert_eq!(sent.is_some(), is_compressed, "{name}");
            assert_eq!(decompress(sent.as_deref().unwrap_or(BODY)).unwrap(), BODY);
        }
    }

    #[test]
    fn compressed_body_is_that_of_its_version() {
        let format = fixtures::Format::new(env!("CARGO_MANIFEST_DIR"), "gossip-compressed");
        let peer = ([127, 0, 0, 1], 1).into();
        let written = Compression([peer].into()).compress(peer, BODY, false);
        format.check(MARKER.into(), &written.unwrap()).unwrap();
        for (_, kept) in format.kept().unwrap() {
            assert_eq!(decompress(&kept).unwrap(), BODY);
        }
    }

    #[test]
    fn truncated_and_oversized_bodies_are_malformed() {
        let body = |length| {
            let block = Encoder::new().compress_vec(&vec![0; length]).unwrap();
            [vec![MARKER], block].concat()
        };
        assert_eq!(decompress(&body(MAX_BYTES)).unwrap().len(), MAX_BYTES);
        assert_eq!(decompress(&body(MAX_BYTES + 1)), Err(FrameError::Malformed));
        assert_eq!(decompress(&body(100)[..4]), Err(FrameError::Malformed));
    }
}
