//! Chooses where reading a partition continues: at its commit if that belongs to this log, and otherwise at the time up
//! to which the tenants have counted. Homes skip the records that they know, so an early start only costs time.
//!
//! See docs/internals/adr/0066-trouble-on-kafkas-side.md. Times are in milliseconds since the Unix epoch.

use xxhash_rust::xxh3::xxh3_128;

use crate::messages::{Origin, Position, StreamId, TopicTime};

/// How long before the tenants' time reading starts, in milliseconds. Timestamps are not in order, and a reader needs
/// some seconds to notice another log.
const MARGIN_MS: i64 = 30_000;

/// The identity of a topic, as far as its brokers reveal it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Log {
    name_hash: u128,
    /// The id of the topic; 0 if the brokers have none.
    topic_id: u128,
    /// Without a topic id: the hash of the cluster's id, or 0 if that is unknown, too.
    cluster: u64,
}

/// The commit of a partition. docs/internals/formats.md has the format of its metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Commit {
    /// The position.
    pub position: Position,
    /// The id of the topic, or 0 if its brokers have none. `None` if another program has committed.
    topic_id: Option<u128>,
    cluster: u64,
    generation: i64,
    since_ms: i64,
    /// See [`Reader::bookmark`](crate::Reader::bookmark).
    pub bookmark: String,
}

/// The facts about a partition that a reader has got.
#[derive(Clone, Debug)]
pub struct Unopened {
    /// Its log.
    pub log: Log,
    /// Its commit.
    pub commit: Option<Commit>,
    /// The [`Log::since_ms`] of its topic.
    pub since_ms: Option<i64>,
    /// The time of `initial_offset`; 0 for the first record.
    pub initial_ms: i64,
    /// Whether it has appeared while the reader was running.
    pub is_new: bool,
    /// Whether it ends before a position that was read, and no leader epoch explains that.
    pub is_shorter: bool,
}

/// The answers of the generators to [`Reader::ask_progress`](crate::Reader::ask_progress).
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The times up to which their tenants have counted.
    pub times: Vec<TopicTime>,
    /// Whether tenants may be missing, because a generator was silent or still starting.
    pub is_partial: bool,
}

/// The start of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    /// The reason.
    pub reason: StartReason,
    /// The origin for all pushes.
    pub origin: Origin,
}

/// The reason for a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StartReason {
    /// The commit belongs to this log.
    Commit,
    /// The group has read the topic, but not this partition.
    NewPartition,
    /// Neither the group nor any tenant knows the topic.
    NewTopic,
    /// The group has no commit, and not all generators have said whether their tenants know the topic.
    Unanswered,
    /// Tenants have counted records of a topic of this name, but the group has no commit.
    NoCommit,
    /// The commit was made for another log.
    OtherLog,
}

impl Log {
    /// Returns the log of a topic. A `topic_id` of 0 is none.
    pub fn new(name: &str, topic_id: u128, cluster_id: Option<&str>) -> Self {
        let cluster = cluster_id.filter(|_| topic_id == 0);
        Self {
            name_hash: xxh3_128(name.as_bytes()),
            topic_id,
            cluster: cluster.map_or(0, |id| xxh3_128(id.as_bytes()) as u64),
        }
    }

    /// Returns the id of the topic; 0 if it has none.
    pub fn topic_id(self) -> u128 {
        self.topic_id
    }

    /// Returns the id of a stream. The topic's name stands in if the broker has no topic ids.
    pub fn stream(self, partition: i32) -> StreamId {
        let id = match self.topic_id {
            0 => self.name_hash,
            id => id,
        };
        StreamId {
            topic_high: high(id),
            topic_low: id as u64,
            partition,
        }
    }

    /// Returns a commit for this log.
    pub fn commit(self, origin: Origin, position: Position, bookmark: String) -> Commit {
        Commit {
            position,
            topic_id: Some(self.topic_id),
            cluster: self.cluster,
            generation: origin.generation,
            since_ms: origin.since_ms,
            bookmark,
        }
    }

    /// Returns the time from which the group reads this log, by the commits of all partitions.
    pub fn since_ms<'a>(self, commits: impl Iterator<Item = &'a Commit>) -> Option<i64> {
        let own = commits.filter(|commit| self.has(commit));
        own.map(|commit| commit.since_ms).min()
    }

    /// Returns whether a reader has made a commit for this log.
    pub fn has(self, commit: &Commit) -> bool {
        let is_same_cluster =
            commit.cluster == self.cluster || commit.cluster.min(self.cluster) == 0;
        commit.topic_id == Some(self.topic_id) && is_same_cluster
    }
}

impl Commit {
    /// Reads the metadata of a commit. Any text is valid.
    pub fn parse(position: Position, metadata: &str) -> Self {
        let field = |name| {
            metadata
                .strip_prefix("spanmill ")?
                .split(' ')
                .find_map(|field| field.strip_prefix(name))
        };
        let hexadecimal = |name| u128::from_str_radix(field(name)?, 16).ok();
        let decimal = |name| field(name)?.parse().ok();
        Self {
            position,
            topic_id: hexadecimal("topic_id="),
            cluster: hexadecimal("cluster=").unwrap_or(0) as u64,
            generation: decimal("generation=").unwrap_or(0),
            since_ms: decimal("since_ms=").unwrap_or(0),
            bookmark: field("bookmark=").unwrap_or_default().to_owned(),
        }
    }

    /// Returns its metadata.
    pub fn metadata(&self) -> String {
        let (topic_id, since_ms) = (self.topic_id.unwrap_or(0), self.since_ms);
        let fields = [
            Some(format!(
                "spanmill topic_id={topic_id:032x} since_ms={since_ms}"
            )),
            (self.cluster != 0).then(|| format!("cluster={:016x}", self.cluster)),
            (self.generation != 0).then(|| format!("generation={}", self.generation)),
            (!self.bookmark.is_empty()).then(|| format!("bookmark={}", self.bookmark)),
        ];
        fields.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}

impl Unopened {
    /// Returns the start; `None` if that needs the `progress` of the tenants.
    pub fn start(&self, progress: Option<&Progress>, now_ms: i64) -> Option<Start> {
        let (log, commit) = (self.log, self.commit.as_ref());
        let mut origin = Origin {
            topic: high(log.name_hash),
            former: commit.and_then(|commit| commit.topic_id).map_or(0, high),
            // Otherwise the stream id tells homes whether their offsets still apply.
            generation: if log.topic_id == 0 || self.is_shorter {
                now_ms
            } else {
                0
            },
            since_ms: if self.is_new { 0 } else { self.initial_ms },
        };
        let reason = match (commit, self.since_ms) {
            _ if self.is_shorter => self.start_by_time(&mut origin, progress?, now_ms),
            (Some(commit), _) if log.has(commit) => {
                origin = Origin {
                    former: 0,
                    generation: commit.generation,
                    since_ms: commit.since_ms,
                    ..origin
                };
                StartReason::Commit
            }
            (None, Some(since_ms)) => {
                origin.since_ms = if self.is_new { 0 } else { since_ms };
                StartReason::NewPartition
            }
            _ => self.start_by_time(&mut origin, progress?, now_ms),
        };
        Some(Start { reason, origin })
    }

    fn start_by_time(&self, origin: &mut Origin, progress: &Progress, now_ms: i64) -> StartReason {
        let id = high(self.log.topic_id);
        let topics = [origin.topic, origin.former, id];
        let known = progress
            .times
            .iter()
            .filter(|it| topics.contains(&it.topic) || topics.contains(&it.log));
        let times = known.clone().map(|it| it.time_ms);
        let counted_ms = times.filter(|time_ms| *time_ms < i64::MAX).min();
        // An operator has moved the commit, or this reader takes over from another program. While tenants remember
        // another log, the commit can be a copy: a reader that has begun with this log may not have committed yet.
        let is_deliberate = self.commit.as_ref().is_some_and(|it| it.topic_id.is_none())
            && known.clone().all(|it| it.log == id);
        if is_deliberate && !self.is_shorter {
            return StartReason::Commit;
        }
        let has_commit = self.commit.is_some() || self.is_shorter;
        match counted_ms {
            Some(counted_ms) => origin.since_ms = (counted_ms - MARGIN_MS).max(0),
            // Then the copied commit is the best guess.
            None if has_commit && !self.is_new && !self.is_shorter => origin.since_ms = now_ms,
            None => {}
        }
        match (has_commit, counted_ms) {
            (true, _) => StartReason::OtherLog,
            (false, Some(_)) => StartReason::NoCommit,
            (false, None) if progress.is_partial && !self.is_new => StartReason::Unanswered,
            (false, None) => StartReason::NewTopic,
        }
    }
}

impl Start {
    /// Returns the first position with its bookmark. `found` is the offset of [`Origin::since_ms`], or the end.
    pub fn first(self, commit: Option<&Commit>, found: Option<i64>) -> Option<(Position, &str)> {
        if self.reason == StartReason::Commit {
            return commit.map(|commit| (commit.position, &*commit.bookmark));
        }
        let copied = commit.map_or(i64::MAX, |commit| commit.position.offset);
        // The epoch of another log means nothing here.
        let offset = found?.min(copied);
        Some((Position { epoch: 0, offset }, ""))
    }
}

fn high(id: u128) -> u64 {
    (id >> 64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_of_a_commit_keeps_its_format() {
        let position = Position::default();
        for text in [
            "spanmill topic_id=000000000000000000000000000000ab since_ms=17 bookmark=1:9,a:3:1:5;",
            "spanmill topic_id=00000000000000000000000000000000 since_ms=0 cluster=00000000000000cd generation=9",
        ] {
            let commit = Commit::parse(position, &format!("{text} later=1"));
            assert_eq!(commit.metadata(), text);
        }
        assert_eq!(Commit::parse(position, "other topic_id=ab").topic_id, None);
    }

    #[test]
    fn topics_without_ids_have_different_streams() {
        let stream = |name| Log::new(name, 0, None).stream(0);
        assert_ne!(stream("a"), stream("b"));
    }

    #[test]
    fn a_commit_of_another_program_applies_unless_tenants_have_a_position_in_another_log() {
        let log = Log::new("spans", 7 << 64, None);
        let unopened = Unopened {
            log,
            commit: Some(Commit::parse(Position::default(), "")),
            since_ms: None,
            initial_ms: 0,
            is_new: false,
            is_shorter: false,
        };
        let topic = high(log.name_hash);
        let reason = |logs: &[u64]| {
            let time = |&log| TopicTime {
                topic,
                time_ms: 1,
                log,
            };
            let progress = Progress {
                times: logs.iter().map(time).collect(),
                is_partial: false,
            };
            unopened.start(Some(&progress), 2).unwrap().reason
        };
        assert_eq!(
            [reason(&[]), reason(&[7]), reason(&[8]), reason(&[7, 8])],
            [
                StartReason::Commit,
                StartReason::Commit,
                StartReason::OtherLog,
                StartReason::OtherLog
            ]
        );
    }

    #[test]
    fn a_topic_is_new_only_if_all_generators_say_so() {
        let unopened = Unopened {
            log: Log::new("spans", 7 << 64, None),
            commit: None,
            since_ms: None,
            initial_ms: 0,
            is_new: false,
            is_shorter: false,
        };
        let reasons = [false, true].map(|is_partial| {
            let progress = Progress {
                times: Vec::new(),
                is_partial,
            };
            unopened.start(Some(&progress), 2).unwrap().reason
        });
        assert_eq!(reasons, [StartReason::NewTopic, StartReason::Unanswered]);
    }
}
