//! A grace period after an outage of Kafka: producers keep their records, and return later than the readers.
//!
//! See docs/internals/adr/0066-trouble-on-kafkas-side.md. Times are in milliseconds since the Unix epoch.

use std::collections::BTreeMap;

use prost::Message;

/// The shortest outage, in milliseconds. Producers retry a shorter one within the usual delay of a clock.
const MIN_OUTAGE_MS: i64 = 5_000;

/// How much longer than the outage the back-off of a producer can be, and the longest wait, in milliseconds. The
/// Collector pauses for up to 45 s: <https://github.com/open-telemetry/opentelemetry-collector/tree/main/exporter/exporterhelper>.
const FIRST_RETRY_MS: i64 = 10_000;
const MAX_WAIT_MS: i64 = 60_000;

/// The time without records that shows that a producer has stopped, in milliseconds. SDKs export every 5 s.
const HOLE_MS: i64 = 10_000;

/// The most late tenants that an outage names, which bounds reports. More of them have a late producer in common.
const MAX_LATE_TENANTS: usize = 1_000;

/// A time in which a reader could not reach Kafka, so that producers perhaps could not either.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Outage {
    /// The last contact before it; 0 if it began before the reader started.
    #[prost(int64, tag = "1")]
    pub from_ms: i64,
    /// The first contact after it.
    #[prost(int64, tag = "2")]
    pub to_ms: i64,
    /// The end of the wait for producers.
    #[prost(int64, tag = "3")]
    pub until_ms: i64,
    /// The time at which the last records count that have arrived behind newer ones; 0 if all were in order.
    #[prost(int64, tag = "4")]
    pub late_ms: i64,
    /// That time for each tenant with such records. If this is empty, as up to format 2, `late_ms` applies to all.
    #[prost(btree_map = "string, int64", tag = "5")]
    pub late_tenants: BTreeMap<String, i64>,
}

impl Outage {
    /// Returns an outage that ends now, and that the reader has seen for `length_ms`; `None` if it is too short.
    pub(crate) fn new(from_ms: i64, length_ms: i64, now_ms: i64) -> Option<Self> {
        (length_ms >= MIN_OUTAGE_MS).then(|| Self {
            from_ms,
            to_ms: now_ms,
            until_ms: now_ms + (length_ms + FIRST_RETRY_MS).min(MAX_WAIT_MS),
            ..Self::default()
        })
    }

    /// Notes that records of a tenant have arrived behind newer ones, and count at this time.
    pub(crate) fn note_late(&mut self, tenant: &str, time_ms: i64) {
        if let Some(late_ms) = self.late_tenants.get_mut(tenant) {
            *late_ms = time_ms.max(*late_ms);
        } else if self.late_tenants.len() >= MAX_LATE_TENANTS {
            self.late_tenants.clear();
        } else if !self.is_late_for_all() {
            self.late_tenants.insert(tenant.to_owned(), time_ms);
        }
        self.late_ms = self.late_ms.max(time_ms);
    }

    /// Returns the time at which the last late records of a tenant count; 0 if it has none.
    pub(crate) fn late_ms_of(&self, tenant: &str) -> i64 {
        match self.is_late_for_all() {
            true => self.late_ms,
            false => self.late_tenants.get(tenant).copied().unwrap_or(0),
        }
    }

    /// Adds another report on the same outage.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.to_ms = self.to_ms.max(other.to_ms);
        self.until_ms = self.until_ms.max(other.until_ms);
        for (tenant, late_ms) in &other.late_tenants {
            self.note_late(tenant, *late_ms);
        }
        if other.is_late_for_all() {
            self.late_tenants.clear();
            self.late_ms = self.late_ms.max(other.late_ms);
        }
    }

    fn is_late_for_all(&self) -> bool {
        self.late_ms > 0 && self.late_tenants.is_empty()
    }

    /// Returns whether producers may have delayed the records of this time.
    pub(crate) fn covers(&self, time_ms: i64) -> bool {
        self.from_ms < time_ms && time_ms <= self.until_ms
    }

    /// Returns whether it is the reason why a tenant has no records from `last_ms` to `next_ms`. The Collector leaves
    /// such holes, because it gives a record the time of an attempt. A few of these are within the outage.
    pub(crate) fn explains_hole(&self, last_ms: i64, next_ms: i64, usual_pause_ms: i64) -> bool {
        let (length_ms, hole_ms) = (
            next_ms - last_ms,
            HOLE_MS.min((self.to_ms - self.from_ms) / 2),
        );
        // A tenant's usual pause is no sign of trouble, however short the outage was.
        let unusual_ms = (usual_pause_ms * 3 / 2).min(MAX_WAIT_MS);
        let is_at_end = length_ms > hole_ms.max(unusual_ms)
            && last_ms < self.to_ms
            && next_ms > self.to_ms - hole_ms;
        // A tenant with rare records must not lose the chart of an outage that has only hit the reader.
        let is_at_start = length_ms > (3 * usual_pause_ms).max(MIN_OUTAGE_MS)
            && last_ms > 0
            && last_ms < self.to_ms.min(self.from_ms + 3 * HOLE_MS)
            && next_ms > self.from_ms;
        is_at_start || is_at_end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lateness_applies_to_all_tenants_only_if_the_report_names_none() {
        let mut reported = Outage::new(100_000, 6_000, 106_000).unwrap();
        let mut known = reported.clone();
        for number in 0..=MAX_LATE_TENANTS {
            assert_eq!(known.late_ms_of("other"), 0);
            reported.note_late(&number.to_string(), 107_000);
            known.merge(&reported);
            assert_eq!(known.late_ms_of("0"), 107_000);
        }
        reported.note_late("0", 108_000);
        known.merge(&reported);
        assert!(reported.late_tenants.is_empty());
        assert_eq!(known.late_ms_of("other"), 108_000);
    }

    #[test]
    fn only_unusual_holes_and_those_at_the_return_are_explained() {
        let outage = Outage::new(100_000, 600_000, 700_000).unwrap();
        for (name, (last, next, usual), expected) in [
            ("steady records stop", (100, 112, 1), true),
            ("rare records", (90, 150, 60), false),
            ("a pause in the middle", (400, 420, 1), false),
            ("a pause before it", (80, 99, 1), false),
            ("no records up to the return", (400, 705, 600), true),
        ] {
            let found = outage.explains_hole(last * 1_000, next * 1_000, usual * 1_000);
            assert_eq!(found, expected, "{name}");
        }
        let short = Outage::new(100_000, 6_000, 106_000).unwrap();
        assert!(!short.explains_hole(102_000, 107_000, 5_000));
        assert!(short.explains_hole(102_000, 112_000, 5_000));
    }
}
