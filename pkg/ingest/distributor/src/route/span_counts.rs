//! Counts the spans of one push by outcome, and derives the response to the client from them.

use std::time::Duration;

use model::{PushError, PushOutcome};
use server::client_message::append_message;

/// The retry delay sent to clients: about the time that the ring takes to learn of a change.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The spans of one push by outcome. Each span is counted once.
#[derive(Clone, Debug, Default)]
pub(super) struct SpanCounts {
    applied: u64,
    outcome: PushOutcome,
    rejected: u64,
    /// Spans for which the ring has no generator.
    pub(super) unowned: u64,
    /// Certainly not applied, but a retry may succeed.
    unavailable: u64,
    /// Perhaps applied.
    in_doubt: u64,
    /// The reason given by the generator that failed last.
    pub(super) last_reason: String,
}

impl SpanCounts {
    pub(super) fn add_applied(&mut self, spans: u64, outcome: &PushOutcome) {
        self.applied += spans;
        self.outcome.spans += outcome.spans;
        self.outcome.rejected_spans += outcome.rejected_spans;
        append_message(&mut self.outcome.message, &outcome.message);
    }

    /// Counts spans that no generator will ever take.
    pub(super) fn add_rejected(&mut self, spans: u64, reason: String) {
        self.rejected += spans;
        self.last_reason = reason;
    }

    /// Counts spans whose delivery failed for now.
    pub(super) fn add_failed(&mut self, spans: u64, reason: String, is_in_doubt: bool) {
        if is_in_doubt {
            self.in_doubt += spans;
        } else {
            self.unavailable += spans;
        }
        self.last_reason = reason;
    }

    /// Returns the result of the whole push.
    ///
    /// Where some spans were applied and others rejected for good, the client is told to retry all
    /// the same: the applied ones are deduplicated then.
    pub(super) fn into_result(self) -> Result<PushOutcome, PushError> {
        let unavailable = self.unowned + self.unavailable;
        let not_applied = self.rejected + unavailable + self.in_doubt;
        if not_applied == 0 {
            return Ok(self.outcome);
        }
        if not_applied == self.rejected && self.applied == 0 {
            return Err(PushError::Malformed {
                problem: self.last_reason,
            });
        }
        let no_generator = "no generator is active in the ring";
        let reason = match (self.unowned, self.last_reason) {
            (1.., last) if last.is_empty() => no_generator.to_owned(),
            (1.., last) => format!("{no_generator}; last error: {last}"),
            (0, last) => last,
        };
        if self.applied == 0 && unavailable == not_applied {
            return Err(PushError::Unavailable {
                reason,
                retry_after: RETRY_AFTER,
            });
        }
        Err(PushError::Incomplete {
            applied_spans: self.applied,
            unanswered_spans: self.in_doubt,
            is_rest_malformed: not_applied == self.rejected,
            reason,
            retry_after: RETRY_AFTER,
        })
    }
}
