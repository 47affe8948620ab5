//! The source of a hand-over: writes the undelivered samples of a spool as the records of chunks.

use std::io;
use std::sync::Arc;

use encoding::{put_bytes, put_varint};

use super::chunk::{MAGIC, Origin, VERSION};
use crate::sender::progress::Progress;
use crate::spool::TenantSpool;
use crate::spool::definitions::DefinedLabelSet;
use crate::spool::row_encoding::Values;
use crate::spool::sample_records::{RecordHead, SamplesWriter};
use crate::spool::tailer::{Next, NextRecord, Tailer};

/// The size in bytes at which a chunk is closed. With the row that exceeds it, a chunk is smaller
/// than a mebibyte, unless that row is very long.
const FULL_BYTES: usize = 960 << 10;

/// Encodes a chunk.
pub(crate) fn encode(origin: &Origin, records: &[u8]) -> bytes::Bytes {
    let mut rest = Vec::with_capacity(records.len() + 256);
    put_bytes(&mut rest, origin.tenant.as_str().as_bytes());
    put_bytes(&mut rest, origin.source.as_bytes());
    for number in [origin.generation, origin.first, origin.end] {
        rest.extend_from_slice(&number.to_le_bytes());
    }
    put_varint(&mut rest, records.len() as u64);
    rest.extend_from_slice(records);
    let mut chunk = Vec::with_capacity(rest.len() + 16);
    chunk.extend_from_slice(&MAGIC);
    chunk.extend_from_slice(&VERSION.to_le_bytes());
    chunk.extend_from_slice(&crc32fast::hash(&rest).to_le_bytes());
    chunk.extend_from_slice(&rest);
    chunk.into()
}

/// The undelivered samples of one destination. Nothing of it is in flight.
#[derive(Clone, Debug)]
pub(crate) struct Undelivered {
    /// The key of the destination.
    pub(crate) key: u64,
    /// For each shard, the position before which its samples are delivered or dropped.
    shard_positions: Vec<u64>,
    /// The position before which everything is delivered or dropped.
    pub(crate) completed_position: u64,
}

impl Undelivered {
    /// Returns the undelivered samples of a destination by its progress.
    pub(crate) fn of(key: u64, progress: &Progress) -> Self {
        Self {
            key,
            shard_positions: progress.shard_positions(),
            completed_position: progress.completed_position(),
        }
    }

    /// Returns whether the destination needs the row at a position, whose label set has this hash.
    fn needs(&self, position: u64, hash: u32) -> bool {
        let shard = hash as usize % self.shard_positions.len().max(1);
        let completed = self.shard_positions.get(shard).copied();
        position >= completed.unwrap_or(self.completed_position)
    }
}

/// Reads the undelivered samples of a tenant.
#[derive(Debug)]
pub(crate) struct Exporter {
    tailer: Tailer,
    undelivered: Vec<Undelivered>,
    /// The record that is being read.
    record: Option<NextRecord>,
    /// Rows before this position are in earlier chunks.
    position: u64,
    values: Values,
}

/// The undelivered samples in one part of the spool.
#[derive(Debug)]
pub(crate) struct ExportedPart {
    /// The position of the first sample.
    pub(crate) first: u64,
    /// The position after the part.
    pub(crate) end: u64,
    /// The number of samples.
    pub(crate) samples: u64,
    /// Records as in a segment, with the positions of this node.
    pub(crate) records: Vec<u8>,
}

impl Exporter {
    /// Makes an exporter that starts at the first undelivered sample.
    pub(crate) fn new(spool: Arc<TenantSpool>, undelivered: Vec<Undelivered>) -> Self {
        let lows = undelivered
            .iter()
            .map(|destination| destination.completed_position);
        let position = lows.min().unwrap_or(u64::MAX);
        Self {
            tailer: Tailer::new(spool, position, None, false),
            undelivered,
            record: None,
            position,
            values: Values::default(),
        }
    }

    /// Returns the next part; `None` at the end. A part has no samples if no destination needs
    /// them or they cannot be read.
    ///
    /// # Errors
    ///
    /// A failure to read the spool.
    pub(crate) fn next(&mut self) -> io::Result<Option<ExportedPart>> {
        let begin = self.position;
        let mut part = Part::default();
        while part.bytes() < FULL_BYTES {
            let record = match self.record.take() {
                Some(record) => record,
                None => match self.tailer.next()? {
                    Next::Record(record) => record,
                    Next::End(end) => {
                        // Samples that are missing at the end are skipped, too.
                        self.position = self.position.max(end);
                        break;
                    }
                },
            };
            let read_to = self.read(record, &mut part);
            self.position = read_to;
            if read_to < record.end {
                self.record = Some(record);
            }
        }
        if self.position == begin {
            return Ok(None);
        }
        Ok(Some(part.finish(begin, self.position)))
    }

    /// Reads the rest of a record, or as much as fits into the part. Returns the position after
    /// that.
    fn read(&mut self, record: NextRecord, part: &mut Part) -> u64 {
        let Some(mut rows) = self.tailer.rows() else {
            return record.end;
        };
        let head = rows.head;
        let mut position = record.position;
        while let Some(row) = rows.row() {
            let begin = position;
            let label_set = row.label_set;
            // The previous chunk may have ended within this record, which is read from its start
            // again.
            let is_new = begin >= self.position;
            let is_wanted = is_new && part.needs(&self.undelivered, begin, label_set, head);
            if is_wanted {
                part.begin_row(begin, head);
            }
            let samples = if is_wanted {
                rows.read(row, &mut self.values, &mut part.writer)
            } else {
                rows.skip(row, &mut self.values)
            };
            // Rows have no length prefix, so the rows after a malformed one cannot be located.
            let Some(samples) = samples else {
                break;
            };
            position += samples;
            if is_wanted {
                part.end_row(samples);
                if part.bytes() >= FULL_BYTES && position < record.end {
                    part.end_record();
                    return position;
                }
            }
        }
        part.end_record();
        record.end
    }
}

/// The part that is being written.
#[derive(Debug, Default)]
struct Part {
    writer: SamplesWriter,
    records: Vec<u8>,
    samples: u64,
    /// The position of the record that is being filled, and that after it.
    record: u64,
    record_end: u64,
    /// The keys of destinations that have the next row already.
    next_delivered_to: Vec<u64>,
}

impl Part {
    /// Returns the size so far in bytes.
    fn bytes(&self) -> usize {
        self.records.len() + self.writer.record.len() + self.writer.dictionary.new_bytes()
    }

    /// Returns whether any destination needs a row, and remembers which have it already.
    fn needs(
        &mut self,
        undelivered: &[Undelivered],
        position: u64,
        label_set: DefinedLabelSet<'_>,
        head: RecordHead<'_>,
    ) -> bool {
        let mut is_wanted = false;
        self.next_delivered_to.clear();
        self.next_delivered_to.extend(head.delivered_to());
        for destination in undelivered {
            let key = destination.key;
            if head.is_delivered_to(key) {
            } else if destination.needs(position, label_set.hash) {
                is_wanted = true;
            } else {
                self.next_delivered_to.push(key);
            }
        }
        is_wanted
    }

    fn begin_row(&mut self, position: u64, head: RecordHead<'_>) {
        // A record has consecutive positions, and one list of the destinations that have its rows.
        if position != self.record_end || self.writer.delivered_to != self.next_delivered_to {
            self.end_record();
        }
        if self.record == self.record_end {
            self.record = position;
            self.record_end = position;
            self.writer.delivered_to.clone_from(&self.next_delivered_to);
            self.writer.pushed_ms = head.pushed_ms;
            self.writer.trace_id_label = head.trace_id_label.to_owned();
        }
    }

    fn end_row(&mut self, samples: u64) {
        self.samples += samples;
        self.record_end += samples;
        if self.writer.end_row() {
            self.end_record();
        }
    }

    fn end_record(&mut self) {
        let position = std::mem::replace(&mut self.record, self.record_end);
        let Some(samples) = self.writer.take() else {
            return;
        };
        let definitions = self.writer.dictionary.take_new(samples.newest_ms);
        for mut record in definitions.into_iter().chain([samples]) {
            record.seal(position);
            self.records.extend_from_slice(&record.bytes);
        }
    }

    fn finish(mut self, first: u64, end: u64) -> ExportedPart {
        self.end_record();
        ExportedPart {
            first,
            end,
            samples: self.samples,
            records: self.records,
        }
    }
}
