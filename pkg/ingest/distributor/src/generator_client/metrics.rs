//! Metrics of pushes to generators, by generator.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderName};
use model::TenantId;
use placement::Member;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use server::nodes::{COLLECTION_LAG_HEADER, COPY_AGE_HEADER};
use telemetry::{LogThrottle, MetricsRegistry, gauge_value};

use super::uncollected_spans::UncollectedSpans;
use super::{CallOutcome, FailureKind};

/// Metrics of all generators as a distributor sees them, named `distributor_generator_*`.
#[derive(Clone, Debug, Default)]
pub struct GeneratorClientMetrics {
    pushes: Family<GeneratorLabel, Counter>,
    failures: Family<GeneratorLabel, Counter>,
    clients: Gauge,
    possibly_lost: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GeneratorLabel {
    generator: Arc<str>,
}

/// Metrics of one generator. Dropping them ends their series.
#[derive(Debug)]
pub(crate) struct GeneratorMetrics {
    families: GeneratorClientMetrics,
    label: GeneratorLabel,
    pushes: Counter,
    failures: Counter,
    uncollected: UncollectedSpans,
    /// Limits the log lines about failed authentication.
    authentication_log: LogThrottle,
    /// Limits the log lines about missing processors.
    processors_log: LogThrottle,
}

impl GeneratorClientMetrics {
    /// Creates the metrics and registers each under its full name.
    pub fn register(registry: &mut MetricsRegistry) -> Self {
        let registry = registry.sub_registry_with_prefix("distributor");
        Self {
            pushes: registry.add(
                "generator_pushes",
                "Attempts to push spans to a generator, by generator",
            ),
            failures: registry.add(
                "generator_push_failures",
                "Attempts to push spans that the generator did not confirm, by generator",
            ),
            clients: registry.add(
                "generator_clients",
                "Generators in the ring to which this distributor has pushed spans",
            ),
            possibly_lost: registry.add(
                "generator_spans_possibly_lost",
                "Spans from this distributor that a generator had not collected yet when it crashed or was out of reach",
            ),
        }
    }

    pub(super) fn set_client_count(&self, count: usize) {
        self.clients.set(gauge_value(count));
    }

    pub(super) fn for_generator(&self, generator: &Arc<str>) -> GeneratorMetrics {
        let label = GeneratorLabel {
            generator: Arc::clone(generator),
        };
        GeneratorMetrics {
            pushes: self.pushes.get_or_create_owned(&label),
            failures: self.failures.get_or_create_owned(&label),
            families: self.clone(),
            label,
            uncollected: UncollectedSpans::new(),
            authentication_log: LogThrottle::new(Duration::from_secs(60)),
            processors_log: LogThrottle::new(Duration::from_secs(60)),
        }
    }
}

impl GeneratorMetrics {
    /// Counts a push by its outcome, whether it went over the network or not.
    pub(crate) fn count_push(&self, outcome: &CallOutcome) {
        self.pushes.inc();
        let Err(failure) = outcome else { return };
        if matches!(failure.kind, FailureKind::Declined { .. }) {
            // The generator works, and the tenant may have no processors on purpose.
            return;
        }
        self.failures.inc();
        if failure.kind == FailureKind::Unauthenticated
            && let Some(suppressed) = self.authentication_log.admit()
        {
            tracing::warn!(
                generator = %self.label.generator,
                reason = failure.reason,
                suppressed,
                "a generator does not accept this node's credentials, and its spans go to other \
                 generators; check that both nodes have the same node_authentication"
            );
        }
    }

    /// Logs that another generator has processed spans which this one declined.
    pub(crate) fn log_missing_processors(&self, tenant: &TenantId) {
        if let Some(suppressed) = self.processors_log.admit() {
            tracing::warn!(
                generator = %self.label.generator,
                %tenant,
                suppressed,
                "a generator's overrides lack the processors of a tenant, so its spans go to other \
                 generators; give all generators the same overrides"
            );
        }
    }

    /// Records spans that an incarnation of the generator has applied, and the time until a crash
    /// no longer loses them.
    pub(crate) fn record_applied(
        &self,
        incarnation: u64,
        tenant: &TenantId,
        spans: u64,
        until_safe: Duration,
    ) {
        self.count_lost(
            self.uncollected
                .record_applied(incarnation, tenant, spans, until_safe),
        );
    }

    /// Records spans that a helper will send to an incarnation of the generator.
    pub(crate) fn record_forwarded(
        &self,
        incarnation: u64,
        tenant: &TenantId,
        spans: u64,
        until_safe: Duration,
    ) {
        self.count_lost(
            self.uncollected
                .record_forwarded(incarnation, tenant, spans, until_safe),
        );
    }

    /// Records the copy of a tenant's state and the lag of all others, as far as a response reports them.
    pub(super) fn record_copy(&self, tenant: &TenantId, headers: &HeaderMap) {
        let read = |name: HeaderName| {
            let millis = headers.get(name)?.to_str().ok()?.parse().ok();
            millis.map(Duration::from_millis)
        };
        if let Some(age) = read(COPY_AGE_HEADER) {
            self.uncollected.record_copy(tenant, age);
        }
        if let Some(lag) = read(COLLECTION_LAG_HEADER) {
            self.uncollected.record_lag(lag);
        }
    }

    /// Records the generator's state in the ring.
    pub(super) fn observe_member(&self, member: Option<&Member>) {
        self.count_lost(self.uncollected.observe_member(member));
    }

    fn count_lost(&self, spans: u64) {
        if spans > 0 {
            self.families.possibly_lost.inc_by(spans);
            tracing::warn!(
                generator = %self.label.generator,
                spans,
                "a generator has crashed or is out of reach; if it has crashed, the spans since its \
                 last collection are lost, except for those on its disk"
            );
        }
    }
}

impl Drop for GeneratorMetrics {
    fn drop(&mut self) {
        self.families.pushes.remove(&self.label);
        self.families.failures.remove(&self.label);
    }
}
