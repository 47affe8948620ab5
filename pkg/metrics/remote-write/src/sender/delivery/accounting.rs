//! Counts the samples of a request as sent or dropped, and logs rejections.

use super::{Delivery, Rejection};
use crate::client::response::WrittenCounts;
use crate::client::response::rejection::RejectedCount;
use crate::encode::Request;
use crate::metrics::DropReason;
use crate::sender::last_error::LastError;

impl Delivery<'_> {
    /// Counts a partial success of OTLP. Returns whether the destination has accepted something.
    pub(super) fn partly_delivered(
        &self,
        request: &Request,
        rejected_points: u64,
        problem: &str,
    ) -> bool {
        if rejected_points == 0 && self.admit_log(problem) {
            tracing::warn!(
                endpoint = self.destination.name,
                tenant = %self.queue.tenant_id(),
                problem,
                "destination accepted samples with a warning; more of this kind are not logged"
            );
        }
        let written = WrittenCounts {
            samples: request.samples
                - request
                    .protocol
                    .codec()
                    .samples_of_points(request, rejected_points),
            exemplars: request.exemplars,
        };
        self.written(request, written, problem);
        written.samples > 0
    }

    /// Counts a successful request by how much the destination says it has written.
    pub(super) fn written(&self, request: &Request, written: WrittenCounts, problem: &str) {
        let rejected = RejectedCount::Exactly(request.samples.saturating_sub(written.samples));
        let reason = DropReason::NotWritten;
        self.partly_rejected(request, rejected, written.exemplars, problem, reason);
    }

    /// Counts a request of which the destination has stored the valid samples. Returns whether there
    /// may be any.
    pub(super) fn partly_rejected(
        &self,
        request: &Request,
        rejected: RejectedCount,
        exemplars: u64,
        problem: &str,
        reason: DropReason,
    ) -> bool {
        let (rejected, is_accepted, reason) = match rejected {
            RejectedCount::Exactly(rejected) => (rejected, rejected < request.samples, reason),
            RejectedCount::AtMost(rejected) => (rejected, true, DropReason::PartlyRefused),
        };
        if is_accepted {
            self.sent(request, request.samples - rejected, exemplars);
        }
        if rejected > 0 {
            self.rejected(rejected, problem, reason);
        }
        is_accepted
    }

    pub(super) fn sent(&self, request: &Request, samples: u64, exemplars: u64) {
        let (metrics, exemplars) = (&self.queue.metrics, exemplars.min(request.exemplars));
        let newest_ms = request.highest_timestamp_ms;
        metrics.sent(samples, exemplars, request.body.len(), newest_ms);
        tracing::debug!(
            endpoint = self.destination.name,
            tenant = %self.queue.tenant_id(),
            samples,
            bytes = request.body.len(),
            protocol = ?request.protocol,
            "destination accepted samples"
        );
    }

    /// Returns whether a problem is the first of its kind and may be logged now.
    fn admit_log(&self, problem: &str) -> bool {
        let kinds = &self.queue.rejections.logged;
        let is_admitted = kinds.is_new(problem) && self.destination.admit_rejection_log();
        // A kind that the throttle suppressed stays new, so that it can be logged later.
        if is_admitted {
            kinds.add(problem);
        }
        is_admitted
    }

    /// Counts the samples of a rejected request as dropped, or as an upper bound if some may be stored.
    pub(super) fn drop_request(&self, request: &Request, rejection: &Rejection) {
        let codec = request.protocol.codec();
        let reason = match rejection.may_be_partial && codec.single_series(request).is_none() {
            true => DropReason::PartlyRefused,
            false => rejection.reason,
        };
        self.rejected(request.samples, &rejection.problem, reason);
    }

    /// Counts samples as dropped because the destination rejects them. Logs the first rejection of
    /// each kind.
    pub(super) fn rejected(&self, samples: u64, problem: &str, reason: DropReason) {
        self.queue.metrics.dropped(reason, samples);
        let error = LastError::new(problem, self.sender.clock.unix_millis());
        self.queue.set_last_rejection(error);
        let (endpoint, tenant) = (&self.destination.name, self.queue.tenant_id());
        if !self.admit_log(problem) {
            let reason: &str = reason.into();
            tracing::debug!(endpoint, %tenant, samples, reason, problem, "destination rejected more samples");
            return;
        }
        match reason {
            DropReason::PartlyRefused => tracing::error!(
                endpoint,
                %tenant,
                at_most = samples,
                problem,
                "destination rejected samples of a request without saying how many; more rejections of this kind are only counted"
            ),
            _ => tracing::error!(
                endpoint,
                %tenant,
                samples,
                problem,
                "destination rejected samples, dropping them; more rejections of this kind are only counted"
            ),
        }
    }
}
