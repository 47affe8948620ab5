//! A seeded simulation of trouble on Kafka's side: outages of brokers, readers that are cut off, replaced logs, and
//! wrong clocks. Readers, their sharing and starts, positions, watermarks and clocks are real.
#![cfg(test)]

mod cluster;
mod kafka;
mod wrong_clock;

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use self::cluster::{Cluster, READERS};
use self::kafka::{Commits, LEADERS};

/// The seeds of `make test`. `SPANMILL_SIMULATION_SEEDS=FIRST..END` selects others.
const SEEDS: Range<u64> = 0..20;

/// The spans of this time may be missing in a sample, or be there too early, in milliseconds.
const TOLERANCE_MS: i64 = 3_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    Outage,
    CutOffReader,
    FailingFetches,
    /// One reader is cut off, and another one cannot reach the coordinator of the group.
    NoCoordinator,
    ReplacedLog,
    /// A replaced log after fast or slow clocks, or with readers that start one by one.
    ReplacedLogAndMore,
    FastClock,
    /// All readers are cut off, while producers continue and some have a fast clock.
    FastClockAndCutOffReaders,
}

/// A planted bug: the behavior without one of the mechanisms.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    TakesTheEndForSilence,
    WritesSpoiledSamples,
    FollowsOnlyGossip,
    FollowsOnlyQuestions,
    FollowsOnlyLeaders,
    IgnoresTheTimeOfTenants,
    IgnoresOrigins,
    TrustsOneTenant,
}

/// Returns the first violation.
fn run(trouble: Trouble, seed: u64, bug: Option<Bug>) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::new(seed, bug);
    cluster.run(random.random_range(60..80));
    let began_ms = cluster.now_ms;
    // The time in which samples may be missing, and the longest delay of a sample.
    let (gap_ms, delay_ms) = match trouble {
        Trouble::Outage => {
            let seconds = random.random_range(8..150);
            cluster.kafka.is_down = true;
            cluster.run(seconds);
            cluster.kafka.come_back(seconds, cluster.now_ms);
            for reader in &mut cluster.readers {
                reader.connects_ms = cluster.now_ms + random.random_range(0..3_000);
            }
            (seconds * 1_000 + 70_000, seconds * 1_000 + 70_000)
        }
        Trouble::CutOffReader | Trouble::FailingFetches | Trouble::NoCoordinator => {
            let (reader, all) = (random.random_range(0..READERS), random.random_bool(0.5));
            if trouble == Trouble::NoCoordinator {
                let other = (reader + random.random_range(1..READERS)) % READERS;
                cluster.readers[other].reaches_coordinator = false;
                cluster.run(random.random_range(0..60));
            }
            cluster.readers[reader].cut_from = 0..if all { LEADERS } else { 1 };
            cluster.readers[reader].gets_ends = trouble == Trouble::FailingFetches;
            cluster.run(120);
            for reader in &mut cluster.readers {
                (reader.cut_from, reader.reaches_coordinator) = (0..0, true);
            }
            (0, 30_000)
        }
        Trouble::ReplacedLog | Trouble::ReplacedLogAndMore => {
            let has_more = trouble == Trouble::ReplacedLogAndMore;
            if has_more {
                cluster.kafka.lead_ms =
                    random.random_range(0..2) * random.random_range(20_000..600_000);
                cluster.kafka.lag_ms =
                    random.random_range(0..2) * random.random_range(40_000..100_000);
                cluster.run(150);
            }
            let is_stopped = random.random_bool(0.7);
            if is_stopped {
                cluster.crash();
                cluster.run(random.random_range(1..100));
            }
            let commits = [
                Commits::Copied,
                Commits::WithoutText,
                Commits::Deleted,
                Commits::Untranslated,
            ];
            let commits = commits[random.random_range(0..4)];
            match random.random_range(0..4) {
                0 => cluster.kafka.commits.fill(None),
                1 => cluster.kafka.has_ids = true,
                _ => cluster.kafka.mirror(commits),
            }
            for reader in cluster
                .readers
                .iter_mut()
                .filter(|_| has_more && is_stopped)
            {
                reader.connects_ms = cluster.now_ms + random.random_range(0..8_000);
            }
            cluster.is_running = true;
            (0, 120_000)
        }
        Trouble::FastClock => {
            cluster.crash();
            cluster.kafka.lead_ms = random.random_range(20_000..200_000);
            cluster.run(300);
            cluster.kafka.lead_ms = 0;
            cluster.is_running = true;
            (0, 320_000)
        }
        Trouble::FastClockAndCutOffReaders => {
            cluster.kafka.lead_ms = random.random_range(20_000..40_000);
            for reader in &mut cluster.readers {
                reader.cut_from = 0..LEADERS;
            }
            cluster.run(random.random_range(50..100));
            cluster.kafka.lead_ms = 0;
            for reader in &mut cluster.readers {
                reader.cut_from = 0..0;
                reader.connects_ms = cluster.now_ms + random.random_range(0..3_000);
            }
            (0, 180_000)
        }
    };
    cluster.run(100);
    cluster.kafka.is_sending = false;
    cluster.run(15);
    if trouble == Trouble::ReplacedLogAndMore {
        // A clock that is always wrong misplaces a backlog, and a tenant's last record waits for its time.
        cluster.run(100);
        return cluster.check_counts();
    }
    let gap = (gap_ms > 0).then_some(began_ms - 15_000..began_ms + gap_ms + 15_000);
    cluster.check(gap, delay_ms)
}

fn check(trouble: Trouble) {
    let seeds = fixtures::simulation_seeds(SEEDS).unwrap();
    let failed = seeds.filter_map(|seed| Some((seed, run(trouble, seed, None).err()?)));
    assert_eq!(failed.collect::<Vec<_>>(), []);
}

#[test]
fn no_sample_is_wrong_after_an_outage_of_kafka() {
    check(Trouble::Outage);
    // A partition changes its reader just after two producers have delivered their backlogs.
    assert_eq!(run(Trouble::Outage, 251_011_168, None), Ok(()));
}

#[test]
fn other_readers_take_over_from_one_that_is_cut_off() {
    check(Trouble::CutOffReader);
}

#[test]
fn each_record_counts_once_after_the_log_or_its_commits_are_replaced() {
    check(Trouble::ReplacedLog);
}

#[test]
fn other_readers_take_over_from_one_whose_fetches_fail() {
    check(Trouble::FailingFetches);
}

#[test]
fn other_readers_take_over_from_one_that_cannot_load_commits() {
    check(Trouble::NoCoordinator);
}

#[test]
fn wrong_clocks_and_late_readers_change_no_count_in_another_log() {
    check(Trouble::ReplacedLogAndMore);
    // Partitions move on before their first reader has replaced the copied commits.
    assert_eq!(run(Trouble::ReplacedLogAndMore, 31, None), Ok(()));
    // A reader asks for the tenants' time after another one has begun without commits, and all clocks are slow.
    assert_eq!(run(Trouble::ReplacedLogAndMore, 965_923_282, None), Ok(()));
    // Two readers open a partition without topic ids at the same time, and push in turns.
    for seed in [383_215_394, 383_215_640] {
        assert_eq!(run(Trouble::ReplacedLogAndMore, seed, None), Ok(()));
    }
    // The reader of the mirror takes the fast timestamps for the right ones, and two of them are in a row.
    assert_eq!(
        run(Trouble::ReplacedLogAndMore, 1_049_825_340, None),
        Ok(())
    );
}

#[test]
fn fast_clocks_misplace_no_other_records() {
    check(Trouble::FastClock);
}

#[test]
fn fast_clock_leaves_no_gap_after_readers_were_cut_off() {
    let trouble = Trouble::FastClockAndCutOffReaders;
    check(trouble);
    // A tenant has three fast records in a row in one partition.
    assert_eq!(run(trouble, 130_741_567, None), Ok(()));
}

#[test]
fn each_mechanism_is_needed() {
    for (trouble, bug, symptom) in [
        (Trouble::Outage, Bug::TakesTheEndForSilence, "too low"),
        (Trouble::Outage, Bug::WritesSpoiledSamples, "too low"),
        (Trouble::CutOffReader, Bug::FollowsOnlyGossip, "is late"),
        (
            Trouble::FailingFetches,
            Bug::FollowsOnlyQuestions,
            "is late",
        ),
        (Trouble::NoCoordinator, Bug::FollowsOnlyLeaders, "is late"),
        (Trouble::ReplacedLog, Bug::IgnoresTheTimeOfTenants, "lost"),
        (Trouble::ReplacedLog, Bug::IgnoresOrigins, "twice"),
        (Trouble::ReplacedLog, Bug::IgnoresOrigins, "lost"),
    ] {
        let shows_it = |seed| run(trouble, seed, Some(bug)).is_err_and(|it| it.contains(symptom));
        let found = (0..100).find(|seed| shows_it(*seed));
        println!("{bug:?} is found with seed {found:?}");
        assert!(found.is_some(), "{bug:?}: {symptom}");
    }
}
