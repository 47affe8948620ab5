//! Decides which spans the metric processors count, and selects spans to store for queries: the processor
//! `local-blocks`.

use otlp::Span;
use otlp::selection::{PushSummary, Selection};
use tenant_config::{Processor, TenantConfig};

use crate::span_ledger::{DiscardReason, Discarded, ProcessorLedger};
use crate::time_slack::{TimeSlack, has_no_time};

/// The time range that metrics accept, and the stored spans of tenants that have the local-blocks
/// processor.
#[derive(Debug)]
pub(super) struct SpanAcceptance {
    /// The range of ends for which [`admits`](Self::admits) needs no further check. It is empty if stored
    /// spans are noted, so that other tenants need no additional instruction for each span.
    at_once: TimeSlack,
    slack: TimeSlack,
    pub(super) stored: Option<StoredSpans>,
}

/// The spans of a push that are stored for queries, and the outcome of all its spans.
#[derive(Clone, Copy, Debug)]
pub struct StoredSpans {
    summary: PushSummary,
    discarded: Discarded,
}

impl SpanAcceptance {
    pub(super) fn new(slack: TimeSlack, stored: Option<StoredSpans>) -> Self {
        let at_once = match stored {
            Some(_) => TimeSlack::NONE,
            None => slack,
        };
        Self {
            at_once,
            slack,
            stored,
        }
    }

    /// Returns whether metrics count a span with valid ids.
    #[inline(always)]
    pub(super) fn admits(&mut self, span: &Span<'_>) -> bool {
        self.at_once.admits(span.end_time_unix_nano) || self.note_and_check(span)
    }

    #[inline(never)]
    fn note_and_check(&mut self, span: &Span<'_>) -> bool {
        self.note(span);
        self.slack.admits(span.end_time_unix_nano)
    }

    #[inline]
    pub(super) fn note(&mut self, span: &Span<'_>) {
        if let Some(stored) = &mut self.stored {
            stored.note(span);
        }
    }

    /// Notes a span that the metric processors cannot read. It is stored if only an attribute is
    /// malformed.
    #[cold]
    pub(super) fn note_malformed(&mut self, message: &[u8]) {
        let Some(stored) = &mut self.stored else {
            return;
        };
        match Span::parse(message) {
            Ok(span) => stored.note(&span),
            Err(_) => stored.discarded.add(DiscardReason::MalformedSpan, 1),
        }
    }
}

impl StoredSpans {
    /// Starts the summary of a push that arrives now; `None` if the tenant's spans are not stored.
    ///
    /// Spans outside the time slack of the metrics are stored, too, if they are not older than the
    /// retention: late spans belong to their trace.
    pub fn new(config: &TenantConfig, now_ns: u64) -> Option<Self> {
        if !config.processors.contains(Processor::LocalBlocks) {
            return None;
        }
        let retention = config
            .processor
            .local_blocks
            .complete_block_timeout
            .as_nanos();
        let retention = u64::try_from(retention).unwrap_or(u64::MAX);
        Some(Self {
            summary: PushSummary {
                arrival_ns: now_ns,
                selection: Selection {
                    min_end_ns: now_ns.saturating_sub(retention),
                    max_end_ns: now_ns.saturating_add(retention),
                    has_only_server_spans: config.processor.local_blocks.filter_server_spans,
                },
                spans: 0,
                first_start_ns: u64::MAX,
                last_end_ns: 0,
            },
            discarded: Discarded::default(),
        })
    }

    #[inline]
    fn note(&mut self, span: &Span<'_>) {
        let selection = self.summary.selection;
        if selection.includes(span) {
            self.summary.add(span);
            return;
        }
        let reason = if !selection.has_valid_ids(span) {
            DiscardReason::InvalidId
        } else if has_no_time(span.end_time_unix_nano) {
            DiscardReason::NoEndTime
        } else if !selection.is_in_time(span) {
            DiscardReason::OutsideRetention
        } else {
            DiscardReason::NoServerSpan
        };
        self.discarded.add(reason, 1);
    }

    /// Returns the outcome of the push's spans. If any are selected, `write` has to store them, and to return whether it
    /// has.
    pub fn store(self, write: impl FnOnce(&PushSummary) -> bool) -> ProcessorLedger {
        let (mut counted, mut discarded) = (u64::from(self.summary.spans), self.discarded);
        if counted > 0 && !write(&self.summary) {
            discarded.add(DiscardReason::NotWritten, std::mem::take(&mut counted));
        }
        ProcessorLedger { counted, discarded }
    }
}
