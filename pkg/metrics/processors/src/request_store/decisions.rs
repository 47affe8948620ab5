//! The results of one operation of the store, which the caller counts after the lock is released.

use std::sync::Arc;

use api::processors::ProcessorKind;
use api::requests::SpanClass;
use model::{LabelSet, LabelSetBuf};
use registry::{InvalidLabels, LaneKey, MAX_METRICS, Registry, TableId, Update};
use telemetry::Expected as _;

use super::node::{Candidate, Role, SpanFacts, flag};
use super::series_cache::Series;
use crate::span_ledger::{DiscardReason, Ledger};

const NANOS_PER_SECOND: f64 = 1e9;

/// The requests that were decided, and the outcomes of spans.
#[derive(Clone, Debug, Default)]
#[must_use = "the requests are lost unless they are counted"]
pub struct Decisions {
    pub(super) updates: Vec<Update>,
    /// The series and the class of each update.
    pub(super) sources: Vec<(Arc<Series>, SpanClass)>,
    /// The spans of the ledger that are no requests, and the requests that a filter excludes.
    pub(super) left_out: u64,
    pub(super) excluded: u64,
    /// The spans of the ledger that have got one of the outcomes above.
    pub(super) settled: u64,
    /// The outcome of each span, if the caller wants to know.
    pub(super) outcomes: Option<Vec<SpanOutcome>>,
}

/// The outcome of a span that could have been a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Request,
    /// A filter excludes its request.
    Excluded,
    /// It is no request, but fails that of another span.
    AddsFailure,
    /// Another server span names its request.
    SameRequest,
    /// Spans inside or beside it are the requests.
    Wrapper,
    /// It is a receive span without a message.
    Poll,
    /// It is an internal span of work that has begun elsewhere in its service.
    Step,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SpanOutcome {
    /// The index of the span in its push, and the key of its series unless a filter excludes it.
    pub(super) source: u32,
    pub(super) key: Option<LaneKey>,
    /// The index of the update that it has caused.
    pub(super) update: Option<usize>,
    pub(super) is_failed: bool,
    pub(super) outcome: Outcome,
}

impl Decisions {
    /// Adds the requests to their table, and the outcomes of spans to a ledger.
    pub fn count(&self, registry: &Registry, table: &TableId, now_ms: i64, ledger: &mut Ledger) {
        // An expiry without requests must not look like a change, which would be saved.
        if !self.updates.is_empty() {
            let labels = |index, labels: &mut _| self.write_labels(index, labels);
            let applied = registry.apply(table, &self.updates, now_ms, labels);
            ledger.overflowed += applied.overflowed;
            ledger[ProcessorKind::Requests].applied(applied);
        }
        let discarded = &mut ledger[ProcessorKind::Requests].discarded;
        discarded.add(DiscardReason::NoRequest, self.left_out);
        discarded.add(DiscardReason::RequestsFiltered, self.excluded);
    }

    /// Returns the lane key, the weight and the class of each request. A failure that is added later weighs nothing.
    pub fn classified(&self) -> impl Iterator<Item = (LaneKey, f64, SpanClass)> {
        let requests = self.updates.iter().zip(&self.sources);
        requests.map(|(update, (_, class))| (update.key, update.values[0], *class))
    }

    /// Writes the labels of one of the [`classified`](Self::classified) requests.
    ///
    /// # Errors
    ///
    /// [`InvalidLabels`] if a value is not UTF-8.
    pub fn write_labels(
        &self,
        index: usize,
        labels: &mut LabelSetBuf,
    ) -> Result<(), InvalidLabels> {
        let (series, _) = self.sources.get(index).expected().ok_or(InvalidLabels)?;
        let text = series.labels.as_deref().ok_or(InvalidLabels)?;
        for (name, value) in LabelSet::from_canonical(text) {
            labels.push(name, value);
        }
        Ok(())
    }

    /// Counts the request whose outermost span is `span`, under the name of `candidate`.
    pub(super) fn add_request(
        &mut self,
        span: &SpanFacts,
        candidate: &Candidate,
        series: &Arc<Series>,
    ) {
        let failed = if span.is_failed_request() {
            span.weight
        } else {
            0.0
        };
        // A connection lasts as long as its client likes.
        let seconds = match span.role == Role::Server && span.has(flag::WAITS) {
            true => f64::NAN,
            false => span.duration_ns as f64 / NANOS_PER_SECOND,
        };
        let spans = u8::from(candidate.is_in_ledger);
        self.add_update(span, series, [span.weight, failed, seconds], spans);
        self.note(candidate, Outcome::Request);
    }

    /// Adds a failure to a request that `series` has or will have.
    pub(super) fn add_failure(&mut self, span: &SpanFacts, series: &Arc<Series>) {
        self.add_update(span, series, [0.0, span.weight, f64::NAN], 0);
    }

    /// Gives a span an outcome other than [`Outcome::Request`].
    pub(super) fn leave_out(&mut self, candidate: &Candidate, outcome: Outcome) {
        let count = match outcome {
            Outcome::Excluded => &mut self.excluded,
            _ => &mut self.left_out,
        };
        *count += u64::from(candidate.is_in_ledger);
        self.note(candidate, outcome);
    }

    fn add_update(&mut self, span: &SpanFacts, series: &Arc<Series>, own: [f64; 3], spans: u8) {
        let mut values = [f64::NAN; MAX_METRICS];
        [values[0], values[1], values[2]] = own;
        self.updates.push(Update {
            key: series.key,
            weight: span.weight,
            spans,
            is_sampled: span.has(flag::SAMPLED),
            order: self.updates.len() as u32,
            values,
            trace_id: span.trace_id,
            timestamp_ms: (span.end_ns / 1_000_000) as i64,
        });
        self.sources.push((Arc::clone(series), span.class()));
    }

    fn note(&mut self, candidate: &Candidate, outcome: Outcome) {
        self.settled += u64::from(candidate.is_in_ledger);
        if let Some(outcomes) = &mut self.outcomes {
            let has_update = matches!(outcome, Outcome::Request | Outcome::AddsFailure);
            outcomes.push(SpanOutcome {
                source: candidate.source,
                key: candidate.series.as_ref().map(|it| it.key),
                update: self.updates.len().checked_sub(1).filter(|_| has_update),
                is_failed: candidate.is_failed,
                outcome,
            });
        }
    }
}
