//! Planned stops with undelivered samples: a model of their hand-over, and a rolling restart that depends on it.

use placement::placement_hash;

use super::cluster::Cluster;
use super::network::Traffic;

/// How long a generator that stops waits for the delivery of its samples. A stable ring may take half of that.
pub(super) const DELIVERY_MS: u64 = 10_000;
/// How long the ring must not have changed before the hand-over begins.
const STABLE_MS: u64 = 1_500;

/// The longest time until the first call between two generators arrives. Beyond two seconds, they are cut off.
const CONNECT_MS: u64 = 1_200;

impl Cluster {
    /// Sends the undelivered samples of a generator that stops to the next homes.
    pub(super) fn hand_samples_over(&mut self, number: usize) {
        let (now_ms, process) = (self.now_ms, self.nodes[number].process.as_mut().unwrap());
        let Some(leaving_ms) = process.leaving_ms.filter(|_| process.closed_ms.is_none()) else {
            return;
        };
        let (homes, hash) = (
            process.homes.clone().unwrap(),
            placement_hash(&process.placement),
        );
        let (stable, since_ms) = process.stable_ring.get_or_insert((hash, now_ms));
        if now_ms < (*since_ms + STABLE_MS).min(leaving_ms + DELIVERY_MS / 2) {
            if *stable != hash {
                (*stable, *since_ms) = (hash, now_ms);
            }
            return;
        }
        if now_ms >= leaving_ms + DELIVERY_MS {
            homes.stop_waiting_for_delivery();
        }
        for tenant in &homes.generator().tenants() {
            let next = homes.successor_of(tenant, self.now());
            let next = next.map(|member| &self.nodes[member.token_seed as usize]);
            if let Some(next) = next.filter(|next| next.running().is_some())
                && self.passes(Traffic::Requests, number, next.number)
            {
                self.nodes[number].spool.hand_over(tenant, &next.spool);
            }
        }
    }

    /// Restarts generators while the destination is down. As on Kubernetes, each stops as soon as the previous one is
    /// ready, which can be before all others reach that one.
    pub(super) fn restart_in_an_outage(&mut self) {
        let (all, mut previous) = (self.started(), 0);
        // The outage can also begin with a stop, whose spool is still empty then.
        let first_in_outage = self.random(0..3);
        self.is_destination_down = first_in_outage == 0;
        self.wait_between(2_000..5_000);
        for restart in 0..4 {
            self.is_destination_down = restart >= first_in_outage;
            let others: Vec<_> = all.iter().copied().filter(|it| *it != previous).collect();
            let number = self.pick(&others);
            self.stop(&[number]);
            if !self.nodes[number].spool.is_empty() {
                self.destination.violations.push(format!(
                    "at {} ms, samples stay in the spool of node {number}",
                    self.now_ms
                ));
            }
            self.wait_between(0..2_000);
            for other in &all {
                for link in [(number, *other), (*other, number)] {
                    let delay_ms = self.random(0..2) * self.random(0..CONNECT_MS);
                    self.connected_ms.insert(link, self.now_ms + delay_ms);
                }
            }
            self.start(number);
            self.wait_between(0..800);
            previous = number;
        }
        self.wait_between(0..3_000);
        self.is_destination_down = false;
    }
}
