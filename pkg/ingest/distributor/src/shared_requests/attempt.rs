//! One attempt of a shared client to push a request: counts how its parts end, and records them for a retry.

use std::collections::HashMap;

use model::{PushError, PushOutcome, TenantId};

use super::SharedRequests;
use super::partial_success::{NotAdmitted, PartialSuccess};
use crate::Distributor;
use crate::error::ReceiveError;
use crate::metrics::Receiver;
use crate::push_history::{PushKey, SettledParts};
use crate::rejections::Cause;

/// The parts that have ended. Dropping it before [`finish`](Self::finish) records them and refunds the others,
/// because a client that disconnects will retry.
pub(super) struct Attempt<'a> {
    distributor: &'a Distributor,
    shared: &'a SharedRequests,
    receiver: Receiver,
    client: TenantId,
    /// `None` without a history, and after the last record.
    key: Option<PushKey>,
    /// The version of the next record; 0 in a first attempt.
    version: u32,
    /// The parts of all attempts, with the response of the earlier ones.
    settled: SettledParts,
    /// Whether this attempt has settled a part.
    has_news: bool,
    /// The tenant and the bytes of each part that counts towards a rate, and is not settled.
    charged: HashMap<usize, (TenantId, u64)>,
    response: PartialSuccess,
    /// The first part that needs a retry, and the number of all of them.
    failed: Option<(TenantId, ReceiveError, usize)>,
}

/// The description of a part whose tenant is admitted.
pub(super) struct PartOf {
    pub(super) index: usize,
    pub(super) tenant: TenantId,
    pub(super) spans: u64,
    pub(super) bytes: usize,
}

impl<'a> Attempt<'a> {
    /// Continues the earlier attempts of a request. Cancel-safe.
    pub(super) async fn begin(
        distributor: &'a Distributor,
        shared: &'a SharedRequests,
        receiver: Receiver,
        client: TenantId,
        key: Option<PushKey>,
    ) -> Self {
        let (settled, version) = match shared.history.as_ref().zip(key) {
            Some((history, key)) => history.settled_parts(key).await,
            None => Default::default(),
        };
        Self {
            distributor,
            shared,
            receiver,
            client,
            key,
            version,
            settled,
            has_news: false,
            charged: HashMap::new(),
            response: PartialSuccess::default(),
            failed: None,
        }
    }

    pub(super) fn is_settled(&self, index: usize) -> bool {
        self.settled.contains(index)
    }

    /// Discards a part that no tenant gets, unless an earlier attempt has settled it.
    pub(super) fn not_admitted(
        &mut self,
        index: usize,
        reason: NotAdmitted,
        name: &str,
        spans: u64,
    ) {
        if self.is_settled(index) {
            return;
        }
        self.settle(index);
        let metrics = &self.distributor.metrics;
        metrics.count_not_admitted(reason, spans);
        metrics.count_receiver_spans(self.receiver, 0, spans);
        let advice = || reason.advice().to_owned();
        self.response.add(reason.into(), name, spans, advice);
        if let Some(log) = self.shared.logs.get(reason as usize)
            && let Some(suppressed) = log.admit()
        {
            tracing::warn!(
                tenant = name,
                receiver = <&str>::from(self.receiver),
                reason = <&str>::from(reason),
                error = reason.advice(),
                spans,
                suppressed,
                "spans not admitted"
            );
        }
    }

    /// Notes that a part counts towards its tenant's rate. It is refunded unless this attempt settles it.
    pub(super) fn note_charge(&mut self, part: &PartOf) {
        let charge = (part.tenant.clone(), part.bytes as u64);
        self.charged.insert(part.index, charge);
    }

    /// Counts a part that was accepted, is discarded, or needs a retry.
    pub(super) fn end_part(&mut self, part: PartOf, result: Result<PushOutcome, ReceiveError>) {
        let (distributor, name) = (self.distributor, part.tenant.as_str());
        distributor.count_spans(self.receiver, part.spans, &result);
        let error = match result {
            Ok(outcome) => {
                self.settle(part.index);
                if outcome.rejected_spans > 0 || !outcome.message.is_empty() {
                    let (spans, message) = (outcome.rejected_spans, outcome.message);
                    self.response
                        .add("partly_accepted", name, spans, || message);
                }
                return;
            }
            Err(error) => error,
        };
        let cause = Cause::of(&error);
        distributor.record_rejection(self.receiver, Some(&part.tenant), &cause);
        // The client's id has no settings of its own.
        if error.is_final_for_part(|| distributor.limits.are_destinations_known(&self.client)) {
            self.settle(part.index);
            let applied = match error {
                ReceiveError::Push(PushError::Incomplete { applied_spans, .. }) => applied_spans,
                _ => 0,
            };
            let spans = part.spans.saturating_sub(applied);
            (self.response).add(cause.reason.into(), name, spans, || cause.message);
            return;
        }
        if let Some((tenant, bytes)) = self.charged.remove(&part.index) {
            distributor.limits.refund(&tenant, bytes);
        }
        self.failed.get_or_insert((part.tenant, error, 0)).2 += 1;
    }

    /// Returns the response, which covers all attempts.
    ///
    /// # Errors
    ///
    /// [`ReceiveError::Part`] if a part needs a retry. Other distributors have the record by then.
    pub(super) async fn finish(mut self) -> Result<PushOutcome, ReceiveError> {
        let Some((tenant, error, tenants)) = self.failed.take() else {
            // After a first attempt only a lost response causes a retry, and generators recognize that.
            if self.version == 0 || !self.has_news {
                self.key = None;
            }
            return Ok(self.outcome());
        };
        let history = self.shared.history.as_ref();
        if self.save()
            && self.has_news
            && let Some(history) = history
        {
            history.until_replicated().await;
        }
        let source = Box::new(error);
        Err(ReceiveError::Part {
            tenant,
            tenants,
            source,
        })
    }

    fn settle(&mut self, index: usize) {
        self.settled.insert(index);
        self.charged.remove(&index);
        self.has_news = true;
    }

    fn outcome(&self) -> PushOutcome {
        self.response.after(self.settled.outcome())
    }

    /// Records the settled parts. Returns `false` if there is nothing to record.
    fn save(&mut self) -> bool {
        // Without news, the earlier record is renewed, so that it lasts as long as the retries. It keeps its version,
        // so that it cannot replace the news of a concurrent attempt.
        let version = self.version.checked_sub(u32::from(!self.has_news));
        let (Some(history), Some(key), Some(version)) =
            (&self.shared.history, self.key.take(), version)
        else {
            return false;
        };
        let mut settled = self.settled.clone();
        settled.set_outcome(self.outcome());
        history.record_settled_parts(key, version, &self.client, settled);
        true
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.save();
        // Otherwise retries would use up the tenants' rates, and the parts would then be discarded.
        for (tenant, bytes) in self.charged.values() {
            self.distributor.limits.refund(tenant, *bytes);
        }
    }
}
