//! Derives a cursor's watermarks from the timestamps of records, whose producers may have wrong clocks.
//!
//! The rule: a tenant's time is the latest one that it has reached itself, or that two tenants have reached. One wrong
//! clock can therefore move no other tenant's time too far. A time is reached once the cursor has looked ahead, and found
//! no older record. If it finds one, the tenants that were ahead have a *lead*, which is subtracted from then on. That only
//! makes tenants wait longer, because each record keeps its own time.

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
    /// The time that one tenant has reached, and the time that two have reached.
    first: Level,
    shared: Level,
    /// The size of all records that the cursor has queued.
    queued_bytes: usize,
    /// The last tick at which the cursor lacked room.
    full_at: Duration,
    clocks: BTreeMap<TenantId, TenantClock>,
}

#[derive(Debug, Default)]
struct Level {
    reached: Mark,
    /// The marks that it will reach unless an older record follows, in ascending order.
    pending: VecDeque<Mark>,
}

#[derive(Debug, Default)]
struct Mark {
    time_ms: i64,
    /// The only tenant to which the time applies; `None` if it applies to all.
    tenant: Option<TenantId>,
    /// [`Timekeeper::queued_bytes`] before its record, and when that was read.
    read: (usize, Duration),
}

#[derive(Debug, Default)]
struct TenantClock {
    /// Its timestamps that are ahead of its time, and the last one before them, in ascending order.
    history_ms: VecDeque<i64>,
    lead_ms: i64,
}

impl Timekeeper {
    /// Starts at a time that applies to all tenants.
    pub(super) fn starting_at(time_ms: i64) -> Self {
        let mut timekeeper = Self::default();
        timekeeper.set_certain_time(time_ms);
        timekeeper
    }

    /// Notes a record.
    pub(super) fn read(&mut self, timestamp_ms: i64, tenant: &TenantId, now: Now) {
        let (time_ms, front_ms) = (self.time_of(tenant), self.front_ms());
        // A timestamp in the future is certainly wrong. The present time instead would make the record wait for the
        // whole backlog.
        if timestamp_ms > now.unix_ms + MAX_SKEW_MS {
            self.record_ms = if front_ms > 0 { front_ms } else { now.unix_ms };
            return;
        }
        let timestamp_ms = timestamp_ms.min(now.unix_ms);
        let clock = self.clocks.entry(tenant.clone()).or_default();
        if let Some(late_ms) = clock.late_time_ms(time_ms, timestamp_ms) {
            self.record_ms = late_ms;
            return;
        }
        self.record_ms = timestamp_ms.max(time_ms);
        let lead_ms = clock.lead_ms * i64::from(timestamp_ms > front_ms + MAX_SKEW_MS);
        clock.note(timestamp_ms);
        if self.first.go_back(timestamp_ms) | self.shared.go_back(timestamp_ms) {
            self.note_leads(timestamp_ms);
        }
        let (corrected_ms, first) = (timestamp_ms - lead_ms, self.first.front());
        let read = (self.queued_bytes, now.elapsed);
        if first.tenant.as_ref() != Some(tenant) {
            self.shared
                .offer(corrected_ms.min(first.time_ms), None, read);
        }
        self.first.offer(corrected_ms, Some(tenant), read);
    }

    /// Returns the time at which the last record counts.
    pub(super) fn record_ms(&self) -> i64 {
        self.record_ms
    }

    /// Returns the latest time of any tenant.
    pub(super) fn time_ms(&self) -> i64 {
        self.first.reached.time_ms
    }

    /// Returns the tenant that has reached that time.
    pub(super) fn first_tenant(&self) -> Option<&TenantId> {
        self.first.reached.tenant.as_ref()
    }

    /// Returns the time of all other tenants.
    pub(super) fn shared_ms(&self) -> i64 {
        self.shared.reached.time_ms
    }

    /// Returns the time before which the cursor has read all records of a tenant.
    pub(super) fn time_of(&self, tenant: &TenantId) -> i64 {
        match self.first_tenant() == Some(tenant) {
            true => self.time_ms(),
            false => self.shared_ms(),
        }
    }

    /// Returns the time that a tenant will have unless an older record follows.
    pub(super) fn front_ms(&self) -> i64 {
        self.first.front().time_ms
    }

    /// Moves all tenants to a time that depends on no timestamp. If it is the latest, the timestamps are forgotten.
    pub(super) fn set_certain_time(&mut self, time_ms: i64) {
        if time_ms > self.time_ms() {
            self.first.pending.clear();
            self.shared.pending.clear();
            self.clocks.clear();
        }
        for level in [&mut self.first, &mut self.shared] {
            level.reach(Mark {
                time_ms,
                ..Mark::default()
            });
        }
    }

    pub(super) fn note_queued(&mut self, bytes: usize) {
        self.queued_bytes += bytes;
    }

    /// Reaches the times from which the cursor has read on for long, or for half of `full_bytes`. The other half of its
    /// queues is for the records that homes take meanwhile.
    pub(super) fn confirm(&mut self, is_full: bool, full_bytes: usize, now: Duration) {
        // A full cursor cannot read on, so this time does not count as looking ahead.
        if is_full {
            self.full_at = now;
        }
        let is_due = |mark: &mut Mark| {
            let (bytes, at) = mark.read;
            self.queued_bytes - bytes >= full_bytes / 2
                || now >= self.full_at.max(at) + LOOK_AHEAD_TIME
        };
        for level in [&mut self.first, &mut self.shared] {
            while let Some(mark) = level.pending.pop_front_if(is_due) {
                level.reach(mark);
            }
        }
    }

    /// Notes how far each tenant was ahead of a record that has followed its own.
    fn note_leads(&mut self, timestamp_ms: i64) {
        for clock in self.clocks.values_mut() {
            let lead_ms = clock.history_ms.back().map_or(0, |it| it - timestamp_ms);
            if lead_ms > MAX_SKEW_MS {
                clock.lead_ms = clock.lead_ms.max(lead_ms);
            }
        }
    }
}

impl Level {
    fn front(&self) -> &Mark {
        let last = self.pending.back();
        last.filter(|it| it.time_ms > self.reached.time_ms)
            .unwrap_or(&self.reached)
    }

    fn reach(&mut self, mark: Mark) {
        if mark.time_ms > self.reached.time_ms {
            self.reached = mark;
        }
    }

    fn offer(&mut self, time_ms: i64, tenant: Option<&TenantId>, read: (usize, Duration)) {
        if time_ms > self.front().time_ms {
            self.pending.pop_back_if(|last| last.read == read);
            self.pending.push_back(Mark {
                time_ms,
                tenant: tenant.cloned(),
                read,
            });
        }
    }

    /// Lowers all pending times to that of a record which has followed them. Returns whether they were far ahead.
    fn go_back(&mut self, timestamp_ms: i64) -> bool {
        // A record that this level has passed can come from a slow clock, and must not stop it.
        let range = self.reached.time_ms - MAX_SKEW_MS..self.front().time_ms - MAX_SKEW_MS;
        if !range.contains(&timestamp_ms) {
            return false;
        }
        let first = self.pending.partition_point(|it| it.time_ms < timestamp_ms);
        self.pending.truncate(first + 1);
        if let Some(last) = self.pending.back_mut() {
            last.time_ms = timestamp_ms;
        }
        true
    }
}

impl TenantClock {
    /// Returns the time at which a record counts if it is late: its tenant has passed its timestamp.
    fn late_time_ms(&mut self, time_ms: i64, timestamp_ms: i64) -> Option<i64> {
        while self.history_ms.get(1).is_some_and(|it| *it < time_ms) {
            self.history_ms.pop_front();
        }
        let last_ms = self.history_ms.back().map_or(0, |it| *it).max(time_ms);
        // A few fast timestamps follow a jump, and are close together. Right ones cover more time than they have skipped.
        let from_ms = timestamp_ms + MAX_SKEW_MS;
        let ahead = self.until(from_ms);
        let before = ahead.checked_sub(1).and_then(|it| self.history_ms.get(it));
        let before_ms = before.copied().unwrap_or(from_ms);
        let is_passed = |first_ms: &i64| last_ms - first_ms > first_ms - before_ms;
        let is_late = timestamp_ms <= (time_ms - MAX_SKEW_MS).max(0)
            || self.history_ms.get(ahead).is_some_and(is_passed);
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
