//! Explains the service graph of a request: which spans form an edge (one call between two
//! services), and which settings would connect more of them.
//!
//! All spans are pushed to a sandbox, one by one. Its edge store keeps a span until the other side of
//! the call arrives, so the result for a span often comes with a later one. The store therefore emits
//! a [`MatchEvent`] for each result, with the numbers of the spans that it concerns.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::processors::ProcessorKind;
use model::LabelSetBuf;
use overrides::{ServiceGraphsConfig, TenantConfig};
use processors::service_graphs::{EdgeLabels, MatchEvent, MatchedSpan};
use processors::span_ledger::{DiscardReason, Discarded, Ledger};
use registry::LABEL_OVERFLOW;

use super::{EDGE_METRIC_PREFIX, Explainer, OVERFLOW_LABEL};
use crate::dry_run::explain::changed_series::changed;
use crate::dry_run::explain::sandbox::Sandbox;
use crate::dry_run::explain::{
    ChangedSeries, ExplainError, ExplainRequest, ExplainedProcessor, Rule, Verdict,
};

/// Metrics of spans that are part of no edge.
const LOST_SPAN_METRICS: [&str; 2] = [
    "traces_service_graph_unpaired_spans_total",
    "traces_service_graph_dropped_spans_total",
];

/// The name of a boolean setting, and a function that returns its field.
type BooleanSetting = (&'static str, fn(&mut ServiceGraphsConfig) -> &mut bool);

/// The settings of service graphs with which more spans form edges.
const PAIRING_SETTINGS: [BooleanSetting; 4] = [
    ("use_span_links", |settings| &mut settings.use_span_links),
    ("pair_any_span_kind", |settings| {
        &mut settings.pair_any_span_kind
    }),
    ("bridge_internal_spans", |settings| {
        &mut settings.bridge_internal_spans
    }),
    ("database_wait_for_server", |settings| {
        &mut settings.database_wait_for_server
    }),
];

impl Explainer<'_, '_> {
    /// Finds out which services use one span id for both sides of a call. The edge store notices
    /// that when the client span arrives first, so the spans are tried in both orders.
    pub(super) fn learn_id_sharing(&mut self) -> Result<(), ExplainError> {
        let sandbox = Sandbox::new(self.request);
        for single in self.singles.iter().rev().chain(self.singles) {
            let end = single.span().map_or(0, |span| span.end_time_unix_nano);
            sandbox.push(single, self.request.now_unix_nanos.unwrap_or(end))?;
        }
        self.services_sharing_ids = sandbox.edges().services_sharing_ids();
        self.sandbox
            .edges()
            .learn_id_sharing(&self.services_sharing_ids);
        Ok(())
    }

    /// Records the results after a push: for the pushed span, and for earlier spans that it completed
    /// an edge with. `series` are the service-graph series that the push changed.
    pub(super) fn record_edges(&mut self, index: usize, ledger: &Ledger, series: &[ChangedSeries]) {
        let events = self.sandbox.events();
        let mut discarded_by_event = Discarded::default();
        let mut has_result = false;
        for event in &events {
            has_result |= spans_with_result(event).any(|span| span.number as usize == index);
            if let MatchEvent::Discarded { span, reason } = event {
                discarded_by_event.add(*reason, u64::from(span.is_settled));
            }
        }
        if let Some(edges) = self.edges_of(index) {
            // A span that is no side of a call, such as an internal one, never reaches the edge
            // store. It has no event: the ledger has its reason, beside those of the events.
            let reason = super::first_additional_reason(
                &ledger[ProcessorKind::ServiceGraphs].discarded,
                &discarded_by_event,
            );
            edges.waits = !has_result && reason.is_none();
            if let Some(reason) = reason.filter(|_| !has_result) {
                edges.verdict = Verdict::Discarded(reason.into());
            }
        }
        self.apply_events(&events, series, false);
    }

    /// Records the results for the spans that still wait for a counterpart.
    pub(super) fn expire(&mut self) {
        self.sandbox.expire(self.last_unix_nanos);
        let series = changed(&self.totals, &self.sandbox.totals());
        let events = self.sandbox.events();
        self.apply_events(&events, &series, true);
    }

    /// Applies the results in events to the explanations of their spans. `is_end` is true after the
    /// last span, when none can find its counterpart any more.
    fn apply_events(&mut self, events: &[MatchEvent], series: &[ChangedSeries], is_end: bool) {
        for event in events {
            match event {
                MatchEvent::Edge {
                    client,
                    server,
                    labels,
                } => {
                    let edge_series = self.series_of(labels, series, false);
                    for (side, other) in [(client, server), (server, client)] {
                        let Some(side) = side else {
                            continue;
                        };
                        let is_alone = other.is_none();
                        let Some(edges) = self.with_verdict(*side, Verdict::Counted) else {
                            continue;
                        };
                        edges.waits &= is_end && is_alone;
                        edges
                            .with
                            .extend(other.map(|other| other.number as usize + 1));
                        edges.series.extend(edge_series.iter().cloned());
                    }
                }
                MatchEvent::Discarded { span, reason } => {
                    if let Some(edges) = self.with_verdict(*span, Verdict::Discarded(reason.into()))
                    {
                        // It did not lack a counterpart: another span of its service was counted
                        // for the same call.
                        edges.waits &= is_end && *reason != DiscardReason::SameCall;
                    }
                }
                MatchEvent::Lost { span, labels } => {
                    let lost_series = self.series_of(labels, series, true);
                    if let Some(edges) = self.edges_of(span.number as usize) {
                        edges.series.extend(lost_series);
                    }
                }
            }
        }
    }

    /// Returns the service-graph result of a span, with the verdict if this event was the span's entry
    /// in the ledger. A client span can have further events, because several servers may follow.
    fn with_verdict(
        &mut self,
        span: MatchedSpan,
        verdict: Verdict,
    ) -> Option<&mut ExplainedProcessor> {
        let edges = self.edges_of(span.number as usize)?;
        if span.is_settled {
            edges.verdict = verdict;
        }
        Some(edges)
    }

    /// Returns the service-graph result of a span.
    fn edges_of(&mut self, index: usize) -> Option<&mut ExplainedProcessor> {
        let processors = &mut self.explained.get_mut(index)?.processors;
        let mut processors = processors.iter_mut();
        processors.find(|processor| processor.processor == ProcessorKind::ServiceGraphs.name())
    }

    /// Selects the series with these labels from those that changed: the series of an edge, or with
    /// `is_lost` those that count a span without an edge.
    fn series_of(
        &self,
        labels: &EdgeLabels,
        series: &[ChangedSeries],
        is_lost: bool,
    ) -> Vec<ChangedSeries> {
        let mut own = LabelSetBuf::new();
        if let Some(service_graphs) = &self.sandbox.processors().service_graphs {
            service_graphs.edge_labels(labels, &mut own);
        }
        let (tenant_labels, mut protected) = (self.sandbox.tenant_labels(), LabelSetBuf::new());
        let own = tenant_labels.protect(own.finish(), &mut protected);
        let of_kind = |series: &&ChangedSeries| {
            series.metric.starts_with(EDGE_METRIC_PREFIX)
                && LOST_SPAN_METRICS.contains(&&*series.metric) == is_lost
        };
        let is_own = |series: &&ChangedSeries| {
            let has = |(name, value): (&str, &str)| {
                let label = series.labels.get(name);
                label.is_some_and(|label| label == value || label == LABEL_OVERFLOW)
            };
            let is_others = |(name, value): (&String, &String)| {
                own.get(name).is_none() && !self.is_external(name, value)
            };
            own.iter().all(has) && !series.labels.iter().any(is_others)
        };
        let all = series.iter().filter(of_kind);
        let matching: Vec<_> = all.clone().filter(is_own).cloned().collect();
        // Beyond a limit, the edge is counted in an overflow series, which lacks some of its labels.
        let is_overflow = |series: &&ChangedSeries| {
            let is_own_or_external = |(name, value): (&String, &String)| {
                own.get(name) == Some(value) || self.is_external(name, value)
            };
            series.labels.contains_key(OVERFLOW_LABEL)
                && series
                    .labels
                    .iter()
                    .filter(|(name, _)| *name != OVERFLOW_LABEL)
                    .all(is_own_or_external)
        };
        match matching.is_empty() {
            true => all.filter(is_overflow).cloned().collect(),
            false => matching,
        }
    }

    fn is_external(&self, name: &str, value: &str) -> bool {
        let external = self.sandbox.external_labels();
        external
            .iter()
            .any(|label| label.0 == name && label.1 == value)
    }

    /// Adds a rule for each setting that would connect a span with another one of the request.
    pub(super) fn suggest_settings(&mut self) -> Result<(), ExplainError> {
        let config = &self.request.config;
        if self.sandbox.processors().service_graphs.is_none() {
            return Ok(());
        }
        let known = self.pairs(config)?;
        for (name, field) in PAIRING_SETTINGS {
            let mut config = TenantConfig::clone(config);
            let is_on = field(&mut config.processor.service_graphs);
            if std::mem::replace(is_on, true) {
                continue;
            }
            for (span, other) in self.pairs(&Arc::new(config))?.difference(&known) {
                let finding = format!("false: with true, it makes an edge with span {}", other + 1);
                if let Some(edges) = self.edges_of(*span) {
                    edges.rules.retain(|rule| rule.rule != name);
                    edges.rules.push(Rule::new(name, finding));
                }
            }
        }
        Ok(())
    }

    /// Returns the pairs of spans that form an edge with the given settings, in both directions.
    fn pairs(&self, config: &Arc<TenantConfig>) -> Result<BTreeSet<(usize, usize)>, ExplainError> {
        let request = ExplainRequest {
            config: Arc::clone(config),
            ..self.request.clone()
        };
        let sandbox = Sandbox::new(&request);
        sandbox.edges().learn_id_sharing(&self.services_sharing_ids);
        for (index, span) in self.explained.iter().enumerate() {
            if let Some(single) = self.singles.get(index).filter(|_| span.refused.is_none()) {
                sandbox.number(index);
                sandbox.push(single, span.now_unix_nanos)?;
            }
        }
        sandbox.expire(self.last_unix_nanos);
        let mut pairs = BTreeSet::new();
        for event in sandbox.events() {
            if let MatchEvent::Edge {
                client: Some(client),
                server: Some(server),
                ..
            } = event
            {
                let (client, server) = (client.number as usize, server.number as usize);
                pairs.extend([(client, server), (server, client)]);
            }
        }
        Ok(pairs)
    }
}

/// Returns the spans that an event counted in the ledger.
fn spans_with_result(event: &MatchEvent) -> impl Iterator<Item = MatchedSpan> {
    let sides = match event {
        MatchEvent::Edge { client, server, .. } => [*client, *server],
        MatchEvent::Discarded { span, .. } => [Some(*span), None],
        MatchEvent::Lost { .. } => [None, None],
    };
    sides.into_iter().flatten().filter(|side| side.is_settled)
}
