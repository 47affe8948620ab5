//! Records what happens to single spans in the edge store, for `trace-span` and the page
//! `/missing`.

use std::sync::atomic::{AtomicU32, Ordering};

use parking_lot::Mutex;

use super::edge::EdgeLabels;
use crate::service_graphs::read::half_edge::HalfEdge;
use crate::span_ledger::DiscardReason;

/// The recorded events of an edge store.
#[derive(Debug, Default)]
pub struct OutcomeRecorder {
    /// The number of the first span of the next push.
    next: AtomicU32,
    events: Mutex<Vec<MatchEvent>>,
}

/// Something that happened to a span.
#[derive(Clone, Debug)]
pub enum MatchEvent {
    /// An edge was completed from one or two spans.
    Edge {
        /// The caller's span, if there is one.
        client: Option<MatchedSpan>,
        /// The callee's span, if there is one.
        server: Option<MatchedSpan>,
        /// The labels of the edge.
        labels: EdgeLabels,
    },
    /// A span was discarded: it is part of no edge.
    Discarded {
        /// The discarded span.
        span: MatchedSpan,
        /// Why it counts in no edge.
        reason: DiscardReason,
    },
    /// A span was counted in a metric of spans that are part of no edge.
    Lost {
        /// The span without a counterpart.
        span: MatchedSpan,
        /// The labels under which it counts.
        labels: EdgeLabels,
    },
}

/// A span in a [`MatchEvent`].
#[derive(Clone, Copy, Debug)]
pub struct MatchedSpan {
    /// The number of the span, in the order in which spans were pushed.
    pub number: u32,
    /// Whether the ledger counts the span with this event.
    pub is_settled: bool,
}

impl MatchedSpan {
    pub(crate) fn of(half: &HalfEdge) -> Self {
        Self {
            number: half.source,
            is_settled: !half.is_already_counted,
        }
    }
}

impl OutcomeRecorder {
    pub(crate) fn next(&self) -> u32 {
        self.next.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, events: Vec<MatchEvent>) {
        self.events.lock().extend(events);
    }

    /// Sets the number of the first span of the next push.
    pub fn number(&self, next: u32) {
        self.next.store(next, Ordering::Relaxed);
    }

    /// Returns the events since the last call.
    pub fn take(&self) -> Vec<MatchEvent> {
        std::mem::take(&mut self.events.lock())
    }
}
