//! The updates of the processor `requests` in one push.

use api::processors::ProcessorKind;
use api::requests::{Place, SpanClass};
use model::LabelSetBuf;
use otlp::Span;
use registry::{InvalidLabels, KeyHasher, LaneKey, Registry, Update};

use super::span_classes::{ClassifiedSpan, Role};
use super::{CurrentResource, ProcessedPush, ResourceRange};
use crate::Tables;
use crate::attributes::Values;
use crate::span_fields::kind;
use crate::span_ledger::DiscardReason;
use crate::span_metrics::requests::Requests;
use crate::span_status::SpanStatus;

#[derive(Debug)]
pub(super) struct RequestUpdates<'a> {
    /// All spans but calls. Filtered ones are among them, or the spans inside them would become requests.
    spans: Vec<ClassifiedSpan>,
    /// The hash of each span's service.
    services: Vec<u64>,
    /// The updates of the spans that may be requests. Their `order` is the position in `spans`.
    updates: Vec<Update>,
    /// The encoded span and the resource for each of `spans`.
    sources: Vec<(&'a [u8], ResourceRange)>,
    errors: Vec<CallError<'a>>,
}

/// A client or server span that can fail an edge. Without span metrics, only these spans show which failures of
/// edges are answers such as 404. They are tallied by service and kind, and make no series.
#[derive(Debug)]
struct CallError<'a> {
    key: LaneKey,
    class: SpanClass,
    kind: &'static str,
    source: (&'a [u8], ResourceRange),
}

impl RequestUpdates<'_> {
    #[inline]
    pub(super) fn with_capacity(spans: usize) -> Self {
        Self {
            spans: Vec::with_capacity(spans),
            services: Vec::with_capacity(spans),
            updates: Vec::with_capacity(spans),
            sources: Vec::with_capacity(spans),
            errors: Vec::new(),
        }
    }
}

impl<'a> ProcessedPush<'a, '_> {
    /// It is not inlined, so that the loop over the spans stays small for tenants without this processor.
    #[inline(never)]
    pub(super) fn process_requests(
        &mut self,
        requests: &Requests,
        span: &Span<'a>,
        status: SpanStatus,
        current: &CurrentResource<'a>,
    ) {
        let values = Values {
            resource: current.range.of(&self.resource_values),
            span: &self.span_values,
        };
        let mut classified = requests.metrics.classifier.classify(span, values, status);
        if (status.is_error() || classified.class.is_failed)
            && matches!(span.kind, kind::CLIENT | kind::SERVER)
            && self.processors.span_metrics.is_none()
            && self.processors.service_graphs.is_some()
        {
            let kind = match span.kind {
                kind::CLIENT => "SPAN_KIND_CLIENT",
                _ => "SPAN_KIND_SERVER",
            };
            self.scratch.clear();
            self.scratch.extend_from_slice(kind.as_bytes());
            self.scratch
                .extend_from_slice(&current.requests_key.to_bytes());
            self.requests.errors.push(CallError {
                key: KeyHasher::new().key(&self.scratch),
                class: classified.class,
                kind,
                source: (span.message, current.range),
            });
        }
        if classified.role == Role::Caller {
            return;
        }
        let own = &mut self.requests;
        if classified.class.place == Place::Request
            && let Some(mut update) = requests.metrics.process(
                span,
                values,
                current.requests_key,
                &mut self.scratch,
                &mut self.is_weight_invalid,
                &mut self.filter_memos[ProcessorKind::Requests],
            )
        {
            update.order = own.spans.len() as u32;
            own.updates
                .push(Requests::with_outcome(update, classified.class.is_failed));
        }
        classified.id ^= current.service;
        classified.parent_id ^= current.service;
        own.spans.push(classified);
        own.services.push(current.service);
        own.sources.push((span.message, current.range));
    }

    pub(super) fn apply_requests(&mut self, registry: &Registry, tables: &Tables, now_ms: i64) {
        let (Some(table), Some(nesting)) = (&tables.requests, &tables.nesting) else {
            return;
        };
        let own = &mut self.requests;
        nesting.settle(&mut own.spans, &own.services, now_ms);
        let is_request = |span: &ClassifiedSpan| span.class.place == Place::Request;
        own.updates
            .retain(|it| own.spans.get(it.order as usize).is_some_and(is_request));
        let requests = own.spans.iter().filter(|it| is_request(it)).count() as u64;
        let filtered = requests - own.updates.len() as u64;
        let mut has_new_keys = false;
        let applied = registry.apply(table, &self.requests.updates, now_ms, |index, labels| {
            has_new_keys = true;
            self.write_request_labels(index, labels)
        });
        self.has_new_keys |= has_new_keys;
        self.ledger.overflowed += applied.overflowed;
        let ledger = &mut self.ledger[ProcessorKind::Requests];
        ledger.applied(applied);
        ledger
            .discarded
            .add(DiscardReason::RequestsFiltered, filtered);
        ledger
            .discarded
            .add(DiscardReason::NoRequest, self.accepted_spans - requests);
    }

    /// Returns the lane key, the weight and the class of each counted request. Jobs have [`Place::Other`], because
    /// their labels do not tell them from requests that have a caller. The spans that can fail an edge follow.
    pub fn classified_requests(&self) -> impl Iterator<Item = (LaneKey, f64, SpanClass)> {
        let requests = self.requests.updates.iter().filter_map(|update| {
            let mut span = *self.requests.spans.get(update.order as usize)?;
            if span.role == Role::Internal {
                span.class.place = Place::Other;
            }
            Some((update.key, update.weight, span.class))
        });
        let errors = self.requests.errors.iter();
        requests.chain(errors.map(|it| (it.key, 1.0, it.class)))
    }

    /// Writes the labels of one of the [`classified_requests`](Self::classified_requests).
    ///
    /// # Errors
    ///
    /// [`InvalidLabels`] if a value is not UTF-8.
    pub fn write_request_labels(
        &self,
        index: usize,
        labels: &mut LabelSetBuf,
    ) -> Result<(), InvalidLabels> {
        let (own, requests) = (&self.requests, self.processors.requests.as_ref());
        let source = own
            .updates
            .get(index)
            .and_then(|it| own.sources.get(it.order as usize));
        let error = index
            .checked_sub(own.updates.len())
            .and_then(|it| own.errors.get(it));
        self.reparse_for_labels(source.or(error.map(|it| &it.source)), |span, values| {
            requests
                .ok_or(InvalidLabels)?
                .metrics
                .write_labels(span, values, labels)
        })?;
        if let Some(error) = error {
            labels.push(api::requests::ERROR_SIDE_LABEL, error.kind);
        }
        Ok(())
    }

    /// Finds the requests of this push for an explanation, which then pushes its spans one by one.
    pub fn fix_requests(mut self, tables: &Tables) {
        if let Some(nesting) = &tables.nesting {
            nesting.settle(&mut self.requests.spans, &self.requests.services, 0);
            nesting.keep_places(&self.requests.spans);
        }
    }
}
