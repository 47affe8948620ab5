//! A merge by time: passes the waiting batches of all partitions to the reader, oldest first.
//!
//! Homes count a backlog in the order of time. Later records would only fill the reader's queues, so they stay
//! compressed. Only one batch is decompressed at a time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use scheduler::MemoryLimit;
use streams::{Cursor, Now, StreamId};

use super::buffer_pool::BufferPool;
use super::intake::{Intake, Source};
use super::track::{Track, Waiting};
use crate::batch::{BatchError, Decompressor};

/// The decompressed bytes after which the loop does its other work.
const STEP_BYTES: usize = 1 << 20;

/// The wait after which a partition goes first. A backlog in other partitions must not stop it.
const MAX_WAIT: Duration = Duration::from_secs(10);

pub(super) struct Merge {
    cursor: Cursor,
    decompressor: Decompressor,
    /// The buffers of the batches that have been read.
    pub(super) buffers: BufferPool,
    /// The stream whose first batch is decompressed and partly read.
    open: Option<StreamId>,
}

impl Merge {
    pub(super) fn new(cursor: Cursor, batch_limit: MemoryLimit) -> Self {
        Self {
            cursor,
            decompressor: Decompressor::new(batch_limit),
            buffers: BufferPool::default(),
            open: None,
        }
    }

    /// Frees its memory.
    pub(super) fn clear(&mut self) {
        self.open = None;
        self.decompressor.clear();
        self.buffers = BufferPool::default();
    }

    /// Passes some records to the reader. Returns whether there were any.
    pub(super) fn advance(
        &mut self,
        tracks: &mut BTreeMap<StreamId, Track>,
        intake: &mut Intake,
        now: Now,
    ) -> bool {
        let turn = |id, track: &Track, open| {
            let is_urgent = now.elapsed >= track.waits_since + MAX_WAIT || track.is_live(now);
            (track.waiting_bytes > 0).then_some((
                open == Some(id),
                is_urgent,
                Reverse(track.time_ms),
                id,
            ))
        };
        let mut turns: BinaryHeap<_> = tracks
            .iter()
            .filter_map(|(id, track)| turn(*id, track, self.open))
            .collect();
        if turns.is_empty() {
            return false;
        }
        let (room, mut bytes) = (intake.reader.room(self.cursor, now), 0);
        while bytes < STEP_BYTES
            && intake.reader.bytes() < room.up_to_bytes
            && let Some((is_open, _, Reverse(time_ms), id)) = turns.pop()
        {
            // An open batch may exceed the share of its stream. Otherwise it would be decompressed again and again.
            if (is_open || intake.reader.has_room(id, self.cursor))
                && let Some(track) = tracks.get_mut(&id)
                && (time_ms < room.before_ms || room.admits_live && track.is_live(now))
            {
                // The cursor gets a later turn if its next record is newer.
                track.look_ahead(id, self.cursor, intake, now);
                if track.time_ms == time_ms {
                    bytes += self.read_first(id, track, intake, room.up_to_bytes, now);
                    track.waits_since = now.elapsed;
                }
                turns.extend(turn(id, track, self.open));
            }
        }
        bytes > 0
    }

    /// Reads from the first batch of a track. Returns the work in bytes.
    fn read_first(
        &mut self,
        id: StreamId,
        track: &mut Track,
        intake: &mut Intake,
        up_to_bytes: usize,
        now: Now,
    ) -> usize {
        let Some(first) = track.waiting.front_mut() else {
            return 0;
        };
        let source = Source {
            topic: &track.topic,
            stream: id,
            cursor: self.cursor,
            epoch: first.next.epoch,
            now,
        };
        let bytes = self
            .read(source, first, intake, up_to_bytes)
            .unwrap_or_else(|error| {
                intake.skip_batch(source, first, error);
                // The failed attempt may have filled the largest buffer, so it ends the step.
                STEP_BYTES
            });
        if self.open.is_none()
            && let Some(batch) = track.remove_first()
        {
            self.buffers.put(batch.into_buffer());
        }
        // An empty batch is progress, too. With 0, the thread could park although more batches wait.
        bytes.max(1)
    }

    /// Reads records until the reader has `up_to_bytes`, and returns their size. The batch stays open if it has more.
    fn read(
        &mut self,
        source: Source<'_>,
        waiting: &mut Waiting,
        intake: &mut Intake,
        up_to_bytes: usize,
    ) -> Result<usize, BatchError> {
        let Waiting {
            batch,
            next,
            read_bytes,
        } = waiting;
        // A seek may have replaced the open batch.
        if self.open.take() != Some(source.stream) || *read_bytes == 0 {
            self.decompressor.load(batch)?;
        }
        let mut rest = self
            .decompressor
            .records(batch)
            .get(*read_bytes..)
            .unwrap_or_default();
        let size = rest.len();
        while !rest.is_empty()
            && size - rest.len() < STEP_BYTES
            && intake.reader.bytes() < up_to_bytes
        {
            let record = batch.take_record(&mut rest).ok_or(BatchError::Unreadable)?;
            // Brokers return whole batches, which can begin before the requested offset.
            if record.offset >= next.offset {
                next.offset = record.offset + 1;
                intake.accept(source, &record);
            }
        }
        *read_bytes += size - rest.len();
        self.open = (!rest.is_empty()).then_some(source.stream);
        Ok(size - rest.len())
    }
}
