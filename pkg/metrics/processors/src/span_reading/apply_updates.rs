//! Applies the updates of a push that has been read completely: to the registry, and to the store of waiting spans.

use api::processors::ProcessorKind;
use model::LabelSetBuf;
use otlp::Span;
use registry::{InvalidLabels, Registry};
use telemetry::Expected as _;

use super::{ProcessedPush, ResourceRange};
use crate::Tables;
use crate::attributes::Values;
use crate::request_store::RequestStore;
use crate::service_graphs::{EdgeStore, EdgeUpdates};
use crate::span_ledger::{DiscardReason, Ledger};

impl<'a> ProcessedPush<'a, '_> {
    /// Applies the updates of all processors, and completes the ledger. Spans wait in the stores from `arrival_ms` on.
    /// `count_edges` gets the edges that they complete, because expiry has to count edges, too.
    pub fn apply(
        &mut self,
        (registry, tables): (&Registry, &Tables),
        now_ms: i64,
        (store, requests, arrival_ms): (&EdgeStore, &RequestStore, i64),
        count_edges: impl FnOnce(EdgeUpdates, &mut Ledger),
    ) {
        // Requests come first, so that those which count at once get the last room under a limit.
        self.apply_requests((registry, tables), now_ms, (requests, arrival_ms));
        self.apply_span_metrics(registry, tables, now_ms);
        if let Some(edges) = self.match_half_edges(store, arrival_ms) {
            count_edges(edges, &mut self.ledger);
        }
        self.apply_host_info(registry, tables, now_ms);
        self.note_processors_off();
    }

    /// Writes the labels of one of the [`classified_spans`](Self::classified_spans). Returns whether they are valid.
    pub fn write_span_labels(&self, index: usize, labels: &mut LabelSetBuf) -> bool {
        let written = self.reparse_for_labels(self.span_sources.get(index), |span, values| {
            let span_metrics = self.processors.span_metrics.as_ref().expected();
            span_metrics
                .ok_or(InvalidLabels)?
                .write_labels(span, values, labels)
        });
        written.is_ok()
    }

    /// Applies the updates of span metrics to their tables.
    fn apply_span_metrics(&mut self, registry: &Registry, tables: &Tables, now_ms: i64) {
        let (Some(span_metrics), Some(table)) = (&self.processors.span_metrics, &tables.spans)
        else {
            return;
        };
        let mut has_new_keys = false;
        let applied = registry.apply(table, &self.span_updates, now_ms, |index, labels| {
            // The registry asks for labels only if the lane lacks the key, so most spans never get here.
            has_new_keys = true;
            self.reparse_for_labels(self.span_sources.get(index), |span, values| {
                span_metrics.labels(span, values, labels)
            })
        });
        self.has_new_keys |= has_new_keys;
        self.apply_separate_counters(span_metrics, registry, tables, now_ms);
        if let (Some(table), Some(info)) = (&tables.target_info, &span_metrics.target_info) {
            let sources = &self.target_info_sources;
            registry.apply(table, &self.target_info_updates, now_ms, |index, labels| {
                let source = sources.get(index).expected().ok_or(InvalidLabels)?;
                info.labels(*source, labels)
            });
        }
        self.ledger[ProcessorKind::SpanMetrics].applied(applied);
        self.ledger.overflowed += applied.overflowed;
    }

    /// Adds the half-edges to a store, and returns the edges that they complete; `None` without
    /// service graphs.
    pub fn match_half_edges(&mut self, store: &EdgeStore, now_ms: i64) -> Option<EdgeUpdates> {
        let service_graphs = self.processors.service_graphs.as_ref()?;
        let (rules, mut halves) = (service_graphs.rules(), std::mem::take(&mut self.half_edges));
        Some(store.offer(&mut halves, rules, now_ms, |half, labels| {
            let source = self.half_edge_sources.get(half.source as usize);
            self.reparse_for_labels(source, |span, values| {
                service_graphs.describe(half, (span, values), labels)
            })
        }))
    }

    /// Removes the spans from the ledger. They are counted elsewhere, and are here only to
    /// complete the edges of other spans.
    pub fn exclude_from_ledger(&mut self) {
        self.ledger = Ledger::default();
        for half in &mut self.half_edges {
            half.is_already_counted = true;
        }
    }

    /// Applies the updates of host info.
    fn apply_host_info(&mut self, registry: &Registry, tables: &Tables, now_ms: i64) {
        let (Some(host_info), Some(table)) = (&self.processors.host_info, &tables.hosts) else {
            return;
        };
        registry.apply(table, &self.host_updates, now_ms, |index, labels| {
            let resource = *self
                .host_sources
                .get(index)
                .expected()
                .ok_or(InvalidLabels)?;
            let values = Values {
                resource: resource.of(&self.resource_values),
                span: &[],
            };
            host_info.labels(values, labels)
        });
        // An update stands for a whole resource, so the result of the registry is not a number of spans.
        self.ledger[ProcessorKind::HostInfo].counted += self.host_span_count;
    }

    /// Counts the spans as discarded for each disabled processor. This uses the settings with
    /// which the push was read, because a processor may be enabled before the push is recorded.
    fn note_processors_off(&mut self) {
        for kind in ProcessorKind::with_series().filter(|kind| !self.processors.is_on(*kind)) {
            let discarded = &mut self.ledger[kind].discarded;
            discarded.add(DiscardReason::ProcessorOff, self.accepted_spans);
        }
    }

    /// Parses a span again to write its labels. This happens only where a lane meets a new key.
    pub(super) fn reparse_for_labels(
        &self,
        source: Option<&(&'a [u8], ResourceRange)>,
        labels: impl FnOnce(&Span<'a>, Values<'_, 'a>) -> Result<(), InvalidLabels>,
    ) -> Result<(), InvalidLabels> {
        let (message, resource) = *source.expected().ok_or(InvalidLabels)?;
        let wanted = &self.processors.wanted;
        let mut values = vec![None; wanted.len()];
        let span = Span::parse_with(message, |attribute| {
            wanted.collect(attribute, &mut values).map(|_| ())
        });
        let span = span.ok().expected().ok_or(InvalidLabels)?;
        let values = Values {
            resource: resource.of(&self.resource_values),
            span: &values,
        };
        labels(&span, values)
    }
}
