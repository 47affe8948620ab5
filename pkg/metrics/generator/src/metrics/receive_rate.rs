//! A tenant's current receive rate.
//!
//! It is derived from counters that exist anyway. Two earlier readings of them are kept, so a span
//! costs nothing extra.

use parking_lot::Mutex;

/// The minimum time between two readings, in milliseconds. Two readings are kept. The average
/// therefore covers at least this time, and at most twice this time plus one collection interval.
const READING_INTERVAL_MS: i64 = 30_000;

/// A tenant's receive rate.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rate {
    /// Spans per second.
    pub spans: f64,
    /// Bytes of pushes per second.
    pub bytes: f64,
    /// The period of this average in seconds: between 30 and 60 plus a collection interval, and
    /// less for a new tenant.
    pub over_seconds: f64,
}

/// The totals that a tenant's instance has received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) spans: u64,
    pub(crate) bytes: u64,
}

/// Two earlier readings of a tenant's totals, each with its time in milliseconds.
#[derive(Debug)]
pub(crate) struct Rates(Mutex<[(i64, Received); 2]>);

impl Rates {
    /// Starts with a reading of 0 for a new tenant.
    pub(crate) fn new(now_ms: i64) -> Self {
        Self(Mutex::new([(now_ms, Received::default()); 2]))
    }

    /// Stores a reading if the last one is old enough.
    pub(crate) fn note(&self, now_ms: i64, received: Received) {
        let mut states = self.0.lock();
        let [_, newer] = *states;
        if now_ms.saturating_sub(newer.0) >= READING_INTERVAL_MS {
            *states = [newer, (now_ms, received)];
        }
    }

    /// Returns the average rate since the older reading.
    pub(crate) fn rate(&self, now_ms: i64, received: Received) -> Rate {
        let [(since_ms, before), _] = *self.0.lock();
        let seconds = now_ms.saturating_sub(since_ms).max(1) as f64 / 1e3;
        let of = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds;
        Rate {
            spans: of(received.spans, before.spans),
            bytes: of(received.bytes, before.bytes),
            over_seconds: seconds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_covers_about_the_last_minute() {
        let received = |spans| Received {
            spans,
            bytes: spans * 100,
        };
        let rates = Rates::new(1_000);
        let want = |spans, over_seconds| Rate {
            spans,
            bytes: spans * 100.0,
            over_seconds,
        };
        assert_eq!(rates.rate(11_000, received(50)), want(5.0, 10.0));
        // Ten spans per second for a minute, with a collection every 15 s, and then none.
        for collection in 1..=4 {
            let now_ms = 1_000 + collection * 15_000;
            rates.note(now_ms, received(collection.unsigned_abs() * 150));
        }
        assert_eq!(rates.rate(61_000, received(600)), want(10.0, 30.0));
        assert_eq!(rates.rate(91_000, received(600)), want(5.0, 60.0));
        rates.note(91_000, received(600));
        assert_eq!(rates.rate(121_000, received(600)), want(0.0, 60.0));
    }

    #[test]
    fn new_tenant_has_a_rate() {
        let rate = Rates::new(5).rate(5, Received { spans: 1, bytes: 2 });
        assert_eq!((rate.spans, rate.over_seconds), (1_000.0, 0.001));
    }
}
