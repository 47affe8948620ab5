//! Moves a tenant's [`StreamClock`], and tells what is due then. Times are in milliseconds since the Unix epoch.

use model::{TenantId, next_collection_ms};
use proto::cluster::TenantState;
use registry::SnapshotHeader;
use streams::{EventClock, Watermarks};

use super::role::Role;
use super::{DueWork, Instance};
use crate::collection::CollectorState;
use crate::time::stream_clock::{LastSamples, NO_TIME_YET, StreamClock};
use crate::time::{CorrectedTime, TenantTime, WallTime};

/// The delay from which the verdict no longer describes the present, in milliseconds. A broker fails over in less.
const CATCHING_UP_MS: i64 = 30_000;

/// The time from a collection until readers have committed its records, in milliseconds.
const COMMIT_MS: i64 = 10_000;

/// The longest wall time for which a sample of a backlog waits, in milliseconds. Query metrics are evaluated once a second.
const MAX_STEP_MS: u64 = 1_500;

/// The age up to which a state is from the failover that has just happened, in milliseconds.
const FAILOVER_MS: i64 = 2 * 60_000;

/// How far a state that was cut with a sample is from the time of that sample, in milliseconds.
const SAME_TIME_MS: u64 = 10;

impl Instance {
    pub(crate) fn stream_clock(&self) -> &StreamClock {
        &self.collector.stream_clock
    }

    /// Returns the time of the tenant's series, waiting spans and activity.
    pub(crate) fn tenant_time(&self) -> TenantTime {
        self.stream_clock()
            .time()
            .unwrap_or_else(|| WallTime::now(&self.clock).to_tenant_time())
    }

    /// Returns that time, or the reference time instead of a wrong wall clock.
    pub(super) fn corrected_tenant_time(&self) -> TenantTime {
        self.stream_clock()
            .time()
            .unwrap_or_else(|| CorrectedTime::now(&self.clock).to_tenant_time())
    }

    /// Returns how far the tenant's event time is behind, in milliseconds.
    pub(crate) fn delay_ms(&self) -> Option<i64> {
        let time_ms = self.stream_clock().time_ms()?;
        Some((self.clock.corrected_millis() - time_ms).max(0))
    }

    /// Returns whether recent records of the tenant may be waiting in Kafka.
    pub(super) fn is_catching_up(&self) -> bool {
        let is_unknown = self.stream_clock().is_on() && self.delay_ms().is_none();
        is_unknown || self.delay_ms() >= Some(CATCHING_UP_MS) || self.lacks_records()
    }

    /// Returns whether the tenant's time has passed records that are not counted, so that silence means nothing.
    pub(super) fn lacks_records(&self) -> bool {
        let is_forced = self.stream_clock().get().is_some_and(|it| it.is_forced());
        let complete_ms = self.with_home(|home| home.records.lock().complete_ms);
        let missing_ms = self.corrected_tenant_time().ms() - complete_ms.unwrap_or(0);
        is_forced || missing_ms >= CATCHING_UP_MS && self.has_positions()
    }

    /// Notes how far the tenant's records are counted. A tenant that runs on the wall clock needs this, too.
    pub(crate) fn note_stream_progress(
        &self,
        tenant: &TenantId,
        watermarks: &Watermarks<'_>,
        now_ms: i64,
    ) {
        let clock_ms = self.stream_clock().time_ms();
        let role = self.role.load();
        let Role::Home(home) = &**role else { return };
        let records = &mut *home.records.lock();
        let positions = &mut records.positions;
        if positions.is_empty() {
            return;
        }
        let watermark_ms = watermarks.of(tenant.as_str()).time_ms;
        // Reports can describe what a previous home had counted. A restored clock waits for newer ones.
        let time_ms = clock_ms.unwrap_or(now_ms);
        positions.note_progress(watermarks, watermark_ms.min(time_ms));
        let is_lagging = watermarks.lagging.iter().any(|it| positions.contains(*it));
        records.complete_ms = match is_lagging || watermarks.is_in_outage(time_ms) {
            true => 0,
            // Event time never passes records, but a watermark goes back while they are repeated.
            false => clock_ms.unwrap_or(watermark_ms),
        };
    }

    /// Continues at the time of a state.
    pub(super) fn resume_stream_clock(&self, collector: &mut CollectorState, state: &TenantState) {
        let (clock, now_ms) = (self.stream_clock(), self.clock.corrected_millis());
        match state.stream_time_ms {
            ..=0 if state.positions.is_empty() => {}
            // Positions without event time mean that the tenant also had direct pushes, so it stays with the wall
            // clock.
            ..=0 => clock.note_direct_push(now_ms),
            NO_TIME_YET => clock.start(EventClock::default(), now_ms),
            time_ms => {
                clock.start(EventClock::resume(time_ms, now_ms), now_ms);
                self.activity
                    .restart(self.aggregator().series(), self.tenant_time().ms());
                // After a pause beyond `max_backlog`, series must not end before their next records have counted.
                collector.keep_idle_series_once();
            }
        }
    }

    /// Repeats the last sample of a backlog, which its home may not have delivered. Prometheus does not extrapolate into
    /// a gap, so a missing sample lowers rates twice as much as an additional one.
    pub(super) fn repeat_last_sample_of_backlog(&self, header: &SnapshotHeader) {
        let is_recent = self.clock.corrected_millis() - header.saved_ms < FAILOVER_MS;
        self.stream_clock().update(|clock| {
            let is_in_doubt = |time_ms: i64| {
                header.saved_ms - time_ms >= CATCHING_UP_MS
                    && time_ms.abs_diff(header.last_sample_ms) <= SAME_TIME_MS
            };
            if is_recent && clock.time_ms().is_some_and(is_in_doubt) {
                clock.repeat_sample();
            }
        });
    }

    /// Moves event time to the tenant's watermark, if it has any. A round of the schedule takes `round_ms`.
    pub(crate) fn advance_stream_clock(
        &self,
        tenant: &TenantId,
        watermarks: &Watermarks<'_>,
        round_ms: i64,
        now_ms: i64,
        is_delivered: impl FnOnce() -> bool,
    ) -> Option<DueWork> {
        if !self.stream_clock().is_on() {
            return None;
        }
        // Readers need one round to use a new window, so a step takes two. Rounds do not wait for a slow tenant.
        let min_step_ms = 4 * round_ms.max(self.stream_clock().collection_time_ms());
        let (watermark, before_ms) = (
            watermarks.of(tenant.as_str()),
            self.stream_clock().time_ms(),
        );
        let advance = |clock: &mut EventClock| {
            clock.advance(watermark, min_step_ms, now_ms);
            *clock
        };
        let clock = self.stream_clock().update(advance)?;
        let time_ms = clock.time_ms()?;
        if before_ms.is_none() {
            // The time at which reading has begun can come from another tenant's fast clock.
            self.begin_event_time(time_ms, watermarks.first_ms.min(time_ms), now_ms);
        }
        // The usual expiry, once a second, would leave minutes of a backlog in the edge store.
        let expiry =
            before_ms.is_some_and(|it| it / 1_000 != time_ms / 1_000) && !clock.is_live(now_ms);
        let collection = clock.is_due() && !self.sample_waits(time_ms, now_ms, is_delivered);
        (expiry || collection).then_some(DueWork::EventTime { expiry, collection })
    }

    /// Chooses the time of the next sample if necessary. Records up to that time can then count.
    pub(crate) fn plan_sample(&self, tenant: &TenantId, now_ms: i64) {
        if self
            .stream_clock()
            .get()
            .is_none_or(|clock| clock.is_planned())
        {
            return;
        }
        let interval = self.aggregator().config.collection_interval;
        let last_ms = self.collector.last_sample().ms().min(now_ms);
        let next_after = |time_ms| next_collection_ms(tenant, interval, time_ms);
        self.stream_clock()
            .update(|clock| clock.plan(interval.as_millis() as i64, last_ms, now_ms, next_after));
    }

    /// Returns to the wall clock if the tenant has had no records for long, and no backlog would continue its series.
    pub(crate) fn stop_unused_stream_clock(&self, now_ms: i64) {
        let Some(clock) = self.stream_clock().get() else {
            return;
        };
        let is_offered = self.stream_clock().is_offered(now_ms);
        let has_no_gap = clock.time_ms().is_none()
            || clock.is_live(now_ms)
            || self.collector.is_idle(&self.registry());
        let expires_ms = self.with_positions(|it| it.expires_ms()).flatten();
        if has_no_gap && !is_offered && expires_ms <= Some(now_ms) {
            self.stream_clock().stop();
        }
    }

    fn begin_event_time(&self, time_ms: i64, reading_since_ms: i64, now_ms: i64) {
        let aggregator = self.aggregator();
        if aggregator.registry.is_empty() {
            self.activity.restart(aggregator.series(), time_ms);
        }
        if self.collector.last_sample().ms() == 0 {
            // A process whose disk is lost may have written samples for the first records after the commits.
            let interval_ms = aggregator.config.sample_interval().as_millis() as i64;
            let written =
                CorrectedTime::from_ms(now_ms.min(reading_since_ms + interval_ms + COMMIT_MS));
            self.collector.start_series_after(written.to_tenant_time());
        }
    }

    /// Returns whether a sample of a backlog waits for query metrics, or for the delivery of the previous one. A crash
    /// then loses at most the sample that the next home repeats.
    fn sample_waits(&self, time_ms: i64, now_ms: i64, is_delivered: impl FnOnce() -> bool) -> bool {
        let clock = self.stream_clock();
        now_ms - time_ms >= CATCHING_UP_MS
            && clock.collected_ms().abs_diff(now_ms) < MAX_STEP_MS
            && (!self.aggregator().query_counters.counters.is_empty()
                || match clock.last_samples() {
                    LastSamples::NotAwaited => false,
                    LastSamples::Held => true,
                    LastSamples::Spooled => !is_delivered(),
                })
    }
}
