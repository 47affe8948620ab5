//! Flow control for one cursor of all partitions, in bounded memory.
//!
//! The partitions share one queue of librdkafka, because it limits each queue on its own. Batches move from there to
//! their [`Track`], still compressed. While a track is full, that queue fills and fetching pauses. If another partition
//! needs batches meanwhile, the full one is stopped until it has used most of its own. If large batches exceed the limit
//! of all tracks, the newest are evicted and fetched again. Idle partitions are not fetched.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_ffi::{Fetcher, Message};
use lifecycle::TaskGroup;
use rdkafka::error::RDKafkaErrorCode as Code;
use scheduler::MemoryLimit;
use streams::{Cursor, Now, Position, Repetition, StreamId};

use super::clients::{FetchContext, FetchPlan, MIN_FETCH_BYTES};
use super::intake::{Intake, Skip};
use super::merge::Merge;
use super::problem::{Cause, Problem};
use super::track::{End, Track, sort_by_claim};
use crate::batch::{Batch, BatchError};

/// The bytes that are read before the loop does its other work.
const STEP_BYTES: usize = 4 << 20;

/// The memory of a queued message without its value, roughly.
const MESSAGE_OVERHEAD_BYTES: usize = 512;

/// The time without records after which only the end of a partition is polled.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// How long memory is reserved for the first fetch of a partition. Its broker may be down.
const RESERVATION_TIME: Duration = Duration::from_secs(2);

/// How long a client is kept although its partitions could have larger fetches. Their number can change often.
const MIN_CLIENT_AGE: Duration = Duration::from_secs(60);

pub(super) struct Prefetch {
    cursor: Cursor,
    tasks: TaskGroup,
    plan: Option<FetchPlan>,
    client: Option<Fetcher<FetchContext>>,
    connected: Duration,
    merge: Merge,
    problem: Option<Problem>,
    tracks: BTreeMap<StreamId, Track>,
    /// The limit for the waiting batches of all tracks, their size, and the share of one track.
    limit: MemoryLimit,
    bytes: usize,
    track_bytes: usize,
    /// The mean size of the last batches of the tracks.
    batch_bytes: usize,
}

impl Prefetch {
    pub(super) fn new(
        cursor: Cursor,
        limit: MemoryLimit,
        batch_limit: MemoryLimit,
        tasks: TaskGroup,
    ) -> Self {
        Self {
            cursor,
            tasks,
            plan: None,
            client: None,
            connected: Duration::ZERO,
            merge: Merge::new(cursor, batch_limit),
            problem: None,
            tracks: BTreeMap::new(),
            limit,
            bytes: 0,
            track_bytes: 0,
            batch_bytes: 0,
        }
    }

    pub(super) fn has_plan(&self) -> bool {
        self.plan.is_some()
    }

    pub(super) fn set_plan(&mut self, plan: FetchPlan) {
        if self.plan.as_ref() != Some(&plan) {
            self.disconnect();
            self.plan = Some(plan);
        }
    }

    pub(super) fn disconnect(&mut self) {
        if let Some(client) = self.client.take() {
            // Dropping a client can block, and this thread must not wait for a broker.
            self.tasks.spawn_thread("kafka-close", move || drop(client));
            self.tracks
                .values_mut()
                .for_each(|track| track.is_fetching = false);
        }
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = &Problem> {
        self.tracks
            .values()
            .flat_map(|track| &track.problem)
            .chain(&self.problem)
    }

    pub(super) fn track(&self, id: StreamId) -> Option<&Track> {
        self.tracks.get(&id)
    }

    pub(super) fn insert(&mut self, id: StreamId, topic: &Arc<str>, start: Position) -> &mut Track {
        self.remove(id);
        self.tracks.entry(id).or_insert(Track::new(topic, start))
    }

    pub(super) fn remove(&mut self, id: StreamId) {
        self.stop(id);
        self.tracks.remove(&id);
    }

    /// Starts, moves or ends the repetition of a stream.
    pub(super) fn follow(
        &mut self,
        id: StreamId,
        topic: &Arc<str>,
        repetition: Option<Repetition>,
    ) {
        match repetition {
            Some(pass)
                if self
                    .track(id)
                    .is_some_and(|track| track.pass == pass.number) => {}
            Some(pass) => self.insert(id, topic, pass.start).pass = pass.number,
            None => self.remove(id),
        }
    }

    pub(super) fn set_end(&mut self, id: StreamId, end: End) {
        if let Some(track) = self.tracks.get_mut(&id) {
            track.set_end(end);
        }
    }

    /// Jumps over records that are too old.
    pub(super) fn skip_to(&mut self, id: StreamId, offset: i64, intake: &Intake) {
        let Some(track) = self.tracks.get_mut(&id) else {
            return;
        };
        if std::mem::take(&mut track.is_too_old) && offset > track.next.offset {
            let skipped = track.new_part(track.next.offset..offset);
            intake.skip(&track.topic, id, skipped, &Skip::TooOld);
            // The old epoch may be wrong for this offset. The stop makes `advance` start fetching there.
            track.next = Position { epoch: 0, offset };
            self.stop(id);
        }
    }

    /// Passes some records to the reader. Returns whether more may be ready.
    pub(super) fn advance(&mut self, intake: &mut Intake, now: Now) -> bool {
        let has_merged = self.merge.advance(&mut self.tracks, intake, now);
        let (mut busy, mut batches, mut batch_bytes) = (0_usize, 0, 0);
        self.bytes = 0;
        for (id, track) in &mut self.tracks {
            track.report_ends(*id, self.cursor, intake);
            track.note_starvation(track.is_fetching || self.problem.is_some(), now);
            self.bytes += track.waiting_bytes;
            batches += usize::from(track.batch_bytes > 0);
            batch_bytes += track.batch_bytes;
            busy += usize::from(track.is_fetching || track.is_behind() || track.waiting_bytes > 0);
        }
        self.batch_bytes = batch_bytes / batches.max(1);
        // A fetch can add another share to a track that is almost full.
        self.track_bytes = self.limit.bytes() / 2 / busy.next_power_of_two();
        self.stop_all(|track| {
            track
                .idle_since
                .is_some_and(|since| now.elapsed >= since + IDLE_TIME)
        });
        if busy == 0 {
            self.merge.clear();
        } else if self.has_wrong_size(now) {
            self.disconnect();
        }
        let starting = self.starting(now);
        if !starting.is_empty() && self.plan.is_some() {
            self.problem = self.start(&starting, now).err();
            // The next listing of the topics brings a new plan, and with it the next attempt.
            self.plan.take_if(|_| self.problem.is_some());
        }
        self.client.iter().for_each(Fetcher::serve_events);
        self.fill_tracks(intake, now) || has_merged
    }

    /// Takes batches from the client, unless back pressure harms no partition. Returns whether there were any.
    fn fill_tracks(&mut self, intake: &mut Intake, now: Now) -> bool {
        let full_bytes = self.track_bytes * 3 / 4;
        let is_full = |track: &Track| track.is_fetching && track.waiting_bytes > full_bytes;
        if self.tracks.values().any(is_full) && !self.is_any_starved() {
            return false;
        }
        let has_read = self.read_queue(intake, now);
        // A stop discards queued batches, so it follows the reading.
        if has_read && self.is_any_starved() {
            self.stop_all(|track| is_full(track) && track.is_behind());
        }
        has_read
    }

    fn needs_batches(&self, track: &Track) -> bool {
        track.waiting_bytes <= self.track_bytes / 4 && track.is_behind()
    }

    fn is_any_starved(&self) -> bool {
        self.tracks
            .values()
            .any(|track| track.is_fetching && self.needs_batches(track))
    }

    /// Returns the stopped partitions that need batches, as far as these fit beside those of older partitions.
    fn starting(&self, now: Now) -> Vec<StreamId> {
        let is_due = |track: &Track| !track.is_fetching && self.needs_batches(track);
        let (mut starting, mut bytes) = (Vec::new(), 0);
        if !self.tracks.values().any(is_due) {
            return starting;
        }
        let needed_bytes = |track: &Track| {
            let is_awaited = track
                .started
                .is_some_and(|since| now.elapsed < since + RESERVATION_TIME);
            let fetches = usize::from(is_due(track) || is_awaited);
            track.waiting_bytes + fetches * track.batch_bytes.max(self.partition_bytes())
        };
        for (id, track, needed) in self.claims(needed_bytes, now) {
            let is_first = bytes == 0;
            bytes += needed;
            // The oldest partition always starts. Otherwise a batch above the limit would never be read.
            if is_due(track) && (is_first || bytes <= self.limit.bytes()) {
                starting.push(id);
            }
        }
        starting
    }

    /// Returns the size of a fetch from a partition.
    fn partition_bytes(&self) -> usize {
        let fetch_bytes = self.plan.as_ref().map_or(0, |plan| plan.fetch_bytes);
        // Each batch that exceeds this size needs a fetch of its own.
        let wanted = self.track_bytes.max(self.batch_bytes * 3 / 2);
        wanted.min(fetch_bytes).max(MIN_FETCH_BYTES)
    }

    fn has_wrong_size(&self, now: Now) -> bool {
        self.client.as_ref().is_some_and(|client| {
            let (current, wanted) = (client.context().partition_bytes, self.partition_bytes());
            current > 2 * wanted
                || current < wanted.min(self.batch_bytes * 5 / 4)
                || current < wanted / 4 && now.elapsed >= self.connected + MIN_CLIENT_AGE
        })
    }

    fn start(&mut self, ids: &[StreamId], now: Now) -> Result<(), Problem> {
        if let (None, Some(plan)) = (&self.client, &self.plan) {
            self.client = Some(plan.connect(self.partition_bytes(), self.track_bytes / 2)?);
            self.connected = now.elapsed;
        }
        for id in ids {
            if let (Some(client), Some(track)) = (&mut self.client, self.tracks.get_mut(id)) {
                // Positions keep their epochs in any case: the saved ones have them, and epochs are compared first.
                let epoch = match client.context().plan.brokers.settings.use_leader_epoch {
                    true => track.next.epoch - 1,
                    false => -1,
                };
                let started = client.start(&track.topic, id.partition, track.next.offset, epoch);
                started.map_err(|error| failure(track, *id, &error.to_string()))?;
                (track.is_fetching, track.idle_since) = (true, None);
                track.started = Some(now.elapsed);
            }
        }
        Ok(())
    }

    fn stop(&mut self, id: StreamId) {
        if let (Some(client), Some(track)) = (&mut self.client, self.tracks.get_mut(&id))
            && std::mem::take(&mut track.is_fetching)
        {
            client.stop(&track.topic, id.partition);
        }
    }

    fn stop_all(&mut self, must_stop: impl Fn(&Track) -> bool) {
        let stopping = self
            .tracks
            .iter()
            .filter(|(_, track)| track.is_fetching && must_stop(track));
        for id in stopping.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.stop(id);
        }
    }

    /// Returns the tracks that need memory with their bytes, the strongest claim first.
    fn claims(&self, bytes: impl Fn(&Track) -> usize, now: Now) -> Vec<(StreamId, &Track, usize)> {
        let all = self
            .tracks
            .iter()
            .map(|(id, track)| (*id, track, bytes(track)));
        let mut claims = all.filter(|(_, _, bytes)| *bytes > 0).collect();
        sort_by_claim(&mut claims, self.limit.bytes() / 4, now);
        claims
    }

    /// Drops the batches with the weakest claim until the others fit. The oldest track stays, whatever its size is.
    fn evict(&mut self, now: Now) {
        while self.bytes > self.limit.bytes() {
            let [_, .., (id, _, bytes)] = *self.claims(|track| track.waiting_bytes, now) else {
                return;
            };
            self.bytes -= bytes;
            self.tracks.entry(id).and_modify(Track::rewind);
            self.stop(id);
        }
    }

    /// Reads one step from the client's queue. Returns whether that may have more.
    fn read_queue(&mut self, intake: &mut Intake, now: Now) -> bool {
        let mut bytes = 0;
        while bytes < STEP_BYTES
            && let Some(client) = self.client.take()
        {
            let (message, before) = (client.poll(), self.bytes);
            // Checked after the poll: the flag is set before the first fetch from a new topic, so no message of that
            // topic passes.
            let has_other_topic = client.context().has_other_topic();
            let handled = message
                .filter(|_| !has_other_topic)
                .map(|message| self.handle(&client, &message, intake, now));
            self.client = Some(client);
            if has_other_topic {
                // Fetching waits for the next listing, which has the new id.
                self.plan = None;
                self.disconnect();
            }
            let Some(stopping) = handled else {
                break;
            };
            bytes += MESSAGE_OVERHEAD_BYTES + self.bytes - before;
            stopping.into_iter().for_each(|id| self.stop(id));
            self.evict(now);
        }
        bytes > 0
    }

    /// Handles a message. Returns its stream if fetching that must stop.
    fn handle(
        &mut self,
        client: &Fetcher<FetchContext>,
        message: &Message<'_>,
        intake: &mut Intake,
        now: Now,
    ) -> Option<StreamId> {
        let (topic, partition) = message.source()?;
        let plan = &client.context().plan;
        let id = plan.topics.get(topic)?.stream(partition);
        let track = self.tracks.get_mut(&id).filter(|track| track.is_fetching)?;
        let (expected, before) = (track.next.offset, track.waiting_bytes);
        // After an election, librdkafka checks the epoch by itself, and goes back to the start if the broker knows
        // none. The stop makes `advance` start at the position again. `opening` handles a log that is really shorter.
        let may_go_back = plan.brokers.settings.use_leader_epoch;
        let offset = match message.error() {
            Some(Code::PartitionEOF) if !may_go_back && message.offset() < expected => {
                return Some(id);
            }
            Some(Code::PartitionEOF) => {
                track.confirm_end(message.offset(), now);
                message.offset()
            }
            Some(code) => return self.handle_error(id, code, message, intake),
            None => {
                let batch = Batch::new(self.merge.buffers.copy(&message.batch()))?;
                if !may_go_back && batch.offsets.end <= expected {
                    return Some(id);
                }
                // The range leaves out batches without a timestamp, whose records count at the present time.
                track.is_too_old = (1..intake.oldest_ms(now)).contains(&batch.last_ms);
                track.hold(batch)
            }
        };
        (track.problem, track.started, track.starved_since) = (None, None, None);
        self.bytes += track.waiting_bytes - before;
        if offset != expected {
            let log_start = client.log_start(topic, partition);
            intake.note_jump(
                topic,
                id,
                self.cursor,
                track.new_part(expected..offset),
                log_start,
            );
        }
        if before == 0 {
            track.waits_since = now.elapsed;
            track.look_ahead(id, self.cursor, intake, now);
        }
        // If one fetch fills a track, the stop must precede the next one, which starts when the queue is empty.
        let fetch_bytes = client.context().partition_bytes;
        let is_filled =
            (self.track_bytes..track.waiting_bytes + track.batch_bytes).contains(&fetch_bytes);
        let overflows = before > 0 && track.waiting_bytes >= 2 * self.track_bytes.max(fetch_bytes);
        (overflows || is_filled && track.waiting_bytes > before && track.is_behind()).then_some(id)
    }

    fn handle_error(
        &mut self,
        id: StreamId,
        code: Code,
        message: &Message<'_>,
        intake: &Intake,
    ) -> Option<StreamId> {
        let track = self.tracks.get_mut(&id)?;
        match code {
            // librdkafka would fetch a compressed batch in an old format forever. Its offset is that of its last record.
            Code::NotImplemented => {
                let offset = message.offset().max(track.next.offset) + 1;
                if self.cursor == Cursor::Main {
                    let skipped = track.new_part(track.next.offset..offset);
                    intake.skip(&track.topic, id, skipped, &BatchError::Unreadable.into());
                }
                track.next = Position { epoch: 0, offset };
                return Some(id);
            }
            Code::TopicAuthorizationFailed => {
                track.problem = Some(Problem::of_topic(&track.topic, code))
            }
            _ => track.problem = Some(failure(track, id, &message.text())),
        }
        None
    }
}

fn failure(track: &Track, id: StreamId, reason: &str) -> Problem {
    Problem::new(
        Cause::Partition,
        &format!(
            "cannot fetch partition {} of {}: {reason}",
            id.partition, track.topic
        ),
    )
}
