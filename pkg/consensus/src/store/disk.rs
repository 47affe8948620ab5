//! The tables of redb. They are read only at the start; all functions block.

use std::io::{self, ErrorKind};

use prost::Message;
use redb::{Database, ReadableTable, StorageBackend as _, TableDefinition};

use super::{Change, Contents};
use crate::file::{LogFile, ReservedFile};
use crate::wire::Identity;

/// The entries, by index and part.
const ENTRIES: TableDefinition<(u64, u64), &[u8]> = TableDefinition::new("entries");
/// The values with the following keys, by key and part.
const VALUES: TableDefinition<(u64, u64), &[u8]> = TableDefinition::new("values");
const IDENTITY: u64 = 1;
const VOTE: u64 = 2;
const PURGED: u64 = 3;
const SNAPSHOT: u64 = 4;

/// The size of a part in bytes. redb gives a value contiguous space, rounded up to a power of two.
const PART_BYTES: usize = (16 << 10) - 128;
/// The size of redb's cache in bytes. Its default is 1 GiB.
const CACHE_BYTES: usize = 4 << 20;

type Parts<'a> = redb::Table<'a, (u64, u64), &'static [u8]>;

pub(crate) struct Disk(Database);

impl Disk {
    /// Opens a log. Returns `None` if the file has none, or a damaged one.
    pub(crate) fn open(
        file: Box<dyn LogFile>,
        reserved_bytes: u64,
    ) -> io::Result<Option<(Self, Contents)>> {
        let file = ReservedFile::open(file, reserved_bytes)?;
        match Self::start(file).and_then(|disk| Ok(disk.load()?.map(|contents| (disk, contents)))) {
            Err(error) if is_damage(&error) => {
                tracing::error!(%error, "the replicated log is damaged, so this node joins as a new replica");
                Ok(None)
            }
            result => result.map_err(io::Error::other),
        }
    }

    /// Replaces the contents of the file by an empty log.
    pub(crate) fn create(
        file: Box<dyn LogFile>,
        reserved_bytes: u64,
        identity: Identity,
    ) -> io::Result<Self> {
        let file = ReservedFile::open(file, reserved_bytes)?;
        file.set_len(0)?;
        file.sync_data()?;
        let disk = Self::start(file).map_err(io::Error::other)?;
        disk.write(&[Change::Identity(identity)])
            .map_err(io::Error::other)?;
        Ok(disk)
    }

    /// Writes and flushes the changes in one transaction.
    pub(super) fn write(&self, changes: &[Change]) -> Result<(), redb::Error> {
        let transaction = self.0.begin_write()?;
        let (mut entries, mut values) = (
            transaction.open_table(ENTRIES)?,
            transaction.open_table(VALUES)?,
        );
        for change in changes {
            match change {
                Change::Identity(identity) => put(&mut values, IDENTITY, identity)?,
                Change::Vote(vote) => put(&mut values, VOTE, vote)?,
                Change::Snapshot(snapshot) => put(&mut values, SNAPSHOT, snapshot)?,
                Change::Append(entry) => put(&mut entries, entry.id.index, entry)?,
                Change::TruncateFrom(index) => entries.retain_in((*index, 0).., |_, _| false)?,
                Change::Purge(id) => {
                    entries.retain_in(..=(id.index, u64::MAX), |_, _| false)?;
                    put(&mut values, PURGED, id)?;
                }
            }
        }
        drop((entries, values));
        Ok(transaction.commit()?)
    }

    fn start(file: ReservedFile) -> Result<Self, redb::Error> {
        let mut builder = Database::builder();
        // Without the check, a damaged file can cause a panic.
        builder
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true);
        Ok(Self(builder.create_with_backend(file)?))
    }

    fn load(&self) -> Result<Option<Contents>, redb::Error> {
        // Unlike a read, this transaction takes a missing table for an empty one. It is not committed.
        let transaction = self.0.begin_write()?;
        let (entries, values) = (
            transaction.open_table(ENTRIES)?,
            transaction.open_table(VALUES)?,
        );
        let Some(identity) = get(&values, IDENTITY)? else {
            return Ok(None);
        };
        let mut contents = Contents {
            vote: get(&values, VOTE)?,
            purged: get(&values, PURGED)?,
            snapshot: get(&values, SNAPSHOT)?,
            ..Contents::new(identity)
        };
        for part in entries.iter()? {
            if let (index, 0) = part?.0.value()
                && let Some(entry) = get(&entries, index)?
            {
                contents.apply(Change::Append(entry));
            }
        }
        Ok(Some(contents))
    }
}

/// Returns whether opening the file again cannot help.
fn is_damage(error: &redb::Error) -> bool {
    match error {
        redb::Error::Io(error) => matches!(
            error.kind(),
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof
        ),
        other => matches!(other, redb::Error::Corrupted(_)),
    }
}

fn put(table: &mut Parts<'_>, key: u64, value: &impl Message) -> Result<(), redb::Error> {
    // The length makes sure that even a default value has a part.
    let bytes = value.encode_length_delimited_to_vec();
    for (number, part) in (0..).zip(bytes.chunks(PART_BYTES)) {
        table.insert((key, number), part)?;
    }
    let mut surplus = bytes.len().div_ceil(PART_BYTES) as u64;
    while table.remove((key, surplus))?.is_some() {
        surplus += 1;
    }
    Ok(())
}

fn get<T: Message + Default>(table: &Parts<'_>, key: u64) -> Result<Option<T>, redb::Error> {
    let mut bytes = Vec::new();
    for part in table.range((key, 0)..=(key, u64::MAX))? {
        bytes.extend_from_slice(part?.1.value());
    }
    let value = (!bytes.is_empty()).then(|| T::decode_length_delimited(bytes.as_slice()));
    value
        .transpose()
        .map_err(|error| redb::Error::Corrupted(error.to_string()))
}
