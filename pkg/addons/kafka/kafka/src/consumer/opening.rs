//! Opens partitions: loads their commits, asks the homes if these do not fit, and starts where [`Unopened`] says.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use streams::{Commit, Now, Position, Start, StartReason, StreamId, Unopened};

use super::Consumer;
use super::assignment::{Partition, Stage};
use super::brokers::{Address, Brokers};
use super::track::End;
use crate::InitialOffset;

/// The time between two attempts to load commits.
const LOAD_INTERVAL: Duration = Duration::from_millis(500);

impl Consumer {
    pub(super) fn update_starts(&mut self, brokers: &Arc<Brokers>, now: Now) {
        if let Some((ids, commits)) = self.offsets.loading.take() {
            self.apply_commits(&ids, &commits);
        }
        self.load_commits(brokers, now);
        self.choose_starts(now);
    }

    /// Opens a partition whose leader has answered. `found` is the offset of the time that was looked up.
    pub(super) fn open(&mut self, id: StreamId, start: Start, found: Option<i64>) {
        let Some(partition) = self.partitions.get_mut(&id) else {
            return;
        };
        let Some((first, bookmark)) = start.first(partition.committed.as_ref(), found) else {
            return;
        };
        // A deleted group looks the same once the positions of all tenants have expired or are lost.
        if start.reason == StartReason::NewTopic
            && start.origin.since_ms > 0
            && first.offset > 0
            && self.offsets.cut_topics.insert(Arc::clone(&partition.topic))
        {
            tracing::warn!(
                topic = &*partition.topic,
                since_ms = start.origin.since_ms,
                "the group has no commits for a Kafka topic that has already had records, and initial_offset is \
                 latest, so these do not count; that is expected at the first start, but if the group was deleted, \
                 its unread records are missing"
            );
        }
        let first = self.intake.reader.open(id, first, bookmark);
        self.intake.reader.set_origin(id, start.origin);
        self.main.insert(id, &partition.topic, first);
        partition.stage = Stage::Open(start);
        partition
            .committed
            .take_if(|it| !partition.log.has(it) || start.reason != StartReason::Commit);
        tracing::debug!(
            topic = &*partition.topic,
            partition = id.partition,
            offset = first.offset,
            reason = ?start.reason,
            "opened a partition of Kafka"
        );
    }

    /// Starts a partition anew if it ends before a position that it once had, and no leader epoch tells where its
    /// records differ. Returns whether it has done so.
    pub(super) fn restart_if_shorter(
        &mut self,
        id: StreamId,
        had: Position,
        end: End,
        now: Now,
    ) -> bool {
        let uses_epochs = self.process.config.use_leader_epoch;
        let Some(partition) = self
            .partitions
            .get(&id)
            .filter(|_| end.position.offset < had.offset)
        else {
            return false;
        };
        // With a topic id, an end of the same epoch is from a topic that was created again, and the listing shows that.
        let is_explained = uses_epochs
            && had.epoch > 0
            && (end.position.epoch > had.epoch || partition.log.topic_id() != 0);
        if is_explained {
            return false;
        }
        let unopened = Unopened {
            is_shorter: true,
            ..self.unopened(id, partition, None, None)
        };
        self.main.remove(id);
        self.repeat.remove(id);
        self.intake.reader.close(id);
        self.partitions.entry(id).and_modify(|partition| {
            (partition.stage, partition.committed) = (Stage::AwaitsHomes(unopened), None);
            partition.assigned_ms = now.unix_ms;
        });
        true
    }

    fn load_commits(&mut self, brokers: &Arc<Brokers>, now: Now) {
        let all = self.partitions.iter();
        let new = all.filter(|(_, partition)| matches!(partition.stage, Stage::AwaitsCommit));
        let (ids, names): (Vec<_>, BTreeSet<_>) =
            new.map(|(id, partition)| (*id, &partition.topic)).unzip();
        // A node that has given up its partitions for this problem must find out when that is gone.
        let is_retry = self.offsets.loading.problem.is_some();
        if (is_retry || !ids.is_empty()) && self.offsets.loading.is_due(LOAD_INTERVAL, now) {
            // The commits of other readers tell since when the group reads a topic.
            let topics = self.discovery.topics.iter();
            let topics = topics.filter(|(name, _)| is_retry || names.contains(name));
            let all = topics.flat_map(|(name, topic)| {
                let partitions = topic.partitions.iter();
                partitions.map(|(number, _)| (Arc::clone(name), *number))
            });
            let (all, brokers): (Vec<_>, _) = (all.collect(), Arc::clone(brokers));
            if all.is_empty() {
                self.offsets.loading.problem = None;
                return;
            }
            self.offsets.loading.start(&self.tasks, now, move || {
                Ok((ids, brokers.committed(&all)?))
            });
        }
    }

    fn apply_commits(&mut self, ids: &[StreamId], commits: &BTreeMap<Address, Commit>) {
        let mut since_by_topic = BTreeMap::new();
        for id in ids {
            let partition = self.partitions.get(id);
            let Some(partition) = partition.filter(|it| matches!(it.stage, Stage::AwaitsCommit))
            else {
                continue;
            };
            let address = |number| (Arc::clone(&partition.topic), number);
            let since_ms = since_by_topic
                .entry(Arc::clone(&partition.topic))
                .or_insert_with(|| {
                    let of_topic = commits.range(address(0)..=address(i32::MAX));
                    partition.log.since_ms(of_topic.map(|(_, commit)| commit))
                });
            let own = commits.get(&address(id.partition)).cloned();
            let unopened = self.unopened(*id, partition, own.clone(), *since_ms);
            self.partitions.entry(*id).and_modify(|partition| {
                (partition.stage, partition.committed) = (Stage::AwaitsHomes(unopened), own);
            });
        }
    }

    fn unopened(
        &self,
        id: StreamId,
        partition: &Partition,
        commit: Option<Commit>,
        since_ms: Option<i64>,
    ) -> Unopened {
        let is_latest = self.process.config.initial_offset == InitialOffset::Latest;
        Unopened {
            log: partition.log,
            commit,
            since_ms,
            initial_ms: if is_latest {
                self.process.started_ms
            } else {
                0
            },
            is_new: self.discovery.is_new(id),
            is_shorter: false,
        }
    }

    fn choose_starts(&mut self, now: Now) {
        // The answer of the homes, once a partition has asked for it in this round.
        let mut progress = None;
        let mut chosen = BTreeMap::<_, u32>::new();
        for partition in self.partitions.values_mut() {
            let Stage::AwaitsHomes(unopened) = &partition.stage else {
                continue;
            };
            let start = unopened.start(None, now.unix_ms).or_else(|| {
                let progress = progress.get_or_insert_with(|| self.intake.reader.ask_progress());
                unopened.start(progress.as_ref(), now.unix_ms)
            });
            if let Some(start) = start {
                let since_ms =
                    (start.reason != StartReason::Commit).then_some(start.origin.since_ms);
                let key = (Arc::clone(&partition.topic), start.reason, since_ms);
                *chosen.entry(key).or_default() += 1;
                partition.stage = Stage::AwaitsLeader(start);
            }
        }
        for ((topic, reason, since_ms), partitions) in chosen {
            self.log_start(&topic, partitions, reason, since_ms, now);
        }
    }

    fn log_start(
        &self,
        topic: &str,
        partitions: u32,
        reason: StartReason,
        since_ms: Option<i64>,
        now: Now,
    ) {
        let (is_lost, reason) = match reason {
            StartReason::Commit => (false, "the group has commits for them"),
            StartReason::NewPartition => (false, "they are new to the group"),
            StartReason::NewTopic => (false, "the topic is new to the group"),
            StartReason::Unanswered => (
                true,
                "the group has no commits, and not all generators have said how far they have counted, so \
                 initial_offset applies; that is harmless if the topic is new",
            ),
            StartReason::NoCommit => (
                true,
                "the group has no commits, although tenants have counted records of this topic",
            ),
            StartReason::OtherLog => (
                true,
                "the commits are those of another log, such as the source of a mirror",
            ),
        };
        if !is_lost {
            tracing::info!(
                topic,
                partitions,
                since_ms,
                reason,
                "starting to read partitions of Kafka"
            );
            return;
        }
        self.process.metrics.position_lost.set(now.unix_ms / 1_000);
        tracing::warn!(
            topic,
            partitions,
            since_ms,
            reason,
            "the position in Kafka is lost, so reading continues at the time up to which tenants have counted; \
             unread records that this log lacks are missing, and counted ones with new timestamps count again"
        );
    }
}
