//! The last error of a destination, for the status of its tenants.

/// The maximum length of a message in characters. Thousands of queues can each keep one.
const MAX_CHARS: usize = 500;

/// How long a rejection of samples is shown, in milliseconds. A later success does not end it,
/// because a destination can reject only some requests.
const REJECTION_SHOWN_MS: i64 = 5 * 60_000;

/// How long a rate limit must keep a queue from catching up to count as lasting, in milliseconds.
const LASTING_MS: i64 = 30_000;

/// The start of the message under a lasting rate limit.
const LAG_GROWS: &str = "the lag grows, because the destination's rate limit is too low: raise it, \
    send fewer series, lengthen collection_interval, or set queue_config.retry_on_http_429: false to \
    drop the samples above the limit";

/// An error of a request to a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastError {
    /// The start of the message. The client has removed secrets from it.
    pub message: String,
    /// The time in milliseconds since the Unix epoch.
    pub time_ms: i64,
}

/// The last errors of a queue.
#[derive(Debug, Default)]
pub(super) struct LastErrors {
    /// A failure that is retried. A final response of the destination ends it.
    pub(super) failure: Option<LastError>,
    /// A rejection, after which samples were dropped.
    pub(super) rejection: Option<LastError>,
    /// A success does not end it, because a rate limit lets some requests through.
    rate_limit: Option<RateLimit>,
}

/// A rate limit of the destination, from its first response until the queue has caught up.
#[derive(Debug)]
struct RateLimit {
    since_ms: i64,
    /// The queue's delay at that time.
    first_delay_ms: i64,
    last: LastError,
}

impl LastError {
    pub(super) fn new(message: &str, time_ms: i64) -> Self {
        Self {
            message: format!("{message:.MAX_CHARS$}"),
            time_ms,
        }
    }
}

impl LastErrors {
    /// Records a response of a rate limit to a queue with this delay.
    pub(super) fn record_rate_limit(&mut self, last: LastError, delay_ms: i64) {
        match &mut self.rate_limit {
            Some(limit) => limit.last = last,
            None => {
                self.rate_limit = Some(RateLimit {
                    since_ms: last.time_ms,
                    first_delay_ms: delay_ms,
                    last,
                });
            }
        }
    }

    /// Forgets the rate limit.
    pub(super) fn end_rate_limit(&mut self) {
        self.rate_limit = None;
    }

    /// Returns the error that still applies to a queue with this delay.
    pub(super) fn current(&self, now_ms: i64, delay_ms: i64) -> Option<LastError> {
        let is_recent =
            |error: &&LastError| now_ms.saturating_sub(error.time_ms) < REJECTION_SHOWN_MS;
        // A queue that catches up after an outage meets the limit too, but its delay shrinks.
        if let Some(limit) = &self.rate_limit
            && now_ms.saturating_sub(limit.since_ms) >= LASTING_MS
            && delay_ms > limit.first_delay_ms
            && is_recent(&&limit.last)
        {
            let message = format!("{LAG_GROWS}; {}", limit.last.message);
            return Some(LastError::new(&message, limit.last.time_ms));
        }
        let rejection = self.rejection.as_ref().filter(is_recent);
        self.failure.as_ref().or(rejection).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_expire_and_failures_do_not() {
        let mut errors = LastErrors {
            rejection: Some(LastError::new("400", 0)),
            ..LastErrors::default()
        };
        assert_eq!(errors.current(299_999, 0), errors.rejection);
        assert_eq!(errors.current(300_000, 0), None);
        errors.failure = Some(LastError::new(&"é".repeat(501), 0));
        assert_eq!(errors.current(300_000, 0).unwrap().message, "é".repeat(500));
    }

    #[test]
    fn rate_limit_is_reported_while_it_lasts_and_the_delay_grows() {
        let mut errors = LastErrors::default();
        errors.record_rate_limit(LastError::new("429 a", 0), 15_000);
        errors.record_rate_limit(LastError::new("429 b", 20_000), 25_000);
        let lasting = LastError::new(&format!("{LAG_GROWS}; 429 b"), 20_000);
        for (case, now_ms, delay_ms, want) in [
            ("short", 29_999, 30_000, None),
            (
                "lasting, just after a success",
                30_000,
                20_000,
                Some(lasting),
            ),
            ("catching up", 30_000, 15_000, None),
            ("long ago", 320_000, 30_000, None),
        ] {
            assert_eq!(errors.current(now_ms, delay_ms), want, "{case}");
        }
        errors.end_rate_limit();
        assert_eq!(errors.current(30_000, 20_000), None);
    }
}
