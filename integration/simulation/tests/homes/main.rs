//! A deterministic simulation of homes in virtual time.
//!
//! Generators are the production code. The network, gossip, distributors, the destination and the scraper are models.
//! A seed selects what the operator does and what fails. `SPANMILL_SIMULATION_SEEDS=FIRST..END` selects the seeds.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test fails by panicking, and prints the seed"
)]

mod backlog;
mod changes;
mod cluster;
mod cpu;
mod crashes;
mod destination;
mod expiry;
mod fallback;
mod faults;
mod memory;
mod network;
mod node;
mod quiet;
mod releases;
mod restarts;
mod scale;
mod scenario;
mod scraper;
mod topic;
mod verdicts;

use std::ops::Range;
use std::time::Duration;

use generator::{ActivityMemory, Dependencies, GeneratorMetrics, TenantDeletionError};
use model::Clock;
use overrides::{Overrides, TenantConfig};
use placement::{Member, MemberState, Role};

use self::cluster::{Cluster, GENERATORS, Options};
use self::scenario::{Scenario, run, run_with_topic, simulate};

/// The seeds of `make test`. They include each scenario, and clusters in one, two and three zones.
const SEEDS: Range<u64> = 0..90;
/// The seeds of which one must show a planted bug.
const BUG_SEEDS: Range<u64> = 0..1_000;

/// Seeds with rare situations: series go stale on a home that is cut off; the answer with a final state is slow; two
/// of three voters are stopped; one of two voters gets no answers, and proposes rosters at the same times as the other;
/// a minority stays broken for 15 minutes; a former home with a spill file has other increments at each claim.
const RARE_SEEDS: [u64; 6] = [2076, 2392, 722_423_680, 660_868_713, 155, 1_010_846_769];

/// A planted bug, by which the simulation is tested itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// Samples are sent although the copy never arrives.
    SendsBeforeTheCopy,
    /// A generator that is cut off takes itself for the whole cluster.
    IgnoresTheQuorum,
    /// A new home continues the newest copy that it finds, although a later one was written.
    IgnoresMarks,
    /// A replaced home does not hear what its successor has continued.
    ForgetsTheAncestry,
    /// A generator that is short of CPU begins all work that is due.
    IgnoresLackOfCpu,
    /// Generators do not know their zones.
    IgnoresZones,
    /// A generator without a quorum keeps getting spans.
    HidesItsLackOfAQuorum,
    /// A new home does not get the state.
    StartsWithoutTheState,
    /// The state lacks the time of the last sample.
    ForgetsTheLastSampleTime,
    /// Marks lack that time, so a new home has only that in the body, which is old for an unchanged tenant.
    TrustsTheTimeInTheBody,
    /// A helper takes a call without an answer for one that has not arrived.
    RepeatsIncrementsInDoubt,
    /// The state lacks the hashes of pushes.
    ForgetsRecentPushes,
    /// A tenant moves while its samples wait for the destination.
    MovesBeforeDelivery,
    /// Voters do not wait for a paused home that has a backlog.
    IgnoresReservations,
    /// Increments are confirmed by a generator that is not the home.
    ConfirmsRejectedIncrements,
    /// After a restart, a voter does not know which generator has the state of a tenant.
    DoesNotWaitAfterARestart,
    /// A helper applies the tenant's limit to its own label sets.
    HelperAppliesTheLimit,
    /// A generator does not tell the others which home it has chosen for a large tenant.
    KeepsItsChoiceOfHome,
    /// A scrape gets the counts of the generator that it reaches.
    AnswersScrapesItself,
    /// A scrape gets values that no other generator has yet.
    AnswersScrapesBeforeTheCopy,
    /// Records from Kafka are committed as soon as they are counted.
    CommitsBeforeTheCopy,
    /// The state lacks the positions in Kafka.
    ForgetsPositions,
    /// A crash loses the bounds for sample times.
    ForgetsSampleBounds,
    /// A generator with a new volume takes itself for a voter that has never voted on the next roster.
    OverlooksLostVolume,
    /// A generator without a quorum writes no fallback series.
    WaitsForTheMajority,
}

impl Bug {
    /// Returns the only scenario in which it can have an effect, if there is just one.
    fn scenario(self) -> Option<Scenario> {
        match self {
            Self::KeepsItsChoiceOfHome => Some(Scenario::Imbalance),
            Self::IgnoresMarks => Some(Scenario::Chaos),
            Self::IgnoresZones => Some(Scenario::ZoneFailure),
            Self::HidesItsLackOfAQuorum => Some(Scenario::BrokenMinority),
            _ => None,
        }
    }
}

/// Returns an active generator.
fn member(number: usize) -> Member {
    Member {
        id: format!("node-{number}").into(),
        incarnation: 1,
        role: Role::Generator,
        state: MemberState::Active,
        zone: "".into(),
        address: ([127, 0, 0, 1], 9095).into(),
        token_seed: number as u64,
        tokens: placement::tokens::TOKENS,
        version: "".into(),
        is_alive: true,
    }
}

/// Returns the dependencies of a generator without remote write and files.
fn dependencies(config: TenantConfig, clock: &Clock) -> Dependencies {
    Dependencies {
        overrides: Overrides::fixed(config),
        remote_write: None,
        metrics: GeneratorMetrics::default(),
        clock: clock.clone(),
        max_lanes: 1,
        deduplicate_pushes: false,
        instance_label: "host-1".into(),
        state_dir: None,
        retire_after: Duration::ZERO,
        scheduler: Default::default(),
        activity: ActivityMemory::default(),
        span_store: None,
        usage: None,
    }
}

/// Creates a directory for the files of nodes. It is in memory if possible, because nodes call `fsync` often.
fn data_directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

fn seeds() -> Range<u64> {
    fixtures::simulation_seeds(SEEDS).unwrap()
}

#[test]
fn every_tenant_has_one_writer_whatever_happens() {
    let failed = seeds().chain(RARE_SEEDS).filter_map(|seed| {
        let outcome = run(seed, None);
        if outcome.missing_zeros > 0 {
            println!(
                "in seed {seed}, {} counters restart without a zero sample",
                outcome.missing_zeros
            );
        }
        let first = outcome.violations.first()?;
        println!("seed {seed}: {first}\n  {}", outcome.log.join("\n  "));
        Some(seed)
    });
    assert_eq!(failed.collect::<Vec<_>>(), [0_u64; 0]);
}

#[test]
fn each_record_from_kafka_counts_once_whatever_happens() {
    let failed = seeds().filter_map(|seed| {
        let outcome = run_with_topic(Scenario::of(seed), seed, None);
        let first = outcome.violations.first()?;
        println!("seed {seed}: {first}\n  {}", outcome.log.join("\n  "));
        Some(seed)
    });
    assert_eq!(failed.collect::<Vec<_>>(), [0_u64; 0]);
}

#[test]
fn backlog_fills_its_gap_after_most_generators_crash() {
    // In the last of these, all readers crash too, and the only state is on a home without a vote.
    for seed in seeds().step_by(20).chain([945_323_397]) {
        let outcome = run_with_topic(Scenario::Blackout, seed, None);
        assert!(outcome.violations.is_empty(), "seed {seed}: {outcome:#?}");
    }
    let bug = Some(Bug::ForgetsSampleBounds);
    let mut violations =
        (0..5).flat_map(|seed| run_with_topic(Scenario::Blackout, seed, bug).violations);
    assert!(violations.any(|violation| violation.contains("spike")));
}

#[test]
fn home_that_stops_hands_its_samples_over_whatever_happens_to_the_voters() {
    // In the first of these, the home loses its quorum for a moment, to a voter that has not answered yet. In the other,
    // the answer to an invitation arrives after a second generator has taken the tenant.
    let rare = [700_765, 62_177_974];
    let failed = seeds().step_by(3).chain(rare).filter(|seed| {
        let outcome = simulate(Scenario::RestartsInAnOutage, *seed, None, false);
        let first = outcome.violations.first();
        first
            .inspect(|first| println!("seed {seed}: {first}\n  {}", outcome.log.join("\n  ")))
            .is_some()
    });
    assert_eq!(failed.collect::<Vec<_>>(), [0_u64; 0]);
    let bug = Some(Bug::MovesBeforeDelivery);
    let mut violations =
        (0..5).flat_map(|seed| simulate(Scenario::RestartsInAnOutage, seed, bug, false).violations);
    assert!(violations.any(|violation| violation.contains("stay in the spool")));
}

#[test]
fn home_that_fails_during_its_stop_loses_its_tenant_whatever_happens() {
    for seed in seeds().step_by(11) {
        let outcome = simulate(Scenario::FailedStop, seed, None, false);
        assert!(outcome.violations.is_empty(), "seed {seed}: {outcome:#?}");
    }
}

/// Runs a scenario with some seeds, and returns those that fail.
fn failed_seeds(scenario: Scenario, step: usize) -> Vec<u64> {
    let failed = seeds().step_by(step).filter_map(|seed| {
        let outcome = simulate(scenario, seed, None, false);
        let first = outcome.violations.first()?;
        println!("seed {seed}: {first}\n  {}", outcome.log.join("\n  "));
        Some(seed)
    });
    failed.collect()
}

#[test]
fn without_a_crash_nothing_resets_whatever_happens() {
    assert_eq!(failed_seeds(Scenario::Stalls, 3), [0_u64; 0]);
}

#[test]
fn paused_home_delivers_its_backlog_in_order_whatever_happens() {
    assert_eq!(failed_seeds(Scenario::PauseInAnOutage, 19), [0_u64; 0]);
    let (scenario, bug) = (Scenario::PauseInAnOutage, Some(Bug::IgnoresReservations));
    let mut violations = (10..20).flat_map(|seed| simulate(scenario, seed, bug, false).violations);
    assert!(violations.any(|violation| violation.contains("out of order")));
}

#[test]
fn lost_home_with_a_backlog_is_replaced_whatever_happens() {
    assert_eq!(failed_seeds(Scenario::LossInAnOutage, 53), [0_u64; 0]);
}

#[test]
fn crash_of_a_home_waits_for_its_paused_copy_whatever_happens() {
    assert_eq!(failed_seeds(Scenario::CrashInAPause, 19), [0_u64; 0]);
}

#[test]
fn unchanged_state_is_not_copied_and_continues_whatever_happens() {
    assert_eq!(failed_seeds(Scenario::Quiet, 7), [0_u64; 0]);
    // With this seed, the holder of a copy freezes while it commits a collection of the other tenant.
    let outcome = simulate(Scenario::Quiet, 251_011_292, None, false);
    assert!(outcome.violations.is_empty(), "{outcome:#?}");
    let bug = Some(Bug::TrustsTheTimeInTheBody);
    let mut violations =
        (0..10).flat_map(|seed| simulate(Scenario::Quiet, 4 * seed, bug, false).violations);
    assert!(violations.any(|violation| violation.contains("out of order")));
}

#[test]
fn lost_volume_allows_no_second_writer_whatever_happens() {
    assert_eq!(failed_seeds(Scenario::LostVolume, 11), [0_u64; 0]);
    let (scenario, bug) = (Scenario::LostVolume, Some(Bug::OverlooksLostVolume));
    let mut violations = (0..5).flat_map(|seed| simulate(scenario, seed, bug, false).violations);
    assert!(violations.any(|violation| violation.contains("falls")));
}

#[test]
fn replaced_generators_leave_no_trace_whatever_happens() {
    assert_eq!(failed_seeds(Scenario::Replacements, 23), [0_u64; 0]);
}

#[test]
fn generator_without_a_seat_gets_no_requests_about_the_tenants_of_others() {
    let options = Options {
        pin: "node-1",
        ..Options::default()
    };
    let directory = data_directory();
    let mut cluster = Cluster::new(0, options, directory.path());
    (0..GENERATORS.end).for_each(|number| cluster.start(number));
    cluster.wait(1_500);
    cluster.start_sending();
    cluster.wait(10_000);
    cluster.requests.fill(0);
    cluster.wait(10_000);
    let has_work = |number: &usize| {
        let homes = cluster.nodes[*number].accepting().unwrap();
        let entries = homes.internals().entries().into_iter();
        homes
            .internals()
            .view()
            .roster
            .as_ref()
            .unwrap()
            .current
            .voters
            .contains_key(&format!("node-{number}"))
            || entries
                .map(|(_, entry)| entry.read(|it| it.machine.copy_bytes()))
                .sum::<usize>()
                > 0
    };
    let (busy, idle): (Vec<_>, Vec<_>) = GENERATORS.partition(has_work);
    let listed = GENERATORS.map(|it| cluster.nodes[it].running().unwrap().voter.voters().len());
    assert_eq!(listed.filter(|it| *it > 0).collect::<Vec<_>>(), [5; 5]);
    assert!(busy.iter().all(|number| cluster.requests[*number] > 0));
    assert!(!idle.is_empty() && idle.iter().all(|number| cluster.requests[*number] == 0));
}

#[test]
fn stop_does_not_wait_for_a_generator_that_has_crashed() {
    let options = Options {
        pin: "node-1",
        ..Options::default()
    };
    let directory = data_directory();
    let mut cluster = Cluster::new(0, options, directory.path());
    (0..3).for_each(|number| cluster.start(number));
    cluster.wait(1_500);
    cluster.start_sending();
    cluster.wait(10_000);
    cluster.nodes[2].process = None;
    cluster.wait(5_000);
    assert_eq!(cluster.homes_of_small_tenant(), [1]);
    let before_ms = cluster.now_ms;
    cluster.stop(&[1]);
    assert!(cluster.now_ms - before_ms < 2_000, "{:?}", cluster.log);
}

#[test]
fn planted_bugs_with_kafka_are_found() {
    for (bug, symptom) in [
        (Bug::CommitsBeforeTheCopy, "lost"),
        (Bug::ForgetsPositions, "twice"),
    ] {
        let mut violations = BUG_SEEDS
            .flat_map(|seed| run_with_topic(Scenario::of(seed), seed, Some(bug)).violations);
        assert!(
            violations.any(|violation| violation.contains(symptom)),
            "{bug:?} is not found"
        );
    }
}

#[test]
fn same_seed_is_the_same_simulation() {
    for seed in 0..10 {
        assert_eq!(run(seed, None), run(seed, None), "seed {seed}");
    }
}

#[test]
fn planted_bugs_are_found() {
    // Each search starts at a seed that is likely to show the bug. If the test gets slow, enter the printed seeds.
    for (bug, symptom, first) in [
        (Bug::SendsBeforeTheCopy, "falls", 3),
        (Bug::IgnoresTheQuorum, "falls", 47),
        (Bug::StartsWithoutTheState, "reset", 11),
        (Bug::ForgetsTheLastSampleTime, "out of order", 160),
        (Bug::RepeatsIncrementsInDoubt, "twice", 1),
        (Bug::IgnoresMarks, "falls", 927),
        (Bug::ForgetsTheAncestry, "lost", 5),
        (Bug::IgnoresZones, "reset", 79),
        (Bug::HidesItsLackOfAQuorum, "while the faults last", 36),
        (Bug::ForgetsRecentPushes, "twice", 0),
        (Bug::MovesBeforeDelivery, "out of order", 51),
        (Bug::ConfirmsRejectedIncrements, "lost", 2),
        (Bug::DoesNotWaitAfterARestart, "reset", 31),
        (Bug::HelperAppliesTheLimit, "in the overflow series", 11),
        (Bug::KeepsItsChoiceOfHome, "stays on the busy generator", 9),
        (Bug::AnswersScrapesItself, "scraped", 20),
        (Bug::AnswersScrapesBeforeTheCopy, "scraped", 224),
    ] {
        let has_symptom = |seed: &u64| {
            run(*seed, Some(bug))
                .violations
                .iter()
                .any(|it| it.contains(symptom))
        };
        let shows_it = |seed: &u64| bug.scenario().is_none_or(|it| it == Scenario::of(*seed));
        let seeds = (first..BUG_SEEDS.end).chain(BUG_SEEDS.start..first);
        let found = seeds.filter(shows_it).find(has_symptom);
        println!("{bug:?} is found with seed {found:?}");
        assert!(found.is_some(), "{bug:?} is not found");
    }
}

#[test]
fn deletion_without_a_quorum_is_refused_and_ends_the_series_later() {
    for has_restarted in [false, true] {
        let options = Options {
            pin: "node-1",
            ..Options::default()
        };
        let directory = data_directory();
        let mut cluster = Cluster::new(0, options, directory.path());
        (0..4).for_each(|number| cluster.start(number));
        cluster.wait(1_500);
        cluster.start_sending();
        cluster.wait(5_000);
        cluster.is_sending = false;
        cluster.wait(5_000);
        assert_eq!(cluster.homes_of_small_tenant(), [1]);
        let delete = |cluster: &Cluster, number: usize| {
            let homes = cluster.nodes[number].accepting().unwrap().clone();
            let deletion = homes.generator().begin_deletion(&cluster.tenants[0]);
            deletion.unwrap().end_series(Duration::ZERO)
        };

        (2..4).for_each(|number| cluster.nodes[number].is_frozen = true);
        cluster.wait(5_000);
        if has_restarted {
            cluster.stop(&[1]);
            cluster.start(1);
        }
        assert!(!cluster.nodes[1].accepting().unwrap().has_quorum());
        assert_eq!(delete(&cluster, 1), Err(TenantDeletionError::NoQuorum));

        (2..4).for_each(|number| cluster.nodes[number].is_frozen = false);
        cluster.wait(10_000);
        let series = cluster.destination.series_of(&cluster.tenants[0]).count() as u64;
        assert!(series > 0);
        assert_eq!(delete(&cluster, 1), Ok(Some(series)));
    }
}
