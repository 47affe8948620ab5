//! A circuit breaker for a destination.
//!
//! - **Closed**: all queues may send. It opens when the requests of eight queues have failed with
//!   no response to any other in between: then the destination is at fault, and not a tenant.
//! - **Open**: one request at a time probes the destination, at growing intervals. So ten thousand
//!   tenants ask a destination that is down as often as one would.
//! - **Recovery**: each response allows two more requests. The load doubles until the destination has
//!   answered 64, and the breaker closes.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::sender::backoff::RetryDelays;

/// The number of queues with failed requests, and no response in between, that opens the breaker.
const FAILURE_THRESHOLD: usize = 8;

/// The longest that a probe without a response keeps the next one waiting. The timeout of a request
/// is longer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The requests that each response allows during recovery.
const REQUESTS_PER_RESPONSE: u64 = 2;

/// The number of responses that closes the breaker.
const RECOVERY_RESPONSES: u64 = 64;

/// Decides whether queues may send to a destination.
#[derive(Debug)]
pub(crate) struct CircuitBreaker {
    min_backoff: Duration,
    max_backoff: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The queues whose requests have failed since the last response.
    failed_queues: Vec<usize>,
    /// `None` while the breaker is closed.
    open: Option<Open>,
}

#[derive(Debug)]
struct Open {
    /// Failures of requests that began before are ignored.
    since: Instant,
    /// The requests that may be sent regardless of `next_probe`.
    credits: u64,
    responses: u64,
    next_probe: Instant,
    backoff: RetryDelays,
    /// Probes that have failed since the last response.
    failed_probes: u64,
}

/// The effect of a response or failure on the breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transition {
    None,
    Opened,
    Closed,
}

impl CircuitBreaker {
    /// Makes a closed breaker. Its probes use the back-off of a queue.
    pub(crate) fn new(min_backoff: Duration, max_backoff: Duration) -> Self {
        Self {
            min_backoff,
            max_backoff,
            state: Mutex::new(State {
                failed_queues: Vec::new(),
                open: None,
            }),
        }
    }

    /// Returns whether the breaker is open or recovering.
    pub(crate) fn is_open(&self) -> bool {
        self.state.lock().open.is_some()
    }

    /// Returns how many probes have failed since the last response; 0 if the breaker is closed.
    pub(crate) fn failed_probes(&self) -> u64 {
        let state = self.state.lock();
        state.open.as_ref().map_or(0, |open| open.failed_probes)
    }

    /// Returns how many of `wanted` queues may send now.
    pub(crate) fn available(&self, now: Instant, wanted: usize) -> usize {
        match &self.state.lock().open {
            None => wanted,
            Some(open) if open.credits > 0 => {
                let credits = usize::try_from(open.credits).unwrap_or(usize::MAX);
                credits.min(wanted)
            }
            Some(open) => usize::from(open.next_probe <= now).min(wanted),
        }
    }

    /// Returns the time of the next probe; `None` if requests may be sent now.
    pub(crate) fn next_probe(&self) -> Option<Instant> {
        let state = self.state.lock();
        let open = state.open.as_ref()?;
        (open.credits == 0).then_some(open.next_probe)
    }

    /// Returns whether one more queue may send, and counts it if so.
    pub(crate) fn admit(&self, now: Instant) -> bool {
        match &mut self.state.lock().open {
            None => true,
            Some(open) if open.credits > 0 => {
                open.credits -= 1;
                true
            }
            Some(open) if open.next_probe <= now => {
                open.next_probe = now + PROBE_TIMEOUT;
                true
            }
            Some(_) => false,
        }
    }

    /// Records a response that shows that the destination works. That includes a rejected request.
    pub(crate) fn record_response(&self) -> Transition {
        let mut state = self.state.lock();
        state.failed_queues.clear();
        let Some(open) = &mut state.open else {
            return Transition::None;
        };
        open.failed_probes = 0;
        open.backoff = RetryDelays::new(self.min_backoff, self.max_backoff);
        open.credits += REQUESTS_PER_RESPONSE;
        open.responses += 1;
        if open.responses < RECOVERY_RESPONSES {
            return Transition::None;
        }
        state.open = None;
        Transition::Closed
    }

    /// Records a request of a queue that got no response, or one that says that the destination is
    /// unable to accept any. `began` is when it was sent, `jitter` is in `0..=1`.
    pub(crate) fn record_failure(
        &self,
        queue: usize,
        began: Instant,
        now: Instant,
        jitter: f64,
    ) -> Transition {
        let mut state = self.state.lock();
        let State {
            failed_queues,
            open,
        } = &mut *state;
        // Many requests may be in flight when the breaker opens. Their failures say nothing new,
        // and would lengthen the back-off.
        if open.as_ref().is_some_and(|open| began <= open.since) {
            return Transition::None;
        }
        if !failed_queues.contains(&queue) {
            failed_queues.push(queue);
        }
        let has_tripped = failed_queues.len() >= FAILURE_THRESHOLD;
        if has_tripped {
            failed_queues.clear();
        }
        let transition = match (&open, has_tripped) {
            (None, false) => return Transition::None,
            (None, true) => Transition::Opened,
            (Some(_), _) => Transition::None,
        };
        let open = open.get_or_insert_with(|| Open {
            since: now,
            credits: 0,
            responses: 0,
            next_probe: now,
            backoff: RetryDelays::new(self.min_backoff, self.max_backoff),
            failed_probes: 0,
        });
        if has_tripped {
            // Also during recovery: the destination has failed again, so recovery starts over.
            open.since = now;
            open.credits = 0;
            open.responses = 0;
        }
        if open.credits == 0 {
            open.failed_probes += 1;
            open.next_probe = now + open.backoff.delay(jitter, None);
        }
        transition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// A breaker that eight queues have opened. Its probes are 1, 2 and 4 seconds apart.
    fn open(start: Instant) -> CircuitBreaker {
        let breaker = CircuitBreaker::new(SECOND, 4 * SECOND);
        let transitions: Vec<_> = (0..8)
            .map(|queue| breaker.record_failure(queue, start, start, 1.0))
            .collect();
        assert_eq!(transitions[..7], [Transition::None; 7]);
        assert_eq!(transitions[7], Transition::Opened);
        breaker
    }

    #[test]
    fn failures_of_one_queue_leave_it_closed() {
        let (breaker, start) = (CircuitBreaker::new(SECOND, SECOND), Instant::now());
        for _ in 0..100 {
            let transition = breaker.record_failure(1, start, start, 1.0);
            assert_eq!(transition, Transition::None);
        }
        assert!(breaker.admit(start) && breaker.admit(start));
        assert_eq!((breaker.failed_probes(), breaker.next_probe()), (0, None));
    }

    #[test]
    fn failures_with_responses_in_between_leave_it_closed() {
        let (breaker, start) = (CircuitBreaker::new(SECOND, SECOND), Instant::now());
        for queue in 0..100 {
            let transition = breaker.record_failure(queue, start, start, 1.0);
            assert_eq!(transition, Transition::None);
            if queue % 7 == 0 {
                assert_eq!(breaker.record_response(), Transition::None);
            }
        }
        assert!(!breaker.is_open());
    }

    #[test]
    fn while_it_is_open_one_queue_at_a_time_probes_at_growing_intervals() {
        let start = Instant::now();
        let breaker = open(start);
        let mut now = start;
        for (failures, wait) in [(1, 1), (2, 2), (3, 4), (4, 4)] {
            assert_eq!(breaker.failed_probes(), failures);
            let next = now + wait * SECOND;
            assert!(!breaker.admit(next - SECOND / 100));
            assert_eq!(breaker.next_probe(), Some(next));
            assert_eq!(breaker.available(next, 5), 1);
            assert!(breaker.admit(next) && !breaker.admit(next));
            // The failure comes half a second later.
            now = next + SECOND / 2;
            let transition = breaker.record_failure(failures as usize, next, now, 1.0);
            assert_eq!(transition, Transition::None);
        }
    }

    #[test]
    fn probe_without_a_response_delays_the_next_by_five_seconds() {
        let start = Instant::now();
        let breaker = open(start);
        let now = start + SECOND;
        assert!(breaker.admit(now));
        assert!(!breaker.admit(now + 4 * SECOND));
        assert!(breaker.admit(now + 5 * SECOND));
    }

    #[test]
    fn failures_of_requests_in_flight_when_it_opened_are_ignored() {
        let start = Instant::now();
        let breaker = open(start);
        for queue in 8..200 {
            breaker.record_failure(queue, start, start + SECOND / 2, 1.0);
        }
        assert_eq!(breaker.failed_probes(), 1);
        assert!(breaker.admit(start + SECOND));
    }

    #[test]
    fn each_response_allows_two_more_requests_and_the_64th_closes_it() {
        let start = Instant::now();
        let breaker = open(start);
        let now = start + SECOND;
        assert!(breaker.admit(now));
        let (mut in_flight, mut rounds) = (1, Vec::new());
        while breaker.is_open() {
            let mut transitions = (0..in_flight).map(|_| breaker.record_response());
            let has_closed = transitions.any(|transition| transition == Transition::Closed);
            assert_eq!(has_closed, !breaker.is_open());
            rounds.push(in_flight);
            in_flight = (0..1_000).filter(|_| breaker.admit(now)).count();
        }
        assert_eq!(rounds, [1, 2, 4, 8, 16, 32, 64]);
        assert_eq!(in_flight, 1_000);
    }

    #[test]
    fn during_recovery_one_failure_is_ignored_and_eight_start_it_over() {
        let start = Instant::now();
        let breaker = open(start);
        let now = start + SECOND;
        assert!(breaker.admit(now));
        for _ in 0..8 {
            breaker.record_response();
        }
        breaker.record_failure(1, now, now, 1.0);
        assert_eq!(breaker.available(now, 100), 16);
        for queue in 2..9 {
            assert_eq!(breaker.available(now, 100), 16);
            breaker.record_failure(queue, now, now, 1.0);
        }
        assert_eq!(breaker.available(now, 100), 0);
        assert_eq!(breaker.next_probe(), Some(now + SECOND));
    }
}
