//! Throttled warnings about a tenant that has reached its series limit, or has no processors.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use telemetry::LogThrottle;

use super::{Instance, limits};

/// The minimum interval between two equal warnings about a tenant.
const LOG_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The warnings that were logged about a tenant.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    overflowed: Warning,
    without_processors: Warning,
}

/// A warning about a counter that grows.
#[derive(Debug)]
struct Warning {
    last_total: AtomicU64,
    throttle: LogThrottle,
}

impl Instance {
    /// Logs the warnings that are due since the last collection.
    pub(super) fn log_warnings(&self) {
        let tenant = &self.identity.tenant;
        let spans = self.metrics.spans_overflowed();
        if self.warnings.overflowed.is_due(spans) {
            let limits = limits(&self.config());
            tracing::warn!(
                %tenant,
                spans,
                max_active_series = limits.max_active_series,
                max_active_entities = limits.max_active_entities,
                "tenant has reached its series limit, spans are counted in overflow series; the limit \
                 applies to all generators together, and `spanmillctl cardinality` shows the cause"
            );
        }
        let spans = self.metrics.spans_without_processors();
        if self.warnings.without_processors.is_due(spans) {
            tracing::warn!(
                %tenant,
                spans,
                "tenant has no processors, its spans are discarded; set \
                 metrics_generator.processors in its overrides"
            );
        }
    }
}

impl Default for Warning {
    fn default() -> Self {
        Self {
            last_total: AtomicU64::new(0),
            throttle: LogThrottle::new(LOG_INTERVAL),
        }
    }
}

impl Warning {
    fn is_due(&self, total: u64) -> bool {
        self.last_total.swap(total, Ordering::Relaxed) < total && self.throttle.admit().is_some()
    }
}
