//! Discovers topics, and takes the partitions that [`streams::Sharing`] gives to this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode;
use streams::{ALL_BROKERS, COORDINATOR, Claim, Commit, Log, Now, Start, StreamId, Unopened};

use super::Consumer;
use super::brokers::{Address, Brokers, Listing, Topic};
use super::clients::{FetchPlan, MIN_FETCH_BYTES};
use super::errand::Errand;
use super::problem::{Cause, Problem};

/// The time between two listings of the topics.
const LIST_INTERVAL: Duration = Duration::from_secs(10);

/// That time while there is a problem, and the time between two attempts to create a client.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The time between two readings of the files with credentials.
const CREDENTIALS_INTERVAL: Duration = Duration::from_secs(30);

/// The memory limit divided by the largest fetches of all brokers. librdkafka adds about 1 KiB to each batch.
const FETCH_DIVISOR: usize = 256;

#[derive(Default)]
pub(super) struct Discovery {
    pub(super) brokers: Option<Arc<Brokers>>,
    pub(super) topics: BTreeMap<Arc<str>, Topic>,
    connecting: Errand<Arc<Brokers>>,
    listing: Errand<Listing>,
    topic_problems: Vec<Problem>,
    /// Whether topics may exist, but the last listing has none that this node can read.
    is_unusable: bool,
    /// The streams of the first listing. `initial_offset` applies only to them; later ones are read from their start.
    first_streams: Option<BTreeSet<StreamId>>,
    /// One partition of each leader, for questions that only test the connection.
    pub(super) probes: BTreeMap<i32, Address>,
    /// The most leaders so far. An election must not change the size of fetches, which would replace the clients.
    leaders: usize,
}

/// A partition that this node reads.
pub(super) struct Partition {
    pub(super) topic: Arc<str>,
    pub(super) log: Log,
    pub(super) leader: Option<i32>,
    pub(super) stage: Stage,
    /// The time since which it has this stage, roughly, in milliseconds since the Unix epoch.
    pub(super) assigned_ms: i64,
    /// The commit that the group has, once that belongs to this log or sets the start.
    pub(super) committed: Option<Commit>,
}

pub(super) enum Stage {
    AwaitsCommit,
    AwaitsHomes(Unopened),
    AwaitsLeader(Start),
    Open(Start),
}

impl Discovery {
    pub(super) fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.connecting
            .problem
            .iter()
            .chain(&self.listing.problem)
            .chain(&self.topic_problems)
    }

    /// Returns whether a partition was missing in the first listing.
    pub(super) fn is_new(&self, id: StreamId) -> bool {
        let first = self.first_streams.as_ref();
        first.is_some_and(|first| !first.contains(&id))
    }

    fn apply(&mut self, listing: Listing) {
        let mut previous = std::mem::take(&mut self.topics);
        self.topic_problems.clear();
        if listing.is_empty() {
            let message =
                "no topic matches traces.topics; create one, or allow this login to describe it";
            self.topic_problems
                .push(Problem::new(Cause::Topic, message));
        }
        let mut is_complete = true;
        for (name, topic) in &previous {
            let is_same = match listing.get(&**name) {
                Some(Ok(listed)) => listed.log == topic.log,
                Some(Err(code)) => *code != RDKafkaErrorCode::UnknownTopicOrPartition,
                None => false,
            };
            if !is_same {
                tracing::info!(
                    topic = &**name,
                    "a Kafka topic was deleted or replaced, so its partitions are closed"
                );
            }
        }
        for (name, described) in listing {
            match described {
                Ok(topic) => drop(self.topics.insert(name.into(), topic)),
                Err(code) => {
                    self.topic_problems.push(Problem::of_topic(&name, code));
                    let may_exist = code != RDKafkaErrorCode::UnknownTopicOrPartition;
                    is_complete &= !may_exist;
                    if let Some((name, mut topic)) =
                        previous.remove_entry(name.as_str()).filter(|_| may_exist)
                    {
                        // One error fails a whole look-up, so the topic must not share one with others.
                        topic
                            .partitions
                            .iter_mut()
                            .for_each(|(_, leader)| *leader = None);
                        self.topics.insert(name, topic);
                    }
                }
            }
        }
        let led = self.streams().filter_map(|(id, topic, _, leader)| {
            Some((leader?, (Arc::clone(topic), id.partition)))
        });
        self.probes = led.collect();
        self.leaders = self.leaders.max(self.probes.len());
        // A topic that this login may not see yet must not pass for a new one later.
        if self.first_streams.is_none() && is_complete {
            self.first_streams = Some(self.streams().map(|(id, ..)| id).collect());
        }
        self.is_unusable = !is_complete && self.probes.is_empty();
    }

    /// Returns all streams, each with the name and log of its topic and with its leader.
    fn streams(&self) -> impl Iterator<Item = (StreamId, &Arc<str>, Log, Option<i32>)> {
        self.topics.iter().flat_map(|(name, topic)| {
            let partitions = topic.partitions.iter();
            partitions
                .map(move |(number, leader)| (topic.log.stream(*number), name, topic.log, *leader))
        })
    }
}

impl Consumer {
    pub(super) fn update_assignment(&mut self, now: Now) {
        self.update_client(now);
        let listed = self.discovery.listing.take();
        let is_listed = listed.is_some();
        if let Some(listing) = listed {
            self.discovery.apply(listing);
        }
        if self.offsets.loading.problem.is_some() {
            self.sharing.note_failure(COORDINATOR, now);
        } else {
            self.sharing
                .note_answer(COORDINATOR, &mut self.intake.reader, now);
        }
        let has_failed = self.discovery.listing.problem.is_some()
            || self.discovery.brokers.is_none() && self.discovery.connecting.problem.is_some();
        if has_failed || self.discovery.is_unusable {
            self.sharing.note_failure(ALL_BROKERS, now);
            if self.discovery.problems().any(|it| it.cause == Cause::Login) {
                self.sharing.note_refusal();
            }
        } else if is_listed
            || self.sharing.is_failing(ALL_BROKERS) && !self.discovery.topics.is_empty()
        {
            self.sharing
                .note_answer(ALL_BROKERS, &mut self.intake.reader, now);
        }
        let readers = (self.process.readers)(self.sharing.unreachable());
        let has_other_owners = self.sharing.update(readers, now);
        let Some(brokers) = self.discovery.brokers.clone() else {
            return;
        };
        if is_listed {
            self.intake
                .reader
                .set_all_streams(self.discovery.streams().count() as u32);
            self.sharing
                .retain_leaders(|broker| self.discovery.probes.contains_key(&broker));
            self.assign(now);
            self.plan_fetches(&brokers, now);
        } else if has_other_owners {
            self.assign(now);
        }
        let is_healthy =
            !self.progress.has_problems() && self.main.has_plan() && self.repeat.has_plan();
        if self.discovery.listing.is_due(
            if is_healthy {
                LIST_INTERVAL
            } else {
                RETRY_INTERVAL
            },
            now,
        ) {
            self.discovery
                .listing
                .start(&self.tasks, now, move || brokers.list_topics());
        }
    }

    pub(super) fn close_partitions(&mut self, is_gone: impl Fn(&StreamId, &Partition) -> bool) {
        self.empty.remove(&is_gone);
        let gone = self.partitions.extract_if(.., |id, it| is_gone(id, it));
        for (id, partition) in gone {
            // The broker would take a commit for a deleted topic as one for its successor.
            let topic = self.discovery.topics.get(&partition.topic);
            if topic.is_some_and(|topic| topic.log == partition.log) {
                self.offsets
                    .queue_commit(id, &partition, &self.intake.reader, false);
            }
            self.empty.stop(id);
            self.main.remove(id);
            self.repeat.remove(id);
            self.intake.reader.close(id);
        }
    }

    fn update_client(&mut self, now: Now) {
        let Discovery {
            brokers,
            connecting,
            ..
        } = &mut self.discovery;
        *brokers = connecting.take().or(brokers.take());
        if connecting.is_due(
            if brokers.is_some() {
                CREDENTIALS_INTERVAL
            } else {
                RETRY_INTERVAL
            },
            now,
        ) {
            let (current, tasks, process) = (brokers.clone(), self.tasks.clone(), &self.process);
            let (settings, clock, runtime) = (
                process.config.clone(),
                process.clock.clone(),
                process.runtime.clone(),
            );
            connecting.start(&self.tasks, now, move || match current {
                // Plans compare this pointer, so a new one would replace the fetching clients, too.
                Some(current) if !current.has_new_credentials() => Ok(current),
                _ => Brokers::connect(settings, clock, runtime, &tasks),
            });
        }
    }

    fn assign(&mut self, now: Now) {
        let (mut own, mut moves) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for (id, topic, log, leader) in self.discovery.streams() {
            let known = self.partitions.get(&id).or(self.empty.sleeping.get(&id));
            let claim = match known.filter(|it| it.log == log).map(|it| &it.stage) {
                None => Claim::None,
                Some(Stage::AwaitsCommit) => Claim::Assigned,
                Some(_) => Claim::Loaded,
            };
            let owner = self.sharing.owner(topic, id.partition, leader, claim);
            let (had_it, has_it) = (claim != Claim::None, owner == Some(&self.process.node));
            if has_it {
                own.insert(id, (Arc::clone(topic), log, leader));
            }
            let is_cut_off = leader
                .into_iter()
                .chain([ALL_BROKERS])
                .any(|it| self.sharing.is_failing(it));
            let reason = match (had_it, has_it) {
                (false, true) => {
                    "this node comes first for them among the readers that reach their leader"
                }
                (true, false) if is_cut_off => {
                    "this node cannot reach their leader, and another one can"
                }
                (true, false) if self.sharing.is_failing(COORDINATOR) => {
                    "this node cannot load the commits of the group"
                }
                (true, false) => "another reader comes first for them now",
                _ => continue,
            };
            let key = (has_it, Arc::clone(topic), reason);
            moves.entry(key).or_default().push(id.partition);
        }
        for ((is_taken, topic, reason), partitions) in moves {
            let (topic, count) = (&*topic, partitions.len());
            match is_taken {
                true => tracing::info!(topic, count, reason, "taking partitions of Kafka"),
                false => tracing::info!(topic, count, reason, "giving up partitions of Kafka"),
            }
            tracing::debug!(
                topic,
                ?partitions,
                is_taken,
                "partitions of Kafka change their reader"
            );
        }
        self.close_partitions(|id, it| own.get(id).is_none_or(|(_, log, _)| *log != it.log));
        for (id, (topic, log, leader)) in own {
            if let Some(sleeping) = self.empty.sleeping.get(&id) {
                if sleeping.leader == leader {
                    continue;
                }
                self.wake(id, now);
            }
            let partition = self.partitions.entry(id).or_insert_with(|| Partition {
                topic,
                log,
                leader,
                stage: Stage::AwaitsCommit,
                assigned_ms: now.unix_ms,
                committed: None,
            });
            partition.leader = leader;
        }
    }

    fn plan_fetches(&mut self, brokers: &Arc<Brokers>, now: Now) {
        let affordable =
            self.process.memory_limit.bytes() / FETCH_DIVISOR / self.discovery.leaders.max(1);
        let plan = FetchPlan {
            brokers: Arc::clone(brokers),
            topics: self
                .discovery
                .topics
                .iter()
                .map(|(name, topic)| (Arc::clone(name), topic.log))
                .collect(),
            fetch_bytes: affordable
                .min(self.process.config.max_fetch_size.as_usize())
                .max(MIN_FETCH_BYTES),
        };
        self.set_watch_plan(&plan, now);
        self.main.set_plan(plan.clone());
        self.repeat.set_plan(plan);
    }
}
