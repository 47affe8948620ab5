//! The settings of the Kafka receiver, which the crate `spanmill-kafka` implements.
//!
//! The keys are those of the OpenTelemetry Collector's `kafkareceiver`, plus `tenant`, `max_backlog`
//! and `max_record_bytes`.

use std::time::Duration;

use model::TenantId;
use regex::RegexSet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use settings::{ByteSize, Problem};

mod login;

pub use self::login::{KafkaAuthConfig, KafkaSaslConfig, KafkaTlsConfig, SaslMechanism};

/// The upper limit of sizes of records and fetches.
const MAX_SIZE: ByteSize = ByteSize::mib(64);

/// The Kafka receiver. Only distributors read from Kafka.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KafkaConfig {
    /// Brokers to connect to first, as `host:port`. Default: `localhost:9092`.
    #[serde(deserialize_with = "settings::comma_separated::deserialize")]
    #[schemars(with = "settings::comma_separated::Texts")]
    pub brokers: Vec<String>,
    /// Topics and the format of their records.
    pub traces: KafkaTracesConfig,
    /// The source of a record's tenant, with `multitenancy_enabled`.
    pub tenant: KafkaTenantConfig,
    /// Consumer group that stores the offsets. No other program or spanmill cluster may use it.
    /// Default: spanmill.
    pub group_id: String,
    /// Start of reading while the group has no offset. Default: latest.
    pub initial_offset: InitialOffset,
    /// Age above which records are skipped, from 1s to 24h. Prometheus rejects samples that are an
    /// hour old. Default: 50m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub max_backlog: Duration,
    /// Size above which records are skipped, after decompression and also after conversion to OTLP;
    /// at most 64MiB. Default: 16MiB.
    pub max_record_bytes: ByteSize,
    /// TLS. The key alone enables it. Default: disabled.
    #[serde(
        deserialize_with = "settings::default_if_empty",
        skip_serializing_if = "Option::is_none"
    )]
    pub tls: Option<KafkaTlsConfig>,
    /// Login. Default: none.
    pub auth: KafkaAuthConfig,
    /// Name of this client in the logs and quotas of brokers. Default: spanmill.
    pub client_id: String,
    /// Rack of this process, for reading from a replica nearby. Default: none.
    pub rack_id: String,
    /// Whether brokers are asked for leader epochs, to find records that an election has replaced.
    /// Azure Event Hubs needs `false`. Default: true.
    pub use_leader_epoch: bool,
    /// Amount of data that a broker waits for before it answers; at most 64MiB. Default: 1.
    pub min_fetch_size: ByteSize,
    /// Size of a fetch; at most 64MiB. A larger batch of records is still read. Default: 1MiB.
    pub max_fetch_size: ByteSize,
    /// Size of a fetch for each partition; at most 64MiB. Default: 1MiB.
    pub max_partition_fetch_size: ByteSize,
    /// Longest wait of a broker for `min_fetch_size`, from 1ms to 10s. Default: 250ms.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub max_fetch_wait: Duration,
}

/// Topics and the format of their records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KafkaTracesConfig {
    /// Topics to read. An entry that starts with `^` is a regular expression. Default: `otlp_spans`.
    pub topics: Vec<String>,
    /// Regular expressions for topics that the expressions in `topics` must not select. Default: none.
    pub exclude_topics: Vec<String>,
    /// Format of the records. Default: `otlp_proto`.
    pub encoding: RecordEncoding,
}

/// The format of a record's value.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    JsonSchema,
    strum::Display,
    strum::VariantArray,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum RecordEncoding {
    /// An OTLP request in protobuf.
    #[default]
    OtlpProto,
    /// An OTLP request in JSON.
    OtlpJson,
    /// One Jaeger span in protobuf.
    JaegerProto,
    /// One Jaeger span in the JSON form of protobuf.
    JaegerJson,
    /// A list of Zipkin spans of version 2 in protobuf.
    ZipkinProto,
    /// A list of Zipkin spans of version 2 in JSON.
    ZipkinJson,
    /// The format that Tempo's distributors write to their `ingest` topic.
    Tempo,
}

/// The source of a record's tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KafkaTenantConfig {
    /// Part of a record that names its tenant. Default: `key` for the encoding `tempo`, otherwise
    /// `header`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<TenantSource>,
    /// Name of the header, in any letter case. Default: `X-Scope-OrgID`.
    pub header: String,
    /// Start of a topic's name that is not part of the tenant. Default: none.
    pub topic_prefix: String,
    /// Tenant of records that name none, and with `from: setting` of all records. Default: none, so
    /// that such records are skipped.
    pub id: String,
}

/// The part of a record that names its tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TenantSource {
    /// A header.
    Header,
    /// The key.
    Key,
    /// The name of the topic.
    Topic,
    /// No part: all records belong to the tenant `id`.
    Setting,
}

/// The start of reading in a partition without a committed offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum InitialOffset {
    /// The next new record.
    #[default]
    Latest,
    /// The oldest record within `max_backlog`.
    Earliest,
}

/// The topics that the settings select.
#[derive(Clone, Debug)]
pub struct TopicSelection {
    names: Vec<String>,
    patterns: RegexSet,
    excluded: RegexSet,
}

impl Default for KafkaConfig {
    fn default() -> Self {
        Self {
            brokers: vec!["localhost:9092".to_owned()],
            traces: KafkaTracesConfig::default(),
            tenant: KafkaTenantConfig::default(),
            group_id: "spanmill".to_owned(),
            initial_offset: InitialOffset::default(),
            max_backlog: Duration::from_mins(50),
            max_record_bytes: ByteSize::mib(16),
            tls: None,
            auth: KafkaAuthConfig::default(),
            client_id: "spanmill".to_owned(),
            rack_id: String::new(),
            use_leader_epoch: true,
            min_fetch_size: ByteSize::bytes(1),
            max_fetch_size: ByteSize::mib(1),
            max_partition_fetch_size: ByteSize::mib(1),
            max_fetch_wait: Duration::from_millis(250),
        }
    }
}

impl KafkaConfig {
    /// Returns the part of a record that names its tenant.
    pub fn tenant_source(&self) -> TenantSource {
        self.tenant.from.unwrap_or(match self.traces.encoding {
            RecordEncoding::Tempo => TenantSource::Key,
            _ => TenantSource::Header,
        })
    }

    /// Returns the problems that deserialization cannot find. `path` is the path of this block.
    pub fn validate(&self, path: &str) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut report = |key: &str, message: &str| {
            problems.push(Problem::new(format!("{path}.{key}"), message));
        };
        if self.brokers.is_empty() {
            report("brokers", "is empty; add a broker as host:port");
        }
        for broker in self.brokers.iter().flat_map(|entry| entry.split(',')) {
            if !is_broker_address(broker.trim()) {
                let message =
                    format!("{broker:?} is not an address; write host:port, as in kafka:9092");
                report("brokers", &message);
            }
        }
        if self.group_id.trim().is_empty() {
            report("group_id", "may not be empty");
        }
        self.traces.validate(&mut report);
        self.validate_tenant(&mut report);
        self.validate_limits(&mut report);
        self.auth.validate(&mut report);
        if let Some(tls) = &self.tls {
            tls.validate(&mut report);
        }
        problems
    }

    fn validate_tenant(&self, report: &mut impl FnMut(&str, &str)) {
        let (tenant, source) = (&self.tenant, self.tenant_source());
        if (source == TenantSource::Setting || !tenant.id.is_empty())
            && let Err(error) = TenantId::parse(&tenant.id)
        {
            report("tenant.id", &error.to_string());
        }
        if source == TenantSource::Header && tenant.header.is_empty() {
            report("tenant.header", "may not be empty");
        }
        if source != TenantSource::Topic && !tenant.topic_prefix.is_empty() {
            report("tenant.topic_prefix", "needs from: topic");
        }
    }

    fn validate_limits(&self, report: &mut impl FnMut(&str, &str)) {
        for (key, size) in [
            ("max_record_bytes", self.max_record_bytes),
            ("min_fetch_size", self.min_fetch_size),
            ("max_fetch_size", self.max_fetch_size),
            ("max_partition_fetch_size", self.max_partition_fetch_size),
        ] {
            if size.as_u64() == 0 || size > MAX_SIZE {
                report(key, &format!("must be between 1 byte and {MAX_SIZE}"));
            }
        }
        if !(Duration::from_secs(1)..=Duration::from_hours(24)).contains(&self.max_backlog) {
            report("max_backlog", "must be between 1s and 24h");
        }
        if !(Duration::from_millis(1)..=Duration::from_secs(10)).contains(&self.max_fetch_wait) {
            report("max_fetch_wait", "must be between 1ms and 10s");
        }
    }
}

impl Default for KafkaTracesConfig {
    fn default() -> Self {
        Self {
            topics: vec!["otlp_spans".to_owned()],
            exclude_topics: Vec::new(),
            encoding: RecordEncoding::default(),
        }
    }
}

impl KafkaTracesConfig {
    /// Compiles the lists of topics.
    ///
    /// # Errors
    ///
    /// An invalid regular expression, which validation also reports.
    pub fn selection(&self) -> Result<TopicSelection, regex::Error> {
        let topics = self.topics.iter().cloned();
        let (patterns, mut names): (Vec<_>, Vec<_>) =
            topics.partition(|topic| topic.starts_with('^'));
        names.sort();
        names.dedup();
        Ok(TopicSelection {
            names,
            patterns: RegexSet::new(patterns)?,
            excluded: RegexSet::new(&self.exclude_topics)?,
        })
    }

    fn validate(&self, report: &mut impl FnMut(&str, &str)) {
        if self.topics.is_empty() {
            report("traces.topics", "is empty; add a topic");
        }
        for topic in &self.topics {
            if !topic.starts_with('^') && !is_topic_name(topic) {
                let message = format!(
                    "{topic:?} is not a topic; write up to 249 letters, digits and ._-, or a regular \
                     expression that starts with ^"
                );
                report("traces.topics", &message);
            }
        }
        if self.exclude_topics.iter().any(String::is_empty) {
            report(
                "traces.exclude_topics",
                "has an empty entry, which would exclude all topics",
            );
        }
        if let Err(error) = self.selection() {
            report("traces", &error.to_string());
        }
    }
}

impl Default for KafkaTenantConfig {
    fn default() -> Self {
        Self {
            from: None,
            header: "X-Scope-OrgID".to_owned(),
            topic_prefix: String::new(),
            id: String::new(),
        }
    }
}

impl TopicSelection {
    /// Returns the topics that are selected by name.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns whether regular expressions select further topics.
    pub fn has_patterns(&self) -> bool {
        !self.patterns.is_empty()
    }

    /// Returns whether a topic is selected. Regular expressions never select Kafka's internal topics.
    pub fn contains(&self, topic: &str) -> bool {
        self.names.iter().any(|name| name == topic)
            || (self.patterns.is_match(topic)
                && !self.excluded.is_match(topic)
                && !topic.starts_with("__"))
    }
}

/// Returns whether a text is a host with an optional port.
fn is_broker_address(address: &str) -> bool {
    let with_port = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
    let (host, port) = with_port.unwrap_or((address, "9092"));
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_[]:".contains(&byte);
    !host.is_empty()
        && host.bytes().all(is_allowed)
        && port.parse::<u16>().is_ok_and(|port| port > 0)
}

fn is_topic_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=249).contains(&name.len()) && name.bytes().all(is_allowed)
}
