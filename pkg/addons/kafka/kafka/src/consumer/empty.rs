//! Long polling for partitions that have never had a record. Tempo creates a thousand, and uses a few.
//!
//! Such a partition *sleeps*: it has no stream in the reader and its end is polled only once a minute. One client keeps a fetch for all
//! of them waiting at each leader. As long as that leader answers questions, they are known to be empty.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_ffi::Fetcher;
use lifecycle::TaskGroup;
use streams::{Cursor, Now, Position, StreamId};

use super::Consumer;
use super::assignment::{Partition, Stage};
use super::clients::{FetchContext, FetchPlan};

/// The number of partitions up to which polling costs less than another client.
const FEW_PARTITIONS: usize = 32;

/// The time for which a leader keeps a fetch. It must be well below `socket.timeout.ms`.
const FETCH_WAIT: Duration = Duration::from_secs(8);

/// How long a partition is watched before it sleeps. The fetch that is waiting at its start lacks it.
const OVERLAP: Duration = Duration::from_secs(12);

#[derive(Default)]
pub(super) struct EmptyPartitions {
    plan: Option<FetchPlan>,
    client: Option<Fetcher<FetchContext>>,
    /// The partitions that the client fetches, with their topics and since when.
    watched: BTreeMap<StreamId, (Arc<str>, Duration)>,
    pub(super) sleeping: BTreeMap<StreamId, Partition>,
    /// The time up to which the sleeping ones were empty, in milliseconds since the Unix epoch.
    time_ms: i64,
}

impl EmptyPartitions {
    pub(super) fn disconnect(&mut self, tasks: &TaskGroup) {
        self.watched.clear();
        if let Some(client) = self.client.take() {
            tasks.spawn_thread("kafka-close", move || drop(client));
        }
    }

    pub(super) fn remove(&mut self, is_gone: impl Fn(&StreamId, &Partition) -> bool) {
        let gone = self.sleeping.extract_if(.., |id, it| is_gone(id, it));
        for id in gone.map(|(id, _)| id).collect::<Vec<_>>() {
            self.stop(id);
        }
    }

    pub(super) fn stop(&mut self, id: StreamId) {
        if let (Some((topic, _)), Some(client)) = (self.watched.remove(&id), &mut self.client) {
            client.stop(&topic, id.partition);
        }
    }

    /// Starts to fetch a partition. After a failure, its end is polled as usual.
    fn watch(&mut self, id: StreamId, topic: &Arc<str>, now: Now) {
        if self.client.is_none() {
            self.client = self.plan.as_ref().and_then(|it| it.watch(FETCH_WAIT).ok());
            self.plan.take_if(|_| self.client.is_none());
        }
        if let Some(client) = &mut self.client
            && client.start(topic, id.partition, 0, -1).is_ok()
        {
            self.watched.insert(id, (Arc::clone(topic), now.elapsed));
        }
    }

    /// Returns the next partition that has a record or an error.
    fn poll(&self) -> Option<StreamId> {
        let client = self.client.as_ref()?;
        let message = client.poll()?;
        let (topic, partition) = message.source()?;
        Some(client.context().plan.topics.get(topic)?.stream(partition))
    }
}

impl Consumer {
    pub(super) fn set_watch_plan(&mut self, plan: &FetchPlan, now: Now) {
        if self.empty.plan.as_ref() != Some(plan) {
            self.empty.disconnect(&self.tasks);
            self.empty.plan = Some(plan.clone());
            for id in self.empty.sleeping.keys().copied().collect::<Vec<_>>() {
                self.wake(id, now);
            }
        }
    }

    /// Notes that the leader of an open partition has just said that it is empty.
    pub(super) fn note_empty(&mut self, id: StreamId, now: Now) {
        let Some(partition) = self.partitions.get(&id) else {
            return;
        };
        let is_committed = partition
            .committed
            .as_ref()
            .is_some_and(|it| it.position.offset == 0);
        match self.empty.watched.get(&id) {
            None if self.partitions.len() + self.empty.sleeping.len() > FEW_PARTITIONS => {
                self.empty.watch(id, &partition.topic, now);
            }
            Some((_, since)) if is_committed && now.elapsed >= *since + OVERLAP => {
                if self.empty.sleeping.is_empty() {
                    tracing::info!(
                        "empty partitions of Kafka are only watched for their first record"
                    );
                }
                self.empty
                    .sleeping
                    .extend(self.partitions.remove_entry(&id));
                self.main.remove(id);
                self.intake.reader.close(id);
            }
            _ => {}
        }
    }

    /// Reads a partition like any other from now on.
    pub(super) fn wake(&mut self, id: StreamId, now: Now) {
        self.empty.stop(id);
        let Some(mut partition) = self.empty.sleeping.remove(&id) else {
            return;
        };
        tracing::debug!(
            topic = &*partition.topic,
            partition = id.partition,
            "polling a partition of Kafka that was empty"
        );
        if let Stage::Open(start) = partition.stage {
            let (reader, first) = (&mut self.intake.reader, Position::default());
            reader.open(id, first, "");
            reader.set_origin(id, start.origin);
            // Tenants stand at this time until the first record has counted.
            reader.reached_end(id, Cursor::Main, 0, self.empty.time_ms);
            self.main.insert(id, &partition.topic, first);
        }
        partition.assigned_ms = now.unix_ms;
        self.partitions.insert(id, partition);
    }

    pub(super) fn update_empty_partitions(&mut self, now: Now) {
        while let Some(id) = self.empty.poll() {
            self.wake(id, now);
        }
        let (mut time_ms, mut unsure, mut last) = (i64::MAX, Vec::new(), None);
        for (id, partition) in &self.empty.sleeping {
            // Neighbors often have the same leader.
            last.take_if(|(leader, _)| *leader != partition.leader);
            let (_, answered_ms) = last.get_or_insert_with(|| {
                let leader = partition.leader.filter(|it| !self.sharing.is_failing(*it));
                (
                    partition.leader,
                    leader.and_then(|it| self.offsets.answered_ms(it)),
                )
            });
            match answered_ms {
                Some(answered_ms) => time_ms = time_ms.min(*answered_ms),
                None => unsure.push(*id),
            }
        }
        // Their lag must show, and their producers may come late.
        for id in unsure {
            self.wake(id, now);
        }
        if !self.empty.sleeping.is_empty() {
            self.empty.time_ms = time_ms;
        }
        let count = self.empty.sleeping.len() as u32;
        self.intake.reader.set_empty_streams(count, time_ms);
    }
}
