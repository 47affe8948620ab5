//! The records of one tenant and stream that its home has not confirmed, joined into batches.

use std::collections::VecDeque;

use super::Record;
use super::timekeeper::MAX_SKEW_MS;
use crate::messages::{Batch, Place, Position, RecordEnd};

/// The step to which timestamps are rounded, in milliseconds. Small records then share one pass of the processors,
/// and a span still has the same fate whenever it is read.
const TIMESTAMP_STEP_MS: i64 = 250;

/// The size beyond which a batch gets no further records.
const BATCH_BYTES: usize = 128 << 10;

/// The size from which a push gets no further batches.
const PUSH_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Queue {
    batches: VecDeque<Batch>,
    /// The requests of the last batch, for as long as that can grow.
    open: Vec<u8>,
    bytes: usize,
}

impl Queue {
    /// Returns its size in memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn start(&self) -> Option<Place> {
        self.batches.front().map(Batch::start)
    }

    /// Adds a record. Returns whether it shows that the records before it have a fast clock.
    pub(super) fn add(
        &mut self,
        record: &Record,
        mut time_ms: i64,
        request: &[u8],
        spans: u64,
    ) -> bool {
        let timestamp_ms = record.timestamp_ms / TIMESTAMP_STEP_MS * TIMESTAMP_STEP_MS;
        let fits = !self.open.is_empty()
            && self.open.len() + request.len() <= BATCH_BYTES
            && self
                .batches
                .back()
                .is_some_and(|last| last.timestamp_ms == timestamp_ms);
        let mut has_corrected = false;
        if !fits {
            self.seal();
            if record.timestamp_ms.abs_diff(time_ms) < MAX_SKEW_MS.unsigned_abs() {
                // A tenant's records count in order, so all later ones would wait for a fast one.
                let earlier = self.batches.iter_mut().rev();
                for batch in earlier.take_while(|batch| batch.time_ms > time_ms + MAX_SKEW_MS) {
                    (batch.time_ms, has_corrected) = (time_ms, true);
                }
            } else if let Some(last) = self.batches.back() {
                // This record has a wrong clock itself. It proves nothing, and must not end the next correction.
                time_ms = time_ms.max(last.time_ms);
            }
            self.batches.push_back(Batch {
                timestamp_ms,
                time_ms,
                ..Batch::default()
            });
            self.bytes += size_of::<Batch>();
        }
        self.open.extend_from_slice(request);
        self.bytes += request.len() + size_of::<RecordEnd>();
        if let Some(Batch { records, .. }) = self.batches.back_mut() {
            let spans = records.last().map_or(0, |last| last.spans) + spans as u32;
            records.push(RecordEnd {
                position: record.position,
                bytes: self.open.len() as u32,
                spans,
            });
        }
        has_corrected
    }

    /// Returns the first batches up to a time. They stay in the queue.
    pub(super) fn first_until(&mut self, until_ms: i64) -> Vec<Batch> {
        self.seal();
        let mut bytes = 0;
        let fits = |batch: &&Batch| {
            // Checked before the addition, so that a batch above the limit is sent, too.
            let has_room = bytes < PUSH_BYTES;
            bytes += batch.requests.len();
            has_room && batch.time_ms <= until_ms
        };
        self.batches.iter().take_while(fits).cloned().collect()
    }

    pub(super) fn remove_before(&mut self, position: Position) -> Vec<Batch> {
        self.seal();
        let mut removed = Vec::new();
        while let Some(batch) = self
            .batches
            .pop_front_if(|batch| batch.end().position <= position)
        {
            self.bytes -= size_of::<Batch>() + batch.requests.len() + size_of_val(&*batch.records);
            removed.push(batch);
        }
        removed
    }

    fn seal(&mut self) {
        if let Some(last) = self.batches.back_mut().filter(|_| !self.open.is_empty()) {
            last.requests = std::mem::take(&mut self.open).into();
        }
    }
}
