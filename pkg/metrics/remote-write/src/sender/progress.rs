//! The delivery progress of one queue, with an exact count of pending samples.

use telemetry::Expected as _;

use crate::spool::TenantSpool;
use crate::spool::cursor::Cursor;

/// The delivery progress of one queue.
///
/// Each sample of the tenant is in exactly one of these states, so the number of pending samples
/// is exact whenever some are dropped:
///
/// - completed: delivered or dropped
/// - in a batch: in a request in memory
/// - to be read again: read before, but its request was discarded
/// - not read yet: beyond the frontier
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The position after the last sample that was ever read.
    frontier: u64,
    /// The number of samples before the frontier that have to be read again.
    to_reread: u64,
    /// The number of samples in requests in memory: being filled, waiting or in flight.
    in_batches: u64,
    /// The position of the reader. It is before the frontier while samples are read again.
    read: u64,
    /// The record that the reader is in.
    reading: Option<Reading>,
    /// The position before which the spool was removed while a record was read.
    removed: u64,
    /// The number of samples that were too old when they were read again.
    too_old: u64,
    shards: Vec<Shard>,
    /// The time of the latest delivered sample, in milliseconds since the Unix epoch.
    newest_ms: i64,
    sequence: u64,
}

/// The progress of one shard.
#[derive(Clone, Copy, Debug, Default)]
struct Shard {
    /// Its samples before this position are completed.
    done: u64,
    /// The number of its samples in memory.
    queued: u64,
}

/// A record that is being read.
#[derive(Clone, Copy, Debug)]
struct Reading {
    /// The position of the reader before it.
    from: u64,
    /// The position of the record's first sample.
    position: u64,
    /// The frontier before it.
    frontier: u64,
}

/// The samples of one record, by what happened to them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordRead {
    /// Samples that went into requests, by shard.
    pub(crate) queued: Vec<u64>,
    /// Samples in it that cannot be read.
    pub(crate) lost: u64,
    /// Samples that are dropped because they are too old.
    pub(crate) too_old: u64,
    /// Samples that are dropped by relabelling.
    pub(crate) relabelled: u64,
    /// Samples that were imported from a node that had delivered them already.
    pub(crate) delivered_elsewhere: u64,
}

/// Samples that will never be sent, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lost {
    /// They cannot be read.
    pub(crate) damaged: u64,
    /// They have been removed from the spool.
    pub(crate) removed: u64,
    /// They are too old.
    pub(crate) too_old: u64,
    /// Relabelling drops them.
    pub(crate) relabelled: u64,
    /// Another node had delivered them.
    pub(crate) delivered_elsewhere: u64,
}

impl Shard {
    fn at(done: u64) -> Self {
        Self { done, queued: 0 }
    }
}

impl Progress {
    /// Starts at a position, with nothing pending before it.
    pub(crate) fn at(position: u64) -> Self {
        Self::resume(Cursor {
            frontier: position,
            shards: vec![position],
            newest_ms: i64::MIN,
            ..Cursor::default()
        })
    }

    /// Continues from a cursor.
    pub(crate) fn resume(cursor: Cursor) -> Self {
        let read = cursor.shards.iter().copied().min();
        let read = read.unwrap_or(cursor.frontier).min(cursor.frontier);
        let shards = match cursor.shards.is_empty() {
            true => vec![read],
            false => cursor.shards,
        };
        Self {
            frontier: cursor.frontier,
            to_reread: cursor.to_reread,
            read,
            shards: shards.into_iter().map(Shard::at).collect(),
            newest_ms: cursor.newest_ms,
            sequence: cursor.sequence,
            ..Self::default()
        }
    }

    /// Returns the state to save, from which another process can continue.
    pub(crate) fn cursor(&mut self) -> Cursor {
        self.sequence += 1;
        Cursor {
            sequence: self.sequence,
            frontier: self.completed_frontier(),
            to_reread: self.to_reread + self.in_batches,
            newest_ms: self.newest_ms,
            shards: self.shard_positions(),
        }
    }

    /// Returns the number of samples that are neither delivered nor dropped, for a spool that ends
    /// at `end`.
    pub(crate) fn pending(&self, end: u64) -> u64 {
        self.to_reread + self.in_batches + end.saturating_sub(self.completed_frontier())
    }

    /// Returns the time of the oldest pending sample, as precise as its record, in milliseconds
    /// since the Unix epoch; `None` if there is none.
    pub(crate) fn oldest_pending_ms(&self, spool: &TenantSpool) -> Option<i64> {
        if self.pending(spool.extent().end) == 0 {
            return None;
        }
        spool.time_at(self.completed_position())
    }

    /// Returns the time of the latest delivered sample, but at least the start of the first segment with pending
    /// samples, in milliseconds since the Unix epoch; `None` if nothing is pending.
    pub(crate) fn delivered_until_ms(&self, spool: &TenantSpool) -> Option<i64> {
        if self.pending(spool.extent().end) == 0 {
            return None;
        }
        let segment = spool.segment_at(self.completed_position()).ok()?;
        Some(self.newest_ms.max(segment.oldest_ms))
    }

    /// Returns the frontier without a record that is still being read.
    fn completed_frontier(&self) -> u64 {
        self.reading
            .map_or(self.frontier, |reading| reading.frontier)
    }

    /// Returns the position before which everything is delivered or dropped.
    pub(crate) fn completed_position(&self) -> u64 {
        let shards = self.shards.iter().map(|shard| self.position_of(shard));
        shards.fold(self.distributed_position(), u64::min)
    }

    /// Returns whether no samples are in memory.
    pub(crate) fn has_no_batches(&self) -> bool {
        self.in_batches == 0 && self.reading.is_none()
    }

    /// Returns the position of the next sample to read.
    pub(crate) fn read_position(&self) -> u64 {
        self.read
    }

    /// Returns the time of the latest delivered sample, in milliseconds since the Unix epoch.
    pub(crate) fn newest_ms(&self) -> i64 {
        self.newest_ms
    }

    /// Returns for each shard the position before which its samples are delivered or dropped.
    pub(crate) fn shard_positions(&self) -> Vec<u64> {
        self.shards.iter().map(|it| self.position_of(it)).collect()
    }

    fn position_of(&self, shard: &Shard) -> u64 {
        match shard.queued {
            0 => shard.done.max(self.distributed_position()),
            _ => shard.done,
        }
    }

    /// Returns the position up to which samples have been distributed to shards.
    fn distributed_position(&self) -> u64 {
        self.reading.map_or(self.read, |reading| reading.from)
    }

    /// Changes the number of shards, unless something is in memory or has to be read again: samples
    /// would change their shard. Returns the current number.
    pub(crate) fn reshard(&mut self, wanted: usize) -> usize {
        let is_possible = self.in_batches == 0 && self.to_reread == 0 && self.read >= self.frontier;
        if is_possible && wanted != self.shards.len() {
            self.shards = vec![Shard::at(self.read); wanted.max(1)];
        }
        self.shards.len()
    }

    /// Starts reading the record from `position` to `end`, with a reader that was at `from`.
    /// Returns `false` if the reader has to continue at [`Progress::read_position`] instead.
    #[must_use]
    pub(crate) fn begin_record(&mut self, from: u64, position: u64, end: u64) -> bool {
        if self.read != from {
            return false;
        }
        self.reading = Some(Reading {
            from,
            position,
            frontier: self.frontier,
        });
        self.read = end;
        self.frontier = self.frontier.max(end);
        true
    }

    /// Records what was in the record. Returns the samples that are lost.
    pub(crate) fn end_record(&mut self, read: &RecordRead) -> Lost {
        let Some(reading) = self.reading.take().expected() else {
            return Lost::default();
        };
        let queued: u64 = read.queued.iter().sum();
        for (shard, queued) in self.shards.iter_mut().zip(&read.queued) {
            // A shard without samples in memory has completed everything before this record.
            if shard.queued == 0 {
                shard.done = shard.done.max(reading.from);
            }
            shard.queued += queued;
        }
        self.in_batches += queued;
        let mut lost = Lost::default();
        if reading.position < reading.frontier {
            // This record was read before, and its samples that are not completed were counted
            // then.
            self.to_reread = self.to_reread.saturating_sub(queued);
            self.too_old += read.too_old;
        } else {
            let known = reading.from.max(reading.frontier);
            lost.damaged = reading.position.saturating_sub(known) + read.lost;
            lost.too_old = read.too_old;
            lost.relabelled = read.relabelled;
            lost.delivered_elsewhere = read.delivered_elsewhere;
        }
        if self.read >= reading.frontier {
            // The samples that had to be read again and were not found are damaged.
            let to_reread = std::mem::take(&mut self.to_reread);
            let too_old = std::mem::take(&mut self.too_old).min(to_reread);
            lost.too_old += too_old;
            lost.damaged += to_reread - too_old;
        }
        let removed = std::mem::take(&mut self.removed);
        lost.removed = self.skip_to(removed);
        lost
    }

    /// Records that the samples of a request are delivered or dropped. `end` is the position after
    /// its last row.
    pub(crate) fn complete(&mut self, shard: usize, samples: u64, end: u64) {
        self.in_batches = self.in_batches.saturating_sub(samples);
        if let Some(shard) = self.shards.get_mut(shard).expected() {
            shard.queued = shard.queued.saturating_sub(samples);
            shard.done = shard.done.max(end);
        }
    }

    /// Records the time of a delivered sample.
    pub(crate) fn record_delivery(&mut self, newest_ms: i64) {
        self.newest_ms = self.newest_ms.max(newest_ms);
    }

    /// Discards the requests in memory. Their samples have to be read again.
    pub(crate) fn discard_batches(&mut self) {
        if let Some(reading) = self.reading.take() {
            // The reader stopped in the middle of a record, and made no request of it.
            self.read = reading.from;
            self.frontier = reading.frontier;
        }
        let done = self.shard_positions();
        self.read = done.iter().copied().fold(self.read, u64::min);
        self.shards = done.into_iter().map(Shard::at).collect();
        self.to_reread += std::mem::take(&mut self.in_batches);
    }

    /// Records that another node delivers the pending samples up to a position. Nothing may be in memory.
    pub(crate) fn complete_to(&mut self, end: u64) {
        if end >= self.frontier {
            self.to_reread = 0;
            self.frontier = end;
        }
        for shard in &mut self.shards {
            shard.done = shard.done.max(end);
        }
        self.read = self.read.max(end);
    }

    /// Skips the samples that have been removed from the spool, up to a position. Returns how many
    /// are lost by that. Samples in memory are not.
    pub(crate) fn skip_to(&mut self, position: u64) -> u64 {
        if self.reading.is_some() {
            // The count of samples to read again is known only at the end of the record.
            self.removed = self.removed.max(position);
            return 0;
        }
        if position <= self.read {
            return 0;
        }
        // Some samples that have to be read again may still be in the spool. Their number is unknown
        // and amounts to a few requests, so all of them are dropped.
        let mut lost = std::mem::take(&mut self.to_reread);
        lost += position.saturating_sub(self.frontier);
        self.frontier = self.frontier.max(position);
        self.read = self.frontier;
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a record. Returns how many samples are lost.
    fn read(progress: &mut Progress, end: u64, queued: &[u64], lost: u64) -> u64 {
        read_from(progress, progress.read_position(), end, queued, lost)
    }

    /// Reads a record that begins after the reader's position. Returns how many samples are lost.
    fn read_from(
        progress: &mut Progress,
        position: u64,
        end: u64,
        queued: &[u64],
        lost: u64,
    ) -> u64 {
        assert!(progress.begin_record(progress.read_position(), position, end));
        let read = RecordRead {
            queued: queued.to_vec(),
            lost,
            ..RecordRead::default()
        };
        progress.end_record(&read).damaged
    }

    #[test]
    fn samples_are_pending_until_their_request_is_complete() {
        let mut progress = Progress::at(100);
        progress.reshard(2);
        assert_eq!(progress.pending(150), 50);
        read(&mut progress, 130, &[20, 10], 0);
        assert_eq!(
            (progress.pending(150), progress.completed_position()),
            (50, 100)
        );
        progress.complete(0, 20, 125);
        assert_eq!(
            (progress.pending(150), progress.completed_position()),
            (30, 100)
        );
        progress.complete(1, 10, 130);
        assert_eq!(
            (progress.pending(150), progress.completed_position()),
            (20, 130)
        );
    }

    #[test]
    fn another_process_reads_again_only_what_was_not_complete() {
        let mut progress = Progress::at(0);
        progress.reshard(2);
        read(&mut progress, 30, &[20, 10], 0);
        progress.complete(0, 20, 28);
        let mut progress = Progress::resume(progress.cursor());
        assert_eq!((progress.pending(30), progress.read_position()), (10, 0));
        assert_eq!(progress.shard_positions(), [30, 0]);
        assert_eq!(read(&mut progress, 30, &[0, 10], 0), 0);
        assert_eq!(progress.pending(30), 10);
        progress.complete(1, 10, 30);
        assert_eq!(
            (progress.pending(30), progress.completed_position()),
            (0, 30)
        );
    }

    #[test]
    fn removed_samples_that_had_to_be_read_again_are_lost_once() {
        let mut progress = Progress::at(0);
        read(&mut progress, 30, &[30], 0);
        progress.complete(0, 10, 10);
        progress.discard_batches();
        assert_eq!((progress.read_position(), progress.pending(50)), (10, 40));
        assert_eq!(progress.skip_to(40), 30);
        assert_eq!((progress.read_position(), progress.pending(50)), (40, 10));
        assert_eq!(read(&mut progress, 50, &[4], 6), 6);
        assert_eq!(progress.pending(50), 4);
    }

    #[test]
    fn record_that_is_being_read_is_read_again_by_another_process() {
        let mut progress = Progress::at(0);
        assert!(progress.begin_record(0, 0, 30));
        assert!(!progress.begin_record(0, 0, 30));
        assert_eq!(progress.pending(30), 30);
        let mut another = Progress::resume(progress.cursor());
        assert_eq!((another.read_position(), another.pending(30)), (0, 30));
        assert_eq!(read(&mut another, 30, &[30], 0), 0);
        assert_eq!(another.pending(30), 30);
    }

    #[test]
    fn samples_in_memory_are_not_lost_with_their_segment() {
        let mut progress = Progress::at(0);
        read(&mut progress, 30, &[30], 0);
        assert_eq!(progress.skip_to(20), 0);
        assert_eq!(progress.skip_to(50), 20);
        assert_eq!(progress.pending(60), 40);
    }

    /// The record that has to be read again is damaged, so the reader skips it. That shows at the
    /// next record, which is new.
    #[test]
    fn damaged_samples_that_had_to_be_read_again_are_lost() {
        let mut progress = Progress::at(0);
        read(&mut progress, 30, &[30], 0);
        progress.discard_batches();
        assert_eq!(progress.pending(45), 45);
        assert_eq!(read_from(&mut progress, 35, 45, &[10], 0), 30 + 5);
        assert_eq!(progress.pending(45), 10);
    }

    #[test]
    fn samples_that_are_removed_while_they_are_read_are_lost_once() {
        let mut progress = Progress::at(0);
        read(&mut progress, 30, &[30], 0);
        read(&mut progress, 60, &[30], 0);
        progress.discard_batches();
        assert!(progress.begin_record(0, 0, 30));
        assert_eq!(progress.skip_to(70), 0);
        let record = RecordRead {
            queued: vec![30],
            ..RecordRead::default()
        };
        let lost = progress.end_record(&record);
        assert_eq!((lost.removed, lost.damaged), (30 + 10, 0));
        assert_eq!(
            (progress.pending(80), progress.read_position()),
            (30 + 10, 70)
        );
    }

    #[test]
    fn record_whose_reader_stopped_is_read_again() {
        let mut progress = Progress::at(0);
        assert!(progress.begin_record(0, 0, 30));
        progress.discard_batches();
        assert_eq!((progress.read_position(), progress.pending(30)), (0, 30));
    }
}
