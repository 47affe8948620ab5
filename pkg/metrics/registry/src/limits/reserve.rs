//! The reserve: the part of a limit that is kept for overflow series, and the order in which they give
//! up detail when it runs short. See docs/internals/adr/0037-reserve-for-overflow-series.md.

use super::{Counts, Limits, Total};

/// The least reserve of a limit on series and of a limit on label sets, unless that is more than half
/// of the limit. With a tenth of a small limit, hardly any service could keep its name.
const LEAST: Counts = Counts {
    series: 100,
    entities: 25,
};

/// The priority of an overflow slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// It has at most a status. There is always room for it, so that every count has a slot.
    Shared,
    /// It names services, and counts failures. It can take all the remaining room.
    Failure,
    /// It names services, and must leave as much room for failures as it takes.
    Other,
    /// It is the total of a service for which the reserve has no room. It takes that of ordinary label sets.
    Borrowed,
    /// It exists from before a change of limits or labels, has no place in the reserve, and ends soon.
    Excess,
}

/// The room that an overflow slot takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) class: Class,
    /// The number of series that it cannot do without.
    pub(crate) essential: u64,
    /// The number of series of its optional histograms; 0 if it does without them.
    pub(crate) histograms: u64,
    /// The total of a service that it counts, if any.
    pub(crate) total: Option<Total>,
    /// Whether scrapes do not show it yet.
    pub(crate) is_deferred: bool,
}

/// The overflow slots of all tables, counted against the reserves of both limits.
#[derive(Debug, Default)]
pub(crate) struct Reserve {
    series: Account,
    entities: Account,
    used: Counts,
    deferred: Counts,
}

/// The reserve of one limit. All numbers are series, or all are label sets.
#[derive(Debug, Default)]
struct Account {
    /// The limit, or 0 for none.
    limit: u64,
    size: u64,
    /// The part of `size` that is not set aside for shared slots.
    available: u64,
    failures: u64,
    others: u64,
    histograms: u64,
    /// The room that totals take in addition to `size`.
    borrowed: u64,
    excess: u64,
}

impl Limits {
    /// Returns the part of each limit that is kept for overflow series. A registry keeps more if its shared overflow
    /// series need more.
    pub fn reserve(self) -> Counts {
        let of = |limit: u64, least| (limit / 10).max(least).min(limit / 2);
        Counts {
            series: of(self.max_active_series, LEAST.series),
            entities: of(self.max_active_entities, LEAST.entities),
        }
    }
}

impl Reserve {
    /// Sets the size. `shared` is what all possible shared slots take without histograms.
    pub(crate) fn resize(&mut self, limits: Limits, shared: Counts) {
        let size = limits.reserve();
        self.series
            .resize(limits.max_active_series, size.series, shared.series);
        self.entities
            .resize(limits.max_active_entities, size.entities, shared.entities);
    }

    /// Returns the overflow series and their label sets.
    pub(crate) fn used(&self) -> Counts {
        self.used
    }

    /// Returns those of them that scrapes do not show yet.
    pub(crate) fn deferred(&self) -> Counts {
        self.deferred
    }

    /// Returns the size, including what totals have borrowed.
    pub(crate) fn size(&self) -> Counts {
        Counts {
            series: self.series.size + self.series.borrowed,
            entities: self.entities.size + self.entities.borrowed,
        }
    }

    /// Returns the part of the limits that other label sets cannot have.
    pub(crate) fn withheld(&self) -> Counts {
        self.size().plus(Counts {
            series: self.series.excess,
            entities: self.entities.excess,
        })
    }

    pub(crate) fn has_borrowed(&self) -> bool {
        self.entities.borrowed > 0
    }

    /// Returns whether totals could borrow this much altogether.
    pub(super) fn leaves_room_for(&self, totals: Counts) -> bool {
        let fits = |of: &Account, totals| of.limit == 0 || of.size + totals <= of.limit;
        fits(&self.series, totals.series) && fits(&self.entities, totals.entities)
    }

    /// Returns how many more slots of a class fit, if each has `essential` series.
    pub(crate) fn free_slots(&self, class: Class, essential: u64) -> u64 {
        let by_series = self.series.room(class) / essential.max(1);
        by_series.min(self.entities.room(class))
    }

    /// Returns whether a slot can have `more` series for histograms.
    ///
    /// Slots get histograms while half of the reserve stays free, and lose them when less than a
    /// quarter is. So there is room for the first failures, and histograms do not come and go.
    /// `own` is the number of series that are not overflow series.
    pub(crate) fn has_room_for_histograms(&self, more: u64, had_them: bool, own: u64) -> bool {
        let account = &self.series;
        if account.limit == 0 || more == 0 {
            return true;
        }
        // `others` counts twice, because each of these slots keeps as much room for failures.
        let load = account.failures + 2 * account.others + account.histograms + more;
        let kept_free = account.available / if had_them { 4 } else { 2 };
        // After the limit was lowered, other series can be in the reserve. Histograms must not be
        // the reason why the total then exceeds the limit. Above it, the next collection makes room.
        let total = own + self.used.series + more;
        load + kept_free <= account.available
            && (total + kept_free <= account.limit || own > account.limit)
    }

    pub(crate) fn add(&mut self, claim: Claim) {
        self.change(claim, |count, by| *count += by);
    }

    pub(crate) fn remove(&mut self, claim: Claim) {
        self.change(claim, |count, by| *count = count.saturating_sub(by));
    }

    fn change(&mut self, claim: Claim, change: fn(&mut u64, u64)) {
        change(&mut self.used.series, claim.series());
        change(&mut self.used.entities, 1);
        if claim.is_deferred {
            change(&mut self.deferred.series, claim.series());
            change(&mut self.deferred.entities, 1);
        }
        // A slot without any series still takes memory, so it has to count.
        let essential = claim.essential.max(1);
        self.series
            .change(claim.class, essential, claim.histograms, change);
        self.entities.change(claim.class, 1, 0, change);
    }
}

impl Claim {
    pub(crate) fn series(self) -> u64 {
        self.essential + self.histograms
    }
}

impl Account {
    fn resize(&mut self, limit: u64, size: u64, shared: u64) {
        self.limit = limit;
        self.size = size.max(shared);
        self.available = self.size - shared;
    }

    fn room(&self, class: Class) -> u64 {
        let free = self.available.saturating_sub(self.histograms + self.others);
        let for_failures = free.saturating_sub(self.failures);
        match class {
            Class::Excess => 0,
            _ if self.limit == 0 => u64::MAX,
            Class::Shared => u64::MAX,
            Class::Borrowed => self.limit.saturating_sub(self.size + self.borrowed),
            Class::Failure => for_failures,
            // A new slot needs its room twice: once for itself, and once to keep for failures.
            Class::Other => for_failures.min(free.saturating_sub(self.others) / 2),
        }
    }

    fn change(&mut self, class: Class, essential: u64, histograms: u64, change: fn(&mut u64, u64)) {
        match class {
            // `resize` has set the essential series of all shared slots aside already.
            Class::Shared => {}
            Class::Failure => change(&mut self.failures, essential),
            Class::Other => change(&mut self.others, essential),
            Class::Borrowed => change(&mut self.borrowed, essential),
            Class::Excess => return change(&mut self.excess, essential + histograms),
        }
        change(&mut self.histograms, histograms);
    }
}
