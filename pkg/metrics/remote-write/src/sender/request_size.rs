//! The size of a queue's requests: it halves while they fail, and doubles while they succeed.
//!
//! Destinations and their proxies report a request that is too large with almost any status, or with
//! none. So the size follows only from which requests were accepted. If a size that has failed is
//! accepted later, the cause was an outage, and the previous size returns at once.
//! `docs/internals/adr/0068-request-size.md` has the reasons.

use std::time::Duration;

use tokio::time::Instant;

/// The smallest limit, in samples. That is about one label set, which this limit never divides.
pub(super) const MIN_SAMPLES: u64 = 16;

/// The number of failures in a row from which requests get smaller.
pub(super) const FAILURES_OF_SIZE: u64 = 3;

/// The time for which requests of a size that used to work must fail before they get smaller. A rate
/// limit lets them through after a while, and smaller ones would only add to its load.
const PATIENCE: Duration = Duration::from_secs(5);

/// The pause after the smallest requests were dropped too, before smaller ones are tried again.
const SEARCH_PAUSE: Duration = Duration::from_secs(10 * 60);

/// The consequence of a failed request for its samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cost {
    /// They are sent again after a back-off.
    Retry,
    /// They are dropped, or have to be split.
    Rejection,
}

/// Chooses the size of a queue's requests.
#[derive(Debug)]
pub(super) struct RequestSize {
    /// The number of samples at which a request is closed.
    limit: u64,
    /// The samples of the largest request that the destination is known to accept.
    accepted: u64,
    failures: Option<Failures>,
    /// The smallest size that has failed, and the limit that returns if that size is accepted.
    recovery: Option<(u64, u64)>,
    /// The last delay before a larger size is tried, and its end.
    hold: Duration,
    grow_at: Instant,
    /// The time before which dropped requests do not reduce the limit.
    search_at: Instant,
    patience: Duration,
}

/// The failures since a request of about their size was accepted.
#[derive(Clone, Copy, Debug)]
struct Failures {
    since: Instant,
    count: u64,
    /// The samples of the largest request since the last halving.
    samples: u64,
    halvings: u32,
    limit_before: u64,
}

impl Cost {
    /// Returns the shortest and the longest delay before a size that has failed is tried again.
    fn hold(self) -> [Duration; 2] {
        match self {
            Self::Retry => [2, 5 * 60],
            Self::Rejection => [60, 60 * 60],
        }
        .map(Duration::from_secs)
    }
}

impl RequestSize {
    /// Starts without a limit, for a destination with this longest back-off.
    pub(super) fn new(max_backoff: Duration, now: Instant) -> Self {
        Self {
            limit: u64::MAX,
            accepted: 0,
            failures: None,
            recovery: None,
            hold: Duration::ZERO,
            grow_at: now,
            search_at: now,
            patience: PATIENCE.min(max_backoff),
        }
    }

    /// Returns the number of samples at which a request is closed.
    pub(super) fn limit(&self) -> u64 {
        self.limit
    }

    /// Returns whether the destination has accepted no request with this many samples.
    pub(super) fn exceeds_accepted(&self, samples: u64) -> bool {
        samples > self.accepted
    }

    /// Returns the size above which a request is so much larger than any accepted one that one rejection shows a limit.
    pub(super) fn usual_size(&self) -> u64 {
        self.accepted + self.accepted / 2
    }

    /// Records that the destination has accepted a request.
    pub(super) fn record_success(&mut self, samples: u64, now: Instant) {
        // The short last request of a collection says nothing about the full ones that fail.
        let is_about = |size: u64| samples >= size - size / 8;
        let ended = self.failures.take_if(|it| is_about(it.samples));
        if ended.is_some_and(|it| it.halvings == 1) {
            self.accepted = self.accepted.min(self.limit);
        }
        self.accepted = self.accepted.max(samples);
        self.search_at = now;
        if now < self.grow_at {
            return;
        }
        if is_about(self.limit) {
            self.limit = self.limit.saturating_mul(2);
        }
        if let Some((_, limit)) = self.recovery.take_if(|(failed, _)| samples >= *failed) {
            self.limit = self.limit.max(limit);
            self.hold = Duration::ZERO;
        }
    }

    /// Records that a request, which was made with the current limit, has failed as a whole.
    pub(super) fn record_failure(&mut self, samples: u64, cost: Cost, now: Instant) {
        if cost == Cost::Rejection && now < self.search_at {
            return;
        }
        let usual_size = self.usual_size();
        let failures = self.failures.get_or_insert(Failures {
            since: now,
            count: 0,
            samples: 0,
            halvings: 0,
            limit_before: self.limit,
        });
        failures.count += 1;
        // A request ends with a whole label set, so it can exceed the limit.
        failures.samples = failures.samples.max(samples.min(self.limit));
        let (size, duration) = (failures.samples, now.duration_since(failures.since));
        let is_repeated = failures.count >= FAILURES_OF_SIZE;
        // Dropped requests have no back-off, so a pause in the search for the size would drop the whole backlog.
        let is_searching = cost == Cost::Rejection && failures.halvings > 0 && size > self.accepted;
        let shrinks = match is_searching || size > usual_size {
            true => is_repeated || cost == Cost::Rejection,
            false => is_repeated && duration >= self.patience,
        };
        if !shrinks {
            return;
        }
        // Dropped requests have no back-off, so small ones would flood a destination that takes none.
        if cost == Cost::Rejection && size <= MIN_SAMPLES {
            self.limit = failures.limit_before;
            (self.failures, self.search_at) = (None, now + SEARCH_PAUSE);
            return;
        }
        failures.halvings = failures.halvings.saturating_add(1);
        self.grow_at = now;
        if size <= MIN_SAMPLES {
            return;
        }
        self.limit = size.div_ceil(2).max(MIN_SAMPLES);
        self.recovery = Some((size, failures.limit_before));
        failures.samples = self.limit;
        // If one halving is enough, the limit of the destination is found. After several, the cause may
        // as well have been an outage, which the next larger request shows. So it may for a short request.
        if failures.halvings == 1 && size > self.accepted / 2 {
            self.hold_size(cost, duration, now);
        }
    }

    /// Limits requests to the size of the parts into which a request with `rejected` samples was split.
    pub(super) fn record_split(&mut self, rejected: u64, samples: u64, now: Instant) {
        // One short request must not make all others as short. It counts if no large one is accepted any more.
        if rejected <= self.accepted / 2 {
            self.accepted /= 2;
            return;
        }
        let samples = samples.max(MIN_SAMPLES);
        if samples < self.limit {
            self.recovery = Some((2 * samples, self.limit));
            (self.limit, self.accepted) = (samples, self.accepted.min(samples));
            self.hold_size(Cost::Rejection, Duration::ZERO, now);
        }
    }

    /// Delays the next larger request, for longer each time. `lost` is the time that the last one took to fail.
    fn hold_size(&mut self, cost: Cost, lost: Duration, now: Instant) {
        let [shortest, longest] = cost.hold();
        self.hold = (2 * (self.hold + lost)).clamp(shortest, longest);
        self.grow_at = now + self.hold;
    }
}

#[cfg(test)]
mod tests;
