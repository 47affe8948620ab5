//! Batching, parallelism and retries of remote-write requests.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Maximum shards of a tenant at one destination. Each has a connection and a request in memory.
const MAX_SHARDS: usize = 1_000;

/// Batching, parallelism and retries, like `queue_config` of Prometheus. A tenant's series are
/// distributed over shards. Each shard sends one request at a time, so that the samples of a series
/// arrive in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueConfig {
    /// Maximum number of samples in a request. A request also ends before 1 MB, or 8 MiB before
    /// compression, and has at most 2500 samples while many tenants send at once. Default: 25000.
    pub max_samples_per_send: u64,

    /// Maximum number of shards while the tenant is behind; up to 1000, but at most 200 are used.
    /// Default: 50.
    pub max_shards: usize,

    /// Delay before the first retry. Default: 30ms.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub min_backoff: Duration,

    /// Maximum delay between retries. A longer delay that the destination asks for is respected.
    /// Default: 5s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub max_backoff: Duration,

    /// Minimum number of shards; 0 means 1. Default: 1.
    pub min_shards: usize,

    /// Has no effect: the spool is limited in bytes. Default: 10000.
    pub capacity: usize,

    /// Has no effect: samples are sent right after each collection. Default: 5s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub batch_send_deadline: Duration,

    /// Whether a request that the destination's rate limit rejects is retried. If false, its samples
    /// are dropped, so that newer ones are not delayed. A 429 that names a limit of series is never
    /// retried. Default: true.
    pub retry_on_http_429: bool,

    /// Maximum age of samples. Older ones are not sent. 0s means any age. Default: 0s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub sample_age_limit: Duration,
}

impl Default for QueueConfig {
    fn default() -> Self {
        Self {
            max_samples_per_send: 25_000,
            max_shards: 50,
            min_backoff: Duration::from_millis(30),
            max_backoff: Duration::from_secs(5),
            min_shards: 1,
            capacity: 10_000,
            batch_send_deadline: Duration::from_secs(5),
            retry_on_http_429: true,
            sample_age_limit: Duration::ZERO,
        }
    }
}

impl QueueConfig {
    /// Returns the keys that ask for unsupported behaviour, each with what happens instead.
    pub(super) fn without_effect(&self) -> Vec<(&'static str, &'static str)> {
        let default = Self::default();
        let mut found = Vec::new();
        if self.capacity != default.capacity {
            found.push(("queue_config.capacity", "the spool is bounded in bytes"));
        }
        if self.batch_send_deadline != default.batch_send_deadline {
            found.push((
                "queue_config.batch_send_deadline",
                "samples are sent at once after a collection",
            ));
        }
        found
    }

    /// Returns the key that drops samples, with a warning.
    pub fn drops_samples(&self) -> Option<(&'static str, &'static str)> {
        (!self.retry_on_http_429).then_some((
            "queue_config.retry_on_http_429",
            "is false, which drops samples when the destination responds with 429; remove the line \
             to keep them on disk and retry",
        ))
    }

    /// Returns the keys with invalid values, each with the reason.
    pub(crate) fn validate(&self) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        if self.max_samples_per_send == 0 {
            problems.push(("max_samples_per_send", "must be at least 1".to_owned()));
        }
        if !(1..=MAX_SHARDS).contains(&self.max_shards) {
            let problem = format!("{} is not from 1 to {MAX_SHARDS}", self.max_shards);
            problems.push(("max_shards", problem));
        } else if self.min_shards > self.max_shards {
            let problem = format!(
                "{} is above max_shards ({})",
                self.min_shards, self.max_shards
            );
            problems.push(("min_shards", problem));
        }
        if self.min_backoff.is_zero() {
            problems.push(("min_backoff", "must be longer than 0s".to_owned()));
        }
        if self.max_backoff < self.min_backoff {
            problems.push((
                "max_backoff",
                format!(
                    "{:?} is shorter than min_backoff ({:?})",
                    self.max_backoff, self.min_backoff
                ),
            ));
        }
        problems
    }
}

/// Metadata settings, like `metadata_config` of Prometheus. Metadata is part of each series in
/// remote write 2.0, and is not sent in 1.0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MetadataConfig {
    /// Whether series in remote write 2.0 have their type, help and unit. Cortex counts these against
    /// its rate limit, like one more sample. Default: true.
    pub send: bool,
    /// Has no effect: there are no separate requests for metadata. Default: 1m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub send_interval: Duration,
    /// Has no effect: there are no separate requests for metadata. Default: 2000.
    pub max_samples_per_send: u64,
}

impl Default for MetadataConfig {
    fn default() -> Self {
        Self {
            send: true,
            send_interval: Duration::from_secs(60),
            max_samples_per_send: 2000,
        }
    }
}
