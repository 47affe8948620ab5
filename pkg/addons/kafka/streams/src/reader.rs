//! The reader's side: queues records by tenant, sends them to homes, and decides what to repeat and to commit.
//!
//! Each stream has two [`Cursor`]s, so that no tenant waits while the records of another one are repeated. The caller
//! runs this loop:
//!
//! 1. While a cursor [has room](Reader::has_room), pass each of its records to [`Reader::read`], and to
//!    [`Reader::add`] if the reader [wants](Reader::wants) it.
//! 2. Start all [`Reader::calls`], and pass each result to [`Reader::finish`].
//! 3. Move the second cursors as [`Reader::repetition`] says, and store the commits of [`Reader::status`].

mod bookmark;
mod feed;
mod inquiry;
mod outages;
mod queue;
mod repetition;
mod report;
mod room;
mod stream;
mod timekeeper;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use model::TenantId;

use self::inquiry::Inquiry;
pub use self::room::Room;
use self::stream::Stream;
pub(crate) use self::timekeeper::MAX_SKEW_MS;
use crate::messages::{Answer, Position, Push, Request, Response, StreamId, StreamTime};
use crate::outage::Outage;

/// The time between two checks of all tenants, each with a report to all generators.
const TICK: Duration = Duration::from_millis(200);

/// That time while records wait for the next samples of a home, which in turn waits for a report.
const FAST_TICK: Duration = Duration::from_millis(20);

/// The time that each tenant of each stream adds to both, and the most in all. A tick reads them all.
const TICK_PER_FEED: Duration = Duration::from_micros(3);
const MAX_TICK: Duration = Duration::from_millis(500);

/// The time that each push of a round adds to the timeouts and pauses of them all, and the most in all. Otherwise
/// the questions of many tenants delay each other until every home seems to be gone.
const GRACE_PER_PUSH: Duration = Duration::from_micros(100);
const MAX_GRACE: Duration = Duration::from_secs(10);

/// The size from which a call gets no further pushes.
const CALL_BYTES: usize = 256 << 10;

/// The size of a push without its records, roughly.
const PUSH_OVERHEAD_BYTES: usize = 128;

/// The largest useful queue of a cursor: a few pushes.
const MAX_CURSOR_BYTES: usize = 4 << 20;

/// Sends the records of some streams to the homes of their tenants.
#[derive(Debug)]
pub struct Reader {
    id: String,
    max_backlog_ms: i64,
    streams: BTreeMap<StreamId, Stream>,
    all_streams: Option<u32>,
    /// The entry of reports that stands for its empty streams.
    empty: Option<StreamTime>,
    outages: Vec<Outage>,
    inquiry: Option<Inquiry>,
    /// The limit for all queues, their size, and the share of one cursor.
    max_bytes: usize,
    bytes: usize,
    cursor_bytes: usize,
    /// The generators with a report in flight.
    reporting: BTreeSet<Arc<str>>,
    ticked: Option<Duration>,
    /// The number of tenants at that tick, summed over the streams.
    feeds: u32,
    is_paced: bool,
    /// The tenants whose homes were asked for their next window since that tick.
    polled: HashSet<TenantId>,
    /// The number of the last round of calls.
    round: u64,
}

/// One of the two consumers of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cursor {
    /// Reads each record once, and never goes back.
    #[default]
    Main,
    /// Reads records again for tenants that have missed them.
    Repeat,
}

/// The present time.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The monotonic time since any fixed moment.
    pub elapsed: Duration,
    /// The milliseconds since the Unix epoch.
    pub unix_ms: i64,
}

/// A record that a cursor has read.
#[derive(Clone, Copy, Debug)]
pub struct Record {
    /// Its stream.
    pub stream: StreamId,
    /// The cursor.
    pub cursor: Cursor,
    /// Its position.
    pub position: Position,
    /// Its timestamp, in milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
}

/// One pass of [`Cursor::Repeat`]. When it changes, the caller must seek, and drop the records of the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repetition {
    /// A number that differs for each pass.
    pub number: u64,
    /// The position at which it starts.
    pub start: Position,
}

/// The progress of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamStatus {
    /// The position of the main cursor.
    pub read: Position,
    /// The position before which all records are counted.
    pub counted: Position,
    /// The stream's time at that position, in milliseconds since the Unix epoch; 0 if it is not known yet.
    pub counted_ms: i64,
    /// The position before which all records are in saved states.
    pub commit: Position,
    /// The tenant that is furthest behind the main cursor, with the reason.
    pub behind: Option<(TenantId, String)>,
}

/// The generators as a reader sees them: that of its process, or those of the ring.
pub trait Generators {
    /// Returns the ids of all that may be homes.
    fn all(&self) -> Vec<Arc<str>>;

    /// Returns the id of the one that should be a tenant's home.
    fn first_of(&self, tenant: &TenantId) -> Option<Arc<str>>;
}

/// A request that the caller must send. Its response or its failure must reach [`Reader::finish`].
#[derive(Debug)]
pub struct Call {
    /// The id of the generator.
    pub to: Arc<str>,
    /// The request. Clones share the spans.
    pub request: Request,
    tenants: Vec<TenantId>,
    bytes: usize,
    round: u64,
}

impl Reader {
    /// Starts without streams. The queues take at most `max_bytes` and one record.
    pub fn new(id: &str, max_backlog: Duration, max_bytes: usize) -> Self {
        Self {
            id: id.to_owned(),
            max_backlog_ms: i64::try_from(max_backlog.as_millis()).unwrap_or(i64::MAX),
            streams: BTreeMap::new(),
            all_streams: None,
            empty: None,
            outages: Vec::new(),
            inquiry: None,
            max_bytes,
            bytes: 0,
            cursor_bytes: 1,
            reporting: BTreeSet::new(),
            ticked: None,
            feeds: 0,
            is_paced: false,
            polled: HashSet::new(),
            round: 0,
        }
    }

    /// Changes the limit of the queues. Records above a lower limit stay until they are delivered.
    pub fn set_max_bytes(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
    }

    /// Notes the number of streams of all readers together.
    pub fn set_all_streams(&mut self, count: u32) {
        self.all_streams = Some(count);
    }

    /// Ends a stream. Its next reader repeats the records after the commit.
    pub fn close(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
    }

    /// Drops the records of deleted tenants.
    pub fn retain_tenants(&mut self, exists: impl Fn(&TenantId) -> bool) {
        for stream in self.streams.values_mut() {
            stream.feeds.retain(|tenant, _| exists(tenant));
        }
    }

    /// Returns whether a cursor may read its next record.
    pub fn has_room(&self, stream: StreamId, cursor: Cursor) -> bool {
        let stream = self.streams.get(&stream);
        self.bytes < self.max_bytes
            && stream.is_some_and(|stream| stream.cursor(cursor).bytes < self.cursor_bytes)
    }

    /// Moves a cursor past a record, whether or not that is valid. Returns `false` if the caller must ignore it.
    pub fn read(&mut self, record: &Record, tenant: Option<&TenantId>, now: Now) -> bool {
        let stream = self.streams.get_mut(&record.stream);
        stream.is_some_and(|stream| stream.read(record, tenant, now))
    }

    /// Returns whether the record that was read last should be decoded and added.
    pub fn wants(&self, record: &Record, tenant: &TenantId) -> bool {
        let stream = self.streams.get(&record.stream);
        stream.is_some_and(|stream| stream.wants(record, tenant))
    }

    /// Queues the valid OTLP request of a wanted record.
    pub fn add(&mut self, record: &Record, tenant: &TenantId, request: &[u8], spans: u64) {
        if let Some(stream) = self.streams.get_mut(&record.stream) {
            self.bytes += stream.add(record, tenant, request, spans);
            let cursor = stream.cursor_mut(record.cursor);
            cursor.was_full |= cursor.bytes >= self.cursor_bytes || self.bytes >= self.max_bytes;
        }
    }

    /// Notes that a cursor has read all records that the stream had at `as_of_ms`, and that the next one will have
    /// at least this offset. Only these calls advance the time of an idle stream.
    pub fn reached_end(&mut self, stream: StreamId, cursor: Cursor, offset: i64, as_of_ms: i64) {
        let held_ms = self.held_at_ms(as_of_ms);
        if let Some(stream) = self.streams.get_mut(&stream) {
            stream.reached_end(cursor, offset, as_of_ms, held_ms);
        }
    }

    /// Returns the pass that the second cursor of a stream must make now.
    pub fn repetition(&self, stream: StreamId) -> Option<Repetition> {
        Some(self.streams.get(&stream)?.pass.as_ref()?.repetition)
    }

    /// Returns the position of a stream's main cursor.
    pub fn position(&self, stream: StreamId) -> Option<Position> {
        Some(self.streams.get(&stream)?.main.position)
    }

    /// Returns the progress of a stream. This reads all its tenants.
    pub fn status(&self, stream: StreamId) -> Option<StreamStatus> {
        self.streams.get(&stream).map(Stream::status)
    }

    /// Returns the [`Now::elapsed`] at which [`calls`](Self::calls) has work even without records or responses.
    pub fn next_tick(&self) -> Duration {
        let interval = if self.is_paced { FAST_TICK } else { TICK };
        let interval = (interval + TICK_PER_FEED * self.feeds).min(MAX_TICK);
        self.ticked
            .map_or(Duration::ZERO, |ticked| ticked + interval)
    }

    /// Returns the calls that are due.
    pub fn calls(&mut self, generators: &dyn Generators, now: Now) -> Vec<Call> {
        self.round += 1;
        let mut calls = if now.elapsed >= self.next_tick() {
            self.tick(generators, now)
        } else {
            Vec::new()
        };
        let (round, max_backlog_ms) = (self.round, self.max_backlog_ms);
        let due: usize = self.streams.values().map(|stream| stream.due.len()).sum();
        let grace = MAX_GRACE.min(GRACE_PER_PUSH * due as u32);
        let mut shared = BTreeMap::new();
        for (id, stream) in &mut self.streams {
            for tenant in std::mem::take(&mut stream.due) {
                let Some(feed) = stream
                    .feeds
                    .get_mut(&tenant)
                    .filter(|feed| feed.is_due(now.elapsed))
                else {
                    continue;
                };
                if feed.only_needs_window(now.elapsed) && !self.polled.insert(tenant.clone()) {
                    continue;
                }
                let Some(to) = feed.home.clone().or_else(|| generators.first_of(&tenant)) else {
                    feed.refused(
                        &Answer::refused("the ring has no active generator"),
                        now.elapsed,
                    );
                    continue;
                };
                let push = Push {
                    origin: stream.origin,
                    ..feed.push(&tenant, *id, round, now.elapsed)
                };
                feed.grace = grace;
                // A slow push would delay the answers for the other tenants of its call.
                let goes_alone = push.bytes() >= CALL_BYTES || push.bytes() > 0 && feed.has_failed;
                let open = if goes_alone { None } else { shared.remove(&to) };
                let mut call = open.unwrap_or_else(|| Call::new(&to, round, max_backlog_ms));
                call.add(tenant, push);
                if goes_alone || call.bytes >= CALL_BYTES {
                    calls.push(call);
                } else {
                    shared.insert(to, call);
                }
            }
        }
        calls.extend(shared.into_values());
        calls
    }

    /// Handles the response to a call, or the reason for its failure. `count` gets the records that a home has counted
    /// for the first time, as an OTLP request with its number of spans.
    pub fn finish(
        &mut self,
        call: Call,
        response: Result<Response, String>,
        now: Now,
        mut count: impl FnMut(&TenantId, &[u8], u64),
    ) {
        if call.request.report.is_some() {
            self.reporting.remove(&call.to);
        }
        if let (Some(inquiry), Ok(response)) = (&mut self.inquiry, &response) {
            inquiry.note_response(&call, response, now.elapsed);
        }
        let (answers, failure) = match response {
            Ok(response) => (
                response.answers,
                Answer::refused("the response is incomplete"),
            ),
            Err(reason) => (
                Vec::new(),
                Answer::refused(format!("generator {} does not answer: {reason}", call.to)),
            ),
        };
        // Each push needs an answer, or it would stay in flight and its tenant would send no more.
        let answers = answers.iter().chain(std::iter::repeat(&failure));
        for ((tenant, push), answer) in call
            .tenants
            .into_iter()
            .zip(&call.request.pushes)
            .zip(answers)
        {
            let Some(stream) = self.streams.get_mut(&push.stream) else {
                continue;
            };
            // The stream may have been closed and opened since.
            let Some(feed) = stream
                .feeds
                .get_mut(&tenant)
                .filter(|feed| feed.awaits(call.round))
            else {
                continue;
            };
            if !answer.refusal.is_empty() {
                feed.refused(answer, now.elapsed);
                continue;
            }
            // Read first, because the answer can free the queue and move the tenant to the second cursor.
            let (queued, cursor) = (feed.queue.bytes(), feed.cursor());
            let has_new_window = answer.until_ms > feed.until_ms;
            feed.answered(push, answer, now.elapsed, |request, spans| {
                count(&tenant, request, spans)
            });
            self.is_paced |= feed.is_paced();
            let freed = queued - feed.queue.bytes();
            let cursor = stream.cursor_mut(cursor);
            cursor.bytes = cursor.bytes.saturating_sub(freed);
            self.bytes = self.bytes.saturating_sub(freed);
            stream.due.push(tenant.clone());
            // A tenant has one clock, and `calls` asks for its window in only one of its streams.
            if has_new_window {
                for stream in self.streams.values_mut() {
                    stream.extend_window(&tenant, answer.until_ms, now);
                }
            }
        }
    }

    /// Checks all tenants, and returns the reports.
    fn tick(&mut self, generators: &dyn Generators, now: Now) -> Vec<Call> {
        // Each cursor has its own share: homes wait for the slowest stream, so the others must not take its room.
        let busy = self
            .streams
            .values()
            .filter(|stream| !stream.feeds.is_empty())
            .count();
        self.cursor_bytes = (self.max_bytes / (2 * busy + 2)).clamp(1, MAX_CURSOR_BYTES);
        // At the limit for all queues, each cursor with any records counts as full. `Stream::relieve` tests for
        // this 1.
        let full_bytes = if self.bytes < self.max_bytes {
            self.cursor_bytes
        } else {
            1
        };
        (self.ticked, self.bytes, self.is_paced) = (Some(now.elapsed), 0, false);
        self.feeds = self
            .streams
            .values()
            .map(|stream| stream.feeds.len() as u32)
            .sum();
        self.polled.clear();
        for stream in self.streams.values_mut() {
            stream.tick(full_bytes, self.round, now);
            self.bytes += stream.main.bytes + stream.repeat.bytes;
            self.is_paced |= stream.feeds.values().any(|feed| feed.is_paced());
        }
        self.update_outages(now);
        let (report, generators) = (self.report(now), generators.all());
        let asks_progress = self
            .inquiry
            .as_mut()
            .is_some_and(|inquiry| inquiry.goes_on(&generators, now.elapsed));
        // One report is in flight for each generator, so that calls to a slow one do not pile up.
        let idle = generators
            .into_iter()
            .filter(|to| self.reporting.insert(Arc::clone(to)));
        let calls = idle.map(|to| {
            let mut call = Call::new(&to, self.round, self.max_backlog_ms);
            call.request.report = Some(report.clone());
            call.request.asks_progress = asks_progress;
            call
        });
        calls.collect()
    }
}

impl Call {
    fn new(to: &Arc<str>, round: u64, max_backlog_ms: i64) -> Self {
        let request = Request {
            max_backlog_ms,
            ..Request::default()
        };
        Self {
            to: Arc::clone(to),
            request,
            tenants: Vec::new(),
            bytes: 0,
            round,
        }
    }

    fn add(&mut self, tenant: TenantId, push: Push) {
        self.bytes += push.bytes() + PUSH_OVERHEAD_BYTES;
        self.tenants.push(tenant);
        self.request.pushes.push(push);
    }
}
