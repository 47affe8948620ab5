//! Notes the [`Outage`]s that a reader sees, for its reports. Times are in milliseconds since the Unix epoch.

use std::collections::{BTreeMap, BTreeSet};

use model::TenantId;

use super::timekeeper::MAX_SKEW_MS;
use super::{Now, Reader};
use crate::messages::StreamId;
use crate::outage::Outage;

/// How long reports have an outage after its wait, for generators that restart, in milliseconds.
const REPORTED_MS: i64 = 5 * 60_000;

/// The time before an outage in which a late record shows that a producer is always late, in milliseconds.
const SLOW_CLOCK_MS: i64 = 60_000;

/// The tenants of a stream with records that count later than their timestamps.
#[derive(Debug, Default)]
pub(super) struct LateTenants {
    /// The time at which the last such record counts.
    times_ms: BTreeMap<TenantId, i64>,
    /// The tenants that had such records just before the last outage.
    with_slow_clock: BTreeSet<TenantId>,
}

impl LateTenants {
    pub(super) fn note(&mut self, tenant: &TenantId, time_ms: i64) {
        self.times_ms.insert(tenant.clone(), time_ms);
    }
}

impl Reader {
    /// Notes that the leader of a stream has not answered since a time. The stream stands there until it does.
    pub fn lose_contact(&mut self, stream: StreamId, since_ms: i64) {
        if let Some(stream) = self.streams.get_mut(&stream)
            && stream.unreachable_ms.is_none()
        {
            stream.unreachable_ms = Some(since_ms);
            let late = stream.late.times_ms.iter();
            let recent = late.filter(|(_, late_ms)| **late_ms > since_ms - SLOW_CLOCK_MS);
            stream.late.with_slow_clock = recent.map(|(tenant, _)| tenant.clone()).collect();
        }
    }

    /// Notes an answer of a stream's leader. Call this before [`reached_end`](Self::reached_end).
    pub fn regain_contact(&mut self, stream: StreamId, now: Now) {
        let stream = self.streams.get_mut(&stream);
        if let Some(from_ms) = stream.and_then(|stream| stream.unreachable_ms.take()) {
            self.note_outage(from_ms, now.unix_ms - from_ms, now);
        }
    }

    pub(crate) fn note_outage(&mut self, from_ms: i64, length_ms: i64, now: Now) {
        let Some(new) = Outage::new(from_ms, length_ms, now.unix_ms) else {
            return;
        };
        // The leaders of one outage return one after the other.
        if let Some(last) = self.outages.last_mut().filter(|last| from_ms < last.to_ms) {
            last.from_ms = last.from_ms.min(from_ms);
            last.to_ms = last.to_ms.max(new.to_ms);
            last.until_ms = last.until_ms.max(new.until_ms);
            return;
        }
        tracing::info!(
            outage_seconds = length_ms / 1_000,
            wait_seconds = (new.until_ms - new.to_ms) / 1_000,
            "Kafka answers again; samples wait for producers that still have records"
        );
        self.outages.push(new);
    }

    /// Returns the time beyond which the end of a log proves nothing yet.
    pub(super) fn held_at_ms(&self, now_ms: i64) -> i64 {
        let waiting = self.outages.iter().filter(|it| now_ms < it.until_ms);
        waiting.map(|it| it.from_ms).min().unwrap_or(i64::MAX)
    }

    pub(super) fn update_outages(&mut self, now: Now) {
        self.outages
            .retain(|outage| now.unix_ms < outage.until_ms + REPORTED_MS);
        // Without its start, an outage would claim the late records of a whole backlog.
        for outage in self.outages.iter_mut().filter(|it| it.from_ms > 0) {
            for late in self.streams.values().map(|stream| &stream.late) {
                for (tenant, late_ms) in &late.times_ms {
                    if outage.covers(*late_ms) && !late.with_slow_clock.contains(tenant) {
                        outage.note_late(tenant.as_str(), late_ms + MAX_SKEW_MS);
                    }
                }
            }
        }
        for stream in self.streams.values_mut() {
            let oldest_ms = stream.reported_ms() - SLOW_CLOCK_MS;
            let late = &mut stream.late.times_ms;
            late.retain(|_, late_ms| *late_ms > oldest_ms);
        }
    }
}
