//! Keeps a few spans of a service as examples, one for each outcome.

use std::collections::VecDeque;

use api::missing_service::SpanExample;
use bytes::Bytes;
use otlp::{Request, Span};
use processors::attributes::id_padding::padded;
use processors::span_ledger::{DiscardReason, Ledger};
use registry::Update;
use strum::VariantArray as _;

use crate::dry_run::single_span_requests::request_of;

/// The longest push to keep, in bytes.
const MAX_PUSH_BYTES: usize = 1 << 20;
/// The longest span to keep, in bytes.
const MAX_SPAN_BYTES: usize = 16 << 10;
/// The maximum number of spans that are kept until it is known whether the other side of their call
/// arrives.
const MAX_UNDECIDED: usize = 256;
/// The maximum number of those spans from one push.
const MAX_UNDECIDED_OF_PUSH: usize = 8;
/// Edges expire at collections and when pages are read, so up to this much later than configured,
/// in milliseconds.
const EXPIRY_DELAY_MS: i64 = 20_000;

/// Example spans of a service by outcome.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    pub(crate) found: Vec<Sample>,
    undecided: VecDeque<Undecided>,
}

/// A push or span that contains an example.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    /// The reason why it was discarded. `None` if it was counted.
    pub(crate) reason: Option<DiscardReason>,
    pub(crate) request: Bytes,
    pub(crate) arrived_unix_nanos: u64,
    /// The explanation, once it has been requested. The inner `None` means that there is none.
    pub(crate) explained: Option<Option<SpanExample>>,
}

/// A span that may wait for the other side of its call.
#[derive(Debug)]
struct Undecided {
    trace_id: [u8; 16],
    end_ms: i64,
    request: Bytes,
    arrived_unix_nanos: u64,
}

impl Samples {
    /// Keeps spans of a push as examples for outcomes that have none yet. Spans wait for the other
    /// side of their call for `wait_ms` milliseconds.
    pub(crate) fn add(
        &mut self,
        request: &Bytes,
        ledger: &Ledger,
        now_unix_nanos: u64,
        wait_ms: i64,
    ) {
        if request.len() <= MAX_PUSH_BYTES {
            let reasons = DiscardReason::VARIANTS.iter().copied();
            let reasons = reasons.filter(|reason| ledger.discarded_for(*reason) > 0);
            for reason in reasons.map(Some).chain([None]) {
                self.keep(reason, request, now_unix_nanos);
            }
        }
        let arrived_before = (now_unix_nanos / 1_000_000) as i64 - wait_ms - EXPIRY_DELAY_MS;
        let is_decided = |span: &mut Undecided| {
            let arrived_ms = (span.arrived_unix_nanos / 1_000_000) as i64;
            arrived_ms < arrived_before
        };
        while self.undecided.pop_front_if(is_decided).is_some() {}
        let room = MAX_UNDECIDED - self.undecided.len().min(MAX_UNDECIDED);
        let spans = calls(request, now_unix_nanos);
        self.undecided
            .extend(spans.take(room.min(MAX_UNDECIDED_OF_PUSH)));
    }

    fn keep(&mut self, reason: Option<DiscardReason>, request: &Bytes, arrived_unix_nanos: u64) {
        if self.found.iter().all(|found| found.reason != reason) {
            self.found.push(Sample {
                reason,
                request: request.clone(),
                arrived_unix_nanos,
                explained: None,
            });
        }
    }

    /// Records that a span found no other side, or no room in the edge store. `span` is its update
    /// of the metrics for such spans.
    pub(crate) fn lost(&mut self, span: &Update) {
        let reason = match span.values.first() {
            Some(unpaired) if !unpaired.is_nan() => DiscardReason::Unpaired,
            _ => DiscardReason::StoreFull,
        };
        let is_lost = |undecided: &&Undecided| {
            undecided.trace_id == span.trace_id && undecided.end_ms == span.timestamp_ms
        };
        if let Some(found) = self.undecided.iter().find(is_lost) {
            let (request, arrived) = (found.request.clone(), found.arrived_unix_nanos);
            self.keep(Some(reason), &request, arrived);
        }
    }
}

/// Returns the spans of a request that are one side of a call.
fn calls(request: &[u8], arrived_unix_nanos: u64) -> impl Iterator<Item = Undecided> {
    let resources = Request::new(request).resource_spans().map_while(Result::ok);
    let spans = resources.flat_map(|resource| {
        let scopes = resource.scope_spans().map_while(Result::ok);
        scopes.flat_map(move |scope| {
            let spans = scope.spans().map_while(Result::ok);
            spans.map(move |span| (resource, scope, span))
        })
    });
    spans.filter_map(move |(resource, scope, message)| {
        let span = Span::parse(message).ok()?;
        let is_call = (2..=5).contains(&span.kind) && message.len() <= MAX_SPAN_BYTES;
        let request = request_of(resource, scope, message)
            .ok()
            .filter(|_| is_call)?;
        Some(Undecided {
            trace_id: padded(span.trace_id),
            end_ms: (span.end_time_unix_nano / 1_000_000) as i64,
            request,
            arrived_unix_nanos,
        })
    })
}
