//! Polls the ends of partitions, which also tests the connections to their leaders, and commits safe positions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::Offset;
use streams::{Commit, Now, Position, Reader, Start, StartReason, StreamId};

use super::Consumer;
use super::assignment::{Partition, Stage};
use super::brokers::{Address, Brokers};
use super::errand::Errand;
use super::problem::Problem;
use super::track::End;

/// The time between two questions to a leader. The time of an idle partition advances in these steps.
const END_INTERVAL: Duration = Duration::from_millis(500);

/// That time for a leader of none of this node's partitions.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// That time for sleeping partitions. Nothing else would show that the fetch which watches them has failed.
const SLEEPING_INTERVAL: Duration = Duration::from_secs(60);

/// The time beyond `max_fetch_wait` after which a fetch without an answer has failed.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which unchanged commits are repeated, because brokers let them expire.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

type Commits = BTreeMap<Address, Commit>;

#[derive(Default)]
pub(super) struct Offsets {
    /// The call for the commits of new partitions, whose ids it returns with them.
    pub(super) loading: Errand<(Vec<StreamId>, Commits)>,
    /// The new topics whose earlier records a warning has named.
    pub(super) cut_topics: BTreeSet<Arc<str>>,
    leaders: BTreeMap<i32, Leader>,
    committing: Errand<Commits>,
    queued: Commits,
    renewed: Duration,
}

/// Each leader has a call of its own, so that a dead one delays only its partitions.
#[derive(Default)]
struct Leader {
    /// The call, which returns the time of its question.
    asking: Errand<(i64, Vec<Bounds>)>,
    /// That time of the last answer, in milliseconds since the Unix epoch.
    answered_ms: Option<i64>,
    /// The time of the last question that included its sleeping partitions.
    asked_for_sleeping: Duration,
}

/// The answer of a leader for one partition.
struct Bounds {
    question: Question,
    end: End,
    /// The offset of the time that was looked up.
    found: Option<i64>,
}

struct Question {
    address: Address,
    /// The partition, with its start and whether it is open; `None` for a probe.
    of: Option<(StreamId, Start, bool)>,
    /// A position that the partition had before the question.
    had: Position,
    time: Option<Offset>,
}

impl Offsets {
    pub(super) fn problems(&self) -> impl Iterator<Item = &Problem> {
        let leaders = self.leaders.values().flat_map(|it| &it.asking.problem);
        leaders
            .chain(&self.loading.problem)
            .chain(&self.committing.problem)
    }

    pub(super) fn answered_ms(&self, leader: i32) -> Option<i64> {
        self.leaders.get(&leader)?.answered_ms
    }

    pub(super) fn queue_commit(
        &mut self,
        id: StreamId,
        partition: &Partition,
        reader: &Reader,
        is_renewal: bool,
    ) {
        let Stage::Open(start) = partition.stage else {
            return;
        };
        // A sleeping partition has no stream.
        let safe = reader.status(id).map(|it| it.commit).unwrap_or_default();
        let commit = partition
            .log
            .commit(start.origin, safe, reader.bookmark(id));
        if is_renewal || partition.committed.as_ref() != Some(&commit) {
            self.queued
                .insert((Arc::clone(&partition.topic), id.partition), commit);
        }
    }
}

impl Consumer {
    pub(super) fn update_offsets(&mut self, now: Now) {
        let Some(brokers) = self.discovery.brokers.clone() else {
            return;
        };
        self.take_answers(now);
        self.update_starts(&brokers, now);
        self.ask_leaders(&brokers, now);
        if self.offsets.committing.is_due(COMMIT_INTERVAL, now) {
            let has_failed = self.offsets.committing.problem.is_some();
            let is_renewal = has_failed || now.elapsed >= self.offsets.renewed + RENEWAL_INTERVAL;
            if is_renewal {
                self.offsets.renewed = now.elapsed;
            }
            let sleeping = self.empty.sleeping.iter().take_while(|_| is_renewal);
            for (id, partition) in self.partitions.iter().chain(sleeping) {
                self.offsets
                    .queue_commit(*id, partition, &self.intake.reader, is_renewal);
            }
            // Without partitions, no further commit would clear the problem.
            self.offsets
                .committing
                .problem
                .take_if(|_| self.partitions.is_empty() && self.empty.sleeping.is_empty());
        }
        self.flush_commits(now);
    }

    /// Sends the queued commits. Returns whether none is left or in flight.
    pub(super) fn flush_commits(&mut self, now: Now) -> bool {
        let Offsets {
            committing, queued, ..
        } = &mut self.offsets;
        for ((topic, number), commit) in committing.take().unwrap_or_default() {
            let listed = self.discovery.topics.get(&topic);
            if let Some(log) = listed.map(|it| it.log).filter(|log| log.has(&commit))
                && let Some(partition) = self.partitions.get_mut(&log.stream(number))
                && matches!(partition.stage, Stage::Open(_))
            {
                partition.committed = Some(commit);
            }
        }
        if committing.is_due(Duration::ZERO, now)
            && !queued.is_empty()
            && let Some(brokers) = self.discovery.brokers.clone()
        {
            let commits = std::mem::take(queued);
            committing.start(&self.tasks, now, move || {
                brokers.commit(&commits).map(|()| commits)
            });
        }
        committing.is_due(Duration::ZERO, now)
    }

    fn take_answers(&mut self, now: Now) {
        let mut answers = Vec::new();
        for (broker, leader) in &mut self.offsets.leaders {
            if let Some((as_of_ms, bounds)) = leader.asking.take() {
                leader.answered_ms = Some(as_of_ms);
                self.sharing
                    .note_answer(*broker, &mut self.intake.reader, now);
                let timeout = FETCH_TIMEOUT + self.process.config.max_fetch_wait;
                let led = self
                    .partitions
                    .iter()
                    .filter(|(_, it)| it.leader == Some(*broker));
                let tracks = led.filter_map(|(id, _)| self.main.track(*id));
                let are_stuck = tracks.map(|it| {
                    it.starved_since
                        .is_some_and(|since| now.elapsed >= since + timeout)
                });
                self.sharing.note_fetches(*broker, are_stuck.max(), now);
                answers.extend(bounds);
            } else if leader.asking.problem.is_some() {
                self.sharing.note_failure(*broker, now);
            }
        }
        for bounds in answers {
            self.apply_bounds(&bounds, now);
        }
        for (id, partition) in &self.partitions {
            if partition
                .leader
                .is_none_or(|it| self.sharing.is_failing(it))
            {
                let end = self.main.track(*id).and_then(|track| track.end);
                let since_ms = end.map_or(partition.assigned_ms, |end| end.as_of_ms);
                self.intake.reader.lose_contact(*id, since_ms);
            }
        }
    }

    fn ask_leaders(&mut self, brokers: &Arc<Brokers>, now: Now) {
        let probes = &self.discovery.probes;
        self.offsets.leaders.retain(|it, _| probes.contains_key(it));
        // Each partition adds a millisecond, so that thousands of idle ones take little CPU.
        let interval =
            END_INTERVAL + Duration::from_millis(self.partitions.len().min(2_000) as u64);
        for (broker, address) in probes.clone() {
            let leader = self.offsets.leaders.entry(broker).or_default();
            if !leader.asking.is_due(interval, now) {
                continue;
            }
            let is_led = |partition: &Partition| partition.leader == Some(broker);
            let is_needed =
                self.partitions.values().any(is_led) || self.empty.sleeping.values().any(is_led);
            if !is_needed && !leader.asking.is_due(PROBE_INTERVAL, now) {
                continue;
            }
            let mut questions = self.questions(broker, now);
            if questions.is_empty() {
                questions.push(Question {
                    address,
                    of: None,
                    had: Position::default(),
                    time: None,
                });
            }
            let brokers = Arc::clone(brokers);
            let leader = self.offsets.leaders.entry(broker).or_default();
            leader.asking.start(&self.tasks, now, move || {
                Ok((now.unix_ms, ask(&brokers, broker, questions, now.unix_ms)?))
            });
        }
    }

    /// Returns the next questions about the partitions of a leader.
    fn questions(&mut self, broker: i32, now: Now) -> Vec<Question> {
        let leader = self.offsets.leaders.entry(broker).or_default();
        let has_sleeping = now.elapsed >= leader.asked_for_sleeping + SLEEPING_INTERVAL;
        if has_sleeping {
            leader.asked_for_sleeping = now.elapsed;
        }
        let sleeping = self.empty.sleeping.iter().take_while(|_| has_sleeping);
        let all = self.partitions.iter().chain(sleeping);
        all.filter(|(_, it)| it.leader == Some(broker))
            .filter_map(|(id, it)| self.question(*id, it, now))
            .collect()
    }

    fn question(&self, id: StreamId, partition: &Partition, now: Now) -> Option<Question> {
        let (start, is_open, had, time_ms) = match partition.stage {
            Stage::AwaitsCommit | Stage::AwaitsHomes(_) => return None,
            Stage::AwaitsLeader(start) if start.reason == StartReason::Commit => {
                (start, false, partition.committed.as_ref()?.position, None)
            }
            Stage::AwaitsLeader(start) => (
                start,
                false,
                Position::default(),
                Some(start.origin.since_ms),
            ),
            Stage::Open(start) if self.empty.sleeping.contains_key(&id) => {
                (start, true, Position::default(), None)
            }
            Stage::Open(start) => {
                let track = self.main.track(id)?;
                let oldest_ms = track.is_too_old.then(|| self.intake.oldest_ms(now));
                (start, true, self.intake.reader.position(id)?, oldest_ms)
            }
        };
        Some(Question {
            address: (Arc::clone(&partition.topic), id.partition),
            of: Some((id, start, is_open)),
            had,
            time: time_ms.map(|time_ms| match time_ms {
                ..=0 => Offset::Beginning,
                _ => Offset::Offset(time_ms),
            }),
        })
    }

    fn apply_bounds(&mut self, bounds: &Bounds, now: Now) {
        let (end, found) = (bounds.end, bounds.found);
        let Some((id, start, was_open)) = bounds.question.of else {
            return;
        };
        if end.position.offset > 0 && self.empty.sleeping.contains_key(&id) {
            self.wake(id, now);
        }
        // The partition may have been closed and assigned again since the question. `found` has another meaning in each
        // stage.
        let is_current = self.partitions.get(&id).is_some_and(|it| match it.stage {
            Stage::AwaitsLeader(current) => !was_open && current == start,
            Stage::Open(current) => was_open && current == start,
            Stage::AwaitsCommit | Stage::AwaitsHomes(_) => false,
        });
        if !is_current || self.restart_if_shorter(id, bounds.question.had, end, now) {
            return;
        }
        if !was_open {
            self.open(id, start, found);
        } else if let Some(offset) = found {
            self.main.skip_to(id, offset, &self.intake);
        }
        self.intake.reader.regain_contact(id, now);
        self.main.set_end(id, end);
        if end.position.offset == 0
            && self
                .intake
                .reader
                .position(id)
                .is_some_and(|it| it.offset == 0)
        {
            self.note_empty(id, now);
        }
    }
}

fn ask(
    brokers: &Brokers,
    leader: i32,
    questions: Vec<Question>,
    as_of_ms: i64,
) -> Result<Vec<Bounds>, Problem> {
    // The ends come first: if a time is not found afterwards, all records before them are older.
    let ends: Vec<_> = questions
        .iter()
        .map(|question| (question.address.clone(), Offset::End))
        .collect();
    let ends = brokers.look_up(leader, &ends)?;
    let times: Vec<_> = questions
        .iter()
        .filter_map(|question| Some((question.address.clone(), question.time?)))
        .collect();
    let mut times = brokers.look_up(leader, &times)?.into_iter();
    let answers = questions
        .into_iter()
        .zip(ends)
        .filter_map(|(question, end)| {
            // This precedes `end?`. Otherwise a missing end would give its time to the next partition.
            let found = question.time.and_then(|_| times.next());
            let end = End {
                position: end?,
                as_of_ms,
            };
            let found = found.map(|found| found.unwrap_or(end.position).offset);
            Some(Bounds {
                question,
                end,
                found,
            })
        });
    Ok(answers.collect())
}

#[cfg(test)]
mod tests {
    use distributor::{Distributor, DistributorConfig, DistributorMetrics, Limits};
    use model::{Clock, Push, PushError, PushOutcome, PushSpans, TenantId};
    use overrides::{Overrides, TenantConfig};
    use server::MemoryBudget;
    use streams::{Generators, Log, Origin};

    use super::*;
    use crate::consumer::Dependencies;
    use crate::{KafkaConfig, KafkaMetrics};

    #[derive(Clone)]
    struct NoGenerators;

    impl PushSpans for NoGenerators {
        async fn push(&self, _: Push) -> Result<PushOutcome, PushError> {
            Ok(PushOutcome::default())
        }
    }

    impl Generators for NoGenerators {
        fn all(&self) -> Vec<Arc<str>> {
            Vec::new()
        }

        fn first_of(&self, _: &TenantId) -> Option<Arc<str>> {
            None
        }
    }

    /// Returns a consumer without any client, so no fetch watches its empty partitions.
    fn unconnected_consumer() -> Consumer {
        let mut registry = telemetry::new_metrics_registry();
        let limits = Limits::new(
            Overrides::fixed(TenantConfig::default()),
            MemoryBudget::unlimited(),
            &DistributorConfig::default(),
        );
        let metrics = DistributorMetrics::register(&mut registry);
        Consumer::new(Dependencies {
            config: KafkaConfig::default(),
            multitenancy_enabled: false,
            memory_limit: (1_usize << 30).into(),
            node: "node".into(),
            readers: Box::new(|_| Vec::new()),
            generators: Box::new(NoGenerators),
            call: Box::new(|_, _| Box::pin(std::future::pending())),
            state_of: Arc::new(|_| api::accounts::TenantState::Active),
            distributor: Distributor::new(NoGenerators, metrics, limits),
            clock: Clock::manual(0),
            started_ms: 0,
            metrics: KafkaMetrics::register(&mut registry),
            status: Default::default(),
            runtime: tokio::runtime::Handle::current(),
        })
    }

    #[tokio::test]
    async fn a_first_record_that_the_waiting_fetch_misses_is_found_within_a_minute() {
        let (mut consumer, log) = (unconnected_consumer(), Log::new("spans", 1, None));
        for number in 0..2 {
            let partition = Partition {
                topic: "spans".into(),
                log,
                leader: Some(1),
                stage: Stage::Open(Start {
                    reason: StartReason::NewTopic,
                    origin: Origin::default(),
                }),
                assigned_ms: 0,
                committed: None,
            };
            consumer
                .empty
                .sleeping
                .insert(log.stream(number), partition);
        }
        let mut asked = [Vec::new(), Vec::new()];
        for second in 0..=122 {
            let now = Now {
                elapsed: Duration::from_secs(second),
                unix_ms: second as i64 * 1_000,
            };
            for question in consumer.questions(1, now) {
                let number = question.address.1 as usize;
                asked[number].push(second);
                // Partition 1 gets its first record after the first check.
                let offset = i64::from(number == 1 && second > 60);
                let end = End {
                    position: Position { epoch: 0, offset },
                    as_of_ms: now.unix_ms,
                };
                let found = None;
                consumer.apply_bounds(
                    &Bounds {
                        question,
                        end,
                        found,
                    },
                    now,
                );
            }
        }
        assert_eq!(asked, [vec![60, 120], vec![60, 120, 121, 122]]);
        assert!(consumer.empty.sleeping.keys().eq([&log.stream(0)]));
        let track = consumer.main.track(log.stream(1)).unwrap();
        assert_eq!((track.next.offset, track.is_behind()), (0, true));
    }
}
