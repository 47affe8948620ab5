//! Derives the time of a cursor from the timestamps of records, whose producers may have wrong clocks.
//!
//! A small step forward applies at once. A *jump* is either a pause of all producers or a fast clock, so the cursor
//! reads on before it follows. If an earlier record comes, the tenants of the jump have a *lead*, which is subtracted
//! from then on. A record ahead of the cursor keeps its own time, so following a jump by mistake misplaces nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use model::TenantId;

use super::Now;

/// The difference up to which two clocks agree, in milliseconds.
pub(crate) const MAX_SKEW_MS: i64 = 5_000;

/// How long a cursor with room looks for a record that contradicts a jump.
const LOOK_AHEAD_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Timekeeper {
    /// The time of the last record.
    record_ms: i64,
    /// The cursor's time, or that of its jump, at the last record that was far behind it.
    late_ms: i64,
    jump: Option<Jump>,
    /// The leads in milliseconds. `None` stands for all records without a tenant.
    leads: BTreeMap<Option<TenantId>, i64>,
}

#[derive(Debug, Default)]
struct Jump {
    time_ms: i64,
    /// The time from which it has advanced only in small steps.
    steady_since_ms: i64,
    /// The highest timestamp of each tenant that takes part.
    timestamps: BTreeMap<Option<TenantId>, i64>,
    /// The size of the records that were queued since its start.
    bytes: usize,
    /// Its time and size before the last further jump, which needs a look ahead of its own.
    before_last: Option<(i64, usize)>,
    /// Since when the cursor has room.
    reads_since: Duration,
}

impl Timekeeper {
    /// Notes a record at a cursor that has `time_ms`, and returns the cursor's next time.
    pub(super) fn read(
        &mut self,
        time_ms: i64,
        timestamp_ms: i64,
        tenant: Option<&TenantId>,
        now: Now,
    ) -> i64 {
        let front_ms = self.front_ms(time_ms);
        // A timestamp in the future is certainly wrong. The present time instead would make the record wait for the
        // whole backlog.
        if timestamp_ms > now.unix_ms + MAX_SKEW_MS {
            self.record_ms = if front_ms > 0 { front_ms } else { now.unix_ms };
            return time_ms;
        }
        let timestamp_ms = timestamp_ms.min(now.unix_ms);
        self.record_ms = timestamp_ms.max(time_ms);
        // A record without a timestamp, or from a slow clock, is no evidence against a jump.
        if timestamp_ms <= (time_ms - MAX_SKEW_MS).max(0) {
            if timestamp_ms > 0 {
                self.late_ms = time_ms;
            }
            return time_ms;
        }
        let mut corrected_ms = timestamp_ms;
        if timestamp_ms < front_ms - MAX_SKEW_MS {
            self.contradict_jump(timestamp_ms);
            self.jump.take_if(|_| timestamp_ms <= time_ms + MAX_SKEW_MS);
        } else if timestamp_ms > front_ms + MAX_SKEW_MS {
            corrected_ms -= self.leads.get(&tenant.cloned()).unwrap_or(&0);
        }
        if corrected_ms <= time_ms + MAX_SKEW_MS {
            return corrected_ms.max(time_ms);
        }
        let jump = self.jump.get_or_insert_with(|| Jump {
            reads_since: now.elapsed,
            ..Jump::default()
        });
        if corrected_ms > jump.time_ms + MAX_SKEW_MS {
            jump.before_last = (jump.time_ms > 0).then_some((jump.time_ms, jump.bytes));
            jump.steady_since_ms = corrected_ms;
        }
        jump.time_ms = jump.time_ms.max(corrected_ms);
        let highest_ms = jump.timestamps.entry(tenant.cloned()).or_default();
        *highest_ms = timestamp_ms.max(*highest_ms);
        time_ms
    }

    /// Returns the time at which the last record counts.
    pub(super) fn record_ms(&self) -> i64 {
        self.record_ms
    }

    pub(super) fn late_ms(&self) -> i64 {
        self.late_ms
    }

    /// Forgets the jump and the leads, because the cursor has a certain time.
    pub(super) fn settle(&mut self) {
        self.jump = None;
        self.leads.clear();
    }

    /// Returns the time that a cursor will have unless a record contradicts it.
    pub(super) fn front_ms(&self, time_ms: i64) -> i64 {
        self.jump
            .as_ref()
            .map_or(time_ms, |jump| jump.time_ms.max(time_ms))
    }

    pub(super) fn note_queued(&mut self, bytes: usize) {
        if let Some(jump) = &mut self.jump {
            jump.bytes += bytes;
        }
    }

    /// Ends a jump and returns its time, once its records alone fill the queues or the cursor has read on for long.
    pub(super) fn finish_jump(
        &mut self,
        is_full: bool,
        full_bytes: usize,
        now: Duration,
    ) -> Option<i64> {
        // A full cursor cannot read on, so this time does not count as looking ahead.
        if is_full {
            self.jump.as_mut()?.reads_since = now;
        }
        let is_due =
            |jump: &mut Jump| jump.bytes >= full_bytes || now >= jump.reads_since + LOOK_AHEAD_TIME;
        let mut jump = self.jump.take_if(is_due)?;
        let Some((time_ms, bytes)) = jump.before_last.take() else {
            return Some(jump.time_ms);
        };
        (jump.bytes, jump.reads_since) = (jump.bytes - bytes, now);
        self.jump = Some(jump);
        Some(time_ms)
    }

    fn contradict_jump(&mut self, timestamp_ms: i64) {
        let Some(jump) = &mut self.jump else { return };
        // A new cursor reads a whole backlog as a jump. If that has passed this record's time in small steps, the record
        // is late, as it would be for a cursor that had followed them.
        if jump.steady_since_ms <= timestamp_ms + MAX_SKEW_MS {
            self.late_ms = jump.time_ms;
        }
        (jump.time_ms, jump.steady_since_ms) = (timestamp_ms, timestamp_ms);
        jump.before_last = None;
        let ahead = jump
            .timestamps
            .extract_if(.., |_, highest_ms| *highest_ms > timestamp_ms + MAX_SKEW_MS);
        for (tenant, highest_ms) in ahead {
            let lead_ms = self.leads.entry(tenant).or_default();
            *lead_ms = (highest_ms - timestamp_ms).max(*lead_ms);
        }
    }
}
