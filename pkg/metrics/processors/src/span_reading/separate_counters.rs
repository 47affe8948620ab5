//! The updates of span metrics that have tables of their own: calls with further dimensions, and span
//! events.

use otlp::fields::event;
use otlp::protobuf_reader::Fields;
use otlp::{AnyValue, Span, WireError};
use registry::{InvalidLabels, LaneKey, Registry, Update};
use telemetry::Expected as _;

use super::{CurrentResource, ProcessedPush};
use crate::Tables;
use crate::attributes::{Values, WantedKeys};
use crate::span_metrics::SpanMetrics;

/// The most events of a span that count. It is the default limit of SDKs:
/// <https://opentelemetry.io/docs/specs/otel/trace/sdk/#span-limits>. Writing the labels of an event
/// takes time that grows with the size of its span.
const MAX_EVENTS: usize = 128;

/// The updates of the separate counters in one push.
#[derive(Debug, Default)]
pub(super) struct CounterUpdates<'a> {
    /// One update for each update of the table of spans, in the same order.
    calls: Vec<Update>,
    events: Vec<Update>,
    /// The encoded event of each update, and the index of its span's update.
    event_sources: Vec<(&'a [u8], usize)>,
    /// The wanted values of the current event.
    event_values: Vec<Option<AnyValue<'a>>>,
}

impl<'a> ProcessedPush<'a, '_> {
    /// Adds the updates for the span whose update was added last.
    #[inline(never)]
    pub(super) fn process_separate_counters(
        &mut self,
        span_metrics: &SpanMetrics,
        span: &Span<'a>,
        resource: &CurrentResource<'a>,
        weight: f64,
    ) {
        let wanted = &self.processors.wanted;
        let updates = &mut self.counter_updates;
        let values = Values {
            resource: resource.range.of(&self.resource_values),
            span: &self.span_values,
        };
        let scratch = &mut self.scratch;
        if let Some(calls) = &span_metrics.calls {
            let key = calls.span_key(resource.calls_key, span, values, scratch);
            updates.calls.push(increment(key, weight));
        }
        let Some(events) = &span_metrics.events else {
            return;
        };
        let span_key = events.span_key(resource.events_key, span, values, scratch);
        for event in span.events().take(MAX_EVENTS).map_while(Result::ok) {
            let of_event = &mut updates.event_values;
            of_event.clear();
            of_event.resize(wanted.len(), None);
            if read_event(wanted, event.message, of_event).is_err() {
                continue;
            }
            let values = Values {
                span: of_event,
                ..values
            };
            let update = increment(events.event_key(span_key, values, scratch), weight);
            match updates.events.last_mut() {
                // An empty event has two bytes. An update for each would take far more memory than the
                // request.
                Some(last) if last.key == update.key => last.values[0] += weight,
                _ => {
                    let span_index = self.span_updates.len().saturating_sub(1);
                    updates.events.push(update);
                    updates.event_sources.push((event.message, span_index));
                }
            }
        }
    }

    /// Applies the updates to their tables. The ledger does not count them: it has their spans already.
    pub(super) fn apply_separate_counters(
        &self,
        span_metrics: &SpanMetrics,
        registry: &Registry,
        tables: &Tables,
        now_ms: i64,
    ) {
        let updates = &self.counter_updates;
        if let (Some(table), Some(calls)) = (&tables.calls, &span_metrics.calls) {
            registry.apply(table, &updates.calls, now_ms, |index, labels| {
                self.reparse_for_labels(self.span_sources.get(index), |span, values| {
                    calls.labels(span, values, labels)
                })
            });
        }
        if let (Some(table), Some(events)) = (&tables.events, &span_metrics.events) {
            registry.apply(table, &updates.events, now_ms, |index, labels| {
                let (event, span) = *updates
                    .event_sources
                    .get(index)
                    .expected()
                    .ok_or(InvalidLabels)?;
                self.reparse_for_labels(self.span_sources.get(span), |span, values| {
                    let mut of_event = values.span.to_vec();
                    read_event(&self.processors.wanted, event, &mut of_event)
                        .map_err(|_| InvalidLabels)?;
                    let values = Values {
                        span: &of_event,
                        ..values
                    };
                    events.labels(span, values, labels)
                })
            });
        }
    }
}

/// Returns the update that adds `weight` to a counter.
fn increment(key: LaneKey, weight: f64) -> Update {
    let mut update = Update::info(key);
    update.values[0] = weight;
    update
}

/// Adds the wanted values of an event to `out`. Values that it has already are kept.
fn read_event<'a>(
    wanted: &WantedKeys,
    event: &'a [u8],
    out: &mut [Option<AnyValue<'a>>],
) -> Result<(), WireError> {
    let mut fields = Fields::new(event);
    while let Some((number, value)) = fields.read()? {
        if number == event::ATTRIBUTES {
            wanted.collect(value.bytes(number)?, out)?;
        }
    }
    Ok(())
}
