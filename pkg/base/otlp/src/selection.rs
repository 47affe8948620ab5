//! Selects the spans of a push that are stored as recent spans, and summarizes them.

use crate::Span;

/// Span kind "server" in OTLP.
const KIND_SERVER: i32 = 2;

/// Which spans of a push are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selection {
    /// The earliest end of a span, in nanoseconds since 1970.
    pub min_end_ns: u64,
    /// The latest end of a span, in nanoseconds since 1970.
    pub max_end_ns: u64,
    /// Whether only server spans and roots are stored.
    pub has_only_server_spans: bool,
}

/// The summary of a push: how many spans it has and from when they are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushSummary {
    /// The time of arrival, in nanoseconds since 1970.
    pub arrival_ns: u64,
    /// Which of its spans are stored.
    pub selection: Selection,
    /// The number of stored spans.
    pub spans: u32,
    /// The earliest start of a stored span, in nanoseconds since 1970.
    pub first_start_ns: u64,
    /// The latest end of a stored span, in nanoseconds since 1970.
    pub last_end_ns: u64,
}

impl Selection {
    /// Selects all spans.
    pub const ALL: Self = Self {
        min_end_ns: 0,
        max_end_ns: u64::MAX,
        has_only_server_spans: false,
    };

    /// Returns whether the end of a span is within the accepted time range.
    #[inline]
    pub fn is_in_time(&self, span: &Span<'_>) -> bool {
        (self.min_end_ns..=self.max_end_ns).contains(&span.end_time_unix_nano)
    }

    /// Returns whether the filter for server spans and roots keeps a span.
    #[inline]
    pub fn passes_filter(&self, span: &Span<'_>) -> bool {
        !self.has_only_server_spans
            || span.kind == KIND_SERVER
            || span.parent_span_id.iter().all(|byte| *byte == 0)
    }

    /// Returns whether no id of a span is too long. Such spans are never stored.
    #[inline]
    pub fn has_valid_ids(&self, span: &Span<'_>) -> bool {
        span.trace_id.len() <= 16 && span.span_id.len() <= 8 && span.parent_span_id.len() <= 8
    }

    /// Returns whether a span is stored.
    #[inline]
    pub fn includes(&self, span: &Span<'_>) -> bool {
        self.has_valid_ids(span) && self.is_in_time(span) && self.passes_filter(span)
    }
}

impl PushSummary {
    /// Adds a span that is stored.
    #[inline]
    pub fn add(&mut self, span: &Span<'_>) {
        self.spans += 1;
        self.first_start_ns = self.first_start_ns.min(span.start_time_unix_nano);
        // Queries find a span by its start, also if its end is earlier.
        let end_ns = span.end_time_unix_nano.max(span.start_time_unix_nano);
        self.last_end_ns = self.last_end_ns.max(end_ns);
    }

    /// Returns the earliest start and the latest end, but no time after the latest end that the selection accepts.
    ///
    /// A stored span can have any start. One in the far future would keep its segment or a gap from expiring.
    pub fn period_ns(&self) -> (u64, u64) {
        let max_ns = self.selection.max_end_ns;
        (
            self.first_start_ns.min(max_ns),
            self.last_end_ns.min(max_ns),
        )
    }
}
