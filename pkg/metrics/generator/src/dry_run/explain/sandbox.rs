//! A sandbox to try out spans: a tenant's processors with a registry of their own, whose series are
//! neither sent nor scraped.

use std::cell::Cell;
use std::sync::Arc;

use api::processors::ProcessorKind;
use model::{PushError, TenantLabels};
use processors::Processors;
use processors::request_store::ExplainedRequests;
use processors::rule::Rule;
use processors::service_graphs::{EdgeStore, LATE_MS, MatchEvent};
use processors::span_ledger::Ledger;
use processors::span_reading::ProcessedPush;
use processors::time_slack::TimeSlack;
use registry::Registry;

use super::changed_series::{Totals, totals};
use super::{ExplainError, ExplainRequest};
use crate::dry_run::single_span_requests::SingleSpan;
use crate::push::aggregator::{Aggregator, Identity};
use crate::tenant_settings::limits;

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// An isolated aggregator with the tenant's settings.
#[derive(Debug)]
pub(super) struct Sandbox {
    aggregator: Aggregator,
    /// The outcomes of spans as requests, if they were found beforehand.
    requests: Option<ExplainedRequests>,
    /// The time of the last push or expiry, in milliseconds since the Unix epoch.
    now_ms: Cell<i64>,
}

impl Sandbox {
    pub(super) fn new(request: &ExplainRequest<'_>) -> Self {
        let identity = Identity {
            tenant: request.tenant.clone(),
            instance_label: request.instance_label.clone(),
            fallback_writer: None,
        };
        let config = Arc::clone(&request.config);
        let registry = Registry::new(limits(&config), 1);
        Self {
            aggregator: Aggregator::new(identity, config, registry, 0),
            requests: None,
            now_ms: Cell::new(0),
        }
    }

    /// Finds which spans are requests. That depends on the other spans of their push.
    pub(super) fn find_requests(&mut self, request: &[u8]) {
        let any_time = TimeSlack::around(0, std::time::Duration::MAX);
        if self.processors().requests.is_some()
            && let Ok(read) = ProcessedPush::read(request, self.processors(), any_time, None)
        {
            self.requests = Some(read.explain_requests());
        }
    }

    /// Returns the rule that has decided whether a span is a request, if the processor is on.
    pub(super) fn request_rule(&self, span: &SingleSpan<'_>) -> Option<Rule> {
        Some(self.requests.as_ref()?.rule(span.message))
    }

    /// Pushes a span that arrives at the given time.
    pub(super) fn push(&self, span: &SingleSpan<'_>, now_ns: u64) -> Result<Ledger, ExplainError> {
        self.now_ms.set((now_ns / 1_000_000) as i64);
        let slack = self.aggregator.time_slack(now_ns);
        let read = ProcessedPush::read(&span.request, self.processors(), slack, None);
        let mut read = read.map_err(|error| PushError::Malformed {
            problem: error.to_string(),
        })?;
        if let Some(requests) = &self.requests {
            read.decide_as(requests);
        }
        self.aggregator.apply(&mut read, self.now_ms.get());
        Ok(read.ledger)
    }

    /// Moves to the time when all spans that arrived by `last_ns` have waited long enough for their
    /// counterparts, and ends the wait.
    pub(super) fn expire(&self, last_ns: u64) -> Ledger {
        let wait = self
            .aggregator
            .config
            .processor
            .service_graphs
            .wait
            .as_nanos();
        let wait = u64::try_from(wait).unwrap_or(u64::MAX);
        let later = last_ns
            .saturating_add(wait)
            .saturating_add(LATE_MS.unsigned_abs() * 1_000_000)
            .saturating_add(NANOS_PER_SECOND);
        self.now_ms.set((later / 1_000_000) as i64);
        let mut ledger = self.aggregator.expire_edges(self.now_ms.get());
        ledger.merge(&self.aggregator.expire_requests(self.now_ms.get()));
        ledger
    }

    pub(super) fn processors(&self) -> &Processors {
        &self.aggregator.processors
    }

    /// Returns the processor whose labelled tables have a metric.
    pub(super) fn processor_of(&self, metric: &str) -> Option<ProcessorKind> {
        let labelled = self.processors().labelled_tables(&self.aggregator.tables);
        let found = labelled.iter().rfind(|it| it.has_metric(metric));
        found.map(|it| it.kind)
    }

    pub(super) fn edges(&self) -> &EdgeStore {
        &self.aggregator.edges
    }

    /// Sets the number that identifies the span of the next push in events.
    pub(super) fn number(&self, number: usize) {
        self.edges().record().number(number as u32);
    }

    /// Returns what happened to spans in the service graph since the last call.
    pub(super) fn events(&self) -> Vec<MatchEvent> {
        self.edges().record().take()
    }

    pub(super) fn external_labels(&self) -> &[(String, String)] {
        &self.aggregator.external_labels
    }

    pub(super) fn tenant_labels(&self) -> TenantLabels {
        TenantLabels::new(&self.aggregator.identity.tenant, self.external_labels())
    }

    pub(super) fn totals(&self) -> Totals {
        totals(
            &self.aggregator.registry,
            self.now_ms.get(),
            self.external_labels(),
            self.tenant_labels(),
        )
    }
}
