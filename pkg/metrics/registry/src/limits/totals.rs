//! Reference counts for the totals of services. A total is the overflow slot in which a label set would count without
//! its detail. See docs/internals/adr/0086-totals-before-detail.md.

use std::collections::HashMap;

use super::Counts;

/// The overflow slot for one table, service, kind and status, whether it exists or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Total {
    pub(crate) key: u64,
    /// The number of its series, without optional histograms.
    pub(crate) series: u64,
    /// The key of its environment, if the table separates them.
    pub(crate) environment: Option<u64>,
}

/// The totals that active label sets and overflow slots belong to.
///
/// Each one outside the reserve has its room booked, even while it has no slot. So a flood of service names can take
/// the detail of other services, but not their totals.
#[derive(Debug, Default)]
pub(super) struct Totals {
    references: HashMap<u64, References>,
    booked: Counts,
    /// The totals of evicted label sets, each with the time of their last span. The next span will need the room.
    held: HashMap<Total, i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct References {
    in_reserve: u32,
    elsewhere: u32,
}

impl Totals {
    pub(super) fn booked(&self) -> Counts {
        self.booked
    }

    /// Returns what would be booked with a further total; `None` if that has its room already.
    pub(super) fn booked_with(&self, total: Total) -> Option<Counts> {
        let is_new = !self.references.contains_key(&total.key);
        is_new.then(|| self.booked.plus(Counts::one(total.series)))
    }

    pub(super) fn has_one_reference(&self, total: Total) -> bool {
        let references = self.references.get(&total.key);
        references.is_some_and(|it| it.in_reserve + it.elsewhere == 1)
    }

    /// Changes the number of references to a total.
    pub(super) fn refer(&mut self, total: Option<Total>, is_in_reserve: bool, by: i32) {
        let Some(total) = total else {
            return;
        };
        let references = self.references.entry(total.key).or_default();
        if references.need_booking() {
            self.booked.subtract(total.series);
        }
        let count = match is_in_reserve {
            true => &mut references.in_reserve,
            false => &mut references.elsewhere,
        };
        *count = count.saturating_add_signed(by);
        if references.need_booking() {
            self.booked.add(total.series);
        }
        if *references == References::default() {
            self.references.remove(&total.key);
        }
    }

    pub(super) fn hold(&mut self, total: Total, updated_ms: i64) {
        if !self.held.contains_key(&total) {
            self.refer(Some(total), false, 1);
        }
        let held_ms = self.held.entry(total).or_insert(updated_ms);
        *held_ms = updated_ms.max(*held_ms);
    }

    /// Releases the held totals whose label sets would be idle by now.
    pub(super) fn release_idle(&mut self, idle_since_ms: i64, now_ms: i64) {
        let idle = self.held.extract_if(|_, updated_ms| {
            // The clock may have been set back.
            *updated_ms = now_ms.min(*updated_ms);
            *updated_ms < idle_since_ms
        });
        for (total, _) in idle.collect::<Vec<_>>() {
            self.refer(Some(total), false, -1);
        }
    }
}

impl References {
    fn need_booking(self) -> bool {
        self.in_reserve == 0 && self.elsewhere > 0
    }
}
