//! The cursor of a destination: its delivery progress on disk.
//!
//! A file has room for two states, and the older one is overwritten. So one is always valid,
//! whenever the process ends.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use encoding::Fields;

const MAGIC: [u8; 8] = *b"spancurs";
const VERSION: u32 = 1;
const EXTENSION: &str = "cursor";

/// The size of one state in bytes, which is enough for [`MAX_SHARDS`].
const SLOT_BYTES: usize = 2048;

/// The most shards of a destination.
pub(crate) const MAX_SHARDS: usize = 200;

/// The saved progress of a destination. See [`Progress`](crate::sender::progress::Progress).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// The number of the state. The highest is valid.
    pub(crate) sequence: u64,
    /// The position after the last sample that was ever read.
    pub(crate) frontier: u64,
    /// The number of samples before it that are neither delivered nor dropped.
    pub(crate) to_reread: u64,
    /// The time of the latest sample that was delivered, in milliseconds since the
    /// Unix epoch.
    pub(crate) newest_ms: i64,
    /// For each shard, the position before which its samples are delivered or dropped.
    pub(crate) shards: Vec<u64>,
}

/// The contents of a cursor's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// There is no file.
    Nothing,
    /// A state.
    Cursor(Cursor),
    /// Only states of another version.
    Other { version: u32 },
    /// No valid state.
    Damaged,
}

/// Returns the path of a destination's cursor.
pub(crate) fn path(directory: &Path, key: u64) -> PathBuf {
    directory.join(format!("{key:016x}.{EXTENSION}"))
}

/// Removes a cursor, and the baselines that belong to it. Either may be missing.
pub(crate) fn remove(path: &Path) {
    let _ = std::fs::remove_file(path);
    crate::encode::otlp::baseline_file::remove(path);
}

/// Returns the key of a destination from the name of its cursor.
pub(crate) fn key_of(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(EXTENSION)?.strip_suffix('.')?;
    (digits.len() == 16)
        .then(|| u64::from_str_radix(digits, 16).ok())
        .flatten()
}

impl Cursor {
    /// Reads a file.
    pub(crate) fn read(path: &Path) -> Found {
        let bytes = match std::fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Found::Nothing,
            Err(_) => return Found::Damaged,
        };
        let states = bytes.chunks(SLOT_BYTES).filter_map(Self::of);
        let latest = states.max_by_key(|state| state.sequence);
        if let Some(latest) = latest {
            return Found::Cursor(latest);
        }
        let mut versions = bytes.chunks(SLOT_BYTES).filter_map(version_of);
        let other = versions.find(|version| *version != VERSION);
        other.map_or(Found::Damaged, |version| Found::Other { version })
    }

    /// Overwrites the older state.
    ///
    /// # Errors
    ///
    /// An error of the system. The newer state is still there.
    pub(crate) fn write(&self, path: &Path) -> io::Result<()> {
        let file = match OpenOptions::new().write(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => create(path)?,
            opened => opened?,
        };
        let slot = (self.sequence % 2) * SLOT_BYTES as u64;
        file.write_all_at(&self.to_bytes(), slot).inspect_err(|_| {
            // A full disk can still create an empty file, which the next start would report as
            // damaged.
            if file.metadata().is_ok_and(|file| file.len() == 0) {
                let _ = std::fs::remove_file(path);
            }
        })
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut rest = Vec::new();
        for number in [self.sequence, self.frontier, self.to_reread] {
            rest.extend_from_slice(&number.to_le_bytes());
        }
        rest.extend_from_slice(&self.newest_ms.to_le_bytes());
        let shards = self.shards.len().min(MAX_SHARDS);
        rest.extend_from_slice(&(shards as u32).to_le_bytes());
        for position in self.shards.iter().take(shards) {
            rest.extend_from_slice(&position.to_le_bytes());
        }
        let checksum = crc32fast::hash(&rest).to_le_bytes();
        [&MAGIC[..], &VERSION.to_le_bytes(), &checksum, &rest].concat()
    }

    fn of(bytes: &[u8]) -> Option<Self> {
        let mut fields = Fields::new(bytes.strip_prefix(&MAGIC)?);
        if fields.u32().ok()? != VERSION {
            return None;
        }
        let checksum = fields.u32().ok()?;
        let rest = fields.rest();
        let mut cursor = Self {
            sequence: fields.u64().ok()?,
            frontier: fields.u64().ok()?,
            to_reread: fields.u64().ok()?,
            newest_ms: fields.i64().ok()?,
            shards: Vec::new(),
        };
        let shards = fields.u32().ok()? as usize;
        if shards > MAX_SHARDS {
            return None;
        }
        for _ in 0..shards {
            cursor.shards.push(fields.u64().ok()?);
        }
        let length = rest.len() - fields.rest().len();
        (crc32fast::hash(rest.get(..length)?) == checksum).then_some(cursor)
    }
}

/// Returns the version of a state.
fn version_of(bytes: &[u8]) -> Option<u32> {
    Fields::new(bytes.strip_prefix(&MAGIC)?).u32().ok()
}

fn create(path: &Path) -> io::Result<File> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    File::create(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(sequence: u64) -> Cursor {
        Cursor {
            sequence,
            frontier: 10 * sequence,
            to_reread: 3,
            newest_ms: -5,
            shards: vec![sequence; MAX_SHARDS],
        }
    }

    #[test]
    fn the_latest_whole_state_is_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = path(directory.path(), 0xab);
        assert_eq!(Cursor::read(&path), Found::Nothing);
        for sequence in 1..5 {
            cursor(sequence).write(&path).unwrap();
            assert_eq!(Cursor::read(&path), Found::Cursor(cursor(sequence)));
        }
        // The latest state is in the first slot. A torn write of it is ignored.
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[100] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(Cursor::read(&path), Found::Cursor(cursor(3)));
        std::fs::write(&path, b"").unwrap();
        assert_eq!(Cursor::read(&path), Found::Damaged);
        let name = path.file_name().unwrap().to_str().unwrap();
        assert_eq!(key_of(name), Some(0xab));
    }
}
