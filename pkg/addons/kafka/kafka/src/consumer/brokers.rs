//! The blocking calls to brokers: topics, offsets and commits. Their client fetches nothing, so no call waits behind a
//! fetch.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lifecycle::TaskGroup;
use model::Clock;
use parking_lot::Mutex;
use rdkafka::client::OAuthToken;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{ClientConfig, ClientContext, Offset, TopicPartitionList};
use settings::Secret;
use streams::{Commit, Log, Position};
use tokio::runtime::Handle;

use super::problem::{Cause, Problem};
use crate::KafkaConfig;
use crate::login::{Login, LoginError};

/// The timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How long an error of a connection explains failed calls. librdkafka repeats an error every 30 s.
const ERROR_LIFETIME: Duration = Duration::from_secs(45);

/// The partitions in one look-up of offsets. The work of librdkafka grows with their square.
const LOOKUP_SIZE: usize = 100;

/// The name of a topic and the number of a partition.
pub(super) type Address = (Arc<str>, i32);

/// The selected topics by name.
pub(super) type Listing = BTreeMap<String, Result<Topic, RDKafkaErrorCode>>;

pub(super) struct Brokers {
    pub(super) settings: KafkaConfig,
    properties: Vec<(&'static str, Secret)>,
    client: BaseConsumer<CallContext>,
}

pub(super) struct CallContext {
    login: Login,
    runtime: Handle,
    token: Mutex<Option<OAuthToken>>,
    last_error: Mutex<Option<(Instant, Problem)>>,
}

pub(super) struct Topic {
    pub(super) log: Log,
    /// The number of each partition, with the id of its leader.
    pub(super) partitions: Vec<(i32, Option<i32>)>,
}

/// Returns a position. Its epoch is the leader epoch plus 1, because Kafka's 0 is a real epoch and -1 is none.
pub(super) fn position(leader_epoch: i32, offset: i64) -> Position {
    Position {
        epoch: leader_epoch.saturating_add(1).max(0),
        offset,
    }
}

impl Brokers {
    /// Creates the client, with a thread for its callbacks.
    pub(super) fn connect(
        settings: KafkaConfig,
        clock: Clock,
        runtime: Handle,
        tasks: &TaskGroup,
    ) -> Result<Arc<Self>, Problem> {
        let unusable = |error: LoginError| {
            Problem::new(Cause::Login, &telemetry::error_chain(&error).to_string())
        };
        let login = {
            let _entered = runtime.enter();
            Login::new(&settings, clock).map_err(unusable)?
        };
        let properties = login.properties().map_err(unusable)?;
        let context = CallContext {
            login,
            runtime,
            token: Mutex::default(),
            last_error: Mutex::default(),
        };
        let client = client_config(&properties)
            .set("group.id", &settings.group_id)
            // A commit waits this long for a coordinator.
            .set("session.timeout.ms", "6000")
            // The end of a partition must include open transactions, which hold back its time.
            .set("isolation.level", "read_uncommitted")
            .create_with_context(context)
            .map_err(Problem::of_settings)?;
        let brokers = Arc::new(Self {
            settings,
            properties,
            client,
        });
        let polled = Arc::clone(&brokers);
        // This thread also drops the client, which can block.
        tasks.spawn_thread("kafka-events", move || {
            while Arc::strong_count(&polled) > 1 {
                polled.client.poll(Duration::from_secs(3));
                kafka_ffi::release_free_memory();
            }
        });
        Ok(brokers)
    }

    /// Returns the properties that all clients share.
    pub(super) fn client_config(&self) -> ClientConfig {
        client_config(&self.properties)
    }

    pub(super) fn context(&self) -> &CallContext {
        self.client.context()
    }

    /// Returns whether a file has a new password or certificate.
    pub(super) fn has_new_credentials(&self) -> bool {
        self.context()
            .login
            .properties()
            .is_ok_and(|current| current != self.properties)
    }

    pub(super) fn list_topics(&self) -> Result<Listing, Problem> {
        let selection = self
            .settings
            .traces
            .selection()
            .map_err(|error| Problem::new(Cause::Topic, &error.to_string()))?;
        let mut names = selection.names().to_vec();
        if selection.has_patterns() {
            let all = self
                .client
                .fetch_metadata(None, TIMEOUT)
                .map_err(|error| self.unanswered(&error))?;
            let all = all.topics().iter().map(|topic| topic.name());
            names.extend(
                all.filter(|name| selection.contains(name))
                    .map(str::to_owned),
            );
            names.sort();
            names.dedup();
        }
        let topics = kafka_ffi::describe_topics(self.client.client(), &names, TIMEOUT)
            .map_err(|code| self.unanswered(&code))?;
        let cluster_id = kafka_ffi::cluster_id(self.client.client());
        let listed = names.into_iter().zip(topics).map(|(name, topic)| {
            let topic = topic.map(|topic| Topic {
                log: Log::new(&name, topic.id, cluster_id.as_deref()),
                partitions: topic.partitions,
            });
            (name, topic)
        });
        Ok(listed.collect())
    }

    /// Looks up starts, ends or times at one leader. A time after the last record has no result.
    pub(super) fn look_up(
        &self,
        leader: i32,
        wanted: &[(Address, Offset)],
    ) -> Result<Vec<Option<Position>>, Problem> {
        let mut found = Vec::new();
        let looked_up = wanted.chunks(LOOKUP_SIZE).try_for_each(|chunk| {
            let mut list = TopicPartitionList::with_capacity(chunk.len());
            for ((topic, partition), target) in chunk {
                list.add_partition(topic, *partition).set_offset(*target)?;
            }
            let answers = entries(&self.client.offsets_for_times(list, TIMEOUT)?)?;
            for (address, target) in chunk {
                // librdkafka leaves the question in an entry that the response lacks.
                let answer = answers.get(address).map(|(position, _)| *position);
                found.push(answer.filter(|position| Offset::Offset(position.offset) != *target));
            }
            KafkaResult::Ok(())
        });
        looked_up.map(|()| found).map_err(|error| {
            let message = format!("broker {leader} does not answer for its partitions: {error}");
            self.context()
                .recent_error()
                .unwrap_or_else(|| Problem::new(Cause::Partition, &message))
        })
    }

    pub(super) fn committed(
        &self,
        partitions: &[Address],
    ) -> Result<BTreeMap<Address, Commit>, Problem> {
        let mut list = TopicPartitionList::with_capacity(partitions.len());
        for (topic, partition) in partitions {
            list.add_partition(topic, *partition);
        }
        let found = self
            .client
            .committed_offsets(list, TIMEOUT)
            .and_then(|list| entries(&list));
        let found = found
            .map_err(|error| Problem::of_group(&self.settings.group_id, &error))?
            .into_iter();
        Ok(found
            .map(|(address, (position, text))| (address, Commit::parse(position, &text)))
            .collect())
    }

    pub(super) fn commit(&self, commits: &BTreeMap<Address, Commit>) -> Result<(), Problem> {
        let sent = self.send_commits(commits).or_else(|error| {
            use rdkafka::error::RDKafkaErrorCode::{
                InvalidCommitOffsetSize, OffsetMetadataTooLarge,
            };
            if !matches!(
                error.rdkafka_error_code(),
                Some(InvalidCommitOffsetSize | OffsetMetadataTooLarge)
            ) {
                return Err(error);
            }
            // Bookmarks only save time, so their size must not stop the commits.
            let mut plain = commits.clone();
            plain
                .values_mut()
                .for_each(|commit| commit.bookmark.clear());
            self.send_commits(&plain)
        });
        sent.map_err(|error| Problem::of_group(&self.settings.group_id, &error))
    }

    fn send_commits(&self, commits: &BTreeMap<Address, Commit>) -> KafkaResult<()> {
        let mut list = TopicPartitionList::with_capacity(commits.len());
        for ((topic, partition), commit) in commits {
            let mut entry = list.add_partition(topic, *partition);
            entry.set_offset(Offset::Offset(commit.position.offset))?;
            entry.set_metadata(commit.metadata());
            kafka_ffi::set_last_leader_epoch(&mut list, commit.position.epoch - 1);
        }
        self.client.commit(&list, CommitMode::Sync)
    }

    fn unanswered(&self, error: &dyn Error) -> Problem {
        let brokers = self.settings.brokers.join(",");
        let message = format!(
            "no broker answers at {brokers}: {error}; check brokers, and whether they require tls or auth.sasl"
        );
        self.context()
            .recent_error()
            .unwrap_or_else(|| Problem::new(Cause::Connection, &message))
    }
}

impl CallContext {
    pub(super) fn last_token(&self) -> Result<OAuthToken, Box<dyn Error>> {
        let last = self.token.lock();
        let last = last.as_ref().ok_or("there is no token yet")?;
        Ok(OAuthToken {
            token: last.token.clone(),
            principal_name: last.principal_name.clone(),
            lifetime_ms: last.lifetime_ms,
        })
    }

    fn recent_error(&self) -> Option<Problem> {
        let (at, problem) = self.last_error.lock().clone()?;
        (at.elapsed() < ERROR_LIFETIME).then_some(problem)
    }
}

impl ClientContext for CallContext {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, _: RDKafkaLogLevel, _: &str, line: &str) {
        tracing::debug!(line, "librdkafka");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        // A broker closes the connection after a failed login, which must not hide the cause.
        let is_best = |new: &Problem| self.recent_error().is_none_or(|old| new.cause <= old.cause);
        if let Some(problem) = Problem::of_client(&error, reason).filter(is_best) {
            *self.last_error.lock() = Some((Instant::now(), problem));
        }
    }

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        let token = self.login.oauth_token(&self.runtime)?;
        *self.token.lock() = Some(token);
        self.last_token()
    }
}

impl ConsumerContext for CallContext {}

fn client_config(properties: &[(&'static str, Secret)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    let shared = [
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
        ("enable.metrics.push", "false"),
        // A frozen or restarted broker must be noticed well within the minute for which tenants wait.
        ("socket.timeout.ms", "15000"),
        ("topic.metadata.refresh.interval.ms", "15000"),
        ("reconnect.backoff.max.ms", "2000"),
    ];
    for (key, value) in shared
        .into_iter()
        .chain(properties.iter().map(|(key, value)| (*key, value.expose())))
    {
        config.set(key, value);
    }
    config
}

/// Returns the entries that have an offset, with their metadata.
fn entries(list: &TopicPartitionList) -> KafkaResult<BTreeMap<Address, (Position, String)>> {
    let mut found = BTreeMap::new();
    for (index, entry) in list.elements().iter().enumerate() {
        entry.error()?;
        if let Offset::Offset(offset) = entry.offset() {
            let position = position(kafka_ffi::leader_epoch(list, index), offset);
            found.insert(
                (entry.topic().into(), entry.partition()),
                (position, entry.metadata().to_owned()),
            );
        }
    }
    Ok(found)
}
