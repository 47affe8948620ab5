//! The metrics and log lines about jobs that the scheduler stops, and the name under which the jobs of operators run.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use scheduler::{StopObserver, Stopped};
use telemetry::{LogThrottle, MetricsRegistry};

/// Minimum interval between log lines about stopped jobs.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Takes the place of a tenant for the jobs of operators. No tenant id has a space.
pub const OPERATORS: &str = "all operators";

/// Counts and logs the jobs that exceed a limit.
#[derive(Debug)]
pub struct JobMetrics {
    stopped: Family<[(&'static str, &'static str); 2], Counter>,
    log: LogThrottle,
}

impl JobMetrics {
    /// Creates and registers the metrics.
    pub fn register(registry: &mut MetricsRegistry) -> Arc<Self> {
        let registry = registry.sub_registry_with_prefix("scheduler");
        Arc::new(Self {
            stopped: registry.add(
                "stopped_jobs",
                "Queries, pages and background jobs of tenants that exceeded a limit, by class and reason",
            ),
            log: LogThrottle::new(LOG_INTERVAL),
        })
    }
}

impl StopObserver for JobMetrics {
    fn stopped(&self, tenant: &str, class: &'static str, reason: Stopped) {
        self.stopped
            .get_or_create(&[("class", class), ("reason", reason.reason())])
            .inc();
        if let Some(suppressed) = self.log.admit() {
            tracing::warn!(tenant, class, %reason, suppressed, "stopped a job of a tenant");
        }
    }
}
