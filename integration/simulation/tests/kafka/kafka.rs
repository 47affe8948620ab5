//! A model of a topic, its group, and producers that keep their records while it is down.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use streams::{Commit, Log, Position};

use super::wrong_clock::WrongClock;

pub(super) const TOPIC: &str = "spans";
pub(super) const PARTITIONS: usize = 6;
pub(super) const LEADERS: i32 = 2;
pub(super) const TENANTS: usize = 3;

pub(super) struct Kafka {
    /// The records of each partition, and the offset of its first one.
    pub(super) logs: [(Vec<Entry>, i64); PARTITIONS],
    pub(super) commits: [Option<(Position, String)>; PARTITIONS],
    pub(super) has_ids: bool,
    pub(super) is_down: bool,
    pub(super) is_sending: bool,
    /// The lead of one timestamp in 20.
    pub(super) lead_ms: i64,
    /// How far all clocks are behind.
    pub(super) lag_ms: i64,
    /// The clock of the tenant 0.
    pub(super) wrong_clock: Option<WrongClock>,
    /// The partitions of each tenant, and the time between its records if it has any.
    pub(super) partitions: [Range<usize>; TENANTS],
    pub(super) pauses_ms: [Option<i64>; TENANTS],
    /// The tenant and the true time of each record, by its id.
    pub(super) truth: Vec<(usize, i64)>,
    /// The number of the cluster.
    cluster: u64,
    producers: Vec<Producer>,
    random: StdRng,
}

#[derive(Clone, Copy)]
pub(super) struct Entry {
    pub(super) id: usize,
    pub(super) timestamp_ms: i64,
}

/// The commits of a mirror.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Commits {
    Copied,
    WithoutText,
    /// Without text, and with the offsets of the source.
    Untranslated,
    Deleted,
}

#[derive(Default)]
struct Producer {
    kept: Vec<Entry>,
    connects_ms: i64,
    /// Whether its kept records get the time of their delivery, or the first few that of an earlier attempt.
    is_collector: bool,
}

impl Kafka {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(!seed);
        Self {
            logs: Default::default(),
            commits: Default::default(),
            has_ids: random.random_bool(0.5),
            is_down: false,
            is_sending: true,
            lead_ms: 0,
            lag_ms: 0,
            wrong_clock: None,
            // The last partition stays idle.
            partitions: [(); TENANTS].map(|()| 0..PARTITIONS - 1),
            pauses_ms: [Some(400), Some(400), None],
            truth: Vec::new(),
            cluster: 1,
            producers: (0..random.random_range(1..4))
                .map(|_| Producer::default())
                .collect(),
            random,
        }
    }

    /// Keeps records in order even after an outage.
    pub(super) fn keep_one_producer(&mut self) {
        self.producers.truncate(1);
    }

    pub(super) fn log(&self) -> Log {
        let id = u128::from(self.cluster * u64::from(self.has_ids)) << 64;
        Log::new(TOPIC, id, Some(&self.cluster.to_string()))
    }

    pub(super) fn commit(&self, partition: usize) -> Option<Commit> {
        let (position, text) = self.commits[partition].as_ref()?;
        Some(Commit::parse(*position, text))
    }

    /// Returns the offset of the first record from a time on, or the end.
    pub(super) fn look_up(&self, partition: usize, time_ms: i64) -> i64 {
        let (log, first) = &self.logs[partition];
        let older = log.iter().take_while(|it| it.timestamp_ms < time_ms);
        first + older.count() as i64
    }

    /// Lets each producer make a record for each tenant, and deliver what it can.
    pub(super) fn produce(&mut self, now_ms: i64) {
        for producer in &mut self.producers {
            let is_due = |tenant: &usize| {
                self.is_sending && self.pauses_ms[*tenant].is_some_and(|it| now_ms % it == 0)
            };
            for tenant in (0..TENANTS).filter(is_due) {
                let wrong = self.wrong_clock.as_ref().filter(|_| tenant == 0);
                // Timestamps are not in order.
                let timestamp_ms = now_ms - self.lag_ms - self.random.random_range(0..600)
                    + self.lead_ms * i64::from(self.random.random_bool(0.05))
                    + wrong.map_or(0, |it| it.error_ms(now_ms, &mut self.random));
                let id = self.truth.len();
                self.truth.push((tenant, now_ms));
                producer.kept.push(Entry { id, timestamp_ms });
            }
            if !self.is_down && now_ms >= producer.connects_ms {
                for (attempt, mut entry) in (1..).zip(producer.kept.drain(..)) {
                    if producer.is_collector {
                        entry.timestamp_ms = now_ms.min(entry.timestamp_ms + attempt * 12_000);
                    }
                    let partitions = self.partitions[self.truth[entry.id].0].clone();
                    self.logs[self.random.random_range(partitions)]
                        .0
                        .push(entry);
                }
            }
        }
    }

    /// Ends an outage. Each producer returns after its back-off.
    pub(super) fn come_back(&mut self, outage_seconds: i64, now_ms: i64) {
        self.is_down = false;
        let are_collectors = self.random.random_bool(0.4);
        let longest_ms = (outage_seconds * 750 + 5_000).min(45_000);
        for producer in &mut self.producers {
            producer.connects_ms = now_ms + self.random.random_range(0..longest_ms);
            producer.is_collector = are_collectors;
        }
    }

    /// Moves to another cluster that has the same records at other offsets.
    pub(super) fn mirror(&mut self, commits: Commits) {
        self.cluster += 1;
        for ((log, first), commit) in self.logs.iter_mut().zip(&mut self.commits) {
            // Retention had removed some of them when the mirror began.
            let removed = self.random.random_range(0..=log.len() / 8);
            log.drain(..removed);
            let shift = -(removed as i64) + self.random.random_range(0..2) * 1_000;
            *first += removed as i64 + shift;
            commit.take_if(|_| commits == Commits::Deleted);
            if let Some((position, text)) = commit {
                // The translation of offsets errs on the early side.
                if commits != Commits::Untranslated {
                    position.offset =
                        (position.offset + shift - self.random.random_range(0..5)).max(*first);
                }
                if commits != Commits::Copied {
                    text.clear();
                }
            }
        }
    }
}
