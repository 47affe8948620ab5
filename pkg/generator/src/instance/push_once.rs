//! Applies each push once: a retry with the same bytes gets the original response and is not
//! counted again.

use std::time::Duration;

use model::{Push, PushError, PushOutcome};

use super::Instance;
use crate::push_deduplication::{EarlierPush, PushState};
use crate::span_ledger::Ledger;

/// `Retry-After` for a push while a copy of it is being applied: far longer than a push takes.
const RETRY_AFTER_COPY: Duration = Duration::from_secs(1);

impl Instance {
    /// Applies a push, unless it was applied before. The response is the same in both cases.
    ///
    /// # Errors
    ///
    /// [`PushError::Malformed`], and [`PushError::Unavailable`] while a copy is being applied. Then
    /// nothing was applied.
    pub(crate) fn push(&self, push: &Push) -> Result<PushOutcome, PushError> {
        // Includes the deduplication, so that a state has the hashes of exactly the pushes in its series.
        let _updating = self.updating.read();
        let deduplicator = match &self.deduplicator {
            // A push that is neither counted nor stored cannot be applied twice.
            Some(deduplicator) if !push.skip_metrics || self.settings.load().stores_spans() => {
                deduplicator
            }
            _ => return self.apply(push),
        };
        let now = self.clock.unix_nanos();
        match deduplicator.check(&push.request, now) {
            PushState::New(pending) => {
                let outcome = self.apply(push)?;
                pending.applied(&outcome, now);
                Ok(outcome)
            }
            PushState::Applied(outcome) => {
                self.count_duplicate(push, &outcome);
                Ok(outcome)
            }
            PushState::BeingApplied => Err(PushError::Unavailable {
                reason: "a copy of the request is being applied".to_owned(),
                retry_after: RETRY_AFTER_COPY,
            }),
        }
    }

    /// Returns the outcome of an earlier copy of a push, without applying the push.
    pub(crate) fn find_earlier(&self, push: &Push) -> EarlierPush {
        let earlier = match &self.deduplicator {
            Some(deduplicator) if !push.skip_metrics || self.settings.load().stores_spans() => {
                deduplicator.find_earlier(&push.request, self.clock.unix_nanos())
            }
            _ => EarlierPush::None,
        };
        if let EarlierPush::Applied(outcome) = &earlier {
            self.count_duplicate(push, outcome);
        }
        earlier
    }

    fn count_duplicate(&self, push: &Push, outcome: &PushOutcome) {
        let ledger = Ledger::duplicate(outcome.spans);
        self.metrics.pushed(push.request.len(), &ledger);
    }
}
