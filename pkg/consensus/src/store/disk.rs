//! The tables of redb. They are read only at the start; all functions block.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use prost::Message;
use redb::{Database, ReadableTable, StorageBackend as _, TableDefinition};

use super::{Change, Contents, Opened, SharedStorage, Storage};
use crate::file::{LogFile, ReservedFile};

/// The entries, by index and part.
const ENTRIES: TableDefinition<(u64, u64), &[u8]> = TableDefinition::new("entries");
/// The values with the following keys, by key and part.
const VALUES: TableDefinition<(u64, u64), &[u8]> = TableDefinition::new("values");
const IDENTITY: u64 = 1;
const VOTE: u64 = 2;
const PURGED: u64 = 3;
const SNAPSHOT: u64 = 4;
const SEATS: u64 = 5;

/// The size of a part in bytes. redb gives a value contiguous space, rounded up to a power of two.
const PART_BYTES: usize = (16 << 10) - 128;
/// The size of redb's cache in bytes. Its default is 1 GiB.
const CACHE_BYTES: usize = 1 << 20;

type Parts<'a> = redb::Table<'a, (u64, u64), &'static [u8]>;

pub(crate) struct Disk {
    database: Database,
    file: Arc<dyn LogFile>,
}

impl Storage for Disk {
    fn write(&self, changes: &[Change]) -> io::Result<()> {
        self.commit(changes).map_err(io::Error::other)
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.file.allocate(bytes)
    }
}

impl Disk {
    /// Opens a log. If the file has none or a damaged one, it gets an empty one.
    pub(crate) fn open(file: Arc<dyn LogFile>) -> io::Result<Opened> {
        match Self::start(&file).and_then(|disk| Ok((disk.load()?, disk))) {
            Ok((contents, disk)) => return Ok((SharedStorage(Arc::new(disk)), contents)),
            Err(error) if is_damage(&error) => {
                tracing::error!(%error, "the replicated log is damaged, so this node joins as a new replica");
            }
            Err(redb::Error::Io(error)) => return Err(error),
            Err(error) => return Err(io::Error::other(error)),
        }
        ReservedFile::open(file.clone())?.set_len(0)?;
        file.flush()?;
        let disk = Self::start(&file).map_err(io::Error::other)?;
        Ok((SharedStorage(Arc::new(disk)), Contents::default()))
    }

    fn commit(&self, changes: &[Change]) -> Result<(), redb::Error> {
        let transaction = self.database.begin_write()?;
        let (mut entries, mut values) = (
            transaction.open_table(ENTRIES)?,
            transaction.open_table(VALUES)?,
        );
        for change in changes {
            match change {
                Change::StartOver(identity) => {
                    entries.retain(|_, _| false)?;
                    values.retain(|_, _| false)?;
                    put(&mut values, IDENTITY, identity)?;
                }
                Change::Seats(seats) => put(&mut values, SEATS, seats)?,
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

    fn start(file: &Arc<dyn LogFile>) -> Result<Self, redb::Error> {
        let mut builder = Database::builder();
        // Without the check, a damaged file can cause a panic.
        builder
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true);
        let reserved = ReservedFile::open(file.clone()).map_err(redb::Error::Io)?;
        Ok(Self {
            database: builder.create_with_backend(reserved)?,
            file: file.clone(),
        })
    }

    fn load(&self) -> Result<Contents, redb::Error> {
        // Unlike a read, this transaction takes a missing table for an empty one. It is not committed.
        let transaction = self.database.begin_write()?;
        let (entries, values) = (
            transaction.open_table(ENTRIES)?,
            transaction.open_table(VALUES)?,
        );
        let mut contents = Contents {
            vote: get(&values, VOTE)?,
            purged: get(&values, PURGED)?,
            snapshot: get(&values, SNAPSHOT)?,
            seats: get(&values, SEATS)?,
            identity: get(&values, IDENTITY)?.unwrap_or_default(),
            ..Contents::default()
        };
        for part in entries.iter()? {
            if let (index, 0) = part?.0.value()
                && let Some(entry) = get(&entries, index)?
            {
                contents.apply(Change::Append(entry));
            }
        }
        Ok(contents)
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
