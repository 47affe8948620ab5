//! Real readers and positions in virtual time, with models of one partition, the network and the series.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::TenantId;
use spanmill_streams::{
    Answer, Call, Cursor, Generators, Now, Position, Positions, Reader, Record, Repetition,
    Request, Response, StreamId,
};

pub(crate) const STREAM: StreamId = StreamId {
    topic_high: 1,
    topic_low: 2,
    partition: 3,
};
pub(crate) const STEP_MS: i64 = 100;
pub(crate) const TENANTS: usize = 3;

/// The size of a record. It starts with its id.
const RECORD_BYTES: usize = 100;

/// The queues have room for about eight records of each cursor.
const MAX_BYTES: usize = 4_000;

pub(crate) struct World {
    pub(crate) now_ms: i64,
    pub(crate) log: Vec<Entry>,
    pub(crate) end: Position,
    pub(crate) commit: Position,
    pub(crate) bookmark: String,
    pub(crate) homes: [Home; TENANTS],
    ids: u32,
}

#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) position: Position,
    pub(crate) tenant: usize,
    pub(crate) id: u32,
    timestamp_ms: i64,
}

#[derive(Default)]
pub(crate) struct Home {
    positions: Positions,
    /// The number of times that each record is in the series.
    pub(crate) counts: BTreeMap<u32, u32>,
    saved: (Bytes, BTreeMap<u32, u32>),
    pub(crate) is_down: bool,
    pub(crate) is_full: bool,
    pub(crate) until_ms: Option<i64>,
}

pub(crate) struct Process {
    pub(crate) reader: Reader,
    pub(crate) usage: u64,
    /// The next positions of the two consumers.
    next: [Position; 2],
    repetition: Option<Repetition>,
}

impl World {
    pub(crate) fn new() -> Self {
        Self {
            now_ms: 1_000_000,
            log: Vec::new(),
            end: Position::default(),
            commit: Position::default(),
            bookmark: String::new(),
            homes: Default::default(),
            ids: 0,
        }
    }

    fn now(&self) -> Now {
        Now {
            elapsed: Duration::from_millis(self.now_ms as u64),
            unix_ms: self.now_ms,
        }
    }

    pub(crate) fn append(&mut self, tenant: usize) {
        self.ids += 1;
        self.log.push(Entry {
            position: self.end,
            tenant,
            id: self.ids,
            timestamp_ms: self.now_ms,
        });
        self.end = self.end.next();
    }

    pub(crate) fn start_reader(&self) -> Process {
        let mut reader = Reader::new("reader", Duration::from_secs(3_000), MAX_BYTES);
        let start = reader.open(STREAM, self.commit, &self.bookmark);
        Process {
            reader,
            usage: 0,
            next: [start; 2],
            repetition: None,
        }
    }

    pub(crate) fn answer(&mut self, request: &Request) -> Response {
        let answers = request.pushes.iter().map(|push| {
            let home = &mut self.homes[push.tenant.parse::<usize>().unwrap()];
            if home.is_down || home.is_full && push.bytes() > 0 {
                return Answer::refused("down");
            }
            let answer = home.positions.advance(
                push,
                &push.batches,
                home.until_ms.unwrap_or(i64::MAX),
                request.max_backlog_ms,
            );
            for (records, _) in push
                .batches
                .iter()
                .filter_map(|batch| batch.between(answer.before..answer.counted.position))
            {
                for record in records.chunks(RECORD_BYTES) {
                    *home
                        .counts
                        .entry(u32::from_le_bytes(record[..4].try_into().unwrap()))
                        .or_default() += 1;
                }
            }
            answer
        });
        Response {
            answers: answers.collect(),
            ..Response::default()
        }
    }

    /// Lets time pass without faults of the network. Each step has one round of calls.
    pub(crate) fn run(
        &mut self,
        process: &mut Process,
        millis: i64,
        mut each_step: impl FnMut(&mut Self),
    ) {
        for _ in 0..millis / STEP_MS {
            self.now_ms += STEP_MS;
            each_step(self);
            for call in process.read(self, usize::MAX) {
                let response = self.answer(&call.request);
                process.finish(self, call, Ok(response));
            }
            self.commit = process.reader.status(STREAM).unwrap().commit;
            self.bookmark = process.reader.bookmark(STREAM);
        }
    }

    pub(crate) fn save(&mut self) {
        self.homes.iter_mut().for_each(Home::save);
    }

    /// Returns the age of a tenant's oldest record that is not counted.
    pub(crate) fn delay_ms(&self, tenant: usize) -> i64 {
        let is_missing = |entry: &&Entry| {
            entry.tenant == tenant && !self.homes[tenant].counts.contains_key(&entry.id)
        };
        self.log
            .iter()
            .find(is_missing)
            .map_or(0, |entry| self.now_ms - entry.timestamp_ms)
    }

    /// Ends all faults, and returns whether each record of the log counts once and is committed.
    pub(crate) fn outcome(&mut self, process: &mut Process) -> &'static str {
        for home in &mut self.homes {
            (home.is_down, home.is_full, home.until_ms) = (false, false, None);
        }
        let is_committed = (0..600).any(|_| {
            self.run(process, 1_000, |_| ());
            self.save();
            self.commit > self.log.last().unwrap().position
        });
        if self
            .homes
            .iter()
            .any(|home| home.counts.values().any(|count| *count > 1))
        {
            "twice"
        } else if !is_committed {
            "stuck"
        } else if (0..TENANTS).any(|tenant| self.delay_ms(tenant) > 0) {
            "lost"
        } else {
            "exact"
        }
    }
}

impl Generators for World {
    fn all(&self) -> Vec<Arc<str>> {
        vec!["generator".into()]
    }

    fn first_of(&self, _: &TenantId) -> Option<Arc<str>> {
        self.all().pop()
    }
}

impl Home {
    pub(crate) fn save(&mut self) {
        self.saved = (self.positions.export(), self.counts.clone());
        self.positions.confirm(&self.saved.0);
    }

    pub(crate) fn crash(&mut self) {
        (self.positions, self.counts) = (Positions::import(&self.saved.0), self.saved.1.clone());
    }

    pub(crate) fn forget_positions(&mut self) {
        self.positions.expire(i64::MAX);
    }
}

impl Process {
    /// Reads up to `limit` records with each cursor, and returns the calls that are due.
    pub(crate) fn read(&mut self, world: &World, limit: usize) -> Vec<Call> {
        let repetition = self.reader.repetition(STREAM);
        if std::mem::replace(&mut self.repetition, repetition) != repetition {
            self.next[1] = repetition.map(|pass| pass.start).unwrap_or_default();
        }
        let cursors = [Some(Cursor::Main), repetition.map(|_| Cursor::Repeat)];
        for (cursor, next) in cursors.into_iter().flatten().zip(&mut self.next) {
            for index in (world.log.partition_point(|entry| entry.position < *next)..).take(limit) {
                let Some(&Entry {
                    position,
                    tenant,
                    id,
                    timestamp_ms,
                }) = world.log.get(index)
                else {
                    self.reader
                        .reached_end(STREAM, cursor, world.end.offset, world.now_ms);
                    break;
                };
                if !self.reader.has_room(STREAM, cursor) {
                    break;
                }
                *next = position.next();
                let record = Record {
                    stream: STREAM,
                    cursor,
                    position,
                    timestamp_ms,
                };
                let tenant = TenantId::parse(&tenant.to_string()).unwrap();
                if self.reader.read(&record, Some(&tenant), world.now())
                    && self.reader.wants(&record, &tenant)
                {
                    self.reader.add(
                        &record,
                        &tenant,
                        &id.to_le_bytes().repeat(RECORD_BYTES / 4),
                        1,
                    );
                }
            }
        }
        let calls = self.reader.calls(world, world.now());
        let pushes = calls.iter().flat_map(|call| &call.request.pushes);
        assert!(pushes.map(|push| push.bytes()).sum::<usize>() <= MAX_BYTES + RECORD_BYTES);
        calls
    }

    pub(crate) fn finish(&mut self, world: &World, call: Call, response: Result<Response, String>) {
        self.reader
            .finish(call, response, world.now(), |_, _, spans| {
                self.usage += spans
            });
    }
}
