//! A queue with a backlog and a plain model of a destination, in virtual time.

use proptest::prelude::*;

use super::*;
use crate::sender::backoff::RetryDelays;

const CONFIGURED: u64 = 25_000;
const MAX_BACKOFF: Duration = Duration::from_secs(5);

struct Model {
    size: RequestSize,
    now: Instant,
    /// The samples of a label set.
    row: u64,
    cost: Cost,
}

impl Model {
    fn new(row: u64, cost: Cost) -> Self {
        let now = Instant::now();
        let size = RequestSize::new(MAX_BACKOFF, now);
        Self {
            size,
            now,
            row,
            cost,
        }
    }

    /// Sends for some seconds. Returns the size of each request, and whether it was accepted.
    fn send(
        &mut self,
        seconds: u64,
        mut accepts: impl FnMut(u64, Instant) -> bool,
    ) -> Vec<(u64, bool)> {
        let first_backoff = RetryDelays::new(Duration::from_millis(30), MAX_BACKOFF);
        let (mut backoff, mut requests) = (first_backoff.clone(), Vec::new());
        let end = self.now + Duration::from_secs(seconds);
        while self.now < end {
            let limit = self.size.limit().min(CONFIGURED);
            let samples = limit.next_multiple_of(self.row).min(CONFIGURED);
            self.now += Duration::from_millis(500);
            let is_accepted = accepts(samples, self.now);
            requests.push((samples, is_accepted));
            if is_accepted {
                self.size.record_success(samples, self.now);
                backoff = first_backoff.clone();
            } else {
                self.size.record_failure(samples, self.cost, self.now);
                if self.cost == Cost::Retry {
                    self.now += backoff.delay(0.5, None);
                }
            }
        }
        requests
    }
}

fn costs() -> impl Strategy<Value = Cost> {
    prop_oneof![Just(Cost::Retry), Just(Cost::Rejection)]
}

proptest! {
    #[test]
    fn forall_limits_and_outages_requests_settle_near_the_limit(
        row in 1..40_u64,
        cost in costs(),
        history in prop::collection::vec((0..200_u64, prop_oneof![100..2_000_u64, 2_000..40_000_u64]), 1..4),
    ) {
        let mut model = Model::new(row, cost);
        for (outage, limit) in history {
            model.send(outage, |_, _| false);
            model.send(cost.hold()[1].as_secs() + 100, |samples, _| samples <= limit);
            let requests = model.send(600, |samples, _| samples <= limit);
            let failed = requests.iter().filter(|(_, is_accepted)| !is_accepted).count();
            prop_assert!(failed * 20 < requests.len(), "{failed} of {} failed", requests.len());
            let least = if limit >= CONFIGURED { CONFIGURED } else { limit / 2 - row };
            let smallest = requests.iter().map(|(samples, _)| *samples).min().unwrap();
            prop_assert!(smallest >= least, "{smallest} for a limit of {limit}");
        }
    }

    #[test]
    fn forall_outages_at_most_two_small_requests_follow(row in 1..40_u64, before in 0..3_u64, outage in 1..600_u64) {
        let mut model = Model::new(row, Cost::Retry);
        model.send(before, |_, _| true);
        model.send(outage, |_, _| false);
        let requests = model.send(30, |_, _| true);
        let small = requests.iter().filter(|(samples, _)| *samples < CONFIGURED / 2);
        prop_assert!(small.count() <= 2, "{requests:?}");
        prop_assert_eq!(requests.last(), Some(&(CONFIGURED, true)));
    }

    #[test]
    fn forall_rate_limits_the_rate_is_used_with_few_requests(rate in 50..2_000_u64, burst_seconds in 2..60_u64) {
        let mut model = Model::new(19, Cost::Retry);
        let burst = (rate * burst_seconds) as f64;
        let (mut tokens, mut refilled) = (burst, model.now);
        let requests = model.send(3_600, |samples, now| {
            tokens = burst.min(tokens + rate as f64 * (now - refilled).as_secs_f64());
            refilled = now;
            let is_accepted = samples as f64 <= tokens;
            tokens -= if is_accepted { samples as f64 } else { 0.0 };
            is_accepted
        });
        let accepted = Vec::from_iter(requests.iter().filter(|it| it.1).map(|it| it.0));
        let samples: u64 = accepted.iter().sum();
        // A bucket that holds only a few seconds overflows during a back-off.
        let (used_seconds, most) = if burst_seconds < 15 { (1_800, 4_000) } else { (3_400, 1_800) };
        prop_assert!(samples >= rate * used_seconds, "{} a second", samples / 3_600);
        prop_assert!(accepted.len() < most, "{} requests", accepted.len());
    }
}

#[test]
fn destination_that_drops_everything_gets_few_small_requests() {
    let requests = Model::new(1, Cost::Rejection).send(500, |_, _| false);
    let small = requests.iter().filter(|(samples, _)| *samples < CONFIGURED);
    assert_eq!(small.count(), 11);
}

#[test]
fn search_that_drops_requests_does_not_pause_above_the_accepted_size() {
    let mut model = Model::new(1, Cost::Rejection);
    model.size.record_success(4_750, model.now);
    let requests = model.send(30, |samples, _| samples <= 5_000);
    let dropped = requests.iter().filter(|it| !it.1).map(|it| it.0);
    assert_eq!(Vec::from_iter(dropped)[..3], [25_000, 12_500, 6_250]);
    assert_eq!(requests[3], (3_125, true));
}

#[test]
fn short_last_requests_do_not_hide_that_full_ones_are_dropped() {
    let Model { mut size, now, .. } = Model::new(1, Cost::Rejection);
    size.record_success(CONFIGURED, now);
    for collection in 1..=3 {
        let now = now + collection * Duration::from_secs(15);
        size.record_failure(CONFIGURED, Cost::Rejection, now);
        size.record_success(100, now);
    }
    assert_eq!(size.limit(), CONFIGURED / 2);
}

#[test]
fn trouble_with_a_short_request_does_not_keep_the_full_ones_small() {
    let Model { mut size, now, .. } = Model::new(1, Cost::Retry);
    size.record_success(CONFIGURED, now);
    size.record_split(40, 20, now);
    assert_eq!(size.limit(), u64::MAX);
    for failed_at in [now, now, now + PATIENCE] {
        size.record_failure(40, Cost::Retry, failed_at);
    }
    for samples in [20, 40] {
        assert_eq!(size.limit(), samples);
        size.record_success(samples, now + PATIENCE);
    }
    assert_eq!(size.limit(), u64::MAX);
}
