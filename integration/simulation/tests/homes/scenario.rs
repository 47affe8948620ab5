//! The scenarios of the simulation: changes and failures of a cluster, and the checks at the end of a run.

use placement::{MemberState, Shard};

use super::Bug;
use super::cluster::{Cluster, DISTRIBUTORS, GENERATORS, Options};
use super::faults::RETURN_MS;
use super::node::COLLECTION_INTERVAL_MS;

/// The number of series, without overflow series, of tenants in runs with a limit. They send more span names.
/// The reserve is as large, and must fit the service's total. Otherwise idle series end to make room, which only the
/// simulation of changes models.
const SERIES_LIMIT: u64 = 5;

/// How long planned changes can hold a tenant that is fed by Kafka. Each of three moves it twice, and its time stands
/// for three seconds after each move.
const MOVES_MS: u64 = 3 * 2 * 3_000;

/// The changes or failures of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    /// An operator adds, removes, pauses and restarts generators.
    Changes,
    /// An operator makes these changes while calls get lost and the destination is down. All generators may restart.
    RoughChanges,
    /// Generators crash, freeze or are cut off, one after the other.
    Failures,
    /// Planned stops, pauses and slow disks coincide.
    Stalls,
    /// A home pauses with a backlog of samples, while other generators pause or restart.
    PauseInAnOutage,
    /// A home with a backlog of samples is lost.
    LossInAnOutage,
    /// A home crashes and starts again, while the holder of its copy pauses.
    CrashInAPause,
    /// Tenants fall quiet. The holders of their copies restart, leave or lose them, and then their homes crash.
    Quiet,
    /// Generators are lost one after the other, and replaced under new names.
    Replacements,
    /// A minority of the generators and most distributors stay broken, in some runs for 15 minutes.
    BrokenMinority,
    /// The holder of a copy is away for a moment. Later the zone of the home fails.
    ZoneFailure,
    /// Any nodes and links fail at the same time.
    Chaos,
    /// Most or all generators crash together, while records arrive in Kafka.
    Blackout,
    /// The home of a tenant has much other work, so the tenant must move.
    Imbalance,
    /// Generators restart in quick succession while the destination is down. Their first calls are slow.
    RestartsInAnOutage,
    /// A home with undelivered samples fails while it stops.
    FailedStop,
    /// In a split, a voter of the larger side loses its volume, and returns on the smaller side.
    LostVolume,
    /// One of three generators lacks a majority for long enough to write fallback series.
    LongOutage,
    /// Such times follow each other, with crashes.
    LongChaos,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) violations: Vec<String>,
    pub(super) log: Vec<String>,
    pub(super) missing_zeros: usize,
}

impl Scenario {
    fn is_planned(self) -> bool {
        matches!(
            self,
            Self::Changes | Self::RoughChanges | Self::Imbalance | Self::RestartsInAnOutage
        )
    }

    /// Returns whether it has faults at the same time, after which counters may start at 0.
    fn may_reset(self) -> bool {
        matches!(
            self,
            Self::BrokenMinority
                | Self::Chaos
                | Self::Blackout
                | Self::FailedStop
                | Self::LostVolume
                | Self::LongChaos
        )
    }

    /// Returns the longest allowed time without samples.
    fn max_gap_ms(self) -> u64 {
        match self {
            Self::Changes | Self::Imbalance => COLLECTION_INTERVAL_MS + 2_000,
            Self::Failures | Self::Replacements | Self::BrokenMinority | Self::ZoneFailure => {
                COLLECTION_INTERVAL_MS + 5_000
            }
            Self::RoughChanges
            | Self::Stalls
            | Self::PauseInAnOutage
            | Self::LossInAnOutage
            | Self::CrashInAPause
            | Self::Quiet
            | Self::Chaos
            | Self::Blackout
            | Self::RestartsInAnOutage
            | Self::FailedStop
            | Self::LostVolume
            | Self::LongOutage
            | Self::LongChaos => u64::MAX,
        }
    }

    pub(super) fn of(seed: u64) -> Self {
        match seed % 10 {
            0 => Self::Changes,
            1 | 2 => Self::RoughChanges,
            3 | 4 => Self::Failures,
            5 | 6 => Self::BrokenMinority,
            7 | 8 => Self::Chaos,
            _ => [Self::Imbalance, Self::Changes, Self::ZoneFailure][(seed / 30 % 3) as usize],
        }
    }
}

/// Runs the simulation of a seed.
pub(super) fn run(seed: u64, bug: Option<Bug>) -> Outcome {
    simulate(Scenario::of(seed), seed, bug, false)
}

/// Runs a scenario with tenants that send to Kafka.
pub(super) fn run_with_topic(scenario: Scenario, seed: u64, bug: Option<Bug>) -> Outcome {
    // Calls with records create a timer, but never wait for it.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let _context = runtime.enter();
    simulate(scenario, seed, bug, true)
}

/// Runs a scenario. Tenants that send to Kafka need the timer of [`run_with_topic`].
pub(super) fn simulate(
    scenario: Scenario,
    seed: u64,
    bug: Option<Bug>,
    has_topic: bool,
) -> Outcome {
    let directory = super::data_directory();
    let variant = seed / 10;
    let options = Options {
        bug,
        has_topic,
        series_limit: if variant % 4 == 1 && !scenario.may_reset() {
            SERIES_LIMIT
        } else {
            0
        },
        // Scrapes cause additional copies, which could hide faults of the others.
        has_scraper: variant % 4 == 2 && !scenario.may_reset() && scenario != Scenario::Quiet,
        zones: if scenario == Scenario::ZoneFailure {
            2
        } else {
            1 + (variant / 4 % 3) as usize
        },
        pin: if scenario == Scenario::ZoneFailure {
            "node-1"
        } else {
            ""
        },
        ..Options::default()
    };
    let mut cluster = Cluster::new(seed, options, directory.path());
    cluster.demands_fallback = true;
    let generators = match scenario {
        Scenario::ZoneFailure => 4,
        Scenario::LongOutage => 3,
        Scenario::LostVolume => 4 + variant % 2,
        // Two of these generators have no seat.
        _ if variant % 5 == 4 && scenario != Scenario::Replacements => 7,
        Scenario::Replacements
        | Scenario::CrashInAPause
        | Scenario::Quiet
        | Scenario::BrokenMinority
        | Scenario::Blackout
        | Scenario::LongChaos
        | Scenario::FailedStop => 3 + variant % 3,
        Scenario::Chaos
        | Scenario::Stalls
        | Scenario::PauseInAnOutage
        | Scenario::LossInAnOutage
        | Scenario::RestartsInAnOutage => 2 + variant % 4,
        _ => 2 + variant % 3,
    };
    if !scenario.is_planned() {
        cluster.entries = DISTRIBUTORS.into();
        cluster.destination.allows_late_samples = true;
    }
    for number in cluster
        .entries
        .clone()
        .into_iter()
        .chain(GENERATORS.take(generators as usize))
    {
        // The clock of a successor can then be behind the last sample for longer than a takeover lasts.
        cluster.nodes[number].skew_ms *= if scenario == Scenario::Quiet { 8 } else { 1 };
        cluster.start(number);
    }
    cluster.wait(1_500);
    cluster.start_sending();
    cluster.wait(3_000);
    cluster.play(scenario, variant);
    cluster.wait(2_000);
    cluster.is_sending = false;
    // Scrapes must work after all that has happened.
    cluster.scraper.answers = 0;
    // A lost claim takes ten seconds to time out.
    let timeout_ms =
        u64::from(matches!(scenario, Scenario::RoughChanges | Scenario::Chaos)) * 10_000;
    cluster.wait(4 * COLLECTION_INTERVAL_MS + timeout_ms);
    if has_topic {
        cluster.await_commits();
    }
    cluster.check(scenario)
}

impl Cluster {
    /// Waits for the backlog in Kafka. No failure may lose any of it.
    fn await_commits(&mut self) {
        let end_ms = self.now_ms + 300_000;
        while self.topic.uncommitted() > 0 && self.now_ms < end_ms {
            self.wait(COLLECTION_INTERVAL_MS);
        }
        // A scrape can confirm a state before its samples are due.
        self.wait(2 * COLLECTION_INTERVAL_MS);
        if let records @ 1.. = self.topic.uncommitted() {
            self.destination
                .violations
                .push(format!("{records} records are never committed"));
        }
        self.may_lose = 0;
    }

    fn play(&mut self, scenario: Scenario, variant: u64) {
        self.repeats = scenario.is_planned();
        match scenario {
            Scenario::Changes => (0..3).for_each(|_| self.change(false)),
            Scenario::RoughChanges => {
                self.loss_percent = 20;
                (0..3).for_each(|_| self.change(true));
                self.loss_percent = 0;
                // A generator whose last calls were lost has saved its counts, and must run once more.
                for number in GENERATORS {
                    if self.nodes[number].process.is_none() && self.nodes[number].directory.exists()
                    {
                        self.start(number);
                    }
                }
            }
            Scenario::Failures => (0..3).for_each(|_| self.fail()),
            Scenario::BrokenMinority => {
                self.break_minority(if variant % 16 == 15 { 900_000 } else { 12_000 })
            }
            Scenario::Stalls => self.stall(),
            Scenario::PauseInAnOutage => self.pause_in_an_outage(),
            Scenario::LossInAnOutage => self.lose_home_in_an_outage(),
            Scenario::CrashInAPause => self.crash_in_a_pause(),
            Scenario::Quiet => self.fail_while_quiet(),
            Scenario::Replacements => self.replace_one_by_one(),
            Scenario::ZoneFailure => self.fail_zone(),
            Scenario::Chaos => self.cause_chaos(),
            Scenario::Blackout => self.black_out(),
            Scenario::Imbalance => self.overload_home(),
            Scenario::RestartsInAnOutage => self.restart_in_an_outage(),
            Scenario::FailedStop => self.fail_during_stop(),
            Scenario::LostVolume => self.lose_volume_in_split(),
            Scenario::LongOutage => self.lose_majority_for_long(),
            Scenario::LongChaos => self.cause_long_chaos(),
        }
    }

    /// Does what an operator does. `is_rough` adds changes that interrupt the samples.
    fn change(&mut self, is_rough: bool) {
        let started = self.started();
        let number = self.pick(&started);
        let absent = GENERATORS
            .into_iter()
            .find(|number| !started.contains(number));
        match (self.random(0..if is_rough { 7 } else { 4 }), absent) {
            (0, Some(absent)) => self.start(absent),
            (1, _) if started.len() > 2 => self.stop(&[number]),
            (2 | 4 | 5, _) => {
                self.is_destination_down = is_rough && self.random(0..2) == 0;
                self.wait_between(0..2_500);
                self.note("read-only:", number);
                self.nodes[number].process.as_mut().unwrap().member.state = MemberState::ReadOnly;
                self.wait_between(500..4_000);
                self.nodes[number].process.as_mut().unwrap().member.state = MemberState::Active;
                self.wait_between(0..2_500);
                self.is_destination_down = false;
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
                let stopped_ms = self.now_ms;
                self.stop(&[number]);
                self.wait_between(0..3_000);
                self.start(number);
                // One of three voters keeps its seat when it stops, so this restart leaves a minority.
                let known = GENERATORS.filter(|it| self.nodes[*it].directory.exists());
                if started.len() == 2 && known.count() > 2 {
                    self.destination.excuse_silence(stopped_ms, self.now_ms);
                }
            }
        }
        self.wait_between(1_000..3_000);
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
            self.destination.violations.push(violation.to_owned());
        }
    }

    pub(super) fn homes_of_small_tenant(&self) -> Vec<usize> {
        let is_home = |number: &usize| {
            let homes = self.nodes[*number].accepting();
            let instance = homes.and_then(|homes| homes.tenants().get(&self.tenants[0]));
            instance.is_some_and(|instance| instance.is_home())
        };
        self.started().into_iter().filter(is_home).collect()
    }

    pub(super) fn note(&mut self, what: &str, number: usize) {
        let line = format!("{} ms: {what} node {number}", self.now_ms);
        self.log.push(line);
    }

    fn check(mut self, scenario: Scenario) -> Outcome {
        let (sent, counted) = (self.sent.values().sum::<u64>(), self.destination.spans());
        let reported = self.nodes.iter().map(|node| node.counts().spans_lost);
        let reported: u64 = reported.sum();
        self.log.push(format!(
            "{sent} spans sent, {counted} counted, {reported} reported as lost"
        ));
        let mut violations = std::mem::take(&mut self.destination.violations);
        violations.append(&mut self.scraper.violations);
        violations.extend(self.lingering_fallback_series());
        // After a lost state, readers repeat the records whose samples they have not heard of.
        let may_repeat = self.options.has_topic && self.destination.resets() > 0;
        if counted > sent && !may_repeat {
            violations.push(format!("{} spans are counted twice", counted - sent));
        }
        let lost = sent.saturating_sub(counted);
        if lost > self.may_lose || lost > reported + self.may_lose_unnoticed {
            violations.push(format!(
                "{lost} spans are lost, and {reported} are reported"
            ));
        }
        // A reset begins the usage at 0.
        let has_all_usage = self.destination.resets() == 0;
        // Fallback series have tallies of their own, which the tests with a store check.
        let billed = self.billed_spans() + self.destination.fallback.spans(None);
        if has_all_usage && !(counted..=sent).contains(&billed) {
            violations.push(format!("{billed} spans are billed, and {counted} counted"));
        }
        violations.extend(self.destination.falls(self.options.has_topic));
        if self.destination.resets() > 0 && !scenario.may_reset() {
            violations.push(format!("{} counters are reset", self.destination.resets()));
        }
        let gap_ms = self.destination.longest_gap_ms(self.now_ms);
        // Samples wait for the records that a new home lacks, or for a partition without a working reader.
        let waits_for_records = self.options.has_topic && !scenario.is_planned();
        // With two broken generators, a tenant may wait for its home and its copy.
        let may_wait = scenario == Scenario::BrokenMinority && self.started().len() >= 5;
        if gap_ms
            > scenario
                .max_gap_ms()
                .saturating_add(RETURN_MS * u64::from(may_wait))
                .saturating_add(MOVES_MS * u64::from(self.options.has_topic))
            && !waits_for_records
        {
            violations.push(format!("a tenant has no samples for {gap_ms} ms"));
        }
        let dropped = self.nodes.iter().map(|it| it.counts().dropped_collections);
        let (dropped, late) = (
            dropped.sum::<u64>(),
            self.destination.series_without_a_zero(),
        );
        // Without a crash, a generator always lives to report the zeros that it could not write.
        if scenario == Scenario::Stalls && late > 0 && dropped == 0 {
            violations.push(format!(
                "{late} series lack their first counts, without a report"
            ));
        }
        if self.options.has_scraper && self.scraper.answers == 0 {
            violations.push("no scrape got an answer".to_owned());
        }
        if self.options.series_limit > 0 {
            violations.extend(self.limit_violations(lost));
        }
        Outcome {
            violations,
            missing_zeros: self.destination.missing_zeros(),
            log: self.log,
        }
    }

    /// Returns the usage of all tenants at their homes.
    fn billed_spans(&self) -> u64 {
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        let instances = processes
            .flat_map(|it| &it.homes)
            .flat_map(|it| it.tenants().all());
        let homes = instances.filter(|(_, instance)| instance.is_home());
        homes.map(|(_, home)| home.billed_spans()).sum()
    }

    /// Checks that the limit applies to the whole cluster, and takes nothing from the series within it.
    fn limit_violations(&self, lost: u64) -> Vec<String> {
        let mut violations = Vec::new();
        for tenant in &self.tenants {
            let series: Vec<_> = self.destination.series_of(tenant).collect();
            if series.len() as u64 > SERIES_LIMIT {
                violations.push(format!("{tenant} has the series {series:?}"));
            }
            for (name, counted) in series {
                let key = (tenant.clone(), name.to_owned());
                let missing = self.sent[&key].saturating_sub(counted);
                let missing = missing.saturating_sub(self.destination.fallback.spans(Some(tenant)));
                // Two homes can give the last free place to different names. Each then counts the other's in the total.
                if missing > lost + self.sent_in_a_split.get(&key).unwrap_or(&0) {
                    violations.push(format!(
                        "{missing} spans of {tenant} {name} are in the overflow series"
                    ));
                }
            }
        }
        violations
    }
}
