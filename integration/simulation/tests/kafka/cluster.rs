//! Three readers and one generator. The loop of a reader is a model of that in the crate `kafka`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::TenantId;
use streams::{
    COORDINATOR, Claim, Cursor, EventClock, Generators, Log, Now, Origin, Peer, Position,
    Positions, Reader, Record, Repetition, Reports, Request, Response, Sharing, Unopened,
};

use super::kafka::{Kafka, LEADERS, PARTITIONS, TENANTS, TOPIC};
use super::{Bug, TOLERANCE_MS};

pub(super) const READERS: usize = 3;
const START_MS: i64 = 10_000_000;
const STEP_MS: i64 = 200;
const INTERVAL_MS: i64 = 5_000;

/// The age from which readers skip records.
const MAX_BACKLOG_MS: i64 = 3_000_000;

/// The time after which a call to a broker fails.
const TIMEOUT_MS: i64 = 5_000;

pub(super) struct Cluster {
    pub(super) now_ms: i64,
    pub(super) kafka: Kafka,
    pub(super) readers: Vec<Process>,
    pub(super) is_running: bool,
    /// The limit for the queues of each reader.
    pub(super) queue_bytes: usize,
    /// The most batches that the home of the tenant 0 takes from one push.
    pub(super) batches_per_push: usize,
    homes: [Home; TENANTS],
    reports: Reports,
    gossip: Vec<Peer>,
    bug: Option<Bug>,
}

pub(super) struct Process {
    /// The leaders that it cannot reach, and the time before which it reaches none.
    pub(super) cut_from: Range<i32>,
    pub(super) connects_ms: i64,
    /// Whether those leaders still answer questions, so that only fetches fail.
    pub(super) gets_ends: bool,
    /// Whether it can load and store commits, and otherwise the time of its first attempt to load one.
    pub(super) reaches_coordinator: bool,
    loading_ms: Option<i64>,
    id: Arc<str>,
    reader: Reader,
    sharing: Sharing,
    /// The time of its start, the log then, and the times of the last answers of leaders.
    started: Option<(i64, Log)>,
    answered_ms: [i64; LEADERS as usize],
    open: BTreeMap<usize, Partition>,
}

struct Partition {
    log: Log,
    origin: Origin,
    next: [i64; 2],
    fetched_ms: i64,
    pass: Option<Repetition>,
}

#[derive(Default)]
struct Home {
    positions: Positions,
    clock: EventClock,
    /// The ids of the counted records.
    counted: Vec<usize>,
    saved: (Bytes, usize, i64),
    /// The time, the value and the delay of each sample.
    samples: Vec<(i64, usize, i64)>,
}

struct OneGenerator;

impl Cluster {
    pub(super) fn new(seed: u64, bug: Option<Bug>) -> Self {
        Self {
            now_ms: START_MS,
            kafka: Kafka::new(seed),
            readers: (0..READERS).map(Process::new).collect(),
            is_running: true,
            queue_bytes: 1 << 20,
            batches_per_push: usize::MAX,
            homes: Default::default(),
            reports: Reports::default(),
            gossip: Vec::new(),
            bug,
        }
    }

    /// Replaces all readers. The generator keeps their reports.
    pub(super) fn restart_readers(&mut self) {
        self.readers = (0..READERS).map(Process::new).collect();
    }

    /// Ends all processes. They start again with `is_running`.
    pub(super) fn crash(&mut self) {
        (self.is_running, self.reports) = (false, Reports::default());
        self.restart_readers();
        for home in &mut self.homes {
            let (positions, count, time_ms) = &home.saved;
            home.positions = Positions::import(positions);
            home.counted.truncate(*count);
            home.clock = EventClock::resume(*time_ms, self.now_ms);
        }
    }

    pub(super) fn run(&mut self, seconds: i64) {
        for _ in 0..seconds * 1_000 / STEP_MS {
            self.now_ms += STEP_MS;
            if self.now_ms % 400 == 0 {
                self.kafka.produce(self.now_ms);
            }
            if self.is_running {
                self.step();
            }
        }
    }

    /// Returns the true times of a tenant's records.
    fn times(&self, tenant: usize) -> Vec<i64> {
        let truth = self.kafka.truth.iter().filter(|(own, _)| *own == tenant);
        truth.map(|(_, time_ms)| *time_ms).collect()
    }

    /// Checks that each record has counted once.
    pub(super) fn check_counts(&self) -> Result<(), String> {
        for (tenant, home) in self.homes.iter().enumerate() {
            let times = self.times(tenant);
            let mut ids = home.counted.clone();
            ids.sort_unstable();
            ids.dedup();
            if ids.len() < home.counted.len() {
                return Err(format!(
                    "{} records count twice",
                    home.counted.len() - ids.len()
                ));
            } else if ids.len() < times.len() {
                return Err(format!("{} records are lost", times.len() - ids.len()));
            }
        }
        Ok(())
    }

    /// Checks the counts and the samples. Samples may be missing only in `gap`.
    pub(super) fn check(&self, gap: Option<Range<i64>>, max_delay_ms: i64) -> Result<(), String> {
        self.check_counts()?;
        let mut tenants = (0..TENANTS).filter(|it| self.kafka.pauses_ms[*it].is_some());
        tenants.try_for_each(|tenant| self.check_samples(tenant, gap.as_ref(), max_delay_ms))
    }

    /// Checks that each sample of a tenant has the records of its time.
    pub(super) fn check_samples(
        &self,
        tenant: usize,
        gap: Option<&Range<i64>>,
        max_delay_ms: i64,
    ) -> Result<(), String> {
        let (home, times) = (&self.homes[tenant], self.times(tenant));
        let (mut last_ms, end) = (START_MS + INTERVAL_MS, (self.now_ms, times.len(), 0));
        for &(time_ms, count, delay_ms) in home.samples.iter().chain([&end]) {
            let until = |time_ms| times.partition_point(|it| *it <= time_ms);
            let is_excused = gap.is_some_and(|it| it.contains(&last_ms) && it.contains(&time_ms));
            let fault = if count < until(time_ms - TOLERANCE_MS) {
                "is too low"
            } else if count > until(time_ms + TOLERANCE_MS) {
                "is too high"
            } else if delay_ms > max_delay_ms {
                "is late"
            } else if time_ms - last_ms > 20_000 && !is_excused {
                "follows a gap"
            } else {
                last_ms = time_ms;
                continue;
            };
            let (second, truth) = ((time_ms - START_MS) / 1_000, until(time_ms));
            return Err(format!(
                "the sample at {second} s {fault}: {count} of {truth}, after {delay_ms} ms"
            ));
        }
        Ok(())
    }

    fn step(&mut self) {
        let now = Now {
            elapsed: Duration::from_millis(self.now_ms as u64),
            unix_ms: self.now_ms,
        };
        if self.now_ms % 1_000 == 0 || self.gossip.is_empty() {
            let peer = |process: &Process| Peer {
                id: Arc::clone(&process.id),
                unreachable: process.sharing.unreachable(),
            };
            self.gossip = self.readers.iter().map(peer).collect();
        }
        for number in 0..READERS {
            let process = &mut self.readers[number];
            process.reader.set_max_bytes(self.queue_bytes);
            process.probe(&self.kafka, self.bug, now);
            process.sharing.update(self.gossip.clone(), now);
            process.read(&mut self.kafka, now);
            for call in process.reader.calls(&OneGenerator, now) {
                let response = self.answer(call.request.clone());
                self.readers[number]
                    .reader
                    .finish(call, Ok(response), now, |_, _, _| ());
            }
        }
        let watermarks = self.reports.watermarks(self.now_ms);
        for (tenant, home) in self.homes.iter_mut().enumerate() {
            let id = tenant.to_string();
            let mut watermark = watermarks.of(&id);
            if self.bug == Some(Bug::WritesSpoiledSamples) {
                watermark.outages = &[];
            }
            home.clock.advance(watermark, 0, self.now_ms);
            let time_ms = home.clock.time_ms().unwrap_or(0);
            home.positions
                .note_progress(&watermarks, watermark.time_ms.min(time_ms));
            if home.clock.is_due() {
                home.samples
                    .push((time_ms, home.counted.len(), self.now_ms - time_ms));
                home.clock.collected();
                home.saved = (home.positions.export(), home.counted.len(), time_ms + 1);
                home.positions.confirm(&home.saved.0);
            }
            let last_ms = home.samples.last().map_or(0, |sample| sample.0);
            let next_after = |time_ms| time_ms + INTERVAL_MS - time_ms % INTERVAL_MS;
            home.clock
                .plan(INTERVAL_MS, last_ms, self.now_ms, next_after);
        }
    }

    fn answer(&mut self, request: Request) -> Response {
        let mut response = Response {
            is_starting: Some(false),
            ..Response::default()
        };
        if let Some(mut report) = request.report {
            report
                .outages
                .retain(|_| self.bug != Some(Bug::TakesTheEndForSilence));
            for stream in &mut report.streams {
                let first = &mut stream.first_tenant;
                first.take_if(|_| self.bug == Some(Bug::TrustsOneTenant));
            }
            self.reports
                .add(report, request.max_backlog_ms, self.now_ms);
        }
        for mut push in request.pushes {
            push.origin
                .take_if(|_| self.bug == Some(Bug::IgnoresOrigins));
            if push.tenant == "0" {
                push.batches.truncate(self.batches_per_push);
            }
            let home = &mut self.homes[push.tenant.parse::<usize>().unwrap()];
            let until_ms = home.clock.until_ms(self.now_ms);
            let answer =
                home.positions
                    .advance(&push, &push.batches, until_ms, request.max_backlog_ms);
            for batch in &push.batches {
                if let Some((records, _)) = batch.between(answer.before..answer.counted.position) {
                    home.clock.count(batch.time_ms, self.now_ms);
                    let ids = records.as_chunks().0.iter();
                    home.counted.extend(ids.map(|id| usize::from_le_bytes(*id)));
                }
            }
            response.answers.push(answer);
        }
        if request.asks_progress && self.bug != Some(Bug::IgnoresTheTimeOfTenants) {
            for home in &self.homes {
                home.positions.add_progress(&mut response.progress);
            }
        }
        response
    }
}

impl Process {
    fn new(number: usize) -> Self {
        let id: Arc<str> = format!("reader-{number}").into();
        let mut reader = Reader::new(&id, Duration::from_millis(MAX_BACKLOG_MS as u64), 0);
        reader.set_all_streams(PARTITIONS as u32);
        Self {
            cut_from: 0..0,
            connects_ms: 0,
            gets_ends: false,
            reaches_coordinator: true,
            loading_ms: None,
            reader,
            sharing: Sharing::new(Arc::clone(&id)),
            started: None,
            answered_ms: Default::default(),
            open: BTreeMap::new(),
            id,
        }
    }

    fn probe(&mut self, kafka: &Kafka, bug: Option<Bug>, now: Now) {
        if self.reaches_coordinator {
            self.loading_ms = None;
            self.sharing.note_answer(COORDINATOR, &mut self.reader, now);
        } else if self
            .loading_ms
            .is_some_and(|it| now.unix_ms >= it + TIMEOUT_MS)
            && bug != Some(Bug::FollowsOnlyLeaders)
        {
            self.sharing.note_failure(COORDINATOR, now);
        }
        for (leader, answered_ms) in (0..).zip(&mut self.answered_ms) {
            let is_cut = self.cut_from.contains(&leader);
            if !kafka.is_down && now.unix_ms >= self.connects_ms && (!is_cut || self.gets_ends) {
                *answered_ms = now.unix_ms;
                self.sharing.note_answer(leader, &mut self.reader, now);
                let led = self
                    .open
                    .iter()
                    .filter(|(number, _)| **number as i32 % LEADERS == leader);
                let are_stuck = led.map(|(_, it)| now.unix_ms >= it.fetched_ms + TIMEOUT_MS);
                if bug != Some(Bug::FollowsOnlyQuestions) {
                    self.sharing.note_fetches(leader, are_stuck.max(), now);
                }
            } else if now.unix_ms >= *answered_ms + TIMEOUT_MS
                && bug != Some(Bug::FollowsOnlyGossip)
            {
                self.sharing.note_failure(leader, now);
            }
        }
    }

    fn read(&mut self, kafka: &mut Kafka, now: Now) {
        let (log, mut progress) = (kafka.log(), None);
        let (started_ms, first_log) = *self.started.get_or_insert((now.unix_ms, log));
        for number in 0..PARTITIONS {
            let (stream, leader) = (log.stream(number as i32), number as i32 % LEADERS);
            let claim = match self.open.contains_key(&number) {
                true => Claim::Loaded,
                false => Claim::None,
            };
            let is_own = self
                .sharing
                .owner(TOPIC, stream.partition, Some(leader), claim)
                == Some(&self.id);
            for (_, gone) in self
                .open
                .extract_if(number..=number, |_, it| !is_own || it.log != log)
            {
                self.reader.close(gone.log.stream(stream.partition));
            }
            let answered_ms = self.answered_ms[leader as usize];
            if self.sharing.is_failing(leader) {
                self.reader.lose_contact(stream, answered_ms);
                self.open
                    .entry(number)
                    .and_modify(|it| it.fetched_ms = now.unix_ms);
            }
            if !is_own || answered_ms < now.unix_ms {
                continue;
            }
            self.reader.regain_contact(stream, now);
            if let Some(partition) = self.open.get_mut(&number) {
                if !self.cut_from.contains(&leader) {
                    partition.fetched_ms = now.unix_ms;
                    partition.read(number, kafka, &mut self.reader, now);
                    if self.reaches_coordinator && now.unix_ms % 1_000 == 0 {
                        partition.commit(number, kafka, &self.reader);
                    }
                }
                continue;
            }
            if !self.reaches_coordinator {
                self.loading_ms.get_or_insert(now.unix_ms);
                continue;
            }
            let commits: Vec<_> = (0..PARTITIONS).filter_map(|it| kafka.commit(it)).collect();
            let unopened = Unopened {
                log,
                commit: kafka.commit(number),
                since_ms: log.since_ms(commits.iter()),
                initial_ms: started_ms - 1_000,
                is_new: first_log.stream(0) != log.stream(0),
                is_shorter: false,
            };
            let start = unopened.start(None, now.unix_ms).or_else(|| {
                let progress = progress.get_or_insert_with(|| self.reader.ask_progress());
                unopened.start(progress.as_ref(), now.unix_ms)
            });
            let Some(start) = start else { continue };
            let found = kafka.look_up(number, start.origin.since_ms);
            let (first, bookmark) = start.first(unopened.commit.as_ref(), Some(found)).unwrap();
            let first = self.reader.open(stream, first, bookmark);
            self.reader.set_origin(stream, start.origin);
            let partition = Partition {
                log,
                origin: start.origin,
                next: [first.offset; 2],
                fetched_ms: now.unix_ms,
                pass: None,
            };
            self.open.insert(number, partition);
        }
    }
}

impl Partition {
    fn read(&mut self, number: usize, kafka: &Kafka, reader: &mut Reader, now: Now) {
        let (stream, (log, first)) = (self.log.stream(number as i32), &kafka.logs[number]);
        if std::mem::replace(&mut self.pass, reader.repetition(stream)) != self.pass {
            self.next[1] = self.pass.map_or(0, |pass| pass.start.offset);
        }
        let cursors = [Some(Cursor::Main), self.pass.map(|_| Cursor::Repeat)];
        for (cursor, next) in cursors.into_iter().flatten().zip(&mut self.next) {
            while reader.has_room(stream, cursor) {
                *next = (*next).max(*first);
                let Some(entry) = log.get((*next - first) as usize) else {
                    reader.reached_end(stream, cursor, *next, now.unix_ms);
                    break;
                };
                let is_too_old = entry.timestamp_ms < now.unix_ms - MAX_BACKLOG_MS;
                let record = Record {
                    stream,
                    cursor,
                    position: Position {
                        epoch: 0,
                        offset: *next,
                    },
                    timestamp_ms: if is_too_old { 0 } else { entry.timestamp_ms },
                };
                let tenant = TenantId::parse(&kafka.truth[entry.id].0.to_string()).unwrap();
                if reader.read(&record, Some(&tenant), now)
                    && !is_too_old
                    && reader.wants(&record, &tenant)
                {
                    reader.add(&record, &tenant, &entry.id.to_le_bytes(), 1);
                }
                *next += 1;
            }
        }
    }

    fn commit(&self, number: usize, kafka: &mut Kafka, reader: &Reader) {
        let stream = self.log.stream(number as i32);
        let position = reader.status(stream).unwrap().commit;
        let commit = self
            .log
            .commit(self.origin, position, reader.bookmark(stream));
        kafka.commits[number] = Some((position, commit.metadata()));
    }
}

impl Generators for OneGenerator {
    fn all(&self) -> Vec<Arc<str>> {
        vec!["generator".into()]
    }

    fn first_of(&self, _: &TenantId) -> Option<Arc<str>> {
        self.all().pop()
    }
}
