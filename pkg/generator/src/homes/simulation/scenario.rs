//! The scenarios of the simulation: changes and failures of a cluster, and the checks at the end of a run.

use ring::{MemberState, Shard};

use super::Bug;
use super::cluster::{Cluster, Options, TICK_MS};
use super::node::{COLLECTION_INTERVAL_MS, DEAD_MS};

/// The number of series, without overflow series, of tenants in runs with a limit. They send more span names.
const SERIES_LIMIT: u64 = 3;

/// The changes or failures of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    /// An operator adds, removes, pauses and restarts generators.
    Changes,
    /// An operator makes these changes while calls get lost and the receiver is down. All generators may restart.
    RoughChanges,
    /// Generators crash, freeze or are cut off.
    Failures,
    /// The home of a tenant has much other work, so the tenant must move.
    Imbalance,
    /// Generators of a version without homes are replaced one by one.
    Upgrade,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) violations: Vec<String>,
    pub(super) log: Vec<String>,
}

impl Scenario {
    pub(super) fn of(seed: u64) -> Self {
        match seed % 10 {
            0 | 1 => Self::Changes,
            2 | 3 => Self::RoughChanges,
            4..=7 => Self::Failures,
            8 => Self::Imbalance,
            _ => Self::Upgrade,
        }
    }
}

/// Runs the simulation of a seed.
pub(super) fn run(seed: u64, bug: Option<Bug>) -> Outcome {
    let directory = tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap();
    let (scenario, variant) = (Scenario::of(seed), seed / 10);
    let options = Options {
        bug,
        series_limit: if variant % 4 == 1 { SERIES_LIMIT } else { 0 },
        // Scrapes cause additional copies, which could hide faults of the others.
        has_scraper: variant % 4 == 2,
    };
    let mut cluster = Cluster::new(seed, options, directory.path());
    for number in 0..3 + (variant % 3) as usize {
        cluster.nodes[number].is_old = scenario == Scenario::Upgrade && number != 1;
        cluster.start(number);
    }
    cluster.wait(600);
    cluster.start_sending();
    cluster.wait(3_000);
    cluster.play(scenario);
    cluster.wait(2_000);
    cluster.is_sending = false;
    // Scrapes must work after all that has happened.
    cluster.scraper.answers = 0;
    // A lost claim takes ten seconds to time out.
    let timeout_ms = u64::from(scenario == Scenario::RoughChanges) * 10_000;
    cluster.wait(4 * COLLECTION_INTERVAL_MS + timeout_ms);
    cluster.check(scenario)
}

impl Cluster {
    fn play(&mut self, scenario: Scenario) {
        self.repeats = scenario != Scenario::Failures;
        match scenario {
            Scenario::Changes => (0..3).for_each(|_| self.change(false)),
            Scenario::RoughChanges => {
                self.loss_percent = 20;
                (0..3).for_each(|_| self.change(true));
                self.loss_percent = 0;
                // A generator whose last calls were lost has saved its counts, and must run once more.
                for number in 1..self.nodes.len() {
                    if self.nodes[number].process.is_none() {
                        self.start(number);
                    }
                }
            }
            Scenario::Failures => (0..3).for_each(|_| self.fail()),
            Scenario::Imbalance => self.overload_home(),
            Scenario::Upgrade => self.upgrade(),
        }
    }

    /// Does what an operator does. `is_rough` adds changes that interrupt the samples.
    fn change(&mut self, is_rough: bool) {
        let started = self.started();
        let number = self.pick(&started);
        let absent = (1..self.nodes.len()).find(|number| !started.contains(number));
        match (self.random(0..if is_rough { 7 } else { 4 }), absent) {
            (0, Some(absent)) => self.start(absent),
            (1, _) if started.len() > 2 => self.stop(&[number]),
            (2 | 4 | 5, _) => {
                self.is_receiver_down = is_rough && self.random(0..2) == 0;
                self.wait_between(0..2_500);
                self.note("read-only:", number);
                self.nodes[number].process.as_mut().unwrap().member.state = MemberState::ReadOnly;
                self.wait_between(500..4_000);
                self.nodes[number].process.as_mut().unwrap().member.state = MemberState::Active;
                self.wait_between(0..2_500);
                self.is_receiver_down = false;
            }
            (6, _) => {
                self.stop(&started);
                self.wait(3_000);
                for number in started {
                    self.start(number);
                    self.wait_between(0..2_000);
                }
            }
            _ => {
                self.stop(&[number]);
                self.wait_between(0..3_000);
                self.start(number);
            }
        }
        self.wait_between(1_000..3_000);
    }

    /// Lets a generator fail and return.
    fn fail(&mut self) {
        let started = self.started();
        let number = self.pick(&started);
        // Both tenants may lose what arrived since their last copy, and until the failure is detected.
        let spans = 2 * (COLLECTION_INTERVAL_MS + DEAD_MS + 2 * TICK_MS) / TICK_MS;
        self.may_lose += spans;
        let kind = self.random(0..3);
        self.note(
            ["crash of", "freeze of", "partition of"][kind as usize],
            number,
        );
        match kind {
            0 => {
                self.may_lose_unnoticed += spans;
                self.nodes[number].process = None;
            }
            1 => self.nodes[number].is_frozen = true,
            _ => self.nodes[number].is_cut_off = true,
        }
        self.wait_between(100..7_000);
        self.note("return of", number);
        (self.nodes[number].is_frozen, self.nodes[number].is_cut_off) = (false, false);
        if kind == 0 {
            self.start(number);
        }
        self.wait_between(4_000..6_000);
    }

    /// Gives the home of the small tenant other work, and waits until the tenant should have moved.
    fn overload_home(&mut self) {
        let placement = self.nodes[0].process.as_ref().unwrap().placement.clone();
        let shard = Shard::new(placement, &self.tenants[0], 1);
        let number = shard.home().unwrap().token_seed as usize;
        self.note("other work on", number);
        self.nodes[number].other_load = 0.4;
        // A generator moves a tenant every 10 to 20 seconds.
        self.wait(22_000);
        if self.homes_of_small_tenant().contains(&number) {
            let violation = "the tenant stays on the busy generator";
            self.receiver.violations.push(violation.to_owned());
        }
    }

    fn homes_of_small_tenant(&self) -> Vec<usize> {
        let is_home = |number: &usize| {
            let homes = self.nodes[*number].accepting();
            let instance = homes.and_then(|homes| homes.tenants.get(&self.tenants[0]));
            instance.is_some_and(|instance| instance.is_home())
        };
        self.started().into_iter().filter(is_home).collect()
    }

    /// Replaces the old generators, and then the distributor.
    fn upgrade(&mut self) {
        self.wait_between(2_000..4_000);
        for number in self.started().into_iter().skip(1) {
            self.note("upgrade of", number);
            self.remove(number);
            self.wait_between(0..1_000);
            self.nodes[number].is_old = false;
            self.start(number);
            self.wait_between(1_000..3_000);
        }
        self.nodes[0].is_old = false;
        self.start(0);
    }

    pub(super) fn note(&mut self, what: &str, number: usize) {
        let line = format!("{} ms: {what} node {number}", self.now_ms);
        self.log.push(line);
    }

    fn check(mut self, scenario: Scenario) -> Outcome {
        let (sent, counted) = (self.sent.values().sum::<u64>(), self.receiver.spans());
        let reported = self.nodes.iter().map(|node| node.metrics.spans_lost.get());
        let reported: u64 = reported.sum();
        self.log.push(format!(
            "{sent} spans sent, {counted} counted, {reported} reported as lost"
        ));
        let mut violations = std::mem::take(&mut self.receiver.violations);
        violations.append(&mut self.scraper.violations);
        if counted > sent {
            violations.push(format!("{} spans are counted twice", counted - sent));
        }
        let lost = sent.saturating_sub(counted);
        if lost > self.may_lose || lost > reported + self.may_lose_unnoticed {
            violations.push(format!(
                "{lost} spans are lost, and {reported} are reported"
            ));
        }
        let may_pause = matches!(scenario, Scenario::RoughChanges | Scenario::Failures);
        let gap_ms = self.receiver.longest_gap_ms;
        if !may_pause && gap_ms > COLLECTION_INTERVAL_MS + 2_000 {
            violations.push(format!("a tenant has no samples for {gap_ms} ms"));
        }
        if self.options.has_scraper && self.scraper.answers == 0 {
            violations.push("no scrape got an answer".to_owned());
        }
        if self.options.series_limit > 0 {
            violations.extend(self.limit_violations(lost));
        }
        Outcome {
            violations,
            log: self.log,
        }
    }

    /// Checks that the limit applies to the whole cluster, and takes nothing from the series within it.
    fn limit_violations(&self, lost: u64) -> Vec<String> {
        let mut violations = Vec::new();
        for tenant in &self.tenants {
            let series: Vec<_> = self.receiver.series_of(tenant).collect();
            if series.len() as u64 > SERIES_LIMIT {
                violations.push(format!("{tenant} has the series {series:?}"));
            }
            for (name, counted) in series {
                let missing = self.sent[&(tenant.clone(), name.to_owned())].saturating_sub(counted);
                if missing > lost {
                    violations.push(format!(
                        "{missing} spans of {tenant} {name} are in the overflow series"
                    ));
                }
            }
        }
        violations
    }
}
