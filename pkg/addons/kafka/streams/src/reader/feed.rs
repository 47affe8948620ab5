//! The records of one tenant in one stream, from when they are read until a saved state covers them.
//!
//! ```text
//!   saved  │  counted, not saved  │  queued  │  missed, if the tenant is behind  │  not read
//!        floor                 counted   behind.from                        main cursor
//! ```

use std::sync::Arc;
use std::time::Duration;

use model::TenantId;

use super::queue::Queue;
use super::{Cursor, FAST_TICK, Record};
use crate::messages::{Answer, Place, Position, Push, StreamId};

/// The time between two questions to a home that gets no records.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which an unchanged window shows that the tenant's clock stands.
const WINDOW_LIFETIME: Duration = Duration::from_secs(10);

/// The pause after a refusal or a failed call.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The time without an answer after which the home may be gone. A takeover takes longer.
const PATIENCE: Duration = Duration::from_millis(1_500);

#[derive(Debug)]
pub(super) struct Feed {
    pub(super) floor: Place,
    counted: Place,
    pub(super) queue: Queue,
    pub(super) behind: Option<Behind>,
    /// The generator that another one has named as the home.
    pub(super) home: Option<Arc<str>>,
    /// The reason for which the last push failed, and since when they fail.
    pub(super) refusal: Option<(String, Duration)>,
    /// Whether a push has failed since the home last confirmed records. It may have counted that push all the same.
    pub(super) has_failed: bool,
    /// The position before which records are in the tenant's usage.
    billed: Position,
    /// The end of its *window*: the latest time that the home takes.
    pub(super) until_ms: i64,
    /// The time at which the home last changed it.
    until_changed: Duration,
    /// The round of the push in flight.
    in_flight: Option<u64>,
    /// The time of the last push.
    sent: Duration,
    /// The additional time for its answer and until the next question, because of the other pushes of its round.
    pub(super) grace: Duration,
}

/// The state of a tenant that has missed records of the main cursor.
#[derive(Debug)]
pub(super) struct Behind {
    /// The place of the first missed record.
    pub(super) from: Place,
    /// Since when it waits for the second cursor; `None` while it gets the records of that cursor.
    pub(super) waits_since: Option<Duration>,
    /// Whether it sends more than its home can count.
    pub(super) is_flooding: bool,
}

impl Feed {
    /// Starts at the tenant's first record that may be in no saved state.
    pub(super) fn new(first: Place) -> Self {
        Self {
            floor: first,
            counted: first,
            queue: Queue::default(),
            behind: None,
            home: None,
            refusal: None,
            has_failed: false,
            billed: first.position,
            until_ms: i64::MAX,
            until_changed: Duration::ZERO,
            in_flight: None,
            sent: Duration::ZERO,
            grace: Duration::ZERO,
        }
    }

    pub(super) fn wants(&self, record: &Record) -> bool {
        let is_next = |behind: &Behind| {
            behind.waits_since.is_none() && record.position >= behind.from.position
        };
        record.cursor == self.cursor()
            && record.position >= self.counted.position
            && self.behind.as_ref().is_none_or(is_next)
    }

    /// Corrects the times that it has taken from a record with a fast clock. A repetition would start with them.
    pub(super) fn lower_times(&mut self, time_ms: i64) {
        let missed = self.behind.as_mut().map(|behind| &mut behind.from);
        for place in [&mut self.floor, &mut self.counted]
            .into_iter()
            .chain(missed)
        {
            place.time_ms = place.time_ms.min(time_ms);
        }
    }

    /// Returns the cursor that fills its queue.
    pub(super) fn cursor(&self) -> Cursor {
        if self.behind.is_some() {
            Cursor::Repeat
        } else {
            Cursor::Main
        }
    }

    pub(super) fn first_uncounted(&self) -> Option<Place> {
        self.queue
            .start()
            .or(self.behind.as_ref().map(|behind| behind.from))
    }

    /// Returns whether a saved state covers all its records.
    pub(super) fn is_saved(&self) -> bool {
        self.floor.position >= self.counted.position && self.first_uncounted().is_none()
    }

    /// Returns the place from which a new home would lack records, if the present one may be gone.
    pub(super) fn in_doubt_from(&self, now: Duration) -> Option<Place> {
        let may_be_gone = self.refusal.is_some() || self.is_blocked(now);
        (may_be_gone && self.floor.position < self.counted.position).then_some(self.floor)
    }

    /// Returns whether no home has taken its pushes for a while.
    pub(super) fn is_blocked(&self, now: Duration) -> bool {
        let refused_since = self.refusal.as_ref().map(|(_, since)| *since);
        refused_since
            .or(self.in_flight.map(|_| self.sent + self.grace))
            .is_some_and(|since| now >= since + PATIENCE)
    }

    /// Returns whether its next record waits for the home's next samples.
    pub(super) fn is_paced(&self) -> bool {
        self.refusal.is_none()
            && self
                .first_uncounted()
                .is_some_and(|place| place.time_ms > self.until_ms)
    }

    /// Returns whether its next record waits for a clock that stands.
    pub(super) fn is_stalled(&self, now: Duration) -> bool {
        self.is_paced() && now >= self.until_changed + WINDOW_LIFETIME
    }

    /// Returns whether a question for another stream of the tenant can replace its next one.
    pub(super) fn only_needs_window(&self, now: Duration) -> bool {
        let could_lose_records = self.floor.position < self.counted.position;
        let pause = if could_lose_records {
            ASK_INTERVAL + self.grace
        } else {
            WINDOW_LIFETIME
        };
        self.is_paced() && now < self.sent + pause
    }

    pub(super) fn set_window(&mut self, until_ms: i64, now: Duration) {
        if until_ms != self.until_ms {
            (self.until_ms, self.until_changed) = (until_ms, now);
        }
    }

    pub(super) fn is_due(&self, now: Duration) -> bool {
        let pause = if self.refusal.is_some() {
            RETRY_PAUSE
        } else if self.is_paced() {
            // Exponential back-off: the clocks of thousands of tenants can stand for a minute.
            (self.sent.saturating_sub(self.until_changed) / 2).clamp(FAST_TICK, ASK_INTERVAL)
        } else if self.queue.bytes() > 0 {
            Duration::ZERO
        } else {
            ASK_INTERVAL + self.grace
        };
        self.in_flight.is_none() && !self.is_saved() && now >= self.sent + pause
    }

    pub(super) fn awaits(&self, round: u64) -> bool {
        self.in_flight == Some(round)
    }

    pub(super) fn push(
        &mut self,
        tenant: &TenantId,
        stream: StreamId,
        round: u64,
        now: Duration,
    ) -> Push {
        (self.in_flight, self.sent) = (Some(round), now);
        Push {
            tenant: tenant.to_string(),
            stream,
            floor: self.floor,
            from: self.counted.position,
            // A question is enough to find out when the home is back.
            batches: if self.refusal.is_some() {
                Vec::new()
            } else {
                self.queue.first_until(self.until_ms)
            },
            time_ms: self.first_uncounted().unwrap_or(self.counted).time_ms,
            origin: None,
        }
    }

    pub(super) fn refused(&mut self, answer: &Answer, now: Duration) {
        let began = self.in_flight.take().map_or(now, |_| self.sent);
        let since = self.refusal.take().map_or(began, |(_, since)| since);
        self.refusal = Some((answer.refusal.clone(), since));
        self.has_failed = true;
        // Only the first generator keeps asking who the home is. Others could refer to each other forever.
        self.home =
            (self.home.is_none() && !answer.home.is_empty()).then(|| answer.home.as_str().into());
    }

    /// Applies the positions of the home. `bill` gets the records that are new for the tenant's usage.
    pub(super) fn answered(
        &mut self,
        push: &Push,
        answer: &Answer,
        now: Duration,
        mut bill: impl FnMut(&[u8], u64),
    ) {
        self.set_window(answer.until_ms, now);
        (self.in_flight, self.refusal) = (None, None);
        self.floor = self.floor.max(answer.safe);
        // A new home continues an earlier state. The records since then have left the queue, and only Kafka has
        // them.
        let has_lost_records = answer.counted.position < self.counted.position;
        self.counted = answer.counted;
        if has_lost_records {
            tracing::debug!(
                tenant = push.tenant,
                partition = push.stream.partition,
                offset = answer.counted.position.offset,
                "the home of a tenant continues an earlier state, so Kafka records will be read again"
            );
            self.fall_behind(answer.counted, false, now);
        } else if let Some(behind) = &mut self.behind {
            behind.from = behind.from.max(answer.counted);
        }
        if !self.has_failed {
            // Another reader has sent the records before that position.
            self.billed = self.billed.max(answer.before);
        }
        self.has_failed &= push.batches.is_empty();
        // The queue may have been freed since the push, or have records whose answer was lost.
        let removed = self.queue.remove_before(answer.counted.position);
        for batch in push.batches.iter().chain(&removed) {
            let end = batch.end().position.min(answer.counted.position);
            if let Some((request, spans)) = batch.between(self.billed..end) {
                self.billed = end;
                bill(&request, spans);
            }
        }
    }

    /// Frees its queue. The second cursor will read these records again.
    pub(super) fn shed(&mut self, is_flooding: bool, now: Duration) {
        if let Some(from) = self.queue.start() {
            self.fall_behind(from, is_flooding, now);
        }
    }

    pub(super) fn is_flooding(&self) -> bool {
        self.behind
            .as_ref()
            .is_some_and(|behind| behind.is_flooding)
    }

    pub(super) fn fall_behind(&mut self, from: Place, is_flooding: bool, now: Duration) {
        self.queue = Queue::default();
        self.behind = Some(Behind {
            from,
            waits_since: Some(now),
            is_flooding: is_flooding || self.is_flooding(),
        });
    }
}
