//! Saves a registry and restores it, so that counters continue after a restart. See
//! docs/concepts/guarantees.md.
//!
//! Slots are written and read one at a time, so this does not need twice the registry's memory. The
//! snapshot does not contain the estimates of rejected label sets, nor hashes, because they are
//! keyed with secrets of the process.

mod schema_encoding;
mod slot_encoding;

use std::io::{self, BufRead, Write};
use std::ops::Range;

use encoding::{Fields, put_bytes, put_signed, put_varint};
use model::TenantId;
use parking_lot::{Mutex, RwLockWriteGuard};

use self::schema_encoding::{put_schema, read_schema};
use self::slot_encoding::{Times, put_slot, read_slot};
use crate::binary_format::{BlockReader, BlockWriter, RestoreError};
use crate::schema::Schema;
use crate::slots::Slot;
use crate::tables::Tables;
use crate::walk::Walk;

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
}

/// The series of a registry, with the counts that they had at [`Registry::freeze`](crate::Registry::freeze).
#[derive(Debug)]
pub struct FrozenSeries<'a> {
    pub(crate) tables: &'a Mutex<Tables>,
    pub(crate) _merges: RwLockWriteGuard<'a, ()>,
}

impl FrozenSeries<'_> {
    /// Writes a snapshot.
    ///
    /// # Errors
    ///
    /// I/O errors of `out`. Then the output is not a valid snapshot.
    pub fn save(self, header: &SnapshotHeader, out: impl Write) -> io::Result<SnapshotStats> {
        write(self.tables, header, out, |_, _, _| {})
    }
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
        let mut fields = Fields::new(&records);
        let tenant = TenantId::parse(fields.text()?)
            .map_err(|_| RestoreError::damaged("its tenant id is invalid"))?;
        let header = SnapshotHeader {
            tenant,
            saved_ms: fields.signed()?,
            last_sample_ms: fields.signed()?,
            labelling: fields.varint()?,
        };
        Ok(Self { reader, header })
    }

    /// Returns the header.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns the number of series. It keeps only one block of them in memory.
    ///
    /// # Errors
    ///
    /// [`RestoreError`].
    pub fn count_series(mut self) -> Result<u64, RestoreError> {
        let times = Times {
            saved_ms: self.header.saved_ms,
            pause_ms: 0,
        };
        let (mut records, mut stats) = (Vec::new(), SnapshotStats::default());
        let mut tables = Tables::default();
        while self.reader.next_block(&mut records)? {
            // The slots of the last table continue in this block.
            if let Some(last) = std::mem::take(&mut tables).list.last() {
                let id = tables.add(Schema::clone(&last.schema));
                tables.retire(id.index);
            }
            read_records(&records, &mut tables, times, &mut stats)?;
        }
        Ok(stats.series)
    }

    /// Adds the tables of the snapshot as retired tables. `pause_ms` is the time that does not count as idle.
    pub(crate) fn read_into(
        mut self,
        tables: &mut Tables,
        pause_ms: i64,
    ) -> Result<SnapshotStats, RestoreError> {
        let times = Times {
            saved_ms: self.header.saved_ms,
            pause_ms,
        };
        let mut records = Vec::new();
        let mut stats = SnapshotStats::default();
        while self.reader.next_block(&mut records)? {
            if read_records(&records, tables, times, &mut stats)? {
                return match self.reader.next_block(&mut records)? {
                    true => Err(RestoreError::damaged(
                        "there is unexpected data after the end",
                    )),
                    false => Ok(stats),
                };
            }
        }
        Err(RestoreError::damaged("it is truncated"))
    }
}

/// Reads the records of a block. Returns whether the last record was among them.
fn read_records(
    records: &[u8],
    tables: &mut Tables,
    times: Times,
    stats: &mut SnapshotStats,
) -> Result<bool, RestoreError> {
    let mut fields = Fields::new(records);
    while !fields.is_empty() {
        match fields.byte()? {
            TABLE => {
                let id = tables.add(read_schema(&mut fields)?);
                tables.retire(id.index);
            }
            SLOT => {
                let table = tables.list.last_mut();
                let table = table.ok_or(RestoreError::damaged("a slot has no table"))?;
                read_slot(&mut fields, table, &mut tables.limiter, times)?;
                stats.entities += 1;
                stats.series += table.schema.series();
            }
            END if fields.varint()? == stats.entities && fields.is_empty() => return Ok(true),
            _ => return Err(RestoreError::damaged("a record is unknown")),
        }
    }
    Ok(false)
}

/// Writes a snapshot of merged tables. `written` gets the index of a table and each range of its slots
/// right after it was written, under the same lock.
pub(crate) fn write(
    tables: &Mutex<Tables>,
    header: &SnapshotHeader,
    out: impl Write,
    mut written: impl FnMut(&mut Tables, usize, Range<u32>),
) -> io::Result<SnapshotStats> {
    let mut writer = BlockWriter::new(out)?;
    put_bytes(&mut writer.records, header.tenant.as_str().as_bytes());
    put_signed(&mut writer.records, header.saved_ms);
    put_signed(&mut writer.records, header.last_sample_ms);
    put_varint(&mut writer.records, header.labelling);
    // The header needs a block of its own, because `Snapshot::open` discards the rest of that block.
    writer.write()?;
    let times = Times {
        saved_ms: header.saved_ms,
        pause_ms: 0,
    };
    let mut stats = SnapshotStats::default();
    let count = tables.lock().list.len();
    for index in 0..count {
        let entities_before = stats.entities;
        let mut walk = Walk::new(tables, index);
        while let Some((tables, numbers)) = walk.next_step() {
            // The counts that continue in a successor are written with that table, which comes later.
            tables.move_counts(index, numbers.clone(), header.saved_ms);
            if let Some(table) = tables.get(index) {
                // The home ends what a helper's replaced table has not passed on. A restored registry would continue
                // such a table instead, so its owner collects before it saves.
                let is_included = |slot: &Slot<'_>| {
                    table.successor.is_none() || tables.holds_increments && !slot.is_empty()
                };
                for slot in table.slots.active(numbers.clone()).filter(is_included) {
                    // The schema is written with the first slot, so that empty tables are left out.
                    if stats.entities == entities_before {
                        writer.records.push(TABLE);
                        put_schema(&mut writer.records, &table.schema);
                    }
                    writer.records.push(SLOT);
                    put_slot(&mut writer.records, &table.schema, slot, times);
                    stats.entities += 1;
                    stats.series += table.schema.series();
                }
            }
            written(tables, index, numbers);
            walk.unlocked(|| writer.write_if_full())?;
        }
    }
    writer.records.push(END);
    put_varint(&mut writer.records, stats.entities);
    stats.bytes = writer.finish()?;
    Ok(stats)
}
