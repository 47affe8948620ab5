//! The timestamps of a collection: those of its values, zero samples and exemplars.

use registry::{Collection, Consumer};

const MILLIS_PER_MINUTE: i64 = 60_000;

/// Prometheus and other destinations reject samples that are further ahead of their clock than this,
/// in milliseconds.
const FAR_AHEAD_MS: i64 = 10 * MILLIS_PER_MINUTE;

/// Mimir drops exemplars that are more than this older than their samples, in milliseconds:
/// <https://github.com/grafana/mimir/pull/544>.
const MAX_EXEMPLAR_AGE_MS: i64 = 5 * MILLIS_PER_MINUTE;

/// How far a zero sample may be before its first value, in milliseconds. A clock that skips old records jumps further.
const MAX_ZERO_AGE_MS: i64 = 5 * MILLIS_PER_MINUTE;

/// The timestamps of a collection, in milliseconds since the Unix epoch.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SampleTimes {
    pub(super) now_ms: i64,
    /// The time of the zero sample before the first value of a series: the end of the previous minute, or earlier if
    /// the value has earlier records from Kafka. It is after everything that was sent before.
    zero_ms: i64,
    /// The earliest time of an exemplar: after everything that was sent before.
    exemplars_from_ms: i64,
}

impl SampleTimes {
    /// Returns timestamps that no series has used yet, even if the clock stands still or has been
    /// set back. The exception: if the clock was far ahead at the last collection, destinations have
    /// rejected those samples, so their time is ignored.
    ///
    /// `first_record_ms` is the time of the first record from Kafka since the last collection.
    pub(super) fn new(clock_ms: i64, last_ms: i64, first_record_ms: Option<i64>) -> Self {
        let last_ms = if last_ms > clock_ms + FAR_AHEAD_MS {
            0
        } else {
            last_ms
        };
        // A series that begins and ends in this collection needs three timestamps: zero, value and marker.
        let now_ms = clock_ms.max(last_ms + 3);
        let end_of_last_minute = now_ms - now_ms.rem_euclid(MILLIS_PER_MINUTE) - 1_000;
        // A first sample can have the records of several intervals. A zero among them would make a spike.
        let before_records = first_record_ms.map_or(i64::MAX, |first_ms| {
            (first_ms - 1).max(now_ms - MAX_ZERO_AGE_MS)
        });
        let zero_ms = (end_of_last_minute.min(before_records)).clamp(last_ms + 1, now_ms - 2);
        Self {
            now_ms,
            zero_ms,
            // Without a recent sample, the zero sample makes the same assumption about what the
            // destination has.
            exemplars_from_ms: match last_ms >= now_ms - MAX_EXEMPLAR_AGE_MS {
                true => last_ms + 1,
                false => zero_ms,
            },
        }
    }

    pub(super) fn collection<'a>(
        &self,
        idle_since_ms: i64,
        consumers: &'a [Consumer],
    ) -> Collection<'a> {
        Collection {
            now_ms: self.now_ms,
            zero_ms: self.zero_ms,
            exemplars_from_ms: self.exemplars_from_ms,
            idle_since_ms,
            consumers,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_comes_between_the_last_sample_and_the_first_value() {
        for (now_ms, last_ms, want) in [
            (125_000, 0, 119_000),
            (125_000, 118_000, 119_000),
            (125_000, 119_000, 119_001),
            (125_000, 124_997, 124_998),
            (120_000, 0, 119_000),
        ] {
            let times = SampleTimes::new(now_ms, last_ms, None);
            let got = (times.now_ms, times.zero_ms);
            assert_eq!(got, (now_ms, want), "{now_ms} {last_ms}");
        }
    }

    #[test]
    fn zero_comes_before_the_records_of_the_first_value() {
        for (name, last_ms, first_record_ms, want) in [
            ("records of the last minute", 0, 582_000, 581_999),
            ("records of this minute", 0, 601_000, 599_000),
            ("records before the last sample", 590_000, 582_000, 590_001),
            ("a clock that has skipped records", 0, 1_000, 305_000),
        ] {
            let times = SampleTimes::new(605_000, last_ms, Some(first_record_ms));
            assert_eq!(times.zero_ms, want, "{name}");
        }
    }

    #[test]
    fn exemplars_come_after_the_last_sample_and_are_recent() {
        for (name, last_ms, want) in [
            ("the usual interval", 590_000, 590_001),
            ("the longest interval", 305_000, 305_001),
            ("after a pause", 304_999, 599_000),
            ("without a sample", 0, 599_000),
            ("the clock was set back", 700_000, 700_001),
        ] {
            let times = SampleTimes::new(605_000, last_ms, None);
            assert_eq!(times.exemplars_from_ms, want, "{name}");
        }
    }

    #[test]
    fn clock_that_was_far_ahead_does_not_delay_samples() {
        let clock_ms = 10_000_000;
        for (ahead_ms, want) in [
            (0, clock_ms + 3),
            (FAR_AHEAD_MS, clock_ms + FAR_AHEAD_MS + 3),
            (FAR_AHEAD_MS + 1, clock_ms),
        ] {
            let times = SampleTimes::new(clock_ms, clock_ms + ahead_ms, None);
            assert_eq!(times.now_ms, want, "{ahead_ms}");
        }
    }
}
