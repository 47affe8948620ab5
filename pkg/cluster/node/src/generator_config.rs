//! Process-wide settings of the generator: the `metrics_generator` block.
//!
//! Names and layout are the same as in Tempo. The blocks `processor` and `registry`, and
//! the settings for all tenants next to them, are defaults that overrides can change for each
//! tenant. The effective values therefore come from [`overrides::Overrides`], and never from here.

mod traces_storage;

use std::path::{Path, PathBuf};
use std::time::Duration;

use overrides::{Compatibility, LimiterType, ProcessorDocument, RegistryConfig};
use remote_write::{EndpointConfig, Fsync, RemoteWriteConfig, SpoolConfig};
use ring::config::RingConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::{ByteSize, Problem};

pub use self::traces_storage::TracesStorageConfig;

/// The `metrics_generator` block.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GeneratorConfig {
    /// The name of this generator, which is the value of the instance label if that label is on.
    /// Default: empty, which means `ring.instance_id`, or else the host name.
    pub instance_id: String,

    /// The destinations of samples, and the spool that holds them until they are delivered.
    pub storage: StorageConfig,

    /// Default for all tenants: the set of defaults for the slack and service graphs. `tempo` gives
    /// the series of Tempo's metrics-generator. Default: accurate.
    pub compatibility: Compatibility,

    /// Defaults of the processors for all tenants.
    pub processor: ProcessorDocument,

    /// Defaults of the registry for all tenants.
    pub registry: RegistryConfig,

    /// Default for all tenants: how far the end of a span may be from the current time. Spans
    /// outside of this range are discarded. Default: 10m. With `compatibility: tempo` it is 30s,
    /// unless `distributor.forwarders` has a required forwarder.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub metrics_ingestion_time_range_slack: Duration,

    /// Default for all tenants: whether limits count series or label sets. Default: series.
    pub limiter_type: LimiterType,

    /// The maximum number of pushes of one tenant that are applied at the same time. Each one uses
    /// a lane of its own. Tenants with many series use fewer, to save memory. Default: 0, the number of CPUs.
    pub max_lanes: usize,

    /// Whether to recognize a push whose bytes were applied for the same tenant within its slack, but
    /// at least two and at most ten minutes. It gets the same response and is not applied again, so
    /// that a client's retry is counted once. Switch this off only for clients that intentionally send the same spans with
    /// the same ids several times. Default: true.
    pub deduplicate_pushes: bool,

    /// How long a tenant has to be idle before it is removed from memory. This happens only after
    /// all its series have ended (`stale_duration`) and all its samples are delivered. The tenant's
    /// next span starts it again. Default: 30m. With 0, tenants stay in memory until the process
    /// ends.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub retire_idle_tenants_after: Duration,

    /// Where recent spans are stored for tenants with the processor `local-blocks`.
    pub traces_storage: TracesStorageConfig,

    /// The ring of the cluster that this process belongs to, if any.
    pub ring: RingConfig,

    /// Without effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_ring_key: Option<Value>,
    /// Without effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traces_query_storage: Option<Value>,
    /// Without effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query_timeout: Option<Value>,
    /// Format of the records in the topic of `ingest.kafka`: `push-bytes` or `otlp`. Default:
    /// `push-bytes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub codec: Option<Value>,
    /// Without effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disable_local_blocks: Option<Value>,
    /// Without effect: the internal gRPC port is always served.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disable_grpc: Option<Value>,
    /// Without effect: distributors read from Kafka, and join no consumer group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingest_concurrency: Option<Value>,
    /// Without effect: distributors read from Kafka, and join no consumer group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ring_mode: Option<Value>,
    /// Without effect: distributors read from Kafka, and join no consumer group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leave_consumer_group_on_shutdown: Option<Value>,
}

/// The `storage` block: the destinations of samples, and the spool.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StorageConfig {
    /// The directory of the spool, which holds samples until they are delivered. Default: empty,
    /// which means `spool` in the `path` of the top-level `storage` block.
    pub path: PathBuf,

    /// The size limits of the spool, and its protection against a loss of power.
    pub spool: SpoolSettings,

    /// Remote-write endpoints, with the same keys as in Prometheus. Default: none, so that series
    /// are only available for scrapes.
    pub remote_write: Vec<EndpointConfig>,

    /// How long a shutdown waits for samples to be sent, within `shutdown_deadline`. Default: 1m.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub remote_write_flush_deadline: Duration,

    /// Whether requests contain the tenant in the `X-Scope-OrgID` header if multi-tenancy is on.
    /// Default: true.
    pub remote_write_add_org_id_header: bool,

    /// Without effect: samples are stored in the spool instead of a Prometheus write-ahead log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wal: Option<Value>,
}

/// The `spool` block: samples are stored on disk from their collection until they are delivered.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SpoolSettings {
    /// The maximum size of one tenant's samples. Above it, the tenant's oldest samples are dropped.
    /// A sample takes 2 to 10 bytes, so 1 GiB is enough for about ten hours of 100,000 series at 15
    /// s. Default: 1GiB, minimum: 1MiB.
    pub max_size_per_tenant: ByteSize,

    /// The maximum size of all tenants' samples together. Above it, the oldest samples of the
    /// largest tenant are dropped. Default: 10GiB, minimum: 1MiB.
    pub max_size: ByteSize,

    /// The maximum size of undelivered samples in memory while the disk rejects writes. One tenant
    /// can use half of it. Above it, new samples are dropped. Default: 64MiB, minimum: 1MiB.
    pub max_memory: ByteSize,

    /// The maximum age of samples that cannot be delivered. 0s is no limit. Default: 24h.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub max_age: Duration,

    /// When samples are flushed to disk, so that they survive a loss of power. A crash of the
    /// process alone loses no collected samples with any value. `append` flushes after every
    /// collection, `segment` after every 8 MiB and at shutdown, and `never` leaves it to the
    /// operating system. Default: segment.
    pub fsync: Fsync,
}

impl Default for SpoolSettings {
    fn default() -> Self {
        Self {
            max_size_per_tenant: ByteSize::mib(1 << 10),
            max_size: ByteSize::mib(10 << 10),
            max_memory: ByteSize::mib(64),
            max_age: Duration::from_secs(24 * 60 * 60),
            fsync: Fsync::default(),
        }
    }
}

impl Default for GeneratorConfig {
    fn default() -> Self {
        Self {
            instance_id: String::new(),
            storage: StorageConfig::default(),
            compatibility: Compatibility::default(),
            processor: ProcessorDocument::default(),
            registry: RegistryConfig::default(),
            metrics_ingestion_time_range_slack: Compatibility::default().slack(),
            limiter_type: LimiterType::default(),
            max_lanes: 0,
            deduplicate_pushes: true,
            retire_idle_tenants_after: Duration::from_secs(30 * 60),
            ring: RingConfig::default(),
            override_ring_key: None,
            traces_storage: TracesStorageConfig::default(),
            traces_query_storage: None,
            query_timeout: None,
            codec: None,
            disable_local_blocks: None,
            disable_grpc: None,
            ingest_concurrency: None,
            ring_mode: None,
            leave_consumer_group_on_shutdown: None,
        }
    }
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            path: PathBuf::new(),
            spool: SpoolSettings::default(),
            remote_write: Vec::new(),
            remote_write_flush_deadline: Duration::from_secs(60),
            remote_write_add_org_id_header: true,
            wal: None,
        }
    }
}

impl GeneratorConfig {
    /// Returns the configuration of remote write for a process with the data directory `data_dir`.
    pub fn remote_write(&self, multitenancy_enabled: bool, data_dir: &Path) -> RemoteWriteConfig {
        let storage = &self.storage;
        let spool = &storage.spool;
        let directory = match storage.path.as_os_str().is_empty() {
            true => data_dir.join("spool"),
            false => storage.path.clone(),
        };
        RemoteWriteConfig {
            endpoints: storage.remote_write.clone(),
            add_org_id_header: multitenancy_enabled && storage.remote_write_add_org_id_header,
            spool: SpoolConfig {
                directory,
                max_bytes_per_tenant: spool.max_size_per_tenant.as_u64(),
                max_bytes: spool.max_size.as_u64(),
                max_memory_bytes: spool.max_memory.as_u64(),
                max_age: spool.max_age,
                fsync: spool.fsync,
            },
        }
    }

    /// Checks the values that the types cannot check, and returns all problems with their paths
    /// from the top of the file. Settings of tenants, including `remote_write`, are checked where
    /// they are read.
    pub fn validate(&self) -> Vec<Problem> {
        let spool = &self.storage.spool;
        let mut problems = self.ring.validate();
        for (key, size) in [
            ("max_size_per_tenant", spool.max_size_per_tenant),
            ("max_size", spool.max_size),
            ("max_memory", spool.max_memory),
        ] {
            if size < ByteSize::mib(1) {
                problems.push(Problem::new(
                    format!("metrics_generator.storage.spool.{key}"),
                    format!("{size} is below the minimum of 1MiB"),
                ));
            }
        }
        problems
    }

    /// Returns the configured name of this process, if there is one.
    pub fn named_instance(&self) -> Option<&str> {
        let names = [&self.instance_id, &self.ring.instance_id];
        names
            .into_iter()
            .map(String::as_str)
            .find(|name| !name.is_empty())
    }

    /// Returns the paths of settings that are given but have no effect, for a warning.
    pub fn without_effect(&self) -> Vec<String> {
        let ineffective = [
            ("override_ring_key", &self.override_ring_key),
            ("traces_query_storage", &self.traces_query_storage),
            ("query_timeout", &self.query_timeout),
            ("codec", &self.codec),
            ("disable_local_blocks", &self.disable_local_blocks),
            ("disable_grpc", &self.disable_grpc),
            ("ingest_concurrency", &self.ingest_concurrency),
            ("ring_mode", &self.ring_mode),
            (
                "leave_consumer_group_on_shutdown",
                &self.leave_consumer_group_on_shutdown,
            ),
            ("storage.wal", &self.storage.wal),
        ];
        ineffective
            .into_iter()
            .filter(|(_, value)| value.is_some())
            .map(|(key, _)| format!("metrics_generator.{key}"))
            .chain(self.ring.without_effect())
            .chain(self.traces_storage.without_effect())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> GeneratorConfig {
        settings::decode(&settings::read_str("c.yaml", text).unwrap()).unwrap()
    }

    #[test]
    fn the_tenant_is_sent_with_multi_tenancy_on_unless_it_is_switched_off() {
        let on = GeneratorConfig::default();
        let off = read("storage: {remote_write_add_org_id_header: false}");
        assert!(on.remote_write(true, Path::new("d")).add_org_id_header);
        assert!(!on.remote_write(false, Path::new("d")).add_org_id_header);
        assert!(!off.remote_write(true, Path::new("d")).add_org_id_header);
    }

    #[test]
    fn every_problem_is_reported_with_its_path() {
        let config = read("storage: {spool: {max_size_per_tenant: 6, max_size: 5}}");
        let paths: Vec<_> = config
            .validate()
            .into_iter()
            .map(|problem| problem.path)
            .collect();
        assert_eq!(
            paths,
            [
                "metrics_generator.storage.spool.max_size_per_tenant",
                "metrics_generator.storage.spool.max_size"
            ]
        );
    }

    #[test]
    fn settings_without_effect_are_reported() {
        assert!(GeneratorConfig::default().without_effect().is_empty());
        assert_eq!(
            read("ring: {heartbeat_period: 5s}\ncodec: otlp\nquery_timeout:").without_effect(),
            [
                "metrics_generator.codec",
                "metrics_generator.ring.heartbeat_period"
            ]
        );
    }
}
