//! Limits on the data that a tenant sends to the distributor.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::marks::empty_inherits;

/// Limits on the data that the tenant sends.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct IngestionConfig {
    /// Whether the rate limit applies to each distributor or to all together. It is the same for
    /// all tenants. Default: local.
    #[schemars(transform = empty_inherits)]
    pub rate_strategy: RateStrategy,
    /// Rate limit of the tenant's requests, in decompressed bytes per second; 0 accepts one burst
    /// and then nothing. Requests above the limit are rejected, and clients are told when to retry.
    /// Default: 15,000,000.
    pub rate_limit_bytes: u64,
    /// Maximum bytes that the tenant may send at once. A larger request is rejected permanently.
    /// Default: 20,000,000.
    pub burst_size_bytes: u64,
    /// Accepted for compatibility; live traces of an ingester. Has no effect.
    pub max_traces_per_user: u64,
    /// Accepted for compatibility; live traces of all ingesters. Has no effect.
    pub max_global_traces_per_user: u64,
    /// Accepted for compatibility; number of ingesters of the tenant. Has no effect.
    pub tenant_shard_size: u64,
    /// Maximum length of an attribute's key and of its text value, in bytes. Longer ones are cut. 0
    /// means `distributor.max_attribute_bytes`. Default: 0.
    #[schemars(transform = empty_inherits)]
    pub max_attribute_bytes: u64,
    /// Delay before each response, to slow a client down. Has no effect. Default: none.
    #[serde(with = "settings::duration::option")]
    #[schemars(with = "Option<settings::duration::Text>")]
    pub artificial_delay: Option<Duration>,
    /// Accepted for compatibility with Tempo 3. Has no effect.
    #[serde(with = "settings::duration::option")]
    #[schemars(with = "Option<settings::duration::Text>")]
    pub creation_grace_period: Option<Duration>,
    /// Whether clients above the rate limit are told when to retry. Without that, gRPC clients drop
    /// the request. Default: true.
    pub retry_info_enabled: bool,
}

impl Default for IngestionConfig {
    fn default() -> Self {
        Self {
            rate_strategy: RateStrategy::Local,
            rate_limit_bytes: 15_000_000,
            burst_size_bytes: 20_000_000,
            max_traces_per_user: 10_000,
            max_global_traces_per_user: 0,
            tenant_shard_size: 0,
            max_attribute_bytes: 0,
            artificial_delay: None,
            creation_grace_period: None,
            retry_info_enabled: true,
        }
    }
}

/// What the rate limit applies to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RateStrategy {
    /// To each distributor separately.
    #[default]
    Local,
    /// To all distributors together.
    Global,
}
