//! Derives a cursor's watermark from the timestamps of records, whose producers may have wrong clocks.
//!
//! The rule: no record is newer than one that follows it in the log. So a timestamp becomes the cursor's time only after
//! the cursor has looked ahead, and found no older one. If it finds one, the tenants that were ahead have a *lead*, which
//! is subtracted from then on. That only makes tenants wait longer, because each record keeps its own time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use model::TenantId;

use super::Now;

/// The difference up to which two clocks agree, in milliseconds.
pub(crate) const MAX_SKEW_MS: i64 = 5_000;

/// How long a cursor with room looks ahead.
const LOOK_AHEAD_TIME: Duration = Duration::from_secs(1);

/// The least distance between the remembered timestamps of a tenant, in milliseconds.
const HISTORY_STEP_MS: i64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Timekeeper {
    /// The time of the last record.
    record_ms: i64,
    /// The times that the cursor will have unless an older record follows, in ascending order.
    pending: VecDeque<Pending>,
    /// The size of all records that the cursor has queued.
    queued_bytes: usize,
    /// The last tick at which the cursor lacked room.
    full_at: Duration,
    /// `None` stands for all records without a tenant.
    clocks: BTreeMap<Option<TenantId>, TenantClock>,
}

#[derive(Debug)]
struct Pending {
    time_ms: i64,
    /// [`Timekeeper::queued_bytes`] before its record, and when that was read.
    read: (usize, Duration),
}

#[derive(Debug, Default)]
struct TenantClock {
    /// Its timestamps that are ahead of the cursor's time, in ascending order.
    history_ms: VecDeque<i64>,
    lead_ms: i64,
}

impl Timekeeper {
    /// Notes a record at a cursor that has `time_ms`.
    pub(super) fn read(
        &mut self,
        time_ms: i64,
        timestamp_ms: i64,
        tenant: Option<&TenantId>,
        now: Now,
    ) {
        let front_ms = self.front_ms(time_ms);
        // A timestamp in the future is certainly wrong. The present time instead would make the record wait for the
        // whole backlog.
        if timestamp_ms > now.unix_ms + MAX_SKEW_MS {
            self.record_ms = if front_ms > 0 { front_ms } else { now.unix_ms };
            return;
        }
        let timestamp_ms = timestamp_ms.min(now.unix_ms);
        let clock = self.clocks.entry(tenant.cloned()).or_default();
        if let Some(late_ms) = clock.late_time_ms(time_ms, timestamp_ms) {
            self.record_ms = late_ms;
            return;
        }
        self.record_ms = timestamp_ms.max(time_ms);
        let lead_ms = clock.lead_ms * i64::from(timestamp_ms > front_ms + MAX_SKEW_MS);
        clock.note(timestamp_ms);
        if timestamp_ms < front_ms - MAX_SKEW_MS {
            self.go_back(timestamp_ms);
        } else if timestamp_ms - lead_ms > front_ms {
            let read = (self.queued_bytes, now.elapsed);
            self.pending.pop_back_if(|last| last.read == read);
            self.pending.push_back(Pending {
                time_ms: timestamp_ms - lead_ms,
                read,
            });
        }
    }

    /// Returns the time at which the last record counts.
    pub(super) fn record_ms(&self) -> i64 {
        self.record_ms
    }

    /// Forgets all timestamps and leads, because the cursor has a certain time.
    pub(super) fn settle(&mut self) {
        self.pending.clear();
        self.clocks.clear();
    }

    /// Returns the time that a cursor will have unless an older record follows.
    pub(super) fn front_ms(&self, time_ms: i64) -> i64 {
        let last = self.pending.back();
        last.map_or(time_ms, |last| last.time_ms.max(time_ms))
    }

    pub(super) fn note_queued(&mut self, bytes: usize) {
        self.queued_bytes += bytes;
    }

    /// Returns the latest time from which the cursor has read on for long, or for half of `full_bytes`. The other half
    /// of its queues is for the records that homes take meanwhile.
    pub(super) fn confirm(&mut self, is_full: bool, full_bytes: usize, now: Duration) -> i64 {
        // A full cursor cannot read on, so this time does not count as looking ahead.
        if is_full {
            self.full_at = now;
        }
        let is_due = |Pending {
                          read: (bytes, at), ..
                      }: &mut Pending| {
            self.queued_bytes - *bytes >= full_bytes / 2
                || now >= self.full_at.max(*at) + LOOK_AHEAD_TIME
        };
        let due = std::iter::from_fn(|| self.pending.pop_front_if(is_due));
        due.last().map_or(0, |last| last.time_ms)
    }

    /// Lowers all later times to that of a record which has followed them.
    fn go_back(&mut self, timestamp_ms: i64) {
        let first = self.pending.partition_point(|it| it.time_ms < timestamp_ms);
        self.pending.truncate(first + 1);
        if let Some(last) = self.pending.back_mut() {
            last.time_ms = timestamp_ms;
        }
        for clock in self.clocks.values_mut() {
            let lead_ms = clock.history_ms.back().map_or(0, |it| it - timestamp_ms);
            if lead_ms > MAX_SKEW_MS {
                clock.lead_ms = clock.lead_ms.max(lead_ms);
            }
        }
    }
}

impl TenantClock {
    /// Returns the time at which a record counts if it is late: the cursor or its own tenant has passed its timestamp.
    fn late_time_ms(&mut self, time_ms: i64, timestamp_ms: i64) -> Option<i64> {
        while self.history_ms.pop_front_if(|it| *it < time_ms).is_some() {}
        let last_ms = self.history_ms.back().copied().unwrap_or(time_ms);
        // A few fast timestamps are far ahead and close together. Right ones cover the time in between.
        let from_ms = timestamp_ms + MAX_SKEW_MS;
        let is_passed = |first_ms: &i64| last_ms - first_ms > first_ms - from_ms;
        let is_late = timestamp_ms <= (time_ms - MAX_SKEW_MS).max(0)
            || self
                .history_ms
                .get(self.until(from_ms))
                .is_some_and(is_passed);
        is_late.then_some(last_ms)
    }

    /// Notes a timestamp that is not late, and forgets those that it shows to be fast.
    fn note(&mut self, timestamp_ms: i64) {
        self.history_ms
            .truncate(self.until(timestamp_ms + MAX_SKEW_MS));
        let last = self.history_ms.back();
        if last.is_none_or(|last_ms| timestamp_ms >= last_ms + HISTORY_STEP_MS) {
            self.history_ms.push_back(timestamp_ms);
        }
    }

    /// Returns the number of remembered timestamps up to a time.
    fn until(&self, time_ms: i64) -> usize {
        self.history_ms.partition_point(|it| *it <= time_ms)
    }
}
