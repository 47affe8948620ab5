//! Tenants that fall quiet, while the holders of their copies and their homes fail.

use bytes::Bytes;
use model::TenantId;

use super::cluster::{Cluster, TICK_MS};
use super::node::COLLECTION_INTERVAL_MS;

/// The time in which the last counts reach the home and a copy, and that copy is repeated once.
const SETTLING_MS: u64 = 4 * COLLECTION_INTERVAL_MS;

impl Cluster {
    /// Alternates spans and quiet periods. In each of these the copy is lost, and then its home may fail.
    pub(super) fn fail_while_quiet(&mut self) {
        self.destination.allows_late_samples = false;
        for _ in 0..3 {
            let (before, tenant) = (self.running(), self.random(0..2) as usize);
            let tenant = self.tenants[tenant].clone();
            self.is_sending = false;
            self.wait(SETTLING_MS);
            self.demand_repetitions(&tenant);
            let Some((holder, _)) = self.newest_copy(&tenant) else {
                return;
            };
            match self.random(0..5) {
                0 => self.crash(holder, self.now_ms),
                1 => self.stop(&[holder]),
                2 => {
                    self.note("loss of the copy on", holder);
                    self.nodes[holder].accepting().unwrap().forget(&tenant);
                }
                3 => {
                    self.note("freeze of", holder);
                    self.nodes[holder].is_frozen = true;
                }
                _ => {}
            }
            // The holder returns before or after its home has chosen another one.
            self.wait_between(0..12_000);
            // The holder can be the other tenant's home. If it froze during a round, the quorum's answers wait for it.
            // It then writes that round's samples in its first tick, possibly after those of its successor.
            self.destination.allows_late_samples = self.is_frozen_home(holder);
            self.heal(&before);
            self.wait(TICK_MS);
            self.destination.allows_late_samples = false;
            self.wait(2 * SETTLING_MS - TICK_MS);
            self.demand_repetitions(&tenant);
            // A single span, at any time of an interval, must end the repetitions.
            if self.random(0..2) == 0 {
                self.wait_between(0..COLLECTION_INTERVAL_MS);
                self.is_sending = true;
                self.wait(100);
                self.is_sending = false;
                self.wait_between(2 * COLLECTION_INTERVAL_MS..SETTLING_MS);
            }
            for home in self.started() {
                let instance = self.nodes[home].accepting().unwrap().tenants().get(&tenant);
                if instance.is_some_and(|it| it.is_home()) {
                    self.crash(home, self.now_ms);
                }
            }
            self.wait_between(0..8_000);
            self.heal(&before);
            self.wait(SETTLING_MS);
            self.is_sending = true;
            self.wait_between(100..3_000);
        }
        // No crash has met a span that was in no copy.
        (self.may_lose, self.may_lose_unnoticed) = (0, 0);
    }

    fn is_frozen_home(&self, number: usize) -> bool {
        let node = &self.nodes[number];
        let homes = node.process.iter().flat_map(|process| &process.homes);
        let mut instances = homes.flat_map(|homes| homes.tenants().all());
        node.is_frozen && instances.any(|(_, instance)| instance.is_home())
    }

    /// Checks that the next rounds confirm a copy of the tenant, and neither encode nor send any state. Ticks must mostly skip it.
    fn demand_repetitions(&mut self, tenant: &TenantId) {
        let before = self.newest_copy(tenant);
        self.largest_copy_bytes = 0;
        let (ticks, mut visits) = (2 * COLLECTION_INTERVAL_MS / TICK_MS, 0);
        for _ in 0..ticks {
            self.wait(TICK_MS);
            for homes in self.nodes.iter().filter_map(|node| node.accepting()) {
                // Pushes give a helper counts at any time, so it does not rest.
                let is_helper = homes.tenants().get(tenant).is_some_and(|it| !it.is_home());
                visits += u64::from(!is_helper && homes.internals().is_awake(tenant));
            }
        }
        let problem = match (before, self.newest_copy(tenant)) {
            (Some((_, before)), Some((_, after))) if before.0 < after.0 => {
                // A body has the time of its encoding.
                let is_repeated = before.1 == after.1;
                match is_repeated {
                    false => "is encoded again",
                    _ if self.largest_copy_bytes > 0 => "is copied again",
                    _ if visits >= ticks => "is visited in each tick",
                    _ => return,
                }
            }
            _ => "has no confirmed copy",
        };
        let violation = format!("at {} ms the state of {tenant} {problem}", self.now_ms);
        self.destination.violations.push(violation);
    }

    /// Returns the holder of the newest copy, with its version and body.
    fn newest_copy(&self, tenant: &TenantId) -> Option<(usize, (homes::Version, Bytes))> {
        let copies = self.started().into_iter().filter_map(|number| {
            let entry = self.nodes[number]
                .accepting()?
                .internals()
                .existing_entry(tenant)?;
            let copy = entry.read(|it| it.machine.copy().cloned())?;
            Some((number, (copy.mark.version, copy.body)))
        });
        copies.max_by_key(|(_, (version, _))| *version)
    }
}
