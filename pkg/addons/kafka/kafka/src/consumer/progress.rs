//! Publishes the lag and the problems as metrics, log lines and the node's status.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::kafka::{KafkaPartition, KafkaReader};
use streams::{Now, StreamId};
use strum::VariantArray as _;
use telemetry::{LogThrottle, gauge_value};

use super::Consumer;
use super::assignment::{Partition, Stage};
use super::problem::{Cause, Problem};

/// The time between two updates.
const INTERVAL: Duration = Duration::from_secs(1);

/// The time between two log lines for one cause.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The lag in seconds from which a partition is listed although it has never had a record.
const NOTABLE_LAG_SECONDS: u64 = 30;

/// The most problems in a status.
const MAX_PROBLEMS: usize = 10;

#[derive(Default)]
pub(super) struct Progress {
    due: Duration,
    /// The label sets that the metrics have.
    exported: BTreeSet<[(&'static str, String); 2]>,
    problems: BTreeSet<Problem>,
    logs: BTreeMap<Cause, LogThrottle>,
}

impl Progress {
    pub(super) fn has_problems(&self) -> bool {
        !self.problems.is_empty()
    }
}

impl Consumer {
    pub(super) fn publish_progress(&mut self, now: Now) {
        if now.elapsed < self.progress.due {
            return;
        }
        self.progress.due = now.elapsed + INTERVAL;
        self.intake.prune();
        let mut partitions: Vec<_> = self
            .partitions
            .iter()
            .filter_map(|(id, partition)| self.lag(*id, partition, now))
            .collect();
        partitions.sort_by(|left, right| left.topic.cmp(&right.topic));
        self.export_lag(&partitions);
        self.export_problems();
        let problems = self.progress.problems.iter().take(MAX_PROBLEMS);
        self.process.status.send_replace(Some(KafkaReader {
            node: self.process.node.to_string(),
            problems: problems.map(|problem| problem.message.clone()).collect(),
            empty_partitions: (self.partitions.len() + self.empty.sleeping.len() - partitions.len())
                as u64,
            partitions,
        }));
    }

    /// Returns the lag of a partition; `None` if it is empty and healthy.
    fn lag(&self, id: StreamId, partition: &Partition, now: Now) -> Option<KafkaPartition> {
        let status = self.intake.reader.status(id);
        let (read, counted, counted_ms) = status.as_ref().map_or((0, 0, 0), |status| {
            (status.read.offset, status.counted.offset, status.counted_ms)
        });
        let polled = self.main.track(id).and_then(|track| track.end);
        // The cursor can have passed the end since the last poll.
        let end = polled.map_or(0, |end| end.position.offset).max(read);
        let distance = |from: i64, to: i64| u64::try_from(to - from).unwrap_or(0);
        let lag_seconds = distance(
            if counted_ms > 0 {
                counted_ms
            } else {
                partition.assigned_ms
            },
            now.unix_ms,
        ) / 1_000;
        (end > 0 || lag_seconds >= NOTABLE_LAG_SECONDS).then(|| KafkaPartition {
            topic: partition.topic.to_string(),
            partition: id.partition,
            lag_records: distance(counted, end),
            lag_seconds,
            uncommitted_records: distance(
                partition
                    .committed
                    .as_ref()
                    .map_or(0, |commit| commit.position.offset),
                end,
            ),
            delay: status
                .and_then(|status| status.behind)
                .map(|(tenant, reason)| format!("tenant {tenant}: {reason}"))
                .or_else(|| Some(self.main.track(id)?.obstacle(now)?.to_owned())),
        })
    }

    fn export_lag(&mut self, partitions: &[KafkaPartition]) {
        let metrics = &self.process.metrics;
        let families = [
            &metrics.lag_records,
            &metrics.lag_seconds,
            &metrics.uncommitted_records,
        ];
        let previous = std::mem::take(&mut self.progress.exported);
        for lag in partitions {
            let labels = [
                ("topic", lag.topic.clone()),
                ("partition", lag.partition.to_string()),
            ];
            for (family, value) in
                families
                    .iter()
                    .zip([lag.lag_records, lag.lag_seconds, lag.uncommitted_records])
            {
                family.get_or_create(&labels).set(gauge_value(value));
            }
            self.progress.exported.insert(labels);
        }
        for labels in previous.difference(&self.progress.exported) {
            for family in families {
                family.remove(labels);
            }
        }
        let open = self
            .partitions
            .values()
            .filter(|partition| matches!(partition.stage, Stage::Open(_)));
        metrics
            .partitions
            .set(gauge_value(open.count() + self.empty.sleeping.len()));
    }

    fn export_problems(&mut self) {
        let of_calls = self.discovery.problems().chain(self.offsets.problems());
        let reported = of_calls
            .chain(self.main.problems())
            .chain(self.repeat.problems())
            .cloned();
        let of_partitions = self
            .partitions
            .iter()
            .filter(|(_, partition)| partition.leader.is_none())
            .map(|(id, partition)| {
                let message = format!(
                    "partition {} of {} has no leader; start a broker that has a replica of it",
                    id.partition, partition.topic
                );
                Problem::new(Cause::Partition, &message)
            });
        let problems: BTreeSet<_> = reported.chain(of_partitions).collect();
        for kind in Cause::VARIANTS {
            let cause: &str = kind.into();
            let mut current = problems.iter().filter(|problem| problem.cause == *kind);
            self.process
                .metrics
                .problems
                .get_or_create(&[("cause", cause)])
                .set(gauge_value(current.clone().count()));
            let log = self
                .progress
                .logs
                .entry(*kind)
                .or_insert_with(|| LogThrottle::new(LOG_INTERVAL));
            if let Some(problem) = current.next().filter(|_| log.admit().is_some()) {
                tracing::warn!(cause, error = problem.message, "cannot read from Kafka");
            }
        }
        if problems.is_empty() && self.progress.has_problems() {
            tracing::info!("reading from Kafka works again");
        }
        self.progress.problems = problems;
    }
}
