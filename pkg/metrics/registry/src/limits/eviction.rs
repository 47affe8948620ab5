//! What an eviction needs to know about the limits: when there is room again, and which room the
//! totals of its label sets keep.

use super::{Charge, Counts, Limiter, ServiceKeys, Total};

impl Limiter {
    /// Keeps the room for the total of a label set that is evicted, if there is any.
    pub(crate) fn hold_total(&mut self, charge: Charge, updated_ms: i64) {
        if let Some(total) = charge.total.filter(|total| self.can_book(*total)) {
            self.totals.hold(total, updated_ms);
        }
    }

    /// Ends [`hold_total`](Self::hold_total) for the label sets without a span since `idle_since_ms`.
    pub(crate) fn release_idle_totals(&mut self, idle_since_ms: i64, now_ms: i64) {
        self.totals.release_idle(idle_since_ms, now_ms);
    }

    /// Returns whether evicting a label set frees more than its total would then take.
    pub(crate) fn gains_by_evicting(&self, charge: Charge) -> bool {
        let can_hold = |total: Total| {
            let protected = self.environments.protected_from(total.environment);
            self.reserve
                .leaves_room_for(self.totals.booked().plus(protected))
        };
        charge.total.is_none_or(|total| {
            self.limits.max_active_series != 0 && total.series < charge.series
                || !self.totals.has_one_reference(total)
                || self.environments.is_minor(total.environment) && !can_hold(total)
        })
    }

    /// Returns the service whose share a label set is charged to.
    pub(crate) fn charged_service(&self, services: ServiceKeys) -> Option<u64> {
        self.shares.charged_service(services)
    }

    /// Returns whether the limits have room for all that is active and `more`.
    pub(crate) fn fits_with(&self, more: Counts) -> bool {
        self.fits(self.active().plus(more))
    }

    /// Returns whether no ordinary label set takes room of the reserve.
    pub(crate) fn is_reserve_free(&self) -> bool {
        self.fits(self.unavailable())
    }

    /// Returns whether the ordinary label sets exceed a limit by more than its reserve, as after a change of plan.
    pub(crate) fn is_far_above_limit(&self) -> bool {
        !self.fits(self.own.minus(self.reserve.size()))
    }
}
