//! A sandbox to try out spans: a tenant instance with its own registry and clock, whose series are
//! neither sent nor scraped.

use std::sync::Arc;

use model::{Clock, Push};
use registry::Registry;

use super::changed_series::{Totals, totals};
use super::single_span_requests::SingleSpan;
use super::{ExplainError, ExplainRequest};
use crate::instance::{Identity, Instance, limits};
use crate::metrics::GeneratorMetrics;
use crate::processors::service_graphs::{MatchEvent, SpanIdSharing};
use crate::span_ledger::Ledger;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// An isolated instance with the tenant's settings.
#[derive(Debug)]
pub(super) struct Sandbox<'q> {
    request: &'q ExplainRequest<'q>,
    clock: Clock,
    instance: Instance,
}

impl<'q> Sandbox<'q> {
    pub(super) fn new(request: &'q ExplainRequest<'q>) -> Self {
        let clock = Clock::manual(0);
        let identity = Identity {
            tenant: request.tenant.clone(),
            instance_label: request.instance_label.clone(),
        };
        let config = Arc::clone(&request.config);
        let registry = Registry::new(limits(&config), 1);
        let metrics = GeneratorMetrics::default().for_tenant(&request.tenant);
        let instance = Instance::new(
            identity,
            config,
            clock.clone(),
            metrics,
            None,
            None,
            registry,
        );
        Self {
            request,
            clock,
            instance,
        }
    }

    /// Pushes a span that arrives at the given time.
    pub(super) fn push(
        &self,
        span: &SingleSpan<'_>,
        now_unix_nanos: u64,
    ) -> Result<Ledger, ExplainError> {
        self.clock.set(now_unix_nanos);
        let push = Push {
            tenant: self.request.tenant.clone(),
            request: span.request.clone(),
            skip_metrics: false,
        };
        Ok(self.instance.account(&push)?)
    }

    /// Moves the clock to the time when all spans that arrived by `last_unix_nanos` have waited
    /// long enough for their counterparts, and ends the wait.
    pub(super) fn expire(&self, last_unix_nanos: u64) -> Ledger {
        let wait = self.request.config.service_graphs.wait.as_nanos();
        let wait = u64::try_from(wait).unwrap_or(u64::MAX);
        let later = last_unix_nanos
            .saturating_add(wait)
            .saturating_add(NANOS_PER_SECOND);
        self.clock.set(later);
        self.instance.account_expired()
    }

    /// Sets the number that identifies the span of the next push in events.
    pub(super) fn number(&self, number: usize) {
        self.instance.edges().record().number(number as u32);
    }

    /// Returns what happened to spans in the service graph since the last call.
    pub(super) fn events(&self) -> Vec<MatchEvent> {
        self.instance.edges().record().take()
    }

    /// Returns the services that use one span id for both sides of a call.
    pub(super) fn services_sharing_ids(&self) -> Vec<SpanIdSharing> {
        self.instance.edges().services_sharing_ids()
    }

    /// Sets whether services use one span id for both sides of a call.
    pub(super) fn learn_id_sharing(&self, services: &[SpanIdSharing]) {
        self.instance.edges().learn_id_sharing(services);
    }

    pub(super) fn external_labels(&self) -> Vec<(String, String)> {
        self.instance.external_labels()
    }

    pub(super) fn totals(&self) -> Totals {
        let external_labels = self.instance.external_labels();
        let now_ms = self.clock.unix_millis();
        totals(&self.instance.registry(), now_ms, &external_labels)
    }
}
