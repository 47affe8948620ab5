//! The faults of nodes and links, and the scenarios that combine them.

use std::path::PathBuf;

use super::Bug;
use super::cluster::{Cluster, DISTRIBUTORS, GENERATORS, NODES, TICK_MS};
use super::network::Traffic::{self, Answers, Gossip, Requests};
use super::node::COLLECTION_INTERVAL_MS;
use super::restarts::DELIVERY_MS;

const ALL: &[Traffic] = &[Gossip, Requests, Answers];

/// The network faults of a node: the traffic from it and to it that is dropped.
const CUTS: [(&str, &[Traffic], &[Traffic]); 10] = [
    ("partition of", ALL, ALL),
    ("nothing from", ALL, &[]),
    ("nothing to", &[], ALL),
    ("no gossip with", &[Gossip], &[Gossip]),
    ("no gossip from", &[Gossip], &[]),
    ("no gossip to", &[], &[Gossip]),
    ("no calls with", &[Requests], &[Requests]),
    ("no calls from", &[Requests], &[]),
    ("no calls to", &[], &[Requests]),
    ("no answers from", &[Answers], &[]),
];

/// The time that counts take from a helper to a confirmed copy.
const UNCOPIED_MS: u64 = COLLECTION_INTERVAL_MS + 1_500;

/// How long a home usually has a helper's spilled counts only in memory: until the next pass of its writer, or the end
/// of a round. See docs/internals/adr/0077-bound-the-loss-of-a-crash.md.
const UNSAVED_MS: u64 = 2 * TICK_MS;

pub(super) const RETURN_MS: u64 = homes::limits::RETURN_TIME.as_millis() as u64;

/// The longest time that one sample of a short backlog may stand for.
const MAX_STEP_MS: u64 = 20_000;

impl Cluster {
    /// Lets a generator fail and return.
    pub(super) fn fail(&mut self) {
        let before = self.running();
        let number = self.pick(&self.started());
        self.break_node(number, self.now_ms);
        self.wait_between(100..9_000);
        self.heal(&before);
        self.wait_between(4_000..6_000);
    }

    /// Stops, pauses and slows down any generators at the same time, for up to a minute. Nothing crashes.
    pub(super) fn stall(&mut self) {
        let (before, generators, since_ms) = (self.running(), self.started(), self.now_ms);
        for _ in 0..3 + generators.len() {
            let homes = self.homes_of_small_tenant();
            let is_home = !homes.is_empty() && self.random(0..3) == 0;
            let number = self.pick(if is_home { &homes } else { &generators });
            let (choice, disk_ms) = (self.random(0..5), self.random(0..3_000));
            let node = &mut self.nodes[number];
            match (&node.process, choice) {
                (None, _) => self.start(number),
                (Some(_), _) if node.is_frozen => {
                    node.is_frozen = false;
                    self.note("end of the freeze of", number);
                }
                (Some(process), 0 | 1) if process.leaving_ms.is_none() => self.begin_stop(number),
                (Some(_), 2) => {
                    node.disk_ms = disk_ms;
                    self.note("slow disk of", number);
                }
                (Some(_), _) => {
                    node.is_frozen = true;
                    self.note("freeze of", number);
                }
            }
            self.wait_between(0..3_000);
        }
        let rest_ms = (since_ms + 40_000).saturating_sub(self.now_ms);
        let most_ms = self.pick(&[3_000, rest_ms as usize]) as u64;
        self.wait_between(0..1 + most_ms);
        // A stop that is in progress ends first.
        for _ in 0..40 {
            self.heal(&before);
            self.wait(500);
        }
        self.nodes.iter_mut().for_each(|node| node.disk_ms = 0);
    }

    /// Pauses a home with a backlog and any other generators, for up to a minute. One without a tenant may restart.
    /// The destination returns first, and takes no late sample.
    pub(super) fn pause_in_an_outage(&mut self) {
        let (before, generators) = (self.running(), self.started());
        self.destination.allows_late_samples = false;
        let home = self.home_with_a_backlog();
        let mut number = home;
        let end_ms = self.now_ms + self.random(5_000..60_000);
        for _ in 0..self.random(1..4) {
            let is_idle = self.nodes[number].spool.is_empty() && !self.nodes[number].is_frozen;
            if is_idle && self.random(0..2) == 0 {
                self.stop(&[number]);
                self.start(number);
            } else {
                self.note("freeze of", number);
                self.nodes[number].is_frozen = true;
            }
            self.wait_between(0..3_000);
            number = self.pick(&generators);
        }
        self.is_destination_down = false;
        self.wait(end_ms.saturating_sub(self.now_ms));
        self.heal(&before);
        // The others do not all notice the end of a pause at the same time.
        let calls = &[Traffic::Requests];
        self.cut(home, ("late return of", calls, calls), &[number]);
        self.wait_between(0..2_000);
        self.heal(&before);
        self.wait(10_000);
    }

    /// Lets a home with a backlog crash, and demands samples once its reservation has expired.
    pub(super) fn lose_home_in_an_outage(&mut self) {
        let (before, home) = (self.running(), self.home_with_a_backlog());
        self.crash(home, self.now_ms);
        self.is_destination_down = false;
        self.wait(COLLECTION_INTERVAL_MS + RETURN_MS + 8_000);
        self.demand_progress(12_000);
        self.heal(&before);
    }

    /// Begins an outage of the destination, and returns a home once it has announced its backlog.
    fn home_with_a_backlog(&mut self) -> usize {
        self.is_destination_down = true;
        self.wait(homes::limits::BACKLOG_TIME.as_millis() as u64);
        self.wait_between(3 * COLLECTION_INTERVAL_MS..5 * COLLECTION_INTERVAL_MS);
        let home = self.homes_of_small_tenant()[0];
        assert!(!self.nodes[home].spool.is_empty());
        home
    }

    /// Pauses the holder of a copy. Its home crashes, and starts again before the pause ends.
    pub(super) fn crash_in_a_pause(&mut self) {
        self.wait_between(3_000..6_000);
        // The restart leaves marks of another home behind, also on generators without a seat.
        let first_home = self.homes_of_small_tenant()[0];
        self.stop(&[first_home]);
        self.wait(5_000);
        self.start(first_home);
        self.wait_between(15_000..18_000);
        let (before, since_ms) = (self.running(), self.now_ms);
        let home = self.homes_of_small_tenant()[0];
        let mut holders = self.started();
        holders.retain(|number| {
            let homes = self.nodes[*number].accepting().unwrap();
            homes
                .internals()
                .with_entry(&self.tenants[0], |entry| entry.machine.copy_bytes())
                > 0
        });
        let [holder] = holders[..] else {
            panic!("the copy is on {holders:?}");
        };
        self.note("freeze of", holder);
        self.nodes[holder].is_frozen = true;
        self.wait_between(0..1_000);
        self.crash(home, since_ms);
        self.wait_between(0..5_000);
        self.start(home);
        self.wait_between(3_000..20_000);
        self.heal(&before);
        self.wait(4_000);
    }

    /// Lets generators crash for good, each after the previous one has a successor with another name.
    pub(super) fn replace_one_by_one(&mut self) {
        let first = self.started();
        for (lost, new) in first.iter().zip(first.len() + 1..GENERATORS.end) {
            self.crash(*lost, self.now_ms);
            self.wait_between(0..5_000);
            self.start(new);
            self.wait_between(15_000..18_000);
        }
    }

    /// Breaks nodes outside a healthy core, and demands that the core counts while they stay broken.
    pub(super) fn break_minority(&mut self, duration_ms: u64) {
        let (before, since_ms) = (self.running(), self.now_ms);
        let mut broken = self.homes_of_small_tenant();
        let breaks_two = self.started().len() >= 5;
        if breaks_two {
            broken.push(self.pick(&self.started()));
        }
        broken.extend(&DISTRIBUTORS[1..]);
        self.may_lose = u64::MAX;
        for _ in 0..2 {
            broken
                .iter()
                .for_each(|number| self.break_node(*number, since_ms));
            self.wait_between(8_000..10_000);
        }
        // A tenant whose home and copy are both out of reach waits for them.
        let end_ms = self.now_ms + RETURN_MS * u64::from(breaks_two);
        while self.now_ms < end_ms && self.destination.silence_ms(self.now_ms) > UNCOPIED_MS {
            self.wait(COLLECTION_INTERVAL_MS);
        }
        self.demand_progress(duration_ms);
        self.heal(&before);
    }

    /// Lets the odd nodes fail, whose first is the home. Most distributors are in the other zone.
    pub(super) fn fail_zone(&mut self) {
        let before = self.running();
        assert_eq!(self.homes_of_small_tenant(), [1]);
        let away = self.pick(&[2, 4]);
        self.cut(away, CUTS[0], &before);
        self.wait(3_500);
        self.heal(&before);
        self.wait_between(4_000..6_000);
        for number in [1, 3, DISTRIBUTORS[2]] {
            self.crash(number, self.now_ms);
            self.cut(number, CUTS[0], &before);
        }
        self.wait(8_000);
        self.demand_progress(8_000);
        self.heal(&before);
    }

    /// Breaks and heals anything at any time.
    pub(super) fn cause_chaos(&mut self) {
        let (before, since_ms) = (self.running(), self.now_ms);
        self.may_lose = u64::MAX;
        for _ in 0..9 {
            let homes = self.homes_of_small_tenant();
            let among = if !homes.is_empty() && self.random(0..3) == 0 {
                &homes
            } else {
                &before
            };
            let number = self.pick(among);
            match self.random(0..5) {
                0 => self.heal(&before),
                _ => self.break_node(number, since_ms),
            }
            self.wait_between(0..5_000);
        }
        self.heal(&before);
        self.wait(8_000);
        self.demand_progress(6_000);
    }

    /// Crashes most generators twice, with or without the readers, and demands that the backlog fills the gaps.
    pub(super) fn black_out(&mut self) {
        let before = self.running();
        self.destination.allows_late_samples = false;
        self.wait_between(20_000..22_000);
        // Without its bounds, a cluster must still write in order.
        let loses_bounds = self.random(0..5) == 0;
        for _ in 0..2 {
            let (mut generators, survivor) = (self.started(), self.pick(&before));
            generators.retain(|number| *number != survivor);
            let readers = self.random(0..4) as usize;
            for number in generators.iter().chain(&DISTRIBUTORS[..readers]) {
                self.crash(*number, self.now_ms);
                if loses_bounds || self.options.bug == Some(Bug::ForgetsSampleBounds) {
                    let _ = std::fs::remove_file(
                        self.nodes[*number].directory.join("sample-bounds.json"),
                    );
                }
            }
            self.wait(30_000);
            self.heal(&generators);
            self.wait_between(0..8_000);
            self.heal(&before);
            self.wait_between(2_000..20_000);
        }
        self.wait(20_000);
        let (gap_ms, spans) = self.destination.largest_step();
        if !loses_bounds && (gap_ms > MAX_STEP_MS || spans > MAX_STEP_MS / TICK_MS) {
            self.destination.violations.push(format!(
                "a chart has a gap of {gap_ms} ms or a spike of {spans} spans"
            ));
        }
    }

    /// Breaks a home with undelivered samples while it stops, and demands that another generator takes its tenant.
    pub(super) fn fail_during_stop(&mut self) {
        let (before, home) = (self.running(), self.homes_of_small_tenant()[0]);
        (self.may_lose, self.is_destination_down) = (u64::MAX, true);
        self.wait_between(2_000..5_000);
        self.begin_stop(home);
        self.wait_between(0..1_500);
        let spared = self.pick(&self.started());
        let most: Vec<_> = before.iter().copied().filter(|it| *it != spared).collect();
        match self.random(0..4) {
            0 => self.crash(home, self.now_ms),
            1 => self.nodes[home].is_frozen = true,
            2 => self.cut(home, CUTS[0], &before),
            _ => {
                self.cut(home, CUTS[0], &most);
                // It may keep its quorum. Then it works, and waits for its successor until its deadline.
                self.wait(DELIVERY_MS);
            }
        }
        self.wait(COLLECTION_INTERVAL_MS + 5_000);
        if self.homes_of_small_tenant().is_empty() {
            let violation = "the failed home holds its tenant";
            self.destination.violations.push(violation.to_owned());
        }
        self.is_destination_down = false;
        self.heal(&before);
        self.stop(&[home]);
        self.start(home);
        self.wait(4_000);
    }

    /// Splits the cluster until the larger side has other voters. One of them then returns empty on the smaller side.
    pub(super) fn lose_volume_in_split(&mut self) {
        let (before, generators) = (self.running(), self.started());
        let (minority, majority) = generators.split_at((generators.len() - 1) / 2);
        let mover = self.pick(majority);
        let roster = self.nodes[mover].directory.join("roster.json");
        let old_roster = std::fs::read(&roster).unwrap();
        let mut side = [minority, &DISTRIBUTORS[1..]].concat();
        let split_ms = self.now_ms;
        self.split(&side);
        self.wait_between(14_000..18_000);
        // If a tenant's home and copy are both on the smaller side, its counts since the split wait on this volume.
        let is_waiting = !self.spill_files(&[mover]).is_empty();
        self.crash(mover, if is_waiting { split_ms } else { self.now_ms });
        std::fs::remove_dir_all(&self.nodes[mover].directory).unwrap();
        if self.options.bug == Some(Bug::OverlooksLostVolume) {
            std::fs::create_dir(&self.nodes[mover].directory).unwrap();
            std::fs::write(roster, old_roster).unwrap();
        }
        side.push(mover);
        self.split(&side);
        self.start(mover);
        self.wait_between(80_000..90_000);
        self.heal(&before);
        self.wait(8_000);
        self.demand_progress(6_000);
    }

    /// Separates some nodes from all others, in place of any other cuts.
    pub(super) fn split(&mut self, side: &[usize]) {
        let others: Vec<_> = (0..NODES).filter(|it| !side.contains(it)).collect();
        self.cuts.clear();
        side.iter().for_each(|it| self.cut(*it, CUTS[0], &others));
    }

    /// Checks that the spans of distributor 0 reach the destination for some time.
    fn demand_progress(&mut self, duration_ms: u64) {
        self.entries = vec![0];
        let before = self.destination.spans();
        self.wait(duration_ms);
        let (counted, due) = (
            self.destination.spans() - before,
            spans_in(duration_ms - UNCOPIED_MS),
        );
        // A broken distributor that gossip still hears keeps its partition.
        if counted < due && !self.options.has_topic {
            self.destination.violations.push(format!(
                "{counted} of {due} spans count while the faults last"
            ));
        }
    }

    /// Gives a node any fault. The cluster was healthy until `since_ms`.
    fn break_node(&mut self, number: usize, since_ms: u64) {
        match self.random(0..6) {
            0 | 1 => self.crash(number, since_ms),
            2 => {
                self.note("freeze of", number);
                self.nodes[number].is_frozen = true;
            }
            _ => {
                let cut = CUTS[self.random(0..CUTS.len() as u64) as usize];
                let others = match self.random(0..3) {
                    0 => self.started(),
                    1 => (1..NODES).filter(|_| self.random(0..2) == 0).collect(),
                    _ => (0..NODES).collect(),
                };
                self.cut(number, cut, &others);
            }
        }
    }

    pub(super) fn crash(&mut self, number: usize, since_ms: u64) {
        self.note("crash of", number);
        self.nodes[number].is_frozen = false;
        if self.nodes[number]
            .process
            .take()
            .is_some_and(|process| process.homes.is_some())
        {
            let spans = spans_in(UNCOPIED_MS + self.now_ms - since_ms);
            self.may_lose = self.may_lose.saturating_add(spans);
            let spills = self.accepted_spills.iter();
            let unsaved = spills
                .filter(|(it, at_ms)| it.home == number && self.now_ms < **at_ms + UNSAVED_MS);
            self.may_lose_unnoticed += spans + unsaved.map(|(it, _)| it.spans).sum::<u64>();
        }
    }

    fn cut(
        &mut self,
        number: usize,
        (name, from, to): (&str, &[Traffic], &[Traffic]),
        others: &[usize],
    ) {
        self.note(&format!("for {others:?}, {name}"), number);
        for other in others {
            self.cuts
                .extend(from.iter().map(|traffic| (*traffic, number, *other)));
            self.cuts
                .extend(to.iter().map(|traffic| (*traffic, *other, number)));
        }
    }

    pub(super) fn spill_files(&self, numbers: &[usize]) -> Vec<PathBuf> {
        let paths = numbers.iter().flat_map(|number| {
            let state = self.nodes[*number].directory.join("state");
            self.tenants
                .iter()
                .map(move |it| state.join(it.directory()).join("home"))
        });
        paths.filter(|path| path.exists()).collect()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..NODES)
            .filter(|number| self.nodes[*number].process.is_some())
            .collect()
    }

    /// Ends all faults of these nodes.
    pub(super) fn heal(&mut self, nodes: &[usize]) {
        if !self.cuts.is_empty() || self.nodes.iter().any(|node| node.is_frozen) {
            self.log.push(format!("{} ms: all faults end", self.now_ms));
        }
        self.cuts.clear();
        self.nodes
            .iter_mut()
            .for_each(|node| node.is_frozen = false);
        for number in nodes {
            if self.nodes[*number].process.is_none() {
                self.start(*number);
            }
        }
    }
}

/// Returns the number of spans that both tenants send in a time.
fn spans_in(millis: u64) -> u64 {
    2 * millis / TICK_MS
}
