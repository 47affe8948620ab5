//! Splits rejected requests, so that valid series are delivered although the destination rejects a
//! whole request because of another one. Only parts that are rejected on their own are dropped.
//!
//! Prometheus is such a destination. Each split costs requests and time, so there are limits: a token
//! bucket for each queue, a time limit for each request, and no split by series while the queue
//! lags. A series that was rejected alone is isolated: it travels in a request of its own for a
//! while.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Delivery, Failure, Outcome, Rejection};
use crate::client::response::rejection::{LoggedKinds, split_options};
use crate::encode::Request;
use crate::encode::parts::SplitBy;
use crate::metrics::DropReason;
use crate::sender::request_size::Cost;

/// The number of samples in a small request. A rejected request with more is always split, so that
/// few samples are lost if the limits do not allow to split it further. Afterwards requests stay
/// small.
pub(crate) const SMALL_REQUEST_SAMPLES: u64 = 2_500;

/// The capacity of a queue's token bucket. A request costs one token.
const MAX_TOKENS: u32 = 128;

/// The tokens that are reserved for splits by time. A few are enough to find the end of the
/// samples that are too old, or already stored, after an outage.
const TOKENS_FOR_TIME: u32 = 64;

/// The time until a token is refilled: a usual collection interval.
const TOKEN_INTERVAL: Duration = Duration::from_secs(15);

/// The longest time for splitting one request.
const MAX_DURATION: Duration = Duration::from_secs(10);

/// The largest lag at which a request is split by series, in milliseconds: how much later the
/// newest sample of the spool is than that of the request.
const MAX_LAG_MS: i64 = 30_000;

/// The number of parts that may be rejected as too large, with nothing stored, before the rest of
/// their request is dropped.
const MAX_TOO_LARGE: u32 = 16;

/// The longest time for which the destination may fail while a request is split. A run of a queue
/// must end.
const MAX_OUTAGE: Duration = Duration::from_secs(60);

/// The time for which a series that was rejected alone is isolated.
const ISOLATION_TIME: Duration = Duration::from_secs(10 * 60);

/// The most isolated series of a queue.
const MAX_ISOLATED: usize = 1_000;

/// The ways to make a request smaller.
const BY_SIZE: &[SplitBy] = &[SplitBy::Series, SplitBy::Time];

/// What a queue remembers of rejected requests: its token bucket and the isolated series.
#[derive(Debug)]
pub(crate) struct Rejections {
    /// The kinds of rejections that have been logged.
    pub(crate) logged: LoggedKinds,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    tokens: u32,
    refilled: Instant,
    /// The hashes of isolated series, and since when they are.
    isolated: HashMap<u64, Instant>,
}

/// The progress of splitting one request.
struct Split {
    start: Instant,
    /// The parts that are not sent yet. The next one is at the end.
    parts: Vec<Request>,
    /// The samples of the largest part that was accepted.
    accepted: u64,
    /// The number of dropped parts.
    dropped: u32,
}

impl Rejections {
    /// Starts with a full token bucket.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            logged: LoggedKinds::default(),
            state: Mutex::new(State {
                tokens: MAX_TOKENS,
                refilled: now,
                isolated: HashMap::new(),
            }),
        }
    }

    /// Returns whether a request may be split by this criterion now.
    fn allows(&self, by: SplitBy, now: Instant) -> bool {
        let mut state = self.state.lock();
        let passed = now.saturating_duration_since(state.refilled);
        let new = passed.as_secs() / TOKEN_INTERVAL.as_secs();
        if new > 0 {
            let new = u32::try_from(new).unwrap_or(MAX_TOKENS);
            state.tokens = state.tokens.saturating_add(new).min(MAX_TOKENS);
            state.refilled = now;
        }
        match by {
            SplitBy::Series => state.tokens > TOKENS_FOR_TIME,
            SplitBy::Time => state.tokens > 0,
        }
    }

    /// Takes the tokens for the two requests of a split.
    fn spend_tokens(&self) {
        let mut state = self.state.lock();
        state.tokens = state.tokens.saturating_sub(2);
    }

    /// Isolates a series from now on.
    fn isolate(&self, series: u64, now: Instant) {
        let mut state = self.state.lock();
        if state.isolated.len() < MAX_ISOLATED {
            state.isolated.entry(series).or_insert(now);
        }
    }

    /// Returns the isolated series.
    fn isolated(&self, now: Instant) -> HashSet<u64> {
        let mut state = self.state.lock();
        let is_recent = |since: &Instant| now.saturating_duration_since(*since) < ISOLATION_TIME;
        state.isolated.retain(|_, since| is_recent(since));
        state.isolated.keys().copied().collect()
    }

    /// Ends the isolation of all series.
    fn release_isolated(&self) {
        self.state.lock().isolated.clear();
    }
}

impl Delivery<'_> {
    /// Sends a request, with isolated series in one of their own, and splits it if it is rejected
    /// nevertheless. Returns whether the destination has accepted something.
    ///
    /// # Errors
    ///
    /// As of [`Delivery::deliver`].
    pub(super) async fn deliver_with_splitting(&self, request: &Request) -> Result<bool, Failure> {
        let isolated = self.queue.rejections.isolated(Instant::now());
        if isolated.is_empty() {
            return self.deliver_or_split(request).await;
        }
        let parts = request
            .protocol
            .codec()
            .extract_series(request, &|series| isolated.contains(&series));
        let Some([others, Some(mut suspects)]) = parts else {
            return self.deliver_or_split(request).await;
        };
        let (is_accepted, outcome) = match others {
            Some(others) => {
                let is_accepted = self.deliver_or_split(&others).await?;
                (
                    is_accepted,
                    self.attempt_until_response(&mut suspects, None).await?,
                )
            }
            None => (false, self.attempt(&suspects).await?),
        };
        match outcome {
            Outcome::Ended { is_accepted: true } => {
                self.queue.rejections.release_isolated();
                Ok(true)
            }
            Outcome::Ended { is_accepted: false } => Ok(is_accepted),
            Outcome::Rejected(rejection) => {
                self.drop_request(&suspects, &rejection);
                Ok(is_accepted)
            }
        }
    }

    async fn deliver_or_split(&self, request: &Request) -> Result<bool, Failure> {
        match self.attempt(request).await? {
            Outcome::Ended { is_accepted } => Ok(is_accepted),
            Outcome::Rejected(rejection) => self.split(request, rejection).await,
        }
    }

    /// Sends a rejected request in ever smaller parts, each to its end before the next. So the
    /// samples of a series that is split by time arrive in order.
    async fn split(&self, request: &Request, rejection: Rejection) -> Result<bool, Failure> {
        let (reason, may_be_stored) = (rejection.reason, rejection.may_be_partial);
        let can_divide = request.protocol.codec().may_resend_rejected()
            && !split_options(reason, &rejection.problem).is_empty();
        let is_new_size = request.samples > self.queue.request_size().usual_size();
        let mut split = Split {
            start: Instant::now(),
            parts: Vec::new(),
            accepted: 0,
            dropped: 0,
        };
        self.split_or_drop(request, &rejection, &mut split);
        while let Some(mut part) = split.parts.pop() {
            match self
                .attempt_until_response(&mut part, Some(&mut split.parts))
                .await?
            {
                Outcome::Ended { is_accepted: true } => {
                    split.accepted = split.accepted.max(part.samples)
                }
                Outcome::Ended { is_accepted: false } => split.dropped += 1,
                // The destination probably has these samples from the first attempt.
                Outcome::Rejected(again)
                    if may_be_stored
                        && again.reason == DropReason::OutOfOrder
                        && reason != again.reason =>
                {
                    split.dropped += 1;
                    self.rejected(part.samples, &rejection.problem, DropReason::PartlyRefused);
                }
                Outcome::Rejected(again) => self.split_or_drop(&part, &again, &mut split),
            }
        }
        let now = Instant::now();
        let is_delivered = split.accepted > 0 && split.dropped == 0;
        if split.accepted > 0 && reason == DropReason::TooLarge || is_delivered && is_new_size {
            self.queue
                .request_size()
                .record_split(request.samples, split.accepted, now);
        } else if is_delivered {
            // A size that used to work has to fail repeatedly, because a proxy may reject any request now and then.
            self.record_drop(request, reason);
        } else if can_divide && request.samples > SMALL_REQUEST_SAMPLES {
            // A request ends with a whole label set, and must still be small with it.
            self.queue.request_size().record_split(
                request.samples,
                SMALL_REQUEST_SAMPLES * 9 / 10,
                now,
            );
        } else if split.accepted == 0 {
            self.record_drop(request, reason);
        }
        Ok(split.accepted > 0)
    }

    fn split_or_drop(&self, part: &Request, rejection: &Rejection, split: &mut Split) {
        if let Some([older, newer]) = self.split_if_allowed(part, rejection, split) {
            split.parts.extend([newer, older]);
        } else {
            split.dropped += 1;
            self.drop_rejected(part, rejection);
        }
    }

    /// Splits a rejected request in half, if the limits allow it.
    fn split_if_allowed(
        &self,
        part: &Request,
        rejection: &Rejection,
        split: &Split,
    ) -> Option<[Request; 2]> {
        let (now, rejections) = (Instant::now(), &self.queue.rejections);
        let (reason, problem) = (rejection.reason, rejection.problem.as_str());
        let codec = part.protocol.codec();
        let is_possible = match reason {
            DropReason::TooLarge => split.accepted > 0 || split.dropped < MAX_TOO_LARGE,
            _ => codec.may_resend_rejected(),
        };
        if !is_possible {
            return None;
        }
        // Until a part is rejected on its own, an unexplained rejection may be due to the size.
        let is_unexplained =
            split.dropped == 0 && matches!(reason, DropReason::BadRequest | DropReason::Rejected);
        let is_too_large = reason == DropReason::TooLarge
            || is_unexplained && (1..part.samples).contains(&split.accepted);
        let may_be_too_large = is_too_large
            || is_unexplained
                && rejections.allows(SplitBy::Series, now)
                && self.queue.request_size().exceeds_accepted(part.samples);
        let options = match may_be_too_large {
            true => BY_SIZE,
            false => split_options(reason, problem),
        };
        // The limits do not apply to a request that is too large: no part of it could be delivered otherwise.
        let is_free = is_too_large || part.samples > SMALL_REQUEST_SAMPLES;
        let is_late = now.saturating_duration_since(split.start) >= MAX_DURATION;
        let newest_ms = self.queue.spool.extent().newest_ms;
        let is_lagging = newest_ms.saturating_sub(part.highest_timestamp_ms) >= MAX_LAG_MS;
        let is_allowed = |by: &SplitBy| {
            is_free
                || !is_late
                    && (*by == SplitBy::Time || may_be_too_large || !is_lagging)
                    && rejections.allows(*by, now)
        };
        let split_by: Vec<SplitBy> = options.iter().copied().filter(is_allowed).collect();
        if split_by.is_empty() {
            return None;
        }
        let halves = codec.split_in_half(part, &split_by)?;
        if !is_free {
            rejections.spend_tokens();
        }
        tracing::debug!(
            endpoint = self.destination.name,
            tenant = %self.queue.tenant_id(),
            samples = part.samples,
            problem,
            "splitting a rejected request to deliver its valid samples"
        );
        Some(halves)
    }

    /// Drops a rejected request that is not split any further, and isolates its series if it has
    /// only one.
    fn drop_rejected(&self, part: &Request, rejection: &Rejection) {
        self.drop_request(part, rejection);
        // A sample that is too old says nothing about the next ones of the series.
        if split_options(rejection.reason, &rejection.problem).contains(&SplitBy::Series)
            && let Some(series) = part.protocol.codec().single_series(part)
        {
            self.queue.rejections.isolate(series, Instant::now());
        }
    }

    /// Retries a part of a rejected request until there is a response to it. To send the whole
    /// request again would be useless, because it would be rejected again. A part that keeps failing is
    /// replaced by its first half, if the second can be added to the `later` parts.
    ///
    /// # Errors
    ///
    /// There was no response for too long, or the run has to end. The whole request is sent again
    /// later.
    async fn attempt_until_response(
        &self,
        part: &mut Request,
        mut later: Option<&mut Vec<Request>>,
    ) -> Result<Outcome, Failure> {
        let mut backoff = self.destination.backoff();
        let start = Instant::now();
        while start.elapsed() < MAX_OUTAGE {
            match self.attempt(part).await {
                Err(Failure::Temporary {
                    problem,
                    retry_after,
                    was_sent,
                }) => {
                    self.count_retry(part.samples, &problem);
                    if was_sent
                        && let Some(later) = &mut later
                        && let Some([first, second]) = self.halve_failed(part)
                    {
                        *part = first;
                        later.push(second);
                    }
                    let pause = backoff.delay(rand::random(), retry_after);
                    sleep(pause.min(MAX_OUTAGE.saturating_sub(start.elapsed()))).await;
                }
                result => return result,
            }
            if self.must_end() {
                break;
            }
        }
        let problem = "no response to a part of a split request";
        Err(Failure::temporary(problem.to_owned()))
    }

    /// Records the failure of a part. Returns its halves if requests have to be smaller than it is.
    fn halve_failed(&self, part: &Request) -> Option<[Request; 2]> {
        let mut size = self.queue.request_size();
        if part.samples <= size.limit() {
            size.record_failure(part.samples, Cost::Retry, Instant::now());
        }
        let is_too_large = part.samples > size.limit();
        drop(size);
        is_too_large.then(|| part.protocol.codec().split_in_half(part, BY_SIZE))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn tokens_for_series_end_first_and_come_back_one_each_15_seconds() {
        let start = Instant::now();
        let rejections = Rejections::new(start);
        let spend = |by, now| {
            let mut divided = 0;
            while rejections.allows(by, now) {
                rejections.spend_tokens();
                divided += 1;
            }
            divided
        };
        assert_eq!(spend(SplitBy::Series, start), 32);
        assert_eq!(spend(SplitBy::Time, start), 32);
        assert_eq!(spend(SplitBy::Time, start + 14 * SECOND), 0);
        assert_eq!(spend(SplitBy::Time, start + 61 * SECOND), 2);
        assert_eq!(spend(SplitBy::Series, start + 1_000 * SECOND), 0);
        assert_eq!(spend(SplitBy::Series, start + 100_000 * SECOND), 32);
    }

    #[test]
    fn series_are_kept_apart_for_ten_minutes_or_until_one_is_accepted() {
        let start = Instant::now();
        let rejections = Rejections::new(start);
        rejections.isolate(7, start);
        rejections.isolate(7, start + 400 * SECOND);
        rejections.isolate(8, start + 400 * SECOND);
        assert_eq!(rejections.isolated(start + 599 * SECOND), [7, 8].into());
        assert_eq!(rejections.isolated(start + 600 * SECOND), [8].into());
        rejections.release_isolated();
        assert!(rejections.isolated(start).is_empty());
    }
}
