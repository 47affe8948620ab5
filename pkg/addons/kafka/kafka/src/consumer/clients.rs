//! The properties and callbacks of the clients that fetch records.
//!
//! Source: <https://github.com/confluentinc/librdkafka/blob/master/CONFIGURATION.md>.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use kafka_ffi::Fetcher;
use rdkafka::client::OAuthToken;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, ClientContext};
use streams::Log;

use super::brokers::Brokers;
use super::problem::Problem;

/// The smallest usual fetch, in bytes. A response has at most one batch that is larger than requested.
pub(super) const MIN_FETCH_BYTES: usize = 16 << 10;

/// The largest useful queue of a client, in bytes.
const MAX_QUEUE_BYTES: usize = 4 << 20;

/// The inputs of a fetching client. It is replaced when they change.
#[derive(Clone)]
pub(super) struct FetchPlan {
    pub(super) brokers: Arc<Brokers>,
    /// The logs of the topics, by name.
    pub(super) topics: BTreeMap<Arc<str>, Log>,
    /// The largest fetch from one broker, before decompression.
    pub(super) fetch_bytes: usize,
}

pub(super) struct FetchContext {
    pub(super) plan: FetchPlan,
    /// The size of a fetch from one partition.
    pub(super) partition_bytes: usize,
    has_other_topic: AtomicBool,
}

impl PartialEq for FetchPlan {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.brokers, &other.brokers)
            && self.topics == other.topics
            && self.fetch_bytes == other.fetch_bytes
    }
}

impl FetchPlan {
    /// Creates a client that stops fetching while its queue has `queue_bytes`.
    pub(super) fn connect(
        &self,
        partition_bytes: usize,
        queue_bytes: usize,
    ) -> Result<Fetcher<FetchContext>, Problem> {
        let (settings, mut config) = (&self.brokers.settings, self.brokers.client_config());
        let queue_kib = (queue_bytes.min(MAX_QUEUE_BYTES) >> 10).max(1);
        let numbers = [
            ("fetch.max.bytes", self.fetch_bytes),
            // librdkafka demands that this limit for producers is not larger.
            ("message.max.bytes", self.fetch_bytes),
            (
                "max.partition.fetch.bytes",
                partition_bytes.min(settings.max_partition_fetch_size.as_usize()),
            ),
            (
                "fetch.min.bytes",
                settings.min_fetch_size.as_usize().min(partition_bytes),
            ),
            (
                "fetch.wait.max.ms",
                settings.max_fetch_wait.as_millis() as usize,
            ),
            ("queued.max.messages.kbytes", queue_kib),
            // The size above lacks the overhead of each message.
            ("queued.min.messages", queue_kib),
            ("fetch.queue.backoff.ms", 5),
        ];
        for (key, number) in numbers {
            config.set(key, number.to_string());
        }
        config
            .set("isolation.level", "read_committed")
            .set("enable.partition.eof", "true");
        // After a truncation, this continues where the logs diverge.
        config.set("auto.offset.reset", "earliest");
        // Only a debug line reveals a topic that was created again. `FetchContext::log` watches for it.
        config
            .set("debug", "metadata")
            .set_log_level(RDKafkaLogLevel::Debug);
        self.create(config, partition_bytes)
    }

    /// Creates a client whose fetches return with the first record of any partition, or after `wait`.
    pub(super) fn watch(&self, wait: Duration) -> Result<Fetcher<FetchContext>, Problem> {
        let mut config = self.brokers.client_config();
        for key in [
            "fetch.max.bytes",
            "message.max.bytes",
            "max.partition.fetch.bytes",
        ] {
            config.set(key, MIN_FETCH_BYTES.to_string());
        }
        config
            .set("fetch.wait.max.ms", wait.as_millis().to_string())
            .set("queued.min.messages", "1")
            // The records of an open transaction must hold back the time of their partition.
            .set("isolation.level", "read_uncommitted")
            .set("auto.offset.reset", "earliest")
            .set("topic.metadata.refresh.interval.ms", "60000");
        self.create(config, MIN_FETCH_BYTES)
    }

    fn create(
        &self,
        config: ClientConfig,
        partition_bytes: usize,
    ) -> Result<Fetcher<FetchContext>, Problem> {
        let context = FetchContext {
            plan: self.clone(),
            partition_bytes,
            has_other_topic: AtomicBool::new(false),
        };
        Fetcher::new(config, context).map_err(Problem::of_settings)
    }
}

impl FetchContext {
    /// Returns whether records may come from a topic that has a planned name but another id.
    pub(super) fn has_other_topic(&self) -> bool {
        self.has_other_topic.load(Ordering::Relaxed)
    }
}

impl ClientContext for FetchContext {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn log(&self, _: RDKafkaLogLevel, _: &str, line: &str) {
        tracing::trace!(line, "librdkafka");
        // librdkafka continues at the old offset in a topic that was created again, and messages have no topic id.
        // This line is the only sign, and it precedes the first fetch. An integration test depends on its text.
        if let Some((before, after)) = line.split_once(" changed id from ")
            && let Some(planned) = before
                .rsplit(' ')
                .next()
                .and_then(|topic| self.plan.topics.get(topic))
            && !after.ends_with(&STANDARD_NO_PAD.encode(planned.topic_id().to_be_bytes()))
        {
            self.has_other_topic.store(true, Ordering::Relaxed);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.plan.brokers.context().error(error, reason);
    }

    fn generate_oauth_token(&self, _: Option<&str>) -> Result<OAuthToken, Box<dyn Error>> {
        // The consumer's thread must not wait for the issuer.
        self.plan.brokers.context().last_token()
    }
}

impl ConsumerContext for FetchContext {}
