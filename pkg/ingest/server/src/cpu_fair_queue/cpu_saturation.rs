//! Detects that the CPUs are saturated: for some time no worker thread of the runtime has been
//! idle.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The interval between two checks. The CPUs count as saturated if no worker thread was idle for
/// this long: much less than people notice, and enough for many pushes.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// The result of the last check, and what the next one needs.
#[derive(Debug)]
pub(super) struct CpuSaturation {
    /// The time of the next check in microseconds.
    next_check: AtomicU64,
    /// The sum of the counts at the last check.
    last_count: AtomicU64,
    is_saturated: AtomicBool,
    /// Whether the CPUs count as saturated whatever the worker threads do.
    is_held: AtomicBool,
}

impl Default for CpuSaturation {
    fn default() -> Self {
        Self {
            next_check: AtomicU64::new(0),
            // Differs from every real count, so that the first check does not find saturation.
            last_count: AtomicU64::new(u64::MAX),
            is_saturated: AtomicBool::new(false),
            is_held: AtomicBool::new(false),
        }
    }
}

impl CpuSaturation {
    /// Whether the CPUs are saturated at `now`, the time since any fixed moment.
    ///
    /// `counts` returns how often each worker thread has gone to sleep and woken up, as Tokio's
    /// [`worker_park_unpark_count`](https://docs.rs/tokio/latest/tokio/runtime/struct.RuntimeMetrics.html#method.worker_park_unpark_count):
    /// the number is odd while the thread sleeps.
    pub(super) fn is_saturated<C: Iterator<Item = u64>>(
        &self,
        now: Duration,
        counts: impl FnOnce() -> C,
    ) -> bool {
        if self.is_held.load(Ordering::Relaxed) {
            return true;
        }
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let next = self.next_check.load(Ordering::Relaxed);
        let is_due = micros(now) >= next;
        // Of several threads that get here at the same time, one makes the check for all.
        let claims_check = |next| {
            let following = micros(now + CHECK_INTERVAL);
            let (set, order) = (&self.next_check, Ordering::Relaxed);
            set.compare_exchange(next, following, order, order).is_ok()
        };
        if is_due && claims_check(next) {
            let (mut sum, mut is_one_asleep) = (0_u64, false);
            for count in counts() {
                sum = sum.wrapping_add(count);
                is_one_asleep |= count % 2 == 1;
            }
            let none_slept = self.last_count.swap(sum, Ordering::Relaxed) == sum;
            // The count of a thread that has slept through the whole interval is unchanged, too.
            let is_saturated = none_slept && !is_one_asleep;
            self.is_saturated.store(is_saturated, Ordering::Relaxed);
        }
        self.is_saturated.load(Ordering::Relaxed)
    }

    /// Makes the CPUs count as saturated, or ends that.
    ///
    /// It is set while requests wait in the queue: when the worker threads become idle for a
    /// moment, new requests must not overtake those.
    pub(super) fn hold(&self, is_held: bool) {
        self.is_held.store(is_held, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_are_saturated_while_no_worker_thread_is_idle() {
        let saturation = CpuSaturation::default();
        for (name, millis, counts, want) in [
            ("first check", 5, [0, 0], false),
            ("too early for a check", 6, [0, 0], false),
            ("none has slept", 7, [0, 0], true),
            ("one sleeps, but there is no check", 8, [1, 0], true),
            ("it still sleeps", 9, [1, 0], false),
            ("it sleeps for long", 50, [1, 0], false),
            ("it has woken up since", 60, [2, 0], false),
            ("both work", 62, [2, 0], true),
            ("one has slept meanwhile", 64, [2, 2], false),
        ] {
            let now = Duration::from_millis(millis);
            let is_saturated = saturation.is_saturated(now, || counts.into_iter());
            assert_eq!(is_saturated, want, "{name}");
        }
    }

    #[test]
    fn saturation_is_held_while_requests_wait() {
        let saturation = CpuSaturation::default();
        let is_saturated =
            |millis| saturation.is_saturated(Duration::from_millis(millis), || [1].into_iter());
        assert!(!is_saturated(1));
        saturation.hold(true);
        assert!(is_saturated(2));
        saturation.hold(false);
        assert!(!is_saturated(2));
    }
}
