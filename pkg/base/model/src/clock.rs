//! A wall clock that tests can control, and that detects jumps against the monotonic clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// The value of [`Reference::unix_ms`] for a clock that is trusted without any check.
const ALWAYS_TRUSTED: i64 = i64::MIN;
/// The value of [`Reference::unix_ms`] for a clock that waits for its first check.
const UNCHECKED: i64 = i64::MIN + 1;
/// The longest pause between two processes that is plausible without a check, in milliseconds.
const SUSPICIOUS_PAUSE_MS: u64 = 10 * 60_000;

/// A source of wall-clock time that tests can set.
///
/// Cloning is cheap; clones of a manual clock share its time.
#[derive(Clone, Debug)]
pub struct Clock(Source, Arc<Reference>);

/// Whether the wall clock can be used for the timestamps of samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockState {
    /// It agrees with the reference time, or there is none.
    Trusted,
    /// It has not been compared with another clock yet.
    Unchecked,
    /// It differs from the reference time by more than [`Clock::MAX_OFFSET_MS`].
    Wrong {
        /// Milliseconds by which it is ahead; negative if it is behind.
        ahead_ms: i64,
    },
}

/// A time that is known to be right. The monotonic clock advances it.
#[derive(Debug)]
struct Reference {
    at: Instant,
    /// The right time at `at`, in milliseconds since the Unix epoch.
    unix_ms: AtomicI64,
}

#[derive(Clone, Debug)]
enum Source {
    System,
    Manual(Arc<AtomicU64>),
}

impl Clock {
    /// The largest accepted difference from another clock, in milliseconds.
    pub const MAX_OFFSET_MS: u64 = 30_000;

    /// Returns the clock of the machine.
    pub fn system() -> Self {
        Self::new(Source::System)
    }

    /// Creates a clock whose time changes only by [`Clock::set`].
    pub fn manual(unix_nanos: u64) -> Self {
        Self::new(Source::Manual(Arc::new(AtomicU64::new(unix_nanos))))
    }

    fn new(source: Source) -> Self {
        let reference = Reference {
            at: Instant::now(),
            unix_ms: AtomicI64::new(ALWAYS_TRUSTED),
        };
        Self(source, Arc::new(reference))
    }

    /// Returns the nanoseconds since the Unix epoch; 0 if the clock of the machine is before it.
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that reads the machine's clock"
    )]
    pub fn unix_nanos(&self) -> u64 {
        match &self.0 {
            Source::System => SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| {
                    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
                }),
            Source::Manual(nanos) => nanos.load(Ordering::Relaxed),
        }
    }

    /// Returns the milliseconds since the Unix epoch, the unit of sample timestamps.
    pub fn unix_millis(&self) -> i64 {
        i64::try_from(self.unix_nanos() / 1_000_000).unwrap_or(i64::MAX)
    }

    /// Sets the reference time, in milliseconds since the Unix epoch. The wall clock is wrong
    /// whenever it differs from it, also after a later jump.
    pub fn set_reference(&self, unix_ms: i64) {
        let elapsed_ms = self.1.at.elapsed().as_millis() as i64;
        self.1
            .unix_ms
            .store(unix_ms.max(0) - elapsed_ms, Ordering::Relaxed);
    }

    /// Makes the state [`ClockState::Unchecked`] until a reference time is set.
    pub fn require_check(&self) {
        self.1.unix_ms.store(UNCHECKED, Ordering::Relaxed);
    }

    /// Requires a check if data that an earlier process wrote at `written_ms` is more than ten
    /// minutes old, or from the future: the machine may have booted with a wrong time.
    ///
    /// Has no effect on a clock that is not monitored, which would stay unchecked forever.
    pub fn recheck_if_far_from(&self, written_ms: i64) {
        let is_monitored = self.1.unix_ms.load(Ordering::Relaxed) != ALWAYS_TRUSTED;
        if is_monitored && written_ms.abs_diff(self.unix_millis()) > SUSPICIOUS_PAUSE_MS {
            self.require_check();
        }
    }

    /// Returns the milliseconds since the Unix epoch, and whether they can be trusted.
    pub fn checked_millis(&self) -> (i64, ClockState) {
        let now_ms = self.unix_millis();
        let state = match self.1.unix_ms.load(Ordering::Relaxed) {
            ALWAYS_TRUSTED => ClockState::Trusted,
            UNCHECKED => ClockState::Unchecked,
            reference_ms => {
                let elapsed_ms = self.1.at.elapsed().as_millis() as i64;
                let ahead_ms = now_ms.saturating_sub(reference_ms.saturating_add(elapsed_ms));
                match ahead_ms.unsigned_abs() > Self::MAX_OFFSET_MS {
                    true => ClockState::Wrong { ahead_ms },
                    false => ClockState::Trusted,
                }
            }
        };
        (now_ms, state)
    }

    /// Returns the state of the wall clock.
    pub fn state(&self) -> ClockState {
        self.checked_millis().1
    }

    /// Returns the milliseconds since the Unix epoch; the reference time while the wall clock is
    /// wrong.
    pub fn corrected_millis(&self) -> i64 {
        match self.checked_millis() {
            (now_ms, ClockState::Wrong { ahead_ms }) => now_ms.saturating_sub(ahead_ms),
            (now_ms, ClockState::Trusted | ClockState::Unchecked) => now_ms,
        }
    }

    /// Sets a manual clock. Has no effect on the clock of the machine.
    pub fn set(&self, unix_nanos: u64) {
        if let Source::Manual(nanos) = &self.0 {
            nanos.store(unix_nanos, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_of_a_manual_clock_share_its_time() {
        let clock = Clock::manual(5_000_000);
        let other = clock.clone();
        clock.set(7_000_000);
        assert_eq!((other.unix_nanos(), other.unix_millis()), (7_000_000, 7));
    }
}
