//! Runs a tenant's processors over one push: a single pass over the encoded OTLP request
//! produces the updates of all metric tables.
//!
//! The request is never decoded into owned messages. Labels are written only where a lane meets
//! a lane key for the first time; then the span is parsed again.

mod apply_updates;
mod request_updates;
mod separate_counters;
mod span_acceptance;

use api::processors::{PerProcessor, ProcessorKind};
use otlp::fields::resource;
use otlp::{AnyValue, Request, ResourceSpans, ScopeSpans, Span, WireError};
use registry::{InvalidLabels, LaneKey, Update};
use telemetry::Expected as _;

use crate::Processors;
use crate::attributes::id_padding::padded;
use crate::attributes::{KeySet, Values};
use crate::filter_watch::FilterResult;
use crate::request_store::ClassifiedSpan;
use crate::service_graphs::{HalfEdge, Outcome, ResourceSide, ServiceGraphs};
use crate::span_fields::kind;
use crate::span_filter::FilterMemo;
use crate::span_ledger::{DiscardReason, Ledger};
use crate::span_metrics::SpanMetrics;
use crate::span_status::SpanStatus;
use crate::time_slack::{TimeSlack, has_no_time};

use self::request_updates::RequestUpdates;
use self::separate_counters::CounterUpdates;
use self::span_acceptance::SpanAcceptance;
pub use self::span_acceptance::StoredSpans;

/// The size of a small span in bytes, to estimate how many spans a request has. Buffers start with
/// that capacity: memory that is never written costs nothing, but growing copies the buffer.
const SMALL_SPAN_BYTES: usize = 384;

/// The updates of one push, with the encoded spans that their labels are read from.
///
/// No update is applied before the whole push has been read, so that a request with an error near
/// its end changes nothing.
#[derive(Debug)]
pub struct ProcessedPush<'a, 'p> {
    processors: &'p Processors,
    acceptance: SpanAcceptance,
    /// The outcome of each span so far.
    pub ledger: Ledger,
    /// Whether the key of one of the updates of span metrics or requests was new.
    pub has_new_keys: bool,
    span_updates: Vec<Update>,
    /// The encoded span of each update, and its resource.
    span_sources: Vec<Source<'a>>,
    /// The class of each update's span.
    classified: Vec<ClassifiedSpan>,
    /// The internal spans that span metrics have filtered, with their traces. They can lie between nested requests.
    filtered_steps: Vec<([u8; 16], Source<'a>)>,
    counter_updates: CounterUpdates<'a>,
    requests: RequestUpdates<'a>,
    target_info_updates: Vec<Update>,
    target_info_sources: Vec<ResourceSpans<'a>>,
    half_edges: Vec<HalfEdge>,
    /// The encoded spans of the half-edges, and their resources.
    half_edge_sources: Vec<Source<'a>>,
    host_updates: Vec<Update>,
    /// The resource of each host.
    host_sources: Vec<ResourceRange>,
    /// Spans of resources with a host.
    host_span_count: u64,
    /// Spans that reached the processors.
    accepted_spans: u64,
    /// The wanted attribute values of all resources, one resource after the other.
    resource_values: Vec<Option<AnyValue<'a>>>,
    span_values: Vec<Option<AnyValue<'a>>>,
    /// The wanted keys that the current span has.
    span_keys: KeySet,
    scratch: Vec<u8>,
    filter_memos: PerProcessor<FilterMemo>,
    failure_memo: FilterMemo,
    /// Whether the current span has an invalid weight.
    is_weight_invalid: bool,
}

/// An encoded span with its resource.
type Source<'a> = (&'a [u8], ResourceRange);

/// The part of [`ProcessedPush::resource_values`] that belongs to one resource.
#[derive(Clone, Copy, Debug)]
struct ResourceRange {
    start: u32,
    end: u32,
}

/// The resource whose spans are read at the moment.
#[derive(Clone, Copy)]
struct CurrentResource<'a> {
    resource_spans: ResourceSpans<'a>,
    key: LaneKey,
    calls_key: LaneKey,
    events_key: LaneKey,
    requests_key: LaneKey,
    /// The hash of its service, if the processor `requests` is on.
    service: u32,
    range: ResourceRange,
    has_target: bool,
    side: ResourceSide,
}

impl ResourceRange {
    /// Returns the range from `start` to the last value that is set, and removes the rest. Nearly all wanted keys are
    /// those of spans, and would take more than a kilobyte for each resource.
    fn trimmed(all: &mut Vec<Option<AnyValue<'_>>>, start: usize) -> Self {
        let own = all.split_at(start).1;
        let length = own
            .iter()
            .rposition(Option::is_some)
            .map_or(0, |last| last + 1);
        all.truncate(start + length);
        Self {
            start: start as u32,
            end: all.len() as u32,
        }
    }

    #[inline]
    fn of<'v, 'a>(self, all: &'v [Option<AnyValue<'a>>]) -> &'v [Option<AnyValue<'a>>] {
        let range = self.start as usize..self.end as usize;
        all.get(range).expected().unwrap_or_default()
    }
}

impl CurrentResource<'_> {
    /// Computes the parts of lane keys that all spans of a resource or scope share.
    fn set_keys(&mut self, processors: &Processors, values: Values<'_, '_>, scratch: &mut Vec<u8>) {
        if let Some(requests) = &processors.requests {
            self.requests_key = requests.metrics.resource_key(values, scratch);
            self.service = requests.metrics.classifier.service(values, scratch);
        }
        if let Some(span_metrics) = &processors.span_metrics {
            self.key = span_metrics.resource_key(values, scratch);
            if let Some(calls) = &span_metrics.calls {
                self.calls_key = calls.resource_key(values, scratch);
            }
            if let Some(events) = &span_metrics.events {
                self.events_key = events.resource_key(values, scratch);
            }
        }
        if let Some(service_graphs) = &processors.service_graphs {
            self.side = service_graphs.resource_side(values, scratch);
        }
    }
}

impl<'a, 'p> ProcessedPush<'a, 'p> {
    /// Reads a push and runs the processors over its spans. With `stored`, it also notes which spans are
    /// stored for queries.
    ///
    /// # Errors
    ///
    /// [`WireError`] if anything but a single span is not OTLP.
    pub fn read(
        request: &'a [u8],
        processors: &'p Processors,
        slack: TimeSlack,
        stored: Option<StoredSpans>,
    ) -> Result<Self, WireError> {
        let spans = request.len() / SMALL_SPAN_BYTES + 1;
        let halves = processors.service_graphs.as_ref().map_or(0, |_| spans);
        let mut processed = Self {
            processors,
            acceptance: SpanAcceptance::new(slack, stored),
            ledger: Ledger::default(),
            has_new_keys: false,
            span_updates: Vec::with_capacity(spans),
            span_sources: Vec::with_capacity(spans),
            classified: Vec::with_capacity(spans),
            filtered_steps: Vec::new(),
            counter_updates: CounterUpdates::default(),
            requests: RequestUpdates::with_capacity(
                processors.requests.as_ref().map_or(0, |_| spans),
            ),
            target_info_updates: Vec::new(),
            target_info_sources: Vec::new(),
            half_edges: Vec::with_capacity(halves),
            half_edge_sources: Vec::with_capacity(halves),
            host_updates: Vec::new(),
            host_sources: Vec::new(),
            host_span_count: 0,
            accepted_spans: 0,
            resource_values: Vec::new(),
            span_values: vec![None; processors.wanted.len()],
            span_keys: KeySet::default(),
            scratch: Vec::new(),
            filter_memos: PerProcessor::default(),
            failure_memo: FilterMemo::default(),
            is_weight_invalid: false,
        };
        for resource_spans in Request::new(request).resource_spans() {
            processed.read_resource_spans(resource_spans?)?;
        }
        Ok(processed)
    }

    fn read_resource_spans(&mut self, resource_spans: ResourceSpans<'a>) -> Result<(), WireError> {
        let wanted = &self.processors.wanted;
        let start = self.resource_values.len();
        self.resource_values.resize(start + wanted.len(), None);
        let values = self.resource_values.split_at_mut(start).1;
        for resource in resource_spans.resources() {
            let mut fields = otlp::protobuf_reader::Fields::new(resource?);
            while let Some((number, value)) = fields.read()? {
                if number == resource::ATTRIBUTES {
                    wanted.collect(value.bytes(number)?, values)?;
                    // Nearly all further attributes follow, and have fewer than 128 bytes.
                    while let Some(attribute) = fields.read_short(resource::ATTRIBUTES_TAG) {
                        wanted.collect(attribute, values)?;
                    }
                }
            }
        }
        wanted.collect_whole_resource(resource_spans, values);
        let range = ResourceRange::trimmed(&mut self.resource_values, start);
        let values = Values {
            resource: range.of(&self.resource_values),
            span: &[],
        };
        let mut current = CurrentResource {
            resource_spans,
            key: LaneKey::default(),
            calls_key: LaneKey::default(),
            events_key: LaneKey::default(),
            requests_key: LaneKey::default(),
            service: 0,
            range,
            // With target info off, it counts as done, so that each span checks only this flag.
            has_target: self.processors.target_info().is_none(),
            side: ResourceSide::default(),
        };
        // The resource is hashed once here, so that each span hashes only its own dimensions.
        current.set_keys(self.processors, values, &mut self.scratch);
        let host = match &self.processors.host_info {
            Some(host_info) => host_info.update(values, &mut self.scratch),
            None => Ok(None),
        };
        let before = self.accepted_spans;
        for scope_spans in resource_spans.scope_spans() {
            let scope_spans = scope_spans?;
            if wanted.has_scope {
                self.read_scope_spans(scope_spans, range, &mut current)?;
                continue;
            }
            for span in scope_spans.spans() {
                self.read_span(span?, &mut current)?;
            }
        }
        let hosts = self.host_updates.len();
        self.add_host(host, range, self.accepted_spans - before);
        if self.accepted_spans == before && self.host_updates.len() == hosts {
            // An empty resource takes two bytes of the request. Without this, a request of many
            // of them would take far more memory than its size.
            self.resource_values.truncate(start);
        }
        Ok(())
    }

    /// Reads the spans of one scope, if dimensions use the instrumentation scope. The scope then
    /// has its own copy of the resource's values, with its name and version added.
    fn read_scope_spans(
        &mut self,
        scope_spans: ScopeSpans<'a>,
        resource: ResourceRange,
        current: &mut CurrentResource<'a>,
    ) -> Result<(), WireError> {
        let wanted = &self.processors.wanted;
        let mut values = Vec::with_capacity(wanted.len());
        values.extend_from_slice(resource.of(&self.resource_values));
        values.resize(wanted.len(), None);
        wanted.collect_scope(scope_spans, &mut values);
        let of_scope = Values {
            resource: &values,
            span: &[],
        };
        current.set_keys(self.processors, of_scope, &mut self.scratch);
        let start = self.resource_values.len();
        self.resource_values.append(&mut values);
        current.range = ResourceRange::trimmed(&mut self.resource_values, start);
        let before = self.accepted_spans;
        for span in scope_spans.spans() {
            self.read_span(span?, current)?;
        }
        if self.accepted_spans == before {
            self.resource_values.truncate(start);
        }
        Ok(())
    }

    /// Adds the host of a resource that has `spans` spans.
    fn add_host(
        &mut self,
        host: Result<Option<Update>, InvalidLabels>,
        resource: ResourceRange,
        spans: u64,
    ) {
        let discarded = &mut self.ledger[ProcessorKind::HostInfo].discarded;
        match host {
            Ok(Some(update)) => {
                self.host_updates.push(update);
                self.host_sources.push(resource);
                self.host_span_count += spans;
            }
            Ok(None) => discarded.add(DiscardReason::NoHost, spans),
            Err(InvalidLabels) => discarded.add(DiscardReason::InvalidUtf8, spans),
        }
    }

    #[inline]
    fn read_span(
        &mut self,
        message: &'a [u8],
        current: &mut CurrentResource<'a>,
    ) -> Result<(), WireError> {
        self.ledger.received += 1;
        // A span has few of the wanted attributes, so only those of the previous span are cleared.
        self.span_keys.clear_values(&mut self.span_values);
        let wanted = &self.processors.wanted;
        let (values, mut keys) = (&mut self.span_values, KeySet::default());
        let read = Span::parse_with(message, |attribute| {
            keys.add(wanted.collect(attribute, values)?);
            Ok(())
        });
        // Also after an error: the next span must not inherit the values that were read until then.
        self.span_keys = keys;
        let Ok(span) = read else {
            // The span's length is intact, so the spans after it can still be read.
            self.acceptance.note_malformed(message);
            self.discard(DiscardReason::MalformedSpan);
            return Ok(());
        };
        // Short ids are padded. Cutting long ones could pair spans that have nothing in common.
        if span.trace_id.len() > 16 || span.span_id.len() > 8 || span.parent_span_id.len() > 8 {
            self.acceptance.note(&span);
            self.discard(DiscardReason::InvalidId);
            return Ok(());
        }
        if !self.acceptance.admits(&span) {
            self.discard(match has_no_time(span.end_time_unix_nano) {
                true => DiscardReason::NoEndTime,
                false => DiscardReason::OutsideMetricsIngestionSlack,
            });
            return Ok(());
        }
        self.accepted_spans += 1;
        // Each processor reads the weight, but an invalid one is counted once for each span.
        self.is_weight_invalid = false;
        let processors = self.processors;
        let values = Values {
            resource: current.range.of(&self.resource_values),
            span: &self.span_values,
        };
        let memo = &mut self.failure_memo;
        let status = processors.status_keys.read(&span, values, keys, memo);
        if let Some(service_graphs) = &processors.service_graphs {
            self.process_service_graphs(service_graphs, &span, status, current);
        }
        if let Some(span_metrics) = &processors.span_metrics {
            self.process_span_metrics(span_metrics, &span, status, current)?;
        }
        if let Some(requests) = &processors.requests {
            self.process_requests(requests, &span, status, current);
        }
        self.ledger.invalid_weights += u64::from(self.is_weight_invalid);
        Ok(())
    }

    fn discard(&mut self, reason: DiscardReason) {
        self.ledger.discarded.add(reason, 1);
    }

    #[inline]
    fn process_service_graphs(
        &mut self,
        service_graphs: &ServiceGraphs,
        span: &Span<'a>,
        status: SpanStatus,
        current: &CurrentResource<'a>,
    ) {
        let values = Values {
            resource: current.range.of(&self.resource_values),
            span: &self.span_values,
        };
        let outcome = service_graphs.process(
            (span, status),
            (values, self.span_keys),
            current.side,
            &mut self.scratch,
            &mut self.is_weight_invalid,
            &mut self.filter_memos[ProcessorKind::ServiceGraphs],
        );
        let discarded = &mut self.ledger[ProcessorKind::ServiceGraphs].discarded;
        let source = self.half_edge_sources.len() as u32;
        match outcome {
            Outcome::OtherKind => {
                discarded.add(DiscardReason::KindNotApplicable, 1);
            }
            Outcome::NoService => discarded.add(DiscardReason::NoServiceName, 1),
            Outcome::Half(half) => {
                self.half_edges.push(HalfEdge { source, ..half });
                self.half_edge_sources.push((span.message, current.range));
            }
            Outcome::Linked(half) => {
                let half = HalfEdge { source, ..half };
                self.half_edges
                    .extend(service_graphs.half_edges_of_links(half, span));
                self.half_edge_sources.push((span.message, current.range));
            }
            Outcome::Bridge(half) => {
                discarded.add(DiscardReason::KindNotApplicable, 1);
                // It is no side of a call, but a child finds its caller through it.
                self.half_edges.push(half);
            }
        }
    }

    #[inline]
    fn process_span_metrics(
        &mut self,
        span_metrics: &SpanMetrics,
        span: &Span<'a>,
        status: SpanStatus,
        current: &mut CurrentResource<'a>,
    ) -> Result<(), WireError> {
        let values = Values {
            resource: current.range.of(&self.resource_values),
            span: &self.span_values,
        };
        let update = span_metrics.process(
            span,
            values,
            current.key,
            &mut self.scratch,
            &mut self.is_weight_invalid,
            &mut self.filter_memos[ProcessorKind::SpanMetrics],
        );
        let Some(update) = update else {
            let discarded = &mut self.ledger[ProcessorKind::SpanMetrics].discarded;
            discarded.add(DiscardReason::SpanMetricsFiltered, 1);
            if matches!(span.kind, kind::INTERNAL | kind::UNSPECIFIED) {
                self.filtered_steps
                    .push((padded(span.trace_id), (span.message, current.range)));
            }
            return Ok(());
        };
        let classified = span_metrics.classifier.classify(span, values, status);
        self.classified.push(classified);
        self.span_updates.push(update);
        self.span_sources.push((span.message, current.range));
        if span_metrics.calls.is_some() || span_metrics.events.is_some() {
            self.process_separate_counters(span_metrics, span, current, update.weight);
        }
        // This follows the filter, so that a resource whose spans are all filtered gets no target info.
        if !current.has_target {
            current.has_target = true;
            if let Some(info) = span_metrics.target_info.as_ref().expected()
                && let Some(target) = info.update(current.resource_spans)?
            {
                self.target_info_updates.push(target);
                self.target_info_sources.push(current.resource_spans);
            }
        }
        Ok(())
    }

    /// Returns what the filter of each processor did to the spans.
    pub fn filter_results(&self) -> PerProcessor<FilterResult> {
        let mut results = PerProcessor::default();
        for kind in ProcessorKind::all() {
            results[kind] = self.filter_memos[kind].result;
        }
        results
    }

    /// Returns the stored spans if they were to be noted.
    pub fn stored_spans(&self) -> Option<StoredSpans> {
        self.acceptance.stored
    }
}

#[cfg(test)]
mod tests {
    use tenant_config::TenantConfig;

    use super::*;

    /// Guards against a threat in docs/internals/threats.md.
    #[test]
    fn resources_without_spans_take_no_memory() {
        let config = TenantConfig {
            processors: tenant_config::Processors::from_iter([
                tenant_config::Processor::SpanMetrics,
                tenant_config::Processor::ServiceGraphs,
            ]),
            ..TenantConfig::default()
        };
        let processors = Processors::new(&config);
        assert!(processors.wanted.len() > 0);
        let request = [0x0a, 0].repeat(1 << 20);
        let slack = TimeSlack::around(0, std::time::Duration::ZERO);
        let processed = ProcessedPush::read(&request, &processors, slack, None).unwrap();
        assert!(processed.resource_values.capacity() < 100);
    }
}
