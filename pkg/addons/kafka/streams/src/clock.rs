//! Event time: a tenant's clock follows its watermark, and stops at each sample until that is collected.
//!
//! See docs/internals/adr/0053-event-time-for-kafka.md. Times are in milliseconds since the Unix epoch.

use crate::watermarks::Watermark;

/// The delay up to which records count as they come, in milliseconds. Idle streams are checked about once a second.
const LIVE_MS: i64 = 3_000;

/// How far counting may be ahead of a delayed clock, in milliseconds. The spans of that time are in the edge store in
/// addition to those of `wait`.
const WINDOW_MS: i64 = 5_000;

/// The window of an overloaded generator, in milliseconds. The edge store drops spans that are a minute ahead.
const MAX_WINDOW_MS: i64 = 50_000;

/// The time in which readers notice that a new home lacks records, in milliseconds.
const NOTICE_MS: i64 = 3_000;

/// The distance of samples that a delayed clock uses instead of a shorter interval, in milliseconds.
const BACKLOG_INTERVAL_MS: i64 = 15_000;

/// The default of `max_backlog`, and the time without any reader from which it applies, in milliseconds.
const DEFAULT_BACKLOG_MS: i64 = 50 * 60_000;
const READER_TIMEOUT_MS: i64 = 60_000;

/// The multiple of its length after which a pause between batches is no longer usual.
const PAUSE_DECAY: i64 = 20;

/// The time of one tenant.
#[derive(Clone, Copy, Debug, Default)]
pub struct EventClock {
    /// `None` until the first watermark.
    time_ms: Option<i64>,
    /// The time of the next sample; `None` after a collection.
    sample_ms: Option<i64>,
    /// The time of the latest batch that was counted.
    counted_ms: i64,
    /// The time of the earliest batch that was counted since the last collection.
    first_counted_ms: Option<i64>,
    /// The wall time at which a state was restored, until the clock runs again.
    resumed_ms: Option<i64>,
    min_step_ms: i64,
    /// The time up to which the samples in an outage are left out.
    gap_until_ms: i64,
    /// The longest recent time between two batches, while the clock was live.
    usual_pause_ms: i64,
    /// Whether it runs ahead of the watermark, because that is older than `max_backlog`.
    is_forced: bool,
}

impl EventClock {
    /// Continues at the time of a restored state.
    pub fn resume(time_ms: i64, now_ms: i64) -> Self {
        Self {
            time_ms: Some(time_ms),
            resumed_ms: Some(now_ms),
            ..Self::default()
        }
    }

    /// Makes a sample due at the time of the restored state.
    pub fn repeat_sample(&mut self) {
        self.sample_ms = self.time_ms;
    }

    /// Returns its time; `None` until a new clock has had a watermark.
    pub fn time_ms(&self) -> Option<i64> {
        self.time_ms
    }

    /// Returns whether it is so close to the wall clock that records need not wait.
    pub fn is_live(&self, now_ms: i64) -> bool {
        self.time_ms
            .is_some_and(|time_ms| now_ms - time_ms <= LIVE_MS)
    }

    /// Returns whether records from before its time may still come.
    pub fn is_forced(&self) -> bool {
        self.is_forced
    }

    /// Returns whether the time of the next sample is chosen.
    pub fn is_planned(&self) -> bool {
        self.sample_ms.is_some()
    }

    /// Returns whether it waits for a collection.
    pub fn is_due(&self) -> bool {
        self.sample_ms.is_some() && self.time_ms >= self.sample_ms
    }

    /// Returns whether it has not run yet. A collection would add nothing to the previous one.
    pub fn is_starting(&self) -> bool {
        self.time_ms.is_none() || self.resumed_ms.is_some() && !self.is_forced && !self.is_due()
    }

    /// Returns the latest time of a batch that may count now.
    pub fn until_ms(&self, now_ms: i64) -> i64 {
        if self.is_live(now_ms) {
            return i64::MAX;
        }
        let time_ms = self.time_ms.unwrap_or(0);
        let window_ms = self.min_step_ms.clamp(WINDOW_MS, MAX_WINDOW_MS);
        // Records after the next sample must wait, or that sample would show them too early. The window stays
        // closed until the sample is planned.
        self.sample_ms
            .unwrap_or(0)
            .clamp(time_ms, time_ms + window_ms)
    }

    /// Notes a batch that counts. Returns the time from which its spans wait for their counterparts.
    pub fn count(&mut self, batch_ms: i64, now_ms: i64) -> i64 {
        let time_ms = self.time_ms.unwrap_or(now_ms);
        let arrival_ms = batch_ms.min(now_ms).max(time_ms);
        if self.counted_ms > 0 && self.is_live(now_ms) {
            let pause_ms = (arrival_ms - self.counted_ms).max(0);
            self.usual_pause_ms = pause_ms.max(self.usual_pause_ms - pause_ms / PAUSE_DECAY);
        }
        self.counted_ms = self.counted_ms.max(arrival_ms);
        self.first_counted_ms = Some(self.first_counted_ms.unwrap_or(i64::MAX).min(arrival_ms));
        arrival_ms
    }

    /// Returns the time of the earliest batch that no collection has.
    pub fn first_counted_ms(&self) -> Option<i64> {
        self.first_counted_ms
    }

    /// Moves towards a watermark. Steps of `min_step_ms` are enough for the caller to catch up.
    pub fn advance(&mut self, watermark: Watermark<'_>, min_step_ms: i64, now_ms: i64) {
        self.min_step_ms = min_step_ms;
        // Earlier reports can describe what the previous home had counted.
        let is_current = |resumed_ms: &mut i64| {
            watermark.heard_ms >= *resumed_ms + NOTICE_MS || *resumed_ms > now_ms + NOTICE_MS
        };
        if watermark.time_ms > 0 {
            self.resumed_ms.take_if(is_current);
            self.time_ms.get_or_insert(watermark.time_ms.min(now_ms));
        }
        let Some(mut time_ms) = self.time_ms else {
            return;
        };
        // The clock stands while no sample is planned, so that it cannot pass one. It never follows a watermark
        // back.
        if self.resumed_ms.is_none() {
            time_ms = time_ms.max(
                watermark
                    .time_ms
                    .min(now_ms)
                    .min(self.sample_ms.unwrap_or(0)),
            );
        }
        if time_ms > now_ms + NOTICE_MS {
            // The wall clock was set back, or that of the previous home was ahead.
            (time_ms, self.sample_ms, self.counted_ms) = (now_ms, None, 0);
        }
        let has_no_reader = self
            .resumed_ms
            .is_some_and(|resumed_ms| now_ms - resumed_ms >= READER_TIMEOUT_MS);
        let max_backlog_ms = watermark
            .max_backlog_ms
            .or(has_no_reader.then_some(DEFAULT_BACKLOG_MS));
        let oldest_ms = now_ms.saturating_sub(max_backlog_ms.unwrap_or(i64::MAX));
        self.is_forced = time_ms <= oldest_ms;
        // Readers skip older records, so waiting for them would gain nothing.
        self.time_ms = Some(time_ms.max(oldest_ms));
        if !self.is_forced {
            self.skip_spoiled_sample(time_ms, watermark);
        }
    }

    /// Leaves out a sample that would lack spans of its time. It would show a fall of the rate, and a later one a spike.
    fn skip_spoiled_sample(&mut self, time_ms: i64, watermark: Watermark<'_>) {
        for outage in watermark.outages {
            // The first producer that returns ends the hole, but the others may take the whole wait.
            if outage.explains_hole(self.counted_ms, watermark.time_ms, self.usual_pause_ms) {
                self.gap_until_ms = self.gap_until_ms.max(outage.until_ms);
            }
            if self.is_due()
                && outage.covers(time_ms)
                && time_ms <= self.gap_until_ms.max(outage.late_ms_of(watermark.tenant))
            {
                (self.time_ms, self.sample_ms) = (Some(time_ms + 1), None);
            }
        }
    }

    /// Chooses the time of the next sample, unless it has one. `next_after` returns a time of the tenant's schedule.
    pub fn plan(
        &mut self,
        interval_ms: i64,
        last_sample_ms: i64,
        now_ms: i64,
        next_after: impl FnOnce(i64) -> i64,
    ) {
        if let (Some(time_ms), None) = (self.time_ms, self.sample_ms) {
            // Each sample takes a round trip to the readers, so a short interval could never catch up. The distance
            // shrinks slowly, because `rate` extrapolates badly from uneven samples.
            let delay_ms = now_ms - time_ms;
            let distance_ms = (delay_ms / 10)
                .min(BACKLOG_INTERVAL_MS)
                .max(self.min_step_ms.min(delay_ms));
            // A restored clock can be between two samples. An idle tenant has no recent one.
            let since_ms = if (0..distance_ms).contains(&(time_ms - last_sample_ms)) {
                last_sample_ms
            } else {
                time_ms
            };
            let earliest_ms = (since_ms + distance_ms).saturating_sub(interval_ms);
            self.sample_ms = Some(next_after(earliest_ms.max(time_ms).max(last_sample_ms)));
        }
    }

    /// Returns the time for the samples of a collection. One outside the schedule has the counts of the window, too.
    pub fn collection_ms(&self) -> Option<i64> {
        self.time_ms.map(|time_ms| {
            if self.is_due() {
                time_ms
            } else {
                time_ms.max(self.counted_ms)
            }
        })
    }

    /// Notes the end of a collection.
    pub fn collected(&mut self) {
        if self.is_due() {
            // Series that are created from now on must start after this sample.
            self.time_ms = self.time_ms.map(|time_ms| time_ms + 1);
        }
        (self.sample_ms, self.first_counted_ms) = (None, None);
    }
}
