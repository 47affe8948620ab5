//! Detects that this process has stalled, because it was stopped, got no CPU time, or its machine
//! was paused.
//!
//! The other nodes consider a stalled node dead and send its spans to the next one. When it
//! continues, it finds pushes that it had received before the stall, some of which may have been
//! applied elsewhere, and its view of the ring is outdated. It therefore rejects pushes until other
//! nodes have contacted it again.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::RejoinCheck;

/// How often the process records that it is running.
pub(super) const TICK: Duration = Duration::from_millis(100);

/// The gap between two records that counts as a stall. It is below the 1.6 s after which other
/// nodes consider this one dead, and above the gaps of a machine under load.
const STALL: Duration = Duration::from_millis(1_500);

#[derive(Debug)]
pub(super) struct StallDetector {
    begin: Instant,
    /// The last record, in milliseconds since `begin`.
    last_tick: AtomicU64,
    /// The end of the last stall, in milliseconds since `begin`, until the node is back in the
    /// ring. 0 if it is.
    stall_ended: AtomicU64,
}

impl StallDetector {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            begin: now,
            last_tick: AtomicU64::new(0),
            stall_ended: AtomicU64::new(0),
        }
    }

    /// Records that the process is running.
    pub(super) fn tick(&self, now: Instant) {
        let since = now.saturating_duration_since(self.begin);
        let now = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        let gap_since = |last: u64| Duration::from_millis(now.saturating_sub(last));
        // The stall is recorded before the tick. Otherwise a concurrent push could see neither it nor the gap.
        if gap_since(self.last_tick.load(Ordering::Acquire)) >= STALL {
            self.stall_ended.fetch_max(now, Ordering::AcqRel);
        }
        // Pushes tick too, so times can arrive out of order.
        let gap = gap_since(self.last_tick.fetch_max(now, Ordering::AcqRel));
        if gap >= STALL {
            tracing::warn!(
                ?gap,
                "this process has stalled; it rejects pushes from distributors until it is back in the ring"
            );
        }
    }

    /// Returns whether to reject pushes because the process has stalled and is not back in the ring
    /// yet.
    pub(super) fn is_stalled(&self, now: Instant, has_rejoined: &RejoinCheck) -> bool {
        // After a stall, a push can run before the thread that ticks.
        self.tick(now);
        let stall_ended = self.stall_ended.load(Ordering::Acquire);
        if stall_ended == 0 {
            return false;
        }
        if !has_rejoined(self.begin + Duration::from_millis(stall_ended)) {
            return true;
        }
        // A new stall may have been recorded since `load`. The exchange keeps it.
        let _ =
            self.stall_ended
                .compare_exchange(stall_ended, 0, Ordering::AcqRel, Ordering::Acquire);
        false
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn stall_lasts_until_the_node_is_back_in_the_ring() {
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let last_response = Arc::new(Mutex::new(begin));
        let read_last_response = Arc::clone(&last_response);
        let has_rejoined: RejoinCheck = Arc::new(move |since| *read_last_response.lock() > since);
        let stalls = StallDetector::new(begin);
        for millis in [100, 200, 1_000, 2_400] {
            stalls.tick(at(millis));
            assert!(!stalls.is_stalled(at(millis), &has_rejoined), "{millis}");
        }
        // Other nodes were heard before the stall ended at 10 s.
        *last_response.lock() = at(9_999);
        assert!(stalls.is_stalled(at(10_000), &has_rejoined));
        stalls.tick(at(10_100));
        assert!(stalls.is_stalled(at(10_200), &has_rejoined));
        *last_response.lock() = at(10_250);
        assert!(!stalls.is_stalled(at(10_300), &has_rejoined));
        // The periodic check may be the first to notice the next stall.
        stalls.tick(at(20_000));
        assert!(stalls.is_stalled(at(20_100), &has_rejoined));
    }
}
