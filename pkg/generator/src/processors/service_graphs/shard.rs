//! One shard of the edge store: the spans of some traces, with hash tables to find them by their
//! own id and by that of their parent.

use telemetry::Expected as _;

use super::edge_store::Location;
use super::half_edge::{HalfEdge, Role, TraceHash};
use super::pending_spans::{PendingSpan, SpanArena, SpanList, flag};
use super::span_index::SpanIndex;

/// The most internal spans between a server span and its client span.
const LONGEST_BRIDGE: usize = 64;

/// The most spans that may wait for the same caller. They have the same hash, so a search goes
/// through all of them.
const MAX_CALLEES: usize = 256;

/// The most by which the clock of another generator may be ahead, in milliseconds.
const CLOCK_DIFFERENCE_MS: i64 = 60_000;

/// A trace id with its hash.
#[derive(Clone, Copy, Debug)]
pub(super) struct Trace {
    pub(super) id: [u8; 16],
    pub(super) hash: TraceHash,
}

/// A shard of the edge store.
#[derive(Debug, Default)]
pub(super) struct Shard {
    /// The positions of spans that can call others, by their own id.
    callers: SpanIndex,
    /// The positions of spans that can be called, by the id of their parent.
    callees: SpanIndex,
    spans: SpanArena,
    /// The number of waiting spans that the ledger has not counted yet.
    waiting_spans: u64,
}

impl Shard {
    /// Returns the number of waiting items: half-edges, internal spans, and filtered spans.
    pub(super) fn len(&self) -> usize {
        self.spans.len(SpanList::Waiting)
    }

    /// Returns whether the shard has neither waiting nor settled spans.
    pub(super) fn is_empty(&self) -> bool {
        self.len() + self.spans.len(SpanList::Settled) == 0
    }

    /// Returns the number of waiting spans that the ledger has not counted yet.
    pub(super) fn waiting_spans(&self) -> u64 {
        self.waiting_spans
    }

    /// Returns the memory in use, in bytes.
    pub(super) fn size(&self) -> usize {
        self.spans.size() + self.callers.size() + self.callees.size()
    }

    /// Returns the arrival and position of each item that is saved or sent to another generator:
    /// all waiting ones, and settled producers whose messages may have more consumers.
    pub(super) fn arrivals(&self) -> impl Iterator<Item = (u64, u32)> {
        let waiting = self.spans.iter(SpanList::Waiting);
        let settled = self.spans.iter(SpanList::Settled);
        let producers = settled.filter(|(_, pending)| pending.is_kept_producer());
        let all = waiting.chain(producers);
        all.map(|(position, pending)| (pending.since(), position))
    }

    /// Returns the span at a position, which must have one.
    #[inline]
    #[track_caller]
    pub(super) fn get(&self, position: u32) -> Option<&PendingSpan> {
        self.spans.get(position).expected()
    }

    /// Returns the span at a position for changes. Its ids must not change, because the hash
    /// tables depend on them.
    #[track_caller]
    pub(super) fn get_mut(&mut self, position: u32) -> Option<&mut PendingSpan> {
        self.spans.get_mut(position).expected()
    }

    /// Returns the span at a location, unless another one has taken the position since.
    pub(super) fn get_at(&self, place: Location) -> Option<&PendingSpan> {
        let pending = self.spans.get(place.position);
        pending.filter(|pending| pending.since() == place.since)
    }

    /// Starts to load what [`limit_settled`](Self::limit_settled) and matching these half-edges will read.
    #[inline]
    pub(super) fn prefetch<'a>(&self, halves: impl Iterator<Item = (&'a HalfEdge, TraceHash)>) {
        self.spans.prefetch_first(SpanList::Settled);
        for (half, trace) in halves {
            let (own, parent) = (trace.with(half.span_id), trace.with(half.parent_span_id));
            // A client may have the id of an earlier client, and a server that of its client.
            self.callers.prefetch(own);
            self.callees.prefetch(parent);
            match half.role {
                Role::Server => self.callers.prefetch(parent),
                Role::Client | Role::Internal => self.callees.prefetch(own),
            }
        }
    }

    /// Finds a span that can call others, by its id.
    #[inline]
    pub(super) fn find_caller(
        &self,
        trace: Trace,
        span_id: [u8; 8],
        is_it: impl Fn(&PendingSpan) -> bool,
    ) -> Option<u32> {
        let is_it = |position: &u32| {
            self.spans.get(*position).is_some_and(|known| {
                known.span_id == span_id && known.trace_id == trace.id && is_it(known)
            })
        };
        self.callers.positions(trace.hash.with(span_id)).find(is_it)
    }

    /// Finds a span that can be called, by the id of its parent.
    #[inline]
    pub(super) fn find_callee(
        &self,
        trace: Trace,
        parent_span_id: [u8; 8],
        is_it: impl Fn(&PendingSpan) -> bool,
    ) -> Option<u32> {
        let mut callees = self.callees_of(trace, parent_span_id);
        callees.find_map(|(position, known)| is_it(known).then_some(position))
    }

    /// Returns all spans with the same parent that can be called.
    #[inline]
    pub(super) fn callees_of(
        &self,
        trace: Trace,
        parent_span_id: [u8; 8],
    ) -> impl Iterator<Item = (u32, &PendingSpan)> {
        let callees = self.callees.positions(trace.hash.with(parent_span_id));
        let callees = callees.filter_map(|position| Some((position, self.spans.get(position)?)));
        callees.filter(move |(_, known)| {
            known.parent_span_id == parent_span_id && known.trace_id == trace.id
        })
    }

    /// Returns whether one more span may wait for the same caller.
    pub(super) fn has_room_for_callee(&self, trace: Trace, parent_span_id: [u8; 8]) -> bool {
        let hash = trace.hash.with(parent_span_id);
        self.callees.len() < MAX_CALLEES
            || self.callees.positions(hash).nth(MAX_CALLEES - 1).is_none()
    }

    /// Returns the id of the first ancestor that is no internal span, starting with the parent.
    pub(super) fn skip_internal_spans(&self, trace: Trace, parent_span_id: [u8; 8]) -> [u8; 8] {
        let mut span_id = parent_span_id;
        for _ in 0..LONGEST_BRIDGE {
            let internal = self.find_caller(trace, span_id, |known| known.role == Role::Internal);
            let Some(internal) = internal.and_then(|position| self.get(position)) else {
                break;
            };
            if internal.parent_span_id == [0; 8] {
                break;
            }
            span_id = internal.parent_span_id;
        }
        span_id
    }

    /// Stores a span, and adds it to the hash tables in `indexes`: [`flag::IN_CALLERS`] and
    /// [`flag::IN_CALLEES`].
    pub(super) fn insert(&mut self, mut pending: PendingSpan, trace: Trace, indexes: u16) -> u32 {
        pending.set(indexes);
        self.waiting_spans += pending.spans();
        let as_caller = trace.hash.with(pending.span_id);
        let as_callee = trace.hash.with(pending.parent_span_id);
        let position = self.spans.push(pending);
        if indexes & flag::IN_CALLERS != 0 {
            self.callers.insert(as_caller, position);
        }
        if indexes & flag::IN_CALLEES != 0 {
            self.callees.insert(as_callee, position);
        }
        position
    }

    /// Marks the span at a position as counted by the ledger. It stays for later counterparts.
    pub(super) fn settle(&mut self, position: u32) {
        self.waiting_spans -= self.get(position).map_or(0, PendingSpan::spans);
        self.spans.settle(position);
    }

    /// Removes the span at a position from the callees, because its caller was found.
    pub(super) fn remove_from_callees(&mut self, position: u32, trace: Trace) {
        let Some(pending) = self.get_mut(position) else {
            return;
        };
        if pending.has(flag::IN_CALLEES) {
            pending.clear(flag::IN_CALLEES);
            let hash = trace.hash.with(pending.parent_span_id);
            self.callees.remove(hash, position);
        }
    }

    /// Removes the span at a position.
    pub(super) fn remove(&mut self, position: u32, trace: Trace) -> Option<PendingSpan> {
        let pending = self.spans.remove(position).expected()?;
        if pending.has(flag::IN_CALLERS) {
            let hash = trace.hash.with(pending.span_id);
            self.callers.remove(hash, position);
        }
        if pending.has(flag::IN_CALLEES) {
            let hash = trace.hash.with(pending.parent_span_id);
            self.callees.remove(hash, position);
        }
        self.waiting_spans -= pending.spans();
        Some(pending)
    }

    /// Removes the oldest settled spans until at most `most` are left.
    pub(super) fn limit_settled(&mut self, most: usize) {
        let excess = self.spans.len(SpanList::Settled).saturating_sub(most);
        for (_, span) in self.spans.iter(SpanList::Settled).take(excess) {
            self.callers.prefetch(span.hash_as_caller());
        }
        while self.spans.len(SpanList::Settled) > most
            && let Some(first) = self.spans.first(SpanList::Settled)
            && let Some(trace) = self.trace_of(first)
        {
            self.remove(first, trace);
        }
    }

    /// Returns the trace of the span at a position.
    pub(super) fn trace_of(&self, position: u32) -> Option<Trace> {
        let id = self.get(position)?.trace_id;
        let hash = TraceHash::of(id, registry::KeyHasher::new());
        Some(Trace { id, hash })
    }

    /// Returns the first span of a list if its waiting time is over.
    ///
    /// A span with an arrival in the future expires as well: it came while a clock was ahead, and
    /// would block all spans after it.
    pub(super) fn next_expired(&self, list: SpanList, expired_ms: i64, now_ms: i64) -> Option<u32> {
        let first = self.spans.first(list)?;
        let since_ms = self.get(first)?.since_ms();
        let is_expired = since_ms <= expired_ms || since_ms > now_ms + CLOCK_DIFFERENCE_MS;
        is_expired.then_some(first)
    }

    /// Frees memory that is no longer needed.
    pub(super) fn shrink(&mut self) {
        self.spans.shrink();
        self.callers.shrink();
        self.callees.shrink();
    }
}
