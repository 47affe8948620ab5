//! The state of one cursor in one partition: its fetch position, its waiting batches, and the partition's end.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use streams::{Cursor, Now, Position, StreamId};

use super::brokers::position;
use super::intake::Intake;
use super::problem::Problem;
use crate::batch::Batch;

/// The age of the last known end from which its leader is silent, in milliseconds.
const OUTDATED_END_MS: i64 = 5_000;

/// The age up to which a partition has no backlog, in milliseconds.
const LIVE_MS: i64 = 20_000;

pub(super) struct Track {
    pub(super) topic: Arc<str>,
    /// The position at which fetching continues.
    pub(super) next: Position,
    /// The number of its repetition.
    pub(super) pass: u64,
    pub(super) is_fetching: bool,
    /// The start of fetching, until the first answer.
    pub(super) started: Option<Duration>,
    /// Since when it has needed records that Kafka has, and got no answer.
    pub(super) starved_since: Option<Duration>,
    /// Since when fetches have returned nothing.
    pub(super) idle_since: Option<Duration>,
    /// Whether its last batch was older than `max_backlog`.
    pub(super) is_too_old: bool,
    pub(super) problem: Option<Problem>,
    /// The last known end.
    pub(super) end: Option<End>,
    /// The oldest end that it has not reached. A busy partition may never reach the last one.
    goal: Option<End>,
    /// The epoch of the last leader that has confirmed `next` as its end.
    confirmed_epoch: i32,
    /// The offset at which the last empty fetch has stopped short of the known end.
    withheld_from: Option<i64>,
    /// Whether the reader has yet to learn of that confirmation.
    has_new_confirmation: bool,
    /// The batches that the reader has not got yet.
    pub(super) waiting: VecDeque<Waiting>,
    pub(super) waiting_bytes: usize,
    /// Since when its next record waits.
    pub(super) waits_since: Duration,
    /// The time of its cursor, in milliseconds since the Unix epoch; 0 before the first batch.
    pub(super) time_ms: i64,
    /// The size of the last fetched batch.
    pub(super) batch_bytes: usize,
    /// The offset before which jumps are accounted for.
    jumped_to: i64,
}

/// A fetched batch.
pub(super) struct Waiting {
    pub(super) batch: Batch,
    /// The position at which reading continues, and the decompressed bytes that were read.
    pub(super) next: Position,
    pub(super) read_bytes: usize,
}

/// The high watermark of a partition, with the epoch of its leader.
#[derive(Clone, Copy)]
pub(super) struct End {
    pub(super) position: Position,
    /// The time of the question, in milliseconds since the Unix epoch.
    pub(super) as_of_ms: i64,
}

impl Track {
    pub(super) fn new(topic: &Arc<str>, next: Position) -> Self {
        Self {
            topic: Arc::clone(topic),
            next,
            pass: 0,
            is_fetching: false,
            started: None,
            starved_since: None,
            idle_since: None,
            is_too_old: false,
            problem: None,
            end: None,
            goal: None,
            confirmed_epoch: 0,
            withheld_from: None,
            has_new_confirmation: false,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            waits_since: Duration::ZERO,
            time_ms: 0,
            batch_bytes: 0,
            jumped_to: 0,
        }
    }

    pub(super) fn set_end(&mut self, end: End) {
        self.end = Some(end);
        self.goal.get_or_insert(end);
    }

    /// Returns whether the partition may have records that are not fetched.
    pub(super) fn is_behind(&self) -> bool {
        self.end.is_none_or(|end| !self.has_reached(self.next, end))
    }

    /// Notes whether it waits for a fetch that should return records. `is_wanted` is false while memory holds it back.
    pub(super) fn note_starvation(&mut self, is_wanted: bool, now: Now) {
        let is_starved = is_wanted
            && self.waiting.is_empty()
            && self.is_behind()
            && self.withheld_from != Some(self.next.offset);
        self.starved_since = is_starved.then(|| self.starved_since.unwrap_or(now.elapsed));
    }

    /// Notes that a fetch at this offset has returned nothing. An open transaction may follow.
    pub(super) fn confirm_end(&mut self, offset: i64, now: Now) {
        (self.next.offset, self.idle_since, self.is_too_old) = (offset, Some(now.elapsed), false);
        self.confirmed_epoch = self.end.map_or(0, |end| end.position.epoch);
        self.has_new_confirmation = true;
        self.withheld_from = self.is_behind().then_some(offset);
    }

    /// Returns the reason for which Kafka yields no further records, if there is one.
    pub(super) fn obstacle(&self, now: Now) -> Option<&'static str> {
        if now.unix_ms - self.end?.as_of_ms >= OUTDATED_END_MS {
            return Some("an answer of its leader");
        }
        let is_withheld = self.withheld_from == Some(self.next.offset) && self.is_behind();
        is_withheld.then_some("a producer's open transaction")
    }

    /// Adds a batch. Returns the offset at which reading it starts.
    pub(super) fn hold(&mut self, batch: Batch) -> i64 {
        let mut next = position(batch.leader_epoch, batch.offsets.start);
        // After a truncation, a new leader has other records at the offsets that were read.
        let is_same_log = self.next.epoch == 0 || next.epoch <= self.next.epoch;
        if is_same_log && batch.offsets.contains(&self.next.offset) {
            next.offset = self.next.offset;
        }
        (self.next, self.idle_since) = (position(batch.leader_epoch, batch.offsets.end), None);
        self.batch_bytes = size_of::<Waiting>() + batch.bytes();
        self.waiting_bytes += self.batch_bytes;
        self.waiting.push_back(Waiting {
            batch,
            next,
            read_bytes: 0,
        });
        next.offset
    }

    pub(super) fn is_live(&self, now: Now) -> bool {
        self.time_ms >= now.unix_ms - LIVE_MS
    }

    /// Returns the part of a jump that is not accounted for. A track repeats its jumps after [`Self::rewind`].
    pub(super) fn new_part(&mut self, jump: Range<i64>) -> Range<i64> {
        if jump.end < jump.start {
            self.jumped_to = jump.end;
            return jump;
        }
        let start = self.jumped_to.clamp(jump.start, jump.end);
        self.jumped_to = self.jumped_to.max(jump.end);
        start..jump.end
    }

    pub(super) fn remove_first(&mut self) -> Option<Batch> {
        let first = self.waiting.pop_front()?;
        self.waiting_bytes -= size_of::<Waiting>() + first.batch.bytes();
        Some(first.batch)
    }

    /// Drops the waiting batches, so that they are fetched again.
    pub(super) fn rewind(&mut self) {
        if let Some(first) = std::mem::take(&mut self.waiting).front() {
            (self.next, self.waiting_bytes) = (first.next, 0);
            (self.confirmed_epoch, self.has_new_confirmation) = (0, false);
        }
    }

    /// Tells the reader the time of the next record.
    pub(super) fn look_ahead(
        &mut self,
        id: StreamId,
        cursor: Cursor,
        intake: &mut Intake,
        now: Now,
    ) {
        let next_ms = self.waiting.front().map(|first| first.batch.first_ms());
        let next_ms = next_ms.filter(|next_ms| *next_ms >= intake.oldest_ms(now));
        self.time_ms = intake
            .reader
            .look_ahead(id, cursor, next_ms.unwrap_or(0), now);
    }

    /// Tells the reader the ends that were reached.
    pub(super) fn report_ends(&mut self, id: StreamId, cursor: Cursor, intake: &mut Intake) {
        // `next` is the position of fetching. An end there would move the reader's cursor past the waiting records.
        let read = self.waiting.front().map_or(self.next, |first| first.next);
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
            if std::mem::take(&mut self.has_new_confirmation) {
                // The time 0 leaves the stream's time as it is: an empty fetch can have stopped at an open transaction.
                intake.reader.reached_end(id, cursor, read.offset, 0);
            }
        }
        if self.goal.is_some()
            && let Some(end) = [self.end, self.goal]
                .into_iter()
                .flatten()
                .find(|end| self.has_reached(read, *end))
        {
            intake
                .reader
                .reached_end(id, cursor, end.position.offset, end.as_of_ms);
            self.goal = self.end.filter(|end| !self.has_reached(read, *end));
        }
    }

    fn has_reached(&self, next: Position, end: End) -> bool {
        // A new leader may have other records at the same offsets.
        let is_same_log =
            next.epoch == 0 || end.position.epoch <= next.epoch.max(self.confirmed_epoch);
        is_same_log && next.offset >= end.position.offset
    }
}

/// Sorts tracks, each with the bytes that it needs, by their claim to memory: oldest first. But live ones follow the
/// very oldest as far as they fit into `reserve`, so that a backlog elsewhere does not stop them.
pub(super) fn sort_by_claim<Id>(
    tracks: &mut Vec<(Id, &Track, usize)>,
    mut reserve: usize,
    now: Now,
) {
    tracks.sort_by_key(|(_, track, _)| track.time_ms);
    let second = tracks.len().min(1);
    let live = tracks.extract_if(second.., |(_, track, bytes)| {
        let fits = track.is_live(now) && *bytes <= reserve;
        if fits {
            reserve -= *bytes;
        }
        fits
    });
    let live: Vec<_> = live.collect();
    tracks.splice(second..second, live);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn live_partitions_precede_a_backlog_as_far_as_their_reserve_lasts() {
        let now = Now {
            elapsed: Duration::ZERO,
            unix_ms: 99_000,
        };
        let tracks = [99_000, 2, 98_000, 1].map(|time_ms| Track {
            time_ms,
            ..Track::new(&"spans".into(), Position::default())
        });
        let mut claims = tracks
            .iter()
            .map(|track| (track.time_ms, track, 10))
            .collect();
        sort_by_claim(&mut claims, 15, now);
        assert!(
            claims
                .iter()
                .map(|claim| claim.0)
                .eq([1, 98_000, 2, 99_000])
        );
    }

    #[test]
    fn a_repeated_jump_counts_once() {
        let mut track = Track::new(&"spans".into(), Position::default());
        assert_eq!(
            [5..9, 5..9, 5..12].map(|jump| track.new_part(jump)),
            [5..9, 9..9, 9..12]
        );
    }

    #[test]
    fn a_partition_is_fetched_unless_its_end_is_certain() {
        let cases = [
            ("at the end", (1, 10), (1, 10), None, false),
            ("new records", (1, 10), (1, 11), None, true),
            ("an open transaction", (1, 10), (1, 15), Some(10), true),
            ("an aborted transaction", (1, 10), (1, 16), Some(16), false),
            (
                "a new leader with as many records",
                (1, 10),
                (2, 10),
                None,
                true,
            ),
            (
                "a new leader that has confirmed the end",
                (1, 10),
                (2, 10),
                Some(10),
                false,
            ),
            ("a broker without epochs", (0, 10), (0, 10), None, false),
        ];
        let position = |(epoch, offset)| Position { epoch, offset };
        for (name, next, end, confirmed, is_behind) in cases {
            let mut track = Track::new(&"spans".into(), position(next));
            track.set_end(End {
                position: position(end),
                as_of_ms: 1,
            });
            if let Some(offset) = confirmed {
                track.confirm_end(
                    offset,
                    Now {
                        elapsed: Duration::ZERO,
                        unix_ms: 1,
                    },
                );
            }
            assert_eq!(track.is_behind(), is_behind, "{name}");
        }
    }
}
