//! Reads the samples of a queue from the spool and encodes them as batches.
//!
//! It runs on a blocking thread, and holds one record of the spool and one unfinished batch for
//! each shard.

use std::io;
use std::sync::Arc;

use telemetry::Expected as _;

use super::destination::Destination;
use super::progress::RecordRead;
use super::queue::Queue;
use crate::encode::relabel_watch::{RuleEffects, WatchedRules};
use crate::encode::{Remainder, Request, RowEncoder};
use crate::protocol::{EncoderSettings, Protocol};
use crate::spool::row_encoding::Values;
use crate::spool::tailer::{Next, NextRecord, Place, Tailer};

/// The number of read errors in a row after which a place on disk counts as damaged.
const MAX_READ_ERRORS: u32 = 3;

/// Consecutive rows of one shard, which are completed together.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) request: Request,
    pub(super) remainder: Remainder,
    pub(super) shard: usize,
    /// The position after its last row.
    pub(super) end: u64,
    /// When the earliest span of its rows was received, in milliseconds since the Unix epoch; 0 if
    /// that is not known.
    pub(super) pushed_ms: i64,
}

/// Reads samples and fills batches with them.
pub(crate) struct BatchReader {
    queue: Arc<Queue>,
    destination: Arc<Destination>,
    rules: Arc<WatchedRules>,
    tailer: Tailer,
    shards: Vec<OpenBatch>,
    values: Values,
    /// The number of samples from which a batch takes no further row.
    closing_samples: u64,
    batches: Vec<Batch>,
}

/// The reader's state between two runs.
#[derive(Debug, Default)]
pub(super) struct Bookmarks {
    /// Positions with their places in the files, so that a reader finds them at once: one that is
    /// not after the completed position, and the last one that was read.
    completed: Option<(u64, Place)>,
    end: Option<(u64, Place)>,
    /// The number of read errors in a row at `error_position`. Samples before it may be read again
    /// in between.
    read_errors: u32,
    error_position: u64,
    /// The destination's relabelling with its effects so far; `None` without rules.
    rules: Option<Arc<WatchedRules>>,
}

/// The unfinished batch of one shard.
struct OpenBatch {
    shard: usize,
    encoder: Box<dyn RowEncoder>,
    /// The shard's rows before this position are already delivered or dropped.
    completed: u64,
    /// As in [`Batch`].
    end: u64,
    pushed_ms: i64,
}

impl Batch {
    /// Returns the number of samples that were read for it.
    pub(super) fn samples(&self) -> u64 {
        self.request.samples + self.remainder.implied + self.remainder.without_baseline
    }
}

impl BatchReader {
    /// Makes a reader that starts at the queue's position. Its requests have at most `max_samples`.
    pub(crate) fn new(
        queue: &Arc<Queue>,
        destination: &Arc<Destination>,
        protocol: Protocol,
        max_samples: u64,
    ) -> Self {
        let rules = queue.bookmarks.lock().rules_of(destination);
        let encoder = || {
            protocol.codec().encoder(EncoderSettings {
                max_samples,
                relabeller: Arc::clone(&rules),
                otlp_names: &destination.otlp_names,
                temporality: destination.config.temporality,
                sends_metadata: destination.config.metadata_config.send,
                converter: &|| queue.converter(),
            })
        };
        let position = queue.progress().read_position();
        let completed = queue.progress().shard_positions();
        let shards = (0..).zip(completed).map(|(shard, completed)| OpenBatch {
            shard,
            encoder: encoder(),
            completed,
            end: 0,
            pushed_ms: 0,
        });
        Self {
            shards: shards.collect(),
            queue: Arc::clone(queue),
            destination: Arc::clone(destination),
            tailer: queue.bookmarks.lock().tailer(queue, position),
            rules,
            values: Values::default(),
            closing_samples: u64::MAX,
            batches: Vec::new(),
        }
    }

    /// Closes each batch after the row with which it reaches this number of samples. The cursor cannot
    /// point into a row, so a divided row would be sent twice after a failure.
    pub(super) fn closing_at(mut self, samples: u64) -> Self {
        self.closing_samples = samples;
        self
    }

    /// Reads until `wanted` batches are full. Returns whether the end of the spool was reached;
    /// then the unfinished batches are closed, too.
    ///
    /// # Errors
    ///
    /// A failure to read the spool; the call can be repeated.
    pub(crate) fn read(&mut self, wanted: usize) -> io::Result<bool> {
        while self.batches.len() < wanted {
            let from = self.tailer.position();
            let next = self.tailer.next();
            match next.inspect_err(|_| self.queue.bookmarks.lock().record_error(from))? {
                Next::Record(next) => self.read_record(from, next),
                Next::End(end) if from < end => self.skip_missing(from, end),
                Next::End(_) => {
                    self.close_batches();
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Closes the batches that are not full, and remembers the place for the next run.
    pub(super) fn close_batches(&mut self) {
        let position = self.tailer.position();
        self.queue.bookmarks.lock().end = self.tailer.place().map(|place| (position, place));
        for open in &mut self.shards {
            let last = open.encoder.close();
            self.batches
                .extend(last.map(|last| open.batch(last, open.end)));
        }
    }

    /// Returns the batches that were closed since the last call.
    pub(crate) fn take_batches(&mut self) -> Vec<Batch> {
        std::mem::take(&mut self.batches)
    }

    /// Counts the last samples, up to `end`, as missing. After a loss of power the cursor may be
    /// ahead of the segments.
    fn skip_missing(&mut self, from: u64, end: u64) {
        // Samples that a limit of the spool removed must not be counted as damaged.
        self.queue.skip_removed();
        if self.queue.progress().begin_record(from, end, end) {
            self.queue.end_record(&RecordRead::default());
        }
        self.tailer.seek(self.queue.progress().read_position());
    }

    /// Reads the record that the tailer has found after the position `from`.
    fn read_record(&mut self, from: u64, next: NextRecord) {
        let queue = &self.queue;
        if next.missing > 0 {
            // Samples that a limit of the spool removed must not be counted as damaged.
            queue.skip_removed();
        } else {
            let is_completed = from <= queue.progress().completed_position();
            let mut bookmarks = queue.bookmarks.lock();
            bookmarks.record_success(from);
            if is_completed {
                bookmarks.completed = self.tailer.record_place().map(|place| (from, place));
            }
        }
        if queue.progress().begin_record(from, next.position, next.end) {
            let read = self.encode_rows(next);
            self.queue.end_record(&read);
        } else {
            // The record has just been removed from the spool.
            self.tailer.seek(queue.progress().read_position());
        }
    }

    /// Adds each row of the current record to the batch of its shard.
    fn encode_rows(&mut self, next: NextRecord) -> RecordRead {
        let mut read = RecordRead {
            queued: vec![0; self.shards.len()],
            lost: next.end - next.position,
            ..RecordRead::default()
        };
        let Some(mut rows) = self.tailer.rows() else {
            return read;
        };
        self.rules
            .begin_record(next.position..next.end, next.newest_ms);
        let is_too_old = self.destination.is_too_old(next.newest_ms);
        let is_delivered = rows.head.is_delivered_to(self.queue.key);
        for open in &mut self.shards {
            open.encoder.set_trace_id_label(rows.head.trace_id_label);
        }
        let mut position = next.position;
        while let Some(row) = rows.row() {
            let shard = row.label_set.hash as usize % self.shards.len().max(1);
            let of_shard = self.shards.get_mut(shard).zip(read.queued.get_mut(shard));
            let Some((open, all_queued)) = of_shard.expected() else {
                break;
            };
            let is_new = position >= open.completed;
            if !is_new || is_too_old || is_delivered {
                // Rows have no length prefix, so the rows after a malformed one cannot be located.
                let Some(samples) = rows.skip(row, &mut self.values) else {
                    break;
                };
                if is_new && is_delivered {
                    read.delivered_elsewhere += samples;
                } else if is_new {
                    read.too_old += samples;
                }
                position += samples;
                continue;
            }
            let full = match open.encoder.samples_to_send() >= self.closing_samples {
                true => open.encoder.close(),
                false => open.encoder.make_room_for_row(row.series()),
            };
            self.batches
                .extend(full.map(|full| open.batch(full, position)));
            let before = open.encoder.samples();
            let samples = open.encoder.add_row(&mut rows, row, &mut self.values);
            let queued = open.encoder.samples().saturating_sub(before);
            *all_queued += queued;
            for full in open.encoder.take_full() {
                self.batches.push(open.batch(full, position));
            }
            let Some(samples) = samples else {
                break;
            };
            read.relabelled += samples.saturating_sub(queued);
            position += samples;
            open.end = position;
            if open.pushed_ms == 0 {
                open.pushed_ms = rows.head.pushed_ms;
            }
        }
        read.lost = next.end.saturating_sub(position);
        read
    }
}

impl Queue {
    /// Returns what the present rules of its destination did to the latest collections.
    pub(crate) fn rule_effects(&self) -> RuleEffects {
        let (destination, _) = self.destination();
        let rules = self.bookmarks.lock().rules.clone();
        let rules = rules.filter(|it| it.watches(&destination.relabeller));
        rules.map(|it| it.effects()).unwrap_or_default()
    }
}

impl Bookmarks {
    /// Returns the rules of a destination. The effects of other rules are forgotten.
    fn rules_of(&mut self, destination: &Destination) -> Arc<WatchedRules> {
        let wanted = &destination.relabeller;
        let known = self.rules.take().filter(|it| it.watches(wanted));
        let rules = known.unwrap_or_else(|| Arc::new(WatchedRules::new(wanted)));
        self.rules = (!rules.is_empty()).then(|| Arc::clone(&rules));
        rules
    }

    /// Returns a reader of a queue's spool that starts at a position.
    fn tailer(&self, queue: &Queue, position: u64) -> Tailer {
        let places = [self.completed, self.end].into_iter().flatten();
        let before = places.filter(|(at, _)| *at <= position);
        let place = before.max_by_key(|(at, _)| *at).map(|(_, place)| place);
        let spool = Arc::clone(&queue.spool);
        Tailer::new(spool, position, place, self.skips_read_errors())
    }

    fn skips_read_errors(&self) -> bool {
        self.read_errors >= MAX_READ_ERRORS
    }

    /// Records that the disk has read the samples after a position.
    fn record_success(&mut self, position: u64) {
        if position > self.error_position {
            self.read_errors = 0;
        }
    }

    /// Records that the disk failed to read the samples after a position.
    fn record_error(&mut self, position: u64) {
        if std::mem::replace(&mut self.error_position, position) != position {
            self.read_errors = 0;
        }
        self.read_errors += 1;
    }
}

impl OpenBatch {
    fn batch(&mut self, (request, remainder): (Request, Remainder), end: u64) -> Batch {
        Batch {
            request,
            remainder,
            shard: self.shard,
            end,
            pushed_ms: std::mem::take(&mut self.pushed_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples before it are read again each time.
    #[test]
    fn place_that_the_disk_fails_to_read_repeatedly_is_skipped() {
        let mut bookmarks = Bookmarks::default();
        for _ in 0..3 {
            assert!(!bookmarks.skips_read_errors());
            bookmarks.record_success(0);
            bookmarks.record_error(7);
        }
        bookmarks.record_success(7);
        assert!(bookmarks.skips_read_errors());
        bookmarks.record_success(8);
        assert!(!bookmarks.skips_read_errors());
    }
}
