//! The answer of a tenant to the schedule.

use super::Instance;

/// The work that a tenant needs now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DueWork {
    /// Whether an interval of the wall clock has passed. That applies new settings, removes an idle tenant, and
    /// collects one without event time.
    pub(crate) interval: bool,
    /// Whether spans may have waited too long for their counterparts.
    pub(crate) expiry: bool,
    pub(crate) collection: bool,
}

impl DueWork {
    pub(crate) const INTERVAL: Self = Self {
        interval: true,
        expiry: false,
        collection: false,
    };

    pub(crate) fn is_any(self) -> bool {
        self != Self::default()
    }
}

impl Instance {
    /// Returns the work that cannot wait for the next interval. A quiet tenant has none. Takes no lock.
    pub(crate) fn due_each_second(&self) -> DueWork {
        DueWork {
            interval: false,
            expiry: !self.waiting_spans().is_empty(),
            // Spans get the old external labels until a collection.
            collection: self.is_home() && self.aggregator().has_outdated_labels(),
        }
    }
}
