//! Keeps scrapes within the limit while totals take the room of other label sets. An overflow slot for which scrapes
//! have no room is *deferred*: it counts at once, but scrapes show it only when the evicted series have left them.

use super::{Counts, Limiter};

impl Limiter {
    /// Returns whether new series can get room that other series may still have in scrapes.
    fn is_swapping(&self) -> bool {
        self.reserve.has_borrowed()
            || self.reserve.deferred().entities > 0
            || self.lingering != Counts::default()
            // Label sets stay in the reserve until overflow series need it.
            || self.fits(self.own) && !self.fits(self.own.plus(self.reserve.size()))
    }

    /// Returns whether scrapes lack the room for all active series and `more`, because of such a swap.
    pub(crate) fn crowds_scrapes(&self, more: Counts) -> bool {
        !self.is_moving && self.is_swapping() && !self.fits_with(self.lingering.plus(more))
    }

    /// Returns whether scrapes can show a deferred slot.
    pub(crate) fn can_show(&self, series: u64) -> bool {
        let shown = self.active().minus(self.reserve.deferred());
        let wanted = shown.plus(self.lingering).plus(Counts::one(series));
        // Below the smallest limit, waiting would never make room.
        self.fits(wanted) || self.lingering == Counts::default() && !self.is_exceeded()
    }

    /// Returns the deferred series beyond the limit. Neither destinations nor scrapers have them.
    pub(crate) fn unexported(&self) -> Counts {
        let (excess, deferred) = (self.excess(self.active()), self.reserve.deferred());
        Counts {
            series: excess.series.min(deferred.series),
            entities: excess.entities.min(deferred.entities),
        }
    }

    pub(super) fn fits(&self, counts: Counts) -> bool {
        self.excess(counts) == Counts::default()
    }

    fn excess(&self, counts: Counts) -> Counts {
        let over = |count: u64, max| match max {
            0 => 0,
            max => count.saturating_sub(max),
        };
        Counts {
            series: over(counts.series, self.limits.max_active_series),
            entities: over(counts.entities, self.limits.max_active_entities),
        }
    }
}
