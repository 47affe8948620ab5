//! spanmill's own logs and metrics.

pub mod error_chain;
pub mod invariant;
pub mod log_throttle;
pub mod logging;
pub mod metric_aliases;
pub mod metrics;
pub mod store_failures;

pub use error_chain::error_chain;
pub use invariant::{Expected, broken_invariant, register_invariant_counter};
pub use log_throttle::LogThrottle;
pub use metric_aliases::{AliasKind, AliasLabel, AliasSource, MetricAlias};
pub use metrics::{
    METRICS_CONTENT_TYPE, MetricDescription, MetricsRegistry, MetricsText, encode_metrics,
    gauge_value, new_metrics_registry,
};
pub use store_failures::StoreFailures;
