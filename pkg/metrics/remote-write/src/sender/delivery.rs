//! Sends one request from a queue, and decides by the response whether its samples are accepted,
//! rejected or sent again.

mod accounting;
pub(super) mod splitting;

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use tokio::time::Instant;

use super::Sender;
use super::destination::Destination;
use super::destination::circuit_breaker::Transition;
use super::last_error::LastError;
use super::queue::Queue;
use super::request_size::{Cost, FAILURES_OF_SIZE, MIN_SAMPLES};
use crate::client::response::ValidSamples;
use crate::client::response::rejection::is_partial_rate_limit;
use crate::client::{Attempt, FailureCause};
use crate::encode::Request;
use crate::metrics::DropReason;
use crate::protocol::Protocol;

/// The reason why the samples of a request have to be sent again.
#[derive(Debug)]
pub(super) enum Failure {
    /// The same request may succeed later.
    Temporary {
        /// What happened, for the log.
        problem: String,
        /// The delay that the destination asks for.
        retry_after: Option<Duration>,
        /// Whether the request has left, so that its size may be the cause.
        was_sent: bool,
    },
    /// The destination does not support remote write 2.0. The next run, at once, encodes them in 1.0.
    FellBack,
}

/// Sends the requests of one run, to the destination that the queue had at its start.
#[derive(Debug)]
pub(super) struct Delivery<'a> {
    pub(super) sender: &'a Sender,
    pub(super) queue: &'a Arc<Queue>,
    pub(super) destination: Arc<Destination>,
    pub(super) protocol: Protocol,
    /// The number of samples at which its requests are closed.
    pub(super) size: u64,
    headers: Arc<HeaderMap>,
}

/// The outcome of an attempt with a final response.
#[derive(Debug)]
enum Outcome {
    /// The destination has accepted or rejected the samples, and all are counted as sent or dropped.
    Ended { is_accepted: bool },
    /// The destination has rejected the whole request. Nothing is counted yet, because it may be split.
    Rejected(Rejection),
}

/// A final error for a whole request.
#[derive(Debug)]
struct Rejection {
    problem: String,
    reason: DropReason,
    /// Whether the destination may have stored some samples nevertheless.
    may_be_partial: bool,
}

impl Failure {
    fn temporary(problem: String) -> Self {
        Self::Temporary {
            problem,
            retry_after: None,
            was_sent: true,
        }
    }
}

impl<'a> Delivery<'a> {
    pub(super) fn new(sender: &'a Sender, queue: &'a Arc<Queue>) -> Self {
        let (destination, headers) = queue.destination();
        Self {
            sender,
            queue,
            protocol: destination.protocol(),
            size: size_for(queue, &destination),
            destination,
            headers,
        }
    }

    /// Returns whether no further request may start: the sender stops, or the queue has another
    /// destination or protocol by now.
    pub(super) fn must_end(&self) -> bool {
        self.sender.is_stopped()
            || self.queue.has_left(&self.destination)
            || self.destination.protocol() != self.protocol
    }

    /// Returns whether the size of requests has changed since the start of the run.
    pub(super) fn has_other_size(&self) -> bool {
        size_for(self.queue, &self.destination) != self.size
    }

    /// Sends a request unless it is empty, and counts each of its samples as sent or dropped.
    /// Returns `false` if the destination has rejected all of them.
    ///
    /// # Errors
    ///
    /// The samples have to be sent again. Nothing is counted, except the parts of a split request
    /// that have a response.
    pub(super) async fn deliver(&self, request: &Request) -> Result<bool, Failure> {
        if request.samples == 0 {
            return Ok(true);
        }
        let result = match self.destination.config.divide_refused_requests {
            true => self.deliver_with_splitting(request).await,
            false => self.deliver_whole(request).await,
        };
        if let Err(Failure::Temporary { was_sent: true, .. }) = result {
            self.record_failure(request, Cost::Retry);
        }
        result
    }

    async fn deliver_whole(&self, request: &Request) -> Result<bool, Failure> {
        match self.attempt(request).await? {
            Outcome::Ended { is_accepted } => Ok(is_accepted),
            Outcome::Rejected(rejection) => {
                self.drop_request(request, &rejection);
                self.record_drop(request, rejection.reason);
                Ok(false)
            }
        }
    }

    /// Lets the next requests get smaller after a dropped one, unless the time of its samples was the cause.
    fn record_drop(&self, request: &Request, reason: DropReason) {
        if !is_about_time(reason) {
            self.record_failure(request, Cost::Rejection);
        }
    }

    fn record_failure(&self, request: &Request, cost: Cost) {
        let configured = self.destination.config.queue_config.max_samples_per_send;
        let mut size = self.queue.request_size();
        // Requests of other shards were in flight when the size changed. They must not halve it again.
        if size.limit().min(configured) == self.size {
            size.record_failure(request.samples, cost, Instant::now());
        }
    }

    /// Sends a request, and records its size if the destination takes that.
    async fn attempt(&self, request: &Request) -> Result<Outcome, Failure> {
        let outcome = self.send_storable(request).await?;
        // A destination that objects to the time of samples has read the request.
        if !matches!(&outcome, Outcome::Rejected(it) if !is_about_time(it.reason)) {
            let mut size = self.queue.request_size();
            size.record_success(request.samples, Instant::now());
        }
        Ok(outcome)
    }

    /// Sends a request once, or twice if the destination turns out not to store native histograms.
    async fn send_storable(&self, request: &Request) -> Result<Outcome, Failure> {
        if self.destination.stores_histograms() {
            match self.send(request).await {
                Attempt::HistogramsDisabled { problem } => self.histograms_disabled(&problem),
                attempt => return self.outcome(request, attempt),
            }
        }
        let rest = request.protocol.codec().without_histograms(request);
        let outcome = match &rest {
            Some(rest) => self.outcome(rest, self.send(rest).await)?,
            None => Outcome::Ended { is_accepted: false },
        };
        // After a rejection the caller accounts for the whole request, with its histograms.
        // Counting them here would count them twice.
        if matches!(outcome, Outcome::Ended { .. }) {
            let removed = request
                .samples
                .saturating_sub(rest.map_or(0, |it| it.samples));
            self.queue
                .drop_unsent(DropReason::NativeHistogramsDisabled, removed);
        }
        Ok(outcome)
    }

    /// Sends a request as it is, and records the destination's latency and health.
    async fn send(&self, request: &Request) -> Attempt {
        let (destination, start) = (&self.destination, Instant::now());
        let (client, body) = (&destination.client, request.body.clone());
        let attempt = client.send(&self.headers, request.protocol, body).await;
        let cause = attempt.failure_cause();
        let has_response = !matches!(
            cause,
            Some(FailureCause::NoResponse | FailureCause::Interrupted)
        );
        destination.record_duration(start.elapsed(), has_response);
        if !matches!(
            attempt,
            Attempt::Rejected { .. }
                | Attempt::Unsupported { .. }
                | Attempt::HistogramsDisabled { .. }
        ) {
            destination.record_reachability(has_response);
        }
        // After 401, 403 or 429 the destination may accept requests of other tenants, so only this
        // queue backs off.
        let fails_for_all = !has_response
            || cause == Some(FailureCause::Unavailable)
            || matches!(attempt, Attempt::Redirected { .. });
        let (breaker, endpoint) = (&destination.breaker, &destination.name);
        let queue = Arc::as_ptr(self.queue).addr();
        destination.track_outage(queue, fails_for_all);
        let transition = match fails_for_all {
            true => breaker.record_failure(queue, start, Instant::now(), rand::random()),
            false => breaker.record_response(),
        };
        match transition {
            Transition::None if fails_for_all && breaker.is_open() => tracing::debug!(
                endpoint,
                tenant = %self.queue.tenant_id(),
                failed_probes = breaker.failed_probes(),
                "the circuit breaker stays open, so other tenants wait for the next probe"
            ),
            Transition::None => {}
            Transition::Opened => tracing::warn!(
                endpoint,
                "destination fails for all tenants, sending one request at a time until it recovers"
            ),
            Transition::Closed => tracing::info!(endpoint, "destination has recovered"),
        }
        attempt
    }

    /// Decides what an attempt means for the samples of a request, and counts those that have ended.
    fn outcome(&self, request: &Request, attempt: Attempt) -> Result<Outcome, Failure> {
        let is_accepted = match attempt {
            Attempt::Delivered(None) => {
                self.sent(request, request.samples, request.exemplars);
                true
            }
            Attempt::Delivered(Some(written)) => {
                let problem = format!("the response says that {} were written", written.samples);
                self.written(request, written, &problem);
                true
            }
            Attempt::PartlyDelivered {
                problem,
                rejected_points,
            } => self.partly_delivered(request, rejected_points, &problem),
            Attempt::Rejected {
                problem,
                reason,
                written,
                valid_samples,
            } => {
                let Some(rejected) = valid_samples.rejected_count(written, request.samples) else {
                    // OTLP has a response of its own for a partial success.
                    let may_be_partial = valid_samples == ValidSamples::Unknown
                        && written.is_none()
                        && request.protocol.codec().may_resend_rejected();
                    return Ok(Outcome::Rejected(Rejection {
                        problem,
                        reason,
                        may_be_partial,
                    }));
                };
                let exemplars = written.map_or(0, |written| written.exemplars);
                self.partly_rejected(request, rejected, exemplars, &problem, reason)
            }
            Attempt::Failed {
                problem,
                cause: FailureCause::TooManyRequests,
                ..
            } if !self.destination.config.queue_config.retry_on_http_429 => {
                return Ok(Outcome::Rejected(Rejection {
                    may_be_partial: is_partial_rate_limit(&problem),
                    problem: format!(
                        "dropped because queue_config.retry_on_http_429 is false: {problem}"
                    ),
                    reason: DropReason::RateLimited,
                }));
            }
            Attempt::Failed {
                problem,
                retry_after,
                cause,
            } => {
                let rate_limit = (cause == FailureCause::TooManyRequests)
                    .then(|| LastError::new(&problem, self.sender.clock.unix_millis()));
                self.queue.set_rate_limit(rate_limit);
                return Err(Failure::Temporary {
                    problem,
                    retry_after,
                    was_sent: cause != FailureCause::NoResponse,
                });
            }
            Attempt::Unsupported { problem, reason } => {
                if self.destination.negotiation.fall_back() {
                    self.fell_back(&problem);
                    return Err(Failure::FellBack);
                }
                let problem = problem + "; protobuf_message: auto would send 1.0";
                return Ok(Outcome::Rejected(Rejection {
                    problem,
                    reason,
                    may_be_partial: false,
                }));
            }
            Attempt::HistogramsDisabled { problem } => return Err(Failure::temporary(problem)),
            // The samples are valid, so they stay in the spool until the URL is corrected.
            Attempt::Redirected { problem, location } => {
                let own = self.destination.config.parsed_url().ok();
                let problem = redirected(&problem, own.as_ref(), location.as_deref());
                return Err(Failure::temporary(problem));
            }
        };
        Ok(Outcome::Ended { is_accepted })
    }

    /// Stops sending native histograms to the destination for a while.
    fn histograms_disabled(&self, problem: &str) {
        if self.destination.leave_out_histograms() {
            tracing::error!(
                endpoint = self.destination.name,
                problem,
                "destination does not store native histograms, dropping them; enable them there, or set \
                 generate_native_histograms: classic"
            );
        }
    }

    fn fell_back(&self, problem: &str) {
        self.destination.metrics.fallbacks.inc();
        if let Some(suppressed) = self.destination.fallback_log.admit() {
            tracing::info!(
                endpoint = self.destination.name,
                problem,
                suppressed,
                "destination does not support remote write 2.0, sending 1.0 for an hour"
            );
        } else {
            let (endpoint, tenant) = (&self.destination.name, self.queue.tenant_id());
            tracing::debug!(endpoint, %tenant, problem, "sending a request again in remote write 1.0");
        }
    }

    /// Counts and logs a failure that may pass.
    pub(super) fn count_retry(&self, samples: u64, problem: &str) {
        self.queue.metrics.samples_retried.inc_by(samples);
        let error = LastError::new(problem, self.sender.clock.unix_millis());
        *self.destination.last_failure.lock() = Some(error.clone());
        self.queue.set_last_failure(error);
        if let Some(suppressed) = self.destination.failure_log.admit() {
            tracing::warn!(
                endpoint = self.destination.name,
                tenant = %self.queue.tenant_id(),
                problem,
                suppressed,
                "remote write failed, will retry"
            );
        } else {
            let (endpoint, tenant) = (&self.destination.name, self.queue.tenant_id());
            tracing::debug!(endpoint, %tenant, samples, problem, "another request failed, will retry");
        }
    }
}

fn is_about_time(reason: DropReason) -> bool {
    matches!(reason, DropReason::TooOld | DropReason::OutOfOrder)
}

/// Returns the number of samples at which a queue's requests are closed now.
fn size_for(queue: &Queue, destination: &Destination) -> u64 {
    // The circuit breaker also opens if the backlogs of all tenants are too large. Each queue probes
    // too seldom to find that out.
    let limit = match destination.breaker.failed_probes() >= FAILURES_OF_SIZE {
        true => MIN_SAMPLES,
        false => queue.request_size().limit(),
    };
    limit.min(destination.config.queue_config.max_samples_per_send)
}

/// Describes a redirect, with the address to configure in place of the destination's own.
fn redirected(problem: &str, own: Option<&reqwest::Url>, location: Option<&str>) -> String {
    let named = own.zip(location).and_then(|(own, location)| {
        let mut named = own.join(location).ok()?;
        // They may be secrets, and usually are the same as in the configured address.
        named.set_username("").ok()?;
        named.set_password(None).ok()?;
        named.set_query(None);
        named.set_fragment(None);
        Some(named)
    });
    match named {
        Some(named) => format!(
            "{problem}: redirects are not followed; if the destination is at {named} now, set that as url"
        ),
        None => format!("{problem}: redirects are not followed, and this one names no address"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_names_the_address_to_configure_without_secrets() {
        let own = reqwest::Url::parse("http://u:p@old:9009/api/v1/push?key=1").unwrap();
        for (location, want) in [
            ("https://new/api/v1/push", Some("https://new/api/v1/push")),
            ("/receive", Some("http://old:9009/receive")),
            ("//new/?key=1#x", Some("http://new/")),
            ("https://u:p@new/write?key=1", Some("https://new/write")),
            ("http://[", None),
        ] {
            let text = redirected("308", Some(&own), Some(location));
            let named = text.split_once("destination is at ").map(|(_, text)| text);
            let named = named.and_then(|text| text.strip_suffix(" now, set that as url"));
            assert_eq!(named, want, "{text}");
        }
        assert!(redirected("308", Some(&own), None).contains("names no address"));
    }
}
