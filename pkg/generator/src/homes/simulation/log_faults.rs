//! The scenarios for what the log depends on: disks, volumes and witnesses. Also its start by a switch, and deletions.

use std::time::Duration;

use consensus::simulation::Disk;
use placement::MemberState;

use super::cluster::{Cluster, DISTRIBUTORS, GENERATORS, TICK_MS};
use super::faults::CUTS;
use super::node::COLLECTION_INTERVAL_MS;
use crate::Generator;

/// The time in which the last counts reach the destination.
const SETTLING_MS: u64 = 3 * COLLECTION_INTERVAL_MS;

impl Cluster {
    /// Crashes all generators but one for each tenant: its home, or the holder of its copy.
    pub(super) fn cut_power(&mut self) {
        let before = self.running();
        for _ in 0..2 {
            self.wait_between(4_000..6_000);
            let mut failed = self.started();
            let spares_homes = self.random(0..3) == 0;
            for tenant in &self.tenants {
                let spared = match spares_homes {
                    true => self.homes_of(tenant)[0],
                    false => self.newest_copy(tenant).unwrap().0,
                };
                failed.retain(|number| *number != spared);
            }
            failed.extend(&DISTRIBUTORS[..self.random(0..4) as usize]);
            failed.iter().for_each(|it| self.crash(*it, self.now_ms));
            self.wait_between(0..10_000);
            while !failed.is_empty() {
                let number = self.pick(&failed);
                failed.retain(|it| *it != number);
                self.start(number);
                self.wait_between(0..1_500);
            }
            self.heal(&before);
            self.wait(5_000);
            self.demand_progress(6_000);
        }
    }

    /// Lets generators return with empty volumes, one after the other.
    pub(super) fn lose_volumes_in_turn(&mut self) {
        for _ in 0..3 {
            let number = self.pick_leader_or(&self.started());
            self.lose_volume(number);
            self.wait_between(0..6_000);
            self.start(number);
            self.wait_between(5_000..7_000);
        }
    }

    /// Destroys the volumes of most or all generators. They return with empty ones, or an operator forgets them.
    pub(super) fn lose_most_volumes(&mut self) {
        self.destination.allows_late_samples = false;
        self.may_lose = u64::MAX;
        self.wait_between(2_000..4_000);
        let (mut lost, survivor) = (self.started(), self.pick(&self.running()));
        let spare = GENERATORS.start + lost.len();
        lost.retain(|number| *number != survivor);
        lost.iter().for_each(|number| self.lose_volume(*number));
        // A new log knows only the clocks of running generators, so the loss must outlast the lead of the others.
        self.wait_between(2_500..10_000);
        let are_forgotten = self.random(0..2) == 0;
        if are_forgotten {
            self.start(spare);
        }
        for number in lost {
            match are_forgotten {
                true => self.forget(number),
                false => self.start(number),
            }
            self.wait_between(0..1_500);
        }
        self.wait(12_000);
        self.demand_progress(6_000);
    }

    /// Fills all disks. Then one fails or hangs, and then most do, which alone may delay samples.
    pub(super) fn break_disks(&mut self) {
        let generators = self.started();
        let full = Disk {
            is_full: true,
            ..Disk::default()
        };
        self.nodes.iter_mut().for_each(|node| node.disk = full);
        let number = self.pick_leader_or(&generators);
        self.stop(&[number]);
        self.start(number);
        self.wait(5_000);
        for are_most in [false, true] {
            let (one, since_ms) = (self.pick_leader_or(&generators), self.now_ms);
            for number in generators.iter().filter(|it| are_most || **it == one) {
                let disk = match self.random(0..3) {
                    0 => Disk {
                        is_broken: true,
                        ..full
                    },
                    1 => Disk {
                        flush_ms: 60_000,
                        ..full
                    },
                    _ => Disk {
                        flush_ms: self.random(300..3_000),
                        ..full
                    },
                };
                self.note(&format!("{disk:?} on"), *number);
                self.nodes[*number].disk = disk;
            }
            for _ in 0..self.random(50..250) {
                self.wait(TICK_MS);
                if are_most {
                    self.destination.excuse_silence(since_ms, self.now_ms);
                }
            }
            self.note("repair of all disks, also of", one);
            self.nodes.iter_mut().for_each(|node| node.disk = full);
            self.wait(6_000);
        }
    }

    /// Stops or breaks the witness of an even number of generators. Once it has a successor, half of them crash.
    pub(super) fn replace_witness(&mut self) {
        let before = self.running();
        for _ in 0..2 {
            self.wait(3_000);
            let mut voters = self.voters().into_iter();
            let Some(witness) = voters.find(|it| DISTRIBUTORS.contains(it)) else {
                return self
                    .destination
                    .violations
                    .push("no distributor votes".to_owned());
            };
            match self.random(0..4) {
                0 => self.stop_distributor(witness),
                1 => {
                    self.crash(witness, self.now_ms);
                    self.start(witness);
                    self.wait(4_000);
                }
                choice => {
                    match choice {
                        2 => self.crash(witness, self.now_ms),
                        _ => self.cut(witness, CUTS[0], &before),
                    }
                    self.wait(13_000);
                }
            }
            // Copies are in the other zone.
            let zone = self.random(0..2) as usize;
            for number in self.started() {
                if self.options.zone(number) == zone {
                    self.crash(number, self.now_ms);
                }
            }
            self.wait_between(3_000..9_000);
            self.heal(&before);
            self.wait(4_000);
        }
    }

    /// Asks for the switch, and gives one generator any fault while that is in progress.
    pub(super) fn fail_in_the_switch(&mut self) {
        self.wait_between(2_000..4_000);
        self.switch_ms = self.now_ms + 300;
        self.wait_between(0..2_500);
        self.fail();
    }

    /// Deletes the tenants while a generator with their states is away. Their next life must have none of the old
    /// counts, even if only the log remembers the deletion.
    pub(super) fn delete_in_an_absence(&mut self) {
        let before = self.running();
        self.is_sending = false;
        self.wait(SETTLING_MS);
        let tenant = self.tenants[0].clone();
        let away = self.pick(&[
            self.homes_of(&tenant)[0],
            self.newest_copy(&tenant).unwrap().0,
        ]);
        self.cut(away, CUTS[0], &before);
        let stops = self.random(0..2) == 0;
        if stops {
            self.begin_stop(away);
        }
        self.wait_between(0..5_000);
        let mut others = self.started();
        others.retain(|number| *number != away);
        others.iter().for_each(|it| self.delete_tenants(*it, None));
        self.wait(if stops { 20_000 } else { 8_000 });
        let next_life_ms = self.nodes[0].wall_ms(self.now_ms);
        self.destination.forget_until(next_life_ms as i64 - 2_500);
        self.sent.clear();
        others.iter().for_each(|it| self.crash(*it, self.now_ms));
        others.iter().for_each(|it| self.start(*it));
        (self.may_lose, self.may_lose_unnoticed) = (0, 0);
        self.wait(5_000);
        self.is_sending = self.random(0..2) == 0;
        self.wait_between(0..5_000);
        self.heal(&before);
        if self.random(0..2) == 0 {
            // It takes no spans before its late deletion.
            self.is_sending = false;
            self.nodes[away].process.as_mut().unwrap().member.state = MemberState::ReadOnly;
            self.wait(3_000);
            self.delete_tenants(away, Some(next_life_ms));
            self.nodes[away].process.as_mut().unwrap().member.state = MemberState::Active;
        }
        self.wait_between(0..5_000);
        self.is_sending = true;
        self.wait(5_000);
    }

    fn delete_tenants(&mut self, number: usize, next_life_ms: Option<u64>) {
        self.note("deletion on", number);
        for tenant in self.tenants.clone() {
            let homes = self.nodes[number].running().unwrap().homes.clone().unwrap();
            let generator = Generator::with_homes(homes);
            let is_deleted = (0..100).any(|attempt| {
                self.wait(TICK_MS * u64::from(attempt > 0));
                let mut deletion = generator.begin_deletion(&tenant).unwrap();
                next_life_ms
                    .into_iter()
                    .for_each(|it| deletion.keep_states_after(it));
                deletion.end_series(Duration::ZERO).is_ok() && deletion.remove_state().is_ok()
            });
            assert!(is_deleted, "node {number} cannot delete {tenant}");
        }
    }

    /// Picks the leader in half of the cases.
    fn pick_leader_or(&mut self, among: &[usize]) -> usize {
        let other = self.pick(among);
        let leader = self.leader().filter(|it| among.contains(it));
        self.pick(&[leader.unwrap_or(other), other])
    }

    pub(super) fn lose_volume(&mut self, number: usize) {
        self.crash(number, self.now_ms);
        self.note("loss of the volume of", number);
        self.replicas.lose_volume(&self.nodes[number].id);
        _ = std::fs::remove_dir_all(&self.nodes[number].directory);
    }

    /// Does what `spanmillctl ring forget` does.
    fn forget(&mut self, number: usize) {
        self.note("ring forget of", number);
        self.remove(number);
        let node = &self.nodes[number];
        self.forgotten
            .insert(node.id.clone(), node.wall_ms(self.now_ms));
    }

    fn stop_distributor(&mut self, number: usize) {
        self.note("stop of", number);
        let process = self.nodes[number].process.as_mut().unwrap();
        process.member.state = MemberState::Leaving;
        let (voter, end_ms) = (process.voter.clone(), self.now_ms + 3_000);
        self.wait(TICK_MS);
        while voter.is_needed() && self.now_ms < end_ms {
            self.wait(TICK_MS);
        }
        self.remove(number);
    }
}
