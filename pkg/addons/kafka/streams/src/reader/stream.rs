//! One stream of a reader: its two cursors, and load shedding for tenants that hold them up.

use std::collections::BTreeMap;
use std::time::Duration;

use model::TenantId;

use super::feed::Feed;
use super::outages::LateTenants;
use super::repetition::Pass;
use super::timekeeper::{MAX_SKEW_MS, Timekeeper};
use super::{Cursor, Now, Record, StreamStatus};
use crate::messages::{FirstTenant, Origin, Place, Position};

/// How long a cursor may be too slow, and how far behind, before a tenant must leave it.
const SLOW_TIME: Duration = Duration::from_secs(5);

/// The speed that is enough for a cursor with a backlog, relative to real time.
const CATCH_UP_SPEED: i64 = 2;

/// The time with room after which a cursor is no longer held up.
const RELIEF_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) main: CursorState,
    pub(super) repeat: CursorState,
    pub(super) pass: Option<Pass>,
    pub(super) feeds: BTreeMap<TenantId, Feed>,
    /// The tenants that may have something to send.
    pub(super) due: Vec<TenantId>,
    pub(super) origin: Option<Origin>,
    /// The time of the last end that the main cursor has reached.
    ended_ms: i64,
    /// The time of the last answer of its leader, while that fails.
    pub(super) unreachable_ms: Option<i64>,
    pub(super) late: LateTenants,
}

#[derive(Debug, Default)]
pub(super) struct CursorState {
    pub(super) position: Position,
    pub(super) timekeeper: Timekeeper,
    /// The size of the queues that it fills.
    pub(super) bytes: usize,
    /// Whether it has lacked room since the last tick.
    pub(super) was_full: bool,
    pub(super) congestion: Option<Congestion>,
}

/// A period in which a cursor lacks room again and again.
#[derive(Debug)]
pub(super) struct Congestion {
    since: Duration,
    last: Duration,
    /// The cursor's time at the start.
    time_ms: i64,
}

impl Stream {
    pub(super) fn new(commit: Position) -> Self {
        let mut stream = Self::default();
        stream.main.position = commit;
        stream
    }

    pub(super) fn cursor(&self, cursor: Cursor) -> &CursorState {
        match cursor {
            Cursor::Main => &self.main,
            Cursor::Repeat => &self.repeat,
        }
    }

    pub(super) fn cursor_mut(&mut self, cursor: Cursor) -> &mut CursorState {
        match cursor {
            Cursor::Main => &mut self.main,
            Cursor::Repeat => &mut self.repeat,
        }
    }

    pub(super) fn read(&mut self, record: &Record, tenant: Option<&TenantId>, now: Now) -> bool {
        if record.cursor == Cursor::Repeat && !self.continue_pass(record.position, now.elapsed) {
            return false;
        }
        let state = self.cursor_mut(record.cursor);
        if record.position < state.position {
            return false;
        }
        state.position = record.position.next();
        // A record without a tenant can have the clock of any, so it must not confirm their times.
        let Some(tenant) = tenant else { return true };
        state.timekeeper.read(record.timestamp_ms, tenant, now);
        let record_ms = state.timekeeper.record_ms();
        // The second cursor has the time of the tenants that it reads for.
        if (1..record_ms - MAX_SKEW_MS).contains(&record.timestamp_ms)
            && (record.cursor == Cursor::Main || self.wants(record, tenant))
        {
            self.late.note(tenant, record_ms);
        }
        true
    }

    pub(super) fn wants(&self, record: &Record, tenant: &TenantId) -> bool {
        let feed = self.feeds.get(tenant);
        // A tenant without a feed has missed nothing, so the second cursor has no records for it.
        feed.map_or(record.cursor == Cursor::Main, |feed| feed.wants(record))
    }

    /// Queues a record, and returns the memory that it takes.
    pub(super) fn add(
        &mut self,
        record: &Record,
        tenant: &TenantId,
        request: &[u8],
        spans: u64,
    ) -> usize {
        let state = self.cursor(record.cursor);
        let (position, time_ms) = (record.position, state.timekeeper.record_ms());
        let feed = self
            .feeds
            .entry(tenant.clone())
            .or_insert_with(|| Feed::new(Place { position, time_ms }));
        let before = feed.queue.bytes();
        if before == 0 {
            self.due.push(tenant.clone());
        }
        if feed.queue.add(record, time_ms, request, spans) {
            feed.lower_times(time_ms);
        }
        let bytes = feed.queue.bytes() - before;
        let cursor = self.cursor_mut(record.cursor);
        cursor.bytes += bytes;
        cursor.timekeeper.note_queued(bytes);
        bytes
    }

    /// Returns the time up to which it has read all records that Kafka has, for the tenant that is furthest.
    pub(super) fn reported_ms(&self) -> i64 {
        self.complete_ms(self.main.timekeeper.time_ms())
    }

    /// Returns that tenant with the time of the others, if theirs is earlier.
    pub(super) fn first_tenant(&self) -> Option<FirstTenant> {
        let tenant = self.main.timekeeper.first_tenant()?;
        let others_ms = self.complete_ms(self.main.timekeeper.shared_ms());
        (others_ms < self.reported_ms()).then(|| FirstTenant {
            tenant: tenant.to_string(),
            others_ms,
        })
    }

    fn complete_ms(&self, time_ms: i64) -> i64 {
        let time_ms = time_ms.max(self.ended_ms);
        time_ms.min(self.unreachable_ms.unwrap_or(i64::MAX))
    }

    /// Notes an end. The cursor's time stays at `held_ms`, so that the records of returning producers keep theirs.
    pub(super) fn reached_end(&mut self, cursor: Cursor, offset: i64, as_of_ms: i64, held_ms: i64) {
        // Transaction markers and aborted records leave gaps at the end.
        let position = &mut self.cursor_mut(cursor).position;
        position.offset = position.offset.max(offset);
        if cursor == Cursor::Repeat {
            self.pass_reached_end();
            return;
        }
        self.ended_ms = self.ended_ms.max(as_of_ms);
        self.main.timekeeper.set_certain_time(as_of_ms.min(held_ms));
    }

    /// Applies the window that a tenant's home has named for any stream.
    pub(super) fn extend_window(&mut self, tenant: &TenantId, until_ms: i64, now: Now) {
        if let Some(feed) = self
            .feeds
            .get_mut(tenant)
            .filter(|feed| feed.until_ms < until_ms)
        {
            feed.set_window(until_ms, now.elapsed);
            if !feed.is_paced() {
                self.due.push(tenant.clone());
            }
        }
    }

    /// Checks all tenants. A cursor lacks room from `full_bytes` on.
    pub(super) fn tick(&mut self, full_bytes: usize, round: u64, now: Now) {
        let read = self.main.position;
        // A home is ahead of a new reader, which need not decode the records in between.
        self.feeds
            .retain(|_, feed| !feed.is_saved() || feed.floor.position > read);
        for cursor in [Cursor::Main, Cursor::Repeat] {
            self.cursor_mut(cursor).confirm_time(full_bytes, now);
            self.relieve(cursor, full_bytes, now);
        }
        self.plan_pass(round, now.elapsed);
        self.count_bytes();
        let due = self
            .feeds
            .iter()
            .filter(|(_, feed)| feed.is_due(now.elapsed));
        self.due = due.map(|(tenant, _)| tenant.clone()).collect();
    }

    pub(super) fn count_bytes(&mut self) {
        for cursor in [Cursor::Main, Cursor::Repeat] {
            let feeds = self.feeds.values().filter(|feed| feed.cursor() == cursor);
            self.cursor_mut(cursor).bytes = feeds.map(|feed| feed.queue.bytes()).sum();
        }
    }

    /// Frees the queues of tenants that hold up a cursor.
    fn relieve(&mut self, cursor: Cursor, full_bytes: usize, now: Now) {
        let state = self.cursor_mut(cursor);
        if !std::mem::take(&mut state.was_full) && state.bytes < full_bytes {
            state
                .congestion
                .take_if(|congestion| now.elapsed >= congestion.last + RELIEF_TIME);
            return;
        }
        let (is_too_slow, bytes) = (state.is_too_slow(now), state.bytes);
        let latest_ms = state.timekeeper.front_ms() + MAX_SKEW_MS;
        // Records of a fast clock wait for a time that the cursor only reaches by reading on.
        let is_ahead = |feed: &Feed| {
            let start = feed.queue.start();
            feed.is_paced() && start.is_some_and(|start| start.time_ms > latest_ms)
        };
        // A few of them leave room for that, and the next record of their tenant can correct them.
        let feeds = self.feeds.values().filter(|feed| feed.cursor() == cursor);
        let ahead = feeds.filter(|feed| is_ahead(feed));
        let are_many_ahead = ahead.map(|feed| feed.queue.bytes()).sum::<usize>() >= bytes / 2;
        let mut freed = 0;
        let feeds = self.feeds.iter_mut();
        for (tenant, feed) in feeds.filter(|(_, feed)| feed.cursor() == cursor) {
            // A home that lacks memory answers questions, but refuses records.
            let is_stuck = is_too_slow && (feed.is_paced() || feed.has_failed);
            // Large records can fill all queues, and leave no room for the stream that their homes wait for.
            let starves_others = full_bytes == 1 && feed.is_paced();
            let is_ahead = are_many_ahead && is_ahead(feed);
            let is_blocked = feed.is_blocked(now.elapsed);
            if feed.queue.bytes() > 0 && (is_blocked || is_ahead || is_stuck || starves_others) {
                tracing::debug!(
                    %tenant,
                    is_blocked,
                    is_ahead,
                    "the home of a tenant takes no Kafka records now, so they will be read again"
                );
                freed += feed.queue.bytes();
                feed.shed(false, now.elapsed);
            }
        }
        // If the freed queues were the smaller part, they do not explain the delay. The largest sender probably
        // does.
        if is_too_slow && freed < bytes / 2 {
            let feeds = self.feeds.iter_mut();
            let feeds = feeds.filter(|(_, feed)| feed.cursor() == cursor);
            let largest = feeds.max_by_key(|(_, feed)| feed.queue.bytes());
            if let Some((tenant, largest)) = largest.filter(|(_, feed)| !feed.is_flooding()) {
                tracing::debug!(
                    %tenant,
                    "a tenant holds up a Kafka partition, so its records will be read separately"
                );
                largest.shed(true, now.elapsed);
            }
        }
    }

    pub(super) fn status(&self) -> StreamStatus {
        let read = self.main.place();
        let counted = self
            .feeds
            .values()
            .filter_map(Feed::first_uncounted)
            .fold(read, Place::min);
        let unsaved = self.feeds.values().filter(|feed| !feed.is_saved());
        let behind = self
            .feeds
            .iter()
            .filter(|(_, feed)| feed.behind.is_some() || feed.refusal.is_some());
        let behind = behind
            .min_by_key(|(_, feed)| feed.floor)
            .map(|(tenant, feed)| {
                let reason = match &feed.refusal {
                    Some((reason, _)) => reason,
                    None if feed.is_flooding() => "it sends spans faster than its home counts them",
                    None => "its records are being read again",
                };
                (tenant.clone(), reason.to_owned())
            });
        StreamStatus {
            read: read.position,
            counted: counted.position,
            counted_ms: counted.time_ms,
            // Counted records are not enough: if the reader and a home crash together, only Kafka has the unsaved
            // ones.
            commit: unsaved
                .map(|feed| feed.floor)
                .fold(read, Place::min)
                .position,
            behind,
        }
    }
}

impl CursorState {
    /// Returns its position with the latest time of any tenant.
    pub(super) fn place(&self) -> Place {
        Place {
            position: self.position,
            time_ms: self.timekeeper.time_ms(),
        }
    }

    /// Moves to a place whose time applies to all tenants, and forgets the timestamps of other parts of the stream.
    pub(super) fn restart(&mut self, place: Place) {
        (self.position, self.congestion) = (place.position, None);
        self.timekeeper = Timekeeper::starting_at(place.time_ms);
    }

    fn confirm_time(&mut self, full_bytes: usize, now: Now) {
        let is_full = self.was_full || self.bytes >= full_bytes;
        self.timekeeper.confirm(is_full, full_bytes, now.elapsed);
    }

    /// Notes that it lacks room. Returns whether it has failed to catch up for [`SLOW_TIME`].
    fn is_too_slow(&mut self, now: Now) -> bool {
        let time_ms = self.timekeeper.front_ms();
        let slow_ms = SLOW_TIME.as_millis() as i64;
        let started = Congestion {
            since: now.elapsed,
            last: now.elapsed,
            time_ms,
        };
        self.congestion.get_or_insert(started).last = now.elapsed;
        let ended = self
            .congestion
            .take_if(|congestion| now.elapsed >= congestion.since + SLOW_TIME);
        ended.is_some_and(|ended| time_ms - ended.time_ms < CATCH_UP_SPEED * slow_ms)
            && now.unix_ms - time_ms >= slow_ms
    }
}
