//! A peer cache: the gossip addresses of recent members, which a node contacts while no seed node responds.
//!
//! Seed nodes take precedence, because another cluster may have got an old address, as pods do in Kubernetes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The time for which the address of an absent member is kept. It covers a stop of all nodes in turn.
const LIFETIME: Duration = Duration::from_secs(60 * 60);
/// The time for which seed nodes must be silent. A node that starts contacts them once a second.
const SEED_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of addresses.
const MAX_ADDRESSES: usize = 256;

/// The addresses at which other members were alive.
#[derive(Debug)]
pub(crate) struct RememberedPeers {
    /// The last time at which each address had a live member, or else the start of this node.
    last_alive: BTreeMap<SocketAddr, Instant>,
    /// The last time at which a seed node responded, or else the start of this node.
    seed_responded: Instant,
    updated: Instant,
}

impl RememberedPeers {
    /// Starts with the addresses that the previous incarnation has stored.
    pub(crate) fn new(stored: &BTreeSet<SocketAddr>, now: Instant) -> Self {
        let stored = stored.iter().take(MAX_ADDRESSES);
        Self {
            last_alive: stored.map(|address| (*address, now)).collect(),
            seed_responded: now,
            updated: now,
        }
    }

    /// Records the addresses of the other live members, and whether a seed node responds.
    pub(crate) fn update(
        &mut self,
        alive: impl Iterator<Item = SocketAddr>,
        has_seed: bool,
        now: Instant,
    ) {
        self.updated = now;
        self.last_alive.extend(alive.map(|address| (address, now)));
        // Without a seed node, a distributor that returns can only be found at its old address.
        if has_seed {
            self.seed_responded = now;
            self.last_alive
                .retain(|_, alive| now.duration_since(*alive) < LIFETIME);
        }
        if self.last_alive.len() > MAX_ADDRESSES {
            let mut by_age = Vec::from_iter(std::mem::take(&mut self.last_alive));
            by_age.sort_by_key(|(_, alive)| now.duration_since(*alive));
            self.last_alive = by_age.into_iter().take(MAX_ADDRESSES).collect();
        }
    }

    /// Returns all addresses, for the next incarnation.
    pub(crate) fn addresses(&self) -> BTreeSet<SocketAddr> {
        self.last_alive.keys().copied().collect()
    }

    /// Returns the addresses to contact: those without a live member, if the seed nodes are silent.
    pub(crate) fn to_contact(&self) -> Vec<SocketAddr> {
        if self.updated.duration_since(self.seed_responded) < SEED_TIMEOUT {
            return Vec::new();
        }
        let all = self.last_alive.iter();
        all.filter(|(_, alive)| **alive < self.updated)
            .map(|(address, _)| *address)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[test]
    fn absent_peers_are_contacted_only_while_seed_nodes_are_silent() {
        let start = Instant::now();
        let mut peers = RememberedPeers::new(&[address(1), address(2)].into(), start);
        for (case, second, alive, has_seed, contacted, kept) in [
            ("a start", 2, &[][..], false, &[][..], &[1, 2][..]),
            ("silent seeds", 3, &[], false, &[1, 2], &[1, 2]),
            ("others are found", 4, &[2, 3], false, &[1], &[1, 2, 3]),
            ("no expiry", 4_000, &[2, 3], false, &[1], &[1, 2, 3]),
            ("a seed returns", 4_001, &[3], true, &[], &[2, 3]),
            ("it pauses", 4_003, &[3], false, &[], &[2, 3]),
            ("it stays away", 4_004, &[3], false, &[2], &[2, 3]),
        ] {
            let addresses = |ports: &[u16]| Vec::from_iter(ports.iter().copied().map(address));
            let now = start + Duration::from_secs(second);
            peers.update(addresses(alive).into_iter(), has_seed, now);
            assert_eq!(peers.to_contact(), addresses(contacted), "{case}");
            assert_eq!(Vec::from_iter(peers.addresses()), addresses(kept), "{case}");
        }
    }

    #[test]
    fn only_the_latest_addresses_are_kept() {
        let start = Instant::now();
        let mut peers = RememberedPeers::new(&BTreeSet::new(), start);
        for second in 0..300 {
            let now = start + Duration::from_secs(second.into());
            peers.update([address(300 - second)].into_iter(), false, now);
        }
        assert_eq!(peers.addresses(), (1..=256).map(address).collect());
    }
}
