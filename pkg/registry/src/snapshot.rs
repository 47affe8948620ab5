//! Saves a registry and restores it, so that counters continue after a restart. See
//! docs/restarts.md.
//!
//! Slots are written and read one at a time, so this does not need twice the registry's memory. The
//! snapshot does not contain the estimates of rejected label sets, nor hashes, because they are
//! keyed with secrets of the process.

mod schema_encoding;
mod slot_encoding;

use std::io::{self, BufRead, Write};
use std::ops::Range;
use std::sync::Arc;

use model::TenantId;

use self::schema_encoding::{put_schema, read_schema};
use self::slot_encoding::{Times, put_slot, read_slot};
use crate::binary_format::{
    BlockReader, BlockWriter, Cursor, RestoreError, put_bytes, put_signed, put_varint,
};
use crate::series_limiter::Limits;
use crate::series_table::{SlotState, Table};
use crate::tenant_registry::{Registry, State};

/// The number of slots that are written before waiting pushes or scrapes can take the lock.
const STEP_SLOTS: u32 = 64;

/// A record with the schema of the slots that follow.
const TABLE: u8 = 1;
/// A record with one label set and its values.
const SLOT: u8 = 2;
/// The last record. It has the number of slots, to detect missing ones.
const END: u8 = 3;

/// Identifies a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The tenant.
    pub tenant: TenantId,
    /// The time of the snapshot, in milliseconds since the Unix epoch.
    pub saved_ms: i64,
    /// The timestamp of the tenant's last sample, in milliseconds since the Unix epoch.
    pub last_sample_ms: i64,
    /// A hash of the labels that the series could have. The caller compares it after a restart.
    pub labelling: u64,
}

/// The size of a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotStats {
    /// The number of label sets.
    pub entities: u64,
    /// The number of series, as limits count them.
    pub series: u64,
    /// The number of bytes written. 0 after restoring.
    pub bytes: u64,
}

/// A snapshot whose header has been read.
#[derive(Debug)]
pub struct Snapshot<R> {
    reader: BlockReader<R>,
    header: SnapshotHeader,
    /// The records of the current block, without the header.
    records: Vec<u8>,
}

impl<R: BufRead> Snapshot<R> {
    /// Reads the header.
    ///
    /// # Errors
    ///
    /// [`RestoreError`].
    pub fn open(input: R) -> Result<Self, RestoreError> {
        let mut reader = BlockReader::new(input)?;
        let mut records = Vec::new();
        reader.next_block(&mut records)?;
        let mut cursor = Cursor::new(&records);
        let tenant = TenantId::parse(cursor.text()?)
            .map_err(|_| RestoreError::damaged("its tenant id is invalid"))?;
        let header = SnapshotHeader {
            tenant,
            saved_ms: cursor.signed()?,
            last_sample_ms: cursor.signed()?,
            labelling: cursor.varint()?,
        };
        Ok(Self {
            reader,
            header,
            records,
        })
    }

    /// Returns the header.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }
}

impl Registry {
    /// Writes all series with their values, and the exemplars that some consumer has not received
    /// yet.
    ///
    /// A push that is applied at the same time may or may not be included.
    ///
    /// # Errors
    ///
    /// I/O errors of `out`. Then the output is not a valid snapshot.
    pub fn save(&self, header: &SnapshotHeader, out: impl Write) -> io::Result<SnapshotStats> {
        self.merge_lanes(header.saved_ms);
        self.write_snapshot(header, out, |_, _, _| {})
    }

    /// Writes a snapshot of the merged values. `written` gets each range of slots of a table right after it was
    /// written, under the same lock.
    pub(crate) fn write_snapshot(
        &self,
        header: &SnapshotHeader,
        out: impl Write,
        mut written: impl FnMut(&mut State, usize, Range<u32>),
    ) -> io::Result<SnapshotStats> {
        let mut writer = BlockWriter::new(out)?;
        put_bytes(&mut writer.records, header.tenant.as_str().as_bytes());
        put_signed(&mut writer.records, header.saved_ms);
        put_signed(&mut writer.records, header.last_sample_ms);
        put_varint(&mut writer.records, header.labelling);
        writer.write()?;
        let times = Times {
            saved_ms: header.saved_ms,
            pause_ms: 0,
        };
        let mut stats = SnapshotStats::default();
        let tables = self.state.lock().tables.len();
        for index in 0..tables {
            let mut is_begun = false;
            let slots = self.state.lock().tables.get(index).map_or(0, Table::len);
            for first in (0..slots).step_by(STEP_SLOTS as usize) {
                let step = first..slots.min(first + STEP_SLOTS);
                let mut state = self.state.lock();
                // A push that was in progress when the table was replaced may have added to it. Its
                // successor is written later.
                for number in step.clone() {
                    state.move_slot(index, number, header.saved_ms);
                }
                if let Some(table) = state.tables.get(index) {
                    put_slots(
                        &mut writer.records,
                        table,
                        step.clone(),
                        times,
                        &mut is_begun,
                        &mut stats,
                    );
                }
                written(&mut state, index, step);
                drop(state);
                writer.write_if_full()?;
            }
        }
        writer.records.push(END);
        put_varint(&mut writer.records, stats.entities);
        stats.bytes = writer.finish()?;
        Ok(stats)
    }

    /// Creates a registry with the series of a snapshot, whatever the limits are now.
    ///
    /// Its tables are retired. [`resume_table`](Self::resume_table) continues them, and the others
    /// end at the first collection. `pause_ms` is the part of the time since the snapshot that does
    /// not count as idle.
    ///
    /// # Errors
    ///
    /// [`RestoreError`]. Then nothing has been restored.
    pub fn restore(
        limits: Limits,
        max_lanes: usize,
        snapshot: Snapshot<impl BufRead>,
        pause_ms: i64,
    ) -> Result<(Self, SnapshotStats), RestoreError> {
        let Snapshot {
            mut reader,
            header,
            mut records,
        } = snapshot;
        let times = Times {
            saved_ms: header.saved_ms,
            pause_ms,
        };
        let registry = Self::new(limits, max_lanes);
        let mut stats = SnapshotStats::default();
        let mut is_whole = false;
        while reader.next_block(&mut records)? {
            if is_whole {
                return Err(RestoreError::damaged(
                    "there is unexpected data after the end",
                ));
            }
            let mut state = registry.state.lock();
            is_whole = state.read_records(&records, times, &mut stats)?;
        }
        if !is_whole {
            return Err(RestoreError::damaged("it is truncated"));
        }
        Ok((registry, stats))
    }
}

/// Appends the slots of a range that have values.
fn put_slots(
    records: &mut Vec<u8>,
    table: &Table,
    slots: Range<u32>,
    times: Times,
    is_begun: &mut bool,
    stats: &mut SnapshotStats,
) {
    // The counts of a replaced table have moved to its successor.
    if table.successor.is_some() {
        return;
    }
    for number in slots {
        let Some(slot) = table.slot(number) else {
            continue;
        };
        if slot.state != SlotState::Active {
            continue;
        }
        if !*is_begun {
            records.push(TABLE);
            put_schema(records, &table.schema);
            *is_begun = true;
        }
        records.push(SLOT);
        put_slot(records, table, number, slot, times);
        stats.entities += 1;
        stats.series += table.schema.series();
    }
}

impl State {
    /// Reads the records of a block. Returns whether the last record was among them.
    fn read_records(
        &mut self,
        records: &[u8],
        times: Times,
        stats: &mut SnapshotStats,
    ) -> Result<bool, RestoreError> {
        let mut cursor = Cursor::new(records);
        while !cursor.is_empty() {
            match cursor.byte()? {
                TABLE => {
                    let mut table = Table::new(Arc::new(read_schema(&mut cursor)?));
                    table.retired = true;
                    self.tables.push(table);
                }
                SLOT => {
                    let table = self.tables.last_mut();
                    let table = table.ok_or(RestoreError::damaged("a slot has no table"))?;
                    read_slot(&mut cursor, table, &mut self.admission, times)?;
                    stats.entities += 1;
                    stats.series += table.schema.series();
                }
                END if cursor.varint()? == stats.entities && cursor.is_empty() => return Ok(true),
                _ => return Err(RestoreError::damaged("a record is unknown")),
            }
        }
        Ok(false)
    }
}
