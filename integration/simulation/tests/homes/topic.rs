//! A model of a Kafka topic, which the distributors read with real readers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use generator::simulation_access::Homes;
use model::{Push, TenantId};
use placement::{Placement, Role, Shard, ShardSettings};
use server::MemoryBudget;
use streams::{
    Call, Cursor, Generators, Now, Position, Reader, Record, Repetition, Request, Response,
    StreamId,
};

use super::Bug;
use super::cluster::Cluster;
use super::node::Process;

const PARTITIONS: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Topic {
    /// The records of each partition, with their timestamps.
    logs: [Vec<(Push, i64)>; PARTITIONS],
    commits: [Position; PARTITIONS],
    bookmarks: [String; PARTITIONS],
}

/// The reader of a process, with the consumers of its partitions.
#[derive(Debug)]
pub(super) struct TopicReader {
    reader: Reader,
    consumers: BTreeMap<usize, ([Position; 2], Option<Repetition>)>,
}

struct Ring<'a>(&'a Arc<Placement>, &'static str);

impl Topic {
    pub(super) fn append(&mut self, key: u64, push: Push, timestamp_ms: i64) {
        self.logs[key as usize % PARTITIONS].push((push, timestamp_ms));
    }

    /// Returns the number of records after the commits.
    pub(super) fn uncommitted(&self) -> u64 {
        let partitions = self.logs.iter().zip(self.commits);
        partitions
            .map(|(log, commit)| log.len() as u64 - commit.offset as u64)
            .sum()
    }
}

impl TopicReader {
    pub(super) fn new(id: &str) -> Self {
        let mut reader = Reader::new(id, Duration::from_secs(3_000), 64 << 10);
        reader.set_all_streams(PARTITIONS as u32);
        Self {
            reader,
            consumers: BTreeMap::new(),
        }
    }

    fn read(&mut self, topic: &mut Topic, partition: usize, now: Now) {
        let (reader, stream) = (&mut self.reader, stream(partition));
        let (next, pass) = self.consumers.entry(partition).or_insert_with(|| {
            let start = reader.open(
                stream,
                topic.commits[partition],
                &topic.bookmarks[partition],
            );
            ([start; 2], None)
        });
        if std::mem::replace(pass, reader.repetition(stream)) != *pass {
            next[1] = pass.map(|pass| pass.start).unwrap_or_default();
        }
        let cursors = [Some(Cursor::Main), pass.map(|_| Cursor::Repeat)];
        for (cursor, next) in cursors.into_iter().flatten().zip(next) {
            while reader.has_room(stream, cursor) {
                let Some((push, timestamp_ms)) = topic.logs[partition].get(next.offset as usize)
                else {
                    reader.reached_end(stream, cursor, next.offset, now.unix_ms);
                    break;
                };
                let record = Record {
                    stream,
                    cursor,
                    position: *next,
                    timestamp_ms: *timestamp_ms,
                };
                *next = next.next();
                if reader.read(&record, Some(&push.tenant), now)
                    && reader.wants(&record, &push.tenant)
                {
                    reader.add(&record, &push.tenant, &push.request, 1);
                }
            }
        }
        topic.commits[partition] = reader.status(stream).unwrap().commit;
        topic.bookmarks[partition] = reader.bookmark(stream);
    }
}

impl Generators for Ring<'_> {
    fn all(&self) -> Vec<Arc<str>> {
        let generators = self
            .0
            .members()
            .iter()
            .filter(|member| member.role.generates() && member.is_alive);
        generators.map(|member| member.id.clone()).collect()
    }

    fn first_of(&self, tenant: &TenantId) -> Option<Arc<str>> {
        let settings = ShardSettings {
            size: None,
            home: self.1,
        };
        Some(
            Shard::of(self.0.clone(), tenant, settings)
                .home()?
                .id
                .clone(),
        )
    }
}

impl Cluster {
    /// Lets a distributor read the partitions that it owns by its own view of the ring. Returns its calls.
    pub(super) fn read_topic(&mut self, number: usize) -> Vec<Call> {
        let now = self.reader_time(number);
        let node = &mut self.nodes[number];
        let Some(Process {
            topic_reader: Some(own),
            placement,
            member,
            ..
        }) = node.process.as_mut().filter(|_| !node.is_frozen)
        else {
            return Vec::new();
        };
        let readers = placement
            .members()
            .iter()
            .filter(|other| other.role == Role::Distributor && other.is_alive);
        for (partition, owner) in (0..PARTITIONS).zip(readers.cycle()) {
            if owner.id == member.id {
                own.read(&mut self.topic, partition, now);
            } else if own.consumers.remove(&partition).is_some() {
                own.reader.close(stream(partition));
            }
        }
        own.reader.calls(&Ring(placement, self.options.pin), now)
    }

    pub(super) fn count_records(&self, homes: &Homes, request: &Request) -> Response {
        let (generator, budget) = (homes.generator(), MemoryBudget::unlimited());
        let mut response = generator
            .count_records(request.clone(), &budget)
            .now_or_never()
            .unwrap();
        if self.options.bug == Some(Bug::CommitsBeforeTheCopy) {
            response
                .answers
                .iter_mut()
                .for_each(|answer| answer.safe = answer.counted);
        }
        response
    }

    pub(super) fn finish_records(&mut self, number: usize, call: Call, response: Option<Response>) {
        let now = self.reader_time(number);
        let process = self.nodes[number].process.as_mut().unwrap();
        let reader = &mut process.topic_reader.as_mut().unwrap().reader;
        reader.finish(call, response.ok_or_else(String::new), now, |_, _, _| ());
    }

    fn reader_time(&self, number: usize) -> Now {
        Now {
            elapsed: Duration::from_millis(self.now_ms),
            unix_ms: self.nodes[number].wall_ms(self.now_ms) as i64,
        }
    }
}

fn stream(partition: usize) -> StreamId {
    StreamId {
        partition: partition as i32,
        ..StreamId::default()
    }
}
