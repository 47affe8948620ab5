//! Newtypes for the three clocks of a generator, so that comparing times of different clocks does not compile.
//!
//! All count milliseconds since the Unix epoch. Atomics, stored formats and other crates have plain numbers.

pub(crate) mod stream_clock;

use std::time::Duration;

use model::Clock;
use rustix::time::{ClockId, clock_gettime};

macro_rules! time_type {
    ($(#[$documentation:meta])* $name:ident) => {
        $(#[$documentation])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) struct $name(i64);

        impl $name {
            /// Wraps a number that was read from this clock.
            pub(crate) fn from_ms(ms: i64) -> Self {
                Self(ms)
            }

            /// Returns the milliseconds since the Unix epoch.
            pub(crate) fn ms(self) -> i64 {
                self.0
            }
        }
    };
}

time_type! {
    /// A time of the machine's clock, which may be wrong.
    WallTime
}

time_type! {
    /// A time of the wall clock, or the reference time while that is wrong. Only these times can be compared between
    /// processes.
    CorrectedTime
}

time_type! {
    /// A time of a tenant's series and samples: event time if it gets its spans only from Kafka.
    TenantTime
}

impl WallTime {
    pub(crate) fn now(clock: &Clock) -> Self {
        Self(clock.unix_millis())
    }

    /// Returns the milliseconds since an earlier time; negative if it is later.
    pub(crate) fn ms_since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Trusts the wall clock where no reference time is known: at a start, and in the record of a deletion.
    pub(crate) fn assume_correct(self) -> CorrectedTime {
        CorrectedTime(self.0)
    }

    /// Returns the time at which a tenant without event time counts spans.
    pub(crate) fn to_tenant_time(self) -> TenantTime {
        TenantTime(self.0)
    }
}

impl CorrectedTime {
    pub(crate) fn now(clock: &Clock) -> Self {
        Self(clock.corrected_millis())
    }

    /// Returns the milliseconds since an earlier time; negative if it is later.
    pub(crate) fn ms_since(self, earlier: Self) -> i64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns the time that samples of a tenant without event time have.
    pub(crate) fn to_tenant_time(self) -> TenantTime {
        TenantTime(self.0)
    }
}

impl TenantTime {
    /// Returns the time one millisecond earlier.
    pub(crate) fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// Measures the CPU time of one thread. Waiting for a lock or for a CPU is no load.
pub(crate) struct CpuStopwatch(Duration);

impl CpuStopwatch {
    pub(crate) fn start() -> Self {
        Self(Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default())
    }

    pub(crate) fn elapsed(&self) -> Duration {
        Self::start().0.saturating_sub(self.0)
    }
}
