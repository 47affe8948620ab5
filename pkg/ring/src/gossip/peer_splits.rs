//! Negotiates how long messages are split for each peer, by the trailer of its last message.
//!
//! The member list cannot decide this: a node that joins needs long messages to get that list.

use std::collections::HashMap;
use std::net::SocketAddr;

use super::frame::Split;

/// The maximum number of remembered peers.
pub(super) const MAX_PEERS: usize = 4_096;

/// The split that each peer accepts.
#[derive(Debug, Default)]
pub(super) struct PeerSplits(HashMap<SocketAddr, Split>);

impl PeerSplits {
    /// Records an authentic message of a peer.
    pub(super) fn record(&mut self, from: SocketAddr, split: Split) {
        if self.0.len() >= MAX_PEERS {
            // Most of them have left. The others are known again after one exchange.
            self.0.clear();
        }
        self.0.insert(from, split);
    }

    /// Returns the splits in which to send a message of `length` bytes. An unknown peer gets both,
    /// because it may have an earlier version, and the network may drop fragments. Receiving a
    /// message twice is harmless.
    pub(super) fn choose(
        &mut self,
        to: SocketAddr,
        length: usize,
        is_syn: bool,
    ) -> &'static [Split] {
        if !Split::matters_for(length) {
            return &[Split::ManyParts];
        }
        match self.0.get(&to) {
            None => &[Split::ManyParts, Split::FewParts],
            Some(Split::FewParts) => &[Split::FewParts],
            Some(Split::ManyParts) => {
                // The response confirms it. Without one, an earlier version may have the address now.
                if is_syn {
                    self.0.remove(&to);
                }
                &[Split::ManyParts]
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Split::{FewParts, ManyParts};
    use super::*;

    #[test]
    fn peer_gets_both_splits_until_it_responds_also_after_a_downgrade() {
        let (mut splits, peer) = (PeerSplits::default(), ([127, 0, 0, 1], 1).into());
        assert_eq!(splits.choose(peer, 4_592, true), [ManyParts]);
        assert_eq!(splits.choose(peer, 4_593, true), [ManyParts, FewParts]);
        splits.record(peer, ManyParts);
        assert_eq!(splits.choose(peer, 9_000, false), [ManyParts]);
        assert_eq!(splits.choose(peer, 9_000, true), [ManyParts]);
        assert_eq!(splits.choose(peer, 9_000, true), [ManyParts, FewParts]);
        splits.record(peer, FewParts);
        assert_eq!(splits.choose(peer, 9_000, true), [FewParts]);
    }
}
