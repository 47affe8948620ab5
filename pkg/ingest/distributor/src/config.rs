//! The `distributor` block of the configuration file.
//!
//! Names, units and defaults are those of Tempo, and below `receivers` those of the OpenTelemetry
//! Collector, as in Tempo.

pub mod receivers;
pub mod tenant;
pub mod usage;

use std::time::Duration;

use forwarders::ForwarderConfig;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::Problem;

pub use self::receivers::{
    GrpcReceiverConfig, HttpReceiverConfig, JaegerConfig, JaegerGrpcConfig, JaegerProtocols,
    KeepaliveConfig, OtlpConfig, Protocols, ReceiversConfig, ThriftBinaryConfig,
    ThriftCompactConfig, ThriftHttpConfig, ZipkinConfig,
};
pub use self::tenant::{RequestTenantSource, TenantSourceConfig};
pub use self::usage::{CostAttributionConfig, UsageConfig};

/// The default limit for attributes, as in Tempo.
const DEFAULT_MAX_ATTRIBUTE_BYTES: u64 = 2_048;

/// The `distributor` block.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DistributorConfig {
    /// Protocols in which clients send spans. Only those that are named here are enabled. Default:
    /// OTLP over gRPC and HTTP, on loopback.
    pub receivers: ReceiversConfig,

    /// Source of the tenant of requests that name none.
    pub tenant: TenantSourceConfig,

    /// Other endpoints that get a copy of received spans. The overrides of each tenant name the
    /// forwarders that get its spans. Default: none.
    pub forwarders: Vec<ForwarderConfig>,

    /// Cost attribution.
    pub usage: UsageConfig,

    /// Delay before a retry that clients are told when their tenant is above its rate limit. 0s
    /// means the time until the request fits, at most a minute. Clients are told only if
    /// `ingestion.retry_info_enabled` of the tenant is true, and by the HTTP header `Retry-After`
    /// only from 3s. Default: 0s.
    #[serde(with = "settings::duration")]
    #[schemars(with = "settings::duration::Text")]
    pub retry_after_on_resource_exhausted: Duration,

    /// Largest size of keys and text values of attributes, in bytes, for tenants whose
    /// `ingestion.max_attribute_bytes` is 0. Longer ones are truncated, on resources, scopes,
    /// spans, events and links. 0 means the default. Default: 2048.
    pub max_attribute_bytes: u64,

    /// Without effect. In Tempo, distributors find each other by it for global rate limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ring: Option<Value>,
    /// Without effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub override_ring_key: Option<Value>,
    /// Without effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_received_spans: Option<Value>,
    /// Without effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_discarded_spans: Option<Value>,
    /// Without effect: received spans are always counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metric_received_spans: Option<Value>,
    /// Without effect: there are no ingesters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub extend_writes: Option<Value>,
    /// Without effect: there are no ingesters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingester_write_path_enabled: Option<Value>,
    /// Without effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub artificial_delay: Option<Value>,
    /// Only `false` is accepted: spanmill does not write to Kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_write_path_enabled: Option<bool>,
    /// Without effect: spanmill does not write to Kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_config: Option<Value>,
}

impl Default for DistributorConfig {
    fn default() -> Self {
        Self {
            receivers: ReceiversConfig::default(),
            tenant: TenantSourceConfig::default(),
            retry_after_on_resource_exhausted: Duration::ZERO,
            max_attribute_bytes: DEFAULT_MAX_ATTRIBUTE_BYTES,
            ring: None,
            override_ring_key: None,
            forwarders: Vec::new(),
            usage: UsageConfig::default(),
            log_received_spans: None,
            log_discarded_spans: None,
            metric_received_spans: None,
            extend_writes: None,
            ingester_write_path_enabled: None,
            artificial_delay: None,
            kafka_write_path_enabled: None,
            kafka_config: None,
        }
    }
}

impl DistributorConfig {
    /// Returns all problems that deserialization cannot find, with paths from the top of the file.
    pub fn validate(&self) -> Vec<Problem> {
        let mut problems = self.receivers.validate("distributor.receivers");
        problems.extend(forwarders::config::validate(
            &self.forwarders,
            "distributor.forwarders",
        ));
        problems.extend(self.tenant.validate("distributor.tenant"));
        problems.extend(self.usage.validate("distributor.usage"));
        if self.kafka_write_path_enabled == Some(true) {
            problems.push(Problem::new(
                "distributor.kafka_write_path_enabled",
                "spanmill does not write to Kafka: distributors send spans to generators directly; remove it or \
                 set it to false",
            ));
        }
        problems
    }

    /// Returns [`max_attribute_bytes`](Self::max_attribute_bytes), with the default for 0.
    pub fn max_attribute_bytes(&self) -> u64 {
        match self.max_attribute_bytes {
            0 => DEFAULT_MAX_ATTRIBUTE_BYTES,
            limit => limit,
        }
    }

    /// Returns the paths of settings that are present and have no effect, for a warning.
    pub fn without_effect(&self) -> Vec<String> {
        let settings = [
            ("ring", &self.ring),
            ("override_ring_key", &self.override_ring_key),
            ("log_received_spans", &self.log_received_spans),
            ("log_discarded_spans", &self.log_discarded_spans),
            ("metric_received_spans", &self.metric_received_spans),
            ("extend_writes", &self.extend_writes),
            (
                "ingester_write_path_enabled",
                &self.ingester_write_path_enabled,
            ),
            ("artificial_delay", &self.artificial_delay),
            ("kafka_config", &self.kafka_config),
        ];
        let settings = settings.map(|(name, value)| (name, value.is_some()));
        let mut ineffective = self.receivers.without_effect("distributor.receivers");
        ineffective.extend(present("distributor", settings));
        ineffective
    }
}

/// Returns the paths of those settings of the block at `path` that are present.
fn present(path: &str, settings: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<String> {
    let present = settings.into_iter().filter(|(_, is_present)| *is_present);
    present.map(|(name, _)| format!("{path}.{name}")).collect()
}

#[cfg(test)]
mod tests;
