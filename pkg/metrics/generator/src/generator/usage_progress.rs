//! The low watermark of this generator's usage, from which reports know up to when they are complete.

use crate::generator::Generator;
use crate::homes::Homes;

/// The time after the start within which homes first measure the age of restored counts, in milliseconds.
const FIRST_SCAN_MS: i64 = 3_000;

impl Generator {
    /// Returns whether all counted usage is offered to the store or at another generator. Blocks.
    pub fn has_offered_all_usage(&self) -> bool {
        let instances = self.tenants.all();
        instances
            .iter()
            .all(|(_, it)| it.usage.waiting_since_ms().is_none())
            && !self.homes.as_ref().is_some_and(Homes::has_unwritten_spans)
    }

    /// Returns the time up to which that is so, in milliseconds since the Unix epoch; 0 if it is unknown.
    pub(crate) fn usage_offered_until_ms(&self, started_ms: i64) -> i64 {
        let mut until_ms = self.dependencies().clock.corrected_millis();
        // The lag covers helpers, and counts on their way to a home.
        if let Some(lag) = self.collection_lag() {
            until_ms -= lag.as_millis() as i64;
            // Counts that have waited since the start can be much older.
            if until_ms < started_ms + FIRST_SCAN_MS {
                return 0;
            }
        }
        let instances = self.tenants.all();
        let homes = instances.iter().filter(|(_, it)| it.is_home());
        homes
            .filter_map(|(_, it)| it.usage.waiting_since_ms())
            .fold(until_ms, i64::min)
    }
}
